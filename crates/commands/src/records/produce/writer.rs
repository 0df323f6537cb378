//! Sends the records of `chronik topic produce` with acks=all, one request at a time.
//!
//! Invariant: each partition gets its records in the order of the input. The gateway repeats a write safely when a
//! leader fails. This command repeats only what was certainly not written, and says how far the input was written.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use chronik_rest_types::{
    ExtensibleEnum, NewRecord, NewRecords, ProduceOutcome, ProducedRecord, ProducedRecords,
    RecordPosition,
};
use indicatif::ProgressBar;
use reqwest::StatusCode;
use serde_json::json;
use tokio::sync::mpsc;

use super::ProduceArgs;
use crate::access::OutputFormat;
use crate::output::{self, count_with_noun};
use crate::records::RETRY_DELAY;
use crate::records::input::{InputBatch, InputFormat, NumberedRecord, SecondsTimestampCounter};
use crate::rest::{RestClient, RestError};
use crate::signals::InterruptHandler;
use crate::table::cell;
use crate::units;

/// The longest that a gateway waits for acknowledgements.
const TIMEOUT_MAX_MS: u64 = 60_000;
/// The gateway's advice names the fields of its request. These are the flags for them.
const FLAGS_OF_FIELDS: [(&str, &str); 6] = [
    (
        "leave the timestamp out, or set allow_expired",
        "or give --now or --allow-expired",
    ),
    ("give the tombstone's partition", "give its --partition"),
    ("set skip_key_search", "--skip-key-search"),
    ("half of timeout_ms", "half of --timeout-ms"),
    ("set key_format", "set --key-format"),
    ("set value_format", "set --value-format"),
];

pub(super) struct RecordWriter<'a> {
    pub flags: &'a ProduceArgs,
    pub client: RestClient,
    pub path: String,
    /// Whether each record gets a line of output.
    pub lists_records: bool,
    pub written_count: usize,
    /// Tombstones whose keys the topic does not have.
    pub unmatched_count: usize,
    pub seconds_timestamps: SecondsTimestampCounter,
}

impl RecordWriter<'_> {
    pub async fn write_one(&mut self, record: NewRecord) -> anyhow::Result<()> {
        match self.send(vec![(1, record)], &mut Vec::new()).await? {
            Some((_, error)) => Err(error),
            None => Ok(()),
        }
    }

    pub fn note_unmatched_tombstones(&self) {
        if self.unmatched_count > 0 {
            output::note(&format!(
                "{} deleted nothing, because no value has a key with the same bytes. A key that has a schema can have \
                 other bytes: take it from `chronik topic consume --key-format hex`, and give it in that format.",
                count_with_noun(self.unmatched_count, "tombstone")
            ));
        }
    }

    pub async fn write_all(
        &mut self,
        mut batches: mpsc::Receiver<InputBatch>,
        bar: &ProgressBar,
    ) -> anyhow::Result<()> {
        let mut signals = InterruptHandler::install()?;
        loop {
            let next = signals
                .run_until_signal(async { Ok(batches.recv().await) })
                .await;
            let Some(batch) = next.map_err(|cause| self.interruption_error(&cause))? else {
                return Ok(());
            };
            // `--time` has a note of its own.
            if self.flags.input == InputFormat::Json {
                self.seconds_timestamps.add(&batch.records);
            }
            let finished = signals
                .run_to_completion(self.write_splitting_refused(batch.records))
                .await;
            finished.map_err(|cause| self.interruption_error(&cause))??;
            let written = count_with_noun(self.written_count, "record");
            if let Some(failure) = batch.failure {
                return Err(self.with_written_count(failure, 0));
            }
            bar.inc(batch.input_bytes as u64);
            bar.set_message(format!(
                "wrote {written}, {}/s",
                units::format_bytes(bar.per_sec() as u64)
            ));
        }
    }

    fn interruption_error(&self, cause: &anyhow::Error) -> anyhow::Error {
        let written = count_with_noun(self.written_count, "record");
        anyhow!("{cause}\nwrote the first {written} of the input")
    }

    /// Refused records are sent again in halves. That fits a small `max.message.bytes`, and finds the line at fault.
    async fn write_splitting_refused(
        &mut self,
        records: Vec<NumberedRecord>,
    ) -> anyhow::Result<()> {
        let lines: Vec<_> = records.iter().map(|(line, _)| *line).collect();
        let (mut stack, mut written, mut progressed_at) =
            (vec![records], Vec::new(), Instant::now());
        while let Some(records) = stack.pop().filter(|records| !records.is_empty()) {
            match self.send(records, &mut written).await {
                Ok(None) => progressed_at = Instant::now(),
                Ok(Some((mut refused, _)))
                    if refused.len() > 1 && progressed_at.elapsed() < self.retry_timeout() =>
                {
                    stack.extend([refused.split_off(refused.len() / 2), refused]);
                }
                Ok(Some((_, error))) | Err(error) => {
                    written.sort_unstable();
                    let before = lines
                        .iter()
                        .zip(&written)
                        .take_while(|(line, written)| line == written)
                        .count();
                    let Some(line) = lines.get(before) else {
                        bail!(
                            "{error:#}\nwrote {}",
                            count_with_noun(self.written_count, "record")
                        );
                    };
                    return Err(self.with_written_count(
                        error.context(format!("line {line}")),
                        written.len() - before,
                    ));
                }
            }
        }
        Ok(())
    }

    /// Adds to the error of a line how far the input was written.
    fn with_written_count(&self, error: anyhow::Error, later_count: usize) -> anyhow::Error {
        let total = count_with_noun(self.written_count, "record");
        match (self.written_count, later_count) {
            (0, _) => anyhow!("{error:#}\nno record was acknowledged"),
            (_, 0) => anyhow!("{error:#}\nwrote {total}: all before that line"),
            (_, later) => {
                anyhow!("{error:#}\nwrote {total}: all before that line, and {later} after it")
            }
        }
    }

    /// Adds the lines that were acknowledged to `written`. Returns the refused records, and the first one's reason.
    async fn send(
        &mut self,
        records: Vec<NumberedRecord>,
        written: &mut Vec<u64>,
    ) -> anyhow::Result<Option<(Vec<NumberedRecord>, anyhow::Error)>> {
        let unknown = |count| {
            format!(
                "up to {} may have been written without an acknowledgement",
                count_with_noun(count, "record")
            )
        };
        let results = match self.post_with_retries(&records).await {
            Ok(results) => results,
            Err(error @ RestError::Refused { status, .. }) if status.is_client_error() => {
                let is_about_records = matches!(
                    status,
                    StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE
                );
                let error = with_flag_names(&error);
                ensure!(is_about_records, error);
                return Ok(Some((records, error)));
            }
            Err(error @ RestError::NotProcessed { .. }) => return Err(with_flag_names(&error)),
            Err(error) => return Err(error).context(unknown(records.len())),
        };
        ensure!(
            results.len() == records.len(),
            "{}: the response does not fit the request",
            unknown(records.len())
        );
        let (mut refused, mut unknown_count, mut reason, mut listed) =
            (Vec::new(), 0, None, String::new());
        for (record, result) in records.into_iter().zip(results) {
            match result.outcome {
                ExtensibleEnum::Known(ProduceOutcome::Written) => {
                    self.written_count += 1;
                    written.push(record.0);
                    self.unmatched_count += usize::from(result.key_not_found);
                    listed.extend(
                        self.lists_records
                            .then(|| self.render_receipt(record.0, &result)),
                    );
                    continue;
                }
                ExtensibleEnum::Known(ProduceOutcome::Refused) => refused.push(record),
                _ => unknown_count += 1,
            }
            reason.get_or_insert_with(|| {
                anyhow!("partition {}: {}", result.partition, cell(&result.error))
            });
        }
        let printed = output::print(&listed);
        match reason {
            Some(reason) if unknown_count > 0 => Err(reason.context(unknown(unknown_count))),
            reason => printed.map(|()| reason.map(|reason| (refused, reason))),
        }
    }

    /// Retries while a quota is used up, while gateways are busy, and while gateways that were reachable before are
    /// not.
    async fn post_with_retries(
        &self,
        records: &[NumberedRecord],
    ) -> Result<Vec<ProducedRecord>, RestError> {
        // A gateway of the previous release refuses a field that it does not know.
        let has_tombstones = records
            .iter()
            .any(|(_, record)| record.value.is_none() && record.value_base64.is_none());
        let body = NewRecords {
            allow_expired: self.flags.allow_expired,
            skip_key_search: has_tombstones
                && (self.flags.skip_key_search || self.flags.repartition),
            records: records.iter().map(|(_, record)| record.clone()).collect(),
            compression: self.flags.compression.clone(),
            timeout_ms: Some(self.flags.access.timeout_ms.min(TIMEOUT_MAX_MS) as u32),
            key_format: self.flags.formats.key_format,
            value_format: self.flags.formats.value_format,
            key_schema: self.flags.formats.key_schema_choice(),
            value_schema: self.flags.formats.value_schema_choice(),
        };
        let began = Instant::now();
        loop {
            match self
                .client
                .post_for_results::<ProducedRecords>(&self.path, &body)
                .await
            {
                Err(RestError::Refused {
                    status: StatusCode::TOO_MANY_REQUESTS,
                    ..
                }) => {}
                Err(error @ RestError::NotProcessed { .. })
                    if (error.is_busy() || self.written_count > 0)
                        && began.elapsed() < self.retry_timeout() => {}
                response => return Ok(response?.body.results),
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    fn retry_timeout(&self) -> Duration {
        Duration::from_millis(self.flags.access.timeout_ms)
    }

    fn render_receipt(&self, line: u64, result: &ProducedRecord) -> String {
        let render = |partition: i32, offset: Option<i64>| match self.flags.access.output {
            OutputFormat::Json => format!(
                "{}\n",
                json!({"line": line, "partition": partition, "offset": offset})
            ),
            OutputFormat::Table => {
                format!("wrote offset {} of partition {partition}\n", cell(&offset))
            }
        };
        let mut text = render(result.partition, result.offset);
        for RecordPosition { partition, offset } in &result.also_written {
            text += &render(*partition, Some(*offset));
        }
        text
    }
}

fn with_flag_names(error: &RestError) -> anyhow::Error {
    let mut text = error.to_string();
    for (field, flag) in FLAGS_OF_FIELDS {
        text = text.replace(field, flag);
    }
    anyhow!(text)
}
