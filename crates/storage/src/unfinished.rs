//! Counts, in memory, the copies and other files that no log refers to yet. `transfer` writes and finds those files.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_types::id::RaftGroupId;
use parking_lot::Mutex;

use crate::manifest::{LogManifest, ManifestSegment, SegmentFile};
use crate::segment::Segment;

/// Received bytes of a segment's files.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedBytes {
    log_bytes: u64,
    sidecar_bytes: u64,
}

impl ReceivedBytes {
    pub fn whole_segment(described: &ManifestSegment) -> Self {
        ReceivedBytes {
            log_bytes: described.log_bytes,
            sidecar_bytes: described.sidecar_bytes,
        }
    }

    pub fn total_bytes(&self) -> u64 {
        self.log_bytes.saturating_add(self.sidecar_bytes)
    }

    pub fn file_bytes(&self, file: SegmentFile) -> u64 {
        match file {
            SegmentFile::Log => self.log_bytes,
            SegmentFile::Sidecar => self.sidecar_bytes,
        }
    }

    pub fn file_bytes_mut(&mut self, file: SegmentFile) -> &mut u64 {
        match file {
            SegmentFile::Log => &mut self.log_bytes,
            SegmentFile::Sidecar => &mut self.sidecar_bytes,
        }
    }
}

/// One segment of a copy.
#[derive(Debug, Default, Clone, Copy)]
pub struct IncomingSegment {
    pub received: ReceivedBytes,
    /// Bytes written since the last fsync.
    pub unsynced_bytes: usize,
    /// Set when the whole segment was checked and fsynced. Its files do not change after that.
    pub checked: Option<Segment>,
    /// It has bytes from an earlier process that were not checked yet.
    pub is_inherited: bool,
}

/// A copy, and how much of it was received.
#[derive(Debug)]
pub struct PartialCopy {
    pub generation: u32,
    pub manifest: LogManifest,
    /// For each segment of the manifest.
    pub segments: Vec<IncomingSegment>,
    /// Whether a description of it that records checks may be on the disk.
    pub has_recorded_checks: bool,
}

impl PartialCopy {
    pub fn total_bytes(&self) -> u64 {
        let segments = self.segments.iter();
        segments.map(|it| it.received.total_bytes()).sum()
    }
}

/// All copies that a start would find, and other files that no log refers to yet.
pub struct UnfinishedFilesRegistry {
    /// Copies that were suspended or that an earlier process left, and that nothing has continued yet.
    leftover_copies: Mutex<HashMap<RaftGroupId, PartialCopy>>,
    /// Number of copies in `leftover_copies`, plus everything that is being written beside the logs.
    count: AtomicUsize,
    is_shutting_down: AtomicBool,
}

impl UnfinishedFilesRegistry {
    pub fn new(leftover_copies: HashMap<RaftGroupId, PartialCopy>) -> Self {
        UnfinishedFilesRegistry {
            count: AtomicUsize::new(leftover_copies.len()),
            leftover_copies: Mutex::new(leftover_copies),
            is_shutting_down: AtomicBool::new(false),
        }
    }

    /// Whether the next start has to look for files that no log refers to.
    pub fn has_any(&self) -> bool {
        self.count.load(Ordering::SeqCst) > 0
    }

    /// Whether an installer that is dropped leaves its files for the next start.
    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::SeqCst)
    }

    /// Keeps a copy that is counted already. Returns false if the Raft group has another one.
    pub fn put_leftover_copy(&self, group: RaftGroupId, copy: PartialCopy) -> bool {
        let mut copies = self.leftover_copies.lock();
        !copies.contains_key(&group) && copies.insert(group, copy).is_none()
    }

    pub fn read_leftover_copy<T>(
        &self,
        group: RaftGroupId,
        read: impl FnOnce(&PartialCopy) -> T,
    ) -> Option<T> {
        self.leftover_copies.lock().get(&group).map(read)
    }

    /// Takes a copy, to continue or remove it.
    pub fn take_leftover_copy(&self, group: RaftGroupId) -> Option<PartialCopy> {
        self.leftover_copies.lock().remove(&group)
    }

    /// Raft groups that have such a copy.
    pub fn groups_with_leftover_copies(&self) -> Vec<RaftGroupId> {
        self.leftover_copies.lock().keys().copied().collect()
    }

    pub fn set_shutting_down(&self) {
        self.is_shutting_down.store(true, Ordering::SeqCst);
    }

    pub fn increment_count(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
    }

    pub fn decrement_count(&self) {
        self.count.fetch_sub(1, Ordering::SeqCst);
    }
}
