//! Replaces damaged segments of a log with the help of another replica.
//!
//! Usually that sends just the entries of a damaged segment (`begin_repair`), or what it has left of a compacted one
//! (`range_repair`). If those cannot take its place, it sends its own segments instead (`begin_repair_from_segments`).
//! The two replicas may have divided the same entries differently:
//!
//! ```text
//! own    |   a   |   b X   |   c   |  d  |- tail ->      X: damaged
//! other  | 1 |  2  |   3   |   4   |   5   |- tail ->
//!        |<-- taken: 1 2 3 -->|                           they replace a and b
//! ```
//!
//! Invariant: segments hold committed entries, which are the same on every replica. The new
//! segments begin and end where the replaced ones did, so the log keeps its end, its tail, its vote
//! and everything that Raft may read. A crash leaves the old or the new segments.

use std::ops::Range;

use chronik_types::offset::Offset;

use super::install::LogCopyInstaller;
use crate::entry::TermStart;
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment};
use crate::partition_log::state::LogState;
use crate::partition_log::{PartitionLog, ReplacementOrigin, SegmentReplacement};
use crate::segment::{Segment, SegmentId};

/// The segments that will be replaced. It belongs to the installer that receives the new ones.
#[derive(Debug)]
pub struct SegmentRepair {
    old: Vec<SegmentId>,
}

impl PartitionLog {
    /// The last entry that another replica's files must include, so that damaged segments can be
    /// repaired from them. With `all`, the end of what is committed. `None`: nothing is damaged. May
    /// write entries from memory to segments.
    pub fn prepare_repair_end_index(&self, all: bool) -> Result<Option<u64>, StorageError> {
        let log = &self.log;
        // Only the last segment can be open.
        let is_open = |state: &LogState| {
            let last = state.segments.last();
            last.is_some_and(|last| !last.is_sealed && state.is_segment_damaged(last))
        };
        let must_roll = {
            let state = log.lock();
            log.check_usable(&state)?;
            if state.damage().is_none() {
                return Ok(None);
            }
            all || is_open(&state)
        };
        if must_roll {
            self.roll()?;
        }
        let state = log.lock();
        log.check_usable(&state)?;
        let mut segments = state.segments.iter().rev();
        let last = segments.find(|segment| must_roll || segment.is_sealed);
        Ok(last.map(|segment| segment.next_index.saturating_sub(1)))
    }

    /// Starts to replace the first damaged segment from entry `from_index` on that is not compacted, by one with the
    /// same entries. `None`: there is none. Call `prepare_repair_end_index` first, which seals it. Waits for the disk.
    pub fn begin_repair(
        &self,
        from_index: u64,
    ) -> Result<Option<(LogCopyInstaller, SegmentRepair)>, StorageError> {
        let state = self.log.lock();
        self.log.check_usable(&state)?;
        let is_next = |segment: &&Segment| {
            segment.first_index >= from_index
                && !segment.is_compacted
                && state.is_segment_damaged(segment)
        };
        let Some(damaged) = state.segments.iter().find(is_next).copied() else {
            return Ok(None);
        };
        drop(state);
        let old = vec![damaged.id()];
        let installer = self.begin_segment_of_same_entries(&damaged)?;
        Ok(Some((installer, SegmentRepair { old })))
    }

    pub(super) fn begin_segment_of_same_entries(
        &self,
        damaged: &Segment,
    ) -> Result<LogCopyInstaller, StorageError> {
        let state = self.log.lock();
        state
            .range_of_segments(&[damaged.id()])
            .ok_or(StorageError::Superseded)?;
        let last_index = damaged.next_index.saturating_sub(1);
        let manifest = LogManifest {
            log_start_offset: damaged.base_offset,
            next_offset: damaged.next_offset,
            last_index,
            last_term: state.stored_term_at(last_index),
            term_starts: state.terms_up_to(last_index),
            cleaned_offset: state.cleaned_offset,
            segments: vec![ManifestSegment::from_segment(damaged)],
        };
        drop(state);
        LogCopyInstaller::for_repair(self.log.clone(), manifest)
    }

    /// Starts to replace the damaged segments, and as few others as possible, by segments of
    /// `manifest`, which comes from `build_files_manifest`. The installer's manifest has those that must
    /// be received. `None`: nothing is damaged. Waits for the disk.
    pub fn begin_repair_from_segments(
        &self,
        manifest: LogManifest,
    ) -> Result<Option<(LogCopyInstaller, SegmentRepair)>, StorageError> {
        manifest.check()?;
        let (old, theirs) = {
            let state = self.log.lock();
            self.log.check_usable(&state)?;
            if state.damage().is_none() {
                return Ok(None);
            }
            let (range, theirs) = state
                .choose_repair_ranges(&manifest)
                .map_err(|why| self.not_repaired_error(why))?;
            let old = state.segments[range].iter().map(Segment::id);
            (old.collect(), theirs)
        };
        let manifest = LogManifest {
            segments: manifest.segments[theirs].to_vec(),
            ..manifest
        };
        let installer = LogCopyInstaller::new(self.log.clone(), manifest)?;
        Ok(Some((installer, SegmentRepair { old })))
    }

    pub(super) fn not_repaired_error(&self, why: &'static str) -> StorageError {
        StorageError::NotRepaired {
            group: self.log.group,
            why,
        }
    }
}

impl SegmentRepair {
    /// Replaces the damaged segments by the received ones, which must be complete. Durable when
    /// this returns. Waits for the disk.
    pub fn commit(self, mut installer: LogCopyInstaller) -> Result<(), StorageError> {
        let new = installer.verify_and_sync_segments()?;
        commit_replacement(installer, self.old, new, ReplacementOrigin::Replica)
    }
}

/// Puts the installer's verified segments in the place of the old ones.
pub(super) fn commit_replacement(
    installer: LogCopyInstaller,
    old: Vec<SegmentId>,
    mut new: Vec<Segment>,
    origin: ReplacementOrigin,
) -> Result<(), StorageError> {
    // A last segment without records stays open: its successor would have the same name.
    if let Some(last) = new.last_mut() {
        last.is_sealed = last.next_offset > last.base_offset;
    }
    let replacement = SegmentReplacement {
        old,
        new,
        cleaned_offset: installer.manifest().cleaned_offset,
        origin,
    };
    installer.commit_with_wal_write(|log| {
        log.core
            .flusher_queue
            .replace_segments_and_wait(log.clone(), replacement)?;
        // The next repair may need the room of the old files.
        log.core.removals.wait_for_log_removals(log.group);
        Ok(())
    })
}

impl LogState {
    /// Chooses the own segments to be replaced, and the other replica's segments that replace them:
    /// as few as possible.
    fn choose_repair_ranges(
        &self,
        manifest: &LogManifest,
    ) -> Result<(Range<usize>, Range<usize>), &'static str> {
        let theirs = &manifest.segments;
        if !self.has_same_terms(manifest) {
            return Err("the other replica's log has other terms");
        }
        let is_reached = |own: &Segment| own.next_index <= manifest.last_index + 1;
        let own = &self.segments[..self.segments.partition_point(is_reached)];
        let first = own
            .iter()
            .position(|segment| self.is_segment_damaged(segment));
        let last = own
            .iter()
            .rposition(|segment| self.is_segment_damaged(segment));
        let (Some(first), Some(last)) = (first, last) else {
            return Err("the other replica's files end before the damage");
        };
        let starts = (0..=first).rev().filter_map(|at| {
            let fits = |number: &usize| self.may_start_replacement(at, &theirs[*number]);
            let number = (0..theirs.len()).rev().find(fits)?;
            Some((at, number))
        });
        let starts: Vec<(usize, usize)> = starts.collect();
        let ends = (last..own.len()).filter_map(|at| {
            let fits = |number: &usize| self.may_end_replacement(at, &theirs[*number]);
            let number = (0..theirs.len()).rev().find(fits)?;
            Some((at + 1, number + 1))
        });
        let ends: Vec<(usize, usize)> = ends.collect();
        let nearest = starts.first().into_iter();
        let furthest = starts.last().into_iter();
        for (start, first) in nearest.chain(furthest).copied() {
            for (end, last) in ends.iter().copied() {
                let range = start..end;
                if first < last
                    && self.may_replace_range(&range, &theirs[first..last], manifest.cleaned_offset)
                {
                    return Ok((range, first..last));
                }
            }
        }
        Err("the other replica's segments do not fit")
    }

    /// How far the log is clean after the new segments have replaced this range; `None`: they do not fit.
    pub fn cleaned_offset_after_replacement(
        &self,
        range: &Range<usize>,
        replacement: &SegmentReplacement,
    ) -> Option<Offset> {
        let new: Vec<_> = replacement
            .new
            .iter()
            .map(ManifestSegment::from_segment)
            .collect();
        let cleaned = replacement.cleaned_offset;
        if let ReplacementOrigin::ReplicaRange { cleaned_after } = replacement.origin {
            let may_mix = self.may_mix(range, &new, cleaned);
            return may_mix.then_some(cleaned_after.max(self.cleaned_offset));
        }
        // The same entries again change no record, whatever was compacted around them.
        if let ([old], [new]) = (&self.segments[range.clone()], &new[..])
            && (!old.is_compacted || replacement.origin == ReplacementOrigin::Rewrite)
            && ManifestSegment::from_segment(old) == *new
        {
            return Some(self.cleaned_offset);
        }
        let cleaned_after = if range.start == 0 {
            cleaned
        } else {
            self.cleaned_offset
        };
        (self.may_replace_range(range, &new, cleaned)).then_some(cleaned_after)
    }

    /// The first entry that Raft may read, so none may be missing from here on. Only durable purges count.
    fn first_durably_unpurged_index(&self) -> u64 {
        let purged = self.durable_purged.map_or(0, |purged| purged.index + 1);
        self.first_index.max(purged)
    }

    /// Whether the other replica's segment can be the first one that replaces the own segment `at`
    /// and later ones.
    fn may_start_replacement(&self, at: usize, new: &ManifestSegment) -> bool {
        let own = &self.segments[at];
        let is_same = (new.base_offset, new.first_index) == (own.base_offset, own.first_index);
        let read_from = self.first_durably_unpurged_index();
        let is_below = new.first_index <= read_from && own.first_index <= read_from;
        let is_in_order = match at.checked_sub(1) {
            // Records below the log start may be missing.
            None => new.base_offset <= own.base_offset.max(self.durable_log_start),
            Some(before) => {
                new.base_offset == own.base_offset
                    && new.first_index >= self.segments[before].next_index
            }
        };
        is_same || (is_below && is_in_order)
    }

    /// Whether the other replica's segment can be the last one that replaces the own segment `at`
    /// and earlier ones.
    fn may_end_replacement(&self, at: usize, new: &ManifestSegment) -> bool {
        let own = &self.segments[at];
        // Entries without records that Raft does not read may be missing.
        let is_below = own.next_index <= self.first_durably_unpurged_index();
        new.next_offset == own.next_offset
            && (new.next_index == own.next_index || (is_below && new.next_index < own.next_index))
    }

    /// Whether the new segments begin and end where the own ones in this range do.
    pub(super) fn replacement_fits(&self, range: &Range<usize>, new: &[ManifestSegment]) -> bool {
        let (Some(first), Some(last)) = (new.first(), new.last()) else {
            return false;
        };
        !range.is_empty()
            && self.may_start_replacement(range.start, first)
            && self.may_end_replacement(range.end - 1, last)
            && self.would_keep_entries_readable(new)
            && self.would_keep_names_unique(range, new)
    }

    /// Whether the new segments can replace the own ones in this range.
    fn may_replace_range(
        &self,
        range: &Range<usize>,
        new: &[ManifestSegment],
        cleaned: Offset,
    ) -> bool {
        let (Some(first), Some(last)) = (new.first(), new.last()) else {
            return false;
        };
        // Compaction removes a record because a later one has the same key, or a tombstone because
        // its time has passed. Such a record must not come back. So the new segments either begin
        // above everything that was compacted on either replica, or replace all of it.
        let theirs = new.iter().filter(|new| new.is_compacted);
        let ends = theirs.map(|new| new.next_offset);
        let clean = ends.fold(self.compacted_end().max(cleaned), Offset::max);
        let is_behind = first.base_offset >= clean;
        let is_all = range.start == 0 && last.next_offset >= clean;
        (is_behind || is_all) && self.replacement_fits(range, new)
    }

    /// Whether Raft can still read every entry that it may need.
    fn would_keep_entries_readable(&self, new: &[ManifestSegment]) -> bool {
        let mut next = self.first_durably_unpurged_index();
        for (number, segment) in new.iter().enumerate() {
            if segment.next_index <= next {
                continue;
            }
            // Entries before the first new segment are in segments that stay.
            let follows = number == 0 || segment.first_index <= next;
            if segment.is_compacted || !follows {
                return false;
            }
            next = segment.next_index;
        }
        true
    }

    /// Whether all names stay unique: base offsets must rise. Only the last segment of a log may
    /// have no records.
    fn would_keep_names_unique(&self, range: &Range<usize>, new: &[ManifestSegment]) -> bool {
        let before = self.segments[..range.start].last().map(|s| s.base_offset);
        let after = self.segments.get(range.end).map(|s| s.base_offset);
        let offsets = new.iter().map(|segment| segment.base_offset);
        let offsets: Vec<Offset> = before.into_iter().chain(offsets).chain(after).collect();
        offsets.windows(2).all(|pair| pair[0] < pair[1])
    }

    /// Whether both logs have the same terms, where both have the history.
    pub(super) fn has_same_terms(&self, manifest: &LogManifest) -> bool {
        let theirs = &manifest.term_starts;
        let (Some(own_first), Some(their_first)) = (self.term_starts.first(), theirs.first())
        else {
            return false;
        };
        let from = own_first.first_index.max(their_first.first_index);
        let is_common = |start: &&TermStart| {
            start.first_index >= from && start.first_index <= manifest.last_index
        };
        let own = self.term_starts.iter().filter(is_common);
        let their = theirs.iter().filter(is_common);
        own.map(|start| start.first_index)
            .chain(their.map(|start| start.first_index))
            .chain([from.min(manifest.last_index)])
            .all(|index| manifest.term_at(index) == Some(self.stored_term_at(index)))
    }
}

#[cfg(test)]
#[path = "repair_test.rs"]
mod tests;
