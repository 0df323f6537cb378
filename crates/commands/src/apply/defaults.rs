//! The table `[defaults]` of a cluster's file, with the configs that are set for all brokers.
//!
//! Invariant: no topic is ever under a lower limit than it has both before and after the plan. So a change that can
//! delete records comes after the steps of the topics, and any other before them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use chronik_rest_types::{ClusterConfigs, ConfigChanges, Topics};
use chronik_types::broker_config;
use chronik_types::resource_configs::ConfigValues;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use toml::Table;

use super::configs::{self, ConfigOwner, DesiredConfigs};
use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyStep, TargetCluster};
use crate::output::count_with_noun;
use crate::rest::RestClient;
use crate::retention::{EffectiveTopicConfigs, config_can_delete_records};

const CONFIGS: &str = "/v1/cluster/configs";

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DefaultsEntry {
    #[serde(default, skip_serializing_if = "is_default")]
    reset_configs: Vec<String>,
    #[serde(flatten)]
    configs: Table,
}

#[derive(Default)]
pub struct DefaultsPlan {
    /// The step that comes before those of the topics.
    pub before_topics: Option<ApplyStep>,
    /// The values that `before_topics` sets, by the names of topic configs.
    pub new_topic_defaults: ConfigChanges,
    pub after_topics: Option<ApplyStep>,
    /// The topic configs whose defaults `after_topics` changes. A topic is reset to them only afterwards.
    pub deferred_config_names: Vec<String>,
    /// All configs that are set for all brokers after both steps.
    pub all_after_plan: ConfigValues,
}

/// The topics in which the plan has allowed a change of the defaults to delete records.
pub struct ApprovedLosses {
    /// The new defaults, by the names of topic configs.
    defaults: ConfigChanges,
    topics: Vec<String>,
}

impl ApprovedLosses {
    /// Another topic may have been created since the plan, or have lost a config of its own.
    pub async fn check_no_new_losses(&self, rest: &RestClient) -> anyhow::Result<()> {
        for topic in find_record_losses(rest, &self.defaults, &BTreeMap::new())
            .await?
            .1
        {
            ensure!(
                self.topics.contains(&topic),
                "it would now also delete records in topic '{topic}'; apply the file again"
            );
        }
        Ok(())
    }
}

pub async fn fetch_cluster_configs(rest: &RestClient) -> anyhow::Result<ClusterConfigs> {
    let found = rest.get::<ClusterConfigs>(CONFIGS).await;
    Ok(found.context("cannot read the cluster's configs")?.body)
}

impl DefaultsEntry {
    pub fn export(set: &ClusterConfigs, warnings: &mut Vec<String>) -> Self {
        for (broker, configs) in &set.brokers {
            let names = Vec::from_iter(configs.keys().map(String::as_str)).join(", ");
            warnings.push(format!(
                "the file lacks what is set only for broker {broker}: {names}"
            ));
        }
        Self {
            reset_configs: Vec::new(),
            configs: configs::to_toml_table(set.defaults.clone()),
        }
    }

    /// `topics` has the configs that the file gives to each topic.
    pub async fn plan(
        &self,
        cluster: &TargetCluster,
        topics: &BTreeMap<&str, DesiredConfigs>,
        location: &TomlLocation,
    ) -> anyhow::Result<DefaultsPlan> {
        ensure!(
            !self.configs.contains_key("reset_configs"),
            "{}: unknown field 'reset_configs': write reset-configs",
            location.field("reset_configs")
        );
        let desired = ConfigOwner::AllBrokers.parse_configs(
            &self.configs,
            &self.reset_configs,
            location,
            location,
        )?;
        let set = &cluster.configs.defaults;
        let mut plan = DefaultsPlan {
            all_after_plan: configs::after_changes(set.clone(), &desired),
            ..DefaultsPlan::default()
        };
        if desired.is_empty() {
            return Ok(plan);
        }
        let all = configs::diff_configs(&desired, set);
        let (mut first, mut last) = (DesiredConfigs::new(), DesiredConfigs::new());
        let for_topics = ConfigChanges {
            configs: all.configs.iter().filter_map(as_topic_config).collect(),
            ..ConfigChanges::default()
        };
        let (lowered, losing) = find_record_losses(&cluster.rest, &for_topics, topics).await?;
        for (name, value) in all.configs {
            let is_lowered = ConfigOwner::AllBrokers
                .topic_config_name(&name)
                .is_some_and(|name| lowered.iter().any(|one| one == name));
            if is_lowered { &mut last } else { &mut first }.insert(name, value);
        }
        plan.new_topic_defaults.configs = first.iter().filter_map(self::as_topic_config).collect();
        let step = |configs: DesiredConfigs, losing: &[String], new_topics: &[String]| {
            let shown = ApprovedLosses {
                defaults: ConfigChanges {
                    configs: configs.iter().filter_map(self::as_topic_config).collect(),
                    ..ConfigChanges::default()
                },
                topics: [losing, new_topics].concat(),
            };
            let expected = configs.keys().map(|name| {
                (
                    name.clone(),
                    broker_config::effective_value(set, name).to_owned(),
                )
            });
            let changes = ConfigChanges {
                expected: expected.collect(),
                configs,
                ..ConfigChanges::default()
            };
            let text = describe_changes(&changes, losing);
            let mut step = ApplyStep::new(location, text, Method::PATCH, CONFIGS, &changes)
                .with_deletion_flag(!losing.is_empty());
            step.approved_losses = Some(shown);
            (!changes.configs.is_empty()).then_some(step)
        };
        let existing = cluster.rest.get::<Topics>("/v1/topics").await?.body.topics;
        let existing = BTreeSet::from_iter(existing.iter().map(|topic| topic.name.as_str()));
        let new_topics = topics.keys().filter(|name| !existing.contains(**name));
        let new_topics = Vec::from_iter(new_topics.map(|name| (*name).to_owned()));
        (plan.before_topics, plan.after_topics) =
            (step(first, &[], &[]), step(last, &losing, &new_topics));
        plan.deferred_config_names = lowered;
        if let Some(first) = plan.before_topics.take() {
            plan.before_topics = Some(first.validate_on_controller(&cluster.rest).await?);
        }
        // These values may contradict those of a topic until its own step has run.
        if let Some(last) = plan.after_topics.take() {
            plan.after_topics = Some(last.check_right(&cluster.rest, CONFIGS).await?);
        }
        Ok(plan)
    }
}

/// A change under the name of its topic config, with the built-in default in place of a reset.
fn as_topic_config((name, value): (&String, &Option<String>)) -> Option<(String, Option<String>)> {
    let value = value
        .as_deref()
        .unwrap_or(broker_config::find_key(name).ok()?.default);
    Some((
        ConfigOwner::AllBrokers.topic_config_name(name)?.to_owned(),
        Some(value.to_owned()),
    ))
}

/// The configs whose new defaults would delete records now, and the topics in which they do so even after the file's
/// own configs for them.
async fn find_record_losses(
    rest: &RestClient,
    defaults: &ConfigChanges,
    in_file: &BTreeMap<&str, DesiredConfigs>,
) -> anyhow::Result<(Vec<String>, Vec<String>)> {
    let (mut lowered, mut losing) = (Vec::new(), Vec::new());
    if !defaults
        .configs
        .keys()
        .any(|name| config_can_delete_records(name))
    {
        return Ok((lowered, losing));
    }
    for topic in rest
        .get::<Topics>("/v1/topics")
        .await?
        .body
        .topics
        .iter()
        .filter(|topic| !topic.internal)
    {
        // If its configs cannot be read, any change counts as deleting.
        let retention = EffectiveTopicConfigs::fetch(rest, &topic.name)
            .await
            .unwrap_or_default();
        let own = in_file.get(topic.name.as_str());
        let mut changes = defaults.clone();
        changes
            .configs
            .retain(|name, _| !retention.is_set_for_topic(name));
        lowered.extend(retention.deleting_config_names(&changes).map(str::to_owned));
        lowered.sort();
        lowered.dedup();
        changes
            .configs
            .retain(|name, _| own.and_then(|own| own.get(name)?.as_ref()).is_none());
        if retention.deleting_config_names(&changes).next().is_some() {
            losing.push(topic.name.clone());
        }
    }
    Ok((lowered, losing))
}

fn describe_changes(changes: &ConfigChanges, losing: &[String]) -> String {
    let described = changes.configs.iter().map(|(name, value)| {
        let shown = |value| {
            EffectiveTopicConfigs::format_value(
                ConfigOwner::AllBrokers
                    .topic_config_name(name)
                    .unwrap_or(name),
                value,
            )
        };
        let new = value
            .as_deref()
            .map_or("the built-in default".to_owned(), shown);
        format!("{name} from {} to {new}", shown(&changes.expected[name]))
    });
    let risk = match losing {
        [] => String::new(),
        [topic] => format!("; this can delete records in topic '{topic}'"),
        [topic, others @ ..] => format!(
            "; this can delete records in topic '{topic}' and {}",
            count_with_noun(others.len(), "other")
        ),
    };
    format!(
        "change the defaults: {}{risk}",
        Vec::from_iter(described).join(", ")
    )
}
