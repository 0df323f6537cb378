//! `chronik partition` commands, and the partition requests that `chronik topic` also uses.

use std::collections::BTreeMap;

use anyhow::Context as _;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::{Column, cell, client, items, show, table};
use crate::arguments::{Access, PartitionCommand, UsageError};
use crate::confirm::Consent;
use crate::output::{self, Table, counted};
use crate::rest::{RestClient, RestError, path_segment};

/// Partitions named as TOPIC or TOPIC:PARTITION. Empty with `--all`.
type Named = Vec<(String, Option<i32>)>;
/// A topic, a partition, and the brokers that will hold it.
type Move = (String, i32, Vec<i32>);

pub async fn run(command: PartitionCommand) -> anyhow::Result<()> {
    match command {
        PartitionCommand::Recover(command) => super::recovery::partitions(command).await,
        PartitionCommand::List {
            access,
            topic,
            state,
        } => list(&access, topic.as_deref(), state.map(|state| state.name())).await,
        PartitionCommand::Reassign {
            access,
            moves,
            consent,
        } => {
            let moves = moves.iter().map(|text| assignment(text));
            let partitions = moves.collect::<Result<Vec<_>, _>>()?;
            reassign(&access, partitions, consent).await
        }
        PartitionCommand::Reassignments { access } => reassignments(&access).await,
        PartitionCommand::Cancel {
            access,
            all,
            partitions,
        } => cancel(&access, all, named(all, &partitions)?).await,
        PartitionCommand::ElectLeaders {
            access,
            all,
            partitions,
        } => elect_leaders(&access, named(all, &partitions)?).await,
    }
}

pub async fn list(access: &Access, topic: Option<&str>, state: Option<&str>) -> anyhow::Result<()> {
    let mut query = Vec::new();
    if let Some(topic) = topic {
        query.push(format!("topic={}", path_segment(topic)));
    }
    if let Some(state) = state {
        query.push(format!("state={state}"));
    }
    let path = format!("/v1/partitions?{}", query.join("&"));
    let answer = client(access)?
        .get(path.trim_end_matches('?'))
        .await
        .context("cannot list partitions")?;
    show(access, &answer, render_partitions)
}

/// Requests moves of replicas. Warns first, and asks on a terminal, if a partition would have fewer replicas.
pub async fn reassign(
    access: &Access,
    partitions: Vec<Move>,
    consent: Consent,
) -> anyhow::Result<()> {
    let client = client(access)?;
    let warnings = replica_losses(&client, &partitions)
        .await
        .context("cannot move replicas")?;
    for warning in &warnings {
        output::note(&format!("warning: {warning}"));
    }
    if !warnings.is_empty() {
        let shrinking = counted(warnings.len(), "partition");
        consent.ask_on_terminal(&format!("Remove replicas of {shrinking}?"))?;
    }
    let partitions: Vec<Value> = partitions
        .into_iter()
        .map(|(topic, partition, replicas)| {
            json!({"topic": topic, "partition": partition, "replicas": replicas})
        })
        .collect();
    let body = json!({ "partitions": partitions });
    let answer = client
        .request(Method::POST, "/v1/reassignments", Some(&body))
        .await
        .context("cannot move replicas")?;
    show_results(access, &answer, "move requested")
}

/// One warning for each move that lowers the number of replicas.
async fn replica_losses(client: &RestClient, moves: &[Move]) -> Result<Vec<String>, RestError> {
    let mut topics = BTreeMap::new();
    let mut warnings = Vec::new();
    for (topic, partition, target) in moves {
        if !topics.contains_key(topic) {
            let path = format!("/v1/partitions?topic={}", path_segment(topic));
            let answer = match client.get(&path).await {
                // The request for the moves reports an unknown topic.
                Err(RestError::Refused { status, .. }) if status == StatusCode::NOT_FOUND => {
                    Value::Null
                }
                answer => answer?,
            };
            topics.insert(topic, answer);
        }
        let listed = items(&topics[topic], "partitions");
        let present = usize::try_from(*partition)
            .ok()
            .and_then(|index| listed.get(index));
        warnings.extend(present.and_then(|present| replica_loss(present, target.len())));
    }
    Ok(warnings)
}

fn replica_loss(partition: &Value, wanted: usize) -> Option<String> {
    let adding = items(partition, "adding");
    let replicas = items(partition, "replicas").iter();
    let present = replicas.filter(|broker| !adding.contains(broker)).count();
    if wanted >= present {
        return None;
    }
    let (topic, index) = (cell(&partition["topic"]), cell(&partition["partition"]));
    let mut warning = format!("{topic}-{index} goes from {present} replicas to {wanted}");
    if let Some(min) = partition["min_insync_replicas"].as_u64()
        && (wanted as u64) < min
    {
        let disks = counted(wanted, "disk");
        warning +=
            &format!(", fewer than min.insync.replicas={min}: acks=all will wait for only {disks}");
    }
    Some(warning)
}

async fn reassignments(access: &Access) -> anyhow::Result<()> {
    let answer = client(access)?.get("/v1/reassignments").await?;
    show(access, &answer, render_reassignments)
}

async fn cancel(access: &Access, all: bool, named: Named) -> anyhow::Result<()> {
    let named = if all {
        vec![(String::new(), None)]
    } else {
        named
    };
    for (topic, partition) in named {
        let mut query = Vec::new();
        if !topic.is_empty() {
            query.push(format!("topic={}", path_segment(&topic)));
        }
        if let Some(partition) = partition {
            query.push(format!("partition={partition}"));
        }
        let path = format!("/v1/reassignments?{}", query.join("&"));
        let answer = client(access)?
            .request(Method::DELETE, path.trim_end_matches('?'), None)
            .await
            .context("cannot cancel moves of replicas")?;
        show_results(access, &answer, "move cancelled")?;
    }
    Ok(())
}

async fn elect_leaders(access: &Access, named: Named) -> anyhow::Result<()> {
    let client = client(access)?;
    let mut body = json!({});
    if !named.is_empty() {
        let mut partitions = Vec::new();
        for (topic, partition) in named {
            match partition {
                Some(partition) => {
                    partitions.push(json!({"topic": topic, "partition": partition}));
                }
                // Only those with another leader: an election of the current leader would be rejected.
                None => {
                    let path = format!(
                        "/v1/partitions?topic={}&state=not-preferred-leader",
                        path_segment(&topic)
                    );
                    let answer = client.get(&path).await?;
                    let found = items(&answer, "partitions").iter();
                    partitions.extend(
                        found.map(
                            |one| json!({"topic": one["topic"], "partition": one["partition"]}),
                        ),
                    );
                }
            }
        }
        body["partitions"] = partitions.into();
    }
    let answer = client
        .request(Method::POST, "/v1/leader-elections", Some(&body))
        .await
        .context("cannot elect preferred leaders")?;
    show_results(access, &answer, "led by its preferred leader")
}

fn render_partitions(answer: &Value) -> String {
    let columns: &[Column] = &[
        ("TOPIC", "topic", cell),
        ("PARTITION", "partition", cell),
        ("LEADER", "leader", cell),
        ("REPLICAS", "replicas", cell),
        ("ISR", "isr", cell),
        ("MIN ISR", "min_insync_replicas", cell),
        ("ADDING", "adding", cell),
        ("REMOVING", "removing", cell),
        ("RAFT GROUP", "raft_group_id", cell),
    ];
    table(columns, items(answer, "partitions"))
}

fn render_reassignments(answer: &Value) -> String {
    let mut table = Table::new(&[
        "TOPIC",
        "PARTITION",
        "STATE",
        "FROM",
        "TO",
        "CAUSE",
        "PROGRESS",
    ]);
    for one in items(answer, "reassignments") {
        let state = match one["active"].as_bool() {
            Some(true) => "moving",
            _ => "waiting",
        };
        let log_entries = cell(&one["progress"]["log_entries"]);
        let left = items(&one["progress"], "replicas").iter().map(|replica| {
            let lag = match &replica["lag_entries"] {
                Value::Null => "has confirmed no entries yet".to_owned(),
                lag => format!("lacks {lag} of {log_entries} entries"),
            };
            let copy = match copied_percent(&replica["copy"]) {
                Some(percent) => format!(" (copy: {percent} %)"),
                None => String::new(),
            };
            let broker = cell(&replica["broker_id"]);
            format!("broker {broker} {lag}{copy}")
        });
        let left = left.collect::<Vec<_>>().join(", ");
        table.row(vec![
            cell(&one["topic"]),
            cell(&one["partition"]),
            state.to_owned(),
            cell(&one["original"]),
            cell(&one["target"]),
            cell(&one["cause"]),
            if left.is_empty() {
                "-".to_owned()
            } else {
                left
            },
        ]);
    }
    table.render()
}

fn copied_percent(copy: &Value) -> Option<u64> {
    let copied = copy["copied_bytes"].as_u64()?;
    let total = copy["total_bytes"].as_u64()?;
    copied.saturating_mul(100).checked_div(total)
}

fn show_results(access: &Access, answer: &Value, done: &str) -> anyhow::Result<()> {
    show(access, answer, |answer| render_results(answer, done))?;
    check_accepted(answer)
}

fn render_results(answer: &Value, done: &str) -> String {
    let mut table = Table::new(&["TOPIC", "PARTITION", "RESULT"]);
    for one in items(answer, "partitions") {
        let result = match &one["problem"] {
            Value::Null => done.to_owned(),
            problem => cell(&problem["detail"]),
        };
        table.row(vec![cell(&one["topic"]), cell(&one["partition"]), result]);
    }
    table.render()
}

/// Fails if the controllers rejected any of the partitions, although they accepted the others.
fn check_accepted(answer: &Value) -> anyhow::Result<()> {
    let rejected = items(answer, "partitions")
        .iter()
        .filter(|one| !one["problem"].is_null())
        .count();
    anyhow::ensure!(
        rejected == 0,
        "the controllers rejected {}",
        counted(rejected, "partition")
    );
    Ok(())
}

pub fn named(all: bool, partitions: &[String]) -> Result<Named, UsageError> {
    if all != partitions.is_empty() {
        return Err(UsageError(
            "name partitions as TOPIC or TOPIC:PARTITION, or give --all".to_owned(),
        ));
    }
    partitions.iter().map(|text| partition_name(text)).collect()
}

fn partition_name(text: &str) -> Result<(String, Option<i32>), UsageError> {
    let (topic, partition) = match text.split_once(':') {
        None => (text, None),
        Some((topic, index)) => {
            let index = index.parse::<i32>().ok().filter(|index| *index >= 0);
            let wrong = || UsageError(format!("'{text}' is not TOPIC or TOPIC:PARTITION"));
            (topic, Some(index.ok_or_else(wrong)?))
        }
    };
    if topic.is_empty() {
        return Err(UsageError(format!("'{text}' names no topic")));
    }
    Ok((topic.to_owned(), partition))
}

/// Parses TOPIC:PARTITION=BROKER,BROKER,..
fn assignment(text: &str) -> Result<Move, UsageError> {
    let wrong = || UsageError(format!("'{text}' is not TOPIC:PARTITION=BROKER,BROKER,.."));
    let (name, brokers) = text.split_once('=').ok_or_else(wrong)?;
    let (topic, partition) = partition_name(name)?;
    let brokers = brokers.split(',').map(str::parse);
    let brokers = brokers.collect::<Result<Vec<i32>, _>>();
    Ok((
        topic,
        partition.ok_or_else(wrong)?,
        brokers.map_err(|_| wrong())?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_and_their_brokers_are_read_from_the_command_line() {
        assert_eq!(
            assignment("a.b:3=1,2").unwrap(),
            ("a.b".to_owned(), 3, vec![1, 2])
        );
        for wrong in [
            "t", "t:0", "t=1", "t:0=", "t:x=1", "t:-1=1", ":0=1", "t:0=1,x",
        ] {
            assert!(assignment(wrong).is_err(), "{wrong}");
        }
        assert_eq!(partition_name("t").unwrap(), ("t".to_owned(), None));
        assert!(named(true, &["t".to_owned()]).is_err());
        assert!(named(false, &[]).is_err());
    }

    #[test]
    fn moves_are_shown_with_what_is_left() {
        let answer = json!({"reassignments": [{
            "topic": "t", "partition": 0, "active": true, "cause": "request",
            "original": [1, 2], "target": [3, 4],
            "progress": {"log_entries": 10, "replicas": [
                {"broker_id": 3, "lag_entries": 4}, {"broker_id": 4, "lag_entries": null,
                    "copy": {"copied_bytes": 50, "total_bytes": 120}},
            ]},
        }]});
        let shown = render_reassignments(&answer);
        assert!(shown.contains("moving"), "{shown}");
        assert!(
            shown.contains(
                "broker 3 lacks 4 of 10 entries, broker 4 has confirmed no entries yet (copy: 41 %)"
            ),
            "{shown}"
        );
    }

    #[test]
    fn a_rejected_partition_fails_the_command() {
        let accepted = json!({"topic": "t", "partition": 0, "problem": null});
        let rejected = json!({"topic": "t", "partition": 1, "problem": {"detail": "t-1: no"}});
        assert!(check_accepted(&json!({"partitions": [accepted]})).is_ok());
        let answer = json!({"partitions": [accepted, rejected]});
        assert_eq!(
            check_accepted(&answer).unwrap_err().to_string(),
            "the controllers rejected 1 partition"
        );
        assert!(render_results(&answer, "done").contains("t-1: no"));
    }

    #[test]
    fn fewer_replicas_get_a_warning() {
        let moving = json!({
            "topic": "t", "partition": 0, "replicas": [1, 2, 4, 3], "adding": [4], "min_insync_replicas": 2,
        });
        assert_eq!(replica_loss(&moving, 3), None);
        assert_eq!(
            replica_loss(&moving, 2).unwrap(),
            "t-0 goes from 3 replicas to 2"
        );
        assert_eq!(
            replica_loss(&moving, 1).unwrap(),
            "t-0 goes from 3 replicas to 1, fewer than min.insync.replicas=2: acks=all will wait for only 1 disk"
        );
    }
}
