//! Accounts for the memory that all logs use together.
//!
//! Invariant: `pinned` bytes are in no segment yet and must stay in memory; the rest of `total` are
//! copies that can be evicted at any time.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::entry::LogEntry;
use crate::error::StorageError;

/// Estimated memory of an entry besides its payload.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// How far appends may exceed the budget if they may commit earlier entries (see `check`). This is more than brokers
/// have in flight.
const EXCESS_MAX_BYTES: usize = 256 << 20;

/// An entry gets at most this part of the budget. With the default budget, that is 1 MiB.
const ENTRY_SHARE: usize = 256;

/// Copies get at most this part of the budget. They serve followers and consumers that are slightly behind. The others
/// read from the page cache, which holds the same bytes.
const COPIES_SHARE: usize = 4;

pub fn size_of(entry: &LogEntry) -> usize {
    ENTRY_OVERHEAD_BYTES + entry.payload.size_bytes()
}

#[derive(Default)]
pub struct Memory {
    pub max_bytes: usize,
    /// Bytes of all entries in memory.
    total: AtomicUsize,
    /// Bytes of entries that are in no segment yet.
    pinned: AtomicUsize,
    /// Bytes of pinned entries that are committed and durable, so they can be flushed.
    ready: AtomicUsize,
    /// Largest append that was refused since the last call of `room_to_make`.
    refused: AtomicUsize,
    /// Bytes reserved for decompressors.
    decoding: AtomicUsize,
    /// Uncommitted bytes of logs that commit nothing, as of the last look (`Stalled`).
    stalled: AtomicUsize,
}

impl Memory {
    pub fn new(max_bytes: usize) -> Self {
        Memory {
            max_bytes,
            ..Memory::default()
        }
    }

    pub fn total(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    pub fn pinned(&self) -> usize {
        self.pinned.load(Ordering::Relaxed)
    }

    pub fn ready(&self) -> usize {
        self.ready.load(Ordering::Relaxed)
    }

    /// Entries were appended.
    pub fn add(&self, bytes: usize) {
        self.total.fetch_add(bytes, Ordering::Relaxed);
        self.pinned.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Entries were removed before they were flushed.
    pub fn remove(&self, bytes: usize) {
        self.total.fetch_sub(bytes, Ordering::Relaxed);
        self.pinned.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub fn make_ready(&self, bytes: usize) {
        self.ready.fetch_add(bytes, Ordering::Relaxed);
    }

    pub fn remove_ready(&self, bytes: usize) {
        self.ready.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Ready entries were written to segments.
    pub fn flushed(&self, bytes: usize) {
        self.pinned.fetch_sub(bytes, Ordering::Relaxed);
        self.ready.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Copies of flushed entries were evicted.
    pub fn evicted(&self, bytes: usize) {
        self.total.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Bytes above seven eighths of the budget. The last eighth is kept free for new entries, so
    /// that copies never make an append fail.
    pub fn excess(&self) -> usize {
        self.total()
            .saturating_sub(self.max_bytes - self.max_bytes / 8)
    }

    /// Bytes of copies that have to go: the excess, or what is above their share of the budget.
    pub fn to_evict(&self) -> usize {
        let copies = self.total().saturating_sub(self.pinned());
        let above_share = copies.saturating_sub(self.max_bytes / COPIES_SHARE);
        self.excess().max(above_share)
    }

    /// Returns how many bytes may stay pinned when the flusher makes room, and whether an append
    /// was refused since the last call. Half of the budget may stay, so that the flusher does not
    /// have to run again soon; less if a refused append would not fit.
    pub fn room_to_make(&self) -> (usize, bool) {
        let refused = self.refused.swap(0, Ordering::Relaxed);
        let may_stay = self.max_bytes.saturating_sub(refused);
        (may_stay.min(self.max_bytes / 2), refused > 0)
    }

    /// Bytes of entries that are not committed, or not durable.
    pub fn uncommitted(&self) -> usize {
        self.pinned().saturating_sub(self.ready())
    }

    pub fn set_stalled(&self, bytes: usize) {
        self.stalled.store(bytes, Ordering::Relaxed);
    }

    /// What is left of the budget beside logs that commit nothing.
    fn unstalled(&self) -> usize {
        let stalled = self.stalled.load(Ordering::Relaxed);
        self.max_bytes.saturating_sub(stalled)
    }

    /// Whether uncommitted data uses more than half of the budget. The other half is for partitions
    /// whose entries do get committed. Data of logs that commit nothing makes the budget smaller
    /// instead. Otherwise enough such logs would stop all others.
    pub fn is_overloaded(&self) -> bool {
        let stalled = self.stalled.load(Ordering::Relaxed);
        self.uncommitted().saturating_sub(stalled) > self.unstalled() / 2
    }

    /// Whether a log with `own_bytes` of uncommitted entries may get another. Stalled logs count here, so however many
    /// stop, they hold at most a quarter of the budget beyond one entry each.
    pub fn may_run_ahead(&self, own_bytes: usize) -> bool {
        own_bytes < self.max_bytes / 8 && self.uncommitted() < self.max_bytes / 4
    }

    /// How large an entry should be at most. With many logs that stop one after the other, each takes a smaller part of
    /// what is left, so there is always some room.
    pub fn entry_max(&self) -> usize {
        self.unstalled() / ENTRY_SHARE
    }

    /// Reserves memory for a decompressor. All reservations together get half of the budget, on top
    /// of what the logs use. A reservation always succeeds if there is no other.
    pub fn hold(&self, bytes: usize) -> Result<(), StorageError> {
        let max_bytes = self.max_bytes / 2;
        let pinned_bytes = self.decoding.fetch_add(bytes, Ordering::Relaxed);
        if pinned_bytes > 0 && pinned_bytes.saturating_add(bytes) > max_bytes {
            self.release(bytes);
            return Err(StorageError::Overloaded {
                pinned_bytes,
                max_bytes,
            });
        }
        Ok(())
    }

    pub fn release(&self, bytes: usize) {
        self.decoding.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Refuses an append that exceeds the budget.
    ///
    /// With `has_uncommitted`, the log has entries that are not committed yet. New entries may
    /// carry their commit, and while nothing is ready to be flushed, only commits free memory. So
    /// such an append may exceed the budget: if all logs were refused, they would wait for each
    /// other forever. The excess is limited to what leaders have in flight.
    pub fn check(&self, new_bytes: usize, has_uncommitted: bool) -> Result<(), StorageError> {
        let pinned_bytes = self.pinned();
        let may_exceed = pinned_bytes < self.max_bytes.saturating_add(EXCESS_MAX_BYTES);
        if has_uncommitted && may_exceed && self.ready() == 0 {
            return Ok(());
        }
        // With nothing pinned, any size is accepted: an entry larger than the budget must be storable.
        if pinned_bytes > 0 && pinned_bytes.saturating_add(new_bytes) > self.max_bytes {
            self.refused.fetch_max(new_bytes, Ordering::Relaxed);
            return Err(StorageError::Overloaded {
                pinned_bytes,
                max_bytes: self.max_bytes,
            });
        }
        Ok(())
    }
}
