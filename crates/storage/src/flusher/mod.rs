//! The flusher thread: moves committed entries from memory to segments, keeps memory within its
//! budget, recycles old WAL files, and deletes logs and segments. Only this thread writes
//! checkpoints and changes the segments of a log, with helpers that it waits for.
//!
//! Invariant: it works only on request; an idle storage has no timer and no polling.

mod checkpoint;
mod checkpoint_schedule;
mod delete;
mod flush;
mod install;
mod log_writer;
mod prewrite;
mod recycle;
mod replace;
mod sync;
mod tick;
mod trim;

pub use checkpoint_schedule::{CheckpointSchedule, new_missed_prewrites};
pub use delete::{finish_deletions, remove_log_dirs};
pub use log_writer::LogWriter;
pub use tick::PrewriteIdleTracker;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use self::checkpoint::CheckpointInProgress;
use crate::counters::StorageCounters;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::partition_log::core::{LogRegistry, StorageCore};
use crate::partition_log::flusher_queue::{FlusherReplySender, FlusherWork};
use crate::thread_pool::ThreadPool;
use crate::wal::WalFiles;

/// Time until a write that failed for lack of room is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Drops all queued requests when the flusher ends, even by a panic, so that no caller waits forever.
pub struct ClearQueuesOnDrop(pub Arc<StorageCore>);

impl Drop for ClearQueuesOnDrop {
    fn drop(&mut self) {
        self.0.flusher_queue.clear();
        self.0.evictable.clear();
    }
}

/// State of the flusher thread.
pub struct LogFlusher {
    pub core: Arc<StorageCore>,
    pub logs: Arc<LogRegistry>,
    pub wal_files: Arc<WalFiles>,
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub checkpoint_schedule: CheckpointSchedule,
    pub writer: LogWriter,
    pub flush_threads: ThreadPool,
    pub sync_threads: Arc<ThreadPool>,
    pub checkpoint_in_progress: Option<CheckpointInProgress>,
    pub prewrite_idle: PrewriteIdleTracker,
}

impl LogFlusher {
    /// Runs until it is stopped. After a failure, nothing more is written.
    pub fn run(mut self) {
        let _clear = ClearQueuesOnDrop(self.core.clone());
        loop {
            let work = self.core.flusher_queue.next();
            if let FlusherWork::Stop = work {
                if let Some(in_progress) = self.checkpoint_in_progress.take() {
                    in_progress.abandon();
                }
                return;
            }
            self.execute(work);
        }
    }

    pub fn execute(&mut self, work: FlusherWork) {
        let (result, reply) = match work {
            FlusherWork::Delete(groups, reply) => (self.delete_logs(&groups), Some(reply)),
            FlusherWork::Close(reply) => (self.close(), Some(reply)),
            FlusherWork::Trim(log) => (self.trim(&log), None),
            FlusherWork::Roll(log, reply) => (self.roll(&log), Some(reply)),
            FlusherWork::RollDurably(log, reply) => (self.roll_durably(&log), Some(reply)),
            FlusherWork::FlushNow(log, reply) => (self.writer.flush(&log), Some(reply)),
            FlusherWork::Install(request, reply) => (self.install_log_copy(*request), Some(reply)),
            FlusherWork::Replace(log, replacement, reply) => {
                return self.begin_segment_replacement(log, *replacement, reply);
            }
            FlusherWork::CheckpointIfDue => (self.checkpoint_if_due(), None),
            FlusherWork::EndCheckpoint => (self.end_checkpoint(), None),
            FlusherWork::FreeMemory => (self.free_memory(), None),
            FlusherWork::Flush(log) => (self.flush_if_due(&log), None),
            FlusherWork::PrepareSpare => (self.prepare_spare_wal_file(), None),
            FlusherWork::StoreIncompleteMarks => (self.core.incomplete.persist(), None),
            FlusherWork::Tick => (self.tick(), None),
            FlusherWork::Retry => (self.retry_after_full_disk(), None),
            FlusherWork::Stop => (Ok(()), None),
        };
        self.report_result(result, reply);
    }

    /// Returns the result to the caller, if there is one. A failure leads to a retry, or stops the storage.
    fn report_result(&self, result: Result<(), StorageError>, reply: Option<FlusherReplySender>) {
        let result = result.map_err(|error| match error {
            StorageError::Poisoned { .. } | StorageError::Closed => error,
            // Only the caller needs these errors: the operation can be repeated.
            StorageError::Deleted(_) | StorageError::Superseded => error,
            error if error.is_out_of_space() => {
                self.core.folders.record_out_of_space();
                self.core.flusher_queue.schedule_retry(RETRY_INTERVAL);
                error
            }
            other => self.core.poison.set(&other.to_string()),
        });
        if let Some(reply) = reply {
            // If the receiver is gone, the response is not needed.
            let _ = reply.send(result);
        }
    }

    /// Does everything that is due, after the disk was full.
    fn retry_after_full_disk(&mut self) -> Result<(), StorageError> {
        self.core.poison.check()?;
        StorageCounters::add(&self.core.counters.flush_retries, 1);
        for log in self.logs.all() {
            log.store_damage_marks();
            self.flush_if_due(&log)?;
        }
        self.free_memory()?;
        self.core.flusher_queue.request_checkpoint_if_due();
        self.logs.all().iter().try_for_each(|log| self.trim(log))?;
        self.core.incomplete.persist()
    }

    fn prepare_spare_wal_file(&self) -> Result<(), StorageError> {
        if self.wal_files.needs_spare()
            && let Err(error) = self.wal_files.prepare_spare()
        {
            tracing::warn!(%error, "cannot prepare a spare WAL file; writes will be slower");
        }
        Ok(())
    }
}
