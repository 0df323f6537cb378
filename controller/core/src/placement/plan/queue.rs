//! Decides about moves that are requested: which start now, and which the balancer takes back.
//!
//! Invariant: a move that an operator has planned is never taken back.

use std::collections::BTreeMap;

use chronik_controller_metadata::command::{PartitionAt, ReassignmentChange};
use chronik_controller_metadata::placement_policy;
use chronik_types::cluster_image::{ClusterImage, Partition, ReassignmentCause};
use chronik_types::id::{BrokerId, RaftGroupId, TopicId};

use super::{BalancerTask, PlanConditions, Scope, has_live_majority, partitions};

/// Waiting moves to activate, up to the cluster's limit. A broker receives at most `copies_max` of the balancer's
/// moves at a time. An active move that waits for a broker does not count, or it would hold up all others.
pub fn activations(
    image: &ClusterImage,
    partitions: &[(TopicId, &Partition)],
    copies_max: usize,
) -> Vec<PartitionAt> {
    let max = usize::try_from(image.settings.reassignment_parallel_max).unwrap_or(usize::MAX);
    let mut queue = Vec::from_iter(partitions.iter().filter_map(|&(topic_id, partition)| {
        let moving = partition.reassignment.as_deref()?;
        if BalancerTask::of(partition).is_some() && !has_live_majority(image, partition) {
            return None;
        }
        // Healing does not wait for a second broker that is down.
        let is_ready = |id: &BrokerId| {
            image.is_live(*id)
                || (moving.cause == ReassignmentCause::Heal && moving.original.contains(id))
        };
        moving
            .target
            .iter()
            .all(is_ready)
            .then_some((topic_id, partition, moving))
    }));
    queue.sort_by_key(|(.., moving)| (!moving.active, turn(moving.cause)));
    let mut copies = BTreeMap::<BrokerId, usize>::new();
    let admitted = queue.into_iter().filter(|(_, partition, moving)| {
        let receivers = BalancerTask::of(partition)
            .map(|_| partition.adding())
            .unwrap_or_default();
        if !moving.active
            && receivers
                .iter()
                .any(|id| copies.get(id) >= Some(&copies_max))
        {
            return false;
        }
        for id in receivers {
            *copies.entry(id).or_default() += 1;
        }
        true
    });
    let waiting = admitted
        .take(max.max(1))
        .filter(|(.., moving)| !moving.active);
    waiting
        .map(|(topic_id, partition, _)| PartitionAt::of(topic_id, partition))
        .collect()
}

fn turn(cause: ReassignmentCause) -> u8 {
    match cause {
        ReassignmentCause::Heal => 0,
        ReassignmentCause::Request => 1,
        ReassignmentCause::Drain | ReassignmentCause::Disk => 2,
        ReassignmentCause::Balance | ReassignmentCause::Racks => 3,
        ReassignmentCause::Spread => 4,
    }
}

/// Cancels the balancer's waiting moves that it would no longer plan. Also cancels its moves, and those of drains, if a
/// new replica `is_stuck`. A later plan gives them another target.
pub fn withdrawals(
    image: &ClusterImage,
    conditions: &PlanConditions,
    is_stuck: impl Fn(RaftGroupId, BrokerId) -> bool,
) -> Vec<ReassignmentChange> {
    let (scope, excluded) = (conditions.scope, placement_policy::excluded(image));
    let withdrawal = |(topic_id, partition): (TopicId, &Partition)| {
        let moving = partition.reassignment.as_deref()?;
        let (task, adding) = (BalancerTask::of(partition), partition.adding());
        let is_wanted = |task| match task {
            _ if !adding
                .iter()
                .all(|id| conditions.takes_replicas(image, *id)) =>
            {
                false
            }
            BalancerTask::Heal => {
                scope >= Scope::Heal
                    && !partition
                        .removing()
                        .iter()
                        .all(|id| conditions.is_up(image, *id))
            }
            _ if excluded.contains(&topic_id) => false,
            BalancerTask::Disk => scope >= Scope::Disks,
            _ => scope >= Scope::Everything,
        };
        let is_automatic = task.is_some() || moving.cause == ReassignmentCause::Drain;
        let is_given_up = is_automatic
            && scope >= Scope::Heal
            && adding
                .iter()
                .any(|id| is_stuck(partition.raft_group_id, *id));
        let is_obsolete = !moving.active && !task.is_none_or(is_wanted);
        (is_given_up || is_obsolete).then(|| ReassignmentChange {
            topic_id,
            partition: partition.partition,
            target: None,
            cause: moving.cause,
            planned_from: Some(moving.target.clone()),
            keeps_replica_count: false,
        })
    };
    partitions(image)
        .into_iter()
        .filter_map(withdrawal)
        .collect()
}
