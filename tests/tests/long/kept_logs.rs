//! Only an operator deletes a log that has records which a recovery gave up.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::numbered::{read, write};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(90);
const BACKUP: &str = "metadata.backup";

/// Each has all 350 records.
fn wait_for_kept_logs(cluster: &Cluster, count: usize) {
    wait_for("the kept logs", DEADLINE, || {
        let kept = cluster.rest().get("/v1/recovery/kept-logs")?;
        let logs = kept["logs"].as_array().into_iter().flatten();
        let ends = Vec::from_iter(logs.map(|log| &log["log_end_offset"]));
        holds(ends == vec![350; count], &kept)
    });
}

/// Brokers 2 and 3 have 350 records of each topic, and are down. Broker 1 runs, and has 300.
fn with_a_survivor_that_lags(name: &str, topics: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(name, Options::one_controller());
    let operator = Operator::of(&cluster);
    let require_replicas = |topic: &str, count: usize| {
        operator.chronik(&format!(
            "topic alter-config {topic} --set min.insync.replicas={count}"
        ));
    };
    for topic in topics {
        cluster.rest().create_topic(topic, 1, 3, json!({}));
        cluster.rest().wait_until_healthy(topic, DEADLINE);
        require_replicas(topic, 3);
        write(&cluster, topic, 0, 300);
    }
    let backup = cluster.file(BACKUP);
    operator.chronik(&format!("cluster backup --to {}", backup.display()));
    for topic in topics {
        require_replicas(topic, 2);
    }
    cluster.stop_service("broker-1");
    for topic in topics {
        write(&cluster, topic, 300, 50);
    }
    for broker in ["broker-2", "broker-3"] {
        wait_for("the broker to learn of the commits", DEADLINE, || {
            let index = |position: &str| {
                let name = format!("chronik_broker_raft_log_index{{position=\"{position}\"}}");
                cluster.http(broker).metric(&name)
            };
            holds(index("last")? == index("committed")?, broker)
        });
    }
    cluster.stop_service("broker-3");
    cluster.stop_service("broker-2");
    cluster.start_service("broker-1");
    cluster
}

fn recover_on(cluster: &Cluster, brokers: &[i32]) {
    let operator = Operator::of(cluster);
    wait_for("the plan", DEADLINE, || {
        let line = "partition recover --all --dry-run";
        let attempt = operator.run(line);
        holds(attempt.success, attempt.stderr)?;
        let plan = operator.chronik(line);
        let planned = &plan["partitions"][0];
        let replicas = serde_json::from_value::<BTreeSet<i32>>(planned["replicas"].clone());
        let is_right =
            planned["end_offset"] == 300 && replicas.is_ok_and(|ids| ids.iter().eq(brokers));
        holds(is_right, &plan)
    });
    operator.chronik("partition recover --all --yes");
    cluster.rest().wait_until_healthy("orders", DEADLINE);
}

#[test]
fn a_disk_that_turns_up_after_a_recovery_keeps_its_log() {
    let mut cluster = with_a_survivor_that_lags("kept-log-of-lost-disk", &["orders"]);
    let [lost_2, lost_3] = ["broker-2", "broker-3"].map(|broker| {
        let (folder, lost) = (cluster.data_dir().join(broker), cluster.file(broker));
        fs::rename(&folder, &lost).expect("the folder can be moved");
        cluster.start_service(broker);
        (folder, lost)
    });
    recover_on(&cluster, &[1, 2, 3]);
    for (id, (folder, lost)) in [(2, lost_2), (3, lost_3)] {
        let broker = format!("broker-{id}");
        cluster.stop_service(&broker);
        fs::remove_dir_all(&folder).expect("the folder can be removed");
        fs::rename(&lost, &folder).expect("the folder can be moved");
        cluster.start_service(&broker);
        wait_for_kept_logs(&cluster, 1);
        write(&cluster, "orders", 300 + id, 1);
        Operator::of(&cluster).chronik(&format!("broker delete-kept-logs {id} --all --yes"));
        cluster.rest().wait_until_healthy("orders", DEADLINE);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

/// Broker 2 has seen the recovery before the restore. Broker 3 is down until after it. Both keep their logs.
fn restored_to_before_a_recovery(name: &str, topics: &[&str]) -> Cluster {
    let mut cluster = with_a_survivor_that_lags(name, topics);
    let operator = Operator::of(&cluster);
    recover_on(&cluster, &[1]);
    for topic in topics {
        write(&cluster, topic, 1000, 10);
    }
    cluster.start_service("broker-2");
    wait_for_kept_logs(&cluster, topics.len());
    cluster.restore_controller(&cluster.file(BACKUP));
    cluster.start_service("broker-3");
    wait_for_kept_logs(&cluster, 2 * topics.len());
    for topic in topics {
        // A partition without a leader would return to its one replica from before the restore.
        cluster.rest().wait_for_leader(topic, 0);
    }
    operator.chronik("topic recover --all --yes");
    cluster
}

fn wait_for_replicas(cluster: &Cluster, count: usize) {
    wait_for("the assignment", DEADLINE, || {
        let partition = cluster.rest().partition("orders", 0)?;
        holds(partition.replicas.len() == count, format!("{partition:?}"))
    });
}

#[test]
fn logs_from_before_a_forgotten_recovery_outlast_a_move_away_and_back() {
    let mut cluster = restored_to_before_a_recovery("kept-log-and-moves", &["orders"]);
    let operator = Operator::of(&cluster);
    operator.chronik("partition reassign orders:0=1 --yes");
    wait_for_replicas(&cluster, 1);
    wait_for_kept_logs(&cluster, 2);
    operator.chronik("partition reassign orders:0=1,2,3");
    wait_for_replicas(&cluster, 3);
    wait_for_kept_logs(&cluster, 2);
    for id in [2, 3] {
        operator.chronik(&format!("broker delete-kept-logs {id} --all --yes"));
    }
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    // A leader that has trimmed its log could not contradict it a second time.
    assert_eq!(cluster.log("broker-3").matches("replica stops").count(), 1);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_restore_from_before_a_recovery_does_not_merge_its_two_histories() {
    let mut cluster = restored_to_before_a_recovery("kept-log-and-restore", &["orders"]);
    let operator = Operator::of(&cluster);
    // Without broker 1, the other two must not go on with their history.
    for broker in ["broker-1", "broker-2", "broker-3"] {
        cluster.stop_service(broker);
    }
    cluster.start_service("broker-2");
    cluster.start_service("broker-3");
    wait_for_kept_logs(&cluster, 2);
    cluster.start_service("broker-1");
    for id in [2, 3] {
        operator.chronik(&format!("broker delete-kept-logs {id} --all --yes"));
    }
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    cluster.stop_service("broker-1");
    write(&cluster, "orders", 1010, 1);
    let expected = Vec::from_iter((0..300).chain(1000..1011));
    assert_eq!(read(&cluster, "orders"), expected);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn each_replica_of_a_deleted_log_is_refilled_even_after_a_kill() {
    let topics = ["orders", "prices"];
    let mut cluster = restored_to_before_a_recovery("kept-logs-of-two", &topics);
    let operator = Operator::of(&cluster);
    let delete = |id: i32| format!("broker delete-kept-logs {id} --all --yes");
    // With a folder in the place of its temporary file, a broker cannot save the list of stopped replicas.
    let obstacles = ["broker-2", "broker-3"].map(|broker| {
        let obstacle = cluster.data_dir().join(broker).join("contradicted.new");
        fs::create_dir(&obstacle).expect("the folder can be created");
        obstacle
    });
    operator.assert_fails(&delete(2), "has deleted nothing");
    wait_for_kept_logs(&cluster, 4);
    // Broker 3 has listed its replicas before.
    operator.chronik(&delete(3));
    cluster.kill_9("broker-3");
    for obstacle in obstacles {
        fs::remove_dir(obstacle).expect("the folder can be removed");
    }
    cluster.start_service("broker-3");
    // Its new replicas cannot be refilled before they have heard those of broker 2.
    wait_for("the list to be empty", DEADLINE, || {
        let list = cluster.data_dir().join("broker-3/contradicted");
        let list = fs::read_to_string(list).map_err(|error| error.to_string())?;
        holds(list.is_empty(), &list)
    });
    cluster.kill_9("broker-3");
    cluster.start_service("broker-3");
    operator.chronik(&delete(2));
    for topic in topics {
        cluster.rest().wait_until_healthy(topic, DEADLINE);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn the_log_of_a_later_recovery_is_not_offered_for_deletion() {
    let mut cluster = restored_to_before_a_recovery("kept-log-recovered", &["orders"]);
    let operator = Operator::of(&cluster);
    let obstacle = cluster.data_dir().join("broker-3/contradicted.new");
    fs::create_dir(&obstacle).expect("the folder can be created");
    cluster.stop_service("broker-1");
    cluster.stop_service("broker-2");
    wait_for("the plan", DEADLINE, || {
        let attempt = operator.run("partition recover --all --dry-run");
        holds(attempt.stdout.contains("350"), format!("{attempt:?}"))
    });
    operator.assert_fails("partition recover --all --yes", "no leader yet");
    wait_for_kept_logs(&cluster, 0);
    fs::remove_dir(obstacle).expect("the folder can be removed");
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    assert_eq!(read(&cluster, "orders"), Vec::from_iter(0..350));
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_move_waits_until_an_operator_has_deleted_a_kept_log() {
    let mut cluster = with_a_survivor_that_lags("kept-log-and-move", &["orders"]);
    let operator = Operator::of(&cluster);
    recover_on(&cluster, &[1]);
    cluster.start_service("broker-2");
    wait_for_kept_logs(&cluster, 1);

    operator.chronik("partition reassign orders:0=2 --yes");
    wait_for_replicas(&cluster, 2);
    wait_for_kept_logs(&cluster, 1);
    operator.chronik("broker delete-kept-logs 2 --all --yes");
    wait_for_replicas(&cluster, 1);
    cluster.assert_no_panic();
    cluster.stop();
}
