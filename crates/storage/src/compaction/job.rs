//! The reads and writes of one compaction: counts them, throttles them, and keeps them within its share of the disk
//! space.
//!
//! Invariant: a compaction writes nothing that would leave less free space than its floor. Raft needs the rest.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_types::record_batch::BatchHeader;

use crate::error::StorageError;
use crate::partition_log::SharedLog;
use crate::partition_log::state::LogState;
use crate::segment::sidecar::SidecarSlot;
use crate::segment::{Segment, SegmentFileKind, SegmentId};
use crate::space::DiskSpaceMonitor;

/// Segments are small if together they take at most this part of the compaction's disk space.
const SMALL_SEGMENT_PARTS: u64 = 16;

/// Why a step of a compaction has ended early.
#[derive(Debug)]
pub enum CompactionAbort {
    /// The caller's `throttle` has returned `Break`.
    Cancelled,
    NoSpace,
    Failed(StorageError),
}

impl From<StorageError> for CompactionAbort {
    fn from(error: StorageError) -> CompactionAbort {
        match error.is_out_of_space() {
            true => CompactionAbort::NoSpace,
            false => CompactionAbort::Failed(error),
        }
    }
}

/// Receives a batch with its slot, header and position.
pub type CompactionBatchVisitor<'a> = dyn FnMut(&SidecarSlot, &BatchHeader, u64, &Bytes) -> Result<ControlFlow<()>, CompactionAbort>
    + 'a;

/// Lasts as long as the compaction, whose parts all share it.
pub struct CompactionJob<'a> {
    pub log: &'a SharedLog,
    throttle: &'a dyn Fn(u64) -> ControlFlow<()>,
    space: &'a DiskSpaceMonitor,
    free_bytes_at_start: u64,
    floor_bytes: u64,
    /// Bytes in this compaction's unfinished files.
    temporary_bytes: Cell<u64>,
    /// The least that the disk would have had free without those.
    min_available_bytes: Cell<u64>,
    read_bytes: Cell<u64>,
    written_bytes: Cell<u64>,
    /// Sorted.
    damaged: Vec<SegmentId>,
}

impl<'a> CompactionJob<'a> {
    /// Fails if the disk has no room at all, since even the deletion of a segment is recorded in the WAL.
    pub fn new(
        log: &'a SharedLog,
        throttle: &'a dyn Fn(u64) -> ControlFlow<()>,
    ) -> Result<Self, StorageError> {
        let space = log.core.folders.check_space_for_compaction()?;
        let available_bytes = space.query_available_bytes();
        if available_bytes == 0 {
            let reserve_bytes = space.cached_space().reserve_bytes;
            return Err(StorageError::Full {
                available_bytes,
                reserve_bytes,
            });
        }
        let floor_bytes = space.compaction_floor(available_bytes);
        Ok(CompactionJob {
            log,
            throttle,
            space,
            free_bytes_at_start: available_bytes.saturating_sub(floor_bytes),
            floor_bytes,
            temporary_bytes: Cell::new(0),
            min_available_bytes: Cell::new(available_bytes),
            read_bytes: Cell::new(0),
            written_bytes: Cell::new(0),
            damaged: Vec::new(),
        })
    }

    /// The bytes that were read, and those that were written.
    pub fn read_and_written_bytes(&self) -> (u64, u64) {
        (self.read_bytes.get(), self.written_bytes.get())
    }

    /// What the compaction's files could take at its start.
    pub fn free_bytes_at_start(&self) -> u64 {
        self.free_bytes_at_start
    }

    /// The least space that this compaction has had for its files. With more, another one may get further.
    pub fn min_free_bytes(&self) -> u64 {
        let available_bytes = self
            .min_available_bytes
            .get()
            .min(self.space.query_available_bytes());
        available_bytes.saturating_sub(self.floor_bytes)
    }

    /// Merging segments frees next to nothing, and delays the deletion of the old ones. So it uses the disk's reserve
    /// only for small segments, of which a full disk would otherwise collect any number.
    pub fn has_space_to_merge(&self, bytes: u64) -> bool {
        bytes <= self.free_bytes_at_start / SMALL_SEGMENT_PARTS
            || self.space.query_available_bytes().saturating_sub(bytes)
                >= self.space.cached_space().reserve_bytes
    }

    pub fn is_segment_damaged(&self, segment: &Segment) -> bool {
        self.damaged.binary_search(&segment.id()).is_ok()
    }

    /// Whether the log had any damage at the start.
    pub fn is_log_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Leaves out the segments that are known to be damaged now. Damage that is found later ends the compaction.
    pub fn leave_out_damage(&mut self, state: &LogState) {
        self.damaged = state.damaged.iter().map(|it| it.id).collect();
        self.damaged.sort_unstable();
    }

    /// Whether the log start has passed the segment for good. Retention may do that at any time.
    pub fn is_segment_deleted(&self, segment: &Segment) -> bool {
        let state = self.log.lock();
        !state.is_compaction_outdated && segment.next_offset <= state.durable_log_start
    }

    /// Checks the segment, and passes its batches to `visit` until that breaks.
    pub fn read_segment(
        &self,
        segment: &Segment,
        visit: &mut CompactionBatchVisitor<'_>,
    ) -> Result<(), CompactionAbort> {
        let (mut ended, unthrottled_bytes) = (None, Cell::new(0));
        let verified = self.log.segment_view(*segment).verify(
            &mut |slot, header, position, batch| {
                unthrottled_bytes.set(unthrottled_bytes.get() + batch.len() as u64);
                match visit(slot, header, position, batch) {
                    Ok(ControlFlow::Continue(())) => return Ok(()),
                    other => ended = Some(other),
                }
                // Only an error ends the check at once. This one is ignored below.
                Err(StorageError::Superseded)
            },
            &mut |bytes| {
                unthrottled_bytes.set(0);
                self.read_bytes.update(|sum| sum + bytes);
                (self.throttle)(bytes)
            },
        );
        match ended {
            Some(Err(halt @ (CompactionAbort::Cancelled | CompactionAbort::Failed(_)))) => {
                return Err(halt);
            }
            Some(ended) => {
                return self
                    .count_and_throttle_read(unthrottled_bytes.get())
                    .and(ended.map(drop));
            }
            None => {}
        }
        let flow = self.log.interpret_segment_read(segment, verified)?;
        check_cancelled(flow.ok_or(StorageError::Superseded)?)
    }

    /// Counts and throttles a read of something other than a segment's batches.
    pub fn count_and_throttle_read(&self, bytes: u64) -> Result<(), CompactionAbort> {
        self.read_bytes.update(|sum| sum + bytes);
        check_cancelled((self.throttle)(bytes))
    }

    /// Appends to a file that the log does not refer to, and advances its `size`. `release_space` must follow.
    pub fn append_to_file(
        &self,
        id: SegmentId,
        kind: SegmentFileKind,
        size: &mut u64,
        bytes: &[u8],
    ) -> Result<(), CompactionAbort> {
        let (added, available_bytes) = (bytes.len() as u64, self.space.query_available_bytes());
        let without_own = available_bytes.saturating_add(self.temporary_bytes.get());
        self.min_available_bytes
            .update(|least| least.min(without_own));
        if available_bytes.saturating_sub(self.floor_bytes) < added {
            return Err(CompactionAbort::NoSpace);
        }
        self.log
            .core
            .write_file(self.log.group, id, kind, *size, bytes)?;
        *size += added;
        self.written_bytes.update(|sum| sum + added);
        self.temporary_bytes.update(|sum| sum + added);
        self.space
            .compaction_temporary_bytes
            .fetch_add(added, Ordering::Relaxed);
        check_cancelled((self.throttle)(added))
    }

    /// Call this when files of this size were removed, or belong to the log now.
    pub fn release_space(&self, size: u64) {
        self.temporary_bytes.update(|sum| sum - size);
        self.space
            .compaction_temporary_bytes
            .fetch_sub(size, Ordering::Relaxed);
    }
}

fn check_cancelled(flow: ControlFlow<()>) -> Result<(), CompactionAbort> {
    flow.continue_value().ok_or(CompactionAbort::Cancelled)
}
