//! Which partitions take no writes. Metrics and all lists take that from here. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use chronik_controller_metadata::command::PartitionKey;
use chronik_controller_metadata::partition_counts::PartitionCounts;
use chronik_controller_metadata::partition_state::is_in_state;
use chronik_rest_types::PartitionState::Offline;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::id::BrokerId;

/// The partitions that are offline in an image, and those that only the brokers' reports show as offline, such as
/// those on a full disk. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct OfflinePartitions {
    reported: Arc<BTreeSet<PartitionKey>>,
}

impl OfflinePartitions {
    pub fn new(reported: BTreeSet<PartitionKey>) -> Self {
        Self {
            reported: Arc::new(reported),
        }
    }

    pub fn reported(&self) -> &BTreeSet<PartitionKey> {
        &self.reported
    }

    pub fn contains(&self, image: &ClusterImage, topic: &Topic, partition: &Partition) -> bool {
        let key = (topic.topic_id, partition.partition);
        self.reported.contains(&key) || is_in_state(image, topic, partition, Offline)
    }

    pub fn count_in_topic(&self, image: &ClusterImage, topic: &Topic) -> usize {
        let all = topic.partitions.iter();
        all.filter(|one| self.contains(image, topic, one)).count()
    }

    /// Takes time only for the reported partitions.
    pub fn count(&self, counts: &PartitionCounts) -> usize {
        counts.count_in_state(Offline) + self.only_reported(&counts.image).count()
    }

    /// For each broker, how many partitions it leads that take writes. Takes time only for the reported partitions.
    pub fn leader_counts(&self, counts: &PartitionCounts) -> BTreeMap<BrokerId, usize> {
        let brokers = counts.image.brokers.keys();
        let mut led = BTreeMap::from_iter(brokers.map(|id| (*id, counts.broker(*id).leader_count)));
        for leader in self
            .only_reported(&counts.image)
            .filter_map(|one| one.leader)
        {
            led.entry(leader)
                .and_modify(|count| *count = count.saturating_sub(1));
        }
        led
    }

    /// The reported partitions that the image does not show as offline.
    fn only_reported<'a>(&'a self, image: &'a ClusterImage) -> impl Iterator<Item = &'a Partition> {
        let reported = self.reported.iter().filter_map(move |(topic_id, index)| {
            let topic = image.topic(*topic_id)?;
            Some((topic, topic.partition(*index)?))
        });
        reported
            .filter(move |(topic, partition)| !is_in_state(image, topic, partition, Offline))
            .map(|(_, partition)| partition)
    }
}

#[cfg(test)]
mod tests {
    use chronik_controller_fixtures::{broker_mut, image, topic_id};
    use chronik_controller_metadata::partition_counts::PartitionCounter;
    use chronik_types::id::PartitionIndex;

    use super::*;

    #[test]
    fn a_broker_leads_only_partitions_that_take_writes() {
        let mut image = image(4, &[&[1, 2, 3], &[1, 3, 4], &[2, 1, 4], &[3, 1, 2]]);
        let mut counter = PartitionCounter::default();
        let mut led = |image: &ClusterImage, reported: &[i32]| {
            counter.update(&Arc::new(image.clone()));
            let keys = reported
                .iter()
                .map(|index| (topic_id(1), PartitionIndex(*index)));
            let counts = OfflinePartitions::new(keys.collect()).leader_counts(counter.counts());
            Vec::from_iter(counts.into_values())
        };
        assert_eq!(led(&image, &[]), [2, 1, 1, 0]);
        broker_mut(&mut image, 3).fenced = true;
        broker_mut(&mut image, 4).fenced = true;
        assert_eq!(led(&image, &[]), [1, 1, 0, 0]);
        assert_eq!(led(&image, &[1, 2]), [1, 0, 0, 0]);
        broker_mut(&mut image, 4).fenced = false;
        assert_eq!(led(&image, &[]), [2, 1, 0, 0]);
    }
}
