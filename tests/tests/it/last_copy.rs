//! An operator's slips delete nothing, and the runbooks of docs/recover.md bring the records back.

use std::fs;
use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::numbered::{read, write};
use chronik_tests::operator::Operator;
use chronik_tests::tools::{kcat, run, run_ok, words};
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::{log_files, program};
use reqwest::Method;
use serde_json::{Value, json};

use crate::share_groups::consume;

const DEADLINE: Duration = Duration::from_secs(90);
const CONTROLLER: &str = "controller-1";

fn assert_stale_plan_is_refused(cluster: &Cluster, path: &str, body: &Value) {
    let response = cluster.rest().ask(Method::POST, path, Some(body));
    let refusal = response.expect("REST answers").body.to_string();
    assert!(
        refusal.contains("no longer matches the configs"),
        "{refusal}"
    );
}

fn create(cluster: &Cluster, topic: &str, replicas: u32, configs: Value) {
    cluster.rest().create_topic(topic, 1, replicas, configs);
    cluster.rest().wait_until_healthy(topic, DEADLINE);
    write(cluster, topic, 0, 300);
}

/// The topic has exactly its first `count` records, and takes ten more after them.
fn assert_continues(cluster: &Cluster, topic: &str, count: u64) {
    cluster.rest().wait_until_healthy(topic, DEADLINE);
    write(cluster, topic, count, 10);
    assert_eq!(
        read(cluster, topic),
        Vec::from_iter(0..count + 10),
        "{topic}"
    );
    assert_eq!(
        Kcat::of(cluster, topic, DEADLINE).offset_at(-1),
        Ok(count as i64 + 10)
    );
}

/// Restarts the brokers on their other folders. At first, those are empty.
fn exchange_folders(cluster: &mut Cluster, brokers: &[&str]) {
    for broker in brokers {
        cluster.stop_service(broker);
        let (used, other) = (
            cluster.data_dir().join(broker),
            cluster.file(&format!("{broker}.other")),
        );
        fs::create_dir_all(&other).expect("a folder");
        for (from, to) in [
            (&used, &cluster.file("between")),
            (&other, &used),
            (&cluster.file("between"), &other),
        ] {
            fs::rename(from, to).expect("the folder can be moved");
        }
    }
    start(cluster, brokers);
}

fn start(cluster: &mut Cluster, brokers: &[&str]) {
    let registrations =
        |cluster: &Cluster, broker| cluster.log(broker).matches("broker registered").count();
    for broker in brokers {
        let before = registrations(cluster, broker);
        cluster.start_service(broker);
        wait_for("the registration", DEADLINE, || {
            holds(registrations(cluster, broker) > before, broker)
        });
    }
    wait_for("all brokers to answer", DEADLINE, || {
        let response = cluster.rest().get("/v1/recovery/kept-logs")?;
        holds(response["unreachable_brokers"] == json!([]), response)
    });
}

/// Topic, source and end offset of each planned recovery.
fn wait_for_plan(cluster: &Cluster, expected: Value) {
    wait_for("the plan", DEADLINE, || {
        let plan = Operator::of(cluster).chronik("partition recover --all --dry-run");
        let rows = plan["partitions"].as_array().expect("a list").iter();
        let rows: Value = rows
            .map(|row| json!([row["topic"], row["source"], row["end_offset"]]))
            .collect();
        holds(rows == expected, &plan)
    });
}

fn wait_for_health(cluster: &Cluster, text: &str) {
    wait_for(text, DEADLINE, || {
        let health = Operator::of(cluster)
            .run("cluster health --output json")
            .stdout;
        holds(health.contains(text), &health)
    });
}

#[test]
fn folders_that_return_after_a_start_without_them_serve_again() {
    let mut cluster = Cluster::start_with("returning-folders", Options::one_controller());
    create(&cluster, "one", 1, json!({}));
    create(&cluster, "three", 3, json!({}));
    exchange_folders(&mut cluster, &BROKERS);
    wait_for_plan(
        &cluster,
        json!([["one", "empty", 0], ["three", "empty", 0]]),
    );
    Operator::of(&cluster).assert_fails("partition recover --all --yes", "--allow-empty");
    exchange_folders(&mut cluster, &BROKERS);
    assert_continues(&cluster, "one", 300);
    assert_continues(&cluster, "three", 300);
    assert_eq!(
        cluster
            .log(CONTROLLER)
            .matches("with another data folder")
            .count(),
        6
    );

    // This folder is outdated when it returns, because its replacement was complete.
    exchange_folders(&mut cluster, &["broker-2"]);
    assert_continues(&cluster, "three", 310);
    exchange_folders(&mut cluster, &["broker-2"]);
    assert_continues(&cluster, "three", 320);
    assert_continues(&cluster, "one", 310);
    cluster.assert_no_panic();
    cluster.stop();

    let mut swapped = program("chronik-broker");
    swapped
        .arg("--config")
        .arg(&cluster.service("broker-1").config);
    swapped.env(
        "CHRONIK_BROKER_DATA_DIR",
        cluster.data_dir().join("broker-2"),
    );
    let refused = run(&mut swapped, "", DEADLINE);
    let output = refused.stdout + &refused.stderr;
    assert!(
        !refused.success && output.contains("belongs to broker 2"),
        "{output}"
    );
}

#[test]
fn a_groups_position_goes_back_to_the_first_lost_offset() {
    let options =
        Options::one_controller().with_setting("CHRONIK_GATEWAY_OFFSETS_TOPIC__PARTITIONS", 1);
    let mut cluster = Cluster::start_with("rewound-group", options);
    let operator = Operator::of(&cluster);
    let topic = json!({"name": "one", "assignments": [[1]]});
    cluster.rest().create_topic_in_the_end(&topic, DEADLINE);
    cluster.rest().wait_until_healthy("one", DEADLINE);
    write(&cluster, "one", 0, 5);
    let move_to_end = "group reset g --topic one --to-latest --create --execute --yes";
    operator.chronik(move_to_end);
    exchange_folders(&mut cluster, &["broker-1"]);
    wait_for_plan(&cluster, json!([["one", "empty", 0]]));
    operator.chronik("partition recover one --allow-empty --yes");
    assert_continues(&cluster, "one", 0);
    let position = || {
        let line = "group reset g --topic one --to-current --dry-run --export";
        operator.run(line).output_of_success(line)
    };
    assert_eq!(position().trim(), "one,0,0");
    // From its old position, the group would skip the first five of the new records.
    let line = format!("-b {} -q -e -f %o, -G g one", cluster.bootstrap());
    let consumed = run_ok(&mut kcat(&words(&line)), "", DEADLINE);
    assert_eq!(consumed, "0,1,2,3,4,5,6,7,8,9,");
    assert_eq!(position().trim(), "one,0,10");
    cluster.stop();
}

#[test]
fn a_partition_continues_from_its_one_surviving_replica() {
    let mut cluster = Cluster::start_with("survivor", Options::one_controller());
    let operator = Operator::of(&cluster);
    create(&cluster, "orders", 3, json!({"min.insync.replicas": "3"}));
    operator.chronik("topic alter-config orders --set min.insync.replicas=2");
    operator.assert_fails("partition recover orders --yes", "names no partition");
    // The survivor lacks these records.
    cluster.stop_service("broker-1");
    write(&cluster, "orders", 1000, 50);
    for broker in &BROKERS[1..] {
        cluster.stop_service(broker);
        fs::rename(
            cluster.data_dir().join(broker),
            cluster.file(&format!("{broker}.other")),
        )
        .unwrap();
    }
    start(&mut cluster, &BROKERS);
    wait_for_plan(&cluster, json!([["orders", "replica", 300]]));
    let earlier = "00000000-0000-0000-0000-000000000007";
    let stale = json!({"partitions": [{"topic": "orders", "topic_id": earlier, "partition": 0, "end_offset": 300}]});
    let response = cluster
        .rest()
        .ask(Method::POST, "/v1/recovery/partitions", Some(&stale));
    let refusal = response.expect("REST responds").body.to_string();
    assert!(refusal.contains("deleted and created again"), "{refusal}");
    operator.assert_fails("partition recover --all", "--yes");
    operator.chronik("partition recover --all --yes");
    cluster.expect_metrics("broker", "chronik_broker_forced_recoveries_total = 1");
    assert_continues(&cluster, "orders", 300);

    // A lost disk turns up, with other records at the same offsets. They must be kept, and not served.
    exchange_folders(&mut cluster, &["broker-2"]);
    wait_for_health(&cluster, "orders-0 on broker 2");
    assert_eq!(
        operator.chronik("broker kept-logs")["logs"][0]["log_end_offset"],
        350
    );
    assert_eq!(read(&cluster, "orders"), Vec::from_iter(0..310));
    operator.chronik("broker delete-kept-logs 2 --all --yes");
    assert_continues(&cluster, "orders", 310);
    cluster.kill_9_everything();
    cluster.launch();
    assert_continues(&cluster, "orders", 320);
    Operator::of(&cluster).chronik("topic alter-config orders --set min.insync.replicas=1");
    move_to(&cluster, "orders", 2);
    assert_continues(&cluster, "orders", 330);
    cluster.assert_no_panic();
    cluster.stop();
}

fn move_to(cluster: &Cluster, topic: &str, broker: i64) {
    Operator::of(cluster).chronik(&format!("partition reassign {topic}:0={broker} --yes"));
    wait_for("the move", DEADLINE, || {
        let partition = cluster.rest().partition(topic, 0)?;
        holds(partition.replicas == [broker], format!("{partition:?}"))
    });
}

#[test]
fn partitions_come_back_from_the_bucket_and_a_late_disk_is_kept() {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let options = Options::one_controller()
        .with_setting("CHRONIK_BROKER_BUCKET__URL", &url)
        .with_setting("CHRONIK_CONTROLLER_BUCKET__URL", &url)
        .with_settings(
            "CHRONIK_BROKER_TIER__",
            &[("UPLOAD_AFTER_MS", "200"), ("CHECK_INTERVAL_MS", "50")],
        );
    let mut cluster = Cluster::start_with("from-the-bucket", options);
    let operator = Operator::of(&cluster);
    let wait_for_uploads = |end: u64| {
        for topic in ["one", "three"] {
            wait_for("the upload", DEADLINE, || {
                let status = operator.chronik(&format!("tier status {topic}"));
                holds(
                    status["topics"][0]["partitions"][0]["bucket_end_offset"] == end,
                    &status,
                )
            });
        }
    };
    create(&cluster, "local", 3, json!({}));
    create(&cluster, "one", 1, json!({"remote.storage.enable": "true"}));
    create(
        &cluster,
        "three",
        3,
        json!({"remote.storage.enable": "true"}),
    );
    wait_for_uploads(300);
    exchange_folders(&mut cluster, &BROKERS);
    wait_for_plan(
        &cluster,
        json!([
            ["local", "empty", 0],
            ["one", "bucket", 300],
            ["three", "bucket", 300]
        ]),
    );
    operator.chronik("partition recover --all --allow-empty --yes");
    assert_continues(&cluster, "local", 0);
    assert_continues(&cluster, "one", 300);
    assert_continues(&cluster, "three", 300);
    wait_for_uploads(310);
    wait_for_health(&cluster, r#""healthy": true"#);

    let other = cluster.rest().wait_for_leader("one", 0) % 3 + 1;
    let broker = format!("broker-{other}");
    exchange_folders(&mut cluster, &[&broker]);
    wait_for_health(&cluster, &format!("local-0 on broker {other}"));
    assert_eq!(cluster.metric(&broker, "chronik_broker_logs_kept"), Ok(2.0));
    assert_eq!(
        operator.chronik("broker kept-logs")["logs"][0]["log_end_offset"],
        300
    );
    operator.assert_fails(
        &format!("broker delete-kept-logs {other} 4 --yes"),
        "no kept log",
    );
    operator.chronik(&format!("broker delete-kept-logs {other} --all --yes"));
    assert!(log_files::size(&cluster, &broker) < 100_000);
    wait_for_health(&cluster, r#""healthy": true"#);
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn topics_that_a_restored_backup_lacks_come_back_with_their_records() {
    let options = Options::one_controller()
        .with_setting("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", 100);
    let mut cluster = Cluster::start_with("forgotten-topics", options);
    let (operator, backup) = (Operator::of(&cluster), cluster.file("metadata.backup"));
    create(&cluster, "moved", 1, json!({}));
    for topic in ["raised", "short"] {
        cluster
            .rest()
            .create_topic(topic, 1, 3, json!({"retention.ms": "1"}));
    }
    operator.chronik(&format!("cluster backup --to {}", backup.display()));
    for topic in ["raised", "short"] {
        operator.chronik(&format!("topic alter-config {topic} --set retention.ms=-1"));
    }
    operator.chronik("topic add-partitions raised --total 2");
    move_to(
        &cluster,
        "moved",
        cluster.rest().wait_for_leader("moved", 0) % 3 + 1,
    );
    create(&cluster, "newer", 3, json!({}));
    create(&cluster, "taken", 3, json!({}));
    write(&cluster, "raised", 0, 300);
    write(&cluster, "short", 0, 300);

    cluster.restore_controller(&backup);
    wait_for_health(&cluster, "moved, newer, raised, short, taken");
    // What the brokers remember outlasts a restart.
    cluster.stop();
    cluster.launch();
    let operator = Operator::of(&cluster);
    wait_for_health(&cluster, "newer-0 on broker 1");

    let plan = cluster.rest().get("/v1/recovery/topics").unwrap();
    let row = |name: &str| {
        let mut rows = plan["topics"].as_array().unwrap().iter();
        rows.find(|row| row["name"] == name).unwrap()
    };
    let stale =
        json!({"topic_id": row("short")["topic_id"], "fingerprint": row("newer")["fingerprint"]});
    assert_stale_plan_is_refused(&cluster, "/v1/recovery/topics", &json!({"topics": [stale]}));

    // Retention runs, but only where an operator has accepted the backup's.
    operator.chronik("topic recover short --keep-restored --yes");
    wait_for("retention", DEADLINE, || {
        let start = Kcat::of(&cluster, "short", DEADLINE).offset_at(-2)?;
        holds(start == 300, start)
    });
    cluster.rest().create_topic("taken", 1, 3, json!({}));
    operator.assert_fails(
        "topic recover --all --yes",
        "another topic has the name 'taken'",
    );
    operator.chronik("topic recover taken --as renamed --yes");
    operator.chronik("topic recover --all --yes");
    for topic in ["moved", "newer", "raised", "renamed"] {
        assert_continues(&cluster, topic, 300);
    }
    assert_eq!(cluster.rest().partitions("raised").unwrap().len(), 2);
    wait_for_health(&cluster, r#""healthy": true"#);

    // Without a bucket, no topic can have been tiered, whatever the controllers have forgotten.
    let source = cluster.rest().wait_for_leader("moved", 0);
    let log_count = || log_files::folders(&cluster, &format!("broker-{source}")).len();
    let count_before = log_count();
    move_to(&cluster, "moved", source % 3 + 1);
    wait_for("the moved log to be deleted", DEADLINE, || {
        let count = log_count();
        holds(count < count_before, format!("{count} logs"))
    });
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_share_group_keeps_the_configs_that_a_restored_backup_lacks() {
    let mut cluster = Cluster::start_with("forgotten-groups", Options::one_controller());
    let (operator, backup) = (Operator::of(&cluster), cluster.file("metadata.backup"));
    let tools = KafkaTools::start(&cluster);
    let configs = |line: String| {
        tools.ok(
            CONFIGS,
            &words(&format!("--entity-type groups --entity-name {line}")),
        )
    };
    let set = |group, value| {
        configs(format!(
            "{group} --alter --add-config share.auto.offset.reset={value}"
        ))
    };
    cluster.rest().create_topic("jobs", 1, 3, json!({}));
    Kcat::of(&cluster, "jobs", DEADLINE).write("", "a\nb\n");
    operator.chronik(&format!("cluster backup --to {}", backup.display()));
    for group in ["g", "kept", "set-again"] {
        set(group, "earliest");
    }
    wait_for_health(&cluster, r#""healthy": true"#);
    cluster.restore_controller(&backup);
    wait_for_health(&cluster, "g, kept, set-again");
    cluster.stop();
    cluster.launch();

    // With the backup's configs, the group would skip these records.
    assert_eq!(consume(&tools, 2, &[]), ["1:a", "1:b"]);
    let operator = Operator::of(&cluster);
    set("set-again", "latest");
    operator.assert_fails(
        "group recover set-again --yes",
        "no reachable broker has forgotten configs",
    );
    let stale = json!({"groups": ["g"], "fingerprints": {"g": "of other configs"}});
    assert_stale_plan_is_refused(&cluster, "/v1/recovery/groups", &stale);
    operator.chronik("group recover kept --keep-restored --yes");
    operator.chronik("group recover --all --yes");
    wait_for("the configs", DEADLINE, || {
        let described =
            ["g", "kept", "set-again"].map(|group| configs(format!("{group} --describe")));
        holds(
            described.each_ref().map(|one| one.contains("=earliest")) == [true, false, false],
            described.concat(),
        )
    });
    wait_for_health(&cluster, r#""healthy": true"#);
    let images = cluster.data_dir().join("broker-1/before-restores");
    let topic_counts = fs::read_dir(images).unwrap().map(|folder| {
        let image = chronik_client::load_image(&folder.unwrap().path());
        image.unwrap().unwrap().topics.len()
    });
    assert_eq!(Vec::from_iter(topic_counts), [0]);
    cluster.stop();
}

#[test]
fn files_that_were_set_aside_are_deleted_only_by_name() {
    let mut cluster = Cluster::start_with("set-aside", Options::one_controller());
    let operator = Operator::of(&cluster);
    let folder = cluster.data_dir().join("broker-2/storage/set-aside");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("7-1-0.log"), "bytes").unwrap();
    wait_for_health(&cluster, "files-set-aside");
    let plan = |broker| {
        operator.chronik(&format!("broker delete-set-aside {broker} --dry-run"))["files"].clone()
    };
    operator.assert_fails("broker delete-set-aside 2", "--yes");
    assert_eq!(
        [1, 2].map(plan),
        [json!([]), json!([{"name": "7-1-0.log", "size_bytes": 5}])]
    );
    operator.chronik("broker delete-set-aside 2 --yes");
    assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
    cluster.stop();
}
