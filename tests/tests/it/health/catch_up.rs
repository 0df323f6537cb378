//! An operator sees how far replicas are behind, and how long they will take.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::numbered::write;
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::Value;

use super::{DEADLINE, create, wait_for_health};

const MEBIBYTE: u64 = 1 << 20;

/// Waits until the command prints all these parts.
fn wait_for_text(operator: &Operator, line: &str, parts: &[&str]) {
    wait_for(&format!("`{line}` to show {parts:?}"), DEADLINE, || {
        let shown = operator.run(line).stdout;
        holds(parts.iter().all(|part| shown.contains(part)), &shown)
    });
}

/// Waits until the first replica that `partition list` shows as behind has this state, and returns it.
fn wait_for_state(operator: &Operator, topic: &str, state: &str) -> Value {
    wait_for(&format!("{topic} to be {state}"), DEADLINE, || {
        let listed = operator.chronik(&format!("partition list --topic {topic}"));
        let replica = &listed["partitions"][0]["catch_ups"][0];
        holds(replica["state"] == state, &listed).map(|()| replica.clone())
    })
}

#[test]
fn a_refill_and_a_move_show_their_bytes_and_their_time() {
    let options = Options::one_controller()
        .with_setting("CHRONIK_BROKER_LOG__RAFT_KEEP_BYTES", MEBIBYTE)
        .with_setting("CHRONIK_BROKER_LOG__COPIES_MAX", 1);
    let mut cluster = Cluster::start_with("catch-up", options);
    let operator = Operator::with_deadline(&cluster, DEADLINE);
    for (topic, brokers) in [("refilled", &[1, 2, 3][..]), ("moved", &[1])] {
        create(&cluster, topic, brokers);
        write(&cluster, topic, 0, 20_000);
    }
    cluster.kill_9("broker-3");
    std::fs::remove_dir_all(cluster.data_dir().join("broker-3")).expect("its data is there");
    // At this rate the refill outlasts the deadlines of the test.
    let slow = ("CHRONIK_BROKER_LOG__COPY_BYTES_PER_SECOND", "100000");
    cluster.start_service_with("broker-3", &[slow]);

    let refill = wait_for_state(&operator, "refilled", "catching-up");
    assert!(
        refill["broker_id"] == 3 && refill["method"] == "copy",
        "{refill}"
    );
    let remaining = refill["remaining_bytes"].as_u64().expect("it is known");
    assert!((MEBIBYTE..21 * MEBIBYTE).contains(&remaining), "{refill}");
    assert!(refill["time_left_ms"].as_u64() > Some(0), "{refill}");
    wait_for_text(
        &operator,
        "partition list",
        &["broker 3 (copy): ", "MiB left, about "],
    );
    for check in ["cluster health", "broker may-stop 1"] {
        wait_for_text(
            &operator,
            check,
            &["\n1 replica behind: ", "MiB left, about "],
        );
    }
    // Progress does not extend a duration that was given.
    operator.assert_fails("cluster health --wait 1s", "the cluster is not healthy");

    operator.chronik("partition reassign moved:0=3");
    let waiting = [
        "broker 3 (copy): 19.",
        "MiB left, waiting for other replicas",
    ];
    wait_for_text(&operator, "partition reassignments", &waiting);

    cluster.stop_service("broker-3");
    cluster.start_service("broker-3");
    assert!(operator.run("partition reassignments --wait").success);
    assert_eq!(operator.chronik("cluster health --wait")["healthy"], true);
    wait_for("the progress to vanish", DEADLINE, || {
        let listed = operator.run("partition list").stdout;
        holds(listed.contains("RAFT GROUP\n"), listed)
    });
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_follower_that_takes_no_entries_shows_what_it_missed_and_ends_a_wait() {
    let mut cluster = Cluster::start_with("not-catching-up", Options::one_controller());
    let operator = Operator::with_deadline(&cluster, DEADLINE);
    create(&cluster, "orders", &[1, 2, 3]);
    write(&cluster, "orders", 0, 8_000);
    wait_for("all replicas to have the records", DEADLINE, || {
        let offsets = operator.chronik("topic offsets orders");
        holds(offsets["partitions"][0]["replicas"][2]["lag"] == 0, offsets)
    });
    cluster.stop_service("broker-3");
    write(&cluster, "orders", 8_000, 2_000);
    let full = (
        "CHRONIK_BROKER_STORAGE__RESERVE_BYTES",
        (1_u64 << 60).to_string(),
    );
    cluster.start_service_with("broker-3", &[(full.0, &full.1)]);

    let follower = wait_for_state(&operator, "orders", "not-catching-up");
    assert!(
        follower["method"] == "entries" && follower["time_left_ms"].is_null(),
        "{follower}"
    );
    // It has missed 2 MB of 10. The estimate assumes entries of equal size.
    let remaining = follower["remaining_bytes"].as_u64().expect("it is known");
    assert!((1..8_000_000).contains(&remaining), "{follower}");
    wait_for_health(
        &cluster,
        false,
        &["1 replica behind: ", " left, not catching up\n"],
    );
    operator.assert_fails(
        "cluster health --wait --stall-timeout 1s",
        "nothing has progressed for 1s",
    );

    cluster.stop_service("broker-3");
    cluster.start_service("broker-3");
    assert_eq!(operator.chronik("cluster health --wait")["healthy"], true);
    cluster.assert_no_panic();
    cluster.stop();
}
