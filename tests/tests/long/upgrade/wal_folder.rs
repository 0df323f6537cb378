//! A broker's WAL moves to a folder of its own, which vanishes, and back. Release 0.1 must not start between.

use std::fs;
use std::path::Path;
use std::process::Command;

use chronik_tests::checker::fleet::{Fleet, Shape};
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::permit::ClusterPermit;
use chronik_tests::ports::Ports;
use chronik_tests::tools::run;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

use super::{DEADLINE, DOWN, Release};

const BROKER: &str = "broker-1";

fn assert_refuses(release: Release, data_dir: &Path, why: &str) {
    let mut ports = Ports::default();
    let mut command = Command::new(release.binary());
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
fn the_wal_moves_out_and_back_and_no_release_starts_without_it() {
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
    assert_refuses(Release::Current, &data_dir, "mount its disk");
    fs::rename(&away, &wal).unwrap();
    assert_refuses(
        Release::V0_1,
        &data_dir,
        "the checkpoint was written by another version",
    );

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

/// Release 0.1 founds this cluster: from level 3 on, it would refuse the checkpoint before it looks for the WAL.
#[test]
fn at_level_1_release_0_1_misses_a_wal_that_has_moved() {
    let _permit = ClusterPermit::shared();
    let folder = tempfile::tempdir().unwrap();
    let shape = Shape {
        controllers: 1,
        brokers: 1,
        gateways: 1,
        binary: Release::V0_1.binary(),
        ..Shape::default()
    };
    let mut fleet = Fleet::start(folder.path(), &shape);
    fleet.rest().create_topic("orders", 1, 1, json!({}));
    let orders = Kcat::at(&fleet.bootstrap(), "orders", DEADLINE);
    orders.write("-X enable.idempotence=true", "inside\n");

    let (broker, wal) = ([BROKER.to_owned()], folder.path().join("wal"));
    fs::create_dir(&wal).unwrap();
    fleet.kill(DOWN, &broker);
    fleet.install(BROKER, &Release::Current.binary());
    fleet.set_path(BROKER, "CHRONIK_BROKER_WAL_DIR", &wal);
    fleet.start_service(BROKER);
    assert_eq!(fleet.wait_until_ready(BROKER, DEADLINE), Ok(()));
    orders.write("-X enable.idempotence=true", "outside\n");

    fleet.kill(DOWN, &broker);
    assert_refuses(
        Release::V0_1,
        &fleet.data_dir(BROKER),
        ".wal is corrupt at byte 0: the file is missing",
    );
}
