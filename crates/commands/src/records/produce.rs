//! `chronik topic produce`: writes records with acks=all, one request at a time.
//!
//! Invariant: each partition gets its records in the order of the input. The gateway repeats a write safely when a
//! leader fails. This command repeats only what was certainly not written, and says how far the input was written.

use std::io::{IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use chronik_rest_types::{
    ExtensibleEnum, NEW_RECORDS_BYTES_MAX, NewHeader, NewRecord, NewRecords, ProduceOutcome,
    ProducedRecord, ProducedRecords, RecordFormat, RecordPosition, SchemaChoice, SchemaPart,
};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use indicatif::ProgressBar;
use reqwest::StatusCode;
use serde_json::json;
use tokio::sync::mpsc;

use super::input::{
    InputBatch, InputFormat, NumberedRecord, RecordInputParser, SecondsTimestampCounter,
    encode_for_format,
};
use super::{
    RETRY_DELAY, gateway_client, parse_header, parse_record_format, schemas, topic_schema,
};
use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::paths::topic_path;
use crate::rest::{RestClient, RestError};
use crate::signals::InterruptHandler;
use crate::table::cell;
use crate::usage::UsageError;
use crate::{progress, text_file, units};

/// What fits into a request as base64.
const VALUE_BYTES_MAX: usize = NEW_RECORDS_BYTES_MAX / 4 * 3;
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

#[derive(Args)]
#[command(group = ArgGroup::new("one").conflicts_with_all(["file", "input", "key_separator", "repartition"]))]
pub struct ProduceArgs {
    /// The topic's name.
    name: String,
    /// The file with the records, or - for standard input.
    #[arg(long, default_value = "-")]
    file: PathBuf,
    /// What a line of the input is.
    #[arg(long, value_name = "FORMAT", default_value = "lines")]
    input: InputFormat,
    /// The key of every record.
    #[arg(long, short)]
    key: Option<String>,
    /// Split each line into key and value where this text first occurs. \t is a tab.
    #[arg(long, value_name = "TEXT", conflicts_with = "key", value_parser = NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Add this header to every record. Can be repeated.
    #[arg(long, short = 'H', value_name = "NAME[=VALUE]")]
    header: Vec<String>,
    /// The partition of every record. Default: that of a JSON line, or by the key as in Kafka's Java client.
    #[arg(long, short, value_name = "N")]
    partition: Option<i32>,
    /// Ignore the partitions of JSON lines, for a topic with another number of partitions.
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// The timestamp of every record: 2026-01-31T12:00:00Z, Unix time, or an age such as 15m.
    #[arg(long, value_name = "TIME", value_parser = units::parse_time, allow_hyphen_values = true)]
    time: Option<i64>,
    /// Ignore the timestamps of JSON lines, so that retention counts from now.
    #[arg(long, conflicts_with = "time")]
    now: bool,
    /// Also write records that are older than the topic's retention, which can delete them at once.
    #[arg(long, conflicts_with = "now")]
    allow_expired: bool,
    /// Send tombstones where Java's client would, and do not search the topic for their keys. Implied by --repartition.
    #[arg(long)]
    skip_key_search: bool,
    /// How the record batches are compressed.
    #[arg(long, value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: Option<String>,
    /// With this value.
    #[arg(
        long,
        group = "one",
        help_heading = "One record",
        allow_negative_numbers = true
    )]
    value: Option<String>,
    /// With all bytes of this file as its value, or - for standard input.
    #[arg(long, group = "one", help_heading = "One record", value_name = "FILE")]
    value_file: Option<PathBuf>,
    /// With a null value, which deletes its key from a compacted topic. Without --partition, each partition that
    /// has the key gets a tombstone.
    #[arg(long, group = "one", help_heading = "One record", requires = "key")]
    tombstone: bool,
    /// Write nothing, but print a sample value for the topic's schema. --sample=key prints a key.
    #[arg(long, value_name = "PART", num_args = 0..=1, require_equals = true, default_missing_value = "value")]
    #[arg(value_parser = parse_schema_part, conflicts_with_all = ["one", "file", "input", "key"], help_heading = "Formats")]
    sample: Option<SchemaPart>,
    #[command(flatten)]
    formats: EncodingFlags,
    #[command(flatten)]
    access: AccessFlags,
}

/// How the text of keys and values becomes bytes.
#[derive(Args)]
struct EncodingFlags {
    /// How keys are encoded: text, hex, base64, json, registry, msgpack, cbor, uuid, int8 to int64, uint8 to uint64,
    /// float32 or float64. registry takes JSON for the latest schema of the subject NAME-key.
    #[arg(long, value_name = "FORMAT", value_parser = parse_record_format, help_heading = "Formats")]
    key_format: Option<RecordFormat>,
    /// The same for values, and the subject NAME-value. If such a subject exists and no format is given, the command
    /// asks on a terminal, and refuses records without a schema id elsewhere.
    #[arg(long, value_name = "FORMAT", value_parser = parse_record_format, help_heading = "Formats")]
    value_format: Option<RecordFormat>,
    /// Encode keys with the registry's schema that has this id.
    #[arg(long, value_name = "ID", help_heading = "Formats")]
    key_schema: Option<u32>,
    /// Encode values with the registry's schema that has this id.
    #[arg(long, value_name = "ID", help_heading = "Formats")]
    value_schema: Option<u32>,
    /// Encode keys as this message of their Protobuf schema. Default its first.
    #[arg(long, value_name = "MESSAGE", help_heading = "Formats")]
    key_message: Option<String>,
    /// Encode values as this message of their Protobuf schema. Default its first.
    #[arg(long, value_name = "MESSAGE", help_heading = "Formats")]
    value_message: Option<String>,
}

impl EncodingFlags {
    fn effective_key_format(&self) -> Option<RecordFormat> {
        self.key_format
            .or_else(|| self.key_schema_choice().map(|_| RecordFormat::Registry))
    }

    fn effective_value_format(&self) -> Option<RecordFormat> {
        self.value_format
            .or_else(|| self.value_schema_choice().map(|_| RecordFormat::Registry))
    }

    fn key_schema_choice(&self) -> Option<SchemaChoice> {
        schema_choice(self.key_schema, self.key_message.clone())
    }

    fn value_schema_choice(&self) -> Option<SchemaChoice> {
        schema_choice(self.value_schema, self.value_message.clone())
    }
}

fn parse_schema_part(text: &str) -> Result<SchemaPart, &'static str> {
    serde_json::from_value(text.into()).map_err(|_| "expected key or value")
}

fn schema_choice(id: Option<u32>, message: Option<String>) -> Option<SchemaChoice> {
    (id.is_some() || message.is_some()).then_some(SchemaChoice { id, message })
}

struct RecordWriter<'a> {
    flags: &'a ProduceArgs,
    client: RestClient,
    path: String,
    /// Whether each record gets a line of output.
    lists_records: bool,
    written_count: usize,
    /// Tombstones whose keys the topic does not have.
    unmatched_count: usize,
    seconds_timestamps: SecondsTimestampCounter,
}

impl ProduceArgs {
    pub(crate) async fn run(mut self) -> anyhow::Result<()> {
        let (mut parser, topic) = (self.input_parser()?, topic_path(&self.name)?);
        let client = gateway_client(&self.access).await?;
        if let Some(part) = self.sample {
            let choice = match part {
                SchemaPart::Key => self.formats.key_schema_choice(),
                SchemaPart::Value => self.formats.value_schema_choice(),
            };
            return schemas::print_sample(&client, &topic, part, choice, &self.access).await;
        }
        let file_value = self.value_file.as_deref().map(read_value).transpose()?;
        let is_binary = file_value
            .as_ref()
            .is_some_and(|bytes| bytes.first() == Some(&0) || str::from_utf8(bytes).is_err());
        self.prompt_for_schemas(&client, &topic, is_binary).await?;
        (parser.key_format, parser.value_format) = (
            self.formats.effective_key_format(),
            self.formats.effective_value_format(),
        );
        let is_one = self.value.is_some() || self.value_file.is_some() || self.tombstone;
        let is_stdin = self.file == Path::new("-");
        let is_typed = is_stdin && std::io::stdin().is_terminal();
        let mut writer = RecordWriter {
            flags: &self,
            path: format!("{topic}/records"),
            client,
            lists_records: is_one || is_typed || self.access.output == OutputFormat::Json,
            written_count: 0,
            unmatched_count: 0,
            seconds_timestamps: SecondsTimestampCounter::default(),
        };
        if is_one {
            let mut record = parser.template;
            (record.value, record.value_base64) = match &file_value {
                Some(bytes) => encode_for_format(self.formats.effective_value_format(), bytes)?,
                None => (self.value.clone(), None),
            };
            writer.write_one(record).await?;
            writer.note_unmatched_tombstones();
            return Ok(());
        }
        let input = text_file::open(&self.file)
            .with_context(|| format!("cannot read {}", self.file.display()))?;
        let (sender, batches) = mpsc::channel::<InputBatch>(1);
        // This is a thread, because the runtime would wait for a blocking task when it shuts down.
        std::thread::spawn(move || {
            parser.parse_batches(input, |batch| sender.blocking_send(batch).is_ok())
        });
        if is_typed {
            output::note("type one record on each line, and end with Ctrl-D");
        }
        let file = std::fs::metadata(if is_stdin {
            Path::new("/dev/stdin")
        } else {
            &self.file
        });
        let size = file
            .ok()
            .filter(|file| file.is_file())
            .map(|file| file.len());
        let bar = if writer.lists_records {
            ProgressBar::hidden()
        } else {
            progress::bar(size)
        };
        let outcome = writer.write_all(batches, &bar).await;
        drop(bar);
        // The warning also comes after a failure, because the records before it were written.
        if let Some(warning) = writer.seconds_timestamps.warning() {
            output::note(&warning);
        }
        writer.note_unmatched_tombstones();
        outcome?;
        if !writer.lists_records {
            output::print_line(&format!(
                "wrote {}",
                count_with_noun(writer.written_count, "record")
            ))?;
        }
        Ok(())
    }

    /// Asks about each schema that no flag has decided on, if a person is there to answer.
    async fn prompt_for_schemas(
        &mut self,
        client: &RestClient,
        topic: &str,
        is_value_binary: bool,
    ) -> anyhow::Result<()> {
        let is_import = self.input == InputFormat::Json;
        let has_keys = is_import || self.key.is_some() || self.key_separator.is_some();
        let mut parts = Vec::new();
        parts.extend(
            (has_keys && self.formats.effective_key_format().is_none()).then_some(SchemaPart::Key),
        );
        parts.extend(
            (!self.tombstone && self.formats.effective_value_format().is_none())
                .then_some(SchemaPart::Value),
        );
        let consent = ConfirmFlag { yes: false };
        // An import and a binary value keep their bytes.
        if !consent.will_prompt() || is_import || is_value_binary {
            return Ok(());
        }
        let mut chosen = Vec::new();
        match topic_schema::fetch_latest_schemas(client, topic, &parts).await {
            Ok(unused) => {
                for schema in unused {
                    let format = if schema.ask_whether_to_use()? {
                        RecordFormat::Registry
                    } else {
                        RecordFormat::Text
                    };
                    chosen.push((schema.part, format));
                }
            }
            Err(cause) => {
                output::warn([format!("the topic's schemas cannot be looked up: {cause}")]);
                consent.require_confirmation("Write plain text?")?;
                chosen.extend(parts.into_iter().map(|part| (part, RecordFormat::Text)));
            }
        }
        for (part, format) in chosen {
            match part {
                SchemaPart::Key => self.formats.key_format = Some(format),
                SchemaPart::Value => self.formats.value_format = Some(format),
            }
        }
        Ok(())
    }

    fn input_parser(&self) -> Result<RecordInputParser, UsageError> {
        let sets_fields = self.key.is_some() || self.key_separator.is_some() || self.time.is_some();
        match self.input {
            InputFormat::Json if sets_fields => {
                return Err(UsageError(
                    "JSON lines have their own keys and times".to_owned(),
                ));
            }
            InputFormat::Lines if self.repartition => {
                return Err(UsageError("--repartition needs --input json".to_owned()));
            }
            _ => {}
        }
        let headers = self.header.iter().map(|text| parse_header(text));
        Ok(RecordInputParser {
            format: self.input,
            template: NewRecord {
                partition: self.partition,
                key: self.key.clone(),
                timestamp_ms: self.time,
                headers: headers
                    .map(|(name, value)| NewHeader {
                        name,
                        value,
                        value_base64: None,
                    })
                    .collect(),
                ..NewRecord::default()
            },
            key_separator: self
                .key_separator
                .as_ref()
                .map(|text| text.replace("\\t", "\t")),
            repartition: self.repartition,
            drops_times: self.now,
            key_format: self.formats.effective_key_format(),
            value_format: self.formats.effective_value_format(),
        })
    }
}

fn read_value(path: &Path) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = text_file::open(path)
        .and_then(|file| file.take(VALUE_BYTES_MAX as u64).read_to_end(&mut bytes));
    let size = read.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        size < VALUE_BYTES_MAX,
        "a value must be smaller than {} MiB",
        VALUE_BYTES_MAX >> 20
    );
    Ok(bytes)
}

impl RecordWriter<'_> {
    async fn write_one(&mut self, record: NewRecord) -> anyhow::Result<()> {
        match self.send(vec![(1, record)], &mut Vec::new()).await? {
            Some((_, error)) => Err(error),
            None => Ok(()),
        }
    }

    fn note_unmatched_tombstones(&self) {
        if self.unmatched_count > 0 {
            output::note(&format!(
                "{} deleted nothing, because no value has a key with the same bytes. A key that has a schema can have \
                 other bytes: take it from `chronik topic consume --key-format hex`, and give it in that format.",
                count_with_noun(self.unmatched_count, "tombstone")
            ));
        }
    }

    async fn write_all(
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
