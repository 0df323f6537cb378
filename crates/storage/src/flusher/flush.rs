//! Moves entries of one log from memory to its segments, and frees memory.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use chronik_types::clock::now_ms;

use super::sync::record_missing_file;
use super::{LogFlusher, LogWriter};
use crate::error::StorageError;
use crate::memory::entry_memory_bytes;
use crate::partition_log::state::{LogState, TailEntry};
use crate::partition_log::{FLUSH_FROM_BYTES, SharedLog};
use crate::segment::{Segment, SegmentFileKind, SegmentId, log_dir, parse_file_name};

/// Bytes that are written at a time.
const FLUSH_MAX_BYTES: usize = 8 << 20;

impl LogFlusher {
    /// Flushes a log from the queue if enough of it is ready.
    pub(super) fn flush_if_due(&mut self, log: &Arc<SharedLog>) -> Result<(), StorageError> {
        self.core.poison.check()?;
        log.lock().is_flush_queued = false;
        if log.lock().ready_bytes >= FLUSH_FROM_BYTES {
            self.writer.flush(log)?;
        }
        Ok(())
    }

    pub(super) fn flush_all(&self, logs: Vec<Arc<SharedLog>>) -> Result<(), StorageError> {
        let writer = self.writer.clone();
        self.flush_threads
            .try_for_each(logs, move |log| writer.flush(&log))
    }

    /// Flushes until memory is within its bounds. Only the flusher can free memory when evicting
    /// copies is not enough.
    pub(super) fn free_memory(&mut self) -> Result<(), StorageError> {
        self.core.poison.check()?;
        self.core.evict_flushed_entries();
        if !self.core.memory.needs_flush() {
            return Ok(());
        }
        let with_ready_bytes = |log: Arc<SharedLog>| {
            let bytes = log.lock().ready_bytes;
            (bytes, log)
        };
        let mut logs: Vec<_> = self.logs.all().into_iter().map(with_ready_bytes).collect();
        logs.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        logs.retain(|(bytes, _)| *bytes > 0);
        let writer = self.writer.clone();
        self.flush_threads.try_for_each(logs, move |(_, log)| {
            let memory = &writer.core.memory;
            // Half of the budget is freed, so that this does not have to run again soon.
            if memory.pinned_bytes() > memory.max_bytes / 2 {
                writer.flush(&log)?;
            }
            Ok(())
        })
    }
}

impl LogWriter {
    /// Writes all ready entries to segments, without an fsync.
    pub(super) fn flush(&self, log: &Arc<SharedLog>) -> Result<(), StorageError> {
        while self.flush_chunk(log)? {}
        Ok(())
    }

    /// Returns whether there was anything to flush.
    fn flush_chunk(&self, log: &Arc<SharedLog>) -> Result<bool, StorageError> {
        let now_ms = now_ms();
        let (mut appender, entries, next, _pause) = {
            let mut state = log.lock();
            if state.is_deleted || state.flushed_next >= state.ready_next {
                return Ok(false);
            }
            // Entries that are purged and below the log start need no segment.
            if state.may_drop_entries() {
                state.trim(Some(&self.core.memory));
                return Ok(true);
            }
            // Only this thread changes the flushed part, so its end stays the same without the lock.
            let mut appender = state.appender(&self.core.files, log.group, now_ms);
            let entries = ready_entries(&state);
            let is_direct = state.flushes_directly();
            if is_direct {
                appender.bypass_page_cache(&self.core.prewriter.buffers);
            }
            let pause =
                (is_direct || state.flush_begins_file(&entries)).then(|| log.pause_prewrites());
            (appender, entries, state.flushed_next, pause)
        };
        self.record_file_creation_intent()?;
        let appended = entries
            .iter()
            .try_for_each(|entry| appender.append(&entry.entry, entry.is_prewritten))
            .and_then(|()| appender.finish());
        let segments = match appended {
            Ok(segments) => segments,
            Err(error) if self.seal_if_file_missing(log, &error)? => return Ok(true),
            Err(error) => {
                if error.is_out_of_space() {
                    self.remove_partial_segments(log);
                }
                return Err(error);
            }
        };
        self.publish_flushed(log, segments, next + entries.len() as u64);
        Ok(true)
    }

    /// Removes the files of segments that a failed flush has started. They take up space, and the next
    /// flush may start its segments elsewhere, or start none because the entries were deleted meanwhile.
    fn remove_partial_segments(&self, log: &SharedLog) {
        let dir = log_dir(self.core.files.partitions_dir(), log.group);
        let names = self.disk.list(&dir).unwrap_or_default();
        let ids = names.iter().filter_map(|name| parse_file_name(name));
        let begun: BTreeSet<SegmentId> = {
            let state = log.lock();
            let (next_offset, generation) = (state.flushed_offset(), state.generation);
            let is_begun = |id: &SegmentId| {
                // Other files of this generation belong to the log, or wait for their removal.
                let is_new = id.generation == generation && id.base_offset >= next_offset;
                is_new
                    && !state.segment_has_prewrites(*id)
                    && state.segments.iter().all(|segment| segment.id() != *id)
            };
            ids.map(|(id, _)| id).filter(is_begun).collect()
        };
        for id in begun {
            self.core.files.delete_segment_files(log.group, id);
        }
    }

    /// Handles a file that is missing in the active segment. Nothing may be written behind the hole,
    /// so the segment is sealed and a new one follows. A segment without records is continued despite
    /// the hole, because the new one would have the same name. Returns false for any other error.
    fn seal_if_file_missing(
        &self,
        log: &SharedLog,
        error: &StorageError,
    ) -> Result<bool, StorageError> {
        let StorageError::Io { file, source, .. } = error else {
            return Ok(false);
        };
        let active = log.lock().segments.last().copied();
        let Some(active) = active.filter(|last| !last.is_sealed) else {
            return Ok(false);
        };
        let mut kinds = SegmentFileKind::ALL.into_iter();
        let kind = kinds.find(|kind| self.core.files.path(log.group, active.id(), *kind) == *file);
        let Some(kind) = kind.filter(|_| source.kind() == ErrorKind::NotFound) else {
            return Ok(false);
        };
        let _pause = self.end_prewrites(log)?;
        let mut state = log.lock();
        if let Some(last) = state.segments.last_mut() {
            last.is_sealed = active.log_bytes > 0;
        }
        state.has_new_files |= active.log_bytes == 0;
        drop(state);
        if active.log_bytes == 0 {
            let made = self.core.files.open(log.group, active.id(), kind, true);
            made.map_err(|e| StorageError::io("cannot create", file, e))?;
        }
        record_missing_file(log, active.id(), kind);
        Ok(true)
    }

    fn publish_flushed(&self, log: &Arc<SharedLog>, segments: Vec<Segment>, next: u64) {
        let mut state = log.lock();
        let bytes = state.add_flushed_segments(segments, next);
        state.unflushed_since_ms = now_ms();
        self.core.memory.record_flushed(bytes);
        let is_new = !std::mem::replace(&mut state.is_evict_queued, true);
        drop(state);
        if is_new {
            self.core.evictable.push(log.clone());
        }
        self.core.evict_flushed_entries();
    }
}

/// The first ready entries, as many as one write takes.
fn ready_entries(state: &LogState) -> Vec<TailEntry> {
    let mut entries = Vec::new();
    let mut size = 0;
    for index in state.flushed_next..state.ready_next {
        let Some(entry) = state.tail_entry(index) else {
            break;
        };
        size += entry_memory_bytes(&entry.entry);
        if !entries.is_empty() && size > FLUSH_MAX_BYTES {
            break;
        }
        entries.push(entry.clone());
    }
    entries
}
