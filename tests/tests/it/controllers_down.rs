//! The data path must not need the controllers: with all down, clients write and read, and brokers and gateways
//! restart.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::KafkaTools;
use chronik_tests::kcat::Kcat;
use chronik_tests::ledger::{ProducerResult, RunningProducer, produce};
use chronik_tests::operator::Operator;
use chronik_tests::rest::Rest;
use chronik_tests::tools::{python, run, words};
use chronik_tests::wait::{holds, wait_for};
use reqwest::Method;
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const RECORDS: u64 = 30_000;

fn fill(cluster: &Cluster, topic: &str, more: &[&str]) -> ProducerResult {
    let mut arguments = vec!["-partitions", "6", "-records", "30000", "-timeout", "100s"];
    arguments.extend(more);
    let produced = produce(cluster, topic, &arguments, DEADLINE);
    produced.assert_all_acked(RECORDS);
    produced
}

#[test]
fn records_flow_and_processes_restart_while_every_controller_is_down() {
    let mut cluster = Cluster::start("no-controllers");
    let rest = cluster.rest();
    let topics = [
        "throughout",
        "without",
        "broker-restarted",
        "gateway-restarted",
    ];
    for topic in topics {
        rest.create_topic(topic, 6, 3, json!({}));
        rest.wait_until_healthy(topic, DEADLINE);
    }
    // One idempotent producer writes through everything that follows.
    let arguments = words("-partitions 6 -until-told -records 3000000 -rate 15000 -timeout 290s");
    let throughout = RunningProducer::start(&cluster, "throughout", &arguments);
    throughout.wait_until_acked(10_000, DEADLINE);
    let controllers = ["controller-1", "controller-2", "controller-3"];
    for controller in controllers {
        cluster.kill_9(controller);
    }
    let mut filled = vec![fill(&cluster, "without", &[])];

    cluster.crash_and_restart("broker-2", DEADLINE);
    filled.push(fill(&cluster, "broker-restarted", &[]));

    cluster.crash_and_restart("gateway-1", DEADLINE);
    // Not idempotent: producer ids come from the controllers, and the restarted gateway has none left.
    filled.push(fill(&cluster, "gateway-restarted", &["-idempotent=false"]));

    // Raft elects a new leader without the controllers, and the gateway learns of it from the brokers.
    cluster.kill_9("broker-1");
    throughout.wait_until_acked_more(30_000, DEADLINE);
    let throughout = throughout.finish(DEADLINE);
    throughout.assert_at_least_acked(40_000);
    filled.push(throughout);
    for produced in &filled {
        produced.verify(&cluster);
    }

    cluster.start_service("broker-1");
    for controller in controllers {
        cluster.start_service(controller);
    }
    for topic in topics {
        rest.wait_until_healthy(topic, DEADLINE);
    }
    for produced in &filled {
        produced.verify(&cluster);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

/// Both consumers name the image's leader epoch in a request that is no fetch. Each has a topic of its own, and nothing
/// is written, because any response about a partition could show its leader to the gateway.
#[test]
fn consumers_start_after_a_change_of_leader_while_the_controllers_are_down() {
    let mut cluster = Cluster::start_with("starting-consumers", Options::one_controller());
    let (rest, tools) = (cluster.rest(), KafkaTools::start(&cluster));
    let lines = |numbers: Range<u32>| String::from_iter(numbers.map(|n| format!("{n}\n")));
    let topics = ["resumed", "new"];
    for topic in topics {
        rest.create_topic(topic, 1, 3, json!({}));
        rest.wait_until_healthy(topic, DEADLINE);
    }
    Kcat::of(&cluster, "new", DEADLINE).write("", &lines(0..20));
    // Java commits the leader epoch with the offset, and checks both with OffsetForLeaderEpoch when it resumes.
    let read_ten_with_java = || {
        let line =
            "--topic resumed --group g --from-beginning --max-messages 10 --timeout-ms 60000";
        tools.ok(
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            &words(line),
        )
    };
    // Had the tool fetched more than it prints, it would seek back, and commit no epoch.
    let resumed = Kcat::of(&cluster, "resumed", DEADLINE);
    resumed.write("", &lines(0..10));
    assert_eq!(read_ten_with_java(), lines(0..10));
    resumed.write("", &lines(10..20));

    cluster.kill_9("controller-1");
    // A leader that restarts does not continue its term, so every epoch in the gateway's image is old afterwards.
    for broker in ["broker-1", "broker-2", "broker-3"] {
        cluster.crash_and_restart(broker, DEADLINE);
    }
    // librdkafka begins with ListOffsets.
    let mut consumer = python("first_records.py", &[&cluster.bootstrap(), "new", "20"]);
    let new = run(&mut consumer, "", DEADLINE);
    let read = (new.stdout, read_ten_with_java());
    assert_eq!(read, (lines(0..20), lines(10..20)), "{}", new.stderr);

    cluster.start_service("controller-1");
    for topic in topics {
        rest.wait_until_healthy(topic, DEADLINE);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_replica_that_returns_while_the_controllers_are_down_counts_for_min_insync_replicas() {
    let mut cluster = Cluster::start_with("unrecorded-isr", Options::one_controller());
    let rest = cluster.rest();
    rest.create_topic("strict", 1, 3, json!({"min.insync.replicas": "3"}));
    rest.wait_until_healthy("strict", DEADLINE);
    // An orderly stop saves the image, without which the broker could not open its replica again.
    cluster.stop_service("broker-3");
    let once = words("-partitions 1 -records 1 -retries 0 -idempotent=false");
    wait_for("the leader to know the smaller ISR", DEADLINE, || {
        let error = produce(&cluster, "strict", &once, DEADLINE).first_error;
        holds(error.contains("NOT_ENOUGH_REPLICAS"), error)
    });
    cluster.kill_9("controller-1");
    cluster.start_service("broker-3");
    Kcat::of(&cluster, "strict", DEADLINE).write("-X acks=all", "accepted\n");
    let last = Kcat::of(&cluster, "strict", DEADLINE).read("-o -1");
    assert_eq!(last, "accepted\n");
    cluster.start_service("controller-1");
    rest.wait_until_healthy("strict", DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
}

/// The leading controller still responds to heartbeats, but can record no leader.
#[test]
fn a_leader_is_found_while_the_controllers_lack_a_majority() {
    let options = Options {
        controllers: 3,
        ..Options::smallest()
    };
    let mut cluster = Cluster::start_with("no-majority", options);
    let rest = cluster.rest();
    rest.create_topic("single", 1, 1, json!({}));
    rest.wait_until_healthy("single", DEADLINE);
    Kcat::of(&cluster, "single", DEADLINE).write("", "first\n");
    cluster.stop_service("broker-1");
    let kcat = Kcat::of(&cluster, "single", DEADLINE);
    let wait_for_leader = |wanted: i64| {
        wait_for(
            &format!("metadata to show leader {wanted}"),
            DEADLINE,
            || {
                let partition = kcat.metadata()?["topics"][0]["partitions"][0].clone();
                holds(partition["leader"] == wanted, partition)
            },
        );
    };
    wait_for_leader(-1);
    let leader = rest.controller_leader(DEADLINE);
    let followers = (1..=3).filter(|id| *id != leader);
    let followers = Vec::from_iter(followers.map(|id| format!("controller-{id}")));
    followers.iter().for_each(|name| cluster.kill_9(name));
    cluster.start_service("broker-1");
    wait_for_leader(1);
    assert_eq!(kcat.read("-o beginning"), "first\n");
    followers
        .iter()
        .for_each(|name| cluster.start_service(name));
    rest.wait_until_healthy("single", DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
}

/// If each record waited for the creation of the other topic, the deadline would pass.
#[test]
fn a_new_producer_with_a_missing_topic_does_not_wait_for_the_controllers() {
    let options = Options {
        controllers: 3,
        ..Options::smallest()
    };
    let mut cluster = Cluster::start_with("missing-topic", options);
    let rest = cluster.rest();
    rest.create_topic("there", 1, 1, json!({}));
    rest.wait_until_healthy("there", DEADLINE);
    // Without idempotence: no producer has asked this gateway for an id.
    Kcat::of(&cluster, "there", DEADLINE).write("", "first\n");
    let leader = rest.controller_leader(DEADLINE);
    let followers = (1..=3).filter(|id| *id != leader).collect();
    // First the leader has no quorum, then there is no controller.
    for (killed, last_offset) in [(followers, "50"), (vec![leader], "100")] {
        for id in killed {
            cluster.kill_9(&format!("controller-{id}"));
        }
        let mut producer = python("missing_topic.py", &[&cluster.bootstrap(), "there", "50"]);
        let finished = run(&mut producer, "", DEADLINE);
        assert!(!finished.stderr.contains("Telemetry"), "{finished:?}");
        let offsets = finished.output_of_success("the producer");
        assert_eq!(offsets.lines().last(), Some(last_offset));
    }
    for id in 1..=3 {
        cluster.start_service(&format!("controller-{id}"));
    }
    let later = Kcat::of(&cluster, "later", DEADLINE);
    later.write("", "created\n");
    assert_eq!(later.read("-o beginning"), "created\n");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn five_controllers_work_without_two_of_them() {
    let options = Options {
        controllers: 5,
        ..Options::default()
    };
    let mut cluster = Cluster::start_with("five-controllers", options);
    let rest = cluster.rest();
    rest.create_topic("before", 6, 3, json!({}));
    rest.wait_until_healthy("before", DEADLINE);
    let before = fill(&cluster, "before", &[]);
    cluster.kill_9("controller-1");
    cluster.kill_9("controller-2");
    let others = cluster.rest_addresses()[2..].to_vec();
    let rest = Rest::new(others);
    let body = json!({"name": "after", "partition_count": 6, "replication_factor": 3});
    rest.create_topic_in_the_end(&body, DEADLINE);
    rest.wait_until_healthy("after", DEADLINE);
    let after = fill(&cluster, "after", &[]);
    cluster.kill_9_everything();
    cluster.launch();
    for produced in [before, after] {
        cluster.rest().wait_until_healthy(&produced.topic, DEADLINE);
        produced.verify(&cluster);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_controller_leader_that_dies_is_invisible_to_records() {
    let mut cluster = Cluster::start("controller-leader");
    let rest = cluster.rest();
    rest.create_topic("steady", 6, 3, json!({}));
    rest.wait_until_healthy("steady", DEADLINE);
    let arguments = words("-partitions 6 -records 3000000 -until-told -rate 25000 -timeout 100s");
    let running_producer = RunningProducer::start(&cluster, "steady", &arguments);
    running_producer.wait_until_acked(25_000, DEADLINE);
    let name = format!("controller-{}", rest.controller_leader(DEADLINE));
    cluster.kill_9(&name);
    // Metadata can soon be written again, because the other two elect a leader.
    let body = json!({"name": "later", "partition_count": 3, "replication_factor": 3});
    rest.create_topic_in_the_end(&body, DEADLINE);
    cluster.start_service(&name);
    running_producer.wait_until_acked_more(25_000, DEADLINE);
    let produced = running_producer.finish(DEADLINE);
    produced.assert_at_least_acked(50_000);
    produced.verify(&cluster);
    rest.wait_until_healthy("later", DEADLINE);
    cluster.assert_no_panic();
    cluster.stop();
}

/// Stops the writers when dropped, even if the test fails: the scope waits for them.
struct EndOfWrites<'a>(&'a AtomicBool);

impl Drop for EndOfWrites<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Sets a config to one value after the other until `is_over`, and returns the last one that was acknowledged.
fn change_configs(addresses: Vec<String>, topic: &str, is_over: &AtomicBool) -> u64 {
    let rest = Rest::new(addresses);
    let path = format!("/v1/topics/{topic}/configs");
    let mut acked = 0;
    for value in 1.. {
        if is_over.load(Ordering::Acquire) {
            break;
        }
        let body = json!({"configs": {"retention.ms": value.to_string()}});
        match rest.ask(Method::PATCH, &path, Some(&body)) {
            Some(response) if response.status < 300 => acked = value,
            _ => {}
        }
    }
    acked
}

/// A leading controller sends an entry before its own disk has it. If it continued in the same term after a restart,
/// without that entry, the others would keep an entry that it does not have.
#[test]
fn a_leading_controller_killed_while_it_writes_agrees_with_the_others_after_its_restart() {
    const WRITERS: usize = 6;
    const ROUNDS: usize = 6;
    let mut cluster = Cluster::start("leader-back");
    let rest = cluster.rest();
    let topics: Vec<String> = (0..WRITERS)
        .map(|index| format!("changed-{index}"))
        .collect();
    for topic in &topics {
        rest.create_topic(topic, 1, 3, json!({}));
    }
    let is_over = AtomicBool::new(false);
    let addresses = cluster.rest_addresses().to_vec();
    let acked: Vec<u64> = thread::scope(|scope| {
        let end = EndOfWrites(&is_over);
        let spawn = |(index, topic): (usize, &String)| {
            let mut addresses = addresses.clone();
            let count = addresses.len();
            addresses.rotate_left(index % count);
            let is_over = &is_over;
            let topic = topic.clone();
            scope.spawn(move || change_configs(addresses, &topic, is_over))
        };
        let writers: Vec<_> = topics.iter().enumerate().map(spawn).collect();
        let revision = || {
            let revision = rest.get("/v1/cluster")?["revision"].as_u64();
            revision.ok_or_else(|| "no revision".to_owned())
        };
        for _ in 0..ROUNDS {
            let name = format!("controller-{}", rest.controller_leader(DEADLINE));
            cluster.kill_9(&name);
            cluster.start_service(&name);
            let before = wait_for("a controller to answer", DEADLINE, revision);
            wait_for("changes to continue", DEADLINE, || {
                let now = revision()?;
                holds(now > before + 50, format!("{before} and {now}"))
            });
        }
        drop(end);
        let ended = writers.into_iter().map(|writer| writer.join());
        ended
            .map(|acked| acked.expect("a writer that does not panic"))
            .collect()
    });
    cluster.assert_controllers_agree();
    for (topic, acked) in topics.iter().zip(acked) {
        let shown = rest.get(&format!("/v1/topics/{topic}")).expect("the topic");
        let value = &shown["configs"]["retention.ms"];
        // The last change may have been applied without a response.
        let kept: u64 = value
            .as_str()
            .and_then(|text| text.parse().ok())
            .unwrap_or(0);
        assert!(acked > 0 && kept >= acked, "{topic}: {kept} of {acked}");
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_command_for_records_names_the_missing_leader_of_the_controllers_as_a_cause() {
    let mut cluster = Cluster::start("records-without-leader");
    let leader = cluster.rest().controller_leader(DEADLINE);
    let survivor = leader % 3 + 1;
    for id in [survivor % 3 + 1, leader] {
        cluster.kill_9(&format!("controller-{id}"));
    }
    let address = cluster.rest_addresses()[survivor as usize - 1].clone();
    Operator::at(&[address], DEADLINE)
        .assert_fails("topic consume orders", "the controllers have no leader");
    cluster.stop();
}
