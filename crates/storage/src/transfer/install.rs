//! The receiving side of a copy: writes the received segment files beside those of the log, checks them, and then makes
//! them the log's content.
//!
//! Invariant: the log changes with one WAL record, which is written after all files are fsynced. A
//! crash before it leaves files that no log refers to. The next start keeps those of a copy of a
//! whole log, so that the next install can continue it, and removes the rest.

mod hard_links;
mod interruption;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use chronik_types::record_batch::BatchHeader;
use parking_lot::Mutex;

use super::unfinished::{self, UnfinishedFilesGuard};
use crate::checkpoint::GroupCheckpoint;
use crate::entry::{LastPurgedEntry, SavedReplicaState};
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment, SegmentFile};
use crate::partition_log::flusher_queue::InstallRequest;
use crate::partition_log::{PartitionLog, SharedLog};
use crate::segment::indexer::SegmentIndexer;
use crate::segment::lookup::SegmentView;
use crate::segment::sidecar::SidecarSlot;
use crate::segment::{Segment, SegmentFileKind, SegmentId, log_dir};
use crate::throttle::HalfCoreThrottle;
use crate::unfinished::{IncomingSegment, PartialCopy, ReceivedBytes};

/// Largest replica state that an install accepts.
const STATE_MAX_BYTES: usize = 256 << 20;

/// Received data is fsynced after this many bytes. An fsync of the WAL may have to wait for one of these.
const SYNC_BYTES: usize = 2 << 20;

/// Segment files that are being copied into a log. Nothing in the log changes before `commit`.
pub struct LogCopyInstaller {
    log: Arc<SharedLog>,
    manifest: LogManifest,
    generation: u32,
    incoming: Vec<Mutex<IncomingSegment>>,
    /// The sum over all incoming segments.
    received_bytes: AtomicU64,
    /// The copy has a description on the disk; a repair has none.
    has_description: bool,
    /// Where the description takes the next check. `None` if it records none.
    description_end: Mutex<Option<u64>>,
    has_recorded_checks: AtomicBool,
    /// The copy was taken from the storage, and its description has to be replaced before its files may change.
    awaits_resume: bool,
    /// Bytes of an earlier process that were read again.
    reread_bytes: AtomicU64,
    /// The storage has taken the copy back.
    is_suspended: bool,
    is_committed: bool,
    floor_bytes: Option<u64>,
    /// A batch that was checked belongs to a transaction.
    has_transactions: AtomicBool,
    /// `None` for a copy that is continued: it counts until its description is removed.
    _unfinished_guard: Option<UnfinishedFilesGuard>,
}

fn total_received_bytes(parts: &[Mutex<IncomingSegment>]) -> u64 {
    parts
        .iter()
        .map(|part| part.lock().received.total_bytes())
        .sum()
}

impl PartitionLog {
    /// Starts a copy that replaces the content of this log. Continues its unfinished copy, if there is one, as far as
    /// it can be used. Several copies can be made at the same time; the last one that is committed stays. Waits for the
    /// disk.
    pub fn begin_install(&self, manifest: LogManifest) -> Result<LogCopyInstaller, StorageError> {
        manifest.check()?;
        self.log.check_usable(&self.log.lock())?;
        match self.take_unfinished_copy() {
            Some(installer) => installer.resume_with_manifest(manifest),
            None => LogCopyInstaller::begin(self.log.clone(), manifest),
        }
    }
}

impl LogCopyInstaller {
    /// Starts the copy of a whole log. The manifest must have been checked.
    pub(crate) fn begin(
        log: Arc<SharedLog>,
        manifest: LogManifest,
    ) -> Result<LogCopyInstaller, StorageError> {
        let mut installer = LogCopyInstaller::new(log, manifest)?;
        unfinished::register_copy(&installer.log.core)?;
        installer.has_description = true;
        installer.write_description()?;
        Ok(installer)
    }

    /// The manifest must have been checked.
    pub(super) fn new(
        log: Arc<SharedLog>,
        manifest: LogManifest,
    ) -> Result<LogCopyInstaller, StorageError> {
        let unfinished_guard = UnfinishedFilesGuard::begin(&log.core)?;
        log.core.record_file_creation_intent()?;
        let generation = log.allocate_generation()?;
        let dir = log_dir(log.core.files.partitions_dir(), log.group);
        let disk = log.core.files.disk();
        disk.create_dir_all(&dir)
            .map_err(|e| StorageError::io("cannot create", &dir, e))?;
        let begun = PartialCopy {
            generation,
            segments: vec![IncomingSegment::default(); manifest.segments.len()],
            manifest,
            has_recorded_checks: false,
        };
        Ok(LogCopyInstaller::from_partial_copy(
            log,
            begun,
            Some(unfinished_guard),
        ))
    }

    /// Like `new`, for a few segments that take the place of others at once. They may use the disk's reserve.
    pub(super) fn for_repair(
        log: Arc<SharedLog>,
        manifest: LogManifest,
    ) -> Result<LogCopyInstaller, StorageError> {
        let floor_bytes = log
            .core
            .folders
            .check_space_for_compaction()?
            .repair_floor();
        let mut installer = LogCopyInstaller::new(log, manifest)?;
        installer.floor_bytes = Some(floor_bytes);
        Ok(installer)
    }

    /// The free bytes that this installer leaves on the disk. `None`: the whole reserve.
    pub fn floor_bytes(&self) -> Option<u64> {
        self.floor_bytes
    }

    fn from_partial_copy(
        log: Arc<SharedLog>,
        begun: PartialCopy,
        unfinished_guard: Option<UnfinishedFilesGuard>,
    ) -> LogCopyInstaller {
        let parts = Vec::from_iter(begun.segments.into_iter().map(Mutex::new));
        LogCopyInstaller {
            log,
            manifest: begun.manifest,
            generation: begun.generation,
            received_bytes: total_received_bytes(&parts).into(),
            incoming: parts,
            has_description: false,
            description_end: Mutex::new(None),
            has_recorded_checks: begun.has_recorded_checks.into(),
            awaits_resume: false,
            reread_bytes: AtomicU64::new(0),
            is_suspended: false,
            is_committed: false,
            floor_bytes: None,
            has_transactions: AtomicBool::new(false),
            _unfinished_guard: unfinished_guard,
        }
    }

    pub fn manifest(&self) -> &LogManifest {
        &self.manifest
    }

    /// Writes a chunk of a segment's file. Chunks may come in any order and more than once, and for
    /// several segments at the same time. A segment that was checked does not change.
    pub fn write(
        &self,
        segment: usize,
        file: SegmentFile,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let (described, part) = self.incoming_segment(segment)?;
        let end = position.checked_add(bytes.len() as u64);
        let Some(end) = end.filter(|end| *end <= described.file_bytes(file)) else {
            return Err(invalid_manifest("a chunk lies beyond the end of its file"));
        };
        assert!(
            !self.awaits_resume,
            "a copy is written before it is resumed"
        );
        self.log.core.poison.check()?;
        let folders = &self.log.core.folders;
        match self.floor_bytes {
            Some(floor) => {
                (folders.check_space_for_compaction()?).check_space_above(floor, bytes.len())
            }
            None => folders.check_space(bytes.len()),
        }?;
        let mut part = part.lock();
        self.log.check_usable(&self.log.lock())?;
        if part.checked.is_some() {
            return Ok(());
        }
        let (group, id) = (self.log.group, described.id(self.generation));
        let core = &self.log.core;
        core.write_file(group, id, file.kind(), position, bytes)?;
        let received = part.received.file_bytes_mut(file);
        if position <= *received {
            let more = end.saturating_sub(*received);
            *received += more;
            self.received_bytes.fetch_add(more, Ordering::Relaxed);
        }
        part.unsynced_bytes += bytes.len();
        if part.unsynced_bytes < SYNC_BYTES {
            return Ok(());
        }
        part.unsynced_bytes = 0;
        drop(part);
        self.sync(id, file.kind())
    }

    /// Bytes received so far, out of the manifest's `total_bytes`. Does not wait.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Ordering::Relaxed)
    }

    /// Bytes that an earlier process had received, and that were read again to check them. Does not wait.
    pub fn reread_bytes(&self) -> u64 {
        self.reread_bytes.load(Ordering::Relaxed)
    }

    /// Bytes received of a file, from its start up to the first gap.
    pub fn received_file_bytes(&self, segment: usize, file: SegmentFile) -> u64 {
        let part = self.incoming.get(segment);
        part.map_or(0, |part| part.lock().received.file_bytes(file))
    }

    /// Reads a segment back, checks every byte, builds its indexes, and fsyncs it. A damaged
    /// segment must be received again. Waits for the disk.
    pub fn check_segment(&self, segment: usize) -> Result<(), StorageError> {
        let (described, part) = self.incoming_segment(segment)?;
        self.log.core.poison.check()?;
        let mut part = part.lock();
        if part.checked.is_some() {
            return Ok(());
        }
        if part.received != ReceivedBytes::whole_segment(described) {
            return Err(invalid_manifest("a segment is incomplete"));
        }
        match self.verify_and_index(described, part.is_inherited) {
            Ok(segment) => {
                (part.checked, part.is_inherited) = (Some(segment), false);
                self.record_check(&segment);
                Ok(())
            }
            Err(error) => {
                // If the log was deleted, report that: its files are gone.
                self.log.check_usable(&self.log.lock())?;
                if matches!(error, StorageError::Corrupt { .. }) {
                    let less = std::mem::take(&mut *part).received.total_bytes();
                    self.received_bytes.fetch_sub(less, Ordering::Relaxed);
                }
                Err(error)
            }
        }
    }

    /// Makes the received files the log's content, with the replica's state as of the last entry.
    /// Durable when this returns. Waits for the disk.
    pub fn commit(mut self, replica_state: Bytes) -> Result<(), StorageError> {
        if replica_state.len() > STATE_MAX_BYTES {
            return Err(StorageError::TooLarge {
                what: "replica state",
                size_bytes: replica_state.len(),
                max_bytes: STATE_MAX_BYTES,
            });
        }
        let segments = self.verify_and_sync_segments()?;
        let content = self.to_group_checkpoint(segments, replica_state);
        self.commit_with_wal_write(|log| {
            let request = InstallRequest {
                log: log.clone(),
                content,
            };
            log.core.flusher_queue.install_copy_and_wait(request)
        })
    }

    /// Checks the segments that were not checked yet, and makes their names durable too. Returns the segments.
    pub(super) fn verify_and_sync_segments(&mut self) -> Result<Vec<Segment>, StorageError> {
        if self.incoming.is_empty() {
            return Ok(Vec::new());
        }
        (0..self.incoming.len()).try_for_each(|segment| self.check_segment(segment))?;
        let files = &self.log.core.files;
        let dir = log_dir(files.partitions_dir(), self.log.group);
        for dir in [&dir, files.partitions_dir()] {
            let synced = files.disk().sync_dir(dir);
            synced.map_err(|e| {
                self.invalidate_description();
                self.log.core.handle_sync_error(dir, e)
            })?;
        }
        let checked = self.incoming.iter().filter_map(|part| part.lock().checked);
        Ok(checked.collect())
    }

    /// Call `verify_and_sync_segments` first.
    pub(super) fn has_transactions(&self) -> bool {
        self.has_transactions.load(Ordering::Relaxed)
    }

    /// Calls `write`, which writes the WAL record that names the files.
    pub(super) fn commit_with_wal_write(
        mut self,
        write: impl FnOnce(&Arc<SharedLog>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        // From here on the record may be in the WAL, even if `write` returns an error. Then the
        // next start needs the files, so they must not be removed.
        self.is_committed = true;
        let written = write(&self.log);
        match &written {
            Ok(()) => self.remove_description(),
            Err(error) => self.is_committed = !error.failed_before_wal_write(),
        }
        written
    }

    fn to_group_checkpoint(
        &self,
        mut segments: Vec<Segment>,
        replica_state: Bytes,
    ) -> GroupCheckpoint {
        let manifest = &self.manifest;
        let next_index = manifest.last_index + 1;
        // A segment without records has the name of its successor. So it stays only at the log's end, and stays open.
        let has_records = |segment: &Segment| segment.base_offset < segment.next_offset;
        let open = segments.pop_if(|last| !has_records(last) && last.next_index == next_index);
        segments.retain(has_records);
        segments.extend(open.map(|last| Segment {
            is_sealed: false,
            ..last
        }));
        GroupCheckpoint {
            group: self.log.group,
            first_index: segments.first().map_or(next_index, |s| s.first_index),
            flushed_next: next_index,
            flushed_offset: manifest.next_offset,
            purged: Some(LastPurgedEntry {
                index: manifest.last_index,
                term: manifest.last_term,
                next_offset: manifest.next_offset,
            }),
            log_start: manifest.log_start_offset,
            cleaned_offset: manifest.cleaned_offset,
            generation: self.generation,
            committed_next: next_index,
            replay_from_record: 0,
            segments,
            term_starts: manifest.term_starts.clone(),
            vote: None,
            replica_state: Some(SavedReplicaState {
                index: manifest.last_index,
                state: replica_state,
            }),
        }
    }

    fn incoming_segment(
        &self,
        segment: usize,
    ) -> Result<(&ManifestSegment, &Mutex<IncomingSegment>), StorageError> {
        let described = self.manifest.segments.get(segment);
        let found = described.zip(self.incoming.get(segment));
        found.ok_or_else(|| invalid_manifest("the manifest has no such segment"))
    }

    fn sync(&self, id: SegmentId, kind: SegmentFileKind) -> Result<(), StorageError> {
        let synced = self.log.core.sync_file(self.log.group, id, kind);
        synced.inspect_err(|_| self.invalidate_description())
    }

    /// Whether the copy stays on the disk for the next start.
    fn is_kept_for_restart(&self) -> bool {
        self.has_description && self.log.core.unfinished.is_shutting_down()
    }

    fn verify_and_index(
        &self,
        described: &ManifestSegment,
        is_inherited: bool,
    ) -> Result<Segment, StorageError> {
        let files = &self.log.core.files;
        let mut segment = described.to_segment(self.generation);
        let view = SegmentView {
            files,
            group: self.log.group,
            segment,
        };
        // An earlier process may have got the only report of a failed write-back. The page cache would hide that.
        for kind in [SegmentFileKind::Log, SegmentFileKind::Sidecar]
            .into_iter()
            .filter(|_| is_inherited)
        {
            if let Ok(file) = files.open(self.log.group, segment.id(), kind, false) {
                file.evict(0..i64::MAX as u64);
            }
        }
        let mut indexer = SegmentIndexer::default();
        let mut wrong_term = None;
        let mut visit = |slot: &SidecarSlot, header: &BatchHeader, position: u64, batch: &Bytes| {
            indexer.index_batch(&mut segment, header, batch, position);
            if header.is_transactional() {
                self.has_transactions.store(true, Ordering::Relaxed);
            }
            let (manifest, epoch) = (&self.manifest, i64::from(slot.leader_epoch.0));
            // A log forgets the terms below its start, and its first segment may reach back into them.
            let is_forgotten =
                (manifest.term_starts.first()).is_some_and(|known| slot.index < known.first_index);
            if !is_forgotten && !manifest.term_matches_epoch(slot.index, epoch) {
                wrong_term.get_or_insert(position);
            }
            Ok(())
        };
        // Take only half of the time, since the same cores serve clients.
        let mut work = HalfCoreThrottle::begin();
        let mut throttle = |bytes| {
            if is_inherited {
                self.reread_bytes.fetch_add(bytes, Ordering::Relaxed);
            }
            work.pause();
            ControlFlow::Continue(())
        };
        let _ = view.verify(&mut visit, &mut throttle)?;
        if let Some(position) = wrong_term {
            return Err(view.corrupt_error(
                SegmentFileKind::Log,
                position,
                "the batch belongs to another term",
            ));
        }
        let (core, group, id) = (&self.log.core, self.log.group, segment.id());
        for (kind, bytes) in indexer.pending_bytes_by_file() {
            core.write_file(group, id, kind, 0, bytes)?;
        }
        let kinds = SegmentFileKind::ALL.into_iter();
        for kind in kinds.filter(|kind| segment.file_bytes(*kind) > 0) {
            self.sync(id, kind)?;
        }
        Ok(segment)
    }
}

impl Drop for LogCopyInstaller {
    fn drop(&mut self) {
        if self.is_committed || self.is_suspended || self.is_kept_for_restart() {
            return;
        }
        // Also if the log was deleted: a later log of its Raft group may have created the directory
        // again, with other names.
        let segments = self.manifest.segments.iter();
        let ids = segments.map(|described| described.id(self.generation));
        self.log.queue_segment_removal(ids);
        self.discard_description();
    }
}

fn invalid_manifest(why: &'static str) -> StorageError {
    StorageError::InvalidManifest { why: why.into() }
}
