//! Compares Chronik's responses with those of a live Apache Kafka. Exit code 1: a difference is not in the list of
//! known ones, or one in the list did not occur.
#![allow(clippy::print_stdout, reason = "a person or a script reads it")]

use std::path::PathBuf;
use std::process::ExitCode;

use chronik_tests::comparison::{compare, record};
use clap::Parser;

/// Sends every API in every advertised version to Chronik and to Apache Kafka, and compares the responses. Needs the
/// product's binaries (CHRONIK_BIN_DIR) and `scripts/install-test-tools.sh`.
#[derive(Parser)]
#[command(name = "chronik-compare")]
struct Arguments {
    /// Start no cluster, and compare the responses that an earlier run left in this folder.
    #[arg(long)]
    recorded: Option<PathBuf>,
}

fn main() -> ExitCode {
    let report = compare(&Arguments::parse().recorded.unwrap_or_else(record));
    println!("{report}");
    ExitCode::from(u8::from(!report.wrong.is_empty()))
}
