//! Decides how much of what retention would delete may be deleted despite a hold, and what to report to operators.
//! Pure.
//!
//! ```text
//!  log start    slowest group             expired end                log end
//!      |-- deleted --|-- held, up to the limit --|-- kept in any case --|
//! ```
//!
//! Invariant: the new log start is the old one or the end of a segment, and never above the expired end.

use chronik_broker_core::maintenance::retention::{RetentionLimits, SegmentExtent};
use chronik_types::offset::Offset;

/// Health warns from this share of the limit on.
const WARNING_PERCENT: u128 = 80;

/// A partition's whole log at one check.
pub struct LogUnderHold<'a> {
    start: Offset,
    /// The segments that end above `start`.
    segments: &'a [SegmentExtent],
    /// Where the log would start without a hold.
    expired_end: Offset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HoldDecision {
    pub log_start: Offset,
    /// What stays of the log from the slowest group's position on. All of it is held once it has expired.
    pub unread_bytes: u64,
    /// What stays only because of the hold. The limit applies to this.
    pub held_bytes: u64,
    pub pressure: Option<HoldPressure>,
}

/// How close the slowest group is to losing records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HoldPressure {
    NearLimit,
    Exceeded,
}

pub fn is_near_limit(size_bytes: u64, limit_bytes: u64) -> bool {
    size_bytes > 0 && u128::from(size_bytes) * 100 >= u128::from(limit_bytes) * WARNING_PERCENT
}

impl<'a> LogUnderHold<'a> {
    /// `target` is the log start offset that retention asks for.
    pub fn new(segments: &'a [SegmentExtent], start: Offset, target: Option<Offset>) -> Self {
        let deleted_count = segments.partition_point(|segment| segment.next_offset <= start);
        Self {
            start,
            segments: &segments[deleted_count..],
            expired_end: target.unwrap_or(start),
        }
    }

    /// Whether the progress of groups can make a difference.
    pub fn needs_group_offsets(&self, limit_bytes: u64) -> bool {
        self.expired_end > self.start
            || is_near_limit(self.bytes_from_offset(self.start), limit_bytes)
    }

    /// `unread` is the first offset that some group still needs.
    pub fn decide(&self, unread: Offset, limit_bytes: u64) -> HoldDecision {
        let ends = self.segments.iter().map(|segment| segment.next_offset);
        let read_end = ends.take_while(|end| *end <= unread.min(self.expired_end));
        let limit = RetentionLimits {
            ms: -1,
            bytes: i64::try_from(limit_bytes).unwrap_or(i64::MAX),
        };
        let expired_count = self
            .segments
            .partition_point(|one| one.next_offset <= self.expired_end);
        let expired = &self.segments[..expired_count];
        let surplus_end = limit.new_start_offset(expired, 0, self.start, self.expired_end);
        let log_start = read_end.last().max(surplus_end).unwrap_or(self.start);
        let held_bytes =
            self.bytes_from_offset(log_start) - self.bytes_from_offset(self.expired_end);
        let unread_bytes = self.bytes_from_offset(unread.max(log_start));
        let deletes_unread = log_start > unread.max(self.start);
        let pressure = if deletes_unread || held_bytes > limit_bytes {
            Some(HoldPressure::Exceeded)
        } else {
            // Unread records count before they expire, because many of them can expire at once.
            is_near_limit(unread_bytes.max(held_bytes), limit_bytes)
                .then_some(HoldPressure::NearLimit)
        };
        HoldDecision {
            log_start,
            unread_bytes,
            held_bytes,
            pressure,
        }
    }

    /// A part of a segment counts with its share of the offsets.
    fn bytes_from_offset(&self, offset: Offset) -> u64 {
        let mut base = self.start;
        let share = |segment: &SegmentExtent| {
            let (first, end) = (
                std::mem::replace(&mut base, segment.next_offset),
                segment.next_offset,
            );
            if end <= offset {
                return 0;
            }
            if offset <= first {
                return segment.size_bytes;
            }
            let [part, all] = [offset, first].map(|from| u128::from(end.0.abs_diff(from.0)));
            u64::try_from(u128::from(segment.size_bytes) * part / all).unwrap_or(u64::MAX)
        };
        self.segments.iter().map(share).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::HoldPressure::{Exceeded, NearLimit};
    use super::*;

    /// Ten segments, each with 10 offsets and 100 bytes.
    fn segments() -> Vec<SegmentExtent> {
        let segment = |number: i64| SegmentExtent {
            next_offset: Offset(number * 10),
            size_bytes: 100,
            newest_ms: 0,
        };
        (1..=10).map(segment).collect()
    }

    /// Returns the new log start, the held bytes and the pressure.
    fn decide(
        start: i64,
        expired: i64,
        unread: i64,
        limit: u64,
    ) -> (i64, u64, Option<HoldPressure>) {
        let (segments, target) = (segments(), (expired > start).then_some(Offset(expired)));
        let decision =
            LogUnderHold::new(&segments, Offset(start), target).decide(Offset(unread), limit);
        (decision.log_start.0, decision.held_bytes, decision.pressure)
    }

    #[test]
    fn only_expired_segments_that_are_read_to_their_end_are_deleted() {
        assert_eq!(decide(0, 50, 0, 9_000), (0, 500, None));
        assert_eq!(decide(0, 50, 29, 9_000), (20, 300, None));
        assert_eq!(decide(0, 50, 30, 9_000), (30, 200, None));
        assert_eq!(decide(0, 50, 100, 9_000), (50, 0, None));
        assert_eq!(decide(0, 0, 100, 9_000), (0, 0, None));
        assert_eq!(decide(0, 100, 100, 0), (100, 0, None));
    }

    #[test]
    fn above_the_limit_only_expired_records_go_and_only_down_to_the_limit() {
        assert_eq!(decide(0, 100, 0, 700), (30, 700, Some(Exceeded)));
        assert_eq!(decide(0, 100, 0, 650), (30, 700, Some(Exceeded)));
        assert_eq!(decide(0, 50, 0, 300), (20, 300, Some(Exceeded)));
        assert_eq!(decide(0, 50, 0, 0), (50, 0, Some(Exceeded)));
        // The next check has nothing to delete, but the partition is still above the limit.
        assert_eq!(decide(30, 100, 0, 650), (30, 700, Some(Exceeded)));
        // What the group has read makes room first.
        assert_eq!(decide(0, 100, 60, 700), (60, 400, None));
    }

    #[test]
    fn what_retention_keeps_anyway_does_not_count_against_the_limit() {
        assert_eq!(decide(0, 20, 0, 300), (0, 200, Some(NearLimit)));
        assert_eq!(decide(0, 30, 0, 300), (0, 300, Some(NearLimit)));
        assert_eq!(decide(0, 40, 0, 300), (10, 300, Some(Exceeded)));
    }

    #[test]
    fn the_warning_begins_at_80_percent_if_unread_records_are_what_is_kept() {
        assert_eq!(decide(0, 10, 0, 1_251), (0, 100, None));
        assert_eq!(decide(0, 10, 0, 1_250), (0, 100, Some(NearLimit)));
        assert_eq!(decide(0, 10, 0, 1_000), (0, 100, Some(NearLimit)));
        // Nothing has expired, so only the unread part counts.
        assert_eq!(decide(0, 0, 0, 100), (0, 0, Some(NearLimit)));
        assert_eq!(decide(0, 0, 92, 100), (0, 0, Some(NearLimit)));
        assert_eq!(decide(0, 0, 93, 100), (0, 0, None));
        assert_eq!(decide(0, 50, 100, 100), (50, 0, None));
    }

    #[test]
    fn records_below_the_log_start_are_not_given_up_again() {
        assert_eq!(decide(35, 50, 5, 9_000), (35, 200, None));
        assert_eq!(decide(35, 35, 5, 9_000), (35, 0, None));
    }

    #[test]
    fn progress_is_needed_only_for_a_deletion_or_near_the_limit() {
        let segments = segments();
        let needs = |start, target: Option<i64>, limit| {
            LogUnderHold::new(&segments, Offset(start), target.map(Offset))
                .needs_group_offsets(limit)
        };
        assert!(needs(0, Some(10), 9_000) && needs(0, None, 1_250));
        assert!(!needs(0, None, 1_251) && !needs(10, None, 1_250) && !needs(100, None, 0));
    }
}
