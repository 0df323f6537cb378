//! Plans the recovery from a loss, based on the logs and images that the brokers hold. Pure.
//!
//! Invariant: a broker that does not respond is never taken for one without data. Every plan names such brokers.

pub mod partitions;
pub mod topics;

use std::collections::BTreeMap;

use chronik_proto::v1;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::resource_configs::{ConfigValues, ResourceKind};

/// What the brokers have on their disks.
#[derive(Default)]
pub struct BrokerHoldings {
    /// For each broker that responded, its kept logs, those that wait for the bucket, and the requested ones.
    pub logs: BTreeMap<BrokerId, BTreeMap<RaftGroupId, v1::HeldLog>>,
    /// The brokers' images from before restores, newest first.
    pub images: Vec<(BrokerId, ClusterImage)>,
    /// Registered brokers that did not respond.
    pub unreachable: Vec<BrokerId>,
}

impl BrokerHoldings {
    /// Holdings without logs. The images may be in any order.
    pub fn from_images(mut images: Vec<(BrokerId, ClusterImage)>) -> Self {
        images.sort_by_key(|(_, image)| image.revision);
        let mut older = Self::default();
        for history in images.chunk_by_mut(|one, other| one.1.restores == other.1.restores) {
            for (_, image) in &mut *history {
                topics::merge_forgotten_topics(image, &older);
            }
            older.images.splice(..0, history.iter().rev().cloned());
        }
        older
    }

    fn newest_same_history_image<'a>(&'a self, image: &'a ClusterImage) -> &'a ClusterImage {
        let mut all = self.images.iter().map(|(_, one)| one);
        all.find(|one| one.restores == image.restores)
            .unwrap_or(image)
    }

    pub(crate) fn replica_logs(
        &self,
        group: RaftGroupId,
    ) -> impl Iterator<Item = (BrokerId, &v1::HeldLog)> {
        self.logs
            .iter()
            .filter_map(move |(broker_id, logs)| Some((*broker_id, logs.get(&group)?)))
    }

    /// The configs that groups had before a restore, where `image` has others. The newest image counts.
    pub fn forgotten_group_configs<'a>(
        &'a self,
        image: &'a ClusterImage,
    ) -> BTreeMap<&'a str, &'a ConfigValues> {
        let oldest_first = self.images.iter().rev();
        oldest_first
            .flat_map(|(_, before)| {
                let newest = &self.newest_same_history_image(before).resource_configs;
                let groups = image.all_forgotten_group_configs(before).into_keys();
                groups.map(|group| (group, newest.get(ResourceKind::Group, group)))
            })
            .collect()
    }

    pub fn kept_logs(&self) -> impl Iterator<Item = (BrokerId, &v1::HeldLog)> {
        let all = self
            .logs
            .iter()
            .flat_map(|(id, logs)| logs.values().map(move |log| (*id, log)));
        all.filter(|(_, log)| log.is_kept)
    }
}
