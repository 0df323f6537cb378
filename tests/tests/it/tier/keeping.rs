//! What stays in the bucket after an operator's slips, and what leaves it on request.

use std::process::Command;

use chronik_tests::bin_dir;
use chronik_tests::tiered::{wait_for_no_objects, wait_for_upload};
use chronik_tests::tools::run_ok;

use super::*;

#[test]
fn restored_controllers_delete_nothing_and_only_consent_empties_the_bucket() {
    let mut tiered = TieredCluster::start("tier-consent", &[AT_ONCE]);
    tiered.create(
        "late",
        json!({"remote.storage.enable": "false", "retention.ms": "3000"}),
    );
    let backup = tiered.cluster.file("backup.db");
    let line = format!("cluster backup --to {}", backup.display());
    tiered.operator().run(&line).output_of_success(&line);
    let on = "--set remote.storage.enable=true --set retention.ms=-1";
    tiered.alter("late", on);
    tiered.fill("late", 0, 100);
    let (cold, prefix) = (tiered.segments("late"), tiered.prefix("late"));

    tiered.cluster.kill_9("controller-1");
    std::fs::remove_dir_all(tiered.cluster.data_dir().join("controller-1"))
        .expect("the folder can be removed");
    let mut restore = Command::new(bin_dir().join("chronik"));
    restore
        .args(["controller", "restore", "--from"])
        .arg(&backup);
    restore
        .arg("--config")
        .arg(&tiered.cluster.service("controller-1").config);
    run_ok(&mut restore, "", DEADLINE);
    tiered.cluster.start_service("controller-1");
    wait_for("a warning", DEADLINE, || {
        let logs = BROKERS.map(|broker| tiered.cluster.log(broker)).concat();
        let warns =
            |line: &str| line.contains("remote.storage.enable is off") && line.contains("late-0");
        holds(logs.lines().any(warns), "there is none")
    });
    assert_eq!(read(&tiered.cluster, "late"), Vec::from_iter(0..100));
    assert_eq!(tiered.segments("late"), cold);

    tiered.alter("late", &format!("{on} --delete local.retention.ms"));
    write(&tiered.cluster, "late", 100, 100);
    wait_for_upload(&tiered, "late", 200);
    // A restore pauses deletions until an operator has decided. The brokers remember a local retention of 1 ms.
    let decide = "topic recover --all --keep-restored --yes";
    tiered.operator().chronik(decide);
    tiered.alter(
        "late",
        "--set remote.storage.enable=false --set remote.log.delete.on.disable=true --set local.retention.ms=1",
    );
    wait_for("all segments to be deleted", DEADLINE, || {
        let keys = tiered.segments("late");
        holds(keys.is_empty(), keys.join(", "))
    });
    assert_eq!(read(&tiered.cluster, "late"), Vec::from_iter(100..200));
    tiered.alter("late", "--delete remote.log.delete.on.disable");
    tiered.operator().chronik("topic delete late --yes");
    wait_for_no_objects(&tiered, &prefix);
    tiered.stop();
}

#[test]
fn records_go_on_waiting_through_a_restart_of_all_brokers() {
    let mut tiered = TieredCluster::start("tier-waiting", &[]);
    tiered.create("slow", json!({}));
    write(&tiered.cluster, "slow", 0, 10);
    let waited = |state: &Value| state["waiting_ms"].as_u64();
    let before = tiered.wait_until("slow", "a wait", |state| waited(state) > Some(2_000));
    tiered.restart_brokers(&[]);
    let after = tiered.wait_until("slow", "a new leader", |state| waited(state) > Some(0));
    assert!(waited(&after) >= waited(&before), "{before}, then {after}");
    // Two brokers are enough for a leader, and the third may not handle signals yet.
    for broker in BROKERS {
        tiered.cluster.wait_until_ready(broker, DEADLINE);
    }
    tiered.stop();
}
