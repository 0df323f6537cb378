//! The controllers' part of mirrors through crashes and restores, with thousands of topics, and with ACLs.

use std::thread::scope;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::mirror::sync::{
    DEADLINE, MIRROR, commit, expect_copied_offset, mirror_of, quick, send, shows, write,
};
use chronik_tests::operator::Operator;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::{Value, json};

const CONTROLLER: &str = "controller-1";
const BROKER: &str = "broker-1";
const PROMOTE: &str = "POST /v1/mirrors/east/promote";
const FAIL_OVER: &str = "POST /v1/mirrors/east/failover";
const REVERSE: &str = "POST /v1/mirror-reversals";
const TOPICS: &str = "/v1/mirrors/east/topics";
const DONE: &str = r#""outcome":"done""#;

/// A source with 10 records in `t`, and a cluster that has copied them.
fn pair(name: &str) -> (Cluster, Cluster) {
    let source = Cluster::start_with(&format!("{name}-source"), quick(Options::smallest()));
    let here = source.start_another(name, quick(Options::smallest()));
    source.rest().create_topic("t", 1, 1, json!({}));
    write(&source, "t", 10);
    send(&here, "POST /v1/mirrors", mirror_of(&source), 201, "");
    shows(&here, TOPICS, r#""end_offset":10"#);
    (source, here)
}

fn patient() -> Value {
    json!({"timeout_ms": 140_000})
}

fn reversal(here: &Cluster, timeout_ms: u64) -> Value {
    let get = |path| here.rest().get(path).expect("the controller runs");
    json!({
        "mirror": mirror_of(here),
        "source_cluster_id": get("/v1/cluster")["cluster_id"],
        "topic_ids": [get(TOPICS)["topics"][0]["source_topic_id"]],
        "timeout_ms": timeout_ms
    })
}

fn back_up(cluster: &Cluster) -> std::path::PathBuf {
    let backup = cluster.file("metadata.backup");
    Operator::of(cluster).chronik(&format!("cluster backup --to {}", backup.display()));
    backup
}

#[test]
fn a_restarted_sync_rewinds_no_group_and_a_failover_outlives_its_controller() {
    let (mut source, mut here) = pair("sync-crash");
    commit(&source, 2);
    expect_copied_offset(&here, 2);
    send(
        &here,
        "POST /v1/groups/g/reset",
        json!({"to_offset": 7}),
        200,
        "",
    );
    let share_group = json!({"to_offset": 4, "create": "share", "topics": [{"topic": "t"}]});
    send(&source, "POST /v1/groups/queue/reset", share_group, 200, "");
    here.crash_and_restart(CONTROLLER, DEADLINE);
    shows(&here, MIRROR, "group-ahead");
    expect_copied_offset(&here, 7);
    assert!(shows(&here, "/v1/groups/queue", r#""offset":4"#).contains("share"));

    source.kill_9("gateway-1");
    send(&here, PROMOTE, patient(), 409, "cannot read the source");
    here.kill_9(BROKER);
    send(
        &here,
        FAIL_OVER,
        json!({"timeout_ms": 0}),
        200,
        r#""outcome":"pending""#,
    );
    here.crash_and_restart(CONTROLLER, DEADLINE);
    here.start_service(BROKER);
    shows(
        &here,
        "/v1/events",
        "topic 't' of mirror 'east' takes writes",
    );
    write(&here, "t", 1);
    send(&here, FAIL_OVER, patient(), 200, DONE);
}

/// The value of a config of `t`.
fn config(cluster: &Cluster, name: &str) -> Result<Value, String> {
    Ok(cluster.rest().get("/v1/topics/t")?["configs"][name].take())
}

fn expect_config(cluster: &Cluster, name: &str, value: &str) {
    wait_quietly_for(&format!("{name}={value}"), DEADLINE, || {
        let found = config(cluster, name)?;
        holds(found == value, found)
    });
}

#[test]
fn a_reversal_waits_for_a_config_that_the_copy_lacks() {
    let (source, mut here) = pair("sync-reversal-configs");
    here.kill_9(CONTROLLER);
    here.start_service_with(
        CONTROLLER,
        &[("CHRONIK_CONTROLLER_MIRROR_SYNC_INTERVAL_MS", "3600000")],
    );
    wait_quietly_for("the only sync", DEADLINE, || {
        let mirror = here.rest().get(MIRROR)?;
        holds(mirror["synced_ms"].is_i64(), mirror)
    });
    let forever = json!({"configs": {"retention.ms": "-1"}});
    send(&source, "PATCH /v1/topics/t/configs", forever, 200, "");
    send(
        &source,
        REVERSE,
        reversal(&here, 0),
        409,
        "has not taken the topic's configs",
    );
    write(&source, "t", 1);

    here.crash_and_restart(CONTROLLER, DEADLINE);
    send(&source, REVERSE, reversal(&here, 140_000), 200, DONE);
    send(&here, PROMOTE, patient(), 200, DONE);
    for cluster in [&source, &here] {
        assert_eq!(config(cluster, "retention.ms"), Ok(json!("-1")));
    }
}

#[test]
fn a_copy_deletes_nothing_while_only_the_brokers_reach_the_source() {
    const TABLE: &str = "\n[mirror-credentials.east]\nprotocol = \"PLAINTEXT\"\n";
    let (_source, mut here) = pair("sync-unread");
    for service in [BROKER, CONTROLLER] {
        here.restart_with_config(service, |text| text + TABLE);
    }
    send(
        &here,
        "PATCH /v1/mirrors/east",
        json!({"credentials": "east"}),
        200,
        "",
    );
    here.restart_with_config(CONTROLLER, |text| text.replace(TABLE, ""));
    shows(
        &here,
        "/v1/cluster/health",
        "retention and compaction are paused",
    );
    assert_eq!(config(&here, "cleanup.policy"), Ok(json!("")));
    send(
        &here,
        FAIL_OVER,
        json!({"dry_run": true}),
        200,
        "deletions-paused",
    );

    here.restart_with_config(CONTROLLER, |text| text + TABLE);
    expect_config(&here, "cleanup.policy", "delete");
}

#[test]
fn a_reversal_goes_on_after_a_crash_and_can_be_undone_halfway() {
    let (mut source, mut here) = pair("sync-reversal");
    here.kill_9(BROKER);
    send(
        &source,
        REVERSE,
        reversal(&here, 0),
        409,
        "nothing was reversed",
    );
    // As if the copy had failed just after the topic became read-only.
    let interrupt = || {
        let mut hold = reversal(&here, 140_000);
        hold["hold_only"] = json!(true);
        send(&source, REVERSE, hold, 200, DONE);
        send(
            &source,
            REVERSE,
            reversal(&here, 0),
            409,
            "read-only in both clusters",
        );
    };
    interrupt();
    send(&source, FAIL_OVER, patient(), 200, DONE);
    write(&source, "t", 5);
    interrupt();
    shows(&source, "/v1/cluster/health", "read-only for a reversal");
    source.crash_and_restart(CONTROLLER, DEADLINE);
    source.crash_and_restart(BROKER, DEADLINE);
    here.start_service(BROKER);
    for _ in 0..2 {
        send(&source, REVERSE, reversal(&here, 140_000), 200, DONE);
        assert!(
            !Kcat::of(&source, "t", DEADLINE)
                .try_write("-p 0", "late\n")
                .success
        );
    }
    send(&here, PROMOTE, patient(), 200, DONE);
    write(&here, "t", 5);
    shows(&source, TOPICS, r#""end_offset":20"#);
}

#[test]
fn the_old_source_itself_refuses_a_reversal_whose_copy_is_behind() {
    let (source, here) = pair("sync-lag");
    let slow = json!({"bytes_per_second": 1000});
    send(&here, &format!("PATCH {MIRROR}"), slow, 200, "");
    let lines = format!("{}\n", "x".repeat(1000)).repeat(10_000);
    Kcat::of(&source, "t", DEADLINE).write("-X batch.size=20000", &lines);
    let mut request = reversal(&here, 1000);
    send(
        &source,
        REVERSE,
        request.clone(),
        409,
        "nothing was reversed: the copy has not caught up",
    );
    request["dry_run"] = json!(true);
    send(&source, REVERSE, request, 200, r#""outcome":"blocked""#);
    write(&source, "t", 1);
}

#[test]
fn controllers_that_are_restored_from_before_a_switch_learn_it_from_the_brokers() {
    let (mut source, mut here) = pair("sync-restore");
    let backups = [&source, &here].map(back_up);
    send(&source, REVERSE, reversal(&here, 140_000), 200, DONE);
    send(&here, PROMOTE, patient(), 200, DONE);
    write(&here, "t", 1);
    shows(&source, TOPICS, r#""end_offset":11"#);
    source.rest().create_topic("later", 1, 1, json!({}));
    here.restore_controller(&backups[1]);
    assert!(shows(&here, MIRROR, r#""state":"stopped""#).contains(r#""topic_count":1"#));

    source.restore_controller(&backups[0]);
    shows(&source, "/v1/recovery/topics", r#""name":"t""#);
    shows(
        &source,
        "/v1/recovery/topics",
        r#""unreachable_brokers":[]"#,
    );
    Operator::of(&source).chronik("topic recover --all --yes");
    write(&here, "t", 1);
    shows(&source, TOPICS, r#""end_offset":12"#);
}

#[test]
fn a_restored_standby_leaves_the_name_of_a_forgotten_copy_free() {
    let (source, mut here) = pair("sync-forgotten");
    let backup = back_up(&here);
    source.rest().create_topic("later", 1, 1, json!({}));
    write(&source, "later", 3);
    shows(&here, TOPICS, r#""end_offset":3"#);
    here.restore_controller(&backup);
    shows(&here, MIRROR, "restore-undecided");
    shows(&here, "/v1/recovery/topics", r#""name":"later""#);
    Operator::of(&here).chronik("topic recover --all --yes");
    write(&source, "later", 1);
    shows(&here, TOPICS, r#""end_offset":4"#);
}

#[test]
fn two_thousand_topics_are_switched_by_one_request() {
    let source = Cluster::start_with("sync-many-source", Options::smallest());
    let here = source.start_another(
        "sync-many",
        Options {
            controllers: 3,
            ..Options::smallest()
        },
    );
    scope(|threads| {
        for part in 0..20 {
            let rest = source.rest();
            threads.spawn(move || {
                for number in 0..100 {
                    rest.create_topic_in_the_end(
                        &json!({"name": format!("t-{part}-{number}")}),
                        DEADLINE,
                    );
                }
            });
        }
    });
    write(&source, "t-19-99", 3);
    send(&here, "POST /v1/mirrors", mirror_of(&source), 201, "");
    send(&here, PROMOTE, patient(), 200, DONE);
    shows(&here, MIRROR, r#""stopped_count":2000"#);
    shows(
        &here,
        "/v1/events",
        "mirror-topic-stopping: 1980 more in the same change",
    );
    write(&here, "t-19-99", 1);
    assert_eq!(
        Kcat::of(&here, "t-19-99", DEADLINE)
            .read("-p 0")
            .lines()
            .count(),
        4
    );
}

/// A secured cluster with the credentials `east`, of a user that may only read the source.
fn with_credentials_for(source: &Cluster) -> Cluster {
    let (reader, file) = (
        source.create_user("reader", None),
        source.file("reader.password"),
    );
    std::fs::write(&file, &reader.password).expect("the folder is writable");
    let acls = [
        ("READ", "TOPIC"),
        ("DESCRIBE_CONFIGS", "TOPIC"),
        ("DESCRIBE", "GROUP"),
    ];
    for (operation, resource_type) in acls {
        send(
            source,
            "POST /v1/acls",
            acl("reader", operation, resource_type, "*"),
            200,
            "",
        );
    }
    let (ca_file, file) = (
        reader.ca_file.display().to_string(),
        file.display().to_string(),
    );
    let settings = [
        ("PROTOCOL", "SASL_SSL"),
        ("SASL_MECHANISM", &reader.mechanism),
        ("USERNAME", "reader"),
        ("SOURCES", "127.0.0.1"),
        ("CA_FILE", &ca_file),
        ("PASSWORD_FILE", &file),
    ];
    let options = quick(Options::secure())
        .with_settings("CHRONIK_BROKER_MIRROR_CREDENTIALS__EAST__", &settings)
        .with_settings("CHRONIK_CONTROLLER_MIRROR_CREDENTIALS__EAST__", &settings);
    source.start_another("sync-acls", options)
}

fn acl(user: &str, operation: &str, resource_type: &str, name: &str) -> Value {
    json!({"acls": [{
        "principal": format!("User:{user}"), "host": "*", "permission": "ALLOW", "operation": operation,
        "resource_type": resource_type, "pattern_type": "LITERAL", "resource_name": name
    }]})
}

#[test]
fn producers_keep_their_rights_and_a_failed_listing_removes_none() {
    let source = Cluster::start_with("sync-acls-source", Options::secure());
    let here = with_credentials_for(&source);
    source.rest().create_topic("t", 1, 1, json!({}));
    let (listing, revoked) = (
        acl("reader", "DESCRIBE", "CLUSTER", "kafka-cluster"),
        acl("former", "READ", "TOPIC", "t"),
    );
    for one in [
        listing.clone(),
        revoked.clone(),
        acl("billing", "WRITE", "TOPIC", "t"),
    ] {
        send(&source, "POST /v1/acls", one, 200, "");
    }
    source.wait_until_spread();
    send(
        &here,
        "POST /v1/mirror-checks",
        json!({"source": source.kafka(), "credentials": "east"}),
        200,
        "User:billing",
    );
    let mut mirror = mirror_of(&source);
    (mirror["credentials"], mirror["acls"]) = (json!("east"), json!(true));
    send(&here, "POST /v1/mirrors", mirror, 201, "");
    assert!(!shows(&here, "/v1/acls", "User:former").contains("CLUSTER"));
    let listed = Operator::of(&here).chronik("acl list --user former");
    assert_eq!(listed["acls"][0]["mirror"], "east");
    Operator::of(&here).assert_fails(
        "acl remove --user former --operation read --topic t --yes",
        "remove it at the source",
    );

    send(&source, "POST /v1/acls/delete", listing.clone(), 200, "");
    send(&source, "POST /v1/acls/delete", revoked, 200, "");
    shows(&here, MIRROR, "CLUSTER_AUTHORIZATION_FAILED");
    shows(&here, MIRROR, "groups-hidden");
    send(&here, PROMOTE, patient(), 409, "the source may hide groups");
    source.rest().create_topic("later", 1, 1, json!({}));
    send(&here, PROMOTE, patient(), 409, "ACLs");
    assert!(!shows(&here, TOPICS, r#""name":"t""#).contains("later"));
    shows(&here, "/v1/acls", "User:former");
    send(&source, "POST /v1/acls", listing, 200, "");
    wait_quietly_for("the removal", DEADLINE, || {
        holds(
            !here.rest().text("/v1/acls")?.contains("former"),
            "it is there",
        )
    });

    send(&here, PROMOTE, patient(), 200, DONE);
    Kcat::of(&here, "t", DEADLINE)
        .as_user(&here.create_user("billing", None))
        .write("-p 0", "allowed\n");
    let backup = std::fs::read(back_up(&here)).unwrap();
    let backup = String::from_utf8_lossy(&backup);
    assert!(backup.contains("source-cluster-id") && !backup.contains("password-of-reader"));
}
