//! Prints records as they arrive: as a table, as JSON lines, or by a format string.
//!
//! Invariant: only the table cuts a record, and it says so. A terminal gets no control characters from a record.

use std::io::IsTerminal as _;

use anyhow::ensure;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use chronik_rest_types::{FoundRecord, RecordBytes};
use console::measure_text_width;

use super::json_line;
use super::template::{RecordTemplate, TemplatePiece};
use crate::output::{self, count_with_noun, escaped};
use crate::units;

const TITLES: [&str; 6] = ["PARTITION", "OFFSET", "TIME", "KEY", "HEADERS", "VALUE"];
/// A wider cell does not widen its column.
const COLUMN_WIDTH_MAX: usize = 40;

#[derive(Clone, PartialEq, Eq)]
pub enum RecordOutputFormat {
    Table,
    Json,
    Template(RecordTemplate),
}

impl RecordOutputFormat {
    /// Reads the value of `--format`.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        match text {
            "json" => Ok(Self::Json),
            _ => RecordTemplate::parse(text).map(Self::Template),
        }
    }
}

pub struct RecordPrinter {
    format: RecordOutputFormat,
    topic: String,
    /// Zero until the titles are printed. Columns only grow.
    widths: [usize; TITLES.len()],
    undecoded_count: usize,
}

impl RecordPrinter {
    pub fn new(format: RecordOutputFormat, topic: &str) -> Self {
        Self {
            format,
            widths: Default::default(),
            topic: topic.to_owned(),
            undecoded_count: 0,
        }
    }

    /// Returns false once standard output is closed.
    pub fn print(&mut self, records: &[FoundRecord]) -> anyhow::Result<bool> {
        output::write_chunk(&self.render(records)?)
    }

    pub fn render(&mut self, records: &[FoundRecord]) -> anyhow::Result<Vec<u8>> {
        self.report_decoding_errors(records);
        if self.format == RecordOutputFormat::Table {
            return Ok(self.render_rows(records)?.into_bytes());
        }
        let is_terminal = std::io::stdout().is_terminal();
        let mut text = Vec::new();
        for record in records {
            ensure!(
                record_parts(record).all(|bytes| !bytes.truncated)
                    && record.headers.len() == record.header_count,
                "the gateway has cut offset {} of partition {}; `chronik topic download` gets its parts",
                record.offset,
                record.partition
            );
            if let RecordOutputFormat::Template(RecordTemplate(pieces)) = &self.format {
                for piece in pieces {
                    text.extend(self.render_piece(*piece, record, is_terminal)?);
                }
            } else {
                text.extend(json_line::render(record).into_bytes());
                text.push(b'\n');
            }
        }
        Ok(text)
    }

    /// The first record that was not decoded has its own warning. This adds their number.
    pub fn report_undecoded_count(&self) {
        if self.undecoded_count > 1 {
            output::note(&format!(
                "warning: printed {} without decoding; see --key-format and --value-format",
                count_with_noun(self.undecoded_count, "record")
            ));
        }
    }

    fn render_piece(
        &self,
        piece: TemplatePiece,
        record: &FoundRecord,
        is_terminal: bool,
    ) -> anyhow::Result<Vec<u8>> {
        let size = |bytes: &Option<RecordBytes>| {
            bytes.as_ref().map_or(-1, |bytes| bytes.size_bytes as i64)
        };
        let text = match piece {
            TemplatePiece::Character(character) => character.to_string(),
            TemplatePiece::Topic => self.topic.clone(),
            TemplatePiece::Partition => record.partition.to_string(),
            TemplatePiece::Offset => record.offset.to_string(),
            TemplatePiece::Millis => record.timestamp_ms.unwrap_or(-1).to_string(),
            TemplatePiece::Time => format_timestamp(record),
            TemplatePiece::KeySize => size(&record.key).to_string(),
            TemplatePiece::ValueSize => size(&record.value).to_string(),
            TemplatePiece::Headers => format_headers(record)?.join(","),
            TemplatePiece::Key => return template_bytes(&record.key, is_terminal),
            TemplatePiece::Value => return template_bytes(&record.value, is_terminal),
        };
        Ok(text.into_bytes())
    }

    /// Leaves out the parts of a record that are not printed.
    fn report_decoding_errors(&mut self, records: &[FoundRecord]) {
        let prints = |piece: TemplatePiece| match &self.format {
            RecordOutputFormat::Template(RecordTemplate(pieces)) => pieces.contains(&piece),
            RecordOutputFormat::Table | RecordOutputFormat::Json => true,
        };
        let [key, value, headers] = [
            TemplatePiece::Key,
            TemplatePiece::Value,
            TemplatePiece::Headers,
        ]
        .map(prints);
        for record in records {
            let of_headers = record.headers.iter().map(|header| (headers, &header.value));
            let warning = [(key, &record.key), (value, &record.value)]
                .into_iter()
                .chain(of_headers)
                .filter(|(is_printed, _)| *is_printed)
                .find_map(|(_, bytes)| decoding_warning(bytes.as_ref()?));
            let Some(warning) = warning else { continue };
            if self.undecoded_count == 0 {
                output::note(&warning);
            }
            self.undecoded_count += 1;
        }
    }

    fn render_rows(&mut self, records: &[FoundRecord]) -> anyhow::Result<String> {
        let mut rows = records
            .iter()
            .map(row_cells)
            .collect::<anyhow::Result<Vec<_>>>()?;
        if self.widths[0] == 0 && !rows.is_empty() {
            rows.insert(0, TITLES.map(str::to_owned));
        }
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = measure_text_width(cell).clamp(*width, COLUMN_WIDTH_MAX);
            }
        }
        let mut text = String::new();
        for [first @ .., value] in &rows {
            for (width, cell) in self.widths.iter().zip(first) {
                text += cell;
                text += &" ".repeat(width.saturating_sub(measure_text_width(cell)) + 2);
            }
            text += value;
            text.push('\n');
        }
        Ok(text)
    }
}

/// The key, the value and the values of the headers, unless they are null.
pub fn record_parts(record: &FoundRecord) -> impl Iterator<Item = &RecordBytes> {
    let of_headers = record.headers.iter().map(|header| &header.value);
    [&record.key, &record.value]
        .into_iter()
        .chain(of_headers)
        .flatten()
}

fn decoding_warning(bytes: &RecordBytes) -> Option<String> {
    if let Some(formatted) = &bytes.formatted {
        return Some(format!(
            "warning: not decoded: {}",
            formatted.error.as_ref()?
        ));
    }
    let schema = bytes.schema.as_ref()?;
    Some(format!(
        "warning: bytes that seem to have schema {} are not decoded: {}",
        schema.id,
        schema.error.as_ref()?
    ))
}

/// A key or value for a format string: decoded, or else its exact bytes.
fn template_bytes(part: &Option<RecordBytes>, is_terminal: bool) -> anyhow::Result<Vec<u8>> {
    match part {
        None => Ok(Vec::new()),
        Some(_) if is_terminal => Ok(display_text(part)?.into_bytes()),
        Some(bytes) => json_line::decoded_text(bytes)
            .map_or_else(|| exact_bytes(bytes), |text| Ok(text.into_bytes())),
    }
}

fn format_headers(record: &FoundRecord) -> anyhow::Result<Vec<String>> {
    let mut headers = Vec::new();
    for header in &record.headers {
        headers.push(format!(
            "{}={}",
            escaped(&header.name),
            display_text(&header.value)?
        ));
    }
    if record.header_count > headers.len() {
        headers.push(format!("… ({} in all)", record.header_count));
    }
    Ok(headers)
}

fn format_timestamp(record: &FoundRecord) -> String {
    let time = record
        .timestamp_ms
        .map(|millis| match jiff::Timestamp::from_millisecond(millis) {
            Ok(time) => format!("{time:.3}"),
            Err(_) => millis.to_string(),
        });
    time.unwrap_or("-".to_owned())
}

fn row_cells(record: &FoundRecord) -> anyhow::Result<[String; TITLES.len()]> {
    let headers = format_headers(record)?;
    Ok([
        record.partition.to_string(),
        record.offset.to_string(),
        format_timestamp(record),
        display_text(&record.key)?,
        if headers.is_empty() {
            "-".to_owned()
        } else {
            headers.join(",")
        },
        display_text(&record.value)?,
    ])
}

/// Decoded JSON, text or hex.
fn display_text(bytes: &Option<RecordBytes>) -> anyhow::Result<String> {
    let Some(bytes) = bytes else {
        return Ok("-".to_owned());
    };
    let decoded = bytes
        .schema
        .as_ref()
        .and_then(|schema| Some((schema.json.as_ref()?, schema.truncated)));
    let formatted = bytes
        .formatted
        .as_ref()
        .and_then(|formatted| Some((formatted.text.as_ref()?, formatted.truncated)));
    let (mut text, is_cut) = match (formatted.or(decoded), bytes.text.as_deref()) {
        (Some((json, is_cut)), _) => (escaped(json), is_cut),
        (None, Some(text @ ("" | "-"))) => (format!("\"{text}\""), bytes.truncated),
        (None, Some(text)) => (escaped(text), bytes.truncated),
        (None, None) => {
            let hex = exact_bytes(bytes)?
                .iter()
                .fold("0x".to_owned(), |hex, byte| hex + &format!("{byte:02x}"));
            (hex, bytes.truncated)
        }
    };
    if is_cut {
        text += &format!(
            "… (cut; `chronik topic download` gets all {})",
            units::format_bytes(bytes.size_bytes as u64)
        );
    }
    Ok(text)
}

fn exact_bytes(bytes: &RecordBytes) -> anyhow::Result<Vec<u8>> {
    match &bytes.base64 {
        Some(base64) => Ok(BASE64_STANDARD.decode(base64)?),
        None => Ok(bytes.text.clone().unwrap_or_default().into_bytes()),
    }
}
