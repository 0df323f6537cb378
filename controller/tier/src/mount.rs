//! Mounts one topic from the bucket, and gives read-only topics the partitions that their owner adds.
//!
//! Invariant: a read-only mount writes nothing under the topic's keys.

use std::collections::BTreeMap;

use chronik_controller_core::admin::{create_partitions, plan_topics};
use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::TopicPlan;
use chronik_proto::v1::AdminError as E;
use chronik_proto::{parse_uuid, v1};
use chronik_tier::manifest::PartitionManifest;
use chronik_tier::{Bucket, inventory};
use chronik_types::cluster_image::Topic;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::ConfigValues;
use chronik_types::topic_config::tier::{TopicMountMode, TopicTierConfig};
use chronik_types::topic_config::{
    CLEANUP_POLICY, REMOTE_STORAGE_ENABLE, SCHEMA_REGISTRY_STORE, SCHEMAS_TOPIC, has_cleanup_policy,
};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use tonic::Status;

use crate::adopt::{self, AdoptionError, IncomingTopic};
use crate::backup::{self, ClusterBackup, SavedTopic};
use crate::contents::absent_topic_name;
use crate::controller::TierController;
use crate::{invalid_request, require_bucket, status};

pub async fn mount_topic(
    controller: &TierController,
    request: v1::MountTopicRequest,
) -> Result<v1::TopicsFromBucket, Status> {
    let _ownership = controller.lock_ownership().await;
    adopt::into_response(mount(controller, request).await)
}

async fn mount(
    controller: &TierController,
    request: v1::MountTopicRequest,
) -> Result<v1::TopicsFromBucket, AdoptionError> {
    let bucket = require_bucket(controller)?;
    let (mut incoming, backup) = find_topic_to_mount(controller, bucket, &request).await?;
    let mut warnings = Vec::from_iter(detach_from_registry(&mut incoming.topic));
    if let Some(manifest) = incoming
        .stored
        .first_manifest()
        .filter(|_| request.take_over)
    {
        warnings.push(format!(
            "records that cluster {} has not uploaded are left behind",
            manifest.cluster_id
        ));
        if backup.is_none() {
            warnings.push(
                "no backup has the topic: it comes without its configs and its groups' offsets"
                    .to_owned(),
            );
        }
    }
    let (mut incoming_topics, backup) = ([incoming], backup.unwrap_or_default());
    let mut plans = adopt::plan_incoming_topics(controller, &controller.image(), &incoming_topics)?;
    let saved = if request.take_over {
        &backup.groups
    } else {
        &BTreeMap::new()
    };
    let mut group_count = adopt::clamped_group_offsets(saved, &incoming_topics).len();
    let offsets_topic = if group_count > 0 {
        plan_offsets_topic(controller, &backup)?
    } else {
        Vec::new()
    };
    if !request.dry_run {
        adopt::take_over_topics(controller, bucket, &mut incoming_topics, &mut plans).await?;
        adopt::create_topics(controller, offsets_topic).await?;
        // A group of the same name may be at work here.
        let failures = adopt::commit_group_offsets(
            controller,
            adopt::clamped_group_offsets(saved, &incoming_topics),
            &incoming_topics,
        )
        .await;
        group_count -= failures.len();
        warnings.extend(
            failures
                .iter()
                .map(|why| format!("{why}, so it got no offsets: set them yourself")),
        );
        adopt::create_topics(controller, plans).await?;
    }
    Ok(v1::TopicsFromBucket {
        topics: vec![incoming_topics[0].describe()],
        group_count: group_count as u64,
        warnings,
        ..Default::default()
    })
}

/// The topic, and the backup of its owner, or else of another cluster that has written it.
async fn find_topic_to_mount(
    controller: &TierController,
    bucket: &Bucket,
    request: &v1::MountTopicRequest,
) -> Result<(IncomingTopic, Option<ClusterBackup>), AdminRefusal> {
    let image = controller.image();
    let topic_id = TopicId(
        parse_uuid("topic_id", &request.topic_id)
            .map_err(|error| invalid_request(error.to_string()))?,
    );
    if let Some(present) = image.topic(topic_id) {
        let why = format!(
            "this cluster has the topic as '{}'; if another one has taken it, run `chronik tier take-back`",
            present.name
        );
        return Err(AdminRefusal::new(E::TopicAlreadyExists, why));
    }
    let stored = inventory::read_topic_manifests(bucket, topic_id).await?;
    let mut backups = backup::read_newest_per_cluster(bucket).await?.0;
    if let Some(damage) =
        adopt::describe_damage(&absent_topic_name(topic_id, &stored, &backups), &stored)
    {
        return Err(AdminRefusal::new(E::BucketFailed, damage));
    }
    let Some(manifest) = stored.first_manifest() else {
        return Err(AdminRefusal::new(
            E::UnknownTopic,
            format!("the bucket has no topic with id {}", topic_id.0),
        ));
    };
    backups.sort_by_key(|backup| !manifest.belongs_to(&backup.owner()));
    let with_topic = |backup: ClusterBackup| {
        Some((
            backup.topic_with_retention(backup.writable_topic(topic_id)?),
            backup,
        ))
    };
    let (saved, backup) = backups.into_iter().find_map(with_topic).unzip();
    let topic = SavedTopic {
        topic_id,
        name: if request.name.is_empty() {
            manifest.topic.clone()
        } else {
            request.name.clone()
        },
        partition_count: saved.as_ref().map_or(0, |saved| saved.partition_count),
        replication_factor: request.replication_factor,
        configs: configs_for_mounted_topic(manifest, saved, request.take_over),
    };
    let mount = Some(if request.take_over {
        TopicMountMode::TakenOver
    } else {
        TopicMountMode::ReadOnly
    });
    Ok((
        IncomingTopic {
            topic,
            mount,
            stored,
        },
        backup,
    ))
}

fn configs_for_mounted_topic(
    manifest: &PartitionManifest,
    saved: Option<SavedTopic>,
    takes_over: bool,
) -> ConfigValues {
    let mut configs = saved
        .filter(|_| takes_over)
        .map(|saved| saved.configs)
        .unwrap_or_default();
    if manifest.is_compacted {
        if !has_cleanup_policy(&configs, "compact") {
            configs.insert(CLEANUP_POLICY.to_owned(), "compact".to_owned());
        }
        configs.remove(REMOTE_STORAGE_ENABLE);
    } else if !takes_over {
        configs.insert(REMOTE_STORAGE_ENABLE.to_owned(), "true".to_owned());
    } else if !TopicTierConfig::new(&configs).is_enabled {
        adopt::configure_unlimited_retention(&mut configs);
    }
    configs
}

/// The registry's topic becomes an ordinary one if it is mounted under another name. Returns the warning.
fn detach_from_registry(topic: &mut SavedTopic) -> Option<String> {
    if topic.name == SCHEMAS_TOPIC {
        return None;
    }
    topic.configs.remove(SCHEMA_REGISTRY_STORE)?;
    Some(format!(
        "the topic comes without {SCHEMA_REGISTRY_STORE}: the schema registry uses only the name {SCHEMAS_TOPIC}"
    ))
}

/// If no group has been used here yet, `__consumer_offsets` is made as in the other cluster.
fn plan_offsets_topic(
    controller: &TierController,
    backup: &ClusterBackup,
) -> Result<Vec<TopicPlan>, AdminRefusal> {
    let image = controller.image();
    let is_needed = |saved: &&SavedTopic| {
        saved.name == CONSUMER_OFFSETS && image.topic_by_name(CONSUMER_OFFSETS).is_none()
    };
    let topic = backup
        .topics
        .iter()
        .find(is_needed)
        .map(|saved| v1::NewTopic {
            name: saved.name.clone(),
            partition_count: saved.partition_count,
            replication_factor: saved
                .replication_factor
                .max(3)
                .min(image.brokers.len() as i32),
            configs: saved.configs.clone().into_iter().collect(),
            assignments: Vec::new(),
        });
    plan_topics(controller, &image, topic.as_slice())
}

/// Never returns.
pub async fn run_partition_discovery(controller: &TierController, bucket: &Bucket) {
    loop {
        tokio::time::sleep(controller.config().bucket_interval()).await;
        let mut failures = Vec::new();
        for topic in status::tiered_topics(&controller.image()) {
            if TopicTierConfig::new(&topic.configs).is_read_only()
                && let Err(error) = add_missing_partitions(controller, bucket, &topic).await
            {
                failures.push(format!(
                    "{}: cannot follow new partitions: {error}",
                    topic.name
                ));
            }
        }
        controller.bucket_health().mount_failures = failures;
    }
}

async fn add_missing_partitions(
    controller: &TierController,
    bucket: &Bucket,
    topic: &Topic,
) -> anyhow::Result<()> {
    let last = inventory::list_partitions(bucket, topic.topic_id)
        .await?
        .pop();
    let total_count = last.map_or(0, |last| last.partition.0.saturating_add(1));
    if total_count as usize <= topic.partitions.len() {
        return Ok(());
    }
    let topics = vec![v1::NewPartitions {
        name: topic.name.to_string(),
        total_count,
        ..Default::default()
    }];
    let request = v1::CreatePartitionsRequest {
        topics,
        ..Default::default()
    };
    for result in create_partitions(controller, request).await?.topics {
        anyhow::ensure!(
            matches!(result.error(), E::None | E::TimedOut),
            result.error_message
        );
    }
    tracing::info!(topic = %topic.name, total_count, "added partitions to a read-only topic");
    Ok(())
}
