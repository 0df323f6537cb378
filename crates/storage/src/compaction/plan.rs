//! Decides which segments can be compacted, and whether compaction is due.
//!
//! Invariant: the chosen segments are a prefix of the log, so the records of a key are always seen
//! from the oldest on.

use chronik_types::offset::Offset;

use crate::partition_log::PartitionLog;
use crate::partition_log::state::{CompactionBlocker, LogState};
use crate::segment::Segment;

/// A topic's settings, with the names and meanings of Apache Kafka.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CompactionSettings {
    /// `delete.retention.ms`: how long a tombstone stays after its first compaction.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`: newer records are not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: older records are compacted, however few there are.
    pub max_compaction_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`: compaction is due above this share of bytes that are not compacted.
    pub min_cleanable_dirty_ratio: f64,
    /// Consumers can read earlier records elsewhere, so tombstones and markers are still needed.
    pub keeps_tombstones: bool,
}

/// Why a log should be compacted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionReason {
    DirtyRatio,
    MaxLag,
    /// Tombstones or markers may be removed now.
    DeleteHorizon,
    /// The disk is full, so any gain is worth the work.
    DiskFull,
    /// Another replica can be repaired from this log only afterwards.
    Repair,
}

/// A compaction that should run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DueCompaction {
    pub reason: CompactionReason,
    /// The last entry that it would cover. Raft has to purge up to it first.
    pub last_index: u64,
}

impl PartitionLog {
    pub fn is_compacting(&self) -> bool {
        self.log.lock().is_compacting
    }

    /// Whether and why the log should be compacted at `now_ms` (milliseconds since the Unix epoch),
    /// below `limit`. Entries that are not purged yet count too.
    pub fn compaction_due(
        &self,
        settings: &CompactionSettings,
        limit: Offset,
        now_ms: i64,
    ) -> Option<DueCompaction> {
        let folder = &self.log.core.folders.data;
        let (space, free_bytes_now) = (folder.space(), folder.compaction_free_bytes());
        let state = self.log.lock();
        if state.is_deleted || state.is_compacting {
            return None;
        }
        let segments = state.cleanable_segments_below(u64::MAX, settings, now_ms, limit);
        let last = segments.last()?;
        let (mut cleaned, end) = (state.cleaned_offset, last.next_offset);
        let is_damaged = state.damage().is_some();
        // Otherwise all that follows a damaged segment would count as dirty after each compaction.
        if let Some(CompactionBlocker::Damage { end: reached }) = state.compaction_blocker
            && is_damaged
        {
            cleaned = cleaned.max(reached);
        }
        let settings = &CompactionSettings {
            keeps_tombstones: settings.keeps_tombstones || is_damaged,
            ..*settings
        };
        let is_blocked = state
            .compaction_blocker
            .is_some_and(|blocker| match blocker {
                CompactionBlocker::OpenTransaction { .. } => {
                    blocker == CompactionBlocker::OpenTransaction { cleaned, limit }
                }
                // Free space changes a little all the time.
                CompactionBlocker::DiskSpace {
                    end: tried,
                    free_bytes: room_bytes,
                } => tried == end && free_bytes_now.saturating_sub(room_bytes) <= room_bytes / 16,
                CompactionBlocker::Damage { .. } => false,
            });
        if is_blocked {
            return None;
        }
        let may_free_disk = space.is_full && end > cleaned;
        let is_requested = (cleaned.plus(1)..=end).contains(&state.requested_cleaned_offset);
        let reason = compaction_reason(&segments, cleaned, settings, now_ms)
            .or(is_requested.then_some(CompactionReason::Repair))
            .or(may_free_disk.then_some(CompactionReason::DiskFull))?;
        let last_index = last.next_index.saturating_sub(1);
        Some(DueCompaction { reason, last_index })
    }
}

impl LogState {
    /// The segments that can be compacted, from the first one up to offset `limit`.
    pub fn cleanable_segments(
        &self,
        settings: &CompactionSettings,
        now_ms: i64,
        limit: Offset,
    ) -> Vec<Segment> {
        let purged_next = self.durable_purged.map_or(0, |purged| purged.index + 1);
        self.cleanable_segments_below(purged_next, settings, now_ms, limit)
    }

    /// Like `cleanable_segments`, if the entries below `purged_next` were purged.
    fn cleanable_segments_below(
        &self,
        purged_next: u64,
        settings: &CompactionSettings,
        now_ms: i64,
        limit: Offset,
    ) -> Vec<Segment> {
        let young_from = now_ms.saturating_sub(settings.min_compaction_lag_ms);
        let is_cleanable = |segment: &&Segment| {
            let is_old = settings.min_compaction_lag_ms <= 0
                || segment.log_bytes == 0
                || segment.newest_ms() <= young_from;
            segment.is_sealed
                && segment.next_offset <= limit
                && segment.next_index <= purged_next
                && (is_old || segment.next_offset <= self.cleaned_offset)
        };
        self.segments
            .iter()
            .take_while(is_cleanable)
            .copied()
            .collect()
    }
}

fn compaction_reason(
    segments: &[Segment],
    cleaned_offset: Offset,
    settings: &CompactionSettings,
    now_ms: i64,
) -> Option<CompactionReason> {
    let is_dirty = |segment: &&Segment| segment.next_offset > cleaned_offset;
    let dirty_bytes: u64 = segments.iter().filter(is_dirty).map(|s| s.log_bytes).sum();
    let total_bytes: u64 = segments.iter().map(|s| s.log_bytes).sum();
    let dirty = segments.iter().filter(is_dirty);
    let with_records = dirty.filter(|segment| segment.log_bytes > 0);
    let oldest = with_records.map(Segment::oldest_ms).min();
    let is_late =
        oldest.is_some_and(|oldest| now_ms.saturating_sub(oldest) > settings.max_compaction_lag_ms);
    let has_passed_horizon =
        !settings.keeps_tombstones && segments.iter().any(|s| s.has_passed_delete_horizon(now_ms));
    let share = dirty_bytes as f64 / total_bytes.max(1) as f64;
    if is_late {
        Some(CompactionReason::MaxLag)
    } else if dirty_bytes > 0 && share > settings.min_cleanable_dirty_ratio {
        Some(CompactionReason::DirtyRatio)
    } else {
        has_passed_horizon.then_some(CompactionReason::DeleteHorizon)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::LastPurgedEntry;
    use crate::segment::SegmentId;

    fn segment(number: i64, time: i64) -> Segment {
        let id = SegmentId {
            base_offset: Offset(10 * number),
            generation: 0,
        };
        Segment {
            next_offset: Offset(10 * number + 10),
            next_index: 10 * number as u64 + 10,
            log_bytes: 1000,
            is_sealed: true,
            first_timestamp: time,
            max_timestamp: time + 9,
            ..Segment::new(id, 10 * number as u64, 0)
        }
    }

    const SETTINGS: CompactionSettings = CompactionSettings {
        delete_retention_ms: 100,
        keeps_tombstones: false,
        min_compaction_lag_ms: 50,
        max_compaction_lag_ms: 1000,
        min_cleanable_dirty_ratio: 0.5,
    };

    #[test]
    fn only_sealed_old_purged_segments_below_the_limit_are_cleanable() {
        let purged = |index| {
            let (term, next_offset) = (1, Offset(0));
            Some(LastPurgedEntry {
                index,
                term,
                next_offset,
            })
        };
        let mut state = LogState {
            segments: Vec::from_iter((0..5).map(|i| segment(i, 100 * i))).into(),
            durable_purged: purged(100),
            ..LogState::default()
        };
        let count = |state: &LogState, now, limit| {
            state
                .cleanable_segments(&SETTINGS, now, Offset(limit))
                .len()
        };
        assert_eq!(count(&state, 10_000, 50), 5);
        assert_eq!(count(&state, 10_000, 49), 4);
        assert_eq!(count(&state, 209 + 50, 50), 3);
        assert_eq!(count(&state, 209 + 49, 50), 2);
        state.cleaned_offset = Offset(40);
        assert_eq!(count(&state, 0, 50), 4, "what is clean stays cleanable");
        state.durable_purged = purged(28);
        assert_eq!(count(&state, 10_000, 50), 2);
        state.segments[1].is_sealed = false;
        assert_eq!(count(&state, 10_000, 50), 1);
    }

    #[test]
    fn a_log_is_due_by_share_by_age_and_for_its_tombstones() {
        let mut segments: Vec<_> = (0..4).map(|i| segment(i, 100 * i)).collect();
        let reason = |segments: &[Segment], cleaned, now| {
            compaction_reason(segments, Offset(cleaned), &SETTINGS, now)
        };
        for cleaned in [0, 10] {
            let found = reason(&segments, cleaned, 500);
            assert_eq!(found, Some(CompactionReason::DirtyRatio), "{cleaned}");
        }
        assert_eq!(
            reason(&segments, 20, 500),
            None,
            "exactly half is not above half"
        );
        assert_eq!(reason(&segments, 20, 1201), Some(CompactionReason::MaxLag));
        assert_eq!(reason(&segments, 40, 1_000_000), None);
        segments[0].delete_horizon_ms = 600;
        assert_eq!(reason(&segments, 40, 599), None);
        assert_eq!(
            reason(&segments, 40, 600),
            Some(CompactionReason::DeleteHorizon)
        );
        assert_eq!(reason(&[], 0, 600), None);
    }
}
