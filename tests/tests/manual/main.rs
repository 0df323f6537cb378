//! Tests the manual in docs/: generated pages, which list what is in the code.
//!
//! Invariant: a generated page matches the code. `make fix` writes these pages by running the tests with
//! `UPDATE_DOCS=1`. Without that variable, a page that differs fails its test.

mod kafka_api;
mod metrics;
mod ports;
mod rest_roles;
mod runbooks;
mod settings;
mod topic_configs;

use std::path::{Path, PathBuf};

/// Width of generated text, in columns. The limit for all pages is 120.
const COLUMNS: usize = 112;

/// The checkout in which cargo runs this test. A path from compile time could belong to another checkout, if the build
/// folder was copied from there, and this test writes files.
fn project_root() -> PathBuf {
    let package = std::env::current_dir().expect("cargo runs tests in the folder of their package");
    let root = package
        .parent()
        .expect("the package is a folder of the workspace");
    assert!(
        root.join("tests/tests/manual").is_dir(),
        "not a checkout: {}",
        root.display()
    );
    root.to_owned()
}

/// Compares a page with the expected text, or writes the page if `UPDATE_DOCS` is set.
fn check_generated(page: &str, text: &str) {
    let path = project_root().join(page);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, text).expect("the checkout is writable");
        return;
    }
    let written = read(&path);
    let first_difference = || {
        let lines = text.lines().zip(written.lines());
        let different = lines.filter(|(new, old)| new != old).take(1);
        different.map(|(new, old)| format!("\n  code: {new}\n  page: {old}"))
    };
    assert!(
        written == text,
        "{page} is not what the code says. `make fix` writes it.{}",
        first_difference().collect::<String>()
    );
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A list item in Markdown. All lines after the first are indented.
fn item(text: &str) -> String {
    let mut lines = String::new();
    let mut line = "-".to_owned();
    for word in words(text) {
        if line.chars().count() + 1 + word.chars().count() > COLUMNS {
            lines += &line;
            lines += "\n";
            line = " ".to_owned();
        }
        line += " ";
        line += word;
    }
    lines + &line + "\n"
}

/// Splits Markdown into words. Code between backticks counts as one word.
fn words(text: &str) -> Vec<&str> {
    let mut is_code = false;
    let is_end = |c: char| {
        is_code ^= c == '`';
        c == ' ' && !is_code
    };
    text.split(is_end).filter(|word| !word.is_empty()).collect()
}

/// The text with a capital letter at the start and a full stop at the end.
fn sentence(text: &str) -> String {
    let text = text.trim().trim_end_matches('.');
    let mut chars = text.chars();
    match chars.next() {
        Some(first) => format!("{}{}.", first.to_uppercase(), chars.as_str()),
        None => String::new(),
    }
}

#[test]
fn inline_code_stays_on_one_line() {
    let text = format!("{} `one two` three", "x".repeat(COLUMNS - 8));
    let expected = format!("- {}\n  `one two` three\n", "x".repeat(COLUMNS - 8));
    assert_eq!(item(&text), expected);
}
