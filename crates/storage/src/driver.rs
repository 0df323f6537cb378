//! Runs the work of the WAL's threads and the flusher step by step on the calling thread, so that a
//! simulation decides when a write is durable and when segments are written.
//!
//! Invariant: a step runs the same code as one round of the thread that it replaces. A call that has to wait for the
//! flusher runs it in place.

use std::sync::Arc;

use chronik_types::id::RaftGroupId;
use parking_lot::Mutex;

use crate::error::StorageError;
use crate::flusher::{Clear, Flusher, finish_deletions};
use crate::partition_log::signals::{DrivenFlusher, Work};
use crate::wal::Prewriter;
use crate::wal::queue::Abandon;
use crate::wal::writer::WalWriter;

/// Drives a storage that was opened with `Storage::open_driven`. Dropping the driver leaves the
/// storage as a crash would.
pub struct Driver {
    wal: Arc<Mutex<WalWriter>>,
    prewriter: Arc<Prewriter>,
    flusher: Arc<Mutex<Flusher>>,
    _abandon: Abandon,
    _clear: Clear,
}

impl Driver {
    pub(crate) fn new(writer: WalWriter, mut flusher: Flusher) -> Driver {
        let abandon = Abandon(flusher.core.wal.clone());
        let clear = Clear(flusher.core.clone());
        let wal = Arc::new(Mutex::new(writer));
        flusher.writer.driven_wal = Some(wal.clone());
        let core = flusher.core.clone();
        let flusher = Arc::new(Mutex::new(flusher));
        core.signals.drive_with(flusher.clone());
        Driver {
            wal,
            prewriter: core.prewriter.clone(),
            flusher,
            _abandon: abandon,
            _clear: clear,
        }
    }

    /// Whether records wait to be written to the WAL.
    pub fn has_wal_work(&self) -> bool {
        !self.flusher.lock().core.wal.is_empty()
    }

    /// Runs one group commit, including its callbacks. Returns false if there was nothing to write.
    pub fn step_wal(&mut self) -> bool {
        self.wal.lock().step(&self.prewriter)
    }

    /// Runs one piece of the flusher's work, which may write to the WAL too. Returns false if there was none.
    pub fn step_flusher(&mut self) -> bool {
        self.flusher.lock().step()
    }

    /// Runs the flusher's tick or retry if the clock says that one is due.
    pub fn step_timers(&mut self) {
        let mut flusher = self.flusher.lock();
        if let Some(work) = flusher.core.signals.try_next_timed() {
            flusher.work(work);
        }
    }

    /// Does what the flusher does a second after a write.
    pub fn tick(&mut self) -> Result<(), StorageError> {
        let mut flusher = self.flusher.lock();
        flusher.tick()?;
        flusher.end_checkpoint()
    }

    /// Like `Storage::delete_logs`.
    pub fn delete_logs(&mut self, groups: &[RaftGroupId]) -> Result<(), StorageError> {
        let mut flusher = self.flusher.lock();
        flusher.end_checkpoint()?;
        flusher.delete(groups)?;
        finish_deletions(&flusher.core, &flusher.logs)
    }

    /// Like `Storage::close`: flushes everything; later calls fail with `Closed`.
    pub fn close(self) -> Result<(), StorageError> {
        let mut flusher = self.flusher.lock();
        flusher.core.wal.close();
        flusher.end_checkpoint()?;
        flusher.close()
    }
}

impl DrivenFlusher for Flusher {
    fn step(&mut self) -> bool {
        let work = self.core.signals.try_next();
        // A checkpoint ends last, so that flushes run during it, as they do with threads.
        match work.or(self.under_way.as_ref().map(|_| Work::EndCheckpoint)) {
            None | Some(Work::Stop) => false,
            Some(work) => {
                self.work(work);
                true
            }
        }
    }

    fn announce_files(&self) -> Result<(), StorageError> {
        self.writer.announce_files()
    }
}
