//! `chronik iceberg`: how it starts the separate program, and its list of tables. A script stands for that program, and
//! groups for its tables. The service's own tests are in `iceberg/tests`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::{bin_dir, numbered, tools};
use serde_json::json;
use tempfile::TempDir;

use crate::group_commands::columns;

const DEADLINE: Duration = Duration::from_secs(90);

/// Has `own/chronik`, and an empty folder `path`, which is the whole `PATH`.
struct Installation(TempDir);

impl Installation {
    fn new() -> Self {
        // In the program's folder, because a hard link must be on the same disk.
        let folder = tempfile::tempdir_in(bin_dir()).expect("the folder is writable");
        for name in ["own", "path"] {
            fs::create_dir(folder.path().join(name)).expect("the folder is writable");
        }
        let program = bin_dir().join("chronik").canonicalize();
        let link = folder.path().join("own/chronik");
        fs::hard_link(program.expect("it was built"), link).expect("it is the same disk");
        Self(folder)
    }

    fn add_service(&self, folder: &str) {
        let script = chronik_tests::project_root().join("tests/shims/print-arguments.sh");
        let link = self.0.path().join(folder).join("chronik-iceberg");
        symlink(script, link).expect("the folder is writable");
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.0.path().join("own/chronik"));
        command.arg("iceberg").args(arguments);
        command.env("PATH", self.0.path().join("path"));
        command
    }

    /// Asserts that the script in `folder` has taken the place of the process, and has got exactly these arguments.
    fn assert_replaced(&self, folder: &str, arguments: &[&str]) {
        let child = self.command(arguments).stdout(Stdio::piped()).spawn();
        let child = child.expect("it starts");
        let pid = child.id();
        let output = child.wait_with_output().expect("it ends");
        assert_eq!(output.status.code(), Some(7), "{arguments:?}: {output:?}");
        let printed = String::from_utf8_lossy(&output.stdout);
        let lines = Vec::from_iter(printed.lines());
        assert_eq!(lines[0], format!("pid {pid}"));
        let program = Path::new(folder).join("chronik-iceberg");
        assert!(Path::new(lines[1]).ends_with(program), "{printed}");
        assert_eq!(lines[2..], *arguments);
    }
}

#[test]
fn the_service_replaces_the_process_and_gets_all_arguments() {
    let installation = Installation::new();
    installation.add_service("path");
    installation.assert_replaced("path", &["--version"]);
    installation.add_service("own");
    for arguments in [
        &[][..],
        &["--config", "a file.toml", "--check-config"],
        &["--config", "list"],
        &["--config=f", "resume", "--from", "end", "--", "-topic"],
        &["resume", "--help"],
        &["help", "resume"],
        &["--help"],
        &["-h"],
    ] {
        installation.assert_replaced("own", arguments);
    }
    let help = tools::run_ok(&mut installation.command(&["list", "-h"]), "", DEADLINE);
    assert!(help.contains("--rest-url"), "{help}");
}

#[test]
fn without_the_service_the_error_and_the_help_say_how_to_get_it() {
    let installation = Installation::new();
    let failure = || {
        let output = installation.command(&["--config", "f"]).output();
        let output = output.expect("it starts");
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let error = failure();
    assert!(error.contains("nor on the PATH"), "{error}");
    assert!(error.contains("`make iceberg`"), "{error}");
    let help = tools::run_ok(&mut installation.command(&["--help"]), "", DEADLINE);
    assert!(help.contains("`make iceberg`"), "{help}");
    assert!(help.contains("\n  list "), "{help}");

    fs::write(installation.0.path().join("own/chronik-iceberg"), "").unwrap();
    let error = failure();
    assert!(error.contains("own/chronik-iceberg: Permission"), "{error}");
}

#[test]
fn each_table_is_listed_with_its_topic_and_lag() {
    let mut cluster = Cluster::start_with("iceberg-list", Options::smallest());
    let operator = Operator::of(&cluster);
    let empty = operator.run("iceberg list").output_of_success("the list");
    assert!(empty.contains("no tables"), "{empty}");

    for topic in ["orders", "events.web"] {
        cluster.rest().create_topic(topic, 1, 1, json!({}));
        cluster.wait_until_spread();
        numbered::write(&cluster, topic, 0, 10);
    }
    for (group, topic, offset) in [
        ("chronik-iceberg.chronik.orders", "orders", 3),
        ("chronik-iceberg.lake.raw.events_web", "events.web", 10),
        ("billing", "orders", 1),
        ("copy-of-chronik-iceberg.chronik.orders", "orders", 2),
    ] {
        operator.chronik(&format!(
            "group reset {group} --topic {topic} --to-offset {offset} --create --execute --yes"
        ));
    }
    let expected = json!([
        ["chronik.orders", ["orders"], 7],
        ["lake.raw.events_web", ["events.web"], 0],
    ]);
    wait_for("the tables' lag", DEADLINE, || {
        let list = operator.chronik("iceberg list");
        let rows = columns(&list["tables"], "table topics lag");
        holds(rows == expected && list["complete"] == true, list)
    });
    let shown = "TABLE                TOPIC       LAG\n\
                 chronik.orders       orders      7\n\
                 lake.raw.events_web  events.web  0\n";
    for line in [
        "iceberg ls",
        "-o table iceberg list",
        "iceberg -o table list",
    ] {
        assert_eq!(operator.run(line).output_of_success(line), shown);
    }
    cluster.stop();
}
