//! `chronik tier` commands: show the S3 tier's state, and mount, restore, take back, rebuild or purge topics in it.

pub(crate) mod changes;

use std::time::Duration;

use anyhow::Context as _;
use chronik_rest_types::{
    BucketBackup, BucketContents, BucketTopic, TierCheck, TierPartition, TierQuery, TierStatus,
    TierTopic,
};
use clap::Subcommand;
use reqwest::StatusCode;

use self::changes::{BucketChangeFlags, MountArgs, TierRestoreArgs};
use crate::access::AccessFlags;
use crate::request::{get_and_print, print_response, rest_client, rest_client_with_timeout};
use crate::rest::{RestClient, RestError, with_query};
use crate::table::{Column, cell, duration_cell, render_table, size_cell};
use crate::units::{format_bytes, format_time};
use crate::watch::ReadFlags;
use crate::{output, progress};

/// The shortest timeout of these commands, because they make a few requests to the bucket for each partition.
const TIMEOUT_MIN_MS: u64 = 3_600_000;

#[derive(Subcommand)]
pub enum TierCommand {
    /// Show what topics have on the disks and in the bucket, what waits for its upload, and what fails.
    Status {
        #[command(flatten)]
        reading: ReadFlags,
        /// Show the partitions of this topic.
        topic: Option<String>,
    },
    /// Compare the partitions with their manifests, and those with the bucket's objects.
    ///
    /// Exit codes: 0 nothing is missing; 1 there are problems, or the bucket cannot be read; 64 usage error.
    Check {
        #[command(flatten)]
        reading: ReadFlags,
        /// Only this topic.
        topic: Option<String>,
    },
    /// List the topics and backups in the bucket, of all clusters.
    List {
        #[command(flatten)]
        reading: ReadFlags,
    },
    /// Create a topic from what another cluster has uploaded.
    Mount(MountArgs),
    /// Take over all topics of a lost cluster, with their configs and the offsets of its groups. Can be repeated.
    ///
    /// Exit codes: 0 restored; 1 refused or failed, or a damaged topic was left out; 64 usage error.
    Restore(TierRestoreArgs),
    /// Take topics back from another cluster that has taken them over, or from the history before a reset of the disks.
    TakeBack {
        /// [default: all]
        topic: Option<String>,
        #[command(flatten)]
        flags: BucketChangeFlags,
    },
    /// Rebuild a topic's missing or damaged manifests from its segments.
    Rebuild {
        /// The topic's name or id.
        topic: String,
        #[command(flatten)]
        flags: BucketChangeFlags,
    },
    /// Delete a topic that no running cluster has, or the objects of this cluster's topic that no manifest names.
    Purge {
        /// The topic's id, as `list` shows it.
        topic_id: String,
        #[command(flatten)]
        flags: BucketChangeFlags,
    },
}

pub async fn run(command: TierCommand) -> anyhow::Result<()> {
    match command {
        TierCommand::Status { reading, topic } => {
            get_and_print(
                &reading,
                &with_query("/v1/tier", &TierQuery { topic }),
                render_status,
            )
            .await
        }
        TierCommand::Check { reading, topic } => {
            let query = TierQuery { topic };
            reading
                .run(async |access| check(access, &query).await)
                .await
        }
        TierCommand::List { reading } => reading.run(list).await,
        TierCommand::Mount(mount) => mount.run().await.context("cannot mount the topic"),
        TierCommand::Restore(restore) => restore.run().await,
        TierCommand::TakeBack { topic, flags } => flags
            .run("take-back", topic)
            .await
            .context("cannot take topics back"),
        TierCommand::Rebuild { topic, flags } => flags
            .run("rebuild", Some(topic))
            .await
            .context("cannot rebuild the manifests"),
        TierCommand::Purge { topic_id, flags } => flags
            .run("purge", Some(topic_id))
            .await
            .context("cannot purge the topic"),
    }
}

/// Names the records that turning a topic's tier off can delete. The right to change configs does not include the right
/// to read this status, so a failure is only reported.
pub(crate) async fn report_bucket_only_records(access: &AccessFlags, topic: &str) {
    let query = TierQuery {
        topic: Some(topic.to_owned()),
    };
    let path = with_query("/v1/tier", &query);
    let status = async { anyhow::Ok(rest_client(access)?.get::<TierStatus>(&path).await?) };
    match status.await {
        Ok(status) => status
            .topics
            .iter()
            .flat_map(describe_bucket_only_records)
            .for_each(|line| output::note(&line)),
        // The topic is not tiered.
        Err(error) if is_bad_request(&error) => {}
        Err(error) => output::note(&format!(
            "warning: cannot list the records that only the bucket has: {error:#}"
        )),
    }
}

fn is_bad_request(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(RestError::Refused { status, .. }) if *status == StatusCode::BAD_REQUEST)
}

fn describe_bucket_only_records(topic: &TierTopic) -> Vec<String> {
    let describe = |row: &TierPartition| {
        let name = format!("{}-{}", cell(&topic.name), row.partition);
        let offsets = match row.log_start_offset.zip(row.local_start_offset) {
            None | Some((..0, _)) => {
                format!("{name}: its leader does not respond, so the offsets are unknown")
            }
            Some((first, end)) if first < end => {
                let last = end - 1;
                format!("{name}: offsets {first} to {last} are not on the leader's disk")
            }
            _ => return None,
        };
        Some(format!(
            "{offsets}; those past the local retention that no replica has will be deleted"
        ))
    };
    topic
        .partitions
        .iter()
        .flatten()
        .filter_map(describe)
        .collect()
}

async fn check(access: &AccessFlags, query: &TierQuery) -> anyhow::Result<()> {
    let response = with_long_timeout(access, async |client| {
        client.get(&with_query("/v1/tier/check", query)).await
    });
    let response = response.await.context("cannot check the tier")?;
    print_response(access, &response, render_check)?;
    anyhow::ensure!(response.problems.is_empty(), "the tier has problems");
    Ok(())
}

async fn list(access: &AccessFlags) -> anyhow::Result<()> {
    let response = with_long_timeout(access, async |client| client.get("/v1/tier/contents").await);
    print_response(
        access,
        &response.await.context("cannot list the bucket")?,
        render_contents,
    )
}

async fn with_long_timeout<T>(
    access: &AccessFlags,
    request: impl AsyncFnOnce(RestClient) -> Result<T, RestError>,
) -> anyhow::Result<T> {
    let client = rest_client_with_timeout(
        access,
        Duration::from_millis(access.timeout_ms.max(TIMEOUT_MIN_MS)),
    )?;
    let _spinner = progress::spinner(access, "waiting for the bucket");
    Ok(request(client).await?)
}

fn render_status(response: &TierStatus) -> String {
    match response.topics.as_slice() {
        [] if response.url.is_none() => "the cluster has no bucket\n".to_owned(),
        [] => "no topic has remote.storage.enable=true\n".to_owned(),
        [
            TierTopic {
                partitions: Some(partitions),
                ..
            },
        ] => render_partitions(partitions),
        topics => render_topics(topics),
    }
}

fn render_partitions(partitions: &[TierPartition]) -> String {
    let columns: &[Column<TierPartition>] = &[
        ("PARTITION", |row| cell(&row.partition)),
        ("START", |row| cell(&row.log_start_offset)),
        ("LOCAL-START", |row| cell(&row.local_start_offset)),
        ("BUCKET-END", |row| cell(&row.bucket_end_offset)),
        ("END", |row| cell(&row.high_watermark)),
        ("LOCAL", |row| size_cell(row.local_bytes)),
        ("BUCKET", |row| size_cell(row.bucket_bytes)),
        ("WAITING", |row| size_cell(row.waiting_bytes)),
        ("WAITED", |row| duration_cell(row.waiting_ms)),
        ("FAILURE", |row| cell(&row.failure)),
    ];
    render_table(columns, partitions)
}

fn render_topics(topics: &[TierTopic]) -> String {
    let columns: &[Column<TierTopic>] = &[
        ("TOPIC", |row| cell(&row.name)),
        ("MODE", |row| cell(&row.mode)),
        ("LOCAL", |row| size_cell(row.local_bytes)),
        ("BUCKET", |row| size_cell(row.bucket_bytes)),
        ("WAITING", |row| size_cell(row.waiting_bytes)),
        ("WAITED", |row| duration_cell(row.waiting_ms)),
        ("FAILING", |row| cell(&row.failing_count)),
        ("FAILURE", |row| cell(&row.failure)),
    ];
    render_table(columns, topics)
}

fn render_check(response: &TierCheck) -> String {
    let problems = &response.problems;
    let lines = problems.iter().map(|one| {
        format!(
            "{}-{}: {}\n",
            cell(&one.topic),
            one.partition,
            cell(&one.detail)
        )
    });
    format!(
        "{}partitions: {}, objects: {}, problems: {}; objects that no manifest names: {} ({})\n",
        lines.collect::<String>(),
        response.partition_count,
        response.object_count,
        problems.len(),
        response.orphan_count,
        format_bytes(response.orphan_bytes),
    )
}

fn render_contents(response: &BucketContents) -> String {
    let backups: &[Column<BucketBackup>] = &[
        ("CLUSTER", |row| cell(&row.cluster_id)),
        ("LAST-BACKUP", |row| format_time(row.created_ms)),
        ("TOPICS", |row| cell(&row.topic_count)),
        ("GROUPS", |row| cell(&row.group_count)),
        ("NAME", |row| cell(&row.name)),
    ];
    let topics: &[Column<BucketTopic>] = &[
        ("TOPIC", |row| cell(&row.name)),
        ("ID", |row| cell(&row.topic_id)),
        ("CLUSTER", |row| cell(&row.cluster_id)),
        ("PARTITIONS", |row| cell(&row.partition_count)),
        ("SIZE", |row| format_bytes(row.size_bytes)),
    ];
    let damaged: String = response
        .damaged
        .iter()
        .map(|why| format!("\n{}\n", cell(why)))
        .collect();
    format!(
        "{}\n{}{damaged}",
        render_table(backups, &response.backups),
        render_table(topics, &response.topics)
    )
}
