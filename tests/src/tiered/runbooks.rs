//! Steps for the tests of the runbooks in docs/recover.md, on small clusters that share a bucket.

use serde_json::json;

use super::{AT_ONCE, DEADLINE, TieredCluster, options};
use crate::cluster::{Cluster, Options};
use crate::operator::Operator;
use crate::s3::relay::{Relay, error};
use crate::tools::run_franz_go;
use crate::wait::{holds, wait_for};

const SERVICES: [&str; 3] = ["controller-1", "broker-1", "gateway-1"];
pub const PRODUCTION: (&str, &str) = ("CHRONIK_CONTROLLER_CLUSTER_ID", "production");

pub fn small(relay: &Relay, settings: &[(&str, &str)]) -> Options {
    let quick = [AT_ONCE, ("CHRONIK_BROKER_TIER__BACKUP_AFTER_MS", "200")];
    Options {
        brokers: 1,
        ..options(relay, &[&quick, settings].concat())
    }
}

/// `chronik dev` passes no cluster id on, so the services start again without it, on empty folders.
pub fn found_as_production(cluster: &mut Cluster) {
    cluster.kill_9_everything();
    start_empty(cluster);
}

pub fn start_empty(cluster: &mut Cluster) -> Operator {
    for name in SERVICES {
        let folder = cluster.data_dir().join(name);
        if folder.exists() {
            std::fs::remove_dir_all(folder).expect("the folder can be removed");
        }
    }
    for name in SERVICES {
        cluster.start_service(name);
        cluster.wait_until_ready(name, DEADLINE);
    }
    wait_for_health(cluster, r#""healthy":true"#);
    let described = cluster.rest().get("/v1/cluster").expect("an answer");
    assert_eq!(described["cluster_id"], PRODUCTION.1);
    Operator::of(cluster)
}

/// Each topic has 100 records, which are only in the bucket.
pub fn production(name: &str, topics: &[&str]) -> TieredCluster {
    let mut tiered = TieredCluster::start_with(name, |relay| small(relay, &[PRODUCTION]));
    found_as_production(&mut tiered.cluster);
    for topic in topics {
        let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1"});
        tiered.cluster.rest().create_topic(topic, 1, 1, configs);
        tiered.fill(topic, 0, 100);
    }
    tiered
}

/// Waits until a backup has this text.
pub fn wait_for_backup(tiered: &TieredCluster, text: &str) {
    wait_for(&format!("a backup with {text}"), DEADLINE, || {
        let has_text = |key: &String| String::from_utf8_lossy(&tiered.s3.get(key)).contains(text);
        holds(
            tiered.s3.keys("backups/").iter().rev().any(has_text),
            "none has it",
        )
    });
}

pub fn wait_for_health(cluster: &Cluster, text: &str) {
    wait_for(&format!("health with {text}"), DEADLINE, || {
        let health = cluster.rest().get("/v1/cluster/health")?.to_string();
        holds(health.contains(text), health)
    });
}

pub fn kill_services(cluster: &mut Cluster) {
    for name in SERVICES {
        cluster.kill_9(name);
    }
}

pub fn refuse_writes(tiered: &TieredCluster, prefix: String) {
    tiered.relay.set(move |request| {
        if request.is("PUT", &prefix) {
            error(403, "AccessDenied", "")
        } else {
            request.forward()
        }
    });
}

/// An exactly-once job that copies `input` to `output`.
pub fn copy(cluster: &Cluster, count: &str) {
    let arguments = [
        "-topic", "input", "-to", "output", "-group", "job", "-records", count,
    ];
    run_franz_go("copy", &cluster.bootstrap(), &arguments, DEADLINE);
}
