//! Decides what the tier has to do for a partition. No I/O, and nothing is changed.
//!
//! Invariant: only records below the last stable offset are uploaded, so every transaction in the bucket has ended.

use chronik_broker_core::maintenance::deletion::RetentionHold;
use chronik_broker_core::maintenance::retention::{RetentionLimits, SegmentExtent};
use chronik_broker_replication::replica::{ReadLimits, Replica};
use chronik_storage::{SegmentState, SegmentSummary};
use chronik_tier::manifest::BucketSegment;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::offset::Offset;

/// The committed records that the bucket lacks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UploadBacklog {
    pub size_bytes: u64,
    /// The bytes without those behind an open transaction.
    stable_bytes: u64,
    /// The last stable offset.
    end: Offset,
    /// The end of the last sealed segment below it.
    sealed_end: Option<Offset>,
}

/// The bytes of one copy of the partition, with what is only in the bucket.
pub fn partition_total_bytes(replica: &Replica) -> u64 {
    let has_left_disk = replica.local_start_offset() > replica.log_start_offset();
    match replica.tier_state().filter(|_| has_left_disk) {
        Some(state) => {
            let segments = replica.log().segments_above(state.end_offset);
            state.size_bytes
                + UploadBacklog::from_segments(&segments, state.end_offset, replica.read_limits())
                    .size_bytes
        }
        None => replica.log().size_bytes(),
    }
}

impl UploadBacklog {
    pub fn for_replica(replica: &Replica, is_backed_up: bool) -> UploadBacklog {
        if !is_upload_enabled(replica, is_backed_up) {
            return UploadBacklog::default();
        }
        let (limits, from) = (replica.read_limits(), uploaded_end_offset(replica));
        UploadBacklog::from_segments(&replica.log().segments_above(from), from, limits)
    }

    fn from_segments(
        segments: &[SegmentSummary],
        from: Offset,
        limits: ReadLimits,
    ) -> UploadBacklog {
        let end = limits.last_stable_offset;
        let size_below = |end| {
            local_segment_extents(segments, from, end)
                .map(|extent| extent.size_bytes)
                .sum()
        };
        let sealed = segments
            .iter()
            .filter(|segment| segment.state == SegmentState::Sealed);
        let sealed_end = sealed
            .map(|segment| segment.next_offset)
            .rfind(|next| from < *next && *next <= end);
        UploadBacklog {
            size_bytes: size_below(limits.high_watermark),
            stable_bytes: size_below(end),
            end,
            sealed_end,
        }
    }

    /// How far to upload now. `is_late` means that the records have waited long enough.
    pub fn upload_end_offset(&self, object_bytes: u64, is_late: bool) -> Option<Offset> {
        if is_late && self.stable_bytes > 0 || self.stable_bytes >= object_bytes {
            Some(self.end)
        } else {
            self.sealed_end
        }
    }
}

/// Whether new records go to the bucket.
pub fn is_upload_enabled(replica: &Replica, is_backed_up: bool) -> bool {
    let config = replica.log_config().tier;
    let was_tiered = replica
        .tier_state()
        .is_some_and(|state| state.relies_on_bucket());
    (config.is_enabled || is_backed_up && !was_tiered)
        && !config.is_copy_disabled
        && !config.is_read_only()
        && !replica.is_mounting()
}

/// Where the next upload begins.
pub fn uploaded_end_offset(replica: &Replica) -> Offset {
    replica
        .tier_state()
        .map(|tier| tier.end_offset)
        .unwrap_or_default()
        .max(replica.log_start_offset())
}

/// The local log between two offsets. A part of a segment counts with its share of the offsets.
fn local_segment_extents(
    segments: &[SegmentSummary],
    from: Offset,
    end: Offset,
) -> impl Iterator<Item = SegmentExtent> {
    segments.iter().filter_map(move |segment| {
        let (first, next) = (segment.base_offset.max(from), segment.next_offset.min(end));
        let count = u128::try_from(next.0 - first.0)
            .ok()
            .filter(|count| *count > 0)?;
        let share = (u128::from(segment.size_bytes) * count)
            .div_ceil(segment.next_offset.0.abs_diff(segment.base_offset.0).into());
        Some(SegmentExtent {
            next_offset: next,
            size_bytes: share as u64,
            newest_ms: segment.newest_ms,
        })
    })
}

/// Where the local log should begin, if the bucket has everything below that.
pub fn target_local_start(replica: &Replica, now_ms: i64) -> Offset {
    let Some(state) = replica.tier_state() else {
        return Offset::ZERO;
    };
    let (config, log) = (replica.log_config().tier, replica.log());
    if !config.is_enabled || state.is_closed {
        return state.foreign_end_offset;
    }
    if log.is_damaged() || log.check_disk_space(0).is_err() {
        return state.end_offset;
    }
    let retention = RetentionLimits::for_local_log(&replica.log_config());
    let oldest = log.first_segment_ending_above(log.log_start_offset());
    if oldest.is_some_and(|oldest| retention.keeps_all(&(&oldest).into(), log.size_bytes(), now_ms))
    {
        return state.foreign_end_offset;
    }
    let extents: Vec<SegmentExtent> = log.segments().iter().map(SegmentExtent::from).collect();
    let target = retention.new_start_offset(
        &extents,
        now_ms,
        log.log_start_offset(),
        replica.high_watermark(),
    );
    target.unwrap_or_default().max(state.foreign_end_offset)
}

/// Whether retention may have something to delete. The manifest has to be read to find out.
pub fn may_have_expired_records(replica: &Replica, waiting_bytes: u64, now_ms: i64) -> bool {
    let retention = RetentionLimits::for_whole_log(&replica.log_config());
    replica
        .tier_state()
        .filter(|state| state.relies_on_bucket())
        .is_some_and(|state| {
            let waiting_bytes = if waiting_bytes > 0 {
                waiting_bytes
            } else {
                replica.log().size_bytes()
            };
            retention.is_expired(state.oldest_ms, now_ms)
                || u64::try_from(retention.bytes)
                    .is_ok_and(|bytes| state.size_bytes + waiting_bytes > bytes)
        })
}

/// Whether the hold has to see a log that the tier's retention is responsible for.
pub fn needs_hold_check(hold: &dyn RetentionHold, replica: &Replica) -> bool {
    let state = replica.tier_state();
    state.is_some_and(|state| state.relies_on_bucket())
        && hold.wants_check(replica, partition_total_bytes(replica))
}

/// The whole log: the bucket's segments, and the local ones after them. `None` if the bucket has none.
pub fn whole_log_extents(
    replica: &Replica,
    in_bucket: &[BucketSegment],
) -> Option<Vec<SegmentExtent>> {
    let extent = |segment: &BucketSegment| SegmentExtent {
        next_offset: Offset(segment.end_offset),
        size_bytes: segment.size_bytes,
        newest_ms: segment.newest_ms,
    };
    let from = Offset(in_bucket.last()?.end_offset);
    let local = replica.log().segments_above(from);
    let after = local_segment_extents(&local, from, Offset(i64::MAX));
    Some(in_bucket.iter().map(extent).chain(after).collect())
}

/// Whether the bucket or the Raft log has to follow a change, whatever waits for its upload.
pub fn is_tier_state_outdated(replica: &Replica, image: &ClusterImage) -> bool {
    let config = replica.log_config().tier;
    let lags = replica.tier_state().is_some_and(|state| {
        state.is_closed == config.is_enabled
            || config.is_enabled && image.is_revision_forgotten(state.revision)
            || state.kept_offset < state.start_offset.min(state.end_offset)
    });
    lags || replica.has_unlisted_uploads() || config.is_read_only() || replica.is_mounting()
}

/// A problem to show to an operator although no pass fails.
pub fn operator_warning(replica: &Replica, is_backed_up: bool) -> Option<String> {
    if replica.is_behind_bucket() {
        return Some(
            "the bucket has later records than the log, and the leader is comparing the two"
                .to_owned(),
        );
    }
    let state = replica
        .tier_state()
        .filter(|state| state.relies_on_bucket())?;
    if state.start_offset < state.kept_offset {
        return Some(format!(
            "the manifest lacks the records below offset {}: put their segments back and run `chronik tier rebuild`, \
             or delete those records",
            state.kept_offset
        ));
    }
    (is_backed_up && state.is_closed).then(|| {
        let end = state.end_offset;
        format!("no backup is made while a replica may read the records below offset {end} from the bucket")
    })
}

#[cfg(test)]
mod tests {
    use chronik_broker_testing::values::segments;

    use super::*;

    #[test]
    fn records_are_uploaded_when_sealed_many_or_late_and_never_in_an_open_transaction() {
        let log = segments(&[
            (SegmentState::Sealed, 1_000, 0),
            (SegmentState::Sealed, 1_000, 0),
            (SegmentState::Active, 1_000, 0),
        ]);
        let waiting = |from, stable| {
            let limits = ReadLimits {
                high_watermark: Offset(300),
                last_stable_offset: Offset(stable),
            };
            UploadBacklog::from_segments(&log, Offset(from), limits)
        };
        assert_eq!(waiting(250, 250).size_bytes, 500);
        let until = |from, stable, object_bytes, is_late| {
            waiting(from, stable)
                .upload_end_offset(object_bytes, is_late)
                .map(|offset| offset.0)
        };
        assert_eq!(until(0, 300, 9_000, false), Some(200));
        assert_eq!(until(0, 150, 9_000, false), Some(100));
        assert_eq!(until(200, 300, 9_000, false), None);
        assert_eq!(until(250, 300, 501, false), None);
        assert_eq!(until(250, 300, 500, false), Some(300));
        assert_eq!(until(250, 260, 9_000, true), Some(260));
        assert_eq!(until(250, 250, 1, true), None);
    }
}
