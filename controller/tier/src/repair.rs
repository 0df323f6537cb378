//! Operators' repairs in the bucket: taking topics back from another cluster or history, and rebuilding manifests.
//!
//! Invariant: all partitions are planned before one is written, and a repair that discards records has to be forced.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_proto::v1::repair_bucket_request::Action;
use chronik_proto::v1::{self, AdminError};
use chronik_tier::layout::PartitionLocation;
use chronik_tier::manifest::{BucketSegment, OwnerCluster, PartitionManifest};
use chronik_tier::repair::{
    ManifestSnapshot, find_segment_chain, list_segments, manifest_with_segments,
};
use chronik_tier::{Bucket, inventory};
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::id::TopicId;
use chronik_types::topic_config::tier::{
    TopicTierConfig, is_backed_up, is_compacted_and_not_tiered,
};
use tokio::time::{Instant, sleep};

use crate::backup::{self, ClusterBackup};
use crate::contents::absent_topic_name;
use crate::controller::TierController;
use crate::{invalid_request, purge, require_bucket, should_apply_repair, source, status, strays};

/// How long a take-back waits for leaders to compare their manifests. After a failure, they try again within this time.
const COMPARISON_WAIT: Duration = Duration::from_secs(30);
const COMPARISON_CHECK_INTERVAL: Duration = Duration::from_millis(200);

type PartitionLeaderStates = Vec<(PartitionLocation, Result<v1::TierPartition, AdminRefusal>)>;

/// The manifests to write, and what the operator is shown.
#[derive(Default)]
struct BucketRepairPlan {
    writes: Vec<(ManifestSnapshot, PartitionManifest)>,
    response: v1::BucketRepair,
}

pub async fn repair_bucket(
    controller: &TierController,
    request: v1::RepairBucketRequest,
) -> v1::BucketRepair {
    let _ownership = controller.lock_ownership().await;
    repair(controller, &request)
        .await
        .unwrap_or_else(|refused| v1::BucketRepair {
            error: refused.error.into(),
            error_message: refused.message,
            ..Default::default()
        })
}

async fn repair(
    controller: &TierController,
    request: &v1::RepairBucketRequest,
) -> Result<v1::BucketRepair, AdminRefusal> {
    let (bucket, image) = (require_bucket(controller)?, controller.image());
    let by_id = || image.topic(TopicId(request.topic.parse().ok()?));
    let named = image.topic_by_name(&request.topic).or_else(by_id).cloned();
    let is_read_only = |topic: &Topic| TopicTierConfig::new(&topic.configs).is_read_only();
    let mut plan = BucketRepairPlan::default();
    match (request.action(), named) {
        (Action::Unspecified, _) => {
            return Err(invalid_request(
                "the leading controller does not support this repair",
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
    if should_apply_repair(request, &plan.response)? {
        for ((snapshot, manifest), change) in plan.writes.into_iter().zip(&plan.response.changes) {
            snapshot.overwrite_if_unchanged(bucket, manifest).await?;
            tracing::info!(change, "replaced a manifest on request");
        }
    }
    Ok(plan.response)
}

impl BucketRepairPlan {
    /// Both sides have given out the offsets after a take-over or a reset, so the other one's uploads are cut off.
    async fn plan_take_back(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        topic: Arc<Topic>,
    ) -> Result<(), AdminRefusal> {
        let image = controller.image();
        let mut found = Vec::new();
        for partition in &topic.partitions {
            let location = PartitionLocation {
                topic_id: topic.topic_id,
                partition: partition.partition,
            };
            found.push(ManifestSnapshot::read(bucket, location).await?);
        }
        let leaders = wait_for_leader_comparison(controller, &topic, &found).await?;
        for (snapshot, (location, leader)) in found.into_iter().zip(leaders) {
            let Some(theirs) = snapshot.manifest.clone() else {
                continue;
            };
            let is_own = theirs.belongs_to(&OwnerCluster::from_image(&image));
            let (leader, other) = (leader?, &theirs.cluster_id);
            let conflict = leader.conflict;
            // The manifest may have been mended since the leader compared it.
            if is_own && conflict.is_none_or(|conflict| conflict.sequence != theirs.sequence) {
                continue;
            }
            if theirs.is_deleted {
                return Err(invalid_request(format!(
                    "cluster {other} is deleting topic '{}'",
                    topic.name
                )));
            }
            let segments = snapshot.segments.clone()?;
            let (ours, mut losses) = truncate_manifest_to_leader(
                new_owned_manifest(&image, &topic, &leader),
                &theirs,
                segments,
                &leader,
            );
            losses.extend(describe_lost_offsets(&ours, &leader));
            let what = match is_own {
                true => "take back from the history before the reset".to_owned(),
                false => format!("take back from cluster {other}"),
            };
            self.add_manifest_write(location, snapshot, ours, &what, losses);
        }
        Ok(())
    }

    async fn plan_own_topic_rebuild(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        topic: Arc<Topic>,
    ) -> Result<(), AdminRefusal> {
        let image = controller.image();
        for (location, leader) in query_leaders(controller, &topic).await {
            let snapshot = ManifestSnapshot::read(bucket, location).await?;
            // An older version of the manifest may have been restored.
            let reached = leader.as_ref().map_or(0, |leader| leader.bucket_end_offset);
            let is_old = snapshot
                .manifest
                .as_ref()
                .is_some_and(|one| one.end_offset < reached);
            let is_foreign = snapshot
                .manifest
                .as_ref()
                .is_some_and(|one| !one.belongs_to(&OwnerCluster::from_image(&image)));
            if is_foreign || snapshot.segments.is_ok() && !is_old {
                continue;
            }
            let start = leader.as_ref().map_or(0, |leader| leader.log_start_offset);
            let mut found = find_segment_chain(bucket, location, start).await?;
            let has_uploaded = leader
                .as_ref()
                .is_ok_and(|leader| start < leader.bucket_end_offset);
            if snapshot.is_missing()
                && found.segments.is_empty()
                && found.left_out.is_empty()
                && !has_uploaded
            {
                continue;
            }
            // Without a log to fit, all segments count: the partition is about to be mounted or recovered.
            let leader = match leader {
                Ok(leader) => Some(leader).filter(|leader| leader.log_id != 0),
                Err(refused)
                    if topic.partitions[location.partition.0 as usize]
                        .leader
                        .is_some() =>
                {
                    return Err(refused);
                }
                Err(_) => None,
            };
            let blank = new_owned_manifest(&image, &topic, &leader.clone().unwrap_or_default());
            let leader =
                leader.filter(|leader| !leader.is_mounting && leader.bucket_end_offset > 0);
            let end = leader
                .as_ref()
                .map_or(i64::MAX, |leader| leader.high_watermark);
            let manifest = manifest_with_segments(blank, found.segments, start..end);
            found.left_out.extend(
                leader
                    .iter()
                    .flat_map(|leader| describe_lost_offsets(&manifest, leader)),
            );
            self.add_manifest_write(
                location,
                snapshot,
                manifest,
                "rebuild the manifest",
                found.left_out,
            );
        }
        if !self.writes.is_empty() {
            let backups = backup::read_newest_per_cluster(bucket).await?.0;
            let holders = source::other_clusters_with_topic(controller, &backups, topic.topic_id);
            let running = source::first_running_cluster(controller, bucket, &holders).await?;
            let loss = running.map(|other| {
                format!(
                    "{}: cluster {other} has it too, and may have written segments",
                    topic.name
                )
            });
            self.response.losses.extend(loss);
        }
        Ok(())
    }

    /// For a topic that a restore has left out. It keeps its owner.
    async fn plan_absent_topic_rebuild(
        &mut self,
        controller: &TierController,
        bucket: &Bucket,
        requested: &str,
    ) -> Result<(), AdminRefusal> {
        let mut backups = backup::read_newest_per_cluster(bucket).await?.0;
        backups.sort_by_key(|backup| std::cmp::Reverse(backup.created_ms));
        let topic_id = find_topic_id(&backups, requested)?;
        let holders = source::other_clusters_with_topic(controller, &backups, topic_id);
        if let Some(other) = source::first_running_cluster(controller, bucket, &holders).await? {
            return Err(invalid_request(format!(
                "cluster {other} is still running, and has the topic: rebuild it there"
            )));
        }
        let stored = inventory::read_topic_manifests(bucket, topic_id).await?;
        if stored.partition_count() == 0 {
            return Err(unknown_topic_error(requested));
        }
        let saved = backups.iter().find_map(|backup| {
            let topic = backup.topic_with_retention(backup.writable_topic(topic_id)?);
            Some((backup.owner(), is_compacted_and_not_tiered(&topic.configs)))
        });
        let (owner, compacted) =
            saved.unwrap_or_else(|| (OwnerCluster::from_image(&controller.image()), false));
        let name = absent_topic_name(topic_id, &stored, &backups);
        let model = stored
            .first_manifest()
            .cloned()
            .unwrap_or_else(|| empty_manifest(owner, name, compacted));
        for location in inventory::list_partitions(bucket, topic_id).await? {
            let snapshot = ManifestSnapshot::read(bucket, location).await?;
            if snapshot.is_missing() && !stored.broken.contains_key(&location) {
                continue;
            }
            let new = || PartitionManifest {
                log_id: new_log_id(),
                ..empty_manifest(model.owner(), model.topic.clone(), model.is_compacted)
            };
            let manifest = snapshot.manifest.clone().unwrap_or_else(new);
            let (start, end) = (manifest.start_offset, manifest.end_offset);
            // A readable manifest is rebuilt only if it is an older version, which segments continue.
            if snapshot.segments.is_ok()
                && list_segments(bucket, location)
                    .await?
                    .iter()
                    .all(|(offset, _)| *offset != end)
            {
                continue;
            }
            let found = find_segment_chain(bucket, location, start).await?;
            let manifest = manifest_with_segments(manifest, found.segments, start..i64::MAX);
            self.add_manifest_write(
                location,
                snapshot,
                manifest,
                "rebuild the manifest",
                found.left_out,
            );
        }
        Ok(())
    }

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
        self.writes.push((snapshot, manifest));
    }
}

/// `ours` with the segments that the leader's log has uploaded, and what is lost of the others.
fn truncate_manifest_to_leader(
    ours: PartitionManifest,
    theirs: &PartitionManifest,
    segments: Vec<BucketSegment>,
    leader: &v1::TierPartition,
) -> (PartitionManifest, Vec<String>) {
    // The other cluster's schemas may have records elsewhere, so the next restore must still skip its ids.
    let ours = PartitionManifest {
        take_over_count: theirs.take_over_count,
        ..ours
    };
    // The log has nothing of its own yet, and the bucket may have the only copy.
    if leader.is_mounting {
        return (
            manifest_with_segments(ours, segments, theirs.start_offset..theirs.end_offset),
            Vec::new(),
        );
    }
    let (start, end) = (leader.log_start_offset, leader.bucket_end_offset);
    // The other side may have compacted this one's records away. The leader has them all, and uploads them again.
    let end = if theirs.is_compacted && theirs.leader_epoch > 0 {
        start
    } else {
        end
    };
    let mut given_up = theirs.given_up.clone();
    let dropped = segments
        .iter()
        .filter(|one| one.end_offset <= start || end < one.end_offset);
    given_up.extend(dropped.chain(&theirs.pages).map(|one| one.name.clone()));
    let last = theirs.end_offset - 1;
    let loss = match leader.conflict {
        Some(conflict) => {
            let first = conflict.different_offset.unwrap_or(leader.high_watermark);
            let first = first.max(theirs.start_offset);
            (first <= last).then(|| {
                format!("the bucket has the last copy of offsets {first} to {last} from before the reset")
            })
        }
        None => {
            let (other, first) = (&theirs.cluster_id, leader.bucket_end_offset);
            (first <= last)
                .then(|| format!("cluster {other} loses its uploads of offsets {first} to {last}"))
        }
    };
    (
        manifest_with_segments(PartitionManifest { given_up, ..ours }, segments, start..end),
        Vec::from_iter(loss),
    )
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

/// Like `query_leaders`, once each of them has accepted its manifest in `found`, or has reported a conflict with it.
async fn wait_for_leader_comparison(
    controller: &TierController,
    topic: &Arc<Topic>,
    found: &[ManifestSnapshot],
) -> Result<PartitionLeaderStates, AdminRefusal> {
    let (owner, deadline) = (
        OwnerCluster::from_image(&controller.image()),
        Instant::now() + COMPARISON_WAIT,
    );
    loop {
        let leaders = query_leaders(controller, topic).await;
        let pending = found
            .iter()
            .zip(&leaders)
            .find_map(|(snapshot, (location, leader))| {
                let (manifest, leader) = (snapshot.manifest.as_ref()?, leader.as_ref().ok()?);
                (manifest.belongs_to(&owner) && awaits_comparison(manifest, leader))
                    .then_some((location.partition, &leader.failure))
            });
        let Some((partition, failure)) = pending else {
            return Ok(leaders);
        };
        if Instant::now() > deadline {
            let cause = if failure.is_empty() {
                "try again"
            } else {
                failure
            };
            let why = format!(
                "the leader of {}-{partition} has not compared its log with the bucket yet: {cause}",
                topic.name
            );
            return Err(AdminRefusal::new(AdminError::LeaderNotAvailable, why));
        }
        sleep(COMPARISON_CHECK_INTERVAL).await;
    }
}

/// Whether the manifest has records that the leader neither lists as uploaded nor has found to be in conflict.
fn awaits_comparison(manifest: &PartitionManifest, leader: &v1::TierPartition) -> bool {
    let is_compared = |conflict: v1::ManifestConflict| conflict.sequence >= manifest.sequence;
    manifest.has_records()
        && leader.bucket_end_offset < manifest.end_offset
        && !leader.is_mounting
        && !leader.conflict.is_some_and(is_compared)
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

fn find_topic_id(backups: &[ClusterBackup], requested: &str) -> Result<TopicId, AdminRefusal> {
    if let Ok(id) = requested.parse() {
        return Ok(TopicId(id));
    }
    let mut named = backups
        .iter()
        .flat_map(|backup| &backup.topics)
        .filter(|topic| topic.name == requested);
    let topic_id = named
        .next()
        .ok_or_else(|| unknown_topic_error(requested))?
        .topic_id;
    if named.any(|other| other.topic_id != topic_id) {
        return Err(invalid_request(format!(
            "several clusters have a topic '{requested}': name it by its id"
        )));
    }
    Ok(topic_id)
}

fn unknown_topic_error(topic: &str) -> AdminRefusal {
    AdminRefusal::new(
        AdminError::UnknownTopic,
        format!("there is no topic '{topic}'"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_take_back_waits_until_the_leader_has_judged_the_later_records() {
        let manifest = PartitionManifest {
            sequence: 7,
            end_offset: 20,
            ..PartitionManifest::default()
        };
        let awaits = |bucket_end_offset, compared: Option<u64>| {
            let leader = v1::TierPartition {
                bucket_end_offset,
                conflict: compared.map(|sequence| v1::ManifestConflict {
                    sequence,
                    ..Default::default()
                }),
                ..Default::default()
            };
            awaits_comparison(&manifest, &leader)
        };
        assert!(awaits(10, None) && awaits(10, Some(6)));
        assert!(!awaits(10, Some(7)) && !awaits(20, None) && !awaits(30, None));
    }

    #[test]
    fn a_take_back_gives_up_no_later_segment_without_naming_the_loss() {
        let segments = [0, 10].map(|start_offset: i64| BucketSegment {
            name: start_offset.to_string(),
            start_offset,
            end_offset: start_offset + 10,
            ..BucketSegment::default()
        });
        let theirs = PartitionManifest {
            end_offset: 20,
            take_over_count: Some(3),
            ..PartitionManifest::default()
        };
        let cut = |bucket_end_offset, is_mounting| {
            let leader = v1::TierPartition {
                bucket_end_offset,
                is_mounting,
                ..Default::default()
            };
            let (ours, losses) = truncate_manifest_to_leader(
                PartitionManifest::default(),
                &theirs,
                segments.to_vec(),
                &leader,
            );
            assert_eq!(ours.take_over_count, Some(3));
            (ours.end_offset, ours.given_up.len(), losses.len())
        };
        assert_eq!(cut(20, false), (20, 0, 0));
        assert_eq!(cut(10, false), (10, 1, 1));
        assert_eq!(cut(0, false), (0, 2, 1));
        assert_eq!(cut(0, true), (20, 0, 0));
    }
}
