//! The changes in the bucket that operators request: `tier take-back`, `tier rebuild` and `tier purge`.
//!
//! Invariant: all partitions are planned before one is written, and a change that discards records has to be forced.

mod rebuild;
mod take_back;

use std::sync::Arc;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_proto::v1::repair_bucket_request::Action;
use chronik_proto::v1::{self, AdminError};
use chronik_rest::preview::fingerprint;
use chronik_tier::layout::PartitionLocation;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::rebuild::ManifestSnapshot;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::topic_config::tier::{TopicTierConfig, is_backed_up};

use crate::controller::TierController;
use crate::{invalid_request, purge, require_bucket, should_apply_changes, status, strays};

type PartitionLeaderStates = Vec<(PartitionLocation, Result<v1::TierPartition, AdminRefusal>)>;

/// The manifests to write, and what the operator is shown.
#[derive(Default)]
struct ManifestPlan {
    writes: Vec<(ManifestSnapshot, PartitionManifest)>,
    /// The changes without the offsets that stay, which retention and uploads move.
    actions: Vec<(PartitionLocation, String)>,
    response: v1::BucketRepair,
}

pub async fn change_bucket(
    controller: &TierController,
    request: v1::RepairBucketRequest,
) -> v1::BucketRepair {
    let _ownership = controller.lock_ownership().await;
    plan_and_apply(controller, &request)
        .await
        .unwrap_or_else(|refused| v1::BucketRepair {
            error: refused.error.into(),
            error_message: refused.message,
            ..Default::default()
        })
}

async fn plan_and_apply(
    controller: &TierController,
    request: &v1::RepairBucketRequest,
) -> Result<v1::BucketRepair, AdminRefusal> {
    let (bucket, image) = (require_bucket(controller)?, controller.image());
    let by_id = || image.topic(TopicId(request.topic.parse().ok()?));
    let named = image.topic_by_name(&request.topic).or_else(by_id).cloned();
    let is_read_only = |topic: &Topic| TopicTierConfig::new(&topic.configs).is_read_only();
    let mut plan = ManifestPlan::default();
    match (request.action(), named) {
        (Action::Unspecified, _) => {
            return Err(invalid_request(
                "the leading controller does not support this action",
            ));
        }
        (Action::Purge, None) => {
            return purge::purge_absent_topic(controller, bucket, request).await;
        }
        (_, Some(topic)) if is_read_only(&topic) => {
            return Err(invalid_request(format!(
                "topic '{}' is read-only here",
                topic.name
            )));
        }
        (Action::Purge, Some(topic)) => {
            return strays::purge_stray_objects(controller, bucket, &topic, request).await;
        }
        (Action::TakeBack, Some(topic)) => plan.plan_take_back(controller, bucket, topic).await?,
        (Action::TakeBack, None) if request.topic.is_empty() => {
            for topic in status::tiered_topics(&image) {
                if !is_read_only(&topic) {
                    plan.plan_take_back(controller, bucket, topic).await?;
                }
            }
        }
        (Action::TakeBack, None) => return Err(unknown_topic_error(&request.topic)),
        (Action::Rebuild, Some(topic)) => {
            plan.plan_own_topic_rebuild(controller, bucket, topic)
                .await?
        }
        (Action::Rebuild, None) => {
            plan.plan_absent_topic_rebuild(controller, bucket, &request.topic)
                .await?
        }
    }
    plan.response.fingerprint = Some(fingerprint((&plan.actions, &plan.response.losses)));
    if should_apply_changes(request, &plan.response)? {
        for ((snapshot, manifest), change) in plan.writes.into_iter().zip(&plan.response.changes) {
            snapshot.overwrite_if_unchanged(bucket, manifest).await?;
            tracing::info!(change, "replaced a manifest on request");
        }
    }
    Ok(plan.response)
}

impl ManifestPlan {
    fn add_manifest_write(
        &mut self,
        location: PartitionLocation,
        snapshot: ManifestSnapshot,
        manifest: PartitionManifest,
        what: &str,
        losses: Vec<String>,
    ) {
        let name = format!("{}-{}", manifest.topic, location.partition);
        self.response.changes.push(if manifest.segments.is_empty() {
            format!("{name}: {what}, without records")
        } else {
            format!(
                "{name}: {what}, with offsets {} to {}",
                manifest.start_offset,
                manifest.end_offset - 1
            )
        });
        self.response
            .losses
            .extend(losses.iter().map(|loss| format!("{name}: {loss}")));
        self.actions.push((location, what.to_owned()));
        self.writes.push((snapshot, manifest));
    }
}

/// The offsets that neither the manifest nor the leader's disk has.
fn describe_lost_offsets(manifest: &PartitionManifest, leader: &v1::TierPartition) -> Vec<String> {
    let local = leader.local_start_offset;
    let gaps = [
        leader.log_start_offset..manifest.start_offset.min(local),
        manifest.end_offset.max(leader.log_start_offset)..local,
    ];
    let gaps = gaps.into_iter().filter(|gap| !gap.is_empty());
    gaps.map(|gap| {
        format!(
            "offsets {} to {} are gone, and consumers stop there",
            gap.start,
            gap.end - 1
        )
    })
    .collect()
}

/// Each partition, with the state of its leader.
async fn query_leaders(controller: &TierController, topic: &Arc<Topic>) -> PartitionLeaderStates {
    let mut known = status::describe_partitions(controller, std::slice::from_ref(topic)).await;
    let all = topic.partitions.iter().map(|one| {
        let why = format!(
            "the leader of {}-{} does not answer",
            topic.name, one.partition
        );
        let leader = known
            .remove(&one.raft_group_id)
            .ok_or_else(|| AdminRefusal::new(AdminError::LeaderNotAvailable, why));
        (
            PartitionLocation {
                topic_id: topic.topic_id,
                partition: one.partition,
            },
            leader,
        )
    });
    all.collect()
}

fn new_owned_manifest(
    image: &ClusterImage,
    topic: &Topic,
    leader: &v1::TierPartition,
) -> PartitionManifest {
    PartitionManifest {
        log_id: if leader.log_id == 0 {
            new_log_id()
        } else {
            leader.log_id
        },
        ..empty_manifest(
            OwnerCluster::from_image(image),
            topic.name.to_string(),
            is_backed_up(image, topic),
        )
    }
}

fn empty_manifest(owner: OwnerCluster, topic: String, is_compacted: bool) -> PartitionManifest {
    PartitionManifest {
        cluster_id: owner.cluster_id,
        founding_id: owner.founding_id,
        topic,
        is_compacted,
        ..PartitionManifest::default()
    }
}

fn new_log_id() -> u64 {
    rand::random::<u64>().max(1)
}

fn unknown_topic_error(topic: &str) -> AdminRefusal {
    AdminRefusal::new(
        AdminError::UnknownTopic,
        format!("there is no topic '{topic}'"),
    )
}
