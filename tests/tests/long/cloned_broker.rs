//! A process on a copy of a broker's folder is refused and stops while that broker runs. Restarts and moves are not.
//! If the copy has replaced a broker that was cut off, that one stops.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster, Options, SMALL_RESERVE};
use chronik_tests::kcat::Kcat;
use chronik_tests::numbered::{read, write};
use chronik_tests::ports::Ports;
use chronik_tests::process::InteractiveProcess;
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
const HELD: &str = "records wait for the registration of this broker";

fn copy_folder(from: &Path, to: &Path) {
    run_ok(Command::new("cp").arg("-a").args([from, to]), "", DEADLINE);
}

/// The command that runs the broker on `copy`, at other addresses.
fn clone_command(cluster: &Cluster, name: &str, copy: &Path, ports: &mut Ports) -> Command {
    let (rpc, http) = (ports.pick(), ports.pick());
    let mut command = program("chronik-broker");
    command
        .arg("--config")
        .arg(&cluster.service(name).config)
        .arg("--data-dir")
        .arg(copy)
        .args(["--rpc-listen", &rpc, "--rpc-advertised", &rpc])
        .args(["--http-listen", &http])
        .envs([SMALL_RESERVE]);
    command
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
            "info,chronik_broker_replication::peers::server=debug",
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
    let mut command = clone_command(&cluster, &name, &copy, &mut ports);
    let errors = cluster.file("clone.log");
    // The clone exits soon after the controller has refused it, so the peers come first.
    let controller = cluster.service("controller-1").process.clone();
    controller.signal(libc::SIGSTOP);
    let clone = InteractiveProcess::spawn("the clone", &mut command, &errors);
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

/// Returns the cluster with 100 records in each topic, and the broker with the only replica of `single`.
fn start_with_records(name: &str, session_timeout_ms: u64) -> (Cluster, i64, String) {
    let options = Options::one_controller()
        .with_setting("CHRONIK_CONTROLLER_SESSION_TIMEOUT_MS", session_timeout_ms);
    let cluster = Cluster::start_with(name, options);
    for (topic, replicas) in TOPICS {
        cluster.rest().create_topic(topic, 1, replicas, json!({}));
    }
    write_and_verify(&cluster, 0);
    let broker_id = cluster.rest().wait_for_leader("single", 0);
    (cluster, broker_id, format!("broker-{broker_id}"))
}

#[test]
fn the_only_replica_of_a_clone_acknowledges_nothing_before_it_is_registered() {
    let (mut cluster, broker_id, name) = start_with_records("clone-holds", SESSION_TIMEOUT_MS);
    let epoch = wait_for_session(&cluster, broker_id, 0);
    let (folder, former) = (cluster.data_dir().join(&name), cluster.file("former"));
    // The gateway keeps its image, and sends records to whichever process has the broker's address.
    let controller = cluster.service("controller-1").process.clone();
    controller.signal(libc::SIGSTOP);
    cluster.stop_service(&name);
    std::fs::rename(&folder, &former).expect("the folder can be moved");
    copy_folder(&former, &folder);
    cluster.start_service(&name);
    let kcat = Kcat::of(&cluster, "single", DEADLINE);
    wait_for("a record to reach the clone", DEADLINE, || {
        let options = "-p 0 -X acks=all -X message.timeout.ms=3000";
        let sent = kcat.try_write(options, "99999999\n");
        assert!(!sent.success, "the clone acknowledged a record");
        holds(cluster.log(&name).contains(HELD), sent.stderr)
    });

    controller.signal(libc::SIGCONT);
    wait_for_session(&cluster, broker_id, epoch);
    cluster.rest().wait_until_healthy("single", DEADLINE);
    write(&cluster, "single", 100, 100);
    // A record without a response may be appended now.
    let mut numbers = read(&cluster, "single");
    numbers.retain(|number| *number != 99_999_999);
    assert_eq!(numbers, Vec::from_iter(0..200));
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_broker_that_was_cut_off_stops_if_a_clone_has_replaced_it() {
    let (mut cluster, broker_id, name) = start_with_records("clone-replaces", 5000);
    let (folder, copy) = (cluster.data_dir().join(&name), cluster.file("copy"));
    cluster.stop_service(&name);
    copy_folder(&folder, &copy);
    let session_count = |cluster: &Cluster| cluster.log(&name).matches("broker registered").count();
    let before = session_count(&cluster);
    cluster.start_service(&name);
    cluster.wait_until_ready(&name, DEADLINE);
    // The copy lacks these.
    write(&cluster, "replicated", 100, 100);
    wait_for("the broker to learn of its session", DEADLINE, || {
        holds(session_count(&cluster) > before, "no new session")
    });
    let wait_until_fenced = |cluster: &Cluster| {
        wait_for("the end of the session", DEADLINE, || {
            let broker = cluster.rest().get(&format!("/v1/brokers/{broker_id}"))?;
            holds(broker["fenced"] == true, &broker)
        });
    };
    let original = cluster.service(&name).process.clone();
    original.signal(libc::SIGSTOP);
    wait_until_fenced(&cluster);

    let mut ports = Ports::default();
    let mut command = clone_command(&cluster, &name, &copy, &mut ports);
    let clone = InteractiveProcess::spawn("the clone", &mut command, &cluster.file("clone.log"));
    let epoch = wait_for_session(&cluster, broker_id, 0);
    cluster.rest().wait_until_healthy("single", DEADLINE);
    write(&cluster, "single", 100, 100);
    write_and_verify(&cluster, 200);

    // The clone is down, so none of its heartbeats can prove that it exists.
    drop(clone);
    wait_until_fenced(&cluster);
    original.signal(libc::SIGCONT);
    let mark = format!("{name}/cloned");
    wait_for("the original to stop and name its folder", DEADLINE, || {
        let log = cluster.log(&name);
        let has_said_why = log.contains(STOPPED) && log.contains(&mark);
        holds(has_said_why && !original.is_alive(), log)
    });

    cluster.kill_9(&name);
    std::fs::rename(&folder, cluster.file("former")).expect("the folder can be moved");
    std::fs::rename(&copy, &folder).expect("the folder can be moved");
    cluster.start_service(&name);
    wait_for_session(&cluster, broker_id, epoch);
    write_and_verify(&cluster, 300);
    cluster.assert_no_panic();
    cluster.stop();
}
