//! A process on a copy of a broker's folder is refused and stops while that broker runs. Restarts and moves are not.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster, Options, SMALL_RESERVE};
use chronik_tests::numbered::{read, write};
use chronik_tests::ports::Ports;
use chronik_tests::process::Talking;
use chronik_tests::program;
use chronik_tests::tools::run_ok;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
/// So long that a busy machine ends no session.
const SESSION_TIMEOUT_MS: u64 = 20_000;
const TOPICS: [(&str, u32); 2] = [("single", 1), ("replicated", 3)];
const REFUSED_BY_CONTROLLER: &str = "is in use by another process";
const STOPPED: &str = "at the same time, so this data folder may lack records";
const REFUSED_BY_PEER: &str = "another process has that broker id";

fn copy_folder(from: &Path, to: &Path) {
    run_ok(Command::new("cp").arg("-a").args([from, to]), "", DEADLINE);
}

/// The epoch of the broker's session, once it has one above `before`.
fn wait_for_session(cluster: &Cluster, broker_id: i64, before: u64) -> u64 {
    wait_for("a session of the broker", DEADLINE, || {
        let broker = cluster.rest().get(&format!("/v1/brokers/{broker_id}"))?;
        let epoch = broker["broker_epoch"].as_u64().unwrap_or(0);
        holds(broker["fenced"] == false && epoch > before, &broker).map(|()| epoch)
    })
}

/// Appends the records from `first` on to both topics, and reads all of them.
fn write_and_verify(cluster: &Cluster, first: u64) {
    for (topic, _) in TOPICS {
        cluster.rest().wait_until_healthy(topic, DEADLINE);
        write(cluster, topic, first, 100);
        let all = Vec::from_iter(0..first + 100);
        assert_eq!(read(cluster, topic), all, "{topic}");
    }
}

#[test]
fn a_clone_is_refused_but_a_broker_that_restarts_or_moves_is_not() {
    let options = Options::one_controller()
        .with_setting("CHRONIK_CONTROLLER_SESSION_TIMEOUT_MS", SESSION_TIMEOUT_MS)
        .with_setting(
            "CHRONIK_BROKER_TELEMETRY__LOG_FILTER",
            "info,openraft=error,chronik_broker::peers::server=debug",
        );
    let mut cluster = Cluster::start_with("cloned-broker", options);
    for (topic, replicas) in TOPICS {
        cluster.rest().create_topic(topic, 1, replicas, json!({}));
    }
    write_and_verify(&cluster, 0);
    let broker_id = cluster.rest().wait_for_leader("single", 0);
    let name = format!("broker-{broker_id}");
    let (folder, copy) = (cluster.data_dir().join(&name), cluster.file("copy"));

    let epoch = wait_for_session(&cluster, broker_id, 0);
    cluster.kill_9(&name);
    copy_folder(&folder, &copy);
    cluster.start_service(&name);
    let epoch = wait_for_session(&cluster, broker_id, epoch);
    let log = cluster.log(&name);
    assert!(!log.contains(REFUSED_BY_CONTROLLER), "a restart waited");
    write_and_verify(&cluster, 100);

    let mut ports = Ports::default();
    let (rpc, http) = (ports.pick(), ports.pick());
    let mut command = program("chronik-broker");
    command
        .arg("--config")
        .arg(&cluster.service(&name).config)
        .arg("--data-dir")
        .arg(&copy)
        .args(["--rpc-listen", &rpc, "--rpc-advertised", &rpc])
        .args(["--http-listen", &http])
        .envs([SMALL_RESERVE]);
    let errors = cluster.file("clone.log");
    // The clone exits soon after the controller has refused it, so the peers come first.
    let controller = cluster.service("controller-1").process.clone();
    controller.signal(libc::SIGSTOP);
    let clone = Talking::spawn("the clone", &mut command, &errors);
    for peer in BROKERS.into_iter().filter(|peer| *peer != name) {
        wait_for("a peer to refuse the clone", DEADLINE, || {
            holds(cluster.log(peer).contains(REFUSED_BY_PEER), peer)
        });
    }
    controller.signal(libc::SIGCONT);
    wait_for("the clone to stop for good", DEADLINE, || {
        let log = std::fs::read_to_string(&errors).unwrap_or_default();
        holds(log.contains(STOPPED), log)
    });
    assert!(copy.join("cloned").exists());
    write_and_verify(&cluster, 200);
    assert_eq!(wait_for_session(&cluster, broker_id, 0), epoch);
    drop(clone);

    // As on another machine, the folder has another lock. The broker registers when its last session has ended.
    cluster.kill_9(&name);
    let former = cluster.file("former");
    std::fs::rename(&folder, &former).expect("the folder can be moved");
    copy_folder(&former, &folder);
    cluster.start_service(&name);
    wait_for_session(&cluster, broker_id, epoch);
    write_and_verify(&cluster, 300);
    cluster.assert_no_panic();
    cluster.stop();
}
