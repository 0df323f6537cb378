//! Invariant: once the writes have stopped, retention and compaction shrink every log to its limit, within a bounded
//! time. They wait for no broker that is full or out of reach. In the end, a broker has only the logs assigned to it.

use std::collections::BTreeSet;

use chronik_broker_replication::replica::{Replica, remnant};
use chronik_storage::{PartitionLog, SegmentState};
use chronik_types::offset::Offset;

use super::last_copies_stay::has_lost_records;
use super::life_despite_faults::healthy_voters;
use super::replicas_agree::ReplicasAgree;
use crate::controller::partition_of;
use crate::faults::LastingFaults;
use crate::plan::CleanupPolicy;
use crate::world::World;

/// Compaction leaves the last batch of each producer without its records.
const EMPTY_BATCHES_BYTES: u64 = 1 << 10;

/// What has not shrunk yet.
pub fn missing(
    world: &World,
    committed: &ReplicasAgree,
    lasting: Option<LastingFaults>,
) -> Vec<String> {
    let (image, mut missing) = (world.image(), Vec::new());
    for partition in image.partitions() {
        let group = partition.raft_group_id;
        let mut replicas = Vec::from_iter(
            partition
                .brokers()
                .filter_map(|broker| world.replica(broker, group)),
        );
        if let Some(lasting) = lasting {
            let Some(healthy) = healthy_voters(world, group, lasting) else {
                continue;
            };
            let is_faulty =
                |replica: &Replica| replica.replica_id().broker_id == lasting.faulty_broker;
            let is_led_by_faulty = world.leader(group).is_some_and(|leader| is_faulty(&leader));
            // A follower learns the log start from its leader, so it has to reach that.
            replicas.retain(|replica| match is_faulty(replica) {
                true => {
                    lasting.is_connected
                        && !replica.log().is_incomplete()
                        && partition.reassignment.is_none()
                }
                false => {
                    healthy.contains(&replica.replica_id())
                        && (lasting.is_connected || !is_led_by_faulty)
                }
            });
        }
        let (cleanup, leader) = (world.configs.latest(group).cleanup, world.leader(group));
        let Some(leader) = leader else {
            missing.push(format!("group {group} has no leader"));
            continue;
        };
        // With lasting faults, the latest configs may not reach the leader.
        let may_not_know = lasting.is_some()
            && (world.configs.in_force(group)).any(|configs| configs.cleanup != cleanup);
        if matches!(cleanup, CleanupPolicy::Retention { bytes } if exceeds_retention(&leader, bytes))
            && !may_not_know
        {
            missing.push(format!(
                "the leader of group {group} keeps {} bytes",
                leader.log().size_bytes()
            ));
        }
        for replica in replicas {
            let broker = replica.replica_id().broker_id;
            if has_segment_below(&replica, leader.log_start_offset()) {
                missing.push(format!(
                    "group {group}: broker {broker} keeps segments below the log start"
                ));
            }
            let has_lost_objects = world
                .cluster
                .bucket
                .faults
                .lock()
                .lost_at_ms
                .contains_key(&group);
            if let CleanupPolicy::Tier { local_bytes } = cleanup
                && lasting.is_none()
                && !has_lost_objects
                && exceeds_retention(&replica, local_bytes)
            {
                missing.push(format!(
                    "group {group}: broker {broker} keeps uploaded records"
                ));
            }
            // After it has served a repair, a replica waits for longer than a run lasts.
            let must_compact = cleanup == CleanupPolicy::Compaction
                && lasting.is_none()
                && !replica.serves_repair_of_compacted();
            if must_compact
                && replica.log().size_bytes() > committed.live_bytes(group) + EMPTY_BATCHES_BYTES
            {
                missing.push(format!("group {group}: broker {broker} does not compact"));
            }
        }
    }
    for host in world.hosts.values().filter(|_| lasting.is_none()) {
        let assigned = image
            .partitions()
            .filter(|partition| partition.replica_on_broker(host.id).is_some());
        let assigned = BTreeSet::from_iter(assigned.map(|partition| partition.raft_group_id));
        // A log stays while the bucket lacks records of it, unless its topic is deleted.
        let is_last_copy = |log: &PartitionLog| {
            partition_of(&image, remnant::source_group(log.group_id())).is_some()
                && has_lost_records(world, log)
        };
        let logs = host.logs().into_iter();
        let left = logs.filter(|log| !assigned.contains(&log.group_id()) && !is_last_copy(log));
        let left = left.map(|log| log.group_id());
        missing
            .extend(left.map(|group| format!("broker {} keeps the log of group {group}", host.id)));
    }
    missing
}

/// Whether the log has enough without its first segment.
fn exceeds_retention(replica: &Replica, retention_bytes: u64) -> bool {
    let mut segments = replica.log().segments();
    segments.retain(|segment| segment.next_offset > replica.local_start_offset());
    segments
        .iter()
        .skip(1)
        .map(|segment| segment.size_bytes)
        .sum::<u64>()
        > retention_bytes
}

/// A follower that lags can only delete what it has committed, and keeps the segment that it appends to.
fn has_segment_below(replica: &Replica, log_start: Offset) -> bool {
    let (segments, end) = (
        replica.log().segments(),
        log_start.min(replica.high_watermark()),
    );
    let mut sealed = segments
        .iter()
        .filter(|segment| segment.state == SegmentState::Sealed);
    sealed.any(|segment| segment.size_bytes > 0 && segment.next_offset < end)
}
