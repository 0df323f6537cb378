//! `chronik group configs` and `chronik group alter-config`.

use anyhow::Context as _;
use chronik_rest_types::{GroupConfig, GroupConfigList};
use clap::{ArgGroup, Args};
use reqwest::Method;

use super::GROUPS;
use crate::access::Access;
use crate::commands::arguments::topic::key_value;
use crate::commands::topic::config_changes;
use crate::commands::{Column, any_id, cell, client, read, show, table};
use crate::watch::Reading;

#[derive(Args)]
pub struct ShowConfigs {
    /// Group id.
    group: String,
    /// Also say what each config does.
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    reading: Reading,
}

#[derive(Args)]
#[command(group = ArgGroup::new("changes").required(true).multiple(true))]
pub struct AlterConfig {
    /// Group id. The group need not exist yet.
    group: String,
    /// Set a config. Times take units, as in share.redelivery.backoff.ms=5s. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, group = "changes")]
    set: Vec<(String, String)>,
    /// Reset a config to its default. Can be repeated.
    #[arg(long, value_name = "KEY", group = "changes")]
    delete: Vec<String>,
    #[command(flatten)]
    access: Access,
}

const COLUMNS: [Column<GroupConfig>; 4] = [
    ("CONFIG", |row| cell(&row.name)),
    ("VALUE", |row| cell(&row.value)),
    ("SOURCE", |row| {
        cell(&row.source)
            + match (row.has_effect, row.brokers_may_differ) {
                (false, _) => " (no effect)",
                (true, true) => " (unless brokers set another)",
                (true, false) => "",
            }
    }),
    ("MEANING", |row| cell(&row.documentation)),
];

impl ShowConfigs {
    pub async fn run(self) -> anyhow::Result<()> {
        let columns = &COLUMNS[..if self.explain { 4 } else { 3 }];
        let path = any_id::path(GROUPS, &self.group, "/configs");
        read(&self.reading, &path, |all: &GroupConfigList| {
            let is_shown = |row: &&GroupConfig| row.has_effect || row.source == "group";
            table(columns, all.configs.iter().filter(is_shown))
        })
        .await
    }
}

impl AlterConfig {
    pub async fn run(self) -> anyhow::Result<()> {
        let changes = config_changes(self.set, self.delete, Vec::new(), Vec::new())?;
        let path = any_id::path(GROUPS, &self.group, "/configs");
        let answer = client(&self.access)?
            .send::<GroupConfigList>(Method::PATCH, &path, &changes)
            .await
            .context("cannot change the group's configs")?;
        show(&self.access, &answer, |all| {
            let is_named = |row: &&GroupConfig| changes.configs.contains_key(&row.name);
            table(&COLUMNS[..3], all.configs.iter().filter(is_named))
        })
    }
}
