//! `chronik partition` commands, and the list that `chronik topic describe` also shows.

use std::path::PathBuf;

use anyhow::Context as _;
use chronik_rest_types::{
    CancelReassignmentsQuery, CopyProgress, MoveProgress, NewElections, NewReassignment,
    PartitionOfTopic, PartitionQuery, PartitionRef, PartitionState, Partitions, Reassignments,
};
use clap::{Subcommand, ValueEnum};
use reqwest::Method;

use crate::access::AccessFlags;
use crate::catch_up;
use crate::confirm::ConfirmFlag;
use crate::moves::{self, MoveFlags, MoveSource};
use crate::output::TextTable;
use crate::partition_results::show_results;
use crate::partition_selection::{
    PartitionSelection, fetch_partitions, parse_partition_name, parse_selection,
};
use crate::recovery::RecoverPartitionsArgs;
use crate::request::{print_response, rest_client};
use crate::rest::with_query;
use crate::table::{Column, cell, leader_cell, render_table};
use crate::usage::UsageError;
use crate::watch::ReadFlags;

#[derive(Subcommand)]
pub enum PartitionCommand {
    /// List partitions, optionally only those in a state that needs attention.
    List {
        #[command(flatten)]
        reading: ReadFlags,
        /// Only partitions of this topic.
        #[arg(long)]
        topic: Option<String>,
        /// Only partitions in this state.
        #[arg(long)]
        state: Option<PartitionStateFilter>,
        /// Only partitions with a replica on this broker.
        #[arg(long, value_name = "ID")]
        broker: Option<i32>,
        /// Leave out internal topics, such as __consumer_offsets. Otherwise they come last.
        #[arg(long)]
        no_internal: bool,
    },
    /// Move replicas to the given brokers, preferred leader first. Continues in the background; see `reassignments`.
    Reassign {
        #[command(flatten)]
        access: AccessFlags,
        #[arg(
            required_unless_present = "plan",
            value_name = "TOPIC:PARTITION=BROKER,BROKER,.."
        )]
        moves: Vec<String>,
        /// Take the moves from a JSON file of --save-plan, --save-undo or kafka-reassign-partitions.sh.
        #[arg(long, value_name = "FILE", conflicts_with = "moves")]
        plan: Option<PathBuf>,
        #[command(flatten)]
        flags: MoveFlags,
        #[command(flatten)]
        consent: ConfirmFlag,
    },
    /// Show unfinished moves of replicas and their progress.
    Reassignments {
        #[command(flatten)]
        reading: ReadFlags,
        /// Then wait until these moves are done.
        #[arg(long, conflicts_with = "watch")]
        wait: bool,
    },
    /// Cancel moves of replicas: the partitions return to their original brokers.
    ///
    /// The moves of a drain end with `chronik broker undrain`.
    Cancel {
        #[command(flatten)]
        access: AccessFlags,
        /// Cancel all moves.
        #[arg(long)]
        all: bool,
        #[arg(value_name = "TOPIC[:PARTITION]")]
        partitions: Vec<String>,
    },
    /// Make preferred leaders take over now.
    ElectLeaders {
        #[command(flatten)]
        access: AccessFlags,
        /// All partitions that are not led by their preferred leader.
        #[arg(long)]
        all: bool,
        #[arg(value_name = "TOPIC[:PARTITION]")]
        partitions: Vec<String>,
    },
    /// Continue partitions that have lost their majority, from a surviving replica or from the bucket.
    Recover(RecoverPartitionsArgs),
}

/// States of partitions, as the REST API names them.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PartitionStateFilter {
    /// Fewer in-sync replicas than assigned.
    UnderReplicated,
    /// Fewer in-sync replicas than min.insync.replicas: produce requests with acks=all fail.
    UnderMinIsr,
    /// Exactly min.insync.replicas in-sync replicas: losing one more makes acks=all fail.
    AtMinIsr,
    /// No leader that can take writes.
    Offline,
    /// A move of replicas was requested and is not complete.
    Reassigning,
    /// The leader is not the preferred one.
    NotPreferredLeader,
}

impl From<PartitionStateFilter> for PartitionState {
    fn from(state: PartitionStateFilter) -> Self {
        match state {
            PartitionStateFilter::UnderReplicated => Self::UnderReplicated,
            PartitionStateFilter::UnderMinIsr => Self::UnderMinIsr,
            PartitionStateFilter::AtMinIsr => Self::AtMinIsr,
            PartitionStateFilter::Offline => Self::Offline,
            PartitionStateFilter::Reassigning => Self::Reassigning,
            PartitionStateFilter::NotPreferredLeader => Self::NotPreferredLeader,
        }
    }
}

pub async fn run(command: PartitionCommand) -> anyhow::Result<()> {
    match command {
        PartitionCommand::Recover(command) => crate::recovery::recover_partitions(command).await,
        PartitionCommand::List {
            reading,
            topic,
            state,
            broker,
            no_internal,
        } => {
            list(
                &reading,
                &PartitionQuery {
                    topic,
                    state: state.map(Into::into),
                    broker,
                    internal: no_internal.then_some(false),
                },
            )
            .await
        }
        PartitionCommand::Reassign {
            access,
            moves,
            plan,
            flags,
            consent,
        } => {
            let given = moves
                .iter()
                .map(|text| parse_reassignment(text))
                .collect::<Result<_, _>>()?;
            let source = plan
                .as_deref()
                .map_or(MoveSource::Arguments(given), MoveSource::Plan);
            moves::reassign(&access, source, &flags, consent).await
        }
        PartitionCommand::Reassignments { reading, wait } => {
            reading
                .run(async |access| list_reassignments(access, wait).await)
                .await
        }
        PartitionCommand::Cancel {
            access,
            all,
            partitions,
        } => cancel_reassignments(&access, all, parse_selection(all, &partitions)?).await,
        PartitionCommand::ElectLeaders {
            access,
            all,
            partitions,
        } => elect_leaders(&access, parse_selection(all, &partitions)?).await,
    }
}

pub(crate) async fn list(reading: &ReadFlags, query: &PartitionQuery) -> anyhow::Result<()> {
    let list = async |access: &AccessFlags| {
        let response = fetch_partitions(&rest_client(access)?, query)
            .await
            .context("cannot list partitions")?;
        print_response(access, &response, render_partitions)
    };
    reading.run(list).await
}

async fn list_reassignments(access: &AccessFlags, waits: bool) -> anyhow::Result<()> {
    let client = rest_client(access)?;
    let response = client.get("/v1/reassignments").await?;
    print_response(access, &response, render_reassignments)?;
    if waits && !response.reassignments.is_empty() {
        let running = response.body.reassignments.into_iter();
        let running = running.map(|one| NewReassignment {
            topic: one.topic,
            partition: one.partition,
            replicas: one.target,
            ..Default::default()
        });
        moves::wait::for_moves(&client, &Vec::from_iter(running)).await?;
    }
    Ok(())
}

async fn cancel_reassignments(
    access: &AccessFlags,
    all: bool,
    selection: PartitionSelection,
) -> anyhow::Result<()> {
    let selection = if all {
        vec![(String::new(), None)]
    } else {
        selection
    };
    for (topic, partition) in selection {
        let topic = Some(topic).filter(|topic| !topic.is_empty());
        let path = with_query(
            "/v1/reassignments",
            &CancelReassignmentsQuery {
                topic,
                partition,
                target: None,
            },
        );
        let response = rest_client(access)?
            .send_without_body(Method::DELETE, &path)
            .await
            .context("cannot cancel moves of replicas")?;
        show_results(access, &response, "move cancelled")?;
    }
    Ok(())
}

async fn elect_leaders(access: &AccessFlags, selection: PartitionSelection) -> anyhow::Result<()> {
    let client = rest_client(access)?;
    let mut body = NewElections::default();
    if !selection.is_empty() {
        let mut partitions = Vec::new();
        for (topic, partition) in selection {
            match partition {
                Some(partition) => {
                    partitions.push(PartitionRef { topic, partition });
                }
                // Only those with another leader: an election of the current leader would be rejected.
                None => {
                    let query = PartitionQuery {
                        topic: Some(topic),
                        state: Some(PartitionState::NotPreferredLeader),
                        ..Default::default()
                    };
                    for one in fetch_partitions(&client, &query).await?.body.partitions {
                        partitions.push(PartitionRef {
                            topic: one.topic,
                            partition: one.partition.partition,
                        });
                    }
                }
            }
        }
        body.partitions = Some(partitions);
    }
    let response = client
        .send(Method::POST, "/v1/leader-elections", &body)
        .await
        .context("cannot elect preferred leaders")?;
    show_results(access, &response, "led by its preferred leader")
}

fn render_partitions(response: &Partitions) -> String {
    let columns: &[Column<PartitionOfTopic>] = &[
        ("TOPIC", |row| cell(&row.topic)),
        ("PARTITION", |row| cell(&row.partition.partition)),
        ("LEADER", |row| {
            leader_cell(row.partition.leader, row.partition.offline)
        }),
        ("REPLICAS", |row| cell(&row.partition.replicas)),
        ("ISR", |row| cell(&row.partition.isr)),
        ("MIN ISR", |row| cell(&row.min_insync_replicas)),
        ("ADDING", |row| cell(&row.partition.adding)),
        ("REMOVING", |row| cell(&row.partition.removing)),
        ("RAFT GROUP", |row| cell(&row.partition.raft_group_id)),
    ];
    let catching_up: Column<PartitionOfTopic> = ("CATCHING UP", |row| {
        let replicas = Vec::from_iter(row.catch_ups.iter().map(catch_up::describe_replica));
        cell(&replicas.join("; "))
    });
    let has_any = response
        .partitions
        .iter()
        .any(|one| !one.catch_ups.is_empty());
    let mut columns = columns.to_vec();
    columns.extend(has_any.then_some(catching_up));
    render_table(&columns, &response.partitions)
}

fn render_reassignments(response: &Reassignments) -> String {
    let mut table = TextTable::new(&[
        "TOPIC",
        "PARTITION",
        "STATE",
        "FROM",
        "TO",
        "CAUSE",
        "PROGRESS",
    ]);
    for one in &response.reassignments {
        let state = if one.active { "moving" } else { "waiting" };
        table.add_row(vec![
            cell(&one.topic),
            cell(&one.partition),
            state.to_owned(),
            cell(&one.original),
            cell(&one.target),
            cell(&one.cause),
            cell(&one.progress.as_ref().map(render_progress)),
        ]);
    }
    let summary = response
        .catch_up
        .iter()
        .filter(|_| !response.reassignments.is_empty());
    let lines = summary.map(|summary| format!("\n{}\n", catch_up::describe_summary(summary)));
    table.render() + &String::from_iter(lines)
}

fn render_progress(progress: &MoveProgress) -> String {
    let left = progress.replicas.iter().map(|replica| {
        if let Some(known) = (replica.catch_up.as_ref()).filter(|it| it.remaining_bytes.is_some()) {
            return catch_up::describe_replica(known);
        }
        // The bytes that are left are unknown.
        let lag = match replica.lag_entries {
            None => "has confirmed no entries yet".to_owned(),
            Some(lag) => format!("lacks {lag} of {} entries", progress.log_entries),
        };
        let copy = match replica.copy.as_ref().and_then(copied_percent) {
            Some(percent) => format!(" (copy: {percent} %)"),
            None => String::new(),
        };
        format!("broker {} {lag}{copy}", replica.broker_id)
    });
    left.collect::<Vec<_>>().join(", ")
}

fn copied_percent(copy: &CopyProgress) -> Option<u64> {
    copy.copied_bytes
        .saturating_mul(100)
        .checked_div(copy.total_bytes)
}

/// Parses TOPIC:PARTITION=BROKER,BROKER,..
fn parse_reassignment(text: &str) -> Result<NewReassignment, UsageError> {
    let wrong = || UsageError(format!("'{text}' is not TOPIC:PARTITION=BROKER,BROKER,.."));
    let (name, brokers) = text.split_once('=').ok_or_else(wrong)?;
    let (topic, partition) = parse_partition_name(name)?;
    let brokers = brokers.split(',').map(str::parse);
    let brokers = brokers.collect::<Result<Vec<i32>, _>>();
    Ok(NewReassignment {
        topic,
        partition: partition.ok_or_else(wrong)?,
        replicas: brokers.map_err(|_| wrong())?,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::releases_test::read;

    #[test]
    fn partitions_and_their_brokers_are_read_from_the_command_line() {
        assert_eq!(
            json!(parse_reassignment("a.b:3=1,2").unwrap()),
            json!({"topic": "a.b", "partition": 3, "replicas": [1, 2]})
        );
        for wrong in [
            "t", "t:0", "t=1", "t:0=", "t:x=1", "t:-1=1", ":0=1", "t:0=1,x",
        ] {
            assert!(parse_reassignment(wrong).is_err(), "{wrong}");
        }
        assert_eq!(parse_partition_name("t").unwrap(), ("t".to_owned(), None));
        assert!(parse_selection(true, &["t".to_owned()]).is_err());
        assert!(parse_selection(false, &[]).is_err());
    }

    #[test]
    fn moves_are_shown_with_what_is_left() {
        let response = json!({"reassignments": [{
            "topic": "t", "partition": 0, "active": true, "cause": "request",
            "original": [1, 2], "target": [3, 4], "adding": [3, 4], "removing": [1, 2],
            "progress": {"log_entries": 10, "replicas": [
                {"broker_id": 3, "lag_entries": 4}, {"broker_id": 4, "lag_entries": null,
                    "copy": {"copied_bytes": 50, "total_bytes": 120}},
            ]},
        }]});
        let shown = render_reassignments(&read(response));
        assert!(shown.contains("moving"), "{shown}");
        assert!(
            shown.contains(
                "broker 3 lacks 4 of 10 entries, broker 4 has confirmed no entries yet (copy: 41 %)"
            ),
            "{shown}"
        );
    }
}
