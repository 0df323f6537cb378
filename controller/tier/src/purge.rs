//! Deletes the objects of deleted topics, and finds objects that nothing accounts for.
//!
//! Invariant: objects go only after a recorded deletion of their topic, or by `chronik tier purge`. Neither deletes
//! a topic that another running cluster has.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::Command;
use chronik_proto::v1::{self, AdminError};
use chronik_rest::preview::fingerprint;
use chronik_tier::layout::topic_prefix;
use chronik_tier::manifest::OwnerCluster;
use chronik_tier::{Bucket, TierError, inventory};
use chronik_types::facts::ClusterFact;
use chronik_types::id::TopicId;
use tracing::{debug, info, warn};

use crate::contents::absent_topic_name;
use crate::controller::TierController;
use crate::is_topic_being_deleted;
use crate::{backup, invalid_request, should_apply_changes, source};

/// The manifests of other clusters' topics are read again after so many rounds, or when the set of topics changes.
const MANIFEST_SCAN_ROUNDS: u32 = 60;

/// The bucket's topics that this cluster does not have.
#[derive(Default)]
struct AbsentTopics {
    topic_ids: Vec<TopicId>,
    rounds_left: u32,
    unaccounted: Vec<String>,
}

/// Never returns.
pub async fn run(controller: &TierController, bucket: &Bucket) {
    let (mut empty_since, mut absent) = (HashMap::new(), AbsentTopics::default());
    loop {
        let (image, mut kept) = (controller.image(), Vec::new());
        empty_since.retain(|topic_id, _| is_topic_being_deleted(&image, *topic_id));
        for &topic_id in image.facts.deleted_topics.keys() {
            if let Err(error) =
                remove_deleted_topic_objects(controller, bucket, topic_id, &mut empty_since).await
            {
                warn!(%topic_id, %error, "objects of a deleted topic cannot be deleted, will retry");
                kept.push(format!("deleted topic {topic_id}: {error}"));
                if error.is_bucket_wide() {
                    break;
                }
            }
        }
        if let Err(error) = absent.rescan_bucket(controller, bucket).await {
            debug!(%error, "the bucket's topics cannot be listed");
        }
        kept.extend_from_slice(&absent.unaccounted);
        let count = kept.len() + controller.bucket_health().strays.len();
        controller.tier_metrics().unaccounted.set(count as i64);
        controller.bucket_health().unaccounted = kept;
        tokio::time::sleep(controller.config().bucket_interval()).await;
    }
}

/// Removes the record of a topic's deletion.
pub fn forget_deletion_command(topic_id: TopicId) -> Command {
    Command::SetResourceConfigs(ClusterFact::DeletedTopic(topic_id, None).to_resource())
}

/// A topic is forgotten once no object has appeared for `orphan-age-ms`: a broker may upload until it receives the
/// deletion.
async fn remove_deleted_topic_objects(
    controller: &TierController,
    bucket: &Bucket,
    topic_id: TopicId,
    empty_since: &mut HashMap<TopicId, Instant>,
) -> Result<(), TierError> {
    let since = empty_since.get(&topic_id).map(Instant::elapsed);
    if since.is_some_and(|since| since < Duration::from_millis(bucket.config().orphan_age_ms)) {
        return Ok(());
    }
    let _ownership = controller.lock_ownership().await;
    let image = controller.image();
    if !is_topic_being_deleted(&image, topic_id) {
        return Ok(());
    }
    let is_done = if image.topic(topic_id).is_some() {
        true
    } else if let Some(cluster) = find_running_owner_cluster(controller, bucket, topic_id).await? {
        info!(%topic_id, cluster, "objects of a deleted topic are kept: a running cluster has the topic");
        true
    } else {
        let had_objects =
            inventory::purge_deleted_topic(bucket, topic_id, OwnerCluster::from_image(&image))
                .await?;
        empty_since.insert(topic_id, Instant::now());
        !had_objects && since.is_some()
    };
    if is_done && let Err(error) = controller.propose(forget_deletion_command(topic_id)).await {
        debug!(%topic_id, %error, "a deleted topic stays on record");
    }
    Ok(())
}

async fn find_running_owner_cluster(
    controller: &TierController,
    bucket: &Bucket,
    topic_id: TopicId,
) -> Result<Option<String>, TierError> {
    if inventory::list_partitions(bucket, topic_id)
        .await?
        .is_empty()
    {
        return Ok(None);
    }
    let backups = backup::read_newest_per_cluster(bucket).await?.0;
    source::first_running_cluster(
        controller,
        bucket,
        &source::other_clusters_with_topic(controller, &backups, topic_id),
    )
    .await
}

impl AbsentTopics {
    async fn rescan_bucket(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
    ) -> Result<(), TierError> {
        let mut topic_ids = inventory::list_topics(bucket).await?;
        // After the listing, and not in the middle of a restore, so that the image has every new topic.
        let image = {
            let _ownership = controller.lock_ownership().await;
            controller.image()
        };
        topic_ids.retain(|id| image.topic(*id).is_none() && !is_topic_being_deleted(&image, *id));
        topic_ids.sort();
        if topic_ids == self.topic_ids && self.unaccounted.is_empty() && self.rounds_left > 0 {
            self.rounds_left -= 1;
            return Ok(());
        }
        let (own, mut unaccounted) = (OwnerCluster::from_image(&image), Vec::new());
        let backups = backup::read_newest_per_cluster(bucket).await?.0;
        for topic_id in &topic_ids {
            let stored = inventory::read_topic_manifests(bucket, *topic_id).await?;
            let has_no_owner = stored.manifests.is_empty()
                && !stored.broken.is_empty()
                && source::other_clusters_with_topic(controller, &backups, *topic_id).is_empty();
            if has_no_owner || stored.manifests.values().any(|one| one.belongs_to(&own)) {
                unaccounted.push(format!(
                    "{} with id {}",
                    absent_topic_name(*topic_id, &stored, &backups),
                    topic_id.0
                ));
            }
        }
        *self = AbsentTopics {
            topic_ids,
            rounds_left: MANIFEST_SCAN_ROUNDS,
            unaccounted,
        };
        Ok(())
    }
}

/// `chronik tier purge`: deletes all objects of a topic that this cluster does not have.
pub async fn purge_absent_topic(
    controller: &TierController,
    bucket: &Bucket,
    request: &v1::RepairBucketRequest,
) -> Result<v1::BucketRepair, AdminRefusal> {
    let topic_id = request.topic.parse().map(TopicId).map_err(|_| {
        invalid_request("name the topic by its id, as `chronik tier list` shows it")
    })?;
    let image = controller.image();
    if image.topic(topic_id).is_some() {
        return Err(AdminRefusal::new(
            AdminError::Changed,
            "this cluster has the topic again",
        ));
    }
    let objects = bucket.list(&topic_prefix(topic_id), None).await?;
    if objects.is_empty() {
        return Err(AdminRefusal::new(
            AdminError::UnknownTopic,
            format!("the bucket has no topic with id {}", topic_id.0),
        ));
    }
    let stored = inventory::read_topic_manifests(bucket, topic_id).await?;
    let backups = backup::read_newest_per_cluster(bucket).await?.0;
    let (own, name) = (
        OwnerCluster::from_image(&image),
        absent_topic_name(topic_id, &stored, &backups),
    );
    let mut others = source::other_clusters_with_topic(controller, &backups, topic_id);
    others.extend(
        stored
            .manifests
            .values()
            .filter(|one| !one.belongs_to(&own))
            .map(source::owner_cluster_folder),
    );
    others.sort();
    others.dedup();
    if let Some(cluster) = source::first_running_cluster(controller, bucket, &others).await? {
        return Err(invalid_request(format!(
            "cluster {cluster} is still running, and has the topic: delete it there"
        )));
    }
    let size_bytes: u64 = objects.iter().map(|one| one.size_bytes).sum();
    let mut response = v1::BucketRepair {
        changes: vec![format!(
            "{name}: delete all its records, {size_bytes} bytes in {} objects",
            objects.len()
        )],
        losses: others
            .iter()
            .map(|other| format!("{name}: a restore of cluster {other} would lack it"))
            .collect(),
        ..Default::default()
    };
    response.fingerprint = Some(fingerprint((&response.changes, &response.losses)));
    if should_apply_changes(request, &response)? {
        inventory::purge_if_owner_unchanged(bucket, topic_id, &stored).await?;
        let mut health = controller.bucket_health();
        health
            .unaccounted
            .retain(|line| !line.contains(&topic_id.0.to_string()));
        info!(topic = name, %topic_id, size_bytes, "purged a topic from the bucket on request");
    }
    Ok(response)
}
