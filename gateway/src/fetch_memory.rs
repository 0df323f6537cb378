//! Bounds the memory for fetched records, across connections. A fetch holds its share from when it asks the brokers
//! until the records are sent.
//!
//! Invariants: a fetch never waits for memory. The less memory is free, the fewer bytes it asks the brokers for, so
//! clients that read slowly do not stop other clients. A client that waits for new records reserves nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What every fetch may ask for. It is counted only when it has arrived, because most clients wait for new records. So
/// little soon goes on to the socket.
const ASKED_MIN_BYTES: usize = 64 * 1024;
/// A fetch gets at most this part of the memory that is free, so that some is left for the next one.
const PART_MAX: usize = 8;

#[derive(Debug)]
pub struct FetchMemory {
    bytes_max: usize,
    /// May exceed `bytes_max`: brokers return a first batch of any size, and each fetch may ask for `ASKED_MIN_BYTES`.
    used: AtomicUsize,
}

impl FetchMemory {
    pub fn new(bytes_max: usize) -> Arc<FetchMemory> {
        Arc::new(FetchMemory {
            bytes_max,
            used: AtomicUsize::new(0),
        })
    }
}

/// What one fetch uses of the memory. Given back when dropped.
#[derive(Debug)]
pub struct FetchShare {
    memory: Arc<FetchMemory>,
    bytes: usize,
}

impl FetchShare {
    pub fn new(memory: &Arc<FetchMemory>) -> FetchShare {
        FetchShare {
            memory: memory.clone(),
            bytes: 0,
        }
    }

    /// Reserves memory for a request that could use `wanted` bytes. Returns how many it may ask for.
    pub fn reserve(&mut self, wanted: usize) -> usize {
        let used = self.memory.used.load(Ordering::Relaxed);
        let free = self.memory.bytes_max.saturating_sub(used);
        let asked = wanted.min(free / PART_MAX).max(ASKED_MIN_BYTES);
        self.set(self.bytes.saturating_add(asked - ASKED_MIN_BYTES));
        asked
    }

    /// Counts this many bytes from now on.
    pub fn set(&mut self, bytes: usize) {
        self.memory.used.fetch_add(bytes, Ordering::Relaxed);
        self.memory.used.fetch_sub(self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for FetchShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn slow_clients_share_the_memory_and_idle_ones_use_none() {
        let memory = FetchMemory::new(512 * MIB);
        let fetch = |wanted| {
            let mut share = FetchShare::new(&memory);
            (share.reserve(wanted), share)
        };
        let idle: Vec<_> = (0..10_000).map(|_| fetch(0)).collect();
        assert_eq!(fetch(50 * MIB).0, 50 * MIB);
        let slow: Vec<_> = (0..200).map(|_| fetch(50 * MIB)).collect();
        assert!(memory.used.load(Ordering::Relaxed) <= 512 * MIB);
        assert!(slow.iter().all(|(asked, _)| *asked >= ASKED_MIN_BYTES));
        drop((idle, slow));
        assert_eq!(memory.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn what_has_arrived_counts_instead_of_what_was_asked_for() {
        let memory = FetchMemory::new(8 * MIB);
        let mut large = FetchShare::new(&memory);
        assert_eq!(large.reserve(50 * MIB), MIB);
        // A single batch that is larger than all of the memory.
        large.set(9 * MIB);
        assert_eq!(FetchShare::new(&memory).reserve(MIB), ASKED_MIN_BYTES);
        large.set(0);
        assert_eq!(FetchShare::new(&memory).reserve(MIB), MIB);
    }
}
