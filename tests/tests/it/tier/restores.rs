//! The runbooks of docs/recover.md for bad manifests, and for a topic that moves to another cluster.

use chronik_tests::kcat::Kcat;
use chronik_tests::s3::relay::{Request, error};
use chronik_tests::tiered::runbooks::{
    copy, kill_services, production, refuse_writes, small, start_empty, wait_for_backup,
    wait_for_health,
};
use chronik_tests::tiered::{outcomes, wait_until_seen_as_lost};
use chronik_tests::tools::run_franz_go;
use reqwest::Method;

use super::*;

/// Gives the cluster that has this topic more backups than it keeps, and makes it write another.
fn assert_oldest_backups_are_deleted(tiered: &TieredCluster, topic: &str) {
    const BACKUPS_KEPT: usize = 100;
    const ADDED_TOPIC: &str = "after-old-backups";
    let has = |key: &str, text: &str| String::from_utf8_lossy(&tiered.s3.get(key)).contains(text);
    let all = tiered.s3.keys("backups/");
    let own = all.iter().rfind(|key| has(key, topic)).expect("a backup");
    let folder = &own[..=own.rfind('/').expect("it is in a folder")];
    let newer = tiered.s3.keys(folder);
    let older = format!("{folder}{:020}-{:012}[001-{BACKUPS_KEPT}].json", 0, 0);
    tiered.s3.put(&older, &tiered.s3.get(own));
    tiered
        .cluster
        .rest()
        .create_topic(ADDED_TOPIC, 1, 1, json!({}));
    wait_for("the oldest backups to be deleted", DEADLINE, || {
        let keys = tiered.s3.keys(folder);
        let lost = newer.iter().find(|key| !keys.contains(key));
        assert_eq!(lost, None, "one of the newest backups is deleted");
        let is_done = keys.len() == BACKUPS_KEPT && has(&keys[BACKUPS_KEPT - 1], ADDED_TOPIC);
        holds(is_done, format!("{} backups", keys.len()))
    });
}

#[test]
fn bad_manifests_are_named_and_rebuilt_and_the_rest_is_restored() {
    let mut tiered = production("tier-rebuild", &["cut", "gone", "good"]);
    let [cut, gone, good] =
        ["cut", "gone", "good"].map(|topic| tiered.prefix(topic) + "manifest.json");
    tiered.fill("gone", 100, 200);
    tiered.s3.put(&good, b"{");
    tiered.operator().assert_fails("tier check", "good-0");
    tiered.operator().chronik("tier rebuild good --yes");
    tiered.fill("good", 100, 200);
    wait_for_backup(&tiered, "good");
    // A topic that no backup has.
    refuse_writes(&tiered, "/backups/".to_owned());
    let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1"});
    tiered.cluster.rest().create_topic("late", 1, 1, configs);
    tiered.fill("late", 0, 10);
    let late = tiered.topic_id("late");
    wait_for_health(&tiered.cluster, "AccessDenied");
    kill_services(&mut tiered.cluster);
    // From here on, the newest backup is not the last one listed, as in Amazon's directory buckets.
    tiered.relay.set(Request::forward_with_reversed_listing);
    tiered.s3.put(&cut, &tiered.s3.get(&cut)[..50]);
    tiered.s3.delete(&gone);

    // An empty cluster with the old id does not hide the old backups, however much it does.
    let operator = start_empty(&mut tiered.cluster);
    for number in 0..10 {
        tiered
            .cluster
            .rest()
            .create_topic(&format!("new{number}"), 1, 1, json!({}));
    }
    wait_for_backup(&tiered, "new9");
    assert_oldest_backups_are_deleted(&tiered, "new9");
    wait_until_seen_as_lost(&operator, "tier restore");
    operator.assert_fails("tier restore", "confirm with --yes");
    let restored = operator.run("tier restore --yes");
    assert!(!restored.success, "{restored:?}");
    for text in [
        "cut is left out: cut-0",
        "gone is left out: gone-0",
        "late is left out",
    ] {
        assert!(restored.stdout.contains(text), "{text}: {restored:?}");
    }
    tiered.assert_whole("good", 200);
    operator.assert_fails("tier check", "gone-0");
    operator.assert_fails("tier rebuild gone", "with offsets 0 to 199");
    operator.chronik("tier rebuild gone --yes");
    operator.chronik("tier rebuild cut --yes");
    assert_eq!(
        outcomes(operator.chronik("tier restore --yes")),
        ["cut taken-over", "gone taken-over", "good present"]
    );
    tiered.assert_whole("gone", 200);
    tiered.assert_whole("cut", 100);

    let stray = format!("{}{:020}-{:016}.log", tiered.prefix("good"), 500, 0);
    tiered.s3.put(&stray, b"records");
    wait_for("the stray object to be old enough", DEADLINE, || {
        let refusal = operator.run("tier purge good --yes").stderr;
        holds(refusal.contains("last copy of offset 500"), refusal)
    });
    let purge = |body: Value| {
        let rest = tiered.cluster.rest();
        let response = rest.ask(Method::POST, "/v1/tier/purge", Some(&body));
        response.expect("REST answers")
    };
    let plan = purge(json!({"topic": "good", "dry_run": true})).body;
    // The object grows after the preview.
    tiered.s3.put(&stray, b"more records");
    let refusal =
        purge(json!({"topic": "good", "force": true, "fingerprint": plan["fingerprint"]}));
    assert_eq!(refusal.status, 409, "{refusal:?}");
    wait_for("the grown object to be old enough", DEADLINE, || {
        let refusal = operator.run("tier purge good --yes").stderr;
        holds(refusal.contains("last copy of offset 500"), refusal)
    });
    operator.chronik("tier purge good --yes --force");
    tiered.assert_whole("good", 200);
    operator.assert_fails(&format!("tier purge {late} --yes"), "--force");
    operator.assert_fails(&format!("tier purge {late}"), "delete all its records");
    operator.chronik(&format!("tier purge {late} --yes --force"));
    assert_eq!(tiered.s3.keys(&format!("topics/{late}/")), [""; 0]);
    operator.chronik("tier check");
    tiered.stop();
}

#[test]
fn a_topic_moves_with_its_offsets_and_its_old_cluster_follows_it() {
    let tiered = production("tier-move", &["input"]);
    let id = tiered.topic_id("input");
    let arguments = ["-group", "job", "-topic", "input", "-offsets", "0=70"];
    run_franz_go("hold", &tiered.cluster.bootstrap(), &arguments, DEADLINE);
    wait_for_backup(&tiered, r#""offset":70"#);
    let mut other = tiered
        .cluster
        .start_another("tier-move-2", small(&tiered.relay, &[]));
    let operator = Operator::of(&other);
    operator.chronik(&format!("tier mount {id} --take-over --dry-run"));
    operator.assert_fails(
        &format!("tier mount {id} --take-over"),
        "confirm with --yes",
    );
    tiered.relay.set(|request| {
        if request.is("PUT", "manifest") {
            error(412, "PreconditionFailed", "")
        } else {
            request.forward()
        }
    });
    operator.assert_fails(
        &format!("tier mount {id} --take-over --yes"),
        "was not taken over in 8 attempts",
    );
    tiered.relay.heal();
    operator.chronik(&format!("tier mount {id} --take-over --yes"));
    other.rest().create_topic("output", 1, 1, json!({}));
    copy(&other, "30");
    assert_eq!(read(&other, "output"), Vec::from_iter(70..100));

    tiered.operator().chronik("topic delete input --yes");
    tiered
        .operator()
        .chronik(&format!("tier mount {id} --read-only"));
    operator.chronik("topic add-partitions input --total 2");
    Kcat::of(&other, "input", DEADLINE).write("-p 1", "added\n");
    wait_for("the mount to follow", DEADLINE, || {
        let count = tiered.kcat("input").read("-o beginning").lines().count();
        holds(count == 101, count)
    });
    other.assert_no_panic();
    other.stop();
    tiered.stop();
}
