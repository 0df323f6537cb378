//! Appends committed entries to a partition's segments, in a few large writes.
//!
//! Invariant: the appender publishes nothing. The caller replaces the log's segments with the result
//! of `finish` after all writes are done, so readers never look for bytes that are not there yet.

use std::io::{self, IoSlice};

use bytes::Bytes;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::record_batch::batch_headers;

use super::indexer::SegmentIndexer;
use super::open_files::SegmentFileCache;
use super::sidecar::SlotFields;
use super::{
    PrewrittenSegment, Segment, SegmentFileKind, SegmentId, log_dir, marker_index, sidecar,
};
use crate::disk::{DirectBuffers, write_back_full_pieces};
use crate::entry::{LogEntry, LogEntryPayload};
use crate::error::{CANNOT_SYNC, StorageError};
use crate::timestamp_window::{EntryTimestamps, TimestampWindow};

/// A segment is sealed before an entry that would exceed one of these.
pub struct SegmentLimits {
    pub size_bytes: u64,
    /// That of the segment which is being written.
    pub timestamps: TimestampWindow,
}

/// Appends to the segments of one log.
pub struct SegmentAppender<'a> {
    files: &'a SegmentFileCache,
    group: RaftGroupId,
    limits: SegmentLimits,
    /// These segments begin at their offsets, and keep their entries whatever the limits.
    prewritten: Vec<PrewrittenSegment>,
    generation: u32,
    now_ms: i64,
    /// The segment that is being written, including what is buffered.
    segment: Segment,
    /// The same segment without what is buffered.
    written: Segment,
    is_new: bool,
    sealed_segments: Vec<Segment>,
    /// Runs of batches that are not prewritten, with their positions.
    batch_runs: Vec<(u64, Vec<Bytes>)>,
    /// The last batches were buffered, so the next ones continue their run.
    is_in_run: bool,
    sidecar: Vec<u8>,
    indexer: SegmentIndexer,
    direct_buffers: Option<&'a DirectBuffers>,
}

impl<'a> SegmentAppender<'a> {
    /// Continues in `segment`, which may be new.
    pub fn new(
        files: &'a SegmentFileCache,
        group: RaftGroupId,
        limits: SegmentLimits,
        prewritten: Vec<PrewrittenSegment>,
        segment: Segment,
        generation: u32,
        now_ms: i64,
    ) -> Self {
        SegmentAppender {
            files,
            group,
            limits,
            prewritten,
            generation,
            now_ms,
            segment,
            written: segment,
            is_new: segment.slots == 0,
            sealed_segments: Vec::new(),
            batch_runs: Vec::new(),
            is_in_run: false,
            sidecar: Vec::new(),
            indexer: SegmentIndexer::default(),
            direct_buffers: None,
        }
    }

    /// Writes the batches directly where that pays. Nothing else may write to the log's files meanwhile.
    pub fn bypass_page_cache(&mut self, buffers: &'a DirectBuffers) {
        self.direct_buffers = Some(buffers);
    }

    /// With `is_prewritten`, the entry's batches are in the file already.
    pub fn append(&mut self, entry: &LogEntry, is_prewritten: bool) -> Result<(), StorageError> {
        let size = entry.batches().map_or(0, |bytes| bytes.len() as u64);
        let timestamps = EntryTimestamps::from_entry(entry);
        let is_in_window = self.limits.timestamps.try_add_entry(timestamps);
        if self.must_roll(size, is_in_window, entry) {
            self.limits.timestamps.restart_at(timestamps);
            self.flush_buffers()?;
            let (old, log_bytes) = (self.segment.id(), self.segment.log_bytes);
            if log_bytes > 0 {
                let cut = self.files.truncate_log_file(self.group, old, log_bytes);
                cut.map_err(|e| self.write_error(SegmentFileKind::Log, e))?;
            }
            let id = self.prewritten_successor().unwrap_or(SegmentId {
                base_offset: self.segment.next_offset,
                generation: self.generation,
            });
            let next = Segment::new(id, entry.index, self.now_ms);
            self.segment.is_sealed = true;
            self.sealed_segments
                .push(std::mem::replace(&mut self.segment, next));
            self.written = next;
            self.is_new = true;
        }
        let position = self.segment.log_bytes;
        let (mut max_timestamp, mut leader_epoch) = (i64::MIN, LeaderEpoch(0));
        if let LogEntryPayload::Batches {
            bytes, next_offset, ..
        } = &entry.payload
        {
            (max_timestamp, leader_epoch) = self.index_batches(bytes, entry.term);
            self.segment.log_bytes += size;
            self.segment.next_offset = *next_offset;
            match self.batch_runs.last_mut() {
                _ if is_prewritten => {}
                Some((_, run)) if self.is_in_run => run.push(bytes.clone()),
                _ => self.batch_runs.push((position, vec![bytes.clone()])),
            }
            self.is_in_run = !is_prewritten;
        }
        let next_offset = self.segment.next_offset;
        let fields = SlotFields {
            position,
            next_offset,
            max_timestamp,
            leader_epoch,
        };
        self.segment.slots += sidecar::encode(&mut self.sidecar, entry, fields);
        self.segment.next_index = entry.index + 1;
        self.segment.appended_ms = self.now_ms;
        Ok(())
    }

    /// Adds a prewritten entry whose batches are damaged, so that it keeps its place and its offsets. `entry` has as
    /// many zeroes in place of them.
    pub fn append_damaged(&mut self, entry: &LogEntry) -> Result<(), StorageError> {
        // The batches may have had transaction markers. An invalid index entry makes lookups read them, and fail.
        self.indexer
            .marker_index
            .extend([0; marker_index::ENTRY_SIZE]);
        self.segment.marker_index_entries += 1;
        self.append(entry, true)
    }

    /// Writes what is buffered, and returns the segments in order, from the one that the appender
    /// started with. All are sealed except the last, which is active.
    pub fn finish(mut self) -> Result<Vec<Segment>, StorageError> {
        self.flush_buffers()?;
        self.sealed_segments.push(self.segment);
        Ok(self.sealed_segments)
    }

    fn must_roll(&self, size: u64, is_in_window: bool, entry: &LogEntry) -> bool {
        let LogEntryPayload::Batches { next_offset, .. } = &entry.payload else {
            return false;
        };
        let log_bytes = self.segment.log_bytes + size;
        let fits = is_in_window
            && self
                .segment
                .may_grow_to(log_bytes, *next_offset, self.limits.size_bytes);
        let must_stay = self
            .current_segment_prewrites()
            .is_some_and(|own| entry.index < own.next_index);
        self.prewritten_successor().is_some() || (self.segment.log_bytes > 0 && !must_stay && !fits)
    }

    fn current_segment_prewrites(&self) -> Option<&PrewrittenSegment> {
        let id = self.segment.id();
        self.prewritten.iter().find(|one| one.segment == id)
    }

    /// Another segment with prewritten entries that begins where this one ends now.
    fn prewritten_successor(&self) -> Option<SegmentId> {
        PrewrittenSegment::find_by_base_offset(&self.prewritten, self.segment.next_offset)
            .filter(|id| *id != self.segment.id())
    }

    /// Adds the batches of an entry to the indexes, and returns their largest timestamp and leader epoch.
    fn index_batches(&mut self, bytes: &Bytes, term: u64) -> (i64, LeaderEpoch) {
        let mut largest = i64::MIN;
        let mut leader_epoch = LeaderEpoch(i32::try_from(term).unwrap_or(i32::MAX));
        for (at, header) in batch_headers(bytes).flatten() {
            let position = self.segment.log_bytes + at as u64;
            let timestamp =
                self.indexer
                    .index_batch(&mut self.segment, &header, &bytes[at..], position);
            largest = largest.max(timestamp);
            leader_epoch = header.leader_epoch;
        }
        (largest, leader_epoch)
    }

    fn flush_buffers(&mut self) -> Result<(), StorageError> {
        if self.sidecar.is_empty() {
            return Ok(());
        }
        if self.is_new {
            let dir = log_dir(self.files.partitions_dir(), self.group);
            self.files
                .disk()
                .create_dir_all(&dir)
                .map_err(|e| StorageError::io("cannot create", &dir, e))?;
        }
        for (position, run) in &self.batch_runs {
            let parts: Vec<IoSlice<'_>> = run.iter().map(|bytes| IoSlice::new(bytes)).collect();
            self.write_file(SegmentFileKind::Log, &parts, *position)?;
        }
        let sidecar = (SegmentFileKind::Sidecar, &self.sidecar[..]);
        for (kind, bytes) in self
            .indexer
            .pending_bytes_by_file()
            .into_iter()
            .chain([sidecar])
        {
            self.write_file(kind, &[IoSlice::new(bytes)], self.written.file_bytes(kind))?;
        }
        self.batch_runs.clear();
        self.indexer.clear();
        self.sidecar.clear();
        self.written = self.segment;
        self.is_new = false;
        Ok(())
    }

    /// Creates the file with its first byte: an idle partition has few bytes and few files.
    fn write_file(
        &self,
        kind: SegmentFileKind,
        parts: &[IoSlice<'_>],
        position: u64,
    ) -> Result<(), StorageError> {
        let size: u64 = parts.iter().map(|part| part.len() as u64).sum();
        if size == 0 {
            return Ok(());
        }
        let id = self.segment.id();
        let is_first = self.written.file_bytes(kind) == 0;
        let has_prewrites =
            kind == SegmentFileKind::Log && self.current_segment_prewrites().is_some();
        let write = || -> io::Result<_> {
            let file = self.files.open(self.group, id, kind, is_first)?;
            if position == 0 && !has_prewrites && file.size()? > 0 {
                // Left by a crash before this part of the log was checkpointed.
                file.set_size(0)?;
            }
            let buffers = self.direct_buffers.filter(|_| kind == SegmentFileKind::Log);
            let direct = buffers.and_then(|_| {
                let path = self.files.path(self.group, id, kind);
                self.files.disk().open_direct(&path, size)
            });
            match buffers.zip(direct) {
                Some((buffers, direct)) => buffers.write_at(&*file, &*direct, parts, position)?,
                None => file.write_at(parts, position)?,
            }
            write_back_full_pieces(&*file, position..position + size);
            Ok(file)
        };
        let file = write().map_err(|e| self.write_error(kind, e))?;
        let kept = self.files.record_written(self.group, id, kind, file);
        kept.map_err(|e| StorageError::io(CANNOT_SYNC, &self.files.path(self.group, id, kind), e))
    }

    fn write_error(&self, kind: SegmentFileKind, error: io::Error) -> StorageError {
        let path = self.files.path(self.group, self.segment.id(), kind);
        StorageError::io("cannot write", &path, error)
    }
}
