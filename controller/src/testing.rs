//! What the unit tests of several modules share: images, registrations and configs.

use std::sync::Arc;

use chronik_types::cluster_image::{Broker, ClusterImage, Drain, Gateway, Partition, Topic};
use chronik_types::epoch::{BrokerEpoch, LeaderEpoch};
use chronik_types::id::{BrokerId, PartitionIndex, RaftGroupId, ReplicaId, TopicId};
use chronik_types::resource_configs::Configs;
use uuid::Uuid;

use crate::command::RegisterBroker;

pub fn configs(pairs: &[(&str, &str)]) -> Configs {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    pairs.iter().map(owned).collect()
}

pub fn topic_id(id: u128) -> TopicId {
    TopicId(Uuid::from_u128(id))
}

pub fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

pub fn registration(broker_id: i32, incarnation: u128, storage: u128) -> RegisterBroker {
    RegisterBroker {
        broker_id: BrokerId(broker_id),
        incarnation_id: Uuid::from_u128(incarnation),
        rpc_address: format!("b{broker_id}:1"),
        rpc_ip: None,
        rack: None,
        storage_id: Uuid::from_u128(storage),
        held: None,
        transaction_version: 2,
    }
}

pub fn gateway(gateway_id: &str, incarnation: u128) -> Gateway {
    Gateway {
        gateway_id: gateway_id.to_owned(),
        incarnation_id: Uuid::from_u128(incarnation),
        rack: None,
        endpoints: Vec::new(),
        transaction_version: 0,
    }
}

pub fn broker(id: i32) -> Broker {
    Broker {
        broker_id: BrokerId(id),
        incarnation_id: Uuid::nil(),
        broker_epoch: BrokerEpoch(1),
        rpc_address: String::new(),
        rack: None,
        fenced: false,
        drain: Drain::None,
        transaction_version: 0,
    }
}

/// Topic `t` with partitions on the given brokers, each led by its first broker, with all replicas in sync.
pub fn image(broker_count: i32, assignments: &[&[i32]]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for id in 1..=broker_count {
        image.brokers.insert(BrokerId(id), broker(id));
    }
    let replica = |id: &i32| ReplicaId {
        broker_id: BrokerId(*id),
        incarnation: 1,
    };
    let partitions = (0..).zip(assignments).map(|(index, ids)| Partition {
        partition: PartitionIndex(index),
        raft_group_id: RaftGroupId(u64::try_from(index).unwrap()),
        replicas: ids.iter().map(replica).collect(),
        isr: broker_ids(ids),
        leader: ids.first().copied().map(BrokerId),
        leader_epoch: LeaderEpoch(1),
        ..Partition::default()
    });
    image.put_topic(Arc::new(Topic {
        topic_id: topic_id(1),
        name: "t".into(),
        configs: Configs::new(),
        partitions: partitions.collect(),
    }));
    image
}

pub fn broker_mut(image: &mut ClusterImage, id: i32) -> &mut Broker {
    image.brokers.get_mut(&BrokerId(id)).unwrap()
}

pub fn topic_mut(image: &mut ClusterImage) -> &mut Topic {
    Arc::make_mut(image.topics.get_mut(&topic_id(1)).unwrap())
}

pub fn partition_mut(image: &mut ClusterImage, index: usize) -> &mut Partition {
    &mut topic_mut(image).partitions[index]
}
