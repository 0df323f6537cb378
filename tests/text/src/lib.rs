//! The checks of the manual that need only its text and the source. Those that need the product's code are in
//! `tests/tests/manual`.
//!
//! Invariant: this crate has no dependencies, so that `make test` reports these mistakes before it builds anything.
#![cfg(test)]

mod log_messages;
mod pages;

use std::path::{Path, PathBuf};

fn project_root() -> PathBuf {
    let package = std::env::current_dir().expect("cargo runs tests in the folder of their package");
    let root = package.ancestors().nth(2);
    root.expect("the package is in tests/").to_owned()
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
