//! Writes and checks what fixtures have from release 66bfa4e3 on: a group's role, a list of logins, a logout, a restore
//! of the controllers, an offset that a mirror has copied, and segments that only the WAL names.
//!
//! Invariant: nothing that is checked expires. A session does, so the logout is checked in the controllers' state.

use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::content::{self, create, in_the_end};
use super::features::topic;
use super::folders::{files_with, wal_in};
use super::level_2::MIRRORED;
use super::requests::{commit_offset, committed_offset, find_coordinator};
use crate::cluster::Cluster;
use crate::kafka_tools::{CONFIGS, KafkaTools};
use crate::operator::Operator;
use crate::tools::words;
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(60);
const CONTROLLER: &str = "controller-1";
/// A topic that the restored backup lacked.
const FORGOTTEN: &str = "forgotten";
/// A group that commits only at the mirror's source.
const COPIED_GROUP: &str = "copied";
const ALL_BROKERS: &str = "--entity-type brokers --entity-default";
const EXPIRATION: &str = "producer.id.expiration.ms=2147483647";

/// Needs the users and the mirror of `level_2::fill`.
pub fn fill(cluster: &mut Cluster, source: &Cluster) {
    log_out(cluster);
    let operator = Operator::of(cluster);
    operator.chronik("user set-group-role platform operate");
    operator.chronik("user create ann --role read --logs-in-with token,certificate");
    restore_controller(cluster);
    let line = format!("--alter {ALL_BROKERS} --add-config {EXPIRATION}");
    KafkaTools::start(cluster).ok(CONFIGS, &words(&line));
    copy_offset(cluster, source, 1);
}

/// Compacts one log and prewrites into a new one. No checkpoint may follow.
pub(super) fn fill_after_checkpoint(cluster: &Cluster) {
    content::fill_compacted(cluster, "compacted-late");
    create(cluster, "prewritten-first", 1, json!({}));
    // On a disk with slow fsyncs, the threshold for a prewrite is up to six times as high.
    let value = first_prewritten().repeat(6);
    topic(cluster, "prewritten-first").write("", &(value + "\n"));
}

/// Asserts that the first append of a log is only in its segment. No service has run on `data` since the kill.
pub fn assert_stored(data: &Path) {
    let has = |folder: &str| !files_with(&data.join(folder), &first_prewritten()).is_empty();
    assert!(has("broker-1/storage/partitions") && !has(wal_in(data)));
}

/// Asserts what `content::describe` and `level_2::describe` do not show. Changes nothing.
pub fn assert_served(cluster: &Cluster) {
    let rest = cluster.rest();
    assert_eq!(
        rest.get("/v1/group-roles").expect("REST answers")["groups"],
        json!([{"name": "platform", "role": "operate"}])
    );
    let backup = rest.text("/v1/cluster/backup").expect("REST answers");
    assert!(backup.contains("password:auditor"), "the logout is gone");
    assert_eq!(copied_offset(cluster), 1);
    // The decision about the restore holds, so retention and compaction are not paused again.
    let plan = rest.get("/v1/recovery/topics").expect("REST answers");
    assert_eq!(plan["topics"], json!([]), "{plan}");
}

pub fn assert_producers_expire_as_set(tools: &KafkaTools) {
    let described = tools.ok(CONFIGS, &words(&format!("--describe {ALL_BROKERS}")));
    assert!(described.contains(EXPIRATION), "{described}");
}

/// Commits an offset at the source, and waits until the mirror has copied it.
pub fn copy_offset(cluster: &Cluster, source: &Cluster, offset: i64) {
    let address = &source.kafka()[0];
    in_the_end(|| find_coordinator(address, COPIED_GROUP));
    in_the_end(|| commit_offset(address, COPIED_GROUP, (MIRRORED, 0), offset, ""));
    wait_for("the copied offset", DEADLINE, || {
        let copied = copied_offset(cluster);
        holds(copied == offset, copied)
    });
}

fn copied_offset(cluster: &Cluster) -> i64 {
    let address = &cluster.kafka()[0];
    in_the_end(|| find_coordinator(address, COPIED_GROUP));
    in_the_end(|| committed_offset(address, COPIED_GROUP, (MIRRORED, 0))).0
}

/// Only a controller that asks for logins has sessions.
fn log_out(cluster: &mut Cluster) {
    cluster.kill_9(CONTROLLER);
    cluster.start_service_with(
        CONTROLLER,
        &[("CHRONIK_CONTROLLER_SECURITY__REST_LOGIN", "true")],
    );
    cluster.wait_until_ready(CONTROLLER, DEADLINE);
    let rest = cluster.rest();
    let login = json!({"name": "auditor", "password": "password-of-auditor"});
    let session = rest.exchange("POST /v1/session", &[], Some(login));
    session.assert(200, "auditor");
    let (cookie, _) = session
        .header("set-cookie")
        .split_once(';')
        .expect("a cookie");
    let ended = rest.exchange("DELETE /v1/session", &[("cookie", cookie)], None);
    ended.assert(204, "");
    cluster.crash_and_restart(CONTROLLER, DEADLINE);
}

fn restore_controller(cluster: &mut Cluster) {
    let (operator, backup) = (Operator::of(cluster), cluster.file("controller.backup"));
    operator.chronik(&format!("cluster backup --to {}", backup.display()));
    create(cluster, FORGOTTEN, 1, json!({}));
    topic(cluster, FORGOTTEN).write("", "newer than the backup\n");
    cluster.restore_controller(&backup);
    wait_for("the broker to report the topic", DEADLINE, || {
        let plan = cluster.rest().get("/v1/recovery/topics")?.to_string();
        holds(plan.contains(FORGOTTEN), plan)
    });
    for line in [
        "topic recover --all --yes",
        "group recover --all --yes",
        "cluster health",
    ] {
        wait_for(line, DEADLINE, || {
            let finished = operator.run(line);
            holds(finished.success, format!("{finished:?}"))
        });
    }
    cluster.rest().wait_until_healthy(FORGOTTEN, DEADLINE);
}

/// A value above `prewrite-from-bytes` of the cluster that writes it.
fn first_prewritten() -> String {
    "into a new segment ".repeat(60)
}
