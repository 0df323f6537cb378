//! The runbooks of docs/recover.md for a drill that goes wrong, and for an exactly-once job.

use chronik_tests::tiered::runbooks::{
    PRODUCTION, copy, found_as_production, kill_services, production, refuse_writes, small,
    start_empty, wait_for_backup, wait_for_health,
};
use chronik_tests::tiered::{outcomes, wait_until_seen_as_lost};

use super::*;

#[test]
fn a_drill_leaves_production_whole_and_taken_topics_come_back() {
    let mut tiered = production("tier-drill", &["orders", "spare"]);
    let (owner, rest) = (tiered.operator(), tiered.cluster.rest());
    rest.create_topic("plain", 1, 1, json!({}));
    wait_for_backup(&tiered, "plain");
    // With a copy of production's configuration, and so with its id.
    let mut drill = tiered
        .cluster
        .start_another("tier-drill-2", small(&tiered.relay, &[PRODUCTION]));
    found_as_production(&mut drill);
    let operator = Operator::of(&drill);
    operator.assert_fails("tier restore --yes", "is still running");
    operator.assert_fails(
        &format!("tier purge {} --yes --force", tiered.topic_id("spare")),
        "is still running",
    );
    let restore = |flags: &str| outcomes(operator.chronik(&format!("tier restore {flags} --yes")));
    let taken = ["orders taken-over", "plain empty", "spare taken-over"];
    assert_eq!(restore("--force --dry-run"), taken);
    assert_eq!(
        restore("--read-only"),
        ["orders read-only", "plain empty", "spare read-only"]
    );
    assert_eq!(
        restore("--read-only"),
        ["orders present", "plain present", "spare present"]
    );
    assert_eq!(read(&drill, "orders"), Vec::from_iter(0..100));
    assert_ne!(
        operator.chronik("topic describe plain")["topic_id"],
        tiered.topic_id("plain")
    );
    for topic in ["orders", "plain", "spare"] {
        operator.chronik(&format!("topic delete {topic} --yes"));
    }
    tiered.fill("orders", 100, 200);

    // The mistake: the drill takes the topics, writes to one, and deletes the other.
    assert_eq!(restore("--force"), taken);
    write(&drill, "orders", 9_000, 10);
    operator.chronik("topic delete spare --yes");
    wait_for_health(&drill, "spare with id");
    write(&tiered.cluster, "orders", 200, 100);
    wait_for_health(&tiered.cluster, "orders-0: ");
    wait_for("the drill's upload", DEADLINE, || {
        let plan = owner.run("tier take-back --dry-run").stdout;
        holds(
            plan.contains("loses its uploads of offsets 200 to 209"),
            plan,
        )
    });
    owner.assert_fails("tier take-back --yes", "--force");
    owner.assert_fails("tier take-back --force", "--yes");
    owner.chronik("tier take-back --force --yes");
    operator.chronik("topic delete orders --yes");
    tiered.assert_whole("orders", 300);
    tiered.assert_whole("spare", 100);
    wait_for_health(&tiered.cluster, r#""healthy":true"#);

    // Without its controllers, production shows life by its uploads.
    tiered.cluster.kill_9("controller-1");
    std::thread::scope(|scope| {
        let refused =
            scope.spawn(|| operator.assert_fails("tier restore --yes", "is still running"));
        wait_for("the refusal", DEADLINE, || {
            // To two manifests: one upload that stalls for some seconds would leave no sign of life.
            for topic in ["orders", "spare"] {
                tiered.kcat(topic).write("-p 0", "more\n");
            }
            holds(refused.is_finished(), "the restore waits")
        });
    });
    tiered.cluster.start_service("controller-1");
    tiered.cluster.wait_until_ready("controller-1", DEADLINE);
    drill.assert_no_panic();
    drill.stop();
    tiered.stop();
}

#[test]
fn a_job_skips_no_input_and_compacted_topics_come_back() {
    let mut tiered = production("tier-job", &["input"]);
    let rest = tiered.cluster.rest();
    rest.create_topic("output", 1, 1, json!({"remote.storage.enable": "true"}));
    rest.create_topic("_schemas", 1, 1, json!({"cleanup.policy": "compact"}));
    let schemas: String = (0..20)
        .map(|number| format!("key{number}:schema\n"))
        .collect();
    tiered.kcat("_schemas").write("-K :", &schemas);
    copy(&tiered.cluster, "100");
    wait_for_backup(&tiered, r#""offset":100"#);
    for topic in ["output", "_schemas"] {
        tiered.wait_until(topic, "the upload", |state| {
            // Both are null without a response of the leader.
            state["high_watermark"].is_i64()
                && state["bucket_end_offset"] == state["high_watermark"]
        });
    }
    tiered.fill("input", 100, 140);
    refuse_writes(&tiered, tiered.prefix("output"));
    copy(&tiered.cluster, "40");
    wait_for_backup(&tiered, r#""offset":140"#);
    kill_services(&mut tiered.cluster);

    // A first restore is abandoned when it has taken the manifests.
    refuse_writes(&tiered, "/restores/".to_owned());
    let mut first = tiered
        .cluster
        .start_another("tier-job-2", small(&tiered.relay, &[]));
    wait_until_seen_as_lost(&Operator::of(&first), "tier restore");
    Operator::of(&first).assert_fails("tier restore --yes", "AccessDenied");
    first.stop();
    tiered.relay.heal();
    let restored = start_empty(&mut tiered.cluster).chronik("tier restore --yes");
    let warnings = restored["warnings"].to_string();
    assert!(
        warnings.contains("output-0: at least offsets")
            && warnings.contains("job: goes back by 40 "),
        "{warnings}"
    );
    assert_eq!(
        outcomes(restored),
        [
            "_schemas taken-over",
            "input taken-over",
            "output taken-over"
        ]
    );
    assert_eq!(tiered.kcat("_schemas").read("-K : -o beginning"), schemas);
    copy(&tiered.cluster, "40");
    assert_eq!(read(&tiered.cluster, "output"), Vec::from_iter(0..140));
    tiered.stop();
}
