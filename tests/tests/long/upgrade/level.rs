//! The cluster level as an operator sees it: what blocks it, what waits for it, and what it shuts out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_quietly_for};
use reqwest::Method;
use serde_json::{Value, json};

use super::Release::{Current, V0_1, V0_3};
use super::{DEADLINE, DOWN, Upgrade};

impl Upgrade {
    /// `last` is the only service that runs the previous release.
    pub(super) fn assert_blocked_by(&self, last: &str) {
        let mut upgraded = self.fleet.names("controller");
        upgraded.retain(|name| name != last);
        let operator = Operator::at(&[self.fleet.http_address(&upgraded[0])], DEADLINE);
        let (role, number) = last.split_once('-').expect("a role and a number");
        let id = if role == "gateway" { last } else { number };
        let status = wait_quietly_for("the versions of all members", DEADLINE, || {
            let status = operator.chronik("cluster upgrade status");
            let is_right = |member: &Value| {
                if member["role"] == role && member["id"] == id {
                    member["version"] == self.previous.version()
                } else {
                    is_current(member)
                }
            };
            // A controller of 0.1 drops the versions from the heartbeats that it forwards.
            let shows_all = self.previous != V0_1 || role != "controller";
            let is_shown = |member: &&Value| shows_all || member["role"] == role;
            holds(
                members(&status).iter().filter(is_shown).all(is_right),
                &status,
            )
            .map(|()| status)
        });
        assert_eq!(
            status["blockers"][0],
            format!("{role} {id} {}: upgrade it", self.too_old())
        );
        operator.assert_fails("cluster upgrade finalize", &self.too_old());
        assert_eq!(
            operator.chronik("cluster upgrade status")["level"],
            self.previous.level()
        );
    }

    pub(super) fn finalize(&mut self) {
        let (operator, rest) = (self.fleet.operator(), self.fleet.rest());
        let recovery_names_the_command = || {
            let nothing = json!({"partitions": []});
            let response = rest.ask(Method::POST, "/v1/recovery/partitions", Some(&nothing));
            let text = response.expect("a controller answers").body.to_string();
            text.contains("chronik cluster upgrade finalize")
        };
        wait_quietly_for("all members to report this version", DEADLINE, || {
            let status = operator.chronik("cluster upgrade status");
            let current = members(&status).iter().filter(|member| is_current(member));
            let are_all = current.count() == self.fleet.names("").len();
            holds(are_all && status["blockers"] == json!([]), status)
        });
        assert_eq!(recovery_names_the_command(), self.previous == V0_1);
        self.workload.note("finalize");
        assert_eq!(
            operator.chronik("cluster upgrade finalize")["level"],
            Current.level()
        );
        self.wait_until_served();
        self.workload.note("finalize");
        assert!(!recovery_names_the_command());
    }

    /// Starts the previous release on a finalized folder of each role, and then this build again.
    pub(super) fn assert_previous_release_is_refused(&mut self) {
        for role in self.roles {
            let name = self.shuffled(role).remove(0);
            self.stop(&name);
            self.fleet.install(&name, &self.previous.binary());
            if let Some(reason) = self.previous.exit_reason(role) {
                let before = files(&self.fleet.data_dir(&name));
                let refusal = self.fleet.refusal_to_start(&name);
                assert!(
                    matches!(&refusal, Ok(Some(log)) if log.contains(reason)),
                    "{name}: {refusal:?}"
                );
                // Earlier releases open the storage before they find out.
                if self.previous >= V0_3 {
                    let after = files(&self.fleet.data_dir(&name));
                    let paths = before.keys().chain(after.keys());
                    let changed = BTreeSet::from_iter(
                        paths.filter(|path| before.get(*path) != after.get(*path)),
                    );
                    assert!(
                        changed.is_empty(),
                        "the refused start of {name} has changed {changed:?}"
                    );
                }
            } else if self.previous >= V0_3 {
                // This gateway may serve from its saved image until a controller sends it the level.
                let log = self.fleet.run_until_exit(&name);
                assert!(
                    matches!(&log, Ok(log) if log.contains("level 6, which needs a later release")),
                    "{name}: {log:?}"
                );
            } else {
                let logged = self.fleet.log(&name).len();
                self.fleet.start_service(&name);
                wait_quietly_for("the registration to be refused", DEADLINE, || {
                    let log = self.fleet.log(&name).split_off(logged);
                    holds(log.contains(&self.too_old()), log)
                });
                self.fleet.kill(DOWN, std::slice::from_ref(&name));
            }
            self.start_as(Current, &[name]);
        }
    }

    fn too_old(&self) -> String {
        format!("supports only level {}", self.previous.level())
    }
}

/// The content of each file below a folder. Leaves out what SQLite creates even for reading: its index of the WAL, and
/// an empty WAL.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("a data folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let bytes = std::fs::read(&path).expect("no process uses the folder");
            let is_scratch = path.ends_with("controller.db-shm")
                || (path.ends_with("controller.db-wal") && bytes.is_empty());
            if !is_scratch {
                found.insert(path, bytes);
            }
        }
    }
    found
}

fn members(status: &Value) -> &[Value] {
    status["members"].as_array().expect("a list")
}

fn is_current(member: &Value) -> bool {
    member["version"] == Current.version() && member["commit"].is_string()
}
