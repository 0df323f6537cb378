//! A replica that missed 1 GiB: how fast it catches up, and how much that slows clients down.

use std::time::{Duration, Instant};

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{median, report, watch};
use chronik_tests::ledger::{ProducerResult, produce};
use chronik_tests::probe::{self, latencies, now, p99};
use chronik_tests::wait::{holds, measure_over, wait_quietly_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(300);
const BASELINE: Duration = Duration::from_secs(15);
const ROUNDS: usize = 3;
const PARTITIONS: u32 = 4;
const MISSED_BYTES: u64 = 1 << 30;
/// Seconds per gigabyte, so that lower is better; this is 100 MB/s.
const RATE_GOAL: f64 = 10.0;
/// Limit of the p99 latency of other writes meanwhile, as a multiple of its value before.
const P99_GOAL: f64 = 2.0;

struct Round {
    missed: ProducerResult,
    seconds_per_gigabyte: f64,
    p99_ratio: f64,
}

#[test]
fn a_replica_that_missed_a_gibibyte_catches_up_while_clients_write() {
    let options = Options {
        alone: true,
        ..Options::default()
    };
    let mut cluster = Cluster::start_with("catch-up", options);
    let rest = cluster.rest();
    rest.create_topic("front", 2, 3, json!({"min.insync.replicas": "2"}));
    let topics = (0..ROUNDS).map(|round| format!("bulk-{round}"));
    let rounds: Vec<Round> = topics.map(|topic| catch_up(&mut cluster, &topic)).collect();
    // The replica must have everything that was acknowledged: it and one other serve it all.
    rest.wait_until_healthy("front", DEADLINE);
    cluster.kill_9("broker-1");
    for round in &rounds {
        round.missed.verify(&cluster);
    }
    let median_of = |figure: fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
    watch(
        "catch-up: seconds per gigabyte",
        median_of(|round| round.seconds_per_gigabyte),
        RATE_GOAL,
    );
    watch(
        "catch-up: p99 of other writes, relative to before",
        median_of(|round| round.p99_ratio),
        P99_GOAL,
    );
    cluster.assert_no_panic();
    cluster.stop();
}

/// Broker 3 misses the records of a new topic, and catches up.
fn catch_up(cluster: &mut Cluster, topic: &str) -> Round {
    let rest = cluster.rest();
    rest.create_topic(topic, PARTITIONS, 3, json!({"min.insync.replicas": "2"}));
    rest.wait_until_healthy(topic, DEADLINE);
    rest.wait_until_healthy("front", DEADLINE);
    cluster.kill_9("broker-3");
    let records = MISSED_BYTES / 1024;
    let arguments = format!("-partitions {PARTITIONS} -size 1024 -records {records} -timeout 290s");
    let arguments = Vec::from_iter(arguments.split(' '));
    let missed = produce(cluster, topic, &arguments, DEADLINE);
    missed.assert_all_acked(records);

    let probe = probe::start(cluster, "front", 2);
    let quiet = now();
    measure_over(BASELINE);
    let began_at = now();
    let began = Instant::now();
    cluster.start_service("broker-3");
    wait_quietly_for("the replicas to be in sync", DEADLINE, || {
        let partitions = rest.partitions(topic)?;
        let healthy = partitions.iter().filter(|p| p.is_healthy()).count();
        holds(healthy == PARTITIONS as usize, format!("{partitions:?}"))
    });
    let took = began.elapsed();
    let ended_at = now();
    // Not earlier: the broker is ready only once it has caught up.
    cluster.wait_until_ready("broker-3", DEADLINE);
    let lines = probe.finish(DEADLINE);
    let before = p99(&latencies(&lines, quiet..began_at));
    let meanwhile = p99(&latencies(&lines, began_at..ended_at));
    let rate = MISSED_BYTES as f64 / took.as_secs_f64();
    report(&format!(
        "a replica that missed 1 GiB: back in the ISR {:.1} s after its start, {:.0} MB/s; \
         p99 of writes beside it {meanwhile:.1} ms, {before:.1} ms before",
        took.as_secs_f64(),
        rate / 1e6
    ));
    Round {
        missed,
        seconds_per_gigabyte: 1e9 / rate,
        p99_ratio: meanwhile / before,
    }
}
