//! The controllers' part of the S3 tier: backups, removing deleted topics from the bucket, mounting and restoring
//! topics, and status for operators. Brokers upload and read the records.
//!
//! Invariant: only the leader writes to the bucket. Nothing else that a controller does waits for the bucket.

mod backup;
pub mod contents;
mod groups;
mod mount;
pub mod status;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use chronik_proto::v1::AdminError;
use chronik_tier::{Bucket, TierError, inventory};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::TopicId;
use chronik_types::resource_configs::{Configs, Resource, ResourceKind};
use chronik_types::topic_config::tier::{self, TierConfig};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

pub use mount::{mount_topic, restore_cluster};

use crate::admin::Refused;
use crate::command::Command;
use crate::config::Config;
use crate::controller::Controller;

pub const NO_BUCKET: &str =
    "the cluster has no bucket: set bucket.url for all controllers and brokers";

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
    if let Some(bucket) = controller.bucket() {
        tokio::join!(
            backup::run(controller, bucket),
            remove_deleted(controller, bucket)
        );
    }
    std::future::pending().await
}

/// Deletes the objects of deleted topics. A topic is forgotten once no object has appeared for `orphan-age-ms`: a
/// broker may upload until it learns of the deletion.
async fn remove_deleted(controller: &Controller, bucket: &Bucket) {
    let orphan_age = Duration::from_millis(bucket.config().orphan_age_ms);
    let mut empty_since: HashMap<String, Instant> = HashMap::new();
    loop {
        let image = controller.image();
        for name in image.resource_configs.of(ResourceKind::DeletedTopic).keys() {
            let since = empty_since.get(name).map(Instant::elapsed);
            let Some(topic_id) = name
                .parse()
                .ok()
                .map(TopicId)
                .filter(|_| since.is_none_or(|since| since >= orphan_age))
            else {
                continue;
            };
            match inventory::purge(bucket, topic_id, &image.cluster_id).await {
                Ok(false) if since.is_some() => {
                    let gone = Resource {
                        kind: ResourceKind::DeletedTopic,
                        name: name.clone(),
                        configs: Configs::new(),
                    };
                    if controller
                        .propose(Command::SetResourceConfigs(gone))
                        .await
                        .is_ok()
                    {
                        empty_since.remove(name);
                    }
                }
                Ok(_) => _ = empty_since.insert(name.clone(), Instant::now()),
                Err(error) => {
                    tracing::warn!(%topic_id, %error, "objects of a deleted topic cannot be deleted, will retry");
                    if error.is_of_bucket() {
                        break;
                    }
                }
            }
        }
        tokio::time::sleep(controller.config().bucket_interval()).await;
    }
}

impl From<TierError> for Refused {
    fn from(error: TierError) -> Refused {
        Refused::new(AdminError::BucketFailed, error.to_string())
    }
}
