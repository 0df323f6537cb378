//! Describes a log as a list of segments, for decisions about deletion and compaction. What is not in a segment file
//! yet is listed too, and divided where a flush will divide it by its timestamps.

use chronik_types::offset::Offset;
use chronik_types::record_batch::batch_headers;

use super::PartitionLog;
use super::state::{LogState, TailEntry};
use crate::entry::LogEntryPayload;
use crate::error::StorageError;
use crate::segment::Segment;

/// Whether a part of a log can still grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SegmentState {
    Sealed,
    /// The segment that is being written.
    Active,
    /// In the WAL and in memory only; a part of it may not be committed yet.
    Unflushed,
}

/// A part of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSummary {
    pub state: SegmentState,
    pub base_offset: Offset,
    /// Offset after its last record.
    pub next_offset: Offset,
    pub first_index: u64,
    pub last_index: u64,
    pub last_term: u64,
    /// Bytes of record batches.
    pub size_bytes: u64,
    /// Time of the newest record, in ms since the Unix epoch: its own timestamp, or its arrival if it has none.
    pub newest_ms: i64,
    /// Wall clock when the first and the last entry were written here (to the segment, if there is one).
    pub created_ms: i64,
    pub appended_ms: i64,
    pub is_compacted: bool,
}

impl PartitionLog {
    /// The parts of the log, oldest first, without gaps. The first one holds the log start, unless
    /// the log is empty.
    pub fn segments(&self) -> Vec<SegmentSummary> {
        let state = self.log.lock();
        let summaries = state
            .segments
            .iter()
            .map(|segment| state.segment_summary(segment));
        let mut summaries: Vec<_> = summaries.collect();
        summaries.extend(state.unflushed_summaries());
        summaries
    }

    /// The offset below which compaction may have removed records.
    pub fn compacted_end(&self) -> Offset {
        self.log.lock().compacted_end()
    }

    /// Like `segments`, without those that end at or below `offset`.
    pub fn segments_above(&self, offset: Offset) -> Vec<SegmentSummary> {
        self.log.lock().summaries_above(offset).collect()
    }

    /// The first part of the log that ends above `offset`.
    pub fn first_segment_ending_above(&self, offset: Offset) -> Option<SegmentSummary> {
        self.log.lock().summaries_above(offset).next()
    }

    /// Bytes of all record batches in the log. This is the size that retention and Kafka's tools use.
    pub fn size_bytes(&self) -> u64 {
        let state = self.log.lock();
        state.segments.sizes().log_bytes + state.unflushed_bytes_from(0)
    }

    /// Like `size_bytes`, with the `.raft` files and the indexes.
    pub fn disk_bytes(&self) -> u64 {
        let state = self.log.lock();
        state.segments.sizes().disk_bytes + state.unflushed_bytes_from(0)
    }

    /// Bytes of the record batches that Raft may still read. A segment that is partly purged counts in proportion.
    pub fn unpurged_bytes(&self) -> u64 {
        let first = self.log.lock().first_visible_index();
        self.estimate_bytes_from(first)
    }

    /// Bytes of the record batches from the entry `first` on. The segment that holds it counts in proportion, so this
    /// never reads the disk.
    pub fn estimate_bytes_from(&self, first: u64) -> u64 {
        let state = self.log.lock();
        let segments = &state.segments;
        let at = segments.partition_point(|segment| segment.next_index <= first);
        let skipped_bytes = segments.get(at).map_or(0, |segment| {
            let entries = segment.next_index - segment.first_index;
            let skipped = first.saturating_sub(segment.first_index);
            (segment.log_bytes as f64 * skipped as f64 / entries.max(1) as f64) as u64
        });
        segments.sizes_of_range(at..segments.len()).log_bytes - skipped_bytes
            + state.unflushed_bytes_from(first)
    }

    /// Waits until the segments that are durably below the log start and purged have left the disk.
    pub fn wait_until_trimmed(&self) -> Result<(), StorageError> {
        // The flusher trims before it takes a call.
        self.log
            .core
            .flusher_queue
            .flush_and_wait(self.log.clone())?;
        self.log.core.removals.wait_for_log_removals(self.log.group);
        Ok(())
    }

    /// From now on, a segment is sealed before an entry whose timestamps lie more than this past its first one.
    pub fn set_segment_ms(&self, segment_ms: i64) {
        self.log.lock().segment_ms = Some(segment_ms);
    }

    /// Moves all committed entries to segments, and seals the last one. Waits for the disk.
    pub fn roll(&self) -> Result<(), StorageError> {
        self.log.core.poison.check()?;
        self.log.check_usable(&self.log.lock())?;
        self.log.core.flusher_queue.roll_and_wait(self.log.clone())
    }
}

impl LogState {
    fn summaries_above(&self, offset: Offset) -> impl Iterator<Item = SegmentSummary> {
        let at = self
            .segments
            .partition_point(|segment| segment.next_offset <= offset);
        let flushed = self.segments[at..]
            .iter()
            .map(|segment| self.segment_summary(segment));
        let unflushed = std::iter::once_with(|| self.unflushed_summaries()).flatten();
        flushed.chain(unflushed.filter(move |part| part.next_offset > offset))
    }

    /// Bytes of the batches that are in no segment, from entry `index` on.
    fn unflushed_bytes_from(&self, index: u64) -> u64 {
        let from = index.clamp(self.flushed_next, self.next_index()) - self.tail_first;
        let entries = self.tail.range(from as usize..);
        let batches = entries.filter_map(|one| one.entry.batches());
        batches.map(|bytes| bytes.len() as u64).sum()
    }

    fn segment_summary(&self, segment: &Segment) -> SegmentSummary {
        let last_index = segment.next_index.saturating_sub(1);
        SegmentSummary {
            state: match segment.is_sealed {
                true => SegmentState::Sealed,
                false => SegmentState::Active,
            },
            base_offset: segment.base_offset,
            next_offset: segment.next_offset,
            first_index: segment.first_index,
            last_index,
            last_term: self.stored_term_at(last_index),
            size_bytes: segment.log_bytes,
            newest_ms: segment.newest_ms(),
            created_ms: segment.created_ms,
            appended_ms: segment.appended_ms,
            is_compacted: segment.is_compacted,
        }
    }

    fn unflushed_summaries(&self) -> Vec<SegmentSummary> {
        let from = (self.flushed_next - self.tail_first) as usize;
        let mut window = self.timestamp_window(&self.segment_to_fill(0));
        let mut parts: Vec<SegmentSummary> = Vec::new();
        for entry in self.tail.range(from..) {
            let fits = window.try_add_entry(entry.timestamps);
            if !fits {
                window.restart_at(entry.timestamps);
            }
            let mut part = parts
                .pop_if(|last| fits || last.size_bytes == 0)
                .unwrap_or_else(|| self.begin_unflushed_summary(entry, parts.last()));
            self.extend_unflushed_summary(&mut part, entry);
            parts.push(part);
        }
        if let Some(last) = parts.last_mut().filter(|last| last.size_bytes == 0) {
            last.newest_ms = self.appended_ms;
        }
        parts
    }

    /// The part that begins with `first`, while it is still empty.
    fn begin_unflushed_summary(
        &self,
        first: &TailEntry,
        previous: Option<&SegmentSummary>,
    ) -> SegmentSummary {
        let base_offset = previous.map_or(self.flushed_offset(), |part| part.next_offset);
        SegmentSummary {
            state: SegmentState::Unflushed,
            base_offset,
            next_offset: base_offset,
            first_index: first.entry.index,
            last_index: first.entry.index,
            last_term: first.entry.term,
            size_bytes: 0,
            newest_ms: i64::MIN,
            created_ms: self.unflushed_since_ms,
            appended_ms: self.appended_ms,
            is_compacted: false,
        }
    }

    fn extend_unflushed_summary(&self, part: &mut SegmentSummary, entry: &TailEntry) {
        part.next_offset = entry.next_offset;
        (part.last_index, part.last_term) = (entry.entry.index, entry.entry.term);
        if let LogEntryPayload::Batches { bytes, .. } = &entry.entry.payload {
            part.size_bytes += bytes.len() as u64;
            // The batches were checked when they were appended.
            for (_, header) in batch_headers(bytes).flatten() {
                let newest_ms = match header.max_timestamp {
                    ..0 => self.appended_ms,
                    timestamp => timestamp,
                };
                part.newest_ms = part.newest_ms.max(newest_ms);
            }
        }
    }
}
