//! Decides when to seal a segment and how far to purge the Raft log. Pure functions.

use chronik_broker_replication::replica::LogConfig;
use chronik_storage::{SegmentState, SegmentSummary};
use chronik_types::offset::Offset;

/// A full disk seals an active segment that is more than this part of its log. Followers still take records there, and
/// each sealed segment costs a compaction of the whole log.
const FULL_DISK_PARTS: u64 = 100;

/// Whether the active segment is old enough to be sealed: by `segment.ms`, and for compacted topics also by
/// `max.compaction.lag.ms`, since only sealed segments are compacted.
pub fn is_roll_due(segments: &[SegmentSummary], config: &LogConfig, now_ms: i64) -> bool {
    let mut limit = config.segment_ms;
    if config.compacts {
        limit = limit.min(config.max_compaction_lag_ms);
    }
    // The active segment may have only entries without records, while the records after them are not flushed yet.
    let growing = segments
        .iter()
        .find(|segment| segment.state != SegmentState::Sealed && segment.size_bytes > 0);
    growing.is_some_and(|segment| now_ms.saturating_sub(segment.created_ms) > limit)
}

/// Whether the active segment is to be sealed if the disk is full, so that compaction can free room.
pub fn is_roll_due_on_full_disk(segments: &[SegmentSummary], config: &LogConfig) -> bool {
    let log_bytes: u64 = segments.iter().map(|segment| segment.size_bytes).sum();
    // A roll also seals the records that are still in the WAL.
    let unsealed = segments
        .iter()
        .filter(|segment| segment.state != SegmentState::Sealed);
    let unsealed_bytes: u64 = unsealed.map(|segment| segment.size_bytes).sum();
    config.compacts && unsealed_bytes > log_bytes / FULL_DISK_PARTS
}

/// How far the Raft log must be purged, so that segments below the log start offset can be deleted and sealed segments
/// of a compacted topic can be compacted.
pub fn purge_need(
    segments: &[SegmentSummary],
    config: &LogConfig,
    log_start_offset: Offset,
) -> Option<u64> {
    let deleted = segments
        .iter()
        .take_while(|segment| segment.next_offset <= log_start_offset)
        // A new log has deleted nothing. Without its first entries, a replica that opens late would need a copy.
        .filter(|segment| segment.next_offset > Offset(0))
        .map(|segment| segment.last_index)
        .last();
    let compacted = segments
        .iter()
        .rev()
        .find(|segment| config.compacts && matches!(segment.state, SegmentState::Sealed))
        .map(|segment| segment.last_index);
    deleted.max(compacted)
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
    fn the_raft_log_is_purged_for_deletion_and_compaction() {
        let log = segments(&[(Sealed, 10, 0), (Sealed, 10, 0), (Active, 10, 0)]);
        let compacted = LogConfig {
            compacts: true,
            ..config()
        };
        let need = |config, start| purge_need(&log, &config, Offset(start));
        assert_eq!(need(compacted, 0), Some(200));
        assert_eq!(need(compacted, 300), Some(300));
        assert_eq!(need(config(), 99), None);
        assert_eq!(need(config(), 100), Some(100));
        assert_eq!(need(config(), 250), Some(200));
        assert_eq!(purge_need(&[], &compacted, Offset(0)), None);
        let mut without_records = segments(&[(Active, 0, 0)]);
        without_records[0].next_offset = Offset(0);
        assert_eq!(purge_need(&without_records, &config(), Offset(0)), None);
    }
}
