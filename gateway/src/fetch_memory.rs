//! Bounds the memory for fetched records, across connections. A fetch holds its share from when it asks the brokers
//! until the records are sent.
//!
//! Invariants: a fetch never waits for memory. The less memory is free, the fewer bytes it asks the brokers for, so
//! clients that read slowly do not stop other clients. A client that waits for new records reserves nothing.

use chronik_telemetry::memory::{Held, Pool};

/// What every fetch may ask for. It is counted only when it has arrived, because most clients wait for new records. So
/// little soon goes on to the socket.
const ASKED_MIN_BYTES: usize = 64 * 1024;
/// A fetch gets at most this part of the memory that is free, so that some is left for the next one.
const PART_MAX: usize = 8;

/// What one fetch uses of the pool. Given back when dropped. The pool may be overdrawn: brokers return a first batch of
/// any size, and each fetch may ask for `ASKED_MIN_BYTES`.
#[derive(Debug)]
pub struct FetchShare(Held);

impl FetchShare {
    pub fn new(pool: &Pool) -> FetchShare {
        FetchShare(pool.count(0))
    }

    /// Reserves memory for a request that could use `wanted` bytes. Returns how many it may ask for.
    pub fn reserve(&mut self, wanted: usize) -> usize {
        let asked = wanted
            .min(self.0.pool().free_bytes() / PART_MAX)
            .max(ASKED_MIN_BYTES);
        self.set(self.0.bytes().saturating_add(asked - ASKED_MIN_BYTES));
        asked
    }

    /// Counts this many bytes from now on.
    pub fn set(&mut self, bytes: usize) {
        self.0.resize(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    #[test]
    fn slow_clients_share_the_memory_and_idle_ones_use_none() {
        let memory = Pool::new(512 * MIB);
        let fetch = |wanted| {
            let mut share = FetchShare::new(&memory);
            (share.reserve(wanted), share)
        };
        let idle: Vec<_> = (0..10_000).map(|_| fetch(0)).collect();
        assert_eq!(fetch(50 * MIB).0, 50 * MIB);
        let slow: Vec<_> = (0..200).map(|_| fetch(50 * MIB)).collect();
        assert!(memory.used_bytes() <= 512 * MIB);
        assert!(slow.iter().all(|(asked, _)| *asked >= ASKED_MIN_BYTES));
        drop((idle, slow));
        assert_eq!(memory.used_bytes(), 0);
    }

    #[test]
    fn what_has_arrived_counts_instead_of_what_was_asked_for() {
        let memory = Pool::new(8 * MIB);
        let mut large = FetchShare::new(&memory);
        assert_eq!(large.reserve(50 * MIB), MIB);
        // A single batch that is larger than all of the memory.
        large.set(9 * MIB);
        assert_eq!(FetchShare::new(&memory).reserve(MIB), ASKED_MIN_BYTES);
        large.set(0);
        assert_eq!(FetchShare::new(&memory).reserve(MIB), MIB);
    }
}
