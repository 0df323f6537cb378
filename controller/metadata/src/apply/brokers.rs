//! Registers, fences, drains and unregisters brokers, and updates the partitions on them.
//!
//! Invariant: in the image, no fenced broker leads a partition, and none is in an ISR except as its last member.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_types::cluster_image::{
    Broker, ClusterImage, DrainMode, ImageChange, Partition, Topic,
};
use chronik_types::epoch::{BrokerEpoch, PartitionEpoch};
use chronik_types::id::BrokerId;
use chronik_types::members::MemberId;
use chronik_types::resource_configs::ResourceKind;
use chronik_types::topic_config::tier::TopicTierConfig;
use chronik_types::topic_name::TRANSACTION_STATE;

use super::{former_folders, restore};
use crate::command::{BrokerRefusal, BrokerSession, CommandOutcome, RegisterBroker};
use crate::legacy;
use crate::partition_counts::PartitionCounter;
use crate::state::MetadataState;

/// Starts a session. The broker epoch is the revision, so it is higher than all earlier ones.
pub fn register_broker(
    state: &mut MetadataState,
    command: RegisterBroker,
    change: &mut ImageChange,
) -> CommandOutcome {
    state.partition_counter.update(&state.image);
    let broker_id = command.broker_id;
    let is_new = |topic: &Arc<Topic>| {
        *topic.name == *TRANSACTION_STATE || TopicTierConfig::new(&topic.configs).is_enabled
    };
    let has_defaults = !state
        .image
        .resource_configs
        .of_kind(ResourceKind::Broker)
        .is_empty();
    if command.transaction_version == 0
        && legacy::uses_level_one_rules(&state.image)
        && (has_defaults || state.image.topics.values().any(is_new))
    {
        return CommandOutcome::BrokerWithoutTransactions;
    }
    let current = state.image.brokers.get(&broker_id);
    let known_storage_id = state.storage_ids.get(&broker_id).copied();
    if let Some(current) = current
        && current.incarnation_id == command.incarnation_id
        && known_storage_id == Some(command.storage_id)
        && !current.fenced
        && current.rpc_address == command.rpc_address
        && current.rack == command.rack
    {
        // The same process registers again: a response was lost, or an earlier leader did not store its transaction
        // version.
        if current.transaction_version != command.transaction_version {
            change.brokers.push(Broker {
                transaction_version: command.transaction_version,
                ..current.clone()
            });
        }
        return CommandOutcome::BrokerRegistered(current.broker_epoch);
    }
    if let Some(current) = current
        && !current.fenced
        && current.incarnation_id != command.incarnation_id
        && known_storage_id != Some(command.storage_id)
    {
        return CommandOutcome::BrokerIdInUse;
    }
    let drain = current.map_or(DrainMode::None, |current| current.drain);
    // A copy of the folder has the same storage id. The leader has refused that before it proposed this.
    let former_folder = known_storage_id.filter(|known| *known != command.storage_id);
    let replaced = BTreeSet::from([broker_id]);
    let revision = change.revision;
    // Only the first registration after a restore says which replicas the broker holds.
    let held = current
        .filter(|current| state.image.registration_predates_restore(current))
        .and(command.held.as_deref())
        .map(restore::incarnations_by_group);
    let remembers_folders = legacy::records_facts(&state.image);
    let mut records = Vec::new();
    let incarnation = |partition: &Partition| {
        let replica = partition.replica_on_broker(broker_id)?;
        let of_held = held
            .as_ref()
            .and_then(|held| restore::incarnation_after_restore(held, partition, revision));
        match former_folder {
            None => of_held,
            Some(_) if !remembers_folders => Some(revision),
            Some(from) => {
                let (record, returned) = former_folders::record_folder_change(
                    &state.image,
                    partition,
                    replica,
                    from,
                    command.storage_id,
                );
                records.push(record);
                of_held.or(returned).or(Some(revision))
            }
        }
    };
    revoke_leadership_and_isr(&state.partition_counter, &replaced, incarnation, change);
    change.facts.extend(records);
    change.facts.extend(
        state
            .image
            .announced_ip_fact(MemberId::Broker(broker_id), command.rpc_ip),
    );
    let broker_epoch = BrokerEpoch(change.revision);
    change.brokers.push(Broker {
        broker_id,
        incarnation_id: command.incarnation_id,
        broker_epoch,
        rpc_address: command.rpc_address,
        rack: command.rack,
        fenced: false,
        drain,
        transaction_version: command.transaction_version,
    });
    state.storage_ids.insert(broker_id, command.storage_id);
    match former_folder {
        Some(_) => CommandOutcome::BrokerChangedFolder(broker_epoch),
        None => CommandOutcome::BrokerRegistered(broker_epoch),
    }
}

/// Fences the brokers that are still in the given sessions.
pub fn fence_brokers(
    state: &mut MetadataState,
    sessions: &[BrokerSession],
    change: &mut ImageChange,
) -> CommandOutcome {
    let mut fenced = BTreeSet::new();
    for session in sessions {
        let Some(broker) = state.image.brokers.get(&session.broker_id) else {
            continue;
        };
        if !broker.fenced
            && broker.broker_epoch == session.broker_epoch
            && fenced.insert(session.broker_id)
        {
            change.brokers.push(Broker {
                fenced: true,
                ..broker.clone()
            });
        }
    }
    if !fenced.is_empty() {
        state.partition_counter.update(&state.image);
        revoke_leadership_and_isr(&state.partition_counter, &fenced, |_| None, change);
    }
    CommandOutcome::Done
}

pub fn set_drain(
    state: &MetadataState,
    broker_id: BrokerId,
    drain: DrainMode,
    change: &mut ImageChange,
) -> CommandOutcome {
    let Some(broker) = state.image.brokers.get(&broker_id) else {
        return CommandOutcome::Broker(Err(BrokerRefusal::Unknown(broker_id)));
    };
    if legacy::uses_level_one_rules(&state.image)
        && let Err(refusal) = check_drain(&state.image, broker, drain)
    {
        return CommandOutcome::Broker(Err(refusal));
    }
    if broker.drain != drain {
        change.brokers.push(Broker {
            drain,
            ..broker.clone()
        });
    }
    CommandOutcome::Broker(Ok(()))
}

/// Checks that the other brokers can take what the drain moves off `broker`. The leader checks this before it proposes
/// the drain, too, but another drain may come first.
pub fn check_drain(
    image: &ClusterImage,
    broker: &Broker,
    drain: DrainMode,
) -> Result<(), BrokerRefusal> {
    let others = image.brokers.values();
    let others = others.filter(|other| other.broker_id != broker.broker_id && !other.fenced);
    match drain {
        DrainMode::None => Ok(()),
        _ if broker.drain == drain => Ok(()),
        DrainMode::Leaders => match others
            .filter(|other| other.drain == DrainMode::None)
            .count()
        {
            0 => Err(BrokerRefusal::OnlyLeader),
            _ => Ok(()),
        },
        DrainMode::Replicas => {
            let is_emptied = |id: BrokerId| {
                let other = image.brokers.get(&id);
                other.is_some_and(|other| other.drain == DrainMode::Replicas)
            };
            let remaining_count = others.filter(|other| !is_emptied(other.broker_id)).count();
            // Replicas that another drained broker still has to move off may need this broker, if it is alive.
            let has_to_move = |partition: &Partition| {
                let mut brokers = partition.brokers().chain(partition.planned_brokers());
                brokers.any(|id| id == broker.broker_id || (!broker.fenced && is_emptied(id)))
            };
            let topics = image.topics.values();
            let partitions =
                topics.flat_map(|topic| topic.partitions.iter().map(move |p| (topic, p)));
            let moving = partitions.filter(|(_, partition)| has_to_move(partition));
            let counts =
                moving.map(|(topic, partition)| (partition.planned_brokers().len(), topic));
            // The id makes every controller name the same topic.
            match counts.max_by_key(|(count, topic)| (*count, topic.topic_id)) {
                Some((replica_count, topic)) if replica_count > remaining_count => {
                    Err(BrokerRefusal::TooFewLeft {
                        topic: topic.name.to_string(),
                        replica_count,
                        left: remaining_count,
                    })
                }
                _ => Ok(()),
            }
        }
    }
}

/// Removes a broker that is fenced and in no assignment.
pub fn unregister_broker(
    state: &mut MetadataState,
    broker_id: BrokerId,
    change: &mut ImageChange,
) -> CommandOutcome {
    let Some(broker) = state.image.brokers.get(&broker_id) else {
        return CommandOutcome::Broker(Err(BrokerRefusal::Unknown(broker_id)));
    };
    if !broker.fenced {
        return CommandOutcome::Broker(Err(BrokerRefusal::Active(broker_id)));
    }
    let partitions = state.image.topics.values().flat_map(|t| &t.partitions);
    let is_there = |partition: &&Partition| {
        let moving = partition.reassignment.as_deref();
        partition.replica_on_broker(broker_id).is_some()
            || moving.is_some_and(|moving| moving.target.contains(&broker_id))
    };
    let replica_count = partitions.filter(is_there).count();
    if replica_count > 0 {
        return CommandOutcome::Broker(Err(BrokerRefusal::HoldsReplicas {
            broker_id,
            replica_count,
        }));
    }
    state.storage_ids.remove(&broker_id);
    change.removed_brokers.push(broker_id);
    change.facts.extend(
        state
            .image
            .announced_ip_fact(MemberId::Broker(broker_id), None),
    );
    CommandOutcome::Broker(Ok(()))
}

/// Removes brokers from leadership and ISRs. Where `incarnation` returns a value, their
/// replica gets it, because the broker no longer has the replica that the image names, for
/// example after it lost its disk: an empty replica with an old Raft id could vote twice.
/// The partition's leader then replaces the old replica with the new one in the Raft group.
fn revoke_leadership_and_isr(
    tally: &PartitionCounter,
    brokers: &BTreeSet<BrokerId>,
    mut incarnation: impl FnMut(&Partition) -> Option<u64>,
    change: &mut ImageChange,
) {
    for (topic, partition) in tally.partitions_on_brokers(brokers) {
        let mut next = partition.clone();
        if next.leader.is_some_and(|leader| brokers.contains(&leader)) {
            next.leader = None;
        }
        if next
            .wanted_leader
            .is_some_and(|desired| brokers.contains(&desired))
        {
            next.wanted_leader = None;
        }
        for broker_id in brokers {
            if next.isr.len() > 1 {
                next.isr.retain(|id| id != broker_id);
            }
        }
        if let Some(incarnation) = incarnation(partition) {
            for replica in &mut next.replicas {
                if brokers.contains(&replica.broker_id) {
                    replica.incarnation = incarnation;
                }
            }
        }
        if next != *partition {
            next.partition_epoch = next_partition_epoch(partition);
            change.partitions.push((topic.topic_id, next));
        }
    }
}

/// The partition epoch after the present one.
pub fn next_partition_epoch(partition: &Partition) -> PartitionEpoch {
    PartitionEpoch(partition.partition_epoch.0 + 1)
}
