//! The prewrite threads: each writes a log's large appends straight to their place in the active segment, so that the
//! WAL only has to refer to them. `partition_log::prewrite` decides which appends these are.
//!
//! Invariant: the batches and the name of their file are fsynced before the frame that refers to them is written. So a
//! valid frame never refers to bytes that did not reach the disk.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, Scope};
use std::time::Instant;

use chronik_types::id::RaftGroupId;
use parking_lot::{Mutex, RwLock};

use super::pipeline::WalStage;
use super::queue::{AbandonQueueOnDrop, QueuedWalRecord, WalQueue};
use super::record::WalRecord;
use super::sync_cost::FsyncLatencyEstimator;
use super::sync_gate::SyncGate;
use crate::disk::{DirectBuffers, Disk, DiskFile};
use crate::entry::LogEntry;
use crate::error::{CANNOT_SYNC, StorageError};
use crate::poison::PoisonFlag;
use crate::segment::{SegmentFileKind, SegmentId, file_name, log_dir};
use crate::throttle::{ThreadPriority, set_thread_priority};

/// How many logs are written and synced at once.
const THREADS_MAX: usize = 16;

type NamedFile = (PathBuf, Arc<dyn DiskFile>);

/// An append whose batches go to `segment`, from `position` on.
pub struct PrewriteRequest {
    pub group: RaftGroupId,
    pub segment: SegmentId,
    pub position: u64,
    /// The entries come from the leader, which also serves most of their readers.
    pub is_replicated: bool,
    /// Otherwise the directories above the file are synced, too.
    pub is_name_durable: bool,
    /// The segment has no batches yet, so a missing file is no damage.
    pub creates_file: bool,
    /// The log was read from its files while this segment was being filled, so the batches stay in the page cache.
    pub has_readers: bool,
    pub committed_next: u64,
    pub entries: Vec<LogEntry>,
}

impl PrewriteRequest {
    pub fn size_bytes(&self) -> u64 {
        let batches = self.entries.iter().filter_map(LogEntry::batches);
        batches.map(|bytes| bytes.len() as u64).sum()
    }

    /// Batches that stay cached without readers would only evict the pages of records that are read.
    fn stays_cached(&self) -> bool {
        !self.is_replicated || self.has_readers
    }

    /// A direct write waits for the disk, so a follower's pipelined appends share one.
    fn shares_write_with(&self, next: &PrewriteRequest) -> bool {
        let end = self.position + self.size_bytes();
        (self.group, self.segment, end) == (next.group, next.segment, next.position)
            && !(self.stays_cached() || next.stays_cached())
    }
}

pub struct SegmentPrewriter {
    disk: Arc<dyn Disk>,
    partitions: PathBuf,
    poison: Arc<PoisonFlag>,
    /// Held from an fsync until its failure has poisoned the storage.
    syncing: RwLock<()>,
    threads: Mutex<ThreadCounts>,
    gate: SyncGate,
    /// Flushes use them too.
    pub buffers: DirectBuffers,
    /// A driven storage never probes it, so the threshold stays the same there.
    pub sync_cost: FsyncLatencyEstimator,
    syncs: AtomicU64,
    written_bytes: AtomicU64,
}

#[derive(Default)]
struct ThreadCounts {
    /// The threads that were started besides the first.
    added: usize,
    busy: usize,
}

impl SegmentPrewriter {
    pub fn new(
        disk: Arc<dyn Disk>,
        partitions: PathBuf,
        poison: Arc<PoisonFlag>,
        buffers: DirectBuffers,
    ) -> Self {
        SegmentPrewriter {
            disk,
            partitions,
            poison,
            syncing: RwLock::default(),
            threads: Mutex::default(),
            gate: SyncGate::default(),
            buffers,
            sync_cost: FsyncLatencyEstimator::default(),
            syncs: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
        }
    }

    /// Bytes prewritten since the storage was opened.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    pub fn sync_count(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Runs until the queue is finished. Further threads start when all are busy, and end with this one.
    pub fn run(&self, queue: &Arc<WalQueue>) {
        thread::scope(|scope| self.run_worker(queue, scope));
    }

    fn run_worker<'scope>(
        &'scope self,
        queue: &'scope Arc<WalQueue>,
        scope: &'scope Scope<'scope, '_>,
    ) {
        let _abandon = AbandonQueueOnDrop(queue.clone());
        // Like the WAL thread, it mostly waits for the disk, and appends wait for it.
        set_thread_priority(ThreadPriority::High);
        loop {
            let items = queue.take_records(WalStage::Prewrite);
            if items.is_empty() {
                return;
            }
            let mut threads = self.threads.lock();
            threads.busy += 1;
            if threads.busy > threads.added && threads.busy < THREADS_MAX {
                let builder = thread::Builder::new().name("prewrite".to_owned());
                // If the system refuses a thread, the others take its work.
                let spawned = builder.spawn_scoped(scope, || self.run_worker(queue, scope));
                threads.added += usize::from(spawned.is_ok());
            }
            drop(threads);
            self.write_and_forward(items, queue);
            self.threads.lock().busy -= 1;
        }
    }

    /// One round of `run` for each log that waits, without threads.
    #[cfg(feature = "testing")]
    pub fn step(&self, queue: &WalQueue) {
        let take = || Some(queue.try_take_records(WalStage::Prewrite)).filter(|it| !it.is_empty());
        for items in Vec::from_iter(std::iter::from_fn(take)) {
            self.write_and_forward(items, queue);
        }
    }

    /// After a failure, the storage is poisoned: the WAL thread then writes no reference, and reports the error.
    fn write_and_forward(&self, mut items: Vec<QueuedWalRecord>, queue: &WalQueue) {
        let syncing = self.syncing.read();
        if self.poison.check().is_ok()
            && let Err(error) = self.write(&mut items)
        {
            self.poison.set(&error.to_string());
        }
        drop(syncing);
        queue.complete_prewrite(items);
    }

    /// Makes prewrites durable, and replaces their records by references. An item that cannot be prewritten keeps its
    /// whole record, and loses its `prewrite`.
    fn write(&self, all: &mut [QueuedWalRecord]) -> Result<(), StorageError> {
        let (mut files, mut dirs) = (Vec::new(), BTreeSet::<PathBuf>::new());
        let (mut bytes, began, pending) = (0, Instant::now(), self.gate.begin_write());
        let mut items = Vec::from_iter(all.iter_mut().filter(|item| item.prewrite.is_some()));
        let shares_write = |one: &&mut QueuedWalRecord, next: &&mut QueuedWalRecord| {
            let both = one.prewrite.as_ref().zip(next.prewrite.as_ref());
            both.is_some_and(|(one, next)| one.shares_write_with(next))
        };
        for items in items.chunk_by_mut(shares_write) {
            let run = Vec::from_iter(items.iter().filter_map(|item| item.prewrite.as_ref()));
            let dir = log_dir(&self.partitions, run[0].group);
            // Computes the checksums, which also brings the batches into the processor's cache.
            let records =
                Vec::from_iter(run.iter().map(|prewrite| WalRecord::prewritten(prewrite)));
            let Some(size) = self.write_contiguous_prewrites(&run, &dir, &mut files)? else {
                items.iter_mut().for_each(|item| item.prewrite = None);
                continue;
            };
            if run.iter().any(|prewrite| !prewrite.is_name_durable) {
                dirs.extend([dir, self.partitions.clone()]);
            }
            bytes += size;
            for (item, record) in items.iter_mut().zip(records) {
                item.record = record;
            }
        }
        if !files.is_empty() {
            for (path, file) in &files {
                let waited = file.wait_for_write_back(0..file.size().unwrap_or(0));
                waited.map_err(|e| StorageError::io(CANNOT_SYNC, path, e))?;
            }
            pending.wait_to_sync(bytes);
            self.sync(&files)?;
            // The fsync alone may only have met the end of another one.
            self.sync_cost.record_sync(began.elapsed());
            self.drop_unneeded_cached_pages(all, &files);
        }
        for dir in dirs.iter().rev() {
            self.disk
                .sync_dir(dir)
                .map_err(|e| StorageError::io(CANNOT_SYNC, dir, e))?;
        }
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Drops the pages that could not be written directly. Call this after the fsync.
    fn drop_unneeded_cached_pages(&self, items: &[QueuedWalRecord], files: &[NamedFile]) {
        let prewrites = items.iter().filter_map(|item| item.prewrite.as_ref());
        for prewrite in prewrites.filter(|one| !one.stays_cached()) {
            let name = file_name(prewrite.segment, SegmentFileKind::Log);
            let path = log_dir(&self.partitions, prewrite.group).join(name);
            if let Some((_, file)) = files.iter().find(|(open, _)| *open == path) {
                // Linux keeps partial pages, except at the end of the file. The next write would have to read that one.
                let size = prewrite.size_bytes().saturating_sub(1);
                file.evict(prewrite.position..prewrite.position + size);
            }
        }
    }

    fn sync(&self, files: &[NamedFile]) -> Result<(), StorageError> {
        for (path, file) in files {
            file.sync_data()
                .map_err(|e| StorageError::io(CANNOT_SYNC, path, e))?;
        }
        self.syncs.fetch_add(files.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Writes prewrites that follow each other in one file. Returns `None` if that cannot be opened, or has no room to
    /// grow.
    fn write_contiguous_prewrites(
        &self,
        run: &[&PrewriteRequest],
        dir: &Path,
        files: &mut Vec<NamedFile>,
    ) -> Result<Option<u64>, StorageError> {
        let first = run[0];
        let path = dir.join(file_name(first.segment, SegmentFileKind::Log));
        if first.creates_file && self.disk.create_dir_all(dir).is_err() {
            return Ok(None);
        }
        let open = files.iter().position(|(open, _)| *open == path);
        let file = match open {
            Some(at) => files[at].1.clone(),
            // Not the flusher's handle: a handle reports a failed write-back only once, and both have to see it.
            None => match self.disk.open(&path, first.creates_file) {
                Ok(file) => file,
                Err(_) => return Ok(None),
            },
        };
        let batches = run
            .iter()
            .flat_map(|one| &one.entries)
            .filter_map(LogEntry::batches);
        let parts: Vec<IoSlice<'_>> = batches.map(|bytes| IoSlice::new(bytes)).collect();
        let size: u64 = run.iter().map(|one| one.size_bytes()).sum();
        let direct = (!first.stays_cached()).then(|| self.disk.open_direct(&path, size));
        let written = match direct.flatten() {
            Some(direct) => (self.buffers).write_at(&*file, &*direct, &parts, first.position),
            None => file.write_at(&parts, first.position),
        };
        if let Err(error) = written {
            let error = StorageError::io("cannot write", &path, error);
            return match error.is_out_of_space() {
                true => Ok(None),
                false => Err(error),
            };
        }
        // The disk works on the cached bytes while the next ones are written.
        file.start_write_back(first.position..first.position + size);
        if open.is_none() {
            files.push((path, file));
        }
        Ok(Some(size))
    }

    /// Call this after an fsync of segments. A failed write-back that a prewrite has seen is not reported to a handle
    /// that was opened later.
    pub fn check_no_failure(&self) -> Result<(), StorageError> {
        let _syncing = self.syncing.write();
        self.poison.check()
    }
}
