//! The topics of the workloads `dead-letters` and `holds`. Only a run with these workloads has them.
//! `checker_letters.go` and `checker_hold.go` repeat the names.

use std::time::Duration;

use serde_json::{Value, json};

use super::fleet::Fleet;
use super::run::Options;
use crate::wait::{holds, within};

const DEADLINE: Duration = Duration::from_secs(60);
const LETTERS_TOPIC: &str = "dlq.checker";
const HELD_TOPIC: &str = "checker-held";
const SLOW_GROUP: &str = "checker-slow";
const RETENTION_MS: &str = "500";

pub fn create_topics(fleet: &Fleet, options: &Options) {
    if options.runs("dead-letters") {
        create(
            fleet,
            LETTERS_TOPIC,
            json!({"errors.deadletterqueue.group.enable": "true"}),
        );
        if let Some(login) = fleet.client_login() {
            let user = login.user;
            fleet.operator().chronik(&format!(
                "acl add --user {user} --operation read --topic {LETTERS_TOPIC}"
            ));
            fleet.wait_until_spread_within(DEADLINE);
        }
    }
    if options.runs("holds") {
        create(
            fleet,
            HELD_TOPIC,
            json!({"retention.ms": RETENTION_MS, "retention.hold.groups": SLOW_GROUP}),
        );
    }
}

/// Runs `work` while the held topic has neither a hold nor a short retention. A leader that holds records asks the
/// coordinator at each check, so the cluster would not get quiet. One change sets both configs, and no record may be
/// deleted by it. Returns the failures of `work` and of the changes.
pub fn without_hold(
    fleet: &mut Fleet,
    options: &Options,
    work: impl FnOnce(&mut Fleet) -> Vec<String>,
) -> Vec<String> {
    if !options.runs("holds") {
        return work(fleet);
    }
    let alter = |fleet: &Fleet, changes: &str| {
        within(DEADLINE, || {
            let output = fleet
                .operator()
                .run(&format!("topic alter-config {HELD_TOPIC} {changes} --yes"));
            holds(
                output.success,
                format!("{changes} has failed: {}", output.stderr),
            )
        })
    };
    let lifted = alter(
        fleet,
        "--delete retention.ms --delete retention.hold.groups",
    );
    let mut failures = work(fleet);
    let hold =
        format!("--set retention.ms={RETENTION_MS} --set retention.hold.groups={SLOW_GROUP}");
    failures.extend(lifted.and(alter(fleet, &hold)).err());
    failures
}

fn create(fleet: &Fleet, topic: &str, mut configs: Value) {
    configs["min.insync.replicas"] = json!("2");
    configs["segment.ms"] = json!("1000");
    let body = json!({
        "name": topic, "partition_count": 1, "replication_factor": 3, "configs": configs, "timeout_ms": 60_000,
    });
    let rest = fleet.rest();
    rest.create_topic_in_the_end(&body, DEADLINE);
    rest.wait_until_healthy(topic, DEADLINE);
}
