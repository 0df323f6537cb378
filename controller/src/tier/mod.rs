//! The controllers' part of the S3 tier: backups, removing deleted topics from the bucket, mounting and restoring
//! topics, and status for operators. Brokers upload and read the records.
//!
//! Invariant: only the leader writes to the bucket. Nothing else that a controller does waits for the bucket.

mod adopt;
pub(crate) mod backup;
pub mod contents;
mod defaults;
pub(crate) mod groups;
pub mod health;
pub(crate) mod heartbeat;
mod mount;
mod purge;
mod repair;
mod restore;
pub(crate) mod rewind;
mod rights;
mod source;
pub mod status;
mod strays;

use chronik_proto::v1::{self, AdminError};
use chronik_tier::{Bucket, TierError};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::resource_configs::Configs;
use chronik_types::topic_config::tier::{self, TierConfig};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use parking_lot::{Mutex, MutexGuard};

pub use mount::mount_topic;
pub use repair::repair_bucket;
pub use restore::restore_cluster;

use crate::admin::Refused;
use crate::config::Config;
use crate::controller::Controller;
use crate::lanes;

pub const NO_BUCKET: &str =
    "the cluster has no bucket: set bucket.url for all controllers and brokers";

/// What the leader's tasks and the operators' requests share. One per controller.
#[derive(Default)]
pub struct TierWork {
    /// Held while topics change their owner or lose their objects, so that none is purged while it is mounted.
    turn: tokio::sync::Mutex<()>,
    health: Mutex<v1::BucketHealth>,
}

impl TierWork {
    /// What the leader's tasks found last.
    pub fn health(&self) -> MutexGuard<'_, v1::BucketHealth> {
        self.health.lock()
    }
}

/// Checks a topic's new configs against the cluster. `before` is empty for a new topic.
pub fn check_configs(
    config: &Config,
    image: &ClusterImage,
    name: &str,
    before: &Configs,
    after: &Configs,
) -> Result<(), Refused> {
    let refuse = |why: &str| Err(Refused::new(AdminError::InvalidConfig, why));
    let (before, after) = (TierConfig::new(before), TierConfig::new(after));
    match after.is_enabled && !before.is_enabled {
        true if config.bucket.url.is_none() => refuse(NO_BUCKET),
        // The tier came with the same release.
        true if !image.has_transactions() => {
            refuse("the tier can be used once all controllers and brokers have been upgraded")
        }
        true if [CONSUMER_OFFSETS, TRANSACTION_STATE].contains(&name) => {
            refuse("internal topics cannot use the tier")
        }
        _ => tier::check_change(&before, &after).or_else(|why| refuse(&why.to_string())),
    }
}

/// The leader's work. Never returns.
pub async fn run(controller: &Controller) {
    lanes::run(controller, lanes::Kind::Upkeep, |own| async move {
        keep_bucket(&own).await
    })
    .await;
}

async fn keep_bucket(controller: &Controller) {
    if let Some(bucket) = controller.bucket() {
        *controller.tier().health() = v1::BucketHealth::default();
        tokio::join!(
            backup::run(controller, bucket),
            heartbeat::run(controller, bucket),
            strays::run(controller, bucket),
            purge::run(controller, bucket),
            mount::follow_partitions(controller, bucket)
        );
    }
    std::future::pending().await
}

fn bucket_of(controller: &Controller) -> Result<&Bucket, Refused> {
    controller.bucket().ok_or_else(|| invalid(NO_BUCKET))
}

fn invalid(why: impl Into<String>) -> Refused {
    Refused::new(AdminError::InvalidRequest, why)
}

impl From<TierError> for Refused {
    fn from(error: TierError) -> Refused {
        Refused::new(AdminError::BucketFailed, error.to_string())
    }
}
