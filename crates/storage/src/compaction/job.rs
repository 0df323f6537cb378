//! The reads and writes of one compaction: counts them, paces them, and keeps them within its room on the disk.
//!
//! Invariant: a compaction writes nothing that would leave less free space than its floor. Raft needs the rest.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_types::record_batch::BatchHeader;

use crate::error::StorageError;
use crate::partition_log::Log;
use crate::segment::sidecar::Slot;
use crate::segment::{FileKind, Segment, SegmentId};
use crate::space::SpaceWatch;

/// Segments are small if together they take at most this part of the compaction's room.
const SMALL_SEGMENT_PARTS: u64 = 16;

/// Why a step of a compaction has ended early.
#[derive(Debug)]
pub enum Halt {
    /// The caller's `pace` has asked for it.
    Cancelled,
    NoRoom,
    Failed(StorageError),
}

impl From<StorageError> for Halt {
    fn from(error: StorageError) -> Halt {
        match error.is_out_of_room() {
            true => Halt::NoRoom,
            false => Halt::Failed(error),
        }
    }
}

/// Receives a batch with its slot, header and position.
pub type Visit<'a> =
    dyn FnMut(&Slot, &BatchHeader, u64, &Bytes) -> Result<ControlFlow<()>, Halt> + 'a;

/// Lasts as long as the compaction, whose parts all share it.
pub struct Job<'a> {
    pub log: &'a Log,
    pace: &'a dyn Fn(u64) -> ControlFlow<()>,
    space: &'a SpaceWatch,
    room_at_start: u64,
    floor_bytes: u64,
    /// In this compaction's unfinished files.
    borrowed_bytes: Cell<u64>,
    /// The least that the disk would have had free without those.
    least_available: Cell<u64>,
    read_bytes: Cell<u64>,
    written_bytes: Cell<u64>,
}

impl<'a> Job<'a> {
    /// Fails if the disk has no room at all, since even the deletion of a segment is recorded in the WAL.
    pub fn new(
        log: &'a Log,
        pace: &'a dyn Fn(u64) -> ControlFlow<()>,
    ) -> Result<Self, StorageError> {
        let space = log.core.space.for_compaction()?;
        let available_bytes = space.available_now();
        if available_bytes == 0 {
            let reserve_bytes = space.found().reserve_bytes;
            return Err(StorageError::Full {
                available_bytes,
                reserve_bytes,
            });
        }
        let floor_bytes = space.compaction_floor(available_bytes);
        Ok(Job {
            log,
            pace,
            space,
            room_at_start: available_bytes.saturating_sub(floor_bytes),
            floor_bytes,
            borrowed_bytes: Cell::new(0),
            least_available: Cell::new(available_bytes),
            read_bytes: Cell::new(0),
            written_bytes: Cell::new(0),
        })
    }

    /// The bytes that were read, and those that were written.
    pub fn bytes(&self) -> (u64, u64) {
        (self.read_bytes.get(), self.written_bytes.get())
    }

    /// What the compaction's files could take at its start.
    pub fn room_at_start(&self) -> u64 {
        self.room_at_start
    }

    /// The least room that this compaction has had for its files. With more, another one may get further.
    pub fn least_room(&self) -> u64 {
        let available_bytes = self.least_available.get().min(self.space.available_now());
        available_bytes.saturating_sub(self.floor_bytes)
    }

    /// Joining segments frees next to nothing, and delays the deletion of the old ones. So it uses the disk's reserve
    /// only for small segments, of which a full disk would otherwise collect any number.
    pub fn has_room_to_join(&self, bytes: u64) -> bool {
        bytes <= self.room_at_start / SMALL_SEGMENT_PARTS
            || self.space.available_now().saturating_sub(bytes) >= self.space.found().reserve_bytes
    }

    /// Whether the log start has passed the segment for good. Retention may do that at any time.
    pub fn is_deleted(&self, segment: &Segment) -> bool {
        let state = self.log.lock();
        !state.is_compaction_outdated && segment.next_offset <= state.durable_log_start
    }

    /// Checks the segment, and passes its batches to `visit` until that breaks.
    pub fn read(&self, segment: &Segment, visit: &mut Visit<'_>) -> Result<(), Halt> {
        let (mut ended, unpaced) = (None, Cell::new(0));
        let verified = self.log.view(*segment).verify(
            &mut |slot, header, position, batch| {
                unpaced.set(unpaced.get() + batch.len() as u64);
                match visit(slot, header, position, batch) {
                    Ok(ControlFlow::Continue(())) => return Ok(()),
                    other => ended = Some(other),
                }
                // Only an error ends the check at once. This one is not looked at.
                Err(StorageError::Superseded)
            },
            &mut |bytes| {
                unpaced.set(0);
                self.read_bytes.update(|sum| sum + bytes);
                (self.pace)(bytes)
            },
        );
        match ended {
            Some(Err(halt @ (Halt::Cancelled | Halt::Failed(_)))) => return Err(halt),
            Some(ended) => return self.count_read(unpaced.get()).and(ended.map(drop)),
            None => {}
        }
        let flow = self.log.explain(segment, verified)?;
        unless_cancelled(flow.ok_or(StorageError::Superseded)?)
    }

    /// Counts and paces a read of something else than a segment's batches.
    pub fn count_read(&self, bytes: u64) -> Result<(), Halt> {
        self.read_bytes.update(|sum| sum + bytes);
        unless_cancelled((self.pace)(bytes))
    }

    /// Appends to a file that the log does not refer to, and advances its `size`. `give_back` must follow.
    pub fn write(
        &self,
        id: SegmentId,
        kind: FileKind,
        size: &mut u64,
        bytes: &[u8],
    ) -> Result<(), Halt> {
        let (added, available_bytes) = (bytes.len() as u64, self.space.available_now());
        let without_own = available_bytes.saturating_add(self.borrowed_bytes.get());
        self.least_available.update(|least| least.min(without_own));
        if available_bytes.saturating_sub(self.floor_bytes) < added {
            return Err(Halt::NoRoom);
        }
        self.log
            .core
            .write_file(self.log.group, id, kind, *size, bytes)?;
        *size += added;
        self.written_bytes.update(|sum| sum + added);
        self.borrowed_bytes.update(|sum| sum + added);
        self.space
            .borrowed_bytes
            .fetch_add(added, Ordering::Relaxed);
        unless_cancelled((self.pace)(added))
    }

    /// Files of this size were removed, or belong to the log now.
    pub fn give_back(&self, size: u64) {
        self.borrowed_bytes.update(|sum| sum - size);
        self.space.borrowed_bytes.fetch_sub(size, Ordering::Relaxed);
    }
}

fn unless_cancelled(flow: ControlFlow<()>) -> Result<(), Halt> {
    flow.continue_value().ok_or(Halt::Cancelled)
}
