//! Deletes segments and entries below a log's start, and seals segments.

use std::sync::Arc;

use super::Flusher;
use crate::counters::Counters;
use crate::error::StorageError;
use crate::partition_log::Log;

impl Flusher {
    /// Deletes segments and entries that are durably below the log start and purged.
    pub(super) fn trim(&self, log: &Arc<Log>) -> Result<(), StorageError> {
        self.core.poison.check()?;
        self.delete_below_start(log);
        // Entries at the start of a file with prewrites can only be deleted as part of their segment.
        let needs_segment = {
            let state = log.lock();
            state.segments.is_empty() && !state.prewritten.is_empty() && state.has_to_trim()
        };
        if needs_segment {
            self.writer.flush(log)?;
            self.delete_below_start(log);
        }
        // Only now, since this takes room in the WAL.
        let is_last_left = {
            let state = log.lock();
            state
                .segments
                .last()
                .is_some_and(|last| state.is_below_start(last))
        };
        if is_last_left {
            let _pause = self.writer.end_prewrites(log)?;
            self.delete_below_start(log);
        }
        Ok(())
    }

    fn delete_below_start(&self, log: &Log) {
        let (gone, _pause) = {
            let mut state = log.lock();
            state.is_trim_queued = false;
            if !state.has_to_trim() {
                return;
            }
            let mut gone = state.trim(Some(&self.core.memory));
            let bytes = gone.iter().map(|segment| segment.log_bytes).sum();
            Counters::add(&self.core.counters.segments_deleted, gone.len() as u64);
            Counters::add(&self.core.counters.segment_bytes_deleted, bytes);
            // The next checkpoint then fsyncs the directory, which makes the deletion durable.
            state.has_new_files |= !gone.is_empty();
            gone.retain(|segment| state.mark_removed(segment.id()));
            if state.forget_damage() {
                self.core.damage.notify();
            }
            // After a segment without batches, the next one has the same name.
            let pause = state.segments.is_empty().then(|| log.pause_prewrites());
            (gone, pause)
        };
        for segment in gone {
            self.core.files.remove(log.group, segment.id());
        }
    }

    /// Deletes everything that is due, pinned files included: a start after a clean shutdown does
    /// not look for files without a log.
    pub(super) fn trim_all(&self) -> Result<(), StorageError> {
        for log in self.logs.all() {
            self.trim(&log)?;
            let removed = log.lock().take_removed();
            for id in removed {
                self.core.files.remove(log.group, id);
            }
        }
        Ok(())
    }

    /// Flushes all committed entries, and seals the active segment.
    pub(super) fn roll(&self, log: &Arc<Log>) -> Result<(), StorageError> {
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
}
