//! The leader: appends entries, replicates and commits them, changes the membership, and hands over (§3.5, §3.6.2,
//! §3.10, §4.3 and §6.4).
//!
//! The host decides how much to send and when. It asks for a follower's `due_message`, reads the entries, and
//! gets the request for them from `send_append`.
//!
//! Invariant: a leader commits only an entry of its own term that a quorum has on disk, and with it all earlier ones.
//! Its log has at most one membership that it does not know to be committed.

use std::collections::BTreeSet;

use chronik_types::id::ReplicaId;

use super::{Raft, Role};
use crate::log::{LogId, RaftPayload, ReplicatedEntry, next_index};
use crate::message::{
    AppendRequest, AppendResponse, LeaderHeartbeat, RaftRequest, SnapshotRequest, SnapshotResponse,
    TimeoutNow,
};
use crate::outbox::RaftAction;
use crate::progress::{DueMessage, FollowerLogProgress};
use crate::vote::Vote;

/// Why the leader does not append an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("the replica does not lead")]
    NotLeader,
    #[error("the leader is handing over")]
    HandingOver,
    #[error("the last change of members, or the leader's first entry, is not committed yet")]
    ChangePending,
}

/// A follower's replication progress as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerProgress {
    pub replica: ReplicaId,
    /// The last index that is known to be durable on the follower: `matchIndex`.
    pub matched: Option<u64>,
}

/// The state that lasts for one term.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LeaderState {
    /// The index of the term's blank entry.
    first_index: u64,
    /// One for each other member, in the order of their ids.
    followers: Vec<FollowerLogProgress>,
    is_handing_over: bool,
    /// The number of confirmations that were begun.
    round: u64,
}

impl LeaderState {
    fn follower(&self, id: ReplicaId) -> Option<&FollowerLogProgress> {
        self.followers.iter().find(|follower| follower.id == id)
    }
}

impl Role {
    fn leader(&self) -> Option<&LeaderState> {
        match self {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    fn leader_mut(&mut self) -> Option<&mut LeaderState> {
        match self {
            Role::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    fn follower_mut(&mut self, id: ReplicaId) -> Option<&mut FollowerLogProgress> {
        let mut followers = self.leader_mut()?.followers.iter_mut();
        followers.find(|follower| follower.id == id)
    }
}

/// Entries.
impl<D, R> Raft<D, R> {
    /// The committed vote is not written, since a leader that restarts does not resume its term.
    pub(super) fn become_leader(&mut self) {
        assert_eq!(self.vote.voted_for, self.id, "a candidate has its own vote");
        self.vote = Vote::committed(self.vote.term, self.id);
        self.role = Role::Leader(LeaderState {
            first_index: self.log.end(),
            followers: Vec::new(),
            is_handing_over: false,
            round: 0,
        });
        let blank = self.append_as_leader(RaftPayload::Blank);
        self.sync_follower_progress(blank.index);
    }

    /// Appends an entry, and returns its id. It is committed once the commit index reaches it, unless it is truncated
    /// before. Even then, another leader may have it and commit it.
    pub fn propose(&mut self, data: D) -> Result<LogId, ProposeError> {
        self.check_may_propose()?;
        Ok(self.append_as_leader(RaftPayload::Data(data)))
    }

    /// Appends the next membership on the way to these voters and members. If that is a joint one, call it again after
    /// the commit. A leader that is no voter goes on leading until its host has it hand over.
    pub fn change_membership(
        &mut self,
        voters: &BTreeSet<ReplicaId>,
        members: &BTreeSet<ReplicaId>,
    ) -> Result<LogId, ProposeError> {
        assert!(!voters.is_empty(), "a group without voters has no quorum");
        self.check_may_propose()?;
        if !self.may_change_membership() {
            return Err(ProposeError::ChangePending);
        }
        let next = self.log.membership().step_towards(voters, members);
        let id = self.append_as_leader(RaftPayload::Membership(next));
        self.sync_follower_progress(id.index);
        self.advance_commit_index();
        Ok(id)
    }

    /// Whether this replica leads, and has committed an entry of its term. Only then is its commit index the highest of
    /// all (§6.4).
    pub fn has_committed_in_term(&self) -> bool {
        let has_committed =
            |leader: &LeaderState| self.log.commit_index() >= Some(leader.first_index);
        self.role.leader().is_some_and(has_committed)
    }

    /// A leader first commits an entry of its own. Until then, an uncommitted membership of an earlier leader could
    /// still come back, and its quorums need not overlap with those of the new one.
    pub fn may_change_membership(&self) -> bool {
        self.has_committed_in_term() && self.log.is_membership_committed()
    }

    fn check_may_propose(&self) -> Result<(), ProposeError> {
        match self.role.leader() {
            None => Err(ProposeError::NotLeader),
            Some(leader) if leader.is_handing_over => Err(ProposeError::HandingOver),
            Some(_) => Ok(()),
        }
    }

    fn append_as_leader(&mut self, payload: RaftPayload<D>) -> LogId {
        let log_id = LogId::new(self.vote.term, self.log.end());
        self.append(vec![ReplicatedEntry { log_id, payload }]);
        log_id
    }

    /// Gives each other member a progress. A new one is assumed to have the log before `next_index`.
    fn sync_follower_progress(&mut self, next_index: u64) {
        let leader = self.role.leader_mut().expect("the replica leads");
        let members = self.log.membership().members().iter();
        let others = members.filter(|member| **member != self.id);
        let progress = |id: &ReplicaId| match leader.follower(*id) {
            Some(known) => known.clone(),
            None => FollowerLogProgress::new(*id, next_index),
        };
        leader.followers = others.map(progress).collect();
    }

    /// Whether this replica leads, and no follower has more than its own disk. Its pending writes then neither commit
    /// an entry nor release a message, so the host may report them with the next input.
    pub fn is_waiting_only_for_followers(&self) -> bool {
        let durable_log_id = self.outbox.durable_log_id();
        let is_not_ahead = |follower: &FollowerLogProgress| follower.matched <= durable_log_id;
        (self.role.leader()).is_some_and(|leader| leader.followers.iter().all(is_not_ahead))
            && !self.outbox.has_held_actions()
            && !self.log.membership().has_quorum(|voter| voter == self.id)
    }

    /// The leader counts for an entry only once its own write is durable (§10.2.1).
    pub(super) fn advance_commit_index(&mut self) {
        let Some(leader) = self.role.leader() else {
            return;
        };
        if next_index(self.log.commit_index()) == self.log.end() {
            return;
        }
        let durable_index = |voter| match voter == self.id {
            true => Some(self.outbox.durable_log_id()?.index),
            false => leader.follower(voter)?.matched_index(),
        };
        let index = self.log.membership().quorum_index(durable_index);
        // An entry of an earlier term can be replaced even if a quorum has it (figure 3.7).
        if index >= Some(leader.first_index) {
            self.commit(index);
        }
    }
}

/// Replication.
impl<D, R> Raft<D, R> {
    /// The other members, in the order of their ids. There are none unless this replica leads.
    pub fn followers(&self) -> impl Iterator<Item = FollowerProgress> {
        let followers = self.role.leader().into_iter().flat_map(|it| &it.followers);
        followers.map(|follower| FollowerProgress {
            replica: follower.id,
            matched: follower.matched_index(),
        })
    }

    /// What the leader has to send to this follower next.
    pub fn due_message(&self, to: ReplicaId) -> Option<DueMessage> {
        self.role
            .leader()?
            .follower(to)?
            .due_message(&self.log, self.vote)
    }

    /// Returns the append that is due, and counts it as sent. `entries` are the first ones of `DueMessage::Entries`, as
    /// many as the host likes, and none for the other appends.
    pub fn send_append(
        &mut self,
        to: ReplicaId,
        entries: Vec<ReplicatedEntry<D>>,
    ) -> AppendRequest<D> {
        let follower = self.role.follower_mut(to).expect("an append is due");
        let next_index = follower.record_sent_append(&self.log, entries.len() as u64);
        for (entry, index) in entries.iter().zip(next_index..) {
            let own = self.log.id_at(index);
            assert_eq!(Some(entry.log_id), own, "the host has read other entries");
        }
        AppendRequest {
            vote: self.vote,
            prev_log_id: self.log.id_before(next_index),
            entries,
            leader_commit: self.log.last_committed(),
        }
    }

    /// Handles the next response of the session with this follower.
    pub fn on_append_response(&mut self, from: ReplicaId, response: AppendResponse) {
        let Some(follower) = self.role.follower_mut(from) else {
            return;
        };
        match response {
            AppendResponse::Matched(id) => {
                if id.is_none_or(|id| self.log.id_at(id.index) == Some(id)) {
                    follower.on_matched(id);
                    self.advance_commit_index();
                }
            }
            AppendResponse::Conflict(LogId { index, .. }) => {
                if Some(index) <= follower.matched_index() {
                    self.outbox.push(RaftAction::ReportLostEntries {
                        follower: from,
                        index,
                    });
                }
                follower.on_conflict(index.min(self.log.end()));
            }
            AppendResponse::HigherVote(vote) => {
                follower.restart_probing();
                self.adopt_higher_vote(vote);
            }
        }
    }

    /// Ends the session with this follower, and begins the next one by finding out what its log has. For a session that
    /// has failed, or a follower that may have restarted. It then learns the leader and the commit index, too.
    pub fn restart_probing(&mut self, follower: ReplicaId) {
        if let Some(follower) = self.role.follower_mut(follower) {
            follower.restart_probing();
        }
    }

    pub(super) fn on_snapshot_response(
        &mut self,
        from: ReplicaId,
        request: SnapshotRequest,
        response: SnapshotResponse,
    ) {
        let SnapshotResponse::NotNeeded(vote) = response else {
            return;
        };
        self.adopt_higher_vote(vote);
        if request.vote == self.vote
            && let Some(follower) = self.role.follower_mut(from)
        {
            follower.on_snapshot_installed(&self.log);
        }
    }
}

/// Leadership.
impl<D, R> Raft<D, R> {
    /// Stops taking proposals, and asks a voter to take over. If none does in time, the host calls `cancel_hand_over`.
    pub fn hand_over(&mut self, successor: ReplicaId) -> Result<(), ProposeError> {
        let leader = self.role.leader_mut().ok_or(ProposeError::NotLeader)?;
        leader.is_handing_over = true;
        let request = RaftRequest::TimeoutNow(TimeoutNow {
            vote: self.vote,
            successor,
            last_log_id: self.log.last(),
        });
        self.outbox.push(RaftAction::Send(successor, request));
        Ok(())
    }

    /// Takes proposals again. A successor that gets its request late causes an election, and no harm.
    pub fn cancel_hand_over(&mut self) {
        if let Some(leader) = self.role.leader_mut() {
            leader.is_handing_over = false;
        }
    }

    /// Asks the voters whether this replica still leads. Returns the round for `is_leadership_confirmed`.
    pub fn confirm_leadership(&mut self) -> Result<u64, ProposeError> {
        let leader_commit = self.log.last_committed();
        let leader = self.role.leader_mut().ok_or(ProposeError::NotLeader)?;
        leader.round += 1;
        for follower in &leader.followers {
            if self.log.membership().is_voter(follower.id) {
                let request = RaftRequest::Heartbeat(LeaderHeartbeat {
                    vote: self.vote,
                    prev_log_id: follower.matched,
                    leader_commit,
                    round: leader.round,
                });
                self.outbox.push(RaftAction::Send(follower.id, request));
            }
        }
        Ok(leader.round)
    }

    /// Whether a quorum has followed this replica since it began this round of `term`. Then no later term had a leader
    /// at that time.
    pub fn is_leadership_confirmed(&self, term: u64, round: u64) -> bool {
        let Some(leader) = self.role.leader().filter(|_| self.vote.term == term) else {
            return false;
        };
        let has_confirmed = |follower: &FollowerLogProgress| follower.confirmed_round >= round;
        (self.log.membership())
            .has_quorum(|id| id == self.id || leader.follower(id).is_some_and(has_confirmed))
    }

    pub(super) fn on_heartbeat_response(
        &mut self,
        from: ReplicaId,
        request: LeaderHeartbeat,
        response: AppendResponse,
    ) {
        if let AppendResponse::HigherVote(vote) = response {
            self.adopt_higher_vote(vote);
        } else if request.vote == self.vote
            && let Some(follower) = self.role.follower_mut(from)
        {
            follower.confirmed_round = follower.confirmed_round.max(request.round);
        }
    }
}
