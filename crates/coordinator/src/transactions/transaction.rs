//! The stored state of one transactional id, and its transitions.
//!
//! Invariant: pure. Each step gives the next value and leaves the old one alone. No producer gets epoch 32767, which is
//! reserved for the markers that end transactions of epoch 32766.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use chronik_storage::producer_state::EPOCH_PER_TRANSACTION;
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;

/// In place of a producer id: there is none.
pub const NO_PRODUCER: ProducerId = ProducerId(-1);
/// In place of an epoch: there is none.
pub const NO_EPOCH: ProducerEpoch = ProducerEpoch(-1);
/// The last epoch that a producer gets. After it, the transactional id needs a new producer id.
pub const LAST_EPOCH: ProducerEpoch = ProducerEpoch(i16::MAX - 1);
/// A transaction with this timeout never times out (KIP-939).
const NO_TIMEOUT: i32 = i32::MAX;

/// A producer id and its epoch: together they name one producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
}

/// Partitions by topic. No topic is without partitions.
pub type TransactionPartitions = BTreeMap<String, BTreeSet<i32>>;

/// Kafka's states, with the numbers that the log has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionStatus {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl TransactionStatus {
    pub const ALL: [TransactionStatus; 6] = [
        TransactionStatus::Empty,
        TransactionStatus::Ongoing,
        TransactionStatus::PrepareCommit,
        TransactionStatus::PrepareAbort,
        TransactionStatus::CompleteCommit,
        TransactionStatus::CompleteAbort,
    ];

    /// Kafka's name of the state.
    pub fn name(self) -> &'static str {
        match self {
            TransactionStatus::Empty => "Empty",
            TransactionStatus::Ongoing => "Ongoing",
            TransactionStatus::PrepareCommit => "PrepareCommit",
            TransactionStatus::PrepareAbort => "PrepareAbort",
            TransactionStatus::CompleteCommit => "CompleteCommit",
            TransactionStatus::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether the outcome is decided, but not written to all partitions.
    pub fn is_ending(self) -> bool {
        matches!(
            self,
            TransactionStatus::PrepareCommit | TransactionStatus::PrepareAbort
        )
    }
}

/// How a transaction ends: what its markers say, and which partitions get them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionOutcome {
    /// From `EPOCH_PER_TRANSACTION` on, with the epoch after the transaction's own.
    pub producer: ProducerIdAndEpoch,
    pub is_commit: bool,
    pub version: u32,
    pub partitions: TransactionPartitions,
    /// The revisions of the cluster images in which gateways found the partitions.
    pub image_revisions: RangeInclusive<u64>,
}

/// The last record of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionMetadata {
    pub producer: ProducerIdAndEpoch,
    /// The epoch that the same producer had before, so that a repeated request is recognized. `NO_EPOCH` if another
    /// producer had the transactional id.
    pub last_epoch: ProducerEpoch,
    /// The producer id before the present one, whose epochs are used up.
    pub previous_producer_id: ProducerId,
    /// Replaces the producer id when the transaction is complete.
    pub next_producer_id: ProducerId,
    pub timeout_ms: i32,
    pub status: TransactionStatus,
    pub partitions: TransactionPartitions,
    pub updated_ms: i64,
    /// -1 if no transaction has begun.
    pub started_ms: i64,
    /// The protocol by which the transaction ends.
    pub version: u32,
    /// Revision of a cluster image that has all partitions.
    pub image_revision: u64,
    /// The transaction before this one, while some of its markers may be missing.
    pub previous: Option<Box<TransactionOutcome>>,
}

impl TransactionMetadata {
    /// A transactional id that is new.
    pub fn new(producer_id: ProducerId, timeout_ms: i32, now_ms: i64) -> TransactionMetadata {
        TransactionMetadata {
            producer: ProducerIdAndEpoch {
                id: producer_id,
                epoch: ProducerEpoch(0),
            },
            last_epoch: NO_EPOCH,
            previous_producer_id: NO_PRODUCER,
            next_producer_id: NO_PRODUCER,
            timeout_ms,
            status: TransactionStatus::Empty,
            partitions: TransactionPartitions::new(),
            updated_ms: now_ms,
            started_ms: -1,
            version: 0,
            image_revision: 0,
            previous: None,
        }
    }

    /// Whether `producer` is the current producer in its previous epoch.
    pub fn is_previous_epoch(&self, producer: ProducerIdAndEpoch) -> bool {
        let had_epoch = producer.id == self.producer.id
            && producer.epoch.0.checked_add(1) == Some(self.producer.epoch.0);
        let had_id = self.producer.epoch == ProducerEpoch(0)
            && producer.id == self.previous_producer_id
            && producer.epoch == LAST_EPOCH;
        had_epoch || had_id
    }

    /// Whether `producer` is repeating the request that gave it the current epoch, because it did not see the response.
    pub fn is_epoch_bump_retry(&self, producer: ProducerIdAndEpoch) -> bool {
        self.last_epoch == producer.epoch && self.is_previous_epoch(producer)
    }

    /// The next producer: the next epoch, or `new_id` if the epochs are used up.
    pub fn with_next_producer(
        &self,
        new_id: ProducerId,
        is_same_producer: bool,
    ) -> TransactionMetadata {
        let status = self.status;
        assert_ne!(
            status,
            TransactionStatus::Ongoing,
            "{:?} loses its epoch, but not its transaction",
            self.producer
        );
        assert!(
            !status.is_ending(),
            "{:?} is replaced in {status:?}",
            self.producer
        );
        let last_epoch = match is_same_producer {
            true => self.producer.epoch.min(LAST_EPOCH),
            false => NO_EPOCH,
        };
        let mut next = TransactionMetadata {
            last_epoch,
            ..self.clone()
        };
        match self.producer.epoch < LAST_EPOCH {
            true => next.producer.epoch = next_epoch(self.producer.epoch),
            false => next.replace_producer_id(new_id),
        }
        next
    }

    fn replace_producer_id(&mut self, new_id: ProducerId) {
        assert_ne!(new_id, NO_PRODUCER, "{:?} has no successor", self.producer);
        self.previous_producer_id = self.producer.id;
        self.producer = ProducerIdAndEpoch {
            id: new_id,
            epoch: ProducerEpoch(0),
        };
    }

    /// Whether the next transaction may begin while this one ends. A new coordinator repeats this one's markers, so
    /// partitions must recognize by the epoch that they are not for the next one. That is impossible in the epoch
    /// that is reserved for markers.
    pub fn may_overlap_next_transaction(&self) -> bool {
        self.version >= EPOCH_PER_TRANSACTION
            && self.producer.epoch <= LAST_EPOCH
            && self.previous.is_none()
    }

    /// Adds partitions, and begins a transaction if none is open.
    pub fn with_partitions(
        &self,
        partitions: &TransactionPartitions,
        now_ms: i64,
    ) -> TransactionMetadata {
        let mut next = self.clone();
        if self.status != TransactionStatus::Ongoing {
            next.status = TransactionStatus::Ongoing;
            next.partitions.clear();
            next.started_ms = now_ms;
            next.image_revision = 0;
        }
        merge_partitions(&mut next.partitions, partitions);
        next.updated_ms = now_ms;
        next
    }

    /// Decides the transaction as its producer requests. `new_id` is for the case that there are no more epochs.
    pub fn prepare_end(
        &self,
        is_commit: bool,
        version: u32,
        new_id: ProducerId,
        now_ms: i64,
    ) -> TransactionMetadata {
        assert_eq!(
            self.status,
            TransactionStatus::Ongoing,
            "{:?} has no transaction to decide",
            self.producer
        );
        let mut next = TransactionMetadata {
            status: match is_commit {
                true => TransactionStatus::PrepareCommit,
                false => TransactionStatus::PrepareAbort,
            },
            version,
            updated_ms: now_ms,
            ..self.clone()
        };
        if version >= EPOCH_PER_TRANSACTION {
            next.last_epoch = self.producer.epoch;
            next.producer.epoch = next_epoch(self.producer.epoch);
            if self.producer.epoch >= LAST_EPOCH {
                next.next_producer_id = new_id;
            }
        }
        next
    }

    /// Aborts the transaction against its producer's will. The producer's epoch ends in any case, whatever protocol the
    /// producer uses.
    pub fn prepare_fence(&self, new_id: ProducerId, now_ms: i64) -> TransactionMetadata {
        TransactionMetadata {
            last_epoch: NO_EPOCH,
            ..self.prepare_end(false, EPOCH_PER_TRANSACTION, new_id, now_ms)
        }
    }

    /// Like `prepare_fence`, but no other producer has taken over, so this one may request the next epoch (KIP-588).
    pub fn prepare_timeout_abort(&self, now_ms: i64) -> TransactionMetadata {
        self.prepare_end(false, EPOCH_PER_TRANSACTION, NO_PRODUCER, now_ms)
    }

    /// The state after every partition has got its marker.
    pub fn prepare_complete(&self, now_ms: i64) -> TransactionMetadata {
        let status = self.status;
        assert!(
            status.is_ending(),
            "{:?} completes a transaction in {status:?}",
            self.producer
        );
        let mut next = TransactionMetadata {
            status: match status {
                TransactionStatus::PrepareCommit => TransactionStatus::CompleteCommit,
                _ => TransactionStatus::CompleteAbort,
            },
            next_producer_id: NO_PRODUCER,
            partitions: TransactionPartitions::new(),
            updated_ms: now_ms,
            previous: None,
            ..self.clone()
        };
        if self.next_producer_id != NO_PRODUCER {
            next.replace_producer_id(self.next_producer_id);
        }
        next
    }

    /// The producer of the next transaction, once this one is complete.
    pub fn next_producer(&self) -> ProducerIdAndEpoch {
        match self.next_producer_id {
            NO_PRODUCER => self.producer,
            id => ProducerIdAndEpoch {
                id,
                epoch: ProducerEpoch(0),
            },
        }
    }

    /// From when, and after how long, the transaction times out or the transactional id expires.
    pub fn expiry_start_and_duration(&self, id_expiration_ms: i64) -> Option<(i64, i64)> {
        match self.status {
            TransactionStatus::Ongoing if self.timeout_ms == NO_TIMEOUT => None,
            TransactionStatus::Ongoing => Some((self.started_ms, self.timeout_ms.into())),
            TransactionStatus::PrepareCommit | TransactionStatus::PrepareAbort => None,
            TransactionStatus::Empty
            | TransactionStatus::CompleteCommit
            | TransactionStatus::CompleteAbort => Some((self.updated_ms, id_expiration_ms)),
        }
    }
}

/// Adds the partitions of `added` to `all`.
pub fn merge_partitions(all: &mut TransactionPartitions, added: &TransactionPartitions) {
    for (topic, partitions) in added {
        all.entry(topic.clone()).or_default().extend(partitions);
    }
}

/// The next epoch, which may be the one that is kept for markers.
fn next_epoch(epoch: ProducerEpoch) -> ProducerEpoch {
    ProducerEpoch(epoch.0.saturating_add(1))
}
