//! Takes the steps of a search at the gateways, and reports on standard error what they have left out.
//!
//! Invariant: a step that is repeated after a failure has the same cursor, so no record is returned twice.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use chronik_rest_types::{
    FoundRecord, FoundRecords, NewRecordCommit, OpenTransaction, RECORDS_MAX, RecordSearch,
};
use indicatif::ProgressBar;
use reqwest::{Method, StatusCode};
use serde_json::Value;

use super::RETRY_DELAY;
use super::printer::record_parts;
use crate::access::AccessFlags;
use crate::output::{self, count_with_noun};
use crate::progress;
use crate::rest::{RestClient, RestError};

/// `--last` finds records backwards, and holds them until it has the oldest.
const HELD_BYTES_MAX: usize = 512 << 20;

pub(super) struct RecordSearcher<'a> {
    client: &'a RestClient,
    /// The REST path of the topic's records.
    path: String,
    request: RecordSearch,
    /// How long failures may last, unless the search follows the topic.
    retry_timeout: Duration,
    failing_since: Option<Instant>,
    pub(super) has_skipped: bool,
    scanned_count: u64,
    found_count: usize,
    undecoded_count: u64,
    undecoded_cause: Option<String>,
    /// Partition and first offset of each open transaction that was reported.
    reported_transactions: BTreeSet<(i32, i64)>,
    committed_cursor: Option<String>,
    pub(super) bar: ProgressBar,
}

impl<'a> RecordSearcher<'a> {
    /// `topic` is the topic's REST path.
    pub(super) fn new(
        client: &'a RestClient,
        topic: &str,
        request: RecordSearch,
        access: &AccessFlags,
    ) -> Self {
        Self {
            client,
            path: format!("{topic}/records"),
            request,
            retry_timeout: Duration::from_millis(access.timeout_ms),
            failing_since: None,
            has_skipped: false,
            scanned_count: 0,
            found_count: 0,
            undecoded_count: 0,
            undecoded_cause: None,
            reported_transactions: BTreeSet::new(),
            committed_cursor: None,
            bar: ProgressBar::hidden(),
        }
    }

    /// Returns the newest records, oldest first. The next step follows the topic from there.
    pub(super) async fn find_newest(&mut self, count: u64) -> anyhow::Result<Vec<FoundRecord>> {
        let (mut records, mut held_bytes, mut after) = (Vec::new(), 0, None);
        loop {
            let found = self.next_page(count - records.len() as u64).await?;
            let texts = found
                .records
                .iter()
                .flat_map(record_parts)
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

    pub(super) async fn next_page(&mut self, count_max: u64) -> anyhow::Result<FoundRecords> {
        self.request.limit = Some(count_max.min(RECORDS_MAX as u64) as u32);
        let path = format!("{}/search", self.path);
        let found: FoundRecords = loop {
            match self.client.send(Method::POST, &path, &self.request).await {
                Ok(response) => break response.body,
                Err(RestError::Refused {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    ..
                }) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error)
                    if error.is_busy()
                        || (error.is_transient() && self.request.cursor.is_some()) =>
                {
                    self.pause_after_failure(error.to_string()).await?;
                }
                Err(error) => bail!(error),
            }
        };
        self.request.cursor = Some(found.cursor.clone());
        let mut blocker = None;
        for problem in &found.problems {
            let text = format!("partition {}: {}", problem.partition, problem.detail);
            if problem.retried {
                blocker = Some(text);
            } else {
                self.has_skipped = true;
                self.bar
                    .suspend(|| output::note(&format!("warning: {text}")));
            }
        }
        match blocker {
            None => self.failing_since = None,
            Some(text) if found.scanned_records == 0 && found.records.is_empty() => {
                self.pause_after_failure(text).await?
            }
            // Other partitions make progress.
            Some(text) => {
                self.warn_once(&text);
                self.failing_since = Some(Instant::now());
            }
        }
        self.report_skipped_records(&found);
        self.show_progress(&found);
        Ok(found)
    }

    /// Commits the position after the last step, if the search has a group.
    pub(super) async fn commit_group_offsets(&mut self) -> anyhow::Result<()> {
        let is_due = self.request.group.is_some() && self.request.cursor != self.committed_cursor;
        let Some(cursor) = self.request.cursor.clone().filter(|_| is_due) else {
            return Ok(());
        };
        let (path, commit) = (format!("{}/commit", self.path), NewRecordCommit { cursor });
        loop {
            match self
                .client
                .send::<Value>(Method::POST, &path, &commit)
                .await
            {
                Ok(_) => break,
                Err(RestError::Refused {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    ..
                }) => tokio::time::sleep(RETRY_DELAY).await,
                Err(error) if error.is_transient() => {
                    self.pause_after_failure(format!(
                        "the last records may not be committed: {error}"
                    ))
                    .await?;
                }
                Err(error) => bail!("cannot commit the group's offsets: {error}"),
            }
        }
        self.committed_cursor = Some(commit.cursor);
        Ok(())
    }

    /// Reports what was left out or not found, and fails if offsets were skipped.
    pub(super) fn finish(&self) -> anyhow::Result<()> {
        self.bar.finish_and_clear();
        if let Some(cause) = &self.undecoded_cause {
            output::note(&format!(
                "warning: matches may be missing: left out {} that could not be decoded, for example because {cause}",
                count_with_noun(self.undecoded_count as usize, "record")
            ));
        }
        ensure!(
            !self.has_skipped,
            "the output is incomplete: some offsets could not be read"
        );
        if self.found_count == 0 && std::io::stderr().is_terminal() {
            output::note(&format!(
                "found none in {}",
                count_with_noun(self.scanned_count as usize, "record")
            ));
        }
        Ok(())
    }

    fn report_skipped_records(&mut self, found: &FoundRecords) {
        for open in &found.open_transactions {
            if self
                .reported_transactions
                .insert((open.partition, open.start_offset))
            {
                self.bar
                    .suspend(|| output::note(&open_transaction_warning(open)));
            }
        }
        self.undecoded_count += found.undecoded_records;
        if let (None, Some(cause)) = (&self.undecoded_cause, &found.undecoded_cause) {
            // Such a search ends with Ctrl-C, and never gets to the total.
            if self.request.follow {
                output::note(&format!(
                    "warning: records that cannot be decoded are left out: {cause}"
                ));
            }
            self.undecoded_cause = Some(cause.clone());
        }
    }

    /// Pauses, or fails if the failures have lasted too long.
    async fn pause_after_failure(&mut self, failure: String) -> anyhow::Result<()> {
        self.warn_once(&failure);
        let lasted = self
            .failing_since
            .get_or_insert_with(Instant::now)
            .elapsed();
        ensure!(
            self.request.follow || lasted < self.retry_timeout,
            "the output is incomplete: {failure}"
        );
        tokio::time::sleep(RETRY_DELAY).await;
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
        if found.done || self.request.follow || output::is_stdout_piped() {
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

fn open_transaction_warning(open: &OpenTransaction) -> String {
    let whose = match (&open.transactional_id, open.producer_id) {
        (Some(id), _) => format!("the open transaction '{id}'"),
        (None, Some(id)) => format!("an open transaction of producer {id}"),
        (None, None) => "an open transaction".to_owned(),
    };
    format!(
        "warning: partition {}: {whose} holds back {} from offset {} on; --read-uncommitted reads past it",
        open.partition,
        count_with_noun(open.waiting_offsets as usize, "offset"),
        open.start_offset
    )
}
