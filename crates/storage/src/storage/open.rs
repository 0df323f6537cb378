//! Locks a broker's data folder, recovers its logs, and connects the WAL, the logs and the flusher to each other.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::Instant;

use parking_lot::Mutex;

use super::{StorageInner, thread_start_error};
use crate::budget::{BudgetedDisk, DiskBudget, WalCommitSample};
use crate::config::StorageConfig;
use crate::counters::{StorageCounters, WalObserver};
use crate::disk::{DirectBuffers, Disk, LockGuard};
use crate::error::StorageOpenError;
use crate::flusher::{
    CheckpointSchedule, LogFlusher, LogWriter, PrewriteIdleTracker, new_missed_prewrites,
};
use crate::folders::StorageFolders;
use crate::memory::{LogMemory, entry_memory_bytes};
use crate::partition_log::core::{EvictionQueue, LogRegistry, StorageCore};
use crate::partition_log::flusher_queue::FlusherQueue;
use crate::partition_log::remover::RemovalQueue;
use crate::partition_log::{FLUSH_FROM_BYTES, SharedLog};
use crate::poison::PoisonFlag;
use crate::recovery;
use crate::segment::open_files::SegmentFileCache;
use crate::thread_pool::ThreadPool;
use crate::unfinished::UnfinishedFilesRegistry;
use crate::wal::folder::WalFolder;
use crate::wal::writer::{WalHooks, WalWriter};
use crate::wal::{SegmentPrewriter, WalFiles, WalQueue, WalRecord};

/// How many logs are flushed at once. A flush mostly copies, so each also needs a core.
const FLUSH_THREADS_MAX: usize = 4;
/// A checkpoint's fsyncs wait for the disk, and this many at once take little longer than one.
const SYNC_THREADS_MAX: usize = 8;

impl StorageInner {
    /// Opens the storage without starting its threads.
    pub(super) fn open(
        config: StorageConfig,
        disk: Arc<dyn Disk>,
        is_driven: bool,
    ) -> Result<(StorageInner, WalWriter, LogFlusher), StorageOpenError> {
        config.validate()?;
        let dir = config.dir.clone();
        let (wal_dir, partitions) = (dir.join("wal"), dir.join("partitions"));
        let guard = create_and_lock_folder(&*disk, &dir, &[&wal_dir, &partitions])?;
        let checkpoint =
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

/// Reports a recovered log's damage, accounts for its memory, and queues a flush if enough of it is ready.
fn register_recovered_log(core: &Arc<StorageCore>, log: &Arc<SharedLog>) {
    if log.lock().damage().is_some() {
        log.store_damage_marks();
        core.damage_signal.notify();
    }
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
