//! The commands that move replicas: `partition reassign`, `topic reassign` and `cluster rebalance`.
//!
//! Invariant: a plan file is checked whole, and the plan that undoes it is saved or printed, before any move is
//! requested. After a warning or such a plan, a partition moves only from the replicas that these were based on.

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

use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::output::{self, TextTable, count_with_noun};
use crate::partition_results::{check_all_accepted, show_results};
use crate::partition_selection::fetch_partitions;
use crate::private_file;
use crate::request::{print_response, rest_client};
use crate::rest::{RestClient, RestError, RestResponse};
use crate::table::{Column, cell, render_table};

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

type CurrentPartitions = BTreeMap<(String, i32), PartitionOfTopic>;

impl MoveFlags {
    fn check_can_save_plans(&self) -> anyhow::Result<()> {
        self.save_plan
            .iter()
            .chain(&self.save_undo)
            .try_for_each(|path| private_file::check_can_create(path))
    }

    fn save_plans(
        &self,
        moves: &[NewReassignment],
        undo: &[NewReassignment],
    ) -> anyhow::Result<()> {
        for (path, moves, purpose) in [
            (&self.save_plan, moves, "move"),
            (&self.save_undo, undo, "move back"),
        ] {
            if let Some(path) = path {
                plan::save(path, moves)?;
                output::note(&format!(
                    "to {purpose}: chronik partition reassign --plan {}",
                    output::shell_quote_path(path)
                ));
            }
        }
        Ok(())
    }
}

/// Requests moves of replicas. Needs a yes if a partition would have fewer replicas.
pub async fn reassign(
    access: &AccessFlags,
    source: MoveSource<'_>,
    flags: &MoveFlags,
    consent: ConfirmFlag,
) -> anyhow::Result<()> {
    flags.check_can_save_plans()?;
    let client = rest_client(access)?;
    let (partitions, is_plan) = match source {
        MoveSource::Arguments(moves) => (moves, false),
        MoveSource::Plan(path) => (plan::read(path)?, true),
    };
    let mut body = NewReassignments {
        partitions,
        validate_only: true,
    };
    let moves = &body.partitions;
    let current = fetch_current_partitions(&client, moves)
        .await
        .context("cannot move replicas")?;
    let losses = moves.iter().filter_map(|one| {
        replica_loss_warning(current.get(&partition_key(one))?, one.replicas.len())
    });
    let losses: Vec<_> = losses.collect();
    for loss in &losses {
        output::note(&format!("warning: {loss}"));
    }
    let mut undo = Vec::new();
    if is_plan || flags.dry_run || flags.save_undo.is_some() {
        undo = plan_undo_moves(&client, moves, &current).await?;
        let checked = send_reassignments(&client, &body).await?;
        let result = check_all_accepted(&checked);
        if flags.dry_run || result.is_err() {
            print_response(access, &checked, |checked| {
                render_dry_run(checked, moves, &undo)
            })?;
            result.context("nothing was changed")?;
            output::note("dry run: nothing was changed");
            return flags.save_plans(moves, &undo);
        }
    }
    if !losses.is_empty() {
        consent.require_confirmation(&format!(
            "Remove replicas of {}?",
            count_with_noun(losses.len(), "partition")
        ))?;
    }
    flags.save_plans(moves, &undo)?;
    if is_plan && flags.save_undo.is_none() {
        output::note(&format!(
            "the plan to move back, which --save-undo would save:\n{}",
            plan::render(&undo)
        ));
    }
    if !losses.is_empty() || !undo.is_empty() {
        add_planned_state(&mut body.partitions, &current);
    }
    body.validate_only = false;
    show_results(
        access,
        &send_reassignments(&client, &body).await?,
        "move requested",
    )?;
    if flags.wait {
        wait::for_moves(&client, &body.partitions).await?;
    }
    Ok(())
}

pub async fn rebalance(
    access: &AccessFlags,
    flags: &MoveFlags,
    include_excluded: bool,
) -> anyhow::Result<()> {
    flags.check_can_save_plans()?;
    let client = rest_client(access)?;
    let body = NewRebalance {
        dry_run: flags.dry_run,
        include_excluded,
        moves: None,
    };
    let response = client
        .send(Method::POST, "/v1/rebalance", &body)
        .await
        .context("cannot rebalance")?;
    print_response(access, &response, render_rebalance)?;
    if !response.moves.is_empty() {
        let verb = if response.executed {
            "requested"
        } else {
            "would request"
        };
        output::note(&format!(
            "{verb} {}",
            count_with_noun(response.moves.len(), "move")
        ));
    }
    if response.excluded_topic_count > 0 {
        output::note(&format!(
            "not balanced without --include-excluded: {}",
            count_with_noun(response.excluded_topic_count, "excluded topic")
        ));
    }
    let both_ways = |one: &RebalanceMove| {
        let to = |replicas: &[i32]| NewReassignment {
            topic: one.topic.clone(),
            partition: one.partition,
            replicas: replicas.to_vec(),
            ..Default::default()
        };
        (to(&one.to), to(&one.from))
    };
    let (moves, undo): (Vec<_>, Vec<_>) = response.moves.iter().map(both_ways).unzip();
    flags.save_plans(&moves, &undo)?;
    if flags.wait && !moves.is_empty() {
        wait::for_moves(&client, &moves).await?;
    }
    Ok(())
}

async fn send_reassignments(
    client: &RestClient,
    body: &NewReassignments,
) -> anyhow::Result<RestResponse<PartitionResults>> {
    client
        .send(Method::POST, "/v1/reassignments", body)
        .await
        .context("cannot move replicas")
}

/// A controller that names no topic id would refuse these fields.
fn add_planned_state(moves: &mut [NewReassignment], current: &CurrentPartitions) {
    for one in moves {
        if let Some(now) = current.get(&partition_key(one))
            && now.topic_id.is_some()
        {
            let planned = now
                .partition
                .target
                .as_ref()
                .unwrap_or(&now.partition.replicas);
            one.topic_id = one.topic_id.or(now.topic_id);
            one.planned_from = Some(planned.clone());
        }
    }
}

fn partition_key(one: &NewReassignment) -> (String, i32) {
    (one.topic.clone(), one.partition)
}

/// Returns at least those partitions of `moves` that exist.
async fn fetch_current_partitions(
    client: &RestClient,
    moves: &[NewReassignment],
) -> Result<CurrentPartitions, RestError> {
    let first = moves.first().map(|one| one.topic.clone());
    let topic = first.filter(|first| moves.iter().all(|one| one.topic == *first));
    let listed = match fetch_partitions(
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
        response => response?.body.partitions,
    };
    Ok(listed
        .into_iter()
        .map(|one| ((one.topic.clone(), one.partition.partition), one))
        .collect())
}

/// A partition that is being moved goes back to where that move began.
async fn plan_undo_moves(
    client: &RestClient,
    moves: &[NewReassignment],
    current: &CurrentPartitions,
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
    let back = moves.iter().map(partition_key).filter_map(|key| {
        let now = &current.get(&key)?.partition;
        let existing = now
            .replicas
            .iter()
            .copied()
            .filter(|broker| !now.adding.contains(broker));
        let replicas = originals
            .get(&key)
            .cloned()
            .unwrap_or_else(|| existing.collect());
        Some(NewReassignment {
            topic: key.0,
            partition: key.1,
            replicas,
            ..Default::default()
        })
    });
    Ok(back.collect())
}

fn render_dry_run(
    checked: &PartitionResults,
    moves: &[NewReassignment],
    undo: &[NewReassignment],
) -> String {
    let [from, to] = [undo, moves]
        .map(|all| BTreeMap::from_iter(all.iter().map(|one| (partition_key(one), &one.replicas))));
    let mut table = TextTable::new(&["TOPIC", "PARTITION", "FROM", "TO", "CHECK"]);
    for one in &checked.partitions {
        let key = (one.topic.clone(), one.partition);
        let (from, to) = (from.get(&key), to.get(&key));
        let result = match &one.problem {
            Some(problem) => &problem.detail,
            None if from == to => "in place",
            None => "ok",
        };
        table.add_row(vec![
            cell(&one.topic),
            cell(&one.partition),
            cell(&from),
            cell(&to),
            cell(&result),
        ]);
    }
    table.render()
}

fn render_rebalance(response: &Rebalance) -> String {
    if response.moves.is_empty() {
        return "nothing to move\n".to_owned();
    }
    let columns: &[Column<RebalanceMove>] = &[
        ("TOPIC", |row| cell(&row.topic)),
        ("PARTITION", |row| cell(&row.partition)),
        ("FROM", |row| cell(&row.from)),
        ("TO", |row| cell(&row.to)),
    ];
    render_table(columns, &response.moves)
}

fn replica_loss_warning(listed: &PartitionOfTopic, desired: usize) -> Option<String> {
    let partition = &listed.partition;
    let adding = &partition.adding;
    let replicas = partition.replicas.iter();
    let present = replicas.filter(|broker| !adding.contains(broker)).count();
    if desired >= present {
        return None;
    }
    let (topic, index) = (cell(&listed.topic), cell(&partition.partition));
    let mut warning = format!("{topic}-{index} goes from {present} replicas to {desired}");
    let min = listed.min_insync_replicas;
    if desired < min {
        let disks = count_with_noun(desired, "disk");
        warning +=
            &format!(", fewer than min.insync.replicas={min}: acks=all will wait for only {disks}");
    }
    Some(warning)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::releases_test::read;

    #[test]
    fn fewer_replicas_get_a_warning() {
        let moving = read(json!({
            "topic": "t", "partition": 0, "replicas": [1, 2, 4, 3], "adding": [4], "min_insync_replicas": 2,
            "raft_group_id": 1, "leader_epoch": 0, "partition_epoch": 0, "isr": [1, 2, 3], "removing": [3],
        }));
        assert_eq!(replica_loss_warning(&moving, 3), None);
        assert_eq!(
            replica_loss_warning(&moving, 2).unwrap(),
            "t-0 goes from 3 replicas to 2"
        );
        assert_eq!(
            replica_loss_warning(&moving, 1).unwrap(),
            "t-0 goes from 3 replicas to 1, fewer than min.insync.replicas=2: acks=all will wait for only 1 disk"
        );
    }
}
