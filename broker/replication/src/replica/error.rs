//! Errors of a replica. The RPC layer maps them to the wire's error codes.
//!
//! Invariant: after `AppendError::TimedOut` the records may or may not be in the log. After
//! `NotEnoughReplicasAfterAppend` they are, after every other error they are not.

use std::fmt;
use std::sync::Arc;

use chronik_storage::StorageError;
use chronik_storage::producer_state::{ProducerBatchSequence, ProducerError};
use chronik_storage::versioned::VersionedDecodeError;
use chronik_types::epoch::{LeaderEpoch, ProducerEpoch};
use chronik_types::id::{BrokerId, ProducerId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::InvalidBatch;

/// The current leader, for a client that asked the wrong replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderHint {
    pub broker_id: BrokerId,
    pub leader_epoch: LeaderEpoch,
}

/// Why a replica could not be opened or set up.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaOpenError {
    #[error("the raft group cannot be initialized: {0}")]
    Initialize(String),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("saved state of the replica is unreadable: {0}")]
    State(#[from] VersionedDecodeError),
}

/// The replica has stopped, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the replica has stopped: {0}")]
pub struct ReplicaStopped(pub String);

impl ReplicaStopped {
    pub fn with_cause(cause: impl fmt::Display) -> ReplicaStopped {
        ReplicaStopped(cause.to_string())
    }
}

/// Why records were not appended, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    #[error("this replica does not lead the partition")]
    NotLeader { leader: Option<LeaderHint> },
    #[error("the outcome is unknown")]
    TimedOut,
    #[error("the log ends at offset {0}, not where the writer expects")]
    OtherLogEnd(Offset),
    #[error("no majority of the partition's replicas accepts records")]
    NoProgress,
    #[error("{in_sync} replicas are in sync, {required} are required")]
    NotEnoughReplicas { in_sync: usize, required: usize },
    #[error("appended, but only {in_sync} replicas are in sync, {required} are required")]
    NotEnoughReplicasAfterAppend { in_sync: usize, required: usize },
    #[error(transparent)]
    InvalidBatch(#[from] InvalidBatch),
    #[error("record batch has {size_bytes} bytes, {max_bytes} are allowed")]
    TooLarge { size_bytes: usize, max_bytes: usize },
    #[error("the request has no record batch for the partition")]
    Empty,
    #[error("control batches are not accepted from producers")]
    ControlBatch,
    #[error("more than one record batch for a partition in one request")]
    SeveralBatches,
    #[error("producer epoch {epoch} or base sequence {base_sequence} is invalid")]
    InvalidProducerFields {
        epoch: ProducerEpoch,
        base_sequence: i32,
    },
    #[error("{0}")]
    InvalidRecords(Arc<InvalidRecords>),
    #[error("the timestamps of this topic are set by the broker, not by producers")]
    TimestampsOfProducer,
    #[error("the batch's records cannot be read: {0}")]
    UnreadableRecords(String),
    #[error("the batch's records have more than {max_bytes} bytes when decompressed")]
    RecordsTooLarge { max_bytes: u64 },
    #[error(transparent)]
    Producer(#[from] ProducerError),
    #[error("the partition's storage failed")]
    Storage,
    #[error(
        "the bucket has later records than the partition's log, as after a reset of the disks: see \
         `chronik cluster health`"
    )]
    BehindBucket,
    #[error("the topic is mounted read-only from the bucket")]
    ReadOnly,
    #[error(
        "the topic is a read-only mirror: write to its source, or run `chronik mirror promote`"
    )]
    Mirrored,
    #[error("the topic is read-only, because `chronik mirror reverse` hands it to another cluster")]
    Sealed,
    #[error(
        "producer id {0} comes from Apache Kafka or release 0.2, so another producer of this mirrored topic may have \
         it too: restart the producer"
    )]
    SharedProducerId(ProducerId),
    #[error(
        "other records are stored under these sequence numbers of producer id {0}, which two producers may share: \
         restart the producer"
    )]
    ReusedSequence(ProducerId),
}

impl AppendError {
    /// Whether producers send the batch's sequence numbers again after this error, in whatever form. Java's producer
    /// splits a batch that is too large unless it has only one record, and repeats one that was damaged on its way.
    pub fn are_sequences_sent_again(&self, batch: &ProducerBatchSequence) -> bool {
        match self {
            AppendError::TooLarge { .. } | AppendError::RecordsTooLarge { .. } => {
                batch.first != batch.last
            }
            AppendError::InvalidBatch(InvalidBatch::ChecksumMismatch { .. }) => true,
            other => other.is_retriable(),
        }
    }

    /// Whether the cause is temporary, so that producers send the same batch again.
    pub fn is_retriable(&self) -> bool {
        matches!(
            self,
            AppendError::NotLeader { .. }
                | AppendError::TimedOut
                | AppendError::NoProgress
                | AppendError::NotEnoughReplicas { .. }
                | AppendError::NotEnoughReplicasAfterAppend { .. }
                | AppendError::Producer(
                    ProducerError::TransactionUnconfirmed { .. }
                        | ProducerError::TooManyTransactions
                        | ProducerError::TooManyProducers
                )
                | AppendError::Storage
                | AppendError::BehindBucket
        )
    }
}

/// Records because of which a whole batch is rejected (KIP-467).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidRecords {
    pub count: usize,
    /// In order; only the first ones if there are very many.
    pub records: Vec<InvalidRecord>,
}

impl fmt::Display for InvalidRecords {
    /// Names only the first few records, to keep the message readable.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid records in the batch: {}", self.count)?;
        for record in self.records.iter().take(3) {
            write!(f, "; record {}: {}", record.index, record.reason)?;
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidRecord {
    /// Position in the batch, from 0.
    pub index: i32,
    pub reason: InvalidRecordReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecordReason {
    /// Compaction keeps the last record of each key, so a record without a key is invalid.
    #[error("Compacted topic cannot accept message without key")]
    MissingKey,
    #[error(
        "it has {size_bytes} bytes after decompression, and max.decompressed.message.bytes is {max_bytes}"
    )]
    TooLarge { size_bytes: u64, max_bytes: u64 },
    #[error(
        "Timestamp {timestamp} of message is out of range: it must be between {earliest} and {latest}"
    )]
    Timestamp {
        timestamp: i64,
        earliest: i64,
        latest: i64,
    },
}

/// Why the log start offset was not raised, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogStartError {
    #[error("offset {offset} is negative or above the high watermark {high_watermark}")]
    OutOfRange {
        offset: Offset,
        high_watermark: Offset,
    },
    #[error(transparent)]
    NotProposed(#[from] AppendError),
}

/// Why a read was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaReadError {
    #[error("this replica does not lead the partition")]
    NotLeader { leader: Option<LeaderHint> },
    #[error("offset {offset} is not in {log_start_offset}..={log_end_offset}")]
    OffsetOutOfRange {
        offset: Offset,
        log_start_offset: Offset,
        log_end_offset: Offset,
    },
    #[error("leader epoch {requested} is older than {current}")]
    FencedLeaderEpoch {
        requested: LeaderEpoch,
        current: LeaderEpoch,
    },
    #[error("leader epoch {requested} is newer than {current}")]
    UnknownLeaderEpoch {
        requested: LeaderEpoch,
        current: LeaderEpoch,
    },
    #[error("timestamp {0} is not supported")]
    UnsupportedTimestamp(i64),
    #[error("a stored record batch cannot be read: {0}")]
    Corrupt(String),
    #[error("the partition's storage failed: {0}")]
    Storage(String),
    #[error("{0}")]
    Tier(String),
}

impl ReplicaReadError {
    /// Whether the requested offset is past this replica's log end.
    pub fn is_beyond_end(&self) -> bool {
        match self {
            ReplicaReadError::OffsetOutOfRange {
                offset,
                log_end_offset,
                ..
            } => offset > log_end_offset,
            _ => false,
        }
    }
}
