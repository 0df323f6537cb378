//! Opens segment files on demand, and keeps a bounded number of them open.
//!
//! Invariant: a file that a caller holds stays open when the cache drops it. A file that was written stays open until
//! its fsync: Linux may forget a failed write-back of a file that is closed.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;
use parking_lot::Mutex;

use super::{SegmentFileKind, SegmentId, damage_mark_name, file_name, log_dir};
use crate::disk::{Disk, DiskFile};

type FileKey = (RaftGroupId, SegmentId, SegmentFileKind);

/// All open segment files of the storage.
pub struct SegmentFileCache {
    disk: Arc<dyn Disk>,
    partitions_dir: PathBuf,
    files_max: usize,
    unsynced_max: usize,
    inner: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    files: IdMap<FileKey, CachedFile>,
    /// Every key of `files` once, oldest first.
    order: VecDeque<FileKey>,
    /// Files that were written since their last fsync. While one handle is open, an fsync through any handle reports
    /// a failed write-back that none has reported yet.
    unsynced: IdMap<FileKey, Arc<dyn DiskFile>>,
}

struct CachedFile {
    file: Arc<dyn DiskFile>,
    was_used: bool,
}

impl SegmentFileCache {
    pub fn new(
        disk: Arc<dyn Disk>,
        partitions: PathBuf,
        files_max: usize,
        unsynced_max: usize,
    ) -> Self {
        SegmentFileCache {
            disk,
            partitions_dir: partitions,
            files_max: files_max.max(4),
            unsynced_max,
            inner: Mutex::default(),
        }
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub fn partitions_dir(&self) -> &PathBuf {
        &self.partitions_dir
    }

    pub fn path(&self, group: RaftGroupId, id: SegmentId, kind: SegmentFileKind) -> PathBuf {
        log_dir(&self.partitions_dir, group).join(file_name(id, kind))
    }

    pub fn damage_mark_path(&self, group: RaftGroupId, id: SegmentId) -> PathBuf {
        log_dir(&self.partitions_dir, group).join(damage_mark_name(id))
    }

    pub fn open(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        kind: SegmentFileKind,
        create: bool,
    ) -> io::Result<Arc<dyn DiskFile>> {
        let key = (group, id, kind);
        if let Some(cached) = self.inner.lock().files.get_mut(&key) {
            cached.was_used = true;
            return Ok(cached.file.clone());
        }
        let file = self.disk.open(&self.path(group, id, kind), create)?;
        let mut inner = self.inner.lock();
        inner.evict_until_below(self.files_max);
        let cached = CachedFile {
            file: file.clone(),
            was_used: false,
        };
        if inner.files.insert(key, cached).is_none() {
            inner.order.push_back(key);
        }
        Ok(file)
    }

    /// Call this after a write. It keeps the file open until `record_synced`, or fsyncs it now if too many are kept.
    pub fn record_written(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        kind: SegmentFileKind,
        file: Arc<dyn DiskFile>,
    ) -> io::Result<()> {
        // Lookups notice a damaged index, and work without it.
        if kind.is_index() {
            return Ok(());
        }
        let key = (group, id, kind);
        let mut inner = self.inner.lock();
        if inner.unsynced.len() < self.unsynced_max || inner.unsynced.contains_key(&key) {
            inner.unsynced.insert(key, file);
            return Ok(());
        }
        drop(inner);
        file.sync_data()
    }

    /// Call this after an fsync, before the file is written again. Or before the fsync, while holding the file.
    pub fn record_synced(&self, group: RaftGroupId, id: SegmentId, kind: SegmentFileKind) {
        self.inner.lock().unsynced.remove(&(group, id, kind));
    }

    /// Cuts the log file at the segment's end. Behind it are prewritten entries that went elsewhere or were truncated.
    /// A segment without batches has no such file.
    pub fn truncate_log_file(
        &self,
        group: RaftGroupId,
        id: SegmentId,
        log_bytes: u64,
    ) -> io::Result<()> {
        if log_bytes == 0 {
            self.close_matching(|key| *key == (group, id, SegmentFileKind::Log));
            return self
                .disk
                .remove_file(&self.path(group, id, SegmentFileKind::Log));
        }
        let file = self.open(group, id, SegmentFileKind::Log, false)?;
        match file.size()? > log_bytes {
            true => file.set_size(log_bytes).and_then(|()| file.sync_data()),
            false => Ok(()),
        }
    }

    /// Drops the files of a deleted log from the cache.
    pub fn close_log_files(&self, group: RaftGroupId) {
        self.close_matching(|key| key.0 == group);
    }

    /// Removes the files of a segment that has left its log, and returns whether there were any. If a file cannot be
    /// removed, the next start after a crash does it, since no log refers to it.
    pub fn delete_segment_files(&self, group: RaftGroupId, id: SegmentId) -> bool {
        let remove = |kind| remove_file(&*self.disk, &self.path(group, id, kind));
        let removed = SegmentFileKind::ALL.map(remove);
        remove_file(&*self.disk, &self.damage_mark_path(group, id));
        // Only now, because a reader could open a file again until it is removed.
        self.close_matching(|key| (key.0, key.1) == (group, id));
        removed.contains(&true)
    }

    fn close_matching(&self, is_closed: impl Fn(&FileKey) -> bool) {
        let mut inner = self.inner.lock();
        inner.order.retain(|key| !is_closed(key));
        let cached: Vec<_> = inner.files.extract_if(|key, _| is_closed(key)).collect();
        let unsynced: Vec<_> = inner.unsynced.extract_if(|key, _| is_closed(key)).collect();
        drop(inner);
        // Not under the lock: closing a removed file frees its blocks, which takes long.
        drop((cached, unsynced));
    }
}

/// Returns whether the file was there and is removed now. A failure is only logged.
pub fn remove_file(disk: &dyn Disk, path: &Path) -> bool {
    let removed = disk.remove_file(path);
    if let Err(error) = &removed
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(file = %path.display(), %error, "cannot delete a file that is no longer needed");
    }
    removed.is_ok()
}

impl CacheState {
    /// Drops the oldest file that was not used since the last time it was considered.
    fn evict_until_below(&mut self, files_max: usize) {
        while self.files.len() >= files_max {
            let Some(key) = self.order.pop_front() else {
                return;
            };
            match self.files.get_mut(&key) {
                Some(cached) if cached.was_used => {
                    cached.was_used = false;
                    self.order.push_back(key);
                }
                _ => {
                    self.files.remove(&key);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_faulty_disk::FaultyDisk;
    use chronik_types::offset::Offset;

    use super::*;

    #[test]
    fn a_written_file_is_not_closed_before_its_fsync() {
        let disk = FaultyDisk::new();
        let files = SegmentFileCache::new(Arc::new(disk.clone()), PathBuf::from("/data"), 4, 10);
        let id = SegmentId {
            base_offset: Offset(0),
            generation: 0,
        };
        let write = |group| {
            let file = files
                .open(RaftGroupId(group), id, SegmentFileKind::Log, true)
                .unwrap();
            files
                .record_written(RaftGroupId(group), id, SegmentFileKind::Log, file.clone())
                .unwrap();
            Arc::downgrade(&file)
        };
        let written: Vec<_> = (0..30).map(write).collect();
        assert!(written[..10].iter().all(|file| file.strong_count() == 1));
        write(9);
        assert_eq!(disk.syncs(), 20, "those beyond the bound");
        files.record_synced(RaftGroupId(0), id, SegmentFileKind::Log);
        files.delete_segment_files(RaftGroupId(1), id);
        files.close_log_files(RaftGroupId(2));
        assert!(written[..3].iter().all(|file| file.strong_count() == 0));
    }

    #[test]
    fn the_least_recently_used_files_close_above_the_limit() {
        const MAX: usize = 8;
        let disk = Arc::new(FaultyDisk::new());
        let files = SegmentFileCache::new(disk, PathBuf::from("/data"), MAX, 0);
        let id = SegmentId {
            base_offset: Offset(0),
            generation: 0,
        };
        let open = |group| {
            let file = files.open(RaftGroupId(group), id, SegmentFileKind::Log, true);
            Arc::downgrade(&file.unwrap())
        };
        let in_use = open(0);
        let opened: Vec<_> = (1..=100)
            .map(|group| {
                open(0);
                open(group)
            })
            .collect();
        let still_open = opened.iter().filter(|file| file.strong_count() > 0);
        assert_eq!(still_open.count(), MAX - 1, "and the one in use");
        assert_eq!(in_use.strong_count(), 1);
        // A file that was dropped is opened again; a file that is held stays open for its holder.
        let held = files
            .open(RaftGroupId(1), id, SegmentFileKind::Log, false)
            .unwrap();
        for group in 2..=100 {
            open(group);
        }
        assert_eq!(held.size().unwrap(), 0);
    }
}
