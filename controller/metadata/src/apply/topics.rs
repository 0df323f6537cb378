//! Creates, changes and deletes topics and their partitions.
//!
//! Invariant: a Raft group id is given out once, and a replica's incarnation is the revision at which it was assigned.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_types::broker_config::DELETE_TOPIC_ENABLE;
use chronik_types::cluster_image::{ClusterImage, ImageChange, Partition, Topic};
use chronik_types::epoch::{LeaderEpoch, PartitionEpoch};
use chronik_types::facts::{ChangedItem, ClusterFact};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use chronik_types::mirror::MirrorState;
use chronik_types::topic_config::tier::TopicTierConfig;
use chronik_types::topic_config::{
    DELETE_PROTECTION_ENABLE, check_registry_store, is_enabled, is_registry_store,
};
use chronik_types::topic_name::TRANSACTION_STATE;

use super::{TopicNames, since_restore};
use crate::command::{CommandOutcome, PartitionsPlan, SetTopicConfigs, TopicPlan, TopicRefusal};
use crate::legacy;
use crate::mirror_configs::check_mirrored_configs_unchanged;
use crate::placement_policy;
use crate::state::MetadataState;

pub fn create_topics(
    state: &mut MetadataState,
    plans: Vec<TopicPlan>,
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut results = Vec::with_capacity(plans.len());
    let mut names = TopicNames::default();
    for plan in plans {
        if let Some(refusal) = creation_refusal(&state.image, &names, &plan) {
            results.push(Err(refusal));
            continue;
        }
        names.add(&plan.name);
        if plan.by_hand {
            change.facts.extend(placement_policy::exclusion_fact(
                &state.image,
                plan.topic_id,
            ));
        }
        let partitions = plan
            .assignments
            .iter()
            .enumerate()
            .map(|(index, brokers)| {
                new_partition(state, plan.topic_id, index, brokers, change.revision)
            })
            .collect();
        change.topics.push(Arc::new(Topic {
            topic_id: plan.topic_id,
            name: plan.name.into(),
            configs: plan.configs,
            partitions,
        }));
        results.push(Ok(plan.topic_id));
    }
    CommandOutcome::Topics(results)
}

pub fn delete_topics(
    state: &mut MetadataState,
    topic_ids: &[TopicId],
    purges: bool,
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut removed = BTreeSet::new();
    let mut results = Vec::with_capacity(topic_ids.len());
    for topic_id in topic_ids {
        let topic = state.image.topic(*topic_id);
        if let Some(refusal) = topic.and_then(|topic| deletion_refusal(&state.image, topic)) {
            results.push(Err(refusal));
            continue;
        }
        match topic {
            Some(topic) if removed.insert(*topic_id) => {
                for partition in &topic.partitions {
                    state.groups.remove(&partition.raft_group_id);
                }
                let tier = TopicTierConfig::new(&topic.configs);
                if (purges || tier.may_have_objects())
                    && !tier.is_read_only()
                    && legacy::uses_level_one_rules(&state.image)
                {
                    let name = Some(topic.name.to_string());
                    change
                        .facts
                        .push(ClusterFact::DeletedTopic(*topic_id, name));
                }
                change
                    .facts
                    .extend(placement_policy::inclusion_fact(&state.image, *topic_id));
                change.removed_topics.push(*topic_id);
                results.push(Ok(*topic_id));
            }
            _ => results.push(Err(TopicRefusal::Unknown)),
        }
    }
    CommandOutcome::Topics(results)
}

/// Only its own `mirror` can add partitions to a mirror topic.
pub fn create_partitions(
    state: &mut MetadataState,
    plans: Vec<PartitionsPlan>,
    mirror: Option<&str>,
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut results = Vec::with_capacity(plans.len());
    let mut grown_ids = BTreeSet::new();
    for plan in plans {
        let result = match state.image.topic(plan.topic_id).cloned() {
            None => Err(TopicRefusal::Unknown),
            Some(topic)
                if topic.partitions.len() != plan.present_count
                    || has_other_replication_factor(&state.image, &topic, &plan)
                    || state.image.write_blocking_mirror(plan.topic_id) != mirror
                    || is_registry_store(&topic.configs)
                    || grown_ids.contains(&topic.topic_id) =>
            {
                Err(TopicRefusal::Changed)
            }
            Some(topic) => match find_unknown_broker(&state.image, &plan.assignments) {
                Some(broker_id) => Err(TopicRefusal::UnknownBroker(broker_id)),
                None => {
                    grown_ids.insert(topic.topic_id);
                    if plan.by_hand {
                        change.facts.extend(placement_policy::exclusion_fact(
                            &state.image,
                            plan.topic_id,
                        ));
                    }
                    change.topics.push(Arc::new(with_added_partitions(
                        state,
                        &topic,
                        &plan,
                        change.revision,
                    )));
                    Ok(plan.topic_id)
                }
            },
        };
        results.push(result);
    }
    CommandOutcome::Topics(results)
}

pub fn set_configs(
    state: &MetadataState,
    command: SetTopicConfigs,
    change: &mut ImageChange,
) -> CommandOutcome {
    let topic = state.image.topic(command.topic_id);
    if topic.is_some_and(|topic| {
        check_mirrored_configs_unchanged(&state.image, topic, &command.configs).is_err()
    }) {
        return CommandOutcome::Topics(vec![Err(TopicRefusal::Changed)]);
    }
    CommandOutcome::Topics(vec![replace_configs(state, command, change)])
}

/// Replaces a topic's configs, including those that a mirror copies.
pub fn replace_configs(
    state: &MetadataState,
    command: SetTopicConfigs,
    change: &mut ImageChange,
) -> Result<TopicId, TopicRefusal> {
    match state.image.topic(command.topic_id) {
        None => Err(TopicRefusal::Unknown),
        Some(topic) if topic.configs != command.expected => Err(TopicRefusal::Changed),
        // The topic has got more partitions since the leader's check.
        Some(topic)
            if check_registry_store(&topic.name, topic.partitions.len(), &command.configs)
                .is_err() =>
        {
            Err(TopicRefusal::Changed)
        }
        Some(topic) => {
            if topic.configs != command.configs {
                let item = |name| ChangedItem::TopicConfig(topic.topic_id, name);
                since_restore::record_config_changes(
                    &state.image,
                    [&topic.configs, &command.configs],
                    item,
                    change,
                );
                let topic = Topic {
                    configs: command.configs,
                    ..(**topic).clone()
                };
                change.topics.push(Arc::new(topic));
            }
            Ok(command.topic_id)
        }
    }
}

/// Why the command to delete the topic is refused, if it is.
pub fn deletion_refusal(image: &ClusterImage, topic: &Topic) -> Option<TopicRefusal> {
    deletion_protection(image, topic)
        .or_else(|| holds_schemas(image, topic).then_some(TopicRefusal::HoldsSchemas))
}

/// The config that protects the topic from deletion.
pub fn deletion_protection(image: &ClusterImage, topic: &Topic) -> Option<TopicRefusal> {
    if image.cluster_config(DELETE_TOPIC_ENABLE) == "false" {
        return Some(TopicRefusal::DeletionDisabled);
    }
    is_enabled(&topic.configs, DELETE_PROTECTION_ENABLE).then_some(TopicRefusal::Protected)
}

/// While a mirror copies or holds the topic, the schemas in force are those of the other cluster. A failback deletes
/// such a topic, and its configs cannot be changed here.
fn holds_schemas(image: &ClusterImage, topic: &Topic) -> bool {
    let record = image.mirror_topic(topic.topic_id);
    is_registry_store(&topic.configs) && record.is_none_or(|one| one.state >= MirrorState::Stopping)
}

/// Whether the topic's number of replicas was changed after the new partitions were planned.
fn has_other_replication_factor(
    image: &ClusterImage,
    topic: &Topic,
    plan: &PartitionsPlan,
) -> bool {
    let first = topic.partitions.first();
    let present = first.map(|first| first.planned_brokers().len());
    plan.replication_factor.is_some()
        && plan.replication_factor != present
        && legacy::uses_level_one_rules(image)
}

fn creation_refusal(
    image: &ClusterImage,
    names: &TopicNames,
    plan: &TopicPlan,
) -> Option<TopicRefusal> {
    let name = plan.name.as_str();
    if let Err(refusal) = names.check_available(image, name) {
        return Some(refusal);
    }
    if image.topic(plan.topic_id).is_some() {
        return Some(TopicRefusal::Changed);
    }
    if name == TRANSACTION_STATE
        && !image.supports_transactions()
        && legacy::uses_level_one_rules(image)
    {
        return Some(TopicRefusal::BrokersWithoutTransactions);
    }
    find_unknown_broker(image, &plan.assignments).map(TopicRefusal::UnknownBroker)
}

fn find_unknown_broker(image: &ClusterImage, assignments: &[Vec<BrokerId>]) -> Option<BrokerId> {
    assignments
        .iter()
        .flatten()
        .copied()
        .find(|id| !image.brokers.contains_key(id))
}

fn with_added_partitions(
    state: &mut MetadataState,
    topic: &Topic,
    plan: &PartitionsPlan,
    revision: u64,
) -> Topic {
    let mut topic = topic.clone();
    let added = (topic.partitions.len()..).zip(&plan.assignments);
    topic
        .partitions
        .extend(added.map(|(index, brokers)| {
            new_partition(state, topic.topic_id, index, brokers, revision)
        }));
    topic
}

/// A new partition without a leader. Its ISR are the replicas on live brokers, or all replicas if no broker is live.
fn new_partition(
    state: &mut MetadataState,
    topic_id: TopicId,
    index: usize,
    brokers: &[BrokerId],
    revision: u64,
) -> Partition {
    // The limit of partitions per request is far below this.
    let partition = PartitionIndex(i32::try_from(index).unwrap_or(i32::MAX));
    let raft_group_id = RaftGroupId(state.next_raft_group_id);
    state.next_raft_group_id += 1;
    state.groups.insert(raft_group_id, (topic_id, partition));
    let live = |id: &BrokerId| state.image.is_broker_live(*id);
    let mut isr: Vec<BrokerId> = brokers.iter().copied().filter(live).collect();
    if isr.is_empty() {
        isr = brokers.to_vec();
    }
    Partition {
        partition,
        raft_group_id,
        replicas: brokers
            .iter()
            .map(|id| ReplicaId {
                broker_id: *id,
                incarnation: revision,
            })
            .collect(),
        isr,
        leader: None,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        reassignment: None,
        wanted_leader: None,
    }
}
