//! Compacted topics are backed up without any config, and come back at their offsets.

use chronik_tests::cluster::{BROKERS, Cluster};
use chronik_tests::s3::relay::error;
use chronik_tests::tiered::{delete_records, wait_for_no_objects, wait_for_upload};

use super::*;

const TOPIC: &str = "_schemas";
const KEYED: &str = "-p 0 -K = -Z -X acks=all";
const SETTINGS: [(&str, &str); 2] = [
    ("CHRONIK_BROKER_TIER__BACKUP_AFTER_MS", "100"),
    ("CHRONIK_BROKER_LOG__COMPACTION_CHECK_INTERVAL_MS", "100"),
];

#[test]
fn a_compacted_topic_comes_back_in_a_drill_and_after_the_loss_of_its_cluster() {
    let mut tiered = TieredCluster::start("tier-compacted", &SETTINGS);
    let configs = json!({"cleanup.policy": "compact", "segment.ms": "100", "delete.retention.ms": "1",
        "min.cleanable.dirty.ratio": "0.01"});
    tiered.cluster.rest().create_topic(TOPIC, 1, 3, configs);
    tiered.cluster.rest().wait_until_healthy(TOPIC, DEADLINE);
    tiered.kcat(TOPIC).write(KEYED, "a=1\nb=1\ngone=1\n");
    wait_for_upload(&tiered, TOPIC, 3);

    // The tombstone comes and goes while nothing can be uploaded.
    tiered.relay.set(|_| error(403, "AccessDenied", ""));
    tiered.kcat(TOPIC).write(KEYED, "gone=\n");
    tiered.kcat(TOPIC).write(KEYED, "a=2\n");
    wait_for_records(&tiered.cluster, "1:b=1,4:a=2,");
    tiered.relay.heal();
    wait_for_upload(&tiered, TOPIC, 5);
    tiered.cluster.expect_metrics(
        "broker",
        "chronik_broker_compactions_total > 0; chronik_broker_tier_replaced_backups_total > 0",
    );
    tiered.alter(TOPIC, "--delete segment.ms");
    wait_for("a backup with the topic", DEADLINE, || {
        let contents = tiered.cluster.rest().get("/v1/tier/contents")?;
        holds(
            contents["backups"][0]["topic_count"].as_u64() > Some(0),
            contents,
        )
    });
    let id = tiered.cluster.rest().get("/v1/cluster").expect("an answer")["cluster_id"].take();
    let restore = format!(
        "tier restore --yes --cluster {}",
        id.as_str().expect("a text")
    );
    a_drill_follows_the_backup(&tiered, &restore);

    let (prefix, last) = (
        tiered.prefix(TOPIC),
        tiered.segments(TOPIC).pop().expect("a segment"),
    );
    tiered.cluster.kill_9_everything();
    std::fs::remove_dir_all(tiered.cluster.data_dir()).expect("the folder can be removed");
    tiered.cluster.launch();
    a_load_outlasts_its_leader(&mut tiered, format!("{restore} --force"), last);
    assert_eq!(records(&tiered.cluster), "1:b=1,4:a=2,5:c=1,");

    tiered.alter(TOPIC, "--set segment.ms=100");
    tiered.kcat(TOPIC).write(KEYED, "b=2\n");
    wait_for_records(&tiered.cluster, "4:a=2,5:c=1,7:b=2,");
    wait_for_upload(&tiered, TOPIC, 8);

    // The backup becomes a tier, without what compaction has removed.
    tiered.alter(
        TOPIC,
        "--set cleanup.policy=delete --set remote.storage.enable=true --set local.retention.ms=1",
    );
    tiered.wait_until_only_in_bucket(TOPIC, 8);
    assert_eq!(records(&tiered.cluster), "4:a=2,5:c=1,7:b=2,");
    tiered
        .operator()
        .chronik(&format!("topic delete {TOPIC} --yes"));
    wait_for_no_objects(&tiered, &prefix);
    tiered.stop();
}

#[test]
fn a_compacted_partition_is_recovered_in_place_with_its_log_start() {
    let mut tiered = TieredCluster::start("tier-compacted-in-place", &SETTINGS);
    let (rest, operator) = (tiered.cluster.rest(), tiered.operator());
    rest.create_topic(TOPIC, 1, 3, json!({"cleanup.policy": "compact,delete"}));
    rest.wait_until_healthy(TOPIC, DEADLINE);
    tiered.kcat(TOPIC).write(KEYED, "a=1\nb=1\n");
    delete_records(&tiered, TOPIC, 1);
    tiered.kcat(TOPIC).write(KEYED, "c=1\n");
    wait_for_upload(&tiered, TOPIC, 3);
    for broker in BROKERS {
        tiered.cluster.kill_9(broker);
        std::fs::remove_dir_all(tiered.cluster.data_dir().join(broker))
            .expect("the folder can be removed");
    }
    for broker in BROKERS {
        tiered.cluster.start_service(broker);
    }
    wait_for("the plan", DEADLINE, || {
        // A broker responds before it is registered, which waits until the session of its last process has expired.
        let log = tiered.cluster.log("controller-1");
        let registered = log.matches("with another data folder").count();
        holds(registered == BROKERS.len(), registered)?;
        let logs = rest.get("/v1/recovery/kept-logs")?;
        holds(logs["unreachable_brokers"] == json!([]), logs)?;
        let plan = operator.chronik("partition recover --all --dry-run");
        holds(plan["partitions"][0]["source"] == "bucket", plan)
    });
    operator.chronik("partition recover --all --yes");
    rest.wait_until_healthy(TOPIC, DEADLINE);
    tiered.kcat(TOPIC).write(KEYED, "d=1\n");
    assert_eq!(records(&tiered.cluster), "1:b=1,2:c=1,3:d=1,");
    wait_for_upload(&tiered, TOPIC, 4);
    tiered.stop();
}

#[test]
fn one_removed_value_leaves_a_backup_at_the_next_cleaning() {
    // The backup does not reach the age of 28 cleanings before the deadline.
    let cleaning = ("CHRONIK_BROKER_BUCKET__ORPHAN_AGE_MS", "8000");
    let tiered = TieredCluster::start("tier-compacted-kept", &[SETTINGS[0], SETTINGS[1], cleaning]);
    let configs = json!({"cleanup.policy": "compact", "segment.ms": "100", "min.compaction.lag.ms": "3600000",
        "min.cleanable.dirty.ratio": "0.01"});
    tiered.cluster.rest().create_topic(TOPIC, 1, 3, configs);
    tiered.cluster.rest().wait_until_healthy(TOPIC, DEADLINE);
    let large = format!("b={}\n", "x".repeat(10_000));
    for records in ["a=1\n", &large, "a=2\n"] {
        tiered.kcat(TOPIC).write(KEYED, records);
    }
    wait_for_upload(&tiered, TOPIC, 3);
    let before = tiered.segments(TOPIC);
    tiered.alter(TOPIC, "--delete min.compaction.lag.ms");
    wait_for_records(&tiered.cluster, &format!("1:{},2:a=2,", large.trim_end()));
    wait_for("the old objects to go", DEADLINE, || {
        let left = tiered.segments(TOPIC);
        holds(left.iter().all(|key| !before.contains(key)), left.len())
    });
    tiered
        .cluster
        .expect_metrics("broker", "chronik_broker_tier_replaced_backups_total = 1");
    tiered.stop();
}

fn a_drill_follows_the_backup(tiered: &TieredCluster, restore: &str) {
    let options = Options {
        brokers: 1,
        ..options(&tiered.relay, &SETTINGS)
    };
    let mut drill = tiered
        .cluster
        .start_another("tier-compacted-drill", options);
    Operator::of(&drill).chronik(&format!("{restore} --read-only --replication-factor 1"));
    assert_eq!(records(&drill), "1:b=1,4:a=2,");
    let refused = Kcat::of(&drill, TOPIC, DEADLINE).try_write(KEYED, "x=1\n");
    assert!(!refused.success, "{refused:?}");
    tiered
        .kcat(TOPIC)
        .write(&format!("{KEYED} -X transactional.id=job"), "c=1\n");
    wait_for_upload(tiered, TOPIC, 7);
    wait_for_records(&drill, "1:b=1,4:a=2,5:c=1,");
    Operator::of(&drill).chronik(&format!("topic delete {TOPIC} --yes"));
    drill.assert_no_panic();
    drill.stop();
}

fn a_load_outlasts_its_leader(tiered: &mut TieredCluster, restore: String, last_segment: String) {
    tiered.relay.set(move |request| {
        if request.is("GET", &last_segment) {
            error(403, "AccessDenied", "")
        } else {
            request.forward()
        }
    });
    let operator = tiered.operator();
    let restoring = std::thread::spawn(move || operator.chronik(&restore));
    tiered.wait_for_failure(TOPIC, "AccessDenied");
    tiered.restart_brokers(&[]);
    tiered.relay.heal();
    restoring.join().expect("the restore succeeds");
    tiered.wait_for_preferred_leader(TOPIC);
}

fn records(cluster: &Cluster) -> String {
    Kcat::of(cluster, TOPIC, DEADLINE).read("-X check.crcs=true -f %o:%k=%s,")
}

fn wait_for_records(cluster: &Cluster, expected: &str) {
    wait_for(expected, DEADLINE, || {
        let found = records(cluster);
        holds(found == expected, found)
    });
}
