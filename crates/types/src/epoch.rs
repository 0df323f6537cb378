//! Epochs: numbers that only rise, so that outdated information can be recognized.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::id::number;

number!(
    /// Strictly higher for each new leader of a partition: its Raft term. 0 or more; -1 means
    /// "unknown" in the Kafka protocol.
    LeaderEpoch(i32)
);
number!(
    /// Rises with every change that the controllers make to a partition.
    PartitionEpoch(i32)
);
number!(
    /// Assigned when a broker registers. A request with a lower epoch comes from a fenced incarnation.
    BrokerEpoch(u64)
);
number!(
    /// Epoch of an idempotent producer (KIP-98); a lower one is fenced.
    ProducerEpoch(i16)
);

/// A Raft term that does not fit the Kafka protocol's 32-bit leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("Raft term {0} does not fit a leader epoch")]
pub struct TermOutOfRange(pub u64);

impl TryFrom<u64> for LeaderEpoch {
    type Error = TermOutOfRange;

    fn try_from(term: u64) -> Result<Self, TermOutOfRange> {
        i32::try_from(term)
            .map(LeaderEpoch)
            .map_err(|_| TermOutOfRange(term))
    }
}
