//! The dashboards and alert rules in `deploy/monitoring`, with a real Prometheus.

mod alerts;
mod dashboards;

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::ledger::RunningProducer;
use chronik_tests::login::Login;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::s3::{self, relay::Relay};
use chronik_tests::tools::{python, words};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

/// Adds a bucket, and shortens the intervals that metrics wait for.
fn with_bucket(mut options: Options, relay: &Relay) -> Options {
    options.environment.extend(s3::environment(relay.address()));
    let quick = [
        ("BROKER_TIER__CHECK_INTERVAL_MS", "200"),
        ("BROKER_TIER__UPLOAD_AFTER_MS", "1000"),
        ("BROKER_CONSUMER_GROUPS__INITIAL_REBALANCE_DELAY_MS", "0"),
        ("CONTROLLER_BUCKET_INTERVAL_MS", "1000"),
        ("CONTROLLER_SAMPLE_INTERVAL_MS", "500"),
        ("GATEWAY_OFFSETS_TOPIC__PARTITIONS", "3"),
    ];
    options.with_settings("CHRONIK_", &quick)
}

/// Creates the tiered topic `orders`, and keeps writing to it.
fn start_producer(cluster: &Cluster) -> RunningProducer {
    let configs = json!({"remote.storage.enable": "true"});
    let topic = json!({"name": "orders", "partition_count": 3, "replication_factor": 3, "configs": configs});
    cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    cluster.wait_until_spread();
    RunningProducer::start(
        cluster,
        "orders",
        &words("-partitions 3 -rate 100 -until-told -timeout 30m"),
    )
}

/// Keeps reading `orders` in the group `billing`.
fn start_consumer(cluster: &Cluster) -> InteractiveProcess {
    let mut command = python("follow.py", &[&cluster.bootstrap(), "billing", "orders"]);
    command.envs(cluster.login().into_iter().flat_map(Login::environment));
    InteractiveProcess::spawn("consumer", &mut command, &cluster.file("consumer.log"))
}
