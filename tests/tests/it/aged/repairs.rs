//! A repair fetches only the damaged segment, although no other replica has a file with the same bounds.

use std::collections::BTreeMap;
use std::path::PathBuf;

use chronik_tests::transactions::Producers;

use super::*;

const SEGMENTS: u64 = 24;
/// One segment with its `.raft` file.
const REPAIR_BYTES_MAX: u64 = SEGMENT_BYTES + SEGMENT_BYTES / 10;

/// The brokers check their files all the time.
fn scrubbing_cluster(test: &str) -> Cluster {
    let scrub = [("INTERVAL_MS", "1000"), ("BYTES_PER_SECOND", "33554432")];
    let options = options().with_settings("CHRONIK_BROKER_STORAGE__SCRUB_", &scrub);
    Cluster::start_with(test, options)
}

fn divided_cluster(test: &str, cleanup: CleanupPolicy) -> AgedCluster {
    let mut aged = AgedCluster::fill(scrubbing_cluster(test), cleanup, 2);
    aged.divide_differently(SEGMENTS);
    aged
}

impl AgedCluster {
    /// Damages one of a broker's newer segments. Returns what that broker has fetched so far.
    fn flip_a_bit(&self, broker: i64) -> u64 {
        let before = self.copied_bytes(broker);
        let files = log_files::files(&self.cluster, &name(broker), "log");
        log_files::flip_a_bit(&files[files.len() - 5]);
        before
    }

    /// Waits for one repair, which succeeds at the first attempt. Returns what the broker has fetched by then.
    fn wait_for_repair(&self, broker: i64) -> u64 {
        wait_for("the repair", DEADLINE, || {
            let damaged = (self.cluster).metric(&name(broker), "chronik_broker_logs_damaged");
            let repairs = self.count(broker, "rebuilds")?;
            holds(damaged? == 0.0 && repairs > 0, "the log is damaged")
        });
        let attempts = ["rebuilds", "rebuilds_failed"].map(|it| self.count(broker, it));
        assert_eq!(attempts, [Ok(1), Ok(0)], "successes and failures");
        self.copied_bytes(broker)
    }

    /// Writes ten segments in transactions, and aborts one in four. Each transaction repeats keys of the one before it.
    /// Returns the last committed value of each key.
    fn write_transactions(&self) -> BTreeMap<String, String> {
        let (mut producers, mut committed) = (Producers::start(&self.cluster), BTreeMap::new());
        producers.run(&["open p aged linger.ms=100"]);
        for number in 0..40 {
            let (first, value) = (150 * number, format!("{number:04}").repeat(250));
            let (end, is_aborted) = (first + 250, number % 4 == 1);
            let records = format!("keys p {TOPIC} {first} {end} {value}");
            let outcome = if is_aborted { "abort p" } else { "commit p" };
            // Without the flush, an abort would drop the records in the client.
            producers.run(&["begin p", &records, "flush p", outcome]);
            if !is_aborted {
                committed.extend((first..end).map(|key| (format!("{key:08}"), value.clone())));
            }
        }
        producers.finish();
        committed
    }

    /// The last value of each key that a consumer with read_committed gets.
    fn committed_values(&self) -> BTreeMap<String, String> {
        let options =
            "-p 0 -o beginning -X isolation.level=read_committed -X check.crcs=true -f %k:%s\n";
        let output = self.log.kcat.read(options);
        let mut values = BTreeMap::new();
        for line in output.lines() {
            let (key, value) = line.split_once(':').expect("a key and a value");
            values.insert(key.to_owned(), value.to_owned());
        }
        values
    }

    /// The topic's files of records on a broker, with their sizes. The coordinators' logs have later Raft groups.
    fn topic_files(&self, broker: i64) -> Vec<(PathBuf, u64)> {
        let mut files = log_files::files(&self.cluster, &name(broker), "log");
        files.retain(|path| path.parent().is_some_and(|it| it.ends_with("partitions/1")));
        let with_size = |path: PathBuf| path.metadata().ok().map(|it| (path, it.len()));
        files.into_iter().filter_map(with_size).collect()
    }
}

#[test]
fn one_bad_byte_costs_one_segment() {
    let aged = divided_cluster("aged-bad-byte", CleanupPolicy::Never);
    let before = aged.flip_a_bit(4);
    let fetched = aged.wait_for_repair(4) - before;
    assert_at_most("fetched for one bad byte", fetched, REPAIR_BYTES_MAX);
    aged.finish_at(4);
}

#[test]
fn one_bad_byte_in_a_compacted_log_costs_one_segment() {
    let aged = AgedCluster::compacted(scrubbing_cluster("aged-compacted-bad-byte"));
    // Only a replica that has compacted as far can help. So all have to seal and compact their last records.
    aged.alter("--set segment.ms=100");
    let compacted_size = aged.written_size() * 3 / 4;
    wait_for("all records to be compacted", DEADLINE, || {
        let sizes = [1, 2, 3].map(|broker| aged.size(broker));
        let is_done = sizes[0].abs_diff(compacted_size) < SEGMENT_BYTES / 40;
        holds(is_done && sizes == [sizes[0]; 3], format!("{sizes:?}"))
    });
    let before = aged.flip_a_bit(3);
    let fetched = aged.wait_for_repair(3) - before;
    let what = "fetched for one bad byte of a compacted log";
    assert_at_most(what, fetched, REPAIR_BYTES_MAX);
    aged.finish_at(3);
}

#[test]
fn one_bad_byte_in_a_compacted_log_with_transactions_costs_at_most_two_segments() {
    let cluster = scrubbing_cluster("aged-transactions-bad-byte");
    let aged = AgedCluster::fill(cluster, CleanupPolicy::Never, 0);
    let expected = aged.write_transactions();
    wait_for("the last marker", DEADLINE, || {
        holds(aged.committed_values() == expected, "other values")
    });
    aged.alter(
        "--set cleanup.policy=compact --set min.cleanable.dirty.ratio=0 --set segment.ms=100",
    );
    // Only a replica that has compacted as far can help. The margin is for markers and the headers of batches.
    let compacted_size = expected.len() as u64 * RECORD_BYTES;
    for broker in [1, 2, 3] {
        wait_for(&format!("broker {broker} to compact"), DEADLINE, || {
            let size: u64 = aged.topic_files(broker).iter().map(|it| it.1).sum();
            holds(size.abs_diff(compacted_size) < SEGMENT_BYTES / 40, size)
        });
    }

    let before = aged.copied_bytes(3);
    let mut files = aged.topic_files(3);
    files.retain(|(_, size)| *size > SEGMENT_BYTES / 10);
    log_files::flip_a_bit(&files[files.len() * 2 / 3].0);
    let fetched = aged.wait_for_repair(3) - before;
    // The next segment may have to come along for a marker.
    let what = format!("fetched for one bad byte of {compacted_size} with transactions");
    assert_at_most(&what, fetched, 2 * REPAIR_BYTES_MAX);
    aged.make_leader(3);
    let values = aged.committed_values();
    let wrong = expected
        .iter()
        .find(|(key, value)| values.get(*key) != Some(*value));
    assert_eq!((wrong, values.len()), (None, expected.len()));
    aged.cluster.assert_no_panic();
}

#[test]
fn a_repair_completes_while_retention_deletes_older_segments() {
    let bytes = SEGMENTS * SEGMENT_BYTES;
    let mut aged = divided_cluster("aged-repair-retention", CleanupPolicy::Retention { bytes });
    aged.throttle(HELD_BYTES_PER_SECOND);
    let before = aged.flip_a_bit(4);
    aged.wait_until_copied(4, before + 1);
    aged.write_segments(8);
    aged.wait_until_stored(&[4]);
    aged.wait_until_trimmed(&[4], bytes);
    assert_eq!(aged.count(4, "rebuilds"), Ok(0), "the repair was not held");
    aged.throttle(0);
    let fetched = aged.wait_for_repair(4) - before;
    let what = "fetched for a repair beside retention";
    assert_at_most(what, fetched, REPAIR_BYTES_MAX);
    aged.finish_at(4);
}
