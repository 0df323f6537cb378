//! `chronik topic produce`: its flags, and how they turn the input into records.

mod writer;

use std::io::{IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use chronik_rest_types::{
    NEW_RECORDS_BYTES_MAX, NewHeader, NewRecord, RecordFormat, SchemaChoice, SchemaPart,
};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use indicatif::ProgressBar;
use tokio::sync::mpsc;

use self::writer::RecordWriter;
use super::input::{
    InputBatch, InputFormat, RecordInputParser, SecondsTimestampCounter, encode_for_format,
};
use super::{gateway_client, parse_header, parse_record_format, schemas, topic_schema};
use crate::access::{AccessFlags, OutputFormat};
use crate::confirm::ConfirmFlag;
use crate::output::{self, count_with_noun};
use crate::paths::topic_path;
use crate::rest::RestClient;
use crate::usage::UsageError;
use crate::{progress, text_file, units};

/// What fits into a request as base64.
const VALUE_BYTES_MAX: usize = NEW_RECORDS_BYTES_MAX / 4 * 3;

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
