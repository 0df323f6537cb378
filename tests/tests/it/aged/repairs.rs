//! A repair fetches only the damaged segment, although no other replica has a file with the same bounds.

use super::*;

const SEGMENTS: u64 = 24;
/// One segment with its `.raft` file.
const REPAIR_BYTES_MAX: u64 = SEGMENT_BYTES + SEGMENT_BYTES / 10;

/// The brokers check their files all the time.
fn divided_cluster(test: &str, cleanup: Cleanup) -> AgedCluster {
    let scrub = [("INTERVAL_MS", "1000"), ("BYTES_PER_SECOND", "33554432")];
    let options = options().with_settings("CHRONIK_BROKER_STORAGE__SCRUB_", &scrub);
    let mut aged = AgedCluster::fill(Cluster::start_with(test, options), cleanup, 2);
    aged.divide_differently(SEGMENTS);
    aged
}

impl AgedCluster {
    /// Damages one of broker 4's newer segments. Returns what that broker has fetched so far.
    fn flip_a_bit(&self) -> u64 {
        let before = self.copied_bytes(4);
        let files = log_files::files(&self.cluster, &name(4), "log");
        log_files::flip_a_bit(&files[files.len() - 5]);
        before
    }

    fn assert_repaired(&self, what: &str, before: u64) {
        wait_for("the repair", DEADLINE, || {
            let damaged = self.cluster.metric(&name(4), "chronik_broker_logs_damaged");
            let repairs = self.count(4, "rebuilds")?;
            holds(damaged? == 0.0 && repairs > 0, "the log is damaged")
        });
        assert_at_most(what, self.copied_bytes(4) - before, REPAIR_BYTES_MAX);
        let attempts = ["rebuilds", "rebuilds_failed"].map(|it| self.count(4, it));
        assert_eq!(attempts, [Ok(1), Ok(0)], "successes and failures");
    }
}

#[test]
fn one_bad_byte_costs_one_segment() {
    let aged = divided_cluster("aged-bad-byte", Cleanup::Never);
    let before = aged.flip_a_bit();
    aged.assert_repaired("fetched for one bad byte", before);
    aged.finish_at(4);
}

#[test]
fn a_repair_completes_while_retention_deletes_older_segments() {
    let bytes = SEGMENTS * SEGMENT_BYTES;
    let mut aged = divided_cluster("aged-repair-retention", Cleanup::Retention { bytes });
    aged.throttle(HELD_BYTES_PER_SECOND);
    let before = aged.flip_a_bit();
    aged.wait_until_copied(4, before + 1);
    aged.write_segments(8);
    aged.wait_until_stored(&[4]);
    aged.wait_until_trimmed(&[4], bytes);
    assert_eq!(aged.count(4, "rebuilds"), Ok(0), "the repair was not held");
    aged.throttle(0);
    aged.assert_repaired("fetched for a repair beside retention", before);
    aged.finish_at(4);
}
