//! Deletion from a log: on request, by age, by size and by compaction, on every replica.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::kafka_tools::{CONFIGS, KafkaTools, TOPICS};
use chronik_tests::kcat::Kcat;
use chronik_tests::log_files;
use chronik_tests::numbered::{read, write};
use chronik_tests::tools::{kafka_tool, run_ok, words};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;

fn earliest(cluster: &Cluster, topic: &str) -> i64 {
    let client = Kcat::of(cluster, topic, DEADLINE);
    // kcat does not retry, and after a restart the leader may still change.
    wait_for("an answer about the log start", DEADLINE, || {
        client.offset_at(-2)
    })
}

/// Waits until the size of the records on each broker's disk is as wanted.
fn wait_for_sizes(cluster: &Cluster, what: &str, is_wanted: fn(u64) -> bool) {
    for broker in BROKERS {
        wait_for(&format!("{broker} to {what}"), DEADLINE, || {
            let bytes = log_files::size(cluster, broker);
            holds(is_wanted(bytes), format!("{bytes} bytes"))
        });
    }
}

/// Kills all services with -9 and starts them again.
fn crash(cluster: &mut Cluster, topic: &str) {
    cluster.kill_9_everything();
    cluster.launch();
    cluster.rest().wait_until_healthy(topic, DEADLINE);
}

fn delete_records(cluster: &Cluster, tools: &KafkaTools, topic: &str, offset: i64) -> String {
    let file = cluster.file("delete.json");
    let wanted = json!({"version": 1, "partitions": [
        {"topic": topic, "partition": 0, "offset": offset}]});
    std::fs::write(&file, wanted.to_string()).expect("the test's folder is writable");
    let path = file.to_string_lossy();
    let class = "org.apache.kafka.tools.DeleteRecordsCommand";
    let finished = tools.run(class, &["--offset-json-file", &path]);
    format!("{}{}", finished.stdout, finished.stderr)
}

#[test]
fn topics_and_records_are_deleted_by_kafkas_own_tools_on_every_replica() {
    let mut cluster = Cluster::start_with("deleted", Options::one_controller());
    let tools = KafkaTools::start(&cluster);
    // First, because it expects brokers without any other partition.
    a_deleted_topic_frees_its_disk_space(&cluster, &tools);
    let rest = cluster.rest();
    rest.create_topic("trim", 1, 3, json!({}));
    rest.wait_until_healthy("trim", DEADLINE);
    write(&cluster, "trim", 0, 100);
    let told = delete_records(&cluster, &tools, "trim", 40);
    assert!(told.contains("low_watermark: 40"), "{told}");
    assert_eq!(earliest(&cluster, "trim"), 40);
    assert_eq!(read(&cluster, "trim"), (40..100).collect::<Vec<_>>());
    let told = delete_records(&cluster, &tools, "trim", 101);
    assert!(
        told.to_lowercase().contains("out of range") || told.contains("OffsetOutOfRange"),
        "{told}"
    );
    // The next leader has the same log start, and it survives a crash of all services.
    let leader = rest.wait_for_leader("trim", 0);
    cluster.kill_9(&format!("broker-{leader}"));
    assert_eq!(read(&cluster, "trim"), (40..100).collect::<Vec<_>>());
    crash(&mut cluster, "trim");
    assert_eq!(earliest(&cluster, "trim"), 40);
    assert_eq!(read(&cluster, "trim"), (40..100).collect::<Vec<_>>());
    let told = delete_records(&cluster, &tools, "trim", -1);
    assert!(told.contains("low_watermark: 100"), "{told}");
    assert_eq!(read(&cluster, "trim"), Vec::<u64>::new());
    write(&cluster, "trim", 100, 10);
    assert_eq!(read(&cluster, "trim"), (100..110).collect::<Vec<_>>());
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn all_replicas_forget_producers_after_the_time_that_kafkas_tool_sets() {
    let settings = [("RETENTION_CHECK_INTERVAL_MS", "500")];
    let mut cluster = Cluster::with_log_settings("producer-expiration", &settings);
    cluster.rest().create_topic("brief", 1, 3, json!({}));
    cluster.rest().wait_until_healthy("brief", DEADLINE);
    let client = Kcat::of(&cluster, "brief", DEADLINE);
    (0..3).for_each(|_| client.write("-X enable.idempotence=true", "record\n"));
    for broker in BROKERS {
        cluster.expect_metrics(broker, "producer_ids = 3; producer_state_bytes > 0");
    }
    let alter = "--entity-type brokers --entity-default --alter --add-config producer.id.expiration.ms=1000";
    KafkaTools::start(&cluster).ok(CONFIGS, &words(alter));
    for broker in BROKERS {
        cluster.expect_metrics(broker, "producer_ids = 0; producer_state_bytes = 0");
    }
    assert_eq!(client.read("-o beginning"), "record\n".repeat(3));
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn retention_by_size_and_age_frees_the_disks_of_all_replicas() {
    let settings = [("RETENTION_CHECK_INTERVAL_MS", "500")];
    let mut cluster = Cluster::with_log_settings("retention", &settings);
    let rest = cluster.rest();
    let configs = json!({"segment.bytes": "1048576", "retention.bytes": "3145728"});
    rest.create_topic("kept", 1, 3, configs);
    rest.wait_until_healthy("kept", DEADLINE);
    write(&cluster, "kept", 0, 16 * 1024);
    // Records in memory are in no file yet, so small files alone prove nothing.
    wait_for("the log start to rise", DEADLINE, || {
        let start = earliest(&cluster, "kept");
        holds(start > 10 * 1024, start)
    });
    wait_for_sizes(&cluster, "delete", |bytes| bytes < 6 * MIB);
    let (start, records) = wait_for("a read during which nothing is deleted", DEADLINE, || {
        let start = earliest(&cluster, "kept");
        let records = read(&cluster, "kept");
        holds(earliest(&cluster, "kept") == start, start).map(|()| (start, records))
    });
    assert_eq!(records, (start as u64..16 * 1024).collect::<Vec<_>>());
    crash(&mut cluster, "kept");
    assert!(earliest(&cluster, "kept") >= start);
    // By age, with a config that takes effect without a restart.
    let bootstrap = cluster.bootstrap();
    let mut alter = kafka_tool(CONFIGS, &["--bootstrap-server", &bootstrap]);
    alter.args(words("--alter --entity-type topics --entity-name kept"));
    alter.args(["--add-config", "retention.ms=1000"]);
    run_ok(&mut alter, "", DEADLINE);
    wait_for_sizes(&cluster, "delete all", |bytes| bytes == 0);
    assert_eq!(earliest(&cluster, "kept"), 16 * 1024);
    cluster.assert_no_panic();
    cluster.stop();
}

fn a_deleted_topic_frees_its_disk_space(cluster: &Cluster, tools: &KafkaTools) {
    let rest = cluster.rest();
    rest.create_topic("gone", 1, 3, json!({}));
    rest.wait_until_healthy("gone", DEADLINE);
    write(cluster, "gone", 0, 8 * 1024);
    wait_for_sizes(cluster, "write segments", |bytes| bytes > 4 * MIB);
    tools.ok(TOPICS, &["--delete", "--topic", "gone"]);
    for broker in BROKERS {
        wait_for(&format!("{broker} to delete"), DEADLINE, || {
            let left = log_files::folders(cluster, broker);
            holds(left.is_empty(), format!("{left:?}"))
        });
    }
}

/// The last value of each key.
fn read_by_key(cluster: &Cluster, topic: &str) -> BTreeMap<String, String> {
    let output = Kcat::of(cluster, topic, DEADLINE).read("-p 0 -o beginning -K \t");
    let pairs = output.lines().filter_map(|line| line.split_once('\t'));
    pairs
        .map(|(key, value)| (key.to_owned(), value[..8].to_owned()))
        .collect()
}

#[test]
fn a_compacted_topic_keeps_the_last_value_of_every_key_on_every_replica() {
    const KEYS: usize = 100;
    const ROUNDS: usize = 120;
    let settings = [("COMPACTION_CHECK_INTERVAL_MS", "500")];
    let mut cluster = Cluster::with_log_settings("compacted", &settings);
    let rest = cluster.rest();
    let configs = json!({"cleanup.policy": "compact", "segment.bytes": "1048576",
        "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "1000"});
    rest.create_topic("latest", 1, 3, configs);
    rest.wait_until_healthy("latest", DEADLINE);
    let filler = "x".repeat(1000);
    let mut input = String::new();
    for round in 0..ROUNDS {
        for key in 0..KEYS {
            input.push_str(&format!("key-{key:03}\t{round:08} {filler}\n"));
        }
    }
    let latest = Kcat::of(&cluster, "latest", DEADLINE);
    latest.write("-p 0 -K \t -X acks=all -X enable.idempotence=true", &input);
    wait_for_sizes(&cluster, "compact", |bytes| bytes < 3 * MIB);
    let expected: BTreeMap<String, String> = (0..KEYS)
        .map(|key| (format!("key-{key:03}"), format!("{:08}", ROUNDS - 1)))
        .collect();
    assert_eq!(read_by_key(&cluster, "latest"), expected);
    crash(&mut cluster, "latest");
    assert_eq!(read_by_key(&cluster, "latest"), expected);
    // The next leader has the same records.
    let leader = format!("broker-{}", rest.wait_for_leader("latest", 0));
    cluster.kill_9(&leader);
    assert_eq!(read_by_key(&cluster, "latest"), expected);
    cluster.start_service(&leader);
    rest.wait_until_healthy("latest", DEADLINE);

    // Records without a key are refused, because the next compaction would delete them.
    let refused = latest.try_write("-p 0", "no key\n");
    let told = format!("{}{}", refused.stdout, refused.stderr);
    assert!(told.contains("Delivery failed"), "{refused:?}");
    // librdkafka's text for INVALID_RECORD. Any other error would not be about the key.
    assert!(told.contains("failed to validate record"), "{refused:?}");

    // Consumers see a tombstone for delete.retention.ms. After that, nothing is left of the key.
    let keyed = "-p 0 -K \t -Z -X acks=all";
    latest.write(keyed, "key-000\t\n");
    let full = format!("key-001\t{:08} {filler}\n", ROUNDS);
    wait_for("a deleted key to disappear", DEADLINE, || {
        // Compaction only reads sealed segments, and more records seal the current one.
        latest.write(keyed, &full.repeat(300));
        let lines = latest.read("-K \t");
        let left = lines.lines().filter(|line| line.starts_with("key-000"));
        let mut other = lines.lines().filter(|line| line.starts_with("key-002"));
        assert!(other.next().is_some(), "other keys stay");
        holds(left.count() == 0, "the key or its tombstone is still there")
    });
    cluster.assert_no_panic();
    cluster.stop();
}

/// Starts one broker that checks its compacted topics often, and has these other settings of its logs.
fn with_one_compactor(name: &str, settings: &[(&str, &str)]) -> Cluster {
    let options = Options::smallest()
        .with_setting("CHRONIK_BROKER_LOG__COMPACTION_CHECK_INTERVAL_MS", 100)
        .with_settings("CHRONIK_BROKER_LOG__", settings);
    Cluster::start_with(name, options)
}

#[test]
fn a_small_log_is_compacted_during_the_long_compaction_of_a_large_one() {
    // At this rate, the large log takes more than a minute.
    let rate = [("COMPACTION_BYTES_PER_SECOND", "500000")];
    let mut cluster = with_one_compactor("compaction-turns", &rate);
    let rest = cluster.rest();
    let compacted = json!({"cleanup.policy": "compact", "max.compaction.lag.ms": "100"});
    rest.create_topic("large", 1, 1, json!({}));
    rest.create_topic("small", 1, 1, compacted);
    for topic in ["large", "small"] {
        rest.wait_until_healthy(topic, DEADLINE);
    }
    let record = |key| format!("{}\t{:01000}\n", key / 2, 0);
    let records: String = (0..20_000).map(record).collect();
    Kcat::of(&cluster, "large", DEADLINE).write("-K \t", &records);
    let alter =
        "--alter --topic large --add-config cleanup.policy=compact,max.compaction.lag.ms=100";
    KafkaTools::start(&cluster).ok(CONFIGS, &words(alter));
    cluster.expect_metrics(BROKERS[0], "raft_log_purges_total > 0");

    let small = Kcat::of(&cluster, "small", DEADLINE);
    // The second time, the large log's compaction has surely begun.
    for value in ["first", "second"] {
        small.write("-K \t", &format!("key\told\nkey\t{value}\n"));
        wait_for("the small log to be compacted", DEADLINE, || {
            let left = small.read("-o beginning");
            holds(left.trim() == value, left)
        });
    }
    let large = Kcat::of(&cluster, "large", DEADLINE).read("-o beginning -f %o\n");
    assert_eq!(large.lines().count(), 20_000, "the large log is done");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_full_disk_gets_the_active_segment_of_a_compacted_topic_compacted() {
    let mut cluster = with_one_compactor("compaction-full", &[]);
    let rest = cluster.rest();
    rest.create_topic("few", 1, 1, json!({"cleanup.policy": "compact"}));
    rest.wait_until_healthy("few", DEADLINE);
    let record = |number| format!("{}\t{number:08}{:01000}\n", number % 10, 0);
    let records: String = (0..5_000).map(record).collect();
    Kcat::of(&cluster, "few", DEADLINE).write("-K \t", &records);
    let before = read_by_key(&cluster, "few");
    cluster.stop_service(BROKERS[0]);
    assert!(log_files::size(&cluster, BROKERS[0]) > 4 * MIB);
    // No disk has so much free space.
    let reserve = (1_u64 << 60).to_string();
    cluster.start_service_with(
        BROKERS[0],
        &[("CHRONIK_BROKER_STORAGE__RESERVE_BYTES", &reserve)],
    );
    wait_for("the log to shrink", DEADLINE, || {
        let bytes = log_files::size(&cluster, BROKERS[0]);
        holds(bytes < MIB / 10, bytes)
    });
    assert_eq!(read_by_key(&cluster, "few"), before);
    cluster.assert_no_panic();
    cluster.stop();
}
