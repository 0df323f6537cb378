//! Broker configs that Kafka's tools can change while the cluster runs (KIP-226): the defaults of topic configs, the
//! expiration of producers, and a few that have no effect here. They are set for one broker or for all.
//!
//! Invariant: a topic's value overrides the broker's, which overrides the cluster-wide default.

use std::borrow::Cow;

use crate::cluster_image::{ClusterImage, Topic};
use crate::id::BrokerId;
use crate::resource_configs::{Configs, ResourceConfigs, ResourceKind};
use crate::topic_config::{
    self, CLEANUP_POLICY, ConfigKey, ConfigKind, InvalidConfig, TOPIC_CONFIGS,
};

/// The name under which configs are set for all brokers. Those of one broker are under its id.
pub const ALL_BROKERS: &str = "";

pub const PRODUCER_ID_EXPIRATION_MS: &str = "producer.id.expiration.ms";

/// Broker configs that have an effect, and are not defaults of topic configs.
pub const WITH_EFFECT: &[ConfigKey] = &[ConfigKey {
    name: PRODUCER_ID_EXPIRATION_MS,
    broker_name: Some(PRODUCER_ID_EXPIRATION_MS),
    default: "86400000",
    kind: ConfigKind::Int {
        min: 1,
        max: i32::MAX as i64,
    },
    has_effect: true,
    documentation: "Milliseconds without a record after which a partition forgets a producer that has no open \
                    transaction. Keep it above the producers' delivery.timeout.ms: a later retry is a duplicate",
}];

const fn threads(name: &'static str, default: &'static str) -> ConfigKey {
    ConfigKey {
        name,
        broker_name: Some(name),
        default,
        kind: ConfigKind::Int {
            min: 1,
            max: i32::MAX as i64,
        },
        has_effect: false,
        documentation: "No effect: there is no such thread pool",
    }
}

/// The other broker configs that are not defaults of topic configs, sorted by name.
pub const WITHOUT_EFFECT: &[ConfigKey] = &[
    threads("background.threads", "10"),
    threads("log.cleaner.threads", "1"),
    threads("num.io.threads", "8"),
    threads("num.network.threads", "3"),
    threads("num.recovery.threads.per.data.dir", "2"),
    threads("num.replica.fetchers", "1"),
    ConfigKey {
        kind: ConfigKind::Long {
            min: i64::MIN,
            max: i64::MAX,
        },
        documentation: "No effect: there is no Kerberos login",
        ..threads("sasl.kerberos.min.time.before.relogin", "60000")
    },
];

/// Kafka's kafka-reassign-partitions throttles moves with these.
const THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

/// All configs that can be changed, by their names among the broker configs.
pub fn keys() -> impl Iterator<Item = (&'static str, &'static ConfigKey)> {
    let all = TOPIC_CONFIGS
        .iter()
        .chain(WITH_EFFECT)
        .chain(WITHOUT_EFFECT);
    all.filter_map(|key| Some((key.broker_name?, key)))
}

/// The config with this name, or why it cannot be changed.
pub fn key(name: &str) -> Result<&'static ConfigKey, String> {
    match keys().find(|(known, _)| *known == name) {
        Some((_, key)) => Ok(key),
        None if THROTTLES.contains(&name) => Err(format!("{name}: {}", topic_config::THROTTLE)),
        None => Err(format!(
            "'{name}' cannot be changed while the cluster runs: settings are in the services' configuration files"
        )),
    }
}

/// Checks a value, and returns it in the form that is stored.
pub fn canonical(name: &str, value: &str) -> Result<String, String> {
    topic_config::parse(key(name)?.kind, value.trim())
        .map_err(|expected| format!("invalid value '{value}' for '{name}': expected {expected}"))
}

/// The value in `configs`, or the built-in default. Empty for an unknown config.
pub fn effective<'a>(configs: &'a Configs, name: &str) -> &'a str {
    match configs.get(name) {
        Some(value) => value,
        None => key(name).map_or("", |key| key.default),
    }
}

impl ClusterImage {
    /// A topic's configs with the defaults that are set for a broker, or only with those for all brokers. Internal
    /// topics take no defaults.
    pub fn configs_of<'a>(&self, topic: &'a Topic, broker: Option<BrokerId>) -> Cow<'a, Configs> {
        let set = self.resource_configs.of(ResourceKind::Broker);
        if set.is_empty() || topic.is_internal() {
            return Cow::Borrowed(&topic.configs);
        }
        let name = broker
            .map(|broker| broker.0.to_string())
            .unwrap_or_default();
        Cow::Owned(self.resource_configs.with_defaults(&topic.configs, &name))
    }
}

impl ResourceConfigs {
    /// A topic's own configs with the defaults of the broker that has this name.
    pub fn with_defaults(&self, own: &Configs, broker: &str) -> Configs {
        let of_all = self.get(ResourceKind::Broker, ALL_BROKERS);
        let of_broker = self.get(ResourceKind::Broker, broker);
        let default = |key: &ConfigKey| {
            let name = key.broker_name?;
            let value = of_broker.get(name).or(of_all.get(name))?;
            let value = match key.name {
                CLEANUP_POLICY => agreed_policy(value, effective(of_all, name)),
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

    /// `producer.id.expiration.ms` for a partition with replicas on these brokers: the longest of their values. A
    /// follower that forgot a producer before its leader would append a retry again once it leads.
    pub fn producer_expiration_ms(&self, brokers: impl IntoIterator<Item = BrokerId>) -> i64 {
        let of_all = self.get(ResourceKind::Broker, ALL_BROKERS);
        let of_all = effective(of_all, PRODUCER_ID_EXPIRATION_MS);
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
    pub fn check_with_defaults(&self, own: &Configs) -> Result<(), InvalidConfig> {
        let brokers = self.of(ResourceKind::Broker).keys().map(String::as_str);
        let mut brokers = [ALL_BROKERS].into_iter().chain(brokers);
        brokers
            .try_for_each(|broker| topic_config::check_together(&self.with_defaults(own, broker)))
    }
}

/// Only the value for all brokers decides about compaction. A follower that compacted alone would remove records
/// without a key, which its leader accepts.
fn agreed_policy(of_broker: &str, of_all: &str) -> String {
    let compacts = of_all.split(',').filter(|word| *word == "compact");
    let deletes = of_broker.split(',').filter(|word| *word == "delete");
    compacts.chain(deletes).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::TopicId;
    use crate::resource_configs::Resource;
    use crate::topic_name::CONSUMER_OFFSETS;

    fn configs(text: &str) -> Configs {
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
            image.resource_configs.set(Resource {
                kind: ResourceKind::Broker,
                name: name.to_owned(),
                configs: configs(text),
            });
        }
        let check = |own| image.resource_configs.check_with_defaults(&configs(own));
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
            let found = image.configs_of(&topic, broker.map(BrokerId));
            assert_eq!(*found, configs(&format!("{own} {inherited}")), "{own}");
        }
    }

    #[test]
    fn one_broker_never_compacts_alone() {
        assert_eq!(agreed_policy("delete,compact", "delete"), "delete");
        assert_eq!(agreed_policy("compact", "delete"), "");
    }

    #[test]
    fn one_broker_never_forgets_producers_alone() {
        let mut all = ResourceConfigs::default();
        assert_eq!(all.producer_expiration_ms([BrokerId(1)]), 86_400_000);
        for (name, value) in [(ALL_BROKERS, 50), ("2", 10), ("3", 90)] {
            all.set(Resource {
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
    fn values_are_checked_like_those_of_topics() {
        assert_eq!(canonical("log.retention.ms", " 07"), Ok("7".to_owned()));
        for (name, value, hint) in [
            ("log.retention.ms", "-2", "at least -1"),
            (PRODUCER_ID_EXPIRATION_MS, "0", "from 1 to 2147483647"),
            ("retention.ms", "1", "configuration files"),
            ("log.dirs", "/data", "configuration files"),
            (THROTTLES[0], "1", "chronik cluster set"),
        ] {
            assert!(canonical(name, value).unwrap_err().contains(hint), "{name}");
        }
    }
}
