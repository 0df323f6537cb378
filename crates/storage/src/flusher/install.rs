//! Replaces the whole content of a log.
//!
//! ```text
//!                                                      after a crash
//! 1. fsync the new content's files and their names     old log; the files stay as an unfinished copy
//! 2. replace the state in memory and queue a WAL       as in 1
//!    record of it, in one step under the lock
//! 3. the record is durable                             new log, from here on
//! 4. queue the old log's files for removal             new log; old files are removed
//! ```

use std::collections::BTreeSet;

use super::LogFlusher;
use crate::error::StorageError;
use crate::memory::entry_memory_bytes;
use crate::partition_log::flusher_queue::InstallRequest;
use crate::partition_log::state::LogState;
use crate::segment::SegmentId;
use crate::wal::WalRecord;

impl LogFlusher {
    pub(super) fn install_log_copy(&self, request: InstallRequest) -> Result<(), StorageError> {
        self.core.poison.check()?;
        let InstallRequest { log, content } = request;
        let body = content.encode_with_version(self.core.level.get());
        // Until the record is durable, the new files have to match their description.
        let _pause = log.pause_prewrites();
        let (write, old) = {
            let mut state = log.lock();
            if state.is_deleted {
                // Its files are deleted with the directory.
                return Err(StorageError::Deleted(log.group));
            }
            self.drop_in_memory_entries(&mut state);
            let mut old: BTreeSet<SegmentId> = state.segments.iter().map(|s| s.id()).collect();
            old.extend(state.prewritten.iter().map(|one| one.segment));
            let new = content.into_state(state.segment_bytes);
            let was_damaged = state.damage().is_some();
            state.replace_content(new);
            state.is_install_pending = true;
            if was_damaged {
                self.core.damage_signal.notify();
            }
            // The record is queued under the lock, so appends to the new log come after it.
            (
                self.writer
                    .queue_wal_record(WalRecord::install(log.group, &body), false),
                old,
            )
        };
        let written = self.writer.wait_until_durable(write)?;
        let mut state = log.lock();
        state.is_install_pending = false;
        // A later checkpoint contains at least this content, so the record need not be replayed on top.
        state.replay_from_record = written.record_number + 1;
        drop(state);
        log.queue_segment_removal(old);
        Ok(())
    }

    /// Drops a log's entries from memory, and from its accounting.
    pub(super) fn drop_in_memory_entries(&self, state: &mut LogState) {
        let memory = &self.core.memory;
        let all: usize = state
            .tail
            .iter()
            .map(|entry| entry_memory_bytes(&entry.entry))
            .sum();
        let pinned = state.pinned_bytes();
        memory.remove_ready(state.ready_bytes);
        memory.record_removed_unflushed(pinned);
        memory.record_evicted(all - pinned);
        state.tail.clear();
        state.tail_first = state.flushed_next;
        state.ready_next = state.flushed_next;
        state.durable_next = state.flushed_next;
        state.ready_bytes = 0;
    }
}
