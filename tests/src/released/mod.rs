//! Compatibility with releases. `chronik-record-release` records the stored data and the interfaces of a release once,
//! in `tests/fixtures`. Tests collect the same from the current programs, and compare.
//!
//! Invariant: nothing here uses the product's code. The released and the current programs get the same requests.

pub mod content;
pub mod contracts;
pub mod features;
pub mod folders;
pub mod history;
pub mod interfaces;
pub mod level_2;
pub mod level_3;
pub mod level_4;
pub mod programs;
pub mod requests;
pub mod schemas;
pub mod services;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::project_root;

/// The folder of the fixtures, which has one folder for each release.
pub fn folder() -> PathBuf {
    project_root().join("tests/fixtures")
}

pub fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Lines in order, each once.
pub fn text_of(lines: BTreeSet<String>) -> String {
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Lines that are in `old` only.
pub fn missing<'a>(old: &'a str, new: &str) -> Vec<&'a str> {
    let new: BTreeSet<&str> = new.lines().collect();
    old.lines().filter(|line| !new.contains(line)).collect()
}
