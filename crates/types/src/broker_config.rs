//! Broker configs that Kafka's tools can change while the cluster runs (KIP-226): the defaults of topic configs, the
//! expiration of producers, throttles, limits on connections, the guards of deletions and dead letters, and a few that
//! have no effect here. They are set for one broker or for all.
//!
//! Invariant: a topic's value overrides the broker's, which overrides the cluster-wide default.

use std::borrow::Cow;
use std::num::NonZeroU64;

use crate::cluster_image::{ClusterImage, Topic};
use crate::connection_limits::{
    MAX_CONNECTION_CREATION_RATE, MAX_CONNECTIONS, MAX_CONNECTIONS_PER_IP,
    MAX_CONNECTIONS_PER_IP_OVERRIDES,
};
use crate::id::BrokerId;
use crate::resource_configs::{ALL_BROKERS, ConfigValues, ResourceConfigs, ResourceKind};
use crate::topic_config::{
    self, CLEANUP_POLICY, ConfigKey, ConfigKind, InvalidTopicConfig, TOPIC_CONFIGS,
};

pub const CLEANER_RATE: &str = "log.cleaner.io.max.bytes.per.second";
pub const DEAD_LETTER_AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
pub const DELETE_TOPIC_ENABLE: &str = "delete.topic.enable";
pub const FOLLOWER_THROTTLED_RATE: &str = "follower.replication.throttled.rate";
pub const LEADER_THROTTLED_RATE: &str = "leader.replication.throttled.rate";
pub const PRODUCER_ID_EXPIRATION_MS: &str = "producer.id.expiration.ms";
const LOG_DIRS_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

/// The configs that have one value in the whole cluster, beside the limits on connections.
pub const CLUSTER_WIDE: [&str; 3] = [
    DEAD_LETTER_AUTO_CREATE,
    DEAD_LETTER_PREFIX,
    DELETE_TOPIC_ENABLE,
];

const INT_MAX: &str = "2147483647";

/// Broker configs that have an effect, and are not defaults of topic configs, sorted by name.
pub const WITH_EFFECT: &[ConfigKey] = &[
    ConfigKey {
        kind: ConfigKind::Boolean,
        ..int_key(
            DELETE_TOPIC_ENABLE,
            0,
            "true",
            "Whether topics can be deleted",
        )
    },
    ConfigKey {
        kind: ConfigKind::Boolean,
        ..int_key(
            DEAD_LETTER_AUTO_CREATE,
            0,
            "false",
            "Whether a share group's first dead letter creates the topic for it",
        )
    },
    ConfigKey {
        kind: ConfigKind::TopicPrefix,
        ..int_key(
            DEAD_LETTER_PREFIX,
            0,
            "dlq.",
            "What the name of a topic for dead letters must begin with",
        )
    },
    rate_key(
        FOLLOWER_THROTTLED_RATE,
        "Bytes per second that a broker receives in copies of segment files for moves",
    ),
    rate_key(
        LEADER_THROTTLED_RATE,
        "Bytes per second that a broker's leaders send from their Raft logs to new replicas, which do not vote yet",
    ),
    ConfigKey {
        default: "1.7976931348623157E308",
        kind: ConfigKind::Double {
            min_thousandths: 1000,
            max_thousandths: i64::MAX,
        },
        ..rate_key(
            CLEANER_RATE,
            "Bytes per second that a broker's compaction reads and writes. The broker's \
             log.compaction-bytes-per-second applies if it is lower",
        )
    },
    int_key(
        MAX_CONNECTION_CREATION_RATE,
        1,
        INT_MAX,
        "New connections per second that each gateway accepts. Further ones wait",
    ),
    int_key(
        MAX_CONNECTIONS,
        1,
        "10000",
        "Client connections to each gateway. It replaces the gateway's limits.max-connections",
    ),
    int_key(
        MAX_CONNECTIONS_PER_IP,
        0,
        INT_MAX,
        "Connections from one IP address to each gateway",
    ),
    ConfigKey {
        kind: ConfigKind::AddressCounts,
        ..int_key(
            MAX_CONNECTIONS_PER_IP_OVERRIDES,
            0,
            "",
            "Exceptions to max.connections.per.ip, as in 192.0.2.1:500,192.0.2.2:0",
        )
    },
    int_key(
        PRODUCER_ID_EXPIRATION_MS,
        1,
        "86400000",
        "Milliseconds without a record after which a partition forgets a producer that has no open transaction. Keep \
         it above the producers' delivery.timeout.ms: a later retry is a duplicate",
    ),
];

const fn int_key(
    name: &'static str,
    min: i64,
    default: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        broker_name: Some(name),
        default,
        kind: ConfigKind::Int {
            min,
            max: i32::MAX as i64,
        },
        has_effect: true,
        documentation,
    }
}

const fn rate_key(name: &'static str, documentation: &'static str) -> ConfigKey {
    ConfigKey {
        kind: ConfigKind::Long {
            min: 0,
            max: i64::MAX,
        },
        ..int_key(name, 0, "9223372036854775807", documentation)
    }
}

const fn thread_count_key(name: &'static str, default: &'static str) -> ConfigKey {
    ConfigKey {
        has_effect: false,
        ..int_key(name, 1, default, "No effect: there is no such thread pool")
    }
}

/// The other broker configs that are not defaults of topic configs, sorted by name.
pub const WITHOUT_EFFECT: &[ConfigKey] = &[
    thread_count_key("background.threads", "10"),
    thread_count_key("log.cleaner.threads", "1"),
    thread_count_key("num.io.threads", "8"),
    thread_count_key("num.network.threads", "3"),
    thread_count_key("num.recovery.threads.per.data.dir", "2"),
    thread_count_key("num.replica.fetchers", "1"),
    ConfigKey {
        has_effect: false,
        ..rate_key(LOG_DIRS_RATE, "No effect: a broker has one folder")
    },
    ConfigKey {
        kind: ConfigKind::Long {
            min: i64::MIN,
            max: i64::MAX,
        },
        documentation: "No effect: there is no Kerberos login",
        ..thread_count_key("sasl.kerberos.min.time.before.relogin", "60000")
    },
];

/// Whether the config is a throttle, a limit on connections or the expiration of producers.
pub fn is_throttle_or_limit(name: &str) -> bool {
    let has_effect = WITH_EFFECT.iter().any(|key| key.name == name);
    name == LOG_DIRS_RATE || (has_effect && !CLUSTER_WIDE.contains(&name))
}

/// Why a broker config was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBrokerConfig {
    #[error(
        "'{name}' is no config that can be changed while the cluster runs: check its spelling, or look for a setting \
         in the services' configuration files"
    )]
    NotDynamic { name: String },
    #[error("unknown broker config '{name}': write {meant}")]
    Misnamed { name: String, meant: &'static str },
    #[error("'{name}' has no default for all topics: set it for each topic")]
    OnlyForTopics { name: String },
    #[error("Invalid value {value} for configuration {name}: expected {expected}")]
    InvalidValue {
        name: String,
        value: String,
        expected: String,
    },
}

/// All configs that can be changed, by their names among the broker configs.
pub fn keys() -> impl Iterator<Item = (&'static str, &'static ConfigKey)> {
    let all = TOPIC_CONFIGS
        .iter()
        .chain(WITH_EFFECT)
        .chain(WITHOUT_EFFECT);
    all.filter_map(|key| Some((key.broker_name?, key)))
}

/// The config with this name, or why it cannot be changed.
pub fn find_key(name: &str) -> Result<&'static ConfigKey, InvalidBrokerConfig> {
    match keys().find(|(known, _)| *known == name) {
        Some((_, key)) => Ok(key),
        None => Err(unknown_config_error(name)),
    }
}

/// Recognises the name of a topic config, a time in another unit, and the `configs.` that topics have in a file.
fn unknown_config_error(given: &str) -> InvalidBrokerConfig {
    let plain = given.strip_prefix("configs.").unwrap_or(given);
    let plain = match plain.rsplit_once('.') {
        Some((start, "hours" | "minutes")) => format!("{start}.ms"),
        _ => plain.to_owned(),
    };
    let name = given.to_owned();
    match keys().find(|(known, key)| *known == plain || key.name == plain) {
        Some((meant, _)) => InvalidBrokerConfig::Misnamed { name, meant },
        None if topic_config::find_key(&plain).is_some() => {
            InvalidBrokerConfig::OnlyForTopics { name }
        }
        None => InvalidBrokerConfig::NotDynamic { name },
    }
}

/// Checks a value, and returns it in the form that is stored.
pub fn canonical_value(name: &str, value: &str) -> Result<String, InvalidBrokerConfig> {
    topic_config::parse_value(find_key(name)?.kind, value.trim()).map_err(|expected| {
        InvalidBrokerConfig::InvalidValue {
            name: name.to_owned(),
            value: value.to_owned(),
            expected,
        }
    })
}

/// The value in `configs`, or the built-in default. Empty for an unknown config.
pub fn effective_value<'a>(configs: &'a ConfigValues, name: &str) -> &'a str {
    match configs.get(name) {
        Some(value) => value,
        None => find_key(name).map_or("", |key| key.default),
    }
}

impl ClusterImage {
    /// The value of one of `CLUSTER_WIDE`.
    pub fn cluster_config(&self, name: &str) -> &str {
        effective_value(
            self.resource_configs.get(ResourceKind::Broker, ALL_BROKERS),
            name,
        )
    }

    /// A topic's configs with the defaults that are set for a broker, or only with those for all brokers. Internal
    /// topics take no defaults.
    pub fn configs_with_defaults<'a>(
        &self,
        topic: &'a Topic,
        broker: Option<BrokerId>,
    ) -> Cow<'a, ConfigValues> {
        let set = self.resource_configs.of_kind(ResourceKind::Broker);
        if set.is_empty() || topic.is_internal() {
            return Cow::Borrowed(&topic.configs);
        }
        let name = broker
            .map(|broker| broker.0.to_string())
            .unwrap_or_default();
        Cow::Owned(
            self.resource_configs
                .topic_configs_with_defaults(&topic.configs, &name),
        )
    }
}

impl ResourceConfigs {
    /// A topic's own configs with the defaults of the broker that has this name.
    pub fn topic_configs_with_defaults(&self, own: &ConfigValues, broker: &str) -> ConfigValues {
        let of_all = self.get(ResourceKind::Broker, ALL_BROKERS);
        let of_broker = self.get(ResourceKind::Broker, broker);
        let default = |key: &ConfigKey| {
            let name = key.broker_name?;
            let value = of_broker.get(name).or(of_all.get(name))?;
            let value = match key.name {
                CLEANUP_POLICY => effective_cleanup_policy(value, effective_value(of_all, name)),
                _ => value.clone(),
            };
            Some((key.name.to_owned(), value))
        };
        TOPIC_CONFIGS
            .iter()
            .filter_map(default)
            .chain(own.clone())
            .collect()
    }

    /// A limit in bytes per second that is set for the broker with this name, or else for all. Kafka's 0 counts as 1.
    pub fn broker_byte_rate_limit(&self, broker: &str, name: &str) -> Option<NonZeroU64> {
        let set_for = |broker: &str| self.get(ResourceKind::Broker, broker).get(name);
        let value = set_for(broker).or_else(|| set_for(ALL_BROKERS))?;
        let rate: f64 = value.parse().ok()?;
        NonZeroU64::new((rate as u64).max(1))
    }

    /// `producer.id.expiration.ms` for a partition with replicas on these brokers: the longest of their values. A
    /// follower that forgot a producer before its leader would append a retry again once it leads.
    pub fn producer_expiration_ms(&self, brokers: impl IntoIterator<Item = BrokerId>) -> i64 {
        let of_all = self.get(ResourceKind::Broker, ALL_BROKERS);
        let of_all = effective_value(of_all, PRODUCER_ID_EXPIRATION_MS);
        // Stored values are valid. Any other one expires nothing.
        let number = |value: &str| value.parse().unwrap_or(i64::MAX);
        let of_broker = |broker: BrokerId| {
            let own = self.get(ResourceKind::Broker, &broker.0.to_string());
            number(
                own.get(PRODUCER_ID_EXPIRATION_MS)
                    .map_or(of_all, String::as_str),
            )
        };
        brokers
            .into_iter()
            .map(of_broker)
            .max()
            .unwrap_or(number(of_all))
    }

    /// Checks the rules that involve several configs of a topic, with the defaults of each broker.
    pub fn check_effective_topic_configs(
        &self,
        own: &ConfigValues,
    ) -> Result<(), InvalidTopicConfig> {
        let brokers = self
            .of_kind(ResourceKind::Broker)
            .keys()
            .map(String::as_str);
        let mut brokers = [ALL_BROKERS].into_iter().chain(brokers);
        brokers.try_for_each(|broker| {
            topic_config::check_consistency(&self.topic_configs_with_defaults(own, broker))
        })
    }
}

/// Only the value for all brokers decides about compaction. A follower that compacted alone would remove records
/// without a key, which its leader accepts.
fn effective_cleanup_policy(of_broker: &str, of_all: &str) -> String {
    let compacts = of_all.split(',').filter(|word| *word == "compact");
    let deletes = of_broker.split(',').filter(|word| *word == "delete");
    compacts.chain(deletes).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::TopicId;
    use crate::resource_configs::ResourceEntry;
    use crate::topic_name::CONSUMER_OFFSETS;

    fn configs(text: &str) -> ConfigValues {
        let pairs = text
            .split_whitespace()
            .filter_map(|one| one.split_once('='));
        pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn a_topic_takes_the_nearest_default() {
        let mut image = ClusterImage::default();
        for (name, text) in [
            (ALL_BROKERS, "log.retention.ms=1 log.cleanup.policy=compact"),
            ("2", "log.retention.ms=2 num.io.threads=4"),
            ("3", "log.cleanup.policy=delete"),
        ] {
            image.resource_configs.set(ResourceEntry {
                kind: ResourceKind::Broker,
                name: name.to_owned(),
                configs: configs(text),
            });
        }
        let check = |own| {
            image
                .resource_configs
                .check_effective_topic_configs(&configs(own))
        };
        assert!(check("remote.storage.enable=true").is_err());
        assert_eq!(
            check("remote.storage.enable=true cleanup.policy=delete"),
            Ok(())
        );
        for (name, own, broker, inherited) in [
            ("t", "", None, "retention.ms=1 cleanup.policy=compact"),
            ("t", "", Some(1), "retention.ms=1 cleanup.policy=compact"),
            ("t", "", Some(2), "retention.ms=2 cleanup.policy=compact"),
            ("t", "retention.ms=3", Some(2), "cleanup.policy=compact"),
            (
                "t",
                "",
                Some(3),
                "retention.ms=1 cleanup.policy=compact,delete",
            ),
            (CONSUMER_OFFSETS, "", Some(2), ""),
        ] {
            let topic = Topic {
                topic_id: TopicId::default(),
                name: name.into(),
                configs: configs(own),
                partitions: Default::default(),
            };
            let found = image.configs_with_defaults(&topic, broker.map(BrokerId));
            assert_eq!(*found, configs(&format!("{own} {inherited}")), "{own}");
        }
    }

    #[test]
    fn one_broker_never_compacts_alone() {
        assert_eq!(
            effective_cleanup_policy("delete,compact", "delete"),
            "delete"
        );
        assert_eq!(effective_cleanup_policy("compact", "delete"), "");
    }

    #[test]
    fn one_broker_never_forgets_producers_alone() {
        let mut all = ResourceConfigs::default();
        assert_eq!(all.producer_expiration_ms([BrokerId(1)]), 86_400_000);
        for (name, value) in [(ALL_BROKERS, 50), ("2", 10), ("3", 90)] {
            all.set(ResourceEntry {
                kind: ResourceKind::Broker,
                name: name.to_owned(),
                configs: configs(&format!("producer.id.expiration.ms={value}")),
            });
        }
        for (brokers, expected) in [(&[][..], 50), (&[2], 10), (&[1, 2], 50), (&[1, 2, 3], 90)] {
            let brokers = brokers.iter().copied().map(BrokerId);
            assert_eq!(all.producer_expiration_ms(brokers), expected);
        }
    }

    #[test]
    fn the_rate_of_a_broker_overrides_that_for_all() {
        let mut all = ResourceConfigs::default();
        assert_eq!(all.broker_byte_rate_limit("1", CLEANER_RATE), None);
        for (name, value) in [(ALL_BROKERS, "5e3"), ("2", "9000")] {
            let value = canonical_value(CLEANER_RATE, value).unwrap();
            all.set(ResourceEntry {
                kind: ResourceKind::Broker,
                name: name.to_owned(),
                configs: configs(&format!("{CLEANER_RATE}={value}")),
            });
        }
        for (broker, rate) in [("1", 5000), ("2", 9000)] {
            let found = all.broker_byte_rate_limit(broker, CLEANER_RATE);
            assert_eq!(found, NonZeroU64::new(rate));
        }
    }

    #[test]
    fn values_are_checked_like_those_of_topics() {
        assert_eq!(
            canonical_value("log.retention.ms", " 07"),
            Ok("7".to_owned())
        );
        for (name, value, hint) in [
            ("log.retention.ms", "-2", "at least -1"),
            (PRODUCER_ID_EXPIRATION_MS, "0", "from 1 to 2147483647"),
            ("retention.ms", "1", "write log.retention.ms"),
            ("log.retention.hours", "1", "write log.retention.ms"),
            ("configs.log.retention.ms", "1", "write log.retention.ms"),
            ("remote.storage.enable", "true", "for each topic"),
            (DEAD_LETTER_PREFIX, "dlq.*", "the start of a topic's name"),
            ("log.dirs", "/data", "configuration files"),
            (LEADER_THROTTLED_RATE, "-1", "at least 0"),
            (MAX_CONNECTIONS_PER_IP_OVERRIDES, "host:1", "IP addresses"),
        ] {
            assert!(
                canonical_value(name, value)
                    .unwrap_err()
                    .to_string()
                    .contains(hint),
                "{name}"
            );
        }
    }
}
