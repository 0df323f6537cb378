//! Resumes from a state restored from a backup, which is older than what brokers, gateways and clients have seen.
//!
//! Invariant: no id or epoch that was issued between the backup and the restore is reused, and no message from that
//! time is accepted as current. The brokers then report which replicas they hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_types::cluster_image::{ControllerRestore, ImageChange, Partition, Topic};
use chronik_types::epoch::PartitionEpoch;
use chronik_types::facts::ClusterFact;
use chronik_types::id::RaftGroupId;

use crate::command::{CommandOutcome, HeldReplica};
use crate::legacy;
use crate::state::MetadataState;

/// Numbers rise by at least this much if the clock that chose the floor may be wrong.
pub const STEP_MIN: u64 = 1 << 32;
/// More changes than a partition goes through between a backup and its restore.
const PARTITION_EPOCH_STEP: i32 = 1 << 20;

/// Resumes from the restored state. Every broker has to register again. Until the first one has, the restore can
/// begin once more at a higher floor.
pub fn begin_restore(
    state: &mut MetadataState,
    floor: u64,
    change: &mut ImageChange,
) -> CommandOutcome {
    let backup_revision = match state.pending_restore.take() {
        Some(pending) => Some(pending.backup_revision),
        None if floor > state.image.revision
            && legacy::guards_restores(&state.image)
            && state.image.can_raise_restore_revision() =>
        {
            let last = Arc::make_mut(&mut state.image).restores.pop();
            last.map(|restore| restore.backup_revision)
        }
        None => None,
    };
    let Some(backup_revision) = backup_revision else {
        return CommandOutcome::Done;
    };
    // After an earlier restore, the numbers are times. A step could put them ahead of the clock, and the next restore
    // would then fall below them.
    let are_times = !state.image.restores.is_empty() && legacy::restores_to_clock(&state.image);
    let above = |number: u64| match are_times && number < floor {
        true => floor,
        false => number.saturating_add(STEP_MIN).max(floor),
    };
    change.revision = above(state.image.revision);
    state.next_raft_group_id = above(state.next_raft_group_id);
    let producer_id = u64::try_from(state.next_producer_id).unwrap_or(0);
    state.next_producer_id = i64::try_from(above(producer_id)).unwrap_or(i64::MAX);
    let image = Arc::make_mut(&mut state.image);
    image.restores.push(ControllerRestore {
        backup_revision,
        revision: change.revision,
    });
    if legacy::guards_restores(image) {
        change
            .facts
            .push(ClusterFact::DeletionsPausedAt(Some(change.revision)));
    }
    change.brokers = image.brokers.values().cloned().collect();
    for broker in &mut change.brokers {
        broker.fenced = true;
    }
    // Makes the command take a revision even if there is nothing else to change.
    change.settings = Some(image.settings.clone());
    change.removed_gateways = image.gateways.keys().cloned().collect();
    change.topics = image
        .topics
        .values()
        .map(|topic| reset_topic_leadership(topic))
        .collect();
    change.topics.sort_unstable_by_key(|topic| topic.topic_id);
    CommandOutcome::Done
}

/// The topic without leaders, and with partition epochs that no old report can name.
fn reset_topic_leadership(topic: &Topic) -> Arc<Topic> {
    let mut topic = topic.clone();
    topic.partitions.iter_mut().for_each(reset_leadership);
    Arc::new(topic)
}

pub fn reset_leadership(partition: &mut Partition) {
    partition.leader = None;
    partition.wanted_leader = None;
    partition.isr.truncate(1);
    let epoch = partition.partition_epoch.0;
    partition.partition_epoch = PartitionEpoch(epoch.saturating_add(PARTITION_EPOCH_STEP));
}

/// Incarnations of the replicas that a broker holds.
pub fn incarnations_by_group(held: &[HeldReplica]) -> BTreeMap<RaftGroupId, u64> {
    let pairs = held.iter().map(|one| (one.raft_group_id, one.incarnation));
    pairs.collect()
}

/// The incarnation of a broker's replica, if it is not the one in the restored state. If the replica was
/// replaced after the backup, the broker holds the newer one. If the broker holds none, a new replica takes its
/// place and the partition's leader fills it; but not if it is the only replica, because it would start empty.
pub fn incarnation_after_restore(
    held: &BTreeMap<RaftGroupId, u64>,
    partition: &Partition,
    revision: u64,
) -> Option<u64> {
    match held.get(&partition.raft_group_id) {
        // The incarnation is unknown: assume the one that is assigned.
        Some(0) => None,
        Some(incarnation) => Some(*incarnation),
        None => (partition.replicas.len() > 1).then_some(revision),
    }
}

#[cfg(test)]
#[path = "restore_test.rs"]
mod tests;
