//! Chooses a key's partition like Kafka's Java producer, so that a record joins the others with its key, and
//! a partition for records without a key.

use chronik_types::cluster_image::{ClusterImage, Partition, Topic};

const SEED: u32 = 0x9747_b28c;
const FACTOR: u32 = 0x5bd1_e995;

pub fn partition_for_key(key: &[u8], partition_count: i32) -> i32 {
    (murmur2(key).cast_signed() & i32::MAX) % partition_count
}

/// A random partition that can take writes, or any if there is none.
pub fn partition_without_key(image: &ClusterImage, topic: &Topic) -> i32 {
    let any = &topic.partitions[rand::random_range(0..topic.partitions.len())];
    if is_available(image, any) {
        return any.partition.0;
    }
    let all = topic.partitions.iter();
    let available = Vec::from_iter(all.filter(|one| is_available(image, one)));
    if available.is_empty() {
        return any.partition.0;
    }
    available[rand::random_range(0..available.len())]
        .partition
        .0
}

/// The image keeps a leader that has lost its majority, although that commits nothing.
fn is_available(image: &ClusterImage, partition: &Partition) -> bool {
    let is_led = partition.leader.is_some_and(|id| image.is_broker_live(id));
    let live = partition.brokers().filter(|id| image.is_broker_live(*id));
    is_led && live.count() > partition.replicas.len() / 2
}

/// MurmurHash2, 32 bits.
fn murmur2(bytes: &[u8]) -> u32 {
    let (words, tail) = bytes.as_chunks();
    let mut hash = SEED ^ bytes.len() as u32;
    for word in words {
        let mixed = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (mixed ^ (mixed >> 24)).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail
            .iter()
            .rfold(0, |word, byte| (word << 8) | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(FACTOR);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use chronik_types::cluster_image::{Broker, DrainMode};
    use chronik_types::epoch::BrokerEpoch;
    use chronik_types::id::{BrokerId, PartitionIndex, ReplicaId, TopicId};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn records_without_a_key_avoid_offline_partitions() {
        let assignments = [[1, 2, 3], [3, 1, 2], [1, 3, 4], [2, 1, 4]];
        let partitions = (0..).zip(assignments).map(|(index, ids)| Partition {
            partition: PartitionIndex(index),
            replicas: Vec::from(ids.map(|id| ReplicaId {
                broker_id: BrokerId(id),
                incarnation: 1,
            })),
            leader: Some(BrokerId(ids[0])),
            ..Partition::default()
        });
        let topic = Topic {
            topic_id: TopicId(Uuid::nil()),
            name: "t".into(),
            configs: BTreeMap::new(),
            partitions: partitions.collect(),
        };
        let chosen = |image: &ClusterImage| {
            BTreeSet::from_iter((0..200).map(|_| partition_without_key(image, &topic)))
        };
        let mut image = ClusterImage::default();
        assert_eq!(chosen(&image), BTreeSet::from([0, 1, 2, 3]));
        for id in 1..=4 {
            let broker = Broker {
                broker_id: BrokerId(id),
                incarnation_id: Uuid::nil(),
                broker_epoch: BrokerEpoch(1),
                rpc_address: String::new(),
                rack: None,
                fenced: id > 2,
                drain: DrainMode::None,
                transaction_version: 0,
            };
            image.brokers.insert(BrokerId(id), broker);
        }
        assert_eq!(chosen(&image), BTreeSet::from([0, 3]));
    }

    /// The numbers are results of `BuiltInPartitioner.partitionForKey` in Kafka 4.3.
    #[test]
    fn keys_of_every_length_go_where_java_sends_them() {
        let keys = ["", "a", "é", "a€", "€", "order-1234", "größer als"];
        assert_eq!(
            keys.map(|key| partition_for_key(key.as_bytes(), 9973)),
            [2934, 3860, 7440, 5427, 4734, 7006, 9777]
        );
    }
}
