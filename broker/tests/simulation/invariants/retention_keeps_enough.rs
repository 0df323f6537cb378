//! Invariant: a log's start rises only by retention, which leaves at least the `retention.bytes` of its time.

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::replicas_agree::ReplicasAgree;
use crate::plan::{CleanupPolicy, GroupPlan};
use crate::world::ConfigHistory;

pub fn check(
    configs: &ConfigHistory,
    group: RaftGroupId,
    log_start: Offset,
    committed: &ReplicasAgree,
) -> Result<(), String> {
    let kept_bytes = |end: Offset| -> u64 {
        let kept = committed.log_from(group, log_start).iter();
        let kept = kept.take_while(|batch| batch.base_offset < end);
        kept.map(|batch| batch.header.size_bytes() as u64).sum()
    };
    let allows = |(plan, end): (&GroupPlan, Offset)| match plan.cleanup {
        CleanupPolicy::Retention { bytes } => kept_bytes(end) >= bytes,
        _ => false,
    };
    match configs.all(group).any(allows) {
        true => Ok(()),
        false => Err(format!(
            "records were deleted unasked: group {group} starts at {log_start} and keeps {} bytes, with {:?}",
            kept_bytes(committed.end(group)),
            configs.latest(group).cleanup
        )),
    }
}
