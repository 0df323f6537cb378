//! Reads a log across its segments and its tail in memory.
//!
//! Invariant: the disk is never read under the log's lock. Between the lookup and the read, the
//! flusher may move entries to segments, or replace or delete segments. So each step looks up again
//! where the next entry lies, and a read that failed because its segment is gone is repeated.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, batch_headers};

use super::SharedLog;
use super::state::LogState;
use crate::entry::{LogEntry, LogEntryPayload};
use crate::error::StorageError;
use crate::segment::Segment;
use crate::segment::lookup::SegmentView;
use crate::segment::reader::ReadExtent;

/// Collects batches up to a number of bytes, and at least one.
struct BatchCollector {
    from: Offset,
    limit: Offset,
    max_bytes: usize,
    size: usize,
    batches: Vec<Bytes>,
}

impl BatchCollector {
    fn new(from: Offset, limit: Offset, max_bytes: usize) -> Self {
        BatchCollector {
            from,
            limit,
            max_bytes,
            size: 0,
            batches: Vec::new(),
        }
    }

    fn push(&mut self, header: &BatchHeader, bytes: Bytes) -> ControlFlow<()> {
        if header.next_offset() <= self.from {
            return ControlFlow::Continue(());
        }
        let size = self.size.saturating_add(bytes.len());
        let is_first = self.batches.is_empty();
        if header.next_offset() > self.limit || (!is_first && size > self.max_bytes) {
            return ControlFlow::Break(());
        }
        self.size = size;
        self.batches.push(bytes);
        ControlFlow::Continue(())
    }
}

impl LogState {
    /// Visits the batches in memory, from the one that holds `from`.
    pub(super) fn visit_tail(
        &self,
        from: Offset,
        visit: &mut dyn FnMut(&BatchHeader, Bytes) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        for entry in self.tail.range(self.tail_position_of(from)..) {
            let LogEntryPayload::Batches { bytes, .. } = &entry.entry.payload else {
                continue;
            };
            // The batches were checked when they were appended.
            for (at, header) in batch_headers(bytes).flatten() {
                if header.next_offset() > from {
                    visit(&header, bytes.slice(at..at + header.size_bytes()))?;
                }
            }
        }
        ControlFlow::Continue(())
    }

    pub(super) fn segment_containing_offset(&self, offset: Offset) -> Option<Segment> {
        let at = self
            .segments
            .partition_point(|segment| segment.next_offset <= offset);
        self.segments.get(at).copied()
    }

    fn segment_containing_index(&self, index: u64) -> Option<Segment> {
        let at = self
            .segments
            .partition_point(|segment| segment.next_index <= index);
        self.segments.get(at).copied()
    }

    fn collect_tail_entries(
        &self,
        range: Range<u64>,
        max_bytes: usize,
        size: &mut usize,
        out: &mut Vec<LogEntry>,
    ) {
        let from = (range.start.saturating_sub(self.tail_first) as usize).min(self.tail.len());
        let end = (range.end.saturating_sub(self.tail_first) as usize).clamp(from, self.tail.len());
        for entry in self.tail.range(from..end) {
            let next_size = size.saturating_add(entry.entry.payload.size_bytes());
            if !out.is_empty() && next_size > max_bytes {
                return;
            }
            *size = next_size;
            out.push(entry.entry.clone());
        }
    }
}

impl SharedLog {
    pub fn segment_view(&self, segment: Segment) -> SegmentView<'_> {
        SegmentView {
            files: &self.core.files,
            group: self.group,
            segment,
        }
    }

    /// Interprets the result of reading a segment. If the read failed because the segment has left the log,
    /// returns `None`. Otherwise records the damage that the error reports, if any, and returns the error.
    pub fn interpret_segment_read<T>(
        &self,
        segment: &Segment,
        result: Result<T, StorageError>,
    ) -> Result<Option<T>, StorageError> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let state = self.lock();
        self.check_usable(&state)?;
        if !state.segments.iter().any(|s| s.id() == segment.id()) {
            return Ok(None);
        }
        self.report_damage(state, segment.id(), &error);
        Err(error)
    }

    pub(super) fn read_entries(
        self: &Arc<Self>,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        let mut out = Vec::new();
        let mut size = 0;
        let mut cursor = range.start;
        loop {
            let (segment, end) = {
                let mut state = self.lock();
                self.check_usable(&state)?;
                let end = range.end.min(state.next_index());
                if cursor >= end {
                    return Ok(out);
                }
                if cursor < state.first_visible_index() {
                    if out.is_empty() {
                        return Err(self.index_out_of_range_error(&state, cursor));
                    }
                    return Ok(out);
                }
                if cursor >= state.tail_first {
                    state.collect_tail_entries(cursor..end, max_bytes, &mut size, &mut out);
                    return Ok(out);
                }
                state.record_lagging_reader();
                let segment = state.segment_containing_index(cursor);
                (
                    segment.expect("entries below the tail are in segments"),
                    end,
                )
            };
            let end = end.min(segment.next_index);
            let view = self.segment_view(segment);
            let read = view.read_entries(cursor, end, max_bytes, &mut size, &mut out);
            let is_gone = self.interpret_segment_read(&segment, read)?.is_none();
            cursor = out.last().map_or(cursor, |entry| entry.index + 1);
            if !is_gone && (cursor < end || size >= max_bytes) {
                return Ok(out);
            }
        }
    }

    pub(super) fn read_entries_cached(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Option<Vec<LogEntry>> {
        let state = self.lock();
        let mut out = Vec::new();
        let first = state.tail_first.max(state.first_visible_index());
        if range.start < first && range.start < range.end.min(state.next_index()) {
            return None;
        }
        let mut size = 0;
        state.collect_tail_entries(range, max_bytes, &mut size, &mut out);
        Some(out)
    }

    pub fn end_offset_after_entry(&self, index: u64) -> Result<Option<Offset>, StorageError> {
        loop {
            let segment = {
                let state = self.lock();
                self.check_usable(&state)?;
                if let Some(purged) = state.purged.filter(|purged| index <= purged.index) {
                    return Ok((index == purged.index).then_some(purged.next_offset));
                }
                if let Some(entry) = state.tail_entry(index) {
                    return Ok(Some(entry.next_offset));
                }
                if index < state.first_index || index >= state.next_index() {
                    return Ok(None);
                }
                state
                    .segment_containing_index(index)
                    .expect("entries below the tail are in segments")
            };
            // So Raft can purge a segment whose files are damaged.
            if index + 1 == segment.next_index {
                return Ok(Some(segment.next_offset));
            }
            let found = self.segment_view(segment).slot_of_index(index);
            if let Some((_, slot)) = self.interpret_segment_read(&segment, found)? {
                return Ok(Some(slot.next_offset));
            }
        }
    }

    #[cfg(feature = "testing")]
    pub(super) fn index_of_offset(&self, offset: Offset) -> Result<Option<u64>, StorageError> {
        loop {
            let segment = {
                let state = self.lock();
                self.check_usable(&state)?;
                if offset < state.log_start || offset >= state.log_end_offset() {
                    return Ok(None);
                }
                if offset >= state.tail_base {
                    let at = state.tail_position_of(offset);
                    return Ok(state.tail.get(at).map(|entry| entry.entry.index));
                }
                state
                    .segment_containing_offset(offset)
                    .expect("batches below the tail are in segments")
            };
            let found = self
                .segment_view(segment)
                .slot_unless_compacted_away(offset);
            if let Some(slot) = self.interpret_segment_read(&segment, found)? {
                return Ok(slot.map(|slot| slot.index));
            }
        }
    }

    pub(super) fn read(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, StorageError> {
        let mut collector = BatchCollector::new(from, limit, max_bytes);
        let visited =
            self.visit_batches(from, ReadExtent::UpTo(max_bytes), &mut |header, bytes| {
                collector.push(header, bytes)
            });
        match visited {
            // The log start has moved past the position of the read: return what was read so far.
            Err(StorageError::OffsetOutOfRange { .. }) if !collector.batches.is_empty() => {}
            other => other?,
        }
        Ok(collector.batches)
    }

    pub(super) fn read_cached(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Option<Vec<Bytes>> {
        let state = self.lock();
        let is_in_range = from >= state.log_start && from <= state.log_end_offset();
        // At or above the limit there is nothing to read, so the disk is not needed.
        if state.is_deleted || !is_in_range || (from < state.tail_base && from < limit) {
            return None;
        }
        let mut collector = BatchCollector::new(from, limit, max_bytes);
        let _ = state.visit_tail(from, &mut |header, bytes| collector.push(header, bytes));
        Some(collector.batches)
    }

    /// Visits the batches of the log from the one that holds `from`, in memory and on disk.
    pub(super) fn visit_batches(
        &self,
        from: Offset,
        extent: ReadExtent,
        visit: &mut dyn FnMut(&BatchHeader, Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let mut cursor = from;
        loop {
            let segment = {
                let state = self.lock();
                self.check_usable(&state)?;
                let log_start_offset = state.log_start;
                let log_end_offset = state.log_end_offset();
                if cursor < log_start_offset || cursor > log_end_offset {
                    return Err(StorageError::OffsetOutOfRange {
                        offset: cursor,
                        log_start_offset,
                        log_end_offset,
                    });
                }
                if cursor >= state.tail_base {
                    let _ = state.visit_tail(cursor, visit);
                    return Ok(());
                }
                state
                    .segment_containing_offset(cursor)
                    .expect("batches below the tail are in segments")
            };
            let from = cursor;
            let visited =
                self.segment_view(segment)
                    .visit_batches(from, extent, &mut |header, bytes| {
                        cursor = header.next_offset();
                        visit(header, bytes)
                    });
            match self.interpret_segment_read(&segment, visited)? {
                Some(ControlFlow::Break(())) => return Ok(()),
                Some(ControlFlow::Continue(())) => cursor = segment.next_offset,
                None => {}
            }
        }
    }
}
