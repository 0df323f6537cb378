//! AddPartitionsToTxn: adds partitions to a producer's transaction, or checks whether they are in it.
//!
//! Invariant: a partition is confirmed only when the committed log shows it as part of the open transaction.

use super::error::TransactionError;
use super::record::record;
use super::table::{Answer, TransactionTable, refuse};
use super::transaction::{Partitions, ProducerIdAndEpoch, Status, Transaction};
use crate::runtime::{CoordinatorError, Decision};

/// Maximum size of a record with partitions in bytes. The records that end the transaction are a little larger, and
/// have to fit into a batch as well, even with the least `max.message.bytes` that the topic can get.
const RECORD_MAX_BYTES: usize = 990_000;

#[derive(Debug, Clone)]
pub struct AddPartitions {
    pub transactional_id: String,
    pub producer: ProducerIdAndEpoch,
    pub partitions: Partitions,
    pub verify_only: bool,
    /// From `EPOCH_PER_TRANSACTION` on, the producer's epoch ends with the transaction.
    pub version: u32,
    /// Revision of a cluster image that has the partitions.
    pub image_revision: u64,
}

impl TransactionTable {
    /// Answers with the partitions that are not in the transaction. There are none unless the request is only a check.
    pub fn add_partitions(&self, request: &AddPartitions, now_ms: i64) -> Answer<Partitions> {
        let id = &*request.transactional_id;
        if id.is_empty() {
            return refuse(TransactionError::InvalidRequest);
        }
        let Some(known) = self.get(id) else {
            return refuse(TransactionError::InvalidProducerId);
        };
        // A producer knows its next epoch before the record does, so nothing is compared while a transaction ends.
        if known.status.is_ending() && !request.verify_only {
            return refuse(TransactionError::Concurrent);
        }
        if known.producer.id != request.producer.id {
            return refuse(TransactionError::InvalidProducerId);
        }
        if known.producer.epoch != request.producer.epoch {
            return refuse(TransactionError::Fenced);
        }
        if known.status.is_ending() {
            return refuse(TransactionError::Concurrent);
        }
        let missing = missing(known, &request.partitions);
        if request.verify_only || missing.is_empty() {
            return Decision::answer(Ok(missing));
        }
        let mut next = known.with_partitions(&missing, now_ms);
        next.version = request.version;
        next.image_revision = next.image_revision.max(request.image_revision);
        let record = record(id, Some(&next));
        let (size_bytes, max_bytes) = (record.size_bytes_max(), RECORD_MAX_BYTES);
        if size_bytes > max_bytes {
            return refuse(
                CoordinatorError::TooLarge {
                    size_bytes,
                    max_bytes,
                }
                .into(),
            );
        }
        Decision {
            records: vec![record],
            answer: Ok(Partitions::new()),
        }
    }
}

/// The partitions that are not in the open transaction.
fn missing(known: &Transaction, asked: &Partitions) -> Partitions {
    if known.status != Status::Ongoing {
        return asked.clone();
    }
    let mut missing = Partitions::new();
    for (topic, partitions) in asked {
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
