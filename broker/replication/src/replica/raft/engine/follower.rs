//! Lets a resting replica vote, and store the empty entry with which a leader starts its term, without a Raft instance.
//! So thousands of idle partitions change leaders without opening their followers.
//!
//! Invariant: the replica answers and writes exactly what Raft would, and answers only after its vote and entries are
//! on disk. Requests it cannot handle go to Raft unchanged, opening it.

use std::sync::Arc;

use chronik_storage::{LogEntry, Payload};
use futures::future::join;
use openraft::entry::EntryPayload;
use openraft::raft::{VoteRequest, VoteResponse};

use super::{Engine, Seat};
use crate::replica::raft::codec;
use crate::replica::raft::config::{
    AppendAnswer, AppendRequest, LogId, Rejection, TypeConfig, Vote,
};
use crate::replica::raft::log_store::durably;

/// What a leader's request changes on a resting replica.
struct Follow {
    /// None: the replica already holds this vote.
    new_vote: Option<Vote>,
    /// Empty entries to append to the log.
    new_entries: Vec<LogEntry>,
    /// Apply entries up to this index. None: they are already applied.
    commit: Option<u64>,
    /// The last entry known to be the same in both logs afterwards.
    matched: Option<LogId>,
}

impl Engine {
    /// Answers a pre-vote from the log alone, as Raft does without a leader (dissertation, section 9.6). A pre-vote
    /// promises nothing, so nothing is opened or written.
    pub fn answer_pre_vote(&self, request: &VoteRequest<TypeConfig>) -> VoteResponse<TypeConfig> {
        let vote = self.vote();
        let last_log_id = self.last_log_id();
        let granted = request.vote >= vote && request.last_log_id >= last_log_id;
        VoteResponse::new(vote, last_log_id, granted)
    }

    /// Votes if the replica rests (dissertation, sections 3.4 and 3.6.1). None: ask Raft.
    pub async fn vote_at_rest(
        self: &Arc<Self>,
        request: &VoteRequest<TypeConfig>,
    ) -> Option<VoteResponse<TypeConfig>> {
        if !self.is_vacant() {
            return None;
        }
        let (engine, request) = (self.clone(), request.clone());
        let vote = async move {
            let _turn = engine.turn.lock().await;
            engine.grant(&request).await
        };
        // In a task of its own: if the caller is cancelled, the lock is still held until the vote is on disk.
        tokio::spawn(vote).await.ok().flatten()
    }

    /// Handles a leader's request if the replica rests and the request is simple enough (dissertation, section 3.5).
    /// None: pass it to Raft.
    pub async fn follow_at_rest(self: &Arc<Self>, request: &AppendRequest) -> Option<AppendAnswer> {
        // Checked again below, after waiting for a write in progress.
        if !self.is_vacant() {
            return None;
        }
        let (engine, request) = (self.clone(), request.clone());
        let follow = async move {
            let _turn = engine.turn.lock().await;
            if let Some(higher) = engine.higher_vote(&request) {
                return Some(Err(Rejection::HigherVote(higher)));
            }
            let follow = engine.asks(&request)?;
            engine.follow(follow).await
        };
        tokio::spawn(follow).await.ok().flatten()
    }

    fn is_vacant(&self) -> bool {
        let inner = self.lock();
        matches!(inner.seat, Seat::Empty) && !inner.reopening.is_waiting()
    }

    /// Whether no instance is open, the whole log is on disk, and the replica takes part in Raft. Call it with the
    /// `turn` lock held.
    pub(super) fn is_at_rest(&self) -> bool {
        let last = self.log.last_entry_id().map(|(index, _)| index);
        self.is_vacant()
            && !self.log.is_damaged()
            && self.log.durable_index() == last
            && !self.awaits_survey()
    }

    pub(super) fn last_log_id(&self) -> Option<LogId> {
        let (index, term) = self.log.last_entry_id()?;
        Some(codec::log_id(term, index))
    }

    async fn grant(&self, request: &VoteRequest<TypeConfig>) -> Option<VoteResponse<TypeConfig>> {
        // A resting replica keeps no lease. The link to its leader takes that place (`peers/server`).
        if !self.is_at_rest() {
            return None;
        }
        let (vote, last_log_id) = (self.held_at_rest(), self.last_log_id());
        if request.last_log_id < last_log_id || !request.vote.ge(&vote) {
            return Some(VoteResponse::new(vote, last_log_id, false));
        }
        if request.vote != vote {
            self.save_vote(&request.vote).await.ok()?;
            self.publish_at_rest();
        }
        Some(VoteResponse::new(request.vote, last_log_id, true))
    }

    /// The vote that this replica holds, if the request comes from the leader of an older term.
    fn higher_vote(&self, request: &AppendRequest) -> Option<Vote> {
        let held = self.held_at_rest();
        let is_old = request.vote.committed && !request.vote.ge(&held);
        (self.is_at_rest() && is_old).then_some(held)
    }

    /// What the request changes here. None: a resting replica cannot handle it.
    fn asks(&self, request: &AppendRequest) -> Option<Follow> {
        let held = self.held_at_rest();
        if !self.is_at_rest() || !request.vote.committed || !request.vote.ge(&held) {
            return None;
        }
        if let Some(prev) = &request.prev_log_id
            && self.term_at(prev.index) != Some(codec::term(prev))
        {
            return None;
        }
        let last = self.log.last_entry_id().map(|(index, _)| index);
        let mut matched = request.prev_log_id;
        let mut new_entries = Vec::new();
        for entry in &request.entries {
            let (index, term) = (entry.log_id.index, codec::term(&entry.log_id));
            if index != next(matched.map(|log_id| log_id.index)) {
                return None;
            }
            if Some(index) > last {
                let EntryPayload::Blank = entry.payload else {
                    return None;
                };
                new_entries.push(LogEntry {
                    index,
                    term,
                    payload: Payload::Blank,
                });
            } else if self.term_at(index) != Some(term) {
                return None;
            }
            matched = Some(entry.log_id);
        }
        let commit = request.leader_commit.min(matched);
        let commit = commit.map(|log_id| log_id.index);
        let commit = (commit > self.log.committed()).then_some(commit).flatten();
        if let Some(commit) = commit {
            self.applies_at_rest(commit)?;
        }
        Some(Follow {
            new_vote: (request.vote != held).then_some(request.vote),
            new_entries,
            commit,
            matched,
        })
    }

    /// The unapplied entries up to `commit`, if all of them are blank or membership entries.
    pub(super) fn applies_at_rest(&self, commit: u64) -> Option<Vec<LogEntry>> {
        let applied = self.state.applied_index();
        let last = self.log.last_entry_id().map(|(index, _)| index);
        let range = next(applied)..next(last.min(Some(commit)));
        if range.is_empty() {
            return Some(Vec::new());
        }
        let entries = self.log.read_entries_cached(range.clone(), usize::MAX)?;
        let is_light =
            |entry: &LogEntry| matches!(entry.payload, Payload::Blank | Payload::Membership(_));
        let is_whole = entries.last().map(|entry| entry.index) == range.end.checked_sub(1);
        (is_whole && entries.iter().all(is_light)).then_some(entries)
    }

    async fn follow(&self, follow: Follow) -> Option<AppendAnswer> {
        let Follow {
            new_vote,
            new_entries,
            commit,
            matched,
        } = follow;
        let appends = !new_entries.is_empty();
        // The WAL gets the vote before the entries.
        let vote = async {
            match &new_vote {
                Some(vote) => self.save_vote(vote).await,
                None => Ok(()),
            }
        };
        let entries = async {
            match appends {
                true => {
                    durably(|on_durable| self.log.append_as(new_entries, true, on_durable)).await
                }
                false => Ok(()),
            }
        };
        let (voted, appended) = join(vote, entries).await;
        if new_vote.is_some() && voted.is_ok() {
            self.publish_at_rest();
        }
        voted.and(appended).ok()?;
        if appends {
            self.state.growth.grew(self.log.group_id());
        }
        if let Some(commit) = commit {
            let entries = self.applies_at_rest(commit)?;
            self.log.set_committed(commit);
            self.state.apply_at_rest(entries).ok()?;
        }
        Some(Ok(matched))
    }

    pub(super) async fn save_vote(&self, vote: &Vote) -> std::io::Result<()> {
        let bytes = codec::encode_vote(vote);
        durably(|on_durable| self.log.save_vote(bytes, on_durable)).await
    }

    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        self.log.term_at(index).ok().flatten()
    }
}

pub(super) fn next(index: Option<u64>) -> u64 {
    index.map_or(0, |index| index + 1)
}
