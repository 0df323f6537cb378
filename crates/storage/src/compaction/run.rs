//! Runs a compaction on the caller's thread: scans the keys, and then rewrites the segments that change.
//!
//! Invariant: each group of segments is replaced in one step. A compaction that ends early, by choice or by a crash,
//! leaves a logically equivalent log.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use chronik_records::edit::FilteredBatch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::job::{CompactionAbort, CompactionJob};
use super::keys::NewestRecordIndex;
use super::plan::CompactionSettings;
use super::rewrite::CompactionFilter;
use super::writer::CompactedSegmentWriter;
use crate::counters::StorageCounters;
use crate::error::StorageError;
use crate::partition_log::state::CompactionBlocker;
use crate::partition_log::{PartitionLog, ReplacementOrigin, SegmentReplacement, SharedLog};
use crate::segment::Segment;
use crate::segment::verify::IoThrottleFn;
use crate::timestamp_window::TimestampWindow;
use crate::transfer::UnfinishedFilesGuard;

/// What to compact, and how.
#[derive(Debug, Clone)]
pub struct CompactionRequest {
    pub settings: CompactionSettings,
    /// Milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Nothing at or above this offset is compacted: the last stable offset.
    pub limit: Offset,
    /// Last offset of each producer that is remembered. The batch with it stays, without records if necessary.
    pub active_producers: HashMap<ProducerId, Offset>,
    /// Memory for the keys. If they need more, they are sorted on the disk.
    pub map_max_bytes: usize,
    /// How far the timestamps of merged segments may lie apart. `None`: no limit.
    pub merge_window_ms: Option<i64>,
}

/// What a compaction did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactionReport {
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub segments_before: usize,
    pub segments_after: usize,
    pub records_removed: u64,
    /// These stay as they are. They have more than `RECORDS_MAX` records, or an earlier version accepted
    /// them from producers.
    pub unreadable_batches: u64,
    /// Segments have stayed as they were, because the disk has no room for what is left of them, or for their keys.
    pub has_lacked_space: bool,
    /// Everything that could be compacted now is done.
    pub is_complete: bool,
}

/// Keeps other compactions of the log from running while it exists.
struct CompactionGuard<'a>(&'a SharedLog);

impl Drop for CompactionGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().is_compacting = false;
    }
}

impl PartitionLog {
    /// Compacts the log. Takes long, and waits for the disk. `throttle` is called with the bytes that were read or
    /// written since the last call; it may sleep, or return `Break` to end early. Returns an empty report if another
    /// compaction of the log is running.
    pub fn compact(
        &self,
        request: &CompactionRequest,
        throttle: &mut IoThrottleFn<'_>,
    ) -> Result<CompactionReport, StorageError> {
        let log = &self.log;
        log.core.poison.check()?;
        let throttle = RefCell::new(throttle);
        let throttle = |bytes| throttle.borrow_mut()(bytes);
        let mut job = CompactionJob::new(log, &throttle)?;
        {
            let mut state = log.lock();
            log.check_usable(&state)?;
            if std::mem::replace(&mut state.is_compacting, true) {
                return Ok(CompactionReport::default());
            }
            (state.is_compaction_outdated, state.compaction_blocker) = (false, None);
            job.leave_out_damage(&state);
        }
        let _guard = CompactionGuard(log);
        let _unfinished_files = UnfinishedFilesGuard::begin(&log.core)?;
        log.core.record_file_creation_intent()?;
        let mut run = CompactionRun {
            log,
            job: &job,
            request,
            report: CompactionReport {
                segments_before: log.lock().segments.len(),
                ..CompactionReport::default()
            },
        };
        let result = run.compact();
        let mut report = run.report;
        (report.read_bytes, report.written_bytes) = job.read_and_written_bytes();
        report.segments_after = log.lock().segments.len();
        StorageCounters::add(&log.core.counters.compactions, 1);
        match result {
            // The log start has moved past the segments that were being rewritten, or another
            // replica's segments have come.
            Err(CompactionAbort::Failed(StorageError::Superseded)) => Ok(report),
            Err(CompactionAbort::Failed(error)) => {
                // If the log was deleted, report that: its files are gone.
                log.check_usable(&log.lock())?;
                Err(error)
            }
            Ok(()) | Err(CompactionAbort::Cancelled | CompactionAbort::NoSpace) => Ok(report),
        }
    }
}

struct CompactionRun<'a> {
    log: &'a Arc<SharedLog>,
    job: &'a CompactionJob<'a>,
    request: &'a CompactionRequest,
    report: CompactionReport,
}

impl<'a> CompactionRun<'a> {
    fn compact(&mut self) -> Result<(), CompactionAbort> {
        let request = self.request;
        let (segments, cleaned, limit) = {
            let state = self.log.lock();
            self.log.check_usable(&state)?;
            let segments =
                state.cleanable_segments(&request.settings, request.now_ms, request.limit);
            // Records are removed only because of markers that a crash cannot take back.
            let limit = request.limit.min(state.ready_offset());
            (segments, state.cleaned_offset, limit)
        };
        let end = segments.last().map_or(cleaned, |last| last.next_offset);
        let has_passed_horizon =
            |segment: &Segment| segment.has_passed_delete_horizon(request.now_ms);
        if end <= cleaned && !segments.iter().any(has_passed_horizon) {
            self.report.is_complete = true;
            return Ok(());
        }
        let newest_records =
            NewestRecordIndex::new(self.job, &segments, cleaned, limit, request.map_max_bytes);
        let result = newest_records.and_then(|newest_records| {
            let reached = newest_records.end;
            // A transaction without a marker blocks compaction of everything after it.
            if reached > cleaned || reached >= end {
                self.rewrite_segments(&segments, newest_records)?;
            }
            Ok(reached)
        });
        let is_left_out = |segment: &Segment| self.job.is_segment_damaged(segment);
        let blocker = match result {
            Ok(_) if segments.iter().any(is_left_out) => Some(CompactionBlocker::Damage { end }),
            Ok(cleaned) if cleaned < end => {
                Some(CompactionBlocker::OpenTransaction { cleaned, limit })
            }
            Ok(_) => None,
            Err(CompactionAbort::NoSpace) => {
                self.report.has_lacked_space = true;
                let room_bytes = self.job.min_free_bytes();
                Some(CompactionBlocker::DiskSpace {
                    end,
                    free_bytes: room_bytes,
                })
            }
            Err(other) => return Err(other),
        };
        self.report.is_complete = blocker.is_none();
        self.log.lock().compaction_blocker = blocker;
        Ok(())
    }

    /// Goes on after a segment that is damaged or lacks room, since later ones may free some. It also goes on after
    /// a group whose first segment retention has deleted meanwhile.
    fn rewrite_segments(
        &mut self,
        segments: &[Segment],
        newest_records: NewestRecordIndex<'a>,
    ) -> Result<(), CompactionAbort> {
        let (end, cleaned) = (
            newest_records.end,
            newest_records.cleaned_offset(self.job, segments),
        );
        let to_rewrite = &segments[..segments.partition_point(|segment| segment.base_offset < end)];
        let mut filter = CompactionFilter {
            newest_records,
            now_ms: self.request.now_ms,
            delete_retention_ms: self.request.settings.delete_retention_ms,
            active_producers: &self.request.active_producers,
            limit: self.request.limit,
            producers_with_batches: HashSet::new(),
            keeps_tombstones: self.request.settings.keeps_tombstones || self.job.is_log_damaged(),
            records_removed: 0,
            unreadable_batches: 0,
        };
        let (mut writer, mut skipped) = (None, None);
        let is_whole = |segment: &&Segment| !self.job.is_segment_damaged(segment);
        for (at, segment) in to_rewrite.iter().enumerate() {
            if self.job.is_segment_deleted(segment) || !is_whole(&segment) {
                (writer, filter.records_removed) = (None, 0);
                continue;
            }
            let next = to_rewrite.get(at + 1).filter(is_whole);
            match self.rewrite_segment(segment, next, writer.take(), &mut filter) {
                Ok(Some(unfinished)) => writer = Some(unfinished),
                Ok(None) => {
                    self.report.records_removed += std::mem::take(&mut filter.records_removed)
                }
                Err(CompactionAbort::Failed(StorageError::Superseded))
                    if self.job.is_segment_deleted(segment) =>
                {
                    filter.records_removed = 0;
                }
                Err(
                    abort @ (CompactionAbort::NoSpace
                    | CompactionAbort::Failed(StorageError::Superseded)),
                ) if !self.log.lock().is_compaction_outdated => {
                    skipped = Some(abort);
                    (filter.keeps_tombstones, filter.records_removed) = (true, 0);
                }
                Err(other) => return Err(other),
            }
        }
        self.report.unreadable_batches = filter.unreadable_batches;
        match skipped {
            Some(abort) => Err(abort),
            None => cleaned.map_or(Ok(()), |offset| self.raise_cleaned_offset(offset)),
        }
    }

    fn raise_cleaned_offset(&self, end: Offset) -> Result<(), CompactionAbort> {
        let mark = SegmentReplacement {
            old: Vec::new(),
            new: Vec::new(),
            cleaned_offset: end,
            origin: ReplacementOrigin::Compaction,
        };
        Ok(self
            .log
            .core
            .flusher_queue
            .replace_segments_and_wait(self.log.clone(), mark)?)
    }

    /// Adds what stays of one old segment to the new segment of its group. Returns that if `next` is to join it.
    fn rewrite_segment(
        &self,
        segment: &Segment,
        next: Option<&Segment>,
        mut writer: Option<CompactedSegmentWriter<'a>>,
        filter: &mut CompactionFilter<'_>,
    ) -> Result<Option<CompactedSegmentWriter<'a>>, CompactionAbort> {
        if writer.is_none() && self.may_merge(segment, next) {
            writer = Some(CompactedSegmentWriter::new(self.job, segment, 0)?);
        }
        self.job
            .read_segment(segment, &mut |slot, header, position, batch| {
                let filtered = filter.filter_batch(header, batch)?;
                // A segment by itself is written only if it changes.
                if writer.is_none() && filtered != FilteredBatch::Whole {
                    writer = Some(CompactedSegmentWriter::new(self.job, segment, position)?);
                }
                match (&mut writer, filtered) {
                    (Some(writer), FilteredBatch::Whole) => writer.append_batch(slot, batch)?,
                    (Some(writer), FilteredBatch::Part(part)) => {
                        writer.append_batch(slot, &part)?
                    }
                    (None, _) | (_, FilteredBatch::Nothing) => {}
                }
                Ok(ControlFlow::Continue(()))
            })?;
        let Some(mut writer) = writer else {
            return Ok(None);
        };
        writer.finish_source_segment(segment);
        match self.may_merge(&writer.segment, next) {
            true => Ok(Some(writer)),
            false => self.commit_compacted_segment(writer).map(|()| None),
        }
    }

    fn may_merge(&self, group: &Segment, next: Option<&Segment>) -> bool {
        let segment_bytes = self.log.lock().segment_bytes;
        next.is_some_and(|next| {
            let bytes = group.log_bytes.saturating_add(next.log_bytes);
            // Measured from the oldest record, so that repeated merges do not add up.
            let mut window = TimestampWindow::new(self.request.merge_window_ms);
            let is_close_in_time = group.log_bytes == 0
                || window.try_add(group.oldest_ms()) && window.try_add(next.newest_ms());
            is_close_in_time
                && group.may_grow_to(bytes, next.next_offset, segment_bytes)
                && self.job.has_space_to_merge(bytes)
        })
    }

    fn commit_compacted_segment(
        &self,
        mut group: CompactedSegmentWriter<'_>,
    ) -> Result<(), CompactionAbort> {
        group.finish()?;
        let replacement = SegmentReplacement {
            old: group.replaced_segments.clone(),
            new: vec![group.segment],
            cleaned_offset: Offset::ZERO,
            origin: ReplacementOrigin::Compaction,
        };
        let replaced = self
            .log
            .core
            .flusher_queue
            .replace_segments_and_wait(self.log.clone(), replacement);
        let is_refused = replaced
            .as_ref()
            .is_err_and(StorageError::failed_before_wal_write);
        if !is_refused {
            // The log has the segment now, or may have it: only the next start finds out.
            group.keep_files();
        }
        // The next group may need the room of the old files.
        self.log.core.removals.wait_for_log_removals(self.log.group);
        Ok(replaced?)
    }
}
