//! Bounds the memory for fetched records, across connections. A fetch holds its share from when it asks the brokers
//! until the records are sent.
//!
//! Invariants: the less memory is free, the fewer bytes a fetch asks the brokers for. Only a batch that is larger than
//! that waits for memory, and its fetch holds none meanwhile. So the pool is overdrawn by one answer at most, apart
//! from `ASKED_MIN_BYTES` for each fetch and broker. A client that waits for new records reserves nothing.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::memory::ranked_pool::{MemoryReservation, RankedPool, Ticket};

/// What every fetch may ask for. It is counted only when it has arrived, because most clients wait for new records. So
/// little soon goes on to the socket.
pub const ASKED_MIN_BYTES: usize = 64 * 1024;
/// A fetch gets at most this part of the memory that is free, so that some is left for the next one.
const PART_MAX: usize = 8;
/// The shortest wait for memory. A client that asks for no wait would otherwise never be in the queue.
const WAIT_MIN: Duration = Duration::from_millis(500);

/// What one fetch uses of the pool. Given back when dropped.
#[derive(Debug)]
pub struct FetchMemory(MemoryReservation);

/// A client's place in the queue for memory. It lasts from one fetch to the next, until the client has got its batch.
#[derive(Debug, Default)]
pub struct QueuePlace(Mutex<Option<Ticket>>);

impl FetchMemory {
    pub(crate) fn new(pool: &RankedPool) -> FetchMemory {
        FetchMemory(pool.count(0))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Reserves memory for a request that could use `wanted` bytes. Returns how many it may ask for.
    pub fn reserve(&mut self, wanted: usize) -> usize {
        let asked = wanted
            .min(self.0.pool().free_bytes() / PART_MAX)
            .max(ASKED_MIN_BYTES);
        self.set(self.0.bytes().saturating_add(asked - ASKED_MIN_BYTES));
        asked
    }

    /// Reserves memory for batches of this size, if no other fetch waits and the pool has room.
    pub(crate) fn try_add(&mut self, bytes: usize) -> bool {
        let total = self.bytes().saturating_add(bytes);
        bytes <= ASKED_MIN_BYTES || !self.0.pool().has_waiters() && self.0.try_grow(total)
    }

    /// Gives back what it has, and waits until it gets `bytes`. Returns whether it has them.
    pub(crate) async fn wait_for(
        &mut self,
        bytes: usize,
        place: &QueuePlace,
        deadline: Instant,
    ) -> bool {
        self.set(0);
        let ticket = place.0.lock().take();
        let ticket = ticket.unwrap_or_else(|| self.0.pool().ticket());
        let deadline = deadline.max(Instant::now() + WAIT_MIN);
        let has_them = timeout_at(deadline, self.0.grow(bytes, ticket))
            .await
            .is_ok();
        *place.0.lock() = (!has_them).then_some(ticket);
        has_them
    }

    /// Counts this many bytes from now on.
    pub(crate) fn set(&mut self, bytes: usize) {
        self.0.resize(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn slow_clients_share_the_memory_and_idle_ones_use_none() {
        let memory = RankedPool::new(512 * MIB);
        let fetch = |wanted| {
            let mut share = FetchMemory::new(&memory);
            (share.reserve(wanted), share)
        };
        let idle: Vec<_> = (0..10_000).map(|_| fetch(0)).collect();
        assert_eq!(fetch(50 * MIB).0, 50 * MIB);
        let slow: Vec<_> = (0..200).map(|_| fetch(50 * MIB)).collect();
        assert!(memory.usage("").used_bytes <= 512 * MIB);
        assert!(slow.iter().all(|(asked, _)| *asked >= ASKED_MIN_BYTES));
        drop((idle, slow));
        assert_eq!(memory.usage("").used_bytes, 0);
    }

    #[test]
    fn what_has_arrived_counts_instead_of_what_was_asked_for() {
        let memory = RankedPool::new(8 * MIB);
        let mut large = FetchMemory::new(&memory);
        assert_eq!(large.reserve(50 * MIB), MIB);
        // A single batch that is larger than all of the memory.
        large.set(9 * MIB);
        assert_eq!(FetchMemory::new(&memory).reserve(MIB), ASKED_MIN_BYTES);
        large.set(0);
        assert_eq!(FetchMemory::new(&memory).reserve(MIB), MIB);
    }

    #[tokio::test]
    async fn a_client_keeps_its_place_from_one_fetch_to_the_next() {
        let memory = RankedPool::new(MIB);
        let full = memory.count(MIB);
        let fetch = async |place| {
            let mut share = FetchMemory::new(&memory);
            let has_it = share.wait_for(2 * MIB, place, Instant::now()).await;
            (has_it, share)
        };
        let (early, late) = (QueuePlace::default(), QueuePlace::default());
        assert!(!fetch(&early).await.0);
        let (second, first, ()) =
            tokio::join!(biased; fetch(&late), fetch(&early), async { drop(full) });
        assert!(first.0 && !second.0);
    }
}
