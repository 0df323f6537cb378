//! Kills a cluster whose data is below the floor at each stage of its first start.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chronik_tests::cluster::Cluster;
use chronik_tests::released::folders;
use chronik_tests::wait::{holds, wait_for};
use chronik_types::cluster_level::ClusterLevel;
use reqwest::Method;

use super::DEADLINE;

const CONTROLLER: &str = "controller-1";
const BROKER: &str = "broker-1";
const GATEWAY: &str = "gateway-1";

/// No service runs before or after this.
pub(super) fn interrupt_at_each_stage(cluster: &mut Cluster) {
    kill_members_that_wait_for_a_controller(cluster);

    // Its database is open, and it is about to raise the level.
    cluster.start_service(CONTROLLER);
    readiness(cluster, CONTROLLER);
    folders::kill(cluster);

    // The level is raised, and no other service has seen that.
    cluster.start_service(CONTROLLER);
    wait_for("the controller to raise the level", DEADLINE, || {
        let status = cluster.rest().get("/v1/cluster/upgrade")?;
        holds(status["level"] == ClusterLevel::FLOOR.0, status)
    });
    folders::kill(cluster);

    // The broker has recorded the level, and opens its storage.
    assert!(broker_level(cluster) < ClusterLevel::FLOOR);
    for name in [CONTROLLER, GATEWAY, BROKER] {
        cluster.start_service(name);
    }
    wait_for("the broker to record the level", DEADLINE, || {
        let level = broker_level(cluster);
        holds(level == ClusterLevel::FLOOR, level)
    });
    cluster.kill_9(BROKER);
    folders::kill(cluster);
}

/// At the floor, they would serve from their saved images.
fn kill_members_that_wait_for_a_controller(cluster: &mut Cluster) {
    let storage = cluster.data_dir().join(BROKER).join("storage");
    let before = modification_times(&storage);
    for name in [GATEWAY, BROKER] {
        cluster.start_service(name);
    }
    readiness(cluster, GATEWAY);
    wait_for("the broker to call for a controller", DEADLINE, || {
        let log = cluster.log(BROKER);
        holds(
            log.contains("no controller has sent the cluster level yet"),
            log,
        )
    });
    for name in [GATEWAY, BROKER] {
        assert_eq!(readiness(cluster, name), 503, "{name}");
    }
    folders::kill(cluster);
    assert_eq!(
        modification_times(&storage),
        before,
        "the broker has opened its storage"
    );
}

/// The status of the first response of `/readyz`.
fn readiness(cluster: &Cluster, name: &str) -> u16 {
    let http = cluster.http(name);
    wait_for(&format!("{name} to listen"), DEADLINE, || {
        let response = http.ask(Method::GET, "/readyz", None);
        response
            .map(|response| response.status)
            .ok_or("no response")
    })
}

fn broker_level(cluster: &Cluster) -> ClusterLevel {
    let folder = cluster.data_dir().join(BROKER);
    chronik_client::load_folder_level(&folder).expect("the level is readable")
}

/// Of each file below `folder`, except for the lock.
fn modification_times(folder: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let mut times = BTreeMap::new();
    for entry in fs::read_dir(folder).expect("a folder of the release") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            times.extend(modification_times(&path));
        } else if !path.ends_with("lock") {
            let time = path.metadata().and_then(|metadata| metadata.modified());
            times.insert(path, time.expect("no process uses the folder"));
        }
    }
    times
}
