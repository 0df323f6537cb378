//! Leads an idle partition without a Raft instance.
//!
//! Invariant: a replica leads at rest only in the process that won the election or in which its Raft led: after a
//! restart, its log may lack entries that it had sent. An instance opened later continues as the leader of the same
//! term (`Engine::resume`).

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_types::id::{BrokerId, ReplicaId};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use parking_lot::MutexGuard;

use super::{Engine, OpenRaft, Seat, epoch};
use crate::replica::raft::codec;
use crate::replica::raft::config::{AppendRequest, LogId, Membership, Raft};
use crate::replica::{FollowerProgress, ReplicationProgress};

/// A leader without an open Raft instance.
pub(super) struct RestingLeader {
    term: u64,
    followers: Vec<RestingFollower>,
}

impl RestingLeader {
    /// The state at the start of a term, when the followers' progress is unknown.
    pub(super) fn new(term: u64, followers: impl Iterator<Item = ReplicaId>) -> Self {
        let followers = followers.map(|replica| {
            RestingFollower::new(FollowerProgress {
                replica,
                matched: None,
            })
        });
        Self {
            term,
            followers: followers.collect(),
        }
    }
}

struct RestingFollower {
    progress: FollowerProgress,
    /// The follower has confirmed that all entries are committed.
    knows_commit: bool,
}

impl RestingFollower {
    fn new(progress: FollowerProgress) -> Self {
        Self {
            progress,
            knows_commit: false,
        }
    }
}

impl Engine {
    /// Whether this replica leads without an open instance. Also true while one is being opened or closed.
    pub fn leads_at_rest(&self) -> bool {
        let held = self.held_at_rest();
        held.committed && held.leader_id.voted_for == self.replica_id
    }

    /// Whether this replica leads at rest, and its whole log is committed and applied.
    pub(super) fn leads_applied_log(&self) -> bool {
        self.leads_at_rest() && self.state.applied_index() == self.last_log_id().map(|id| id.index)
    }

    /// The term in which this process may keep leading without an election.
    pub(super) fn leads_in(&self) -> Option<u64> {
        self.leads().as_ref().map(|leader| leader.term)
    }

    /// Ends leading at rest: the replica steps down, or its Raft instance leads from now on.
    pub(super) fn lead_no_more_at_rest(&self) {
        *self.leads() = None;
    }

    /// The open instance of a leader that may rest and whose followers all have all entries. Does not count as a use.
    pub fn about_to_rest(&self, idle: Duration) -> Option<Raft> {
        let inner = self.lock();
        let Seat::Open(running) = &inner.seat else {
            return None;
        };
        let may_rest = inner.users == 0
            && inner.last_used.elapsed() >= idle
            && self.settled_leader(running, &BTreeSet::new()).is_some();
        may_rest.then(|| running.raft.clone())
    }

    /// If the group is settled, keeps the followers' progress that the leader's Raft reports. False: it is not settled.
    pub(super) fn rest_as_leader(&self, running: &OpenRaft, away: &BTreeSet<BrokerId>) -> bool {
        let leader = self.settled_leader(running, away);
        let is_settled = leader.is_some();
        *self.leads() = leader;
        is_settled
    }

    /// The state to keep at rest. None if the group is not settled: a reachable follower lacks entries, a replica joins
    /// or leaves, or a copy of the log is being read.
    fn settled_leader(
        &self,
        running: &OpenRaft,
        away: &BTreeSet<BrokerId>,
    ) -> Option<RestingLeader> {
        let published = *self.state.leadership.borrow();
        let last = self.log.last_entry_id();
        let index = last.map(|(index, _)| index);
        let is_whole = last == self.state.applied_id()
            && index == self.log.durable_index()
            && index == self.log.committed()
            && !self.log.is_damaged()
            && self.state.copies.offered().is_none();
        let (members, is_applied) = self.membership_at_rest()?;
        let voters = sole_voters(&members).filter(|_| is_applied && is_whole)?;
        let term = {
            let metrics = running.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let effective = &metrics.membership_config;
            let term = metrics.vote.leader_id.term;
            let leads = metrics.state == ServerState::Leader
                && published.is_leader
                && published.ready
                && published.leader_epoch == epoch(term)
                && Some(metrics.vote) == self.stored_vote()
                && *effective.membership() == members;
            leads.then_some(term)?
        };
        let followers = running.progress(self.replica_id)?.followers;
        let replicas: BTreeSet<ReplicaId> = followers.iter().map(|known| known.replica).collect();
        if replicas.len() + 1 != voters.len() || !replicas.is_subset(&voters) {
            return None;
        }
        let has_all = |follower: &FollowerProgress| {
            follower.matched == index || away.contains(&follower.replica.broker_id)
        };
        let are_settled = followers.iter().all(has_all);
        // The last message to a follower may have been lost, so the leader contacts each once more (`behind_at_rest`).
        let followers = followers.into_iter().map(RestingFollower::new).collect();
        are_settled.then_some(RestingLeader { term, followers })
    }

    /// None where this replica does not lead.
    pub fn progress(&self) -> Option<ReplicationProgress> {
        // Under one lock, so that a leader whose instance is being opened or closed is seen in one of the two states.
        let inner = self.lock();
        match &inner.seat {
            Seat::Open(running) => running.progress(self.replica_id),
            Seat::Empty | Seat::Closing => self.progress_at_rest(),
            Seat::Closed => None,
        }
    }

    fn progress_at_rest(&self) -> Option<ReplicationProgress> {
        if !self.leads_at_rest() {
            return None;
        }
        let leader = self.leads();
        let followers = leader.as_ref()?.followers.iter();
        let followers = followers.map(|follower| follower.progress).collect();
        let last_index = self.log.last_entry_id().map(|(index, _)| index);
        Some(ReplicationProgress {
            last_index,
            due_index: last_index,
            followers,
        })
    }

    /// A leader's request without entries, for a follower that is reachable again. None: this replica does not lead at
    /// rest, or the first entry of its term is not applied yet.
    pub fn speak_at_rest(&self) -> Option<AppendRequest> {
        let vote = self.held_at_rest();
        let last = self.last_log_id()?;
        self.leads_applied_log().then(|| AppendRequest {
            vote,
            prev_log_id: Some(last),
            entries: Vec::new(),
            leader_commit: Some(last),
        })
    }

    /// Reachable followers of a resting leader that have not confirmed that they have the whole log and that it is
    /// committed.
    pub fn behind_at_rest(&self, away: &BTreeSet<BrokerId>) -> Vec<ReplicaId> {
        // Checked first, since most replicas are followers.
        if self.leads_in().is_none() || !self.leads_applied_log() {
            return Vec::new();
        }
        let leader = self.leads();
        let followers = leader.iter().flat_map(|leader| &leader.followers);
        let behind = followers.filter(|follower| !follower.knows_commit);
        behind
            .map(|follower| follower.progress.replica)
            .filter(|replica| !away.contains(&replica.broker_id))
            .collect()
    }

    /// Notes that these brokers restarted, or may have: their followers may have forgotten which entries are committed.
    pub fn unsure_at_rest(&self, brokers: &BTreeSet<BrokerId>) {
        for leader in self.leads().iter_mut() {
            for follower in &mut leader.followers {
                let broker = follower.progress.replica.broker_id;
                follower.knows_commit &= !brokers.contains(&broker);
            }
        }
    }

    /// Records a follower's answer: its log matches up to `matched`, an entry of the leader's term. `committed`: the
    /// request also said that this entry is committed.
    pub fn matched_at_rest(&self, follower: ReplicaId, matched: LogId, committed: bool) {
        // A late answer may be about an entry that is no longer the last one.
        let last = self.last_log_id();
        let mut leader = self.leads();
        let leader = leader.as_mut();
        // Ignore answers from an earlier term of this leader.
        let leader = leader.filter(|leader| leader.term == codec::term(&matched));
        if let Some(leader) = leader {
            let known = leader.followers.iter_mut();
            for known in known.filter(|known| known.progress.replica == follower) {
                let progress = &mut known.progress;
                progress.matched = progress.matched.max(Some(matched.index));
                known.knows_commit |= committed && last == Some(matched);
            }
        }
    }

    pub(super) fn leads(&self) -> MutexGuard<'_, Option<RestingLeader>> {
        self.leads.lock()
    }
}

impl OpenRaft {
    /// Followers' progress as the leader's Raft reports it. An instance that continues for a resting leader starts
    /// without any progress. The progress known before (`floor`) still holds as a minimum, since matched
    /// logs only grow within a term.
    fn progress(&self, me: ReplicaId) -> Option<ReplicationProgress> {
        let term = self
            .raft
            .server_metrics()
            .borrow_watched()
            .vote
            .leader_id
            .term;
        let floor = self.floor.as_ref().filter(|floor| floor.term == term);
        let before = |replica: ReplicaId| {
            let known = floor?.followers.iter().map(|follower| follower.progress);
            let mut known = known.filter(|known| known.replica == replica);
            known.next()?.matched
        };
        let metrics = self.raft.data_metrics();
        let metrics = metrics.borrow_watched();
        let followers = metrics.replication.as_ref()?.iter();
        let followers = followers.filter(|(replica, _)| **replica != me);
        let followers = followers.map(|(replica, matched)| FollowerProgress {
            replica: *replica,
            matched: matched.map(|log_id| log_id.index).max(before(*replica)),
        });
        let last_index = metrics.last_log.map(|log_id| log_id.index);
        // Until its first entry is applied, a new leader may not know how much is committed.
        let applied = metrics
            .last_applied
            .filter(|log_id| codec::term(log_id) == term);
        Some(ReplicationProgress {
            last_index,
            due_index: applied.map_or(last_index, |log_id| last_index.min(Some(log_id.index + 1))),
            followers: followers.collect(),
        })
    }
}

/// The voters, if the group has a single configuration and no learners.
pub(super) fn sole_voters(membership: &Membership) -> Option<BTreeSet<ReplicaId>> {
    let [voters] = membership.get_joint_config().as_slice() else {
        return None;
    };
    let nodes: BTreeSet<ReplicaId> = membership.nodes().map(|(id, ())| *id).collect();
    (nodes == *voters).then(|| voters.clone())
}
