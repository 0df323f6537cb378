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

fn wait_for_kept_log(cluster: &Cluster) {
    wait_for("the kept log", DEADLINE, || {
        let answer = cluster.rest().get("/v1/recovery/kept-logs")?;
        holds(answer["logs"][0]["log_end_offset"] == 350, &answer)
    });
}

fn wait_for_both_kept_logs(cluster: &Cluster) {
    wait_for("both logs to be kept", DEADLINE, || {
        let kept = cluster.rest().get("/v1/recovery/kept-logs")?;
        let ends = [0, 1].map(|at| &kept["logs"][at]["log_end_offset"]);
        holds(ends == [350; 2], &kept)
    });
}

/// Brokers 2 and 3 have 350 records, and are down. Broker 1 runs, and has 300.
fn with_a_survivor_that_lags(name: &str) -> Cluster {
    let mut cluster = Cluster::start_with(name, Options::one_controller());
    let operator = Operator::of(&cluster);
    cluster.rest().create_topic("orders", 1, 3, json!({}));
    cluster.rest().wait_until_healthy("orders", DEADLINE);
    operator.chronik("topic alter-config orders --set min.insync.replicas=3");
    write(&cluster, "orders", 0, 300);
    let backup = cluster.file(BACKUP);
    operator.chronik(&format!("cluster backup --to {}", backup.display()));
    operator.chronik("topic alter-config orders --set min.insync.replicas=2");
    cluster.stop_service("broker-1");
    write(&cluster, "orders", 300, 49);
    // With this record, the follower learns that the others are committed.
    write(&cluster, "orders", 349, 1);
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
    let mut cluster = with_a_survivor_that_lags("kept-log-of-lost-disk");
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
        wait_for_kept_log(&cluster);
        write(&cluster, "orders", 300 + id, 1);
        Operator::of(&cluster).chronik(&format!("broker delete-kept-logs {id} --all --yes"));
        cluster.rest().wait_until_healthy("orders", DEADLINE);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

/// Broker 2 has seen the recovery before the restore. Broker 3 is down until after it. Both keep their logs.
fn restored_to_before_a_recovery(name: &str) -> Cluster {
    let mut cluster = with_a_survivor_that_lags(name);
    let operator = Operator::of(&cluster);
    recover_on(&cluster, &[1]);
    write(&cluster, "orders", 1000, 10);
    cluster.start_service("broker-2");
    wait_for_kept_log(&cluster);
    cluster.restore_controller(&cluster.file(BACKUP));
    cluster.start_service("broker-3");
    wait_for_both_kept_logs(&cluster);
    // A partition without a leader would return to its one replica from before the restore.
    cluster.rest().wait_for_leader("orders", 0);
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
    let mut cluster = restored_to_before_a_recovery("kept-log-and-moves");
    let operator = Operator::of(&cluster);
    operator.chronik("partition reassign orders:0=1");
    wait_for_replicas(&cluster, 1);
    wait_for_both_kept_logs(&cluster);
    operator.chronik("partition reassign orders:0=1,2,3");
    wait_for_replicas(&cluster, 3);
    wait_for_both_kept_logs(&cluster);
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
    let mut cluster = restored_to_before_a_recovery("kept-log-and-restore");
    let operator = Operator::of(&cluster);
    // Without broker 1, the other two must not go on with their history.
    for broker in ["broker-1", "broker-2", "broker-3"] {
        cluster.stop_service(broker);
    }
    cluster.start_service("broker-2");
    cluster.start_service("broker-3");
    wait_for_both_kept_logs(&cluster);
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
fn a_move_waits_until_an_operator_has_deleted_a_kept_log() {
    let mut cluster = with_a_survivor_that_lags("kept-log-and-move");
    let operator = Operator::of(&cluster);
    recover_on(&cluster, &[1]);
    cluster.start_service("broker-2");
    wait_for_kept_log(&cluster);

    operator.chronik("partition reassign orders:0=2");
    wait_for_replicas(&cluster, 2);
    wait_for_kept_log(&cluster);
    operator.chronik("broker delete-kept-logs 2 --all --yes");
    wait_for_replicas(&cluster, 1);
    cluster.assert_no_panic();
    cluster.stop();
}
