//! `chronik group resend`: sends the dead letters of share groups back to their topics.
//!
//! Invariant: it sends only dead letters that existed at its start, however many are written meanwhile.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use chronik_rest_types::{
    DeadLetterQuery, NewResend, ResentLetters, ResentTopic, SkippedLetter, WaitingLetters,
};
use clap::Args;
use reqwest::StatusCode;
use serde::Serialize;

use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::paths::topic_path;
use crate::progress;
use crate::records::gateway_client;
use crate::rest::{RestClient, RestError, to_json, with_query};
use crate::table::{Column, cell, render_table};

/// Skipped dead letters beyond this number are only counted.
const SKIPPED_SHOWN_MAX: usize = 1_000;
/// Time between two attempts while a gateway is busy, or a quota is used up.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct ResendArgs {
    /// The dead-letter topic.
    topic: String,
    /// Only the letters of this share group. Default all.
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,
    /// Show what would be sent, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Pass over the letters that cannot be sent, also for later runs. Without this, such a letter stops the command.
    #[arg(long)]
    skip_unsendable: bool,
    #[command(flatten)]
    consent: ConfirmFlag,
    #[command(flatten)]
    access: AccessFlags,
}

/// The totals of one pass over all ranges.
#[derive(Default, Serialize)]
struct ResendSummary {
    dry_run: bool,
    progress_group: String,
    topics: Vec<ResentTopic>,
    skipped_count: usize,
    skipped: Vec<SkippedLetter>,
}

impl ResendArgs {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let path = format!("{}/records/dead-letters", topic_path(&self.topic)?);
        let client = gateway_client(&self.access).await?;
        let query = DeadLetterQuery {
            group: self.group.clone(),
        };
        let waiting = client
            .get::<WaitingLetters>(&with_query(&path, &query))
            .await?;
        let (plan, outcome) = self.resend_all_ranges(&client, &path, &waiting, true).await;
        outcome.context("nothing was sent")?;
        if self.dry_run {
            return self.print(&plan);
        }
        if plan.sent_count() + plan.skipped_count == 0 {
            if let Some(group) = self.group.as_ref().filter(|_| {
                waiting
                    .ranges
                    .iter()
                    .any(|one| one.start_offset < one.end_offset)
            }) {
                output::note(&format!(
                    "no waiting letter names the group '{}'",
                    cell(group)
                ));
            }
            return self.print(&ResendSummary {
                dry_run: false,
                ..plan
            });
        }
        let is_blocked = plan.skipped_count > 0 && !self.skip_unsendable;
        if !self.consent.yes || is_blocked {
            plan.render().lines().for_each(output::note);
        }
        let letters = count_with_noun(plan.skipped_count, "letter");
        ensure!(
            !is_blocked,
            "nothing was sent, because {letters} cannot be; fix the cause, or skip for good with --skip-unsendable"
        );
        if !plan.topics.is_empty() {
            let topics = Vec::from_iter(plan.topics.iter().map(|one| cell(&one.topic)));
            output::note(&format!(
                "every group that reads {} gets these records again, not only the share group that gave them up",
                topics.join(" or ")
            ));
        }
        let records = count_with_noun(plan.sent_count(), "record");
        self.consent
            .require_confirmation(&match (plan.sent_count(), plan.skipped_count) {
                (_, 0) => format!("Send {records} back?"),
                (0, _) => format!("Skip {letters} for good?"),
                _ => format!("Send {records} back, and skip {letters} for good?"),
            })?;
        let (sent, outcome) = self
            .resend_all_ranges(&client, &path, &waiting, false)
            .await;
        self.print(&sent)?;
        outcome?;
        ensure!(
            sent.skipped_count <= plan.skipped_count,
            "skipped {}, more than planned; later runs pass over them",
            count_with_noun(sent.skipped_count, "letter")
        );
        Ok(())
    }

    /// Goes through all ranges. After a failure, the summary has what was done until then.
    async fn resend_all_ranges(
        &self,
        client: &RestClient,
        path: &str,
        waiting: &WaitingLetters,
        dry_run: bool,
    ) -> (ResendSummary, anyhow::Result<()>) {
        let mut summary = ResendSummary {
            dry_run,
            progress_group: waiting.progress_group.clone(),
            ..ResendSummary::default()
        };
        let doing = if dry_run {
            "reading the letters"
        } else {
            "sending"
        };
        let spinner = progress::spinner(&self.access, doing);
        let steps = async {
            for range in &waiting.ranges {
                let mut request = NewResend {
                    group: self.group.clone(),
                    topic_id: Some(waiting.topic_id.clone()),
                    partition: range.partition,
                    start_offset: range.start_offset,
                    end_offset: range.end_offset,
                    dry_run,
                    skip_unsendable: self.skip_unsendable && !dry_run,
                };
                while request.start_offset < request.end_offset {
                    let mut step = self.resend_batch(client, path, &request).await?;
                    request.start_offset = step.next_offset;
                    let error = step.error.take();
                    if step.resumed {
                        let note = format!(
                            "another run has already dealt with letters of partition {}",
                            range.partition
                        );
                        spinner.suspend(|| output::note(&note));
                    }
                    summary.add(step);
                    if let Some(error) = error {
                        bail!("{}; another run may send those a second time", cell(&error));
                    }
                }
            }
            Ok(())
        };
        let outcome = steps.await;
        spinner.finish_and_clear();
        (summary, outcome)
    }

    /// Repeats only a request that has certainly written nothing.
    async fn resend_batch(
        &self,
        client: &RestClient,
        path: &str,
        request: &NewResend,
    ) -> Result<ResentLetters, RestError> {
        let deadline = Instant::now() + Duration::from_millis(self.access.timeout_ms);
        loop {
            match client.post_for_results(path, request).await {
                Err(RestError::Refused {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    ..
                }) => {}
                Err(error) if error.is_busy() && Instant::now() < deadline => {}
                response => return response.map(|response| response.body),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn print(&self, summary: &ResendSummary) -> anyhow::Result<()> {
        match self.access.output {
            OutputFormat::Json => output::print_json(&to_json(summary)),
            OutputFormat::Table => output::print(&summary.render()),
        }
    }
}

impl ResendSummary {
    fn add(&mut self, step: ResentLetters) {
        for more in step.topics {
            match self.topics.iter_mut().find(|one| one.topic == more.topic) {
                Some(sum) => {
                    sum.original_count += more.original_count;
                    sum.copy_count += more.copy_count;
                }
                None => self.topics.push(more),
            }
        }
        self.skipped_count += step.skipped.len();
        self.skipped.extend(step.skipped);
        self.skipped.truncate(SKIPPED_SHOWN_MAX);
    }

    fn sent_count(&self) -> usize {
        let counts = self
            .topics
            .iter()
            .map(|one| one.original_count + one.copy_count);
        counts.sum::<u64>() as usize
    }

    fn render(&self) -> String {
        const TOPICS: &[Column<ResentTopic>] = &[
            ("TOPIC", |row| cell(&row.topic)),
            ("ORIGINALS", |row| cell(&row.original_count)),
            ("COPIES", |row| cell(&row.copy_count)),
        ];
        const SKIPPED: &[Column<SkippedLetter>] = &[
            ("PARTITION", |row| cell(&row.partition)),
            ("LETTER", |row| cell(&row.offset)),
            ("CANNOT BE SENT", |row| cell(&row.reason)),
        ];
        let mut text = String::new();
        if !self.topics.is_empty() {
            text += &(render_table(TOPICS, &self.topics) + "\n");
        }
        if !self.skipped.is_empty() {
            text += &(render_table(SKIPPED, &self.skipped) + "\n");
        }
        let (sent, skipped) = if self.dry_run {
            ("would send", "skip")
        } else {
            ("sent", "skipped")
        };
        format!(
            "{text}{sent} {} back, and {skipped} {}\n",
            count_with_noun(self.sent_count(), "record"),
            count_with_noun(self.skipped_count, "letter")
        )
    }
}
