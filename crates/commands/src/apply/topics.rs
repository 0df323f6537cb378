//! The tables `[topics.NAME]` of a cluster's file.

use std::collections::BTreeMap;

use chronik_rest_types::{ConfigChanges, NewPartitions, NewTopic, Topic, Topics};
use chronik_types::topic_config::{self, SCHEMAS_TOPIC, is_registry_store};
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Serialize};
use toml::Table;

use super::configs::{self, ConfigOwner, DesiredConfigs};
use super::is_default;
use super::location::TomlLocation;
use super::plan::{ApplyPlan, ApplyStep, TargetCluster};
use crate::doctor::BROKERS_FOR_REPLICAS;
use crate::output::count_with_noun;
use crate::paths::{topic_path, with_topic_id};
use crate::rest::{RestClient, has_status};
use crate::retention::{EffectiveTopicConfigs, config_can_delete_records};

/// What the steps of all topics are planned on.
pub struct TopicPlanContext<'a> {
    pub cluster: &'a TargetCluster,
    /// The defaults that change before these steps, by the names of topic configs.
    pub new_defaults: &'a ConfigChanges,
    /// The configs whose defaults change only after these steps.
    pub deferred_config_names: &'a [String],
    pub broker_count: usize,
    /// Whether a topic gets fewer replicas than the file says if the brokers are too few.
    pub fits_brokers: bool,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct TopicEntry {
    partitions: Option<u32>,
    replication_factor: Option<u16>,
    #[serde(skip_serializing_if = "is_default")]
    reset_configs: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub delete: bool,
    #[serde(skip_serializing_if = "is_default")]
    configs: Table,
}

/// Leaves out the topics that Chronik itself or a mirror creates. It also leaves out `default_factor`, so that the
/// file fits a cluster of another size.
pub async fn export(
    rest: &RestClient,
    default_factor: i32,
) -> anyhow::Result<BTreeMap<String, TopicEntry>> {
    let mut entries = BTreeMap::new();
    for listed in rest.get::<Topics>("/v1/topics").await?.body.topics {
        let found = rest.get::<Topic>(&topic_path(&listed.name)?).await;
        if has_status(&found, StatusCode::NOT_FOUND) {
            continue;
        }
        let topic = found?.body;
        if topic.internal || topic.mirror.is_some() || is_registry_store(&topic.configs) {
            continue;
        }
        let factor = u16::try_from(topic.replication_factor)?;
        let entry = TopicEntry {
            partitions: Some(topic.partition_count.try_into()?),
            replication_factor: (default_factor != i32::from(factor)).then_some(factor),
            configs: configs::to_toml_table(topic.configs),
            ..TopicEntry::default()
        };
        entries.insert(topic.name, entry);
    }
    Ok(entries)
}

/// Whether the cluster has the topic in which the built-in registry keeps its schemas.
pub async fn cluster_has_registry_topic(rest: &RestClient) -> anyhow::Result<bool> {
    let found = rest.get::<Topic>(&topic_path(SCHEMAS_TOPIC)?).await;
    Ok(!has_status(&found, StatusCode::NOT_FOUND) && is_registry_store(&found?.configs))
}

impl TopicEntry {
    pub fn configs(&self, location: &TomlLocation) -> anyhow::Result<DesiredConfigs> {
        ConfigOwner::Topic.parse_configs(
            &self.configs,
            &self.reset_configs,
            location,
            location.field("configs"),
        )
    }

    pub async fn plan(
        &self,
        context: &TopicPlanContext<'_>,
        name: &str,
        location: &TomlLocation,
        plan: &mut ApplyPlan,
    ) -> anyhow::Result<()> {
        let (rest, path, configs) = (
            &context.cluster.rest,
            location.annotate_error(topic_path(name))?,
            self.configs(location)?,
        );
        let found = rest.get::<Topic>(&path).await;
        let mut warn = |warning: String| {
            plan.warnings
                .push(format!("{location}: topic '{name}' {warning}"))
        };
        let most = u16::try_from(context.broker_count)
            .ok()
            .filter(|_| context.fits_brokers);
        let factor = self
            .replication_factor
            .map(|desired| desired.min(most.unwrap_or(desired)));
        if has_status(&found, StatusCode::NOT_FOUND) {
            if self.delete {
                return Ok(());
            }
            if let Some(factor) = factor.filter(|_| factor != self.replication_factor) {
                warn(format!(
                    "gets the replication factor {factor}, because there are no more brokers"
                ));
            }
            let default_factor = context.cluster.configs.replication_factor;
            if factor.map_or(default_factor, i32::from) == 1
                && context.broker_count >= BROKERS_FOR_REPLICAS
            {
                warn("gets only one replica, so it is offline while that broker restarts, and is lost with its disk".to_owned());
            }
            let creation = self.creation_step(name, factor, configs, location)?;
            plan.steps.push(
                creation
                    .validate_with_inherited(rest, &context.new_defaults.configs)
                    .await?,
            );
            return Ok(());
        }
        let topic = location.annotate_error(found)?.body;
        if self.delete {
            let text = format!("delete topic '{name}' with all its records");
            let deletion_path = with_topic_id(&path, &topic.topic_id);
            let mut step = ApplyStep::new(location, text, Method::DELETE, &deletion_path, &())
                .with_deletion_flag(true);
            let checked = rest.get_document(&format!("{path}/may-delete")).await;
            if has_status(&checked, StatusCode::NOT_FOUND) {
                // The previous release lacks that route. If it is the topic that is missing, this fails too.
                step = step.check_right(rest, &format!("{path}/configs")).await?;
            } else {
                location.annotate_error(checked)?;
            }
            plan.steps.push(step);
            return Ok(());
        }
        let (present_factor, count) = (topic.replication_factor, topic.partition_count);
        if factor.is_some_and(|desired| usize::from(desired) != present_factor) {
            warn(format!(
                "keeps its replication factor of {present_factor}; change it with `chronik topic reassign`"
            ));
        }
        if self
            .partitions
            .is_some_and(|desired| (desired as usize) < count)
        {
            warn(format!(
                "keeps its {count} partitions, because their number can only grow"
            ));
        }
        if let Some(growth) =
            self.add_partitions_step(&topic, &path, location.field("partitions"))?
        {
            plan.steps.push(growth.validate_on_controller(rest).await?);
        }
        let is_late = |(name, value): &(String, Option<String>)| {
            value.is_none() && context.deferred_config_names.contains(name)
        };
        let (late, early): (DesiredConfigs, _) = configs.into_iter().partition(is_late);
        plan.steps
            .extend(config_change_step(context, &topic, &early, location, false).await?);
        plan.after_defaults
            .extend(config_change_step(context, &topic, &late, location, true).await?);
        Ok(())
    }

    fn creation_step(
        &self,
        name: &str,
        factor: Option<u16>,
        configs: DesiredConfigs,
        location: &TomlLocation,
    ) -> anyhow::Result<ApplyStep> {
        let configs = BTreeMap::from_iter(
            configs
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        let mut text = format!("create topic '{name}'");
        text.extend(
            self.partitions
                .map(|count| format!(", {}", count_with_noun(count as usize, "partition"))),
        );
        text.extend(factor.map(|factor| format!(", replication factor {factor}")));
        for (config, value) in &configs {
            text += &format!(
                ", {config}={}",
                EffectiveTopicConfigs::format_value(config, value)
            );
        }
        let topic = NewTopic {
            name: name.to_owned(),
            partition_count: location
                .field("partitions")
                .annotate_error(self.partitions.map(i32::try_from).transpose())?,
            replication_factor: factor.map(i32::from),
            configs,
            ..NewTopic::default()
        };
        Ok(ApplyStep::new(
            location,
            text,
            Method::POST,
            "/v1/topics",
            &topic,
        ))
    }

    fn add_partitions_step(
        &self,
        topic: &Topic,
        path: &str,
        location: &TomlLocation,
    ) -> anyhow::Result<Option<ApplyStep>> {
        let (name, count) = (&topic.name, topic.partition_count);
        let Some(desired) = self.partitions.filter(|desired| *desired as usize > count) else {
            return Ok(None);
        };
        let text = format!(
            "grow topic '{name}' from {count} to {desired} partitions, which moves keys to others"
        );
        let body = NewPartitions {
            total_count: location.annotate_error(desired.try_into())?,
            ..NewPartitions::default()
        };
        let step = ApplyStep::new(
            location,
            text,
            Method::POST,
            &with_topic_id(&format!("{path}/partitions"), &topic.topic_id),
            &body,
        );
        Ok(Some(step.with_precondition(
            path,
            |topic| topic["partition_count"].clone(),
            count.into(),
        )))
    }
}

async fn config_change_step(
    context: &TopicPlanContext<'_>,
    topic: &Topic,
    desired: &DesiredConfigs,
    location: &TomlLocation,
    is_late: bool,
) -> anyhow::Result<Option<ApplyStep>> {
    let mut changes = configs::diff_configs(desired, &topic.configs);
    if changes.configs.is_empty() {
        return Ok(None);
    }
    let retention = EffectiveTopicConfigs::fetch(&context.cluster.rest, &topic.name).await?;
    let described = changes
        .configs
        .iter()
        .map(|(name, value)| retention.describe_change(name, value.as_deref()));
    let described = Vec::from_iter(described).join(", ");
    // A new default may be harmless alone, such as a compaction lag, and delete together with these changes.
    let mut inherited = context.new_defaults.configs.clone();
    inherited.retain(|name, _| !retention.is_set_for_topic(name));
    let mut together = changes.clone();
    together.configs.extend(
        inherited
            .clone()
            .into_iter()
            .filter(|(name, _)| !changes.configs.contains_key(name)),
    );
    let deletes = !retention.describe_deleting_changes(&together).is_empty()
        || changes.configs.keys().any(|name| {
            config_can_delete_records(name)
                && !retention.is_set_for_topic(name)
                && has_per_broker_default(context.cluster, name)
        });
    changes.expected = retention
        .with_defaults(context.new_defaults)
        .precondition_values(&changes);
    // The topic's other values may have changed by then, through the earlier steps.
    changes
        .expected
        .retain(|name, _| !is_late || changes.configs.contains_key(name));
    let risk = if deletes {
        "; this can delete records"
    } else {
        ""
    };
    let text = format!("change topic '{}': {described}{risk}", topic.name);
    let path = format!("{}/configs", topic_path(&topic.name)?);
    let path = with_topic_id(&path, &topic.topic_id);
    let step =
        ApplyStep::new(location, text, Method::PATCH, &path, &changes).with_deletion_flag(deletes);
    Ok(Some(match is_late {
        true => step,
        false => {
            step.validate_with_inherited(&context.cluster.rest, &inherited)
                .await?
        }
    }))
}

/// Whether a single broker has a default for this topic config, so that the value in force is unknown.
fn has_per_broker_default(cluster: &TargetCluster, name: &str) -> bool {
    let name = topic_config::find_key(name).and_then(|key| key.broker_name);
    let mut brokers = cluster.configs.brokers.values();
    name.is_some_and(|name| brokers.any(|configs| configs.contains_key(name)))
}
