//! The steps by which topics of the bucket become topics of this cluster, for mounts and restores. A topic keeps its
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

use chronik_controller_core::admin::{create_planned, plan_topics};
use chronik_controller_metadata::command::{Command, TopicPlan};
use chronik_controller_metadata::error;
use chronik_controller_metadata::refused::Refused;
use chronik_proto::v1::{self, AdminError as E};
use chronik_tier::Bucket;
use chronik_tier::inventory::{PARALLEL_MAX, TopicManifests};
use chronik_tier::layout::Place;
use chronik_tier::manifest::Owner;
use chronik_tier::writer::Writer;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::Configs;
use chronik_types::topic_config::tier::{
    MOUNT, Mount, ORIGIN_CONFIGS, TAKE_OVER_COUNT, TierConfig,
};
use chronik_types::topic_config::{
    LOCAL_RETENTION_MS, REMOTE_LOG_COPY_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES,
    RETENTION_MS,
};
use futures::{StreamExt, TryStreamExt, stream};
use tonic::Status;

use crate::backup::SavedTopic;
use crate::controller::TierController;
use crate::groups::{self, Offsets, SavedOffset};
use crate::{bucket_of, heartbeat, invalid, is_being_deleted, purge, status};

/// For a topic whose configs are not known: a day on the disks.
const LOCAL_RETENTION: &str = "86400000";

pub enum Failure {
    Refused(Refused),
    Status(Status),
}

impl<R: Into<Refused>> From<R> for Failure {
    fn from(refused: R) -> Failure {
        Failure::Refused(refused.into())
    }
}

/// A topic that this cluster is about to get.
pub struct Arrival {
    pub topic: SavedTopic,
    /// None: it starts empty.
    pub mount: Option<Mount>,
    pub survey: TopicManifests,
}

impl Arrival {
    /// The bucket may have partitions that were added after the backup.
    pub fn partition_count(&self) -> i32 {
        self.topic
            .partition_count
            .max(self.survey.partition_count())
    }

    pub fn describe(&self) -> v1::TopicFromBucket {
        v1::TopicFromBucket {
            name: self.topic.name.clone(),
            partition_count: self.partition_count(),
            outcome: self.mount.map_or("empty", Mount::name).to_owned(),
            size_bytes: self.survey.size_bytes(),
        }
    }

    /// The offset nearest to the saved one that the partition has. Beyond that, a consumer would jump to the end.
    fn nearest(&self, saved: &SavedOffset) -> i64 {
        match self.survey.manifests.get(&saved.place()) {
            Some(manifest) => saved
                .offset
                .clamp(manifest.start_offset, manifest.end_offset),
            None => 0,
        }
    }
}

pub fn answer(
    outcome: Result<v1::TopicsFromBucket, Failure>,
) -> Result<v1::TopicsFromBucket, Status> {
    outcome.or_else(|failure| match failure {
        Failure::Refused(refused) => Ok(v1::TopicsFromBucket {
            error: refused.error.into(),
            error_message: refused.message,
            ..Default::default()
        }),
        Failure::Status(status) => Err(status),
    })
}

pub async fn propose(controller: &TierController, command: Command) -> Result<(), Failure> {
    let proposed = controller.propose(command).await;
    proposed.map_err(|failed| Failure::Status(error::proposal(failed)))?;
    Ok(())
}

/// Turns the tier on for a topic whose retention is not known. The default would delete old records.
pub fn keep_all_records(configs: &mut Configs) {
    let kept = [
        (REMOTE_STORAGE_ENABLE, "true"),
        (RETENTION_MS, "-1"),
        (RETENTION_BYTES, "-1"),
        (LOCAL_RETENTION_MS, LOCAL_RETENTION),
    ];
    configs.extend(kept.map(|(name, value)| (name.to_owned(), value.to_owned())));
    configs.remove(REMOTE_LOG_COPY_DISABLE);
}

/// Which partitions have no readable manifest, and what to do about it.
pub fn damage(name: &str, survey: &TopicManifests) -> Option<String> {
    let topic_id = survey.broken.keys().next()?.topic_id;
    let all = survey
        .broken
        .iter()
        .map(|(place, why)| format!("{name}-{}: {why}; ", place.partition));
    Some(format!(
        "{}the segments are kept: run `chronik tier rebuild {}`, and try again",
        all.collect::<String>(),
        topic_id.0
    ))
}

/// Checks and places the topics.
pub fn plan(
    controller: &TierController,
    image: &ClusterImage,
    arrivals: &[Arrival],
) -> Result<Vec<TopicPlan>, Refused> {
    let (own, mut new_topics) = (Owner::of(image), Vec::new());
    for arrival in arrivals {
        let topic = &arrival.topic;
        if is_being_deleted(image, topic.topic_id)
            && arrival
                .survey
                .manifests
                .values()
                .any(|one| one.belongs_to(&own))
        {
            return Err(invalid(format!(
                "topic '{}' was deleted here, and its objects are being deleted",
                topic.name
            )));
        }
        new_topics.push(v1::NewTopic {
            name: topic.name.clone(),
            partition_count: arrival.partition_count(),
            replication_factor: topic.replication_factor,
            configs: topic
                .configs
                .clone()
                .into_iter()
                .filter(|(name, _)| !ORIGIN_CONFIGS.contains(&name.as_str()))
                .collect(),
            assignments: Vec::new(),
        });
    }
    let mut plans = plan_topics(controller, image, &new_topics)?;
    for (plan, arrival) in plans.iter_mut().zip(arrivals) {
        plan.topic_id = arrival.topic.topic_id;
        plan.configs.extend(
            arrival
                .mount
                .map(|mount| (MOUNT.to_owned(), mount.name().to_owned())),
        );
    }
    Ok(plans)
}

/// Afterwards the surveys have the manifests as they were taken, and the plans their counts of take-overs.
pub async fn take_over(
    controller: &TierController,
    bucket: &Bucket,
    arrivals: &mut [Arrival],
    plans: &mut [TopicPlan],
) -> Result<(), Failure> {
    let (image, mut places) = (controller.image(), Vec::new());
    for (index, arrival) in arrivals.iter().enumerate() {
        let topic_id = arrival.topic.topic_id;
        // An earlier deletion here must not reach the objects once they are this cluster's again.
        if is_being_deleted(&image, topic_id) {
            propose(controller, purge::forget(topic_id)).await?;
        }
        if arrival.mount == Some(Mount::TakenOver) {
            let place = |number: i32| Place {
                topic_id,
                partition: number.into(),
            };
            places.extend(
                (0..arrival.partition_count())
                    .map(|number| (index, place(number), arrival.topic.name.clone())),
            );
        }
    }
    let image = &image;
    let take = |(index, place, name): (usize, Place, String)| async move {
        let taken = Writer::take_over(bucket.clone(), place, Owner::of(image), &name).await;
        taken.map(|manifest| (index, place, manifest))
    };
    let taken: Vec<_> = stream::iter(places)
        .map(take)
        .buffer_unordered(PARALLEL_MAX)
        .try_collect()
        .await?;
    for (index, place, manifest) in taken {
        if let Some(count) = manifest.take_over_count
            && let Some(plan) = (plans.iter_mut()).find(|plan| plan.topic_id == place.topic_id)
        {
            (plan.configs).insert(TAKE_OVER_COUNT.to_owned(), count.to_string());
        }
        arrivals[index].survey.manifests.insert(place, manifest);
    }
    Ok(())
}

/// The groups' offsets in these topics, within what the bucket has.
pub fn offsets_in(
    groups: &BTreeMap<String, Offsets>,
    arrivals: &[Arrival],
) -> BTreeMap<String, Offsets> {
    let arrivals: HashMap<_, _> = arrivals
        .iter()
        .map(|one| (one.topic.topic_id, one))
        .collect();
    let mut groups = groups.clone();
    groups.retain(|_, group| {
        group
            .offsets
            .retain(|one| arrivals.contains_key(&one.topic_id));
        for one in &mut group.offsets {
            one.offset = arrivals[&one.topic_id].nearest(one);
        }
        !group.offsets.is_empty()
    });
    groups
}

/// Commits the result of `offsets_in`. Returns why groups did not get their offsets.
pub async fn commit(
    controller: &TierController,
    groups: BTreeMap<String, Offsets>,
    arrivals: &[Arrival],
) -> Vec<String> {
    let names: HashMap<_, _> = arrivals
        .iter()
        .map(|one| (one.topic.topic_id, one.topic.name.as_str()))
        .collect();
    let mut writes = Vec::new();
    for (id, group) in groups {
        let offsets: Vec<_> = group
            .offsets
            .into_iter()
            .map(|one| (names[&one.topic_id], one))
            .collect();
        writes.push(async move {
            groups::write(controller, &id, group.is_share_group, &offsets)
                .await
                .err()
        });
    }
    stream::iter(writes)
        .buffer_unordered(PARALLEL_MAX)
        .filter_map(std::future::ready)
        .collect()
        .await
}

/// Returns once clients can use the topics.
pub async fn create(controller: &TierController, plans: Vec<TopicPlan>) -> Result<(), Failure> {
    let ids: Vec<TopicId> = plans.iter().map(|plan| plan.topic_id).collect();
    let has_taken = plans
        .iter()
        .any(|plan| TierConfig::new(&plan.configs).mount == Some(Mount::TakenOver));
    create_planned(controller, plans)
        .await
        .map_err(Failure::Status)??;
    if has_taken {
        heartbeat::write(controller, bucket_of(controller)?).await;
    }
    status::when_mounted(controller, &ids)
        .await
        .map_err(|why| Refused::new(E::TimedOut, why))?;
    Ok(())
}
