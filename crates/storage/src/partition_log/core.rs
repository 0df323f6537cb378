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
use super::signals::Signals;
use super::{Log, MissedPrewrites};
use crate::counters::Counters;
use crate::disk::write_back_filled;
use crate::error::{CANNOT_SYNC, StorageError};
use crate::folders::Folders;
use crate::incomplete::Incomplete;
use crate::memory::Memory;
use crate::partition_log::remover::RemovalQueue;
use crate::poison::Poison;
use crate::segment::open_files::OpenFiles;
use crate::segment::{FileKind, SegmentId};
use crate::unfinished::Unfinished;
use crate::wal::{Done, Prewriter, Record, WalEnd, WalQueue};

pub struct Core {
    pub storage_id: Uuid,
    pub level: RecordedLevel,
    /// The checkpoint file is at least of this level.
    pub checkpoint_level: RecordedLevel,
    /// An append has asked for a checkpoint at cluster level 3.
    pub has_asked_for_checkpoint: AtomicBool,
    /// A frame of the WAL has become durable since the start.
    pub has_written_wal: AtomicBool,
    pub files: OpenFiles,
    pub removals: RemovalQueue,
    pub wal: Arc<WalQueue>,
    pub wal_end: WalEnd,
    pub incomplete: Incomplete,
    pub prewriter: Arc<Prewriter>,
    pub prewrite_from_bytes: usize,
    pub missed: MissedPrewrites,
    pub memory: Memory,
    pub signals: Signals,
    pub poison: Arc<Poison>,
    pub evictable: Evictable,
    pub space: Folders,
    pub counters: Counters,
    pub damage: Arc<DamageSignal>,
    /// The WAL has a record that makes recovery look for files without a log; see `announce_files`.
    pub has_announced_files: AtomicBool,
    /// Generation of new logs, above that of every deleted log. A reader or an abandoned copy of a
    /// deleted log may still open, write and remove files under its names.
    pub first_generation: AtomicU32,
    pub unfinished: Unfinished,
    pub segment_bytes: u64,
    /// The storage has no threads; a `Driver` does their work.
    pub is_driven: bool,
}

impl Core {
    /// The size from which an append is prewritten on this disk.
    pub fn prewrite_threshold_bytes(&self) -> usize {
        self.prewriter.cost.scale(self.prewrite_from_bytes.max(1))
    }

    /// Writes a piece of a file that no log refers to yet.
    pub fn write_file(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        kind: FileKind,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let file = self.files.open(group, id, kind, true);
        let path = || self.files.path(group, id, kind);
        let file = file.map_err(|e| self.write_failed(&path(), e))?;
        let written = file.write_at(&[IoSlice::new(bytes)], position);
        written.map_err(|e| self.write_failed(&path(), e))?;
        write_back_filled(&*file, position..position + bytes.len() as u64);
        let kept = self.files.written(group, id, kind, file);
        kept.map_err(|e| self.sync_failed(&path(), e))
    }

    /// Makes the marks of incomplete logs durable. After a failure, the flusher tries again.
    pub fn store_marks(&self) -> Result<(), StorageError> {
        self.incomplete
            .store()
            .inspect_err(|_| self.signals.store_marks())
    }

    /// Returns the error of a failed write that can be repeated. Marks the disk as full if that is the cause.
    pub fn write_failed(&self, file: &Path, error: io::Error) -> StorageError {
        let error = StorageError::io("cannot write", file, error);
        if error.is_out_of_room() {
            self.space.found_no_room();
            return self.space.check(0).err().unwrap_or(error);
        }
        error
    }

    /// Fsyncs a file of a segment; a failed fsync poisons the storage. A file that cannot be opened
    /// does not, because its log may have been deleted.
    pub fn sync_file(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        kind: FileKind,
    ) -> Result<(), StorageError> {
        let path = self.files.path(group, id, kind);
        let file = self.files.open(group, id, kind, false);
        let file = file.map_err(|e| StorageError::io("cannot open", &path, e))?;
        file.sync_data().map_err(|e| self.sync_failed(&path, e))?;
        self.files.synced(group, id, kind);
        Ok(())
    }

    /// Poisons the storage after a failed fsync: what is on disk is unknown, and the next fsync would not
    /// report it. A file or directory that is missing is not such a failure: it was deleted with its log.
    pub fn sync_failed(&self, file: &Path, error: io::Error) -> StorageError {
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
    pub fn announce_files(&self) -> Result<(), StorageError> {
        if self.has_announced_files.load(Ordering::Acquire) {
            return Ok(());
        }
        #[cfg(feature = "testing")]
        if let Some(flusher) = self.signals.driven() {
            return flusher.lock().announce_files();
        }
        let (answer, receiver) = sync_channel(1);
        let done: Done = Box::new(move |written| {
            let _ = answer.send(written);
        });
        self.wal.reserve_small(0)?.push(Record::mark(), done);
        receiver.recv().unwrap_or(Err(StorageError::Closed))?;
        self.has_announced_files.store(true, Ordering::Release);
        Ok(())
    }

    /// Evicts copies of flushed entries until memory is within its bound, starting with the log
    /// that was flushed longest ago. Appends call it too, so that memory cannot outgrow its budget
    /// while the flusher is busy.
    pub fn evict(&self) {
        loop {
            let wanted = self.memory.to_evict();
            if wanted == 0 {
                return;
            }
            let Some(log) = self.evictable.pop() else {
                return;
            };
            let mut state = log.lock();
            self.memory.evicted(state.evict(wanted));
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
pub struct Evictable {
    logs: Mutex<VecDeque<Arc<Log>>>,
}

impl Evictable {
    pub fn push(&self, log: Arc<Log>) {
        self.logs.lock().push_back(log);
    }

    /// Breaks a reference cycle: the queued logs hold `Core`, which holds this queue.
    pub fn clear(&self) {
        let logs = std::mem::take(&mut *self.logs.lock());
        drop(logs);
    }

    fn pop(&self) -> Option<Arc<Log>> {
        self.logs.lock().pop_front()
    }

    fn push_front(&self, log: Arc<Log>) {
        self.logs.lock().push_front(log);
    }
}

/// All logs by Raft group.
#[derive(Default)]
pub struct Logs {
    inner: Mutex<Inner>,
    removal: Mutex<()>,
    /// Held while the WAL gets a deletion again, so that its group gets no new log before that record.
    renewal: Mutex<()>,
}

#[derive(Default)]
struct Inner {
    by_group: HashMap<RaftGroupId, Arc<Log>>,
    /// Deleted Raft groups. A new log of the same group begins after this WAL record.
    deleted_at: HashMap<RaftGroupId, u64>,
    /// Deleted logs whose files are not removed yet, with the same record.
    leftovers: BTreeMap<RaftGroupId, u64>,
}

impl Logs {
    pub fn new(
        logs: HashMap<RaftGroupId, Arc<Log>>,
        deleted_at: HashMap<RaftGroupId, u64>,
    ) -> Self {
        Logs {
            inner: Mutex::new(Inner {
                by_group: logs,
                deleted_at,
                leftovers: BTreeMap::new(),
            }),
            removal: Mutex::default(),
            renewal: Mutex::default(),
        }
    }

    pub fn group_ids(&self) -> Vec<RaftGroupId> {
        let mut ids: Vec<_> = self.inner.lock().by_group.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    pub fn all(&self) -> Vec<Arc<Log>> {
        self.inner.lock().by_group.values().cloned().collect()
    }

    pub fn get(&self, group: RaftGroupId) -> Option<Arc<Log>> {
        self.inner.lock().by_group.get(&group).cloned()
    }

    /// Fails while the directory of the group still belongs to a deleted log.
    pub fn get_or_make(
        &self,
        group: RaftGroupId,
        core: &Arc<Core>,
    ) -> Result<Arc<Log>, StorageError> {
        let mut inner = self.inner.lock();
        if inner.leftovers.contains_key(&group) {
            return Err(StorageError::Deleted(group));
        }
        let replay_from_record = inner.deleted_at.get(&group).map_or(0, |record| record + 1);
        let new = || Arc::new(Log::new(core.clone(), group, replay_from_record));
        Ok(inner.by_group.entry(group).or_insert_with(new).clone())
    }

    pub fn remove(&self, group: RaftGroupId, record_number: u64) {
        let mut inner = self.inner.lock();
        inner.by_group.remove(&group);
        inner.deleted_at.insert(group, record_number);
        inner.leftovers.insert(group, record_number);
    }

    /// Whether a deleted log still has files.
    pub fn has_leftovers(&self) -> bool {
        !self.inner.lock().leftovers.is_empty()
    }

    /// The logs that were deleted before this WAL record and still have files. They stay deleted while the guard lives.
    pub fn hold_leftovers_before(
        &self,
        record_number: u64,
    ) -> (MutexGuard<'_, ()>, Vec<RaftGroupId>) {
        let guard = self.renewal.lock();
        let leftovers = &self.inner.lock().leftovers;
        let old = leftovers.iter().filter(|(_, at)| **at < record_number);
        (guard, old.map(|(group, _)| *group).collect())
    }

    /// The deleted logs that still have files. Only the holder of the guard may remove those.
    pub fn lock_leftovers(&self) -> (MutexGuard<'_, ()>, Vec<RaftGroupId>) {
        let guard = self.removal.lock();
        (guard, self.inner.lock().leftovers.keys().copied().collect())
    }

    pub fn forget_leftovers(&self, group: RaftGroupId) {
        let _guard = self.renewal.lock();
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
