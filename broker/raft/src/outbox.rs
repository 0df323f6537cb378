//! What Raft asks of its host, and what has to wait for the disk first.
//!
//! Invariant: a response or a vote request leaves only once every earlier write is durable (§3.8). So nothing that
//! another replica relies on is lost in a crash.

use std::collections::VecDeque;

use chronik_types::id::ReplicaId;

use crate::log::{LogId, ReplicatedEntry};
use crate::message::{RaftRequest, RaftResponse};
use crate::vote::Vote;

/// One thing for the host to do. `R` is what the host has passed with a request, to route the response.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RaftAction<D, R> {
    /// Start this write. It must become durable after all earlier ones, or together with them.
    Write(DurableWrite<D>),
    /// The entries up to this index are committed, and may be applied.
    Commit(u64),
    /// Send the request, and pass its outcome to `Raft::on_response`.
    Send(ReplicaId, RaftRequest),
    Respond(R, RaftResponse),
    /// This follower lacks an entry that it had confirmed. The leader refills it. Its host should learn that its disk
    /// is not to be trusted.
    ReportLostEntries {
        follower: ReplicaId,
        index: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum DurableWrite<D> {
    Vote(Vote),
    /// Remove the entries from this index on.
    Truncate(u64),
    Append(Vec<ReplicatedEntry<D>>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ActionOutbox<D, R> {
    ready: VecDeque<RaftAction<D, R>>,
    /// The writes that are not durable yet, oldest first.
    pending: VecDeque<PendingWrite>,
    /// The actions that wait for them, oldest first.
    held: VecDeque<RaftAction<D, R>>,
    /// The end of the log on the disk, as far as it is certain.
    durable_log_id: Option<LogId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PendingWrite {
    /// The end of the log after this write.
    last_log_id: Option<LogId>,
    is_vote: bool,
    /// How many of the held actions wait for this write, and for no later one.
    held_count: usize,
}

impl<D, R> ActionOutbox<D, R> {
    pub fn new(durable_log_id: Option<LogId>) -> Self {
        ActionOutbox {
            ready: VecDeque::new(),
            pending: VecDeque::new(),
            held: VecDeque::new(),
            durable_log_id,
        }
    }

    pub fn push(&mut self, action: RaftAction<D, R>) {
        self.ready.push_back(action);
    }

    /// Holds the action back until all writes so far are durable.
    pub fn push_when_durable(&mut self, action: RaftAction<D, R>) {
        match self.pending.back_mut() {
            Some(write) => {
                write.held_count += 1;
                self.held.push_back(action);
            }
            None => self.push(action),
        }
    }

    /// Asks for a write, after which the log ends at `last_log_id`.
    pub fn write(&mut self, write: DurableWrite<D>, last_log_id: Option<LogId>) {
        self.pending.push_back(PendingWrite {
            last_log_id,
            is_vote: matches!(write, DurableWrite::Vote(_)),
            held_count: 0,
        });
        self.push(RaftAction::Write(write));
    }

    /// Releases what has waited for the oldest pending write.
    pub fn on_write_durable(&mut self) {
        let write = self.pending.pop_front().expect("a write is pending");
        self.durable_log_id = write.last_log_id;
        self.ready.extend(self.held.drain(..write.held_count));
    }

    pub fn pop(&mut self) -> Option<RaftAction<D, R>> {
        self.ready.pop_front()
    }

    pub fn is_durable(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn has_held_actions(&self) -> bool {
        !self.held.is_empty()
    }

    pub fn is_vote_durable(&self) -> bool {
        !self.pending.iter().any(|write| write.is_vote)
    }

    pub fn durable_log_id(&self) -> Option<LogId> {
        self.durable_log_id
    }

    pub fn shrink(&mut self) {
        self.ready.shrink_to_fit();
        self.pending.shrink_to_fit();
        self.held.shrink_to_fit();
    }
}
