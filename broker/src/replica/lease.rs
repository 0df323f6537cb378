//! Confirms with a majority of the voters that this replica still leads.
//!
//! Invariant: `leads_still` counts only answers to requests that were sent after the call, so no other replica led at
//! the time of the call. Writes need only a valid lease (`renew_lease`), since a majority has to accept them anyway.

use std::time::Duration;

use chronik_types::epoch::LeaderEpoch;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::ReadPolicy;
use tokio::time::{Instant, timeout, timeout_at};

use super::error::AppendError;
use super::raft_config::TypeConfig;
use super::{Replica, codec};

/// How long a majority may take to confirm the leader. After that, the client gets an error that makes it look for the
/// leader. Shorter than the time that gateways wait beyond the client's timeout (1 s).
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) fn stopped(fatal: &Fatal<TypeConfig>) -> AppendError {
    match fatal {
        Fatal::StorageError(_) | Fatal::Panicked => AppendError::Storage,
        Fatal::Stopped => AppendError::NotLeader { leader: None },
    }
}

impl Replica {
    /// Renews the leader's lease by a heartbeat that a majority answers. Needed before a write if the lease has
    /// expired, as in a resting group, which sends no heartbeats.
    pub async fn renew_lease(&self, deadline: Instant) -> Result<(), AppendError> {
        let Some(raft) = self.leading_raft().await else {
            return Err(self.not_leader());
        };
        let mut metrics = raft.data_metrics();
        let acked_before = metrics.borrow_and_update().last_quorum_acked;
        let mut leadership = self.state.leadership.subscribe();
        loop {
            if let Err(fatal) = raft.trigger().heartbeat().await {
                return Err(stopped(&fatal));
            }
            let retry_at = deadline.min(Instant::now() + self.heartbeat_interval);
            let renewed = async {
                while metrics.borrow_and_update().last_quorum_acked <= acked_before {
                    if metrics.changed().await.is_err() {
                        return false;
                    }
                }
                true
            };
            tokio::select! {
                biased;
                () = async { drop(leadership.wait_for(|l| !l.is_leader).await) } => {
                    return Err(self.not_leader());
                }
                renewed = timeout_at(retry_at, renewed) => match renewed {
                    Ok(true) => return Ok(()),
                    Ok(false) => return Err(AppendError::NotLeader { leader: None }),
                    Err(_) if Instant::now() >= deadline => return Err(AppendError::TimedOut),
                    Err(_) => {}
                }
            }
        }
    }

    /// Asks a majority whether this replica still leads in `leader_epoch` and no other replica has led since. False
    /// also if the answer takes too long.
    ///
    /// The local state is not enough: a leader whose Raft waits for its disk acts as the leader for a while after
    /// another replica was elected.
    pub async fn leads_still(&self, leader_epoch: LeaderEpoch) -> bool {
        let Some(raft) = self.leading_raft().await else {
            return false;
        };
        let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex);
        let Ok(Ok(confirmed)) = timeout(CONFIRM_TIMEOUT, confirmed).await else {
            return false;
        };
        // The entry that a read would wait for is always of the confirmed term.
        Ok(codec::term(confirmed.read_log_id().log_id())) == u64::try_from(leader_epoch.0)
    }
}
