//! Confirms with a majority of the voters that this replica still leads.
//!
//! Invariant: `leads_still` counts only answers to requests that were sent after the call, so no other replica led at
//! the time of the call. Writes need only a valid lease (`renew_lease`), since a majority has to accept them anyway.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::ReplicaId;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::network::{NetStreamAppend, RPCOption, RaftNetworkFactory};
use tokio::time::{Instant, timeout, timeout_at};

use super::Replica;
use super::error::AppendError;
use super::raft_config::{AppendRequest, TypeConfig, Vote};

/// How long a majority may take to confirm the leader. After that, the client gets an error that makes it look for the
/// leader. Shorter than the time that gateways wait beyond the client's timeout (1 s).
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks a replica whether it follows the leader with this vote.
pub(super) type Confirm = Box<dyn Fn(ReplicaId, Vote) -> BoxFuture<'static, bool> + Send + Sync>;

/// Asks by a heartbeat of its own. openraft's confirmation is not enough: it credits an answer to the newest request
/// that ends at the same entry, also to a commit notice that was not even sent yet.
pub(super) fn confirm_over<N>(network: N) -> Confirm
where
    N: RaftNetworkFactory<TypeConfig> + Clone + Sync,
{
    Box::new(move |follower, vote| {
        let mut network = network.clone();
        Box::pin(async move {
            let heartbeat = futures::stream::iter([AppendRequest {
                vote,
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: None,
            }]);
            let mut client = network.new_heartbeat_client(follower, &()).await;
            let sent = client.stream_append(heartbeat, RPCOption::new(CONFIRM_TIMEOUT));
            match sent.await {
                Ok(mut answers) => matches!(answers.next().await, Some(Ok(Ok(_)))),
                Err(_) => false,
            }
        })
    })
}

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
        let confirmed = async {
            // Not from the metrics, which may lag behind a vote for another replica.
            let state = raft.with_raft_state(|state| {
                let membership = state.membership_state.effective().membership();
                (*state.vote_ref(), membership.clone())
            });
            let (vote, membership) = state.await.ok()?;
            let term = u64::try_from(leader_epoch.0).ok()?;
            if vote != Vote::new_committed(term, self.replica_id) {
                return None;
            }
            let voters: Vec<ReplicaId> = membership.voter_ids().collect();
            let others = voters.into_iter().filter(|id| *id != self.replica_id);
            let mut answers: FuturesUnordered<_> = others
                .map(|voter| async move { (self.confirm)(voter, vote).await.then_some(voter) })
                .collect();
            let mut following = BTreeSet::from([self.replica_id]);
            for voters in membership.get_joint_config() {
                while voters.intersection(&following).count() <= voters.len() / 2 {
                    following.extend(answers.next().await?);
                }
            }
            Some(())
        };
        timeout(CONFIRM_TIMEOUT, confirmed).await == Ok(Some(()))
    }
}
