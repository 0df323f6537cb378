//! What the controllers do for a mirror: they follow topics, configs and group offsets until a switch, and no longer.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::mirror::sync::{
    DEADLINE, MIRROR, commit, expect_copied_offset, mirror_of, quick, send, shows, write,
};
use chronik_tests::ports::Ports;
use chronik_tests::s3::bucket_setting;
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

const CONFIGS: &str = "PATCH /v1/topics/t/configs";
const GROW: &str = "POST /v1/topics/t/partitions";
const FAIL_OVER: &str = "POST /v1/mirrors/east/failover";

#[test]
fn a_mirror_follows_its_source_until_the_switch() {
    let source = Cluster::start_with("sync-source", quick(Options::smallest()));
    let password_file = source.file("unbound.password");
    std::fs::write(&password_file, "secret").unwrap();
    let password_file = password_file.display().to_string();
    let login = [
        ("PROTOCOL", "SASL_PLAINTEXT"),
        ("USERNAME", "reader"),
        ("PASSWORD_FILE", &password_file),
    ];
    let options = quick(Options::smallest())
        .with_settings("CHRONIK_CONTROLLER_MIRROR_CREDENTIALS__UNBOUND__", &login);
    let here = source.start_another("sync-copy", options);
    for (cluster, topic) in [(&source, "t"), (&source, "taken"), (&here, "taken")] {
        cluster
            .rest()
            .create_topic(topic, 1, 1, json!({"retention.ms": "777777777"}));
    }
    write(&source, "t", 10);
    assert_bad_mirrors_are_refused(&source, &here);
    send(
        &here,
        "POST /v1/mirror-checks",
        json!({"source": source.kafka()}),
        200,
        r#""broker_count":1"#,
    );
    send(&here, "POST /v1/mirrors", mirror_of(&source), 201, "active");
    let unbound = json!({"source": source.kafka(), "credentials": "unbound"});
    for route in ["POST /v1/mirror-checks", "PATCH /v1/mirrors/east"] {
        send(
            &here,
            route,
            unbound.clone(),
            400,
            "unbound.sources is missing",
        );
    }
    assert_topics_follow(&source, &here);
    assert_offsets_follow(&source, &here);

    send(
        &here,
        FAIL_OVER,
        json!({"topics": ["tt"]}),
        404,
        "no topic of mirror 'east' matches 'tt'",
    );
    send(
        &here,
        FAIL_OVER,
        json!({"dry_run": true}),
        200,
        r#""outcome":"ready""#,
    );
    send(
        &here,
        "DELETE /v1/mirrors/east",
        json!({}),
        409,
        "is still copying",
    );
    send(
        &here,
        FAIL_OVER,
        json!({"topics": ["t"], "timeout_ms": 100_000}),
        200,
        r#""outcome":"done""#,
    );
    write(&here, "t", 20);
    send(
        &here,
        CONFIGS,
        json!({"configs": {"retention.ms": "999999999"}}),
        200,
        "",
    );
    commit(&source, 25);
    // The second topic shows that a whole sync has run since.
    for (topic, count) in [("later", 3), ("last", 4)] {
        source.rest().create_topic(topic, 1, 1, json!({}));
        shows(&here, MIRROR, &format!(r#""topic_count":{count}"#));
    }
    expect_copied_offset(&here, 15);
    shows(&here, "/v1/topics/t/configs", "999999999");

    send(
        &here,
        FAIL_OVER,
        json!({"timeout_ms": 100_000}),
        200,
        r#""outcome":"done""#,
    );
    here.expect_metrics("controller", "mirror_sync_age_seconds absent");
    shows(
        &here,
        "/v1/events",
        "mirror 'east' takes nothing more from its source",
    );
    send(&here, "DELETE /v1/mirrors/east", json!({}), 204, "");
    write(&here, "last", 1);
    here.assert_sound();
}

#[test]
fn a_failover_deletes_nothing_by_a_policy_that_the_source_no_longer_has() {
    // The source applies its retention only when configs change, so the copies have expired records.
    let lazy = ("CHRONIK_BROKER_LOG__RETENTION_CHECK_INTERVAL_MS", "3600000");
    let mut source = Cluster::start_with(
        "policy-source",
        quick(Options::smallest().with_setting(lazy.0, lazy.1)),
    );
    let mut options = quick(Options::smallest().with_setting(lazy.0, 100));
    let bucket = tempfile::tempdir().expect("a folder");
    let url = format!("file://{}", bucket.path().display());
    options.environment.extend(bucket_setting("URL", &url));
    let mut here = source.start_another("policy-copy", options);
    let keys = String::from_iter((0..100).map(|key| format!("{key}:value\n")));
    for (topic, retention_ms) in [("t", "1"), ("unchanged", "1"), ("short", "-1")] {
        source
            .rest()
            .create_topic(topic, 1, 1, json!({"retention.ms": retention_ms}));
        Kcat::of(&source, topic, DEADLINE).write("-K :", &keys);
    }
    let mut mirror = mirror_of(&source);
    mirror["topic_configs"] =
        json!({"remote.storage.enable": "true", "local.retention.ms": "3600000"});
    send(&here, "POST /v1/mirrors", mirror, 201, "");
    let count = |here: &Cluster, topic| {
        Kcat::of(here, topic, DEADLINE)
            .read("-o beginning")
            .lines()
            .count()
    };
    let wait_for_count = |here: &Cluster, topic, expected| {
        wait_quietly_for(&format!("{expected} records in {topic}"), DEADLINE, || {
            here.rest().partition(topic, 0)?;
            holds(count(here, topic) == expected, "it has another number")
        });
    };
    wait_for_count(&here, "t", 100);
    wait_for_count(&here, "unchanged", 100);
    wait_for_count(&here, "short", 100);

    // That is below the copy's local retention, which gives way.
    let lowered = json!({"configs": {"retention.ms": "1800000"}});
    send(&source, "PATCH /v1/topics/short/configs", lowered, 200, "");
    shows(&here, "/v1/topics/short/configs", "1800000");
    let promotion = json!({"dry_run": true, "timeout_ms": 100_000});
    send(
        &here,
        "POST /v1/mirrors/east/promote",
        promotion,
        200,
        r#""outcome":"ready""#,
    );

    for cluster in [&here, &source] {
        cluster.rest().create_topic("taken", 1, 1, json!({}));
    }
    send(
        &source,
        CONFIGS,
        json!({"configs": {"cleanup.policy": "compact"}}),
        200,
        "",
    );
    let health = shows(
        &here,
        "/v1/cluster/health",
        "compaction of the copy are paused (t)",
    );
    assert!(health.contains("another topic of this name"), "{health}");

    source.kill_9_everything();
    here.crash_and_restart("controller-1", DEADLINE);
    shows(&here, MIRROR, "source-unreadable");
    send(
        &here,
        FAIL_OVER,
        json!({"timeout_ms": 100_000}),
        200,
        r#"after the switch","subjects":["t"]"#,
    );
    wait_for_count(&here, "unchanged", 0);
    assert_eq!(count(&here, "t"), 100);
    send(
        &here,
        CONFIGS,
        json!({"configs": {"cleanup.policy": "delete"}}),
        200,
        "",
    );
    wait_for_count(&here, "t", 0);
    here.assert_no_panic();
}

fn assert_bad_mirrors_are_refused(source: &Cluster, here: &Cluster) {
    let mut ports = Ports::default();
    for (field, value, status, message) in [
        ("name", json!("a b"), 400, "the name of a mirror"),
        ("source", json!([]), 400, "source needs 1 to"),
        (
            "source",
            json!([ports.pick()]),
            409,
            "cannot read the source",
        ),
        ("source", json!(here.kafka()), 409, "this cluster's own id"),
        (
            "credentials",
            json!("absent"),
            400,
            "mirror-credentials.absent",
        ),
        (
            "credentials",
            json!("unbound"),
            400,
            "unbound.sources is missing",
        ),
        ("topics", json!([".*"]), 400, "no pattern of topics"),
        (
            "topic_configs",
            json!({"retention.ms": "1"}),
            400,
            "copied from the source",
        ),
        (
            "topic_configs",
            json!({"remote.storage.enable": "true"}),
            400,
            "no bucket",
        ),
    ] {
        let mut mirror = mirror_of(source);
        mirror[field] = value;
        send(here, "POST /v1/mirrors", mirror, status, message);
    }
}

fn assert_topics_follow(source: &Cluster, here: &Cluster) {
    shows(here, "/v1/topics/t/configs", "777777777");
    shows(here, "/v1/cluster/health", "another topic of this name");
    shows(here, "/v1/cluster/security", "mirror east of controller 1");
    here.expect_metrics(
        "controller",
        "mirror_blockers{mirror=east} = 1; mirror_sync_age_seconds{mirror=east} > 0",
    );
    send(here, "DELETE /v1/topics/taken", json!({}), 204, "");
    for (line, change) in [
        (CONFIGS, json!({"configs": {"retention.ms": "888888888"}})),
        (GROW, json!({"total_count": 2})),
    ] {
        send(here, line, change.clone(), 400, "change it at the source");
        send(source, line, change, 200, "");
    }
    send(
        here,
        CONFIGS,
        json!({"configs": {"segment.ms": "555555555"}}),
        200,
        "",
    );
    shows(here, MIRROR, r#""partition_count":3"#);
    assert!(shows(here, "/v1/topics/t/configs", "888888888").contains("555555555"));
    here.expect_metrics("controller", "mirror_blockers{mirror=east} = 0");
}

/// They lose their leader epoch, stop at the end of the copy, and never go back. A rewind here stays until the source
/// has a new offset.
fn assert_offsets_follow(source: &Cluster, here: &Cluster) {
    commit(source, 15);
    expect_copied_offset(here, 10);
    write(source, "t", 10);
    expect_copied_offset(here, 15);
    commit(source, 3);
    shows(here, MIRROR, "group-ahead");
    expect_copied_offset(here, 15);
    let rewind = json!({"to_offset": 1});
    send(here, "POST /v1/groups/g/reset", rewind, 200, "");
    shows(here, MIRROR, "group-behind");
    expect_copied_offset(here, 1);
    commit(source, 15);
    expect_copied_offset(here, 15);
}
