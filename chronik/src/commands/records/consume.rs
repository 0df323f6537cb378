//! `chronik topic consume`: reads, searches and follows a topic, without a consumer group.
//!
//! Invariant: exit code 0 means that nothing that was asked for was skipped. A step that is repeated after a failure
//! has the same cursor, so no record is printed twice.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use chronik_rest_types::{FoundRecord, FoundRecords, RECORDS_MAX, RecordSearch, SearchStart};
use clap::{ArgGroup, Args, value_parser};
use indicatif::ProgressBar;
use reqwest::{Method, StatusCode};

use super::printer::{Format, Printer, parts};
use super::{PAUSE, gateways, header};
use crate::arguments::{Access, OutputFormat};
use crate::commands::topic::topic_path;
use crate::output::{self, counted};
use crate::rest::{RestClient, RestError};
use crate::{progress, units};

/// What the table shows of a key or value.
const PREVIEW_BYTES: u32 = 4_096;
/// `--last` finds records backwards, and holds them until it has the oldest.
const HELD_BYTES_MAX: usize = 512 << 20;

#[derive(Args)]
#[command(group = ArgGroup::new("start"))]
pub struct Consume {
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
    /// At this time: 2026-01-31T12:00:00Z, milliseconds since 1970, or an age such as 15m.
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
    #[command(flatten)]
    access: Access,
}

pub(super) struct Search<'a> {
    client: &'a RestClient,
    path: String,
    request: RecordSearch,
    /// How long failures may last, unless the search follows.
    patience: Duration,
    failing_since: Option<Instant>,
    pub(super) has_skipped: bool,
    scanned_count: u64,
    found_count: usize,
    pub(super) bar: ProgressBar,
}

impl Consume {
    pub async fn run(self) -> anyhow::Result<()> {
        let topic = topic_path(&self.name)?;
        let client = gateways(&self.access).await?;
        let mut search = Search::new(&client, &topic, self.request(), &self.access);
        let mut printer = Printer::new(self.format());
        let mut left = self.count.unwrap_or(u64::MAX);
        let mut goes_on = true;
        if let Some(count) = self.last {
            let mut records = search.last(count).await?;
            records.truncate(left.min(count) as usize);
            left -= records.len() as u64;
            goes_on = printer.print(&records)? && self.follow;
        }
        while goes_on && left > 0 {
            let found = search.step(left).await?;
            left = left.saturating_sub(found.records.len() as u64);
            goes_on = search.bar.suspend(|| printer.print(&found.records))? && !found.done;
        }
        search.bar.finish_and_clear();
        ensure!(
            !search.has_skipped,
            "the output is incomplete: some offsets could not be read"
        );
        if search.found_count == 0 && std::io::stderr().is_terminal() {
            output::note(&format!(
                "found none in {}",
                counted(search.scanned_count as usize, "record")
            ));
        }
        Ok(())
    }

    fn format(&self) -> Format {
        match self.access.output {
            _ if self.values => Format::Values,
            OutputFormat::Json => Format::Json,
            OutputFormat::Table => Format::Table,
        }
    }

    fn request(&self) -> RecordSearch {
        let starts = [
            self.offset.map(|_| SearchStart::Offset),
            self.since.map(|_| SearchStart::Time),
            self.last.map(|_| SearchStart::Newest),
            self.new.then_some(SearchStart::End),
            Some(SearchStart::Oldest),
        ];
        let (header, header_value) = self.header.as_deref().map(header).unzip();
        let is_table = self.format() == Format::Table;
        RecordSearch {
            from: starts.into_iter().flatten().next(),
            offset: self.offset,
            time_ms: self.since,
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

impl<'a> Search<'a> {
    /// `topic` is the topic's REST path.
    pub(super) fn new(
        client: &'a RestClient,
        topic: &str,
        request: RecordSearch,
        access: &Access,
    ) -> Self {
        Self {
            client,
            path: format!("{topic}/records/search"),
            request,
            patience: Duration::from_millis(access.timeout_ms),
            failing_since: None,
            has_skipped: false,
            scanned_count: 0,
            found_count: 0,
            bar: ProgressBar::hidden(),
        }
    }

    /// Returns the newest records, oldest first. The next step follows the topic from there.
    pub(super) async fn last(&mut self, count: u64) -> anyhow::Result<Vec<FoundRecord>> {
        let (mut records, mut held_bytes, mut after) = (Vec::new(), 0, None);
        loop {
            let found = self.step(count - records.len() as u64).await?;
            let texts = found
                .records
                .iter()
                .flat_map(parts)
                .flat_map(|bytes| [&bytes.text, &bytes.base64]);
            held_bytes += texts.flatten().map(String::len).sum::<usize>();
            ensure!(
                held_bytes <= HELD_BYTES_MAX,
                "too many bytes for --last; use --since or a negative --offset"
            );
            records.extend(found.records);
            after = after.or(found.follow_cursor);
            if found.done || records.len() as u64 >= count {
                break;
            }
        }
        self.bar = ProgressBar::hidden();
        (self.request.from, self.request.cursor, self.request.follow) = (None, after, true);
        records.reverse();
        Ok(records)
    }

    pub(super) async fn step(&mut self, wanted: u64) -> anyhow::Result<FoundRecords> {
        self.request.limit = Some(wanted.min(RECORDS_MAX as u64) as u32);
        let found: FoundRecords = loop {
            match self
                .client
                .send(Method::POST, &self.path, &self.request)
                .await
            {
                Ok(answer) => break answer.body,
                Err(RestError::Refused {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    ..
                }) => tokio::time::sleep(PAUSE).await,
                Err(error)
                    if error.is_busy() || (error.may_pass() && self.request.cursor.is_some()) =>
                {
                    self.endure(error.to_string()).await?;
                }
                Err(error) => bail!(error),
            }
        };
        self.request.cursor = Some(found.cursor.clone());
        let mut obstacle = None;
        for problem in &found.problems {
            let text = format!("partition {}: {}", problem.partition, problem.detail);
            if problem.retried {
                obstacle = Some(text);
            } else {
                self.has_skipped = true;
                self.bar
                    .suspend(|| output::note(&format!("warning: {text}")));
            }
        }
        match obstacle {
            None => self.failing_since = None,
            Some(text) if found.scanned_records == 0 && found.records.is_empty() => {
                self.endure(text).await?
            }
            // Other partitions make progress.
            Some(text) => {
                self.warn_once(&text);
                self.failing_since = Some(Instant::now());
            }
        }
        self.show_progress(&found);
        Ok(found)
    }

    /// Pauses, or fails if the failures have lasted too long.
    async fn endure(&mut self, failure: String) -> anyhow::Result<()> {
        self.warn_once(&failure);
        let lasted = self
            .failing_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        ensure!(
            self.request.follow || lasted < self.patience,
            "the output is incomplete: {failure}"
        );
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }

    fn warn_once(&self, failure: &str) {
        if self.failing_since.is_none() {
            self.bar
                .suspend(|| output::note(&format!("warning: {failure} (still trying)")));
        }
    }

    fn show_progress(&mut self, found: &FoundRecords) {
        self.scanned_count += found.scanned_records;
        self.found_count += found.records.len();
        // The program at the other end of a pipe may write to the same terminal.
        if found.done || self.request.follow || output::is_piped() {
            return;
        }
        if self.bar.length().is_none() {
            self.bar = progress::bar(Some(
                found
                    .scanned_records
                    .saturating_add(found.remaining_offsets),
            ));
        }
        self.bar.set_position(
            self.bar
                .length()
                .unwrap_or(0)
                .saturating_sub(found.remaining_offsets),
        );
        self.bar.set_message(format!(
            "found {} in {} records",
            self.found_count, self.scanned_count
        ));
    }
}
