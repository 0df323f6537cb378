//! `chronik topic consume`: reads, searches and follows a topic. It joins no group, but can use a group's offsets.
//!
//! Invariants: exit code 0 means that no offset was skipped, and standard error names all else that was left out. A
//! group's offsets are committed only after their records are printed, and read from the pipe if there is one.

use chronik_rest_types::{RecordFormat, RecordSearch, SearchStart};
use clap::{ArgGroup, Args, value_parser};

use super::printer::{RecordOutputFormat, RecordPrinter};
use super::search::RecordSearcher;
use super::template::RecordTemplate;
use super::{gateway_client, parse_header, parse_record_format};
use crate::access::{AccessFlags, OutputFormat};
use crate::paths::topic_path;
use crate::{output, units};

/// What the table shows of a key or value.
const PREVIEW_BYTES: u32 = 4_096;

#[derive(Args)]
#[command(group = ArgGroup::new("start"))]
pub struct ConsumeArgs {
    /// The topic's name.
    name: String,
    /// Wait for new records at the end, until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "N", value_parser = value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print only the values, each with a line end.
    #[arg(long, conflicts_with = "output")]
    values: bool,
    /// Print each record like this: %t topic, %p partition, %o offset, %d time, %T time in milliseconds, %k key,
    /// %v value, %K and %V their sizes, %h headers, \n line end. The word json is the same as --output json.
    #[arg(long, value_name = "TEXT", value_parser = RecordOutputFormat::parse, conflicts_with_all = ["output", "values"])]
    format: Option<RecordOutputFormat>,
    /// Read keys, and --key, as text, hex, base64, json, registry, msgpack, cbor, uuid, int8 to int64, uint8 to uint64,
    /// float32 or float64.
    #[arg(long, value_name = "FORMAT", value_parser = parse_record_format)]
    key_format: Option<RecordFormat>,
    /// The same for values.
    #[arg(long, value_name = "FORMAT", value_parser = parse_record_format)]
    value_format: Option<RecordFormat>,
    /// Merge the partitions by time, however large the topic is. This reads it several times. Implied by --count.
    #[arg(long)]
    by_time: bool,
    /// Do not decode with the schema registry.
    #[arg(long)]
    raw: bool,
    /// Also read open and aborted transactions.
    #[arg(long)]
    read_uncommitted: bool,
    /// At this offset of each partition. A negative one counts back from the end.
    #[arg(
        long,
        group = "start",
        help_heading = "Start",
        allow_negative_numbers = true
    )]
    offset: Option<i64>,
    /// Only records of this time or later: 2026-01-31T12:00:00Z, Unix time, or an age such as 15m.
    #[arg(long, group = "start", help_heading = "Start", value_name = "TIME")]
    #[arg(value_parser = units::parse_time, allow_hyphen_values = true)]
    since: Option<i64>,
    /// With the newest N records that match.
    #[arg(long, group = "start", help_heading = "Start", value_name = "N")]
    #[arg(value_parser = value_parser!(u64).range(1..=1_000_000))]
    last: Option<u64>,
    /// With the next record that is written. Implies --follow.
    #[arg(long, group = "start", help_heading = "Start")]
    new: bool,
    /// At this group's offsets, and commit what is printed. The group must have no members.
    #[arg(
        long,
        short,
        group = "start",
        help_heading = "Start",
        value_name = "NAME"
    )]
    #[arg(conflicts_with_all = ["key", "header", "text", "regex", "field"])]
    group: Option<String>,
    /// Before this offset of each partition.
    #[arg(long, help_heading = "End", value_name = "OFFSET", value_parser = value_parser!(i64).range(0..))]
    #[arg(conflicts_with_all = ["follow", "new", "until"])]
    end_offset: Option<i64>,
    /// Only records before this time, which is written like --since. With --group, each partition ends at its first
    /// record of this time or later.
    #[arg(long, help_heading = "End", value_name = "TIME", conflicts_with_all = ["follow", "new"])]
    #[arg(value_parser = units::parse_time, allow_hyphen_values = true)]
    until: Option<i64>,
    /// Only these partitions. Can be repeated or comma-separated.
    #[arg(
        long,
        short,
        help_heading = "Filters",
        value_name = "N",
        value_delimiter = ','
    )]
    partition: Vec<i32>,
    /// Only records with exactly this key.
    #[arg(long, short, help_heading = "Filters")]
    key: Option<String>,
    /// Only records with this header.
    #[arg(
        long,
        short = 'H',
        help_heading = "Filters",
        value_name = "NAME[=VALUE]"
    )]
    header: Option<String>,
    /// Only records with this text in the key, the value or a header, in any case.
    #[arg(long, help_heading = "Filters")]
    text: Option<String>,
    /// The same with a regular expression, for which case matters.
    #[arg(long, help_heading = "Filters")]
    regex: Option<String>,
    /// Only records whose JSON passes this, such as value.customer.id=7 or 'value.items.*.price>=10'. Operators are
    /// =, !=, <, <=, >, >= and ~ (contains). Can be repeated.
    #[arg(long, help_heading = "Filters", value_name = "CONDITION")]
    field: Vec<String>,
    #[command(flatten)]
    access: AccessFlags,
}

impl ConsumeArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let topic = topic_path(&self.name)?;
        let client = gateway_client(&self.access).await?;
        let mut search = RecordSearcher::new(&client, &topic, self.search_request(), &self.access);
        let mut printer = RecordPrinter::new(self.format(), &self.name);
        // A group commits only what the next program has read.
        let waits_for_reader = self.group.is_some() && output::is_stdout_piped();
        let mut left = self.count.unwrap_or(u64::MAX);
        let mut continues = true;
        if let Some(count) = self.last {
            let mut records = search.find_newest(count).await?;
            records.truncate(left.min(count) as usize);
            left -= records.len() as u64;
            continues = printer.print(&records)? && self.follow;
        }
        while continues && left > 0 {
            let found = search.next_page(left).await?;
            left = left.saturating_sub(found.records.len() as u64);
            let is_printed = if waits_for_reader {
                let text = search.bar.suspend(|| printer.render(&found.records))?;
                output::deliver_chunk(&text).await?
            } else {
                search.bar.suspend(|| printer.print(&found.records))?
            };
            if is_printed {
                search.commit_group_offsets().await?;
            }
            continues = is_printed && !found.done;
        }
        search.bar.suspend(|| printer.report_undecoded_count());
        search.finish()
    }

    fn format(&self) -> RecordOutputFormat {
        if let Some(format) = &self.format {
            return format.clone();
        }
        match self.access.output {
            _ if self.values => RecordOutputFormat::Template(RecordTemplate::values_only()),
            OutputFormat::Json => RecordOutputFormat::Json,
            OutputFormat::Table => RecordOutputFormat::Table,
        }
    }

    fn search_request(&self) -> RecordSearch {
        let starts = [
            self.offset.map(|_| SearchStart::Offset),
            self.since.map(|_| SearchStart::Time),
            self.last.map(|_| SearchStart::Newest),
            self.new.then_some(SearchStart::End),
            Some(SearchStart::Oldest),
        ];
        let (header, header_value) = self.header.as_deref().map(parse_header).unzip();
        let is_table = self.format() == RecordOutputFormat::Table;
        RecordSearch {
            from: starts.into_iter().flatten().next(),
            offset: self.offset,
            time_ms: self.since,
            group: self.group.clone(),
            end_offset: self.end_offset,
            end_time_ms: self.until,
            unmerged: !self.by_time && self.count.is_none() && self.last.is_none(),
            fields: self.field.clone(),
            key_format: self.key_format,
            value_format: self.value_format,
            partitions: self.partition.clone(),
            follow: self.new || (self.follow && self.last.is_none()),
            read_uncommitted: self.read_uncommitted,
            key: self.key.clone(),
            header,
            header_value: header_value.flatten(),
            text: self.text.clone(),
            regex: self.regex.clone(),
            preview_bytes: is_table.then_some(PREVIEW_BYTES),
            whole: !is_table,
            raw: self.raw,
            ..RecordSearch::default()
        }
    }
}
