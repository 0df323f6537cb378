//! Mounts one topic from the bucket, or restores all topics of a lost cluster. No record is copied. A topic keeps its
//! id, because the keys of its objects contain it.
//!
//! ```text
//!  1. take the manifests over     the old cluster can no longer change them
//!  2. commit the groups' offsets  no consumer can read the topics yet
//!  3. create the topics           their leaders go on where the manifests end
//! ```
//!
//! Invariant: nothing in the bucket or the cluster changes until all topics are validated and placed. Each step is
//! idempotent, and a topic that already exists is skipped.

use std::collections::{BTreeMap, HashMap};

use chronik_proto::v1::AdminError as E;
use chronik_proto::{uuid, v1};
use chronik_tier::Bucket;
use chronik_tier::inventory::{self, PARALLEL_MAX};
use chronik_tier::layout::Place;
use chronik_tier::writer::Writer;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::{Configs, ResourceKind};
use chronik_types::topic_config::tier::{MOUNT, Mount, TierConfig};
use chronik_types::topic_config::{
    LOCAL_RETENTION_MS, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS,
};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use futures::{StreamExt, TryStreamExt, stream};
use tonic::Status;

use super::backup::{self, Backup, SavedTopic};
use super::groups::{self, SavedOffset};
use super::{NO_BUCKET, status};
use crate::admin::{Refused, create_planned, plan_topics};
use crate::command::{Command, TopicPlan};
use crate::controller::Controller;
use crate::rpc::error;

/// More than a cluster gives out between two backups.
const PRODUCER_ID_GAP: i64 = 1 << 32;
/// For a topic whose configs are not known: a day on the disks.
const LOCAL_RETENTION: &str = "86400000";

enum Failure {
    Refused(Refused),
    Status(Status),
}

impl<R: Into<Refused>> From<R> for Failure {
    fn from(refused: R) -> Failure {
        Failure::Refused(refused.into())
    }
}

pub async fn mount_topic(
    controller: &Controller,
    request: v1::MountTopicRequest,
) -> Result<v1::TopicsFromBucket, Status> {
    answer(mount(controller, request).await)
}

pub async fn restore_cluster(
    controller: &Controller,
    request: v1::RestoreClusterRequest,
) -> Result<v1::TopicsFromBucket, Status> {
    answer(restore(controller, request).await)
}

fn answer(outcome: Result<v1::TopicsFromBucket, Failure>) -> Result<v1::TopicsFromBucket, Status> {
    outcome.or_else(|failure| match failure {
        Failure::Refused(refused) => Ok(v1::TopicsFromBucket {
            error: refused.error.into(),
            error_message: refused.message,
            ..Default::default()
        }),
        Failure::Status(status) => Err(status),
    })
}

fn invalid(why: impl Into<String>) -> Refused {
    Refused::new(E::InvalidRequest, why)
}

async fn mount(
    controller: &Controller,
    request: v1::MountTopicRequest,
) -> Result<v1::TopicsFromBucket, Failure> {
    let bucket = controller.bucket().ok_or_else(|| invalid(NO_BUCKET))?;
    let topic_id =
        TopicId(uuid("topic_id", &request.topic_id).map_err(|error| invalid(error.to_string()))?);
    if let Some(present) = controller.image().topic(topic_id) {
        return Err(Refused::new(
            E::TopicAlreadyExists,
            format!("this cluster has the topic as '{}'", present.name),
        )
        .into());
    }
    let Some((_, manifest)) = inventory::manifests(bucket, topic_id).await?.pop_first() else {
        return Err(Refused::new(
            E::UnknownTopic,
            format!("the bucket has no topic with id {}", topic_id.0),
        )
        .into());
    };
    let mut backups = backup::of_all_clusters(bucket).await?.0;
    backups.sort_by_key(|backup| backup.cluster_id != manifest.cluster_id);
    let is_original = |topic: &SavedTopic| {
        topic.topic_id == topic_id && !TierConfig::new(&topic.configs).is_read_only()
    };
    let saved = backups.iter().find_map(|backup| {
        let topic = backup.topics.iter().find(|topic| is_original(topic))?;
        Some(backup.with_retention(topic))
    });
    let partition_count = saved.as_ref().map_or(0, |saved| saved.partition_count);
    let configs = |pairs: &[(&str, &str)]| {
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    };
    let mut configs: Configs = match saved {
        _ if !request.take_over => configs(&[(MOUNT, Mount::ReadOnly.name())]),
        Some(saved) => saved.configs,
        // The default retention would delete old records.
        None => configs(&[
            (RETENTION_MS, "-1"),
            (RETENTION_BYTES, "-1"),
            (LOCAL_RETENTION_MS, LOCAL_RETENTION),
        ]),
    };
    configs.insert(REMOTE_STORAGE_ENABLE.to_owned(), "true".to_owned());
    let name = if request.name.is_empty() {
        manifest.topic
    } else {
        request.name
    };
    let topic = SavedTopic {
        topic_id,
        name,
        partition_count,
        replication_factor: request.replication_factor,
        configs,
    };
    let plans = plan(controller, bucket, &controller.image(), vec![topic]).await?;
    take_over(controller, bucket, &plans).await?;
    Ok(v1::TopicsFromBucket {
        topics: create(controller, plans).await?,
        ..Default::default()
    })
}

/// The image as it will be after `restore_defaults`. The configs of topics are checked against it.
fn with_defaults(image: &ClusterImage, backup: &Backup) -> Result<ClusterImage, Refused> {
    check_defaults(image, backup)?;
    let mut image = image.clone();
    for resource in &backup.resources {
        if resource.kind == ResourceKind::Broker {
            image.resource_configs.set(resource.clone());
        }
    }
    Ok(image)
}

/// Restores the configs of brokers, which are the defaults of topics.
async fn restore_defaults(controller: &Controller, backup: &Backup) -> Result<(), Failure> {
    let _no_other_change = controller.settings().await;
    // The usual advice would be wrong by now: another cluster would get the topics read-only.
    let why = "topics or defaults of topic configs were changed during the restore, and now conflict with the \
               backup's defaults: undo that, and restore into this cluster again";
    check_defaults(&controller.image(), backup).map_err(|_| invalid(why))?;
    for resource in &backup.resources {
        if resource.kind == ResourceKind::Broker {
            propose(controller, Command::SetResourceConfigs(resource.clone())).await?;
        }
    }
    Ok(())
}

/// Refuses a backup if its topics would get other defaults than they had, or if this cluster's own topics would.
fn check_defaults(image: &ClusterImage, backup: &Backup) -> Result<(), Refused> {
    let saved = backup.resource_configs();
    let (own, saved) = (
        image.resource_configs.of(ResourceKind::Broker),
        saved.of(ResourceKind::Broker),
    );
    let is_saved = |id: TopicId| backup.topics.iter().any(|saved| saved.topic_id == id);
    let has_other_topics =
        (image.topics.values()).any(|topic| !topic.is_internal() && !is_saved(topic.topic_id));
    let has_other_defaults = own
        .iter()
        .any(|(name, configs)| saved.get(name) != Some(configs));
    if has_other_defaults || has_other_topics && own != saved {
        let why = "the backup has other defaults of topic configs than this cluster, which could delete records: \
                   restore it into an empty cluster";
        return Err(invalid(why));
    }
    Ok(())
}

/// Restores the cluster's settings, and the configs that `restore_defaults` leaves out.
async fn restore_settings(controller: &Controller, backup: &Backup) -> Result<(), Failure> {
    let settings = backup.settings.clone();
    propose(controller, Command::SetClusterSettings { settings }).await?;
    for resource in &backup.resources {
        if resource.kind != ResourceKind::Broker {
            propose(controller, Command::SetResourceConfigs(resource.clone())).await?;
        }
    }
    Ok(())
}

async fn propose(controller: &Controller, command: Command) -> Result<(), Failure> {
    let proposed = controller.propose(command).await;
    proposed.map_err(|failed| Failure::Status(error::proposal(failed)))?;
    Ok(())
}

async fn restore(
    controller: &Controller,
    request: v1::RestoreClusterRequest,
) -> Result<v1::TopicsFromBucket, Failure> {
    let bucket = controller.bucket().ok_or_else(|| invalid(NO_BUCKET))?;
    let image = controller.image();
    let backup = choose(bucket, &image.cluster_id, &request.cluster_id).await?;
    let is_present = |topic: &SavedTopic| image.topic(topic.topic_id).is_some();
    let internal =
        |topic: &SavedTopic| [CONSUMER_OFFSETS, TRANSACTION_STATE].contains(&topic.name.as_str());
    let planned = with_defaults(&image, &backup)?;
    let is_needed = |topic: &&SavedTopic| match topic.name.as_str() {
        CONSUMER_OFFSETS => image.topic_by_name(CONSUMER_OFFSETS).is_none(),
        _ => !internal(topic) && !is_present(topic),
    };
    let mut needed: Vec<SavedTopic> = backup.topics.iter().filter(is_needed).cloned().collect();
    for topic in needed
        .iter_mut()
        .filter(|_| request.replication_factor != -1)
    {
        topic.replication_factor = request.replication_factor;
    }
    for topic in &mut needed {
        if has_other_owner(bucket, topic, [&backup.cluster_id, &image.cluster_id]).await? {
            topic
                .configs
                .insert(MOUNT.to_owned(), Mount::ReadOnly.name().to_owned());
        }
    }
    let plans = plan(controller, bucket, &planned, needed).await?;
    let (offsets_topic, plans): (Vec<TopicPlan>, _) = plans
        .into_iter()
        .partition(|plan| plan.name == CONSUMER_OFFSETS);
    let ends = take_over(controller, bucket, &plans).await?;
    restore_defaults(controller, &backup).await?;
    let floor = backup.next_producer_id.saturating_add(PRODUCER_ID_GAP);
    propose(controller, Command::RaiseProducerIds { floor }).await?;
    if !plans.is_empty() {
        restore_settings(controller, &backup).await?;
    }
    create(controller, offsets_topic).await?;
    let group_count = restore_groups(controller, &backup, &plans, &ends).await?;
    let mut topics = create(controller, plans).await?;
    topics.extend(
        backup
            .topics
            .iter()
            .filter(|topic| is_present(topic) && !internal(topic))
            .map(|topic| v1::TopicFromBucket {
                name: topic.name.clone(),
                partition_count: topic.partition_count,
                outcome: "present".to_owned(),
                size_bytes: 0,
            }),
    );
    topics.sort_by(|one, other| one.name.cmp(&other.name));
    tracing::info!(
        cluster_id = backup.cluster_id,
        topics = topics.len(),
        "restored a cluster from the bucket"
    );
    Ok(v1::TopicsFromBucket {
        topics,
        cluster_id: backup.cluster_id,
        backup_ms: backup.created_ms,
        group_count,
        ..Default::default()
    })
}

/// Whether a cluster besides these has taken the topic over. That one may be running, so it keeps the topic.
async fn has_other_owner(
    bucket: &Bucket,
    topic: &SavedTopic,
    cluster_ids: [&String; 2],
) -> Result<bool, Refused> {
    if !TierConfig::new(&topic.configs).is_enabled {
        return Ok(false);
    }
    let manifests = inventory::manifests(bucket, topic.topic_id).await?;
    Ok(manifests
        .values()
        .any(|manifest| !cluster_ids.contains(&&manifest.cluster_id)))
}

/// The newest backup of the cluster that was asked for, or of the only other one.
async fn choose(bucket: &Bucket, own_id: &str, asked_id: &str) -> Result<Backup, Refused> {
    let (mut backups, damaged) = backup::of_all_clusters(bucket).await?;
    let has_own = backups.iter().any(|backup| backup.cluster_id == own_id);
    backups.retain(|backup| backup.cluster_id != own_id);
    let ids = backups
        .iter()
        .map(|backup| backup.cluster_id.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    backups.retain(|backup| asked_id.is_empty() || backup.cluster_id == asked_id);
    match (backups.len(), damaged.first()) {
        (1, damaged) if damaged.is_none() || !asked_id.is_empty() => Ok(backups.remove(0)),
        (_, Some(error)) => Err(invalid(format!(
            "{error}; delete it to use the backup before it"
        ))),
        (0, _) if has_own && (ids.is_empty() || asked_id == own_id) => Err(invalid(
            "the backups have this cluster's own id: restore into a new cluster with another cluster-id",
        )),
        _ if ids.is_empty() => Err(invalid("the bucket has no backup: check bucket.url")),
        _ => Err(invalid(format!(
            "name one of the clusters that have backups in the bucket: {ids}"
        ))),
    }
}

/// Checks and places the topics. One that uses the tier gets the partitions that the bucket has, and its mount.
async fn plan(
    controller: &Controller,
    bucket: &Bucket,
    image: &ClusterImage,
    mut topics: Vec<SavedTopic>,
) -> Result<Vec<TopicPlan>, Refused> {
    let mut new_topics = Vec::new();
    let mut mounts = Vec::new();
    for topic in &mut topics {
        if !image
            .resource_configs
            .get(ResourceKind::DeletedTopic, &topic.topic_id.0.to_string())
            .is_empty()
        {
            return Err(invalid(format!(
                "topic '{}' was deleted here, and its objects are being deleted",
                topic.name
            )));
        }
        let tier = TierConfig::new(&topic.configs);
        mounts.push(
            tier.is_enabled
                .then_some(tier.mount.unwrap_or(Mount::TakenOver)),
        );
        topic.configs.remove(MOUNT);
        if tier.is_enabled
            && let Some(last) = inventory::partitions(bucket, topic.topic_id).await?.pop()
        {
            topic.partition_count = topic
                .partition_count
                .max(last.partition.0.saturating_add(1));
        }
        new_topics.push(v1::NewTopic {
            name: topic.name.clone(),
            partition_count: topic.partition_count,
            replication_factor: topic.replication_factor,
            configs: topic.configs.clone().into_iter().collect(),
            assignments: Vec::new(),
        });
    }
    let mut plans = plan_topics(controller, image, &new_topics)?;
    for ((plan, topic), mount) in plans.iter_mut().zip(topics).zip(mounts) {
        plan.topic_id = topic.topic_id;
        plan.configs
            .extend(mount.map(|mount| (MOUNT.to_owned(), mount.name().to_owned())));
    }
    Ok(plans)
}

/// Returns where the partitions end that were taken over.
async fn take_over(
    controller: &Controller,
    bucket: &Bucket,
    plans: &[TopicPlan],
) -> Result<HashMap<Place, i64>, Refused> {
    let (cluster_id, mut places) = (controller.image().cluster_id.clone(), Vec::new());
    for plan in plans
        .iter()
        .filter(|plan| TierConfig::new(&plan.configs).mount == Some(Mount::TakenOver))
    {
        let numbers = 0..plan.assignments.len() as i32;
        places.extend(numbers.map(|number| {
            (
                Place {
                    topic_id: plan.topic_id,
                    partition: number.into(),
                },
                plan.name.clone(),
            )
        }));
    }
    let cluster_id = &cluster_id;
    let take = |(place, name): (Place, String)| async move {
        Writer::take_over(bucket.clone(), place, cluster_id, &name)
            .await
            .map(|manifest| (place, manifest.end_offset))
    };
    Ok(stream::iter(places)
        .map(take)
        .buffer_unordered(PARALLEL_MAX)
        .try_collect()
        .await?)
}

/// A group that had read records that were never uploaded continues at the end of the others. Returns the number of
/// groups.
async fn restore_groups(
    controller: &Controller,
    backup: &Backup,
    plans: &[TopicPlan],
    ends: &HashMap<Place, i64>,
) -> Result<u64, Refused> {
    let plans: BTreeMap<TopicId, &TopicPlan> =
        plans.iter().map(|plan| (plan.topic_id, plan)).collect();
    let mut writes = Vec::new();
    for (id, group) in &backup.groups {
        let mut offsets = Vec::new();
        for (saved, plan) in group
            .offsets
            .iter()
            .filter_map(|saved| Some((saved, plans.get(&saved.topic_id)?)))
        {
            let end = match TierConfig::new(&plan.configs).is_read_only() {
                true => i64::MAX,
                false => ends
                    .get(&Place {
                        topic_id: saved.topic_id,
                        partition: saved.partition.into(),
                    })
                    .copied()
                    .unwrap_or(0),
            };
            offsets.push((
                plan.name.as_str(),
                SavedOffset {
                    offset: saved.offset.min(end),
                    ..saved.clone()
                },
            ));
        }
        if !offsets.is_empty() {
            writes.push(async move {
                groups::write(controller, id, group.is_share_group, &offsets).await
            });
        }
    }
    let count = writes.len() as u64;
    stream::iter(writes)
        .buffer_unordered(PARALLEL_MAX)
        .try_collect::<()>()
        .await
        .map_err(invalid)?;
    Ok(count)
}

/// Returns once clients can use the topics.
async fn create(
    controller: &Controller,
    plans: Vec<TopicPlan>,
) -> Result<Vec<v1::TopicFromBucket>, Failure> {
    let ids: Vec<TopicId> = plans.iter().map(|plan| plan.topic_id).collect();
    create_planned(controller, plans)
        .await
        .map_err(Failure::Status)??;
    let mounted = status::when_mounted(controller, &ids)
        .await
        .map_err(|why| Refused::new(E::TimedOut, why))?;
    let image = controller.image();
    let described = ids.iter().filter_map(|id| image.topic(*id)).map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .filter_map(|partition| mounted.get(&partition.raft_group_id));
        v1::TopicFromBucket {
            name: topic.name.to_string(),
            partition_count: topic.partitions.len() as i32,
            outcome: TierConfig::new(&topic.configs)
                .mount
                .map_or("empty", Mount::name)
                .to_owned(),
            size_bytes: partitions.map(|partition| partition.bucket_bytes).sum(),
        }
    });
    Ok(described.collect())
}

#[cfg(test)]
mod tests {
    use chronik_types::broker_config::ALL_BROKERS;
    use chronik_types::resource_configs::Resource;

    use super::*;
    use crate::testing::{configs, image, topic_id, topic_mut};

    fn retention(broker: &str, ms: &str) -> Resource {
        Resource {
            kind: ResourceKind::Broker,
            name: broker.to_owned(),
            configs: configs(&[("log.retention.ms", ms)]),
        }
    }

    #[test]
    fn a_restore_changes_the_defaults_of_no_topic() {
        let mut backup = Backup {
            resources: vec![retention(ALL_BROKERS, "1000")],
            ..Backup::default()
        };
        let mut empty = ClusterImage::default();
        assert_eq!(check_defaults(&empty, &backup), Ok(()));
        // The restored topics would get this default.
        empty.resource_configs.set(retention("1", "5"));
        assert!(check_defaults(&empty, &backup).is_err());

        // Topic `t` is not in the backup, and would get its default.
        let mut used = image(1, &[&[1]]);
        assert!(check_defaults(&used, &backup).is_err());
        used.resource_configs.set(retention(ALL_BROKERS, "-1"));
        assert!(check_defaults(&used, &backup).is_err());
        used.resource_configs.set(retention(ALL_BROKERS, "1000"));
        assert_eq!(check_defaults(&used, &backup), Ok(()));

        // An internal topic takes no defaults.
        let mut internal = image(1, &[&[1]]);
        topic_mut(&mut internal).name = CONSUMER_OFFSETS.into();
        assert_eq!(check_defaults(&internal, &backup), Ok(()));

        // A topic of the backup gets back the defaults that it had.
        backup.topics.push(SavedTopic {
            topic_id: topic_id(1),
            name: "t".to_owned(),
            partition_count: 1,
            replication_factor: 1,
            configs: Configs::new(),
        });
        assert_eq!(check_defaults(&image(1, &[&[1]]), &backup), Ok(()));
    }
}
