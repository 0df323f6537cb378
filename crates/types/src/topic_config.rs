//! Topic configs: their names, valid values and meanings. They are those of Apache Kafka, so its
//! tools and documentation apply.
//!
//! Invariant: the typed getters can parse every value that `canonical_value` returns. They parse at each call, so
//! callers keep the result until the topic changes.

mod known;
pub mod tier;
mod validation;

use std::collections::BTreeMap;

use crate::cluster_image::Partition;
use crate::record_batch::CompressionType;
use crate::resource_configs::ConfigValues;
use crate::resource_configs::split_list;

pub use known::TOPIC_CONFIGS;
pub use validation::*;

/// Format and valid values of a config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigKind {
    /// A 64-bit number in a closed range.
    Long {
        min: i64,
        max: i64,
    },
    /// A 32-bit number in a closed range.
    Int {
        min: i64,
        max: i64,
    },
    /// Like `Int`, or -1.
    LevelOrDefault {
        min: i64,
        max: i64,
    },
    /// A decimal fraction in a closed range, given in thousandths.
    Double {
        min_thousandths: i64,
        max_thousandths: i64,
    },
    Boolean,
    /// A comma-separated list of the given words. Repetitions are dropped.
    List(&'static [&'static str]),
    /// A comma-separated list of `partition:broker`, or `*`.
    Replicas,
    /// A comma-separated list of a few different names.
    Names,
    /// A comma-separated list of `address:count`. Kafka's tools treat it as one string.
    AddressCounts,
    /// Exactly one of the given words.
    OneOf(&'static [&'static str]),
    /// The name of a context in the schema registry.
    SchemaContext,
    /// The start of a topic's name, or nothing.
    TopicPrefix,
}

impl ConfigKind {
    /// Whether words can be appended to a value and removed from it.
    pub fn is_list(self) -> bool {
        matches!(
            self,
            ConfigKind::List(_) | ConfigKind::Replicas | ConfigKind::Names
        )
    }
}

/// One known topic config.
#[derive(Debug, Clone, Copy)]
pub struct ConfigKey {
    pub name: &'static str,
    /// Apache Kafka's broker config that sets the default for all topics.
    pub broker_name: Option<&'static str>,
    pub default: &'static str,
    pub kind: ConfigKind,
    /// Whether the value has an effect. If not, it is still checked, stored and described.
    pub has_effect: bool,
    pub documentation: &'static str,
}

impl ConfigKey {
    /// Whether Apache Kafka has this config. Kafka's clients see the others only where they are set.
    pub fn exists_in_kafka(&self) -> bool {
        let own = [
            DELETE_PROTECTION_ENABLE,
            LEADER_RACKS,
            RETENTION_HOLD_BYTES,
            RETENTION_HOLD_GROUPS,
        ];
        !own.contains(&self.name) && !REGISTRY_CONFIGS.contains(&self.name)
    }
}

pub const CLEANUP_POLICY: &str = "cleanup.policy";
pub const COMPRESSION_GZIP_LEVEL: &str = "compression.gzip.level";
pub const COMPRESSION_LZ4_LEVEL: &str = "compression.lz4.level";
pub const COMPRESSION_TYPE: &str = "compression.type";
pub const COMPRESSION_ZSTD_LEVEL: &str = "compression.zstd.level";
pub const DEAD_LETTER_GROUP_ENABLE: &str = "errors.deadletterqueue.group.enable";
pub const DELETE_PROTECTION_ENABLE: &str = "delete.protection.enable";
pub const DELETE_RETENTION_MS: &str = "delete.retention.ms";
pub const FOLLOWER_THROTTLED_REPLICAS: &str = "follower.replication.throttled.replicas";
pub const LEADER_RACKS: &str = "leader.racks";
pub const LEADER_THROTTLED_REPLICAS: &str = "leader.replication.throttled.replicas";
pub const LOCAL_RETENTION_BYTES: &str = "local.retention.bytes";
pub const LOCAL_RETENTION_MS: &str = "local.retention.ms";
pub const MAX_COMPACTION_LAG_MS: &str = "max.compaction.lag.ms";
pub const MAX_DECOMPRESSED_MESSAGE_BYTES: &str = "max.decompressed.message.bytes";
pub const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
pub const MESSAGE_TIMESTAMP_AFTER_MAX_MS: &str = "message.timestamp.after.max.ms";
pub const MESSAGE_TIMESTAMP_BEFORE_MAX_MS: &str = "message.timestamp.before.max.ms";
pub const MESSAGE_TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub const MIN_CLEANABLE_DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
pub const MIN_COMPACTION_LAG_MS: &str = "min.compaction.lag.ms";
pub const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
pub const REMOTE_COPY_LAG_BYTES: &str = "remote.copy.lag.bytes";
pub const REMOTE_COPY_LAG_MS: &str = "remote.copy.lag.ms";
pub const REMOTE_LOG_COPY_DISABLE: &str = "remote.log.copy.disable";
pub const REMOTE_LOG_DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub const RETENTION_BYTES: &str = "retention.bytes";
pub const RETENTION_HOLD_BYTES: &str = "retention.hold.bytes";
pub const RETENTION_HOLD_GROUPS: &str = "retention.hold.groups";
pub const RETENTION_MS: &str = "retention.ms";
pub const SEGMENT_BYTES: &str = "segment.bytes";
pub const SEGMENT_MS: &str = "segment.ms";

/// Most names in a `ConfigKind::Names`.
const NAMES_MAX: usize = 16;
/// Longest value of any config, as in Apache Kafka.
pub const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// Whether the topic's retention hold names this group.
pub fn is_held_for_group(configs: &BTreeMap<String, String>, group: &str) -> bool {
    crate::resource_configs::split_list(effective_value(configs, RETENTION_HOLD_GROUPS))
        .contains(&group)
}

/// Why a config was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTopicConfig {
    #[error("Unknown topic config name: {0}")]
    UnknownKey(String),
    #[error("Invalid value {value} for configuration {name}: expected {expected}")]
    InvalidValue {
        name: &'static str,
        value: String,
        expected: String,
    },
    #[error("min.compaction.lag.ms ({min}) is above max.compaction.lag.ms ({max})")]
    CompactionLags { min: i64, max: i64 },
    #[error("{0}")]
    Tier(String),
    /// What the topic lacks.
    #[error(
        "a topic with schema.registry.store=true holds the registry's schemas, and must have {0}: otherwise, unset \
         schema.registry.store"
    )]
    RegistryStore(&'static str),
}

/// The known config with this name.
pub fn find_key(name: &str) -> Option<&'static ConfigKey> {
    let at = TOPIC_CONFIGS.binary_search_by(|key| key.name.cmp(name));
    at.ok().map(|at| &TOPIC_CONFIGS[at])
}

/// Checks a value, and returns it in the form that is stored and described: without spaces, leading
/// zeros and the like.
pub fn canonical_value(name: &str, value: &str) -> Result<String, InvalidTopicConfig> {
    let key = find_key(name).ok_or_else(|| InvalidTopicConfig::UnknownKey(name.to_owned()))?;
    parse_value(key.kind, value.trim()).map_err(|expected| InvalidTopicConfig::InvalidValue {
        name: key.name,
        value: value.to_owned(),
        expected,
    })
}

/// Checks rules that involve several configs of a topic.
pub fn check_consistency(configs: &BTreeMap<String, String>) -> Result<(), InvalidTopicConfig> {
    let min = effective_number(configs, MIN_COMPACTION_LAG_MS);
    let max = effective_number(configs, MAX_COMPACTION_LAG_MS);
    if min > max {
        return Err(InvalidTopicConfig::CompactionLags { min, max });
    }
    validation::check_registry_cleanup_policy(configs)?;
    tier::check_consistency(configs)
}

/// Returns the canonical form of a trimmed value, or a description of valid values.
pub(crate) fn parse_value(kind: ConfigKind, value: &str) -> Result<String, String> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(format!("at most {VALUE_BYTES_MAX} bytes"));
    }
    let number = |min: i64, max: i64| match value.parse::<i64>() {
        Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
        _ => Err(match max {
            i64::MAX => format!("a number of at least {min}"),
            _ => format!("a number from {min} to {max}"),
        }),
    };
    match kind {
        ConfigKind::Long { min, max } | ConfigKind::Int { min, max } => number(min, max),
        ConfigKind::LevelOrDefault { min, max } => match value {
            "-1" => Ok(value.to_owned()),
            _ => number(min, max).map_err(|expected| format!("{expected}, or -1")),
        },
        ConfigKind::Double {
            min_thousandths,
            max_thousandths,
        } => {
            let min = min_thousandths as f64 / 1000.0;
            let max = max_thousandths as f64 / 1000.0;
            match value.parse::<f64>() {
                // `Debug` writes 1.0 as Kafka does; `Display` would write 1.
                Ok(number) if (min..=max).contains(&number) => Ok(format!("{number:?}")),
                _ => Err(format!("a fraction from {min} to {max}")),
            }
        }
        ConfigKind::Boolean => match value.to_ascii_lowercase() {
            value if value == "true" || value == "false" => Ok(value),
            _ => Err("true or false".to_owned()),
        },
        ConfigKind::List(known) => {
            let mut distinct = Vec::new();
            for word in split_list(value) {
                if !known.contains(&word) {
                    return Err(format!("a comma-separated list of {}", known.join(", ")));
                }
                if !distinct.contains(&word) {
                    distinct.push(word);
                }
            }
            Ok(distinct.join(","))
        }
        ConfigKind::Replicas => {
            let words = split_list(value);
            if value == "*" || words.iter().all(|word| is_partition_broker_pair(word)) {
                Ok(words.join(","))
            } else {
                Err("a comma-separated list of partition:broker, or *".to_owned())
            }
        }
        ConfigKind::Names => parse_name_list(value),
        ConfigKind::SchemaContext => validation::canonical_context(value),
        ConfigKind::TopicPrefix => match crate::topic_name::check(&format!("{value}x")) {
            Ok(()) => Ok(value.to_owned()),
            Err(why) => Err(format!("the start of a topic's name: {why}")),
        },
        ConfigKind::AddressCounts => crate::connection_limits::canonical_overrides(value),
        ConfigKind::OneOf(words) => match words.contains(&value) {
            true => Ok(value.to_owned()),
            false => Err(format!("one of {}", words.join(", "))),
        },
    }
}

fn parse_name_list(list: &str) -> Result<String, String> {
    let names = split_list(list);
    let is_valid = |(index, name): (usize, &&str)| {
        !name.is_empty() && !name.contains(char::is_control) && !names[..index].contains(name)
    };
    if names.len() > NAMES_MAX || !names.iter().enumerate().all(is_valid) {
        return Err(format!(
            "a comma-separated list of at most {NAMES_MAX} different names"
        ));
    }
    Ok(names.join(","))
}

fn is_partition_broker_pair(word: &str) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    word.split_once(':')
        .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

/// The effective value: the topic's own, or the default. Empty for an unknown config.
pub fn effective_value<'a>(configs: &'a BTreeMap<String, String>, name: &str) -> &'a str {
    match configs.get(name) {
        Some(value) => value.trim(),
        None => find_key(name).map_or("", |key| key.default),
    }
}

/// The effective value as clients see it. Earlier versions stored values without changing their form.
pub fn described_value(configs: &BTreeMap<String, String>, key: &ConfigKey) -> String {
    let value = effective_value(configs, key.name);
    parse_value(key.kind, value).unwrap_or_else(|_| value.to_owned())
}

/// The effective value of a numeric config. If the stored value does not parse, the default is used; `canonical_value`
/// prevents that for values set through the controllers.
pub fn effective_number(configs: &BTreeMap<String, String>, name: &str) -> i64 {
    let default = || {
        find_key(name)
            .and_then(|key| key.default.parse().ok())
            .unwrap_or(0)
    };
    effective_value(configs, name)
        .parse()
        .unwrap_or_else(|_| default())
}

/// The effective value of a fraction, in thousandths, rounded down. Otherwise like `effective_number`.
pub fn effective_thousandths(configs: &BTreeMap<String, String>, name: &str) -> i64 {
    let parse = |value: &str| {
        let fraction: f64 = value.parse().ok()?;
        // The cast saturates, and turns "not a number" into 0.
        Some((fraction * 1000.0) as i64)
    };
    let default = || {
        find_key(name)
            .and_then(|key| parse(key.default))
            .unwrap_or_default()
    };
    parse(effective_value(configs, name)).unwrap_or_else(default)
}

/// Whether a config that is off by default is on.
pub fn is_enabled(configs: &BTreeMap<String, String>, name: &str) -> bool {
    let value = configs.get(name);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// Whether the topic's cleanup.policy contains `word` (`delete` or `compact`).
pub fn has_cleanup_policy(configs: &BTreeMap<String, String>, word: &str) -> bool {
    split_list(effective_value(configs, CLEANUP_POLICY)).contains(&word)
}

/// The word that the topic's cleanup.policy lacks for this config to apply.
pub fn missing_cleanup_policy(configs: &ConfigValues, name: &str) -> Option<&'static str> {
    let needed = match name {
        RETENTION_MS | RETENTION_BYTES | RETENTION_HOLD_GROUPS | RETENTION_HOLD_BYTES => "delete",
        DELETE_RETENTION_MS
        | MAX_COMPACTION_LAG_MS
        | MIN_CLEANABLE_DIRTY_RATIO
        | MIN_COMPACTION_LAG_MS => "compact",
        _ => return None,
    };
    (!has_cleanup_policy(configs, needed)).then_some(needed)
}

/// How a leader must compress the batches of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicCompression {
    pub compression: CompressionType,
    /// Level of this compression: gzip 1 to 9, zstd -131072 to 22. `None` means the default, or that there are no
    /// levels.
    pub level: Option<i32>,
}

/// The compression that compression.type and its level require. With `None`, batches keep the producer's compression.
pub fn compression(configs: &BTreeMap<String, String>) -> Option<TopicCompression> {
    let level = |name| i32::try_from(effective_number(configs, name)).ok();
    let (compression, level) = match effective_value(configs, COMPRESSION_TYPE) {
        "uncompressed" => (CompressionType::None, None),
        "gzip" => (
            CompressionType::Gzip,
            level(COMPRESSION_GZIP_LEVEL).filter(|level| *level != -1),
        ),
        "snappy" => (CompressionType::Snappy, None),
        "lz4" => (CompressionType::Lz4, None),
        "zstd" => (CompressionType::Zstd, level(COMPRESSION_ZSTD_LEVEL)),
        _ => return None,
    };
    Some(TopicCompression { compression, level })
}

#[cfg(test)]
#[path = "topic_config/topic_config_test.rs"]
mod tests;
impl Partition {
    /// In-sync replicas that acks=all needs: `min.insync.replicas`, or all replicas if the
    /// partition has fewer. During a move, it is capped at the smaller of the old and the new replica
    /// count, so that writes continue at every step.
    pub fn min_insync_replicas(&self, configs: &ConfigValues) -> usize {
        let configured = effective_number(configs, MIN_INSYNC_REPLICAS);
        let configured = usize::try_from(configured).unwrap_or(1);
        let replica_count = self.established_replica_count();
        configured
            .min(replica_count)
            .min(self.target_replicas().len())
            .max(1)
    }
}
