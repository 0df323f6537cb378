//! The bucket loses objects in the usual state of a partition, in which the disks have a part of its records.

use chronik_tests::tiered::{delete_records, wait_for_upload};

use super::*;

const TOPIC: &str = "partly";

/// Only the bucket has the offsets below 50. The disks have those up to `end` too, in objects of 25 records or fewer.
fn with_a_part_on_the_disks(name: &str, end: u64) -> Tiered {
    let tiered = Tiered::start(name, &[AT_ONCE]);
    tiered.create(TOPIC, json!({"segment.ms": "100"}));
    tiered.fill(TOPIC, 0, 50);
    wait_for_empty_disks(&tiered);
    tiered.alter(TOPIC, "--set local.retention.ms=-2");
    for first in (50..end).step_by(25) {
        write(&tiered.cluster, TOPIC, first, 25);
        wait_for_upload(&tiered, TOPIC, first + 25);
    }
    tiered
}

fn wait_for_empty_disks(tiered: &Tiered) {
    for broker in BROKERS {
        wait_for(&format!("{broker} to delete"), DEADLINE, || {
            let bytes = chronik_tests::log_files::size(&tiered.cluster, broker);
            holds(bytes == 0, format!("{bytes} bytes"))
        });
    }
}

fn wait_until_all_keep_their_records(tiered: &Tiered) {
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
    wait_for_empty_disks(&tiered);
    assert_eq!(read(&tiered.cluster, TOPIC), Vec::from_iter(50..100));
    tiered.operator().chronik("tier check");
    tiered.stop();
}

#[test]
fn a_segment_that_is_lost_under_an_intact_manifest_is_uploaded_again() {
    let tiered = with_a_part_on_the_disks("tier-lost-segment", 125);
    let (before, name) = (tiered.segments(TOPIC), format!("/{:020}-", 75));
    let lost = before.iter().find(|key| key.contains(&name));
    let lost = lost.expect("a segment");
    tiered.s3.delete(lost);
    tiered.relay.set(|request| match request.is("PUT", ".log") {
        true => s3::relay::error(403, "AccessDenied", ""),
        false => request.forward(),
    });
    tiered.alter(TOPIC, "--set local.retention.ms=1");
    wait_until_all_keep_their_records(&tiered);
    let state = tiered.wait_for_failure(TOPIC, "AccessDenied");
    assert_eq!(state["local_start_offset"], 75);

    tiered.relay.heal();
    wait_for_empty_disks(&tiered);
    tiered.assert_whole(TOPIC, 125);
    let after = tiered.segments(TOPIC);
    let replaced = Vec::from_iter(before.iter().filter(|key| !after.contains(key)));
    assert_eq!(replaced, [lost]);
    tiered.stop();
}
