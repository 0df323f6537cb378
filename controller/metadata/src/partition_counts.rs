//! Counts of partitions by state and by broker, and which partitions each broker has. Pure.
//!
//! Invariant: they are what a pass over the image would find, but only what has changed is counted again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_rest_types::PartitionState;
use chronik_types::cluster_image::partition_list::PartitionList;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::BrokerId;
use chronik_types::resource_configs::ResourceKind;

use crate::command::PartitionKey;
use crate::partition_state;

/// The states that are counted, with their labels in metrics.
pub const STATES: [(&str, PartitionState); 6] = [
    ("under_replicated", PartitionState::UnderReplicated),
    ("under_min_isr", PartitionState::UnderMinIsr),
    ("at_min_isr", PartitionState::AtMinIsr),
    ("offline", PartitionState::Offline),
    ("reassigning", PartitionState::Reassigning),
    ("not_preferred_leader", PartitionState::NotPreferredLeader),
];

/// An image with its counts. It never changes once it is published.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PartitionCounts {
    pub image: Arc<ClusterImage>,
    pub partition_count: usize,
    pub leaderless_count: usize,
    pub active_move_count: usize,
    state_counts: [usize; STATES.len()],
    brokers: BTreeMap<BrokerId, Arc<BrokerCounts>>,
}

/// The partitions that one broker holds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct BrokerCounts {
    pub replica_count: usize,
    /// Without the partitions that are offline.
    pub leader_count: usize,
    /// The partitions that have this broker as their first replica.
    pub preferred_leader_count: usize,
    /// The partitions that have this broker as their second replica, by the broker of their first.
    pub second_replica_counts: BTreeMap<BrokerId, usize>,
}

/// Keeps the `PartitionCounts` up to date. Owned by the state.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PartitionCounter {
    counts: Arc<PartitionCounts>,
    /// The partitions that name a broker in their assignment or ISR, or as a leader.
    partitions_by_broker: BTreeMap<BrokerId, BTreeSet<PartitionKey>>,
}

impl PartitionCounts {
    pub fn count_in_state(&self, state: PartitionState) -> usize {
        let at = STATES.iter().position(|(_, one)| *one == state);
        self.state_counts[at.expect("all states are listed")]
    }

    pub fn broker(&self, id: BrokerId) -> Arc<BrokerCounts> {
        self.brokers.get(&id).cloned().unwrap_or_default()
    }

    /// Adds `step` to each count that the partition belongs to.
    fn adjust_counts(
        &mut self,
        image: &ClusterImage,
        (topic, partition): (&Topic, &Partition),
        step: isize,
    ) {
        let add = |count: &mut usize, belongs: bool| {
            *count = count
                .checked_add_signed(step * isize::from(belongs))
                .expect("it was counted before");
        };
        add(&mut self.partition_count, true);
        add(&mut self.leaderless_count, partition.leader.is_none());
        add(
            &mut self.active_move_count,
            partition.active_reassignment().is_some(),
        );
        for (count, (_, state)) in self.state_counts.iter_mut().zip(STATES) {
            add(
                count,
                partition_state::is_in_state(image, topic, partition, state),
            );
        }
        let is_offline =
            partition_state::is_in_state(image, topic, partition, PartitionState::Offline);
        for (position, id) in partition.brokers().enumerate() {
            let counts = Arc::make_mut(self.brokers.entry(id).or_default());
            add(&mut counts.replica_count, true);
            add(
                &mut counts.leader_count,
                !is_offline && partition.leader == Some(id),
            );
            add(&mut counts.preferred_leader_count, position == 0);
            if position == 1 {
                let first = partition.replicas[0].broker_id;
                let count = counts.second_replica_counts.entry(first).or_default();
                add(count, true);
                if *count == 0 {
                    counts.second_replica_counts.remove(&first);
                }
            }
            if counts.replica_count == 0 {
                self.brokers.remove(&id);
            }
        }
    }
}

impl PartitionCounter {
    pub fn counts(&self) -> &Arc<PartitionCounts> {
        &self.counts
    }

    /// The partitions that name one of the brokers, ordered by topic id and index.
    pub(crate) fn partitions_on_brokers(
        &self,
        brokers: &BTreeSet<BrokerId>,
    ) -> impl Iterator<Item = (&Topic, &Partition)> {
        let keys: BTreeSet<_> = brokers
            .iter()
            .filter_map(|id| self.partitions_by_broker.get(id))
            .flatten()
            .collect();
        keys.into_iter()
            .filter_map(|key| find_partition(&self.counts.image, *key))
    }

    pub fn update(&mut self, image: &Arc<ClusterImage>) {
        if Arc::ptr_eq(image, &self.counts.image) {
            return;
        }
        // The default of min.insync.replicas concerns all topics.
        if !image
            .resource_configs
            .has_same_resources(ResourceKind::Broker, &self.counts.image.resource_configs)
        {
            *self = Self::default();
        }
        let outdated = self.changed_partitions(image);
        let counts = Arc::make_mut(&mut self.counts);
        let before = std::mem::replace(&mut counts.image, image.clone());
        for key in outdated {
            let (old, now) = (find_partition(&before, key), find_partition(image, key));
            if let Some(now) = now {
                counts.adjust_counts(image, now, 1);
            }
            if let Some(old) = old {
                counts.adjust_counts(&before, old, -1);
            }
            let [old, now] = [old, now]
                .map(|found| found.map_or_else(Vec::new, |(_, one)| referenced_brokers(one)));
            for id in old.iter().filter(|id| !now.contains(id)) {
                self.partitions_by_broker
                    .entry(*id)
                    .or_default()
                    .remove(&key);
            }
            for id in now.iter().filter(|id| !old.contains(id)) {
                self.partitions_by_broker
                    .entry(*id)
                    .or_default()
                    .insert(key);
            }
        }
        self.partitions_by_broker.retain(|_, keys| !keys.is_empty());
    }

    /// The partitions that may count differently in `image`, each once.
    fn changed_partitions(&self, image: &ClusterImage) -> Vec<PartitionKey> {
        let before = &self.counts.image;
        let flipped = self
            .partitions_by_broker
            .iter()
            .filter(|(id, _)| before.is_broker_live(**id) != image.is_broker_live(**id));
        let mut keys: Vec<PartitionKey> = flipped.flat_map(|(_, keys)| keys).copied().collect();
        for (old, now) in image.changed_topics(before) {
            let topic = now.or(old).expect("one image has the topic");
            let key = |partition: &Partition| (topic.topic_id, partition.partition);
            if old.is_some_and(|old| old.configs != topic.configs) {
                keys.extend(topic.partitions.iter().map(key));
            }
            let [old, now] = [old, now].map(|topic| topic.map(|topic| &topic.partitions));
            keys.extend(
                PartitionList::diff(old, now)
                    .filter_map(|(old, now)| now.or(old))
                    .map(key),
            );
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}

fn find_partition(
    image: &ClusterImage,
    (topic_id, index): PartitionKey,
) -> Option<(&Topic, &Partition)> {
    let topic = image.topic(topic_id)?;
    Some((topic, topic.partition(index)?))
}

fn referenced_brokers(partition: &Partition) -> Vec<BrokerId> {
    let mut named: Vec<BrokerId> = partition.brokers().collect();
    for id in partition
        .isr
        .iter()
        .chain(&partition.leader)
        .chain(&partition.wanted_leader)
    {
        if !named.contains(id) {
            named.push(*id);
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{broker_mut, configs, image, topic_mut};
    use chronik_types::resource_configs::ALL_BROKERS;
    use chronik_types::resource_configs::ResourceEntry;

    use super::*;

    #[test]
    fn unchanged_partitions_count_by_the_present_brokers_and_configs() {
        let (mut image, mut tally) = (
            image(3, &[&[1, 2, 3], &[2, 3, 1]]),
            PartitionCounter::default(),
        );
        let mut counts = |image: &ClusterImage| {
            tally.update(&Arc::new(image.clone()));
            [PartitionState::AtMinIsr, PartitionState::Offline]
                .map(|state| tally.counts().count_in_state(state))
        };
        assert_eq!(counts(&image), [0, 0]);
        broker_mut(&mut image, 1).fenced = true;
        assert_eq!(counts(&image), [0, 1]);
        image.resource_configs.set(ResourceEntry {
            kind: ResourceKind::Broker,
            name: ALL_BROKERS.to_owned(),
            configs: configs(&[("min.insync.replicas", "3")]),
        });
        assert_eq!(counts(&image), [2, 1]);
        topic_mut(&mut image).configs = configs(&[("min.insync.replicas", "2")]);
        assert_eq!(counts(&image), [0, 1]);
    }
}
