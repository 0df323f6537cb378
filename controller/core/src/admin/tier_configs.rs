//! Checks the configs of the S3 tier against what the cluster has.

use chronik_controller_metadata::config::Config;
use chronik_controller_metadata::refused::Refused;
use chronik_proto::v1::AdminError;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::resource_configs::Configs;
use chronik_types::topic_config::tier::{self, TierConfig};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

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
