//! Deletes segments and entries below a log's start, and seals segments.

use std::sync::Arc;

use chronik_types::offset::Offset;

use super::LogFlusher;
use crate::counters::StorageCounters;
use crate::error::StorageError;
use crate::partition_log::{ReplacementOrigin, SegmentReplacement, SharedLog};
use crate::segment::{Segment, SegmentId};
use crate::wal::WalRecord;

impl LogFlusher {
    /// Deletes segments and entries that are durably below the log start and purged.
    pub(super) fn trim(&self, log: &Arc<SharedLog>) -> Result<(), StorageError> {
        self.core.poison.check()?;
        self.delete_below_log_start(log);
        // Entries at the start of a file with prewrites can only be deleted as part of their segment.
        let needs_segment = {
            let state = log.lock();
            state.segments.is_empty() && !state.prewritten.is_empty() && state.needs_trim()
        };
        if needs_segment {
            self.writer.flush(log)?;
            self.delete_below_log_start(log);
        }
        // Only now, since this takes room in the WAL.
        let is_last_left = {
            let state = log.lock();
            state
                .segments
                .last()
                .is_some_and(|last| state.is_segment_below_start(last))
        };
        if is_last_left {
            let _pause = self.writer.end_prewrites(log)?;
            self.delete_below_log_start(log);
        }
        Ok(())
    }

    fn delete_below_log_start(&self, log: &Arc<SharedLog>) {
        let mut state = log.lock();
        state.is_trim_queued = false;
        if !state.needs_trim() {
            return;
        }
        let removed = state.trim(Some(&self.core.memory));
        let bytes = removed.iter().map(|segment| segment.log_bytes).sum();
        StorageCounters::add(&self.core.counters.segments_deleted, removed.len() as u64);
        StorageCounters::add(&self.core.counters.segment_bytes_deleted, bytes);
        let removed: Vec<SegmentId> = removed.iter().map(Segment::id).collect();
        removed.iter().for_each(|id| state.retire_segment_name(*id));
        if state.prune_damage() {
            self.core.damage_signal.notify();
        }
        drop(state);
        log.queue_segment_removal(removed);
    }

    /// Flushes all committed entries, and seals the active segment.
    pub(super) fn roll(&self, log: &Arc<SharedLog>) -> Result<(), StorageError> {
        self.core.poison.check()?;
        self.writer.flush(log)?;
        let _pause = self.writer.end_prewrites(log)?;
        let mut state = log.lock();
        // An empty segment stays active: its successor would have the same name.
        if let Some(last) = state.segments.last_mut().filter(|last| last.log_bytes > 0) {
            last.is_sealed = true;
        }
        Ok(())
    }

    /// Also records the segments as sealed. It flushes nothing during their fsyncs, so it is only for rare events.
    pub(super) fn roll_durably(&mut self, log: &Arc<SharedLog>) -> Result<(), StorageError> {
        log.check_usable(&log.lock())?;
        self.roll(log)?;
        self.begin_log_checkpoint(log);
        self.end_checkpoint()?;
        // Replay skips that checkpoint if it has no new entries. So the last segment also replaces itself, as sealed.
        let Some(last) = log
            .lock()
            .segments
            .last()
            .copied()
            .filter(|it| it.is_sealed)
        else {
            return Ok(());
        };
        let seal = SegmentReplacement {
            old: vec![last.id()],
            new: vec![last],
            cleaned_offset: Offset::ZERO,
            origin: ReplacementOrigin::Compaction,
        };
        let record = WalRecord::replace(log.group, &seal.encode(self.core.level.get()));
        let write = self.writer.queue_wal_record(record, false);
        self.writer.wait_until_durable(write).map(drop)
    }
}
