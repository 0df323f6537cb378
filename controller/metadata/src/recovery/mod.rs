//! Plans the ways out of a loss, from what the brokers hold. `partitions` and `topics` are pure.
//!
//! Invariant: a broker that does not answer is never taken for one without data. Every plan names such brokers.

pub mod partitions;
pub mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_client::rpc;
use chronik_proto::{uuid_bytes, v1};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::resource_configs::{Configs, ResourceKind};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::future::join_all;
use tonic::Status;

use crate::controller::Controller;

/// How long brokers may take to answer before an internal topic is created.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);

/// What the brokers have on their disks.
#[derive(Default)]
pub struct Holdings {
    /// For each broker that answered, its kept logs and those that were asked for.
    pub logs: BTreeMap<BrokerId, BTreeMap<RaftGroupId, v1::HeldLog>>,
    /// The brokers' images from before restores, newest first.
    pub images: Vec<(BrokerId, ClusterImage)>,
    /// Registered brokers that did not answer.
    pub unreachable: Vec<BrokerId>,
}

impl Holdings {
    /// Asks all live brokers, which first act on `image`.
    pub async fn ask(
        controller: &Controller,
        image: &ClusterImage,
        raft_group_ids: Vec<u64>,
        limit: Duration,
    ) -> Self {
        let request = &v1::DescribeHoldingsRequest {
            raft_group_ids,
            revision: image.revision,
        };
        let ask = |broker_id| async move {
            let broker = image
                .brokers
                .get(&broker_id)
                .filter(|broker| !broker.fenced)?;
            let mut client = rpc::holdings(controller.brokers().get(&broker.rpc_address)?);
            let answer =
                tokio::time::timeout(limit, client.describe_holdings(request.clone())).await;
            let answer = answer.ok()?.ok()?.into_inner();
            // A process that is not registered yet may run on another data folder.
            if answer.incarnation_id != uuid_bytes(broker.incarnation_id) {
                return None;
            }
            let images = answer
                .images_before_restores
                .into_iter()
                .map(ClusterImage::try_from);
            Some((answer.logs, images.collect::<Result<Vec<_>, _>>().ok()?))
        };
        let brokers: Vec<BrokerId> = image.brokers.keys().copied().collect();
        let answers = join_all(brokers.clone().into_iter().map(ask)).await;
        let (mut holdings, mut all_images) = (Self::default(), Vec::new());
        for (broker_id, answer) in brokers.into_iter().zip(answers) {
            let Some((logs, images)) = answer else {
                holdings.unreachable.push(broker_id);
                continue;
            };
            let logs = logs
                .into_iter()
                .map(|log| (RaftGroupId(log.raft_group_id), log));
            holdings.logs.insert(broker_id, logs.collect());
            all_images.extend(images.into_iter().map(|image| (broker_id, image)));
        }
        holdings.images = Self::of_images(all_images).images;
        holdings
    }

    /// Holdings without logs. The images may be in any order.
    pub fn of_images(mut images: Vec<(BrokerId, ClusterImage)>) -> Self {
        images.sort_by_key(|(_, image)| image.revision);
        let mut older = Self::default();
        for history in images.chunk_by_mut(|one, other| one.1.restores == other.1.restores) {
            for (_, image) in &mut *history {
                topics::complete(image, &older);
            }
            older.images.splice(..0, history.iter().rev().cloned());
        }
        older
    }

    fn newest_in_history_of<'a>(&'a self, image: &'a ClusterImage) -> &'a ClusterImage {
        let mut all = self.images.iter().map(|(_, one)| one);
        all.find(|one| one.restores == image.restores)
            .unwrap_or(image)
    }

    pub fn logs_of(&self, group: RaftGroupId) -> impl Iterator<Item = (BrokerId, &v1::HeldLog)> {
        self.logs
            .iter()
            .filter_map(move |(broker_id, logs)| Some((*broker_id, logs.get(&group)?)))
    }

    /// The configs that groups had before a restore, where `image` has others. The newest image counts.
    pub fn forgotten_groups<'a>(
        &'a self,
        image: &'a ClusterImage,
    ) -> BTreeMap<&'a str, &'a Configs> {
        let oldest_first = self.images.iter().rev();
        oldest_first
            .flat_map(|(_, before)| {
                let newest = &self.newest_in_history_of(before).resource_configs;
                let groups = image.forgotten_groups(before).into_keys();
                groups.map(|group| (group, newest.get(ResourceKind::Group, group)))
            })
            .collect()
    }

    pub fn kept(&self) -> impl Iterator<Item = (BrokerId, &v1::HeldLog)> {
        let all = self
            .logs
            .iter()
            .flat_map(|(id, logs)| logs.values().map(move |log| (*id, log)));
        all.filter(|(_, log)| log.is_kept)
    }
}

/// Refuses to create an internal topic that restored controllers have forgotten. An empty one would take its name, and
/// groups would go on without their offsets.
pub async fn check_not_forgotten(
    controller: &Controller,
    new: &[v1::NewTopic],
) -> Result<(), Status> {
    let image = controller.image();
    for name in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
        if image.restores.is_empty()
            || image.topic_by_name(name).is_some()
            || new.iter().all(|one| one.name != name)
        {
            continue;
        }
        let holdings = Holdings::ask(controller, &image, Vec::new(), CREATION_TIMEOUT).await;
        if topics::find(&image, &holdings)
            .iter()
            .any(|one| *one.topic.name == *name)
        {
            return Err(Status::failed_precondition(format!(
                "the brokers have {name} from before the restore: run `chronik topic recover`"
            )));
        }
        if holdings.logs.is_empty() {
            return Err(Status::unavailable("no broker answers"));
        }
    }
    Ok(())
}
