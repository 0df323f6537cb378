//! Invariant: unless it has lost objects, the bucket has all kept records that a leader lists as uploaded. They are the
//! committed ones, and none is of an open transaction.

use chronik_types::id::RaftGroupId;

use super::replicas_agree::ReplicasAgree;
use super::stored;
use crate::bucket::location_of;
use crate::world::World;

pub fn check(world: &World, group: RaftGroupId, committed: &ReplicasAgree) -> Result<(), String> {
    let (bucket, start) = (&world.cluster.bucket, committed.log_start(group));
    if bucket.faults.lock().lost_at_ms.contains_key(&group) {
        return Ok(());
    }
    let mut batches = Vec::new();
    for bytes in bucket.server.readable_batches(location_of(group)) {
        batches.append(&mut stored(&bytes)?);
    }
    batches.retain(|batch| batch.next_offset > start);
    let listed_end = world.replicas(group).map(|it| it.uploaded_end()).max();
    let end = listed_end.max(batches.last().map(|last| last.next_offset));
    let Some(end) = end.filter(|end| *end > start) else {
        return Ok(());
    };
    let compared = committed.compare(group, start..end, &batches);
    compared.map_err(|why| format!("the bucket differs from the log: {why}"))?;
    let stable_end = committed.log(group).stable_end_at(committed.end(group));
    match end <= stable_end {
        true => Ok(()),
        false => Err(format!(
            "an open transaction was uploaded: group {group} is stable below {stable_end}, the bucket ends at {end}"
        )),
    }
}
