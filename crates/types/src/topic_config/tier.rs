//! What a topic's configs say about the S3 tier, and Apache Kafka's rules for them (KIP-405, KIP-950).

use std::collections::BTreeMap;

use super::{
    InvalidTopicConfig, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_LOG_COPY_DISABLE,
    REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS,
    effective_number, effective_value, has_cleanup_policy,
};
use crate::cluster_image::{ClusterImage, Topic};

/// Stored with the configs of a topic that came from the bucket. It is no known config, so no request can set it.
pub const MOUNT: &str = "chronik.mount";
/// Stored in the same way for the schema registry's topic: the `take_over_count` of its manifest.
pub const TAKE_OVER_COUNT: &str = "chronik.take-over-count";
/// The stored configs that describe a topic's origin. They outlast every change, and no other topic inherits them.
pub const ORIGIN_CONFIGS: [&str; 2] = [MOUNT, TAKE_OVER_COUNT];
/// The value of a local retention that equals the topic's total retention.
pub const SAME_AS_RETENTION: i64 = -2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicTierConfig {
    pub is_enabled: bool,
    pub is_copy_disabled: bool,
    pub deletes_on_disable: bool,
    /// A negative value means no limit.
    pub local_retention_ms: i64,
    /// A negative value means no limit.
    pub local_retention_bytes: i64,
    pub mount: Option<TopicMountMode>,
}

/// How this cluster has mounted a topic that another cluster uploaded to the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicMountMode {
    /// It follows the other cluster's uploads, and never writes to the bucket.
    ReadOnly,
    /// It goes on where the other cluster's uploads ended.
    TakenOver,
}

impl TopicMountMode {
    pub fn name(self) -> &'static str {
        match self {
            TopicMountMode::ReadOnly => "read-only",
            TopicMountMode::TakenOver => "taken-over",
        }
    }
}

impl TopicTierConfig {
    pub fn new(configs: &BTreeMap<String, String>) -> TopicTierConfig {
        let is_set = |name| effective_value(configs, name) == "true";
        let local = |name, whole| match effective_number(configs, name) {
            SAME_AS_RETENTION => effective_number(configs, whole),
            own => own,
        };
        let mounts = [TopicMountMode::ReadOnly, TopicMountMode::TakenOver];
        TopicTierConfig {
            is_enabled: is_set(REMOTE_STORAGE_ENABLE),
            is_copy_disabled: is_set(REMOTE_LOG_COPY_DISABLE),
            deletes_on_disable: is_set(REMOTE_LOG_DELETE_ON_DISABLE),
            local_retention_ms: local(LOCAL_RETENTION_MS, RETENTION_MS),
            local_retention_bytes: local(LOCAL_RETENTION_BYTES, RETENTION_BYTES),
            mount: mounts
                .into_iter()
                .find(|mount| effective_value(configs, MOUNT) == mount.name()),
        }
    }

    pub fn is_read_only(&self) -> bool {
        self.mount == Some(TopicMountMode::ReadOnly)
    }

    /// Whether the bucket may have objects of the topic.
    pub fn may_have_objects(&self) -> bool {
        self.is_enabled || self.deletes_on_disable || self.mount.is_some()
    }
}

/// Whether a topic with these configs, defaults included, is compacted and not tiered. Its replicas then keep all its
/// records.
pub fn is_compacted_and_not_tiered(configs: &BTreeMap<String, String>) -> bool {
    has_cleanup_policy(configs, "compact")
        && effective_value(configs, REMOTE_STORAGE_ENABLE) != "true"
}

/// Whether the topic has a backup in the bucket, if the cluster has one. `remote.log.copy.disable` pauses it.
pub fn is_backed_up(image: &ClusterImage, topic: &Topic) -> bool {
    !topic.is_internal() && is_compacted_and_not_tiered(&image.configs_with_defaults(topic, None))
}

pub(super) fn check_consistency(
    configs: &BTreeMap<String, String>,
) -> Result<(), InvalidTopicConfig> {
    let tier = TopicTierConfig::new(configs);
    if !tier.is_enabled {
        return Ok(());
    }
    if has_cleanup_policy(configs, "compact") {
        return Err(InvalidTopicConfig::Tier(
            "remote.storage.enable cannot be used with cleanup.policy=compact: compacted topics are backed up to the \
             bucket without it".to_owned(),
        ));
    }
    let pairs = [
        (tier.local_retention_ms, LOCAL_RETENTION_MS, RETENTION_MS),
        (
            tier.local_retention_bytes,
            LOCAL_RETENTION_BYTES,
            RETENTION_BYTES,
        ),
    ];
    for (local, name, whole_name) in pairs {
        let whole = effective_number(configs, whole_name);
        if whole >= 0 && !(0..=whole).contains(&local) {
            return Err(InvalidTopicConfig::Tier(format!(
                "{name} ({local}) must not keep more than {whole_name} ({whole})"
            )));
        }
        if tier.is_copy_disabled && local != whole {
            return Err(InvalidTopicConfig::Tier(format!(
                "with remote.log.copy.disable, {name} must be -2 or equal to {whole_name}"
            )));
        }
    }
    Ok(())
}

/// Checks that a change does not delete records by accident.
pub fn check_transition(
    before: &TopicTierConfig,
    after: &TopicTierConfig,
) -> Result<(), InvalidTopicConfig> {
    let why = match before.is_enabled && !after.is_enabled {
        true if before.is_read_only() => {
            "a read-only topic has all its records in the bucket: delete the topic instead"
        }
        true if !after.deletes_on_disable => {
            "turning remote.storage.enable off deletes the records past the local retention that no disk has: set \
             remote.log.delete.on.disable=true as well, or keep them with remote.log.copy.disable=true"
        }
        _ => return Ok(()),
    };
    Err(InvalidTopicConfig::Tier(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(text: &str) -> BTreeMap<String, String> {
        let pairs = text
            .split_whitespace()
            .map(|pair| pair.split_once('=').unwrap());
        pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    #[test]
    fn kafkas_rules_apply_once_the_tier_is_on() {
        for (text, is_valid) in [
            ("local.retention.ms=1000 local.retention.bytes=5", true),
            (
                "retention.ms=-1 local.retention.ms=-1 cleanup.policy=",
                true,
            ),
            (
                "remote.log.copy.disable=true retention.ms=5 local.retention.ms=5",
                true,
            ),
            ("cleanup.policy=compact,delete", false),
            ("local.retention.ms=-1", false),
            ("retention.bytes=4 local.retention.bytes=5", false),
            ("remote.log.copy.disable=true local.retention.ms=5", false),
        ] {
            assert_eq!(check_consistency(&configs(text)), Ok(()));
            assert_eq!(
                check_consistency(&configs(&format!("remote.storage.enable=true {text}"))).is_ok(),
                is_valid,
                "{text}"
            );
        }
    }

    #[test]
    fn the_tier_is_turned_off_only_with_consent_to_the_deletion() {
        let of = |text| TopicTierConfig::new(&configs(text));
        let (on, off) = (
            of("remote.storage.enable=true"),
            of("remote.log.delete.on.disable=true"),
        );
        assert!(check_transition(&on, &of("")).is_err());
        assert_eq!(check_transition(&on, &off), Ok(()));
        assert!(
            check_transition(
                &of("remote.storage.enable=true chronik.mount=read-only"),
                &off
            )
            .is_err()
        );
    }
}
