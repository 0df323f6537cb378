//! State that all logs of one storage share, and the map from Raft group to log.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::sync_channel;

use chronik_types::cluster_level::RecordedLevel;
use chronik_types::id::RaftGroupId;
use parking_lot::{Mutex, MutexGuard};
use uuid::Uuid;

use super::damage::DamageSignal;
use super::flusher_queue::FlusherQueue;
use super::{MissedPrewrites, SharedLog};
use crate::counters::StorageCounters;
use crate::disk::write_back_full_pieces;
use crate::error::{CANNOT_SYNC, StorageError};
use crate::folders::StorageFolders;
use crate::incomplete::IncompleteLogs;
use crate::memory::LogMemory;
use crate::partition_log::remover::RemovalQueue;
use crate::poison::PoisonFlag;
use crate::segment::open_files::SegmentFileCache;
use crate::segment::{SegmentFileKind, SegmentId};
use crate::unfinished::UnfinishedFilesRegistry;
use crate::wal::{SegmentPrewriter, WalEndFile, WalQueue, WalRecord, WalWriteCallback};

pub struct StorageCore {
    pub storage_id: Uuid,
    pub level: RecordedLevel,
    /// A frame of the WAL has become durable since the start.
    pub has_written_wal: AtomicBool,
    pub files: SegmentFileCache,
    pub removals: RemovalQueue,
    pub wal: Arc<WalQueue>,
    pub wal_end: WalEndFile,
    pub incomplete: IncompleteLogs,
    pub prewriter: Arc<SegmentPrewriter>,
    pub prewrite_from_bytes: usize,
    pub missed_prewrites: MissedPrewrites,
    pub memory: LogMemory,
    pub flusher_queue: FlusherQueue,
    pub poison: Arc<PoisonFlag>,
    pub evictable: EvictionQueue,
    pub folders: StorageFolders,
    pub counters: StorageCounters,
    pub damage_signal: Arc<DamageSignal>,
    /// The WAL has a record that makes recovery look for files without a log; see `record_file_creation_intent`.
    pub has_announced_files: AtomicBool,
    /// Generation of new logs, above that of every deleted log. A reader or an abandoned copy of a
    /// deleted log may still open, write and remove files under its names.
    pub first_generation: AtomicU32,
    pub unfinished: UnfinishedFilesRegistry,
    pub segment_bytes: u64,
    /// The storage has no threads; a `StorageDriver` does their work.
    pub is_driven: bool,
}

impl StorageCore {
    /// The size from which an append is prewritten on this disk.
    pub fn prewrite_threshold_bytes(&self) -> usize {
        self.prewriter
            .sync_cost
            .scale_threshold(self.prewrite_from_bytes.max(1))
    }

    /// Writes a piece of a file that no log refers to yet.
    pub fn write_file(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        kind: SegmentFileKind,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let file = self.files.open(group, id, kind, true);
        let path = || self.files.path(group, id, kind);
        let file = file.map_err(|e| self.handle_write_error(&path(), e))?;
        let written = file.write_at(&[IoSlice::new(bytes)], position);
        written.map_err(|e| self.handle_write_error(&path(), e))?;
        write_back_full_pieces(&*file, position..position + bytes.len() as u64);
        let kept = self.files.record_written(group, id, kind, file);
        kept.map_err(|e| self.handle_sync_error(&path(), e))
    }

    /// Makes the marks of incomplete logs durable. After a failure, the flusher tries again.
    pub fn store_incomplete_marks(&self) -> Result<(), StorageError> {
        self.incomplete
            .persist()
            .inspect_err(|_| self.flusher_queue.request_store_incomplete_marks())
    }

    /// Returns the error of a failed write that can be repeated. Marks the disk as full if that is the cause.
    pub fn handle_write_error(&self, file: &Path, error: io::Error) -> StorageError {
        let error = StorageError::io("cannot write", file, error);
        if error.is_out_of_space() {
            self.folders.record_out_of_space();
            return self.folders.check_space(0).err().unwrap_or(error);
        }
        error
    }

    /// Fsyncs a file of a segment; a failed fsync poisons the storage. A file that cannot be opened
    /// does not, because its log may have been deleted.
    pub fn sync_file(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        kind: SegmentFileKind,
    ) -> Result<(), StorageError> {
        let path = self.files.path(group, id, kind);
        let file = self.files.open(group, id, kind, false);
        let file = file.map_err(|e| StorageError::io("cannot open", &path, e))?;
        file.sync_data()
            .map_err(|e| self.handle_sync_error(&path, e))?;
        self.files.record_synced(group, id, kind);
        Ok(())
    }

    /// Poisons the storage after a failed fsync: what is on disk is unknown, and the next fsync would not
    /// report it. A file or directory that is missing is not such a failure: it was deleted with its log.
    pub fn handle_sync_error(&self, file: &Path, error: io::Error) -> StorageError {
        let is_gone = error.kind() == io::ErrorKind::NotFound;
        let error = StorageError::io(CANNOT_SYNC, file, error);
        match is_gone {
            true => error,
            false => self.poison.set(&error.to_string()),
        }
    }

    /// Call this before creating files that no log refers to yet. It writes a WAL record, so that
    /// recovery looks for such files after a crash. Recovery skips that search if the WAL has no
    /// record after a clean shutdown.
    pub fn record_file_creation_intent(&self) -> Result<(), StorageError> {
        if self.has_announced_files.load(Ordering::Acquire) {
            return Ok(());
        }
        #[cfg(feature = "testing")]
        if let Some(flusher) = self.flusher_queue.driven_flusher() {
            return flusher.lock().record_file_creation_intent();
        }
        let (sender, receiver) = sync_channel(1);
        let done: WalWriteCallback = Box::new(move |written| {
            let _ = sender.send(written);
        });
        self.wal.reserve_small(0)?.push(WalRecord::mark(), done);
        receiver.recv().unwrap_or(Err(StorageError::Closed))?;
        self.has_announced_files.store(true, Ordering::Release);
        Ok(())
    }

    /// Evicts copies of flushed entries until memory is within its bound, starting with the log
    /// that was flushed longest ago. Appends call it too, so that memory cannot outgrow its budget
    /// while the flusher is busy.
    pub fn evict_flushed_entries(&self) {
        loop {
            let bytes_to_evict = self.memory.bytes_to_evict();
            if bytes_to_evict == 0 {
                return;
            }
            let Some(log) = self.evictable.pop() else {
                return;
            };
            let mut state = log.lock();
            self.memory
                .record_evicted(state.evict_flushed_entries(bytes_to_evict));
            let has_more = state.tail_first < state.flushed_next && !state.is_deleted;
            state.is_evict_queued = has_more;
            drop(state);
            if has_more {
                self.evictable.push_front(log);
            }
        }
    }
}

/// Logs with copies of flushed entries in memory, oldest flush first.
#[derive(Default)]
pub struct EvictionQueue {
    logs: Mutex<VecDeque<Arc<SharedLog>>>,
}

impl EvictionQueue {
    pub fn push(&self, log: Arc<SharedLog>) {
        self.logs.lock().push_back(log);
    }

    /// Breaks a reference cycle: the queued logs hold `StorageCore`, which holds this queue.
    pub fn clear(&self) {
        let logs = std::mem::take(&mut *self.logs.lock());
        drop(logs);
    }

    fn pop(&self) -> Option<Arc<SharedLog>> {
        self.logs.lock().pop_front()
    }

    fn push_front(&self, log: Arc<SharedLog>) {
        self.logs.lock().push_front(log);
    }
}

/// All logs by Raft group.
#[derive(Default)]
pub struct LogRegistry {
    inner: Mutex<RegistryState>,
    removal: Mutex<()>,
    /// Held while the WAL gets a deletion again, so that its group gets no new log before that record.
    deletion_rewrite: Mutex<()>,
}

#[derive(Default)]
struct RegistryState {
    by_group: HashMap<RaftGroupId, Arc<SharedLog>>,
    /// Deleted Raft groups. A new log of the same group begins after this WAL record.
    deleted_at: HashMap<RaftGroupId, u64>,
    /// Deleted logs whose files are not removed yet, with the same record.
    leftovers: BTreeMap<RaftGroupId, u64>,
}

impl LogRegistry {
    pub fn new(
        logs: HashMap<RaftGroupId, Arc<SharedLog>>,
        deleted_at: HashMap<RaftGroupId, u64>,
    ) -> Self {
        LogRegistry {
            inner: Mutex::new(RegistryState {
                by_group: logs,
                deleted_at,
                leftovers: BTreeMap::new(),
            }),
            removal: Mutex::default(),
            deletion_rewrite: Mutex::default(),
        }
    }

    pub fn group_ids(&self) -> Vec<RaftGroupId> {
        let mut ids: Vec<_> = self.inner.lock().by_group.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    pub fn all(&self) -> Vec<Arc<SharedLog>> {
        self.inner.lock().by_group.values().cloned().collect()
    }

    pub fn get(&self, group: RaftGroupId) -> Option<Arc<SharedLog>> {
        self.inner.lock().by_group.get(&group).cloned()
    }

    /// Fails while the directory of the group still belongs to a deleted log.
    pub fn get_or_create(
        &self,
        group: RaftGroupId,
        core: &Arc<StorageCore>,
    ) -> Result<Arc<SharedLog>, StorageError> {
        let mut inner = self.inner.lock();
        if inner.leftovers.contains_key(&group) {
            return Err(StorageError::Deleted(group));
        }
        let replay_from_record = inner.deleted_at.get(&group).map_or(0, |record| record + 1);
        let new = || Arc::new(SharedLog::new(core.clone(), group, replay_from_record));
        Ok(inner.by_group.entry(group).or_insert_with(new).clone())
    }

    pub fn remove(&self, group: RaftGroupId, record_number: u64) {
        let mut inner = self.inner.lock();
        let removed = inner.by_group.remove(&group);
        inner.deleted_at.insert(group, record_number);
        inner.leftovers.insert(group, record_number);
        drop(inner);
        if let Some(log) = removed.filter(|log| log.lock().damage().is_some()) {
            log.core.damage_signal.notify();
        }
    }

    /// Whether a deleted log still has files.
    pub fn has_pending_file_deletions(&self) -> bool {
        !self.inner.lock().leftovers.is_empty()
    }

    /// The logs that were deleted before this WAL record and still have files. They stay deleted while the guard lives.
    pub fn lock_pending_deletions_before(
        &self,
        record_number: u64,
    ) -> (MutexGuard<'_, ()>, Vec<RaftGroupId>) {
        let guard = self.deletion_rewrite.lock();
        let leftovers = &self.inner.lock().leftovers;
        let old = leftovers.iter().filter(|(_, at)| **at < record_number);
        (guard, old.map(|(group, _)| *group).collect())
    }

    /// The deleted logs that still have files. Only the holder of the guard may remove those.
    pub fn lock_pending_deletions(&self) -> (MutexGuard<'_, ()>, Vec<RaftGroupId>) {
        let guard = self.removal.lock();
        (guard, self.inner.lock().leftovers.keys().copied().collect())
    }

    pub fn forget_pending_deletion(&self, group: RaftGroupId) {
        let _guard = self.deletion_rewrite.lock();
        self.inner.lock().leftovers.remove(&group);
    }

    /// Forgets deletions whose records are no longer in the WAL.
    pub fn forget_deleted_before(&self, record_number: u64) {
        self.inner
            .lock()
            .deleted_at
            .retain(|_, record| *record >= record_number);
    }
}
