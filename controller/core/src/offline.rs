//! Which partitions take no writes. Metrics and all lists take that from here. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use chronik_controller_metadata::command::PartitionKey;
use chronik_controller_metadata::partition_counts::PartitionCounts;
use chronik_controller_metadata::partition_state::is_in_state;
use chronik_rest_types::PartitionState::Offline;
use chronik_types::cluster_image::{ClusterImage, Partition, Topic};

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

    pub fn contains(&self, image: &ClusterImage, topic: &Topic, partition: &Partition) -> bool {
        let key = (topic.topic_id, partition.partition);
        self.reported.contains(&key) || is_in_state(image, topic, partition, Offline)
    }

    /// Takes time only for the reported partitions.
    pub fn count(&self, counts: &PartitionCounts) -> usize {
        let image = &counts.image;
        let reported = self.reported.iter().filter_map(|(topic_id, index)| {
            let topic = image.topic(*topic_id)?;
            Some((topic, topic.partition(*index)?))
        });
        let uncounted =
            reported.filter(|(topic, partition)| !is_in_state(image, topic, partition, Offline));
        counts.count_in_state(Offline) + uncounted.count()
    }
}
