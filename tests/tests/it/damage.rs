//! Log files that are corrupted, truncated or deleted: no wrong byte is served, and the broker restores the files from
//! the other replicas by itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::ledger::RunningProducer;
use chronik_tests::log_files::{content, files, flip_a_bit};
use chronik_tests::numbered::write;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const PRODUCE_DEADLINE: Duration = Duration::from_secs(300);
const DAMAGED: &str = "chronik_broker_logs_damaged";
const REPAIRS: &str = "chronik_broker_rebuilds_total";
const REPAIRS_FAILED: &str = "chronik_broker_rebuilds_failed_total";

/// Starts a cluster that checks its files all the time and keeps little in memory.
fn cluster(name: &str, options: Options) -> Cluster {
    let settings = [
        ("SCRUB_INTERVAL_MS", "500"),
        ("SCRUB_BYTES_PER_SECOND", "67108864"),
        ("MEMORY_MAX_BYTES", "16777216"),
    ];
    let options = options.with_settings("CHRONIK_BROKER_STORAGE__", &settings);
    Cluster::start_with(name, options)
}

fn cut(path: &Path) {
    let file = std::fs::File::options().write(true).open(path);
    let file = file.expect("the file is opened");
    let size = file.metadata().expect("the file has a size").len();
    file.set_len(size / 3).expect("the file is cut");
}

fn wait_until_sealed(cluster: &Cluster, broker: &str, count: usize) {
    wait_for(&format!("{broker} to write segments"), DEADLINE, || {
        let files = files(cluster, broker, "log");
        holds(files.len() > count, format!("{} files", files.len()))
    });
}

/// Waits until these files are replaced by others, and the broker reports no more damage.
fn wait_until_repaired(cluster: &Cluster, broker: &str, gone: &[PathBuf]) {
    wait_for(&format!("{broker} to be repaired"), DEADLINE, || {
        let left: Vec<_> = gone.iter().filter(|path| path.exists()).collect();
        holds(left.is_empty(), format!("{left:?} are still there"))?;
        let (damaged, repairs) = (
            cluster.metric(broker, DAMAGED)?,
            cluster.metric(broker, REPAIRS)?,
        );
        let is_done = damaged == 0.0 && repairs >= 1.0;
        holds(is_done, format!("{damaged} damaged, {repairs} repairs"))
    });
}

fn leader(cluster: &Cluster, topic: &str) -> String {
    wait_for("a leader", DEADLINE, || {
        let partition = cluster.rest().partition(topic, 0)?;
        let leader = partition.leader.ok_or_else(|| "none".to_owned())?;
        Ok::<_, String>(format!("broker-{leader}"))
    })
}

#[test]
fn a_round_of_the_scrub_outlasts_a_kill() {
    const ROUND_SECONDS: &str = "chronik_broker_scrub_round_seconds";
    // At this rate, each record takes the scrub ten seconds.
    let settings = [
        ("SCRUB_INTERVAL_MS", "500"),
        ("SCRUB_BYTES_PER_SECOND", "100"),
    ];
    let options = Options::smallest().with_settings("CHRONIK_BROKER_STORAGE__", &settings);
    let mut cluster = Cluster::start_with("scrub", options);
    let (rest, configs) = (cluster.rest(), json!({"segment.bytes": "1048576"}));
    rest.create_topic("slow", 1, 1, configs);
    rest.wait_until_healthy("slow", DEADLINE);
    let record = format!("{}\n", "x".repeat(300_000));
    Kcat::of(&cluster, "slow", DEADLINE).write("", &record.repeat(20));
    let age = wait_for("a round under way", DEADLINE, || {
        let age = cluster.metric("broker-1", ROUND_SECONDS)?;
        holds(age >= 5.0, age).map(|()| age)
    });
    cluster.kill_9("broker-1");
    cluster.start_service("broker-1");
    let first_age = wait_for("the round to go on", DEADLINE, || {
        let age = cluster.metric("broker-1", ROUND_SECONDS)?;
        holds(age > 0.0, age).map(|()| age)
    });
    assert!(first_age >= age, "{first_age} s after {age} s");
    cluster.assert_no_panic();
}

#[test]
fn damaged_files_of_a_follower_and_of_a_leader_come_back_while_records_are_written() {
    let mut cluster = cluster("damage", Options::one_controller());
    let rest = cluster.rest();
    let configs = json!({"segment.bytes": "1048576", "min.insync.replicas": "2"});
    rest.create_topic("rot", 1, 3, configs);
    rest.wait_until_healthy("rot", DEADLINE);
    let arguments = ["-partitions", "1", "-records", "800000", "-until-told"];
    let pace = ["-size", "1000", "-rate", "3000", "-timeout", "280s"];
    let arguments = [&arguments[..], &pace[..]].concat();
    let producer = RunningProducer::start(&cluster, "rot", &arguments);
    producer.wait_until_acked(12_000, PRODUCE_DEADLINE);
    let first = leader(&cluster, "rot");
    let brokers = ["broker-1", "broker-2", "broker-3"];
    let follower = brokers.into_iter().find(|broker| *broker != first);
    let follower = follower.expect("three brokers");
    wait_until_sealed(&cluster, follower, 8);
    let rotten = files(&cluster, follower, "log")[2].clone();
    flip_a_bit(&rotten);
    wait_until_repaired(&cluster, follower, std::slice::from_ref(&rotten));
    let name = rotten.to_string_lossy().into_owned();
    let log = cluster.log(follower);
    let told = log
        .lines()
        .any(|line| line.contains("a log is damaged") && line.contains(&name));
    assert!(told, "{follower} does not name the file in its log");
    cluster.expect_metrics(
        "broker",
        "chronik_broker_scrub_rounds_total > 0; chronik_broker_scrub_checked_bytes_total > 1000000",
    );

    wait_until_sealed(&cluster, &first, 8);
    let damaged = {
        let logs = files(&cluster, &first, "log");
        flip_a_bit(&logs[1]);
        cut(&logs[4]);
        vec![logs[1].clone(), logs[4].clone()]
    };
    wait_until_repaired(&cluster, &first, &damaged);
    let log = cluster.log(&first);
    assert!(log.contains("partition hand-over starts: the log on this broker is damaged"));

    // The producer outlasts both repairs.
    producer.wait_until_acked_more(2_000, PRODUCE_DEADLINE);
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.assert_at_least_acked(14_000);
    produced.verify(&cluster);

    // Damage that happens while all services are down, on a different replica each, is found at the next start.
    cluster.stop();
    let (missing, short) = (
        files(&cluster, "broker-1", "log")[5].clone(),
        files(&cluster, "broker-2", "raft")[3].clone(),
    );
    std::fs::remove_file(&missing).expect("the file is removed");
    cut(&short);
    cluster.launch();
    wait_until_repaired(&cluster, "broker-1", &[missing]);
    wait_until_repaired(&cluster, "broker-2", &[short]);
    cluster.rest().wait_until_healthy("rot", DEADLINE);
    produced.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
    let contents = brokers.map(|broker| content(&cluster, broker));
    assert!(contents[0].len() as u64 > produced.acked * 1000);
    assert!(contents[0] == contents[1] && contents[1] == contents[2]);
}

#[test]
fn without_another_replica_damage_stays_reported_and_the_rest_of_the_log_works() {
    let mut cluster = cluster("damage-alone", Options::smallest());
    let configs = json!({"segment.bytes": "1048576"});
    cluster.rest().create_topic("alone", 1, 1, configs);
    cluster.rest().wait_until_healthy("alone", DEADLINE);
    write(&cluster, "alone", 0, 6 * 1024);
    wait_until_sealed(&cluster, "broker-1", 3);
    cluster.stop();
    let short = files(&cluster, "broker-1", "log")[1].clone();
    cut(&short);
    cluster.launch();
    wait_for("repairs to fail", DEADLINE, || {
        let failed = cluster.metric("broker-1", REPAIRS_FAILED)?;
        holds(failed >= 2.0, format!("{failed} failed"))
    });
    assert_eq!(cluster.metric("broker-1", DAMAGED), Ok(1.0));
    assert_eq!(cluster.metric("broker-1", REPAIRS), Ok(0.0));
    let log = cluster.log("broker-1");
    assert!(log.contains("stays damaged for now") && log.contains("no other replica in sync"));
    write(&cluster, "alone", 6 * 1024, 10);
    let newest = Kcat::of(&cluster, "alone", DEADLINE).read("-p 0 -o -10");
    assert_eq!(newest.lines().count(), 10);
    cluster.assert_no_panic();
    cluster.stop();
}
