//! The state of one replica (figure 3.1), and the rules that hold in every role.
//!
//! Invariant: the vote's term is at least that of the last entry. The replica leads exactly while it holds a committed
//! vote for itself. Every change of the vote or the log goes through this file, which also asks for its write.

pub mod election;
mod follower;
pub mod incomplete;
pub mod leader;

use std::collections::BTreeSet;

use chronik_types::id::ReplicaId;

use self::election::VoteTally;
use self::incomplete::LogCompleteness;
use self::leader::LeaderState;
use crate::log::{LogId, RaftLog, RaftPayload, ReplicatedEntry, StoredRaftState};
use crate::membership::Membership;
use crate::message::{RaftRequest, RaftRequestError, RaftResponse};
use crate::outbox::{ActionOutbox, DurableWrite, RaftAction};
use crate::vote::Vote;

/// One replica of a group, from its start until its host drops it. `D` is the data of an entry, and `R` the host's
/// address for a response.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Raft<D, R> {
    id: ReplicaId,
    vote: Vote,
    role: Role,
    log: RaftLog,
    completeness: LogCompleteness,
    outbox: ActionOutbox<D, R>,
}

/// Figure 3.3, with the two states of §9.6 and §3.10.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Role {
    Follower,
    /// A follower that was asked to take over, and waits for the leader's last entry.
    Successor {
        last_log_id: Option<LogId>,
    },
    PreCandidate(VoteTally),
    Candidate(VoteTally),
    Leader(LeaderState),
}

impl<D, R> Raft<D, R> {
    /// Starts as a follower.
    pub fn new(id: ReplicaId, stored: StoredRaftState) -> Self {
        let vote = stored.vote.unwrap_or(Vote::new(0, id));
        let completeness = match stored.is_incomplete {
            true => LogCompleteness::AwaitsSurvey,
            false => LogCompleteness::Complete,
        };
        let log = RaftLog::new(stored);
        let last_term = log.last().map_or(0, |last| last.term);
        Raft {
            id,
            vote: vote.held_by_follower(id).skipping_to(last_term, id),
            role: Role::Follower,
            completeness,
            outbox: ActionOutbox::new(log.last()),
            log,
        }
    }

    /// Writes the first membership of a new group, unless the log has entries. Every first voter must be given the same
    /// voters, and a replica that joins later none (§4.4).
    pub fn initialize(&mut self, voters: BTreeSet<ReplicaId>) {
        if self.log.last().is_none() {
            self.append(vec![ReplicatedEntry {
                log_id: LogId::new(0, 0),
                payload: RaftPayload::Membership(Membership::new(vec![voters], [])),
            }]);
        }
    }

    /// The next thing for the host to do. Any method that takes `&mut self` may add some.
    pub fn next_action(&mut self) -> Option<RaftAction<D, R>> {
        self.outbox.pop()
    }

    /// Reports that the oldest write which was not reported yet is durable.
    pub fn on_write_durable(&mut self) {
        self.outbox.on_write_durable();
        self.conclude_round_if_won();
        self.advance_commit_index();
    }

    /// Handles a request of another replica. `hears_leader`: the host has reason to believe that this replica's leader
    /// is alive. It only protects that leader from needless elections, so a wrong value is safe.
    pub fn on_request(
        &mut self,
        request: RaftRequest,
        hears_leader: bool,
        reply: R,
    ) -> Result<(), RaftRequestError> {
        self.check_surveyed()?;
        let response = match request {
            RaftRequest::PreVote(request) => {
                RaftResponse::Vote(self.on_pre_vote(request, hears_leader))
            }
            RaftRequest::Vote(request) => RaftResponse::Vote(self.on_vote(request, hears_leader)),
            RaftRequest::Heartbeat(request) => RaftResponse::Append(self.on_heartbeat(request)?),
            RaftRequest::Snapshot(request) => RaftResponse::Snapshot(self.on_snapshot(request)),
            RaftRequest::TimeoutNow(request) if request.successor != self.id => {
                return Err(RaftRequestError::Invalid);
            }
            RaftRequest::TimeoutNow(request) => {
                RaftResponse::TimeoutNow(self.on_timeout_now(request))
            }
        };
        self.outbox
            .push_when_durable(RaftAction::Respond(reply, response));
        Ok(())
    }

    /// Handles the response to a request that this replica has sent to `from`. `None`: the request has failed.
    pub fn on_response(
        &mut self,
        from: ReplicaId,
        request: RaftRequest,
        response: Option<RaftResponse>,
    ) {
        match (request, response) {
            (
                RaftRequest::PreVote(_) | RaftRequest::Vote(_),
                Some(RaftResponse::Vote(response)),
            ) => {
                self.on_vote_response(from, request, Some(response));
            }
            (RaftRequest::PreVote(_) | RaftRequest::Vote(_), _) => {
                self.on_vote_response(from, request, None);
            }
            (RaftRequest::Heartbeat(request), Some(RaftResponse::Append(response))) => {
                self.on_heartbeat_response(from, request, response);
            }
            (RaftRequest::Snapshot(request), Some(RaftResponse::Snapshot(response))) => {
                self.on_snapshot_response(from, request, response);
            }
            // A successor reports its success by its vote request, and the host gives up on it after a while.
            (
                RaftRequest::Heartbeat(_) | RaftRequest::Snapshot(_) | RaftRequest::TimeoutNow(_),
                _,
            ) => {}
        }
    }

    /// Stops leading or campaigning, and keeps the term. The followers are not notified.
    pub fn step_down(&mut self) {
        self.vote = self.vote.held_by_follower(self.id);
        self.role = Role::Follower;
    }

    /// Steps down and moves on to `term`, unless the replica has reached it (`Vote::skipping_to`).
    pub fn skip_to_term(&mut self, term: u64) {
        self.step_down();
        self.adopt_higher_vote(self.vote.skipping_to(term, self.id));
    }

    /// Reports that the host can no longer read the entries up to `index`, which are committed (§5.1).
    pub fn on_purged(&mut self, index: u64) {
        self.log.purge(index);
    }

    /// Frees the spare capacity of queues, for a replica that has become idle.
    pub fn shrink(&mut self) {
        self.outbox.shrink();
    }

    pub fn vote(&self) -> Vote {
        self.vote
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub fn last_log_id(&self) -> Option<LogId> {
        self.log.last()
    }

    pub fn commit_index(&self) -> Option<u64> {
        self.log.commit_index()
    }

    /// Whether no write is pending.
    pub fn is_durable(&self) -> bool {
        self.outbox.is_durable()
    }

    /// The membership that counts: the last one in the log.
    pub fn membership(&self) -> &Membership {
        self.log.membership()
    }

    pub fn committed_membership(&self) -> &Membership {
        self.log.committed_membership()
    }

    /// The memberships after the commit index, with their indexes, oldest first.
    pub fn uncommitted_memberships(&self) -> &[(u64, Membership)] {
        self.log.uncommitted_memberships()
    }

    pub fn is_membership_committed(&self) -> bool {
        self.log.is_membership_committed()
    }

    /// Takes over a vote that is greater than this replica's, and then follows (§3.3).
    fn adopt_higher_vote(&mut self, vote: Vote) {
        let vote = vote.held_by_follower(self.id);
        if vote > self.vote {
            self.vote = vote;
            self.role = Role::Follower;
            self.outbox.write(DurableWrite::Vote(vote), self.log.last());
        }
    }

    fn append(&mut self, entries: Vec<ReplicatedEntry<D>>) {
        for entry in &entries {
            let id = entry.log_id;
            assert!(id.term <= self.vote.term, "{id} is after {}", self.vote);
            self.log.append(entry);
        }
        self.outbox
            .write(DurableWrite::Append(entries), self.log.last());
    }

    /// Removes the entries from `index` on.
    fn truncate(&mut self, index: u64) {
        assert!(!self.is_leader(), "a leader only appends (figure 3.2)");
        self.log.truncate(index);
        self.outbox
            .write(DurableWrite::Truncate(index), self.log.last());
    }

    /// Raises the commit index to `index`, unless it is there already.
    fn commit(&mut self, index: Option<u64>) {
        if let Some(index) = index.filter(|_| index > self.log.commit_index()) {
            self.log.commit(index);
            self.outbox.push(RaftAction::Commit(index));
        }
    }
}
