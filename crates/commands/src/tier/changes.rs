//! The `chronik tier` commands that change something. Each shows its dry run before it asks for consent.

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    BucketRepair, MountedTopic, NewBucketRepair, NewMount, NewRestore, Restored,
};
use clap::Args;
use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::with_long_timeout;
use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::output;
use crate::request::print_response;
use crate::rest::RestResponse;
use crate::table::{Column, cell, render_table};
use crate::units::{format_bytes, format_time};

#[derive(Args)]
#[command(group = clap::ArgGroup::new("how").required(true))]
pub struct MountArgs {
    /// The topic's id, as `list` shows it.
    topic_id: String,
    /// Follow the other cluster's uploads, and accept no records.
    #[arg(long, group = "how")]
    read_only: bool,
    /// Write the topic from now on. The other cluster can then no longer upload or delete its records.
    #[arg(long, group = "how")]
    take_over: bool,
    /// Its name here. [default: the same]
    #[arg(long)]
    name: Option<String>,
    /// [default: that of the controllers]
    #[arg(long, value_name = "N")]
    replication_factor: Option<u16>,
    #[command(flatten)]
    change: TierChangeFlags,
}

#[derive(Args)]
pub struct TierRestoreArgs {
    /// The lost cluster's id, or its name in `list`, if the bucket has backups of several.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// [default: that of each topic]
    #[arg(long, value_name = "N")]
    replication_factor: Option<u16>,
    /// For a drill: follow the other cluster's uploads, and leave it its topics.
    #[arg(long)]
    read_only: bool,
    /// Take the topics even if the other cluster is running.
    #[arg(long, conflicts_with = "read_only")]
    force: bool,
    /// Give groups their newest offsets. Jobs then skip input whose output is lost.
    #[arg(long)]
    latest_offsets: bool,
    #[command(flatten)]
    change: TierChangeFlags,
}

#[derive(Args)]
pub struct BucketChangeFlags {
    /// Accept the losses that the dry run shows.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: TierChangeFlags,
}

#[derive(Args)]
struct TierChangeFlags {
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

impl MountArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let topic_id = self
            .topic_id
            .parse()
            .context("topic_id is wrong: UUID parsing failed")?;
        let body = |dry_run| NewMount {
            topic_id,
            name: self.name.clone(),
            take_over: self.take_over,
            replication_factor: self.replication_factor.map(i32::from),
            dry_run,
        };
        let render = |topic: &MountedTopic| {
            render_mounted(std::slice::from_ref(topic))
                + &prefixed_lines(topic.warnings.as_deref().unwrap_or_default(), "")
        };
        if self.take_over {
            self.change.confirm_takeover("mounts", body, render).await?;
        }
        self.change
            .execute_and_print("mounts", body, render)
            .await
            .map(drop)
    }
}

impl TierRestoreArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let body = |fingerprint, dry_run| NewRestore {
            cluster_id: self.cluster.clone(),
            fingerprint,
            read_only: self.read_only,
            force: self.force,
            latest_offsets: self.latest_offsets,
            replication_factor: self.replication_factor.map(i32::from),
            dry_run,
        };
        let restored = async {
            let mut fingerprint = None;
            if !self.read_only {
                let preview = |dry_run| body(None, dry_run);
                let render = |plan: &Restored| render_restored(plan, true);
                let plan = self
                    .change
                    .confirm_takeover("restore", preview, render)
                    .await?;
                fingerprint = plan.and_then(|plan| plan.fingerprint);
            }
            let body = |dry_run| body(fingerprint.clone(), dry_run);
            let is_plan = self.change.dry_run;
            self.change
                .execute_and_print("restore", body, |response| {
                    render_restored(response, is_plan)
                })
                .await
        };
        let response = restored.await.context("cannot restore the cluster")?;
        ensure!(
            response.left_out.iter().all(|topic| !topic.damaged),
            "topics with a missing or damaged manifest are left out"
        );
        Ok(())
    }
}

impl BucketChangeFlags {
    pub(crate) async fn run(self, route: &str, topic: Option<String>) -> anyhow::Result<()> {
        let body = |fingerprint, dry_run| NewBucketRepair {
            topic: topic.clone(),
            force: self.force,
            fingerprint,
            dry_run,
        };
        let mut fingerprint = None;
        if !self.change.dry_run && !self.change.consent.yes {
            let plan: RestResponse<BucketRepair> =
                self.change.post(route, &body(None, true)).await?;
            if plan.changes.is_empty() {
                return print_response(&self.change.access, &plan, render_bucket_changes);
            }
            render_bucket_changes(&plan).lines().for_each(output::note);
            ensure!(
                self.force || plan.losses.is_empty(),
                "nothing was changed, as a loss needs --force"
            );
            self.change.consent.require_confirmation("Continue?")?;
            fingerprint = plan.body.fingerprint;
        }
        let body = |dry_run| body(fingerprint.clone(), dry_run);
        self.change
            .execute_and_print(route, body, render_bucket_changes)
            .await
            .map(drop)
    }
}

/// `body` makes the request for a value of `dry_run`.
impl TierChangeFlags {
    /// Returns the plan, if one was shown.
    async fn confirm_takeover<B: Serialize, T: DeserializeOwned>(
        &self,
        route: &str,
        body: impl Fn(bool) -> B,
        render: impl Fn(&T) -> String,
    ) -> anyhow::Result<Option<T>> {
        if self.dry_run || self.consent.yes {
            return Ok(None);
        }
        let plan: T = self.post(route, &body(true)).await?.body;
        render(&plan).lines().for_each(output::note);
        self.consent.require_confirmation(
            "The other cluster can then no longer upload to these topics. Continue?",
        )?;
        Ok(Some(plan))
    }

    async fn execute_and_print<B: Serialize, T: DeserializeOwned>(
        &self,
        route: &str,
        body: impl Fn(bool) -> B,
        render: impl Fn(&T) -> String,
    ) -> anyhow::Result<RestResponse<T>> {
        let response = self.post(route, &body(self.dry_run)).await?;
        print_response(&self.access, &response, render)?;
        if self.dry_run {
            output::note("dry run: nothing was changed");
        }
        Ok(response)
    }

    async fn post<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
    ) -> anyhow::Result<RestResponse<T>> {
        let path = format!("/v1/tier/{route}");
        with_long_timeout(&self.access, async |client| {
            client.send(Method::POST, &path, body).await
        })
        .await
    }
}

pub fn render_restored(response: &Restored, is_plan: bool) -> String {
    let left_out = response.left_out.iter();
    let left_out =
        left_out.map(|one| format!("{} is left out: {}\n", cell(&one.name), cell(&one.reason)));
    let as_of = match response.offsets_ms {
        None => ", which start over".to_owned(),
        Some(millis) if millis != response.backup_ms => {
            format!(", as of {}", format_time(millis))
        }
        _ => String::new(),
    };
    format!(
        "{}\n{}{}{} cluster {} from its backup of {}; groups with offsets: {}{as_of}\n",
        render_mounted(&response.topics),
        prefixed_lines(&response.warnings, ""),
        left_out.collect::<String>(),
        if is_plan { "would restore" } else { "restored" },
        cell(&response.cluster_id),
        format_time(response.backup_ms),
        response.group_count,
    )
}

fn render_mounted(topics: &[MountedTopic]) -> String {
    let columns: &[Column<MountedTopic>] = &[
        ("TOPIC", |row| cell(&row.name)),
        ("PARTITIONS", |row| cell(&row.partition_count)),
        ("OUTCOME", |row| cell(&row.outcome)),
        ("SIZE", |row| format_bytes(row.size_bytes)),
    ];
    render_table(columns, topics)
}

fn render_bucket_changes(response: &BucketRepair) -> String {
    if response.changes.is_empty() {
        return "nothing to do\n".to_owned();
    }
    prefixed_lines(&response.changes, "") + &prefixed_lines(&response.losses, "loss: ")
}

fn prefixed_lines(all: &[String], prefix: &str) -> String {
    all.iter()
        .map(|line| format!("{prefix}{}\n", cell(line)))
        .collect()
}
