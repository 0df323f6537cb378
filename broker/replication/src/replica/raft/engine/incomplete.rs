//! Restrains a replica whose log is incomplete: its disk may have lost entries or votes that it had confirmed.
//!
//! Invariant: such a replica takes no part in Raft until it has heard all other replicas (`leadership::survey`). Any
//! term in which it voted is known to that term's candidate, and any entry that it helped to commit is in another
//! log. So afterwards it votes only in later terms, and only for candidates whose log is as new as the newest one that
//! it heard of. It is complete, and may campaign, once its own log is that new.

use std::sync::Arc;

use openraft::raft::{VoteRequest, VoteResponse};

use super::Engine;
use crate::replica::raft::codec;
use crate::replica::raft::config::{LogId, TypeConfig};

/// The highest term and the newest log end among all other replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Survey {
    pub term: u64,
    pub last_log_id: Option<LogId>,
}

impl Engine {
    /// Whether the replica takes no part in Raft, because it is incomplete and has not heard all others yet.
    pub fn awaits_survey(&self) -> bool {
        self.log.is_incomplete() && self.lock().survey.is_none()
    }

    /// Whether a log that ends at `last_log_id` has all committed entries that this replica may have lost.
    pub fn covers_losses(&self, last_log_id: Option<LogId>) -> bool {
        let is_covered = |survey: Survey| last_log_id >= survey.last_log_id;
        !self.log.is_incomplete() || self.lock().survey.is_some_and(is_covered)
    }

    /// The refusal for a candidate that may lack what this replica has lost. `None`: Raft's own rules decide.
    pub fn veto(&self, request: &VoteRequest<TypeConfig>) -> Option<VoteResponse<TypeConfig>> {
        let refusal = || VoteResponse::new(self.vote(), self.last_log_id(), false);
        (!self.covers_losses(request.last_log_id)).then(refusal)
    }

    /// Lets the replica take part in Raft again. A later survey replaces an earlier one, whose newest entry may have
    /// been uncommitted, and gone since.
    pub async fn accept_survey(self: &Arc<Self>, survey: Survey) {
        if !self.awaits_survey() || self.skip_to_term(survey.term).await {
            self.lock().survey = Some(survey);
        }
    }

    /// Removes the mark if the durable part of the log covers all losses. Returns whether the log is complete.
    pub fn try_complete(&self) -> bool {
        let durable = self.log.durable_index().and_then(|index| {
            let last = self.last_log_id().filter(|last| last.index == index);
            last.or_else(|| Some(codec::log_id(self.term_at(index)?, index)))
        });
        let is_complete = self.covers_losses(durable);
        if is_complete {
            self.log.mark_complete();
        }
        is_complete
    }

    /// Steps down, and acts as if this replica had lost an election in `term`: it follows that term's leader, but
    /// votes only in later terms. False: the replica is closed, or its storage failed.
    pub async fn skip_to_term(self: &Arc<Self>, term: u64) -> bool {
        self.without_instance(term, async {}).await.is_some()
    }
}
