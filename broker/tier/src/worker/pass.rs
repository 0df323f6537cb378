//! One pass of a leader over a partition: it raises the log start, brings the manifest up to date, uploads one object
//! and removes orphans.
//!
//! ```text
//!                                        if interrupted
//!  1. put the objects                    they are orphans, and the next pass uploads again
//!  2. replace the manifest               the next pass compares it with the log, and goes on with 3
//!  3. commit the tier's new state        replicas may delete their local records
//! ```
//!
//! Invariant: objects are deleted only below a committed log start, or if other objects or all replicas have their
//! records.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_core::maintenance::deletion::retention_target_unless_held;
use chronik_broker_replication::replica::{AppendError, LogStartError, Replica, TierState};
use chronik_storage::StorageError;
use chronik_telemetry::step::ControlPlaneSpan;
use chronik_tier::TierError;
use chronik_tier::manifest::{OwnerCluster, PartitionManifest};
use chronik_tier::writer::PartitionWriter;
use chronik_types::clock::now_ms;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::BrokerId;
use chronik_types::incarnation::have_same_lock;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::TopicTierConfig;
use tokio::time::Instant;
use tracing::info;
use uuid::Uuid;

use super::history::HistoryConflict;
use super::{TierWorker, backup, mount, reupload, rules, switch, upload};

/// How long an entry may take to be committed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

pub struct TierPass {
    pub replica: Arc<Replica>,
    pub leadership: PartitionLeadership,
    pub work: DueTierWork,
    /// The last pass has failed.
    pub is_retry: bool,
    /// The conflict that the last pass has found. It saves a download that would find the same.
    pub last_conflict: Option<HistoryConflict>,
}

/// What is due besides following changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DueTierWork {
    pub upload_until: Option<Offset>,
    pub applies_retention: bool,
    pub deletes_orphans: bool,
    /// The tier is off, and the bucket still has records.
    pub releases_objects: bool,
    /// Compaction has removed most of the backup's records.
    pub shrinks_backup: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum TierPassError {
    #[error(transparent)]
    Bucket(#[from] TierError),
    #[error("the local log cannot be read: {0}")]
    Log(String),
    #[error(
        "the leader's metadata is older than the topic's configs: it cannot reach the controllers"
    )]
    StaleImage,
    #[error("the only replica waits until its broker is registered with the controllers")]
    NotRegistered,
    #[error(
        "the bucket has records, but remote.storage.enable is off, as after a restore of the controllers: all records \
         are kept and served; check the topic's retention, then set remote.storage.enable=true"
    )]
    NoConsent,
    #[error(
        "{cause}: run `chronik tier rebuild {topic}`, or delete the records below offset {local_start}"
    )]
    CannotReupload {
        cause: TierError,
        topic: String,
        local_start: i64,
    },
    #[error(
        "{url} lacks this cluster's heartbeat, so broker {broker_id} writes nothing there: give it the same [bucket] \
         as the controllers, and check that their leader can write to it"
    )]
    NoHeartbeat { url: String, broker_id: BrokerId },
    #[error(transparent)]
    Conflict(HistoryConflict),
    #[error(
        "the tier is not off yet, and nothing is deleted: broker {0} has to report which records its disk has"
    )]
    NoResponse(BrokerId),
    #[error("the backup cannot be loaded: {0}")]
    Load(String),
    #[error(transparent)]
    NotLeader(#[from] LogStartError),
}

impl TierPassError {
    pub fn is_bucket_wide(&self) -> bool {
        match self {
            TierPassError::Bucket(error) => error.is_bucket_wide(),
            other => matches!(other, TierPassError::NoHeartbeat { .. }),
        }
    }
}

impl From<AppendError> for TierPassError {
    fn from(error: AppendError) -> TierPassError {
        TierPassError::NotLeader(error.into())
    }
}

impl From<StorageError> for TierPassError {
    fn from(error: StorageError) -> TierPassError {
        TierPassError::Log(error.to_string())
    }
}

impl TierPass {
    /// Returns whether an object was uploaded.
    pub async fn run(&self, tier: &TierWorker) -> Result<bool, TierPassError> {
        let mut leadership = self.replica.watch_leadership();
        let lost = async { drop(leadership.wait_for(|now| *now != self.leadership).await) };
        tokio::select! {
            biased;
            () = lost => Err(AppendError::NotLeader { leader: None }.into()),
            outcome = self.run_steps(tier) => outcome,
        }
    }

    /// Commits a state, unless it is the present one.
    pub async fn commit_state(&self, state: TierState) -> Result<TierState, AppendError> {
        // The entry's encoding has no room for an open backup or a negative offset.
        assert!(state.is_closed || !state.is_backup, "{state:?}");
        let lowest = state
            .start_offset
            .min(state.kept_offset)
            .min(state.foreign_end_offset);
        assert!(
            Offset::ZERO <= lowest && state.kept_offset <= state.end_offset,
            "{state:?}"
        );
        match self.replica.tier_state() == Some(state) {
            true => Ok(state),
            false => {
                self.replica
                    .commit_tier_state(&self.leadership, state, Instant::now() + PROPOSE_TIMEOUT)
                    .await
            }
        }
    }

    /// Commits what the writer's manifest has.
    pub async fn commit_manifest_state(
        &self,
        writer: &PartitionWriter,
    ) -> Result<TierState, AppendError> {
        let before = self.replica.tier_state().unwrap_or_default();
        self.commit_state(state_from_manifest(before, writer.manifest()))
            .await
    }

    /// Describes this leader, and what its Raft log claims, for `reupload::open_or_reupload`.
    pub fn expected_manifest(
        &self,
        image: &ClusterImage,
        topic: &Topic,
        state: TierState,
    ) -> PartitionManifest {
        let OwnerCluster {
            cluster_id,
            founding_id,
        } = OwnerCluster::from_image(image);
        PartitionManifest {
            cluster_id,
            founding_id,
            topic: topic.name.to_string(),
            log_id: state.log_id,
            raft_group_id: self.replica.group_id().0,
            recovery_epoch: image
                .last_recovery(self.replica.group_id())
                .map_or(0, |recovery| recovery.leader_epoch.0),
            leader_epoch: self.leadership.leader_epoch.0,
            start_offset: state.start_offset.0,
            end_offset: state.end_offset.max(state.start_offset).0,
            is_compacted: state.is_backup,
            ..PartitionManifest::default()
        }
    }

    async fn run_steps(&self, tier: &TierWorker) -> Result<bool, TierPassError> {
        let (replica, config) = (&self.replica, self.replica.log_config());
        let image = tier.image.load_full();
        let topic = image
            .topic(config.topic_partition.topic_id)
            .ok_or(AppendError::NotLeader { leader: None })?;
        let holder = image
            .brokers
            .get(&tier.broker_id)
            .map(|broker| broker.incarnation_id);
        let voter_count = replica.applied_voters().len();
        if !config.tier.is_read_only()
            && may_be_cloned_broker(voter_count, holder, tier.incarnation_id)
        {
            return Err(TierPassError::NotRegistered);
        }
        if config.tier.is_read_only() || replica.is_mounting() {
            return mount::mount_from_manifest(self, tier, &image, topic)
                .await
                .map(|()| false);
        }
        let mut state = switch::commit_configured_state(self, tier, &image, topic).await?;
        let _no_compaction = replica.lock_compaction().await;
        let open = |state| {
            reupload::open_or_reupload(self, tier, self.expected_manifest(&image, topic, state))
        };
        let (mut writer, is_reuploaded) = open(state).await?;
        if is_reuploaded {
            state = self.commit_manifest_state(&writer).await?;
        } else if self.is_retry && (self.work.upload_until.is_some() || self.work.shrinks_backup) {
            // If the manifest cannot be written, each attempt would leave one more segment.
            writer.write_manifest().await?;
        }
        if state.is_backup {
            let desired =
                switch::desired_state(state, &TopicTierConfig::new(&topic.configs), &image)?;
            state = self
                .replace_backup_if_due(tier, &mut writer, desired)
                .await?;
        }
        let trimmed = self.trim_bucket(&mut writer, tier).await;
        match trimmed {
            Ok(()) => {}
            // A page that cannot be read must not stop the uploads.
            Err(TierPassError::Bucket(TierError::Missing(_) | TierError::Damaged { .. })) => {
                (writer, _) = open(state).await?
            }
            Err(error) => return Err(error),
        }
        let has_uploaded = self.upload(tier, &mut writer).await?;
        state = self.commit_manifest_state(&writer).await?;
        if self.work.releases_objects && state.is_closed && state.relies_on_bucket() {
            switch::delete_unneeded_objects(self, tier, &mut writer).await?;
        }
        tier.reads
            .manifests
            .record_written(replica, writer.manifest());
        if self.work.deletes_orphans {
            let count = writer
                .delete_unreferenced(
                    now_ms().saturating_sub_unsigned(tier.bucket.config().orphan_age_ms),
                )
                .await?;
            if count > 0 {
                info!(partition = %replica.log().name(), count, "deleted leftovers of uploads");
            }
        }
        trimmed.map(|()| has_uploaded)
    }

    async fn upload(
        &self,
        tier: &TierWorker,
        writer: &mut PartitionWriter,
    ) -> Result<bool, TierPassError> {
        let Some(until) = self.work.upload_until else {
            return Ok(false);
        };
        let _permit = tier.upload_permits.acquire().await;
        let work = async {
            let has_uploaded =
                upload::upload_next_segment(tier, &self.replica, writer, until).await?;
            if has_uploaded {
                ControlPlaneSpan::child("tier.write_manifest")
                    .run_and_end_span(writer.write_manifest())
                    .await?;
            }
            Ok(has_uploaded)
        };
        self.replica
            .trace_event("tier.upload")
            .run_and_end_span(work)
            .await
    }

    /// Replaces a backup with the local log if that is due, or if `desired` makes it a tier.
    async fn replace_backup_if_due(
        &self,
        tier: &TierWorker,
        writer: &mut PartitionWriter,
        desired: TierState,
    ) -> Result<TierState, TierPassError> {
        let replica = &self.replica;
        let is_active = self.work.upload_until.is_some()
            || rules::is_upload_enabled(
                replica,
                tier.reads.manifests.is_partition_backed_up(replica),
            );
        if desired.is_backup
            && !(is_active
                && self
                    .is_backup_replacement_due(tier, writer, &desired)
                    .await?)
        {
            return Ok(desired);
        }
        let _permit = tier.upload_permits.acquire().await;
        if self.is_retry {
            // The last attempt may have left most of a copy. A lost page does not matter: it is replaced now.
            match writer.delete_unreferenced(i64::MAX).await {
                Ok(_) | Err(TierError::Missing(_) | TierError::Damaged { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        writer.set_compacted(desired.is_backup);
        // Read before the upload, so that a compaction beside it causes another replacement.
        let compacted_end = self.recordable_compacted_end(tier);
        writer.set_compacted_end_offset(compacted_end.filter(|_| desired.is_backup));
        writer
            .begin_replacing_all(replica.log_start_offset().0)
            .await?;
        upload::upload_all(
            tier,
            replica,
            writer,
            replica.read_limits().last_stable_offset,
        )
        .await?;
        let state = self
            .commit_state(state_from_manifest(desired, writer.manifest()))
            .await?;
        tier.metrics.replaced_backups.inc();
        writer.delete_unreferenced(i64::MAX).await?;
        Ok(state)
    }

    /// How far the log is compacted, if the cluster's level lets a manifest record that.
    fn recordable_compacted_end(&self, tier: &TierWorker) -> Option<i64> {
        (tier.bucket.cluster_level() >= ClusterLevel::V0_6)
            .then(|| self.replica.log().compacted_end().0)
    }

    async fn is_backup_replacement_due(
        &self,
        tier: &TierWorker,
        writer: &PartitionWriter,
        state: &TierState,
    ) -> Result<bool, TierError> {
        let (log, manifest) = (self.replica.log(), writer.manifest());
        let local = backup::LocalLogSummary {
            size_bytes: log.size_bytes(),
            newer_segments: log.segments_above(Offset(manifest.end_offset)),
            is_damaged: log.is_damaged(),
        };
        if backup::needs_replacing(state, manifest, &local, self.work.deletes_orphans) {
            return Ok(true);
        }
        if !self.work.deletes_orphans
            || local.is_damaged
            || !backup::may_hold_compacted_values(manifest, &log.segments())
        {
            return Ok(false);
        }
        if backup::was_compacted_since(manifest, self.recordable_compacted_end(tier)) {
            return Ok(true);
        }
        let uploaded_ms = match writer.first_upload_ms().await {
            // The replacement mends a lost page.
            Err(TierError::Missing(_) | TierError::Damaged { .. }) => None,
            found => found?,
        };
        Ok(backup::must_purge_compacted_values(
            self.replica.log_config().max_compaction_lag_ms,
            uploaded_ms.map(|uploaded_ms| now_ms().saturating_sub(uploaded_ms)),
            tier.bucket.config().orphan_age_ms,
        ))
    }

    /// Deletes the objects below the log start: before retention too, which cannot get past a page that is lost.
    async fn trim_bucket(
        &self,
        writer: &mut PartitionWriter,
        tier: &TierWorker,
    ) -> Result<(), TierPassError> {
        self.raise_manifest_start(writer).await?;
        if self.work.applies_retention {
            self.apply_retention(writer, tier).await?;
            self.raise_manifest_start(writer).await?;
        }
        Ok(())
    }

    pub async fn raise_manifest_start(
        &self,
        writer: &mut PartitionWriter,
    ) -> Result<(), TierError> {
        let start = self.replica.log_start_offset().0;
        if writer.manifest().start_offset < start {
            writer.raise_start_offset(start).await?;
        }
        Ok(())
    }

    /// Applies the retention of the whole log. A hold raises the log start later, and the next pass follows it.
    async fn apply_retention(
        &self,
        writer: &PartitionWriter,
        tier: &TierWorker,
    ) -> Result<(), TierPassError> {
        let in_bucket = writer.segments_and_pages_oldest_first().await?;
        if let Some(segments) = rules::whole_log_extents(&self.replica, &in_bucket)
            && let Some(target) = retention_target_unless_held(&self.replica, segments, &*tier.hold)
        {
            let log_start_offset = self.raise_log_start(target).await?;
            tier.metrics.retention_runs.inc();
            info!(partition = %self.replica.log().name(), %log_start_offset, "partition retention deleted old records");
        }
        Ok(())
    }

    pub async fn raise_log_start(&self, offset: Offset) -> Result<Offset, AppendError> {
        self.replica
            .commit_log_start(&self.leadership, offset, Instant::now() + PROPOSE_TIMEOUT)
            .await
    }
}

/// Whether a leader may run on a copy of its broker's folder. An only voter elects itself there too, and would take the
/// manifest from the original. `holder` is the process that is registered under the broker's id.
fn may_be_cloned_broker(voter_count: usize, holder: Option<Uuid>, own: Uuid) -> bool {
    let has_this_folder = |holder: Uuid| holder == own || have_same_lock(holder, own) == Some(true);
    voter_count <= 1 && !holder.is_some_and(has_this_folder)
}

/// The state that describes what the manifest has.
pub fn state_from_manifest(state: TierState, manifest: &PartitionManifest) -> TierState {
    TierState {
        kept_offset: Offset(manifest.start_offset),
        end_offset: Offset(manifest.end_offset),
        size_bytes: manifest.size_bytes(),
        // A page has only the time of its newest segment.
        oldest_ms: manifest
            .segments
            .first()
            .filter(|_| manifest.pages.is_empty())
            .map_or(0, |first| first.newest_ms),
        ..state
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::incarnation::new_id_for_lock;

    use super::*;

    #[test]
    fn an_only_replica_writes_to_the_bucket_only_from_the_registered_folder() {
        let [original, restarted, clone] = ["a", "a", "b"].map(new_id_for_lock);
        assert!(!may_be_cloned_broker(1, Some(original), original));
        assert!(!may_be_cloned_broker(1, Some(original), restarted));
        assert!(may_be_cloned_broker(1, Some(original), clone));
        assert!(may_be_cloned_broker(1, None, clone));
        assert!(
            !may_be_cloned_broker(3, Some(original), clone),
            "a majority has elected it"
        );
    }
}
