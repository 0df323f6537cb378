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
pub(crate) mod offset_restore;
mod purge;
mod repair;
mod restore;
pub(crate) mod rewind;
mod rights;
pub mod service;
mod source;
pub mod status;
mod strays;

use chronik_proto::v1::{self, AdminError};
use chronik_tier::{Bucket, TierError};

pub use mount::mount_topic;
pub use repair::repair_bucket;
pub use restore::restore_cluster;

use crate::admin::tier_configs::NO_BUCKET;
use crate::controller::{Controller, lanes};
use crate::refused::Refused;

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
            offset_restore::run(controller, bucket),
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
