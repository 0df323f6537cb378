//! `chronik balancer` commands.

use anyhow::Context as _;
use chronik_rest_types::{Balancer, BalancerChange, BalancerMode, BalancerObstacle, DownBroker};
use clap::{Args, Subcommand};
use reqwest::Method;

use super::{Column, cell, client, labelled, read, show, table};
use crate::access::Access;
use crate::watch::Reading;

const PATH: &str = "/v1/balancer";
/// The column in which the values start.
const WIDTH: usize = 17;
/// Most excluded topics that the table names.
const TOPICS_SHOWN: usize = 20;
const DOWN: &[Column<DownBroker>] = &[
    ("BROKER DOWN", |row| cell(&row.broker_id)),
    ("REPLICAS", |row| cell(&row.replica_count)),
    ("STATE", |row| cell(&row.detail)),
];
const OBSTACLES: &[Column<BalancerObstacle>] = &[
    ("BLOCKED", |row| cell(&row.task)),
    ("BROKER", |row| cell(&row.broker_id)),
    ("PARTITIONS", |row| {
        some_of(&row.examples, row.partition_count)
    }),
    ("WHY", |row| cell(&row.detail)),
];

#[derive(Subcommand)]
pub enum BalancerCommand {
    /// Show what the balancer moves, and what it cannot move and why.
    Status {
        #[command(flatten)]
        reading: Reading,
    },
    /// Set the balancer's mode, or the racks in which leaders should be.
    Set {
        #[command(flatten)]
        values: Values,
        #[command(flatten)]
        access: Access,
    },
    /// Leave topics where they are, except to heal them. Reassigning a topic does this, too.
    Exclude(Topics),
    /// Balance excluded topics again.
    Include(Topics),
}

#[derive(Args)]
#[group(required = true)]
pub struct Values {
    /// off; heal: replace brokers that stay down; full: also balance racks, disks, replicas, leaders and traffic.
    #[arg(long)]
    mode: Option<BalancerMode>,
    /// The default of the topic config leader.racks: racks by preference, comma-separated. Empty: none.
    #[arg(long, value_name = "RACKS", value_delimiter = ',')]
    leader_racks: Option<Vec<String>>,
}

#[derive(Args)]
pub struct Topics {
    /// Names of the topics.
    #[arg(value_name = "TOPIC", required = true)]
    names: Vec<String>,
    #[command(flatten)]
    access: Access,
}

pub async fn run(command: BalancerCommand) -> anyhow::Result<()> {
    let mut change = BalancerChange::default();
    let access = match command {
        BalancerCommand::Status { reading } => return read(&reading, PATH, render).await,
        BalancerCommand::Set { values, access } => {
            change.mode = values.mode;
            change.leader_racks = values
                .leader_racks
                .map(|racks| if racks == [""] { Vec::new() } else { racks });
            access
        }
        BalancerCommand::Exclude(Topics { names, access }) => {
            change.exclude = names;
            access
        }
        BalancerCommand::Include(Topics { names, access }) => {
            change.include = names;
            access
        }
    };
    let status = client(&access)?
        .send(Method::PATCH, PATH, &change)
        .await
        .context("cannot change the balancer")?;
    // The rest of the status is from the plan before the change.
    show(&access, &status, |status| labelled(WIDTH, &choices(status)))
}

fn choices(status: &Balancer) -> Vec<(&'static str, String)> {
    vec![
        ("mode", cell(&status.mode)),
        ("leader racks", cell(&status.leader_racks)),
        (
            "excluded topics",
            some_of(&status.excluded_topics, status.excluded_topic_count),
        ),
        ("paused", cell(&status.paused)),
    ]
}

fn render(status: &Balancer) -> String {
    let mut lines = choices(status);
    for one in &status.moves {
        lines.push((
            "moves",
            format!(
                "{}: {} active, {} waiting",
                cell(&one.task),
                one.active_count,
                one.waiting_count
            ),
        ));
    }
    lines.push(if status.moves.is_empty() {
        ("moves", "-".to_owned())
    } else {
        (
            "",
            "`chronik partition reassignments` shows their progress".to_owned(),
        )
    });
    let mut parts = vec![labelled(WIDTH, &lines)];
    if !status.down_brokers.is_empty() {
        parts.push(table(DOWN, &status.down_brokers));
    }
    if !status.obstacles.is_empty() {
        parts.push(table(OBSTACLES, &status.obstacles));
    }
    parts.join("\n")
}

fn some_of(names: &[String], count: usize) -> String {
    let shown = &names[..names.len().min(TOPICS_SHOWN)];
    if count > shown.len() {
        return format!("{} and {} more", cell(&shown), count - shown.len());
    }
    cell(&shown)
}
