//! Refusals of the producer state. After each of them, nothing was appended.

use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

/// Why a batch or a marker does not continue what its producer has written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    #[error("the batch does not belong to the open transaction of producer {producer_id}")]
    InvalidTransactionState { producer_id: ProducerId },
    /// The batch would open a transaction, or the marker names another one as the producer's last.
    #[error(
        "no coordinator has confirmed the transaction since the marker at offset {last_marker}"
    )]
    TransactionUnconfirmed { last_marker: Offset },
    #[error("the partition has too many open transactions")]
    TooManyTransactions,
    #[error(
        "the broker has no memory for another producer of this topic: reuse producers, lower \
         producer.id.expiration.ms, or raise memory-budget-bytes"
    )]
    TooManyProducers,
    #[error("a coordinator with epoch {current} has written a marker, this one has epoch {epoch}")]
    CoordinatorFenced { epoch: i32, current: i32 },
    #[error("producer {producer_id} sent sequence {sequence}, expected {expected}")]
    OutOfOrderSequence {
        producer_id: ProducerId,
        sequence: i32,
        expected: i32,
    },
    #[error("producer {producer_id} has epoch {current}, the batch has {epoch}")]
    InvalidProducerEpoch {
        producer_id: ProducerId,
        epoch: ProducerEpoch,
        current: ProducerEpoch,
    },
}
