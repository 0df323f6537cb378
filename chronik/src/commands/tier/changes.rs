//! The `chronik tier` commands that change something. Each shows its dry run before it asks for consent.

use std::io::IsTerminal as _;

use anyhow::{Context as _, ensure};
use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};

use super::{patient, size, time};
use crate::arguments::Access;
use crate::commands::{cell, items, show, table};
use crate::confirm::Consent;
use crate::output;

#[derive(Args)]
#[command(group = clap::ArgGroup::new("how").required(true))]
pub struct Mount {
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
    change: Change,
}

#[derive(Args)]
pub struct Restore {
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
    change: Change,
}

#[derive(Args)]
pub struct Repair {
    /// Accept the losses that the dry run shows.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: Change,
}

#[derive(Args)]
struct Change {
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    access: Access,
}

impl Mount {
    pub async fn run(mut self) -> anyhow::Result<()> {
        let body = json!({
            "topic_id": self.topic_id,
            "name": self.name,
            "take_over": self.take_over,
            "replication_factor": self.replication_factor,
        });
        let render = |topic: &Value| {
            render_mounted(std::slice::from_ref(topic)) + &lines(topic, "warnings", "")
        };
        if self.take_over {
            self.change.ask_on_terminal("mounts", &body, render).await?;
        }
        self.change.finish("mounts", &body, render).await.map(drop)
    }
}

impl Restore {
    pub async fn run(mut self) -> anyhow::Result<()> {
        let body = json!({
            "cluster_id": self.cluster,
            "replication_factor": self.replication_factor,
            "read_only": self.read_only,
            "force": self.force,
            "latest_offsets": self.latest_offsets,
        });
        let restored = async {
            if !self.read_only {
                self.change
                    .ask_on_terminal("restore", &body, |plan| render_restored(plan, true))
                    .await?;
            }
            let is_plan = self.change.dry_run;
            self.change
                .finish("restore", &body, |answer| render_restored(answer, is_plan))
                .await
        };
        let answer = restored.await.context("cannot restore the cluster")?;
        ensure!(
            items(&answer, "left_out")
                .iter()
                .all(|topic| topic["damaged"] != true),
            "topics with a missing or damaged manifest are left out"
        );
        Ok(())
    }
}

impl Repair {
    pub async fn run(mut self, route: &str, topic: Option<String>) -> anyhow::Result<()> {
        let body = json!({"topic": topic, "force": self.force});
        if !self.change.dry_run && !self.change.consent.yes {
            let plan = self.change.post(route, &body, true).await?;
            if items(&plan, "changes").is_empty() {
                return show(&self.change.access, &plan, render_repair);
            }
            render_repair(&plan).lines().for_each(output::note);
            ensure!(
                self.force || items(&plan, "losses").is_empty(),
                "nothing was changed, as a loss needs --force"
            );
            self.change.consent.require("Continue?")?;
        }
        self.change
            .finish(route, &body, render_repair)
            .await
            .map(drop)
    }
}

impl Change {
    /// For the commands that scripts of earlier releases run without `--yes`.
    async fn ask_on_terminal(
        &mut self,
        route: &str,
        body: &Value,
        render: impl Fn(&Value) -> String,
    ) -> anyhow::Result<()> {
        if self.dry_run || self.consent.yes || !std::io::stdin().is_terminal() {
            return Ok(());
        }
        render(&self.post(route, body, true).await?)
            .lines()
            .for_each(output::note);
        self.consent.ask_on_terminal(
            "The other cluster can then no longer upload to these topics. Continue?",
        )
    }

    async fn finish(
        &mut self,
        route: &str,
        body: &Value,
        render: impl Fn(&Value) -> String,
    ) -> anyhow::Result<Value> {
        let answer = self.post(route, body, self.dry_run).await?;
        show(&self.access, &answer, render)?;
        if self.dry_run {
            output::note("dry run: nothing was changed");
        }
        Ok(answer)
    }

    async fn post(&mut self, route: &str, body: &Value, dry_run: bool) -> anyhow::Result<Value> {
        let mut fields = body.as_object().cloned().unwrap_or_default();
        fields.insert("dry_run".to_owned(), dry_run.into());
        // Controllers of earlier releases refuse fields that they do not have.
        fields.retain(|_, value| *value != false);
        let (path, body) = (format!("/v1/tier/{route}"), Value::Object(fields));
        Ok(patient(&mut self.access)?
            .request(Method::POST, &path, Some(&body))
            .await?)
    }
}

fn render_restored(answer: &Value, is_plan: bool) -> String {
    let left_out = items(answer, "left_out").iter();
    let left_out = left_out.map(|one| {
        format!(
            "{} is left out: {}\n",
            cell(&one["name"]),
            cell(&one["reason"])
        )
    });
    let as_of = match answer.get("offsets_ms") {
        Some(Value::Null) => ", which start over".to_owned(),
        Some(millis) if *millis != answer["backup_ms"] => format!(", as of {}", time(millis)),
        _ => String::new(),
    };
    format!(
        "{}\n{}{}{} cluster {} from its backup of {}; groups with offsets: {}{as_of}\n",
        render_mounted(items(answer, "topics")),
        lines(answer, "warnings", ""),
        left_out.collect::<String>(),
        if is_plan { "would restore" } else { "restored" },
        cell(&answer["cluster_id"]),
        time(&answer["backup_ms"]),
        answer["group_count"],
    )
}

fn render_mounted(topics: &[Value]) -> String {
    table(
        &[
            ("TOPIC", "name", cell),
            ("PARTITIONS", "partition_count", cell),
            ("OUTCOME", "outcome", cell),
            ("SIZE", "size_bytes", size),
        ],
        topics,
    )
}

fn render_repair(answer: &Value) -> String {
    if items(answer, "changes").is_empty() {
        return "nothing to do\n".to_owned();
    }
    lines(answer, "changes", "") + &lines(answer, "losses", "loss: ")
}

fn lines(answer: &Value, field: &str, prefix: &str) -> String {
    let all = items(answer, field).iter();
    all.map(|line| format!("{prefix}{}\n", cell(line)))
        .collect()
}
