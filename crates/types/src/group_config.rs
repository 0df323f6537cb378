//! Configs that a single group can have, with the names, defaults and ranges of Apache Kafka 4.4, and three of our
//! own for delays.
//!
//! Invariant: a value that `canonical_value` accepts can be read by the other functions.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

use crate::resource_configs::{ConfigValues, split_list};
use crate::topic_name;

pub const CONSUMER_ASSIGNMENT_INTERVAL_MS: &str = "consumer.assignment.interval.ms";
pub const CONSUMER_HEARTBEAT_INTERVAL_MS: &str = "consumer.heartbeat.interval.ms";
pub const CONSUMER_SESSION_TIMEOUT_MS: &str = "consumer.session.timeout.ms";
pub const DEAD_LETTER_COPY_RECORD: &str = "errors.deadletterqueue.copy.record.enable";
pub const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
pub const SHARE_ASSIGNMENT_INTERVAL_MS: &str = "share.assignment.interval.ms";
pub const SHARE_AUTO_OFFSET_RESET: &str = "share.auto.offset.reset";
pub const SHARE_DELIVERY_COUNT_LIMIT: &str = "share.delivery.count.limit";
pub const SHARE_DELIVERY_DELAY_MS: &str = "share.delivery.delay.ms";
pub const SHARE_HEARTBEAT_INTERVAL_MS: &str = "share.heartbeat.interval.ms";
pub const SHARE_ISOLATION_LEVEL: &str = "share.isolation.level";
pub const SHARE_MAX_RECORD_LOCKS: &str = "share.partition.max.record.locks";
pub const SHARE_RECORD_LOCK_DURATION_MS: &str = "share.record.lock.duration.ms";
pub const SHARE_REDELIVERY_BACKOFF_MAX_MS: &str = "share.redelivery.backoff.max.ms";
pub const SHARE_REDELIVERY_BACKOFF_MS: &str = "share.redelivery.backoff.ms";
pub const SHARE_RENEW_ACKNOWLEDGE_ENABLE: &str = "share.renew.acknowledge.enable";
pub const SHARE_SESSION_TIMEOUT_MS: &str = "share.session.timeout.ms";

/// The widest ranges that brokers accept, for their defaults and with `GroupConfigRanges::Wide`.
pub const ASSIGNMENT_INTERVALS_MS: RangeInclusive<u32> = 0..=HOUR_MS;
pub const HEARTBEAT_INTERVALS_MS: RangeInclusive<u32> = 10..=HOUR_MS;
pub const SESSION_TIMEOUTS_MS: RangeInclusive<u32> = 100..=24 * HOUR_MS;
pub const LOCK_DURATIONS_MS: RangeInclusive<u32> = 1_000..=HOUR_MS;
pub const DELIVERY_COUNT_LIMITS: RangeInclusive<u32> = 2..=25;
pub const RECORD_LOCKS: RangeInclusive<u32> = 100..=10_000;
const HOUR_MS: u32 = 3_600_000;

#[derive(Debug)]
pub struct GroupConfigKey {
    pub name: &'static str,
    /// Brokers have a setting for the default of each of Kafka's numbers that has an effect.
    pub default: &'static str,
    pub kind: GroupConfigKind,
    pub origin: ConfigOrigin,
    pub documentation: &'static str,
}

/// Where a config comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigOrigin {
    Kafka,
    /// Kafka 4.4 accepts it, but describes it only where it is set.
    KafkaInternal,
    /// Kafka's clients see it only where it is set.
    Chronik,
}

#[derive(Debug)]
pub enum GroupConfigKind {
    /// The range that Apache Kafka accepts by default, and the widest one.
    Number(RangeInclusive<u32>, RangeInclusive<u32>),
    Boolean,
    OneOf(&'static [&'static str]),
    OffsetReset,
    /// The name of a topic that is not internal, or nothing.
    TopicName,
    Text,
    /// Comma-separated words.
    List,
}

/// Which ranges apply to numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupConfigRanges {
    Kafka,
    Wide,
}

/// Where a share group begins to read a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

const ASSIGNMENT_INTERVAL_KIND: GroupConfigKind =
    GroupConfigKind::Number(0..=15_000, ASSIGNMENT_INTERVALS_MS);
const HEARTBEAT_INTERVAL_KIND: GroupConfigKind =
    GroupConfigKind::Number(5_000..=15_000, HEARTBEAT_INTERVALS_MS);
const SESSION_TIMEOUT_KIND: GroupConfigKind =
    GroupConfigKind::Number(45_000..=60_000, SESSION_TIMEOUTS_MS);
const ANY_NUMBER: GroupConfigKind =
    GroupConfigKind::Number(0..=i32::MAX as u32, 0..=i32::MAX as u32);
const OFFLOAD_DOC: &str = "No effect: long work always leaves the broker's shard";
const STREAMS_DOC: &str = "No effect: there are no streams groups";

macro_rules! keys {
    (@origin) => { ConfigOrigin::Kafka };
    (@origin $origin:ident) => { ConfigOrigin::$origin };
    ($($name:expr, $default:literal, $kind:expr, $documentation:expr $(, $origin:ident)?;)*) => {
        &[$(GroupConfigKey {
            name: $name, default: $default, kind: $kind, origin: keys!(@origin $($origin)?), documentation: $documentation
        }),*]
    };
}

/// Ordered by name.
pub const GROUP_CONFIGS: &[GroupConfigKey] = keys! {
    CONSUMER_ASSIGNMENT_INTERVAL_MS, "1000", ASSIGNMENT_INTERVAL_KIND,
        "Least time between two computations of a consumer group's assignment";
    "consumer.assignor.offload.enable", "true", GroupConfigKind::Boolean, OFFLOAD_DOC, KafkaInternal;
    CONSUMER_HEARTBEAT_INTERVAL_MS, "5000", HEARTBEAT_INTERVAL_KIND, "Time between two heartbeats of a consumer group's member";
    CONSUMER_SESSION_TIMEOUT_MS, "45000", SESSION_TIMEOUT_KIND, "A consumer group removes a member that is silent for this long";
    DEAD_LETTER_COPY_RECORD, "false", GroupConfigKind::Boolean,
        "Whether a dead letter has the key and the value of its record";
    DEAD_LETTER_TOPIC, "", GroupConfigKind::TopicName,
        "The topic that gets a letter for each record that a share group rejects or gives up";
    SHARE_ASSIGNMENT_INTERVAL_MS, "1000", ASSIGNMENT_INTERVAL_KIND,
        "Least time between two computations of a share group's assignment";
    "share.assignor.offload.enable", "true", GroupConfigKind::Boolean, OFFLOAD_DOC, KafkaInternal;
    SHARE_AUTO_OFFSET_RESET, "latest", GroupConfigKind::OffsetReset,
        "Where a share group begins to read a partition: latest, earliest, or by_duration:PnDTnHnMnS. If it is not \
         set, earliest applies to a topic whose retention.hold.groups names the group";
    SHARE_DELIVERY_COUNT_LIMIT, "5", GroupConfigKind::Number(2..=10, DELIVERY_COUNT_LIMITS),
        "A record is given up after so many deliveries";
    SHARE_DELIVERY_DELAY_MS, "0", ANY_NUMBER, "A share group gets a record only once it is this old", Chronik;
    SHARE_HEARTBEAT_INTERVAL_MS, "5000", HEARTBEAT_INTERVAL_KIND, "Time between two heartbeats of a share group's member";
    SHARE_ISOLATION_LEVEL, "read_uncommitted", GroupConfigKind::OneOf(&["read_committed", "read_uncommitted"]),
        "Whether a share group gets records of open and aborted transactions";
    SHARE_MAX_RECORD_LOCKS, "2000", GroupConfigKind::Number(100..=4_000, RECORD_LOCKS),
        "How many offsets a share group may be ahead of a partition's oldest unfinished record";
    SHARE_RECORD_LOCK_DURATION_MS, "30000", GroupConfigKind::Number(15_000..=60_000, LOCK_DURATIONS_MS),
        "A record that is not acknowledged within this time is delivered again";
    SHARE_REDELIVERY_BACKOFF_MAX_MS, "300000", ANY_NUMBER, "The pause before a redelivery grows up to this", Chronik;
    SHARE_REDELIVERY_BACKOFF_MS, "0", ANY_NUMBER,
        "Pause before the second delivery of a record. It doubles with each further one", Chronik;
    SHARE_RENEW_ACKNOWLEDGE_ENABLE, "true", GroupConfigKind::Boolean, "Whether members may renew the locks of their records";
    SHARE_SESSION_TIMEOUT_MS, "45000", SESSION_TIMEOUT_KIND, "A share group removes a member that is silent for this long";
    "streams.acceptable.recovery.lag", "10000", ANY_NUMBER, STREAMS_DOC, KafkaInternal;
    "streams.assignment.interval.ms", "1000", ASSIGNMENT_INTERVAL_KIND, STREAMS_DOC;
    "streams.assignor.name", "", GroupConfigKind::Text, STREAMS_DOC;
    "streams.assignor.offload.enable", "true", GroupConfigKind::Boolean, STREAMS_DOC, KafkaInternal;
    "streams.heartbeat.interval.ms", "5000", HEARTBEAT_INTERVAL_KIND, STREAMS_DOC;
    "streams.initial.rebalance.delay.ms", "3000", ANY_NUMBER, STREAMS_DOC;
    "streams.num.standby.replicas", "0", GroupConfigKind::Number(0..=2, 0..=100), STREAMS_DOC;
    "streams.num.warmup.replicas", "2", GroupConfigKind::Number(0..=20, 0..=100), STREAMS_DOC, KafkaInternal;
    "streams.rack.aware.assignment.tags", "", GroupConfigKind::List, STREAMS_DOC;
    "streams.session.timeout.ms", "45000", SESSION_TIMEOUT_KIND, STREAMS_DOC;
    "streams.task.offset.interval.ms", "60000", ANY_NUMBER, STREAMS_DOC, KafkaInternal;
};

/// Why a group config was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGroupConfig {
    #[error("Unknown group config name: {name}")]
    UnknownKey { name: String },
    #[error("{name} must be a number from {min} to {max}")]
    OutOfRange {
        name: &'static str,
        min: u32,
        max: u32,
    },
    /// The number is outside Kafka's range, but inside the wide one.
    #[error(
        "{name} must be a number from {min} to {max}, unless the controllers have wide-group-configs = true"
    )]
    NeedsWideRange {
        name: &'static str,
        min: u32,
        max: u32,
    },
    #[error("{name} must be {}", .words.join(" or "))]
    NotOneOf {
        name: &'static str,
        words: &'static [&'static str],
    },
    #[error("{name} must be latest, earliest, or by_duration: with a time such as P1DT12H")]
    NotAnOffsetReset { name: &'static str },
    #[error("{name} must be a valid name of a topic, and must not begin with '__'")]
    NotATopicName { name: &'static str },
    #[error(
        "{group_type}.session.timeout.ms must be greater than {group_type}.heartbeat.interval.ms"
    )]
    SessionTooShort { group_type: &'static str },
}

impl GroupConfigKey {
    /// Kafka's name of the broker config that holds the default.
    pub fn broker_name(&self) -> String {
        match (&self.kind, self.origin) {
            (_, ConfigOrigin::Chronik) => self.name.to_owned(),
            (GroupConfigKind::Number(..) | GroupConfigKind::List, _)
            | (_, ConfigOrigin::KafkaInternal) => {
                format!("group.{}", self.name)
            }
            _ => self.name.to_owned(),
        }
    }

    /// Whether DescribeConfigs lists it for a group that has not set it.
    pub fn is_always_described(&self) -> bool {
        self.origin == ConfigOrigin::Kafka
    }
}

fn find_key(name: &str) -> Option<&'static GroupConfigKey> {
    GROUP_CONFIGS.iter().find(|key| key.name == name)
}

/// The value as it is stored, or what is wrong with it.
pub fn canonical_value(
    name: &str,
    value: &str,
    ranges: GroupConfigRanges,
) -> Result<String, InvalidGroupConfig> {
    let key = find_key(name).ok_or_else(|| InvalidGroupConfig::UnknownKey {
        name: name.to_owned(),
    })?;
    let (name, value) = (key.name, value.trim());
    let not_one_of = |words: &'static [&'static str]| InvalidGroupConfig::NotOneOf { name, words };
    match &key.kind {
        GroupConfigKind::Number(usual, wide) => {
            let range = if ranges == GroupConfigRanges::Wide {
                wide
            } else {
                usual
            };
            let (min, max) = (*range.start(), *range.end());
            match value.parse::<u32>() {
                Ok(number) if range.contains(&number) => Ok(number.to_string()),
                Ok(number) if wide.contains(&number) => {
                    Err(InvalidGroupConfig::NeedsWideRange { name, min, max })
                }
                _ => Err(InvalidGroupConfig::OutOfRange { name, min, max }),
            }
        }
        GroupConfigKind::Boolean => match value.to_ascii_lowercase() {
            word if word == "true" || word == "false" => Ok(word),
            _ => Err(not_one_of(&["true", "false"])),
        },
        GroupConfigKind::OneOf(words) if words.contains(&value) => Ok(value.to_owned()),
        GroupConfigKind::OneOf(words) => Err(not_one_of(words)),
        GroupConfigKind::OffsetReset if parse_offset_reset(value).is_some() => Ok(value.to_owned()),
        GroupConfigKind::OffsetReset => Err(InvalidGroupConfig::NotAnOffsetReset { name }),
        GroupConfigKind::TopicName
            if value.starts_with("__")
                || !value.is_empty() && topic_name::check(value).is_err() =>
        {
            Err(InvalidGroupConfig::NotATopicName { name })
        }
        GroupConfigKind::TopicName | GroupConfigKind::Text => Ok(value.to_owned()),
        GroupConfigKind::List => Ok(split_list(value).join(",")),
    }
}

/// Checks that each session timeout is longer than its heartbeat interval.
pub fn check_consistency(configs: &ConfigValues) -> Result<(), InvalidGroupConfig> {
    for kind in ["consumer", "share", "streams"] {
        let names = ["session.timeout.ms", "heartbeat.interval.ms"].map(|n| format!("{kind}.{n}"));
        // The default of the other one is a setting of the brokers, which resolve a conflict themselves.
        if let [Some(session), Some(heartbeat)] =
            names.each_ref().map(|name| numeric_override(configs, name))
            && session <= heartbeat
        {
            return Err(InvalidGroupConfig::SessionTooShort { group_type: kind });
        }
    }
    Ok(())
}

/// The group's own value, or else Kafka's default.
pub fn effective_value<'a>(configs: &'a ConfigValues, name: &str) -> &'a str {
    let own = configs.get(name).map(String::as_str);
    own.or_else(|| Some(find_key(name)?.default))
        .unwrap_or_default()
}

/// The group's own value, if it has one.
pub fn numeric_override(configs: &ConfigValues, name: &str) -> Option<u32> {
    configs.get(name)?.parse().ok()
}

pub fn offset_reset(configs: &ConfigValues) -> OffsetReset {
    parse_offset_reset(effective_value(configs, SHARE_AUTO_OFFSET_RESET))
        .unwrap_or(OffsetReset::Latest)
}

fn parse_offset_reset(value: &str) -> Option<OffsetReset> {
    match value {
        "latest" => Some(OffsetReset::Latest),
        "earliest" => Some(OffsetReset::Earliest),
        _ => {
            let text = value.strip_prefix("by_duration:")?;
            let span: Span = text.starts_with(['P', 'p']).then(|| text.parse().ok())??;
            let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
            Some(OffsetReset::ByDuration(duration.try_into().ok()?))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_names_are_ordered() {
        assert!(GROUP_CONFIGS.is_sorted_by_key(|key| key.name));
        for key in GROUP_CONFIGS {
            for ranges in [GroupConfigRanges::Kafka, GroupConfigRanges::Wide] {
                let stored = canonical_value(key.name, key.default, ranges);
                assert_eq!(stored.as_deref(), Ok(key.default));
            }
        }
    }

    #[test]
    fn numbers_outside_kafkas_ranges_need_the_wide_ones() {
        let lock = |value, ranges| canonical_value(SHARE_RECORD_LOCK_DURATION_MS, value, ranges);
        assert_eq!(lock(" 15000 ", GroupConfigRanges::Kafka).unwrap(), "15000");
        let refused = lock("2000", GroupConfigRanges::Kafka)
            .unwrap_err()
            .to_string();
        assert!(refused.contains("wide-group-configs"), "{refused}");
        assert_eq!(lock("2000", GroupConfigRanges::Wide).unwrap(), "2000");
        for wrong in ["", "999", "-1", "soon", "99999999999"] {
            assert!(lock(wrong, GroupConfigRanges::Wide).is_err(), "{wrong}");
        }
        assert!(canonical_value("retention.ms", "1", GroupConfigRanges::Wide).is_err());
    }

    #[test]
    fn dead_letters_need_an_ordinary_topic() {
        let topic =
            |value| canonical_value(DEAD_LETTER_TOPIC, value, GroupConfigRanges::Kafka).ok();
        assert_eq!(topic(" dlq.jobs "), Some("dlq.jobs".to_owned()));
        assert_eq!([topic("__consumer_offsets"), topic("a b")], [None, None]);
    }

    #[test]
    fn durations_are_those_of_iso_8601() {
        let hours = |hours: u64| Some(OffsetReset::ByDuration(Duration::from_secs(hours * 3_600)));
        assert_eq!(parse_offset_reset("by_duration:P1DT12H"), hours(36));
        assert_eq!(parse_offset_reset("by_duration:pt60m"), hours(1));
        for wrong in [
            "by_duration:",
            "by_duration:1h",
            "by_duration:-PT1H",
            "by_duration:P1M",
            "none",
        ] {
            assert_eq!(parse_offset_reset(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_session_must_outlast_a_heartbeat_interval() {
        let configs = |session: &str| {
            let pairs = [
                (SHARE_SESSION_TIMEOUT_MS, session),
                (SHARE_HEARTBEAT_INTERVAL_MS, "900"),
            ];
            ConfigValues::from(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
        };
        assert!(check_consistency(&configs("901")).is_ok());
        assert!(check_consistency(&configs("900")).is_err());
    }
}
