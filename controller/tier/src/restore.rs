//! Restores a lost cluster from its newest backup: decides what becomes of each topic, and which offsets groups get.
//!
//! Invariant: a running cluster keeps its topics unless the request forces it. Every topic of the bucket is in the
//! answer, as restored or as left out.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use chronik_controller_metadata::command::Command;
use chronik_controller_metadata::refused::Refused;
use chronik_proto::v1;
use chronik_tier::Bucket;
use chronik_tier::inventory::{self, TopicManifests};
use chronik_tier::layout::Place;
use chronik_tier::manifest::{Manifest, Owner};
use chronik_tier::repair::list_segments;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::TopicId;
use chronik_types::topic_config::tier::{Mount, TierConfig, is_compacted};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use tonic::Status;
use uuid::Uuid;

use crate::adopt::{self, Arrival, Failure, propose};
use crate::backup::{self, Backup, SavedTopic};
use crate::contents::name_of;
use crate::controller::TierController;
use crate::ends::{Ends, UNKNOWN_END, shortfalls};
use crate::groups::Offsets;
use crate::rewind;
use crate::{bucket_of, defaults, heartbeat, invalid, source};

/// More than a cluster gives out between two backups.
const PRODUCER_ID_GAP: i64 = 1 << 32;

/// One request, while it is planned.
struct Restore<'a> {
    controller: &'a TierController,
    bucket: &'a Bucket,
    image: Arc<ClusterImage>,
    request: v1::RestoreClusterRequest,
    backup: &'a Backup,
    /// The newest one of each cluster.
    backups: &'a [Backup],
    /// Whether a cluster is running, by its folder.
    running: HashMap<String, bool>,
    arrivals: Vec<Arrival>,
    /// How far the bucket has the partitions.
    reached: Ends,
    answer: v1::TopicsFromBucket,
}

pub async fn restore_cluster(
    controller: &TierController,
    request: v1::RestoreClusterRequest,
) -> Result<v1::TopicsFromBucket, Status> {
    let _turn = controller.turn().await;
    adopt::answer(restore(controller, request).await)
}

async fn restore(
    controller: &TierController,
    request: v1::RestoreClusterRequest,
) -> Result<v1::TopicsFromBucket, Failure> {
    let (bucket, image) = (bucket_of(controller)?, controller.image());
    let (backups, damaged) = backup::of_all_clusters(bucket).await?;
    let backup = source::choose(
        &backups,
        damaged.first(),
        &Owner::of(&image),
        &request.cluster_id,
    )
    .map_err(invalid)?;
    let answer = v1::TopicsFromBucket {
        cluster_id: backup.cluster_id.clone(),
        backup_ms: backup.created_ms,
        ..Default::default()
    };
    let mut restore = Restore {
        controller,
        bucket,
        image,
        request,
        backup,
        backups: &backups,
        running: HashMap::new(),
        arrivals: Vec::new(),
        reached: Ends::new(),
        answer,
    };
    let mut stored: BTreeSet<TopicId> = inventory::topics(bucket).await?.into_iter().collect();
    for topic in &backup.topics {
        let mut survey = TopicManifests::default();
        if stored.remove(&topic.topic_id) {
            survey = inventory::survey(bucket, topic.topic_id).await?;
        }
        restore.consider(topic.clone(), survey).await?;
    }
    for topic_id in stored {
        restore.name_unsaved(topic_id).await?;
    }
    restore.run().await
}

impl Restore<'_> {
    async fn run(mut self) -> Result<v1::TopicsFromBucket, Failure> {
        let (controller, bucket, backup) = (self.controller, self.bucket, self.backup);
        self.name_lost_records();
        let mut groups = self.choose_offsets().await?;
        if self.request.read_only {
            self.give_new_ids(&mut groups);
        }
        backup.rights.check_level(&self.image)?;
        let planned = defaults::with_defaults(&self.image, backup)?;
        let plans = adopt::plan(controller, &planned, &self.arrivals)?.into_iter();
        let (offsets_topic, mut plans): (Vec<_>, Vec<_>) =
            plans.partition(|plan| plan.name == CONSUMER_OFFSETS);
        self.arrivals.retain(|one| !one.topic.is_internal());
        let takes_over = !self.request.read_only && !plans.is_empty();
        if takes_over && !self.request.force && self.shows_life().await? {
            return Err(invalid(format!(
                "cluster {} is still running, and would lose its topics: stop it, practise with --read-only, or take \
                 them with --force",
                backup.cluster_id
            )).into());
        }
        self.answer.group_count = adopt::offsets_in(&groups, &self.arrivals).len() as u64;
        // Before the topics, which must not be readable without their DENYs.
        if !plans.is_empty() {
            let restored = backup
                .rights
                .restore(controller, self.request.dry_run)
                .await;
            self.answer
                .warnings
                .extend(restored.map_err(Failure::Status)?);
        }
        if !self.request.dry_run {
            adopt::take_over(controller, bucket, &mut self.arrivals, &mut plans).await?;
            if takes_over {
                rewind::save_choice(
                    bucket,
                    &backup.folder(),
                    &self.own_folder(),
                    self.answer.offsets_ms(),
                )
                .await?;
            }
            defaults::restore_defaults(controller, backup).await?;
            let floor = backup.next_producer_id.saturating_add(PRODUCER_ID_GAP);
            propose(controller, Command::RaiseProducerIds { floor }).await?;
            if !plans.is_empty() {
                defaults::restore_settings(controller, backup).await?;
            }
            adopt::create(controller, offsets_topic).await?;
            let groups = adopt::offsets_in(&groups, &self.arrivals);
            if let Some(why) = adopt::commit(controller, groups, &self.arrivals)
                .await
                .pop()
            {
                return Err(invalid(format!("{why}: keep clients away, and restore again")).into());
            }
            adopt::create(controller, plans).await?;
            let (topics, left_out) = (self.arrivals.len(), self.answer.left_out.len());
            tracing::info!(
                cluster_id = backup.cluster_id,
                topics,
                left_out,
                "restored a cluster from the bucket"
            );
        }
        self.answer
            .topics
            .extend(self.arrivals.iter().map(Arrival::describe));
        self.answer
            .topics
            .sort_by(|one, other| one.name.cmp(&other.name));
        Ok(self.answer)
    }

    /// Sorts a topic of the backup into present, left out and arriving.
    async fn consider(
        &mut self,
        mut topic: SavedTopic,
        mut survey: TopicManifests,
    ) -> Result<(), Refused> {
        let has_name = self.image.topic_by_name(&topic.name).is_some();
        if topic.is_internal() && (has_name || topic.name != CONSUMER_OFFSETS) {
            return Ok(());
        }
        if survey.manifests.values().any(|one| one.is_deleted) {
            self.leave_out(
                topic.topic_id,
                topic.name,
                "it was deleted after the backup".to_owned(),
                false,
            );
            return Ok(());
        }
        self.note_ends(&topic, &survey).await?;
        if self.image.topic(topic.topic_id).is_some() {
            self.note_present(topic, &survey);
            return Ok(());
        }
        if let Some(damage) = adopt::damage(&topic.name, &survey) {
            self.leave_out(topic.topic_id, topic.name, damage, true);
            return Ok(());
        }
        let mount = if self.has_records(&mut topic, &survey)? {
            Some(self.mount_of(&topic, &survey).await?)
        } else if self.request.read_only && has_name {
            self.note_present(topic, &survey);
            return Ok(());
        } else {
            if !topic.is_internal() {
                self.warn(&topic.name, "comes back empty: it did not use the tier");
            }
            survey = TopicManifests::default();
            None
        };
        if self.request.replication_factor != -1 {
            topic.replication_factor = self.request.replication_factor;
        }
        self.arrivals.push(Arrival {
            topic,
            mount,
            survey,
        });
        Ok(())
    }

    /// Whether the topic's records come from the bucket. Its configs may be older than its manifests.
    fn has_records(
        &mut self,
        topic: &mut SavedTopic,
        survey: &TopicManifests,
    ) -> Result<bool, Refused> {
        let tier = TierConfig::new(&topic.configs);
        if is_compacted(&self.backup.with_retention(topic).configs) {
            let is_backed_up = self.was_uploaded(topic.topic_id)
                || survey.manifests.values().any(|one| one.is_compacted);
            if is_backed_up {
                let allowed = self
                    .image
                    .require_level(ClusterLevel::V0_2, "restoring compacted topics");
                allowed.map_err(|why| invalid(why.to_string()))?;
            }
            return Ok(is_backed_up);
        }
        let is_tiered = |one: &Manifest| !one.is_compacted && one.start_offset < one.end_offset;
        if !tier.is_enabled && !tier.deletes_on_disable && survey.manifests.values().any(is_tiered)
        {
            self.warn(
                &topic.name,
                "used the tier after the backup: its retention is unlimited now",
            );
            adopt::keep_all_records(&mut topic.configs);
            return Ok(true);
        }
        Ok(tier.is_enabled)
    }

    /// A third cluster keeps a topic that it has taken, unless it was abandoned before it used the topic.
    async fn mount_of(
        &mut self,
        topic: &SavedTopic,
        survey: &TopicManifests,
    ) -> Result<Mount, Refused> {
        if self.request.read_only || TierConfig::new(&topic.configs).is_read_only() {
            return Ok(Mount::ReadOnly);
        }
        for manifest in survey.manifests.values() {
            if manifest.belongs_to(&self.backup.owner())
                || manifest.belongs_to(&Owner::of(&self.image))
            {
                continue;
            }
            let has_it = |backup: &Backup| {
                manifest.belongs_to(&backup.owner()) && backup.writable(topic.topic_id).is_some()
            };
            // A take-over resets the epoch. A cluster without a founding id may be too old to write heartbeats.
            let may_be_used = manifest.leader_epoch > 0 || manifest.founding_id.is_none();
            if may_be_used && self.backups.iter().any(has_it)
                || self.is_running(source::folder_of_owner(manifest)).await?
            {
                self.warn(
                    &topic.name,
                    &format!(
                        "is read-only: cluster {} has taken it over",
                        manifest.cluster_id
                    ),
                );
                return Ok(Mount::ReadOnly);
            }
        }
        Ok(Mount::TakenOver)
    }

    async fn note_ends(
        &mut self,
        topic: &SavedTopic,
        survey: &TopicManifests,
    ) -> Result<(), Refused> {
        let mut ends = Vec::new();
        for number in 0..topic.partition_count {
            let place = Place {
                topic_id: topic.topic_id,
                partition: number.into(),
            };
            ends.push(if survey.broken.contains_key(&place) {
                // A rebuilt manifest will reach at least as far.
                list_segments(self.bucket, place)
                    .await?
                    .pop()
                    .map_or(0, |(offset, _)| offset)
            } else {
                survey.manifests.get(&place).map_or(0, |one| one.end_offset)
            });
        }
        if self.was_uploaded(topic.topic_id) {
            self.reached.insert(topic.topic_id, ends);
        }
        Ok(())
    }

    fn note_present(&mut self, topic: SavedTopic, survey: &TopicManifests) {
        let own = Owner::of(&self.image);
        if let Some(other) = survey.manifests.values().find(|one| !one.belongs_to(&own))
            && let Some(present) = self
                .image
                .topic(topic.topic_id)
                .filter(|_| !self.request.read_only)
        {
            let advice = if TierConfig::new(&present.configs).is_read_only() {
                "it stays read-only"
            } else {
                "run `chronik tier take-back`"
            };
            self.warn(
                &topic.name,
                &format!("belongs to cluster {}: {advice}", other.cluster_id),
            );
        }
        self.answer.topics.push(v1::TopicFromBucket {
            name: topic.name,
            partition_count: topic.partition_count,
            outcome: "present".to_owned(),
            size_bytes: 0,
        });
    }

    /// For a topic of the bucket that the backup does not have.
    async fn name_unsaved(&mut self, topic_id: TopicId) -> Result<(), Refused> {
        if self.image.topic(topic_id).is_some() {
            return Ok(());
        }
        let survey = inventory::survey(self.bucket, topic_id).await?;
        let reason = match survey.first() {
            None if survey.broken.is_empty() => return Ok(()),
            Some(first) if first.is_deleted => "it was deleted".to_owned(),
            Some(first) if !first.belongs_to(&self.backup.owner()) => {
                format!("it belongs to cluster {}", source::folder_of_owner(first))
            }
            _ => format!(
                "it is not in the backup: `chronik tier mount {} --take-over` brings it",
                topic_id.0
            ),
        };
        self.leave_out(
            topic_id,
            name_of(topic_id, &survey, self.backups),
            reason,
            false,
        );
        Ok(())
    }

    fn name_lost_records(&mut self) {
        let names: HashMap<_, _> = self
            .arrivals
            .iter()
            .map(|one| (one.topic.topic_id, &one.topic.name))
            .collect();
        for (place, reached, end) in self
            .backup
            .ends
            .iter()
            .flat_map(|ends| shortfalls(ends, &self.reached))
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
                .get(&place.topic_id)
                .map(|name| format!("{name}-{}: {lost}", place.partition));
            self.answer.warnings.extend(line);
        }
    }

    async fn choose_offsets(&mut self) -> Result<BTreeMap<String, Offsets>, Refused> {
        let (newest, folder) = (self.backup, self.backup.folder());
        self.answer.offsets_ms = Some(newest.created_ms);
        if self.request.latest_offsets || newest.groups.is_empty() {
            return Ok(newest.groups.clone());
        }
        let limit_ms = rewind::chosen_ms(self.bucket, &folder, &self.own_folder())
            .await?
            .unwrap_or(newest.created_ms);
        let complete = rewind::last_complete(self.bucket, &folder, &self.reached, limit_ms).await?;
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
        self.answer.offsets_ms = Some(complete.created_ms);
        let groups = rewind::rewound(&newest.groups, &complete.groups);
        let latest = adopt::offsets_in(&newest.groups, &self.arrivals);
        let sum = |group: &Offsets| {
            group
                .offsets
                .iter()
                .map(|one| i128::from(one.offset))
                .sum::<i128>()
        };
        for (id, group) in adopt::offsets_in(&groups, &self.arrivals) {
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
    fn give_new_ids(&mut self, groups: &mut BTreeMap<String, Offsets>) {
        let mut new_ids = HashMap::new();
        for arrival in self.arrivals.iter_mut().filter(|one| one.mount.is_none()) {
            let new_id = TopicId(Uuid::new_v4());
            new_ids.insert(
                std::mem::replace(&mut arrival.topic.topic_id, new_id),
                new_id,
            );
        }
        for one in groups.values_mut().flat_map(|group| &mut group.offsets) {
            one.topic_id = new_ids.get(&one.topic_id).copied().unwrap_or(one.topic_id);
        }
    }

    /// Whether the controllers or the brokers of the backup's cluster still write to the bucket.
    async fn shows_life(&mut self) -> Result<bool, Refused> {
        let owner = self.backup.owner();
        let uploaded = self
            .arrivals
            .iter()
            .flat_map(|one| &one.survey.manifests)
            .filter(|(_, one)| one.belongs_to(&owner))
            .map(|(place, _)| place.manifest())
            .collect();
        Ok(self.is_running(self.backup.folder()).await?
            || heartbeat::is_uploading(self.controller, self.bucket, &uploaded).await?)
    }

    async fn is_running(&mut self, folder: String) -> Result<bool, Refused> {
        if let Some(known) = self.running.get(&folder) {
            return Ok(*known);
        }
        let is_running = heartbeat::is_running(self.controller, self.bucket, &folder).await?;
        self.running.insert(folder, is_running);
        Ok(is_running)
    }

    fn was_uploaded(&self, topic_id: TopicId) -> bool {
        self.backup
            .ends
            .as_ref()
            .is_some_and(|ends| ends.contains_key(&topic_id))
    }

    fn own_folder(&self) -> String {
        Owner::of(&self.image).folder()
    }

    fn warn(&mut self, subject: &str, what: &str) {
        self.answer.warnings.push(format!("{subject}: {what}"));
    }

    fn leave_out(&mut self, topic_id: TopicId, name: String, reason: String, is_damaged: bool) {
        self.answer.left_out.push(v1::LeftOutTopic {
            topic_id: topic_id.0.to_string(),
            name,
            reason,
            is_damaged,
        });
    }
}
