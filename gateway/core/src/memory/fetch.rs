//! Bounds the memory for fetched records, across connections. A fetch holds its share from when it asks the brokers
//! until the records are sent.
//!
//! Invariants: the less memory is free, the fewer bytes a fetch asks the brokers for. Only a batch that is larger than
//! that waits for memory, and its fetch holds none meanwhile. So the pool is overdrawn by one response at most, apart
//! from `UNRESERVED_FETCH_BYTES` for each fetch and broker. A client that waits for new records reserves nothing.
//! The long polls that stay open between fetches take at most a quarter of the pool.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::memory::ranked_pool::{MemoryReservation, QueueTicket, RankedPool};

/// What every fetch may ask for. It is counted only when it has arrived, because most clients wait for new records.
/// Such a small amount is soon written to the socket.
pub const UNRESERVED_FETCH_BYTES: usize = 64 * 1024;
/// A fetch gets at most this part of the memory that is free, so that some is left for the next one.
const FREE_MEMORY_DIVISOR: usize = 8;
/// Long polls stay open only while no more than this part of the pool is in use. Their clients may never come back.
const OPEN_POLLS_DIVISOR: usize = 4;
/// The shortest wait for memory. A client that asks for no wait would otherwise never be in the queue.
const WAIT_MIN: Duration = Duration::from_millis(500);

/// What one fetch uses of the pool. Given back when dropped.
#[derive(Debug)]
pub struct FetchMemory(MemoryReservation);

/// A client's position in the queue for memory. It lasts from one fetch to the next, until the client has got its
/// batch.
#[derive(Debug, Default)]
pub struct MemoryQueuePosition(Mutex<Option<QueueTicket>>);

impl FetchMemory {
    pub(crate) fn new(pool: &RankedPool) -> FetchMemory {
        FetchMemory(pool.force_reserve(0))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Reserves memory for a request that could use `desired` bytes. Returns how many it may ask for.
    pub fn reserve(&mut self, desired: usize) -> usize {
        let granted = desired
            .min(self.0.pool().free_bytes() / FREE_MEMORY_DIVISOR)
            .max(UNRESERVED_FETCH_BYTES);
        self.resize(
            self.0
                .bytes()
                .saturating_add(granted - UNRESERVED_FETCH_BYTES),
        );
        granted
    }

    /// Reserves memory for batches of this size, if no other fetch waits and the pool has enough free bytes.
    pub(crate) fn try_add(&mut self, bytes: usize) -> bool {
        let total = self.bytes().saturating_add(bytes);
        bytes <= UNRESERVED_FETCH_BYTES || !self.0.pool().has_waiters() && self.0.try_grow(total)
    }

    pub(crate) fn can_spare_for_open_polls(&self, bytes: usize) -> bool {
        let pool = self.0.pool();
        let used_bytes = pool.size_bytes().saturating_sub(pool.free_bytes());
        used_bytes + bytes <= pool.size_bytes() / OPEN_POLLS_DIVISOR
    }

    /// A share of its own, which outlives this fetch.
    pub(crate) fn reserve_for_open_poll(&self, bytes: usize) -> FetchMemory {
        FetchMemory(self.0.pool().force_reserve(bytes))
    }

    /// Gives back what it has, and waits until it gets `bytes`. Returns whether it has them.
    pub(crate) async fn release_and_reacquire(
        &mut self,
        bytes: usize,
        position: &MemoryQueuePosition,
        deadline: Instant,
    ) -> bool {
        self.resize(0);
        let ticket = position.0.lock().take();
        let ticket = ticket.unwrap_or_else(|| self.0.pool().next_ticket());
        let deadline = deadline.max(Instant::now() + WAIT_MIN);
        let has_them = timeout_at(deadline, self.0.grow(bytes, ticket))
            .await
            .is_ok();
        *position.0.lock() = (!has_them).then_some(ticket);
        has_them
    }

    /// Counts this many bytes from now on.
    pub(crate) fn resize(&mut self, bytes: usize) {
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
        let fetch = |desired| {
            let mut share = FetchMemory::new(&memory);
            (share.reserve(desired), share)
        };
        let idle: Vec<_> = (0..10_000).map(|_| fetch(0)).collect();
        assert_eq!(fetch(50 * MIB).0, 50 * MIB);
        let slow: Vec<_> = (0..200).map(|_| fetch(50 * MIB)).collect();
        assert!(memory.usage("").used_bytes <= 512 * MIB);
        assert!(
            slow.iter()
                .all(|(granted, _)| *granted >= UNRESERVED_FETCH_BYTES)
        );
        drop((idle, slow));
        assert_eq!(memory.usage("").used_bytes, 0);
    }

    #[test]
    fn what_has_arrived_counts_instead_of_what_was_asked_for() {
        let memory = RankedPool::new(8 * MIB);
        let mut large = FetchMemory::new(&memory);
        assert_eq!(large.reserve(50 * MIB), MIB);
        // A single batch that is larger than all of the memory.
        large.resize(9 * MIB);
        assert_eq!(
            FetchMemory::new(&memory).reserve(MIB),
            UNRESERVED_FETCH_BYTES
        );
        large.resize(0);
        assert_eq!(FetchMemory::new(&memory).reserve(MIB), MIB);
    }

    #[tokio::test]
    async fn a_client_keeps_its_place_from_one_fetch_to_the_next() {
        let memory = RankedPool::new(MIB);
        let full = memory.force_reserve(MIB);
        let fetch = async |position| {
            let mut share = FetchMemory::new(&memory);
            let has_it = share
                .release_and_reacquire(2 * MIB, position, Instant::now())
                .await;
            (has_it, share)
        };
        let (early, late) = (
            MemoryQueuePosition::default(),
            MemoryQueuePosition::default(),
        );
        assert!(!fetch(&early).await.0);
        let (second, first, ()) =
            tokio::join!(biased; fetch(&late), fetch(&early), async { drop(full) });
        assert!(first.0 && !second.0);
    }
}
