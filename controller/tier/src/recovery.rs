//! What the bucket adds to the plan of a recovery: uploaded records, and the offsets of groups.
//!
//! Invariant: a bucket that cannot be read is reported, and is never taken for one without a backup.

use std::collections::{BTreeSet, HashSet};

use chronik_controller_core::feature::{RemoteStorage, RemoteStorageUnreadable};
use chronik_controller_metadata::command::decision::PartitionRecovery;
use chronik_controller_metadata::recovery::partitions::UploadedLog;
use chronik_rest_types::{PlannedRecovery, SavedOffsets};
use chronik_tier::layout::PartitionLocation;
use chronik_tier::writer::read_manifest;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::PartitionIndex;
use chronik_types::recovery::RecoverySource;
use chronik_types::topic_config::tier::{TopicTierConfig, is_backed_up};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use futures::future::BoxFuture;

use crate::controller::TierController;
use crate::offset_restore::SavedGroups;
use crate::status;

impl RemoteStorage for TierController {
    fn partitions_behind_remote(&self) -> BoxFuture<'_, status::TierPartitionStates> {
        Box::pin(status::partitions_behind_bucket(self))
    }

    fn uploaded_log<'a>(
        &'a self,
        image: &'a ClusterImage,
        topic: &'a Topic,
        partition: PartitionIndex,
    ) -> BoxFuture<'a, Result<UploadedLog, RemoteStorageUnreadable>> {
        Box::pin(read_uploaded_log(self, image, topic, partition))
    }

    fn plan_offset_restores<'a>(
        &'a self,
        image: &'a ClusterImage,
        plans: &'a mut [(PlannedRecovery, PartitionRecovery)],
    ) -> BoxFuture<'a, ()> {
        Box::pin(add_offset_restores(self, image, plans))
    }
}

async fn read_uploaded_log(
    controller: &TierController,
    image: &ClusterImage,
    topic: &Topic,
    partition: PartitionIndex,
) -> Result<UploadedLog, RemoteStorageUnreadable> {
    let uses_bucket =
        TopicTierConfig::new(&topic.configs).may_have_objects() || is_backed_up(image, topic);
    let Some(bucket) = controller.bucket().filter(|_| uses_bucket) else {
        return Ok(UploadedLog::default());
    };
    let found = read_manifest(
        bucket,
        PartitionLocation {
            topic_id: topic.topic_id,
            partition,
        },
    )
    .await;
    let found = found.map_err(|error| RemoteStorageUnreadable(error.into()))?;
    Ok(
        found.map_or_else(UploadedLog::default, |(manifest, _)| UploadedLog {
            end_offset: manifest.end_offset,
            leader_epoch: manifest.leader_epoch,
        }),
    )
}

/// Lets the partitions of `__consumer_offsets` get the offsets that they lack from the newest backup. That includes
/// those with a survivor, which may have been far behind.
async fn add_offset_restores(
    controller: &TierController,
    image: &ClusterImage,
    plans: &mut [(PlannedRecovery, PartitionRecovery)],
) {
    let lost = plans.iter().filter(|(shown, _)| !shown.has_majority);
    let lost = HashSet::<_>::from_iter(lost.map(|(_, one)| (one.at.topic_id, one.at.partition.0)));
    let of_groups = plans
        .iter_mut()
        .filter(|(shown, _)| shown.topic == CONSUMER_OFFSETS);
    let of_groups = Vec::from_iter(of_groups);
    let Some(bucket) = controller.bucket().filter(|_| !of_groups.is_empty()) else {
        return;
    };
    let saved = SavedGroups::read(bucket, image).await;
    for (shown, recovery) in of_groups {
        match &saved {
            Ok(Some(saved)) => {
                let groups = saved.groups_of_offsets_partition(recovery.at.partition);
                let needed = groups
                    .iter()
                    .flat_map(|(_, group)| &group.offsets)
                    .filter(|one| lost.contains(&(one.topic_id, one.partition)))
                    .filter_map(|one| {
                        Some(format!(
                            "{}-{}",
                            image.topic(one.topic_id)?.name,
                            one.partition
                        ))
                    });
                shown.saved_offsets = Some(SavedOffsets {
                    backup_ms: saved.created_ms,
                    group_count: groups.len(),
                    needed_partitions: Vec::from_iter(BTreeSet::from_iter(needed)),
                    needs_finalize: false,
                });
                recovery.restores_offsets = true;
            }
            Err(error) if recovery.source == RecoverySource::Empty => {
                let why = format!(
                    "the bucket may have the groups' offsets, which --skip-offsets gives up: {error}"
                );
                shown.obstacle = Some(why);
            }
            // A survivor has offsets of its own, so its recovery does not wait for the bucket.
            Err(error) => shown.backup_error = Some(error.to_string()),
            Ok(None) => {}
        }
    }
}
