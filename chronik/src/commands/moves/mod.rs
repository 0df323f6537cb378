//! The commands that move replicas: `partition reassign`, `topic reassign` and `cluster rebalance`.
//!
//! Invariant: a plan file is checked whole, and its way back is saved or printed, before any move is requested.

mod plan;
pub mod wait;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use chronik_rest_types::{
    NewReassignment, NewReassignments, NewRebalance, PartitionOfTopic, PartitionQuery,
    PartitionResults, Reassignments, Rebalance, RebalanceMove,
};
use clap::Args;
use reqwest::{Method, StatusCode};

use super::partition::{check_accepted, find, replica_loss, show_results};
use super::{Column, cell, client, show, table};
use crate::access::Access;
use crate::confirm::Consent;
use crate::output::{self, Table, counted};
use crate::private_file;
use crate::rest::{RestClient, RestError, RestResponse};

#[derive(Args)]
pub struct MoveFlags {
    /// Only check and show the moves.
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run: save the moves as a plan, for `chronik partition reassign --plan`.
    #[arg(
        long,
        value_name = "FILE",
        requires = "dry_run",
        conflicts_with = "wait"
    )]
    save_plan: Option<PathBuf>,
    /// Save the plan that moves the replicas back.
    #[arg(long, value_name = "FILE")]
    save_undo: Option<PathBuf>,
    /// Wait until the moves are done. Ctrl-C ends the wait, but not the moves.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

/// Where the moves come from.
pub enum MoveSource<'a> {
    Arguments(Vec<NewReassignment>),
    Plan(&'a Path),
}

type Present = BTreeMap<(String, i32), PartitionOfTopic>;

impl MoveFlags {
    fn check_files(&self) -> anyhow::Result<()> {
        self.save_plan
            .iter()
            .chain(&self.save_undo)
            .try_for_each(|path| private_file::check_new(path))
    }

    fn save(&self, moves: &[NewReassignment], undo: &[NewReassignment]) -> anyhow::Result<()> {
        for (path, moves, purpose) in [
            (&self.save_plan, moves, "move"),
            (&self.save_undo, undo, "move back"),
        ] {
            if let Some(path) = path {
                plan::save(path, moves)?;
                output::note(&format!(
                    "to {purpose}: chronik partition reassign --plan {}",
                    output::shell_word(path)
                ));
            }
        }
        Ok(())
    }
}

/// Requests moves of replicas. Warns first, and asks on a terminal, if a partition would have fewer replicas.
pub async fn reassign(
    access: &Access,
    source: MoveSource<'_>,
    flags: &MoveFlags,
    consent: Consent,
) -> anyhow::Result<()> {
    flags.check_files()?;
    let client = client(access)?;
    let (partitions, is_plan) = match source {
        MoveSource::Arguments(moves) => (moves, false),
        MoveSource::Plan(path) => (plan::read(path)?, true),
    };
    let mut body = NewReassignments {
        partitions,
        validate_only: true,
    };
    let moves = &body.partitions;
    let present = present(&client, moves)
        .await
        .context("cannot move replicas")?;
    let losses = moves
        .iter()
        .filter_map(|one| replica_loss(present.get(&key(one))?, one.replicas.len()));
    let losses: Vec<_> = losses.collect();
    for loss in &losses {
        output::note(&format!("warning: {loss}"));
    }
    let mut undo = Vec::new();
    if is_plan || flags.dry_run || flags.save_undo.is_some() {
        undo = way_back(&client, moves, &present).await?;
        let checked = request(&client, &body).await?;
        let verdict = check_accepted(&checked);
        if flags.dry_run || verdict.is_err() {
            show(access, &checked, |checked| {
                render_check(checked, moves, &undo)
            })?;
            verdict.context("nothing was changed")?;
            output::note("dry run: nothing was changed");
            return flags.save(moves, &undo);
        }
    }
    let question = format!("Remove replicas of {}?", counted(losses.len(), "partition"));
    if !losses.is_empty() && is_plan {
        consent.require(&question)?;
    } else if !losses.is_empty() {
        consent.ask_on_terminal(&question)?;
    }
    flags.save(moves, &undo)?;
    if is_plan && flags.save_undo.is_none() {
        output::note(&format!(
            "the plan to move back, which --save-undo would save:\n{}",
            plan::render(&undo)
        ));
    }
    body.validate_only = false;
    show_results(access, &request(&client, &body).await?, "move requested")?;
    if flags.wait {
        wait::for_moves(&client, &body.partitions).await?;
    }
    Ok(())
}

pub async fn rebalance(access: &Access, flags: &MoveFlags) -> anyhow::Result<()> {
    flags.check_files()?;
    let client = client(access)?;
    let body = NewRebalance {
        dry_run: flags.dry_run,
    };
    let answer = client
        .send(Method::POST, "/v1/rebalance", &body)
        .await
        .context("cannot rebalance")?;
    show(access, &answer, render_rebalance)?;
    let both_ways = |one: &RebalanceMove| {
        let to = |replicas: &[i32]| NewReassignment {
            topic: one.topic.clone(),
            partition: one.partition,
            replicas: replicas.to_vec(),
        };
        (to(&one.to), to(&one.from))
    };
    let (moves, undo): (Vec<_>, Vec<_>) = answer.moves.iter().map(both_ways).unzip();
    flags.save(&moves, &undo)?;
    if flags.wait && !moves.is_empty() {
        wait::for_moves(&client, &moves).await?;
    }
    Ok(())
}

async fn request(
    client: &RestClient,
    body: &NewReassignments,
) -> anyhow::Result<RestResponse<PartitionResults>> {
    client
        .send(Method::POST, "/v1/reassignments", body)
        .await
        .context("cannot move replicas")
}

fn key(one: &NewReassignment) -> (String, i32) {
    (one.topic.clone(), one.partition)
}

/// At least the partitions of `moves`, as far as they exist.
async fn present(client: &RestClient, moves: &[NewReassignment]) -> Result<Present, RestError> {
    let first = moves.first().map(|one| one.topic.clone());
    let topic = first.filter(|first| moves.iter().all(|one| one.topic == *first));
    let listed = match find(
        client,
        &PartitionQuery {
            topic,
            ..Default::default()
        },
    )
    .await
    {
        // The request for the moves reports an unknown topic.
        Err(RestError::Refused { status, .. }) if status == StatusCode::NOT_FOUND => Vec::new(),
        answer => answer?.body.partitions,
    };
    Ok(listed
        .into_iter()
        .map(|one| ((one.topic.clone(), one.partition.partition), one))
        .collect())
}

/// A partition that is being moved goes back to where that move began.
async fn way_back(
    client: &RestClient,
    moves: &[NewReassignment],
    present: &Present,
) -> Result<Vec<NewReassignment>, RestError> {
    let running = client
        .get::<Reassignments>("/v1/reassignments")
        .await?
        .body
        .reassignments;
    let originals = BTreeMap::from_iter(
        running
            .into_iter()
            .map(|one| ((one.topic, one.partition), one.original)),
    );
    let back = moves.iter().map(key).filter_map(|key| {
        let now = &present.get(&key)?.partition;
        let settled = now
            .replicas
            .iter()
            .copied()
            .filter(|broker| !now.adding.contains(broker));
        let replicas = originals
            .get(&key)
            .cloned()
            .unwrap_or_else(|| settled.collect());
        Some(NewReassignment {
            topic: key.0,
            partition: key.1,
            replicas,
        })
    });
    Ok(back.collect())
}

fn render_check(
    checked: &PartitionResults,
    moves: &[NewReassignment],
    undo: &[NewReassignment],
) -> String {
    let [from, to] = [undo, moves]
        .map(|all| BTreeMap::from_iter(all.iter().map(|one| (key(one), &one.replicas))));
    let mut table = Table::new(&["TOPIC", "PARTITION", "FROM", "TO", "CHECK"]);
    for one in &checked.partitions {
        let key = (one.topic.clone(), one.partition);
        let (from, to) = (from.get(&key), to.get(&key));
        let verdict = match &one.problem {
            Some(problem) => &problem.detail,
            None if from == to => "in place",
            None => "ok",
        };
        table.row(vec![
            cell(&one.topic),
            cell(&one.partition),
            cell(&from),
            cell(&to),
            cell(&verdict),
        ]);
    }
    table.render()
}

fn render_rebalance(answer: &Rebalance) -> String {
    if answer.moves.is_empty() {
        return "nothing to move\n".to_owned();
    }
    let columns: &[Column<RebalanceMove>] = &[
        ("TOPIC", |row| cell(&row.topic)),
        ("PARTITION", |row| cell(&row.partition)),
        ("FROM", |row| cell(&row.from)),
        ("TO", |row| cell(&row.to)),
    ];
    table(columns, &answer.moves)
}
