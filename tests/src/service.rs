//! What all clusters of the tests do with a server's process, whoever has written its configuration.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::process::OwnChild;
use crate::rest::Rest;
use crate::wait::holds;

/// Begins the text that stands for a log that cannot be read.
pub const UNREADABLE: &str = "ERROR cannot read";

/// Starts a process that appends all its output to `log`.
pub fn spawn(command: &mut Command, log: &Path) -> OwnChild {
    let output = File::options()
        .create(true)
        .append(true)
        .open(log)
        .unwrap_or_else(|error| panic!("cannot write {}: {error}", log.display()));
    let errors = output.try_clone().expect("a file can be shared");
    OwnChild::spawn(command.stdin(Stdio::null()).stdout(output).stderr(errors))
}

/// A log that cannot be read counts as one with an error.
pub fn read_log(path: &Path) -> String {
    match std::fs::read(path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) => format!("{UNREADABLE} {}: {error}", path.display()),
    }
}

/// Checks that `/readyz` succeeds. `http` is a client of the service's HTTP port.
pub fn check_ready(http: &Rest) -> Result<(), String> {
    let response = http.ask(reqwest::Method::GET, "/readyz", None);
    let status = response.ok_or("no response")?.status;
    holds(status == 200, format!("/readyz: {status}"))
}

/// Whether a cluster that ends now leaves its data and logs.
pub fn keeps_files() -> bool {
    std::thread::panicking() || std::env::var_os("CHRONIK_TEST_KEEP").is_some()
}
