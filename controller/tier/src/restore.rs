//! Restores a lost cluster from its newest backup: decides what becomes of each topic, and which offsets groups get.
//!
//! Invariant: a running cluster keeps its topics unless the request forces it. Every topic of the bucket is in the
//! response, as restored or as left out.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::command::Command;
use chronik_proto::v1;
use chronik_rest::preview::fingerprint;
use chronik_tier::Bucket;
use chronik_tier::inventory::{self, TopicManifests};
use chronik_tier::layout::PartitionLocation;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::rebuild::list_segments;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::topic_config::tier::{
    TopicMountMode, TopicTierConfig, is_compacted_and_not_tiered,
};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use tonic::Status;
use uuid::Uuid;

use crate::adopt::{self, AdoptionError, IncomingTopic, propose};
use crate::backup::{self, ClusterBackup, SavedTopic};
use crate::contents::absent_topic_name;
use crate::controller::TierController;
use crate::end_offsets::{TopicEndOffsets, UNKNOWN_END, lagging_partitions};
use crate::groups::SavedGroupOffsets;
use crate::rewind;
use crate::{check_same_as_preview, defaults, heartbeat, invalid_request, require_bucket, source};

/// More than a cluster gives out between two backups.
const PRODUCER_ID_GAP: i64 = 1 << 32;

/// One request, while it is planned.
struct RestorePlanner<'a> {
    controller: &'a TierController,
    bucket: &'a Bucket,
    image: Arc<ClusterImage>,
    request: v1::RestoreClusterRequest,
    backup: &'a ClusterBackup,
    /// The newest backup of each cluster.
    backups: &'a [ClusterBackup],
    /// Whether a cluster is running, by its folder.
    running: HashMap<String, bool>,
    incoming_topics: Vec<IncomingTopic>,
    /// How far the bucket has the partitions.
    uploaded_end_offsets: TopicEndOffsets,
    response: v1::TopicsFromBucket,
}

pub async fn restore_cluster(
    controller: &TierController,
    request: v1::RestoreClusterRequest,
) -> Result<v1::TopicsFromBucket, Status> {
    let _ownership = controller.lock_ownership().await;
    adopt::into_response(restore(controller, request).await)
}

async fn restore(
    controller: &TierController,
    request: v1::RestoreClusterRequest,
) -> Result<v1::TopicsFromBucket, AdoptionError> {
    let (bucket, image) = (require_bucket(controller)?, controller.image());
    let (backups, damaged) = backup::read_newest_per_cluster(bucket).await?;
    let backup = source::choose_backup(
        &backups,
        damaged.first(),
        &OwnerCluster::from_image(&image),
        &request.cluster_id,
    )
    .map_err(invalid_request)?;
    let response = v1::TopicsFromBucket {
        cluster_id: backup.cluster_id.clone(),
        backup_ms: backup.created_ms,
        fingerprint: Some(fingerprint((backup.folder(), backup.created_ms))),
        ..Default::default()
    };
    check_same_as_preview(
        "the newest backup",
        request.fingerprint.as_deref(),
        response.fingerprint.as_deref(),
    )?;
    let mut restore = RestorePlanner {
        controller,
        bucket,
        image,
        request,
        backup,
        backups: &backups,
        running: HashMap::new(),
        incoming_topics: Vec::new(),
        uploaded_end_offsets: TopicEndOffsets::new(),
        response,
    };
    let mut stored: BTreeSet<TopicId> = inventory::list_topics(bucket).await?.into_iter().collect();
    for topic in &backup.topics {
        let mut manifests = TopicManifests::default();
        if stored.remove(&topic.topic_id) {
            manifests = inventory::read_topic_manifests(bucket, topic.topic_id).await?;
        }
        restore.classify_topic(topic.clone(), manifests).await?;
    }
    for topic_id in stored {
        restore.report_unsaved_topic(topic_id).await?;
    }
    restore.run().await
}

impl RestorePlanner<'_> {
    async fn run(mut self) -> Result<v1::TopicsFromBucket, AdoptionError> {
        let (controller, bucket, backup) = (self.controller, self.bucket, self.backup);
        self.report_lost_records();
        let mut groups = self.choose_group_offsets().await?;
        if self.request.read_only {
            self.assign_new_topic_ids(&mut groups);
        }
        let planned = defaults::image_with_defaults(&self.image, backup)?;
        let plans =
            adopt::plan_incoming_topics(controller, &planned, &self.incoming_topics)?.into_iter();
        let (offsets_topic, mut plans): (Vec<_>, Vec<_>) =
            plans.partition(|plan| plan.name == CONSUMER_OFFSETS);
        self.incoming_topics.retain(|one| !one.topic.is_internal());
        let takes_over = !self.request.read_only && !plans.is_empty();
        if takes_over && !self.request.force && self.probe_source_cluster_active().await? {
            return Err(invalid_request(format!(
                "cluster {} is still running, and would lose its topics: stop it, practise with --read-only, or take \
                 them with --force",
                backup.cluster_id
            )).into());
        }
        self.response.group_count =
            adopt::clamped_group_offsets(&groups, &self.incoming_topics).len() as u64;
        // Before the topics, which must not be readable without their DENYs.
        if !plans.is_empty() {
            let restored = backup
                .rights
                .restore(controller, self.request.dry_run)
                .await;
            self.response
                .warnings
                .extend(restored.map_err(AdoptionError::Status)?);
        }
        if !self.request.dry_run {
            adopt::take_over_topics(controller, bucket, &mut self.incoming_topics, &mut plans)
                .await?;
            if takes_over {
                rewind::save_chosen_time(
                    bucket,
                    &backup.folder(),
                    &self.own_folder(),
                    self.response.offsets_ms(),
                )
                .await?;
            }
            defaults::restore_defaults(controller, backup).await?;
            let floor = backup.next_producer_id.saturating_add(PRODUCER_ID_GAP);
            propose(controller, Command::RaiseProducerIds { floor }).await?;
            if !plans.is_empty() {
                defaults::restore_settings(controller, backup).await?;
            }
            adopt::create_topics(controller, offsets_topic).await?;
            let groups = adopt::clamped_group_offsets(&groups, &self.incoming_topics);
            if let Some(why) =
                adopt::commit_group_offsets(controller, groups, &self.incoming_topics)
                    .await
                    .pop()
            {
                return Err(invalid_request(format!(
                    "{why}: keep clients away, and restore again"
                ))
                .into());
            }
            adopt::create_topics(controller, plans).await?;
            let (topics, left_out) = (self.incoming_topics.len(), self.response.left_out.len());
            tracing::info!(
                cluster_id = backup.cluster_id,
                topics,
                left_out,
                "restored a cluster from the bucket"
            );
        }
        self.response
            .topics
            .extend(self.incoming_topics.iter().map(IncomingTopic::describe));
        self.response
            .topics
            .sort_by(|one, other| one.name.cmp(&other.name));
        Ok(self.response)
    }

    /// Sorts a topic of the backup into present, left out and incoming.
    async fn classify_topic(
        &mut self,
        mut topic: SavedTopic,
        mut stored: TopicManifests,
    ) -> Result<(), AdminRefusal> {
        let has_name = self.image.topic_by_name(&topic.name).is_some();
        if topic.is_internal() && (has_name || topic.name != CONSUMER_OFFSETS) {
            return Ok(());
        }
        if stored.manifests.values().any(|one| one.is_deleted) {
            self.report_skipped_topic(
                topic.topic_id,
                topic.name,
                "it was deleted after the backup".to_owned(),
                false,
            );
            return Ok(());
        }
        self.record_end_offsets(&topic, &stored).await?;
        if self.image.topic(topic.topic_id).is_some() {
            self.report_existing_topic(topic, &stored);
            return Ok(());
        }
        if let Some(damage) = adopt::describe_damage(&topic.name, &stored) {
            self.report_skipped_topic(topic.topic_id, topic.name, damage, true);
            return Ok(());
        }
        let mount = if self.decide_restore_from_bucket(&mut topic, &stored) {
            Some(self.choose_mount_mode(&topic, &stored).await?)
        } else if self.request.read_only && has_name {
            self.report_existing_topic(topic, &stored);
            return Ok(());
        } else {
            if !topic.is_internal() {
                self.warn(&topic.name, "comes back empty: it did not use the tier");
            }
            stored = TopicManifests::default();
            None
        };
        if self.request.replication_factor != -1 {
            topic.replication_factor = self.request.replication_factor;
        }
        self.incoming_topics.push(IncomingTopic {
            topic,
            mount,
            stored,
        });
        Ok(())
    }

    /// Whether the topic's records come from the bucket. Its configs may be older than its manifests.
    fn decide_restore_from_bucket(
        &mut self,
        topic: &mut SavedTopic,
        stored: &TopicManifests,
    ) -> bool {
        let tier = TopicTierConfig::new(&topic.configs);
        if is_compacted_and_not_tiered(&self.backup.topic_with_retention(topic).configs) {
            return self.was_topic_uploaded(topic.topic_id)
                || stored.manifests.values().any(|one| one.is_compacted);
        }
        let is_tiered =
            |one: &PartitionManifest| !one.is_compacted && one.start_offset < one.end_offset;
        if !tier.is_enabled && !tier.deletes_on_disable && stored.manifests.values().any(is_tiered)
        {
            self.warn(
                &topic.name,
                "used the tier after the backup: its retention is unlimited now",
            );
            adopt::configure_unlimited_retention(&mut topic.configs);
            return true;
        }
        tier.is_enabled
    }

    /// A third cluster keeps a topic that it has taken, unless it was abandoned before it used the topic.
    async fn choose_mount_mode(
        &mut self,
        topic: &SavedTopic,
        stored: &TopicManifests,
    ) -> Result<TopicMountMode, AdminRefusal> {
        if self.request.read_only || TopicTierConfig::new(&topic.configs).is_read_only() {
            return Ok(TopicMountMode::ReadOnly);
        }
        for manifest in stored.manifests.values() {
            if manifest.belongs_to(&self.backup.owner())
                || manifest.belongs_to(&OwnerCluster::from_image(&self.image))
            {
                continue;
            }
            let has_it = |backup: &ClusterBackup| {
                manifest.belongs_to(&backup.owner())
                    && backup.writable_topic(topic.topic_id).is_some()
            };
            // A take-over resets the epoch. A cluster without a founding id may be too old to write heartbeats.
            let may_be_used = manifest.leader_epoch > 0 || manifest.founding_id.is_none();
            if may_be_used && self.backups.iter().any(has_it)
                || self
                    .probe_cluster_running(source::owner_cluster_folder(manifest))
                    .await?
            {
                self.warn(
                    &topic.name,
                    &format!(
                        "is read-only: cluster {} has taken it over",
                        manifest.cluster_id
                    ),
                );
                return Ok(TopicMountMode::ReadOnly);
            }
        }
        Ok(TopicMountMode::TakenOver)
    }

    async fn record_end_offsets(
        &mut self,
        topic: &SavedTopic,
        stored: &TopicManifests,
    ) -> Result<(), AdminRefusal> {
        let mut ends = Vec::new();
        for number in 0..topic.partition_count {
            let location = PartitionLocation {
                topic_id: topic.topic_id,
                partition: number.into(),
            };
            ends.push(if stored.broken.contains_key(&location) {
                // A rebuilt manifest will reach at least as far.
                list_segments(self.bucket, location)
                    .await?
                    .pop()
                    .map_or(0, |(offset, _)| offset)
            } else {
                stored
                    .manifests
                    .get(&location)
                    .map_or(0, |one| one.end_offset)
            });
        }
        if self.was_topic_uploaded(topic.topic_id) {
            self.uploaded_end_offsets.insert(topic.topic_id, ends);
        }
        Ok(())
    }

    fn report_existing_topic(&mut self, topic: SavedTopic, stored: &TopicManifests) {
        let own = OwnerCluster::from_image(&self.image);
        if let Some(other) = stored.manifests.values().find(|one| !one.belongs_to(&own))
            && let Some(present) = self
                .image
                .topic(topic.topic_id)
                .filter(|_| !self.request.read_only)
        {
            let advice = if TopicTierConfig::new(&present.configs).is_read_only() {
                "it stays read-only"
            } else {
                "run `chronik tier take-back`"
            };
            self.warn(
                &topic.name,
                &format!("belongs to cluster {}: {advice}", other.cluster_id),
            );
        }
        self.response.topics.push(v1::TopicFromBucket {
            name: topic.name,
            partition_count: topic.partition_count,
            outcome: "present".to_owned(),
            size_bytes: 0,
        });
    }

    /// For a topic of the bucket that the backup does not have.
    async fn report_unsaved_topic(&mut self, topic_id: TopicId) -> Result<(), AdminRefusal> {
        if self.image.topic(topic_id).is_some() {
            return Ok(());
        }
        let stored = inventory::read_topic_manifests(self.bucket, topic_id).await?;
        let reason = match stored.first_manifest() {
            None if stored.broken.is_empty() => return Ok(()),
            Some(first) if first.is_deleted => "it was deleted".to_owned(),
            Some(first) if !first.belongs_to(&self.backup.owner()) => {
                format!(
                    "it belongs to cluster {}",
                    source::owner_cluster_folder(first)
                )
            }
            _ => format!(
                "it is not in the backup: `chronik tier mount {} --take-over` brings it",
                topic_id.0
            ),
        };
        self.report_skipped_topic(
            topic_id,
            absent_topic_name(topic_id, &stored, self.backups),
            reason,
            false,
        );
        Ok(())
    }

    fn report_lost_records(&mut self) {
        let names: HashMap<_, _> = self
            .incoming_topics
            .iter()
            .map(|one| (one.topic.topic_id, &one.topic.name))
            .collect();
        for (location, reached, end) in self
            .backup
            .ends
            .iter()
            .flat_map(|ends| lagging_partitions(ends, &self.uploaded_end_offsets))
        {
            let lost = if end == UNKNOWN_END {
                format!("had no leader at the backup; the bucket ends at offset {reached}")
            } else {
                format!(
                    "at least offsets {reached} to {} are not in the bucket",
                    end - 1
                )
            };
            let line = names
                .get(&location.topic_id)
                .map(|name| format!("{name}-{}: {lost}", location.partition));
            self.response.warnings.extend(line);
        }
    }

    async fn choose_group_offsets(
        &mut self,
    ) -> Result<BTreeMap<String, SavedGroupOffsets>, AdminRefusal> {
        let (newest, folder) = (self.backup, self.backup.folder());
        self.response.offsets_ms = Some(newest.created_ms);
        if self.request.latest_offsets || newest.groups.is_empty() {
            return Ok(newest.groups.clone());
        }
        let limit_ms = rewind::read_chosen_time_ms(self.bucket, &folder, &self.own_folder())
            .await?
            .unwrap_or(newest.created_ms);
        let complete = rewind::last_complete_backup(
            self.bucket,
            &folder,
            &self.uploaded_end_offsets,
            limit_ms,
        )
        .await?;
        if complete
            .as_ref()
            .is_some_and(|backup| backup.ends.is_none())
        {
            self.warn(
                "groups",
                "a release before 0.2 saved their offsets, which may be ahead of their output",
            );
        }
        let complete = complete.unwrap_or_default();
        self.response.offsets_ms = Some(complete.created_ms);
        let groups = rewind::rewind_offsets(&newest.groups, &complete.groups);
        let latest = adopt::clamped_group_offsets(&newest.groups, &self.incoming_topics);
        let sum = |group: &SavedGroupOffsets| {
            group
                .offsets
                .iter()
                .map(|one| i128::from(one.offset))
                .sum::<i128>()
        };
        for (id, group) in adopt::clamped_group_offsets(&groups, &self.incoming_topics) {
            let repeated = sum(&latest[&id]) - sum(&group);
            if repeated > 0 {
                self.warn(
                    &format!("group {id}"),
                    &format!("goes back by {repeated} offsets, as later output may be lost"),
                );
            }
        }
        Ok(groups)
    }

    /// A drill's writable topics must not share their keys in the bucket with the running cluster's.
    fn assign_new_topic_ids(&mut self, groups: &mut BTreeMap<String, SavedGroupOffsets>) {
        let mut new_ids = HashMap::new();
        for incoming in self
            .incoming_topics
            .iter_mut()
            .filter(|one| one.mount.is_none())
        {
            let new_id = TopicId(Uuid::new_v4());
            new_ids.insert(
                std::mem::replace(&mut incoming.topic.topic_id, new_id),
                new_id,
            );
        }
        for one in groups.values_mut().flat_map(|group| &mut group.offsets) {
            one.topic_id = new_ids.get(&one.topic_id).copied().unwrap_or(one.topic_id);
        }
    }

    /// Whether the controllers or the brokers of the backup's cluster still write to the bucket.
    async fn probe_source_cluster_active(&mut self) -> Result<bool, AdminRefusal> {
        let owner = self.backup.owner();
        let uploaded = self
            .incoming_topics
            .iter()
            .flat_map(|one| &one.stored.manifests)
            .filter(|(_, one)| one.belongs_to(&owner))
            .map(|(location, _)| location.manifest_key())
            .collect();
        Ok(self.probe_cluster_running(self.backup.folder()).await?
            || heartbeat::probe_brokers_uploading(self.controller, self.bucket, &uploaded).await?)
    }

    async fn probe_cluster_running(&mut self, folder: String) -> Result<bool, AdminRefusal> {
        if let Some(known) = self.running.get(&folder) {
            return Ok(*known);
        }
        let is_running =
            heartbeat::probe_cluster_running(self.controller, self.bucket, &folder).await?;
        self.running.insert(folder, is_running);
        Ok(is_running)
    }

    fn was_topic_uploaded(&self, topic_id: TopicId) -> bool {
        self.backup
            .ends
            .as_ref()
            .is_some_and(|ends| ends.contains_key(&topic_id))
    }

    fn own_folder(&self) -> String {
        OwnerCluster::from_image(&self.image).folder()
    }

    fn warn(&mut self, subject: &str, what: &str) {
        self.response.warnings.push(format!("{subject}: {what}"));
    }

    fn report_skipped_topic(
        &mut self,
        topic_id: TopicId,
        name: String,
        reason: String,
        is_damaged: bool,
    ) {
        self.response.left_out.push(v1::LeftOutTopic {
            topic_id: topic_id.0.to_string(),
            name,
            reason,
            is_damaged,
        });
    }
}
