//! Prints the results of commands, as tables or JSON, and notes on standard error.
//!
//! Invariant: a command fails if its result cannot be written. A closed pipe (`chronik topic list | head -1`) is no
//! failure, and a note that cannot be written is dropped. Control characters in tables and notes are escaped.

use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::time::Duration;

use anyhow::Context as _;

/// No system call waits until a pipe is empty.
const PIPE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Writes a result to standard output.
pub fn print(text: &str) -> anyhow::Result<()> {
    write_chunk(text.as_bytes()).map(drop)
}

/// Writes a part of a result. Returns false if the pipe is closed, so that a command without an end can stop.
pub fn write_chunk(bytes: &[u8]) -> anyhow::Result<bool> {
    let mut out = std::io::stdout().lock();
    let outcome = out.write_all(bytes).and_then(|()| out.flush());
    let is_open = outcome.is_ok() && !chronik_os::is_output_closed();
    ignore_broken_pipe(outcome).map(|()| is_open)
}

/// Like `write_chunk` for a pipe, but returns true only once its reader has taken all of it.
///
/// A program such as `head` reads more than it uses. So the last byte is held back until the rest is read: only a
/// reader that has come back for more can take it.
pub(crate) async fn deliver_chunk(bytes: &[u8]) -> anyhow::Result<bool> {
    if bytes.is_empty() {
        return write_chunk(bytes);
    }
    let (most, last) = bytes.split_at(bytes.len() - 1);
    for part in [most, last] {
        let mut out = std::io::stdout();
        let outcome = out.write_all(part).and_then(|()| out.flush());
        let is_written = outcome.is_ok();
        ignore_broken_pipe(outcome)?;
        if !is_written || !wait_until_pipe_is_read().await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns false if the reader has ended before that.
async fn wait_until_pipe_is_read() -> anyhow::Result<bool> {
    loop {
        // This comes first, because a reader may take the rest and end between the two calls.
        let is_closed = chronik_os::is_output_closed();
        let unread = chronik_os::unread_output_bytes()
            .context("cannot see how far standard output is read")?;
        if unread == 0 || is_closed {
            return Ok(unread == 0);
        }
        tokio::time::sleep(PIPE_POLL_INTERVAL).await;
    }
}

pub(crate) fn is_stdout_piped() -> bool {
    std::fs::metadata("/dev/stdout").is_ok_and(|out| out.file_type().is_fifo())
}

/// The outcome of writing to standard output. A closed pipe is no error.
pub fn ignore_broken_pipe(outcome: std::io::Result<()>) -> anyhow::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome.context("cannot write the result to standard output"),
    }
}

pub fn print_line(line: &str) -> anyhow::Result<()> {
    print(&format!("{line}\n"))
}

pub fn print_json(value: &serde_json::Value) -> anyhow::Result<()> {
    // Indented, because people read it while they write their scripts.
    print_line(&escape_json_on_terminal(format!("{value:#}")))
}

/// Writes a line to standard error. `eprintln!` would panic if the terminal is closed or the disk is full.
pub fn note(line: &str) {
    let lines: Vec<String> = line.lines().map(escaped).collect();
    let _ = writeln!(std::io::stderr(), "{}", lines.join("\n"));
}

/// Writes each warning as a note. They may hold text of users.
pub fn warn<T: AsRef<str>>(warnings: impl IntoIterator<Item = T>) {
    for warning in warnings {
        note(&format!("warning: {}", escaped(warning.as_ref())));
    }
}

/// Replaces characters that would command a terminal, begin a line or reorder text by escapes such as `\n`.
pub fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unsafe_for_terminal(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// The same for JSON that goes to a terminal. JSON's own rules escape only the control characters of ASCII.
pub(crate) fn escape_json_on_terminal(json: String) -> String {
    if json.is_ascii() || !std::io::stdout().is_terminal() {
        return json;
    }
    escaped_json(&json)
}

pub(crate) fn escaped_json(json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    for c in json.chars() {
        if c >= '\u{7f}' && is_unsafe_for_terminal(c) {
            shown.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            shown.push(c);
        }
    }
    shown
}

fn is_unsafe_for_terminal(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// A path as one word of a printed command.
pub fn shell_quote_path(path: &std::path::Path) -> String {
    let text = path.to_string_lossy();
    if text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c))
    {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Formats a count with its noun: "1 partition", "2 partitions".
pub fn count_with_noun(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A table with a header. Each column is as wide as its widest cell.
pub(crate) struct TextTable {
    rows: Vec<Vec<String>>,
}

impl TextTable {
    pub fn new(header: &[&str]) -> Self {
        Self {
            rows: vec![header.iter().map(|cell| (*cell).to_owned()).collect()],
        }
    }

    pub fn add_row(&mut self, cells: Vec<String>) {
        self.rows
            .push(cells.iter().map(|cell| escaped(cell)).collect());
    }

    pub fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let mut widths = vec![0; columns];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (width, cell) in widths.iter().zip(row) {
                // Not `{cell:width$}`, which panics above 65,535.
                line.push_str(cell);
                line.push_str(&" ".repeat(width + 2 - cell.chars().count()));
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_lines_do_not_end_in_blanks() {
        let mut table = TextTable::new(&["ID", "ADDRESS", "RACK"]);
        table.add_row(vec!["1".into(), "127.0.0.1:9".into(), "a".into()]);
        table.add_row(vec!["12345".into(), "x".into(), String::new()]);
        assert_eq!(
            table.render(),
            "ID     ADDRESS      RACK\n1      127.0.0.1:9  a\n12345  x\n"
        );
    }

    #[test]
    fn a_cell_cannot_forge_a_row_or_command_the_terminal() {
        let mut table = TextTable::new(&["RACK"]);
        table.add_row(vec!["zürich\n2\u{1b}[2J\u{9b}\u{202e}".into()]);
        assert_eq!(
            table.render(),
            "RACK\nzürich\\n2\\u{1b}[2J\\u{9b}\\u{202e}\n"
        );
    }

    #[test]
    fn json_cannot_command_the_terminal() {
        let json = serde_json::json!(["ü\u{9b}\u{202e}"]).to_string();
        assert_eq!(escaped_json(&json), r#"["ü\u009b\u202e"]"#);
    }

    #[test]
    fn a_very_wide_cell_is_shown() {
        let mut table = TextTable::new(&["RACK"]);
        table.add_row(vec!["r".repeat(70_000)]);
        assert_eq!(table.render().len(), 70_006);
    }

    #[test]
    fn a_path_in_a_command_is_one_word_for_the_shell() {
        let words = ["a/undo.json", "undo it.json", "it's $x"]
            .map(|path| shell_quote_path(std::path::Path::new(path)));
        assert_eq!(words, ["a/undo.json", "'undo it.json'", r"'it'\''s $x'"]);
    }
}
