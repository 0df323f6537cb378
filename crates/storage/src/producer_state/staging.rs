//! Checks batches and markers against the producer table and those before them that are not applied yet.
//!
//! Invariant: a batch may continue a staged one. Anything else that depends on a staged batch or marker is checked
//! again after that is applied. So every refusal and every duplicate is decided by committed state alone.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::{
    Confirmation, Marker, Position, ProducerError, ProducerTable, Sequence, TRANSACTIONS_MAX,
    Verdict,
};

/// What a leader has accepted beyond its producer table. Drop it if any of that does not reach the log.
#[derive(Debug, Default)]
pub struct Staging {
    staged: HashMap<ProducerId, Staged>,
}

#[derive(Debug, Default)]
struct Staged {
    /// Where the producer stands after its staged batches; None: it has a staged marker.
    at: Option<Position>,
    count: usize,
}

/// Result of `Staging::check`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StagedVerdict {
    Append,
    Duplicate(Offset),
    /// Check again once all that is staged is applied.
    Later,
}

impl Staging {
    /// Checks a batch, and stages it if it may be appended.
    pub fn check(
        &mut self,
        table: &ProducerTable,
        batch: &Sequence,
        confirmation: Option<Confirmation>,
    ) -> Result<StagedVerdict, ProducerError> {
        // Each staged producer may open a transaction.
        let may_be_open = table.open.len() + self.staged.len();
        if batch.is_transactional && !self.staged.is_empty() && may_be_open >= TRANSACTIONS_MAX {
            return Ok(StagedVerdict::Later);
        }
        if let Some(staged) = self.staged.get(&batch.producer_id) {
            // Either a retry or an error. The table decides once the staged batches are applied.
            if staged
                .at
                .is_none_or(|at| table.check_next(batch, confirmation, at).is_err())
            {
                return Ok(StagedVerdict::Later);
            }
        } else if let Verdict::Duplicate(offset) = table.check(batch, confirmation)? {
            return Ok(StagedVerdict::Duplicate(offset));
        }
        let at = Position {
            epoch: batch.epoch,
            last: batch.is_numbered().then_some(batch.last),
            is_open: batch.is_transactional,
        };
        self.stage(batch.producer_id, Some(at));
        Ok(StagedVerdict::Append)
    }

    /// Checks a marker, and stages it if it may be appended.
    pub fn check_marker(
        &mut self,
        table: &ProducerTable,
        marker: &Marker,
    ) -> Result<StagedVerdict, ProducerError> {
        if self.knows(marker.producer_id) {
            return Ok(StagedVerdict::Later);
        }
        table.check_marker(marker)?;
        self.stage(marker.producer_id, None);
        Ok(StagedVerdict::Append)
    }

    pub fn knows(&self, producer_id: ProducerId) -> bool {
        self.staged.contains_key(&producer_id)
    }

    /// Forgets the producer's oldest staged batch or marker, at any time after the table has applied it.
    pub fn release(&mut self, producer_id: ProducerId) {
        if let Entry::Occupied(mut staged) = self.staged.entry(producer_id) {
            staged.get_mut().count -= 1;
            if staged.get().count == 0 {
                staged.remove();
            }
        }
    }

    fn stage(&mut self, producer_id: ProducerId, at: Option<Position>) {
        let staged = self.staged.entry(producer_id).or_default();
        staged.at = at;
        staged.count += 1;
    }
}
