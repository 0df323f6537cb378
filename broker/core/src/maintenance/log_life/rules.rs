//! Decides when to seal a segment, how far to purge the Raft log, and when a compaction waits. Pure functions.

use std::time::Duration;

use chronik_broker_replication::replica::LogConfig;
use chronik_storage::{SegmentState, SegmentSummary};
use chronik_types::offset::Offset;

/// A full disk seals an active segment that is more than this part of its log. Followers still take records there, and
/// each sealed segment costs a compaction of the whole log.
const FULL_DISK_PARTS: u64 = 100;
/// How long a compaction waits for a replica that is behind. It covers a restart, and the replacement of a machine.
const MEMBER_WAIT_MAX: Duration = Duration::from_secs(15 * 60);

/// Whether the active segment is old enough to be sealed by this broker's clock. A flush seals it by the timestamps of
/// later records, which a quiet partition does not get.
pub fn is_roll_due(segments: &[SegmentSummary], config: &LogConfig, now_ms: i64) -> bool {
    let limit = config.segment_window_ms();
    // The active segment may have only entries without records, while the records after them are not flushed yet.
    let growing = segments
        .iter()
        .find(|segment| segment.state != SegmentState::Sealed && segment.size_bytes > 0);
    growing.is_some_and(|segment| now_ms.saturating_sub(segment.created_ms) > limit)
}

/// Whether the active segment is to be sealed if the disk is full, so that compaction can free space.
pub fn is_roll_due_on_full_disk(segments: &[SegmentSummary], config: &LogConfig) -> bool {
    let log_bytes: u64 = segments.iter().map(|segment| segment.size_bytes).sum();
    // A roll also seals the records that are still in the WAL.
    let unsealed = segments
        .iter()
        .filter(|segment| segment.state != SegmentState::Sealed);
    let unsealed_bytes: u64 = unsealed.map(|segment| segment.size_bytes).sum();
    config.compacts && unsealed_bytes > log_bytes / FULL_DISK_PARTS
}

/// How far the Raft log must be purged, so that the segments below the log start offset can be deleted.
pub fn required_purge_index(segments: &[SegmentSummary], log_start_offset: Offset) -> Option<u64> {
    segments
        .iter()
        .take_while(|segment| segment.next_offset <= log_start_offset)
        // A new log has deleted nothing. Without its first entries, a replica that opens late would need a copy.
        .filter(|segment| segment.next_offset > Offset(0))
        .map(|segment| segment.last_index)
        .last()
}

/// What a compaction that is due would do to the other replicas, and what waiting would cost.
#[derive(Debug, Clone, Copy, Default)]
pub struct CompactionCircumstances {
    /// Another replica is copying this log, and would have to begin again.
    pub is_copied: bool,
    /// Another replica may lack entries that would be compacted, and would have to copy the whole log.
    pub has_member_behind: bool,
    /// Since a compaction first waited for the members that are behind, or since the last copy ended.
    pub waited: Duration,
    pub is_disk_full: bool,
    /// `max.compaction.lag.ms` has passed.
    pub is_late: bool,
}

/// Whether the compaction is left to a later check. A copy outranks `max.compaction.lag.ms`, or it might never end.
pub fn should_defer_compaction(now: CompactionCircumstances) -> bool {
    let waits_for_member = now.has_member_behind && !now.is_late && now.waited < MEMBER_WAIT_MAX;
    !now.is_disk_full && (now.is_copied || waits_for_member)
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::values::segments;

    use super::*;

    const DAY: i64 = 24 * 60 * 60 * 1000;

    use SegmentState::{Active, Sealed};

    fn config() -> LogConfig {
        LogConfig {
            deletes: true,
            segment_ms: 7 * DAY,
            max_compaction_lag_ms: i64::MAX,
            ..LogConfig::default()
        }
    }

    #[test]
    fn old_segments_are_sealed() {
        let log = segments(&[(Sealed, 10, 0), (Active, 10, DAY)]);
        let due = |config, now| is_roll_due(&log, &config, now);
        assert!(!due(config(), 8 * DAY));
        assert!(due(config(), 8 * DAY + 1));
        let compacted = LogConfig {
            compacts: true,
            max_compaction_lag_ms: DAY,
            ..config()
        };
        assert!(due(compacted, 2 * DAY + 1));
        let empty = segments(&[(Active, 0, 0)]);
        assert!(!is_roll_due(&empty, &config(), 9 * DAY));
        let unflushed = segments(&[(Active, 0, 0), (SegmentState::Unflushed, 10, 0)]);
        assert!(is_roll_due(&unflushed, &config(), 9 * DAY));
    }

    #[test]
    fn a_full_disk_seals_only_a_segment_that_is_worth_a_compaction() {
        let compacted = LogConfig {
            compacts: true,
            ..config()
        };
        let due = |config, sealed_bytes, active_bytes| {
            let log = segments(&[(Sealed, sealed_bytes, 0), (Active, active_bytes, 0)]);
            is_roll_due_on_full_disk(&log, &config)
        };
        assert!(due(compacted, 0, 1));
        assert!(due(compacted, 9900, 101));
        assert!(!due(compacted, 9900, 100));
        assert!(!due(compacted, 0, 0));
        assert!(!due(config(), 0, 1));
        let unflushed = segments(&[(Active, 0, 0), (SegmentState::Unflushed, 10, 0)]);
        assert!(is_roll_due_on_full_disk(&unflushed, &compacted));
    }

    #[test]
    fn the_raft_log_is_purged_only_below_the_log_start() {
        let log = segments(&[(Sealed, 10, 0), (Sealed, 10, 0), (Active, 10, 0)]);
        let needs = [0, 99, 100, 250, 300].map(|start| required_purge_index(&log, Offset(start)));
        assert_eq!(needs, [None, None, Some(100), Some(200), Some(300)]);
        assert_eq!(required_purge_index(&[], Offset(0)), None);
        let mut without_records = segments(&[(Active, 0, 0)]);
        without_records[0].next_offset = Offset(0);
        assert_eq!(required_purge_index(&without_records, Offset(0)), None);
    }

    #[test]
    fn a_compaction_waits_for_a_copy_and_for_a_while_for_a_replica_that_is_behind() {
        let waits = |change: &dyn Fn(&mut CompactionCircumstances)| {
            let mut now = CompactionCircumstances {
                has_member_behind: true,
                ..CompactionCircumstances::default()
            };
            change(&mut now);
            should_defer_compaction(now)
        };
        assert!(waits(&|now| now.waited = MEMBER_WAIT_MAX / 2));
        assert!(!waits(&|now| now.has_member_behind = false));
        assert!(!waits(&|now| now.waited = MEMBER_WAIT_MAX));
        assert!(!waits(&|now| now.is_late = true));
        assert!(!waits(&|now| now.is_disk_full = true));
        assert!(waits(
            &|now| (now.is_copied, now.is_late, now.waited) = (true, true, MEMBER_WAIT_MAX)
        ));
        assert!(!waits(
            &|now| (now.is_copied, now.is_disk_full) = (true, true)
        ));
    }
}
