//! Runs a cluster with the least memory budgets while topics, groups, producers and connections come and go. Memory,
//! open files and disk use of every service must level off. Exit code 1: one of them still grows.
#![allow(clippy::print_stdout, reason = "a person or a script reads it")]

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::memory_mib;
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::tools::{kcat, run_ok, words};
use chronik_tests::wait::{paced, wait_for};
use clap::Parser;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_secs(1);
/// The peak of the last quarter of the time may be this much above that of the second.
const GROWTH_MAX: f64 = 1.1;
const RECORDS: usize = 1_000;
const RECORD_BYTES: usize = 1_000;
const PRODUCERS: usize = 4;
/// Takes records throughout, and loses them to retention.
const LASTING: &str = "lasting";
/// Short, so that what expires levels off within the first quarter of an hour.
const BROKER_SETTINGS: [(&str, &str); 4] = [
    ("LOG__RETENTION_CHECK_INTERVAL_MS", "10000"),
    ("STORAGE__WAL_FILE_SIZE_BYTES", "8388608"),
    ("CONSUMER_GROUPS__OFFSETS_RETENTION_SECONDS", "60"),
    (
        "CONSUMER_GROUPS__OFFSETS_RETENTION_CHECK_INTERVAL_MS",
        "10000",
    ),
];
/// The defaults bound the Raft log, the events and the changes for watchers too, but take hours to reach. A round
/// makes two events and about ten log entries. Each partition of `__consumer_offsets` opens files once it has some
/// records, which would take fifty of them most of an hour.
const CONTROLLER_SETTINGS: [(&str, &str); 5] = [
    ("RAFT__SNAPSHOT_LOG_ENTRIES", "200"),
    ("RAFT__RETAINED_LOG_ENTRIES", "100"),
    ("EVENTS_MAX", "100"),
    ("WATCH_HISTORY_MAX", "200"),
    ("TOPIC_DEFAULTS__CONSUMER_OFFSETS_PARTITION_COUNT", "3"),
];
/// By default, the records of deleted groups stay until their segment has 100 MiB or is a week old.
const COMPACT_OFFSETS: &str =
    "topic alter-config __consumer_offsets --set max.compaction.lag.ms=60000 --yes";
/// Exists for a moment during each save. Seen by chance, it would double the size of a gateway's folder.
const NEXT_IMAGE: &str = "cluster-image.new";

/// Checks that memory, open files and disk use level off under churn. Needs the product's program (CHRONIK_BIN_DIR) and
/// scripts/install-test-tools.sh.
#[derive(Parser)]
#[command(name = "chronik-soak")]
struct Arguments {
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..100_000))]
    minutes: u64,
}

/// By service and resource, the highest value in each quarter of the time.
type Peaks = BTreeMap<(String, &'static str), [f64; 4]>;

fn main() -> ExitCode {
    let time = Duration::from_secs(Arguments::parse().minutes * 60);
    let options = Options::default()
        .with_least_budgets()
        .with_settings("CHRONIK_BROKER_", &BROKER_SETTINGS)
        .with_settings("CHRONIK_CONTROLLER_", &CONTROLLER_SETTINGS);
    let mut cluster = Cluster::start_with("soak", options);
    let retention = json!({"retention.bytes": "4000000", "segment.bytes": "1048576"});
    cluster.rest().create_topic(LASTING, 12, 3, retention);
    let alter = "--entity-type brokers --entity-default --alter --add-config producer.id.expiration.ms=60000";
    KafkaTools::start(&cluster).ok(CONFIGS, &words(alter));
    // The first group creates `__consumer_offsets`.
    churn(&cluster, "churn-first");
    Operator::of(&cluster).chronik(COMPACT_OFFSETS);
    let (began, mut peaks, mut round_count) = (Instant::now(), Peaks::new(), 0);
    for round in paced(0.., PAUSE).take_while(|_| began.elapsed() < time) {
        churn(&cluster, &format!("churn-{round}"));
        let quarter = (began.elapsed().div_duration_f64(time) * 4.0) as usize;
        measure(&cluster, quarter.min(3), &mut peaks);
        round_count += 1;
    }
    cluster.assert_no_panic();
    cluster.stop();
    println!("{round_count} rounds. The peaks in each quarter of the time:");
    let mut exit_code = ExitCode::SUCCESS;
    for ((service, resource), peaks) in &peaks {
        let shown = peaks.map(|peak| format!("{peak:8.1}")).concat();
        let grows = peaks[3] > peaks[1] * GROWTH_MAX;
        let verdict = if grows { "grows" } else { "level" };
        println!("{service:14}{resource:12}{shown}  {verdict}");
        if grows {
            exit_code = ExitCode::FAILURE;
        }
    }
    exit_code
}

/// A topic, its producers and a group of the same name come and go. Each client has connections of its own.
fn churn(cluster: &Cluster, name: &str) {
    cluster.rest().create_topic(name, 6, 3, json!({}));
    let value = "x".repeat(RECORD_BYTES);
    let lines: String = (0..RECORDS / PRODUCERS)
        .map(|key| format!("{key}:{value}\n"))
        .collect();
    for topic in [name, LASTING].repeat(PRODUCERS) {
        Kcat::of(cluster, topic, DEADLINE).write("-K: -X enable.idempotence=true", &lines);
    }
    let (bootstrap, count) = (cluster.bootstrap(), RECORDS.to_string());
    let mut member = kcat(&["-b", &bootstrap, "-q", "-c", &count, "-f", "x"]);
    member.args(["-X", "auto.offset.reset=earliest", "-G", name, name]);
    assert_eq!(run_ok(&mut member, "", DEADLINE).len(), RECORDS);
    Operator::of(cluster).chronik(&format!("topic delete {name} --yes"));
}

fn measure(cluster: &Cluster, quarter: usize, peaks: &mut Peaks) {
    for service in cluster.services() {
        let pid = service.process.pid;
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the service runs");
        let folder = cluster.data_dir().join(&service.name);
        // A file may be deleted between the listing and its size.
        let disk_bytes = wait_for("the size of a folder", DEADLINE, || size_bytes(&folder));
        let values = [
            ("memory, MiB", memory_mib(pid)),
            ("open files", files.count() as f64),
            ("disk, MiB", disk_bytes as f64 / f64::from(1 << 20)),
        ];
        for (resource, value) in values {
            let peak = &mut peaks.entry((service.name.clone(), resource)).or_default()[quarter];
            *peak = peak.max(value);
        }
    }
}

fn size_bytes(path: &Path) -> std::io::Result<u64> {
    if path.ends_with(NEXT_IMAGE) {
        return Ok(0);
    }
    let metadata = path.symlink_metadata()?;
    match metadata.is_dir() {
        true => path.read_dir()?.map(|file| size_bytes(&file?.path())).sum(),
        false => Ok(metadata.len()),
    }
}
