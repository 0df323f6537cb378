//! `chronik doctor` and its bundle. The test machine's disk and clock may be slow or full, so no test judges those.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use chronik_tests::bin_dir;
use chronik_tests::cluster::Options;
use chronik_tests::operator::Operator;
use chronik_tests::tools::{Finished, run, run_ok};
use chronik_tests::wait::{holds, wait_for};
use serde_json::Value;

use super::{DEADLINE, figures, records, start};

fn findings(finished: &Finished) -> Vec<Value> {
    let report: Value =
        serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}"));
    assert_eq!(report["ok"], finished.success);
    report["findings"].as_array().expect("a list").clone()
}

#[test]
fn a_secured_cluster_is_checked_and_its_bundle_has_no_secrets() {
    let mut cluster = start("cli-doctor", Options::secure());
    records::acls_decide_with_the_users_own_login(&cluster);
    let operator = Operator::of(&cluster);
    wait_for("a result of every check", DEADLINE, || {
        let findings = findings(&operator.run("doctor --output json"));
        let checks = BTreeSet::from_iter(findings.iter().filter_map(|one| one["check"].as_str()));
        let is_fine = |one: &Value| {
            let is_judged = one["check"] == "reach" || one["check"] == "memory";
            one["status"] != "unknown" && (!is_judged || one["status"] == "ok")
        };
        let all = [
            "addresses",
            "certificate",
            "clock",
            "disk",
            "file-system",
            "fsync",
            "health",
            "memory",
            "open-files",
            "reach",
        ];
        let is_of_broker = |one: &Value| one["check"] == "reach" && one["subject"] == "broker 1";
        holds(
            checks == all.into()
                && findings.iter().any(is_of_broker)
                && findings.iter().all(is_fine),
            format!("{findings:?}"),
        )
    });

    let gateways = operator.chronik("gateway list");
    let addresses = &gateways["gateways"][0]["broker_addresses"][0];
    assert_eq!(
        [&addresses["listener"], &addresses["form"]],
        ["clients", "ports"]
    );

    let file = cluster.file("bundle.tar.gz");
    let line = format!("doctor --bundle {}", file.display());
    let saved = operator.run(&line);
    assert!(saved.stderr.starts_with("saved "), "{saved:?}");
    assert_eq!(
        file.metadata().expect("it was saved").permissions().mode() & 0o777,
        0o600
    );
    let contents = run_ok(Command::new("tar").arg("-xzOf").arg(&file), "", DEADLINE);
    for wanted in [
        "payments",
        "retention.ms",
        "end_offset",
        "topic-created",
        "findings",
    ] {
        assert!(contents.contains(wanted), "the bundle lacks {wanted}");
    }
    for private in [
        &cluster.admin().password,
        "billing",
        "private-value",
        "PRIVATE KEY",
    ] {
        assert!(!contents.contains(private), "the bundle has {private}");
    }
    operator.assert_fails(&line, "already exists");
    figures::a_user_without_a_role_sees_what_it_may_describe(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_wal_in_memory_and_budgets_beyond_the_machine_are_reported() {
    let wal = tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable");
    let options =
        Options::smallest().with_setting("CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES", 1 << 20);
    let mut cluster = start("cli-doctor-tmpfs", options);
    let wal_dir = wal.path().to_str().expect("the path is ASCII");
    cluster.kill_9("broker-1");
    let settings = [
        ("CHRONIK_BROKER_WAL_DIR", wal_dir),
        ("CHRONIK_BROKER_MEMORY_BUDGET_BYTES", "1000000000000000"),
    ];
    cluster.start_service_with("broker-1", &settings);
    cluster.wait_until_ready("broker-1", DEADLINE);
    let log = cluster.log("broker-1");
    let is_warning = |line: &str| {
        ["WARN", "not supported", "tmpfs"]
            .iter()
            .all(|word| line.contains(word))
    };
    assert!(log.lines().any(is_warning), "{log}");
    let operator = Operator::of(&cluster);
    let finding = wait_for("a finding about the WAL", DEADLINE, || {
        let findings = findings(&operator.run("doctor --output json"));
        let is_wanted =
            |one: &&Value| one["check"] == "file-system" && one["subject"] == "WAL of broker 1";
        findings
            .iter()
            .find(is_wanted)
            .cloned()
            .ok_or(format!("{findings:?}"))
    });
    assert_eq!(finding["status"], "warning");
    assert_eq!(
        finding["detail"],
        "tmpfs is not supported: a restart of the machine deletes the data"
    );
    wait_for("a warning about the budgets", DEADLINE, || {
        let findings = findings(&operator.run("doctor --output json"));
        let is_wanted = |one: &Value| {
            let has_both = one["detail"]
                .to_string()
                .contains("budgets of broker 1, gateway ");
            one["subject"] == "this machine" && one["status"] == "warning" && has_both
        };
        holds(findings.iter().any(is_wanted), format!("{findings:?}"))
    });
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_machine_is_checked_without_a_cluster() {
    let folder = tempfile::tempdir().expect("the temporary folder is writable");
    let mut shell = Command::new("bash");
    shell.args([
        "-c",
        r#"ulimit -n 256 && exec "$0" doctor --output json --data-dir "$1""#,
    ]);
    let findings = findings(&run(
        shell.arg(bin_dir().join("chronik")).arg(folder.path()),
        "",
        DEADLINE,
    ));
    let checks = Vec::from_iter(findings.iter().filter_map(|one| one["check"].as_str()));
    assert_eq!(
        checks,
        ["disk", "file-system", "fsync", "clock", "open-files"]
    );
    assert!(
        findings[2]["detail"].to_string().contains("ms on average"),
        "{findings:?}"
    );
    assert!(
        findings[4]["advice"].to_string().contains("LimitNOFILE"),
        "{findings:?}"
    );
    assert_eq!(folder.path().read_dir().expect("it exists").count(), 0);
}
