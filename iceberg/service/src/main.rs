//! The program `chronik-iceberg`.
#![deny(unsafe_code)]

use std::process::ExitCode;

use chronik_service::process::EXIT_CONFIG;
use clap::Parser as _;

fn main() -> ExitCode {
    match chronik_iceberg::Args::try_parse() {
        Ok(args) => chronik_iceberg::run(args),
        Err(error) if error.use_stderr() => {
            // If this fails, the exit code still shows the error.
            let _ = error.print();
            ExitCode::from(EXIT_CONFIG)
        }
        Err(help) => help.exit(),
    }
}
