//! Turns the input of `chronik topic produce` into batches of records.
//!
//! Invariant: a complete line never waits for more input, and memory is bounded whatever the input is.

use std::io::{BufRead as _, BufReader, Read};
use std::ops::Range;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use chronik_rest_types::{NEW_RECORDS_BYTES_MAX, NewRecord, RECORDS_MAX, RecordFormat};
use clap::ValueEnum;

use super::json_line;
use crate::output::count_with_noun;
use crate::text_file::strip_byte_order_mark;
use crate::units;

/// Keeps a batch below the default of `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 800 << 10;
/// Leaves room for decoded JSON beside the record.
const LINE_BYTES_MAX: usize = 2 * NEW_RECORDS_BYTES_MAX;
/// As seconds, these are the years from 2001 to 2286. As milliseconds, they are all in early 1970.
const SECONDS_LIKE_TIMESTAMPS: Range<i64> = 1_000_000_000..10_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// Each line is the value of a record.
    Lines,
    /// Each line is a record as `chronik topic consume --output json`, `kcat -J` or `rpk topic consume
    /// --pretty-print=false` prints it.
    Json,
}

pub struct RecordInputParser {
    pub format: InputFormat,
    /// What the flags set for every record.
    pub template: NewRecord,
    pub key_separator: Option<String>,
    pub repartition: bool,
    pub drops_times: bool,
    pub key_format: Option<RecordFormat>,
    pub value_format: Option<RecordFormat>,
}

/// A record, and the number of its line.
pub type NumberedRecord = (u64, NewRecord);

#[derive(Default)]
pub struct InputBatch {
    pub records: Vec<NumberedRecord>,
    pub input_bytes: usize,
    /// Why the input ends after these records.
    pub failure: Option<anyhow::Error>,
}

/// Counts the timestamps that look like seconds. They stay as they are, because an export must import exactly.
#[derive(Default)]
pub struct SecondsTimestampCounter {
    count: usize,
    /// The first one's line and value.
    first: Option<(u64, i64)>,
}

impl SecondsTimestampCounter {
    pub fn add(&mut self, records: &[NumberedRecord]) {
        for (line, record) in records {
            if let Some(time) = record
                .timestamp_ms
                .filter(|time| SECONDS_LIKE_TIMESTAMPS.contains(time))
            {
                self.count += 1;
                self.first.get_or_insert((*line, time));
            }
        }
    }

    pub fn warning(&self) -> Option<String> {
        let (line, time) = self.first?;
        Some(format!(
            "warning: the timestamp_ms of {} looks like seconds, but is read as milliseconds: {time} in line {line} \
             is {}; retention may delete such records at once",
            count_with_noun(self.count, "record"),
            units::format_exact_time(time)
        ))
    }
}

impl RecordInputParser {
    /// Ends with the input, after a failure, or when `take` returns false.
    pub fn parse_batches(&self, input: impl Read, mut take: impl FnMut(InputBatch) -> bool) {
        let mut input = BufReader::with_capacity(BATCH_BYTES_MAX, input);
        let template_bytes = crate::rest::to_json(&self.template).to_string().len();
        let (mut batch, mut line) = (InputBatch::default(), Vec::new());
        for number in 1.. {
            line.clear();
            let record = match input
                .by_ref()
                .take(LINE_BYTES_MAX as u64)
                .read_until(b'\n', &mut line)
            {
                Ok(0) => break,
                Ok(_) => self.parse_line(&line, number == 1),
                Err(error) => Err(error.into()),
            };
            match record {
                Ok(record) => batch.records.extend(record.map(|record| (number, record))),
                Err(error) => {
                    batch.failure = Some(error.context(format!("line {number}")));
                    break;
                }
            }
            batch.input_bytes += line.len();
            let size = batch.input_bytes + batch.records.len() * template_bytes;
            let next = input.buffer().iter().position(|byte| *byte == b'\n');
            let next_line_fits = next.is_some_and(|next| size + next < BATCH_BYTES_MAX)
                && batch.records.len() < RECORDS_MAX;
            if !next_line_fits && !take(std::mem::take(&mut batch)) {
                return;
            }
        }
        take(batch);
    }

    fn parse_line(&self, line: &[u8], is_first: bool) -> anyhow::Result<Option<NewRecord>> {
        ensure!(
            line.len() < LINE_BYTES_MAX,
            "it is longer than {} MiB",
            LINE_BYTES_MAX >> 20
        );
        let line = if is_first {
            strip_byte_order_mark(line)?
        } else {
            line
        };
        let is_json = self.format == InputFormat::Json;
        let has_cr_ends =
            is_first && !line.ends_with(b"\n") && line.trim_ascii_end().contains(&b'\r');
        ensure!(
            !has_cr_ends,
            "the lines end with CR alone; convert them with tr '\\r' '\\n', or write one record with --value-file"
        );
        let takes_empty = matches!(
            self.value_format,
            None | Some(RecordFormat::Text | RecordFormat::Hex | RecordFormat::Base64)
        );
        let separated = self.key_separator.as_ref().map(|separator| {
            let at = line
                .windows(separator.len())
                .position(|part| part == separator.as_bytes());
            (separator, at)
        });
        let can_be_blank = !is_json && separated.map_or(takes_empty, |(_, at)| at.is_some());
        if line.is_empty() || (!can_be_blank && line.trim_ascii().is_empty()) {
            return Ok(None);
        }
        let mut line = line
            .strip_suffix(b"\r\n")
            .or(line.strip_suffix(b"\n"))
            .unwrap_or(line);
        if is_json {
            let mut record = json_line::parse_record(line, self.key_format, self.value_format)?;
            record.partition = self
                .template
                .partition
                .or(record.partition.filter(|_| !self.repartition));
            record.timestamp_ms.take_if(|_| self.drops_times);
            record.headers.extend_from_slice(&self.template.headers);
            return Ok(Some(record));
        }
        let mut record = self.template.clone();
        if let Some((separator, at)) = separated {
            // A match within the line's end does not count.
            let at = at.filter(|at| at + separator.len() <= line.len());
            let at = at.with_context(|| format!("the key separator '{separator}' is missing"))?;
            (record.key, record.key_base64) = encode_for_format(self.key_format, &line[..at])?;
            line = &line[at + separator.len()..];
        }
        (record.value, record.value_base64) = encode_for_format(self.value_format, line)?;
        Ok(Some(record))
    }
}

/// The fields for text and for base64. The gateway applies a format only to text. The format `text` keeps any bytes.
pub fn encode_for_format(
    format: Option<RecordFormat>,
    bytes: &[u8],
) -> anyhow::Result<(Option<String>, Option<String>)> {
    if format.is_none_or(|format| format == RecordFormat::Text) {
        return Ok(text_or_base64(bytes));
    }
    let text = str::from_utf8(bytes).context("a format needs text, but this is not UTF-8")?;
    Ok((Some(text.to_owned()), None))
}

/// Control characters go as base64, because JSON takes six bytes for each.
pub fn text_or_base64(bytes: &[u8]) -> (Option<String>, Option<String>) {
    match str::from_utf8(bytes) {
        Ok(text) if !bytes.iter().any(u8::is_ascii_control) => (Some(text.to_owned()), None),
        _ => (None, Some(BASE64_STANDARD.encode(bytes))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(input: impl Read) -> Vec<InputBatch> {
        let parser = RecordInputParser {
            format: InputFormat::Lines,
            template: NewRecord::default(),
            key_separator: Some("::".to_owned()),
            repartition: false,
            drops_times: false,
            key_format: None,
            value_format: None,
        };
        let mut all = Vec::new();
        parser.parse_batches(input, |batch| {
            all.push(batch);
            true
        });
        all
    }

    fn failure(input: impl Read) -> String {
        format!("{:#}", batches(input).pop().unwrap().failure.unwrap())
    }

    #[test]
    fn lines_are_read_as_windows_saves_them_and_keep_all_other_bytes() {
        let all = batches(&b"\xef\xbb\xbfa:: 1::2 \r\n::\nc::\xff"[..]);
        let records = all.into_iter().flat_map(|batch| batch.records);
        let shown = records.map(|(line, one)| {
            format!(
                "{line}|{}|{}",
                one.key.unwrap(),
                one.value.or(one.value_base64).unwrap()
            )
        });
        assert_eq!(Vec::from_iter(shown), ["1|a| 1::2 ", "2||", "3|c|/w=="]);
    }

    #[test]
    fn blank_lines_are_no_records_where_keys_are_expected() {
        let all = batches(&b"a::1\n\r\nb::2\n\n"[..]);
        assert!(all.iter().all(|batch| batch.failure.is_none()));
        let lines = all.iter().flat_map(|batch| &batch.records).map(|one| one.0);
        assert_eq!(Vec::from_iter(lines), [1, 3]);
    }

    #[test]
    fn a_file_with_cr_line_ends_is_refused_and_does_not_become_one_record() {
        assert!(failure(&b"a::1\rb::2\r"[..]).contains("end with CR alone"));
        assert!(batches(&b"a::1\rb\n"[..])[0].failure.is_none());
    }

    #[test]
    fn timestamps_in_seconds_are_kept_and_get_one_warning() {
        let parser = RecordInputParser {
            format: InputFormat::Json,
            template: NewRecord::default(),
            key_separator: None,
            repartition: false,
            drops_times: false,
            key_format: None,
            value_format: None,
        };
        let warning = |times: &[i64]| {
            let (mut input, mut kept) = (String::new(), Vec::new());
            for time in times {
                input += &format!("{{\"timestamp_ms\":{time},\"value\":null}}\n");
            }
            let mut in_seconds = SecondsTimestampCounter::default();
            parser.parse_batches(input.as_bytes(), |batch| {
                in_seconds.add(&batch.records);
                kept.extend(batch.records.iter().filter_map(|one| one.1.timestamp_ms));
                true
            });
            assert_eq!(kept, times);
            in_seconds.warning()
        };
        assert_eq!(warning(&[-1, 0, 1_000, 1_798_588_801_000]), None);
        assert_eq!(
            warning(&[1_798_588_801_000, 1_798_588_801, 1_798_588_802]).unwrap(),
            "warning: the timestamp_ms of 2 records looks like seconds, but is read as milliseconds: 1798588801 in \
             line 2 is 1970-01-21T19:36:28.801Z; retention may delete such records at once"
        );
    }

    #[test]
    fn bad_input_names_its_line() {
        assert_eq!(
            failure(&b"a::1\nb\nc::3\n"[..]),
            "line 2: the key separator '::' is missing"
        );
        assert_eq!(
            failure(&b"\xff\xfea\0"[..]),
            "line 1: it is UTF-16; save it as UTF-8"
        );
        assert_eq!(
            failure(std::io::repeat(b'x')),
            "line 1: it is longer than 64 MiB"
        );
    }

    #[test]
    fn a_batch_ends_where_the_input_pauses_and_a_large_record_goes_alone() {
        let rest = format!("::3\nd::{}\ne::5\n", "x".repeat(BATCH_BYTES_MAX));
        let all = batches(b"a::1\nb::2\nc".chain(rest.as_bytes()));
        assert_eq!(
            Vec::from_iter(all.iter().map(|batch| batch.records.len())),
            [2, 1, 1, 1, 0]
        );
    }
}
