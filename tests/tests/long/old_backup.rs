//! Controllers that are restored from an old backup lose no records, if the operator follows docs/controllers.md.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::log_files;
use chronik_tests::numbered::{read, write};
use chronik_tests::operator::Operator;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(90);

#[test]
fn a_partition_whose_majority_moved_after_the_backup_comes_back_with_all_records() {
    let options = Options {
        brokers: 5,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("backup-before-move", options);
    let operator = Operator::of(&cluster);
    create(&cluster, "orders", json!({}));
    write(&cluster, "orders", 0, 300);
    let backup = back_up(&cluster);
    operator.chronik("partition reassign orders:0=1,4,5");
    wait_until_led_by_first(&cluster, "orders", [1, 4, 5]);
    write(&cluster, "orders", 300, 300);

    // These two stay down until brokers 4 and 5 have closed their replicas. Otherwise the partition could move back
    // by itself, if 2 and 3 happened to register first.
    for broker in ["broker-2", "broker-3"] {
        wait_for(&format!("{broker} to delete its log"), DEADLINE, || {
            let left = log_files::folders(&cluster, broker);
            holds(left.is_empty(), format!("{left:?}"))
        });
        cluster.stop_service(broker);
    }
    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[2, 3]);
    cluster.expect_metrics("broker", "logs_kept = 2");
    cluster.start_service("broker-2");
    cluster.start_service("broker-3");

    let plan = wait_for_plan(&cluster, Deletions::Paused, &[]);
    assert_eq!(plan["topics"][0]["name"], "orders", "{plan}");
    assert_eq!(plan["topics"][0]["moved_count"], 1, "{plan}");
    recover_all(&cluster);
    wait_until_led_by_first(&cluster, "orders", [1, 4, 5]);
    write(&cluster, "orders", 600, 10);
    assert_has_all(&cluster, "orders", 610);
    wait_until_cluster_is_healthy(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_moved_partition_is_brought_back_if_one_of_its_remaining_disks_is_lost_too() {
    let options = Options {
        brokers: 4,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("backup-move-and-disk", options);
    create(&cluster, "orders", json!({}));
    let backup = back_up(&cluster);
    Operator::of(&cluster).chronik("partition reassign orders:0=1,2,4");
    wait_until_led_by_first(&cluster, "orders", [1, 2, 4]);
    write(&cluster, "orders", 0, 300);

    // Until broker 2 registers, the partition seems able to move back with brokers 1 and 2.
    for broker in ["broker-2", "broker-3"] {
        cluster.kill_9(broker);
    }
    std::fs::remove_dir_all(cluster.data_dir().join("broker-2")).expect("the folder exists");
    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[2, 3]);
    cluster.start_service("broker-2");
    cluster.start_service("broker-3");

    let plan = wait_for_plan(&cluster, Deletions::Paused, &[]);
    assert_eq!(plan["topics"][0]["moved_count"], 1, "{plan}");
    recover_all(&cluster);
    wait_until_led_by_first(&cluster, "orders", [1, 2, 4]);
    assert_has_all(&cluster, "orders", 300);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_broker_that_missed_a_restore_deletes_a_recovered_replica_that_has_moved_since() {
    let options = Options {
        brokers: 4,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("backup-and-moved-away", options);
    let operator = Operator::of(&cluster);
    let backup = back_up(&cluster);
    create(&cluster, "newer", json!({}));
    write(&cluster, "newer", 0, 300);
    wait_for_plan(&cluster, Deletions::Running, &[]);
    cluster.stop_service("broker-3");
    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[3]);
    operator.chronik("topic recover newer --yes");
    operator.chronik("topic recover --all --keep-restored --yes");
    cluster.rest().wait_for_leader("newer", 0);
    operator.chronik("partition reassign newer:0=1,2,4");
    wait_until_led_by_first(&cluster, "newer", [1, 2, 4]);

    assert!(!log_files::folders(&cluster, "broker-3").is_empty());
    cluster.start_service("broker-3");
    wait_for("broker 3 to delete its log", DEADLINE, || {
        let left = log_files::folders(&cluster, "broker-3");
        holds(left.is_empty(), format!("{left:?}"))
    });
    wait_until_cluster_is_healthy(&cluster);
    assert_has_all(&cluster, "newer", 300);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_move_of_an_older_copy_does_not_delete_the_only_log_with_the_later_records() {
    let mut cluster = Cluster::start_with("backup-with-a-broker", Options::one_controller());
    let (operator, rest) = (Operator::of(&cluster), cluster.rest());
    let move_to = |broker: i64| {
        operator.chronik(&format!("partition reassign single:0={broker}"));
        wait_for("the move to end", DEADLINE, || {
            let partition = rest.partition("single", 0)?;
            holds(partition.replicas == [broker], format!("{partition:?}"))
        });
    };
    rest.create_topic_in_the_end(&json!({"name": "single", "assignments": [[1]]}), DEADLINE);
    write(&cluster, "single", 0, 100);
    // The controller and broker 1 share a machine, which is backed up and later restored.
    let backup = back_up(&cluster);
    let (folder, copy) = (cluster.data_dir().join("broker-1"), cluster.file("copy"));
    cluster.stop_service("broker-1");
    let copied = Command::new("cp").arg("-a").args([&folder, &copy]).status();
    assert!(copied.expect("cp runs").success());
    cluster.start_service("broker-1");
    move_to(2);
    write(&cluster, "single", 100, 100);
    cluster.kill_9("broker-1");
    std::fs::remove_dir_all(&folder).expect("the folder exists");
    std::fs::rename(&copy, &folder).expect("the copy exists");
    cluster.restore_controller(&backup);
    cluster.start_service("broker-1");
    wait_for_plan(&cluster, Deletions::Paused, &[]);

    rest.wait_for_leader("single", 0);
    move_to(3);
    // Broker 2 has acted on the end of the move when it responds.
    wait_for_plan(&cluster, Deletions::Paused, &[]);
    assert!(!cluster.log("broker-2").contains("deleting a replica log"));
    let kept = rest
        .get("/v1/recovery/kept-logs")
        .expect("the kept logs are listed");
    let log = &kept["logs"][0];
    assert!(
        log["broker_id"] == 2 && log["log_end_offset"] == 200,
        "{kept}"
    );
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_leader_with_an_empty_disk_applies_no_retention_until_an_operator_decides() {
    let settings = [("RETENTION_CHECK_INTERVAL_MS", "100")];
    let mut cluster = Cluster::with_log_settings("backup-and-empty-disk", &settings);
    let operator = Operator::of(&cluster);
    let topics = ["raised", "given-up", "unchanged"];
    for topic in topics {
        create(&cluster, topic, json!({"retention.ms": "1"}));
    }
    let backup = back_up(&cluster);
    operator.chronik("topic alter-config raised --set retention.ms=-1");
    operator.chronik("topic alter-config given-up --set retention.ms=-1");
    // No record may be written before the brokers have the new retention.
    wait_for_plan(&cluster, Deletions::Running, &[]);
    write(&cluster, "raised", 0, 300);

    cluster.kill_9("broker-1");
    std::fs::remove_dir_all(cluster.data_dir().join("broker-1")).expect("the folder exists");
    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[1]);
    // This broker never sees the metadata from before the restore.
    cluster.start_service("broker-1");
    for topic in topics {
        wait_until_led_by_first(&cluster, topic, [1, 2, 3]);
    }
    write(&cluster, "raised", 300, 10);
    write(&cluster, "unchanged", 0, 300);

    // The decision about one topic shows that retention runs on broker 1, and spares the other topics.
    operator.chronik("topic recover given-up --keep-restored --yes");
    wait_for_retention_checks(&cluster, "given-up", 0);
    assert_has_all(&cluster, "raised", 310);
    assert_has_all(&cluster, "unchanged", 300);
    let health = cluster.rest().get("/v1/cluster/health").expect("an answer");
    let warnings = health["warnings"].to_string();
    assert!(warnings.contains("deletions-paused"), "{health}");

    recover_all(&cluster);
    wait_until_deleted(&cluster, "unchanged", 300);
    wait_for_retention_checks(&cluster, "unchanged", 300);
    assert_has_all(&cluster, "raised", 310);
    wait_until_cluster_is_healthy(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_broker_that_was_down_brings_back_no_outdated_retention() {
    let mut cluster = Cluster::start_with("backup-and-late-broker", Options::one_controller());
    let operator = Operator::of(&cluster);
    create(&cluster, "raised-after", json!({"retention.ms": "1"}));
    create(&cluster, "raised-before", json!({"retention.ms": "-1"}));
    create(&cluster, "set-again", json!({"retention.ms": "-1"}));
    let backup = back_up(&cluster);
    create(&cluster, "deleted", json!({}));
    operator.chronik("topic alter-config raised-before --set retention.ms=1 --yes");
    operator.chronik("topic alter-config set-again --set retention.ms=1 --yes");
    wait_for_plan(&cluster, Deletions::Running, &[]);
    cluster.stop_service("broker-3");
    operator.chronik("topic alter-config raised-before --set retention.ms=-1");
    operator.chronik("topic delete deleted --yes");
    wait_for_plan(&cluster, Deletions::Running, &[3]);

    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[3]);
    operator.chronik("topic alter-config raised-after --set retention.ms=-1");
    operator.chronik("topic alter-config set-again --set retention.ms=-1");
    let plan = wait_for_plan(&cluster, Deletions::Paused, &[3]);
    assert_eq!(plan["topics"], json!([]));
    operator.chronik("topic recover --all --keep-restored --yes");

    cluster.start_service("broker-3");
    let plan = wait_for_plan(&cluster, Deletions::Running, &[]);
    assert_eq!(plan["topics"][0]["name"], "raised-before", "{plan}");
    recover_all(&cluster);
    operator.chronik("broker delete-kept-logs 3 --all --yes");
    for topic in ["raised-after", "raised-before", "set-again"] {
        let found = cluster
            .rest()
            .get(&format!("/v1/topics/{topic}"))
            .expect("an answer");
        assert_eq!(found["configs"]["retention.ms"], "-1", "{topic}");
    }
    wait_until_cluster_is_healthy(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_default_that_is_set_again_after_a_restore_overrules_the_forgotten_one() {
    let mut cluster = Cluster::start_with("backup-and-default", Options::one_controller());
    let set_default = |cluster: &Cluster, value: i64| {
        let alter = "--entity-type brokers --entity-default --alter --add-config";
        let line = format!("{alter} log.retention.ms={value}");
        KafkaTools::start(cluster).ok(CONFIGS, &words(&line));
    };
    set_default(&cluster, -1);
    let backup = back_up(&cluster);
    set_default(&cluster, 1000);
    create(&cluster, "newer", json!({}));
    wait_for_plan(&cluster, Deletions::Running, &[]);

    cluster.restore_controller(&backup);
    let plan = wait_for_plan(&cluster, Deletions::Paused, &[]);
    assert_eq!(plan["topics"][0]["configs"]["retention.ms"], "1000");
    set_default(&cluster, -1);
    let plan = wait_for_plan(&cluster, Deletions::Paused, &[]);
    let configs = ["configs", "later_configs"].map(|field| &plan["topics"][0][field]);
    assert_eq!(configs, [&json!({}), &json!({"retention.ms": "-1"})]);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_second_restore_keeps_what_was_set_after_the_first() {
    let mut cluster = Cluster::start_with("backup-twice-and-set", Options::one_controller());
    let operator = Operator::of(&cluster);
    create(&cluster, "orders", json!({"retention.ms": "-1"}));
    let backup = back_up(&cluster);
    operator.chronik(
        "topic alter-config orders --set retention.ms=1 --set max.message.bytes=5000 --yes",
    );
    wait_for_plan(&cluster, Deletions::Running, &[]);
    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[]);
    operator.chronik("topic alter-config orders --set retention.ms=-1");
    wait_for_plan(&cluster, Deletions::Paused, &[]);

    cluster.restore_controller(&backup);
    let plan = wait_for_plan(&cluster, Deletions::Paused, &[]);
    let forgotten = json!({"max.message.bytes": "5000"});
    assert_eq!(plan["topics"][0]["configs"], forgotten, "{plan}");
    recover_all(&cluster);
    wait_until_cluster_is_healthy(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_second_restore_before_the_decision_hides_nothing_that_the_first_has_forgotten() {
    let mut cluster = Cluster::start_with("restored-twice", Options::one_controller());
    let operator = Operator::of(&cluster);
    create(&cluster, "orders", json!({"retention.ms": "1"}));
    let backup = back_up(&cluster);
    for (config, deletions) in [
        ("retention.ms=-1", Deletions::Running),
        ("max.message.bytes=5000", Deletions::Paused),
    ] {
        operator.chronik(&format!("topic alter-config orders --set {config} --yes"));
        wait_for_plan(&cluster, deletions, &[]);
        cluster.restore_controller(&backup);
        wait_for_plan(&cluster, Deletions::Paused, &[]);
    }
    recover_all(&cluster);
    let topic = cluster.rest().get("/v1/topics/orders").expect("an answer");
    assert_eq!(
        topic["configs"],
        json!({"retention.ms": "-1", "max.message.bytes": "5000"})
    );
    wait_until_cluster_is_healthy(&cluster);
    cluster.stop();
}

#[test]
fn a_recovery_does_not_undo_a_move_from_after_the_restore() {
    let options = Options {
        brokers: 5,
        ..Options::one_controller()
    };
    let mut cluster = Cluster::start_with("move-after-restore", options);
    let operator = Operator::of(&cluster);
    create(&cluster, "orders", json!({}));
    let backup = back_up(&cluster);
    operator.chronik("topic alter-config orders --set retention.ms=-1");
    wait_for_plan(&cluster, Deletions::Running, &[]);
    cluster.restore_controller(&backup);
    wait_for_plan(&cluster, Deletions::Paused, &[]);
    operator.chronik("partition reassign orders:0=4,5,1");
    wait_until_led_by_first(&cluster, "orders", [4, 5, 1]);

    // Now it is under-replicated, and lacks most of the replicas that the brokers remember.
    cluster.stop_service("broker-1");
    wait_for("broker 1 to leave the ISR", DEADLINE, || {
        let partition = cluster.rest().partition("orders", 0)?;
        holds(!partition.is_healthy(), format!("{partition:?}"))
    });
    write(&cluster, "orders", 0, 300);
    operator.chronik("topic recover orders --yes");
    cluster.start_service("broker-1");
    wait_until_led_by_first(&cluster, "orders", [4, 5, 1]);
    assert_has_all(&cluster, "orders", 300);
    cluster.assert_no_panic();
    cluster.stop();
}

#[derive(Clone, Copy, PartialEq)]
enum Deletions {
    Running,
    Paused,
}

/// Creates a topic with one partition on brokers 1, 2 and 3.
fn create(cluster: &Cluster, topic: &str, configs: Value) {
    let body = json!({"name": topic, "assignments": [[1, 2, 3]], "configs": configs});
    cluster.rest().create_topic_in_the_end(&body, DEADLINE);
    wait_until_led_by_first(cluster, topic, [1, 2, 3]);
}

fn back_up(cluster: &Cluster) -> PathBuf {
    let file = cluster.file("metadata.backup");
    Operator::of(cluster).chronik(&format!("cluster backup --to {}", file.display()));
    file
}

/// Takes the steps that docs/recover.md lists for the time after a restore.
fn recover_all(cluster: &Cluster) {
    let operator = Operator::of(cluster);
    operator.chronik("topic recover --all --yes");
    operator.chronik("group recover --all --yes");
}

/// Returns the plan of `topic recover`. A broker reports on it only when it has acted on the newest metadata.
fn wait_for_plan(cluster: &Cluster, deletions: Deletions, unreachable: &[i32]) -> Value {
    wait_for("the brokers to answer for the plan", DEADLINE, || {
        let plan = cluster.rest().get("/v1/recovery/topics")?;
        let is_paused = deletions == Deletions::Paused;
        holds(plan["deletions_paused"] == is_paused, &plan)?;
        holds(plan["unreachable_brokers"] == json!(unreachable), &plan).map(|()| plan)
    })
}

/// Waits until the partition has exactly these replicas, all are in sync, and the first one leads.
fn wait_until_led_by_first(cluster: &Cluster, topic: &str, replicas: [i64; 3]) {
    wait_for(&format!("{topic} to be on {replicas:?}"), DEADLINE, || {
        let partition = cluster.rest().partition(topic, 0)?;
        let is_placed = partition.replicas == replicas && partition.leader == Some(replicas[0]);
        holds(
            is_placed && partition.is_healthy(),
            format!("{partition:?}"),
        )
    });
}

/// Waits until the leader of `topic` has checked the retention of all its partitions. `topic` must end at `end_offset`,
/// and delete its records at once.
fn wait_for_retention_checks(cluster: &Cluster, topic: &str, end_offset: u32) {
    // A change of the configs can cause the first deletion. The second one needs a periodic check, which covers all
    // partitions, and the third one needs the next check.
    for offset in end_offset..end_offset + 3 {
        write(cluster, topic, u64::from(offset), 1);
        wait_until_deleted(cluster, topic, offset + 1);
    }
}

fn wait_until_deleted(cluster: &Cluster, topic: &str, end_offset: u32) {
    wait_for(&format!("the retention of {topic}"), DEADLINE, || {
        let start = Kcat::of(cluster, topic, DEADLINE).offset_at(-2)?;
        holds(start == i64::from(end_offset), start)
    });
}

fn wait_until_cluster_is_healthy(cluster: &Cluster) {
    wait_for("a healthy cluster without a pause", DEADLINE, || {
        let health = cluster.rest().get("/v1/cluster/health")?;
        let is_paused = health["warnings"].to_string().contains("deletions-paused");
        holds(health["healthy"] == true && !is_paused, &health)
    });
}

fn assert_has_all(cluster: &Cluster, topic: &str, count: u64) {
    assert_eq!(read(cluster, topic), Vec::from_iter(0..count), "{topic}");
}
