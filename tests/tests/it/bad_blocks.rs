//! Damaged blocks that a broker meets when it starts after a crash: it repairs itself, or names the step to take.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::log_files::{content, files};
use chronik_tests::numbered::{read, write, write_full_batches};
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);
const BATCH_RECORDS: u64 = 500;
const BROKER: &str = "broker-1";

/// Starts a cluster with the topic `large`, and returns its number of records. The last three batches are prewritten.
fn with_prewrites(name: &str, options: Options, replicas: u32) -> (Cluster, u64) {
    // The batches are above six times this, so the speed of the disk does not matter.
    let options = options.with_setting("CHRONIK_BROKER_STORAGE__PREWRITE_FROM_BYTES", 64 << 10);
    let cluster = Cluster::start_with(name, options);
    let configs = json!({"min.insync.replicas": replicas.to_string()});
    for topic in ["large", "other"] {
        cluster
            .rest()
            .create_topic(topic, 1, replicas, configs.clone());
        cluster.rest().wait_until_healthy(topic, DEADLINE);
    }
    write(&cluster, "other", 0, 2);
    // Prewrites begin after the first checkpoint. The batches after it are too few for a second one.
    let mut count = 0;
    for batches in [1, 1, 18] {
        write_full_batches(&cluster, "large", count, batches * BATCH_RECORDS);
        count += batches * BATCH_RECORDS;
    }
    cluster.expect_metrics(BROKER, "checkpoints_total > 0");
    for _ in 0..3 {
        write_full_batches(&cluster, "large", count, BATCH_RECORDS);
        count += BATCH_RECORDS;
    }
    (cluster, count)
}

fn wal_folder(cluster: &Cluster) -> PathBuf {
    cluster.data_dir().join(BROKER).join("storage/wal")
}

fn flip_before_end(path: &Path, distance: usize) {
    let mut bytes = std::fs::read(path).expect("the file is read");
    let at = bytes.len() - distance;
    bytes[at] ^= 1;
    std::fs::write(path, bytes).expect("the file is written");
}

/// Kills the broker, damages the third batch from the end, and starts it. Even a follower has stored its commit.
fn damage_a_prewrite(cluster: &mut Cluster) {
    cluster.kill_9(BROKER);
    flip_before_end(&files(cluster, BROKER, "log")[0], 1_200_000);
    cluster.start_service(BROKER);
    cluster.wait_until_ready(BROKER, DEADLINE);
}

fn wait_for_line(cluster: &Cluster, parts: &[&str]) {
    wait_for(&format!("a log line with {parts:?}"), DEADLINE, || {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        holds(cluster.log(BROKER).lines().any(has_all), "none")
    });
}

#[test]
fn a_damaged_prewrite_is_repaired_and_a_folder_with_a_damaged_checkpoint_is_replaced() {
    let (mut cluster, count) = with_prewrites("bad-prewrite", Options::one_controller(), 3);
    damage_a_prewrite(&mut cluster);
    wait_for_line(&cluster, &["damaged segments of a log are repaired"]);
    // This needs all three replicas.
    write(&cluster, "large", count, 10);
    cluster.stop_service(BROKER);
    let repaired = content(&cluster, BROKER);

    let folder = cluster.data_dir().join(BROKER);
    flip_before_end(&folder.join("storage/checkpoint"), 1);
    cluster.start_service(BROKER);
    wait_for_line(
        &cluster,
        &["checkpoint is corrupt", "set the data folder aside"],
    );
    wait_for("the broker to exit", DEADLINE, || {
        holds(!cluster.service(BROKER).process.is_alive(), "it runs")
    });
    std::fs::rename(&folder, cluster.file("damaged")).unwrap();
    cluster.start_service(BROKER);
    cluster.wait_until_ready(BROKER, DEADLINE);
    wait_for("the new folder to be filled", DEADLINE, || {
        holds(!files(&cluster, BROKER, "log").is_empty(), "it is empty")
    });
    cluster.rest().wait_until_healthy("large", DEADLINE);
    write(&cluster, "large", count + 10, 10);
    assert_eq!(read(&cluster, "large"), (0..count + 20).collect::<Vec<_>>());
    cluster.assert_no_panic();
    cluster.stop();
    assert!(repaired.len() as u64 > count * 1000);
    assert!(content(&cluster, "broker-2").starts_with(&repaired));
}

#[test]
fn a_damaged_prewrite_of_an_only_replica_stops_no_other_partition_and_deletes_nothing() {
    let (mut cluster, count) = with_prewrites("bad-prewrite-alone", Options::smallest(), 1);
    damage_a_prewrite(&mut cluster);
    wait_for_line(&cluster, &["stays damaged for now"]);
    write(&cluster, "other", 2, 1);
    assert_eq!(read(&cluster, "other"), [0, 1, 2]);
    cluster.assert_no_panic();
    cluster.stop();
    // The last batch is not known to be committed, so it may have moved to the WAL.
    let mut kept = content(&cluster, BROKER);
    for file in std::fs::read_dir(wal_folder(&cluster)).unwrap() {
        kept.extend(std::fs::read(file.unwrap().path()).unwrap());
    }
    let kept = String::from_utf8_lossy(&kept);
    for number in [0, count - BATCH_RECORDS - 1, count - 1] {
        assert!(kept.contains(&format!("{number:08} x")), "record {number}");
    }
}
