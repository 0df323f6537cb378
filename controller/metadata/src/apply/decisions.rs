//! Applies the decisions of operators, and records the deletion of topics for the brokers.
//!
//! Invariant: a decision is checked as a whole before anything changes. A recovery gives all replicas new ids, so that
//! no replica from before it can vote or replicate in the group.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_types::cluster_image::{ClusterImage, ImageChange, Partition, Topic};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::{ChangedItem, ClusterFact};
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::recovery::{RecordedRecovery, RecoverySource, ReplicaHistory};
use chronik_types::resource_configs::{ResourceEntry, ResourceKind};
use chronik_types::topic_config::SCHEMAS_TOPIC;
use chronik_types::topic_name::CONSUMER_OFFSETS;

use super::brokers::next_partition_epoch;
use super::restore::reset_leadership;
use super::topic_names::collision_key;
use super::{controllers, since_restore};
use crate::command::decision::{
    GroupRecovery, NEW_INCARNATION, OperatorDecision, PartitionRecovery, TopicRecovery,
};
use crate::legacy;
use crate::state::MetadataState;

/// The error says why nothing was changed.
pub fn apply_decision(
    state: &mut MetadataState,
    decision: OperatorDecision,
    change: &mut ImageChange,
) -> Result<(), String> {
    match decision {
        OperatorDecision::RaiseLevel(level) => {
            if state.image.level() < level {
                change.facts.push(ClusterFact::Level(level));
            }
        }
        OperatorDecision::ChangeBalancer(policy) => policy.apply(&state.image, change),
        OperatorDecision::RecoverPartitions(plans) => recover_partitions(state, &plans, change)?,
        OperatorDecision::FinishOffsetRestores(finished) => {
            let restoring = &state.image.facts.restoring_offsets;
            let current = finished
                .into_iter()
                .filter(|(index, at)| restoring.get(index) == Some(at));
            change
                .facts
                .extend(current.map(|(index, _)| ClusterFact::RestoringOffsets(index, None)));
        }
        OperatorDecision::RecoverTopics(plans) => recover_topics(state, plans, change)?,
        OperatorDecision::RecoverGroups(plans) => recover_groups(&state.image, plans, change)?,
        OperatorDecision::AddController(controller) => {
            controllers::add_controller(&state.image, controller, change)?
        }
        OperatorDecision::RemoveController(id) => {
            controllers::remove_controller(&state.image, id, change)
        }
        OperatorDecision::ResumeDeletions(paused_at) => match state.image.deletion_pause_revision()
        {
            Some(since) if since == paused_at => {
                change.facts.push(ClusterFact::DeletionsPausedAt(None))
            }
            Some(_) => return Err("the controllers were restored again meanwhile".to_owned()),
            None => {}
        },
        OperatorDecision::KeepRestored(topic_ids) => {
            let decided = topic_ids
                .into_iter()
                .map(|id| ClusterFact::DecidedTopic(id, change.revision));
            change.facts.extend(decided);
        }
    }
    Ok(())
}

/// Adds the record on which brokers delete the logs of the topics that `change` removes.
pub fn record_deletions(image: &ClusterImage, change: &mut ImageChange) {
    if change.removed_topics.is_empty() || !legacy::records_facts(image) {
        return;
    }
    let topics = change
        .removed_topics
        .iter()
        .filter_map(|id| image.topic(*id));
    if image.level() >= ClusterLevel::V0_6 {
        let is_deleted = image.may_have_deleted_schemas_topic()
            || topics.clone().any(|topic| &*topic.name == SCHEMAS_TOPIC);
        change
            .facts
            .push(ClusterFact::DeletedSchemasTopic(is_deleted));
    }
    let groups = topics
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.raft_group_id);
    change.facts.extend(
        groups
            .clone()
            .filter_map(|group| partition_record_removal(image, group)),
    );
    change.facts.extend(image.raft_group_deletion_facts(groups));
}

/// After a restore, setting a group's configs also decides against those that the brokers remember.
pub fn set_resource(image: &ClusterImage, resource: ResourceEntry, change: &mut ImageChange) {
    if resource.kind == ResourceKind::Group
        && !image.restores.is_empty()
        && legacy::records_facts(image)
    {
        change.facts.push(ClusterFact::DecidedGroup(
            resource.name.clone(),
            change.revision,
        ));
    }
    let present = image.resource_configs.get(resource.kind, &resource.name);
    if resource.kind == ResourceKind::Broker {
        let item = |name| ChangedItem::BrokerConfig(resource.name.clone(), name);
        since_restore::record_config_changes(image, [present, &resource.configs], item, change);
    }
    if *present != resource.configs {
        change.resources.push(resource);
    }
}

fn recover_groups(
    image: &ClusterImage,
    plans: Vec<GroupRecovery>,
    change: &mut ImageChange,
) -> Result<(), String> {
    let kind = ResourceKind::Group;
    let has_changed =
        |plan: &&GroupRecovery| *image.resource_configs.get(kind, &plan.group) != plan.expected;
    if let Some(GroupRecovery { group, .. }) = plans.iter().find(has_changed) {
        return Err(format!(
            "group '{group}' has changed since the plan was made"
        ));
    }
    for plan in plans {
        let (name, configs) = (plan.group, plan.configs);
        set_resource(
            image,
            ResourceEntry {
                kind,
                name,
                configs,
            },
            change,
        );
    }
    Ok(())
}

fn partition_record_removal(image: &ClusterImage, group: RaftGroupId) -> Option<ClusterFact> {
    let has_record = image.facts.partitions.contains_key(&group);
    has_record.then(|| ClusterFact::Partition(group, ReplicaHistory::default()))
}

fn recover_partitions(
    state: &mut MetadataState,
    plans: &[PartitionRecovery],
    change: &mut ImageChange,
) -> Result<(), String> {
    let image = state.image.clone();
    let mut planned = BTreeSet::new();
    let mut checked = Vec::with_capacity(plans.len());
    for plan in plans {
        let at = plan.at;
        let topic = image
            .topic(at.topic_id)
            .ok_or("a topic was deleted since the plan was made")?;
        let present = topic
            .partition(at.partition)
            .filter(|present| present.partition_epoch == at.partition_epoch)
            .filter(|present| planned.insert(present.raft_group_id))
            .ok_or_else(|| {
                format!(
                    "partition {}-{} has changed since the plan was made",
                    topic.name, at.partition
                )
            })?;
        check_brokers_registered(&image, &plan.brokers)?;
        checked.push((plan, present));
    }
    for (plan, present) in checked {
        let mut group = present.raft_group_id;
        if plan.source != RecoverySource::Replica {
            // Logs of the former group are not deleted: if one turns up, its broker keeps it.
            change.facts.extend(partition_record_removal(&image, group));
            state.groups.remove(&group);
            group = RaftGroupId(state.next_raft_group_id);
            state.next_raft_group_id += 1;
            state
                .groups
                .insert(group, (plan.at.topic_id, plan.at.partition));
        }
        let replica = |broker_id: &BrokerId| ReplicaId {
            broker_id: *broker_id,
            incarnation: change.revision,
        };
        let next = Partition {
            partition: present.partition,
            raft_group_id: group,
            replicas: plan.brokers.iter().map(replica).collect(),
            isr: vec![plan.brokers[0]],
            leader_epoch: plan.leader_epoch,
            partition_epoch: next_partition_epoch(present),
            ..Partition::default()
        };
        let recovery = RecordedRecovery {
            source: plan.source,
            first_voter: next.replicas[0],
            leader_epoch: plan.leader_epoch,
            end_offset: plan.end_offset,
            rewinds_groups: image.level() >= ClusterLevel::V0_6,
        };
        change.facts.push(recovery.to_fact(group));
        change
            .facts
            .extend(offset_restore_fact(&image, plan, change.revision));
        change.partitions.push((plan.at.topic_id, next));
    }
    Ok(())
}

/// Begins the restore of a partition's group offsets, or abandons the one that an earlier recovery has begun.
fn offset_restore_fact(
    image: &ClusterImage,
    plan: &PartitionRecovery,
    revision: u64,
) -> Option<ClusterFact> {
    if *image.topic(plan.at.topic_id)?.name != *CONSUMER_OFFSETS {
        return None;
    }
    let (index, restores) = (plan.at.partition, plan.restores_offsets);
    (restores || image.facts.restoring_offsets.contains_key(&index))
        .then(|| ClusterFact::RestoringOffsets(index, restores.then_some(revision)))
}

fn recover_topics(
    state: &mut MetadataState,
    plans: Vec<TopicRecovery>,
    change: &mut ImageChange,
) -> Result<(), String> {
    let mut names = BTreeSet::new();
    let mut topics = Vec::with_capacity(plans.len());
    for plan in &plans {
        if plan.expected.is_none()
            && (state.image.colliding_topic_name(&plan.name).is_some()
                || !names.insert(collision_key(&plan.name)))
        {
            return Err(format!("another topic has the name '{}'", plan.name));
        }
        topics.push(recovered_topic(&state.image, plan, change.revision)?);
    }
    for (plan, topic) in plans.into_iter().zip(topics) {
        let present = state.image.topic(topic.topic_id).into_iter();
        for partition in present.flat_map(|present| &present.partitions) {
            state.groups.remove(&partition.raft_group_id);
        }
        for partition in &topic.partitions {
            state.groups.insert(
                partition.raft_group_id,
                (topic.topic_id, partition.partition),
            );
        }
        change.facts.extend(plan.facts);
        let decided_at = plan.newest_seen.map_or(change.revision, |seen| seen + 1);
        change
            .facts
            .push(ClusterFact::DecidedTopic(topic.topic_id, decided_at));
        change.topics.push(Arc::new(topic));
    }
    Ok(())
}

fn recovered_topic(
    image: &ClusterImage,
    plan: &TopicRecovery,
    revision: u64,
) -> Result<Topic, String> {
    let changed = || format!("topic '{}' has changed since the plan was made", plan.name);
    let present = image.topic(plan.topic_id);
    if present.map(|present| &present.configs) != plan.expected.as_ref() {
        return Err(changed());
    }
    let mut partitions = present
        .map(|present| present.partitions.clone())
        .unwrap_or_default();
    for partition in &plan.partitions {
        check_brokers_registered(image, &partition.brokers().collect::<Vec<_>>())?;
        let mut next = partition.clone();
        reset_leadership(&mut next);
        for replica in next
            .replicas
            .iter_mut()
            .filter(|replica| replica.incarnation == NEW_INCARNATION)
        {
            replica.incarnation = revision;
        }
        let index = usize::try_from(next.partition.0).map_err(|_| changed())?;
        let is_next = index == partitions.len();
        match partitions.get_mut(index) {
            Some(slot)
                if (slot.leader.is_none() || legacy::guards_restores(image))
                    && image.is_partition_stranded(
                        partition,
                        slot,
                        image.last_restore_revision(),
                    ) =>
            {
                if slot.leader.is_some() {
                    next.leader_epoch = next.leader_epoch.max(slot.leader_epoch);
                }
                next.partition_epoch = next.partition_epoch.max(next_partition_epoch(slot));
                *slot = next;
            }
            None if is_next => partitions.push(next),
            _ => return Err(changed()),
        }
    }
    Ok(Topic {
        topic_id: plan.topic_id,
        name: present.map_or_else(|| plan.name.as_str().into(), |present| present.name.clone()),
        configs: plan.configs.clone(),
        partitions,
    })
}

fn check_brokers_registered(image: &ClusterImage, brokers: &[BrokerId]) -> Result<(), String> {
    match brokers.iter().find(|id| !image.brokers.contains_key(id)) {
        Some(id) => Err(format!(
            "broker {id} is not registered: start it, if need be with an empty data folder"
        )),
        None if brokers.is_empty() => Err("a partition needs a replica".to_owned()),
        None => Ok(()),
    }
}
