//! Checks the configs of the S3 tier against what the cluster has.

use chronik_controller_metadata::admin_refusal::AdminRefusal;
use chronik_controller_metadata::config::Config;
use chronik_proto::v1::AdminError;
use chronik_types::cluster_image::{ClusterImage, Topic};
use chronik_types::resource_configs::ConfigValues;
use chronik_types::topic_config::tier::{self, TopicTierConfig};
use chronik_types::topic_name::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use crate::broker_calls::{LOCAL_START, LOG_START, offsets_for_timestamp};
use crate::controller::ControllerHandle;

pub const NO_BUCKET: &str =
    "the cluster has no bucket: set bucket.url for all controllers and brokers";

/// A refusal names the offsets of at most this many partitions.
const NAMED_PARTITIONS_MAX: usize = 10;

/// Checks a topic's new configs against the cluster. `before` is empty for a new topic.
pub fn check_configs(
    config: &Config,
    name: &str,
    before: &ConfigValues,
    after: &ConfigValues,
) -> Result<(), AdminRefusal> {
    let refuse = |why: &str| Err(AdminRefusal::new(AdminError::InvalidConfig, why));
    let (before, after) = (TopicTierConfig::new(before), TopicTierConfig::new(after));
    match after.is_enabled && !before.is_enabled {
        true if config.bucket.url.is_none() => refuse(NO_BUCKET),
        true if [CONSUMER_OFFSETS, TRANSACTION_STATE].contains(&name) => {
            refuse("internal topics cannot use the tier")
        }
        _ => tier::check_transition(&before, &after).or_else(|why| refuse(&why.to_string())),
    }
}

/// Like `check_configs`, for a topic that exists. A refusal to turn the tier off names the offsets that it could
/// delete. While only the bucket has some records, the configs must show that, or a recovery would ignore them.
pub(crate) async fn check_config_change(
    controller: &ControllerHandle,
    image: &ClusterImage,
    topic: &Topic,
    next: &ConfigValues,
) -> Result<(), AdminRefusal> {
    let (config, before) = (controller.config(), TopicTierConfig::new(&topic.configs));
    if let Err(mut refused) = check_configs(config, &topic.name, &topic.configs, next) {
        if before.is_enabled {
            let cold = describe_cold_offsets(controller, image, topic).await;
            refused.message += "; ";
            refused.message += cold
                .as_deref()
                .unwrap_or("the leaders' disks have all records now");
        }
        return Err(refused);
    }
    let hides_objects = before.may_have_objects() && !TopicTierConfig::new(next).may_have_objects();
    if hides_objects
        && config.bucket.url.is_some()
        && let Some(cold) = describe_cold_offsets(controller, image, topic).await
    {
        let why = format!(
            "remote.log.delete.on.disable must stay true while only the bucket has some records: {cold}"
        );
        return Err(AdminRefusal::new(AdminError::InvalidConfig, why));
    }
    Ok(())
}

/// Describes the records that the leaders' disks do not have, if any. Turning the tier off deletes no others.
async fn describe_cold_offsets(
    controller: &ControllerHandle,
    image: &ClusterImage,
    topic: &Topic,
) -> Option<String> {
    let partitions = Vec::from_iter(&topic.partitions);
    let (starts, local_starts) = tokio::join!(
        offsets_for_timestamp(controller, image, &partitions, LOG_START),
        offsets_for_timestamp(controller, image, &partitions, LOCAL_START),
    );
    let mut ranges = Vec::from_iter(partitions.iter().filter_map(|one| {
        let (group, index) = (&one.raft_group_id, one.partition);
        match starts.get(group).zip(local_starts.get(group)) {
            Some((first, end)) if end <= first => None,
            Some((first, end)) => Some(format!(
                "offsets {first} to {} of partition {index}",
                end - 1
            )),
            None => Some(format!(
                "unknown offsets of partition {index}, whose leader does not respond"
            )),
        }
    }));
    if ranges.is_empty() {
        return None;
    }
    if ranges.len() > NAMED_PARTITIONS_MAX {
        let more = ranges.split_off(NAMED_PARTITIONS_MAX).len();
        ranges.push(format!(
            "offsets of {more} more partitions (see `chronik tier status`)"
        ));
    }
    Some(format!("the leaders' disks lack {}", ranges.join(", ")))
}
