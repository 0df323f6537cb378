//! Queries the brokers for what their partitions have in the bucket.
//!
//! Invariant: a partition whose leader does not respond is left out, never shown with old figures.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::rpc::{self};
use chronik_controller_core::broker_calls::{RESPONSE_TIMEOUT, call_live_brokers};
use chronik_proto::v1;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::{RaftGroupId, TopicId};
use chronik_types::topic_config::tier::{TopicTierConfig, is_backed_up};
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::controller::TierController;

/// How long mounting may go on without progress.
const STALL_MAX: Duration = Duration::from_secs(60);
const MOUNT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub type TierPartitionStates = HashMap<RaftGroupId, v1::TierPartition>;

/// The topics that may have objects in the bucket, by name.
pub fn tiered_topics(image: &ClusterImage) -> Vec<Arc<Topic>> {
    let all = image.topics.values().filter(|topic| {
        TopicTierConfig::new(&topic.configs).may_have_objects() || is_backed_up(image, topic)
    });
    let mut topics: Vec<Arc<Topic>> = all.cloned().collect();
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    topics
}

/// The topics to show to operators, with their partitions. A topic's configs may no longer show that it has objects,
/// after they were deleted or the controllers were restored. So all leaders are queried.
pub async fn describe_all_topics(
    controller: &TierController,
    limit: Duration,
) -> (Vec<Arc<Topic>>, TierPartitionStates) {
    let image = controller.image();
    let is_tiered = |topic: &Topic| {
        TopicTierConfig::new(&topic.configs).may_have_objects()
            || controller.bucket().is_some() && is_backed_up(&image, topic)
    };
    let mut topics: Vec<Arc<Topic>> = image.topics.values().cloned().collect();
    let queries_all = controller.bucket().is_some() || !image.restores.is_empty();
    topics.retain(|topic| queries_all || is_tiered(topic));
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    let known = describe_partitions_with_timeout(controller, &topics, limit).await;
    topics.retain(|topic| {
        let mut states = topic
            .partitions
            .iter()
            .filter_map(|one| known.get(&one.raft_group_id));
        let is_notable = |state: &v1::TierPartition| {
            state.log_id != 0 && (state.bucket_bytes > 0 || !state.failure.is_empty())
        };
        is_tiered(topic) || states.any(is_notable)
    });
    (topics, known)
}

/// The topics whose new records go to the bucket.
pub fn uploading_topics(image: &ClusterImage) -> Vec<Arc<Topic>> {
    let mut topics = tiered_topics(image);
    topics.retain(|topic| {
        let tier = TopicTierConfig::new(&topic.configs);
        (tier.is_enabled || is_backed_up(image, topic))
            && !tier.is_copy_disabled
            && !tier.is_read_only()
    });
    topics
}

/// The partitions that take no writes because the bucket has later records, and whose logs do not contradict it.
pub async fn partitions_behind_bucket(controller: &TierController) -> TierPartitionStates {
    if controller.bucket().is_none() {
        return TierPartitionStates::new();
    }
    let mut known = describe_partitions(controller, &tiered_topics(&controller.image())).await;
    known.retain(|_, leader| {
        leader
            .conflict
            .is_some_and(|conflict| conflict.refuses_writes && conflict.different_offset.is_none())
    });
    known
}

pub async fn describe_partitions(
    controller: &TierController,
    topics: &[Arc<Topic>],
) -> TierPartitionStates {
    describe_partitions_with_timeout(controller, topics, RESPONSE_TIMEOUT).await
}

fn describe_partitions_with_timeout<'a>(
    controller: &'a TierController,
    topics: &'a [Arc<Topic>],
    limit: Duration,
) -> BoxFuture<'a, TierPartitionStates> {
    Box::pin(async move {
        if topics.is_empty() {
            return TierPartitionStates::new();
        }
        let raft_group_ids = topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|one| one.raft_group_id.0)
            .collect();
        let request = v1::DescribeTierRequest { raft_group_ids };
        let describe = |channel| async {
            let response = timeout(limit, rpc::tier(channel).describe_tier(request.clone())).await;
            response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
        };
        let responses = call_live_brokers(controller, &controller.image(), describe).await;
        let (mut all, mut follower_failures) = (Vec::new(), HashMap::new());
        for response in responses {
            all.extend(response.partitions);
            follower_failures.extend(response.follower_failures);
        }
        // A follower may have the last copy of records that the leader has dropped.
        for partition in all.iter_mut().filter(|one| one.failure.is_empty()) {
            let failure = follower_failures.get(&partition.raft_group_id);
            partition.failure = failure.cloned().unwrap_or_default();
        }
        // A leader may not have noticed that it was replaced.
        all.sort_by_key(|partition| partition.leader_epoch);
        all.into_iter()
            .map(|partition| (RaftGroupId(partition.raft_group_id), partition))
            .collect()
    })
}

/// Waits until all partitions of these topics serve clients.
pub async fn wait_until_mounted(
    controller: &TierController,
    ids: &[TopicId],
) -> Result<TierPartitionStates, String> {
    let (mut most, mut deadline) = ((0, 0), Instant::now() + STALL_MAX);
    loop {
        let image = controller.image();
        let topics: Vec<Arc<Topic>> = ids
            .iter()
            .filter_map(|id| image.topic(*id).cloned())
            .collect();
        let (partitions, count) = (
            describe_partitions(controller, &topics).await,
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
        // A compacted partition loads its records.
        let loading = partitions.values().filter(|one| one.is_mounting);
        let progress = (
            ready,
            loading
                .map(|one| i128::from(one.high_watermark))
                .sum::<i128>(),
        );
        if progress > most {
            (most, deadline) = (progress, Instant::now() + STALL_MAX);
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
