//! A follower's responses to its leader (§3.5, §3.10 and §5.1).
//!
//! Invariant: a follower removes an entry only for another one that its leader has at that index, and never a
//! committed one. It commits only entries that the request has shown to be the leader's.

use super::election::Candidacy;
use super::{Raft, Role};
use crate::message::{
    AppendRequest, AppendResponse, LeaderHeartbeat, RaftRequestError, RaftResponse,
    SnapshotRequest, SnapshotResponse, TimeoutNow, TimeoutNowResponse,
};
use crate::outbox::RaftAction;

impl<D, R> Raft<D, R> {
    /// Handles an append of a session. Responses leave in the order of their requests.
    pub fn on_append(
        &mut self,
        request: AppendRequest<D>,
        reply: R,
    ) -> Result<(), RaftRequestError> {
        self.check_surveyed()?;
        let response = RaftResponse::Append(self.append_from_leader(request)?);
        self.outbox
            .push_when_durable(RaftAction::Respond(reply, response));
        self.take_over_if_due();
        Ok(())
    }

    pub(super) fn on_heartbeat(
        &mut self,
        request: LeaderHeartbeat,
    ) -> Result<AppendResponse, RaftRequestError> {
        self.append_from_leader(AppendRequest {
            vote: request.vote,
            prev_log_id: request.prev_log_id,
            entries: Vec::new(),
            leader_commit: request.leader_commit,
        })
    }

    /// The receiver's steps of AppendEntries, with their numbers in figure 3.1.
    fn append_from_leader(
        &mut self,
        request: AppendRequest<D>,
    ) -> Result<AppendResponse, RaftRequestError> {
        if !request.is_well_formed() || request.vote.voted_for == self.id {
            return Err(RaftRequestError::Invalid);
        }
        // 1. Refuse a leader that has been replaced.
        if !request.vote.ge(&self.vote) {
            return Ok(AppendResponse::HigherVote(self.vote));
        }
        if request
            .log_ids()
            .any(|id| self.log.conflicts_with_committed(id))
        {
            return Err(RaftRequestError::OtherHistory);
        }
        self.adopt_higher_vote(request.vote);
        if let Role::PreCandidate(_) = self.role {
            self.role = Role::Follower;
        }

        // 2. Refuse entries that do not continue this log.
        if let Some(prev) = request
            .prev_log_id
            .filter(|prev| !self.log.contains_entry(*prev))
        {
            return Ok(AppendResponse::Conflict(prev));
        }

        // 3. and 4. Keep the entries that are the same, and replace the others.
        let matched = request.log_ids().last();
        let mut entries = request.entries;
        let same = entries
            .iter()
            .take_while(|it| self.log.contains_entry(it.log_id));
        entries.drain(..same.count());
        if let Some(first) = entries.first() {
            if first.log_id.index < self.log.end() {
                self.truncate(first.log_id.index);
            }
            self.append(entries);
        }

        // 5. Entries beyond the request may be those of another leader.
        let leader_commit = request.leader_commit.map(|id| id.index);
        self.commit(leader_commit.min(matched.map(|id| id.index)));
        Ok(AppendResponse::Matched(matched))
    }

    pub(super) fn on_snapshot(&self, request: SnapshotRequest) -> SnapshotResponse {
        match request.vote >= self.vote && !self.log.contains_entry(request.last_log_id) {
            true => SnapshotResponse::Behind,
            false => SnapshotResponse::NotNeeded(self.vote),
        }
    }

    /// The request may overtake the leader's last entries, so the successor waits for them.
    pub(super) fn on_timeout_now(&mut self, request: TimeoutNow) -> TimeoutNowResponse {
        if request.vote != self.vote || !self.vote.is_committed || self.is_leader() {
            return TimeoutNowResponse::OtherVote(self.vote);
        }
        let last_log_id = request.last_log_id;
        // The entries that are still to come may make it a voter.
        let may_vote = self.is_eligible_candidate() || self.log.last() < last_log_id;
        if !may_vote || !(self.completeness).is_covered_by(last_log_id.max(self.log.last())) {
            return TimeoutNowResponse::Behind(self.log.last());
        }
        self.role = Role::Successor { last_log_id };
        self.take_over_if_due();
        TimeoutNowResponse::Accepted
    }

    fn take_over_if_due(&mut self) {
        if let Role::Successor { last_log_id } = self.role
            && self.log.last() >= last_log_id
            && self.campaign(Candidacy::Forced).is_err()
        {
            self.role = Role::Follower;
        }
    }
}
