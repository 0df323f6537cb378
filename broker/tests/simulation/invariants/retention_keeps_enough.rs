//! Invariant: a log's start rises only by retention, which leaves at least `retention.bytes`.

use chronik_types::offset::Offset;

use super::replicas_agree::ReplicasAgree;
use crate::plan::{CleanupPolicy, GroupPlan};

pub fn check(
    group: &GroupPlan,
    log_start: Offset,
    committed: &ReplicasAgree,
) -> Result<(), String> {
    let kept = committed.log_from(group.id, log_start).iter();
    let kept_bytes: usize = kept.map(|batch| batch.header.size_bytes()).sum();
    match group.cleanup {
        CleanupPolicy::Retention { bytes } if kept_bytes as u64 >= bytes => Ok(()),
        cleanup => Err(format!(
            "records were deleted unasked: group {} starts at {log_start} and keeps {kept_bytes} bytes, with {cleanup:?}",
            group.id
        )),
    }
}
