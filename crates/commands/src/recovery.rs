//! The commands that recover from a loss: `partition recover`, `topic recover`, `group recover`, and those for the data
//! that brokers keep.
//!
//! Invariant: a command shows its plan first, and then requests only what the plan has shown.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    AcceptedLoss, ChosenTopic, ForgottenGroup, ForgottenGroups, ForgottenTopic, ForgottenTopics,
    KeptLog, KeptLogDeletion, KeptLogs, NewGroupRecoveries, NewPartitionRecoveries,
    NewTopicRecoveries, PartitionRecoveries, PartitionRecoveriesQuery, PlannedRecovery,
    SetAsideDeletion, SetAsideFile, SetAsideFiles,
};
use chronik_types::topic_name::CONSUMER_OFFSETS;
use clap::Args;
use reqwest::Method;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::partition_selection::parse_selection;
use crate::progress;
use crate::request::{print_response, rest_client};
use crate::rest::{RestResponse, with_query};
use crate::table::{Column, cell, render_table};
use crate::units::format_time;
use crate::usage::UsageError;

const PARTITIONS: &str = "/v1/recovery/partitions";
const TOPICS: &str = "/v1/recovery/topics";
const GROUPS: &str = "/v1/recovery/groups";
const KEPT_LOGS: &str = "/v1/recovery/kept-logs";

#[derive(Args)]
pub struct RecoverPartitionsArgs {
    /// TOPIC or TOPIC:PARTITION.
    partitions: Vec<String>,
    /// All partitions that have lost their majority, or whose logs are behind the bucket.
    #[arg(long)]
    all: bool,
    /// Start partitions of which no copy is found again at offset 0.
    #[arg(long)]
    allow_empty: bool,
    /// Do not take the offsets of groups from the bucket. Also ends the wait for them after an earlier recovery.
    #[arg(long)]
    skip_offsets: bool,
    #[command(flatten)]
    steps: RecoveryFlags,
}

#[derive(Args)]
pub struct RecoverTopicsArgs {
    /// Names of topics.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    topics: Vec<String>,
    /// All topics that were created or changed after the backup.
    #[arg(long)]
    all: bool,
    /// Another name for one missing topic.
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["all", "keep_restored"])]
    name: Option<String>,
    /// Leave the topics as the backup has them. The backup's retention and compaction then delete records.
    #[arg(long)]
    keep_restored: bool,
    #[command(flatten)]
    steps: RecoveryFlags,
}

#[derive(Args)]
pub struct RecoverGroupsArgs {
    /// Names of groups.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    groups: Vec<String>,
    /// All groups whose configs were changed after the backup.
    #[arg(long)]
    all: bool,
    /// Leave the configs as the backup has them.
    #[arg(long)]
    keep_restored: bool,
    #[command(flatten)]
    steps: RecoveryFlags,
}

#[derive(Args)]
pub struct DeleteSetAsideArgs {
    /// Id of the broker.
    broker_id: i32,
    #[command(flatten)]
    steps: RecoveryFlags,
}

#[derive(Args)]
pub struct DeleteKeptLogsArgs {
    /// Id of the broker.
    broker_id: i32,
    /// Raft groups, as `chronik broker kept-logs` shows them.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    raft_group_ids: Vec<u64>,
    /// All kept logs of the broker.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    steps: RecoveryFlags,
}

/// What the commands share: show the plan, ask, carry it out.
#[derive(Args)]
struct RecoveryFlags {
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

/// A response that lists what a command would change.
pub(crate) trait RecoveryPlanResponse: DeserializeOwned {
    type Row;
    /// The JSON field that has the rows.
    const ROWS_FIELD: &str;

    fn rows(&self) -> &[Self::Row];
    fn render(&self) -> String;

    fn has_work(&self) -> bool {
        !self.rows().is_empty()
    }
}

/// The plan with only the chosen rows. They are chosen in the document, which keeps their unknown fields.
pub(crate) fn filter_rows<P: RecoveryPlanResponse>(
    plan: RestResponse<P>,
    is_chosen: impl Fn(&P::Row) -> bool,
) -> anyhow::Result<RestResponse<P>> {
    let RestResponse { body, mut document } = plan;
    if let Some(Value::Array(list)) = document.get_mut(P::ROWS_FIELD) {
        let mut rows = body.rows().iter();
        list.retain(|_| rows.next().is_some_and(&is_chosen));
    }
    Ok(RestResponse::from_document(document)?)
}

impl RecoveryFlags {
    /// The plan at `path`, with the chosen rows of its list.
    async fn fetch_plan<P: RecoveryPlanResponse>(
        &self,
        path: &str,
        is_chosen: impl Fn(&P::Row) -> bool,
    ) -> anyhow::Result<RestResponse<P>> {
        let plan = rest_client(&self.access)?.get(path).await;
        filter_rows(plan.context("cannot make a plan")?, is_chosen)
    }

    /// Returns whether the command continues. If so, the JSON output has only the result, and not the plan.
    fn show_plan<P: RecoveryPlanResponse>(&self, plan: &RestResponse<P>) -> anyhow::Result<bool> {
        let continues = !self.dry_run && plan.has_work();
        if continues && self.access.output == OutputFormat::Json {
            plan.render().lines().for_each(output::note);
        } else {
            print_response(&self.access, plan, P::render)?;
        }
        Ok(continues)
    }

    async fn confirm_and_execute(
        &self,
        what: &str,
        path: &str,
        body: impl Serialize,
    ) -> anyhow::Result<()> {
        self.consent
            .require_confirmation(&format!("This cannot be undone: {what}?"))?;
        let client = rest_client(&self.access)?;
        let spinner = progress::spinner(&self.access, "waiting for the brokers");
        let response = client.send(Method::POST, path, &body).await;
        drop(spinner);
        let response = response.with_context(|| format!("request to {what}"))?;
        print_response(&self.access, &response, |_: &IgnoredAny| {
            "done\n".to_owned()
        })
    }
}

pub async fn recover_partitions(command: RecoverPartitionsArgs) -> anyhow::Result<()> {
    let (named, steps) = (
        parse_selection(command.all, &command.partitions)?,
        &command.steps,
    );
    // A partition that only waits for its election is recovered only if it is named by its number.
    let is_lost =
        |row: &PlannedRecovery| !row.has_majority || row.behind_bucket || row.waits_for_offsets;
    let names = |(topic, index): &(String, Option<i32>), row: &PlannedRecovery| {
        row.topic == *topic && index.map_or(is_lost(row), |index| row.partition == index)
    };
    let is_chosen = |row: &PlannedRecovery| {
        command.all && is_lost(row) || named.iter().any(|one| names(one, row))
    };
    let skip_offsets = command.skip_offsets.then_some(true);
    let path = with_query(PARTITIONS, &PartitionRecoveriesQuery { skip_offsets });
    let plan: RestResponse<PartitionRecoveries> = steps.fetch_plan(&path, is_chosen).await?;
    let rows = &plan.partitions;
    for (one, text) in named.iter().zip(&command.partitions) {
        ensure!(
            rows.iter().any(|row| names(one, row)),
            "'{text}' names no partition that has lost its majority, or is behind the bucket"
        );
    }
    if !steps.show_plan(&plan)? {
        return Ok(());
    }
    let empty = rows.iter().filter(|row| row.source == "empty").count();
    ensure!(
        empty == 0 || command.allow_empty,
        "nothing was changed: no copy was found of {}; name the others, or give --allow-empty",
        count_with_noun(empty, "partition")
    );
    let body = NewPartitionRecoveries {
        partitions: rows.iter().map(accepted_loss).collect(),
        skip_offsets: command.skip_offsets,
    };
    steps
        .confirm_and_execute(
            &format!("recover {}", count_with_noun(rows.len(), "partition")),
            PARTITIONS,
            body,
        )
        .await
}

/// What the request demands for a row of the plan.
fn accepted_loss(row: &PlannedRecovery) -> AcceptedLoss {
    AcceptedLoss {
        topic: row.topic.clone(),
        topic_id: row.topic_id,
        partition: row.partition,
        end_offset: row.end_offset,
        has_saved_offsets: row.saved_offsets.is_some(),
    }
}

pub async fn recover_topics(command: RecoverTopicsArgs) -> anyhow::Result<()> {
    if command.name.is_some() && command.topics.len() != 1 {
        return Err(UsageError("--as needs exactly one topic".to_owned()).into());
    }
    let is_chosen = |row: &ForgottenTopic| command.all || command.topics.contains(&row.name);
    let plan: RestResponse<ForgottenTopics> = command.steps.fetch_plan(TOPICS, is_chosen).await?;
    let rows = &plan.topics;
    for name in &command.topics {
        ensure!(
            rows.iter().any(|row| row.name == *name),
            "no reachable broker has forgotten changes of topic '{name}'"
        );
    }
    let resume_deletions = command.all && plan.deletions_paused;
    if !command.steps.show_plan(&plan)? {
        return Ok(());
    }
    // The controllers check this too, but a broker that is back by then has topics that this plan lacks.
    ensure!(
        !resume_deletions || command.keep_restored || plan.unreachable_brokers.is_empty(),
        "nothing was changed, and retention and compaction stay paused: brokers {:?} did not answer, and may have the \
         only newer configs; start or unregister them, or name the topics to recover",
        plan.unreachable_brokers
    );
    let chosen = |row: &ForgottenTopic| ChosenTopic {
        topic_id: row.topic_id,
        name: command.name.clone(),
        fingerprint: row.fingerprint.clone(),
    };
    let body = NewTopicRecoveries {
        topics: rows.iter().map(chosen).collect(),
        keep_restored: command.keep_restored,
        resume_deletions,
    };
    let verb = if command.keep_restored {
        "give up the changes of"
    } else {
        "recover"
    };
    let mut what = format!("{verb} {}", count_with_noun(rows.len(), "topic"));
    if resume_deletions {
        what += ", and resume retention and compaction";
    }
    command.steps.confirm_and_execute(&what, TOPICS, body).await
}

pub async fn recover_groups(command: RecoverGroupsArgs) -> anyhow::Result<()> {
    let RecoverGroupsArgs {
        groups,
        all,
        keep_restored,
        steps,
    } = command;
    let is_chosen = |row: &ForgottenGroup| all || groups.contains(&row.name);
    let plan: RestResponse<ForgottenGroups> = steps.fetch_plan(GROUPS, is_chosen).await?;
    let names: Vec<_> = plan.groups.iter().map(|row| row.name.clone()).collect();
    for name in &groups {
        ensure!(
            names.contains(name),
            "no reachable broker has forgotten configs of group '{name}'"
        );
    }
    if !steps.show_plan(&plan)? {
        return Ok(());
    }
    let pinned = |row: &ForgottenGroup| Some((row.name.clone(), row.fingerprint.clone()?));
    let fingerprints = plan.groups.iter().filter_map(pinned).collect();
    let verb = if keep_restored { "give up" } else { "recover" };
    let what = format!(
        "{verb} the configs of {}",
        count_with_noun(names.len(), "group")
    );
    steps
        .confirm_and_execute(
            &what,
            GROUPS,
            NewGroupRecoveries {
                groups: names,
                fingerprints,
                keep_restored,
            },
        )
        .await
}

pub async fn delete_set_aside(
    DeleteSetAsideArgs { broker_id, steps }: DeleteSetAsideArgs,
) -> anyhow::Result<()> {
    let path = format!("/v1/recovery/set-aside/{broker_id}");
    let plan: RestResponse<SetAsideFiles> = steps.fetch_plan(&path, |_| true).await?;
    if !steps.show_plan(&plan)? {
        return Ok(());
    }
    let names: Vec<_> = plan.files.iter().map(|row| row.name.clone()).collect();
    let what = format!("delete {}", count_with_noun(names.len(), "file"));
    steps
        .confirm_and_execute(&what, &format!("{path}/delete"), SetAsideDeletion { names })
        .await
}

pub async fn list_kept_logs(access: &AccessFlags) -> anyhow::Result<()> {
    print_response(
        access,
        &rest_client(access)?.get(KEPT_LOGS).await?,
        KeptLogs::render,
    )
}

pub async fn delete_kept_logs(command: DeleteKeptLogsArgs) -> anyhow::Result<()> {
    let DeleteKeptLogsArgs {
        broker_id,
        raft_group_ids,
        all,
        steps,
    } = command;
    let is_named = |row: &KeptLog| raft_group_ids.contains(&row.raft_group_id);
    let is_chosen = |row: &KeptLog| row.broker_id == broker_id && (all || is_named(row));
    let plan: RestResponse<KeptLogs> = steps.fetch_plan(KEPT_LOGS, is_chosen).await?;
    ensure!(
        !plan.unreachable_brokers.contains(&broker_id),
        "broker {broker_id} is unreachable"
    );
    let ids: Vec<_> = plan.logs.iter().map(|row| row.raft_group_id).collect();
    for id in &raft_group_ids {
        ensure!(
            ids.contains(id),
            "broker {broker_id} has no kept log of Raft group {id}"
        );
    }
    if !steps.show_plan(&plan)? {
        return Ok(());
    }
    let what = format!("delete {}", count_with_noun(ids.len(), "log"));
    let body = KeptLogDeletion {
        broker_id,
        raft_group_ids: ids,
    };
    steps
        .confirm_and_execute(&what, &format!("{KEPT_LOGS}/delete"), body)
        .await
}

impl RecoveryPlanResponse for PartitionRecoveries {
    type Row = PlannedRecovery;
    const ROWS_FIELD: &str = "partitions";

    fn rows(&self) -> &[PlannedRecovery] {
        &self.partitions
    }

    fn render(&self) -> String {
        let columns: &[Column<PlannedRecovery>] = &[
            ("TOPIC", |row| cell(&row.topic)),
            ("PARTITION", |row| cell(&row.partition)),
            ("SOURCE", |row| cell(&row.source)),
            ("LOST FROM OFFSET", |row| cell(&row.end_offset)),
            ("NEW REPLICAS", |row| cell(&row.replicas)),
            ("OBSTACLE", |row| cell(&row.obstacle)),
        ];
        render_rows(
            &self.partitions,
            &self.unreachable_brokers,
            columns,
            "no partition has lost its majority, or is behind the bucket",
        ) + &render_group_offset_notes(&self.partitions)
    }
}

/// A line for each thing that happens to the groups of the partitions of `__consumer_offsets`.
fn render_group_offset_notes(rows: &[PlannedRecovery]) -> String {
    let of_groups = || {
        rows.iter()
            .filter(|row| row.topic == CONSUMER_OFFSETS && row.obstacle.is_none())
    };
    let emptied = || of_groups().filter(|row| row.source == "empty" && !row.waits_for_offsets);
    let mut notes = String::new();
    if rows.iter().any(|row| row.behind_bucket) {
        notes += "if the disks were reset, groups have the offsets of the snapshots, and newer groups have none\n";
    }
    if of_groups().any(|row| row.waits_for_offsets) {
        notes += "the groups that wait for offsets from the bucket go on without them\n";
    }
    if let Some(error) = of_groups().find_map(|row| row.backup_error.as_ref()) {
        notes += &format!(
            "offsets that only the bucket has are given up, because its backups cannot be read: {}\n",
            cell(error)
        );
    }
    let saved = || of_groups().flat_map(|row| &row.saved_offsets);
    let Some(first) = saved().next() else {
        if emptied().next().is_some() {
            notes += &format!(
                "the groups in the empty partitions of {CONSUMER_OFFSETS} lose their offsets\n"
            );
        }
        return notes;
    };
    let counts = emptied()
        .flat_map(|row| &row.saved_offsets)
        .map(|one| one.group_count);
    let groups = count_with_noun(counts.sum(), "group");
    let backup = format!("the backup of {}", format_time(first.backup_ms));
    if emptied().next().is_some() {
        notes += &format!("the offsets of {groups} come from {backup}; later commits are lost\n");
    }
    if of_groups().any(|row| row.source != "empty") {
        notes += &format!("offsets that a surviving replica lacks come from {backup}\n");
    }
    let mut needed = BTreeSet::from_iter(saved().flat_map(|one| &one.needed_partitions));
    for row in rows {
        needed.remove(&format!("{}-{}", row.topic, row.partition));
    }
    if let Some(one) = needed.first() {
        notes += &format!(
            "groups may wait for their offsets until the partitions that they read are recovered too, such as {one}\n"
        );
    }
    notes
}

impl RecoveryPlanResponse for ForgottenTopics {
    type Row = ForgottenTopic;
    const ROWS_FIELD: &str = "topics";

    fn rows(&self) -> &[ForgottenTopic] {
        &self.topics
    }

    fn has_work(&self) -> bool {
        !self.topics.is_empty() || self.deletions_paused
    }

    fn render(&self) -> String {
        let columns: &[Column<ForgottenTopic>] = &[
            ("TOPIC", |row| cell(&row.name)),
            ("MISSING PARTITIONS", |row| cell(&row.missing_count)),
            ("MOVED PARTITIONS", |row| cell(&row.moved_count)),
            ("OBSTACLE", |row| cell(&row.obstacle)),
            ("FORGOTTEN CONFIGS", |row| cell(&row.configs)),
            ("SET AFTER THE RESTORE", |row| cell(&row.later_configs)),
        ];
        let mut text = render_rows(
            &self.topics,
            &self.unreachable_brokers,
            columns,
            "no topic has forgotten changes",
        );
        if self.deletions_paused {
            text += "retention and compaction are paused since the restore; --all resumes them\n";
        }
        text
    }
}

impl RecoveryPlanResponse for ForgottenGroups {
    type Row = ForgottenGroup;
    const ROWS_FIELD: &str = "groups";

    fn rows(&self) -> &[ForgottenGroup] {
        &self.groups
    }

    fn render(&self) -> String {
        let columns: &[Column<ForgottenGroup>] = &[
            ("GROUP", |row| cell(&row.name)),
            ("BEFORE THE RESTORE", |row| cell(&row.configs)),
            ("IN THE BACKUP", |row| cell(&row.restored_configs)),
        ];
        render_rows(
            &self.groups,
            &self.unreachable_brokers,
            columns,
            "no group has forgotten configs",
        )
    }
}

impl RecoveryPlanResponse for SetAsideFiles {
    type Row = SetAsideFile;
    const ROWS_FIELD: &str = "files";

    fn rows(&self) -> &[SetAsideFile] {
        &self.files
    }

    fn render(&self) -> String {
        let columns: &[Column<SetAsideFile>] = &[
            ("FILE", |row| cell(&row.name)),
            ("BYTES", |row| cell(&row.size_bytes)),
        ];
        render_rows(&self.files, &[], columns, "no files are set aside")
    }
}

impl RecoveryPlanResponse for KeptLogs {
    type Row = KeptLog;
    const ROWS_FIELD: &str = "logs";

    fn rows(&self) -> &[KeptLog] {
        &self.logs
    }

    fn render(&self) -> String {
        let columns: &[Column<KeptLog>] = &[
            ("BROKER", |row| cell(&row.broker_id)),
            ("RAFT GROUP", |row| cell(&row.raft_group_id)),
            ("PARTITION", |row| cell(&row.name)),
            ("END OFFSET", |row| cell(&row.log_end_offset)),
            ("BYTES", |row| cell(&row.size_bytes)),
        ];
        let table = render_rows(
            &self.logs,
            &self.unreachable_brokers,
            columns,
            "no kept logs",
        );
        let reasons = self.logs.iter().filter_map(|log| {
            let (name, broker_id, reason) = (&log.name, log.broker_id, log.reason.as_ref()?);
            Some(format!("{name} on broker {broker_id} {reason}\n"))
        });
        table + &String::from_iter(reasons)
    }
}

fn render_rows<T>(
    rows: &[T],
    unreachable: &[i32],
    columns: &[Column<T>],
    if_empty: &str,
) -> String {
    let mut text = match rows {
        [] => format!("{if_empty}\n"),
        rows => render_table(columns, rows),
    };
    if !unreachable.is_empty() {
        text += &format!(
            "unreachable brokers, which may have more: {}\n",
            cell(&unreachable)
        );
    }
    text
}

#[cfg(test)]
#[path = "recovery_test.rs"]
mod tests;
