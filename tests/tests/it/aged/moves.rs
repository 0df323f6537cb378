//! A move keeps what it has fetched when its source changes or its receiver restarts, and holds back no retention.

use super::*;

const SEGMENTS: u64 = 32;

/// The partition is on brokers 4, 1 and 2. The first one leads, and the others divide the log differently.
fn led_by_the_odd_replica(test: &str) -> AgedCluster {
    let mut aged = AgedCluster::start(test, CleanupPolicy::Never, 2);
    aged.divide_differently(SEGMENTS);
    aged.make_leader(4);
    aged
}

#[test]
fn a_move_that_loses_its_source_continues_at_another() {
    let mut aged = led_by_the_odd_replica("aged-lost-source");
    let size = aged.written_size();
    let before = aged.received_bytes(3);
    aged.move_partly(&[4, 1, 2, 3], 3, size / 2, size);
    aged.cluster.kill_9(&name(4));
    aged.throttle(0);
    aged.wait_for_isr(&[1, 2, 3]);
    let what = format!("fetched of {size} bytes from two sources");
    assert_at_most(
        &what,
        aged.received_bytes(3) - before,
        size + IN_FLIGHT_BYTES,
    );
    aged.cluster.start_service(&name(4));
    aged.wait_until_at(&[4, 1, 2, 3]);
    aged.finish_at(3);
}

#[test]
fn a_move_continues_after_its_receiver_restarts_also_at_another_source() {
    let mut aged = led_by_the_odd_replica("aged-receiver-restart");
    let size = aged.written_size();
    let before = aged.received_bytes(3);
    aged.move_partly(&[4, 1, 2, 3], 3, size / 3, size);
    let first = aged.received_bytes(3) - before;
    aged.cluster.kill_9(&name(3));
    aged.cluster.start_service(&name(3));
    aged.fetch_and_hold(3, size / 4, size);
    let second = aged.received_bytes(3);
    aged.cluster.stop_service(&name(3));
    aged.cluster.stop_service(&name(4));
    aged.throttle(0);
    aged.cluster.start_service(&name(3));
    aged.wait_for_isr(&[1, 2, 3]);
    let copied = first + second + aged.received_bytes(3);
    let what = format!("fetched of {size} bytes through two restarts");
    assert_at_most(&what, copied, size + 2 * IN_FLIGHT_BYTES);
    aged.cluster.start_service(&name(4));
    aged.wait_until_at(&[4, 1, 2, 3]);
    aged.finish_at(3);
}

#[test]
fn retention_goes_on_during_a_throttled_move() {
    let bytes = 8 * SEGMENT_BYTES;
    let mut aged = AgedCluster::start(
        "aged-move-retention",
        CleanupPolicy::Retention { bytes },
        10,
    );
    aged.throttle(HELD_BYTES_PER_SECOND);
    aged.start_move(&[1, 2, 4]);
    aged.wait_until_copied(4, 1);
    // Each round replaces all that is retained. A deletion may wait briefly for a copy that has just begun.
    for _ in 0..3 {
        aged.write_segments(8);
        aged.wait_until_stored(&[1, 2, 3]);
        aged.wait_until_trimmed(&[1, 2, 3], bytes);
    }
    let moving = aged.rest.reassignment(TOPIC).unwrap();
    assert!(moving.is_some(), "the move was not held");
    let held = aged.received_bytes(4);
    aged.throttle(0);
    aged.wait_until_at(&[1, 2, 4]);
    // The new replica skips what was deleted meanwhile.
    let copied = aged.received_bytes(4) - held;
    let what = "fetched after retention has passed a move";
    assert_at_most(what, copied, bytes + SEGMENT_BYTES + IN_FLIGHT_BYTES);
    aged.wait_until_trimmed(&[4], bytes);
    aged.finish_at(4);
}
