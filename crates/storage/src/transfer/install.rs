//! The receiving side of a copy: writes the received segment files beside those of the log, checks them, and then makes
//! them the log's content.
//!
//! Invariant: the log changes with one WAL record, which is written after all files are fsynced. A
//! crash before it leaves files that no log refers to. The next start keeps those of a copy of a
//! whole log, so that the next install can continue it, and removes the rest.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use parking_lot::Mutex;

use super::resume::{self, BegunSegment};
use super::unfinished::{self, UnfinishedFiles};
use crate::checkpoint::GroupCheckpoint;
use crate::entry::{Purged, ReplicaState};
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment, SegmentFile};
use crate::pace::HalfOfTheTime;
use crate::partition_log::signals::InstallRequest;
use crate::partition_log::{Log, PartitionLog};
use crate::segment::indexer::Indexer;
use crate::segment::lookup::SegmentView;
use crate::segment::sidecar::Slot;
use crate::segment::{FileKind, Segment, SegmentId, dir_of};
use crate::unfinished::{BegunCopy, Received};

/// Largest replica state that an install accepts.
const STATE_MAX_BYTES: usize = 256 << 20;

/// Received data is fsynced after this many bytes. An fsync of the WAL may have to wait for one of these.
const SYNC_BYTES: usize = 2 << 20;

/// Segment files that are being copied into a log. Nothing in the log changes before `commit`.
pub struct Installer {
    log: Arc<Log>,
    manifest: LogManifest,
    generation: u32,
    parts: Vec<Mutex<Part>>,
    /// Sum over all parts.
    received_bytes: AtomicU64,
    /// The copy has a description on the disk; a rebuild has none.
    is_described: bool,
    is_committed: bool,
    /// A batch that was checked belongs to a transaction.
    has_transactions: AtomicBool,
    /// `None` for a copy that an earlier process left: it counts until its description is removed.
    beside: Option<UnfinishedFiles>,
}

/// One segment that is being received.
#[derive(Default)]
struct Part {
    received: Received,
    /// Bytes written since the last fsync.
    unsynced_bytes: usize,
    /// Set when the whole segment was checked and fsynced.
    checked: Option<Segment>,
}

fn received_of(parts: &[Mutex<Part>]) -> u64 {
    parts.iter().map(|part| part.lock().received.bytes()).sum()
}

impl PartitionLog {
    /// Starts a copy that replaces the content of this log. Continues the copy that an earlier process left, as far as
    /// it can be used. Several copies can be made at the same time; the last one that is committed stays. Waits for the
    /// disk.
    pub fn install(&self, manifest: LogManifest) -> Result<Installer, StorageError> {
        manifest.check()?;
        self.log.check_usable(&self.log.lock())?;
        match self.take_unfinished_copy() {
            Some(installer) => installer.go_on(manifest),
            None => Installer::begin(self.log.clone(), manifest),
        }
    }

    /// The copy that an earlier process left, with the manifest that it had then.
    pub fn take_unfinished_copy(&self) -> Option<Installer> {
        Installer::left_for(self.log.clone())
    }
}

impl Installer {
    /// The copy of a whole log that an earlier process left.
    pub(crate) fn left_for(log: Arc<Log>) -> Option<Installer> {
        let left = log.core.unfinished.take(log.group)?;
        let mut installer = Installer::of(log, left, None);
        installer.is_described = true;
        Some(installer)
    }

    /// Starts the copy of a whole log. The manifest must have been checked.
    pub(crate) fn begin(log: Arc<Log>, manifest: LogManifest) -> Result<Installer, StorageError> {
        let mut installer = Installer::new(log, manifest)?;
        unfinished::begin(&installer.log.core)?;
        installer.is_described = true;
        installer.describe()?;
        Ok(installer)
    }

    /// The manifest must have been checked.
    pub(super) fn new(log: Arc<Log>, manifest: LogManifest) -> Result<Installer, StorageError> {
        let beside = UnfinishedFiles::begin(&log.core)?;
        log.core.announce_files()?;
        let generation = log.take_generation()?;
        let dir = dir_of(log.core.files.partitions(), log.group);
        let disk = log.core.files.disk();
        disk.create_dir_all(&dir)
            .map_err(|e| StorageError::io("cannot create", &dir, e))?;
        let received = vec![Received::default(); manifest.segments.len()];
        let begun = BegunCopy {
            generation,
            manifest,
            received,
        };
        Ok(Installer::of(log, begun, Some(beside)))
    }

    fn of(log: Arc<Log>, begun: BegunCopy, beside: Option<UnfinishedFiles>) -> Installer {
        let part = |received| Part {
            received,
            ..Part::default()
        };
        let parts = begun.received.into_iter().map(part);
        let parts: Vec<Mutex<Part>> = parts.map(Mutex::new).collect();
        Installer {
            log,
            manifest: begun.manifest,
            generation: begun.generation,
            received_bytes: received_of(&parts).into(),
            parts,
            is_described: false,
            is_committed: false,
            has_transactions: AtomicBool::new(false),
            beside,
        }
    }

    pub fn manifest(&self) -> &LogManifest {
        &self.manifest
    }

    /// The entries at which a new description should begin segments, for `keep_begun`.
    pub fn split_points(&self) -> Vec<u64> {
        resume::split_points(&self.begun())
    }

    /// Changes a description of the same log so that it has the segments that this copy has begun, as far as they fit.
    /// Its source has to be able to send any entries as a segment.
    pub fn keep_begun(&self, manifest: &mut LogManifest) {
        resume::keep_begun(&self.begun(), manifest);
    }

    fn begun(&self) -> Vec<BegunSegment> {
        let begun = |(segment, part): (&ManifestSegment, &Mutex<Part>)| {
            let received = part.lock().received;
            (received.bytes() > 0).then_some(BegunSegment {
                segment: *segment,
                is_whole: received == Received::all_of(segment),
            })
        };
        let parts = self.manifest.segments.iter().zip(&self.parts);
        parts.filter_map(begun).collect()
    }

    /// Continues with another description of the same log, such as a later one from another
    /// replica. Keeps what was received of segments that are in both. Waits for the disk.
    pub fn go_on(mut self, manifest: LogManifest) -> Result<Installer, StorageError> {
        manifest.check()?;
        self.log.check_usable(&self.log.lock())?;
        let old = std::mem::replace(&mut self.manifest, manifest);
        let parts = std::mem::take(&mut self.parts).into_iter();
        let mut came: HashMap<Offset, (ManifestSegment, Mutex<Part>)> = old
            .segments
            .into_iter()
            .zip(parts)
            .map(|(segment, part)| (segment.base_offset, (segment, part)))
            .collect();
        let parts = self.manifest.segments.iter().map(|wanted| {
            let Some((had, part)) = came.remove(&wanted.base_offset) else {
                return Mutex::default();
            };
            if had.is_start_of(wanted) {
                if had != *wanted {
                    part.lock().checked = None;
                }
                return part;
            }
            self.remove(&had);
            Mutex::default()
        });
        self.parts = parts.collect();
        self.received_bytes = received_of(&self.parts).into();
        came.values().for_each(|(gone, _)| self.remove(gone));
        if self.is_described {
            self.describe()?;
        }
        Ok(self)
    }

    /// Writes a description of the copy to the disk, for a start that finds it unfinished.
    fn describe(&self) -> Result<(), StorageError> {
        let Installer { log, manifest, .. } = self;
        unfinished::describe(&log.core, log.group, self.generation, manifest)
    }

    /// Writes a chunk of a segment's file. Chunks may come in any order and more than once, and for
    /// several segments at the same time.
    pub fn write(
        &self,
        segment: usize,
        file: SegmentFile,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), StorageError> {
        let (described, part) = self.part(segment)?;
        let end = position.checked_add(bytes.len() as u64);
        let Some(end) = end.filter(|end| *end <= described.file_bytes(file)) else {
            return Err(invalid("a chunk lies beyond the end of its file"));
        };
        self.log.core.poison.check()?;
        self.log.core.space.check(bytes.len())?;
        let mut part = part.lock();
        self.log.check_usable(&self.log.lock())?;
        part.checked = None;
        let (group, id) = (self.log.group, described.id(self.generation));
        let core = &self.log.core;
        core.write_file(group, id, file.kind(), position, bytes)?;
        let received = part.received.of_mut(file);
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

    /// Bytes received of a file, from its start up to the first gap.
    pub fn received(&self, segment: usize, file: SegmentFile) -> u64 {
        let part = self.parts.get(segment);
        part.map_or(0, |part| part.lock().received.of(file))
    }

    /// Reads a segment back, checks every byte, builds its indexes, and fsyncs it. A damaged
    /// segment must be received again. Waits for the disk.
    pub fn check_segment(&self, segment: usize) -> Result<(), StorageError> {
        let (described, part) = self.part(segment)?;
        self.log.core.poison.check()?;
        let mut part = part.lock();
        if part.checked.is_some() {
            return Ok(());
        }
        if part.received != Received::all_of(described) {
            return Err(invalid("a segment is incomplete"));
        }
        match self.check(described) {
            Ok(segment) => {
                part.checked = Some(segment);
                Ok(())
            }
            Err(error) => {
                // If the log was deleted, report that: its files are gone.
                self.log.check_usable(&self.log.lock())?;
                if matches!(error, StorageError::Corrupt { .. }) {
                    let less = std::mem::take(&mut part.received).bytes();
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
        let segments = self.finish()?;
        let content = self.content(segments, replica_state);
        self.commit_by(|log| {
            let request = InstallRequest {
                log: log.clone(),
                content,
            };
            log.core.signals.install(request)
        })
    }

    /// Checks the segments that were not checked yet, and makes their names durable too. Returns the segments.
    pub(super) fn finish(&mut self) -> Result<Vec<Segment>, StorageError> {
        (0..self.parts.len()).try_for_each(|segment| self.check_segment(segment))?;
        let files = &self.log.core.files;
        let dir = dir_of(files.partitions(), self.log.group);
        for dir in [&dir, files.partitions()] {
            let synced = files.disk().sync_dir(dir);
            synced.map_err(|e| {
                self.distrust();
                self.log.core.sync_failed(dir, e)
            })?;
        }
        let checked = self.parts.iter().filter_map(|part| part.lock().checked);
        Ok(checked.collect())
    }

    /// Call `finish` first.
    pub(super) fn has_transactions(&self) -> bool {
        self.has_transactions.load(Ordering::Relaxed)
    }

    /// Calls `write`, which writes the WAL record that names the files.
    pub(super) fn commit_by(
        mut self,
        write: impl FnOnce(&Arc<Log>) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        // From here on the record may be in the WAL, even if `write` returns an error. Then the
        // next start needs the files, so they must not be removed.
        self.is_committed = true;
        let written = write(&self.log);
        match &written {
            Ok(()) => self.remove_description(),
            Err(error) => self.is_committed = !error.is_refused_change(),
        }
        written
    }

    fn content(&self, mut segments: Vec<Segment>, replica_state: Bytes) -> GroupCheckpoint {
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
            purged: Some(Purged {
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
            replica_state: Some(ReplicaState {
                index: manifest.last_index,
                state: replica_state,
            }),
        }
    }

    fn part(&self, segment: usize) -> Result<(&ManifestSegment, &Mutex<Part>), StorageError> {
        let described = self.manifest.segments.get(segment);
        let found = described.zip(self.parts.get(segment));
        found.ok_or_else(|| invalid("the manifest has no such segment"))
    }

    /// Removes the received files of a segment at once, because another segment may take their names.
    fn remove(&self, described: &ManifestSegment) {
        let id = described.id(self.generation);
        self.log.core.files.remove(self.log.group, id);
    }

    fn sync(&self, id: SegmentId, kind: FileKind) -> Result<(), StorageError> {
        let synced = self.log.core.sync_file(self.log.group, id, kind);
        synced.inspect_err(|_| self.distrust())
    }

    fn distrust(&self) {
        if self.is_described {
            unfinished::distrust(&self.log.core, self.log.group, self.generation);
        }
    }

    fn remove_description(&self) {
        if self.is_described {
            unfinished::remove_description(&self.log.core, self.log.group, self.generation);
        }
    }

    /// Whether the copy stays on the disk for the next start.
    fn is_left(&self) -> bool {
        self.is_described && self.log.core.unfinished.is_ending()
    }

    fn check(&self, described: &ManifestSegment) -> Result<Segment, StorageError> {
        let files = &self.log.core.files;
        let mut segment = described.to_segment(self.generation);
        let view = SegmentView {
            files,
            group: self.log.group,
            segment,
        };
        // An earlier process may have got the only report of a failed write-back. The page cache would hide that.
        for kind in [FileKind::Log, FileKind::Sidecar]
            .into_iter()
            .filter(|_| self.beside.is_none())
        {
            if let Ok(file) = files.open(self.log.group, segment.id(), kind, false) {
                file.evict(0..i64::MAX as u64);
            }
        }
        let mut indexer = Indexer::default();
        let mut wrong_term = None;
        let mut visit = |slot: &Slot, header: &BatchHeader, position: u64, batch: &Bytes| {
            indexer.add(&mut segment, header, batch, position);
            if header.is_transactional() {
                self.has_transactions.store(true, Ordering::Relaxed);
            }
            let (manifest, epoch) = (&self.manifest, i64::from(slot.leader_epoch.0));
            // A log forgets the terms below its start, and its first segment may reach back into them.
            let is_forgotten =
                (manifest.term_starts.first()).is_some_and(|known| slot.index < known.first_index);
            if !is_forgotten && !manifest.is_in_term(slot.index, epoch) {
                wrong_term.get_or_insert(position);
            }
            Ok(())
        };
        // Take only half of the time, since the same cores serve clients.
        let mut work = HalfOfTheTime::begin();
        let mut pace = |_| {
            work.rest();
            ControlFlow::Continue(())
        };
        let _ = view.verify(&mut visit, &mut pace)?;
        if let Some(position) = wrong_term {
            return Err(view.corrupt(FileKind::Log, position, "the batch belongs to another term"));
        }
        let (core, group, id) = (&self.log.core, self.log.group, segment.id());
        for (kind, bytes) in indexer.files() {
            core.write_file(group, id, kind, 0, bytes)?;
        }
        let kinds = FileKind::ALL.into_iter();
        for kind in kinds.filter(|kind| segment.file_bytes(*kind) > 0) {
            self.sync(id, kind)?;
        }
        Ok(segment)
    }
}

impl Drop for Installer {
    fn drop(&mut self) {
        if self.is_committed || self.is_left() {
            return;
        }
        // Also if the log was deleted: a later log of its Raft group may have created the directory
        // again, with other names.
        let segments = self.manifest.segments.iter();
        let ids = segments.map(|described| described.id(self.generation));
        self.log.remove_later(ids);
        self.remove_description();
    }
}

fn invalid(why: &'static str) -> StorageError {
    StorageError::InvalidManifest { why: why.into() }
}
