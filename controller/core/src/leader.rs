//! Follows Raft leadership: takes over when this controller is elected, and ends expired sessions while it leads.
//!
//! Invariant: `ControllerRole::Leader` is announced only after this leader's first command is applied here.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use chronik_controller_metadata::command::{BecomeLeader, Command};
use chronik_controller_metadata::raft::RaftLeadership;
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_types::id::ControllerId;
use futures::future::{BoxFuture, join_all};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::admin::quorum::track_member_progress;
use crate::controller::{ControllerHandle, ControllerRole};
use crate::feature::ControllerFeatures;
use crate::members::{self, reach};
use crate::session_tracker::ExpiredSessions;
use crate::upgrade;

/// Pause between two attempts to take over: right after an election the leader may not have its lease yet.
const TAKE_OVER_RETRY: Duration = Duration::from_millis(20);
/// Pause before expired sessions are ended again, after no majority accepted the command.
const RETRY: Duration = Duration::from_millis(300);

/// Runs until `stop`.
pub fn follow_leadership(
    controller: ControllerHandle,
    features: ControllerFeatures,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut leadership = controller.node().leadership();
        loop {
            let current = *leadership.borrow_and_update();
            let (role, term) = match current {
                RaftLeadership::Unknown => (ControllerRole::Waiting, None),
                RaftLeadership::Remote { controller_id } => (
                    ControllerRole::Follower {
                        leader: controller_id,
                    },
                    None,
                ),
                RaftLeadership::Local { term } => (ControllerRole::Waiting, Some(term)),
            };
            set_role(&controller, role);
            // Brokers and restored controllers show the next leader their revisions again.
            *controller.lock_stale_reason() = None;
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return },
                () = run_as_leader(&controller, &features, term) => {}
                () = stop.cancelled() => return,
            }
        }
    })
}

/// Takes over and leads until dropped. Without a `term` this controller does not lead, and the call never returns.
async fn run_as_leader(
    controller: &ControllerHandle,
    features: &ControllerFeatures,
    term: Option<u64>,
) {
    let Some(term) = term else {
        return std::future::pending().await;
    };
    let config = controller.config();
    let cluster_id = match config.cluster_id.as_str() {
        "" => Uuid::new_v4().simple().to_string(),
        name => name.to_owned(),
    };
    let command = Command::BecomeLeader(BecomeLeader {
        controller_id: ControllerId(config.controller_id),
        cluster_id,
        controllers: members::addresses_for_new_leader(controller),
        founding: upgrade::plan_founding(controller).await,
        // A founding begins a new history by itself.
        leadership: (!controller.feed().applied_image().cluster_id.is_empty()).then(Uuid::new_v4),
    });
    let step = ControlPlaneSpan::for_event("controller.take_over");
    step.set_number_attribute("controller_id", config.controller_id)
        .set_number_attribute("term", term);
    while let Err(error) = step.run_within(controller.propose(command.clone())).await {
        tracing::debug!(%error, term, "cannot take over as leader yet");
        tokio::time::sleep(TAKE_OVER_RETRY).await;
    }
    // Only now, so that the raise's revision belongs to this leadership, and a broker can notice a lost one.
    upgrade::raise_to_floor(controller).await;
    if controller.feed().is_hidden() {
        begin_after_restore(controller).await;
    }
    let image = controller.image();
    controller
        .lock_session_tracker()
        .reset(&image, Instant::now());
    controller.catch_up_times().reset();
    controller.node().membership_state().record_became_leader();
    set_role(controller, ControllerRole::Leader);
    drop(step);
    tracing::info!(
        term,
        cluster_id = image.cluster_id,
        "this controller is the leader"
    );
    tokio::join!(
        run_session_expiry(controller),
        reach::watch_reachability(controller),
        crate::history::watch_for_later_history(controller),
        members::record_addresses(controller),
        crate::scheduler::run::run(controller),
        track_member_progress(controller),
        join_all(features.iter().map(|feature| feature.run_as_leader()))
    );
}

/// Resumes from a restored backup. Numbers given out from now on must be above all numbers given out since the
/// backup. The time in microseconds is the first guess; `history::check_broker` raises it above the brokers' revisions.
async fn begin_after_restore(controller: &ControllerHandle) {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    let micros = since_epoch.unwrap_or_default().as_micros();
    let command = Command::BeginAfterRestore {
        floor: u64::try_from(micros).unwrap_or(0),
    };
    while let Err(error) = controller.propose(command.clone()).await {
        tracing::debug!(%error, "cannot resume from the restored backup yet");
        tokio::time::sleep(TAKE_OVER_RETRY).await;
    }
    let image = controller.image();
    tracing::warn!(
        revision = image.revision,
        restores = ?image.restores,
        "the controllers resume from the state of a backup"
    );
}

/// Ends sessions when they expire. Never returns.
async fn run_session_expiry(controller: &ControllerHandle) {
    loop {
        let check = controller
            .lock_session_tracker()
            .next_check_at(Instant::now());
        tokio::time::sleep_until(check.into()).await;
        let is_behind = controller.lock_stale_reason().is_some();
        if is_behind {
            return std::future::pending().await;
        }
        // Sessions that become due during the check of this leader wait for the next check.
        let now = Instant::now();
        let is_due = controller.lock_session_tracker().next_check_at(now) <= now;
        if is_due {
            reach::step_down_if_unreachable(controller).await;
        }
        let expired = {
            let mut liveness = controller.lock_session_tracker();
            // Read under the lock: sessions that end leave the image first.
            liveness.adopt_sessions(&controller.image(), Instant::now());
            liveness.take_expired(now)
        };
        if !expired.is_empty() {
            ControlPlaneSpan::for_event("controller.end_sessions")
                .run_within(end_sessions(controller, expired))
                .await;
        }
    }
}

async fn end_sessions(controller: &ControllerHandle, expired: ExpiredSessions) {
    for session in &expired.brokers {
        let (broker_id, broker_epoch) = (session.broker_id.0, session.broker_epoch.0);
        tracing::warn!(
            broker_id,
            broker_epoch,
            "broker missed its heartbeats: fenced"
        );
    }
    for session in &expired.gateways {
        tracing::warn!(
            gateway_id = session.gateway_id,
            "gateway missed its heartbeats: removed"
        );
    }
    let mut result = Ok(());
    if !expired.brokers.is_empty() {
        let command = Command::FenceBrokers {
            brokers: expired.brokers.clone(),
        };
        result = controller.propose(command).await.map(|_| ());
    }
    if result.is_ok() && !expired.gateways.is_empty() {
        let command = Command::RemoveGateways {
            gateways: expired.gateways.clone(),
        };
        result = controller.propose(command).await.map(|_| ());
    }
    if let Err(error) = result {
        tracing::warn!(%error, "cannot end expired sessions yet");
        controller
            .lock_session_tracker()
            .requeue_expired(expired, Instant::now() + RETRY);
    }
}

fn set_role(controller: &ControllerHandle, role: ControllerRole) {
    controller
        .role()
        .send_if_modified(|known| std::mem::replace(known, role) != role);
}
