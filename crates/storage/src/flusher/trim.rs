//! Deletes segments and entries below a log's start, and seals segments.

use std::sync::Arc;

use super::Flusher;
use crate::counters::Counters;
use crate::error::StorageError;
use crate::partition_log::Log;
use crate::segment::{Segment, SegmentId};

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

    fn delete_below_start(&self, log: &Arc<Log>) {
        let mut state = log.lock();
        state.is_trim_queued = false;
        if !state.has_to_trim() {
            return;
        }
        let gone = state.trim(Some(&self.core.memory));
        let bytes = gone.iter().map(|segment| segment.log_bytes).sum();
        Counters::add(&self.core.counters.segments_deleted, gone.len() as u64);
        Counters::add(&self.core.counters.segment_bytes_deleted, bytes);
        let gone: Vec<SegmentId> = gone.iter().map(Segment::id).collect();
        gone.iter().for_each(|id| state.retire_name(*id));
        if state.forget_damage() {
            self.core.damage.notify();
        }
        drop(state);
        log.remove_later(gone);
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
