//! The brokers' disks go back to snapshots, while the bucket keeps the later uploads.

use std::fs;
use std::process::Command;

use chronik_tests::tiered::{delete_records, wait_for_upload};
use chronik_tests::tools::run_ok;
use chronik_types::clock::now_ms;
use reqwest::Method;

use super::*;

/// Ahead of the log after the reset, and continued from the bucket.
const RECOVERED: &str = "recovered";
/// Ahead of the log after the reset, and continued from the disks.
const TAKEN_BACK: &str = "taken-back";
const COMPACTED: &str = "compacted";

#[test]
fn a_log_that_is_behind_the_bucket_takes_no_writes_until_an_operator_chooses_a_history() {
    let mut tiered = TieredCluster::start("tier-reset", &[AT_ONCE]);
    tiered.create(RECOVERED, json!({}));
    tiered.create(TAKEN_BACK, json!({}));
    let compact = json!({"remote.storage.enable": "false", "cleanup.policy": "compact"});
    tiered.create(COMPACTED, compact);
    let grow = |tiered: &TieredCluster, first, end| {
        tiered.fill(RECOVERED, first, end);
        tiered.fill(TAKEN_BACK, first, end);
        let keyed: String = (first..end).map(|n| format!("{n}:{n:08}\n")).collect();
        tiered.kcat(COMPACTED).write("-K :", &keyed);
        wait_for_upload(tiered, COMPACTED, end);
    };
    grow(&tiered, 0, 100);
    take_snapshots(&mut tiered);
    grow(&tiered, 100, 200);
    let lost_ms = now_ms();
    grow(&tiered, 200, 300);
    reset_disks(&mut tiered);

    let operator = tiered.operator();
    for topic in [RECOVERED, TAKEN_BACK, COMPACTED] {
        let impatient = "-K : -X message.timeout.ms=1000";
        let refused = tiered.kcat(topic).try_write(impatient, "key:refused\n");
        assert!(!refused.success, "{refused:?}");
        let state = tiered.wait_for_failure(topic, "the bucket has offsets 100 to 299");
        assert_eq!(state["high_watermark"], 100);
    }
    assert_eq!(tiered.kcat(RECOVERED).offset_at(lost_ms), Ok(-1));
    for line in ["cluster health", "tier check"] {
        let found = operator.run(line);
        let has_advice = found.stdout.contains("chronik partition recover");
        assert!(!found.success && has_advice, "{found:?}");
    }

    let take_back = format!("tier take-back {TAKEN_BACK} --yes");
    operator.assert_fails(&take_back, "the last copy of offsets 100 to 299");
    let post = |body: Value| {
        let rest = tiered.cluster.rest();
        let response = rest.ask(Method::POST, "/v1/tier/take-back", Some(&body));
        response.expect("REST answers")
    };
    let plan = post(json!({"topic": TAKEN_BACK, "dry_run": true})).body;
    // The preview does not show the losses of the first topic.
    for (topic, status) in [(RECOVERED, 409), (TAKEN_BACK, 200)] {
        let response =
            post(json!({"topic": topic, "force": true, "fingerprint": plan["fingerprint"]}));
        assert_eq!(response.status, status, "{response:?}");
    }
    let recover = format!("partition recover {TAKEN_BACK} --yes");
    operator.assert_fails(&recover, "names no partition");
    write(&tiered.cluster, TAKEN_BACK, 1_000, 250);
    tiered.wait_until_only_in_bucket(TAKEN_BACK, 350);
    let expected = Vec::from_iter((0..100).chain(1_000..1_250));
    assert_eq!(read(&tiered.cluster, TAKEN_BACK), expected);

    let line = "partition recover --all --yes";
    let shown = operator.run(line).output_of_success(line);
    assert!(shown.contains("the offsets of the snapshots"), "{shown}");
    tiered.fill(RECOVERED, 300, 550);
    assert_eq!(read(&tiered.cluster, RECOVERED), Vec::from_iter(0..550));
    assert_eq!(read(&tiered.cluster, COMPACTED), Vec::from_iter(0..300));
    tiered.stop();
}

#[test]
fn records_that_were_accepted_while_the_bucket_was_unreachable_are_not_replaced_by_older_ones() {
    let mut tiered = TieredCluster::start("tier-reset-outage", &[AT_ONCE]);
    tiered.create("forked", json!({}));
    tiered.fill("forked", 0, 100);
    // The bucket will have nothing to compare with this topic's new records.
    tiered.create("overtaken", json!({}));
    tiered.fill("overtaken", 0, 100);
    take_snapshots(&mut tiered);
    tiered.fill("overtaken", 100, 300);
    let oldest = tiered.segments("overtaken").remove(0);
    delete_records(&tiered, "overtaken", 250);
    wait_for("the manifest to follow the log start", DEADLINE, || {
        let keys = tiered.segments("overtaken");
        holds(!keys.contains(&oldest), keys.join(", "))
    });
    tiered.fill("forked", 100, 300);
    let old_history = tiered.segments("forked");
    tiered
        .relay
        .set(|_| s3::relay::error(403, "AccessDenied", ""));
    reset_disks(&mut tiered);
    // The first election after a reset may repeat the epoch of the manifest, and the second cannot.
    tiered.wait_for_preferred_leader("overtaken");
    with_brokers_down(&mut tiered, |_| {});
    write(&tiered.cluster, "forked", 1_000, 250);
    write(&tiered.cluster, "overtaken", 1_000, 20);
    tiered.relay.heal();

    // The leaders have not tried the bucket again yet, so this has to wait for them.
    let operator = tiered.operator();
    operator.assert_fails(
        "tier take-back --yes",
        "the last copy of offsets 100 to 299",
    );
    let state = tiered.wait_for_failure("forked", "other records than the log from offset 100 on");
    assert_eq!(state["local_start_offset"], 100);
    let expected = Vec::from_iter((0..100).chain(1_000..1_250));
    assert_eq!(read(&tiered.cluster, "forked"), expected);
    assert_eq!(tiered.segments("forked"), old_history);
    operator.assert_fails("partition recover forked --yes", "names no partition");
    tiered.wait_for_failure("overtaken", "other records than the log from offset 100 on");
    operator.assert_fails("partition recover overtaken --yes", "names no partition");

    operator.chronik("tier take-back --yes --force");
    tiered.wait_until_only_in_bucket("forked", 350);
    assert_eq!(read(&tiered.cluster, "forked"), expected);
    tiered.stop();
}

fn take_snapshots(tiered: &mut TieredCluster) {
    with_brokers_down(tiered, |folder| {
        let mut copy = Command::new("cp");
        copy.args(["--archive", "--sparse=always"]).arg(folder);
        run_ok(copy.arg(folder.with_extension("snapshot")), "", DEADLINE);
    });
}

fn reset_disks(tiered: &mut TieredCluster) {
    with_brokers_down(tiered, |folder| {
        fs::remove_dir_all(folder).expect("the broker's folder");
        fs::rename(folder.with_extension("snapshot"), folder).expect("its snapshot");
    });
}

fn with_brokers_down(tiered: &mut TieredCluster, change_folder: impl Fn(&std::path::Path)) {
    let cluster = &mut tiered.cluster;
    BROKERS.iter().for_each(|broker| cluster.kill_9(broker));
    for broker in BROKERS {
        change_folder(&cluster.data_dir().join(broker));
    }
    BROKERS
        .iter()
        .for_each(|broker| cluster.start_service(broker));
    for broker in BROKERS {
        cluster.wait_until_ready(broker, DEADLINE);
    }
}
