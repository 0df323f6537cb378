//! Replica moves (requested, activated, cancelled, completed), and requests for leadership transfers.
//!
//! Invariant: while a move is active, `replicas` lists the target replicas in order, then all other replicas that may
//! still vote, so no broker deletes a log that counts for a majority. A new replica gets the revision as its
//! incarnation, and a replica that stays keeps its own. A cancelled move ends like any other: when the voters are the
//! original replicas.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::cluster_image::{
    ClusterImage, DrainMode, ImageChange, Partition, Reassignment, ReassignmentCause,
};
use chronik_types::id::{BrokerId, ReplicaId};

use super::brokers::next_partition_epoch;
use crate::command::{
    CommandOutcome, PartitionAtEpoch, PartitionKey, ReassignmentChange, ReassignmentRefusal,
    WantedLeader,
};
use crate::legacy;
use crate::placement_policy::{self, BalancerTask};
use crate::state::MetadataState;

/// Records requested moves; `activate_reassignments` starts them. A new order of the same replicas takes effect at
/// once.
pub fn alter_reassignments(
    state: &MetadataState,
    changes: Vec<ReassignmentChange>,
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut changed = ChangedPartitions::default();
    let mut results = Vec::with_capacity(changes.len());
    let mut by_hand = BTreeSet::new();
    for request in changes {
        let key = (request.topic_id, request.partition);
        let Some(partition) = changed.partition(&state.image, key) else {
            results.push(Err(ReassignmentRefusal::UnknownPartition));
            continue;
        };
        let checked = match legacy::uses_level_one_rules(&state.image) {
            true => validate_change(&state.image, partition, &request),
            false => check_target(&state.image, partition, &request),
        };
        let next = checked.and_then(|()| match &request.target {
            None => cancel_reassignment(partition),
            Some(target) => Ok(retarget_reassignment(
                partition,
                target,
                &request,
                change.revision,
            )),
        });
        if next.is_ok() && overrules_balancer(partition, &request) {
            by_hand.insert(request.topic_id);
        }
        results.push(next.map(|next| changed.put(key, next)));
    }
    change.facts.extend(
        by_hand
            .into_iter()
            .filter_map(|id| placement_policy::exclusion_fact(&state.image, id)),
    );
    changed.add_to_image_change(&state.image, change);
    CommandOutcome::Reassigned(results)
}

/// Whether an operator places the partition, or cancels a move that the balancer would request again.
fn overrules_balancer(partition: &Partition, request: &ReassignmentChange) -> bool {
    let is_balanced =
        BalancerTask::from_current_move(partition).is_some_and(|task| task != BalancerTask::Heal);
    request.cause == ReassignmentCause::Request && (request.target.is_some() || is_balanced)
}

/// Starts waiting moves, unless the partition has changed since the move was selected.
pub fn activate_reassignments(
    state: &MetadataState,
    partitions: &[PartitionAtEpoch],
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut changed = ChangedPartitions::default();
    for at in partitions {
        let key = (at.topic_id, at.partition);
        let Some(partition) = changed.partition(&state.image, key) else {
            continue;
        };
        let Some(moving) = partition.reassignment.as_deref() else {
            continue;
        };
        if moving.active || partition.partition_epoch != at.partition_epoch {
            continue;
        }
        let mut next = partition.clone();
        next.replicas = merge_replicas(partition, &moving.target, change.revision);
        if let Some(moving) = &mut next.reassignment {
            moving.active = true;
        }
        changed.put(key, next);
    }
    changed.add_to_image_change(&state.image, change);
    CommandOutcome::Done
}

pub fn set_wanted_leaders(
    state: &MetadataState,
    leaders: &[WantedLeader],
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut changed = ChangedPartitions::default();
    for desired in leaders {
        let key = (desired.at.topic_id, desired.at.partition);
        let Some(partition) = changed.partition(&state.image, key) else {
            continue;
        };
        let can_lead = |id: &BrokerId| {
            partition.isr.contains(id)
                && partition.replica_on_broker(*id).is_some()
                && partition.leader != Some(*id)
        };
        if partition.partition_epoch != desired.at.partition_epoch
            || !desired.leader.iter().all(can_lead)
        {
            continue;
        }
        let mut next = partition.clone();
        next.wanted_leader = desired.leader;
        changed.put(key, next);
    }
    changed.add_to_image_change(&state.image, change);
    CommandOutcome::Done
}

/// The partition after its active move, if that is complete: exactly the target votes, the
/// leader is part of it, and all its replicas on live brokers are in sync.
pub fn complete_reassignment(
    partition: &Partition,
    voters: &[ReplicaId],
    is_live: impl Fn(BrokerId) -> bool,
) -> Option<Partition> {
    partition.active_reassignment()?;
    let target = partition.target_replicas();
    let target_voters: BTreeSet<&ReplicaId> = target.iter().collect();
    let voters_match_target = target_voters == voters.iter().collect();
    let is_led_from_within = target
        .iter()
        .any(|replica| Some(replica.broker_id) == partition.leader);
    let are_in_sync = target
        .iter()
        .all(|replica| partition.isr.contains(&replica.broker_id) || !is_live(replica.broker_id));
    if !voters_match_target || !is_led_from_within || !are_in_sync {
        return None;
    }
    let mut next = partition.clone();
    next.isr
        .retain(|id| target.iter().any(|r| r.broker_id == *id));
    next.replicas = target;
    next.reassignment = None;
    Some(next)
}

/// Whether the change may be made in this state. The leader checks this before it proposes the change, too, but other
/// changes may come first.
pub fn validate_change(
    image: &ClusterImage,
    partition: &Partition,
    request: &ReassignmentChange,
) -> Result<(), ReassignmentRefusal> {
    check_target(image, partition, request)?;
    let planned = partition.planned_brokers();
    if let Some(target) = &request.target
        && request.keeps_replica_count
        && target.len() != planned.len()
    {
        return Err(ReassignmentRefusal::ReplicaCount {
            present: planned.len(),
            target: target.len(),
        });
    }
    let Some(planned_from) = &request.planned_from else {
        return Ok(());
    };
    if *planned_from != planned || !is_drain_move_needed(image, partition, request) {
        return Err(ReassignmentRefusal::Changed);
    }
    Ok(())
}

/// Whether a move off a drained broker still leaves one: the drain may have ended.
fn is_drain_move_needed(
    image: &ClusterImage,
    partition: &Partition,
    request: &ReassignmentChange,
) -> bool {
    let Some(target) = &request.target else {
        return true;
    };
    let is_emptied = |id: BrokerId| {
        let broker = image.brokers.get(&id);
        broker.is_some_and(|broker| broker.drain == DrainMode::Replicas)
    };
    let mut leaving = partition.brokers().filter(|id| !target.contains(id));
    request.cause != ReassignmentCause::Drain || leaving.any(is_emptied)
}

fn check_target(
    image: &ClusterImage,
    partition: &Partition,
    request: &ReassignmentChange,
) -> Result<(), ReassignmentRefusal> {
    let Some(target) = &request.target else {
        let moving = partition.reassignment.as_ref().map(|_| ());
        return moving.ok_or(ReassignmentRefusal::NoneInProgress);
    };
    let distinct: BTreeSet<&BrokerId> = target.iter().collect();
    if target.is_empty() || distinct.len() != target.len() {
        return Err(ReassignmentRefusal::InvalidTarget);
    }
    if let Some(unknown) = target.iter().find(|id| !image.brokers.contains_key(id)) {
        return Err(ReassignmentRefusal::UnknownBroker(*unknown));
    }
    // Some of the first voters may not have started yet, and would never learn that they are voters.
    if partition.leader_epoch.0 == 0 {
        return Err(ReassignmentRefusal::NeverLed);
    }
    Ok(())
}

fn retarget_reassignment(
    partition: &Partition,
    target: &[BrokerId],
    request: &ReassignmentChange,
    revision: u64,
) -> Partition {
    let mut next = partition.clone();
    let cause = request.cause;
    match partition.reassignment.as_deref() {
        Some(moving) if moving.active => {
            next.replicas = merge_replicas(partition, target, revision);
            next.reassignment = Some(Box::new(Reassignment {
                target: target.to_vec(),
                cause,
                ..moving.clone()
            }));
        }
        _ if has_same_brokers(partition, target) => {
            next.replicas = merge_replicas(partition, target, revision);
            next.reassignment = None;
        }
        _ => {
            next.reassignment = Some(Box::new(Reassignment {
                target: target.to_vec(),
                original: partition.brokers().collect(),
                active: false,
                cause,
            }));
        }
    }
    next
}

fn cancel_reassignment(partition: &Partition) -> Result<Partition, ReassignmentRefusal> {
    let moving = partition.reassignment.as_deref();
    let moving = moving.ok_or(ReassignmentRefusal::NoneInProgress)?;
    let mut next = partition.clone();
    if moving.active {
        // All original replicas are still there, so none needs a new incarnation.
        next.replicas = merge_replicas(partition, &moving.original, 0);
        next.reassignment = Some(Box::new(Reassignment {
            target: moving.original.clone(),
            ..moving.clone()
        }));
    } else {
        next.reassignment = None;
    }
    Ok(next)
}

/// The target in its order, then all other present replicas.
fn merge_replicas(partition: &Partition, target: &[BrokerId], revision: u64) -> Vec<ReplicaId> {
    let staying_or_new = target.iter().map(|broker_id| {
        partition
            .replica_on_broker(*broker_id)
            .unwrap_or(ReplicaId {
                broker_id: *broker_id,
                incarnation: revision,
            })
    });
    let mut replicas: Vec<ReplicaId> = staying_or_new.collect();
    let others = partition.replicas.iter().copied();
    replicas.extend(others.filter(|replica| !target.contains(&replica.broker_id)));
    replicas
}

fn has_same_brokers(partition: &Partition, target: &[BrokerId]) -> bool {
    partition.brokers().collect::<BTreeSet<_>>() == target.iter().copied().collect()
}

/// Partitions that a command has changed so far, so that its later parts see the effect of earlier ones.
#[derive(Default)]
struct ChangedPartitions(BTreeMap<PartitionKey, Partition>);

impl ChangedPartitions {
    fn partition<'a>(
        &'a self,
        image: &'a ClusterImage,
        (topic_id, index): PartitionKey,
    ) -> Option<&'a Partition> {
        let stored = image.topic(topic_id).and_then(|t| t.partition(index));
        self.0.get(&(topic_id, index)).or(stored)
    }

    fn put(&mut self, key: PartitionKey, partition: Partition) {
        self.0.insert(key, partition);
    }

    /// Gives the next partition epoch to each partition that differs from the image.
    fn add_to_image_change(self, image: &ClusterImage, change: &mut ImageChange) {
        for ((topic_id, index), mut next) in self.0 {
            let stored = image.topic(topic_id).and_then(|t| t.partition(index));
            if let Some(stored) = stored.filter(|stored| **stored != next) {
                // Only a leader's report ends a move, and changes the leader.
                let group = stored.raft_group_id;
                for broker_id in stored.brokers() {
                    assert!(
                        next.replica_on_broker(broker_id).is_some(),
                        "{group:?} loses its replica on broker {broker_id}"
                    );
                }
                assert_eq!(next.leader, stored.leader, "{group:?} gets another leader");
                assert_eq!(next.isr, stored.isr, "{group:?} gets another ISR");
                next.partition_epoch = next_partition_epoch(stored);
                change.partitions.push((topic_id, next));
            }
        }
    }
}
