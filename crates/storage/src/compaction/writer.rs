//! Writes the segment that a compaction puts in place of one or more others.
//!
//! Invariant: its files are removed unless the log takes it over, and no write goes beyond the compaction's room.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;

use bytes::Bytes;
use chronik_types::record_batch::BatchHeader;

use super::job::{Halt, Job};
use crate::error::StorageError;
use crate::partition_log::Log;
use crate::segment::indexer::Indexer;
use crate::segment::sidecar::{self, Place, SLOT_SIZE, Slot};
use crate::segment::{FileKind, Segment, SegmentId};

const BUFFER_BYTES: usize = 1 << 20;

/// A segment that is being written.
pub struct Writer<'a> {
    job: &'a Job<'a>,
    log: &'a Log,
    pub segment: Segment,
    /// The segments that it replaces.
    pub old: Vec<SegmentId>,
    log_buffer: Vec<u8>,
    sidecar_buffer: Vec<u8>,
    indexer: Indexer,
    /// Bytes written to each file.
    written: HashMap<FileKind, u64>,
    is_taken: bool,
}

impl<'a> Writer<'a> {
    /// Begins with the batches of `first` that lie before `position` in its file.
    pub fn new(job: &'a Job<'a>, first: &Segment, position: u64) -> Result<Self, Halt> {
        let log = job.log;
        let id = SegmentId {
            base_offset: first.base_offset,
            generation: log.take_generation()?,
        };
        let mut segment = Segment::new(id, first.first_index, first.created_ms);
        segment.is_sealed = true;
        segment.is_compacted = true;
        let mut writer = Writer {
            job,
            log,
            segment,
            old: Vec::new(),
            log_buffer: Vec::new(),
            sidecar_buffer: Vec::new(),
            indexer: Indexer::default(),
            written: HashMap::new(),
            is_taken: false,
        };
        if position > 0 {
            job.read(first, &mut |slot, _, _, batch| {
                writer.batch(slot, batch)?;
                Ok(match writer.segment.log_bytes < position {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                })
            })?;
        }
        Ok(writer)
    }

    /// Adds what stays of a batch.
    pub fn batch(&mut self, slot: &Slot, batch: &Bytes) -> Result<(), Halt> {
        let header = BatchHeader::parse(batch).map_err(|e| {
            let path = self
                .log
                .core
                .files
                .path(self.log.group, self.segment.id(), FileKind::Log);
            StorageError::io("cannot write", &path, io::Error::other(e))
        })?;
        let position = self.segment.log_bytes;
        let max_timestamp = self
            .indexer
            .add(&mut self.segment, &header, batch, position);
        let place = Place {
            position,
            next_offset: header.next_offset(),
            max_timestamp,
            leader_epoch: header.leader_epoch,
        };
        let length = header.size_bytes() as u32;
        let base = header.base_offset;
        sidecar::encode_compacted(&mut self.sidecar_buffer, slot.index, base, place, length);
        self.log_buffer.extend_from_slice(batch);
        self.segment.log_bytes += u64::from(length);
        self.segment.slots += 1;
        match self.log_buffer.len() >= BUFFER_BYTES {
            true => self.write(),
            false => Ok(()),
        }
    }

    /// Call this when all of an old segment was added.
    pub fn end_of(&mut self, old: &Segment) {
        self.segment.next_offset = old.next_offset;
        self.segment.next_index = old.next_index;
        self.segment.appended_ms = old.appended_ms;
        self.old.push(old.id());
    }

    /// Writes the rest, and fsyncs everything.
    pub fn finish(&mut self) -> Result<(), Halt> {
        self.write()?;
        let files = &self.log.core.files;
        for kind in FileKind::ALL {
            if self.segment.file_bytes(kind) > 0 {
                let (group, id) = (self.log.group, self.segment.id());
                self.log.core.sync_file(group, id, kind)?;
            }
        }
        let dir = crate::segment::dir_of(files.partitions(), self.log.group);
        let synced = files.disk().sync_dir(&dir);
        synced.map_err(|e| self.log.core.sync_failed(&dir, e))?;
        let sidecar_bytes = self.segment.file_bytes(FileKind::Sidecar);
        assert!(
            sidecar_bytes.is_multiple_of(SLOT_SIZE as u64),
            "a sidecar of {sidecar_bytes} bytes ends within a slot"
        );
        Ok(())
    }

    /// The log has taken over this segment: keeps the files.
    pub fn taken(mut self) {
        self.is_taken = true;
    }

    fn write(&mut self) -> Result<(), Halt> {
        let buffers = [
            (FileKind::Log, &mut self.log_buffer),
            (FileKind::Sidecar, &mut self.sidecar_buffer),
            (FileKind::OffsetIndex, &mut self.indexer.offset_index),
            (FileKind::TimeIndex, &mut self.indexer.time_index),
            (FileKind::MarkerIndex, &mut self.indexer.marker_index),
        ];
        for (kind, buffer) in buffers {
            if buffer.is_empty() {
                continue;
            }
            let size = self.written.entry(kind).or_default();
            self.job.write(self.segment.id(), kind, size, buffer)?;
            buffer.clear();
        }
        Ok(())
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        self.job.give_back(self.written.values().sum());
        // Also if the log was deleted: a later log of its Raft group may have created the directory
        // again, with other names.
        if !self.is_taken {
            self.log
                .core
                .files
                .remove(self.log.group, self.segment.id());
        }
    }
}
