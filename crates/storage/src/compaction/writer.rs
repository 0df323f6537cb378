//! Writes the segment that a compaction puts in place of one or more others.
//!
//! Invariant: its files are removed unless the log adopts the segment, and no write exceeds the compaction's disk
//! space.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use chronik_types::record_batch::BatchHeader;

use super::job::{CompactionAbort, CompactionJob};
use crate::error::StorageError;
use crate::partition_log::SharedLog;
use crate::segment::indexer::SegmentIndexer;
use crate::segment::sidecar::{self, SLOT_SIZE, SidecarSlot, SlotFields};
use crate::segment::{Segment, SegmentFileKind, SegmentId};

const BUFFER_BYTES: usize = 1 << 20;

/// A segment that is being written.
pub struct CompactedSegmentWriter<'a> {
    job: &'a CompactionJob<'a>,
    log: &'a SharedLog,
    pub segment: Segment,
    /// The segments that it replaces.
    pub replaced_segments: Vec<SegmentId>,
    log_buffer: Vec<u8>,
    sidecar_buffer: Vec<u8>,
    indexer: SegmentIndexer,
    /// Bytes written to each file.
    written: HashMap<SegmentFileKind, u64>,
    keeps_files: bool,
}

impl<'a> CompactedSegmentWriter<'a> {
    /// Begins with the batches of `first` that lie before `position` in its file.
    pub fn new(
        job: &'a CompactionJob<'a>,
        first: &Segment,
        position: u64,
    ) -> Result<Self, CompactionAbort> {
        let log = job.log;
        let id = SegmentId {
            base_offset: first.base_offset,
            generation: log.allocate_generation()?,
        };
        let mut segment = Segment::new(id, first.first_index, first.created_ms);
        segment.is_sealed = true;
        segment.is_compacted = true;
        let mut writer = CompactedSegmentWriter {
            job,
            log,
            segment,
            replaced_segments: Vec::new(),
            log_buffer: Vec::new(),
            sidecar_buffer: Vec::new(),
            indexer: SegmentIndexer::default(),
            written: HashMap::new(),
            keeps_files: false,
        };
        if position > 0 {
            job.read_segment(first, &mut |slot, _, _, batch| {
                writer.append_batch(slot, batch)?;
                Ok(match writer.segment.log_bytes < position {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                })
            })?;
        }
        Ok(writer)
    }

    /// Adds what stays of a batch.
    pub fn append_batch(
        &mut self,
        slot: &SidecarSlot,
        batch: &Bytes,
    ) -> Result<(), CompactionAbort> {
        let header = BatchHeader::parse(batch).map_err(|e| {
            let path =
                self.log
                    .core
                    .files
                    .path(self.log.group, self.segment.id(), SegmentFileKind::Log);
            StorageError::io("cannot write", &path, io::Error::other(e))
        })?;
        let position = self.segment.log_bytes;
        let max_timestamp = self
            .indexer
            .index_batch(&mut self.segment, &header, batch, position);
        let fields = SlotFields {
            position,
            next_offset: header.next_offset(),
            max_timestamp,
            leader_epoch: header.leader_epoch,
        };
        let length = header.size_bytes() as u32;
        let base = header.base_offset;
        sidecar::encode_compacted(&mut self.sidecar_buffer, slot.index, base, fields, length);
        self.log_buffer.extend_from_slice(batch);
        self.segment.log_bytes += u64::from(length);
        self.segment.slots += 1;
        match self.log_buffer.len() >= BUFFER_BYTES {
            true => self.flush_buffers(),
            false => Ok(()),
        }
    }

    /// Call this when all of an old segment was added.
    pub fn finish_source_segment(&mut self, old: &Segment) {
        self.segment.next_offset = old.next_offset;
        self.segment.next_index = old.next_index;
        // If no record with a timestamp is left, this time counts for retention.
        self.segment.appended_ms = old.appended_ms.min(old.newest_ms());
        self.replaced_segments.push(old.id());
    }

    /// Writes the rest, and fsyncs everything.
    pub fn finish(&mut self) -> Result<(), CompactionAbort> {
        self.flush_buffers()?;
        let files = &self.log.core.files;
        for kind in SegmentFileKind::ALL {
            if self.segment.file_bytes(kind) > 0 {
                let (group, id) = (self.log.group, self.segment.id());
                self.log.core.sync_file(group, id, kind)?;
            }
        }
        let dir = crate::segment::log_dir(files.partitions_dir(), self.log.group);
        let synced = files.disk().sync_dir(&dir);
        synced.map_err(|e| self.log.core.handle_sync_error(&dir, e))?;
        let sidecar_bytes = self.segment.file_bytes(SegmentFileKind::Sidecar);
        assert!(
            sidecar_bytes.is_multiple_of(SLOT_SIZE as u64),
            "a sidecar of {sidecar_bytes} bytes ends within a slot"
        );
        Ok(())
    }

    /// Call this when the log has adopted the segment, so that its files are not removed.
    pub fn keep_files(mut self) {
        self.keeps_files = true;
    }

    fn flush_buffers(&mut self) -> Result<(), CompactionAbort> {
        let buffers = [
            (SegmentFileKind::Log, &mut self.log_buffer),
            (SegmentFileKind::Sidecar, &mut self.sidecar_buffer),
            (SegmentFileKind::OffsetIndex, &mut self.indexer.offset_index),
            (SegmentFileKind::TimeIndex, &mut self.indexer.time_index),
            (SegmentFileKind::MarkerIndex, &mut self.indexer.marker_index),
        ];
        for (kind, buffer) in buffers {
            if buffer.is_empty() {
                continue;
            }
            let size = self.written.entry(kind).or_default();
            self.job
                .append_to_file(self.segment.id(), kind, size, buffer)?;
            buffer.clear();
        }
        Ok(())
    }
}

impl Drop for CompactedSegmentWriter<'_> {
    fn drop(&mut self) {
        self.job.release_space(self.written.values().sum());
        // Also if the log was deleted: a later log of its Raft group may have created the directory
        // again, with other names.
        if !self.keeps_files {
            self.log
                .core
                .files
                .delete_segment_files(self.log.group, self.segment.id());
        }
    }
}
