//! `chronik topic` commands.

mod arguments;

use anyhow::Context as _;
use chronik_rest_types::{
    ConfigChanges, NewPartitions, NewReassignment, NewTopic, Partition, PartitionQuery,
    PartitionState, Topic, TopicConfigList, TopicSummary, Topics,
};
use chronik_types::topic_name;
use reqwest::{Method, StatusCode};
use serde::de::IgnoredAny;

use crate::access::{AccessFlags, OutputFormat};
use crate::config_changes::{config_changes, parse_configs};
use crate::confirm::ConfirmFlag;
use crate::moves::{self, MoveSource};
use crate::output::{self, count_with_noun};
use crate::partition;
use crate::paths::{topic_path, with_topic_id};
use crate::request::{get_and_print, print_done, print_response, rest_client};
use crate::rest::{RestClient, RestResponse, has_status};
use crate::retention::{
    EffectiveTopicConfigs, cleanup_policies, describe_retention_limits, turns_tier_off,
};
use crate::table::{Column, cell, kind_labels, leader_cell, render_table};
use crate::usage::UsageError;
use crate::watch::ReadFlags;
use arguments::DescribeTopicArgs;
pub use arguments::TopicCommand;

pub async fn run(command: TopicCommand) -> anyhow::Result<()> {
    match command {
        TopicCommand::Recover(command) => crate::recovery::recover_topics(command).await,
        TopicCommand::List { reading, internal } => list(&reading, internal).await,
        TopicCommand::Configs(command) => command.run().await,
        TopicCommand::Stats(command) => command.run().await,
        TopicCommand::Offsets(command) => command.run().await,
        TopicCommand::Produce(command) => command.run().await,
        TopicCommand::Consume(command) => command.run().await,
        TopicCommand::Download(command) => command.run().await,
        TopicCommand::Schemas(command) => command.run().await,
        TopicCommand::DeleteRecords(command) => command.run().await,
        TopicCommand::Create {
            access,
            names,
            partitions,
            replication_factor,
            configs,
            if_not_exists,
        } => {
            refuse_numeric_names(&names)?;
            check_names(&names)?;
            let mut topic = NewTopic {
                partition_count: partitions,
                replication_factor: replication_factor.map(i32::from),
                configs: parse_configs(configs)?,
                ..NewTopic::default()
            };
            let client = rest_client(&access)?;
            for name in names {
                topic.name = name;
                create(&access, &client, &topic, if_not_exists).await?;
            }
            Ok(())
        }
        TopicCommand::Describe(command) => describe(command).await,
        TopicCommand::Reassign {
            access,
            name,
            brokers,
            replication_factor,
            flags,
            consent,
        } => {
            let moves =
                plan_round_robin_moves(&access, &name, &brokers, replication_factor).await?;
            moves::reassign(&access, MoveSource::Arguments(moves), &flags, consent).await
        }
        TopicCommand::AlterConfig {
            access,
            name,
            set,
            delete,
            append,
            subtract,
            consent,
        } => {
            let mut changes = config_changes(set, delete, append, subtract)?;
            let path = confirm_record_deletion(&access, &name, &mut changes, consent).await?;
            alter_config(&access, &name, &path, &changes).await
        }
        TopicCommand::AddPartitions {
            access,
            name,
            total,
        } => add_partitions(&access, &name, total).await,
        TopicCommand::Delete {
            access,
            names,
            if_exists,
            consent,
        } => {
            check_names(&names)?;
            let client = rest_client(&access)?;
            for name in &names {
                delete_topic(&access, &client, name, if_exists, consent).await?;
            }
            Ok(())
        }
    }
}

async fn list(reading: &ReadFlags, internal: bool) -> anyhow::Result<()> {
    get_and_print(reading, "/v1/topics", |response: &Topics| {
        let columns: &[Column<TopicSummary>] = &[
            ("TOPIC", |row| cell(&row.name)),
            ("PARTITIONS", |row| cell(&row.partition_count)),
            ("REPLICATION FACTOR", |row| cell(&row.replication_factor)),
            ("OFFLINE", |row| cell(&row.offline_count)),
            ("ID", |row| cell(&row.topic_id)),
            ("KIND", |row| {
                let mut marks = kind_labels(row.tiered, row.mirror.as_deref());
                marks.extend(row.holds_schemas.then(|| "internal".to_owned()));
                cell(&marks)
            }),
            ("CLEANUP", |row| {
                cell(&row.retention.as_ref().map(cleanup_policies))
            }),
            ("RETENTION", |row| {
                cell(&row.retention.as_ref().map(describe_retention_limits))
            }),
        ];
        let is_listed = |topic: &&TopicSummary| internal || !topic.internal;
        render_table(columns, response.topics.iter().filter(is_listed))
    })
    .await
}

/// `topic create orders 12` must not create a topic with the name `12`.
fn refuse_numeric_names(names: &[String]) -> Result<(), UsageError> {
    match names.iter().find(|name| name.parse::<u32>().is_ok()) {
        Some(name) if names.len() > 1 => Err(UsageError(format!(
            "'{name}' looks like a number: give --partitions {name}, or name that topic alone"
        ))),
        _ => Ok(()),
    }
}

/// Among several names, a wrong one is often a value that lacks its flag, as in `--config a=1 b=2`. So it must stop the
/// command before the first change. The controller checks a single name.
fn check_names(names: &[String]) -> Result<(), UsageError> {
    for name in names.iter().filter(|_| names.len() > 1) {
        topic_name::check(name)
            .map_err(|why| UsageError(format!("'{name}' cannot be a topic's name: {why}")))?;
    }
    Ok(())
}

async fn create(
    access: &AccessFlags,
    client: &RestClient,
    topic: &NewTopic,
    may_exist: bool,
) -> anyhow::Result<()> {
    let name = &topic.name;
    let created = client
        .send::<Topic>(Method::POST, "/v1/topics", topic)
        .await;
    // A conflict can have other causes.
    if may_exist
        && has_status(&created, StatusCode::CONFLICT)
        && let Ok(existing) = client.get::<Topic>(&topic_path(name)?).await
    {
        return print_done(
            access,
            &existing,
            &format!("topic '{name}' exists, and was not changed"),
        );
    }
    let response = created.with_context(|| format!("cannot create topic '{name}'"))?;
    note_configs_without_effect(&response, |name| topic.configs.contains_key(name));
    for warning in &response.warnings {
        output::note(&format!("warning: {}", cell(warning)));
    }
    print_response(access, &response, |response| {
        format!(
            "created topic '{name}': {}, replication factor {}\n",
            count_with_noun(response.partitions.len(), "partition"),
            cell(&response.replication_factor)
        )
    })
}

async fn describe(command: DescribeTopicArgs) -> anyhow::Result<()> {
    let states = [
        (
            command.under_replicated_partitions,
            PartitionState::UnderReplicated,
        ),
        (
            command.under_min_isr_partitions,
            PartitionState::UnderMinIsr,
        ),
        (command.at_min_isr_partitions, PartitionState::AtMinIsr),
        (command.unavailable_partitions, PartitionState::Offline),
    ];
    let state = states
        .into_iter()
        .find_map(|(is_requested, state)| is_requested.then_some(state));
    let reading = command.reading;
    match (state, command.name) {
        (None, Some(name)) => {
            reading
                .run(async |access| describe_one(access, &name).await)
                .await
        }
        (state, topic) => {
            partition::list(
                &reading,
                &PartitionQuery {
                    topic,
                    state,
                    ..Default::default()
                },
            )
            .await
        }
    }
}

async fn describe_one(access: &AccessFlags, name: &str) -> anyhow::Result<()> {
    let client = rest_client(access)?;
    let topic = client
        .get::<Topic>(&topic_path(name)?)
        .await
        .with_context(|| format!("cannot describe topic '{name}'"))?;
    let hold = match access.output {
        OutputFormat::Table => crate::retention_hold::fetch_and_render(&client, &topic).await,
        OutputFormat::Json => String::new(),
    };
    print_response(access, &topic, |topic| render_topic(topic) + &hold)
}

/// Spreads a topic over the given brokers round-robin, so that each holds and leads its share.
async fn plan_round_robin_moves(
    access: &AccessFlags,
    name: &str,
    brokers: &[i32],
    replication_factor: Option<u16>,
) -> anyhow::Result<Vec<NewReassignment>> {
    let topic = rest_client(access)?
        .get::<Topic>(&topic_path(name)?)
        .await
        .with_context(|| format!("cannot describe topic '{name}'"))?;
    let replica_count = replication_factor.map_or(topic.replication_factor, usize::from);
    if replica_count > brokers.len() {
        let brokers = count_with_noun(brokers.len(), "broker");
        return Err(UsageError(format!(
            "{replica_count} replicas per partition do not fit on {brokers}"
        ))
        .into());
    }
    let count = topic.partitions.len();
    let moves = (0..count).map(|index| {
        let replicas =
            (0..replica_count).map(|position| brokers[(index + position) % brokers.len()]);
        let partition = i32::try_from(index).unwrap_or(i32::MAX);
        NewReassignment {
            topic: name.to_owned(),
            partition,
            replicas: replicas.collect(),
            ..Default::default()
        }
    });
    Ok(moves.collect())
}

fn render_topic(topic: &Topic) -> String {
    let columns: &[Column<Partition>] = &[
        ("PARTITION", |row| cell(&row.partition)),
        ("LEADER", |row| leader_cell(row.leader, row.offline)),
        ("LEADER EPOCH", |row| cell(&row.leader_epoch)),
        ("REPLICAS", |row| cell(&row.replicas)),
        ("ISR", |row| cell(&row.isr)),
    ];
    format!(
        "topic    {}\nid       {}\nkind     {}\nconfigs  {}\n\n{}",
        cell(&topic.name),
        cell(&topic.topic_id),
        cell(&kind_labels(topic.tiered, topic.mirror.as_deref())),
        cell(&topic.configs),
        render_table(columns, &topic.partitions)
    )
}

/// Returns the path for the request. It and `changes` name the topic and the values by which the risk was judged.
async fn confirm_record_deletion(
    access: &AccessFlags,
    name: &str,
    changes: &mut ConfigChanges,
    consent: ConfirmFlag,
) -> anyhow::Result<String> {
    let path = format!("{}/configs", topic_path(name)?);
    if turns_tier_off(changes) {
        crate::tier::report_bucket_only_records(access, name).await;
    }
    if consent.yes
        || EffectiveTopicConfigs::default()
            .describe_deleting_changes(changes)
            .is_empty()
    {
        return Ok(path);
    }
    let client = rest_client(access)?;
    let list = client.get::<TopicConfigList>(&path).await;
    let list = list
        .with_context(|| format!("cannot change configs of topic '{name}'"))?
        .body;
    let path = match list.topic_id {
        Some(id) => with_topic_id(&path, &id.to_string()),
        None => path,
    };
    let present = EffectiveTopicConfigs::from(list);
    changes.expected = present.precondition_values(changes);
    let deleting = present.describe_deleting_changes(changes);
    if !deleting.is_empty() {
        consent.require_confirmation(&format!(
            "The change of {} can delete records of topic '{}'. Continue?",
            deleting.join(" and "),
            cell(&name)
        ))?;
    }
    Ok(path)
}

async fn alter_config(
    access: &AccessFlags,
    name: &str,
    path: &str,
    changes: &ConfigChanges,
) -> anyhow::Result<()> {
    let response = rest_client(access)?
        .send::<Topic>(Method::PATCH, path, changes)
        .await
        .with_context(|| format!("cannot change configs of topic '{name}'"))?;
    note_configs_without_effect(&response, |name| {
        changes.configs.get(name).is_some_and(Option::is_some) || changes.append.contains_key(name)
    });
    output::warn(&response.warnings);
    print_done(
        access,
        &response,
        &format!("changed configs of topic '{name}'"),
    )
}

/// Names the configs that the request has set and that the cluster only stores.
fn note_configs_without_effect(topic: &Topic, was_set: impl Fn(&str) -> bool) {
    for name in &topic.configs_without_effect {
        if was_set(name) {
            output::note(&format!(
                "warning: {name} is stored, but has no effect in Chronik"
            ));
        }
    }
}

async fn add_partitions(access: &AccessFlags, name: &str, total: i32) -> anyhow::Result<()> {
    let body = NewPartitions {
        total_count: total,
        ..NewPartitions::default()
    };
    let response = rest_client(access)?
        .send::<Topic>(
            Method::POST,
            &format!("{}/partitions", topic_path(name)?),
            &body,
        )
        .await
        .with_context(|| format!("cannot add partitions to topic '{name}'"))?;
    print_done(
        access,
        &response,
        &format!("topic '{name}' has {total} partitions"),
    )
}

async fn delete_topic(
    access: &AccessFlags,
    client: &RestClient,
    name: &str,
    may_be_missing: bool,
    consent: ConfirmFlag,
) -> anyhow::Result<()> {
    let mut path = topic_path(name)?;
    let failed = || format!("cannot delete topic '{name}'");
    if may_be_missing && has_status(&client.get_document(&path).await, StatusCode::NOT_FOUND) {
        let nothing = RestResponse::<IgnoredAny>::from_document(serde_json::Value::Null)?;
        return print_done(access, &nothing, &format!("there is no topic '{name}'"));
    }
    if !consent.yes {
        let topic = client.get::<Topic>(&path).await.with_context(failed)?;
        consent.require_confirmation(&format!(
            "Delete topic '{}' with all records in its {}?",
            cell(&topic.name),
            count_with_noun(topic.partition_count, "partition")
        ))?;
        path = with_topic_id(&path, &topic.topic_id);
    }
    let response = client
        .send_without_body::<IgnoredAny>(Method::DELETE, &path)
        .await
        .with_context(failed)?;
    print_done(access, &response, &format!("deleted topic '{name}'"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::releases_test::read;

    #[test]
    fn a_topic_is_shown_with_its_partitions() {
        let topic = json!({
            "name": "t", "topic_id": "id", "configs": {"retention.ms": "1"},
            "partition_count": 2, "replication_factor": 2, "internal": false, "tiered": true, "mirror": "east",
            "partitions": [
                {"partition": 0, "leader": 2, "leader_epoch": 4, "replicas": [2, 3], "isr": [2],
                    "partition_epoch": 0, "raft_group_id": 1, "adding": [], "removing": []},
                {"partition": 1, "leader": null, "leader_epoch": 0, "replicas": [3], "isr": [],
                    "partition_epoch": 0, "raft_group_id": 1, "adding": [], "removing": []},
            ],
        });
        let shown = render_topic(&read(topic));
        assert!(shown.contains("kind     tiered,mirror:east\n"), "{shown}");
        assert!(shown.contains("configs  retention.ms=1\n"), "{shown}");
        assert!(
            shown.contains("0          2       4             2,3       2\n"),
            "{shown}"
        );
        assert!(
            shown.contains("1          -       0             3         -\n"),
            "{shown}"
        );
    }
}
