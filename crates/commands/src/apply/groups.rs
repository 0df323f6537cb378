//! The tables `[groups.ID]` of a cluster's file, with the configs of groups.

use std::collections::BTreeMap;

use chronik_rest_types::{ClusterConfigs, Topic};
use chronik_types::dead_letter;
use chronik_types::group_config::{DEAD_LETTER_TOPIC, effective_value};
use chronik_types::resource_configs::ConfigValues;
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use toml::Table;

use super::configs::{self, ConfigOwner, DesiredConfigs};
use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyStep, TargetCluster};
use super::topics::TopicEntry;
use crate::id_path;
use crate::paths::{GROUPS, topic_path};
use crate::rest::{RestClient, has_status};
use crate::table::cell;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct GroupEntry {
    #[serde(skip_serializing_if = "is_default")]
    reset_configs: Vec<String>,
    configs: Table,
}

/// What the steps before those of the groups lead to.
pub struct PlannedConfigs<'a> {
    pub defaults: &'a ConfigValues,
    pub topics: &'a BTreeMap<String, TopicEntry>,
    pub topic_configs: &'a BTreeMap<&'a str, DesiredConfigs>,
}

impl PlannedConfigs<'_> {
    /// Applies the route's rule to the topic as those steps leave it. The route can only check its present state.
    async fn check_dead_letter_topic(&self, rest: &RestClient, name: &str) -> anyhow::Result<()> {
        let found = rest.get::<Topic>(&topic_path(name)?).await;
        let mut own = match has_status(&found, StatusCode::NOT_FOUND) {
            true => None,
            false => Some(found?.body.configs),
        };
        if let (Some(entry), Some(desired)) = (self.topics.get(name), self.topic_configs.get(name))
        {
            own = (!entry.delete).then(|| configs::after_changes(own.unwrap_or_default(), desired));
        }
        Ok(dead_letter::check_topic(name, own.as_ref(), self.defaults)?)
    }
}

pub fn export(set: ClusterConfigs) -> BTreeMap<String, GroupEntry> {
    let entry = |configs| GroupEntry {
        reset_configs: Vec::new(),
        configs: configs::to_toml_table(configs),
    };
    set.groups
        .into_iter()
        .map(|(id, configs)| (id, entry(configs)))
        .collect()
}

impl GroupEntry {
    pub async fn plan(
        &self,
        cluster: &TargetCluster,
        planned: &PlannedConfigs<'_>,
        id: &str,
        location: &TomlLocation,
    ) -> anyhow::Result<Option<ApplyStep>> {
        let desired = ConfigOwner::Group.parse_configs(
            &self.configs,
            &self.reset_configs,
            location,
            location.field("configs"),
        )?;
        let none = ConfigValues::new();
        let set = cluster.configs.groups.get(id).unwrap_or(&none);
        let mut changes = configs::diff_configs(&desired, set);
        if changes.configs.is_empty() {
            return Ok(None);
        }
        let shown = |value: Option<&String>| value.map_or("the default".to_owned(), cell);
        let described = (changes.configs.iter()).map(|(name, new)| {
            format!(
                "{name} from {} to {}",
                shown(set.get(name)),
                shown(new.as_ref())
            )
        });
        let text = format!(
            "change group '{id}': {}",
            Vec::from_iter(described).join(", ")
        );
        changes.expected = changes
            .configs
            .keys()
            .map(|name| (name.clone(), effective_value(set, name).to_owned()))
            .collect();
        let path = id_path::path(GROUPS, id, "/configs");
        let mut others = changes.clone();
        let topic = others.configs.remove(DEAD_LETTER_TOPIC).flatten();
        if let Some(name) = topic.filter(|name| !name.is_empty()) {
            let checked = planned.check_dead_letter_topic(&cluster.rest, &name).await;
            let location = location.field("configs").field(DEAD_LETTER_TOPIC);
            location.annotate_error(checked)?;
        }
        ApplyStep::new(location, text.clone(), Method::PATCH, &path, &others)
            .validate_on_controller(&cluster.rest)
            .await?;
        Ok(Some(ApplyStep::new(
            location,
            text,
            Method::PATCH,
            &path,
            &changes,
        )))
    }
}
