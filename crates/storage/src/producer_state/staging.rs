//! Checks batches and markers against the producer table and those before them that are not applied yet.
//!
//! Invariant: a batch may continue a staged one. Anything else that depends on a staged batch or marker is checked
//! again after that is applied. So every refusal and every duplicate is decided by committed state alone.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::{
    CoordinatorConfirmation, MarkerWriteRequest, ProducerBatchSequence, ProducerError,
    ProducerPosition, ProducerTable, SequenceDecision, TRANSACTIONS_MAX,
};

/// What a leader has accepted beyond its producer table. Drop it if any of that does not reach the log.
#[derive(Debug, Default)]
pub struct StagedProducers {
    /// Mostly a single producer, which a tree finds faster than a hash that resists chosen ids.
    staged: BTreeMap<ProducerId, StagedProducer>,
}

#[derive(Debug, Default)]
struct StagedProducer {
    /// The producer's position after its staged batches, or `None` if it has a staged marker.
    position: Option<ProducerPosition>,
    count: usize,
}

/// Result of `StagedProducers::check_and_stage_batch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StagingDecision {
    Append,
    Duplicate(Offset),
    /// Check again once all that is staged is applied.
    Deferred,
}

impl StagedProducers {
    /// Checks a batch, and stages it if it may be appended.
    pub fn check_and_stage_batch(
        &mut self,
        table: &ProducerTable,
        batch: &ProducerBatchSequence,
        confirmation: Option<CoordinatorConfirmation>,
    ) -> Result<StagingDecision, ProducerError> {
        // Each staged producer may open a transaction.
        let may_be_open = table.open_transaction_starts.len() + self.staged.len();
        if batch.is_transactional && !self.staged.is_empty() && may_be_open >= TRANSACTIONS_MAX {
            return Ok(StagingDecision::Deferred);
        }
        if let Some(staged) = self.staged.get(&batch.producer_id) {
            // Either a retry or an error. The table decides once the staged batches are applied.
            if staged.position.is_none_or(|position| {
                table
                    .check_epoch_and_sequence(batch, confirmation, position)
                    .is_err()
            }) {
                return Ok(StagingDecision::Deferred);
            }
        } else if let SequenceDecision::Duplicate(offset) =
            table.check_batch(batch, confirmation)?
        {
            return Ok(StagingDecision::Duplicate(offset));
        }
        let position = ProducerPosition {
            epoch: batch.epoch,
            last_sequence: batch.has_sequence_numbers().then_some(batch.last),
            has_open_transaction: batch.is_transactional,
        };
        self.stage(batch.producer_id, Some(position));
        Ok(StagingDecision::Append)
    }

    /// Checks a marker, and stages it if it may be appended.
    pub fn check_and_stage_marker(
        &mut self,
        table: &ProducerTable,
        marker: &MarkerWriteRequest,
    ) -> Result<StagingDecision, ProducerError> {
        if self.contains(marker.producer_id) {
            return Ok(StagingDecision::Deferred);
        }
        table.check_marker(marker)?;
        self.stage(marker.producer_id, None);
        Ok(StagingDecision::Append)
    }

    pub fn contains(&self, producer_id: ProducerId) -> bool {
        self.staged.contains_key(&producer_id)
    }

    /// Forgets the producer's oldest staged batch or marker, at any time after the table has applied it.
    pub fn unstage_oldest(&mut self, producer_id: ProducerId) {
        if let Entry::Occupied(mut staged) = self.staged.entry(producer_id) {
            staged.get_mut().count -= 1;
            if staged.get().count == 0 {
                staged.remove();
            }
        }
    }

    fn stage(&mut self, producer_id: ProducerId, position: Option<ProducerPosition>) {
        let staged = self.staged.entry(producer_id).or_default();
        staged.position = position;
        staged.count += 1;
    }
}
