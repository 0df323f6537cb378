//! Decides which records to delete by age and size, as Apache Kafka does. Pure. Used both for a whole log, tiered or
//! not, and for the local retention of a tiered log.
//!
//! Invariant: a new start offset is the end of a segment, above the current one and not above the high watermark.

use chronik_broker_replication::replica::LogConfig;
use chronik_storage::SegmentSummary;
use chronik_types::offset::Offset;

/// A negative value means no limit.
#[derive(Debug, Clone, Copy)]
pub struct RetentionLimits {
    pub ms: i64,
    pub bytes: i64,
}

/// A segment, on the disk or in the bucket.
#[derive(Debug, Clone, Copy)]
pub struct SegmentExtent {
    pub next_offset: Offset,
    pub size_bytes: u64,
    pub newest_ms: i64,
}

impl From<&SegmentSummary> for SegmentExtent {
    fn from(segment: &SegmentSummary) -> SegmentExtent {
        SegmentExtent {
            next_offset: segment.next_offset,
            size_bytes: segment.size_bytes,
            newest_ms: segment.newest_ms,
        }
    }
}

impl RetentionLimits {
    /// The retention of the whole log.
    pub fn for_whole_log(config: &LogConfig) -> RetentionLimits {
        // A mirror follows the log start of its source.
        match config.deletes && !config.tier.is_read_only() && !config.is_mirror() {
            true => RetentionLimits {
                ms: config.retention_ms,
                bytes: config.retention_bytes,
            },
            false => RetentionLimits { ms: -1, bytes: -1 },
        }
    }

    /// The retention of a tiered log on the brokers' disks.
    pub fn for_local_log(config: &LogConfig) -> RetentionLimits {
        RetentionLimits {
            ms: config.tier.local_retention_ms,
            bytes: config.tier.local_retention_bytes,
        }
    }

    /// The new start offset; `None` if nothing may be deleted.
    pub fn new_start_offset(
        self,
        segments: &[SegmentExtent],
        now_ms: i64,
        start_offset: Offset,
        high_watermark: Offset,
    ) -> Option<Offset> {
        // Segments below the start offset no longer count: they only wait for their deletion.
        let segments =
            &segments[segments.partition_point(|segment| segment.next_offset <= start_offset)..];
        let by_time = segments
            .iter()
            .take_while(|segment| self.is_expired(segment.newest_ms, now_ms))
            .count();
        let ends = segments[..by_time.max(self.excess_segment_count(segments))]
            .iter()
            .map(|segment| segment.next_offset);
        ends.take_while(|next| *next <= high_watermark).last()
    }

    /// Whether `target` is `None` for every log that begins with this segment and has at most so many bytes.
    /// That saves a frequent check the list of all segments.
    pub fn keeps_all(self, oldest: &SegmentExtent, log_bytes: u64, now_ms: i64) -> bool {
        let rest_bytes = log_bytes.saturating_sub(oldest.size_bytes);
        !self.is_expired(oldest.newest_ms, now_ms)
            && !u64::try_from(self.bytes).is_ok_and(|keep| rest_bytes >= keep)
    }

    pub fn is_expired(self, newest_ms: i64, now_ms: i64) -> bool {
        self.ms >= 0 && newest_ms < now_ms.saturating_sub(self.ms)
    }

    /// How many segments from the front can be deleted while at least `bytes` remain.
    fn excess_segment_count(self, segments: &[SegmentExtent]) -> usize {
        let total = segments
            .iter()
            .fold(0u64, |sum, segment| sum.saturating_add(segment.size_bytes));
        let Some(surplus) = u64::try_from(self.bytes)
            .ok()
            .filter(|keep| total > *keep)
            .map(|keep| total - keep)
        else {
            return 0;
        };
        let left = segments.iter().scan(surplus, |left, segment| {
            left.checked_sub(segment.size_bytes)
                .map(|less| *left = less)
        });
        left.count()
    }
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::values::segments;
    use chronik_storage::SegmentState::{Active, Sealed, Unflushed};
    use chronik_types::mirror::MirrorState;

    use super::*;

    const DAY: i64 = 24 * 60 * 60 * 1000;

    #[test]
    fn the_oldest_segment_and_the_size_show_whether_anything_is_deleted() {
        let log = segments(&[(Sealed, 100, 10), (Sealed, 100, 0), (Active, 100, 20)]);
        let log: Vec<SegmentExtent> = log.iter().map(SegmentExtent::from).collect();
        for ms in [-1, 0, 19, 20, 30] {
            for bytes in [-1, 0, 199, 200, 201, 300] {
                let retention = RetentionLimits { ms, bytes };
                let target = retention.new_start_offset(&log, 30, Offset::ZERO, Offset(i64::MAX));
                assert_eq!(
                    retention.keeps_all(&log[0], 300, 30),
                    target.is_none(),
                    "{retention:?}"
                );
            }
        }
    }

    fn config(retention_ms: i64, retention_bytes: i64) -> LogConfig {
        LogConfig {
            deletes: true,
            retention_ms,
            retention_bytes,
            ..LogConfig::default()
        }
    }

    fn retention_target(
        log: &[SegmentSummary],
        config: &LogConfig,
        now_ms: i64,
        start: Offset,
        end: Offset,
    ) -> Option<Offset> {
        let extents: Vec<SegmentExtent> = log.iter().map(SegmentExtent::from).collect();
        RetentionLimits::for_whole_log(config).new_start_offset(&extents, now_ms, start, end)
    }

    #[test]
    fn a_mirror_has_no_retention_of_its_own() {
        for (state, ms) in [(MirrorState::Copying, -1), (MirrorState::Stopped, 5)] {
            let mirror = Some(chronik_broker_replication::replica::MirrorGoal { state, epoch: 1 });
            assert_eq!(
                RetentionLimits::for_whole_log(&LogConfig {
                    mirror,
                    ..config(5, -1)
                })
                .ms,
                ms
            );
        }
    }

    #[test]
    fn segments_expire_by_their_newest_record_and_only_from_the_front() {
        let now = 100 * DAY;
        let log = segments(&[
            (Sealed, 10, 90 * DAY),
            (Sealed, 10, 92 * DAY),
            (Sealed, 10, 99 * DAY),
            (Sealed, 10, 91 * DAY),
            (Active, 10, 100 * DAY),
        ]);
        let target = |config: LogConfig, start, hw| {
            retention_target(&log, &config, now, Offset(start), Offset(hw)).map(|o| o.0)
        };
        assert_eq!(target(config(7 * DAY, -1), 0, 500), Some(200));
        assert_eq!(target(config(7 * DAY, -1), 200, 500), None);
        assert_eq!(target(config(-1, -1), 0, 500), None);
        // Not above the high watermark.
        assert_eq!(target(config(0, -1), 0, 320), Some(300));
        let compacted = LogConfig {
            deletes: false,
            ..config(0, 0)
        };
        assert_eq!(target(compacted, 0, 500), None);
    }

    #[test]
    fn an_active_segment_can_expire() {
        let log = segments(&[(Active, 10, DAY), (Unflushed, 10, DAY)]);
        let target = |hw| retention_target(&log, &config(DAY, -1), 9 * DAY, Offset(0), Offset(hw));
        assert_eq!(target(200), Some(Offset(200)));
        assert_eq!(target(150), Some(Offset(100)));
    }

    #[test]
    fn at_least_retention_bytes_stay() {
        let log = segments(&[(Sealed, 40, 1), (Sealed, 40, 2), (Active, 30, 3)]);
        let target = |bytes| {
            retention_target(&log, &config(-1, bytes), DAY, Offset(0), Offset(300)).map(|o| o.0)
        };
        assert_eq!(target(110), None);
        assert_eq!(target(71), None);
        assert_eq!(target(70), Some(100));
        assert_eq!(target(31), Some(100));
        assert_eq!(target(30), Some(200));
        assert_eq!(target(0), Some(300));
        assert_eq!(target(-1), None);
    }
}
