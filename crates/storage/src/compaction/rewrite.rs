//! The second half of a compaction pass: decides what stays of each batch, and writes it to a new segment.
//!
//! Invariant: a batch that stays keeps its base offset and last offset, so no offset changes its
//! meaning. A batch of records that is removed leaves a gap, but never at the end of the log.

use std::collections::{HashMap, HashSet};
use std::io;

use bytes::Bytes;
use chronik_records::edit::{self, Filtered};
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::keys::Learned;
use crate::error::StorageError;
use crate::partition_log::Log;
use crate::segment::indexer::Indexer;
use crate::segment::sidecar::{self, Place, SLOT_SIZE, Slot};
use crate::segment::{FileKind, Segment, SegmentId};

const BUFFER_BYTES: usize = 1 << 20;
/// Time until a marker that had to stay is checked again.
const RETRY_AFTER_MS: i64 = 60 * 60 * 1000;

/// Decides what stays. It must see the batches in order, from the first one of the log.
pub struct Retention<'a> {
    pub learned: &'a Learned,
    pub now_ms: i64,
    pub delete_retention_ms: i64,
    pub active_producers: &'a HashMap<ProducerId, Offset>,
    /// The end of what is committed.
    pub limit: Offset,
    /// Producers with remaining batches, perhaps without records, of a transaction whose marker is
    /// still to come.
    pub has_batches: HashSet<i64>,
    pub records_removed: u64,
    pub unreadable_batches: u64,
}

impl Retention<'_> {
    /// Returns what stays of a batch. A batch that cannot be read stays as it is: it is too large, or an
    /// earlier version accepted it, which took whatever producers sent.
    pub fn of(&mut self, header: &BatchHeader, batch: &Bytes) -> Filtered {
        let is_known = header.next_offset() <= self.learned.end;
        let result = match (is_known, header.is_control()) {
            (true, true) => self.marker(header, batch),
            (true, false) => self.data(header, batch),
            (false, _) => Ok(Filtered::Whole),
        };
        result.unwrap_or_else(|_| {
            self.unreadable_batches += 1;
            if header.is_transactional() && !header.is_control() {
                self.has_batches.insert(header.producer_id.0);
            }
            Filtered::Whole
        })
    }

    /// A marker stays as long as batches of its transaction do, and then until consumers had enough
    /// time to read it.
    fn marker(&mut self, header: &BatchHeader, batch: &Bytes) -> io::Result<Filtered> {
        let body = edit::body_of(header, batch)?;
        let found = edit::records_of(header, &body)?;
        if edit::is_abort(&found).is_none() || self.has_batches.remove(&header.producer_id.0) {
            return Ok(Filtered::Whole);
        }
        match header.delete_horizon_ms() {
            None => {
                let all = vec![true; found.len()];
                edit::filter(header, batch, &found, &all, Some(self.horizon()))
            }
            Some(horizon) if horizon > self.now_ms => Ok(Filtered::Whole),
            Some(_) if self.is_needed_empty(header) => {
                // Set a later horizon, or compaction would be due again at once.
                let all = vec![true; found.len()];
                let later = self.now_ms.saturating_add(RETRY_AFTER_MS);
                let horizon = self.horizon().max(later);
                edit::filter(header, batch, &found, &all, Some(horizon))
            }
            Some(_) => {
                self.records_removed += found.len() as u64;
                Ok(Filtered::Nothing)
            }
        }
    }

    fn data(&mut self, header: &BatchHeader, batch: &Bytes) -> io::Result<Filtered> {
        let body = edit::body_of(header, batch)?;
        let found = edit::records_of(header, &body)?;
        let is_aborted = self.learned.is_aborted(header);
        let is_over = header
            .delete_horizon_ms()
            .is_some_and(|at| at <= self.now_ms);
        let mut has_tombstone = false;
        let mut keep = Vec::with_capacity(found.len());
        for record in &found {
            let offset = header.base_offset.plus(i64::from(record.offset_delta));
            // Records without a key are removed, as in Kafka.
            let is_newest = record
                .key
                .is_some_and(|key| !self.learned.is_superseded(key, offset));
            let stays = !is_aborted && is_newest && (record.value.is_some() || !is_over);
            has_tombstone |= stays && record.value.is_none();
            keep.push(stays);
        }
        let kept = keep.iter().filter(|keep| **keep).count();
        self.records_removed += (found.len() - kept) as u64;
        let needs_horizon = has_tombstone && header.delete_horizon_ms().is_none();
        let new_horizon = needs_horizon.then(|| self.horizon());
        let left = match edit::filter(header, batch, &found, &keep, new_horizon)? {
            Filtered::Nothing if !self.is_needed_empty(header) => Filtered::Nothing,
            Filtered::Nothing if found.is_empty() => Filtered::Whole,
            Filtered::Nothing => Filtered::Part(edit::emptied(header, batch)?),
            other => other,
        };
        if left != Filtered::Nothing && header.is_transactional() {
            self.has_batches.insert(header.producer_id.0);
        }
        Ok(left)
    }

    fn horizon(&self) -> i64 {
        self.now_ms.saturating_add(self.delete_retention_ms)
    }

    /// Whether the batch stays even without records that anybody needs. Consumers that read a log to its end wait until
    /// their position has reached it, so the last batch must lead them there.
    fn is_needed_empty(&self, header: &BatchHeader) -> bool {
        header.next_offset() == self.limit || self.is_last_of_producer(header)
    }

    /// The last batch of a producer is needed to recognize it if the producer sends it again.
    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        header.is_idempotent()
            && self.active_producers.get(&header.producer_id) == Some(&header.last_offset())
    }
}

/// A segment that is written to replace others. Its files are removed unless the log takes it over.
pub struct Writer<'a> {
    log: &'a Log,
    pub segment: Segment,
    /// The segments that it replaces.
    pub old: Vec<SegmentId>,
    pub is_changed: bool,
    log_buffer: Vec<u8>,
    sidecar_buffer: Vec<u8>,
    indexer: Indexer,
    /// Bytes written to each file.
    written: HashMap<FileKind, u64>,
    is_taken: bool,
}

impl<'a> Writer<'a> {
    pub fn new(log: &'a Log, first: &Segment) -> Result<Self, StorageError> {
        let id = SegmentId {
            base_offset: first.base_offset,
            generation: log.take_generation()?,
        };
        let mut segment = Segment::new(id, first.first_index, first.created_ms);
        segment.is_sealed = true;
        segment.is_compacted = true;
        Ok(Writer {
            log,
            segment,
            old: Vec::new(),
            is_changed: false,
            log_buffer: Vec::new(),
            sidecar_buffer: Vec::new(),
            indexer: Indexer::default(),
            written: HashMap::new(),
            is_taken: false,
        })
    }

    /// Adds what stays of a batch. Returns the bytes that were written to the disk.
    pub fn batch(&mut self, slot: &Slot, batch: &Bytes) -> Result<u64, StorageError> {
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
            false => Ok(0),
        }
    }

    /// Call this when all of an old segment was added.
    pub fn end_of(&mut self, old: &Segment) {
        self.segment.next_offset = old.next_offset;
        self.segment.next_index = old.next_index;
        self.segment.appended_ms = old.appended_ms;
        self.is_changed |= !self.old.is_empty();
        self.old.push(old.id());
    }

    /// Writes the rest, and fsyncs everything.
    pub fn finish(&mut self) -> Result<u64, StorageError> {
        let bytes = self.write()?;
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
        Ok(bytes)
    }

    /// The log has taken over this segment: keeps the files.
    pub fn taken(mut self) {
        self.is_taken = true;
    }

    fn write(&mut self) -> Result<u64, StorageError> {
        let mut total = 0;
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
            let position = self.written.entry(kind).or_default();
            self.log
                .core
                .write_file(self.log.group, self.segment.id(), kind, *position, buffer)?;
            *position += buffer.len() as u64;
            total += buffer.len() as u64;
            buffer.clear();
        }
        Ok(total)
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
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
