//! What the tests of mirrors share: clusters that react quickly, applications that move, and comparisons of topics.

pub mod sync;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::{Cluster, Options};
use crate::kafka_cluster::{KafkaCluster, KafkaOptions};
use crate::kcat::Kcat;
use crate::process::InteractiveProcess;
use crate::tools::python;

pub const DEADLINE: Duration = Duration::from_secs(180);
pub const COMMITTED: &str = "read_committed";
pub const UNCOMMITTED: &str = "read_uncommitted";
const RECORDS_PER_TRANSACTION: usize = 10;

/// A partition and an offset.
pub type PartitionOffset = (u32, u64);
/// Each record as `key|timestamp|headers|value`.
pub type Log = BTreeMap<PartitionOffset, String>;

pub fn quick(options: Options) -> Options {
    let settings = [
        ("CONTROLLER_MIRROR_SYNC_INTERVAL_MS", "500"),
        ("BROKER_MIRROR__FAIL_AFTER_MS", "3000"),
        ("BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS", "0"),
        ("GATEWAY_TRANSACTIONS_TOPIC__PARTITIONS", "1"),
        ("GATEWAY_OFFSETS_TOPIC__PARTITIONS", "3"),
    ];
    options.with_settings("CHRONIK_", &settings)
}

/// One broker that compacts at once, with these further properties.
pub fn start_kafka(name: &str, more: &[(&str, &str)]) -> KafkaCluster {
    let quick = [
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "1"),
        ("transaction.state.log.num.partitions", "1"),
        ("auto.create.topics.enable", "false"),
        ("log.cleaner.backoff.ms", "200"),
        ("log.cleaner.dedupe.buffer.size", "2000000"),
    ];
    let properties = quick
        .iter()
        .chain(more)
        .map(|(name, value)| (name.to_string(), value.to_string()));
    KafkaCluster::start_with(
        name,
        &KafkaOptions {
            brokers: 1,
            properties: properties.collect(),
        },
    )
}

pub fn kcat(bootstrap: &str, topic: &str) -> Kcat {
    Kcat::at(bootstrap, topic, DEADLINE)
}

pub fn read(topic: &Kcat, isolation: &str) -> Log {
    let options = format!(
        "-o beginning -Z -X check.crcs=true -X isolation.level={isolation} -f %p\t%o|%k|%T|%h|%s\n"
    );
    let mut log = Log::new();
    for line in topic.read(&options).lines() {
        let (at, record) = line.split_once('|').expect("kcat follows the format");
        assert!(
            log.insert(partition_offset(at), record.to_owned())
                .is_none(),
            "read twice: {line}"
        );
    }
    log
}

/// Reads two numbers.
pub fn partition_offset(text: &str) -> PartitionOffset {
    let numbers = text
        .split_once([' ', '\t'])
        .and_then(|(a, b)| Some((a.parse().ok()?, b.parse().ok()?)));
    numbers.unwrap_or_else(|| panic!("not a partition and an offset: {text}"))
}

/// Asserts that `whole` has each record of `part` at the same offset, and that there are some.
pub fn assert_within(part: &Log, whole: &Log) {
    assert!(!part.is_empty(), "there is nothing to compare");
    for (at, record) in part {
        assert_eq!(
            whole.get(at),
            Some(record),
            "at partition and offset {at:?}"
        );
    }
}

/// Asserts that both isolation levels read the same records at the same offsets.
pub fn assert_same(original: &Kcat, copy: &Kcat) {
    for isolation in [UNCOMMITTED, COMMITTED] {
        let (original, copy) = (read(original, isolation), read(copy, isolation));
        assert_within(&original, &copy);
        assert_within(&copy, &original);
    }
}

/// A running `tests/clients/python/moving.py`, and what it has printed.
pub struct Application {
    process: InteractiveProcess,
    lines: Vec<String>,
}

impl Application {
    /// Its errors go to the folder of `owner`.
    pub fn start(owner: &Cluster, arguments: &[&str]) -> Self {
        let log = owner.file("applications.log");
        let process =
            InteractiveProcess::spawn(arguments[0], &mut python("moving.py", arguments), &log);
        Self {
            process,
            lines: Vec::new(),
        }
    }

    /// Waits until it has printed so many lines since its start.
    pub fn wait_for_total(&mut self, count: usize) {
        while self.lines.len() < count {
            let what = format!("number {} of {count}", self.lines.len() + 1);
            self.lines.push(
                self.process
                    .wait_for_line(&what, DEADLINE, |line| Some(line.to_owned())),
            );
        }
    }

    pub fn wait_for_more(&mut self, count: usize) {
        self.lines.extend(self.process.lines_so_far());
        self.wait_for_total(self.lines.len() + count);
    }

    /// Stops it in an orderly way, once it has printed at least so many lines. Returns all of them.
    pub fn stop_after(mut self, count: usize) -> Vec<String> {
        self.wait_for_total(count);
        self.lines.extend(self.process.finish(DEADLINE));
        self.lines
    }
}

/// Writes transactions to `orders`. None may get lost, as it would if it counted as a repeat of a copied one.
pub fn assert_takes_transactions(cluster: &Cluster) {
    let count = || read(&Kcat::of(cluster, "orders", DEADLINE), COMMITTED).len();
    let before = count();
    let commits =
        Application::start(cluster, &["write", &cluster.bootstrap(), "orders"]).stop_after(3);
    assert_eq!(count(), before + RECORDS_PER_TRANSACTION * commits.len());
}

/// Lets the group `billing` read the rest of `orders`. Together with `before`, it must have read each record once.
pub fn assert_group_continues(cluster: &Cluster, before: &[String]) {
    let all = read(&Kcat::of(cluster, "orders", DEADLINE), COMMITTED);
    assert!(
        (1..all.len()).contains(&before.len()),
        "it has read {} of {}",
        before.len(),
        all.len()
    );
    let reader = Application::start(
        cluster,
        &["read", &cluster.bootstrap(), "orders", "billing"],
    );
    let after = reader.stop_after(all.len() - before.len());
    let mut seen = Vec::from_iter(
        before
            .iter()
            .chain(&after)
            .map(|line| partition_offset(line)),
    );
    // The sort is stable, so each partition keeps the order in which it was read.
    seen.sort_by_key(|(partition, _)| *partition);
    assert_eq!(seen, Vec::from_iter(all.into_keys()));
}
