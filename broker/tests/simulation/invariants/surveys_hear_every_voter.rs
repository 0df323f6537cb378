//! Invariant: a replica that may have lost entries counts as complete only after every voter could respond to it. Any
//! one of them may hold the only other copy of an acknowledged record.

use chronik_broker_replication::replica::{RaftMembers, Replica};

use crate::controller::partition_of;
use crate::world::World;

/// Called when a replica has become complete.
pub fn check(world: &World, replica: &Replica, incomplete_since_ms: u64) -> Result<(), String> {
    let (group, own, image) = (replica.group_id(), replica.replica_id(), world.image());
    let partition = partition_of(&image, group).unwrap();
    // Only then are the voters certain, and were so when the survey began.
    let has_settled = world
        .cluster
        .controller
        .lock()
        .has_kept_replicas_since(group, incomplete_since_ms);
    if !has_settled || !partition.replicas.contains(&own) || RaftMembers::of(replica).is_none() {
        return Ok(());
    }
    for voter in partition
        .brokers()
        .filter(|broker| *broker != own.broker_id)
    {
        if world.cluster.network.last_heard_ms(voter, own.broker_id) < Some(incomplete_since_ms) {
            return Err(format!(
                "a survey has left a voter out: group {group} is complete on broker {} without broker {voter}",
                own.broker_id
            ));
        }
    }
    Ok(())
}
