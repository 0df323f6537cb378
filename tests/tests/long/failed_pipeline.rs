//! A batch behind a refused one does not make librdkafka store records twice (docs/design/requests.md).
//!
//! Broker 1 leads the topics `a` and `b`, so an idempotent producer writes to both over one connection:
//!
//! 1. `a1` is stored, and waits for a paused follower. All later responses wait behind it.
//! 2. `b1` is refused, because too few replicas are in sync.
//! 3. That cause goes away, and the broker finds a gap at `b2`.
//! 4. The follower dies, and `a1` gets NOT_ENOUGH_REPLICAS_AFTER_APPEND.
//!
//! If `b2` got OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka would start a new epoch, and `a1` would be stored again.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::python;
use chronik_tests::transactions::{expect_committed, read};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
/// For every timeout that would end the wait of `a1` before the test does.
const PATIENCE_MS: u32 = 240_000;

#[test]
fn a_gap_behind_a_refused_batch_causes_no_duplicate_in_another_partition() {
    let mut cluster = start_with_topics();
    let mut command = python("producers.py", &[&cluster.bootstrap()]);
    let mut producers =
        InteractiveProcess::spawn("producers", &mut command, &cluster.file("producers.log"));
    let timeouts = format!("request.timeout.ms={PATIENCE_MS} socket.timeout.ms={PATIENCE_MS}");
    producers.write_input(&format!("open once enable.idempotence=true {timeouts}\n"));
    producers.write_input("send once 0 a 0 a0\n");
    assert_eq!(next_outcome(&producers), "ok once 0 0");
    producers.write_input("send once 1 b 0 b0\n");
    assert_eq!(next_outcome(&producers), "ok once 1 0");

    cluster.stop_service("broker-4");
    cluster.expect_metrics("broker-1", "raft_in_sync_replicas = 5");
    cluster.service("broker-3").process.signal(libc::SIGSTOP);
    producers.write_input("send once 2 a 0 a1\n");
    expect_committed(&cluster, "a", 0, &["a0", "a1"]);

    producers.write_input("send once 3 b 0 b1\n");
    cluster.expect_metrics(
        "broker-1",
        "raft_proposals_failed_total{reason=min_isr} = 1",
    );

    // A producer with its own connection retries until the broker has the new config.
    require_two_replicas(&cluster, "b");
    producers.write_input("open plain acks=all\nsend plain 0 b 0 probe\n");
    assert_eq!(next_outcome(&producers), "ok plain 0 1");
    // The broker counts a gap as invalid.
    producers.write_input("send once 4 b 0 b2\n");
    cluster.expect_metrics(
        "broker-1",
        "raft_proposals_failed_total{reason=invalid} = 1",
    );

    // Error 20 is NOT_ENOUGH_REPLICAS_AFTER_APPEND. Only `a1` can get it.
    cluster.expect_metrics("gateway", "produce_partition_errors_total{error=20} absent");
    cluster.kill_9("broker-3");
    cluster.expect_metrics("gateway", "produce_partition_errors_total{error=20} > 0");

    // The retries of `a1` are refused until the producer has acted on the response to `b2`.
    assert_eq!(next_outcome(&producers), "ok once 3 2");
    assert_eq!(next_outcome(&producers), "ok once 4 3");
    require_two_replicas(&cluster, "a");
    let outcome = next_outcome(&producers);

    let stored = |topic| read(&cluster, topic, 0, "read_uncommitted");
    assert_eq!(stored("a"), ["a0", "a1"]);
    assert_eq!(stored("b"), ["b0", "probe", "b1", "b2"]);
    assert_eq!(outcome, "ok once 2 1");
    cluster.assert_no_panic();
}

/// Both topics need all their replicas, and each has a follower of its own. A paused broker stays in the ISR.
fn start_with_topics() -> Cluster {
    let options = Options {
        brokers: 4,
        ..Options::one_controller()
    }
    .with_setting("CHRONIK_CONTROLLER_SESSION_TIMEOUT_MS", PATIENCE_MS)
    .with_setting("CHRONIK_BROKER_REPLICATION__PEER_SILENCE_MS", PATIENCE_MS)
    .with_setting(
        "CHRONIK_BROKER_REPLICATION__REPLICA_LAG_TIME_MAX_MS",
        PATIENCE_MS,
    );
    let cluster = Cluster::start_with("failed-pipeline", options);
    for (topic, replicas) in [("a", [1, 2, 3]), ("b", [1, 2, 4])] {
        let configs = json!({"min.insync.replicas": "3"});
        let body = json!({"name": topic, "assignments": [replicas], "configs": configs});
        cluster.rest().create_topic_in_the_end(&body, DEADLINE);
        cluster.rest().wait_until_healthy(topic, DEADLINE);
    }
    cluster.expect_metrics("broker-1", "partitions_led = 2; raft_in_sync_replicas = 6");
    cluster
}

fn require_two_replicas(cluster: &Cluster, topic: &str) {
    let line = format!("topic alter-config {topic} --set min.insync.replicas=2");
    Operator::of(cluster).chronik(&line);
}

fn next_outcome(producers: &InteractiveProcess) -> String {
    producers.wait_for_line("an answer", DEADLINE, |line| Some(line.to_owned()))
}
