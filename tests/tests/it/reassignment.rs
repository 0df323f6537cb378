//! Replicas move while clients write and read, whatever is killed meanwhile, and Kafka's own tools start, follow and
//! cancel moves.

use std::collections::BTreeSet;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::history::AgedLogs;
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools};
use chronik_tests::keyed::CleanupPolicy;
use chronik_tests::ledger::RunningProducer;
use chronik_tests::numbered::{read, write};
use chronik_tests::operator::Operator;
use chronik_tests::rest::Rest;
use chronik_tests::tools::{run_franz_go, words};
use chronik_tests::wait::{holds, wait_for};
use reqwest::Method;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(120);
const PRODUCE_DEADLINE: Duration = Duration::from_secs(300);

fn cluster(name: &str, brokers: u16) -> Cluster {
    let options = Options {
        brokers,
        ..Options::default().with_busy_maintenance()
    };
    Cluster::start_with(name, options)
}

/// Creates a topic of small segments, with these replicas for each partition.
fn create_on(rest: &Rest, topic: &str, assignments: &[Vec<i64>]) {
    let body = json!({
        "name": topic, "assignments": assignments, "timeout_ms": 60_000,
        "configs": {
            "min.insync.replicas": if assignments[0].len() > 2 { "2" } else { "1" },
            "segment.bytes": "1048576",
        },
    });
    let response = rest.ask(Method::POST, "/v1/topics", Some(&body));
    let response = response.expect("a controller answers");
    assert!(response.status < 300, "{response:?}");
}

/// The moves of a topic's partitions, as REST and Kafka's tool take them.
fn moves(topic: &str, targets: &[Vec<i64>]) -> Vec<Value> {
    let one = |(index, ids): (usize, &Vec<i64>)| json!({"topic": topic, "partition": index, "replicas": ids});
    targets.iter().enumerate().map(one).collect()
}

fn ask_to_move(rest: &Rest, topic: &str, targets: &[Vec<i64>]) {
    let body = json!({ "partitions": moves(topic, targets) });
    let response = rest.ask(Method::POST, "/v1/reassignments", Some(&body));
    let response = response.expect("a controller answers");
    assert_eq!(response.status, 200, "{response:?}");
    let refused = |one: &Value| !one["problem"].is_null();
    let results = response.body["partitions"].as_array().cloned();
    assert!(
        !results.unwrap_or_default().iter().any(refused),
        "{response:?}"
    );
}

/// Waits until no move is left and the topic has exactly the target replicas.
fn wait_until_at(rest: &Rest, topic: &str, targets: &[Vec<i64>]) {
    wait_for(&format!("{topic} to be moved"), DEADLINE, || {
        let moves = rest.get("/v1/reassignments")?;
        let of_topic = moves["reassignments"].as_array().into_iter().flatten();
        let left = of_topic.filter(|one| one["topic"] == topic).count();
        let partitions = rest.partitions(topic)?;
        let at: Vec<Vec<i64>> = partitions.iter().map(|p| p.replicas.clone()).collect();
        holds(left == 0 && at == targets, format!("{moves} {at:?}"))?;
        let healthy = partitions.iter().all(|partition| partition.is_healthy());
        holds(healthy, format!("{partitions:?}"))
    });
}

/// Replicas for `count` partitions, `factor` for each, taken from `ids` in turn.
fn rotated(ids: &[i64], count: usize, factor: usize) -> Vec<Vec<i64>> {
    let replicas =
        |index: usize| (0..factor).map(move |position| ids[(index + position) % ids.len()]);
    (0..count).map(|index| replicas(index).collect()).collect()
}

#[test]
fn every_partition_moves_under_load_and_nothing_is_lost_or_repeated() {
    let mut cluster = cluster("reassign", 4);
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    create_on(&rest, "moved", &rotated(&[1, 2, 3], 6, 3));
    // This topic keeps none of its old replicas.
    create_on(&rest, "disjoint", &rotated(&[1, 2], 2, 2));
    let arguments = words("-until-told -records 3000000 -rate 8000 -timeout 290s");
    let with =
        |partitions: &'static str| [vec!["-partitions", partitions], arguments.clone()].concat();
    let producers = [
        RunningProducer::start(&cluster, "moved", &with("6")),
        RunningProducer::start(&cluster, "disjoint", &with("2")),
    ];
    for producer in &producers {
        producer.wait_until_acked(10_000, PRODUCE_DEADLINE);
    }
    let (moved, disjoint) = (rotated(&[4, 3, 2], 6, 3), rotated(&[3, 4], 2, 2));
    AgedLogs::move_to(&rest, &[4, 3, 2]).unwrap();
    ask_to_move(&rest, "moved", &moved);
    ask_to_move(&rest, "disjoint", &disjoint);
    wait_until_at(&rest, "moved", &moved);
    wait_until_at(&rest, "disjoint", &disjoint);
    wait_for("broker 1 to delete its replicas", DEADLINE, || {
        let count = cluster.metric("broker-1", "chronik_broker_replicas")?;
        holds(count == 0.0, format!("{count} replicas"))
    });
    // The producers outlast the moves.
    for producer in &producers {
        producer.wait_until_acked_more(10_000, PRODUCE_DEADLINE);
    }
    for producer in producers {
        let produced = producer.finish(PRODUCE_DEADLINE);
        produced.verify(&cluster);
        produced.assert_at_least_acked(20_000);
    }
    history.verify(&cluster);
    cluster.assert_sound();
    cluster.stop();
}

#[test]
fn a_move_continues_after_kill_9_of_leader_target_and_controller() {
    let mut cluster = cluster("reassign-kill", 4);
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    create_on(&rest, "moved", &rotated(&[1, 2, 3], 6, 3));
    let arguments = ["-partitions", "6", "-records", "400000", "-timeout", "290s"];
    let producer = RunningProducer::start(&cluster, "moved", &arguments);
    producer.wait_until_acked(100_000, PRODUCE_DEADLINE);
    let targets = rotated(&[4, 3, 2], 6, 3);
    AgedLogs::move_to(&rest, &[4, 3, 2]).unwrap();
    ask_to_move(&rest, "moved", &targets);
    cluster.kill_9("broker-4");
    cluster.kill_9("controller-1");
    cluster.kill_9("broker-1");
    // The other controllers may apply the moves only after they have elected a leader.
    wait_for("a move that the kills have interrupted", DEADLINE, || {
        let left = rest.count_in_state("moved", "reassigning")?;
        holds(left > 0, "no partition is being moved")
    });
    cluster.start_service("broker-4");
    cluster.start_service("controller-1");
    cluster.start_service("broker-1");
    wait_until_at(&rest, "moved", &targets);
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.verify(&cluster);
    produced.assert_all_acked(400_000);
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_cancelled_move_returns_to_the_old_replicas() {
    let mut cluster = cluster("reassign-cancel", 4);
    let rest = cluster.rest();
    let home = rotated(&[1, 2, 3], 4, 3);
    create_on(&rest, "home", &home);
    let arguments = ["-partitions", "4", "-records", "60000", "-timeout", "290s"];
    let producer = RunningProducer::start(&cluster, "home", &arguments);
    producer.wait_until_acked(10_000, PRODUCE_DEADLINE);
    // The move cannot complete while its target is down.
    cluster.kill_9("broker-4");
    ask_to_move(&rest, "home", &rotated(&[4, 3, 2], 4, 3));
    wait_for("the broker to be fenced", DEADLINE, || {
        let broker = rest.get("/v1/brokers/4")?;
        holds(broker["fenced"] == true, broker.to_string())
    });
    assert_eq!(rest.count_in_state("home", "reassigning"), Ok(4));
    let response = rest.ask(Method::DELETE, "/v1/reassignments?topic=home", None);
    let response = response.expect("a controller answers");
    assert_eq!(response.status, 200, "{response:?}");
    wait_until_at(&rest, "home", &home);
    cluster.start_service("broker-4");
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.verify(&cluster);
    produced.assert_all_acked(60_000);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn kafkas_own_tools_move_list_verify_cancel_and_elect() {
    let mut cluster = cluster("kafka-reassign", 4);
    let (rest, tools) = (cluster.rest(), KafkaTools::start(&cluster));
    create_on(&rest, "tool", &rotated(&[1, 2, 3], 3, 3));
    let plan = cluster.file("plan.json");
    let write_plan = |targets: &[Vec<i64>]| {
        let text = json!({"version": 1, "partitions": moves("tool", targets)}).to_string();
        std::fs::write(&plan, text).expect("the folder is writable");
    };
    let path = plan.to_string_lossy().into_owned();
    let class = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
    let ok = |arguments: &[&str]| tools.ok(class, arguments);
    let targets = rotated(&[4, 3, 2], 3, 3);
    write_plan(&targets);
    let execute = ["--execute", "--reassignment-json-file", &path];
    let started = ok(&[&execute[..], &["--throttle", "1000000"]].concat());
    let is_throttled = || {
        let line = words("--entity-type brokers --entity-name 4 --describe");
        let configs = tools.ok(CONFIGS, &line);
        configs.contains("follower.replication.throttled.rate=1000000")
    };
    assert!(is_throttled());
    wait_until_at(&rest, "tool", &targets);
    // The gateway gets the news a moment later than the controllers.
    wait_for("the tool to see all three moves", DEADLINE, || {
        let verified = ok(&["--verify", "--reassignment-json-file", &path]);
        holds(verified.matches("is completed").count() == 3, verified)
    });
    assert!(!is_throttled());
    // The plan that the tool prints for a rollback names the brokers' folders.
    let rollback = started.lines().find(|line| line.starts_with('{'));
    let rollback = rollback.expect("the tool prints a plan");
    assert!(rollback.contains("broker-1"), "{rollback}");
    std::fs::write(&plan, rollback).expect("the folder is writable");
    ok(&execute);
    wait_until_at(&rest, "tool", &rotated(&[1, 2, 3], 3, 3));
    ask_to_move(&rest, "tool", &targets);
    wait_until_at(&rest, "tool", &targets);
    wait_for("the tool to list no move", DEADLINE, || {
        let listed = ok(&["--list"]);
        holds(listed.contains("No partition reassignments found"), listed)
    });

    // Without a majority of its old replicas, a partition cannot move. The plan names live brokers only, because the
    // tool requires that.
    cluster.kill_9("broker-2");
    cluster.kill_9("broker-3");
    wait_for("the partitions to be reported offline", DEADLINE, || {
        let offline = rest.count_in_state("tool", "offline")?;
        holds(offline == 3, format!("{offline}"))
    });
    write_plan(&[vec![1, 4], vec![1, 4], vec![1, 4]]);
    ok(&["--execute", "--reassignment-json-file", &path]);
    wait_for("the tool to list the moves", DEADLINE, || {
        let listed = ok(&["--list"]);
        let all = ["tool-0", "tool-1", "tool-2"];
        holds(all.iter().all(|one| listed.contains(one)), listed)
    });
    ok(&["--cancel", "--reassignment-json-file", &path]);
    cluster.start_service("broker-2");
    cluster.start_service("broker-3");
    wait_until_at(&rest, "tool", &targets);
    rest.wait_until_healthy("tool", DEADLINE);

    let elect = |kind: &str| {
        let line = format!("--election-type {kind} --topic tool --partition 0");
        let class = "org.apache.kafka.tools.LeaderElectionCommand";
        tools.run(class, &words(&line))
    };
    let first = elect("preferred");
    assert!(first.success, "{first:?}");
    let unclean = elect("unclean");
    let told = format!("{}{}", unclean.stdout, unclean.stderr);
    assert!(told.contains("majority"), "{unclean:?}");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_broker_is_drained_decommissioned_and_removed_under_load() {
    let mut cluster = cluster("drain", 4);
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    rest.create_topic("drained", 12, 3, CleanupPolicy::Never.configs());
    rest.wait_until_healthy("drained", DEADLINE);
    let arguments = words("-partitions 12 -records 3000000 -until-told -rate 10000 -timeout 290s");
    let producer = RunningProducer::start(&cluster, "drained", &arguments);
    producer.wait_until_acked(20_000, PRODUCE_DEADLINE);
    let drain = |body: Value| {
        let response = rest.ask(Method::POST, "/v1/brokers/2/drain", Some(&body));
        response.expect("a controller answers")
    };
    let wait_until_done = || {
        wait_for("the drain to be done", DEADLINE, || {
            let drain = rest.get("/v1/brokers/2/drain")?;
            holds(drain["done"] == true, drain.to_string())
        });
    };
    assert_eq!(drain(json!({})).status, 200);
    wait_until_done();
    let led = |rest: &Rest| -> BTreeSet<i64> {
        let partitions = rest.partitions("drained").expect("REST answers");
        partitions.iter().filter_map(|p| p.leader).collect()
    };
    wait_for("the others to lead", DEADLINE, || {
        let led = led(&rest);
        holds(led == BTreeSet::from([1, 3, 4]), format!("{led:?}"))
    });
    let undrained = rest.ask(Method::DELETE, "/v1/brokers/2/drain", None);
    assert_eq!(undrained.expect("an answer").status, 200);
    wait_for("leaders to come back", DEADLINE, || {
        holds(led(&rest).contains(&2), format!("{:?}", led(&rest)))
    });

    assert_eq!(drain(json!({"decommission": true})).status, 200);
    wait_until_done();
    // Three brokers are left for three replicas, so no other one may go.
    let body = json!({"decommission": true});
    let refused = rest.ask(Method::POST, "/v1/brokers/3/drain", Some(&body));
    assert_eq!(refused.expect("an answer").status, 409);
    let alive = rest.ask(Method::DELETE, "/v1/brokers/2", None);
    assert_eq!(alive.expect("an answer").status, 409, "it still runs");
    cluster.kill_9("broker-2");
    wait_for("the broker to be unregistered", DEADLINE, || {
        let gone = rest.ask(Method::DELETE, "/v1/brokers/2", None);
        let status = gone.map(|response| response.status);
        holds(status == Some(204), format!("{status:?}"))
    });
    // The producer outlasts all of it.
    producer.wait_until_acked_more(10_000, PRODUCE_DEADLINE);
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.verify(&cluster);
    produced.assert_at_least_acked(20_000);
    rest.wait_until_healthy("drained", DEADLINE);
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_broker_with_an_empty_disk_is_refilled_by_itself() {
    let mut cluster = cluster("empty-disk", 3);
    let history = AgedLogs::begin(&cluster);
    let rest = cluster.rest();
    rest.create_topic("refilled", 6, 3, CleanupPolicy::Never.configs());
    let arguments = ["-partitions", "6", "-records", "300000", "-timeout", "290s"];
    let producer = RunningProducer::start(&cluster, "refilled", &arguments);
    producer.wait_until_acked(50_000, PRODUCE_DEADLINE);
    let epoch_of_3 = || -> Result<u64, String> {
        let brokers = rest.get("/v1/brokers")?;
        let all = brokers["brokers"].as_array().into_iter().flatten();
        let mut epochs = all.filter(|broker| broker["broker_id"] == 3);
        let epoch = epochs.next().and_then(|b| b["broker_epoch"].as_u64());
        epoch.ok_or_else(|| brokers.to_string())
    };
    let epoch_before = epoch_of_3().expect("it is registered");
    cluster.kill_9("broker-3");
    std::fs::remove_dir_all(cluster.data_dir().join("broker-3")).expect("its data is there");
    cluster.start_service("broker-3");
    let produced = producer.finish(PRODUCE_DEADLINE);
    produced.assert_all_acked(300_000);
    // Until the broker has registered again, the controllers may still show its old state.
    wait_for("the broker to register again", DEADLINE, || {
        let epoch = epoch_of_3()?;
        holds(epoch > epoch_before, epoch)
    });
    rest.wait_until_healthy("refilled", DEADLINE);
    // The two brokers left, one of them with the new replicas, must be a working majority.
    cluster.kill_9("broker-1");
    produced.verify(&cluster);
    let more = ["-topic", "refilled", "-count", "20"];
    run_franz_go("probe", &cluster.bootstrap(), &more, DEADLINE);
    cluster.start_service("broker-1");
    rest.wait_until_healthy("refilled", DEADLINE);
    history.verify(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

/// Waits until exactly these brokers are in sync.
fn wait_for_isr(rest: &Rest, topic: &str, isr: &[i64]) {
    wait_for(&format!("{isr:?} to be in sync"), DEADLINE, || {
        let partition = rest.partition(topic, 0)?;
        holds(partition.isr == isr, format!("{partition:?}"))
    });
}

/// Five brokers that keep their sessions after a kill, because moves start only to brokers that have one.
fn cluster_with_long_sessions(name: &str) -> Cluster {
    let options = Options {
        brokers: 5,
        ..Options::one_controller()
    };
    let options = options.with_setting("CHRONIK_CONTROLLER_SESSION_TIMEOUT_MS", 60_000);
    Cluster::start_with(name, options)
}

#[test]
fn new_replicas_vote_while_a_move_waits_for_another_broker() {
    let mut cluster = cluster_with_long_sessions("refill-during-move");
    let rest = cluster.rest();
    // Broker 1 keeps the first topic and gives up the second. The third one moves to two brokers.
    let moves = [
        ("stays", [2, 1, 5]),
        ("leaves", [2, 3, 5]),
        ("two", [3, 4, 5]),
    ];
    for (topic, _) in moves {
        create_on(&rest, topic, &[vec![3, 2, 1]]);
        write(&cluster, topic, 0, 100);
    }
    cluster.kill_9("broker-5");
    let start = |(topic, target): (&str, [i64; 3])| {
        ask_to_move(&rest, topic, &[target.to_vec()]);
        wait_for("the move to start", DEADLINE, || {
            let partition = rest.partition(topic, 0)?;
            holds(partition.replicas.contains(&5), format!("{partition:?}"))
        });
    };
    start(moves[0]);
    start(moves[1]);
    cluster.stop_service("broker-1");
    start(moves[2]);
    std::fs::remove_dir_all(cluster.data_dir().join("broker-1")).expect("its data is there");
    cluster.start_service("broker-1");
    wait_for_isr(&rest, "stays", &[1, 2, 3]);
    wait_for_isr(&rest, "leaves", &[1, 2, 3]);
    wait_for_isr(&rest, "two", &[2, 3, 4]);
    cluster.kill_9("broker-2");
    for (topic, _) in moves {
        write(&cluster, topic, 100, 10);
    }

    cluster.start_service("broker-2");
    cluster.start_service("broker-5");
    for (topic, target) in moves {
        wait_until_at(&rest, topic, &[target.to_vec()]);
        assert_eq!(read(&cluster, topic), Vec::from_iter(0..110));
    }
    cluster.assert_no_panic();
    cluster.stop();
}

/// Has 100 records in "orders", which moves from brokers 1, 2 and 3 to 1, 4 and 5. Broker 5 is down. Broker 4 has
/// taken the place of broker 2, which is down too.
fn cluster_with_half_a_move(name: &str) -> Cluster {
    let mut cluster = cluster_with_long_sessions(name);
    let rest = cluster.rest();
    create_on(&rest, "orders", &[vec![1, 2, 3]]);
    write(&cluster, "orders", 0, 100);
    rest.wait_until_healthy("orders", DEADLINE);
    cluster.stop_service("broker-2");
    cluster.kill_9("broker-5");
    ask_to_move(&rest, "orders", &[vec![1, 4, 5]]);
    wait_for_isr(&rest, "orders", &[1, 3, 4]);
    cluster
}

#[test]
fn a_replaced_replica_votes_again_when_the_new_one_fails() {
    let mut cluster = cluster_with_half_a_move("replaced-votes-again");
    let rest = cluster.rest();
    cluster.start_service("broker-2");
    cluster.kill_9("broker-4");
    wait_for_isr(&rest, "orders", &[1, 2, 3]);
    cluster.kill_9("broker-3");
    write(&cluster, "orders", 100, 10);

    cluster.start_service("broker-4");
    cluster.start_service("broker-5");
    wait_until_at(&rest, "orders", &[vec![1, 4, 5]]);
    assert_eq!(read(&cluster, "orders"), Vec::from_iter(0..110));
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_recovery_counts_no_replica_that_was_replaced_while_it_was_down() {
    let mut cluster = cluster_with_half_a_move("replaced-is-no-majority");
    write(&cluster, "orders", 100, 10);
    // Each stop ends a session, so that an empty folder may register.
    for broker in ["broker-4", "broker-1", "broker-3"] {
        cluster.stop_service(broker);
    }
    for broker in ["broker-1", "broker-4"] {
        std::fs::remove_dir_all(cluster.data_dir().join(broker)).expect("its data is there");
    }
    for broker in ["broker-1", "broker-2", "broker-3", "broker-4"] {
        cluster.start_service(broker);
    }
    let plan = wait_for("the brokers to answer for the plan", DEADLINE, || {
        let plan = cluster.rest().get("/v1/recovery/partitions")?;
        holds(plan["unreachable_brokers"] == json!([5]), &plan).map(|()| plan)
    });
    assert_eq!(plan["partitions"][0]["has_majority"], false, "{plan}");
    Operator::of(&cluster).chronik("partition recover --all --yes");
    assert_eq!(read(&cluster, "orders"), Vec::from_iter(0..110));
    cluster.assert_no_panic();
    cluster.stop();
}
