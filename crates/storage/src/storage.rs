//! The handle to the storage of one broker. It starts and ends the storage's threads.
//!
//! Invariant: `close` unlocks the directory only after all threads have ended their work.

mod open;

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use chronik_types::cluster_level::RecordedLevel;
use chronik_types::id::RaftGroupId;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::budget::{DiskBudget, DiskBudgetStats};
use crate::config::StorageConfig;
use crate::counters::{StorageStats, WalObserver};
use crate::disk::{Disk, LockGuard};
#[cfg(feature = "testing")]
use crate::driver::StorageDriver;
use crate::error::{LogDamage, StorageError, StorageOpenError};
use crate::flusher::finish_deletions;
use crate::folders::StorageFolders;
use crate::manifest::LogManifest;
use crate::partition_log::core::{LogRegistry, StorageCore};
use crate::partition_log::{DamageChanges, PartitionLog};
use crate::poison::StorageFailureFuture;
use crate::recovery::SetAsideFolder;
use crate::scrub::{ScrubPositionFile, ScrubStopSignal, SegmentScrubber};
use crate::transfer::{LogCopyInstaller, remove_leftover_copy};
use crate::wal::{DiskProgress, WalFiles};

/// All logs of one broker. Cheap to clone. When the last clone is dropped without `close`, the
/// threads end without a flush; as after a crash, everything that is durable is recovered.
#[derive(Clone)]
pub struct Storage {
    inner: Arc<StorageInner>,
}

struct StorageInner {
    dir: PathBuf,
    core: Arc<StorageCore>,
    logs: Arc<LogRegistry>,
    wal_files: Arc<WalFiles>,
    budget: Arc<DiskBudget>,
    stop_scrub: Arc<ScrubStopSignal>,
    /// In start order: the scrub (if enabled), the remover, the prewrite thread, the WAL thread, the flusher.
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// Released when all threads have ended.
    lock: Mutex<Option<Arc<LockGuard>>>,
}

impl Storage {
    /// Opens or creates the storage in `config.dir`, and recovers all logs.
    pub fn open(config: StorageConfig, disk: Arc<dyn Disk>) -> Result<Storage, StorageOpenError> {
        let (bytes_per_second, interval) = (config.scrub_bytes_per_second, config.scrub_interval);
        let (inner, writer, flusher) = StorageInner::open(config, disk, false)?;
        if bytes_per_second != Some(0) {
            let scrub = SegmentScrubber {
                core: inner.core.clone(),
                logs: inner.logs.clone(),
                stop: inner.stop_scrub.clone(),
                file: ScrubPositionFile::new(flusher.disk.clone(), &inner.dir),
                bytes_per_second,
                interval,
            };
            inner.spawn_thread("scrub", move || scrub.run())?;
        }
        let core = inner.core.clone();
        inner.spawn_thread("remover", move || core.run_remover())?;
        let (prewriter, queue) = (inner.core.prewriter.clone(), inner.core.wal.clone());
        inner.spawn_thread("prewrite", move || prewriter.run(&queue))?;
        inner.spawn_thread("wal", move || writer.run())?;
        inner.spawn_thread("flusher", move || flusher.run())?;
        Ok(Storage {
            inner: Arc::new(inner),
        })
    }

    /// Like `open`, but without threads: the returned driver does their work step by step, for
    /// simulations. Nothing becomes durable without it. Use the driver's `close`; that of `Storage` would block
    /// forever.
    #[cfg(feature = "testing")]
    pub fn open_driven(
        config: StorageConfig,
        disk: Arc<dyn Disk>,
    ) -> Result<(Storage, StorageDriver), StorageOpenError> {
        let (inner, writer, flusher) = StorageInner::open(config, disk, true)?;
        let storage = Storage {
            inner: Arc::new(inner),
        };
        Ok((storage, StorageDriver::new(writer, flusher)))
    }

    fn core(&self) -> &StorageCore {
        &self.inner.core
    }

    /// Random id, created with the storage and kept for its whole life.
    pub fn storage_id(&self) -> Uuid {
        self.inner.core.storage_id
    }

    pub fn cluster_level(&self) -> &RecordedLevel {
        &self.inner.core.level
    }

    /// The Raft groups that have a log.
    pub fn group_ids(&self) -> Vec<RaftGroupId> {
        self.inner.logs.group_ids()
    }

    /// Returns the log of a Raft group, and creates it if needed. All callers share one log.
    pub fn open_log(&self, group: RaftGroupId) -> Result<PartitionLog, StorageError> {
        self.inner.core.poison.check()?;
        let log = self.inner.logs.get_or_create(group, &self.inner.core)?;
        if log.lock().is_deleted {
            return Err(StorageError::Deleted(group));
        }
        Ok(PartitionLog::new(log))
    }

    /// Deletes logs; they stay deleted after a restart. Blocks on the disk; the logs share their fsyncs.
    /// Opening the log of the same Raft group later creates a new one.
    pub fn delete_logs(&self, groups: &[RaftGroupId]) -> Result<(), StorageError> {
        let StorageInner { core, logs, .. } = &*self.inner;
        core.poison.check()?;
        // The directory stays locked while this thread removes files.
        let _guard = self.inner.lock.lock().clone();
        core.flusher_queue.delete_logs_and_wait(groups.to_vec())?;
        finish_deletions(core, logs)
    }

    /// Resolves after a failed write or fsync: the process must stop.
    pub fn wait_for_failure(&self) -> StorageFailureFuture {
        StorageFailureFuture {
            poison: self.inner.core.poison.clone(),
        }
    }

    /// Whether a disk is too full for new records. Clears by itself when there is room again.
    pub fn is_disk_full(&self) -> bool {
        self.folders().all().any(|folder| folder.space().is_full)
    }

    pub fn folders(&self) -> &StorageFolders {
        &self.inner.core.folders
    }

    pub fn budget_stats(&self) -> DiskBudgetStats {
        self.inner.budget.stats()
    }

    /// Progress of the WAL. Two readings show whether it has stalled in between.
    pub fn wal_progress(&self) -> DiskProgress {
        self.inner.core.wal.progress()
    }

    /// Rises with every group commit, and is durable. It is lower after a restart only if confirmed writes were lost,
    /// or the folder is an older copy.
    pub fn wal_position(&self) -> u64 {
        self.inner.wal_files.confirmed_frames_and_records().0
    }

    /// The logs that may have lost entries or votes; see [`PartitionLog::is_incomplete`].
    pub fn incomplete_logs(&self) -> Vec<RaftGroupId> {
        let mut groups = self.group_ids();
        groups.retain(|group| self.inner.core.incomplete.contains(*group));
        groups
    }

    /// Marks all logs as incomplete, as recovery does if the end of the WAL is lost. A log may be lost as a whole, so
    /// new ones are marked too, until `stop_marking_logs_incomplete`. Durable when this returns. Blocks on the disk.
    pub fn mark_all_incomplete(&self) -> Result<(), StorageError> {
        let core = &self.inner.core;
        core.wal.check_open()?;
        core.incomplete.mark_all_incomplete();
        core.store_incomplete_marks()
    }

    /// Call this when all logs that the broker should have are open: later ones cannot have lost anything. Cheap.
    pub fn stop_marking_logs_incomplete(&self) {
        let core = &self.inner.core;
        if core.incomplete.limit_marks_to_logs(|| self.group_ids()) {
            core.flusher_queue.request_store_incomplete_marks();
        }
    }

    /// Like [`PartitionLog::name`], also for a Raft group without a log.
    pub fn log_name(&self, group: RaftGroupId) -> Arc<str> {
        let log = self.inner.logs.get(group);
        log.map_or_else(
            || group.to_string().into(),
            |log| log.lock().name_or_group_id(group),
        )
    }

    /// The first damage that was found in each damaged log. Such a log must be repaired from another replica.
    pub fn damaged_logs(&self) -> Vec<LogDamage> {
        let logs = self.inner.logs.all().into_iter();
        logs.filter_map(|log| log.lock().damage().cloned())
            .collect()
    }

    /// The folder in which recovery keeps what no log accounts for.
    pub fn set_aside_folder(&self) -> SetAsideFolder<'_> {
        SetAsideFolder::new(&**self.inner.core.files.disk(), &self.inner.dir)
    }

    /// Notifies when damage is found or removed.
    pub fn damage_changes(&self) -> DamageChanges {
        DamageChanges::new(self.inner.core.damage_signal.clone())
    }

    /// For metrics.
    pub fn stats(&self) -> StorageStats {
        let core = &self.inner.core;
        let space = core.folders.data.space();
        StorageStats {
            available_bytes: space.available_bytes,
            total_bytes: space.total_bytes,
            reserve_bytes: space.reserve_bytes,
            is_full: space.is_full,
            wal_files: self.inner.wal_files.live_count() as u64,
            prewritten_bytes: core.prewriter.written_bytes(),
            prewrite_syncs: core.prewriter.sync_count(),
            prewrite_threshold_bytes: core.prewrite_threshold_bytes() as u64,
            ..StorageStats::from_counters(&core.counters)
        }
    }

    /// Reports the size of each frame of the WAL from now on, and the time that its write and fsync took.
    pub fn set_wal_observer(&self, observer: WalObserver) {
        let is_first = self.inner.core.counters.wal_observer.set(observer).is_ok();
        assert!(is_first, "the WAL has one observer");
    }

    /// Bytes of all entries in memory, including copies of entries that are already in segments.
    pub fn memory_bytes(&self) -> usize {
        self.inner.core.memory.total_bytes()
    }

    /// Flushes everything and ends the threads, so that the next start has almost nothing to
    /// replay. Blocks on the disk. Later calls fail with `Closed`.
    pub fn close(&self) -> Result<(), StorageError> {
        self.inner.core.wal.close();
        let result = self.inner.core.flusher_queue.close();
        self.inner.stop();
        result
    }

    /// Like `PartitionLog::begin_install`, but it creates the log if there is none.
    pub fn begin_install(
        &self,
        group: RaftGroupId,
        manifest: LogManifest,
    ) -> Result<LogCopyInstaller, StorageError> {
        manifest.check()?;
        self.open_log(group)?.begin_install(manifest)
    }

    /// Waits until the files are gone that have left their logs so far, or that a dropped installer has received.
    #[cfg(feature = "testing")]
    pub fn wait_for_removals(&self) {
        let limit = std::time::Duration::from_secs(600);
        self.core().removals.wait_until_idle(limit);
    }

    /// Raft groups with a copy that was suspended, or that an earlier process left: `begin_install` continues it,
    /// `remove_unfinished_copy` removes it.
    pub fn unfinished_copies(&self) -> Vec<RaftGroupId> {
        self.core().unfinished.groups_with_leftover_copies()
    }

    /// Removes such a copy, unless an installer has continued it. Waits for the disk.
    pub fn remove_unfinished_copy(&self, group: RaftGroupId) {
        remove_leftover_copy(self.core(), group);
    }

    /// Call this before the process ends: from now on, an installer that is dropped leaves what it
    /// has received for the next start.
    pub fn keep_unfinished_copies_on_drop(&self) {
        self.core().unfinished.set_shutting_down();
    }
}

impl StorageInner {
    fn spawn_thread(
        &self,
        name: &'static str,
        run: impl FnOnce() + Send + 'static,
    ) -> Result<(), StorageOpenError> {
        // The directory stays locked while a thread may write to it.
        let guard = self.lock.lock().clone();
        let run = move || {
            run();
            drop(guard);
        };
        let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
        // `stop` expects the flusher to be the last thread, and would otherwise wait for the WAL's threads forever.
        let thread = thread.inspect_err(|_| self.core.wal.finish());
        let thread = thread.map_err(|e| thread_start_error(name, e))?;
        self.threads.lock().push(thread);
        Ok(())
    }

    fn stop(&self) {
        self.stop_scrub.set();
        self.core.wal.close();
        self.core.flusher_queue.stop();
        self.core.removals.stop();
        let threads = std::mem::take(&mut *self.threads.lock());
        // A callback may drop the last handle on the WAL thread itself. That thread cannot join
        // itself, and the flusher may be waiting for it.
        let is_own = threads
            .iter()
            .any(|thread| thread.thread().id() == thread::current().id());
        if is_own {
            self.core.wal.finish();
            return;
        }
        // Join the flusher first: its current work may need the WAL.
        for thread in threads.into_iter().rev() {
            if thread.join().is_err() {
                tracing::error!("a storage thread panicked");
            }
            self.core.wal.finish();
        }
        self.lock.lock().take();
    }
}

impl Drop for StorageInner {
    fn drop(&mut self) {
        self.stop();
    }
}

fn thread_start_error(thread: &str, source: std::io::Error) -> StorageOpenError {
    StorageOpenError::Io {
        operation: "cannot start the thread",
        file: thread.into(),
        source,
    }
}
