//! What stays in the bucket after an operator's slips, and what leaves it on request.

mod compacted;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_tests::bin_dir;
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::s3::relay::error;
use chronik_tests::tools::run_ok;

use super::*;

#[test]
fn restored_controllers_delete_nothing_and_only_consent_empties_the_bucket() {
    let mut tiered = Tiered::start("tier-consent", &[AT_ONCE]);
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
        "--set remote.storage.enable=false --set remote.log.delete.on.disable=true",
    );
    wait_for("all segments to be deleted", DEADLINE, || {
        let keys = tiered.segments("late");
        holds(keys.is_empty(), keys.join(", "))
    });
    assert_eq!(read(&tiered.cluster, "late"), Vec::from_iter(100..200));
    tiered.alter("late", "--delete remote.log.delete.on.disable");
    tiered.operator().chronik("topic delete late");
    wait_for_no_objects(&tiered, &prefix);
    tiered.stop();
}

#[test]
fn a_manifest_is_repaired_from_the_disk_or_its_segments_stay() {
    let tiered = Tiered::start("tier-repair", &[AT_ONCE]);
    tiered.create("mended", json!({"local.retention.ms": "-2"}));
    let key = format!("{}manifest.json", tiered.prefix("mended"));
    let grow = |end| {
        write(&tiered.cluster, "mended", end - 10, 10);
        wait_for_upload(&tiered, "mended", end);
    };
    grow(10);
    let old = tiered.s3.get(&key);
    grow(20);
    tiered.s3.put(&key, &old);
    grow(30);
    tiered.s3.put(&key, b"{");
    grow(40);
    tiered.s3.delete(&key);
    grow(50);
    tiered.alter("mended", "--set local.retention.ms=1");
    tiered.assert_whole("mended", 50);
    failed_writes_of_the_manifest_leave_one_segment(&tiered);

    // The disks have nothing now.
    let segments = tiered.segments("mended");
    for (bytes, cause) in [(&old[..], "it had reached 60"), (b"{", "is damaged")] {
        tiered.s3.put(&key, bytes);
        let state = tiered.wait_for_failure("mended", cause);
        assert!(
            state.to_string().contains("chronik tier rebuild mended"),
            "{state}"
        );
        assert_eq!(tiered.segments("mended"), segments);
    }
    delete_records(&tiered, "mended", 60);
    tiered.fill("mended", 60, 70);
    assert_eq!(read(&tiered.cluster, "mended"), Vec::from_iter(60..70));
    tiered.stop();
}

fn failed_writes_of_the_manifest_leave_one_segment(tiered: &Tiered) {
    let (before, refused) = (
        tiered.segments("mended").len(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counter = refused.clone();
    tiered.relay.set(move |request| {
        if !request.is("PUT", "manifest.json") {
            return request.forward();
        }
        counter.fetch_add(1, Ordering::Relaxed);
        error(412, "PreconditionFailed", "")
    });
    write(&tiered.cluster, "mended", 50, 10);
    wait_for("three attempts", DEADLINE, || {
        let count = refused.load(Ordering::Relaxed);
        holds(count >= 3, count)
    });
    // A change of the leader may add one.
    assert!(tiered.segments("mended").len() <= before + 2);
    tiered.relay.heal();
    tiered.assert_whole("mended", 60);
}

/// Release 0.1 leaves such a segment if it is interrupted in a partition's first upload.
#[test]
fn a_segment_without_a_manifest_stops_uploads_only_if_the_log_lacks_its_records() {
    let tiered = Tiered::start("tier-first-upload", &[AT_ONCE]);
    let has_segment = AtomicBool::new(false);
    tiered.relay.set(move |request| {
        let is_interrupted = has_segment.fetch_or(request.is("PUT", ".log"), Ordering::Relaxed);
        match is_interrupted && request.is("PUT", "manifest.json") {
            true => error(412, "PreconditionFailed", ""),
            false => request.forward(),
        }
    });
    tiered.create("first", json!({}));
    write(&tiered.cluster, "first", 0, 10);
    tiered.wait_for_failure("first", "manifest.json");
    let (prefix, copy) = (
        tiered.prefix("first"),
        tiered.s3.get(&tiered.segments("first")[0]),
    );
    let key = |number: u64| format!("{prefix}{:020}-{number:016x}.log", 0);
    let flipped = |at: usize| {
        let mut bytes = copy.clone();
        bytes[at] ^= 1;
        bytes
    };
    let (other_checksum, past_the_end) = (flipped(17), [&copy[..], &flipped(5)].concat());
    let others = [&other_checksum, &past_the_end, &copy[..copy.len() - 1]];
    // Each round adds a copy, so the count shows that the failure is of this round.
    for (round, other) in (1..).zip(others) {
        tiered.s3.put(&key(0), other);
        tiered.s3.put(&key(round), &copy);
        tiered.s3.delete(&format!("{prefix}manifest.json"));
        tiered.wait_for_failure("first", &format!("has {} segments", round + 1));
    }

    tiered.s3.delete(&key(0));
    tiered.relay.heal();
    tiered.fill("first", 10, 20);
    assert_eq!(read(&tiered.cluster, "first"), Vec::from_iter(0..20));
    assert_eq!(tiered.s3.get(&key(1)), copy);
    tiered.stop();
}

#[test]
fn records_go_on_waiting_through_a_restart_of_all_brokers() {
    let mut tiered = Tiered::start("tier-waiting", &[]);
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

fn wait_for_upload(tiered: &Tiered, topic: &str, end: u64) {
    tiered.wait_until(topic, "the upload", |state| {
        state["bucket_end_offset"] == end
    });
}

fn wait_for_no_objects(tiered: &Tiered, prefix: &str) {
    wait_for("the topic's objects to be deleted", DEADLINE, || {
        let keys = tiered.s3.keys(prefix);
        holds(keys.is_empty(), keys.join(", "))
    });
}

fn delete_records(tiered: &Tiered, topic: &str, offset: u64) {
    let file = tiered.cluster.file("delete.json");
    let wanted =
        json!({"version": 1, "partitions": [{"topic": topic, "partition": 0, "offset": offset}]});
    std::fs::write(&file, wanted.to_string()).expect("the folder is writable");
    KafkaTools::start(&tiered.cluster).ok(
        "org.apache.kafka.tools.DeleteRecordsCommand",
        &["--offset-json-file", &file.to_string_lossy()],
    );
}
