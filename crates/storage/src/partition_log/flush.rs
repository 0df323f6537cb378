//! The changes to a log's state before and after entries are written to its segments.
//!
//! Invariant: the segments do not change between `appender` and `add_flushed_segments`. Only recovery and then the
//! flusher call them.

use chronik_types::id::RaftGroupId;

use super::state::LogState;
use crate::segment::appender::{SegmentAppender, SegmentLimits};
use crate::segment::open_files::SegmentFileCache;
use crate::segment::{PrewrittenSegment, Segment, SegmentFileKind, SegmentId};
use crate::timestamp_window::TimestampWindow;

impl LogState {
    /// Continues the active segment, or starts a new one.
    pub fn appender<'a>(
        &self,
        files: &'a SegmentFileCache,
        group: RaftGroupId,
        now_ms: i64,
    ) -> SegmentAppender<'a> {
        let segment = self.segment_to_fill(now_ms);
        let limits = SegmentLimits {
            size_bytes: self.segment_bytes,
            timestamps: self.timestamp_window(&segment),
        };
        SegmentAppender::new(
            files,
            group,
            limits,
            self.prewritten.clone(),
            segment,
            self.generation,
            now_ms,
        )
    }

    /// The timestamps that may still be added to the segment.
    pub(super) fn timestamp_window(&self, segment: &Segment) -> TimestampWindow {
        let mut window = TimestampWindow::new(self.segment_ms);
        window.try_add(segment.first_timestamp);
        window
    }

    /// The active segment, or the one that the next flush starts.
    pub(super) fn segment_to_fill(&self, now_ms: i64) -> Segment {
        self.active_segment().unwrap_or_else(|| {
            let base_offset = self.flushed_offset();
            let id = PrewrittenSegment::find_by_base_offset(&self.prewritten, base_offset)
                .unwrap_or(SegmentId {
                    base_offset,
                    generation: self.generation,
                });
            Segment::new(id, self.flushed_next, now_ms)
        })
    }

    /// Takes the segments of an appender that has written the entries below `next`. Returns their bytes in memory.
    pub fn add_flushed_segments(&mut self, segments: Vec<Segment>, next: u64) -> usize {
        let active_at = self.segments.len() - usize::from(self.active_segment().is_some());
        let had_file = |kind| {
            self.segments
                .get(active_at)
                .is_some_and(|s| s.file_bytes(kind) > 0)
        };
        let has_new_file =
            |kind| !had_file(kind) && segments.first().is_some_and(|s| s.file_bytes(kind) > 0);
        let has_new_files =
            segments.len() > 1 || SegmentFileKind::ALL.into_iter().any(has_new_file);
        self.has_new_files |= has_new_files;
        for sealed in segments.iter().filter(|segment| segment.is_sealed) {
            self.prewritten.retain(|one| one.segment != sealed.id());
        }
        self.segments.replace_from(active_at, segments);
        let first_new = self.flushed_next;
        self.dirty_from.get_or_insert(first_new);
        self.mark_flushed(next)
    }

    /// The files that a checkpoint has to fsync. The indexes of sealed segments are included. Those of active segments
    /// may be lost, since lookups work without them. Only the index of transaction markers may not: reading a segment
    /// instead would take too long for each fetch.
    pub fn dirty_files(
        &self,
        with_indexes: bool,
    ) -> impl Iterator<Item = (SegmentId, SegmentFileKind)> {
        let dirty_from = self.dirty_from.unwrap_or(u64::MAX);
        let is_clean = |segment: &Segment| segment.next_index <= dirty_from;
        let dirty = self.segments[self.segments.partition_point(is_clean)..].iter();
        dirty.flat_map(move |segment| {
            let is_needed = move |kind: &SegmentFileKind| {
                let may_be_lost = kind.is_index() && *kind != SegmentFileKind::MarkerIndex;
                (!may_be_lost || segment.is_sealed || with_indexes) && segment.file_bytes(*kind) > 0
            };
            SegmentFileKind::ALL
                .into_iter()
                .filter(is_needed)
                .map(|kind| (segment.id(), kind))
        })
    }

    pub fn active_segment(&self) -> Option<Segment> {
        self.segments.last().filter(|last| !last.is_sealed).copied()
    }
}
