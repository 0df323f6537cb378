//! The bucket loses objects in the usual state of a partition, in which the disks have a part of its records.

use chronik_tests::tiered::{delete_records, wait_for_upload};

use super::*;

const TOPIC: &str = "partly";

/// Only the bucket has the offsets below 50. The disks have those up to `end` too, in objects of 25 records or fewer.
fn with_a_part_on_the_disks(name: &str, end: u64) -> TieredCluster {
    let tiered = TieredCluster::start(name, &[AT_ONCE]);
    tiered.create(TOPIC, json!({"segment.ms": "100"}));
    tiered.fill(TOPIC, 0, 50);
    tiered.wait_for_empty_disks(TOPIC);
    tiered.alter(TOPIC, "--set local.retention.ms=-2");
    for first in (50..end).step_by(25) {
        write(&tiered.cluster, TOPIC, first, 25);
        wait_for_upload(&tiered, TOPIC, first + 25);
    }
    tiered
}

/// Removes the object that begins at this offset, and returns its key.
fn lose_segment(tiered: &TieredCluster, first: u64) -> String {
    let (mut keys, name) = (tiered.segments(TOPIC).into_iter(), format!("/{first:020}-"));
    let lost = keys.find(|key| key.contains(&name)).expect("a segment");
    tiered.s3.delete(&lost);
    lost
}

fn wait_until_all_keep_their_records(tiered: &TieredCluster) {
    for broker in BROKERS {
        wait_for(&format!("{broker} to keep its records"), DEADLINE, || {
            let log = tiered.cluster.log(broker);
            holds(log.contains("records stay on the disk"), "no such line")
        });
    }
}

#[test]
fn the_disks_keep_the_records_of_a_partition_that_the_bucket_has_lost() {
    let tiered = with_a_part_on_the_disks("tier-lost-partition", 100);
    for key in tiered.s3.keys(&tiered.prefix(TOPIC)) {
        tiered.s3.delete(&key);
    }
    // Nothing is written, so only the local retention can notice the loss.
    tiered.alter(TOPIC, "--set local.retention.ms=1");
    wait_until_all_keep_their_records(&tiered);
    let state = tiered.wait_for_failure(TOPIC, "delete the records below offset 50");
    assert_eq!(state["local_start_offset"], 50);
    assert!(!tiered.operator().run("cluster health").success);

    delete_records(&tiered, TOPIC, 50);
    tiered.wait_for_empty_disks(TOPIC);
    assert_eq!(read(&tiered.cluster, TOPIC), Vec::from_iter(50..100));
    tiered.operator().chronik("tier check");
    tiered.stop();
}

#[test]
fn a_segment_that_is_lost_under_an_intact_manifest_is_uploaded_again() {
    let tiered = with_a_part_on_the_disks("tier-lost-segment", 125);
    let (before, lost) = (tiered.segments(TOPIC), lose_segment(&tiered, 75));
    tiered.relay.set(|request| match request.is("PUT", ".log") {
        true => s3::relay::error(403, "AccessDenied", ""),
        false => request.forward(),
    });
    tiered.alter(TOPIC, "--set local.retention.ms=1");
    wait_until_all_keep_their_records(&tiered);
    let state = tiered.wait_for_failure(TOPIC, "AccessDenied");
    assert_eq!(state["local_start_offset"], 75);

    tiered.relay.heal();
    tiered.wait_for_empty_disks(TOPIC);
    tiered.assert_whole(TOPIC, 125);
    let after = tiered.segments(TOPIC);
    let replaced = Vec::from_iter(before.iter().filter(|key| !after.contains(key)));
    assert_eq!(replaced, [&lost]);
    tiered.stop();
}

/// Waits until the move is complete.
fn move_to(tiered: &TieredCluster, brokers: &[i64]) {
    let rest = tiered.cluster.rest();
    assert_eq!(rest.reassign(TOPIC, brokers), Ok(()));
    assert_eq!(rest.settled_replicas(TOPIC, DEADLINE), Ok(brokers.to_vec()));
}

/// Also waits until broker 2 has given up its log, so that it gets a new one if the partition returns.
fn move_to_first_broker(tiered: &TieredCluster) {
    move_to(tiered, &[1]);
    wait_for("broker 2 to delete its log", DEADLINE, || {
        let log = tiered.cluster.log("broker-2");
        holds(log.contains("deleting a replica log"), "no such line")
    });
}

#[test]
fn a_move_takes_along_the_records_that_the_bucket_has_lost() {
    let tiered = with_a_part_on_the_disks("tier-lost-and-moved", 100);
    move_to_first_broker(&tiered);
    lose_segment(&tiered, 50);
    move_to(&tiered, &[2]);
    let state = tiered.wait_until(TOPIC, "the new leader", |state| {
        state["high_watermark"] == 100
    });
    assert_eq!(state["local_start_offset"], 50);
    tiered.alter(TOPIC, "--set local.retention.ms=1");
    tiered.wait_until_only_in_bucket(TOPIC, 100);
    tiered.assert_whole(TOPIC, 100);
    tiered.stop();
}

#[test]
fn health_names_a_follower_that_has_the_last_copy() {
    let tiered = with_a_part_on_the_disks("tier-last-copy-on-follower", 100);
    move_to_first_broker(&tiered);
    move_to(&tiered, &[2, 1]);
    let rest = tiered.cluster.rest();
    rest.make_leader(TOPIC, 2, DEADLINE).unwrap();
    lose_segment(&tiered, 50);
    tiered.alter(TOPIC, "--set local.retention.ms=1");
    tiered.wait_for_failure(TOPIC, "broker 1 keeps records past their local retention");
    assert!(!tiered.operator().run("cluster health").success);

    rest.make_leader(TOPIC, 1, DEADLINE).unwrap();
    tiered.wait_for_empty_disks(TOPIC);
    tiered.assert_whole(TOPIC, 100);
    tiered.stop();
}

#[test]
fn a_moved_replica_keeps_the_last_copy_until_it_has_put_it_back() {
    let tiered = with_a_part_on_the_disks("tier-last-copy-moved", 100);
    move_to_first_broker(&tiered);
    move_to(&tiered, &[2, 1]);
    let operator = tiered.operator();
    tiered
        .cluster
        .rest()
        .make_leader(TOPIC, 2, DEADLINE)
        .unwrap();
    let lost = lose_segment(&tiered, 50);
    tiered.relay.set(|request| match request.is("PUT", ".log") {
        true => s3::relay::error(403, "AccessDenied", ""),
        false => request.forward(),
    });
    move_to(&tiered, &[2, 3]);
    let reason = format!(
        "{TOPIC}-0 on broker 1 may have the last copy of offsets 50 to 99, because object {lost} is missing"
    );
    wait_for("health to report the kept log", DEADLINE, || {
        let health = operator.run("cluster health");
        let is_reported = health.stdout.contains(&reason) && health.stdout.contains("AccessDenied");
        holds(is_reported && !health.success, health.stdout)
    });
    assert!(operator.run("broker kept-logs").stdout.contains(&reason));
    let drain = operator.chronik("broker drain 1 --decommission");
    let waits_for = drain["waits_for"].as_str().unwrap_or_default();
    assert!(
        drain["done"] == false && waits_for.contains(&reason),
        "{drain}"
    );

    tiered.relay.heal();
    operator.chronik("broker drain 1 --decommission --wait");
    wait_for("the kept log to be deleted", DEADLINE, || {
        let file_bytes = chronik_tests::log_files::size(&tiered.cluster, "broker-1");
        let health = operator.run("cluster health");
        holds(file_bytes == 0 && health.success, health.stdout)
    });
    assert!(tiered.segments(TOPIC).contains(&lost));
    tiered.assert_whole(TOPIC, 100);
    tiered.stop();
}

#[test]
fn with_mutual_tls_a_moved_log_is_checked_and_deleted() {
    let tiered = TieredCluster::start_with("tier-moved-with-tls", |relay| {
        options(relay, &[AT_ONCE]).with_service_tls()
    });
    tiered.create(
        TOPIC,
        json!({"segment.ms": "100", "local.retention.ms": "-2"}),
    );
    write(&tiered.cluster, TOPIC, 0, 50);
    wait_for_upload(&tiered, TOPIC, 50);
    move_to_first_broker(&tiered);
    let operator = tiered.operator();
    let drain = operator.chronik("broker drain 2 --decommission --wait");
    assert!(
        drain["done"] == true && drain["last_copy_check"].is_null(),
        "{drain}"
    );
    tiered.stop();
}
