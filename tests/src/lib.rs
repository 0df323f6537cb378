//! Harness of the end-to-end tests: real clusters of real processes, driven by real clients.
//!
//! Every process that a test starts is killed by its pid when the test ends, however it ends. Tests wait for conditions
//! with a deadline, never for a fixed time. Data and logs of a failed test are kept, and their path is printed.

pub mod addresses;
pub mod agreement;
pub mod certificates;
pub mod cluster;
pub mod console;
pub mod copies;
pub mod guide;
pub mod history;
pub mod kafka_cluster;
pub mod kafka_tools;
pub mod kcat;
pub mod keyed;
pub mod ledger;
pub mod log_files;
pub mod login;
pub mod machine;
pub mod mirror;
pub mod numbered;
pub mod operator;
pub mod ports;
pub mod probe;
pub mod process;
pub mod prometheus;
pub mod queue;
pub mod records;
pub mod registry;
pub mod released;
pub mod rest;
pub mod s3;
pub mod scale;
pub mod serializers;
pub mod service;
pub mod share_group;
pub mod sign_on;
pub mod small_disk;
pub mod subjects;
pub mod system_calls;
pub mod terminal;
pub mod tiered;
pub mod tools;
pub mod traces;
pub mod transactions;

pub mod figures;
pub mod permit;
pub mod wait;
pub mod wire;

pub mod checker;
pub mod comparison;
pub mod suites;

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

/// Root folder of the project.
pub fn project_root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("this crate is a folder of the workspace")
        .to_owned()
}

/// Folder of the program under test. By default, it has the build profile of the tests.
pub fn bin_dir() -> PathBuf {
    match std::env::var_os("CHRONIK_BIN_DIR") {
        Some(folder) => PathBuf::from(folder),
        None => {
            let program = std::env::current_exe().expect("a process knows its program");
            // Cargo leaves a test program in PROFILE/build/PACKAGE/HASH/out, and other programs in PROFILE.
            let is_test = program.parent().is_some_and(|it| it.ends_with("out"));
            let folder = program.ancestors().nth(if is_test { 5 } else { 1 });
            folder.expect("cargo has built the program").to_owned()
        }
    }
}

/// `chronik` under one of its names, such as `chronik-broker`: what a link of that name starts.
pub fn program(name: &str) -> Command {
    let mut command = Command::new(bin_dir().join("chronik"));
    command.arg0(name);
    command
}
