//! What a topic's configs delete, and their values with units.
//!
//! Invariant: a change counts as harmless only if both its old and its new value are known.

use std::collections::BTreeMap;

use chronik_rest_types::{ConfigChanges, TopicConfig, TopicConfigList, TopicRetention};
use chronik_types::resource_configs::split_list;
use chronik_types::topic_config::tier::SAME_AS_RETENTION;
use chronik_types::topic_config::{
    CLEANUP_POLICY, DELETE_RETENTION_MS, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS,
    MIN_COMPACTION_LAG_MS, REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES,
    RETENTION_HOLD_BYTES, RETENTION_HOLD_GROUPS, RETENTION_MS,
};

use crate::paths::topic_path;
use crate::rest::RestClient;
use crate::table::cell;
use crate::units;

/// The configs that keep records for longer, the higher they are.
const LIMIT_CONFIGS: [&str; 7] = [
    RETENTION_MS,
    RETENTION_BYTES,
    RETENTION_HOLD_BYTES,
    LOCAL_RETENTION_MS,
    LOCAL_RETENTION_BYTES,
    MIN_COMPACTION_LAG_MS,
    DELETE_RETENTION_MS,
];

/// The source of a config that is set for the topic itself.
const TOPIC_SOURCE: &str = "topic";

/// The words of `cleanup.policy`.
pub fn cleanup_policies(retention: &TopicRetention) -> Vec<&'static str> {
    let words = [
        ("compact", retention.compacts),
        ("delete", retention.deletes),
    ];
    words
        .into_iter()
        .filter_map(|(word, is_set)| is_set.then_some(word))
        .collect()
}

/// Such as "7 days or 1.0GiB".
pub fn describe_retention_limits(retention: &TopicRetention) -> String {
    match (
        retention.time_ms.map(units::format_exact_duration),
        retention.size_bytes.map(units::format_bytes),
    ) {
        (Some(time), Some(size)) => format!("{time} or {size}"),
        (time, size) => time.or(size).unwrap_or_else(|| "unlimited".to_owned()),
    }
}

/// The configs in force for a topic. The default has none, and stands for configs that cannot be read.
#[derive(Default)]
pub struct EffectiveTopicConfigs(Vec<TopicConfig>);

impl From<TopicConfigList> for EffectiveTopicConfigs {
    fn from(list: TopicConfigList) -> Self {
        Self(list.configs)
    }
}

impl EffectiveTopicConfigs {
    pub async fn fetch(client: &RestClient, topic: &str) -> anyhow::Result<Self> {
        let path = format!("{}/configs", topic_path(topic)?);
        Ok(Self(
            client.get::<TopicConfigList>(&path).await?.body.configs,
        ))
    }

    /// The configs as they will be after these changes of the cluster's defaults, which have the names of topic
    /// configs.
    pub fn with_defaults(mut self, defaults: &ConfigChanges) -> Self {
        for config in self
            .0
            .iter_mut()
            .filter(|config| config.source != TOPIC_SOURCE)
        {
            if let Some(Some(value)) = defaults.configs.get(&config.name) {
                config.value.clone_from(value);
            }
        }
        self
    }

    /// Whether retention by time and size is known to be off after the changes.
    fn is_only_compacted(&self, changes: &ConfigChanges) -> bool {
        self.value_after_changes(CLEANUP_POLICY, changes)
            .is_some_and(|policy| !policy.contains("delete"))
    }

    pub fn is_set_for_topic(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|config| config.name == name && config.source == TOPIC_SOURCE)
    }

    /// The current values that decide whether `changes` can delete records.
    pub fn precondition_values(&self, changes: &ConfigChanges) -> BTreeMap<String, String> {
        let counts =
            |name: &str| changes.configs.contains_key(name) || config_can_delete_records(name);
        let configs = self.0.iter().filter(|config| counts(&config.name));
        configs
            .map(|config| (config.name.clone(), config.value.clone()))
            .collect()
    }

    /// The changes that can delete records, such as "retention.ms from 7 days to 30 ms".
    pub fn describe_deleting_changes(&self, changes: &ConfigChanges) -> Vec<String> {
        let describe =
            |name| self.describe_change(name, self.value_after_changes(name, changes).as_deref());
        self.deleting_config_names(changes).map(describe).collect()
    }

    pub fn deleting_config_names(
        &self,
        changes: &ConfigChanges,
    ) -> impl Iterator<Item = &'static str> {
        let tier = turns_tier_off(changes).then_some(REMOTE_STORAGE_ENABLE);
        let names = [CLEANUP_POLICY, RETENTION_HOLD_GROUPS]
            .into_iter()
            .chain(LIMIT_CONFIGS);
        (names.chain([REMOTE_LOG_DELETE_ON_DISABLE]).chain(tier))
            .filter(|name| {
                changes.configs.contains_key(*name)
                    || changes.append.contains_key(*name)
                    || *name == RETENTION_HOLD_GROUPS && changes.subtract.contains_key(*name)
            })
            .filter(|name| {
                self.config_may_take_effect(name, changes)
                    && !self.change_deletes_nothing(name, changes)
            })
    }

    /// Whether the config can delete anything in the topic as it is after the changes.
    fn config_may_take_effect(&self, name: &str, changes: &ConfigChanges) -> bool {
        let after = |name| self.value_after_changes(name, changes);
        match name {
            // The change that adds `delete` to the policy counts as deleting by itself.
            RETENTION_MS | RETENTION_BYTES => !self.is_only_compacted(changes),
            // While the tier is on, the bucket keeps what leaves the disks.
            LOCAL_RETENTION_MS | LOCAL_RETENTION_BYTES => {
                after(REMOTE_STORAGE_ENABLE).is_none_or(|value| !is_true(&value))
                    && after(REMOTE_LOG_DELETE_ON_DISABLE).is_none_or(|value| is_true(&value))
            }
            MIN_COMPACTION_LAG_MS | DELETE_RETENTION_MS => {
                after(CLEANUP_POLICY).is_none_or(|policy| policy.contains("compact"))
            }
            // A first hold only keeps more.
            RETENTION_HOLD_GROUPS | RETENTION_HOLD_BYTES => {
                !self.is_only_compacted(changes) && self.value(RETENTION_HOLD_GROUPS) != Some("")
            }
            _ => true,
        }
    }

    fn change_deletes_nothing(&self, name: &str, changes: &ConfigChanges) -> bool {
        let (Some(old), Some(new)) = (self.value(name), self.value_after_changes(name, changes))
        else {
            return false;
        };
        match name {
            CLEANUP_POLICY => new.split(',').all(|policy| old.contains(policy.trim())),
            RETENTION_HOLD_GROUPS => split_list(old)
                .iter()
                .all(|group| split_list(&new).contains(group)),
            REMOTE_STORAGE_ENABLE => !is_true(old),
            REMOTE_LOG_DELETE_ON_DISABLE => is_true(old) || !is_true(&new),
            _ => (self.limit_after_changes(name, &ConfigChanges::default()))
                .zip(self.limit_after_changes(name, changes))
                .is_some_and(|(old, new)| old <= new),
        }
    }

    /// One of `LIMIT_CONFIGS` after the changes. A negative value is no limit.
    fn limit_after_changes(&self, name: &str, changes: &ConfigChanges) -> Option<u64> {
        match (
            name,
            self.value_after_changes(name, changes)?
                .trim()
                .parse()
                .ok()?,
        ) {
            (LOCAL_RETENTION_MS, SAME_AS_RETENTION) => {
                self.limit_after_changes(RETENTION_MS, changes)
            }
            (LOCAL_RETENTION_BYTES, SAME_AS_RETENTION) => {
                self.limit_after_changes(RETENTION_BYTES, changes)
            }
            (_, limit) => Some(u64::try_from(limit).unwrap_or(u64::MAX)),
        }
    }

    /// A config's value after the changes. That of a reset is unknown.
    fn value_after_changes(&self, name: &str, changes: &ConfigChanges) -> Option<String> {
        let old = self.value(name);
        match (changes.configs.get(name), changes.append.get(name)) {
            (Some(new), _) => new.clone(),
            (None, Some(added)) => Some(old.map_or(added.clone(), |old| format!("{old},{added}"))),
            (None, None) => {
                let removed = split_list(changes.subtract.get(name).map_or("", String::as_str));
                let mut items = split_list(old?);
                items.retain(|item| !removed.contains(item));
                Some(items.join(","))
            }
        }
    }

    /// `new` is `None` for a reset.
    pub fn describe_change(&self, name: &str, new: Option<&str>) -> String {
        let old = self
            .value(name)
            .map(|old| format!(" from {}", Self::format_value(name, old)));
        let new = new.map_or("the cluster's default".to_owned(), |new| {
            Self::format_value(name, new)
        });
        format!("{name}{} to {new}", old.unwrap_or_default())
    }

    /// Formats a value, with a unit if it is a retention limit.
    pub fn format_value(name: &str, value: &str) -> String {
        let limit = value.trim().parse::<i64>().ok();
        match (name, limit.filter(|_| LIMIT_CONFIGS.contains(&name))) {
            (RETENTION_HOLD_GROUPS, _) if value.is_empty() => "none".to_owned(),
            (_, None) => cell(&value),
            (LOCAL_RETENTION_MS | LOCAL_RETENTION_BYTES, Some(SAME_AS_RETENTION)) => {
                "the total retention".to_owned()
            }
            (_, Some(..0 | i64::MAX)) => "unlimited".to_owned(),
            (_, Some(millis)) if name.ends_with(".ms") => {
                units::format_exact_duration(millis.unsigned_abs())
            }
            (_, Some(bytes)) => units::format_bytes(bytes.unsigned_abs()),
        }
    }

    fn value(&self, name: &str) -> Option<&str> {
        let config = self.0.iter().find(|config| config.name == name)?;
        Some(&config.value)
    }
}

/// Whether a change of this config can delete records.
pub fn config_can_delete_records(name: &str) -> bool {
    let others = [
        CLEANUP_POLICY,
        RETENTION_HOLD_GROUPS,
        REMOTE_LOG_DELETE_ON_DISABLE,
        REMOTE_STORAGE_ENABLE,
    ];
    LIMIT_CONFIGS.contains(&name) || others.contains(&name)
}

pub fn turns_tier_off(changes: &ConfigChanges) -> bool {
    let value = changes.configs.get(REMOTE_STORAGE_ENABLE);
    value.is_some_and(|value| !value.as_deref().is_some_and(is_true))
}

/// Replaces a time or a size that has a unit by the number that Kafka's configs have.
pub fn resolve_units(name: &str, value: &str) -> Result<String, &'static str> {
    let is_time = name.ends_with(".ms");
    if value.trim().parse::<i64>().is_ok() || !(is_time || name.ends_with(".bytes")) {
        return Ok(value.to_owned());
    }
    if [RETENTION_MS, RETENTION_BYTES].contains(&name)
        && value.trim().eq_ignore_ascii_case("unlimited")
    {
        return Ok("-1".to_owned());
    }
    let parse = if is_time {
        units::parse_millis
    } else {
        units::parse_bytes
    };
    Ok(parse(value)?.to_string())
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn week(policy: &str) -> EffectiveTopicConfigs {
        let configs = [
            (CLEANUP_POLICY, policy),
            (RETENTION_MS, "604800000"),
            (RETENTION_BYTES, "-1"),
            (REMOTE_STORAGE_ENABLE, "false"),
            (REMOTE_LOG_DELETE_ON_DISABLE, "false"),
            (LOCAL_RETENTION_MS, "-2"),
            (MIN_COMPACTION_LAG_MS, "3600000"),
            (DELETE_RETENTION_MS, "86400000"),
        ];
        let config = |(name, value): (&str, &str)| TopicConfig {
            name: name.to_owned(),
            value: value.to_owned(),
            source: "default".to_owned(),
            has_effect: true,
            documentation: String::new(),
        };
        EffectiveTopicConfigs(configs.map(config).into())
    }

    fn deleting(retention: &EffectiveTopicConfigs, changes: Value) -> String {
        retention
            .describe_deleting_changes(&serde_json::from_value(changes).unwrap())
            .join("; ")
    }

    #[test]
    fn a_change_that_can_delete_is_named_with_both_values() {
        for (configs, expected) in [
            (
                json!({RETENTION_MS: "30"}),
                "retention.ms from 7 days to 30 ms",
            ),
            (
                json!({RETENTION_MS: null}),
                "retention.ms from 7 days to the cluster's default",
            ),
            (
                json!({RETENTION_BYTES: "1024"}),
                "retention.bytes from unlimited to 1.0KiB",
            ),
            (
                json!({CLEANUP_POLICY: "compact"}),
                "cleanup.policy from delete to compact",
            ),
            (
                json!({RETENTION_MS: "604800001", CLEANUP_POLICY: "delete", REMOTE_STORAGE_ENABLE: "false"}),
                "",
            ),
            (json!({RETENTION_MS: "-1", "segment.ms": "1"}), ""),
        ] {
            assert_eq!(
                deleting(&week("delete"), json!({"configs": configs})),
                expected
            );
        }
        let added = deleting(
            &week("compact"),
            json!({"configs": {}, "append": {CLEANUP_POLICY: "delete"}}),
        );
        assert_eq!(added, "cleanup.policy from compact to compact,delete");
        let unknown = deleting(
            &EffectiveTopicConfigs::default(),
            json!({"configs": {RETENTION_MS: "60000"}}),
        );
        assert_eq!(unknown, "retention.ms to 1 minute");
    }

    #[test]
    fn only_a_weaker_hold_can_delete() {
        let held = |groups: &str| {
            let config = |(name, value): (&str, &str)| TopicConfig {
                name: name.to_owned(),
                value: value.to_owned(),
                ..week("delete").0.remove(0)
            };
            EffectiveTopicConfigs(
                [
                    (RETENTION_HOLD_GROUPS, groups),
                    (RETENTION_HOLD_BYTES, "2048"),
                ]
                .map(config)
                .into(),
            )
        };
        let set = |name: &str, value: &str| json!({"configs": {name: value}});
        let list =
            |how: &str, group: &str| json!({"configs": {}, how: {RETENTION_HOLD_GROUPS: group}});
        for (changes, expected) in [
            (
                set(RETENTION_HOLD_GROUPS, ""),
                "retention.hold.groups from a,b to none",
            ),
            (list("subtract", "a"), "retention.hold.groups from a,b to b"),
            (
                set(RETENTION_HOLD_BYTES, "1024"),
                "retention.hold.bytes from 2.0KiB to 1.0KiB",
            ),
            (set(RETENTION_HOLD_GROUPS, "c, b,a"), ""),
            (set(RETENTION_HOLD_BYTES, "4096"), ""),
            (list("append", "c"), ""),
        ] {
            assert_eq!(deleting(&held("a,b"), changes.clone()), expected);
            assert_eq!(deleting(&held(""), changes), "");
        }
    }

    #[test]
    fn the_limits_of_compaction_count_only_in_a_compacted_topic() {
        let lower = json!({"configs": {MIN_COMPACTION_LAG_MS: "60000", DELETE_RETENTION_MS: "30"}});
        assert_eq!(
            deleting(&week("compact"), lower.clone()),
            "min.compaction.lag.ms from 1 hour to 1 minute; delete.retention.ms from 1 day to 30 ms"
        );
        assert_eq!(deleting(&week("delete"), lower), "");
        let higher = json!({"configs": {DELETE_RETENTION_MS: "86400001"}});
        assert_eq!(deleting(&week("compact"), higher), "");
    }

    #[test]
    fn retention_counts_only_once_the_policy_deletes() {
        let lower = json!({"configs": {RETENTION_MS: "86400000", RETENTION_BYTES: "1024"}});
        assert_eq!(deleting(&week("compact"), lower.clone()), "");
        assert!(deleting(&week("compact,delete"), lower).contains("from 7 days to 1 day"));
        for policy in [json!("delete"), json!("compact,delete"), Value::Null] {
            let later = json!({"configs": {CLEANUP_POLICY: policy}});
            assert!(deleting(&week("compact"), later).contains(CLEANUP_POLICY));
            let together = json!({"configs": {CLEANUP_POLICY: policy, RETENTION_MS: "86400000"}});
            assert!(deleting(&week("compact"), together).contains("from 7 days to 1 day"));
        }
    }

    #[test]
    fn the_local_retention_counts_only_while_the_tier_is_turned_off() {
        let named = "local.retention.ms from the total retention to 1 minute";
        for (is_enabled, deletes_on_disable, local, is_named) in [
            ("false", "true", "60000", true),
            ("false", "true", "604800000", false),
            ("true", "true", "60000", false),
            ("false", "false", "60000", false),
        ] {
            let changes = json!({"configs": {
                REMOTE_STORAGE_ENABLE: is_enabled,
                REMOTE_LOG_DELETE_ON_DISABLE: deletes_on_disable,
                LOCAL_RETENTION_MS: local,
            }});
            let found = deleting(&week("delete"), changes);
            let has = [LOCAL_RETENTION_MS, named].map(|part| found.contains(part));
            assert_eq!(has, [is_named; 2], "{found}");
        }
    }

    #[test]
    fn times_and_sizes_take_units() {
        for (name, value, expected) in [
            (RETENTION_MS, "7d", "604800000"),
            (RETENTION_MS, "Unlimited", "-1"),
            ("local.retention.ms", "-2", "-2"),
            ("segment.bytes", "1GB", "1000000000"),
            ("leader.racks", "7d", "7d"),
        ] {
            assert_eq!(resolve_units(name, value).as_deref(), Ok(expected));
        }
        assert!(
            resolve_units(RETENTION_MS, "1GB")
                .unwrap_err()
                .contains("30s")
        );
        assert!(
            resolve_units(RETENTION_BYTES, "1G")
                .unwrap_err()
                .contains("GiB")
        );
    }
}
