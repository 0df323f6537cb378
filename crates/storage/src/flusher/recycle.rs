//! Recycles old WAL files. `checkpoint_schedule` decides when, and `checkpoint` continues from the fsyncs on.
//!
//! Recycling takes these steps; a crash after any of them loses nothing:
//!
//! ```text
//!                                                  after a crash
//! 1. flush the committed entries in old files      segments are truncated to the old checkpoint,
//!                                                  and the entries replayed from the WAL.
//!                                                  Recycling stops here if the disk is full
//! 2. append the rest, and small logs, to the WAL   replayed twice, the second time without
//!    again; wait until that is durable             effect
//! 3. repeat the deletions of logs that still have  as in 2
//!    files; fsync the segments
//! 4. replace the checkpoint                        the old files are no longer needed
//! 5. turn the old files into spares                leftovers are recycled at the next start
//! ```

use std::sync::Arc;
use std::time::Duration;

use super::LogFlusher;
use super::log_writer::WalWriteReceiver;
use crate::error::StorageError;
use crate::partition_log::SharedLog;
use crate::wal::{WalFile, WalRecord, WalWriteReceipt};

/// A log with less than this in old WAL files is not flushed: writing a few bytes again costs less
/// than syncing files of its own. So an idle partition has no files.
pub(super) const RELOCATE_BELOW_BYTES: usize = 64 << 10;
const RELOCATE_BELOW_BYTES_AT_CLOSE: usize = 4 << 10;
/// Logs are relocated in batches, because the appends of a relocated log wait for all of its batch.
const RELOCATE_BATCH_BYTES_MIN: usize = 512 << 10;
/// Files that are not removed in this time are left to the next start.
const REMOVALS_WAIT_AT_CLOSE: Duration = Duration::from_secs(2);

/// A log whose entries were appended to the WAL again, with the pending write of each part.
struct PendingRelocation {
    log: Arc<SharedLog>,
    writes: Vec<WalWriteReceiver>,
}

impl LogFlusher {
    /// Flushes everything, and leaves an almost empty WAL.
    pub fn close(&mut self) -> Result<(), StorageError> {
        self.core.poison.check()?;
        for log in self.logs.all() {
            log.store_damage_marks();
            // So that log files have nothing but their segment's batches.
            if log.lock().has_prewritten_entries() {
                self.writer.flush(&log)?;
            }
            self.writer.end_prewrites(&log)?;
        }
        let mark = self.writer.queue_wal_record(WalRecord::mark(), true);
        let sequence = self.writer.wait_until_durable(mark)?.file_sequence;
        let live = self.wal_files.live_files();
        let first_kept = live.into_iter().find(|file| file.sequence == sequence);
        let first_kept = first_kept.expect("the mark's file is in use until it is recycled");
        self.logs.all().iter().try_for_each(|log| self.trim(log))?;
        self.core.removals.wait_until_idle(REMOVALS_WAIT_AT_CLOSE);
        self.vacate_wal_files_before(first_kept, RELOCATE_BELOW_BYTES_AT_CLOSE)?;
        self.wal_files.set_stretched(false);
        self.checkpoint_now(first_kept, true)?;
        // The checkpoint has retired WAL files.
        self.core.removals.wait_until_idle(REMOVALS_WAIT_AT_CLOSE);
        self.core.incomplete.persist()
    }

    /// Makes the WAL files before `first_kept` unnecessary for the next checkpoint.
    pub(super) fn vacate_wal_files_before(
        &mut self,
        first_kept: WalFile,
        relocate_below: usize,
    ) -> Result<(), StorageError> {
        let mut old: Vec<(usize, Arc<SharedLog>)> = Vec::new();
        for log in self.logs.all() {
            let state = log.lock();
            if state.needs_wal_files_before(first_kept.sequence) {
                let bytes = state.pinned_bytes();
                drop(state);
                old.push((bytes, log));
            }
        }
        // Relocate the smallest logs first, as long as little is written compared with the space that is freed.
        old.sort_unstable_by_key(|(bytes, _)| *bytes);
        let mut budget =
            usize::try_from(self.wal_files.file_size_bytes() / 4).unwrap_or(usize::MAX);
        let mut large = Vec::new();
        for (bytes, log) in &old {
            if *bytes < relocate_below && *bytes <= budget {
                budget -= bytes;
            } else {
                large.push(log.clone());
            }
        }
        self.flush_all(large)?;
        // Relocate only after all flushes have succeeded: a relocated log immediately counts as one that
        // needs no old file. Until its copy is durable, only the WAL can fail, which ends the process.
        self.checkpoint_schedule.relocated_bytes = 0;
        // The busiest logs go first, before they grow again.
        let (mut logs, mut batch_bytes) =
            (old.into_iter().rev().peekable(), RELOCATE_BATCH_BYTES_MIN);
        while logs.peek().is_some() {
            let (before, used_before) = (
                self.checkpoint_schedule.relocated_bytes,
                self.wal_files.used_bytes(),
            );
            let mut relocated = Vec::new();
            while let Some((_, log)) =
                logs.next_if(|_| self.checkpoint_schedule.relocated_bytes < before + batch_bytes)
            {
                self.relocate_wal_entries(log, first_kept.sequence, &mut relocated);
            }
            self.wait_until_relocated(relocated)?;
            // A busy WAL takes long for each batch, so the next one gets as many bytes as appends have got.
            let used_bytes = (self.wal_files.used_bytes() - used_before) as usize;
            let own_bytes = self.checkpoint_schedule.relocated_bytes - before;
            batch_bytes = used_bytes.max(own_bytes + RELOCATE_BATCH_BYTES_MIN) - own_bytes;
        }
        self.rewrite_deletions_before(first_kept.first_record)
    }

    fn wait_until_relocated(&self, relocated: Vec<PendingRelocation>) -> Result<(), StorageError> {
        for PendingRelocation { log, writes } in relocated {
            let written: Vec<WalWriteReceipt> = writes
                .into_iter()
                .map(|write| self.writer.wait_until_durable(write))
                .collect::<Result<_, _>>()?;
            if let Some(first) = written.first() {
                log.lock()
                    .mark_relocated(first.record_number, first.file_sequence);
            }
        }
        Ok(())
    }

    /// Appends all entries of a log that are in no segment to the WAL again, so that earlier WAL
    /// records of the log are not needed. The log stays locked meanwhile, so that the entries keep
    /// their place among its other records.
    ///
    /// A log that was truncated needs this even if none of its entries is in an old file:
    /// ```text
    /// file 1: entries 0, 1, 2     file 2: entry 3, truncate to 1     (entry 0 is in a segment)
    /// ```
    /// Without file 1, entry 3 would follow a gap, though nothing is missing.
    fn relocate_wal_entries(
        &mut self,
        log: Arc<SharedLog>,
        first_kept: u64,
        relocated: &mut Vec<PendingRelocation>,
    ) {
        let mut state = log.lock();
        if !state.needs_wal_files_before(first_kept) {
            return;
        }
        state.was_truncated = false;
        self.checkpoint_schedule.relocated_bytes += state.pinned_bytes();
        let writes = self.writer.relocate_unflushed(log.group, &state);
        drop(state);
        relocated.push(PendingRelocation { log, writes });
    }
}
