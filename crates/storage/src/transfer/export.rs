//! The sending side of a copy: an export is a fixed view of a log up to one of its entries. The files that it needs are
//! kept until it is dropped.
//!
//! Invariant: segments only grow, or are deleted as a whole. An export remembers their sizes and
//! delays their deletion, so none of its bytes ever change.

use std::sync::Arc;

use bytes::Bytes;
use chronik_types::offset::Offset;

use crate::entry::{Purged, TermStart};
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment, SegmentFile};
use crate::partition_log::state::LogState;
use crate::partition_log::{Log, PartitionLog};
use crate::segment::lookup::SegmentView;
use crate::segment::sidecar::{SlotKind, continuations_of};
use crate::segment::{FileKind, Segment};

/// Most bytes that one read returns.
const CHUNK_MAX_BYTES: usize = 8 << 20;

/// The content of a log up to one entry, to be read in chunks. Its files stay until it is dropped.
pub struct Export {
    log: Arc<Log>,
    /// The last one ends with the last entry of the export.
    segments: Vec<Segment>,
    manifest: LogManifest,
}

impl PartitionLog {
    /// Exports the log up to entry `upto_index`, which must be committed, durable here, and not
    /// below the last purged entry. Moves the entries to segments first. Waits for the disk.
    pub fn export(&self, upto_index: u64) -> Result<Export, StorageError> {
        self.export_from(Offset::ZERO, upto_index)
    }

    /// Like `export`, but the copy's log starts at `from`, unless this one starts later.
    pub fn export_from(&self, from: Offset, upto_index: u64) -> Result<Export, StorageError> {
        let log = &self.log;
        log.core.poison.check()?;
        if log.lock().flushed_next <= upto_index {
            log.core.signals.flush_now(log.clone())?;
        }
        let (purged, term) = {
            let state = log.lock();
            log.check_usable(&state)?;
            let is_purged = state.purged.is_some_and(|purged| upto_index < purged.index);
            let term = state.term_at(upto_index);
            match term {
                Some(term) if !is_purged && upto_index < state.flushed_next => (state.purged, term),
                _ => return Err(log.index_out_of_range(&state, upto_index)),
            }
        };
        let next_offset = match purged {
            Some(Purged {
                index, next_offset, ..
            }) if index == upto_index => Some(next_offset),
            _ => log.offset_at(upto_index)?,
        };
        let mut export = {
            let mut state = log.lock();
            let next_offset = match next_offset {
                // Entries that were purged since then may have been compacted, and could not be cut.
                Some(next_offset) if !state.is_deleted && state.purged == purged => next_offset,
                _ => return Err(log.index_out_of_range(&state, upto_index)),
            };
            let manifest = LogManifest {
                log_start_offset: state.log_start.max(from).min(next_offset),
                next_offset,
                last_index: upto_index,
                last_term: term,
                term_starts: Vec::new(),
                cleaned_offset: state.cleaned_offset.min(next_offset),
                segments: Vec::new(),
            };
            Export::pinned(log, &mut state, manifest)
        };
        export.cut()?;
        Ok(export)
    }

    /// Exports the log's files up to entry `upto_index`, which must be committed and durable here,
    /// but may be purged. Another replica uses them to rebuild damaged files, and needs no replica
    /// state with them. Moves the entries to segments first. Waits for the disk.
    pub fn export_files(&self, upto_index: u64) -> Result<Export, StorageError> {
        let log = &self.log;
        log.core.poison.check()?;
        if log.lock().flushed_next <= upto_index {
            log.core.signals.flush_now(log.clone())?;
        }
        let mut export = {
            let mut state = log.lock();
            log.check_usable(&state)?;
            if upto_index >= state.flushed_next {
                return Err(log.index_out_of_range(&state, upto_index));
            }
            let manifest = LogManifest {
                log_start_offset: state.log_start,
                // Set below, when the last segment is cut.
                next_offset: Offset::ZERO,
                last_index: upto_index,
                last_term: state.stored_term_at(upto_index),
                term_starts: Vec::new(),
                cleaned_offset: state.cleaned_offset,
                segments: Vec::new(),
            };
            Export::pinned(log, &mut state, manifest)
        };
        // Not under the lock, because dropping an export takes it.
        let last = export.segments.last();
        let last = last.ok_or_else(|| self.refused("no segments are left"))?;
        if last.is_compacted && last.next_index > upto_index + 1 {
            return Err(self.refused("its last segment was compacted and cannot be cut"));
        }
        export.cut()?;
        let manifest = &mut export.manifest;
        if let Some(last) = manifest.segments.last() {
            manifest.next_offset = last.next_offset;
        }
        manifest.log_start_offset = manifest.log_start_offset.min(manifest.next_offset);
        manifest.cleaned_offset = manifest.cleaned_offset.min(manifest.next_offset);
        Ok(export)
    }
}

impl Export {
    /// Pins the segments from the manifest's log start up to its last entry.
    fn pinned(log: &Arc<Log>, state: &mut LogState, mut manifest: LogManifest) -> Export {
        let (upto_index, log_start) = (manifest.last_index, manifest.log_start_offset);
        let wanted = |segment: &&Segment| {
            segment.first_index <= upto_index && segment.next_offset > log_start
        };
        let segments: Vec<Segment> = state.segments.iter().filter(wanted).copied().collect();
        let known = |start: &&TermStart| start.first_index <= upto_index;
        manifest.term_starts = state.term_starts.iter().filter(known).copied().collect();
        segments.iter().for_each(|segment| state.pin(segment.id()));
        Export {
            log: log.clone(),
            segments,
            manifest,
        }
    }

    pub fn manifest(&self) -> &LogManifest {
        &self.manifest
    }

    /// Returns up to `max_bytes` of a segment's file from `position` on; nothing at its end. Reads
    /// the disk. The receiver checks the bytes.
    pub fn read_chunk(
        &self,
        segment: usize,
        file: SegmentFile,
        position: u64,
        max_bytes: usize,
    ) -> Result<Bytes, StorageError> {
        let Some(segment) = self.segments.get(segment) else {
            return Ok(Bytes::new());
        };
        let kind = file.kind();
        let left = segment.file_bytes(kind).saturating_sub(position);
        let size = left.min(max_bytes.min(CHUNK_MAX_BYTES) as u64) as usize;
        if size == 0 {
            return Ok(Bytes::new());
        }
        self.log.check_usable(&self.log.lock())?;
        let read = self.view(*segment).read_exact(kind, size, position);
        match self.log.explain(segment, read) {
            Ok(Some(bytes)) => Ok(Bytes::from(bytes)),
            // The segment has left the log, but its files are still on disk.
            Ok(None) => self.reread(segment, kind, size, position),
            Err(error) => Err(error),
        }
    }

    fn reread(
        &self,
        segment: &Segment,
        kind: FileKind,
        size: usize,
        position: u64,
    ) -> Result<Bytes, StorageError> {
        let path = self.log.core.files.path(self.log.group, segment.id(), kind);
        let file = self
            .log
            .core
            .files
            .open(self.log.group, segment.id(), kind, false);
        match file.and_then(|file| file.read_exact_at(size, position)) {
            Ok(bytes) => Ok(Bytes::from(bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Err(
                StorageError::corrupt(&path, position, "the file is shorter than it was"),
            ),
            Err(error) => Err(StorageError::io("cannot read", &path, error)),
        }
    }

    fn view(&self, segment: Segment) -> SegmentView<'_> {
        SegmentView {
            files: &self.log.core.files,
            group: self.log.group,
            segment,
        }
    }

    /// Cuts the last segment after the last entry of the export.
    fn cut(&mut self) -> Result<(), StorageError> {
        let last_index = self.manifest.last_index;
        if let Some(last) = self.segments.last().copied()
            && last.next_index > last_index + 1
        {
            let (number, slot) = self.view(last).slot_of_index(last_index)?;
            let (bytes, slots) = match slot.kind {
                SlotKind::Batches => (u64::from(slot.length), 0),
                SlotKind::Membership | SlotKind::Control => (0, continuations_of(slot.length)),
                SlotKind::Blank | SlotKind::Continuation | SlotKind::Compacted => (0, 0),
            };
            if let Some(last) = self.segments.last_mut() {
                last.log_bytes = slot.position + bytes;
                last.slots = number + 1 + slots;
                last.next_offset = slot.next_offset;
                last.next_index = last_index + 1;
            }
        }
        self.manifest.segments = self.segments.iter().map(ManifestSegment::of).collect();
        Ok(())
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        let mut state = self.log.lock();
        let ids = self.segments.iter().map(Segment::id);
        let unused: Vec<_> = ids.filter(|id| state.unpin(*id)).collect();
        // The directory was deleted with the log. A later log of the Raft group may have files with
        // these names.
        if state.is_deleted {
            return;
        }
        drop(state);
        for id in unused {
            self.log.core.files.remove(self.log.group, id);
        }
    }
}
