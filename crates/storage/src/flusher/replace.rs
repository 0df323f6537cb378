//! Replaces segments of a log with new ones.
//!
//! ```text
//!                                                         after a crash
//! 1. fsync the new segments' files and their names        old segments; new files are removed
//! 2. record the old segments, unless that was done        as in 1; replay needs them by name
//! 3. write a WAL record that names both                   new segments, from here on
//! 4. update memory, queue the old files for removal       new segments; old files are removed
//! ```

use std::sync::Arc;

use super::LogFlusher;
use crate::error::StorageError;
use crate::partition_log::flusher_queue::FlusherReplySender;
use crate::partition_log::{ReplacementOrigin, SegmentReplacement, SharedLog};
use crate::segment::SegmentId;
use crate::wal::WalRecord;

impl LogFlusher {
    /// Replaces the segments now, or at the end of a checkpoint that names them.
    pub(super) fn begin_segment_replacement(
        &mut self,
        log: Arc<SharedLog>,
        mut replacement: SegmentReplacement,
        reply: FlusherReplySender,
    ) {
        let needs_checkpoint = {
            let state = log.lock();
            // Retention may have deleted the first old segments while the new ones were fetched.
            if let Some(first) = state.segments.first()
                && let Some(deleted_count) = replacement.old.iter().position(|id| *id == first.id())
                && replacement.origin != ReplacementOrigin::Compaction
            {
                replacement.old.drain(..deleted_count);
            }
            let range = state
                .range_of_segments(&replacement.old)
                .filter(|_| !state.is_deleted);
            // A replacement without old segments names the first one.
            let last = range.and_then(|range| state.segments.get(range.end.max(1) - 1));
            last.is_some_and(|last| last.is_sealed && last.next_index > state.recorded_next)
        };
        if needs_checkpoint && self.core.poison.check().is_ok() {
            let under_way = self.begin_log_checkpoint(&log);
            under_way.waiting_replacement = Some((log, replacement, reply));
        } else {
            let replaced = self.replace_segments(&log, replacement);
            self.report_result(replaced, Some(reply));
        }
    }

    pub(super) fn replace_segments(
        &self,
        log: &Arc<SharedLog>,
        mut replacement: SegmentReplacement,
    ) -> Result<(), StorageError> {
        self.core.poison.check()?;
        let (incarnation, is_recorded, has_last) = {
            let state = log.lock();
            log.check_usable(&state)?;
            if replacement.origin == ReplacementOrigin::Compaction && state.is_compaction_outdated {
                return Err(StorageError::Superseded);
            }
            if replacement.old.is_empty() {
                // Only the clean offset changes; see `SegmentReplacement`. A segment that still grows must not be
                // named: replay would cut it back.
                let first = state.segments.first().filter(|first| first.is_sealed);
                let first = *first.ok_or(StorageError::Superseded)?;
                (replacement.old, replacement.new) = (vec![first.id()], vec![first]);
            }
            let range = state
                .range_of_segments(&replacement.old)
                .ok_or(StorageError::Superseded)?;
            // Compaction has just read the old segments. The files of another replica were chosen
            // earlier, so check that they still fit.
            if replacement.origin != ReplacementOrigin::Compaction {
                replacement.cleaned_offset = state
                    .cleaned_offset_after_replacement(&range, &replacement)
                    .ok_or(StorageError::Superseded)?;
            }
            let has_last = range.end == state.segments.len();
            let last = state.segments[range].last();
            let is_recorded = last.is_none_or(|last| last.next_index <= state.recorded_next);
            (state.incarnation, is_recorded, has_last)
        };
        if !is_recorded {
            // The active segment is among them, and must not grow meanwhile.
            self.checkpoint_now(self.oldest_wal_file(), false)?;
        }
        let _pause = has_last
            .then(|| self.writer.end_prewrites(log))
            .transpose()?;
        let record = WalRecord::replace(log.group, &replacement.encode(self.core.level.get()));
        // Only this thread changes the list of segments, so it stays the same while the WAL is written.
        let write = self.writer.queue_wal_record(record, false);
        self.writer.wait_until_durable(write)?;
        let removed: Vec<SegmentId> = {
            let mut state = log.lock();
            log.check_usable(&state)?;
            assert_eq!(
                state.incarnation, incarnation,
                "content changed beside the flusher"
            );
            let removed = state.apply_replacement(&replacement);
            // The copies in memory still have the removed records.
            let next = replacement.new.last().map_or(0, |new| new.next_index);
            self.core.memory.record_evicted(state.evict_below(next));
            if state.prune_damage() {
                self.core.damage_signal.notify();
            }
            removed.iter().for_each(|id| state.retire_segment_name(*id));
            log.trim_if_due(state);
            removed
        };
        log.queue_segment_removal(removed);
        Ok(())
    }
}
