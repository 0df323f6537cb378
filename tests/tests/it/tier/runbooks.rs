//! The runbooks of docs/restore.md, on small clusters that share a bucket.

use chronik_tests::s3::relay::error;
use chronik_tests::tools::run_franz_go;

use super::recovery::outcomes;
use super::*;

const SERVICES: [&str; 3] = ["controller-1", "broker-1", "gateway-1"];
const PRODUCTION: (&str, &str) = ("CHRONIK_CONTROLLER_CLUSTER_ID", "production");

fn small(relay: &Relay, settings: &[(&str, &str)]) -> Options {
    let quick = [AT_ONCE, ("CHRONIK_BROKER_TIER__BACKUP_AFTER_MS", "200")];
    Options {
        brokers: 1,
        ..options(relay, &[&quick, settings].concat())
    }
}

/// `chronik dev` passes no cluster id on, so the services start again without it, on empty folders.
fn found_as_production(cluster: &mut Cluster) {
    cluster.kill_9_everything();
    start_empty(cluster);
}

fn start_empty(cluster: &mut Cluster) -> Operator {
    for name in SERVICES {
        let folder = cluster.data_dir().join(name);
        if folder.exists() {
            std::fs::remove_dir_all(folder).expect("the folder can be removed");
        }
    }
    for name in SERVICES {
        cluster.start_service(name);
        cluster.wait_until_ready(name, DEADLINE);
    }
    wait_for_health(cluster, r#""healthy":true"#);
    let described = cluster.rest().get("/v1/cluster").expect("an answer");
    assert_eq!(described["cluster_id"], PRODUCTION.1);
    Operator::of(cluster)
}

/// Each topic has 100 records, which are only in the bucket.
fn production(name: &str, topics: &[&str]) -> Tiered {
    let mut tiered = Tiered::start_with(name, |relay| small(relay, &[PRODUCTION]));
    found_as_production(&mut tiered.cluster);
    for topic in topics {
        let configs = json!({"remote.storage.enable": "true", "local.retention.ms": "1"});
        tiered.cluster.rest().create_topic(topic, 1, 1, configs);
        tiered.fill(topic, 0, 100);
    }
    tiered
}

/// Waits until a backup has this text.
fn wait_for_backup(tiered: &Tiered, text: &str) {
    wait_for(&format!("a backup with {text}"), DEADLINE, || {
        let has_text = |key: &String| String::from_utf8_lossy(&tiered.s3.get(key)).contains(text);
        holds(
            tiered.s3.keys("backups/").iter().rev().any(has_text),
            "none has it",
        )
    });
}

fn wait_for_health(cluster: &Cluster, text: &str) {
    wait_for(&format!("health with {text}"), DEADLINE, || {
        let health = cluster.rest().get("/v1/cluster/health")?.to_string();
        holds(health.contains(text), health)
    });
}

fn kill_services(cluster: &mut Cluster) {
    for name in SERVICES {
        cluster.kill_9(name);
    }
}

fn refuse_writes(tiered: &Tiered, prefix: String) {
    tiered.relay.set(move |request| {
        if request.is("PUT", &prefix) {
            error(403, "AccessDenied", "")
        } else {
            request.forward()
        }
    });
}

/// An exactly-once job that copies `input` to `output`.
fn copy(cluster: &Cluster, count: &str) {
    let arguments = [
        "-topic", "input", "-to", "output", "-group", "job", "-records", count,
    ];
    run_franz_go("copy", &cluster.bootstrap(), &arguments, DEADLINE);
}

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
    operator.assert_fails("tier restore", "is still running");
    operator.assert_fails(
        &format!("tier purge {} --yes --force", tiered.topic_id("spare")),
        "is still running",
    );
    let restore = |flags: &str| outcomes(operator.chronik(&format!("tier restore {flags}")));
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
        operator.chronik(&format!("topic delete {topic}"));
    }
    tiered.fill("orders", 100, 200);

    // The mistake: the drill takes the topics, writes to one, and deletes the other.
    assert_eq!(restore("--force"), taken);
    write(&drill, "orders", 9_000, 10);
    operator.chronik("topic delete spare");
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
    operator.chronik("topic delete orders");
    tiered.assert_whole("orders", 300);
    tiered.assert_whole("spare", 100);
    wait_for_health(&tiered.cluster, r#""healthy":true"#);

    // Without its controllers, production shows life by its uploads.
    tiered.cluster.kill_9("controller-1");
    std::thread::scope(|scope| {
        let refused = scope.spawn(|| operator.assert_fails("tier restore", "is still running"));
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
            // Both are -1 without an answer of the leader.
            state["high_watermark"] != -1 && state["bucket_end_offset"] == state["high_watermark"]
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
    Operator::of(&first).assert_fails("tier restore", "AccessDenied");
    first.stop();
    tiered.relay.heal();
    let restored = start_empty(&mut tiered.cluster).chronik("tier restore");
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
    tiered.relay.heal();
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
    wait_until_seen_as_lost(&operator, "tier restore");
    let restored = operator.run("tier restore");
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
        outcomes(operator.chronik("tier restore")),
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
    tiered.relay.set(|request| {
        if request.is("PUT", "manifest") {
            error(412, "PreconditionFailed", "")
        } else {
            request.forward()
        }
    });
    operator.assert_fails(
        &format!("tier mount {id} --take-over"),
        "was not taken over in 8 attempts",
    );
    tiered.relay.heal();
    operator.chronik(&format!("tier mount {id} --take-over"));
    other.rest().create_topic("output", 1, 1, json!({}));
    copy(&other, "30");
    assert_eq!(read(&other, "output"), Vec::from_iter(70..100));

    tiered.operator().chronik("topic delete input");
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
