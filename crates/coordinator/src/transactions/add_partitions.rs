//! AddPartitionsToTxn: adds partitions to a producer's transaction, or checks whether they are in it.
//!
//! Invariant: a partition is confirmed only when a replay of the committed log would put it in the open transaction,
//! and all markers of the previous transaction are written.

use chronik_storage::producer_state::EPOCH_PER_TRANSACTION;

use super::error::TransactionError;
use super::record::transaction_record;
use super::table::{TransactionDecision, TransactionTable, refuse};
use super::transaction::{
    ProducerIdAndEpoch, TransactionMetadata, TransactionPartitions, TransactionStatus,
};
use crate::runtime::{CoordinatorDecision, CoordinatorError};

/// Maximum size of a record with partitions in bytes. The records that end the transaction are a little larger, and
/// have to fit into a batch as well, even with the least `max.message.bytes` that the topic can get.
const RECORD_MAX_BYTES: usize = 990_000;

#[derive(Debug, Clone)]
pub struct AddPartitionsCommand {
    pub transactional_id: String,
    pub producer: ProducerIdAndEpoch,
    pub partitions: TransactionPartitions,
    pub verify_only: bool,
    /// From `EPOCH_PER_TRANSACTION` on, the producer's epoch ends with the transaction.
    pub version: u32,
    /// Revision of a cluster image that has the partitions.
    pub image_revision: u64,
}

impl AddPartitionsCommand {
    /// Whether the request may begin a transaction while the previous one ends.
    pub(super) fn may_overlap_previous_transaction(&self) -> bool {
        !self.verify_only && self.version >= EPOCH_PER_TRANSACTION
    }
}

impl TransactionTable {
    /// Responds with the partitions that are not in the transaction. There are none unless the request is only a check.
    /// The caller has to hold that response back until `wait_for_previous_markers` is over.
    pub(super) fn add_or_verify_partitions(
        &mut self,
        request: &AddPartitionsCommand,
        now_ms: i64,
    ) -> TransactionDecision<TransactionPartitions> {
        let id = &*request.transactional_id;
        if id.is_empty() {
            return refuse(TransactionError::InvalidRequest);
        }
        let Some(known) = self.get(id) else {
            return refuse(TransactionError::InvalidProducerId);
        };
        let overlaps = request.may_overlap_previous_transaction()
            && known.may_overlap_next_transaction()
            && known.producer == request.producer;
        let has_to_wait = known.status.is_ending() && !overlaps;
        // A producer gets its next id before that id is logged. So while a transaction ends, a mismatch is retriable.
        if has_to_wait && !request.verify_only {
            return refuse(TransactionError::Concurrent);
        }
        if known.producer.id != request.producer.id {
            return refuse(TransactionError::InvalidProducerId);
        }
        if known.producer.epoch != request.producer.epoch {
            return refuse(TransactionError::Fenced);
        }
        if has_to_wait {
            return refuse(TransactionError::Concurrent);
        }
        let missing = missing_partitions(known, &request.partitions);
        if request.verify_only || missing.is_empty() {
            return CoordinatorDecision::without_records(Ok(missing));
        }
        let mut next = known.with_partitions(&missing, now_ms);
        if self.add_partitions_if_logged(id, &missing, request.image_revision) {
            return CoordinatorDecision::without_records(Ok(TransactionPartitions::new()));
        }
        if let Some(outcome) = self.outcome(id) {
            assert_eq!(
                next.previous, None,
                "'{id}' would lose the markers of a third transaction"
            );
            assert!(
                outcome.version >= EPOCH_PER_TRANSACTION,
                "'{id}' overlaps a transaction of version {}",
                outcome.version
            );
            next.previous = Some(Box::new(outcome));
        }
        next.version = request.version;
        next.image_revision = next.image_revision.max(request.image_revision);
        let record = transaction_record(id, Some(&next));
        let (size_bytes, max_bytes) = (record.size_bytes_max(), RECORD_MAX_BYTES);
        // A replay adds the previous transaction's partitions, which may double the record's size. A retry may fit once
        // that transaction is complete.
        if next.previous.is_some() && size_bytes > max_bytes / 2 {
            return refuse(TransactionError::Concurrent);
        }
        if size_bytes > max_bytes {
            return refuse(
                CoordinatorError::TooLarge {
                    size_bytes,
                    max_bytes,
                }
                .into(),
            );
        }
        CoordinatorDecision {
            records: vec![record],
            response: Ok(TransactionPartitions::new()),
        }
    }
}

/// The partitions that are not in the open transaction.
fn missing_partitions(
    known: &TransactionMetadata,
    requested: &TransactionPartitions,
) -> TransactionPartitions {
    if known.status != TransactionStatus::Ongoing {
        return requested.clone();
    }
    let mut missing = TransactionPartitions::new();
    for (topic, partitions) in requested {
        let left = match known.partitions.get(topic) {
            Some(added) => partitions.difference(added).copied().collect(),
            None => partitions.clone(),
        };
        if !left.is_empty() {
            missing.insert(topic.clone(), left);
        }
    }
    missing
}
