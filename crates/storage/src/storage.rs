//! Opens, recovers and closes the storage of one broker, and owns its threads.
//!
//! Invariant: `close` unlocks the directory only after all threads have ended their work.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use chronik_types::cluster_level::RecordedLevel;
use chronik_types::id::RaftGroupId;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::budget::{BudgetedDisk, DiskBudget, DiskBudgetStats, WalCommitSample};
use crate::config::StorageConfig;
use crate::counters::{StorageCounters, StorageStats, WalObserver};
use crate::disk::{DirectBuffers, Disk, LockGuard};
#[cfg(feature = "testing")]
use crate::driver::StorageDriver;
use crate::error::{LogDamage, StorageError, StorageOpenError};
use crate::flusher::{
    CheckpointSchedule, LogFlusher, LogWriter, PrewriteIdleTracker, finish_deletions,
    new_missed_prewrites,
};
use crate::folders::StorageFolders;
use crate::manifest::LogManifest;
use crate::memory::{LogMemory, entry_memory_bytes};
use crate::partition_log::core::{EvictionQueue, LogRegistry, StorageCore};
use crate::partition_log::flusher_queue::FlusherQueue;
use crate::partition_log::remover::RemovalQueue;
use crate::partition_log::{DamageChanges, FLUSH_FROM_BYTES, PartitionLog, SharedLog};
use crate::poison::{PoisonFlag, StorageFailureFuture};
use crate::recovery::{self, SetAsideFolder};
use crate::scrub::{ScrubPositionFile, ScrubStopSignal, SegmentScrubber};
use crate::segment::open_files::SegmentFileCache;
use crate::thread_pool::ThreadPool;
use crate::transfer::{LogCopyInstaller, remove_leftover_copy};
use crate::unfinished::UnfinishedFilesRegistry;
use crate::wal::folder::WalFolder;
use crate::wal::writer::{WalHooks, WalWriter};
use crate::wal::{DiskProgress, SegmentPrewriter, WalFiles, WalQueue, WalRecord};

/// How many logs are flushed at once. A flush only copies to the page cache, so each also needs a core.
const FLUSH_THREADS_MAX: usize = 4;
/// A checkpoint's fsyncs wait for the disk, and this many at once take little longer than one.
const SYNC_THREADS_MAX: usize = 8;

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

    /// The first damage that was found in each damaged log. Such a log must be rebuilt from another replica.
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

    /// Raft groups for which an earlier process left an unfinished copy: `begin_install` continues it,
    /// `remove_unfinished_copy` removes it.
    pub fn unfinished_copies(&self) -> Vec<RaftGroupId> {
        self.core().unfinished.groups_with_leftover_copies()
    }

    /// Removes the copy that an earlier process left, unless an installer has continued it.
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
    /// Opens the storage without starting its threads.
    fn open(
        config: StorageConfig,
        disk: Arc<dyn Disk>,
        is_driven: bool,
    ) -> Result<(StorageInner, WalWriter, LogFlusher), StorageOpenError> {
        config.validate()?;
        let dir = config.dir.clone();
        let (wal_dir, partitions) = (dir.join("wal"), dir.join("partitions"));
        let guard = create_and_lock_folder(&*disk, &dir, &[&wal_dir, &partitions])?;
        let (checkpoint, checkpoint_level) =
            recovery::open_checkpoint(&*disk, &dir, &wal_dir, &partitions, config.level.get())?;
        let storage_id = checkpoint.storage_id;
        let wal_folder = WalFolder::open(&disk, &config, storage_id, checkpoint.wal)?;
        let wal_files = Arc::new(WalFiles::new(
            disk.clone(),
            wal_folder.dir.clone(),
            config.wal_file_size_bytes,
        ));
        let guard: LockGuard = Box::new((wal_folder, guard));
        let budget = Arc::new(DiskBudget::new(disk.clone()));
        let files = SegmentFileCache::new(
            BudgetedDisk::background(budget.clone()),
            partitions.clone(),
            config.open_files_max,
            config.unsynced_files_max,
        );
        let recovered = recovery::recover(&config, &files, &wal_files, checkpoint)?;
        let prewrite_idle = PrewriteIdleTracker::new(
            recovered
                .logs
                .values()
                .any(|log| !log.prewritten.is_empty()),
        );

        let first_generation = recovered.first_generation();
        let poison = Arc::new(PoisonFlag::default());
        let pool = |name, threads_max| match is_driven {
            true => Ok(ThreadPool::without_threads()),
            false => {
                ThreadPool::new(name, threads_max, None).map_err(|e| thread_start_error(name, e))
            }
        };
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let flush_threads = pool("flush-worker", cores.min(FLUSH_THREADS_MAX))?;
        let sync_threads = pool("sync-worker", SYNC_THREADS_MAX)?;
        let (buffers, entries_max_bytes) =
            DirectBuffers::split_from_budget(config.memory_max_bytes);
        let urgent_disk = BudgetedDisk::urgent(budget.clone());
        let prewriter =
            SegmentPrewriter::new(urgent_disk.clone(), partitions, poison.clone(), buffers);
        let core = Arc::new(StorageCore {
            storage_id,
            removals: RemovalQueue::default(),
            level: config.level.clone(),
            checkpoint_level: RecordedLevel::new(checkpoint_level),
            has_requested_checkpoint: AtomicBool::new(false),
            has_written_wal: AtomicBool::new(false),
            prewriter: Arc::new(prewriter),
            prewrite_from_bytes: config.prewrite_from_bytes,
            missed_prewrites: new_missed_prewrites(&config),
            files,
            wal_end: recovered.wal_end,
            incomplete: recovered.incomplete,
            wal: Arc::new(WalQueue::new(poison.clone(), config.level.clone())),
            memory: LogMemory::new(entries_max_bytes),
            flusher_queue: FlusherQueue::default(),
            evictable: EvictionQueue::default(),
            poison: poison.clone(),
            folders: StorageFolders::new(&disk, &config),
            counters: StorageCounters::default(),
            damage_signal: Arc::default(),
            has_announced_files: AtomicBool::new(false),
            first_generation: AtomicU32::new(first_generation),
            unfinished: UnfinishedFilesRegistry::new(recovered.leftovers.unfinished),
            segment_bytes: config.segment_bytes,
            is_driven,
        });
        for (group, next) in recovered.truncations {
            // Until this is durable, another start finds the same damage.
            core.wal
                .reserve_small(0)?
                .push(WalRecord::truncate(group, next), Box::new(drop));
        }
        let logs: HashMap<_, _> = recovered
            .logs
            .into_iter()
            .map(|(group, state)| {
                (
                    group,
                    Arc::new(SharedLog::from_recovered_state(core.clone(), group, state)),
                )
            })
            .collect();
        logs.values()
            .for_each(|log| register_recovered_log(&core, log));
        if logs.values().any(|log| log.lock().damage().is_some()) {
            core.damage_signal.notify();
        }

        let first_frame = recovered.position.next_frame;
        let mut writer = WalWriter::new(
            wal_files.clone(),
            core.wal.clone(),
            poison,
            storage_id,
            recovered.position,
            WalHooks {
                on_growth: wal_growth_hook(&core, &wal_files, config.wal_files_max),
                on_synced: wal_synced_hook(core.clone(), first_frame),
                on_written: wal_written_hook(
                    core.clone(),
                    wal_files.clone(),
                    budget.clone(),
                    config.wal_dir.is_some(),
                ),
            },
        );
        if !is_driven && !core.folders.wal_folder().space().is_full {
            wal_files.prepare_first_file();
        }
        writer.open_first_file()?;
        for (group, id) in recovered.leftovers.superseded {
            logs[&group].queue_segment_removal([id]);
        }
        let logs = Arc::new(LogRegistry::new(logs, recovered.deleted_at));
        let flusher = LogFlusher {
            writer: LogWriter {
                core: core.clone(),
                wal_files: wal_files.clone(),
                disk: disk.clone(),
                #[cfg(feature = "testing")]
                driven_wal: None,
            },
            core: core.clone(),
            logs: logs.clone(),
            wal_files,
            disk: urgent_disk,
            dir: config.dir.clone(),
            checkpoint_schedule: CheckpointSchedule::new(&config),
            flush_threads,
            sync_threads: Arc::new(sync_threads),
            checkpoint_in_progress: None,
            prewrite_idle,
        };
        let inner = StorageInner {
            dir: config.dir,
            core,
            logs,
            wal_files: flusher.wal_files.clone(),
            budget,
            stop_scrub: Arc::default(),
            threads: Mutex::default(),
            lock: Mutex::new(Some(Arc::new(guard))),
        };
        Ok((inner, writer, flusher))
    }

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

/// Creates the directory and its subdirectories, and locks it.
fn create_and_lock_folder(
    disk: &dyn Disk,
    dir: &Path,
    subs: &[&Path],
) -> Result<LockGuard, StorageOpenError> {
    let failed = |source| StorageOpenError::Io {
        operation: "cannot use",
        file: dir.to_owned(),
        source,
    };
    disk.create_dir_all(dir).map_err(failed)?;
    let guard = disk.lock(&dir.join("lock")).map_err(failed)?;
    let guard = guard.ok_or_else(|| StorageOpenError::Locked {
        dir: dir.to_owned(),
    })?;
    subs.iter()
        .try_for_each(|sub| disk.create_dir_all(sub))
        .map_err(failed)?;
    disk.sync_dir(dir).map_err(failed)?;
    Ok(guard)
}

/// Called by the WAL thread: requests recycling or a spare file.
fn wal_growth_hook(
    core: &Arc<StorageCore>,
    files: &Arc<WalFiles>,
    max: usize,
) -> Box<dyn Fn() + Send> {
    let (core, files) = (core.clone(), files.clone());
    Box::new(move || {
        if files.live_count() > max {
            core.flusher_queue.request_checkpoint_if_due();
        } else if files.needs_spare() {
            core.flusher_queue.request_spare_wal_file();
        }
    })
}

fn wal_synced_hook(core: Arc<StorageCore>, first_frame: u64) -> Box<dyn Fn(u64) + Send> {
    Box::new(move |next_frame| {
        // The start reports the frames that it has found, too.
        core.has_written_wal
            .store(next_frame > first_frame, Ordering::Release);
        if core.wal_end.advance(next_frame) {
            core.flusher_queue.schedule_tick();
        }
    })
}

fn wal_written_hook(
    core: Arc<StorageCore>,
    files: Arc<WalFiles>,
    budget: Arc<DiskBudget>,
    has_own_disk: bool,
) -> WalObserver {
    Box::new(move |size_bytes, took| {
        core.counters.record_wal_write(size_bytes, took);
        // A simulation has no real time, and must not sleep.
        if core.is_driven {
            return;
        }
        if !has_own_disk {
            core.prewriter.sync_cost.record_sync(took);
        }
        let commit = WalCommitSample {
            size_bytes,
            took,
            latency: core.prewriter.sync_cost.latency(),
            has_own_disk,
            prewritten_bytes: core.prewriter.written_bytes(),
            is_backed_up: core.memory.pinned_bytes() > core.memory.max_bytes / 8 * 7
                || files.is_backlogged(),
        };
        budget.record_commit(Instant::now(), commit);
        core.wal
            .set_write_window_bytes(budget.window_bytes() as usize);
    })
}

/// Accounts for a recovered log's memory, and queues a flush if enough of it is ready.
fn register_recovered_log(core: &Arc<StorageCore>, log: &Arc<SharedLog>) {
    let mut state = log.lock();
    core.memory.record_appended(
        state
            .tail
            .iter()
            .map(|entry| entry_memory_bytes(&entry.entry))
            .sum(),
    );
    core.memory.add_ready(state.ready_bytes);
    if state.ready_bytes >= FLUSH_FROM_BYTES {
        state.is_flush_queued = true;
        core.flusher_queue.request_flush(log.clone());
    }
    // Recovery keeps a segment with prewritten entries, even below the log start.
    log.trim_if_due(state);
}
