//! Repairs a compacted log with another replica's segments, while its own segments around them stay.
//!
//! ```text
//! own    |  a  |  b  |  c X  |  d  |      X: damaged
//!                    |<----->|            usually only this is replaced
//!                    |<----------->|      with d, if d has lost a marker that the new records need
//!        |<--->|<--->|<----->|            one after the other, if a or b need what the other replica has removed in c
//! ```
//!
//! Invariant: after each step, no record has outlived a tombstone of its key, every batch of a transaction has its own
//! marker, and the log is clean up to its clean offset. docs/design/damage.md has the reasons.

use std::collections::{HashMap, HashSet};
use std::ops::{ControlFlow, Range};

use chronik_records::marker::transaction_end;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::install::LogCopyInstaller;
use super::repair::commit_replacement;
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment};
use crate::partition_log::state::LogState;
use crate::partition_log::{PartitionLog, ReplacementOrigin};
use crate::segment::Segment;
use crate::segment::reader::ReadExtent;

/// How many markers after a range are read for its description.
const NEXT_MARKERS_MAX: usize = 100_000;

/// The part of a log that a repair requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairRange {
    pub indexes: Range<u64>,
    pub offsets: Range<Offset>,
    /// The source is of use only if it is clean up to here.
    pub cleaned_offset_min: Offset,
}

/// The first transaction marker of each producer after a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NextMarkers {
    pub offsets: HashMap<ProducerId, Offset>,
    /// Other producers have no marker between the range and this offset.
    pub end: Offset,
}

/// One attempt to repair one damaged segment. Each step consists of `next_range`, `begin` and `commit`, and needs room
/// only for its own range. The log must not be compacted meanwhile, or the attempt fails.
pub struct RangeRepair {
    log: PartitionLog,
    damaged: Segment,
    /// The next step replaces the segments that have any of these offsets.
    offsets: Range<Offset>,
    /// Those segments.
    old: Vec<Segment>,
    /// Set if all segments before those have come from the other replica.
    front: Option<ReplacedFront>,
    step: RepairStep,
}

struct ReplacedFront {
    /// It has no record that a later one below this offset has superseded.
    cleaned_offset: Offset,
    /// The producers whose last batch in it comes after their last marker.
    open_producers: HashSet<ProducerId>,
}

/// What `begin` leaves for `commit`.
#[derive(Default)]
struct RepairStep {
    cleaned_after: Offset,
    /// The offsets of the markers in the old segments that earlier batches may need.
    needed_markers: HashSet<Offset>,
    next_markers: NextMarkers,
}

impl PartitionLog {
    /// The repair of the first damaged segment from entry `from_index` on that is sealed, and has offsets.
    pub fn plan_range_repair(&self, from_index: u64) -> Option<RangeRepair> {
        let state = self.log.lock();
        let is_next = |it: &&Segment| {
            it.first_index >= from_index
                && it.is_sealed
                && it.base_offset < it.next_offset
                && state.is_segment_damaged(it)
        };
        let damaged = *state.segments.iter().find(is_next)?;
        Some(RangeRepair {
            log: self.clone(),
            damaged,
            offsets: damaged.base_offset..damaged.next_offset,
            old: Vec::new(),
            front: None,
            step: RepairStep::default(),
        })
    }

    /// Describes what is left here of a range, for another replica's repair. If this log is not clean enough for that,
    /// its compaction becomes due. Waits for the disk.
    pub fn describe_range(
        &self,
        range: &RepairRange,
    ) -> Result<(LogManifest, NextMarkers), StorageError> {
        let manifest = self.build_range_manifest(range.indexes.clone(), range.offsets.clone())?;
        if manifest.cleaned_offset < range.cleaned_offset_min {
            self.request_compaction_up_to(range.cleaned_offset_min)?;
        }
        // After the description: as long as its files can be read, the log has the markers of their batches.
        let (mut next, mut count) = (NextMarkers::default(), 0);
        let (from, limit) = (range.offsets.end, range.cleaned_offset_min);
        let visited = self.log.visit_markers(from, limit, true, &mut |end| {
            next.offsets.entry(end.producer_id).or_insert(end.offset);
            (next.end, count) = (end.offset, count + 1);
            match count < NEXT_MARKERS_MAX {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        });
        if visited.is_ok() && count < NEXT_MARKERS_MAX {
            next.end = limit.min(manifest.cleaned_offset);
        }
        Ok((manifest, next))
    }

    fn request_compaction_up_to(&self, offset: Offset) -> Result<(), StorageError> {
        let mut state = self.log.lock();
        state.requested_cleaned_offset = offset;
        let last_sealed = state.segments.iter().rfind(|it| it.is_sealed);
        let must_roll = last_sealed.is_none_or(|last| last.next_offset < offset)
            && offset <= state.ready_offset();
        drop(state);
        match must_roll {
            true => self.roll(),
            false => Ok(()),
        }
    }
}

impl RangeRepair {
    /// The entry after the damaged segment.
    pub fn next_index(&self) -> u64 {
        self.damaged.next_index
    }

    /// What the other replica has to describe for the next step. `None`: the damaged segment has left the log.
    pub fn next_range(&mut self) -> Option<RepairRange> {
        let state = self.log.log.lock();
        if !state.is_segment_damaged(&self.damaged) {
            return None;
        }
        let segments = &state.segments;
        let from = segments.partition_point(|it| it.next_offset <= self.offsets.start);
        let to = segments.partition_point(|it| it.base_offset < self.offsets.end);
        self.old = segments.get(from..to.max(from + 1))?.to_vec();
        let (first, last) = (self.old.first()?, self.old.last()?);
        Some(RepairRange {
            indexes: first.first_index..last.next_index,
            offsets: first.base_offset..last.next_offset,
            cleaned_offset_min: state.tombstones_kept_from(),
        })
    }

    /// Starts to receive the described range. `None`: another range has to go first. Waits for the disk.
    pub fn begin(
        &mut self,
        manifest: LogManifest,
        next_markers: NextMarkers,
    ) -> Result<Option<LogCopyInstaller>, StorageError> {
        let own_cleaned = self.check_manifest(&manifest)?;
        let front_cleaned = self.front.as_ref().map(|front| front.cleaned_offset);
        let cleaned_after = (front_cleaned.unwrap_or(Offset::ZERO))
            .min(manifest.cleaned_offset)
            .min(manifest.next_offset)
            .max(own_cleaned);
        // The other replica may have removed tombstones up to here, so this one must have no earlier records of
        // their keys.
        let last_compacted = manifest.segments.iter().rfind(|it| it.is_compacted);
        let compacted_end = last_compacted.map_or(Offset::ZERO, |last| last.next_offset);
        if compacted_end > cleaned_after.max(manifest.cleaned_offset) {
            return Err(self.refusal("the other replica has not completed its compaction"));
        }
        let needed_markers = self.needed_markers()?;
        let Some(needed_markers) = needed_markers.filter(|_| compacted_end <= cleaned_after) else {
            return self.begin_again_at_front().map(|()| None);
        };
        self.step = RepairStep {
            cleaned_after,
            needed_markers,
            next_markers,
        };
        LogCopyInstaller::for_repair(self.log.log.clone(), manifest).map(Some)
    }

    /// Replaces the range by the received segments, which must be complete. If that would part a batch from its marker,
    /// it changes the next range instead. Waits for the disk.
    pub fn commit(&mut self, mut installer: LogCopyInstaller) -> Result<(), StorageError> {
        let new = installer.verify_and_sync_segments()?;
        let mut open_producers = (self.front.as_ref())
            .map(|front| front.open_producers.clone())
            .unwrap_or_default();
        for segment in new.iter().filter(|_| installer.has_transactions()) {
            self.follow_transactions(segment, &mut open_producers)?;
        }
        if !self.step.needed_markers.is_empty() {
            return self.begin_again_at_front();
        }
        let (end, cleaned) = {
            let manifest = installer.manifest();
            (manifest.next_offset, manifest.cleaned_offset)
        };
        if let Some(marker) = self.last_removed_marker(&open_producers, end)? {
            self.offsets.end = marker.plus(1);
            return Ok(());
        }
        let old = self.old.iter().map(Segment::id).collect();
        let cleaned_after = self.step.cleaned_after;
        let origin = ReplacementOrigin::ReplicaRange { cleaned_after };
        commit_replacement(installer, old, new, origin)?;
        if let Some(front) = &mut self.front {
            front.cleaned_offset = front.cleaned_offset.min(cleaned);
            front.open_producers = open_producers;
        }
        self.offsets = end..end.plus(1);
        Ok(())
    }

    /// Returns the log's clean offset.
    fn check_manifest(&mut self, manifest: &LogManifest) -> Result<Offset, StorageError> {
        manifest.check()?;
        let new = &manifest.segments;
        // Without the file's generation, the peer could compact further between the description and the reads.
        if (new.iter()).any(|it| it.is_compacted && it.compacted_file.is_none()) {
            return Err(self.refusal("the other replica has not named its compacted files"));
        }
        if self.front.is_none()
            && !self.damaged.is_compacted
            && !new.iter().any(|it| it.is_compacted)
        {
            return Err(self.refusal("neither replica has compacted these entries"));
        }
        let state = self.log.log.lock();
        self.log.log.check_usable(&state)?;
        let old = Vec::from_iter(self.old.iter().map(Segment::id));
        // A compaction that began before the damage was found may still remove markers.
        let range = state
            .range_of_segments(&old)
            .filter(|_| !state.is_compacting);
        let range = range.ok_or(StorageError::Superseded)?;
        if !state.has_same_terms(manifest) || !state.may_mix(&range, new, manifest.cleaned_offset) {
            return Err(self.refusal("the other replica's records cannot be mixed with these"));
        }
        if range.start == 0 {
            self.front = Some(ReplacedFront::empty());
        } else if self.old[0].base_offset != self.offsets.start {
            return Err(StorageError::Superseded);
        }
        Ok(state.cleaned_offset)
    }

    fn begin_again_at_front(&mut self) -> Result<(), StorageError> {
        if self.front.replace(ReplacedFront::empty()).is_some() {
            return Err(self.refusal("the other replica lacks what earlier records need"));
        }
        self.offsets = Offset::ZERO..Offset::ZERO;
        Ok(())
    }

    /// The first marker in the old segments of each producer that may have a batch without a marker before them.
    /// `None`: the damage hides them.
    fn needed_markers(&self) -> Result<Option<HashSet<Offset>>, StorageError> {
        let open = self.front.as_ref().map(|front| &front.open_producers);
        let mut first_markers = HashMap::new();
        for segment in (self.old.iter()).filter(|_| open.is_none_or(|open| !open.is_empty())) {
            let view = self.log.log.segment_view(*segment);
            let visited = view.visit_markers(segment.base_offset, &mut |end| {
                if open.is_none_or(|open| open.contains(&end.producer_id)) {
                    first_markers.entry(end.producer_id).or_insert(end.offset);
                }
                ControlFlow::Continue(())
            });
            match self.log.log.interpret_segment_read(segment, visited) {
                Err(StorageError::Corrupt { .. }) => return Ok(None),
                visited => _ = visited?.ok_or(StorageError::Superseded)?,
            }
        }
        Ok(Some(first_markers.into_values().collect()))
    }

    /// Updates the open producers with the batches of a new segment, and ticks off its markers.
    fn follow_transactions(
        &mut self,
        segment: &Segment,
        open_producers: &mut HashSet<ProducerId>,
    ) -> Result<(), StorageError> {
        let view = self.log.log.segment_view(*segment);
        let visited = view.visit_batches(
            segment.base_offset,
            ReadExtent::All,
            &mut |header, batch| {
                if let Some(end) = transaction_end(header, &batch) {
                    open_producers.remove(&end.producer_id);
                    self.step.needed_markers.remove(&end.offset);
                } else if header.is_transactional() && !header.is_control() {
                    open_producers.insert(header.producer_id);
                }
                ControlFlow::Continue(())
            },
        );
        visited.map(drop)
    }

    /// The last marker that this log has removed, of the transactions that are open at the new segments' `end`.
    fn last_removed_marker(
        &self,
        open_producers: &HashSet<ProducerId>,
        end: Offset,
    ) -> Result<Option<Offset>, StorageError> {
        let (log, next) = (&self.log.log, &self.step.next_markers);
        let kept_from = log.lock().tombstones_kept_from();
        let mut last_removed = None;
        for producer in open_producers {
            let marker = next.offsets.get(producer).copied();
            if marker.unwrap_or(next.end).max(end) >= kept_from {
                continue;
            }
            let marker = marker.filter(|marker| *marker >= end);
            let marker =
                marker.ok_or_else(|| self.refusal("the end of a transaction is unknown"))?;
            let mut is_kept = false;
            let visited = log.visit_markers(marker, marker.plus(1), true, &mut |found| {
                is_kept = found.producer_id == *producer;
                ControlFlow::Break(())
            });
            match visited {
                // The marker is in another damaged segment, which is then replaced too.
                Ok(()) | Err(StorageError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
            last_removed = last_removed.max((!is_kept).then_some(marker));
        }
        Ok(last_removed)
    }

    fn refusal(&self, why: &'static str) -> StorageError {
        self.log.not_repaired_error(why)
    }
}

impl ReplacedFront {
    fn empty() -> ReplacedFront {
        ReplacedFront {
            cleaned_offset: Offset(i64::MAX),
            open_producers: HashSet::new(),
        }
    }
}

impl LogState {
    /// Whether segments of a replica that is clean up to `cleaned` can stand before the later ones of this log.
    pub(super) fn may_mix(
        &self,
        range: &Range<usize>,
        new: &[ManifestSegment],
        cleaned: Offset,
    ) -> bool {
        // The other replica must have removed each record whose tombstone may be gone here. It removes a record only
        // for a later one that is committed, which this replica has or will get.
        (self.tombstones_kept_from()..=self.ready_offset()).contains(&cleaned)
            // Otherwise compaction removes tombstones and markers again.
            && self.damage().is_some()
            && self.segments[range.clone()].iter().all(|old| old.is_sealed)
            && self.replacement_fits(range, new)
    }
}
