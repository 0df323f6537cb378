//! The share of the memory budget for the producer state of all replicas of a broker.
//!
//! Invariant: only a leader's decision about a new batch depends on it. Applying an entry counts its producer at once,
//! so replicas stay alike, no commit waits, and no producer is forgotten early.

use std::sync::Arc;
use std::time::Duration;

use chronik_service::memory::{Held, Pool, Usage};
use chronik_storage::producer_state::ProducerError;
use parking_lot::Mutex;
use tokio::time::Instant;

/// One per broker. Clones share it.
#[derive(Debug, Clone)]
pub struct ProducerMemory {
    pool: Pool,
    /// The first refusal since the pool last had room.
    refusing_since: Arc<Mutex<Option<Instant>>>,
}

impl ProducerMemory {
    pub fn new(size_bytes: usize) -> ProducerMemory {
        ProducerMemory {
            pool: Pool::new(size_bytes),
            refusing_since: Arc::default(),
        }
    }

    /// Refused producers try again, so the pool counts as stalled until it has room for them.
    pub fn usage(&self) -> Usage {
        let mut since = self.refusing_since.lock();
        since.take_if(|_| self.pool.free_bytes() > 0);
        Usage {
            stalled_for: since.map_or(Duration::ZERO, |since| since.elapsed()),
            ..self.pool.usage("producers")
        }
    }

    /// The part of one replica, empty at first.
    pub(crate) fn part(&self) -> Held {
        self.pool.count(0)
    }

    /// Checks whether a leader may take the first batch of a producer that is new to its partition.
    pub(crate) fn admit(&self) -> Result<(), ProducerError> {
        let mut since = self.refusing_since.lock();
        if self.pool.free_bytes() > 0 {
            *since = None;
            return Ok(());
        }
        if since.is_none() {
            *since = Some(Instant::now());
            tracing::warn!(
                size_bytes = self.pool.size_bytes(),
                "producer state fills its memory pool, new producers are refused: reuse producers, lower \
                 producer.id.expiration.ms, or raise memory-budget-bytes"
            );
        }
        Err(ProducerError::TooManyProducers)
    }
}
