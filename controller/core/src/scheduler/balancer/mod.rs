//! The balancer: the leading controller's loop that heals and balances without a command.
//!
//! Invariant: it plans on another thread, and only requests moves as an operator could. Its clocks and measurements are
//! in memory, so a new leading controller starts them again, which only delays moves.

#[cfg(test)]
mod balancer_test;
pub(crate) mod status;
mod traffic;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use chronik_controller_metadata::command::{Command, CommandOutcome, ReassignmentChange};
use chronik_controller_metadata::config::BalancerSettings;
use chronik_controller_metadata::limits::run_blocking;
use chronik_controller_metadata::placement_policy;
use chronik_controller_metadata::placement_policy::BalancerTask;
use chronik_controller_metadata::raft::ProposeError;
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::resource_configs::ResourceKind;

use super::run::pause_after_scan;
use crate::controller::ControllerHandle;
use crate::placement::moves::LastBalancerPass;
use crate::placement::plan::{self, BalancePlan, PlanConditions, PlannedMove};
use crate::placement::stall_detector::NewReplica;
use crate::placement::uptime::BrokerUptimes;
use crate::sample::ClusterUsage;
use crate::sample::broker_health::BrokerFault;
use traffic::TrafficEstimator;

/// What lasts from one pass to the next.
struct BalancerState {
    uptime: BrokerUptimes,
    traffic: TrafficEstimator,
    conditions: PlanConditions,
}

/// Runs while this controller leads, until dropped.
pub async fn run(controller: &ControllerHandle) {
    let settings = &controller.config().balancer;
    let interval = Duration::from_millis(settings.interval_ms);
    let mut images = controller.feed().subscribe();
    let mut balancer = BalancerState::new(settings.clone());
    controller.lock_move_tracker().last_balancer_pass = LastBalancerPass::default();
    loop {
        let (image, begun) = (controller.image(), Instant::now());
        let (planned_for, usage) = (image.clone(), controller.samples().last_usage());
        let stalled = controller
            .lock_move_tracker()
            .detect_stalled_replicas(begun);
        balancer.conditions.recently_stalled = controller
            .lock_move_tracker()
            .stall_detector
            .recently_stalled();
        let pass = run_blocking(move || {
            let planned = balancer.plan_pass(&planned_for, usage, &stalled, begun);
            (planned, balancer)
        });
        let Ok(((cancellations, plan), returned)) = pass.await else {
            return;
        };
        balancer = returned;
        let took = begun.elapsed();
        let last = LastBalancerPass {
            uptime: balancer.uptime.clone(),
            obstacles: plan.obstacles,
        };
        controller
            .metrics()
            .balancer
            .record_pass(&image, settings, &last, took);
        controller.lock_move_tracker().last_balancer_pass = last;
        let is_outdated = |now: &ClusterImage| {
            let has_same = |kind| {
                now.resource_configs
                    .has_same_resources(kind, &image.resource_configs)
            };
            now.brokers != image.brokers
                || now.facts.excluded_topics != image.facts.excluded_topics
                || !has_same(ResourceKind::Broker)
        };
        // Healing goes on even if every plan is overtaken, as by a broker that keeps restarting.
        let (now, mut moves) = (controller.image(), plan.moves);
        if placement_policy::effective_balancer_mode(&now, settings.default_mode)
            != placement_policy::effective_balancer_mode(&image, settings.default_mode)
        {
            moves.clear();
        } else if is_outdated(&now) {
            moves.retain(|one| one.task == BalancerTask::Heal);
        }
        drop(now);
        match propose_moves(controller, cancellations, moves).await {
            Ok(accepted) => balancer.start_cool_downs(&accepted, begun),
            Err(error) => tracing::warn!(%error, "the balancer cannot request moves yet"),
        }
        pause_after_scan(took).await;
        let changed = async { images.wait_for(|now| is_outdated(now)).await.is_ok() };
        if tokio::time::timeout_at((begun + interval).into(), changed).await == Ok(false) {
            return;
        }
    }
}

/// Returns the moves that were accepted. The others were planned for partitions that have changed since.
async fn propose_moves(
    controller: &ControllerHandle,
    cancellations: Vec<ReassignmentChange>,
    moves: Vec<PlannedMove>,
) -> Result<Vec<PlannedMove>, ProposeError> {
    let withdrawn = cancellations.len();
    let changes = Vec::from_iter(
        moves
            .iter()
            .map(|one| one.to_reassignment(one.task.cause()))
            .chain(cancellations),
    );
    if changes.is_empty() {
        return Ok(moves);
    }
    let proposal = controller.propose(Command::AlterReassignments { changes });
    let CommandOutcome::Reassigned(results) = ControlPlaneSpan::for_event("controller.balance")
        .run_within(proposal)
        .await?
    else {
        return Ok(Vec::new());
    };
    if withdrawn > 0 {
        tracing::info!(partitions = withdrawn, "the balancer took moves back");
    }
    let accepted = Vec::from_iter(
        moves
            .into_iter()
            .zip(results)
            .filter_map(|(one, result)| result.is_ok().then_some(one)),
    );
    for task in BalancerTask::ALL {
        let partitions = accepted.iter().filter(|one| one.task == task).count();
        if partitions > 0 {
            tracing::info!(task = %task.name(), partitions, "the balancer requested moves");
            controller
                .metrics()
                .balancer
                .record_requested_moves(task, partitions);
        }
    }
    Ok(accepted)
}

impl BalancerState {
    fn new(settings: BalancerSettings) -> Self {
        Self {
            uptime: BrokerUptimes::default(),
            traffic: TrafficEstimator::default(),
            conditions: PlanConditions {
                settings,
                ..PlanConditions::default()
            },
        }
    }

    /// The moves to cancel, and those to request. Pure.
    fn plan_pass(
        &mut self,
        image: &ClusterImage,
        usage: ClusterUsage,
        stalled: &HashSet<NewReplica>,
        now: Instant,
    ) -> (Vec<ReassignmentChange>, BalancePlan) {
        let Self {
            uptime,
            traffic,
            conditions,
        } = self;
        let settings = &conditions.settings;
        uptime.update_from_cluster(image, &usage, now);
        traffic.update_from_usage(image, &usage);
        conditions.scope = uptime.allowed_scope(image, settings, now).0;
        conditions.lost_brokers = uptime.lost_brokers(image, settings, now);
        conditions.faults = usage.broker_health.faults(image);
        conditions.traffic = traffic.sustained_rates();
        conditions.sizes = usage.sizes;
        conditions.capacities = usage.capacities;
        // A broker that is starting does not report all its logs yet.
        conditions
            .capacities
            .retain(|id, _| uptime.is_steady(*id, settings, now));
        for recent in [&mut conditions.moved_off, &mut conditions.shed_leaderships] {
            recent.retain(|_, since| now - *since < Duration::from_millis(settings.cool_down_ms));
        }
        let is_stuck = |group: RaftGroupId, id: BrokerId| {
            (!uptime.is_up(id) && uptime.is_steady(id, settings, now))
                || conditions.faults.get(&id) == Some(&BrokerFault::DiskFull)
                || stalled.contains(&(group, id))
        };
        (
            plan::moves_to_cancel(image, conditions, is_stuck),
            plan::plan_balance(image, conditions),
        )
    }

    /// Healing starts no cool-down: a broker that returns gets its share again.
    fn start_cool_downs(&mut self, moves: &[PlannedMove], now: Instant) {
        for one in moves.iter().filter(|one| one.task != BalancerTask::Heal) {
            let left = one.from.iter().filter(|id| !one.to.contains(id));
            self.conditions
                .moved_off
                .extend(left.map(|id| ((one.group, *id), now)));
            if one.task == BalancerTask::Traffic {
                self.conditions
                    .shed_leaderships
                    .insert((one.group, one.from[0]), now);
            }
        }
    }
}
