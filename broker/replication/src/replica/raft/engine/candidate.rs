//! Wins an election for a resting replica without opening its Raft instance: `stand_from` starts a term and votes,
//! `win` writes the term's first entry after a majority voted, and `commit_at_rest` commits it once a majority has it.
//!
//! Invariant: the replica writes and sends exactly what Raft would. Each step holds the `turn` lock, and first checks
//! that nothing has changed since the previous step.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_storage::{LogEntry, Payload};
use chronik_types::id::ReplicaId;
use futures::future::join;
use openraft::entry::EntryPayload;
use openraft::raft::VoteRequest;
use openraft::vote::RaftLeaderId;
use tokio_util::sync::CancellationToken;

use super::Engine;
use super::follower::next;
use super::leader::{RestingLeader, sole_voters};
use crate::replica::raft::codec;
use crate::replica::raft::config::{AppendRequest, Entry, LeaderId, LogId, TypeConfig, Vote};
use crate::replica::raft::log_store::durably;
use crate::replica::raft::voting::vote_request;

/// What a resting candidate puts into its vote requests.
#[derive(Debug, Clone)]
pub struct Candidacy {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
    pub voters: BTreeSet<ReplicaId>,
}

impl Candidacy {
    /// `by_force`: the previous leader is certainly gone, so voters need not wait for its lease to end.
    pub fn request(&self, by_force: bool) -> VoteRequest<TypeConfig> {
        vote_request(self.vote, self.last_log_id, by_force)
    }
}

impl Engine {
    /// The candidacy with which this replica could campaign now, in a term above `rival` and its own. None: Raft has to
    /// run the election, or the replica leads at rest.
    pub async fn candidacy(&self, rival: u64) -> Option<Candidacy> {
        // Waits for a write in progress.
        let _turn = self.turn.lock().await;
        self.may_stand(rival)
    }

    fn may_stand(&self, rival: u64) -> Option<Candidacy> {
        if !self.is_at_rest() || self.leads_at_rest() || self.log.is_incomplete() {
            return None;
        }
        let (members, _) = self.membership_at_rest()?;
        let voters = sole_voters(&members)?;
        let term = self
            .held_at_rest()
            .leader_id
            .term
            .max(rival)
            .checked_add(1)?;
        voters.contains(&self.replica_id).then(|| Candidacy {
            vote: Vote {
                leader_id: LeaderId::new(term, self.replica_id),
                committed: false,
            },
            last_log_id: self.last_log_id(),
            voters,
        })
    }

    /// Takes a new term and votes for this replica (dissertation, section 3.4). None: Raft has to run the election, or
    /// the replica leads at rest. If the caller is cancelled before the lock is free, no term is taken: a term without
    /// a campaign only disturbs the group. Nor is one taken unless the replica still holds the vote `held`: another
    /// election has begun or ended since, and a new term would undo it.
    pub async fn stand_from(self: &Arc<Self>, held: Vote, rival: u64) -> Option<Candidacy> {
        let engine = self.clone();
        let gone = CancellationToken::new();
        let _caller = gone.clone().drop_guard();
        let stand = async move {
            let _turn = engine.turn.lock().await;
            if gone.is_cancelled() || engine.vote() != held {
                return None;
            }
            let candidacy = engine.may_stand(rival)?;
            engine.save_vote(&candidacy.vote).await.ok()?;
            engine.publish_at_rest();
            Some(candidacy)
        };
        tokio::spawn(stand).await.ok().flatten()
    }

    #[cfg(test)]
    pub async fn stand(self: &Arc<Self>, rival: u64) -> Option<Candidacy> {
        self.stand_from(self.vote(), rival).await
    }

    /// Stores the higher vote of a voter that rejected this candidate, so that the next campaign uses a higher term.
    pub async fn outvoted(self: &Arc<Self>, mut vote: Vote) {
        // As Raft does: this replica has not heard from that leader itself.
        vote.committed = false;
        let engine = self.clone();
        let save = async move {
            let _turn = engine.turn.lock().await;
            if engine.is_at_rest() && vote > engine.held_at_rest() {
                // If the write fails, the replica is no worse off than before.
                let _ = engine.save_vote(&vote).await;
                engine.publish_at_rest();
            }
        };
        let _ = tokio::spawn(save).await;
    }

    /// Starts the term after a majority voted for this replica: writes an empty entry (dissertation, section 6.4) and
    /// returns the request to send to the followers. None: the candidacy is outdated, or Raft has to continue.
    pub async fn win(self: &Arc<Self>, candidacy: &Candidacy) -> Option<AppendRequest> {
        let (engine, candidacy) = (self.clone(), candidacy.clone());
        let win = async move {
            let _turn = engine.turn.lock().await;
            let is_still = engine.is_at_rest()
                && engine.stored_vote() == Some(candidacy.vote)
                && engine.last_log_id() == candidacy.last_log_id;
            if !is_still {
                return None;
            }
            engine.begin_term(candidacy).await
        };
        tokio::spawn(win).await.ok().flatten()
    }

    async fn begin_term(&self, candidacy: Candidacy) -> Option<AppendRequest> {
        let Candidacy {
            mut vote,
            last_log_id: prev_log_id,
            voters,
        } = candidacy;
        vote.committed = true;
        let term = vote.leader_id.term;
        let first = LogEntry {
            index: next(prev_log_id.map(|log_id| log_id.index)),
            term,
            payload: Payload::Blank,
        };
        let log_id = codec::log_id(term, first.index);
        let leader_commit = self.log.committed();
        let leader_commit = leader_commit.and_then(|index| {
            let term = self.term_at(index)?;
            Some(codec::log_id(term, index))
        });
        // The WAL gets the vote before the entry.
        let entry = durably(|on_durable| self.log.append(vec![first], on_durable));
        let (voted, appended) = join(self.save_vote(&vote), entry).await;
        voted.and(appended).ok()?;
        let followers = voters.into_iter().filter(|voter| *voter != self.replica_id);
        *self.leads() = Some(RestingLeader::new(term, followers));
        self.state.growth.grew(self.log.group_id());
        self.publish_at_rest();
        Some(AppendRequest {
            vote,
            prev_log_id,
            entries: vec![Entry {
                log_id,
                payload: EntryPayload::Blank,
            }],
            leader_commit,
        })
    }

    /// Commits the first entry of the term after a majority stored it. False: Raft has to continue.
    pub async fn commit_at_rest(self: &Arc<Self>, first: LogId) -> bool {
        let engine = self.clone();
        let commit = async move {
            let _turn = engine.turn.lock().await;
            if !engine.is_at_rest()
                || !engine.leads_at_rest()
                || engine.last_log_id() != Some(first)
            {
                return false;
            }
            let Some(entries) = engine.applies_at_rest(first.index) else {
                return false;
            };
            engine.log.set_committed(first.index);
            engine.state.apply_at_rest(entries).is_ok()
        };
        tokio::spawn(commit).await.unwrap_or(false)
    }
}
