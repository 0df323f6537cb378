//! An id never has two meanings, even if a restore, a failover or a recovery loses the newest schemas.

use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::mirror::quick;
use chronik_tests::operator::Operator;
use chronik_tests::subjects::Subjects;
use chronik_tests::tiered::runbooks::{refuse_writes, wait_for_backup};
use chronik_tests::tiered::{AT_ONCE, TieredCluster, options, wait_for_upload};
use chronik_tests::wait::{holds, wait_for, wait_quietly_for};
use serde_json::{Value, json};

use super::ledger::{Ledger, SUBJECT, TOPIC, schema};
use super::race::{GATEWAYS, register_through_kills};
use super::{DEADLINE, SCHEMAS, mirror_everything, run};

/// So many schemas are lost each time. More are registered afterwards, so that they would meet the lost ids.
const LOST: usize = 20;
const LATER: usize = 25;
const VALIDATED: &str = "value.payload.validation";

#[test]
fn ids_keep_their_meaning_through_kills_compaction_a_restore_and_a_failover() {
    let settings = [
        AT_ONCE,
        ("CHRONIK_BROKER_TIER__BACKUP_AFTER_MS", "200"),
        ("CHRONIK_BROKER_LOG__COMPACTION_CHECK_INTERVAL_MS", "100"),
    ];
    let mut tiered = TieredCluster::start_with("registry-east", |relay| Options {
        gateways: 3,
        ..options(relay, &settings)
    });
    tiered.create(
        TOPIC,
        json!({"local.retention.ms": "-2", VALIDATED: "true"}),
    );
    tiered.cluster.wait_until_spread();
    let mut ledger = Ledger::default();

    register_through_kills(&mut tiered.cluster, &mut ledger);
    ledger.assert_ids(&tiered.cluster);
    delete_and_compact(&mut tiered.cluster, &mut ledger);
    assert_continues(&tiered.cluster, &mut ledger, "compacted");

    restore(&mut tiered, &mut ledger);
    assert_continues(&tiered.cluster, &mut ledger, "restored");

    let mut west = fail_over(&mut tiered.cluster, &mut ledger);
    assert_continues(&west, &mut ledger, "switched");
    west.assert_no_panic();
    west.stop();
}

#[test]
fn ids_keep_their_meaning_when_the_topic_is_recovered_from_a_stale_replica() {
    let mut cluster = Cluster::start_with("registry-recover", Options::one_controller());
    cluster
        .rest()
        .create_topic(TOPIC, 1, 3, json!({VALIDATED: "true"}));
    let mut ledger = Ledger::default();
    ledger.note(
        Subjects::of(&cluster).register(SUBJECT, &schema("first")),
        "first",
    );
    let require = |cluster: &Cluster, replicas: u32| {
        for topic in [SCHEMAS, TOPIC] {
            cluster.rest().wait_until_healthy(topic, DEADLINE);
            run(
                cluster,
                &format!("topic alter-config {topic} --set min.insync.replicas={replicas}"),
            );
        }
    };
    require(&cluster, 3);
    ledger.add(&cluster, "everywhere", 5);
    require(&cluster, 2);

    // The gateway runs on, with the lost schemas in its memory.
    let surviving = ledger.clone();
    cluster.stop_service(BROKERS[0]);
    ledger.add(&cluster, "lost", LOST);
    for broker in &BROKERS[1..] {
        cluster.kill_9(broker);
        std::fs::remove_dir_all(cluster.data_dir().join(broker))
            .expect("the folder can be removed");
    }
    for broker in BROKERS {
        cluster.start_service(broker);
    }
    wait_for_recovery_plan(&cluster);
    run(&cluster, "partition recover --all --yes");
    for topic in [SCHEMAS, TOPIC] {
        cluster.rest().wait_until_healthy(topic, DEADLINE);
    }
    ledger.fall_back_to(&surviving);
    assert_continues(&cluster, &mut ledger, "recovered");
    // A lost schema can be registered again, and gets a new id.
    ledger.add(&cluster, "lost", 1);
    ledger.assert_records(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

fn assert_continues(cluster: &Cluster, ledger: &mut Ledger, prefix: &str) {
    ledger.add(cluster, prefix, LATER);
    ledger.assert_ids(cluster);
    ledger.assert_records(cluster);
}

/// Deletes the schemas with the highest ids for good. Afterwards, no record of a schema shows which ids were in use.
fn delete_and_compact(cluster: &mut Cluster, ledger: &mut Ledger) {
    let subjects = Subjects::of(cluster);
    subjects.ok(&format!("DELETE /subjects/{SUBJECT}/versions/1"), None);
    for (subject, path) in [("one", "/versions/1"), ("two", "")] {
        let field = format!("doomed_{subject}");
        let id = subjects.register(subject, &schema(&field));
        ledger.note(id, &field);
        subjects.ok(&format!("DELETE /subjects/{subject}{path}"), None);
        subjects.ok(&format!("GET /schemas/ids/{id}"), None);
        subjects.ok(
            &format!("DELETE /subjects/{subject}{path}?permanent=true"),
            None,
        );
        ledger.note_gone(id);
    }
    ledger.assert_ids(cluster);

    let eager =
        "--set segment.ms=100 --set min.cleanable.dirty.ratio=0.01 --set delete.retention.ms=1";
    run(
        cluster,
        &format!("topic alter-config {SCHEMAS} {eager} --yes"),
    );
    let mut levels = ["FULL", "BACKWARD"].into_iter().cycle();
    wait_quietly_for(
        "the deleted schemas and their tombstones to go",
        DEADLINE,
        || {
            // A later record lets the segment end.
            let level = json!({"compatibility": levels.next()});
            subjects.ok(&format!("PUT /config/{SUBJECT}"), Some(&level));
            let stored = Kcat::of(cluster, SCHEMAS, DEADLINE).read("-Z -f %k=%s\n");
            let is_left = |line: &&str| line.contains("doomed") || line.ends_with("=NULL");
            let left = Vec::from_iter(stored.lines().filter(is_left));
            holds(left.is_empty(), left.join("\n"))
        },
    );
    run(
        cluster,
        &format!(
            "topic alter-config {SCHEMAS} --delete segment.ms --delete delete.retention.ms --yes"
        ),
    );

    for gateway in GATEWAYS {
        cluster.crash_and_restart(gateway, DEADLINE);
    }
    assert_deletions_hold(cluster);
}

fn assert_deletions_hold(cluster: &Cluster) {
    let subjects = Subjects::of(cluster);
    assert_eq!(
        subjects.ok("GET /subjects?deleted=true", None),
        json!([SUBJECT])
    );
    let versions = |query| subjects.ok(&format!("GET /subjects/{SUBJECT}/versions{query}"), None);
    assert_eq!([&versions("")[0], &versions("?deleted=true")[0]], [2, 1]);
}

fn restore(tiered: &mut TieredCluster, ledger: &mut Ledger) {
    for topic in [SCHEMAS, TOPIC] {
        let end = wait_for("the log end offset", DEADLINE, || {
            tiered.kcat(topic).offset_at(-1)
        });
        wait_for_upload(tiered, topic, end.cast_unsigned());
    }
    wait_for_backup(tiered, "schema.registry.store");
    let surviving = ledger.clone();
    refuse_writes(tiered, "/topics/".to_owned());
    ledger.add(&tiered.cluster, "not_uploaded", LOST);

    tiered.cluster.assert_no_panic();
    tiered.cluster.kill_9_everything();
    std::fs::remove_dir_all(tiered.cluster.data_dir()).expect("the folder can be removed");
    tiered.cluster.launch();
    tiered.relay.heal();
    run(&tiered.cluster, "tier restore --force --yes");
    let restored = tiered.cluster.rest().get(&format!("/v1/topics/{SCHEMAS}"));
    let restored = restored.expect("the topic is restored");
    assert_eq!(
        restored["configs"]["chronik.take-over-count"], "1",
        "{restored}"
    );
    ledger.fall_back_to(&surviving);
    assert_deletions_hold(&tiered.cluster);
}

/// Returns the cluster that has taken over.
fn fail_over(east: &mut Cluster, ledger: &mut Ledger) -> Cluster {
    let mut west = east.start_another("registry-west", quick(Options::smallest()));
    mirror_everything(east, &west);
    ledger.assert_ids(&west);
    let surviving = ledger.clone();
    west.stop_service("broker-1");
    ledger.add(east, "not_copied", LOST);

    east.assert_no_panic();
    east.kill_9_everything();
    west.start_service("broker-1");
    west.wait_until_ready("broker-1", DEADLINE);
    run(&west, "mirror failover standby --yes");
    ledger.fall_back_to(&surviving);
    assert_deletions_hold(&west);
    west
}

fn wait_for_recovery_plan(cluster: &Cluster) {
    wait_quietly_for("the plan", DEADLINE, || {
        // A broker responds before it is registered, which waits until the session of its last process has expired.
        let log = cluster.log("controller-1");
        let registered = log.matches("with another data folder").count();
        holds(registered == 2, registered)?;
        let logs = cluster.rest().get("/v1/recovery/kept-logs")?;
        holds(logs["unreachable_brokers"] == json!([]), logs)?;
        let plan = Operator::of(cluster).chronik("partition recover --all --dry-run");
        let rows = plan["partitions"].as_array().into_iter().flatten();
        let sources: Value = rows.map(|row| row["source"].clone()).collect();
        holds(sources == json!(["replica", "replica"]), plan)
    });
}
