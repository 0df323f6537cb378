//! The cluster level as an operator sees it: what blocks it, and what it shuts out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::{Value, json};

use super::Release::{Current, Previous};
use super::{DEADLINE, Upgrade};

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
                    member["version"] == Previous.version()
                } else {
                    is_current(member)
                }
            };
            holds(members(&status).iter().all(is_right), &status).map(|()| status)
        });
        let too_old = format!("supports only level {}", Previous.level());
        assert_eq!(
            status["blockers"][0],
            format!("{role} {id} {too_old}: upgrade it")
        );
        operator.assert_fails("cluster upgrade finalize --yes", &too_old);
        assert_eq!(
            operator.chronik("cluster upgrade status")["level"],
            Previous.level()
        );
    }

    pub(super) fn finalize(&mut self) {
        let operator = self.fleet.operator();
        wait_quietly_for("all members to report this version", DEADLINE, || {
            let status = operator.chronik("cluster upgrade status");
            let current = members(&status).iter().filter(|member| is_current(member));
            let are_all = current.count() == self.fleet.names("").len();
            holds(are_all && status["blockers"] == json!([]), status)
        });
        self.workload.note("finalize");
        assert_eq!(
            operator.chronik("cluster upgrade finalize --yes")["level"],
            Current.level()
        );
        self.wait_until_served();
        self.workload.note("finalize");
    }

    /// Starts the previous release on a finalized folder of each role, and then this build again.
    pub(super) fn assert_previous_release_is_refused(&mut self) {
        let reason = format!("level {}, which needs a later release", Current.level());
        for role in self.roles {
            let name = self.shuffled(role).remove(0);
            self.stop(&name);
            self.fleet.install(&name, &Previous.binary());
            if role == "gateway" {
                // It may serve from its saved image until a controller sends it the level.
                let log = self.fleet.run_until_exit(&name);
                assert!(
                    matches!(&log, Ok(log) if log.contains(&reason)),
                    "{name}: {log:?}"
                );
            } else {
                let before = files(&self.fleet.data_of(&name));
                let refusal = self.fleet.refusal_to_start(&name);
                assert!(
                    matches!(&refusal, Ok(Some(log)) if log.contains(&reason)),
                    "{name}: {refusal:?}"
                );
                let after = files(&self.fleet.data_of(&name));
                let paths = before.keys().chain(after.keys());
                let changed =
                    BTreeSet::from_iter(paths.filter(|path| before.get(*path) != after.get(*path)));
                assert!(
                    changed.is_empty(),
                    "the refused start of {name} has changed {changed:?}"
                );
            }
            self.start_as(Current, &[name]);
        }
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
