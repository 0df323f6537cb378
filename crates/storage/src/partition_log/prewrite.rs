//! Decides which appends are prewritten: written to their segment before they are committed, and not to the WAL.
//!
//! ```text
//! 00000000000000000000.log   [ flushed ][ gap: small entries ][ prewritten ][ gap ][ prewritten ]
//!                                       ^ the segment's end
//! ```
//!
//! The flusher later fills the gaps, and moves the segment's end. Invariant: while the WAL may need the bytes of a
//! prewritten entry, nothing overwrites or removes them:
//! - Only the last segment of the last checkpoint takes them, so recovery knows the file, and its name is durable.
//! - The segment is not sealed, replaced or deleted before `prewritten_next`, except after `Flusher::end_prewrites`.
//! - Nothing is prewritten while a truncation is not durable, since a crash would bring the old entries back.

use std::sync::atomic::{AtomicU64, Ordering};

use super::core::Core;
use super::state::{LogState, TailEntry};
use crate::segment::{Segment, SegmentId};

/// Bytes of large appends that went through the WAL only because no checkpoint names their segment.
pub struct MissedPrewrites {
    bytes: AtomicU64,
    /// From here on, they may pay for a checkpoint.
    due_bytes: AtomicU64,
    due_bytes_min: u64,
    /// Smaller segments are sealed before a checkpoint for them pays off.
    pub segment_bytes_min: u64,
}

impl MissedPrewrites {
    pub fn new(due_bytes_min: u64, segment_bytes_min: u64) -> Self {
        MissedPrewrites {
            bytes: AtomicU64::new(0),
            due_bytes: AtomicU64::new(due_bytes_min),
            due_bytes_min,
            segment_bytes_min,
        }
    }

    /// Returns whether a checkpoint may be due.
    pub fn add(&self, bytes: u64) -> bool {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.is_due()
    }

    pub fn reset(&self) {
        self.bytes.store(0, Ordering::Relaxed);
        self.due_bytes.store(self.due_bytes_min, Ordering::Relaxed);
    }

    pub fn clear_bytes(&self) {
        self.bytes.store(0, Ordering::Relaxed);
    }

    pub fn set_due_bytes(&self, bytes: u64) {
        self.due_bytes.store(bytes, Ordering::Relaxed);
    }

    pub fn is_due(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.due_bytes.load(Ordering::Relaxed)
    }
}

impl LogState {
    /// The segment and position for the batches of `entries`, which are appended next. `None`: they go to the WAL.
    pub fn prewrite_place(
        &mut self,
        entries: &[TailEntry],
        core: &Core,
    ) -> Option<(SegmentId, u64)> {
        let size = batch_bytes(entries.iter());
        if size < core.prewrite_threshold_bytes() as u64 || !self.pending_truncations.is_empty() {
            return None;
        }
        let active = self.segments.last();
        let Some(active) =
            active.filter(|active| !active.is_sealed && Some(active.id()) == self.prewrite_segment)
        else {
            if self.segment_bytes >= core.missed.segment_bytes_min {
                self.has_missed_prewrite = true;
                if core.missed.add(size) {
                    core.signals.checkpoint_if_due();
                }
            }
            return None;
        };
        let position = self.position_in(active, self.next_index());
        let next_offset = entries.iter().map(|entry| entry.next_offset).max()?;
        let fits = active.may_grow_to(position + size, next_offset, self.segment_bytes);
        fits.then_some((active.id(), position))
    }

    /// Where an unflushed entry will lie if all entries before it go to the active segment.
    fn position_in(&self, active: &Segment, index: u64) -> u64 {
        let [from, to] = [self.flushed_next, index].map(|index| (index - self.tail_first) as usize);
        active.log_bytes + batch_bytes(self.tail.range(from..to))
    }

    /// Whether the WAL may refer to bytes behind the end of the active segment.
    pub fn has_prewritten(&self) -> bool {
        self.prewritten_next > self.flushed_next
    }

    /// The flusher has to write the entries from `index` on, after all.
    pub fn forget_prewritten(&mut self, index: u64) {
        let from = (index.saturating_sub(self.tail_first) as usize).min(self.tail.len());
        let entries = self.tail.range_mut(from..);
        entries.for_each(|entry| entry.is_prewritten = false);
    }
}

fn batch_bytes<'a>(entries: impl Iterator<Item = &'a TailEntry>) -> u64 {
    let batches = entries.filter_map(|entry| entry.entry.batches());
    batches.map(|bytes| bytes.len() as u64).sum()
}
