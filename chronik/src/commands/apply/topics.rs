//! The tables `[topics.NAME]` of a cluster's file.

use std::collections::BTreeMap;

use anyhow::{anyhow, bail, ensure};
use chronik_rest_types::{ConfigChanges, NewPartitions, NewTopic, Topic, Topics};
use chronik_types::topic_config::{
    self, DELETE_PROTECTION_ENABLE, SCHEMAS_TOPIC, is_registry_store,
};
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::is_default;
use super::place::Place;
use super::plan::Step;
use crate::commands::cell;
use crate::commands::retention::{Retention, plain_value};
use crate::commands::topic::{has_status, topic_path};
use crate::output::counted;
use crate::rest::{RestClient, path_segment};

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct TopicEntry {
    partitions: Option<u32>,
    replication_factor: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    reset_configs: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    delete: bool,
    #[serde(skip_serializing_if = "is_default")]
    configs: Table,
}

/// Leaves out the topics that Chronik itself or a mirror creates.
pub async fn export(rest: &RestClient) -> anyhow::Result<BTreeMap<String, TopicEntry>> {
    let mut entries = BTreeMap::new();
    for listed in rest.get::<Topics>("/v1/topics").await?.body.topics {
        let topic = rest.get::<Topic>(&topic_path(&listed.name)?).await?.body;
        if topic.internal || topic.mirror.is_some() || is_registry_store(&topic.configs) {
            continue;
        }
        let configs = topic.configs.into_iter();
        let entry = TopicEntry {
            partitions: Some(topic.partition_count.try_into()?),
            replication_factor: Some(topic.replication_factor.try_into()?),
            configs: configs.map(|(name, value)| (name, value.into())).collect(),
            ..TopicEntry::default()
        };
        entries.insert(topic.name, entry);
    }
    Ok(entries)
}

/// Whether the cluster has the topic in which the built-in registry keeps its schemas.
pub async fn has_registry_store(rest: &RestClient) -> anyhow::Result<bool> {
    let found = rest.get::<Topic>(&topic_path(SCHEMAS_TOPIC)?).await;
    Ok(!has_status(&found, StatusCode::NOT_FOUND) && is_registry_store(&found?.configs))
}

impl TopicEntry {
    pub async fn plan(
        &self,
        rest: &RestClient,
        name: &str,
        place: &Place,
    ) -> anyhow::Result<Vec<Step>> {
        let (path, configs) = (place.blame(topic_path(name))?, self.plain_configs(place)?);
        let found = rest.get::<Topic>(&path).await;
        if has_status(&found, StatusCode::NOT_FOUND) {
            return Ok(match self.delete {
                true => Vec::new(),
                false => vec![self.creation(name, configs, place)?.checked(rest).await?],
            });
        }
        let topic = place.blame(found)?.body;
        if self.delete {
            ensure!(
                !topic.internal && !is_registry_store(&topic.configs),
                "{place}: Chronik itself needs it, so it cannot be deleted"
            );
            ensure!(
                !topic_config::is_on(&topic.configs, DELETE_PROTECTION_ENABLE),
                "{place}: {DELETE_PROTECTION_ENABLE} protects it; turn that off first"
            );
            let text = format!("delete topic '{name}' with all its records");
            // The plan is about this topic, not about a later one with its name.
            let path = format!("{path}?topic_id={}", path_segment(&topic.topic_id));
            return Ok(vec![
                Step::new(place, text, Method::DELETE, &path, &()).deleting(true),
            ]);
        }
        let factor = topic.replication_factor;
        ensure!(
            self.replication_factor
                .is_none_or(|wanted| usize::from(wanted) == factor),
            "{}: its replication factor is {factor}; change it with `chronik topic reassign`",
            place.field("replication-factor")
        );
        let steps = [
            self.growth(&topic, &path, place.field("partitions"))?,
            self.config_change(rest, &topic, configs, place).await?,
        ];
        let mut checked = Vec::new();
        for step in steps.into_iter().flatten() {
            checked.push(step.checked(rest).await?);
        }
        Ok(checked)
    }

    fn creation(
        &self,
        name: &str,
        configs: BTreeMap<String, String>,
        place: &Place,
    ) -> anyhow::Result<Step> {
        let mut text = format!("create topic '{name}'");
        text.extend(
            self.partitions
                .map(|count| format!(", {}", counted(count as usize, "partition"))),
        );
        text.extend(
            self.replication_factor
                .map(|factor| format!(", replication factor {factor}")),
        );
        for (config, value) in &configs {
            text += &format!(", {config}={}", Retention::shown(config, value));
        }
        let topic = NewTopic {
            name: name.to_owned(),
            partition_count: place
                .field("partitions")
                .blame(self.partitions.map(i32::try_from).transpose())?,
            replication_factor: self.replication_factor.map(i32::from),
            configs,
            ..NewTopic::default()
        };
        Ok(Step::new(place, text, Method::POST, "/v1/topics", &topic))
    }

    fn growth(&self, topic: &Topic, path: &str, place: &Place) -> anyhow::Result<Option<Step>> {
        let (name, count) = (&topic.name, topic.partition_count);
        let Some(wanted) = self.partitions.filter(|wanted| *wanted as usize != count) else {
            return Ok(None);
        };
        ensure!(
            count < wanted as usize,
            "{place}: it has {count} partitions, and their number can only grow"
        );
        let text = format!(
            "grow topic '{name}' from {count} to {wanted} partitions, which moves keys to others"
        );
        let body = NewPartitions {
            total_count: place.blame(wanted.try_into())?,
            ..NewPartitions::default()
        };
        Ok(Some(Step::new(
            place,
            text,
            Method::POST,
            &format!("{path}/partitions"),
            &body,
        )))
    }

    async fn config_change(
        &self,
        rest: &RestClient,
        topic: &Topic,
        configs: BTreeMap<String, String>,
        place: &Place,
    ) -> anyhow::Result<Option<Step>> {
        let set = configs.into_iter().map(|(name, value)| (name, Some(value)));
        let reset = self.reset_configs.iter().map(|name| (name.clone(), None));
        let differs =
            |(name, value): &(String, Option<String>)| topic.configs.get(name) != value.as_ref();
        let changes = ConfigChanges {
            configs: set.chain(reset).filter(differs).collect(),
            ..ConfigChanges::default()
        };
        if changes.configs.is_empty() {
            return Ok(None);
        }
        let retention = Retention::of(rest, &topic.name).await.unwrap_or_default();
        let described = changes
            .configs
            .iter()
            .map(|(name, value)| retention.describe(name, value.as_deref()));
        let described = Vec::from_iter(described).join(", ");
        let deletes = !retention.deleting(&changes).is_empty();
        let risk = if deletes {
            "; this can delete records"
        } else {
            ""
        };
        let text = format!("change topic '{}': {described}{risk}", topic.name);
        let path = format!("{}/configs", topic_path(&topic.name)?);
        Ok(Some(
            Step::new(place, text, Method::PATCH, &path, &changes).deleting(deletes),
        ))
    }

    fn plain_configs(&self, place: &Place) -> anyhow::Result<BTreeMap<String, String>> {
        if let Some(name) = self
            .reset_configs
            .iter()
            .find(|name| topic_config::key(name).is_none())
        {
            let place = place.field("reset-configs");
            bail!("{place}: reset-configs has the unknown config '{name}'");
        }
        let mut configs = BTreeMap::new();
        // TOML reads a name with dots and without quotes as nested tables.
        let mut pending = Vec::from_iter(
            self.configs
                .iter()
                .map(|(name, value)| (name.clone(), value)),
        );
        while let Some((name, value)) = pending.pop() {
            let place = place.field("configs").field(&name);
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
                    bail!("{place}: {name} must be a text, a number, true or false")
                }
                Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => value.to_string(),
            };
            let plain = plain_value(&name, &text)
                .map_err(|why| anyhow!("{place}: {name}={}: {why}", cell(&text)))?;
            let is_new = configs
                .insert(
                    name.clone(),
                    place.blame(topic_config::canonical(&name, &plain))?,
                )
                .is_none();
            ensure!(
                is_new && !self.reset_configs.contains(&name),
                "{place}: {name} is given twice"
            );
        }
        Ok(configs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(text: &str) -> anyhow::Result<String> {
        Ok(cell(
            &toml::from_str::<TopicEntry>(text)?.plain_configs(&Place::of_file(text)?)?,
        ))
    }

    #[test]
    fn configs_are_read_with_and_without_quotes() {
        let text = "[configs]\nretention.ms = '7d'\n'min.insync.replicas' = 2\ncleanup.policy = ['compact', ' delete']";
        let expected = "cleanup.policy=compact,delete,min.insync.replicas=2,retention.ms=604800000";
        assert_eq!(configs(text).unwrap(), expected);
        for (text, cause) in [
            (
                "[configs]\nretention.ms = 1\n'retention.ms' = 2",
                "given twice",
            ),
            (
                "reset-configs = ['segment.ms']\nconfigs.segment.ms = 1",
                "given twice",
            ),
            ("reset-configs = ['retention.msx']", "unknown config"),
            ("configs.retention.ms = 1.5", "with its unit"),
            ("\npartitons = 3", "line 2"),
        ] {
            let error = configs(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
