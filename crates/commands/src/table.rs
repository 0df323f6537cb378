//! The tables and cells in which commands show responses.
//!
//! Invariant: a cell escapes the control characters in its text.

use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use crate::output::{self, TextTable};
use crate::rest::to_json;
use crate::units;

/// A title, and the function that makes a row's cell.
pub type Column<T> = (&'static str, fn(&T) -> String);

pub fn render_table<'a, T: 'a>(
    columns: &[Column<T>],
    rows: impl IntoIterator<Item = &'a T>,
) -> String {
    let mut table = TextTable::new(&columns.iter().map(|(title, ..)| *title).collect::<Vec<_>>());
    for row in rows {
        let cells = columns.iter().map(|(_, shown)| shown(row));
        table.add_row(cells.collect());
    }
    table.render()
}

/// One line for each label and its value, which starts in column `width`.
pub fn render_labelled(width: usize, lines: &[(&str, String)]) -> String {
    lines
        .iter()
        .map(|(label, value)| format!("{label:<width$}{value}\n"))
        .collect()
}

/// A field as one cell of a table: lists joined by commas, empty values as `-`.
pub fn cell(field: &impl Serialize) -> String {
    json_cell(&to_json(field))
}

pub fn json_cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => output::escaped(text),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::Array(items) => items.iter().map(json_cell).collect::<Vec<_>>().join(","),
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| format!("{}={}", output::escaped(name), json_cell(value)));
            fields.collect::<Vec<_>>().join(",")
        }
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

pub fn size_cell(bytes: Option<u64>) -> String {
    cell(&bytes.map(units::format_bytes))
}

pub fn duration_cell(millis: Option<u64>) -> String {
    cell(&millis.map(|millis| units::format_duration(Duration::from_millis(millis))))
}

/// A partition's leader, with a mark if the partition takes no writes.
pub fn leader_cell(leader: Option<i32>, is_offline: bool) -> String {
    match (leader, is_offline) {
        (Some(leader), true) => format!("{leader} (offline)"),
        (None, true) => "offline".to_owned(),
        (leader, false) => cell(&leader),
    }
}

/// A lag, with a question mark if it is incomplete.
pub fn lag_cell(lag: Option<u64>, is_incomplete: bool) -> String {
    match (lag, is_incomplete) {
        (Some(lag), true) => format!("{lag}?"),
        (None, true) => "?".to_owned(),
        (lag, false) => cell(&lag),
    }
}

/// A group that retention has overtaken must not look as if it had read everything.
pub fn lag_and_skipped_cell(lag: Option<u64>, is_incomplete: bool, skipped: Option<u64>) -> String {
    let lag = lag_cell(lag, is_incomplete);
    match skipped {
        Some(count @ 1..) => format!("{lag} ({count} skipped)"),
        _ => lag,
    }
}

/// Such as `tiered` and `mirror:east`.
pub fn kind_labels(is_tiered: bool, mirror: Option<&str>) -> Vec<String> {
    let tiered = is_tiered.then(|| "tiered".to_owned());
    tiered
        .into_iter()
        .chain(mirror.map(|name| format!("mirror:{name}")))
        .collect()
}
