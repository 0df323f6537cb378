//! Catching up, repairs and moves cost what was missed, damaged or moved, however long the log is, and freeing space
//! waits for nothing. Each test counts bytes or files on a log of many segments, and then reads all its records.

mod catching_up;
mod compacted;
mod moves;
mod repairs;
mod space;

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::report;
use chronik_tests::kcat::Kcat;
use chronik_tests::keyed::{CleanupPolicy, KeyedLog, RECORD_BYTES, SEGMENT_BYTES, SEGMENT_RECORDS};
use chronik_tests::log_files;
use chronik_tests::operator::Operator;
use chronik_tests::rest::Rest;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const TOPIC: &str = "aged";
/// A broker moves records from its WAL to a segment once it has 1 MiB of them.
const UNFLUSHED_RECORDS_MAX: u64 = 1_200;
const RESERVE_BYTES: u64 = 8 * SEGMENT_BYTES;
/// At this rate, a transfer all but stands still.
const HELD_BYTES_PER_SECOND: u64 = 10_000;
/// A copy fetches three segments at once, and may fetch those and the last one again after an interruption.
const IN_FLIGHT_BYTES: u64 = 4 * SEGMENT_BYTES;

/// Four brokers, and one partition that begins on brokers 1, 2 and 3, led by the first.
struct AgedCluster {
    cluster: Cluster,
    rest: Rest,
    log: KeyedLog,
}

fn options() -> Options {
    let options = Options {
        brokers: 4,
        ..Options::one_controller().with_busy_maintenance()
    };
    options
        // The WAL is small beside these logs, as it is beside real ones.
        .with_setting("CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES", SEGMENT_BYTES)
        .with_setting("CHRONIK_BROKER_STORAGE__RESERVE_BYTES", RESERVE_BYTES)
        .with_setting("CHRONIK_BROKER_REPLICATION__REPLICA_LAG_TIME_MAX_MS", 3_000)
}

fn name(broker: i64) -> String {
    format!("broker-{broker}")
}

impl AgedCluster {
    fn start(test: &str, cleanup: CleanupPolicy, segments: u64) -> Self {
        Self::fill(Cluster::start_with(test, options()), cleanup, segments)
    }

    fn fill(cluster: Cluster, cleanup: CleanupPolicy, segments: u64) -> Self {
        let rest = cluster.rest();
        let body = json!({"name": TOPIC, "assignments": [[1, 2, 3]], "configs": cleanup.configs()});
        rest.create_topic_in_the_end(&body, DEADLINE);
        let log = KeyedLog::new(Kcat::of(&cluster, TOPIC, DEADLINE), cleanup);
        let mut aged = Self { cluster, rest, log };
        aged.make_leader(1);
        aged.wait_for_isr(&[1, 2, 3]);
        aged.write_segments(segments);
        aged.wait_until_stored(&[1, 2, 3]);
        aged
    }

    /// All replicas have compacted their 28 sealed segments, and have nothing left to do.
    fn compacted(cluster: Cluster) -> Self {
        const SEGMENTS: u64 = 28;
        // With the policy from the start, each new segment would cost a compaction of the whole log.
        let mut aged = Self::fill(cluster, CleanupPolicy::Never, 0);
        let keys = SEGMENTS * SEGMENT_RECORDS;
        aged.log.cleanup = CleanupPolicy::Compaction { keys };
        aged.write_segments(SEGMENTS);
        aged.wait_until_stored(&[1, 2, 3]);
        let before = aged.size(1);
        aged.alter("--set cleanup.policy=compact --set min.cleanable.dirty.ratio=0");
        for broker in [1, 2, 3] {
            wait_for(&format!("broker {broker} to compact"), DEADLINE, || {
                let (runs, size) = (aged.count(broker, "compactions")?, aged.size(broker));
                let is_done = runs > 0 && size < before - before / 5;
                holds(is_done, format!("{runs} runs, {size} bytes"))
            });
        }
        aged
    }

    /// Replaces broker 3 by broker 4 in the middle of a segment, and writes more. The copy is sealed where it was cut,
    /// so from then on broker 4 divides the log differently.
    fn divide_differently(&mut self, segments: u64) {
        self.log.write(SEGMENT_RECORDS / 2);
        self.start_move(&[1, 2, 4]);
        self.wait_until_at(&[1, 2, 4]);
        let cut = self.log.end;
        self.write_segments(segments);
        self.wait_until_stored(&[1, 2, 4]);
        let (ours, theirs) = (self.segment_starts(4), self.segment_starts(1));
        let shared = ours.intersection(&theirs).filter(|start| **start > cut);
        assert_eq!(shared.count(), 0, "{ours:?} and {theirs:?}");
        wait_for("broker 3 to delete its replica", DEADLINE, || {
            let left = log_files::folders(&self.cluster, &name(3));
            holds(left.is_empty(), format!("{left:?}"))
        });
    }

    fn write_segments(&mut self, segments: u64) {
        self.log.write(segments * SEGMENT_RECORDS);
    }

    fn alter(&self, flags: &str) {
        Operator::of(&self.cluster).chronik(&format!("topic alter-config {TOPIC} {flags} --yes"));
    }

    /// Limits all transfers, and waits until the brokers apply that. 0 is no limit.
    fn throttle(&self, bytes_per_second: u64) {
        let line = format!("cluster set --reassignment-bytes-per-second {bytes_per_second}");
        Operator::of(&self.cluster).chronik(&line);
        let revision = self.rest.get("/v1/cluster").expect("REST responds")["revision"].as_f64();
        let services = self.cluster.services();
        for broker in services.filter(|it| it.name.starts_with("broker") && it.process.is_alive()) {
            wait_for("a broker to have the limit", DEADLINE, || {
                let http = self.cluster.http(&broker.name);
                let has = http.metric("chronik_broker_image_revision")?;
                holds(Some(has) >= revision, has)
            });
        }
    }

    fn make_leader(&self, broker: i64) {
        assert_eq!(self.rest.make_leader(TOPIC, broker, DEADLINE), Ok(()));
    }

    fn start_move(&self, replicas: &[i64]) {
        assert_eq!(self.rest.reassign(TOPIC, replicas), Ok(()));
    }

    /// Starts a move, and holds it when `receiver` has fetched this many bytes of the `total`.
    fn move_partly(&self, replicas: &[i64], receiver: i64, bytes: u64, total: u64) {
        self.throttle(HELD_BYTES_PER_SECOND);
        self.start_move(replicas);
        self.fetch_and_hold(receiver, bytes, total);
    }

    /// Lets a held transfer go on until `receiver` has fetched `bytes` since its start.
    fn fetch_and_hold(&self, receiver: i64, bytes: u64, total: u64) {
        self.throttle(4 * SEGMENT_BYTES);
        self.wait_until_copied(receiver, bytes);
        self.throttle(HELD_BYTES_PER_SECOND);
        let copied = self.copied_bytes(receiver);
        assert!(copied < total, "the copy was over before it was held");
    }

    fn wait_until_copied(&self, broker: i64, bytes: u64) {
        wait_for("a part of the transfer", DEADLINE, || {
            let copied = self.count(broker, "copied_bytes")?;
            holds(copied >= bytes, format!("{copied} bytes"))
        });
    }

    fn wait_until_at(&self, replicas: &[i64]) {
        let settled = self.rest.settled_replicas(TOPIC, DEADLINE);
        assert_eq!(settled.as_deref(), Ok(replicas));
    }

    fn wait_for_isr(&self, isr: &[i64]) {
        wait_for(&format!("{isr:?} to be in sync"), DEADLINE, || {
            let partition = self.rest.partition(TOPIC, 0)?;
            let is_wanted = partition.leader.is_some() && partition.isr == isr;
            holds(is_wanted, format!("{partition:?}"))
        });
    }

    /// Waits until the segment files of these brokers have all records but those that may stay in memory.
    fn wait_until_stored(&self, brokers: &[i64]) {
        for broker in brokers {
            wait_for("the records to reach the segments", DEADLINE, || {
                let files = log_files::files(&self.cluster, &name(*broker), "log");
                let newest = files.last().and_then(|path| path.metadata().ok());
                let start = self.segment_starts(*broker).pop_last().unwrap_or(0);
                let end = start + newest.map_or(0, |it| it.len()) / RECORD_BYTES;
                holds(
                    end + UNFLUSHED_RECORDS_MAX >= self.log.end,
                    format!("broker {broker} has {end} of {}", self.log.end),
                )
            });
        }
    }

    /// Waits until the records of these brokers take no more than a retention of `bytes` leaves.
    fn wait_until_trimmed(&self, brokers: &[i64], bytes: u64) {
        for broker in brokers {
            wait_for(&format!("broker {broker} to delete"), DEADLINE, || {
                let size = self.size(*broker);
                // A follower's segment may begin before the leader's.
                holds(size <= bytes + 2 * SEGMENT_BYTES, format!("{size} bytes"))
            });
        }
    }

    /// The size of a log that has lost no record.
    fn written_size(&self) -> u64 {
        self.log.end * RECORD_BYTES
    }

    fn size(&self, broker: i64) -> u64 {
        log_files::size(&self.cluster, &name(broker))
    }

    /// The first offset in each segment file of a broker.
    fn segment_starts(&self, broker: i64) -> BTreeSet<u64> {
        let files = log_files::files(&self.cluster, &name(broker), "log");
        let start = |file: std::fs::File| {
            let mut bytes = [0; 8];
            file.read_exact_at(&mut bytes, 0).ok()?;
            Some(u64::from_be_bytes(bytes))
        };
        let opened = files.iter().flat_map(std::fs::File::open);
        opened.filter_map(start).collect()
    }

    /// A counter of a broker, since its start.
    fn count(&self, broker: i64, counter: &str) -> Result<u64, String> {
        let metric = format!("chronik_broker_{counter}_total");
        Ok(self.cluster.metric(&name(broker), &metric)? as u64)
    }

    fn copied_bytes(&self, broker: i64) -> u64 {
        self.count(broker, "copied_bytes").expect("the broker runs")
    }

    /// What a broker has got since its start, as files or as entries.
    fn received_bytes(&self, broker: i64) -> u64 {
        let counters = ["copied_bytes", "wal_written_bytes", "prewritten_bytes"];
        let counts = counters.map(|counter| self.count(broker, counter));
        let sum: Result<u64, String> = counts.into_iter().sum();
        sum.expect("the broker runs")
    }

    /// Asserts that `broker` serves the right records as the leader.
    fn finish_at(self, broker: i64) {
        self.make_leader(broker);
        self.log.check().expect("the records are intact");
        self.cluster.assert_no_panic();
    }
}

/// Reports a count of bytes, and asserts its limit.
fn assert_at_most(what: &str, bytes: u64, limit: u64) {
    let [bytes_mb, limit_mb] = [bytes, limit].map(|bytes| bytes as f64 / 1e6);
    let figure = format!("{what}: {bytes_mb:.1} MB, of at most {limit_mb:.1}");
    report(&figure);
    assert!(bytes <= limit, "{figure}");
}
