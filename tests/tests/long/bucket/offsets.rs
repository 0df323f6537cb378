//! Groups get their offsets from the bucket when their partition of `__consumer_offsets` is recovered.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::scope;

use chronik_tests::mirror::Application;
use chronik_tests::mirror::sync::send;
use chronik_tests::s3::relay::error;
use chronik_tests::tiered::runbooks::{small, wait_for_backup, wait_for_health};
use chronik_tests::tiered::wait_for_upload;
use reqwest::Method;

use super::*;

const ONE_PARTITION: (&str, &str) = ("CHRONIK_GATEWAY_OFFSETS_TOPIC__PARTITIONS", "1");
const RECOVER_OFFSETS: &str = "partition recover __consumer_offsets --allow-empty";

/// Only the bucket is left of `archive`, with 100 of its 150 records. The groups are in the backup.
fn without_disks(name: &str) -> TieredCluster {
    let mut tiered = TieredCluster::start_with(name, |relay| small(relay, &[ONE_PARTITION]));
    let cluster = &tiered.cluster;
    cluster
        .rest()
        .create_topic("archive", 1, 1, json!({"remote.storage.enable": "true"}));
    write(cluster, "archive", 0, 100);
    wait_for_upload(&tiered, "archive", 100);
    tiered.alter("archive", "--set remote.log.copy.disable=true");
    write(cluster, "archive", 100, 50);
    for (group, kind, offset) in [
        ("billing", "consumer", 40),
        ("ahead", "consumer", 150),
        ("queue", "share", 30),
    ] {
        commit(&tiered, group, kind, offset);
    }
    wait_for_backup(&tiered, r#""queue""#);
    replace_disks(&mut tiered, &["broker-1"]);
    wait_for_plan(&tiered, "empty");
    tiered
}

fn commit(tiered: &TieredCluster, group: &str, kind: &str, offset: i64) {
    let reset = json!({"to_offset": offset, "create": kind, "topics": [{"topic": "archive"}]});
    send(
        &tiered.cluster,
        &format!("POST /v1/groups/{group}/reset"),
        reset,
        200,
        "",
    );
}

fn replace_disks(tiered: &mut TieredCluster, brokers: &[&str]) {
    for broker in brokers {
        tiered.cluster.kill_9(broker);
        std::fs::remove_dir_all(tiered.cluster.data_dir().join(broker))
            .expect("the folder can be removed");
    }
    for broker in brokers {
        tiered.cluster.start_service(broker);
    }
}

/// Waits until both partitions have lost their majority, and that of the offsets would continue from `source`. All
/// brokers must be back, because a registration changes the partitions and voids an earlier plan.
fn wait_for_plan(tiered: &TieredCluster, source: &str) {
    wait_for("the plan", DEADLINE, || {
        let plan = tiered.cluster.rest().get("/v1/recovery/partitions")?;
        let rows = plan["partitions"].as_array().into_iter().flatten();
        let are_lost = rows.filter(|row| row["has_majority"] == false).count() == 2;
        let are_back = plan["unreachable_brokers"] == json!([]);
        holds(
            are_lost && are_back && plan["partitions"][0]["source"] == source,
            &plan,
        )
    });
}

/// Returns once a backup has been written that began after now.
fn wait_for_next_backup(tiered: &TieredCluster, new_topic: &str) {
    tiered
        .cluster
        .rest()
        .create_topic(new_topic, 1, 1, json!({}));
    wait_for_backup(tiered, new_topic);
}

#[track_caller]
fn assert_offsets(tiered: &TieredCluster, expected: &[(&str, i64)]) {
    for (group, offset) in expected {
        let described = tiered.cluster.rest().text(&format!("/v1/groups/{group}"));
        let is_there = |text: &String| text.contains(&format!(r#""offset":{offset},"#));
        assert!(
            described.as_ref().is_ok_and(is_there),
            "{group}: {described:?}"
        );
    }
}

#[test]
fn a_recovery_gives_groups_the_offsets_of_the_newest_backup() {
    let tiered = without_disks("recover-offsets");
    let (operator, line) = (
        tiered.operator(),
        "partition recover --all --allow-empty --yes",
    );
    let shown = operator.run(line).output_of_success(line);
    assert_offsets(&tiered, &[("billing", 40), ("ahead", 100), ("queue", 30)]);
    assert!(
        shown.contains("the offsets of 3 groups come from the backup of"),
        "{shown}"
    );
    wait_for_health(&tiered.cluster, r#""healthy":true"#);
    tiered.stop();
}

/// Recovers `__consumer_offsets` alone, so its groups wait for `archive`.
fn recover_offsets_first(tiered: &TieredCluster) {
    let line = format!("{RECOVER_OFFSETS} --yes");
    let shown = tiered.operator().run(&line).output_of_success(&line);
    assert!(
        shown.contains("recovered too, such as archive-0"),
        "{shown}"
    );
    wait_for_health(&tiered.cluster, "reads archive-0, which serves no clients");
}

#[test]
fn topics_can_be_recovered_after_the_offsets() {
    let tiered = without_disks("recover-offsets-first");
    recover_offsets_first(&tiered);
    tiered.operator().chronik("partition recover archive --yes");
    wait_for_health(&tiered.cluster, r#""healthy":true"#);
    assert_offsets(&tiered, &[("billing", 40), ("ahead", 100), ("queue", 30)]);
    tiered.stop();
}

#[test]
fn an_operator_can_end_the_wait_for_offsets() {
    let tiered = without_disks("recover-offsets-ended");
    recover_offsets_first(&tiered);
    let line = "partition recover __consumer_offsets --skip-offsets --yes";
    let shown = tiered.operator().run(line).output_of_success(line);
    assert!(shown.contains("go on without them"), "{shown}");
    send(
        &tiered.cluster,
        "GET /v1/groups/billing",
        json!({}),
        404,
        "",
    );
    tiered.stop();
}

#[test]
fn the_bucket_supplies_the_offsets_that_a_survivor_lacks() {
    let mut tiered = TieredCluster::start("recover-offsets-survivor", &[ONE_PARTITION]);
    tiered
        .cluster
        .rest()
        .create_topic("archive", 1, 3, json!({}));
    write(&tiered.cluster, "archive", 0, 100);
    commit(&tiered, "early", "consumer", 10);
    wait_for_backup(&tiered, r#""early""#);
    wait_for_health(&tiered.cluster, r#""healthy":true"#);
    tiered.cluster.kill_9("broker-3");
    commit(&tiered, "early", "consumer", 20);
    commit(&tiered, "late", "consumer", 55);
    wait_for_backup(&tiered, r#""late""#);
    replace_disks(&mut tiered, &["broker-1", "broker-2"]);
    tiered.cluster.start_service("broker-3");
    wait_for_plan(&tiered, "replica");
    tiered.relay.set(|_| error(403, "AccessDenied", ""));
    let plan = tiered.operator().run("partition recover --all --dry-run");
    let says_why = plan.stdout.contains("its backups cannot be read");
    assert!(plan.success && says_why, "{plan:?}");
    let planned = json!({"topic": "__consumer_offsets", "partition": 0, "end_offset": 0, "has_saved_offsets": true});
    let (route, body) = (
        "POST /v1/recovery/partitions",
        json!({"partitions": [planned]}),
    );
    send(
        &tiered.cluster,
        route,
        body,
        409,
        "would not get the offsets",
    );
    tiered.relay.heal();
    tiered.operator().chronik("partition recover --all --yes");
    assert_offsets(&tiered, &[("early", 10), ("late", 55)]);
    tiered.stop();
}

#[test]
fn groups_wait_for_their_offsets_through_later_backups_and_a_killed_controller() {
    let mut tiered = without_disks("recover-offsets-crash");
    let operator = tiered.operator();
    // The offsets from 100 on get other records, which `ahead` has not read.
    operator.chronik("partition recover archive --yes");
    write(&tiered.cluster, "archive", 1000, 100);
    wait_for_next_backup(&tiered, "first");

    // The plan can read the backup, but the restore cannot.
    let reads = AtomicUsize::new(0);
    tiered.relay.set(move |request| {
        match request.is("GET", ".json")
            && request.is("GET", "/backups/")
            && reads.fetch_add(1, Ordering::Relaxed) > 0
        {
            true => error(403, "AccessDenied", ""),
            false => request.forward(),
        }
    });
    let rest = tiered.cluster.rest();
    let body =
        json!({"partitions": [{"topic": "__consumer_offsets", "partition": 0, "end_offset": 0}]});
    let reader = scope(|threads| {
        threads.spawn(|| rest.ask(Method::POST, "/v1/recovery/partitions", Some(&body)));
        wait_for_health(&tiered.cluster, "from the bucket: __consumer_offsets-0; ");
        // The backups go on while the empty partition has a leader.
        rest.wait_for_leader("__consumer_offsets", 0);
        let bootstrap = tiered.cluster.bootstrap();
        let reader =
            Application::start(&tiered.cluster, &["read", &bootstrap, "archive", "billing"]);
        wait_for_next_backup(&tiered, "second");
        operator.assert_fails("group describe ahead", "waits for its offsets");
        tiered.cluster.kill_9("controller-1");
        reader
    });
    tiered.relay.heal();
    tiered.cluster.start_service("controller-1");
    assert_eq!(reader.stop_after(160)[0], "0 40");
    assert_offsets(&tiered, &[("ahead", 100), ("queue", 30)]);
    tiered.stop();
}

#[test]
fn an_unreadable_bucket_stops_a_recovery_unless_the_offsets_are_given_up() {
    let tiered = without_disks("recover-offsets-skipped");
    tiered.relay.set(|_| error(403, "AccessDenied", ""));
    let operator = tiered.operator();
    operator.assert_fails(
        &format!("{RECOVER_OFFSETS} --yes"),
        "the bucket may have the groups' offsets",
    );
    let line = format!("{RECOVER_OFFSETS} --skip-offsets --yes");
    let shown = operator.run(&line).output_of_success(&line);
    assert!(shown.contains("lose their offsets"), "{shown}");
    send(
        &tiered.cluster,
        "GET /v1/groups/billing",
        json!({}),
        404,
        "",
    );
    tiered.stop();
}
