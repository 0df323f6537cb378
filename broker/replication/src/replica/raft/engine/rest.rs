//! Decides when a follower may rest, and derives the vote, leadership and membership of a resting replica from its log.
//!
//! Invariant: the results are those of a Raft instance started from this log.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_storage::{LogEntry, Payload};
use chronik_types::id::ReplicaId;
use chronik_types::leadership::Leadership;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;

use super::reopening::Reopening;
use super::{Engine, EngineStatus, Seat, epoch};
use crate::replica::OpenError;
use crate::replica::raft::codec;
use crate::replica::raft::config::{LeaderId, Membership, Raft, Vote};
use crate::replica::raft::log_store::durably;

impl Engine {
    /// Writes the group's first membership into an empty log, as Raft does on initialization, but without starting an
    /// election. False: an instance is open and has to do it.
    pub async fn found(&self, voters: BTreeSet<ReplicaId>) -> Result<bool, OpenError> {
        let _turn = self.turn.lock().await;
        if !matches!(self.lock().seat, Seat::Empty) {
            return Ok(false);
        }
        if self.log.last_entry_id().is_some() {
            return Ok(true);
        }
        if !voters.contains(&self.replica_id) {
            let why = "the replica is not among the voters";
            return Err(OpenError::Initialize(why.to_owned()));
        }
        let membership = Membership::new_with_defaults(vec![voters], []);
        let first = LogEntry {
            index: 0,
            term: 0,
            payload: Payload::Membership(codec::encode_membership(&membership)),
        };
        durably(|on_durable| self.log.append(vec![first], on_durable))
            .await
            .map_err(|error| OpenError::Initialize(error.to_string()))?;
        Ok(true)
    }

    /// Closes the instance, moves to `term` if the replica has not reached it, and runs `work` before the next instance
    /// can open. The replica then acts as if it had lost an election in that term. A caller that is cancelled does not
    /// abort the work. None: the replica is closed, or its storage failed.
    pub(in crate::replica) async fn without_instance<T: Send + 'static>(
        self: &Arc<Self>,
        term: u64,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let engine = self.clone();
        let run = async move {
            let _turn = engine.turn.lock().await;
            engine.lead_no_more_at_rest();
            if let Some(running) = engine.take(Seat::Closing) {
                engine.finish(running).await;
            }
            engine.vacate();
            if engine.status() == EngineStatus::Closed {
                return None;
            }
            let vote = Vote {
                leader_id: LeaderId::new(term, engine.replica_id),
                committed: false,
            };
            let saved = match engine.held_at_rest().leader_id.term >= term {
                true => engine.wait_until_durable().await,
                false => engine.save_vote(&vote).await,
            };
            engine.publish_at_rest();
            saved.ok()?;
            let outcome = work.await;
            // The work may have removed what made earlier instances fail.
            engine.lock().reopening = Reopening::new();
            Some(outcome)
        };
        tokio::spawn(run).await.ok().flatten()
    }

    /// The vote that this replica holds; at rest, the vote that its Raft would start with.
    pub fn vote(&self) -> Vote {
        let inner = self.lock();
        match &inner.seat {
            Seat::Open(running) => running.raft.server_metrics().borrow_watched().vote,
            _ => self.held_at_rest(),
        }
    }

    /// Whether the replica follows a leader, all its entries are durable, committed and applied, and the published
    /// leadership and the stored vote are up to date.
    pub(super) fn is_settled(&self, raft: &Raft) -> bool {
        let published = *self.state.leadership.borrow();
        {
            let metrics = raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let follows = matches!(metrics.state, ServerState::Follower | ServerState::Learner);
            let leader = metrics
                .current_leader
                .filter(|leader| *leader != metrics.id);
            if !follows
                || leader.is_none()
                || published.leader != leader
                || u64::try_from(published.leader_epoch.0) != Ok(metrics.vote.leader_id.term)
            {
                return false;
            }
            if Some(metrics.vote) != self.stored_vote() {
                return false;
            }
        }
        let last = self.log.last_entry_id();
        let index = last.map(|(index, _)| index);
        last == self.state.applied_id()
            && index == self.log.durable_index()
            && index == self.log.committed()
    }

    /// The last membership in the log, and whether it is applied. None: the log is empty, or only Raft can apply it.
    pub fn membership_at_rest(&self) -> Option<(Membership, bool)> {
        let last = self.log.last_entry_id().map(|(index, _)| index)?;
        let unapplied = self.applies_at_rest(last)?;
        let newest = unapplied
            .iter()
            .rev()
            .find_map(|entry| match &entry.payload {
                Payload::Membership(bytes) => Some(bytes),
                _ => None,
            });
        match newest {
            Some(bytes) => Some((codec::decode_membership(bytes).ok()?, false)),
            None => Some((self.state.with_membership(Clone::clone), true)),
        }
    }

    pub(super) fn leadership_at_rest(&self) -> Leadership {
        let vote = self.held_at_rest();
        let voted_for = vote.leader_id.voted_for;
        Leadership {
            leader: vote.committed.then_some(voted_for),
            leader_epoch: epoch(vote.leader_id.term),
            is_leader: vote.committed && voted_for == self.replica_id,
            ready: false,
        }
    }

    /// Publishes the leadership of a resting replica. Call it with the `turn` lock held; an open instance publishes its
    /// own.
    pub(super) fn publish_at_rest(&self) {
        let at_rest = self.leadership_at_rest();
        self.state.update_leadership(|now| *now = at_rest);
    }

    /// The vote that Raft would start with: a leader that was stopped does not continue to lead, unless it led until
    /// now in this process.
    pub(super) fn held_at_rest(&self) -> Vote {
        let mut vote = self.stored_vote().unwrap_or(Vote {
            leader_id: LeaderId::new(0, self.replica_id),
            committed: false,
        });
        let leader = vote.leader_id;
        vote.committed &=
            leader.voted_for != self.replica_id || self.leads_in() == Some(leader.term);
        vote
    }

    pub(super) fn stored_vote(&self) -> Option<Vote> {
        let bytes = self.log.vote()?;
        // Written by this process, or checked when the log was opened.
        codec::decode_vote(&bytes).ok()
    }
}
