//! Asks the brokers what their partitions have in the bucket.
//!
//! Invariant: a partition whose leader does not answer is left out, never shown with old figures.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::rpc::{self, Channel};
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{RaftGroupId, TopicId};
use chronik_types::topic_config::tier::TierConfig;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use crate::controller::Controller;

/// How long a broker may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long mounting may go on without another partition becoming ready.
const STALL_MAX: Duration = Duration::from_secs(60);
const MOUNT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub type Partitions = HashMap<RaftGroupId, v1::TierPartition>;

/// The topics that may have objects in the bucket, by name.
pub fn tiered(image: &ClusterImage) -> Vec<Arc<Topic>> {
    let all = image
        .topics
        .values()
        .filter(|topic| TierConfig::new(&topic.configs).may_have_objects());
    let mut topics: Vec<Arc<Topic>> = all.cloned().collect();
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    topics
}

pub async fn of(controller: &Controller, topics: &[Arc<Topic>]) -> Partitions {
    let raft_group_ids = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|one| one.raft_group_id.0)
        .collect();
    let request = v1::DescribeTierRequest { raft_group_ids };
    let describe = |channel| async { rpc::tier(channel).describe_tier(request.clone()).await };
    let answers = ask_all(controller, &controller.image(), describe).await;
    let mut all: Vec<v1::TierPartition> = answers
        .into_iter()
        .flat_map(|answer| answer.partitions)
        .collect();
    // A leader may not have noticed that it was replaced.
    all.sort_by_key(|partition| partition.leader_epoch);
    all.into_iter()
        .map(|partition| (RaftGroupId(partition.raft_group_id), partition))
        .collect()
}

/// Waits until all partitions of these topics serve clients.
pub async fn when_mounted(controller: &Controller, ids: &[TopicId]) -> Result<Partitions, String> {
    let (mut most, mut deadline) = (0, Instant::now() + STALL_MAX);
    loop {
        let image = controller.image();
        let topics: Vec<Arc<Topic>> = ids
            .iter()
            .filter_map(|id| image.topic(*id).cloned())
            .collect();
        let (partitions, count) = (
            of(controller, &topics).await,
            topics
                .iter()
                .map(|topic| topic.partitions.len())
                .sum::<usize>(),
        );
        let is_ready = |one: &&chronik_types::cluster_image::Partition| {
            one.leader.is_some()
                && partitions
                    .get(&one.raft_group_id)
                    .is_some_and(|one| !one.is_mounting)
        };
        let ready = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(is_ready)
            .count();
        if ready == count {
            return Ok(partitions);
        }
        if ready > most {
            (most, deadline) = (ready, Instant::now() + STALL_MAX);
        } else if Instant::now() > deadline {
            let mut mounting = partitions
                .values()
                .filter(|one| one.is_mounting && !one.failure.is_empty());
            let why = mounting
                .next()
                .map_or("they have no leader", |one| &one.failure);
            return Err(format!(
                "the topics were created, but {} partitions are not ready: {why}",
                count - ready
            ));
        }
        sleep(MOUNT_CHECK_INTERVAL).await;
    }
}

/// The answers of the live brokers that give one.
pub(super) async fn ask_all<T, F>(
    controller: &Controller,
    image: &ClusterImage,
    call: impl Fn(Channel) -> F,
) -> Vec<T>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut calls = Vec::new();
    for broker in image.brokers.values().filter(|broker| !broker.fenced) {
        calls.extend(
            controller
                .brokers()
                .get(&broker.rpc_address)
                .map(&call)
                .map(within),
        );
    }
    join_all(calls).await.into_iter().flatten().collect()
}

pub(super) async fn within<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Option<T> {
    Some(timeout(ANSWER_TIMEOUT, call).await.ok()?.ok()?.into_inner())
}
