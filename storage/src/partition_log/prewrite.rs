//! Decides which appends are prewritten: written to their segment before they are committed, and not to the WAL.
//!
//! ```text
//! 00000000000000000000.log   [ flushed ][ gap: small entries ][ prewritten ][ gap ][ prewritten ]
//!                                       ^ the segment's end
//! ```
//!
//! The flusher later fills the gaps, and moves the segment's end. Invariant: while the WAL may need the bytes of a
//! prewritten entry, nothing overwrites or removes them:
//! - Only the last segment of the last checkpoint takes them, so recovery knows the file, and its name is durable.
//! - The segment is not sealed, replaced or deleted before `prewritten_next`, except after `Flusher::end_prewrites`.
//! - Nothing is prewritten while a truncation is not durable, since a crash would bring the old entries back.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use chronik_types::record_batch::crc32c;

use super::state::{LogState, TailEntry};
use super::write::check_batches;
use crate::disk::Disk;
use crate::entry::Payload;
use crate::error::OpenError;
use crate::segment::{FileKind, Segment, SegmentId, file_name};
use crate::wal::Reference;

impl LogState {
    /// The segment and position for the batches of `entries`, which are appended next. `None`: they go to the WAL.
    pub fn prewrite_place(
        &self,
        entries: &[TailEntry],
        from_bytes: usize,
    ) -> Option<(SegmentId, u64)> {
        let size = batch_bytes(entries.iter());
        if size < from_bytes.max(1) as u64 || !self.pending_truncations.is_empty() {
            return None;
        }
        let active = self.segments.last();
        let active = active
            .filter(|active| !active.is_sealed && Some(active.id()) == self.prewrite_segment)?;
        let position = self.position_in(active, self.next_index());
        let next_offset = entries.iter().map(|entry| entry.next_offset).max()?;
        let fits = active.may_grow_to(position + size, next_offset, self.segment_bytes);
        fits.then_some((active.id(), position))
    }

    /// Where an unflushed entry will lie if all entries before it go to the active segment.
    fn position_in(&self, active: &Segment, index: u64) -> u64 {
        let [from, to] = [self.flushed_next, index].map(|index| (index - self.tail_first) as usize);
        active.log_bytes + batch_bytes(self.tail.range(from..to))
    }

    /// Whether the WAL may refer to bytes behind the end of the active segment.
    pub fn has_prewritten(&self) -> bool {
        self.prewritten_next > self.flushed_next
    }

    /// The size of the active segment's log file with its prewritten entries; `None` if it has none. Only for recovery,
    /// where no truncation is pending.
    pub fn prewritten_end(&self) -> Option<(SegmentId, u64)> {
        let active = self.segments.last().filter(|_| self.has_prewritten())?;
        Some((active.id(), self.position_in(active, self.prewritten_next)))
    }

    /// The flusher has to write the entries from `index` on, after all.
    pub fn forget_prewritten(&mut self, index: u64) {
        let from = (index.saturating_sub(self.tail_first) as usize).min(self.tail.len());
        let entries = self.tail.range_mut(from..);
        entries.for_each(|entry| entry.is_prewritten = false);
    }

    /// Reads the batches of replayed entries from the active segment in `dir`. Those that the log no longer has are
    /// left out: their bytes may be gone.
    pub fn load_prewritten(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        references: &BTreeMap<u64, Reference>,
    ) -> Result<(), OpenError> {
        let mut end = self
            .segments
            .last()
            .map(|active| (active.id(), active.log_bytes));
        for index in self.flushed_next..self.prewritten_next {
            let entry = &mut self.tail[(index - self.tail_first) as usize];
            let Payload::Batches {
                bytes,
                base_offset,
                next_offset,
            } = &mut entry.entry.payload
            else {
                continue;
            };
            if let Some(reference) = references.get(&index) {
                let file = dir.join(file_name(reference.segment, FileKind::Log));
                let corrupt = |why: &str| OpenError::Corrupt {
                    file: file.clone(),
                    position: reference.position,
                    why: format!("the WAL refers to entry {index} here, but {why}"),
                };
                if end != Some((reference.segment, reference.position)) {
                    return Err(corrupt("the entries before it end elsewhere"));
                }
                *bytes = read(disk, &file, reference)?
                    .ok_or_else(|| corrupt("it is missing or damaged"))?;
                check_batches(bytes, *base_offset, *next_offset).map_err(|why| corrupt(&why))?;
                entry.is_prewritten = true;
                if index < self.ready_next {
                    self.ready_bytes += bytes.len();
                }
            }
            end = end.map(|(segment, position)| (segment, position + bytes.len() as u64));
        }
        Ok(())
    }
}

fn batch_bytes<'a>(entries: impl Iterator<Item = &'a TailEntry>) -> u64 {
    let batches = entries.filter_map(|entry| entry.entry.batches());
    batches.map(|bytes| bytes.len() as u64).sum()
}

/// `None` if the file does not have these bytes.
fn read(disk: &dyn Disk, path: &Path, reference: &Reference) -> Result<Option<Bytes>, OpenError> {
    let failed = |source| OpenError::Io {
        operation: "cannot read",
        file: path.to_owned(),
        source,
    };
    let end = reference
        .position
        .saturating_add(u64::from(reference.length));
    if disk.file_size(path).map_err(failed)? < Some(end) {
        return Ok(None);
    }
    let file = disk.open(path, false).map_err(failed)?;
    let bytes = file.read_exact_at(reference.length as usize, reference.position);
    let bytes = bytes.map_err(failed)?;
    Ok((crc32c(&bytes) == reference.crc).then(|| bytes.into()))
}
