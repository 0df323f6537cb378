//! Describes a log up to one of its entries, for a replica that is going to copy it.
//!
//! Invariant: a description names committed entries, and holds nothing back. Retention and compaction may remove what
//! it names, and the receiver then requests a new one.

use std::ops::Range;

use chronik_types::offset::Offset;

use super::segment_source::SegmentSlice;
use crate::entry::{LastPurgedEntry, TermStart};
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment};
use crate::partition_log::PartitionLog;
use crate::partition_log::state::LogState;
use crate::segment::Segment;

impl PartitionLog {
    /// Describes the log up to entry `upto_index`, which must be committed, durable here, and not below the last purged
    /// entry. The copy's log starts at `from`, unless this one starts later. A segment begins with each entry in
    /// `split_at`, which is sorted, unless that is compacted. Moves the entries to segments first. Waits for the disk.
    pub fn build_manifest(
        &self,
        from: Offset,
        upto_index: u64,
        split_at: &[u64],
    ) -> Result<LogManifest, StorageError> {
        let log = &self.log;
        log.flush_below(upto_index.saturating_add(1))?;
        let (purged, term) = {
            let state = log.lock();
            log.check_usable(&state)?;
            let is_purged = state.purged.is_some_and(|purged| upto_index < purged.index);
            let term = state.term_at(upto_index);
            match term {
                Some(term) if !is_purged && upto_index < state.flushed_next => (state.purged, term),
                _ => return Err(log.index_out_of_range_error(&state, upto_index)),
            }
        };
        let next_offset = match purged {
            Some(LastPurgedEntry {
                index, next_offset, ..
            }) if index == upto_index => Some(next_offset),
            _ => log.end_offset_after_entry(upto_index)?,
        };
        let state = log.lock();
        let next_offset = match next_offset {
            // Entries that were purged since then may have been compacted, and could not be cut.
            Some(next_offset) if !state.is_deleted && state.purged == purged => next_offset,
            _ => return Err(log.index_out_of_range_error(&state, upto_index)),
        };
        let log_start_offset = state.log_start.max(from).min(next_offset);
        let (segments, term_starts) =
            state.segments_and_terms_through(upto_index, log_start_offset);
        let cleaned_offset = state.cleaned_offset.min(next_offset);
        drop(state);
        let mut segments = self.describe_split_segments(&segments, upto_index, split_at)?;
        segments.retain(|segment| segment.next_offset > log_start_offset);
        Ok(LogManifest {
            log_start_offset,
            next_offset,
            last_index: upto_index,
            last_term: term,
            term_starts,
            cleaned_offset,
            segments,
        })
    }

    /// Describes the log's files up to entry `upto_index`, which must be committed and durable here,
    /// but may be purged. Another replica uses them to repair damaged files, and needs no replica
    /// state with them. Moves the entries to segments first. Waits for the disk.
    pub fn build_files_manifest(&self, upto_index: u64) -> Result<LogManifest, StorageError> {
        let log = &self.log;
        log.flush_below(upto_index.saturating_add(1))?;
        let state = log.lock();
        log.check_usable(&state)?;
        if upto_index >= state.flushed_next {
            return Err(log.index_out_of_range_error(&state, upto_index));
        }
        let (log_start, cleaned_offset) = (state.log_start, state.cleaned_offset);
        let (segments, term_starts) = state.segments_and_terms_through(upto_index, log_start);
        let last_term = state.stored_term_at(upto_index);
        drop(state);
        let is_uncuttable = |last: &Segment| last.is_compacted && last.next_index > upto_index + 1;
        if segments.last().is_some_and(is_uncuttable) {
            return Err(self.not_repaired_error("its last segment was compacted and cannot be cut"));
        }
        let segments = self.describe_split_segments(&segments, upto_index, &[])?;
        let last = segments.last();
        let last = last.ok_or_else(|| self.not_repaired_error("no segments are left"))?;
        Ok(LogManifest {
            log_start_offset: log_start.min(last.next_offset),
            next_offset: last.next_offset,
            last_index: upto_index,
            last_term,
            term_starts,
            cleaned_offset: cleaned_offset.min(last.next_offset),
            segments,
        })
    }

    /// Describes what is left here of these entries, whose records had these offsets, for a replica whose compacted
    /// segment is damaged. The manifest has the clean offset of the whole log. Waits for the disk.
    pub(super) fn build_range_manifest(
        &self,
        indexes: Range<u64>,
        offsets: Range<Offset>,
    ) -> Result<LogManifest, StorageError> {
        let log = &self.log;
        log.flush_below(indexes.end)?;
        let state = log.lock();
        log.check_usable(&state)?;
        if indexes.is_empty() || indexes.end > state.flushed_next {
            return Err(self.not_repaired_error("it does not have these entries"));
        }
        let (last_index, cleaned_offset) = (indexes.end - 1, state.cleaned_offset);
        let (stored, term_starts) = state.segments_and_terms_through(last_index, offsets.start);
        let last_term = state.stored_term_at(last_index);
        drop(state);
        let mut segments = Vec::new();
        for segment in stored.iter().filter(|it| it.base_offset < offsets.end) {
            let part = segment.first_index.max(indexes.start)..segment.next_index.min(indexes.end);
            segments.push(
                SegmentSlice::locate(log, segment, part, &offsets)?.describe(log.core.storage_id),
            );
        }
        let (first, last) = segments
            .first()
            .zip(segments.last())
            .ok_or_else(|| self.not_repaired_error("no segments are left"))?;
        Ok(LogManifest {
            log_start_offset: first.base_offset,
            next_offset: last.next_offset,
            last_index,
            last_term,
            term_starts,
            cleaned_offset,
            segments,
        })
    }

    /// Describes the segments, cut after entry `upto_index` and split before each entry in `split_at`.
    fn describe_split_segments(
        &self,
        segments: &[Segment],
        upto_index: u64,
        split_at: &[u64],
    ) -> Result<Vec<ManifestSegment>, StorageError> {
        let mut described: Vec<ManifestSegment> = Vec::with_capacity(segments.len());
        for segment in segments {
            let (mut first, end) = (segment.first_index, segment.next_index.min(upto_index + 1));
            let inside = &split_at[split_at.partition_point(|index| *index <= first)..];
            let inside = inside.iter().copied();
            let inside = inside.take_while(|index| *index < end && !segment.is_compacted);
            for next in inside.chain([end]) {
                // A part without records would have the name of its successor. A copy can do without its entries.
                described.pop_if(|last| last.base_offset == last.next_offset);
                let piece = SegmentSlice::locate(
                    &self.log,
                    segment,
                    first..next,
                    &(segment.base_offset..segment.next_offset),
                )?;
                described.push(piece.describe(self.log.core.storage_id));
                first = next;
            }
        }
        Ok(described)
    }
}

impl LogState {
    /// The segments from `log_start` up to an entry, and the terms up to it.
    fn segments_and_terms_through(
        &self,
        index: u64,
        log_start: Offset,
    ) -> (Vec<Segment>, Vec<TermStart>) {
        let is_included =
            |segment: &&Segment| segment.first_index <= index && segment.next_offset > log_start;
        let segments = self.segments.iter().filter(is_included).copied();
        (segments.collect(), self.terms_up_to(index))
    }

    pub(super) fn terms_up_to(&self, index: u64) -> Vec<TermStart> {
        let has_begun = |start: &&TermStart| start.first_index <= index;
        self.term_starts.iter().filter(has_begun).copied().collect()
    }
}
