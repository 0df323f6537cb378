//! A broker's WAL moves to a folder of its own, which vanishes, and back.

use std::fs;
use std::path::Path;
use std::process::Command;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::ports::Ports;
use chronik_tests::tools::run;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, Release};

const BROKER: &str = "broker-1";

fn assert_refuses(data_dir: &Path, why: &str) {
    let mut ports = Ports::default();
    let mut command = Command::new(Release::Current.binary());
    command
        .args(["broker", "--broker-id", "1", "--data-dir"])
        .arg(data_dir);
    for flag in ["--rpc-listen", "--http-listen", "--controller"] {
        command.arg(flag).arg(ports.pick());
    }
    let ended = run(&mut command, "", DEADLINE);
    let said = ended.stdout + &ended.stderr;
    assert!(!ended.success && said.contains(why), "{said}");
}

#[test]
fn the_wal_moves_out_and_back_and_the_broker_does_not_start_without_it() {
    let options =
        Options::smallest().with_setting("CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES", 1 << 20);
    let mut cluster = Cluster::start_with("wal-folder", options);
    cluster.rest().create_topic("orders", 1, 1, json!({}));
    let write = |cluster: &Cluster, line: &str| {
        Kcat::of(cluster, "orders", DEADLINE).write("-X enable.idempotence=true", line);
    };
    write(&cluster, "inside\n");
    let (wal, away) = (cluster.file("wal"), cluster.file("away"));
    fs::create_dir(&wal).unwrap();
    cluster.kill_9(BROKER);
    cluster.start_service_with(BROKER, &[("CHRONIK_BROKER_WAL_DIR", wal.to_str().unwrap())]);
    cluster.wait_until_ready(BROKER, DEADLINE);
    write(&cluster, "outside\n");
    cluster.expect_metrics(
        BROKER,
        "wal_disk_free_bytes > 0; wal_disk_size_bytes > 0; wal_disk_reserved_bytes = 1048576; folder_missing = 0;
         disk_budget_bytes = 0; disk_budget_cuts_total < 100; disk_budget_wait_seconds_total < 1",
    );
    for (command, words) in [
        ("broker describe 1", "WAL disk size"),
        ("doctor --output json", "WAL of broker 1"),
    ] {
        wait_for(words, DEADLINE, || {
            let shown = Operator::of(&cluster).run(command).stdout;
            holds(shown.contains(words), shown)
        });
    }

    fs::rename(&wal, &away).unwrap();
    cluster.expect_metrics(
        BROKER,
        "folder_missing{folder=wal} = 1; folder_stuck{folder=wal} = 1; folder_stuck{folder=data} = 0; disk_stuck = 1",
    );
    wait_for("the problem", DEADLINE, || {
        let broker = cluster.rest().text("/v1/brokers/1")?;
        holds(
            broker.contains("WAL of broker 1 (its folder has vanished)"),
            broker,
        )
    });
    cluster.kill_9(BROKER);
    let data_dir = cluster.data_dir().join(BROKER);
    assert_refuses(&data_dir, "mount its disk");
    fs::rename(&away, &wal).unwrap();

    cluster.start_service(BROKER);
    cluster.wait_until_ready(BROKER, DEADLINE);
    write(&cluster, "back\n");
    assert!(
        !cluster
            .rest()
            .text("/v1/brokers/1")
            .unwrap()
            .contains("wal_disk")
    );
    assert_eq!(
        Kcat::of(&cluster, "orders", DEADLINE).read("-o beginning"),
        "inside\noutside\nback\n"
    );
    assert_eq!(fs::read_dir(&wal).unwrap().count(), 0);
}
