//! Freeing space waits neither for space nor for another broker, and a copy begins only if it fits.

use chronik_tests::checker::stall::{LOG_THREAD, Stall};
use chronik_tests::small_disk::SmallDisk;

use super::*;

const SEGMENTS: u64 = 24;

impl AgedCluster {
    /// Sets a retention of this many segments, and returns it in bytes.
    fn lower_retention(&mut self, segments: u64) -> u64 {
        let bytes = segments * SEGMENT_BYTES;
        self.log.cleanup = CleanupPolicy::Retention { bytes };
        self.alter(&format!("--set retention.bytes={bytes}"));
        bytes
    }
}

/// The disk of broker 3 fills after about 28 segments. Then the operator lowers the retention, far enough to leave room
/// for the WAL's files and spares too.
fn a_full_follower_returns(
    test: &str,
    written_segments: u64,
    retained_segments: u64,
    copied_segments_max: u64,
) {
    let mut cluster = Cluster::start_with(test, options());
    let disk = SmallDisk::give_to(&mut cluster, &name(3));
    let mut aged = AgedCluster::fill(cluster, CleanupPolicy::Never, SEGMENTS);
    disk.leave_free(RESERVE_BYTES);
    aged.write_segments(written_segments - SEGMENTS);
    aged.wait_until_stored(&[1, 2]);
    aged.wait_for_isr(&[1, 2]);
    assert!(aged.size(3) < 32 * SEGMENT_BYTES, "the disk is not full");

    let bytes = aged.lower_retention(retained_segments);
    aged.wait_until_trimmed(&[2, 1, 3], bytes);
    aged.wait_for_isr(&[1, 2, 3]);
    aged.write_segments(1);
    aged.wait_until_stored(&[3]);
    let what = format!("fetched by a full follower for a retention of {bytes} bytes");
    assert_at_most(
        &what,
        aged.copied_bytes(3),
        copied_segments_max * SEGMENT_BYTES,
    );
    aged.finish_at(3);
}

#[test]
fn a_full_follower_deletes_a_part_of_its_log_and_returns() {
    a_full_follower_returns("aged-full-part", 36, 12, 0);
}

#[test]
fn a_full_follower_deletes_all_of_its_log_and_returns() {
    a_full_follower_returns("aged-full-all", 44, 8, 10);
}

#[test]
fn a_full_follower_and_a_lost_broker_leave_a_partition_offline_until_retention_makes_room() {
    let mut cluster = Cluster::start_with("aged-full-and-lost", options());
    let disk = SmallDisk::give_to(&mut cluster, &name(3));
    let mut aged = AgedCluster::fill(cluster, CleanupPolicy::Never, SEGMENTS);
    disk.leave_free(RESERVE_BYTES);
    aged.write_segments(12);
    aged.wait_for_isr(&[1, 2]);
    let wait_until_offline = |aged: &AgedCluster, count: usize| {
        wait_for("the list and the metric to agree", DEADLINE, || {
            let listed = aged.rest.count_in_state(TOPIC, "offline")?;
            let metric = r#"chronik_controller_partitions{state="offline"}"#;
            let counted = aged.cluster.metric("controller-1", metric)?;
            let all = aged.rest.get("/v1/partitions?state=offline")?;
            let all_count = all["partitions"].as_array().map_or(0, Vec::len);
            let agree = listed == count && counted as usize == all_count;
            holds(agree, format!("{counted} counted, listed: {all}"))
        });
    };
    wait_until_offline(&aged, 0);

    aged.cluster.kill_9(&name(2));
    let expected = "offline partitions, which take no writes: aged-0 (broker 2 is down or unreachable, broker 3 has a \
                    full disk); bring back the missing brokers; grow the full disks, or lower the retention";
    wait_for("health to name the causes", DEADLINE, || {
        let health = Operator::of(&aged.cluster).run("cluster health");
        holds(
            !health.success && health.stdout.contains(expected),
            health.stdout,
        )
    });
    wait_until_offline(&aged, 1);

    let bytes = aged.lower_retention(8);
    aged.wait_until_trimmed(&[3, 1], bytes);
    wait_until_offline(&aged, 0);
    aged.write_segments(1);
    aged.wait_for_isr(&[1, 3]);
    aged.finish_at(3);
}

#[test]
fn a_follower_outside_the_isr_holds_back_no_retention() {
    let mut aged = AgedCluster::start("aged-stuck-follower", CleanupPolicy::Never, 4);
    let pid = aged.cluster.service(&name(3)).process.pid;
    let stall = Stall::begin(pid, LOG_THREAD).unwrap();
    aged.write_segments(SEGMENTS);
    aged.wait_until_stored(&[1, 2]);
    aged.wait_for_isr(&[1, 2]);
    let bytes = aged.lower_retention(4);
    aged.wait_until_trimmed(&[2, 1], bytes);
    drop(stall);
    aged.wait_for_isr(&[1, 2, 3]);
    aged.wait_until_trimmed(&[3], bytes);
    aged.finish_at(3);
}

#[test]
fn a_copy_that_cannot_fit_does_not_begin() {
    let mut cluster = Cluster::start_with("aged-no-room", options());
    let disk = SmallDisk::give_to(&mut cluster, &name(4));
    let aged = AgedCluster::fill(cluster, CleanupPolicy::Never, SEGMENTS);
    let size = aged.written_size();
    disk.leave_free(RESERVE_BYTES + size / 2);
    aged.start_move(&[1, 2, 4]);
    wait_for("the copy to be refused twice", DEADLINE, || {
        assert_eq!(aged.copied_bytes(4), 0, "the copy has begun");
        let refusals = aged
            .cluster
            .metric(&name(4), "chronik_broker_copies_failed_total")?;
        holds(refusals >= 2.0, refusals)
    });
    let operator = Operator::of(&aged.cluster);
    wait_for("health to report the copy", DEADLINE, || {
        let health = operator.run("cluster health --output json").stdout;
        holds(health.contains("copies-without-room"), health)
    });
    assert_eq!(aged.copied_bytes(4), 0, "the copy has begun");

    disk.leave_free(RESERVE_BYTES + 2 * size);
    aged.wait_until_at(&[1, 2, 4]);
    let what = format!("fetched of {size} bytes once they fit");
    assert_at_most(&what, aged.copied_bytes(4), size + SEGMENT_BYTES);
    aged.finish_at(4);
}
