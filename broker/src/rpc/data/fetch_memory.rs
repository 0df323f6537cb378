//! Bounds the memory of the records that fetches read from the disk. Those in the log's memory or the tier's cache are
//! not copied, so they need none and never wait.
//!
//! Invariant: a stream gets half of the pool, so that a gateway that stops reading does not stop the others. Fetches
//! get smaller before they have to wait.

use chronik_telemetry::memory::{Held, MIB, Pool};

use crate::memory::take_in_task;

/// The first batch is read whatever the limit, and few are larger than this.
pub const READ_MIN_BYTES: usize = MIB;
/// A fetch gets at most this part of what is free.
const PART_MAX: usize = 4;

/// One per fetch stream.
#[derive(Clone)]
pub struct FetchMemory {
    of_stream: Pool,
    of_broker: Pool,
}

/// Held until the answer goes to the connection, which takes one at a time.
pub struct Reserved([Held; 2]);

impl FetchMemory {
    pub fn new(of_broker: Pool) -> FetchMemory {
        FetchMemory {
            of_stream: Pool::new(of_broker.size_bytes() / 2),
            of_broker,
        }
    }

    /// How much one fetch may read now.
    pub fn allowed_bytes(&self) -> usize {
        let free_bytes = self.of_stream.free_bytes().min(self.of_broker.free_bytes());
        (free_bytes / PART_MAX).max(READ_MIN_BYTES)
    }

    /// The result may be less than `wanted`.
    pub async fn reserve(&self, wanted: usize) -> Reserved {
        let bytes = wanted.clamp(READ_MIN_BYTES, self.allowed_bytes());
        Reserved([
            self.of_stream.take(bytes).await,
            take_in_task(&self.of_broker, bytes).await,
        ])
    }
}

impl Reserved {
    pub fn bytes(&self) -> usize {
        self.0[0].bytes()
    }

    /// For a first batch that is larger than what was reserved.
    pub fn grow_to(&mut self, bytes: usize) {
        self.0
            .iter_mut()
            .for_each(|held| held.resize(bytes.max(held.bytes())));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn fetches_shrink_and_then_wait_but_not_for_another_stream() {
        let pool = Pool::new(32 * MIB);
        let [stuck, other] = [(); 2].map(|()| FetchMemory::new(pool.clone()));
        let held = Vec::from_iter(std::iter::from_fn(|| {
            stuck.reserve(50 * MIB).now_or_never()
        }));
        assert_eq!(
            (held[0].bytes(), held[held.len() - 1].bytes()),
            (4 * MIB, MIB)
        );
        assert!(pool.used_bytes() <= 16 * MIB);
        assert!(other.reserve(MIB).now_or_never().is_some());
    }
}
