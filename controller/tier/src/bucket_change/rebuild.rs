//! `tier rebuild`: makes a topic's missing or damaged manifests again from its segments.

use std::sync::Arc;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::rebuild::{
    ManifestSnapshot, find_segment_chain, list_segments, manifest_with_segments,
};
use chronik_tier::{Bucket, inventory};
use chronik_types::cluster_image::Topic;
use chronik_types::id::TopicId;
use chronik_types::topic_config::tier::is_compacted_and_not_tiered;

use super::{
    ManifestPlan, describe_lost_offsets, empty_manifest, new_log_id, new_owned_manifest,
    query_leaders, unknown_topic_error,
};
use crate::backup::{self, ClusterBackup};
use crate::contents::absent_topic_name;
use crate::controller::TierController;
use crate::{invalid_request, source};

impl ManifestPlan {
    pub(super) async fn plan_own_topic_rebuild(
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
    pub(super) async fn plan_absent_topic_rebuild(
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
