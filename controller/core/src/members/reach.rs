//! Detects a leader that can connect to others, while nothing can connect to it. Raft does not notice that.
//!
//! Invariant: a leader that gets no heartbeats ends no session while its followers report that they cannot reach it.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::controller::Controller;

/// Checks for as long as no heartbeats arrive. Never returns.
pub async fn watch(controller: &Controller) {
    let mut was_cut_off = false;
    loop {
        let is_cut_off = yield_if_cut_off(controller).await;
        if is_cut_off && !was_cut_off {
            controller.metrics().node.unreachable_leaderships.inc();
            tracing::warn!(
                address = controller.peers().own().rpc_address,
                "no other controller can connect to this leader: it keeps all sessions, and hands over if it can"
            );
        }
        was_cut_off = is_cut_off;
        tokio::time::sleep(heartbeat_interval(controller)).await;
    }
}

/// If this leader is unreachable, renews all sessions, and hands over if the others are a majority without it.
pub async fn yield_if_cut_off(controller: &Controller) -> bool {
    let hears_sessions = || {
        controller
            .liveness()
            .has_heard_within(heartbeat_interval(controller) * 5 / 4, Instant::now())
    };
    if hears_sessions() {
        return false;
    }
    let (node, voters) = (controller.node(), controller.node().voter_ids());
    let mut answers =
        FuturesUnordered::from_iter(voters.iter().map(|id| node.ask_to_call_back(*id)));
    let mut failed = 0;
    while let Some(answer) = answers.next().await {
        match answer.and_then(|answer| answer.reaches_caller) {
            Some(true) => return false,
            Some(false) => failed += 1,
            None => {}
        }
    }
    if failed == 0 || hears_sessions() {
        return false;
    }
    controller
        .liveness()
        .reset(&controller.image(), Instant::now());
    if failed > voters.len() / 2 {
        // Apart from the leader's work, which the hand-over ends.
        let node = node.clone();
        tokio::spawn(async move { node.hand_over().await });
    }
    true
}

fn heartbeat_interval(controller: &Controller) -> Duration {
    Duration::from_millis(controller.config().session_heartbeat_interval_ms.into())
}
