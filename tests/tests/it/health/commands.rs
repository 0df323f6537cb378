//! What the commands show an operator, and when they ask.

use std::process::Command;

use chronik_telemetry::build::VERSION;
use chronik_tests::bin_dir;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::program;
use chronik_tests::terminal::Terminal;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, create, wait_for_health};

fn chronik(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(bin_dir().join("chronik"));
    command.args(line.split(' ')).current_dir(cluster.file(""));
    command.env("CHRONIK_REST_URL", cluster.rest_addresses().join(","));
    command
}

/// Runs a command on a terminal on which `typed` is entered. Returns whether it succeeded, and its output.
fn on_terminal(command: Command, typed: &str) -> (bool, String) {
    let mut terminal = Terminal::run(command);
    terminal.press(typed);
    (terminal.succeeds(), terminal.shown())
}

#[test]
fn commands_warn_ask_and_show_what_an_operator_needs() {
    let mut cluster = Cluster::start_with("commands", Options::one_controller());
    create(&cluster, "orders", &[1, 2, 3]);
    a_config_without_effect_is_named(&cluster);
    an_acl_that_nothing_enforces_is_named(&cluster);
    what_retention_will_delete_is_named_first(&cluster);
    dropping_replicas_needs_a_yes(&cluster);
    raft_group_ids_and_versions_are_shown(&cluster);
    a_backup_goes_to_standard_output(&cluster);
    what_destroys_needs_a_yes(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

fn what_destroys_needs_a_yes(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    for line in [
        "topic delete orders",
        "topic alter-config orders --set retention.ms=1",
        "group reset g --topic orders --to-latest --create --execute",
        "user delete u",
        "quota delete --user u",
        "acl remove --user u --topic orders --consumer --group g",
        "mirror delete m",
        "broker unregister 9",
        "controller remove 9",
        "cluster upgrade finalize",
        "profile delete p",
    ] {
        let (is_done, shown) = on_terminal(chronik(cluster, line), "\n");
        assert!(
            !is_done && shown.contains("[y/N]") && shown.contains("nothing was changed"),
            "{line}: {shown}"
        );
        operator.assert_fails(line, "confirm with --yes");
    }
    operator.chronik("topic describe orders");
    let (is_done, shown) = on_terminal(chronik(cluster, "topic delete orders"), "y\n");
    assert!(
        is_done && shown.contains("all records in its 1 partition"),
        "{shown}"
    );
    create(cluster, "spare", &[1]);
    let (is_done, shown) = on_terminal(chronik(cluster, "topic delete spare --yes"), "");
    assert!(is_done && !shown.contains("[y/N]"), "{shown}");
}

fn what_retention_will_delete_is_named_first(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    // A set-up script can run twice.
    for _ in 0..2 {
        let topic = operator.chronik("topic create old --if-not-exists --config retention.ms=7d");
        assert_eq!(topic["configs"]["retention.ms"], "604800000");
    }
    let export = "{\"timestamp_ms\":1000,\"value\":\"a\"}\n".repeat(3);
    let import =
        |flags: &str| operator.run_with(&format!("topic produce old --input json{flags}"), &export);
    let refused = import("");
    let reports = [
        "line 1: ",
        "--now or --allow-expired",
        "no record was acknowledged",
    ];
    assert!(
        !refused.success && reports.iter().all(|text| refused.stderr.contains(text)),
        "{refused:?}"
    );
    for flag in [" --now", " --allow-expired"] {
        assert_eq!(import(flag).output_of_success(flag), "wrote 3 records\n");
    }

    let (is_done, shown) = on_terminal(
        chronik(cluster, "topic alter-config old --set retention.ms=30"),
        "\n",
    );
    assert!(
        !is_done && shown.contains("from 7 days to 30 ms"),
        "{shown}"
    );
    let lowered = operator.run("topic alter-config old --set retention.ms=1h");
    assert!(
        !lowered.success && lowered.stderr.contains("from 7 days to 1 hour"),
        "{lowered:?}"
    );
    operator.assert_fails(
        "topic create new --config segment.ms=1d retention.ms=1d",
        "'retention.ms=1d' cannot be",
    );
    let line = "topic create old new --if-not-exists --config cleanup.policy=compact";
    let created = operator.run(line).output_of_success(line);
    assert!(
        created.contains("'old' exists") && created.contains("created topic 'new'"),
        "{created}"
    );
    let lowered = operator.run("topic alter-config new --set delete.retention.ms=1m");
    assert!(
        !lowered.success && lowered.stderr.contains("from 1 day to 1 minute can delete"),
        "{lowered:?}"
    );
    for done in [
        "deleted topic 'old'\ndeleted topic 'new'\n",
        "there is no topic 'old'\nthere is no topic 'new'\n",
    ] {
        let line = "topic delete old new --if-exists --yes";
        assert_eq!(operator.run(line).output_of_success(line), done);
    }
    operator.assert_fails("topic delete old", "404");
}

fn an_acl_that_nothing_enforces_is_named(cluster: &Cluster) {
    wait_for("the gateway to report its settings", DEADLINE, || {
        let added = Operator::of(cluster).run("acl add --user a --topic orders --producer");
        let is_named = added.stderr.starts_with("warning: ACLs are not enforced");
        holds(added.success && is_named, format!("{added:?}"))
    });
}

fn a_config_without_effect_is_named(cluster: &Cluster) {
    let line = "topic alter-config orders --set unclean.leader.election.enable=true --set min.insync.replicas=2";
    let changed = Operator::of(cluster).run(line);
    assert!(changed.success, "{changed:?}");
    assert_eq!(
        changed.stderr,
        "warning: unclean.leader.election.enable is stored, but has no effect in Chronik\n"
    );
}

fn dropping_replicas_needs_a_yes(cluster: &Cluster) {
    let (operator, rest) = (Operator::of(cluster), cluster.rest());
    let wait_for_replicas = |expected: &[i64]| {
        wait_for("the replicas", DEADLINE, || {
            let partition = rest.partition("orders", 0)?;
            holds(partition.replicas == expected, format!("{partition:?}"))
        });
    };
    let (moved, shown) = on_terminal(chronik(cluster, "partition reassign orders:0=1"), "\n");
    let warning = "orders-0 goes from 3 replicas to 1, fewer than min.insync.replicas=2";
    assert!(
        !moved && shown.contains(warning) && shown.contains("[y/N]"),
        "{shown}"
    );
    assert_eq!(
        operator.chronik("partition reassignments")["reassignments"],
        json!([])
    );
    wait_for_replicas(&[1, 2, 3]);

    let (moved, shown) = on_terminal(chronik(cluster, "partition reassign orders:0=1,2"), "y\n");
    assert!(moved, "{shown}");
    wait_for_replicas(&[1, 2]);

    operator.assert_fails("partition reassign orders:0=1", "confirm with --yes");
    let script = operator.run("partition reassign orders:0=1 --yes");
    assert!(
        script.success && script.stderr.contains("from 2 replicas to 1"),
        "{script:?}"
    );
    wait_for_replicas(&[1]);
    let warning = "healthy\nwarning: partitions with fewer replicas than min.insync.replicas";
    wait_for_health(cluster, true, &[warning, "orders-0"]);
}

fn raft_group_ids_and_versions_are_shown(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    let id = operator.chronik("topic describe orders")["partitions"][0]["raft_group_id"].as_u64();
    let id = id.expect("a number");
    let listed = operator.run("partition list --topic orders").stdout;
    assert!(
        listed.contains("RAFT GROUP\n") && listed.ends_with(&format!(" {id}\n")),
        "{listed}"
    );
    wait_for("the versions", DEADLINE, || {
        let listed = operator.run("broker list").stdout;
        holds(
            listed.matches(&format!(" {VERSION}\n")).count() == 3,
            listed,
        )
    });
    let status = operator.chronik("cluster upgrade status");
    let members = status["members"].as_array().expect("a list");
    assert_eq!(members.len(), cluster.services().count());
    let commit = members[0]["commit"].as_str().expect("a commit");
    assert!(u64::from_str_radix(commit, 16).is_ok(), "{status}");
    assert!(
        members
            .iter()
            .all(|one| one["version"] == VERSION && one["commit"] == commit),
        "{status}"
    );
    for name in [
        "chronik",
        "chronik-controller",
        "chronik-broker",
        "chronik-gateway",
    ] {
        let printed = program(name)
            .arg("--version")
            .output()
            .expect("it runs")
            .stdout;
        assert_eq!(
            String::from_utf8_lossy(&printed),
            format!("{name} {VERSION} ({commit})\n")
        );
    }
    let metric = format!("chronik_build_info{{version=\"{VERSION}\",commit=\"{commit}\"}}");
    for service in cluster.services() {
        assert_eq!(cluster.metric(&service.name, &metric), Ok(1.0));
    }
}

fn a_backup_goes_to_standard_output(cluster: &Cluster) {
    for to in ["-", "/dev/stdout"] {
        let output = chronik(cluster, &format!("cluster backup --to {to}"))
            .output()
            .expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && output.stdout.starts_with(b"SQLite format 3"),
            "{said}"
        );
        assert!(
            said.ends_with(&format!(", {} bytes\n", output.stdout.len())),
            "{said}"
        );
    }
    assert!(!cluster.file("-").exists());
}
