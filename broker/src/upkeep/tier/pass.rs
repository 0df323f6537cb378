//! One pass of a leader over a partition: it raises the log start, brings the manifest up to date, uploads one object
//! and removes orphans.
//!
//! ```text
//!                                        if interrupted
//!  1. put the objects                    they are orphans, and the next pass uploads again
//!  2. replace the manifest               the next pass finds that, and goes on with 3
//!  3. commit the tier's new state        replicas may delete their local records
//! ```
//!
//! Invariant: objects are deleted only below a committed log start. A pass keeps nothing for the next one.

use std::sync::Arc;
use std::time::Duration;

use chronik_storage::StorageError;
use chronik_tier::TierError;
use chronik_tier::manifest::Manifest;
use chronik_tier::writer::Writer;
use chronik_types::offset::Offset;
use chronik_types::topic_config::tier::TierConfig;
use tokio::time::Instant;
use tracing::info;

use super::{Tier, mount, rules, upload};
use crate::replica::state_machine::now_ms;
use crate::replica::{AppendError, Leadership, LogStartError, Replica, TierState};

/// How long an entry may take to be committed.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Pass {
    pub replica: Arc<Replica>,
    pub leadership: Leadership,
    pub work: Work,
    pub planned: Instant,
}

/// What is due besides following changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    pub upload_until: Option<Offset>,
    pub retains: bool,
    pub cleans: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum PassError {
    #[error(transparent)]
    Bucket(#[from] TierError),
    #[error("the local log cannot be read: {0}")]
    Log(String),
    #[error(
        "the leader's metadata is older than the topic's configs: it cannot reach the controllers"
    )]
    OldImage,
    #[error(transparent)]
    NotLeading(#[from] LogStartError),
}

impl PassError {
    pub fn is_of_bucket(&self) -> bool {
        matches!(self, PassError::Bucket(error) if error.is_of_bucket())
    }
}

impl From<AppendError> for PassError {
    fn from(error: AppendError) -> PassError {
        PassError::NotLeading(error.into())
    }
}

impl From<StorageError> for PassError {
    fn from(error: StorageError) -> PassError {
        PassError::Log(error.to_string())
    }
}

impl Pass {
    /// Returns whether an object was uploaded.
    pub async fn run(&self, tier: &Tier) -> Result<bool, PassError> {
        let mut leadership = self.replica.leadership();
        let lost = async { drop(leadership.wait_for(|now| *now != self.leadership).await) };
        tokio::select! {
            biased;
            () = lost => Err(AppendError::NotLeader { leader: None }.into()),
            outcome = self.work(tier) => outcome,
        }
    }

    /// Commits a state, unless it is the present one.
    pub async fn publish(&self, state: TierState) -> Result<TierState, AppendError> {
        match self.replica.tier_state() == Some(state) {
            true => Ok(state),
            false => {
                self.replica
                    .publish_tier(&self.leadership, state, Instant::now() + PROPOSE_TIMEOUT)
                    .await
            }
        }
    }

    async fn work(&self, tier: &Tier) -> Result<bool, PassError> {
        let (replica, config) = (&self.replica, self.replica.log_config());
        if config.tier.is_read_only() || replica.is_mounting() {
            return mount::follow(self, &tier.bucket).await.map(|()| false);
        }
        let image = tier.image.load_full();
        let topic = image
            .topic(config.place.topic_id)
            .ok_or(AppendError::NotLeader { leader: None })?;
        let is_enabled = TierConfig::new(&topic.configs).is_enabled;
        let state = self.open_or_close(is_enabled, image.revision).await?;
        let own = Manifest {
            cluster_id: image.cluster_id.clone(),
            topic: topic.name.to_string(),
            log_id: state.log_id,
            leader_epoch: self.leadership.leader_epoch.0,
            start_offset: state.start_offset.0,
            end_offset: state.end_offset.max(state.start_offset).0,
            ..Manifest::default()
        };
        // Before the manifest is read, so that it is not out of date by the time of the upload.
        let _turn = match self.work.upload_until {
            Some(_) => tier.uploads.acquire().await.ok(),
            None => None,
        };
        let open = || Writer::open(tier.bucket.clone(), config.place, own.clone());
        let mut writer = open().await?;
        let trimmed = self.trim(&mut writer, tier).await;
        match trimmed {
            Ok(()) => {}
            // A page that cannot be read must not stop the uploads.
            Err(PassError::Bucket(TierError::Missing(_) | TierError::Damaged { .. })) => {
                writer = open().await?
            }
            Err(error) => return Err(error),
        }
        let has_uploaded = match self.work.upload_until {
            Some(until) => upload::run(tier, replica, &mut writer, until).await?,
            None => false,
        };
        let before = replica.tier_state().unwrap_or(state);
        self.publish(with_manifest(before, writer.manifest()))
            .await?;
        if self.work.cleans {
            let count = writer
                .clean(now_ms().saturating_sub_unsigned(tier.bucket.config().orphan_age_ms))
                .await?;
            if count > 0 {
                info!(raft_group_id = %replica.group_id(), count, "deleted objects that no manifest names");
            }
        }
        trimmed.map(|()| has_uploaded)
    }

    /// Follows `remote.storage.enable`. When it goes off, the log starts where this replica's local log does. The
    /// objects above that stay until retention deletes them, because other replicas may have no local copy.
    async fn open_or_close(&self, is_enabled: bool, revision: u64) -> Result<TierState, PassError> {
        let first = TierState {
            log_id: rand::random::<u64>().max(1),
            is_closed: !is_enabled,
            revision,
            ..TierState::default()
        };
        let turned = || {
            let state = self.replica.tier_state().unwrap_or(first);
            state
                .turned(is_enabled, revision)
                .ok_or(PassError::OldImage)
        };
        if turned()?.is_closed
            && self
                .replica
                .tier_state()
                .is_some_and(|state| !state.is_closed)
        {
            self.raise_log_start(self.replica.local_start_offset())
                .await?;
        }
        Ok(self.publish(turned()?).await?)
    }

    /// Deletes the objects below the log start: before retention too, which cannot get past a page that is lost.
    async fn trim(&self, writer: &mut Writer, tier: &Tier) -> Result<(), PassError> {
        self.follow_log_start(writer).await?;
        if self.work.retains {
            self.retain(writer, tier).await?;
            self.follow_log_start(writer).await?;
        }
        Ok(())
    }

    async fn follow_log_start(&self, writer: &mut Writer) -> Result<(), TierError> {
        let start = self.replica.log_start_offset().0;
        if writer.manifest().start_offset < start {
            writer.raise_start(start).await?;
        }
        Ok(())
    }

    /// Applies the retention of the whole log.
    async fn retain(&self, writer: &Writer, tier: &Tier) -> Result<(), PassError> {
        let segments = writer.oldest_first().await?;
        if let Some(target) = rules::retention_target(&self.replica, &segments, now_ms()) {
            let log_start_offset = self.raise_log_start(target).await?;
            tier.metrics.retention_runs.inc();
            info!(raft_group_id = %self.replica.group_id(), %log_start_offset, "partition retention deleted old records");
        }
        Ok(())
    }

    async fn raise_log_start(&self, offset: Offset) -> Result<Offset, LogStartError> {
        self.replica
            .raise_log_start(Some(offset), Instant::now() + PROPOSE_TIMEOUT)
            .await
    }
}

/// The state that says what the manifest has.
pub fn with_manifest(state: TierState, manifest: &Manifest) -> TierState {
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
