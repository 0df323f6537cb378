//! `chronik topic delete-records`: deletes the oldest records of a topic.
//!
//! Invariant: it deletes exactly the offsets that it has shown, however many records are written meanwhile, and none of
//! a later topic with the same name.

use anyhow::ensure;
use chronik_rest_types::{DeletedRange, DeletedRecords, PartitionCut, RecordDeletion};
use clap::{ArgGroup, Args};
use reqwest::Method;

use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::paths::topic_path;
use crate::request::print_response;
use crate::table::{Column, cell, render_table};

/// In place of an offset: the partition's present end.
const END_OFFSET: i64 = -1;

#[derive(Args)]
#[command(group = ArgGroup::new("cut").required(true))]
pub struct DeleteRecordsArgs {
    /// The topic's name.
    name: String,
    /// Delete the records below this offset. It becomes the first one.
    #[arg(long, value_name = "OFFSET", group = "cut", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete all records that exist now.
    #[arg(long, group = "cut")]
    all: bool,
    /// Only in these partitions. Default all.
    #[arg(long, short, value_name = "N", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Show what would be deleted, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

impl DeleteRecordsArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let path = format!("{}/records/delete", topic_path(&self.name)?);
        let client = super::gateway_client(&self.access).await?;
        let before_offset = self
            .before_offset
            .filter(|_| !self.all)
            .unwrap_or(END_OFFSET);
        let mut partitions = Vec::from_iter(self.partition.iter().copied().map(Some));
        if partitions.is_empty() {
            partitions.push(None);
        }
        let cuts = partitions.into_iter().map(|partition| PartitionCut {
            partition,
            before_offset,
        });
        let mut request = RecordDeletion {
            partitions: cuts.collect(),
            validate_only: true,
            topic_id: None,
        };
        let plan = client
            .send::<DeletedRecords>(Method::POST, &path, &request)
            .await?;
        let count = deleted_offset_count(&plan.body);
        let offsets = count_with_noun(count, "offset");
        if self.dry_run || count == 0 {
            return print_response(&self.access, &plan, |plan| {
                format!("{}nothing was deleted\n", render(plan))
            });
        }
        match self.access.output {
            OutputFormat::Table => output::print(&render(&plan.body))?,
            OutputFormat::Json if !self.consent.yes => {
                render(&plan.body).lines().for_each(output::note)
            }
            OutputFormat::Json => {}
        }
        self.consent.require_confirmation(&format!(
            "Delete the records at {offsets} of topic '{}' for good?",
            cell(&self.name)
        ))?;
        request.validate_only = false;
        request.topic_id.clone_from(&plan.topic_id);
        request.partitions = Vec::from_iter(plan.partitions.iter().map(|range| PartitionCut {
            partition: Some(range.partition),
            before_offset: range.start_offset,
        }));
        let response = client
            .post_for_results::<DeletedRecords>(&path, &request)
            .await?;
        print_response(&self.access, &response, |deleted| {
            format!(
                "deleted {}\n",
                count_with_noun(deleted_offset_count(deleted), "offset")
            )
        })?;
        let failed = response
            .partitions
            .iter()
            .filter(|range| range.error.is_some());
        let failures = Vec::from_iter(
            failed.map(|range| format!("partition {}: {}", range.partition, cell(&range.error))),
        );
        ensure!(
            failures.is_empty(),
            "the deletion is not confirmed in {}",
            failures.join("; ")
        );
        Ok(())
    }
}

fn deleted_offset_count(deleted: &DeletedRecords) -> usize {
    let confirmed = deleted
        .partitions
        .iter()
        .filter(|range| range.error.is_none());
    confirmed
        .map(|range| (range.start_offset - range.old_start_offset).max(0) as usize)
        .sum()
}

fn render(plan: &DeletedRecords) -> String {
    let columns: &[Column<DeletedRange>] = &[
        ("PARTITION", |row| cell(&row.partition)),
        ("START", |row| cell(&row.old_start_offset)),
        ("NEW START", |row| cell(&row.start_offset)),
        ("END", |row| cell(&row.end_offset)),
        ("TO DELETE", |row| {
            cell(&(row.start_offset - row.old_start_offset))
        }),
    ];
    render_table(columns, &plan.partitions)
}
