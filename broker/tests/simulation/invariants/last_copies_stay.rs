//! Invariant: a replica drops records of a tiered log from its disk, or leaves them out of a copy, only while the
//! bucket has them. It cannot see a loss that follows its check of the bucket, so the check here excuses that time.

use std::ops::Range;

use chronik_broker_replication::replica::Replica;
use chronik_types::offset::Offset;

use super::stored;
use crate::bucket::location_of;
use crate::host::Host;
use crate::world::World;

/// Longer than a check of the bucket takes, with its retries, unless the process is paused.
const CHECK_MAX_MS: u64 = 500;
const SLOW_CHECK_MAX_MS: u64 = 10_000;

pub fn check(
    world: &World,
    host: &Host,
    replica: &Replica,
    dropped: Range<Offset>,
) -> Result<(), String> {
    let (group, bucket) = (replica.group_id(), &world.cluster.bucket);
    if dropped.is_empty() || !world.cluster.plan.group(group).is_tiered() {
        return Ok(());
    }
    let faults = bucket.faults.lock();
    let is_recent =
        |at_ms: Option<u64>, time_ms| at_ms.is_some_and(|at_ms| world.now_ms < at_ms + time_ms);
    let lost_at_ms = faults.lost_at_ms.get(&group).copied();
    let is_slow = faults.is_disturbed() || is_recent(faults.healed_at_ms, SLOW_CHECK_MAX_MS);
    let check_ms = if is_slow {
        SLOW_CHECK_MAX_MS
    } else {
        CHECK_MAX_MS
    };
    if is_recent(
        lost_at_ms.map(|at_ms| at_ms.max(host.frozen_at.unwrap_or(0))),
        check_ms,
    ) {
        return Ok(());
    }
    let mut next = dropped.start;
    for bytes in bucket.server.readable_batches(location_of(group)) {
        for batch in stored(&bytes)? {
            if batch.base_offset <= next {
                next = next.max(batch.next_offset);
            }
        }
    }
    match next < dropped.end {
        true => Err(format!(
            "broker {} gives up records that the bucket lacks: group {group}, offset {next} of {dropped:?}",
            host.id
        )),
        false => Ok(()),
    }
}
