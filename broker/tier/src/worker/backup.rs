//! Decides when the backup of a compacted log is replaced. In between, new records are appended to it. No I/O.
//!
//! Invariant: a backup has the newest record below its end of every key that is not deleted, and no deleted key without
//! its tombstone.

use chronik_broker_replication::replica::TierState;
use chronik_storage::SegmentSummary;
use chronik_tier::manifest::PartitionManifest;

/// Pages below this size stand for many small objects, which make a restore slow.
const SMALL_PAGE_BYTES: u64 = 256 << 20;
/// A backup keeps what `was_compacted_since` does not notice, such as expired tombstones, for at most this many
/// intervals of the cleaning, and one more. By default that is less than 30 days.
const BACKUP_AGE_MAX_CLEANINGS: u64 = 28;

/// What a backup is compared with: the leader's log.
pub struct LocalLogSummary {
    pub size_bytes: u64,
    /// Its parts that end above the backup's end.
    pub newer_segments: Vec<SegmentSummary>,
    /// A replacement would fail at the damage, and no new record would be backed up until the repair.
    pub is_damaged: bool,
}

/// Whether compaction has removed more than half of what the backup has.
pub fn is_mostly_compacted_away(state: &TierState, local_bytes: u64) -> bool {
    state.is_backup && state.has_records() && state.size_bytes / 2 > local_bytes
}

/// With `is_cleaning_due`, it is time for the daily cleaning. Saving a quarter of the bytes, or many requests of a
/// restore, then justifies a replacement.
pub fn needs_replacing(
    state: &TierState,
    manifest: &PartitionManifest,
    local: &LocalLogSummary,
    is_cleaning_due: bool,
) -> bool {
    // Compaction may have removed the tombstone of a key that the backup has.
    let is_overtaken = local.newer_segments.iter().any(|one| one.is_compacted);
    // Another cluster may have compacted it with records of its own.
    let is_unknown = manifest.size_bytes() != state.size_bytes;
    let is_untidy = state.size_bytes - state.size_bytes / 4 > local.size_bytes
        || state.size_bytes < manifest.pages.len() as u64 * SMALL_PAGE_BYTES;
    let is_worthwhile =
        is_mostly_compacted_away(state, local.size_bytes) || is_cleaning_due && is_untidy;
    is_overtaken || is_unknown || is_worthwhile && !local.is_damaged
}

/// Whether the backup may have values that compaction has removed from `log`, the leader's segments. Only those that
/// lie wholly in the backup's range count against its size, because other records would make up for removed ones.
pub fn may_hold_compacted_values(manifest: &PartitionManifest, log: &[SegmentSummary]) -> bool {
    // Without a compacted segment, a backup is larger only if whole segments are gone.
    let is_compacted = log.iter().any(|one| one.is_compacted);
    let counted = log.iter().filter(|one| {
        !is_compacted
            || (one.base_offset.0 >= manifest.start_offset
                && one.next_offset.0 <= manifest.end_offset)
    });
    manifest.size_bytes() > counted.map(|one| one.size_bytes).sum()
}

/// Whether compaction has gone through new records since the backup was made, and so may have removed their keys' older
/// values. Such a compaction reads the whole log, so the uploads that follow it cost no more than it did.
pub fn was_compacted_since(manifest: &PartitionManifest, compacted_end: Option<i64>) -> bool {
    compacted_end.is_some_and(|end| end > manifest.compacted_end_offset.unwrap_or(0))
}

/// Whether the backup is replaced now although compaction has gone through no new records. A topic that sets
/// `max.compaction.lag.ms` has a deadline. `age_ms` is that of the backup's oldest object, if it is known.
pub fn must_purge_compacted_values(
    max_compaction_lag_ms: i64,
    age_ms: Option<i64>,
    cleaning_interval_ms: u64,
) -> bool {
    let age_max_ms = cleaning_interval_ms.saturating_mul(BACKUP_AGE_MAX_CLEANINGS);
    max_compaction_lag_ms != i64::MAX
        || age_ms
            .is_none_or(|age_ms| u64::try_from(age_ms).is_ok_and(|age_ms| age_ms >= age_max_ms))
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::values::segments;
    use chronik_storage::SegmentState::{Active, Sealed};
    use chronik_tier::manifest::BucketSegment;
    use chronik_types::offset::Offset;

    use super::*;

    #[test]
    fn a_backup_is_replaced_when_compaction_overtakes_it_or_has_removed_enough() {
        let mut log = segments(&[(Sealed, 500, 0), (Active, 500, 0)]);
        log[0].is_compacted = true;
        for (end_offset, size_bytes, is_cleaning_due, expected) in [
            (100, 500, true, false),
            (99, 500, false, true),
            (200, 2_000, false, false),
            (200, 2_002, false, true),
            (200, 1_000, true, false),
            (200, 1_001, true, false),
            (200, 1_333, true, false),
            (200, 1_334, true, true),
            (200, 1_334, false, false),
        ] {
            let state = TierState {
                is_backup: true,
                end_offset: Offset(end_offset),
                size_bytes,
                ..TierState::default()
            };
            let manifest = PartitionManifest {
                end_offset,
                segments: vec![BucketSegment {
                    size_bytes,
                    ..BucketSegment::default()
                }],
                ..PartitionManifest::default()
            };
            let newer = log.iter().filter(|one| one.next_offset.0 > end_offset);
            let mut local = LocalLogSummary {
                is_damaged: false,
                size_bytes: 1_000,
                newer_segments: newer.copied().collect(),
            };
            assert_eq!(
                needs_replacing(&state, &manifest, &local, is_cleaning_due),
                expected,
                "{state:?}"
            );
            local.is_damaged = true;
            let is_due = needs_replacing(&state, &manifest, &local, is_cleaning_due);
            assert_eq!(is_due, end_offset < 100, "with damage: {state:?}");
        }
    }

    #[test]
    fn records_outside_the_backup_do_not_hide_that_compaction_has_removed_values() {
        let mut log = segments(&[(Sealed, 500, 0), (Sealed, 500, 0), (Active, 500, 0)]);
        for (is_compacted, (start_offset, end_offset), size_bytes, expected) in [
            (true, (0, 300), 1_500, false),
            (true, (0, 300), 1_501, true),
            (true, (0, 200), 1_000, false),
            (true, (0, 200), 1_001, true),
            (true, (0, 250), 1_251, true),
            (true, (50, 300), 1_251, true),
            (false, (0, 250), 1_250, false),
        ] {
            log[0].is_compacted = is_compacted;
            let manifest = PartitionManifest {
                start_offset,
                end_offset,
                segments: vec![BucketSegment {
                    size_bytes,
                    ..BucketSegment::default()
                }],
                ..PartitionManifest::default()
            };
            assert_eq!(
                may_hold_compacted_values(&manifest, &log),
                expected,
                "{manifest:?}"
            );
        }
    }

    #[test]
    fn each_compaction_of_new_records_costs_one_upload() {
        for (recorded, compacted_end, expected) in [
            (None, Some(0), false),
            (None, Some(100), true),
            (Some(100), Some(100), false),
            (Some(100), Some(200), true),
            // A new leader has compacted less.
            (Some(100), Some(50), false),
            // Before the upgrade is finalized, each cleaning would upload it again.
            (None, None, false),
        ] {
            let manifest = PartitionManifest {
                compacted_end_offset: recorded,
                ..PartitionManifest::default()
            };
            let is_due = was_compacted_since(&manifest, compacted_end);
            assert_eq!(is_due, expected, "{recorded:?} {compacted_end:?}");
        }
    }

    #[test]
    fn other_differences_cost_one_upload_in_four_weeks_unless_the_topic_has_a_deadline() {
        const DAY: i64 = 24 * 60 * 60 * 1_000;
        let uploads_in_a_year = |max_compaction_lag_ms| {
            let mut uploaded_on = 0;
            let days = (1..=365).filter(|day| {
                let age_ms = Some((day - uploaded_on) * DAY);
                let is_due = must_purge_compacted_values(max_compaction_lag_ms, age_ms, DAY as u64);
                uploaded_on = if is_due { *day } else { uploaded_on };
                is_due
            });
            days.count()
        };
        assert_eq!([i64::MAX, 7 * DAY].map(uploads_in_a_year), [13, 365]);
        assert!(must_purge_compacted_values(i64::MAX, None, DAY as u64));
        assert!(!must_purge_compacted_values(i64::MAX, Some(-5), DAY as u64));
    }
}
