//! Confirms with a majority of the voters that this replica still leads.
//!
//! Invariant: `leads_still` counts only answers to requests that were sent after the call, so no other replica led at
//! the time of the call. Writes need only a valid lease (`renew_lease`), since a majority has to accept them anyway.

use std::time::Duration;

use chronik_types::backoff::Backoff;
use chronik_types::epoch::LeaderEpoch;
use futures::future::BoxFuture;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::ReadPolicy;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::codec;
use super::config::TypeConfig;
use crate::replica::Replica;
use crate::replica::error::AppendError;

/// How long a majority may take to confirm the leader. After that, the client gets an error that makes it look for the
/// leader. Shorter than the time that gateways wait beyond the client's timeout (1 s).
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);
/// The longest pause between two heartbeats of a renewal, in heartbeat timeouts.
const RENEWAL_PAUSES_MAX: u32 = 4;

pub(in crate::replica) fn stopped(fatal: &Fatal<TypeConfig>) -> AppendError {
    match fatal {
        Fatal::StorageError(_) | Fatal::Panicked => AppendError::Storage,
        Fatal::Stopped => AppendError::NotLeader { leader: None },
    }
}

impl Replica {
    /// Renews the leader's lease by a heartbeat that a majority answers. Needed before a write if the lease has
    /// expired, as in a resting group, which sends no heartbeats.
    pub async fn renew_lease(&self, deadline: Instant) -> Result<(), AppendError> {
        let renewed = timeout_at(deadline, self.renew_lease_while(|| true)).await;
        renewed.unwrap_or(Err(AppendError::TimedOut))
    }

    /// Renews the lease for the records in the queue. Ends when none is left and clients send no more, so that a
    /// stalled partition keeps rejecting their retries. Fails the records if the leadership ends.
    pub(in crate::replica) async fn renew_lease_for_records(&self) {
        let renewed = self.renew_lease_while(|| self.queue.take_demand());
        if let Err(error) = renewed.await {
            self.queue.fail_all(&error);
        }
    }

    /// Returns `Ok` once the lease is valid, or no longer needed.
    async fn renew_lease_while(&self, is_needed: impl Fn() -> bool) -> Result<(), AppendError> {
        let Some(raft) = self.leading_raft().await else {
            return Err(self.not_leader());
        };
        let lease = Duration::from_millis(raft.config().election_timeout_max);
        let mut metrics = raft.data_metrics();
        // The lease runs from when the heartbeat was sent, so a late answer renews nothing.
        let renewed = async {
            loop {
                let acked = metrics.borrow_and_update().last_quorum_acked;
                if acked.is_some_and(|acked| acked.into_inner().elapsed() < lease) {
                    return Ok(());
                }
                if metrics.changed().await.is_err() {
                    return Err(AppendError::NotLeader { leader: None });
                }
            }
        };
        let heartbeats = async {
            let limit = self.heartbeat_interval;
            let mut pauses = Backoff::new(limit / 2, limit * RENEWAL_PAUSES_MAX);
            loop {
                let turn = self.pace.renewal().await;
                if !is_needed() {
                    return Ok(());
                }
                if let Err(fatal) = raft.trigger().heartbeat().await {
                    return Err(stopped(&fatal));
                }
                // A group without a majority must not keep its turn from the others.
                sleep(limit).await;
                drop(turn);
                sleep(pauses.next_delay_with_jitter()).await;
            }
        };
        let mut leadership = self.state.leadership.subscribe();
        tokio::select! {
            biased;
            () = async { drop(leadership.wait_for(|l| !l.is_leader).await) } => Err(self.not_leader()),
            renewed = renewed => renewed,
            ended = heartbeats => ended,
        }
    }

    /// Asks a majority whether this replica still leads in `leader_epoch` and no other replica has led since. False
    /// also if the answer takes too long.
    ///
    /// The local state is not enough: a leader whose Raft waits for its disk acts as the leader for a while after
    /// another replica was elected.
    pub fn leads_still(&self, leader_epoch: LeaderEpoch) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            if self.may_be_clone() {
                return false;
            }
            let Some(raft) = self.leading_raft().await else {
                return false;
            };
            let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex);
            let Ok(Ok(confirmed)) = timeout(CONFIRM_TIMEOUT, confirmed).await else {
                return false;
            };
            // The entry that a read would wait for is always of the confirmed term.
            Ok(codec::term(confirmed.read_log_id().log_id())) == u64::try_from(leader_epoch.0)
        })
    }
}
