//! Turning the tier off deletes only records that are past the local retention, and on no replica's disk.

use chronik_tests::tiered::{delete_records, wait_for_upload};

use super::*;

const OFF: &str = "--set remote.storage.enable=false --set remote.log.delete.on.disable=true";

#[test]
fn records_stay_that_a_new_replica_has_never_copied() {
    let copies_files = ("CHRONIK_BROKER_LOG__RAFT_KEEP_BYTES", "1048576");
    let mut tiered = TieredCluster::start("tier-off", &[AT_ONCE, copies_files]);
    let configs = json!({"segment.bytes": MIB.to_string(), "local.retention.ms": "-2"});
    tiered.create("kept", configs);
    write(&tiered.cluster, "kept", 0, 4_000);
    wait_for_upload(&tiered, "kept", 4_000);
    let preferred = tiered.wait_for_preferred_leader("kept");
    tiered.replace_disk(&preferred, "kept");
    tiered.wait_for_preferred_leader("kept");
    tiered.wait_until("kept", "a leader without the records", |state| {
        state["local_start_offset"].as_i64() > Some(0)
    });
    let turn_off = |tiered: &TieredCluster, more: &str| {
        let line = format!("topic alter-config kept {OFF}{more} --yes");
        let done = tiered.operator().run(&line);
        assert!(
            done.success && done.stderr.contains("kept-0: offsets 0 to "),
            "{done:?}"
        );
    };
    let assert_all_kept = |tiered: &TieredCluster| {
        wait_for("the tier to be off", DEADLINE, || {
            let log = tiered.cluster.log(&tiered.leader("kept"));
            holds(log.contains("the tier is off"), "it is not")
        });
        assert_eq!(read(&tiered.cluster, "kept"), Vec::from_iter(0..4_000));
    };

    tiered.cluster.rest().create_topic("plain", 1, 1, json!({}));
    let done = tiered
        .operator()
        .run(&format!("topic alter-config plain {OFF} --yes"));
    assert!(done.success && !done.stderr.contains("warning"), "{done:?}");

    // The records are past the local retention, but the other replicas have them. One of those is down.
    let other = BROKERS.into_iter().find(|broker| *broker != preferred);
    let other = other.expect("three brokers");
    tiered.cluster.kill_9(other);
    turn_off(&tiered, " --set local.retention.ms=1");
    tiered.wait_for_failure("kept", "has to report which records its disk has");
    tiered.cluster.start_service(other);
    assert_all_kept(&tiered);

    // No replica has the records, but they are within the local retention.
    tiered.alter(
        "kept",
        "--set remote.storage.enable=true --delete local.retention.ms",
    );
    write(&tiered.cluster, "kept", 4_000, 10);
    wait_for_upload(&tiered, "kept", 4_010);
    for broker in BROKERS.into_iter().filter(|broker| *broker != preferred) {
        tiered.replace_disk(broker, "kept");
    }
    let leader = tiered.wait_for_preferred_leader("kept");
    let assert_kept_again = |times: usize, end| {
        wait_for("the tier to be off again", DEADLINE, || {
            let log = tiered.cluster.log(&leader);
            let count = log.matches("the tier is off").count();
            holds(count >= times, count)
        });
        assert_eq!(read(&tiered.cluster, "kept"), Vec::from_iter(0..end));
    };
    turn_off(&tiered, "");
    assert_kept_again(2, 4_010);

    // They are past the local retention too, but the topic deletes nothing, like a mirror's paused copy.
    tiered.alter("kept", "--set remote.storage.enable=true");
    write(&tiered.cluster, "kept", 4_010, 10);
    wait_for_upload(&tiered, "kept", 4_020);
    turn_off(&tiered, " --set cleanup.policy= --set local.retention.ms=1");
    assert_kept_again(3, 4_020);
    tiered.alter("kept", "--delete cleanup.policy");

    // No other config shows that the topic needs the bucket.
    let forget = "topic alter-config kept --delete remote.log.delete.on.disable --yes";
    tiered.operator().assert_fails(
        forget,
        "must stay true while only the bucket has some records",
    );
    wait_for("the status to show the objects", DEADLINE, || {
        let status = tiered.cluster.rest().get("/v1/tier")?;
        holds(
            status["topics"][0]["bucket_bytes"].as_u64() > Some(0),
            &status,
        )
    });

    delete_records(&tiered, "kept", 4_020);
    wait_for("all segments to be deleted", DEADLINE, || {
        let keys = tiered.segments("kept");
        holds(keys.is_empty(), keys.join(", "))
    });
    tiered.operator().chronik(forget);
    tiered.stop();
}
