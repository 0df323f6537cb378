//! Compacted logs are not fetched whole for a few missed records, nor twice for an interrupted copy.

use super::*;

fn compacted_cluster(test: &str) -> AgedCluster {
    AgedCluster::compacted(Cluster::start_with(test, options()))
}

#[test]
fn compaction_waits_for_a_follower_that_missed_a_record() {
    let mut aged = compacted_cluster("aged-compacted-restart");
    aged.cluster.stop_service(&name(3));
    aged.wait_for_isr(&[1, 2]);
    let compactions = aged.count(1, "compactions").unwrap();
    let (missed, mut later) = (aged.log.end, BTreeSet::new());
    aged.alter("--set segment.ms=100");
    // The maintenance that seals a segment also decides about compaction. So that has had its turn after several segments.
    wait_for("missed records to be sealed", DEADLINE, || {
        aged.log.write(1);
        later.extend(aged.segment_starts(1).split_off(&missed));
        holds(later.len() > 3, format!("segments begin at {later:?}"))
    });
    aged.cluster.start_service(&name(3));
    aged.wait_for_isr(&[1, 2, 3]);
    let what = "fetched of a compacted log for a few missed records";
    assert_at_most(what, aged.copied_bytes(3), 0);
    wait_for("compaction to resume", DEADLINE, || {
        let runs = aged.count(1, "compactions")?;
        holds(runs > compactions, runs)
    });
    aged.finish_at(3);
}

#[test]
fn an_interrupted_copy_keeps_its_compacted_segments() {
    let mut aged = compacted_cluster("aged-compacted-copy");
    // The last records may be in no file yet.
    let size = aged.size(1) + SEGMENT_BYTES;
    aged.move_partly(&[1, 2, 4], 4, size / 2, size);
    let first = aged.received_bytes(4);
    aged.cluster.kill_9(&name(4));
    aged.throttle(0);
    aged.cluster.start_service(&name(4));
    aged.wait_until_at(&[1, 2, 4]);
    let what = format!("fetched of {size} compacted bytes through a restart");
    assert_at_most(
        &what,
        first + aged.received_bytes(4),
        size + IN_FLIGHT_BYTES,
    );
    aged.finish_at(4);
}
