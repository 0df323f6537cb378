//! How the transactions in the part of a log that is not clean have ended.
//!
//! Invariant: compaction has removed the aborted records below the clean offset, so all that are left there count.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};

use chronik_records::marker::TransactionEnd;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;

use super::job::{CompactionAbort, CompactionJob};
use crate::error::StorageError;
use crate::segment::{Segment, SegmentFileKind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchTransactionState {
    /// A batch outside of a transaction counts as committed, too.
    Committed,
    Aborted,
    /// No marker was found.
    Open,
    /// Its marker may be in a damaged segment.
    Unknown,
}

pub struct TransactionOutcomes {
    cleaned: Offset,
    /// The markers of each producer, in order. Those of the same kind that follow each other share an entry: the offset
    /// of the last one, and whether they abort.
    markers: HashMap<ProducerId, Vec<(Offset, bool)>>,
    /// The offsets of the damaged segments whose markers cannot be read, in order. No entry reaches across one.
    unreadable: Vec<Range<Offset>>,
}

impl TransactionOutcomes {
    /// Reads the markers from `cleaned` on in the `dirty` segments, and those after them up to `limit`.
    pub fn read(
        job: &CompactionJob<'_>,
        dirty: &[Segment],
        cleaned: Offset,
        limit: Offset,
    ) -> Result<TransactionOutcomes, CompactionAbort> {
        let mut outcomes = TransactionOutcomes {
            cleaned,
            markers: HashMap::new(),
            unreadable: Vec::new(),
        };
        for segment in dirty
            .iter()
            .filter(|segment| segment.marker_index_entries > 0)
        {
            let visited = job
                .log
                .segment_view(*segment)
                .visit_markers(cleaned, &mut |end| outcomes.add_marker(end));
            match job.log.interpret_segment_read(segment, visited) {
                Err(StorageError::Corrupt { .. }) if job.is_segment_damaged(segment) => {
                    let offsets = segment.base_offset..segment.next_offset;
                    outcomes.unreadable.push(offsets);
                }
                visited => visited?.map(drop).ok_or(StorageError::Superseded)?,
            }
            job.count_and_throttle_read(segment.file_bytes(SegmentFileKind::MarkerIndex))?;
        }
        if let Some(last) = dirty.last() {
            let add = &mut |end| outcomes.add_marker(end);
            match job.log.visit_markers(last.next_offset, limit, true, add) {
                // The log start has passed the segments.
                Err(StorageError::OffsetOutOfRange { .. }) => Err(StorageError::Superseded),
                // Transactions that end from there on count as open.
                Err(StorageError::Corrupt { .. }) => Ok(()),
                other => other,
            }?;
        }
        Ok(outcomes)
    }

    fn add_marker(&mut self, end: TransactionEnd) -> ControlFlow<()> {
        let readable_from = self.unreadable.last().map_or(Offset::ZERO, |it| it.end);
        let markers = self.markers.entry(end.producer_id).or_default();
        match markers.last_mut() {
            Some((last, is_abort)) if *is_abort == end.is_abort && *last >= readable_from => {
                *last = end.offset
            }
            _ => markers.push((end.offset, end.is_abort)),
        }
        ControlFlow::Continue(())
    }

    pub fn are_all_readable(&self) -> bool {
        self.unreadable.is_empty()
    }

    /// The outcome of a batch of records.
    pub fn state_of_batch(&self, header: &BatchHeader) -> BatchTransactionState {
        if !header.is_transactional() || header.base_offset < self.cleaned {
            return BatchTransactionState::Committed;
        }
        let markers = self.markers.get(&header.producer_id);
        let markers = markers.map_or(&[][..], Vec::as_slice);
        let next = markers.get(markers.partition_point(|(last, _)| *last < header.base_offset));
        let unreadable = (self.unreadable.iter()).find(|it| it.end > header.base_offset);
        if unreadable.is_some_and(|it| next.is_none_or(|(last, _)| *last >= it.start)) {
            return BatchTransactionState::Unknown;
        }
        match next {
            Some((_, false)) => BatchTransactionState::Committed,
            Some((_, true)) => BatchTransactionState::Aborted,
            None => BatchTransactionState::Open,
        }
    }
}
