//! Decides which appends are prewritten: written to their segment before they are committed, and not to the WAL.
//!
//! ```text
//! 00000000000000000000.log   [ flushed ][ gap: small entries ][ prewritten ][ gap ][ prewritten ]
//!                                       ^ the segment's end
//! ```
//!
//! The flusher later fills the gaps, and moves the segment's end. Invariant: while the WAL may need the bytes of a
//! prewritten entry, nothing overwrites or removes them:
//! - Only the segment that the next flush writes to takes them. The reference names it, so recovery begins it at the
//!   same offset.
//! - The segment is not sealed, replaced or deleted before they are flushed, except after `LogWriter::end_prewrites`.
//! - Nothing is prewritten while the flusher begins, seals or removes such a segment, or writes to it directly
//!   (`PrewritePause`).
//! - Nothing is prewritten while a truncation is not durable, since a crash would bring the old entries back.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::SharedLog;
use super::core::StorageCore;
use super::state::{LogState, TailEntry};
use crate::segment::{PrewrittenSegment, Segment, SegmentId};
use crate::wal::PrewriteRequest;

/// A segment with room for fewer prewrites does not pay for the fsyncs of its name.
const PREWRITES_PER_SEGMENT_MIN: u64 = 16;

/// While one exists, all appends of its log go to the WAL. Earlier prewrites may still be under way.
pub struct PrewritePause<'a>(&'a AtomicUsize);

impl Drop for PrewritePause<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl SharedLog {
    /// The pause applies to appends that lock the state after this call.
    pub fn pause_prewrites(&self) -> PrewritePause<'_> {
        self.prewrite_pauses.fetch_add(1, Ordering::AcqRel);
        PrewritePause(&self.prewrite_pauses)
    }
}

/// Bytes of large appends that went through the WAL only because no checkpoint names their segment.
pub struct MissedPrewrites {
    bytes: AtomicU64,
    /// From this number of bytes on, they may justify a checkpoint.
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

impl StorageCore {
    /// Whether a start after a crash would keep and find a segment that only the WAL names.
    fn can_recover_uncheckpointed_segments(&self) -> bool {
        // After a clean stop, a start looks for unknown files only if the WAL has grown.
        self.has_written_wal.load(Ordering::Acquire)
    }
}

impl LogState {
    /// Where the batches of `entries` go, which are appended next. `None`: they go to the WAL.
    pub fn plan_prewrite(
        &mut self,
        entries: &[TailEntry],
        log: &SharedLog,
        is_replicated: bool,
    ) -> Option<PrewriteRequest> {
        let core = &log.core;
        let size = batch_bytes(entries.iter());
        let threshold_bytes = core.prewrite_threshold_bytes() as u64;
        if size > 0 {
            self.follows_small_appends = is_replicated && size < threshold_bytes;
        }
        if size < threshold_bytes
            || !self.pending_truncations.is_empty()
            || log.prewrite_pauses.load(Ordering::Acquire) > 0
        {
            return None;
        }
        let segment = self.segment_to_fill(0);
        let is_name_durable = self.prewrite_segment == Some(segment.id());
        // Recovery would set aside the file of a log that the WAL does not have yet.
        let is_log_durable = self.durable_next > self.first_index || self.durable_purged.is_some();
        let may_be_new = core.can_recover_uncheckpointed_segments()
            && is_log_durable
            && self.segment_bytes / PREWRITES_PER_SEGMENT_MIN >= threshold_bytes;
        if !is_name_durable && !may_be_new {
            if self.segment_bytes >= core.missed_prewrites.segment_bytes_min {
                self.has_missed_prewrite = true;
                if core.missed_prewrites.add(size) {
                    core.flusher_queue.request_checkpoint_if_due();
                }
            }
            return None;
        }
        let position = self.position_in_segment(&segment, self.next_index());
        let next_offset = entries.iter().map(|entry| entry.next_offset).max()?;
        let is_last = self
            .prewritten
            .iter()
            .all(|one| one.segment == segment.id());
        let unflushed = self
            .tail
            .range((self.flushed_next - self.tail_first) as usize..);
        let fits = segment.may_grow_to(position + size, next_offset, self.segment_bytes)
            && self.do_timestamps_fit(&segment, unflushed.chain(entries));
        (is_last && fits).then(|| PrewriteRequest {
            group: log.group,
            segment: segment.id(),
            position,
            is_replicated,
            is_name_durable,
            creates_file: !is_name_durable && segment.log_bytes == 0,
            has_readers: self.has_lagging_readers(),
            committed_next: self.committed_next,
            entries: entries.iter().map(|one| one.entry.clone()).collect(),
        })
    }

    /// A reader is behind the entries in memory, so the rest of the active segment belongs in the page cache.
    pub(super) fn record_lagging_reader(&mut self) {
        self.segment_at_last_read = Some(self.segment_to_fill(0).id());
    }

    fn has_lagging_readers(&self) -> bool {
        self.segment_at_last_read == Some(self.segment_to_fill(0).id())
    }

    /// Whether the next flush bypasses the page cache. A direct write must be the last in its file, so that flush
    /// pauses prewrites. The size of the last append keeps such pauses away from a log with large ones.
    pub fn flushes_directly(&self) -> bool {
        self.follows_small_appends && !self.has_prewritten_entries() && !self.has_lagging_readers()
    }

    /// Where an unflushed entry will lie if all entries before it go to this segment.
    fn position_in_segment(&self, segment: &Segment, index: u64) -> u64 {
        let [from, to] = [self.flushed_next, index].map(|index| (index - self.tail_first) as usize);
        segment.log_bytes + batch_bytes(self.tail.range(from..to))
    }

    /// Whether a flush of these entries may begin a log file. It empties that file, and may have sealed the one before.
    pub fn flush_begins_file(&self, entries: &[TailEntry]) -> bool {
        let segment = self.segment_to_fill(0);
        let log_bytes = segment.log_bytes + batch_bytes(entries.iter());
        let next_offset = entries
            .last()
            .map_or(segment.next_offset, |last| last.next_offset);
        (segment.log_bytes == 0 && !self.segment_has_prewrites(segment.id()))
            || !segment.may_grow_to(log_bytes, next_offset, self.segment_bytes)
            || !self.do_timestamps_fit(&segment, entries.iter())
    }

    fn do_timestamps_fit<'a>(
        &self,
        segment: &Segment,
        mut entries: impl Iterator<Item = &'a TailEntry>,
    ) -> bool {
        let mut window = self.timestamp_window(segment);
        entries.all(|entry| window.try_add_entry(entry.timestamps))
    }

    pub fn segment_has_prewrites(&self, segment: SegmentId) -> bool {
        self.prewritten.iter().any(|one| one.segment == segment)
    }

    /// Whether the WAL may refer to bytes that are in no segment yet.
    pub fn has_prewritten_entries(&self) -> bool {
        self.prewritten
            .iter()
            .any(|one| one.next_index > self.flushed_next)
    }

    /// The WAL refers to entry `index` in this segment. Call this in the order of the log.
    pub fn record_prewritten(&mut self, segment: SegmentId, index: u64) {
        self.prewritten.pop_if(|last| last.segment == segment);
        self.prewritten.push(PrewrittenSegment {
            segment,
            next_index: index + 1,
        });
    }

    /// No crash brings back the entries from `next` on.
    pub fn truncate_prewritten(&mut self, next: u64) {
        for one in &mut self.prewritten {
            one.next_index = one.next_index.min(next);
        }
    }

    /// The flusher has to write the entries from `index` on, after all.
    pub fn clear_prewritten_from(&mut self, index: u64) {
        let from = (index.saturating_sub(self.tail_first) as usize).min(self.tail.len());
        let entries = self.tail.range_mut(from..);
        entries.for_each(|entry| entry.is_prewritten = false);
    }
}

fn batch_bytes<'a>(entries: impl Iterator<Item = &'a TailEntry>) -> u64 {
    let batches = entries.filter_map(|entry| entry.entry.batches());
    batches.map(|bytes| bytes.len() as u64).sum()
}
