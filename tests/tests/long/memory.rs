//! The peak memory of each process stays within 1.25 times its budget, with the smallest budgets that there are.

use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster, LEAST_BUDGETS_MIB, Options};
use chronik_tests::figures::{peak_memory_mib, report};
use chronik_tests::kcat::Kcat;
use chronik_tests::ledger::RunningProducer;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(300);
const PEAK_MAX: f64 = 1.25;
const PARTITIONS: u32 = 48;
/// Of 10 KB each: more than three times a broker's budget.
const RECORDS: u64 = 64_000;
const READERS: usize = 50;
const RECORDS_PER_READER: usize = 4_000;

#[test]
fn peaks_stay_within_the_budget_under_load_and_with_many_readers() {
    let mut cluster = start("memory", Options::one_controller(), json!({}));
    let load = bulk_load(&cluster, 3 * RECORDS);
    load.wait_until_acked(RECORDS, DEADLINE);
    check_peaks(&cluster, "under bulk load");
    read_at_once(&cluster);
    check_peaks(&cluster, "with 50 readers beside it");
    let produced = load.finish(DEADLINE);
    produced.assert_at_least_acked(RECORDS);
    produced.verify(&cluster);
    check_peaks(&cluster, "after all was read");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn peaks_stay_within_the_budget_at_a_start_after_a_kill() {
    let mut cluster = start("memory-kill", Options::one_controller(), json!({}));
    let load = bulk_load(&cluster, 2 * RECORDS);
    load.wait_until_acked(RECORDS / 2, DEADLINE);
    // This one has to catch up on every partition, from the disks of the others.
    cluster.kill_9(BROKERS[0]);
    load.wait_until_acked(RECORDS, DEADLINE);
    BROKERS[1..]
        .iter()
        .for_each(|broker| cluster.kill_9(broker));
    BROKERS
        .iter()
        .for_each(|broker| cluster.start_service(broker));
    let produced = load.finish(DEADLINE);
    BROKERS
        .iter()
        .for_each(|broker| cluster.wait_until_ready(broker, DEADLINE));
    cluster.rest().wait_until_healthy("bulk", DEADLINE);
    produced.verify(&cluster);
    check_peaks(&cluster, "at a start after a kill");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn peaks_stay_within_the_budget_with_uploads_and_readers_of_the_tier() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let options = Options::one_controller()
        .with_setting("CHRONIK_CONTROLLER_BUCKET__URL", &url)
        .with_settings(
            "CHRONIK_BROKER_",
            &[
                ("BUCKET__URL", &url),
                ("TIER__CHECK_INTERVAL_MS", "200"),
                ("LOG__RETENTION_CHECK_INTERVAL_MS", "500"),
            ],
        );
    let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1", "segment.bytes": "8000000"});
    let mut cluster = start("memory-tier", options, configs);
    let load = bulk_load(&cluster, 2 * RECORDS);
    load.wait_until_acked(RECORDS, DEADLINE);
    load.finish(DEADLINE).assert_at_least_acked(RECORDS);
    check_peaks(&cluster, "with uploads");
    cluster.expect_metrics("broker", "tier_uploaded_bytes_total > 3e8");
    wait_for("reads from the bucket", DEADLINE, || {
        read_at_once(&cluster);
        let bytes = cluster.metric(BROKERS[0], "chronik_broker_tier_read_bytes_total")?;
        holds(bytes > 1e8, bytes)
    });
    check_peaks(&cluster, "with 50 readers of the tier");
    cluster.assert_no_panic();
    cluster.stop();
}

fn start(name: &str, options: Options, topic_configs: Value) -> Cluster {
    let cluster = Cluster::start_with(
        name,
        Options {
            alone: true,
            ..options.with_least_budgets()
        },
    );
    cluster
        .rest()
        .create_topic("bulk", PARTITIONS, 3, topic_configs);
    cluster.rest().wait_until_healthy("bulk", DEADLINE);
    cluster
}

/// The producers have 320 MB in flight, which is more than any budget.
fn bulk_load(cluster: &Cluster, records_max: u64) -> RunningProducer {
    let arguments = format!(
        "-partitions {PARTITIONS} -size 10000 -producers 8 -in-flight 4000 -records {records_max} -until-told \
         -timeout 590s"
    );
    RunningProducer::start(cluster, "bulk", &words(&arguments))
}

fn read_at_once(cluster: &Cluster) {
    let kcat = Kcat::of(cluster, "bulk", DEADLINE);
    let options = format!("-o beginning -c {RECORDS_PER_READER} -f x");
    std::thread::scope(|scope| {
        for _ in 0..READERS {
            scope.spawn(|| assert_eq!(kcat.read(&options).len(), RECORDS_PER_READER));
        }
    });
}

fn check_peaks(cluster: &Cluster, when: &str) {
    let peaks = LEAST_BUDGETS_MIB.map(|(kind, budget)| {
        let services = cluster
            .services()
            .filter(|service| service.name.starts_with(kind));
        let peak = services
            .map(|service| peak_memory_mib(service.process.pid))
            .fold(0.0, f64::max);
        (
            peak / f64::from(budget),
            format!("{kind} {peak:.0} of {budget} MiB"),
        )
    });
    let shown = peaks.each_ref().map(|(_, text)| text.as_str()).join(", ");
    report(&format!("peak memory {when}: {shown}"));
    assert!(
        peaks.iter().all(|(ratio, _)| *ratio <= PEAK_MAX),
        "{when}: {shown}"
    );
}
