//! What all clusters of the tests do with a server's process, whoever has written its configuration.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::process::OwnChild;
use crate::rest::Rest;
use crate::tools::{Finished, run};
use crate::wait::holds;

const RESTORE_DEADLINE: Duration = Duration::from_secs(120);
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

/// Makes the data folder of a controller from a backup.
pub fn restore_controller(binary: &Path, config: &Path, backup: &Path) -> Finished {
    const REVIVE_RIGHTS: &str = "--revive-rights";
    let restore = || {
        let mut command = Command::new(binary);
        command.args(["controller", "restore"]);
        command
    };
    let mut command = restore();
    // The program of a recorded release may lack the flag.
    let help = run(restore().arg("--help"), "", RESTORE_DEADLINE);
    if help.stdout.contains(REVIVE_RIGHTS) {
        command.arg(REVIVE_RIGHTS);
    }
    command
        .arg("--from")
        .arg(backup)
        .arg("--config")
        .arg(config);
    run(&mut command, "", RESTORE_DEADLINE)
}

/// Whether a cluster that ends now leaves its data and logs.
pub fn keeps_files() -> bool {
    std::thread::panicking() || std::env::var_os("CHRONIK_TEST_KEEP").is_some()
}
