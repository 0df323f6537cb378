//! The tables `[groups.ID]` of a cluster's file, with the configs of groups.

use std::collections::BTreeMap;

use chronik_rest_types::ClusterConfigs;
use chronik_types::group_config::effective_value;
use chronik_types::resource_configs::ConfigValues;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use toml::Table;

use super::configs::{self, ConfigOwner};
use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyStep, TargetCluster};
use crate::id_path;
use crate::paths::GROUPS;
use crate::table::cell;

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct GroupEntry {
    #[serde(skip_serializing_if = "is_default")]
    reset_configs: Vec<String>,
    configs: Table,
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
        let step = ApplyStep::new(
            location,
            text,
            Method::PATCH,
            &id_path::path(GROUPS, id, "/configs"),
            &changes,
        );
        Ok(Some(step.validate_on_controller(&cluster.rest).await?))
    }
}
