//! The flusher thread: moves committed entries from memory to segments, keeps memory within its
//! budget, recycles old WAL files, and deletes logs and segments. Only this thread writes
//! checkpoints and changes the segments of a log, with helpers that it waits for.
//!
//! Invariant: it works only on request; an idle storage has no timer and no polling.

mod checkpoint;
mod delete;
mod flush;
mod install;
mod log_writer;
mod prewrite;
mod recycle;
mod replace;
mod spacing;
mod sync;
mod tick;
mod trim;

pub use delete::{finish_deletions, remove_dirs};
pub use log_writer::LogWriter;
pub use spacing::{Spacing, missed_prewrites};
pub use tick::QuietWatch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use self::checkpoint::UnderWay;
use crate::counters::Counters;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::partition_log::core::{Core, Logs};
use crate::partition_log::signals::{Reply, Work};
use crate::thread_pool::ThreadPool;
use crate::wal::WalFiles;

/// Time until a write that failed for lack of room is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Drops all queued requests when the flusher ends, even by a panic, so that no caller waits forever.
pub struct Clear(pub Arc<Core>);

impl Drop for Clear {
    fn drop(&mut self) {
        self.0.signals.clear();
        self.0.evictable.clear();
    }
}

/// State of the flusher thread.
pub struct Flusher {
    pub core: Arc<Core>,
    pub logs: Arc<Logs>,
    pub wal_files: Arc<WalFiles>,
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub spacing: Spacing,
    pub writer: LogWriter,
    pub flush_threads: ThreadPool,
    pub sync_threads: Arc<ThreadPool>,
    pub under_way: Option<UnderWay>,
    pub quiet: QuietWatch,
}

impl Flusher {
    /// Runs until it is stopped. After a failure, nothing more is written.
    pub fn run(mut self) {
        let _clear = Clear(self.core.clone());
        loop {
            let work = self.core.signals.next();
            if let Work::Stop = work {
                if let Some(under_way) = self.under_way.take() {
                    under_way.abandon();
                }
                return;
            }
            self.work(work);
        }
    }

    pub fn work(&mut self, work: Work) {
        let (result, reply) = match work {
            Work::Delete(groups, reply) => (self.delete(&groups), Some(reply)),
            Work::Close(reply) => (self.close(), Some(reply)),
            Work::Trim(log) => (self.trim(&log), None),
            Work::Roll(log, reply) => (self.roll(&log), Some(reply)),
            Work::FlushNow(log, reply) => (self.writer.flush(&log), Some(reply)),
            Work::Install(request, reply) => (self.install(*request), Some(reply)),
            Work::Replace(log, replacement, reply) => {
                return self.begin_replace(log, *replacement, reply);
            }
            Work::CheckpointIfDue => (self.checkpoint_if_due(), None),
            Work::EndCheckpoint => (self.end_checkpoint(), None),
            Work::FreeMemory => (self.free_memory(), None),
            Work::Flush(log) => (self.flush_due(&log), None),
            Work::PrepareSpare => (self.prepare_spare(), None),
            Work::StoreMarks => (self.core.incomplete.store(), None),
            Work::Tick => (self.tick(), None),
            Work::Retry => (self.retry(), None),
            Work::Stop => (Ok(()), None),
        };
        self.report(result, reply);
    }

    /// Answers the caller, if there is one. A failure leads to a retry, or stops the storage.
    fn report(&self, result: Result<(), StorageError>, reply: Option<Reply>) {
        let result = result.map_err(|error| match error {
            StorageError::Poisoned { .. } | StorageError::Closed => error,
            // Only the caller needs these errors: the operation can be repeated.
            StorageError::Deleted(_) | StorageError::Superseded => error,
            error if error.is_out_of_room() => {
                self.core.space.found_no_room();
                self.core.signals.retry_after(RETRY_INTERVAL);
                error
            }
            other => self.core.poison.set(&other.to_string()),
        });
        if let Some(reply) = reply {
            // If the receiver is gone, the answer is not needed.
            let _ = reply.send(result);
        }
    }

    /// Does everything that is due, after the disk was full.
    fn retry(&mut self) -> Result<(), StorageError> {
        self.core.poison.check()?;
        Counters::add(&self.core.counters.flush_retries, 1);
        for log in self.logs.all() {
            self.flush_due(&log)?;
        }
        self.free_memory()?;
        self.core.signals.checkpoint_if_due();
        self.logs.all().iter().try_for_each(|log| self.trim(log))?;
        self.core.incomplete.store()
    }

    fn prepare_spare(&self) -> Result<(), StorageError> {
        if self.wal_files.wants_spare()
            && let Err(error) = self.wal_files.prepare_spare()
        {
            tracing::warn!(%error, "cannot prepare a spare WAL file; writes will be slower");
        }
        Ok(())
    }
}
