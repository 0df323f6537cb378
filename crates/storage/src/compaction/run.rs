//! Runs a compaction on the caller's thread: learns the keys, and then rewrites the segments that change.
//!
//! Invariant: each group of segments is replaced in one step. A compaction that ends early, by choice or by a crash,
//! leaves a logically equivalent log.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use chronik_records::edit::Filtered;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::job::{Halt, Job};
use super::keys::Learned;
use super::plan::CompactionSettings;
use super::rewrite::Retention;
use super::writer::Writer;
use crate::counters::Counters;
use crate::error::StorageError;
use crate::partition_log::state::Obstacle;
use crate::partition_log::{Log, Origin, PartitionLog, Replacement};
use crate::segment::Segment;
use crate::segment::verify::Pace;
use crate::transfer::UnfinishedFiles;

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
    pub has_lacked_room: bool,
    /// Everything that could be compacted now is done.
    pub is_complete: bool,
}

/// Keeps other compactions of the log from running while it exists.
struct Turn<'a>(&'a Log);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.lock().is_compacting = false;
    }
}

impl PartitionLog {
    /// Compacts the log. Takes long, and waits for the disk. `pace` is called with the bytes that
    /// were read or written since the last call; it may sleep, or return `Break` to end early.
    /// Returns an empty report if another compaction of the log is running.
    pub fn compact(
        &self,
        request: &CompactionRequest,
        pace: &mut Pace<'_>,
    ) -> Result<CompactionReport, StorageError> {
        let log = &self.log;
        log.core.poison.check()?;
        let pace = RefCell::new(pace);
        let pace = |bytes| pace.borrow_mut()(bytes);
        let job = Job::new(log, &pace)?;
        {
            let mut state = log.lock();
            log.check_usable(&state)?;
            if std::mem::replace(&mut state.is_compacting, true) {
                return Ok(CompactionReport::default());
            }
            (state.is_compaction_outdated, state.compaction_obstacle) = (false, None);
        }
        let _turn = Turn(log);
        let _beside = UnfinishedFiles::begin(&log.core)?;
        log.core.announce_files()?;
        let mut run = Run {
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
        (report.read_bytes, report.written_bytes) = job.bytes();
        report.segments_after = log.lock().segments.len();
        Counters::add(&log.core.counters.compactions, 1);
        match result {
            // The log start has moved past the segments that were being rewritten, or another
            // replica's segments have come.
            Err(Halt::Failed(StorageError::Superseded)) => Ok(report),
            Err(Halt::Failed(error)) => {
                // If the log was deleted, report that: its files are gone.
                log.check_usable(&log.lock())?;
                Err(error)
            }
            Ok(()) | Err(Halt::Cancelled | Halt::NoRoom) => Ok(report),
        }
    }
}

struct Run<'a> {
    log: &'a Arc<Log>,
    job: &'a Job<'a>,
    request: &'a CompactionRequest,
    report: CompactionReport,
}

impl<'a> Run<'a> {
    fn compact(&mut self) -> Result<(), Halt> {
        let request = self.request;
        let (segments, cleaned, limit) = {
            let state = self.log.lock();
            self.log.check_usable(&state)?;
            let segments = state.cleanable(&request.settings, request.now_ms, request.limit);
            // Records are removed only because of markers that a crash cannot take back.
            let limit = request.limit.min(state.ready_offset());
            (segments, state.cleaned_offset, limit)
        };
        let end = segments.last().map_or(cleaned, |last| last.next_offset);
        let is_over = |segment: &Segment| segment.has_passed_horizon(request.now_ms);
        if end <= cleaned && !segments.iter().any(is_over) {
            self.report.is_complete = true;
            return Ok(());
        }
        let learned = Learned::new(self.job, &segments, cleaned, limit, request.map_max_bytes);
        let result = learned.and_then(|learned| {
            let reached = learned.end;
            // A transaction without a marker blocks compaction of everything after it.
            if reached > cleaned || reached >= end {
                self.rewrite(&segments, learned)?;
            }
            Ok(reached)
        });
        let obstacle = match result {
            Ok(cleaned) if cleaned < end => Some(Obstacle::Transaction { cleaned, limit }),
            Ok(_) => None,
            Err(Halt::NoRoom) => {
                self.report.has_lacked_room = true;
                let room_bytes = self.job.least_room();
                Some(Obstacle::Room { end, room_bytes })
            }
            Err(other) => return Err(other),
        };
        self.report.is_complete = obstacle.is_none();
        self.log.lock().compaction_obstacle = obstacle;
        Ok(())
    }

    /// Goes on after a segment for which there is no room, since later ones may free some. It also goes on after a group
    /// whose first segment retention has deleted meanwhile.
    fn rewrite(&mut self, segments: &[Segment], learned: Learned<'a>) -> Result<(), Halt> {
        let end = learned.end;
        let wanted = &segments[..segments.partition_point(|segment| segment.base_offset < end)];
        let mut retention = Retention {
            learned,
            now_ms: self.request.now_ms,
            delete_retention_ms: self.request.settings.delete_retention_ms,
            active_producers: &self.request.active_producers,
            limit: self.request.limit,
            has_batches: HashSet::new(),
            keeps_tombstones: self.request.settings.keeps_tombstones,
            records_removed: 0,
            unreadable_batches: 0,
        };
        let (mut writer, mut skipped) = (None, None);
        for (at, segment) in wanted.iter().enumerate() {
            if self.job.is_deleted(segment) {
                (writer, retention.records_removed) = (None, 0);
                continue;
            }
            match self.segment(segment, wanted.get(at + 1), writer.take(), &mut retention) {
                Ok(Some(unfinished)) => writer = Some(unfinished),
                Ok(None) => {
                    self.report.records_removed += std::mem::take(&mut retention.records_removed)
                }
                Err(Halt::Failed(StorageError::Superseded)) if self.job.is_deleted(segment) => {
                    retention.records_removed = 0;
                }
                Err(halt @ (Halt::NoRoom | Halt::Failed(StorageError::Superseded)))
                    if !self.log.lock().is_compaction_outdated =>
                {
                    skipped = Some(halt);
                    (retention.keeps_tombstones, retention.records_removed) = (true, 0);
                }
                Err(other) => return Err(other),
            }
        }
        self.report.unreadable_batches = retention.unreadable_batches;
        if let Some(halt) = skipped {
            return Err(halt);
        }
        let mark = Replacement {
            old: Vec::new(),
            new: Vec::new(),
            cleaned_offset: end,
            origin: Origin::Compaction,
        };
        Ok(self.log.core.signals.replace(self.log.clone(), mark)?)
    }

    /// Adds what stays of one old segment to the new segment of its group. Returns that if `next` is to join it.
    fn segment(
        &self,
        segment: &Segment,
        next: Option<&Segment>,
        mut writer: Option<Writer<'a>>,
        retention: &mut Retention<'_>,
    ) -> Result<Option<Writer<'a>>, Halt> {
        if writer.is_none() && self.may_join(segment, next) {
            writer = Some(Writer::new(self.job, segment, 0)?);
        }
        self.job
            .read(segment, &mut |slot, header, position, batch| {
                let left = retention.of(header, batch)?;
                // A segment by itself is written only if it changes.
                if writer.is_none() && left != Filtered::Whole {
                    writer = Some(Writer::new(self.job, segment, position)?);
                }
                match (&mut writer, left) {
                    (Some(writer), Filtered::Whole) => writer.batch(slot, batch)?,
                    (Some(writer), Filtered::Part(part)) => writer.batch(slot, &part)?,
                    (None, _) | (_, Filtered::Nothing) => {}
                }
                Ok(ControlFlow::Continue(()))
            })?;
        let Some(mut writer) = writer else {
            return Ok(None);
        };
        writer.end_of(segment);
        match self.may_join(&writer.segment, next) {
            true => Ok(Some(writer)),
            false => self.commit(writer).map(|()| None),
        }
    }

    fn may_join(&self, group: &Segment, next: Option<&Segment>) -> bool {
        let segment_bytes = self.log.lock().segment_bytes;
        next.is_some_and(|next| {
            let bytes = group.log_bytes.saturating_add(next.log_bytes);
            group.may_grow_to(bytes, next.next_offset, segment_bytes)
                && self.job.has_room_to_join(bytes)
        })
    }

    fn commit(&self, mut group: Writer<'_>) -> Result<(), Halt> {
        group.finish()?;
        let replacement = Replacement {
            old: group.old.clone(),
            new: vec![group.segment],
            cleaned_offset: Offset::ZERO,
            origin: Origin::Compaction,
        };
        let replaced = self.log.core.signals.replace(self.log.clone(), replacement);
        let is_refused = replaced
            .as_ref()
            .is_err_and(StorageError::is_refused_change);
        if !is_refused {
            // The log has the segment now, or may have it: only the next start finds out.
            group.taken();
        }
        // The next group may need the room of the old files.
        self.log.core.removals.wait_for(self.log.group);
        Ok(replaced?)
    }
}
