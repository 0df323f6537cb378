//! Invariant: unless it has lost objects, the bucket has all kept records that a leader lists as uploaded. Those that
//! it has are the committed ones, and none is of an open transaction.

use std::ops::Range;

use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::replicas_agree::ReplicasAgree;
use super::{Stored, stored};
use crate::bucket::location_of;
use crate::world::World;

pub fn check(world: &World, group: RaftGroupId, committed: &ReplicasAgree) -> Result<(), String> {
    let (bucket, start) = (&world.cluster.bucket, committed.log_start(group));
    let mut batches = Vec::new();
    for bytes in bucket.server.readable_batches(location_of(group)) {
        batches.append(&mut stored(&bytes)?);
    }
    batches.retain(|batch| batch.next_offset > start);
    if bucket.faults.lock().lost_at_ms.contains_key(&group) {
        // What is left, or was uploaded again, may have gaps.
        let mut runs = batches.chunk_by(|one, next| one.next_offset == next.base_offset);
        return runs.try_for_each(|run| {
            let offsets = run[0].base_offset..run[run.len() - 1].next_offset;
            check_range(group, offsets, run, committed)
        });
    }
    let listed_end = world.replicas(group).map(|it| it.uploaded_end()).max();
    let end = listed_end.max(batches.last().map(|last| last.next_offset));
    let Some(end) = end.filter(|end| *end > start) else {
        return Ok(());
    };
    check_range(group, start..end, &batches, committed)
}

fn check_range(
    group: RaftGroupId,
    offsets: Range<Offset>,
    batches: &[Stored],
    committed: &ReplicasAgree,
) -> Result<(), String> {
    let end = offsets.end;
    let compared = committed.compare(group, offsets, batches);
    compared.map_err(|why| format!("the bucket differs from the log: {why}"))?;
    let stable_end = committed.log(group).stable_end_at(committed.end(group));
    match end <= stable_end {
        true => Ok(()),
        false => Err(format!(
            "an open transaction was uploaded: group {group} is stable below {stable_end}, the bucket ends at {end}"
        )),
    }
}
