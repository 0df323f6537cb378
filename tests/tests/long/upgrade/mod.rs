//! From the previous release to this build and back, under the load and the judge of the consistency checker.
//! `CHRONIK_CHECKER_SEED` repeats the order of the services. A run continues after a failure, and lists all at its end.

mod hand_over;
mod held_move;
mod history;
mod kills;
mod level;
mod mixed;
mod phase;
mod release;
mod too_old;
mod wal_folder;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use chronik_fuzz::Random;
use chronik_tests::agreement::mixed_controllers_agree;
use chronik_tests::checker::fleet::{Fleet, Shape};
use chronik_tests::checker::judge::judge;
use chronik_tests::checker::run::{create_topics, seed_from_environment};
use chronik_tests::checker::workload::{Load, Workload};
use chronik_tests::cluster::ONLY_HEALING;
use chronik_tests::figures::report;
use chronik_tests::permit::ClusterPermit;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use self::history::UpgradeLogs;
use self::phase::Phase;
use self::release::Release::{self, Current, Previous};

const DEADLINE: Duration = Duration::from_secs(90);
/// The number of the one fault by which this test keeps services down.
const DOWN: usize = 0;

/// The cluster and its clients.
struct Upgrade {
    /// What each service runs now.
    releases: BTreeMap<String, Release>,
    fleet: Fleet,
    workload: Workload,
    history: UpgradeLogs,
    random: Random,
    /// In the order of the last rolling restart.
    roles: [&'static str; 3],
    failures: Vec<String>,
}

/// Before the upgrade, leaders and replicas pass between the two releases. The gateways have no
/// `broker-addresses`, so clients pass between the form `pooled` of 0.5 and one node.
#[test]
fn a_cluster_of_0_5_with_history_goes_up_and_back_under_load_until_it_is_finalized() {
    let _permit = ClusterPermit::alone();
    let shape = Shape {
        has_broker_addresses: false,
        ..Shape::default()
    };
    let mut upgrade = Upgrade::start(seed_from_environment(), shape);
    upgrade.step("mixed", |run| run.hand_over_and_move("mixed"));
    upgrade.step("kills", Upgrade::kill_leaders_of_mixed_groups);
    upgrade.step("mixed, back", |run| run.go_back_from_mixed("mixed, back"));
    upgrade.go_up_and_back_until_finalized();
    upgrade.judge(&["mixed", "mixed, back", "up", "back", "up again", "finalize"]);
}

#[test]
fn a_move_that_begins_in_0_5_survives_kills_up_back_up_and_finalize() {
    let _permit = ClusterPermit::alone();
    let mut upgrade = Upgrade::start(seed_from_environment(), Shape::default());
    upgrade.hold_moves_through(&[Current, Previous, Current]);
    upgrade.judge(&[]);
}

#[test]
fn a_member_of_0_4_is_refused() {
    too_old::assert_refused_both_ways("66078562");
}

impl Upgrade {
    fn start(seed: u64, shape: Shape) -> Self {
        let binary = Previous.binary();
        let folder = tempfile::TempDir::with_prefix("chronik-test-upgrade-");
        let folder = folder.expect("the temporary folder is writable").keep();
        eprintln!("seed {seed}, files in {}", folder.display());
        let mut controller_environment = mixed::short_raft_log();
        // The balancer would undo this test's moves.
        controller_environment.push((ONLY_HEALING.0.to_owned(), ONLY_HEALING.1.to_owned()));
        let shape = Shape {
            binary,
            controller_environment,
            ..shape
        };
        let fleet = Fleet::start(&folder, &shape);
        create_topics(&fleet);
        mixed::fill_topic_to_copy(&fleet);
        let history = UpgradeLogs::create(&fleet);
        let load = Load {
            seed,
            // A second one would be closed now and then, which fails its sends.
            producers: 1,
            rate: 30,
            members: 3,
            workloads: ["trimmed", "transactions", "shares"]
                .map(str::to_owned)
                .into(),
            bound: DEADLINE,
            timeout: Duration::from_secs(1800),
        };
        let workload = Workload::start(&fleet, &load);
        let (mut random, mut roles) = (Random(seed), ["controller", "broker", "gateway"]);
        shuffle(&mut random, &mut roles);
        let names = fleet.names("").into_iter();
        let mut upgrade = Self {
            releases: names.map(|name| (name, Previous)).collect(),
            fleet,
            workload,
            history,
            random,
            roles,
            failures: Vec::new(),
        };
        upgrade.wait_until_served();
        upgrade
    }

    fn go_up_and_back_until_finalized(&mut self) {
        self.step("up", |run| run.roll("up", Current));
        self.step("history, up", Self::assert_each_replica_has_history);
        self.step("back", |run| run.roll("back", Previous));
        self.step("history, back", Self::assert_each_replica_has_history);
        for release in [Current, Previous] {
            self.step("snapshot", |run| run.send_snapshot_to(release));
            self.step("copy", |run| run.copy_segments_to(release));
            let all = self.fleet.names("");
            self.step("crash", |run| run.crash_into(release, &all));
        }
        self.step("up again", |run| run.roll("up again", Current));
        self.step("finalize", |run| {
            // A step that failed may have left some services behind.
            for name in run.fleet.names("") {
                run.ensure_release(Current, &name);
            }
            run.finalize();
            run.assert_previous_release_is_refused();
        });
    }

    /// Records a panic of `work` as a failure, and starts the services that it has left down.
    fn step(&mut self, name: &str, work: impl FnOnce(&mut Self)) {
        let Err(panic) = catch_unwind(AssertUnwindSafe(|| work(self))) else {
            return;
        };
        let why = panic.downcast_ref::<String>().map(String::as_str);
        let why = why.unwrap_or("see its panic");
        self.fail(format!("the step '{name}' failed: {why}"));
        for (service, release) in &self.releases {
            self.fleet.install(service, &release.binary());
        }
        self.fleet.lift(DOWN);
        self.fleet.settle();
    }

    fn fail(&mut self, failure: String) {
        eprintln!("failure: {failure}");
        self.failures.push(failure);
    }

    /// Stops one service after the other with SIGTERM, and starts it as `release`. Another role begins each time.
    fn roll(&mut self, phase: &str, release: Release) {
        self.roles.rotate_left(1);
        let order = self.roles.map(|role| self.shuffled(role)).concat();
        eprintln!("{phase}: {}", order.join(", "));
        self.workload.note(phase);
        for name in &order {
            if release == Current && Some(name) == order.last() {
                self.assert_blocked_by(name);
            }
            self.restart_as(release, name);
        }
        self.workload.note(phase);
        self.assert_controllers_agree();
    }

    fn restart_as(&mut self, release: Release, name: &str) {
        self.stop(name);
        self.start_as(release, &[name.to_owned()]);
    }

    fn stop(&mut self, name: &str) {
        self.workload.note(&format!("SIGTERM to {name}"));
        self.fleet.terminate(DOWN, name);
        self.fleet.wait_for_end(name);
    }

    fn kill(&mut self, names: &[String]) {
        self.workload.note(&format!("kill -9 of {names:?}"));
        self.fleet.kill(DOWN, names);
    }

    fn crash_into(&mut self, release: Release, names: &[String]) {
        self.kill(names);
        self.start_as(release, names);
    }

    /// A broker that is down alone first misses a round of the history.
    fn start_as(&mut self, release: Release, names: &[String]) {
        let returning = match names {
            [name] if name.starts_with("broker") => {
                self.history.write_round(&self.fleet);
                Some((name, self.fleet.log(name).len()))
            }
            _ => None,
        };
        self.workload
            .note(&format!("{names:?} start as {release:?}"));
        for name in names {
            self.fleet.install(name, &release.binary());
            self.releases.insert(name.clone(), release);
        }
        self.fleet.lift(DOWN);
        self.fleet.settle();
        for name in names {
            assert_eq!(self.fleet.wait_until_ready(name, DEADLINE), Ok(()));
        }
        self.wait_until_served();
        if let Some((name, logged)) = returning {
            let log = self.fleet.log(name).split_off(logged);
            self.assert_long_log_was_not_copied(name, &log);
        }
    }

    /// Waits until every producer has written again, and for the check that the manual asks for between two restarts.
    fn wait_until_served(&mut self) {
        self.workload.command("warm");
        wait_quietly_for("a healthy cluster", DEADLINE, || {
            self.fleet.is_surely_whole(None)?;
            let health = self.fleet.operator().run("cluster health");
            holds(health.success, format!("{health:?}"))
        });
    }

    fn assert_controllers_agree(&self) {
        assert_eq!(
            mixed_controllers_agree(&self.fleet.rest(), DEADLINE),
            Ok(())
        );
    }

    fn leading_controller(&self) -> String {
        let id = self.fleet.rest().controller_leader(DEADLINE);
        format!("controller-{id}")
    }

    fn shuffled(&mut self, role: &str) -> Vec<String> {
        let mut names = self.fleet.names(role);
        shuffle(&mut self.random, &mut names);
        names
    }

    /// Reads everything back and judges the whole history. Clients must not have noticed the orderly phases.
    fn judge(mut self, orderly_phases: &[&str]) {
        self.step("read back", |run| {
            for command in ["healed", "finish", "readback after the upgrade"] {
                run.workload.command(command);
            }
        });
        self.step("history", Self::assert_each_replica_has_history);
        self.step("agreement", |run| run.assert_controllers_agree());
        self.step("bucket", |run| {
            let rest = run.fleet.rest();
            wait_quietly_for("a bucket without problems", DEADLINE, || {
                let checked = rest.get("/v1/tier/check")?;
                holds(checked["problems"] == json!([]), checked)
            });
        });
        let history = self.workload.finish().expect("the history can be read");
        let (crashes, folder) = (self.fleet.crashes(), self.fleet.folder().to_owned());
        drop(self.fleet);
        let verdict = judge(&history);
        report(&format!("upgrade from {}: {verdict}", Previous.version()));
        let mut failures = self.failures;
        if !verdict.is_clean() || !crashes.is_empty() {
            failures.push(format!("{verdict}{crashes:#?}"));
        }
        for name in orderly_phases {
            let Some(phase) = Phase::of(&history, name) else {
                failures.push(format!("{name}: the phase did not end"));
                continue;
            };
            phase.report();
            failures.extend(phase.failures());
        }
        assert!(failures.is_empty(), "\n{}", failures.join("\n"));
        if std::env::var_os("CHRONIK_TEST_KEEP").is_none() {
            std::fs::remove_dir_all(folder).expect("the test's own folder");
        }
    }
}

fn shuffle<T>(random: &mut Random, items: &mut [T]) {
    for last in 1..items.len() {
        items.swap(last, random.index(last + 1));
    }
}
