//! `chronik group reset`.
//!
//! Invariant: the command line names the partitions, the target, and whether to execute. None of them has a default.
//! After a question, exactly the offsets that were shown with it are stored.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    NewGroupOffset, NewOffsetReset, OffsetReset, ResetPartition, TopicSelection,
};
use clap::{ArgGroup, Args};
use reqwest::Method;

use super::{GROUPS, offsets_file, parse_topic_selection};
use crate::access::AccessFlags;
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::request::{print_response, rest_client};
use crate::rest::RestResponse;
use crate::table::{Column, cell, render_table};
use crate::{id_path, text_file, units};

const COLUMNS: &[Column<ResetPartition>] = &[
    ("TOPIC", |row| cell(&row.topic)),
    ("PARTITION", |row| cell(&row.partition)),
    ("OLD", |row| cell(&row.old_offset)),
    ("NEW", |row| {
        cell(&Some(row.new_offset).filter(|offset| *offset != NewGroupOffset::NO_OFFSET))
    }),
    ("START", |row| cell(&row.start_offset)),
    ("END", |row| cell(&row.end_offset)),
];

#[derive(Args)]
#[command(groups = ["scope", "target", "how"].map(|name| ArgGroup::new(name).required(true)))]
pub struct ResetOffsetsArgs {
    /// Group id.
    group: String,
    /// A topic, or some of its partitions, such as orders:0,1. Can be repeated.
    #[arg(long = "topic", value_name = "TOPIC", value_parser = parse_topic_selection, group = "scope")]
    topics: Option<Vec<TopicSelection>>,
    /// All topics in which the group has offsets; with --from-group, the other group.
    #[arg(long, group = "scope")]
    all_topics: bool,
    /// To the start of the log.
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// To the end of the log.
    #[arg(long, group = "target")]
    to_latest: bool,
    /// To the group's offsets; with --topic, to the end where it has none. Useful with --export.
    #[arg(long, group = "target")]
    to_current: bool,
    /// To this offset, or to the nearest one in the log.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..), group = "target")]
    to_offset: Option<i64>,
    /// To the first record since then: a date (2026-01-31T12:00; UTC without a zone), Unix time, or an age (1h30m).
    #[arg(long, value_name = "TIME", value_parser = units::parse_time, allow_hyphen_values = true, group = "target")]
    to_time: Option<i64>,
    /// By this many offsets. A negative number goes back.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        group = "target"
    )]
    shift_by: Option<i64>,
    /// To the offsets in a file with lines of TOPIC,PARTITION,OFFSET; - is standard input.
    #[arg(long, value_name = "FILE", groups = ["scope", "target"])]
    from_file: Option<PathBuf>,
    /// To the offsets of this other group, whose members may run.
    #[arg(long, value_name = "GROUP", group = "target")]
    from_group: Option<String>,
    /// Create the group if it does not exist. The type consumer is also for the classic protocol.
    #[arg(long, value_name = "TYPE", value_parser = ["consumer", "share"])]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "consumer")]
    create: Option<String>,
    /// Only show the new offsets. This also works while the group has members.
    #[arg(long, group = "how")]
    dry_run: bool,
    /// Set the offsets.
    #[arg(long, group = "how")]
    execute: bool,
    /// Print the new offsets as a file for --from-file.
    #[arg(long, conflicts_with = "output")]
    export: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

impl ResetOffsetsArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let mut request = self.build_request()?;
        if self.execute && !self.consent.yes {
            request.dry_run = true;
            let preview = self.send(&request).await?;
            ensure!(
                preview.member_count == 0,
                "group '{}' has members: stop them first",
                output::escaped(&self.group)
            );
            render_table(COLUMNS, &preview.partitions)
                .lines()
                .for_each(output::note);
            note_clamped_offsets(&preview);
            request = NewOffsetReset {
                offsets: Some(preview.partitions.iter().map(previewed_offset).collect()),
                create: request.create,
                ..NewOffsetReset::default()
            };
            let target = self.to_time.map_or(String::new(), |time| {
                format!(" with those of {}", units::format_exact_time(time))
            });
            self.consent.require_confirmation(&format!(
                "Replace the offsets of group '{}'{target}?",
                output::escaped(&self.group)
            ))?;
        }
        let response = self.send(&request).await?;
        if self.export {
            output::print(&offsets_file::render(&response.partitions))?;
        } else {
            print_response(&self.access, &response, |reset| {
                render_table(COLUMNS, &reset.partitions)
            })?;
        }
        if let Some(time) = self.to_time {
            output::note(&format!(
                "the new offsets are those of {}",
                units::format_exact_time(time)
            ));
        }
        note_clamped_offsets(&response);
        output::note(&match (response.executed, response.member_count) {
            (true, _) => format!(
                "set {}",
                count_with_noun(response.partitions.len(), "offset")
            ),
            (false, 0) => "nothing was changed; --execute sets these offsets".to_owned(),
            (false, count) => format!(
                "nothing was changed; stop the group's {} before --execute",
                count_with_noun(count, "member")
            ),
        });
        Ok(())
    }

    async fn send(&self, request: &NewOffsetReset) -> anyhow::Result<RestResponse<OffsetReset>> {
        let path = id_path::path(GROUPS, &self.group, "/reset");
        rest_client(&self.access)?
            .send(Method::POST, &path, request)
            .await
            .context("cannot reset the offsets")
    }

    fn build_request(&self) -> anyhow::Result<NewOffsetReset> {
        let named = [
            (self.to_earliest, "earliest"),
            (self.to_latest, "latest"),
            (self.to_current, "current"),
        ];
        let offsets = self.from_file.as_deref().map(|path| {
            offsets_file::parse(&text_file::read(path)?, &self.group)
                .with_context(|| format!("cannot use {}", path.display()))
        });
        Ok(NewOffsetReset {
            topics: self.topics.clone(),
            to: named
                .into_iter()
                .find_map(|(is_given, name)| is_given.then(|| name.to_owned())),
            to_offset: self.to_offset,
            to_time_ms: self.to_time,
            shift_by: self.shift_by,
            offsets: offsets.transpose()?,
            from_group: self.from_group.clone(),
            create: self.create.clone(),
            dry_run: !self.execute,
        })
    }
}

fn previewed_offset(row: &ResetPartition) -> NewGroupOffset {
    NewGroupOffset {
        topic: row.topic.clone(),
        partition: row.partition,
        offset: row.new_offset,
        topic_id: row.topic_id,
        // A controller that names no topic id would refuse this field.
        old_offset: row
            .topic_id
            .map(|_| row.old_offset.unwrap_or(NewGroupOffset::NO_OFFSET)),
    }
}

fn note_clamped_offsets(reset: &OffsetReset) {
    let clamped = reset.partitions.iter().filter(|one| one.clamped).count();
    if clamped > 0 {
        let partitions = count_with_noun(clamped, "partition");
        output::note(&format!(
            "in {partitions}, the requested offset is outside the log: the nearest one is used"
        ));
    }
}
