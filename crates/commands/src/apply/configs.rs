//! The configs that a cluster's file has for a topic, for a group or for all brokers.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail, ensure};
use chronik_rest_types::ConfigChanges;
use chronik_types::group_config::{self, GROUP_CONFIGS, GroupConfigRanges};
use chronik_types::resource_configs::ConfigValues;
use chronik_types::{broker_config, topic_config};
use toml::{Table, Value};

use super::location::TomlLocation;
use crate::retention::resolve_units;
use crate::table::cell;

#[derive(Clone, Copy)]
pub enum ConfigOwner {
    Topic,
    Group,
    AllBrokers,
}

/// Config values by name. `None` resets a config.
pub type DesiredConfigs = BTreeMap<String, Option<String>>;

impl ConfigOwner {
    /// `entry` locates the entry with the field `reset-configs`, and `table_location` locates `table`.
    pub fn parse_configs(
        self,
        table: &Table,
        reset: &[String],
        entry: &TomlLocation,
        table_location: &TomlLocation,
    ) -> anyhow::Result<DesiredConfigs> {
        if let Some(name) = reset.iter().find(|name| !self.supports_config(name)) {
            let location = entry.field("reset-configs");
            if matches!(self, Self::AllBrokers) {
                location.annotate_error(broker_config::find_key(name))?;
            }
            bail!("{location}: reset-configs has the unknown config '{name}'");
        }
        let mut configs = DesiredConfigs::from_iter(reset.iter().map(|name| (name.clone(), None)));
        // TOML reads a name with dots and without quotes as nested tables.
        let mut pending = Vec::from_iter(table.iter().map(|(name, value)| (name.clone(), value)));
        while let Some((name, value)) = pending.pop() {
            let location = table_location.field(&name);
            let text = match value {
                Value::Table(inner) => {
                    pending.extend(
                        inner
                            .iter()
                            .map(|(part, value)| (format!("{name}.{part}"), value)),
                    );
                    continue;
                }
                Value::String(text) => text.trim().to_owned(),
                Value::Array(items) if items.iter().all(Value::is_str) => {
                    Vec::from_iter(items.iter().filter_map(Value::as_str)).join(",")
                }
                Value::Array(_) | Value::Datetime(_) => {
                    bail!("{location}: {name} must be a text, a number, true or false")
                }
                Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => value.to_string(),
            };
            let plain = resolve_units(self.topic_config_name(&name).unwrap_or(&name), &text)
                .map_err(|why| anyhow!("{location}: {name}={}: {why}", cell(&text)))?;
            let canonical = location.annotate_error(self.canonical_value(&name, &plain))?;
            ensure!(
                configs.insert(name.clone(), Some(canonical)).is_none(),
                "{location}: {name} is given twice"
            );
        }
        Ok(configs)
    }

    /// The topic config that this one is the default of.
    pub fn topic_config_name(self, name: &str) -> Option<&'static str> {
        let key = broker_config::find_key(name)
            .ok()
            .filter(|_| matches!(self, Self::AllBrokers))?;
        Some(topic_config::find_key(key.name)?.name)
    }

    fn supports_config(self, name: &str) -> bool {
        match self {
            Self::Topic => topic_config::find_key(name).is_some(),
            Self::Group => GROUP_CONFIGS.iter().any(|key| key.name == name),
            Self::AllBrokers => broker_config::find_key(name).is_ok(),
        }
    }

    fn canonical_value(self, name: &str, value: &str) -> anyhow::Result<String> {
        Ok(match self {
            Self::Topic => topic_config::canonical_value(name, value)?,
            // The controller checks the value against its own ranges.
            Self::Group => group_config::canonical_value(name, value, GroupConfigRanges::Wide)?,
            Self::AllBrokers => broker_config::canonical_value(name, value)?,
        })
    }
}

/// The configs in `desired` that differ from those that are set.
pub fn diff_configs(desired: &DesiredConfigs, set: &ConfigValues) -> ConfigChanges {
    let mut configs = desired.clone();
    configs.retain(|name, value| set.get(name) != value.as_ref());
    ConfigChanges {
        configs,
        ..ConfigChanges::default()
    }
}

/// The configs that are set once `desired` is applied.
pub fn after_changes(mut set: ConfigValues, desired: &DesiredConfigs) -> ConfigValues {
    for (name, value) in desired {
        match value {
            Some(value) => set.insert(name.clone(), value.clone()),
            None => set.remove(name),
        };
    }
    set
}

pub fn to_toml_table(configs: ConfigValues) -> Table {
    configs
        .into_iter()
        .map(|(name, value)| (name, value.into()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(owner: ConfigOwner, text: &str, reset: &str) -> anyhow::Result<String> {
        let (location, reset) = (
            TomlLocation::parse_file(text)?,
            Vec::from_iter(reset.split_terminator(',').map(str::to_owned)),
        );
        let desired = owner.parse_configs(&toml::from_str(text)?, &reset, &location, &location)?;
        Ok(cell(&desired))
    }

    #[test]
    fn configs_are_read_with_and_without_quotes() {
        let text = "retention.ms = '7d'\n'min.insync.replicas' = 2\ncleanup.policy = ['compact', ' delete']";
        let expected = "cleanup.policy=compact,delete,min.insync.replicas=2,retention.ms=604800000";
        assert_eq!(configs(ConfigOwner::Topic, text, "").unwrap(), expected);
        let defaults = configs(
            ConfigOwner::AllBrokers,
            "log.retention.ms = 'unlimited'\nmessage.max.bytes = '5MB'",
            "",
        );
        assert_eq!(
            defaults.unwrap(),
            "log.retention.ms=-1,message.max.bytes=5000000"
        );
        for (text, reset, cause) in [
            ("retention.ms = 1\n'retention.ms' = 2", "", "given twice"),
            ("segment.ms = 1", "segment.ms", "given twice"),
            ("", "retention.msx", "unknown config"),
            ("\nretention.ms = 1.5", "", "line 2: retention.ms=1.5: "),
        ] {
            let error = configs(ConfigOwner::Topic, text, reset)
                .unwrap_err()
                .to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
