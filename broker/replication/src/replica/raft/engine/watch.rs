//! Publishes the leadership that an open Raft instance reports, and replaces an instance that failed.
//!
//! Invariant: the watcher keeps no reference to the instance. A failed instance is closed and reopened, unless the
//! replica is closed.

use std::sync::{Arc, Weak};

use chronik_types::leadership::Leadership;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tracing::{error, warn};

use super::{Engine, Seat, WakeError, epoch};
use crate::replica::raft::config::Raft;
use crate::replica::raft::state_machine::ReplicaState;

/// Publishes the leadership from openraft's metrics until Raft stops. Keeps no reference to the instance.
pub(super) fn watch_leadership(
    raft: &Raft,
    state: Arc<ReplicaState>,
    engine: Weak<Engine>,
    number: u64,
) -> impl Future<Output = ()> + Send + use<> {
    let mut metrics = raft.server_metrics();
    async move {
        loop {
            let now = {
                let metrics = metrics.borrow_and_update();
                let is_leader = metrics.state == ServerState::Leader;
                let leader = if is_leader {
                    Some(metrics.id)
                } else {
                    metrics.current_leader
                };
                Leadership {
                    leader: leader.filter(|leader| is_leader || *leader != metrics.id),
                    leader_epoch: epoch(metrics.vote.leader_id.term),
                    is_leader,
                    ready: false,
                }
            };
            state.update_leadership(|leadership| *leadership = now);
            if metrics.changed().await.is_err() {
                break;
            }
        }
        state.update_leadership(|leadership| *leadership = Leadership::default());
        if let Some(engine) = engine.upgrade() {
            // In a task of its own, since closing the instance aborts this one.
            tokio::spawn(engine.reopen(number));
        }
    }
}

impl Engine {
    /// Replaces an instance that failed because of its storage or of openraft. The delay grows with each failure. If
    /// the instance led, the driver asks the other replicas to take over (`campaign::pass_on`).
    async fn reopen(self: Arc<Self>, number: u64) {
        {
            let _turn = self.turn.lock().await;
            if self.instance().is_none_or(|(open, _)| open != number) {
                return;
            }
            let Some(running) = self.take(Seat::Closing) else {
                return;
            };
            let reason = match &running.raft.metrics().borrow_watched().running_state {
                Ok(()) => "unknown".to_owned(),
                Err(fatal) => fatal.to_string(),
            };
            self.finish(running).await;
            let wait = self.lock().reopening.count_failure();
            error!(
                partition = %self.log.name(),
                replica_id = %self.replica_id,
                reason,
                reopened_in_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
                "replica's raft failed and will be reopened"
            );
            self.vacate();
        }
        loop {
            let retry_at = self.lock().reopening.retry_at();
            tokio::time::sleep_until(retry_at).await;
            match self.wake().await {
                Ok(_) | Err(WakeError::Closed | WakeError::Incomplete) => return,
                Err(error) => warn!(
                    partition = %self.log.name(),
                    %error,
                    "replica's raft could not be reopened"
                ),
            }
        }
    }
}
