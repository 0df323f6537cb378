//! What `cluster health` reports.

mod catch_up;
mod commands;
mod memory;
mod restarts;
mod starts;

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options, SMALL_RESERVE};
use chronik_tests::numbered::write;
use chronik_tests::operator::Operator;
use chronik_tests::ports::Ports;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(90);
const OFFLINE: &str = "offline partitions, which take no writes";

/// Creates a topic with one partition on these brokers, and waits until all are in sync.
fn create(cluster: &Cluster, name: &str, brokers: &[i64]) {
    let rest = cluster.rest();
    let body = json!({"name": name, "assignments": [brokers], "timeout_ms": 60_000});
    rest.create_topic_in_the_end(&body, DEADLINE);
    rest.wait_until_healthy(name, DEADLINE);
}

/// Waits until `cluster health` has this verdict, and prints all these parts.
fn wait_for_health(cluster: &Cluster, is_healthy: bool, parts: &[&str]) {
    wait_for(&format!("health to show {parts:?}"), DEADLINE, || {
        let health = Operator::of(cluster).run("cluster health");
        let has_all = parts.iter().all(|part| health.stdout.contains(part));
        holds(
            health.success == is_healthy && has_all,
            format!("{health:?}"),
        )
    });
}

#[test]
fn a_full_disk_and_an_unreachable_broker_are_not_healthy() {
    let mut cluster = Cluster::start_with("unhealthy", Options::one_controller());
    create(&cluster, "alone", &[2]);
    wait_for_health(&cluster, true, &[]);

    cluster.stop_service("broker-2");
    cluster.start_service_with("broker-2", &[(SMALL_RESERVE.0, &(1_u64 << 60).to_string())]);
    let full = "full disks, which refuse records: broker 2 (";
    let offline = format!("{OFFLINE}: alone-0 (broker 2 has a full disk); grow the full disks");
    wait_for_health(&cluster, false, &[full, &offline]);
    wait_for("the broker's description", DEADLINE, || {
        let described = Operator::of(&cluster).run("broker describe 2").stdout;
        holds(
            described.contains(full) && described.contains("reserve      1099511627776 MiB"),
            described,
        )
    });

    // It sends heartbeats, but nothing listens at its address.
    let mut ports = Ports::default();
    let nowhere = ports.pick();
    cluster.stop_service("broker-2");
    cluster.start_service_with("broker-2", &[("CHRONIK_BROKER_RPC_ADVERTISED", &nowhere)]);
    wait_for_health(
        &cluster,
        false,
        &[&format!("cannot reach: broker 2 at {nowhere}")],
    );

    cluster.stop_service("broker-2");
    cluster.start_service("broker-2");
    wait_for_health(&cluster, true, &[]);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_partition_is_offline_when_both_followers_have_lost_their_disks() {
    let mut cluster = Cluster::start_with("no-majority", Options::one_controller());
    let rest = cluster.rest();
    create(&cluster, "orders", &[1, 2, 3]);
    write(&cluster, "orders", 0, 10);
    let leader = rest.wait_for_leader("orders", 0);
    let followers = (1..=3).filter(|id| *id != leader);
    for id in followers.clone() {
        cluster.kill_9(&format!("broker-{id}"));
    }
    for id in followers {
        let name = format!("broker-{id}");
        std::fs::remove_dir_all(cluster.data_dir().join(&name)).expect("the folder is there");
        cluster.start_service(&name);
    }
    wait_for(
        "three live brokers and an offline partition",
        DEADLINE,
        || {
            for id in 1..=3 {
                // Only the registered process can give its version.
                let broker = rest.get(&format!("/v1/brokers/{id}"))?;
                holds(broker["version"].is_string(), &broker)?;
            }
            holds(
                rest.count_in_state("orders", "offline")? == 1,
                "it is not listed",
            )
        },
    );
    wait_for_health(&cluster, false, &[&format!("{OFFLINE}: orders-0 (")]);
    cluster.assert_no_panic();
}
