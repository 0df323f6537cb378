//! The release before the previous one does not run beside this build, and trying it does no harm.

use std::path::{Path, PathBuf};

use chronik_tests::checker::fleet::{Fleet, Shape};
use chronik_tests::kcat::Kcat;
use chronik_tests::permit::ClusterPermit;
use chronik_tests::wait::{holds, wait_quietly_for};
use chronik_types::cluster_level::BELOW_FLOOR_ADVICE;
use serde_json::json;
use tempfile::TempDir;

use super::Release::{Current, Previous};
use super::release::binary_of;
use super::{DEADLINE, DOWN};

const CONTROLLER: &str = "controller-1";
const MEMBERS: [&str; 2] = ["gateway-1", "broker-1"];

pub(super) fn assert_refused_both_ways(commit: &str) {
    let (_permit, old) = (ClusterPermit::shared(), binary_of(commit));
    // A controller logs a refusal only now and then, so each member gets a cluster of its own.
    for name in MEMBERS {
        with_fleet(Current.binary(), 1, |fleet| {
            old_member_is_refused(fleet, &old, name)
        });
    }
    // A single controller can learn of the old release only from the brokers.
    with_fleet(old.clone(), 1, |fleet| {
        new_services_exit(fleet, &old, &[CONTROLLER])
    });
    let all = [CONTROLLER, MEMBERS[0], MEMBERS[1]];
    with_fleet(old.clone(), 3, |fleet| new_services_exit(fleet, &old, &all));
}

fn with_fleet(binary: PathBuf, controllers: usize, check: impl FnOnce(&mut Fleet)) {
    let mut folder = TempDir::with_prefix("chronik-test-too-old-").expect("a temporary folder");
    folder.disable_cleanup(true);
    eprintln!("files in {}", folder.path().display());
    let shape = Shape {
        controllers,
        brokers: 1,
        gateways: 1,
        binary,
        ..Shape::default()
    };
    let mut fleet = Fleet::start(folder.path(), &shape);
    check(&mut fleet);
    assert_eq!(fleet.crashes(), Vec::<String>::new());
    folder.disable_cleanup(false);
}

fn old_member_is_refused(fleet: &mut Fleet, old: &Path, name: &str) {
    fleet.kill(DOWN, &[name.to_owned()]);
    fleet.install(name, old);
    // The old program exits by itself when it sees the cluster's level, which may be before it registers.
    wait_quietly_for(&format!("the refusal of {name}"), DEADLINE, || {
        // It would not get past a folder that has the level.
        let folder = fleet.data_of(name);
        if folder.exists() {
            std::fs::remove_dir_all(folder).expect("no process uses the folder");
        }
        let own = fleet.run_until_exit(name)?;
        let logs = own + &fleet.log(CONTROLLER);
        holds(logs.contains("release 0.5"), logs)
    });
    let status = fleet.operator().chronik("cluster upgrade status");
    let members = status["members"].as_array().expect("a list");
    let mut versions = members
        .iter()
        .filter_map(|member| member["version"].as_str());
    assert!(
        versions.all(|version| version == Current.version()),
        "{status}"
    );
}

/// Each of these services starts as this build, and then as the old release again.
fn new_services_exit(fleet: &mut Fleet, old: &Path, names: &[&str]) {
    fleet.rest().create_topic("orders", 1, 1, json!({}));
    let orders = Kcat::at(&fleet.bootstrap(), "orders", DEADLINE);
    let mut written = String::new();
    for &name in names {
        let line = format!("before {name}\n");
        orders.write("-X enable.idempotence=true", &line);
        written += &line;

        fleet.kill(DOWN, &[name.to_owned()]);
        fleet.install(name, &Current.binary());
        let log = fleet.run_until_exit(name);
        assert!(
            matches!(&log, Ok(log) if log.contains(BELOW_FLOOR_ADVICE)),
            "{name}: {log:?}"
        );
        fleet.install(name, old);
        fleet.lift(DOWN);
        fleet.settle();
        assert_eq!(fleet.wait_until_ready(name, DEADLINE), Ok(()));
        wait_quietly_for("a healthy cluster", DEADLINE, || {
            let health = fleet.rest().get("/v1/cluster/health")?;
            holds(health["healthy"] == true, health)
        });
        assert_eq!(orders.read("-o beginning"), written);
    }
    let status = fleet
        .rest()
        .get("/v1/cluster/upgrade")
        .expect("REST responds");
    assert_eq!(status["level"], Previous.level() - 1, "{status}");
}
