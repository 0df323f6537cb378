//! Retention that waits for groups, in a local log and in a tiered one.

use chronik_tests::kafka_tools::{CONSOLE_CONSUMER, KafkaTools};
use chronik_tests::numbered::write_full_batches;
use chronik_tests::share_group;
use chronik_tests::tools::words;

use super::*;

/// `jobs` is only on the disks, and the records of `archive` are only in the bucket.
const TOPICS: [&str; 2] = ["jobs", "archive"];

fn alter_both(tiered: &TieredCluster, flags: &str) {
    for topic in TOPICS {
        tiered.alter(topic, flags);
    }
}

fn wait_for_start(tiered: &TieredCluster, topic: &str, offset: i64) {
    wait_for(&format!("{topic} to start at {offset}"), DEADLINE, || {
        let start = tiered.kcat(topic).offset_at(-2)?;
        assert!(start <= offset, "{topic} starts at {start}, not {offset}");
        holds(start == offset, start)
    });
}

/// Waits until `cluster health` has this verdict, and prints all these parts.
fn wait_for_health(tiered: &TieredCluster, is_healthy: bool, parts: &[&str]) {
    wait_for(&format!("health to show {parts:?}"), DEADLINE, || {
        let health = tiered.operator().run("cluster health");
        let text = format!("{}{}", health.stdout, health.stderr);
        let has_all = parts.iter().all(|part| text.contains(part));
        let mentions_hold = text.contains("retention.hold.bytes");
        let is_wanted = health.success == is_healthy && mentions_hold != parts.is_empty();
        holds(is_wanted && has_all, text)
    });
}

/// Reads `count` records as a member of `billing`, and commits them.
fn consume(tools: &KafkaTools, topic: &str, count: u64, reset: &str) {
    let line = format!(
        "--topic {topic} --group billing --max-messages {count} --command-property auto.offset.reset={reset}"
    );
    let printed = tools.ok(CONSOLE_CONSUMER, &words(&line));
    assert_eq!(printed.lines().count() as u64, count);
}

#[test]
fn retention_waits_for_groups_up_to_the_limit() {
    let tiered = TieredCluster::start("retention-holds", &[AT_ONCE]);
    let (cluster, tools) = (&tiered.cluster, KafkaTools::start(&tiered.cluster));
    let configs = json!({"segment.bytes": "1048576"});
    cluster.rest().create_topic("jobs", 1, 3, configs);
    cluster.rest().wait_until_healthy("jobs", DEADLINE);
    tiered.create("archive", json!({}));
    // A segment or an object ends after every 1,000 records, which have 1,019,000 bytes.
    write_full_batches(cluster, "jobs", 0, 4_000);
    for end in [1_000, 2_000, 3_000, 4_000] {
        write_full_batches(cluster, "archive", end - 1_000, 1_000);
        tiered.wait_until_only_in_bucket("archive", end);
    }

    // The warning comes before anything has expired.
    let hold = "--set retention.hold.groups=billing --set retention.hold.bytes=4500000";
    alter_both(&tiered, hold);
    let near = [
        "partitions near retention.hold.bytes",
        "archive-0 for group 'billing' (it has no offset; ",
        "jobs-0 for group 'billing' (it has no offset; ",
    ];
    wait_for_health(&tiered, true, &near);
    alter_both(&tiered, "--set retention.ms=1");
    let held = "retention_held_bytes > 8100000; retention_holds_near_limit = 2";
    cluster.expect_metrics("broker", held);

    for topic in TOPICS {
        wait_for_start(&tiered, topic, 0);
        // Without the hold, the new group would start at the end.
        consume(&tools, topic, 1_001, "latest");
        wait_for_start(&tiered, topic, 1_000);
    }
    wait_for_health(&tiered, true, &[]);
    cluster.expect_metrics("broker", "retention_hold_records_given_up_total = 0");

    alter_both(&tiered, "--set retention.hold.bytes=2000000");
    let above = [
        "partitions above retention.hold.bytes",
        "archive-0 for group 'billing' (it is at offset 1001; ",
        "jobs-0 for group 'billing' (it is at offset 1001; ",
    ];
    wait_for_health(&tiered, false, &above);
    cluster.expect_metrics("broker", "retention_hold_records_given_up_total = 1998");
    for topic in TOPICS {
        assert_eq!(read(cluster, topic), Vec::from_iter(2_000..4_000));
    }
    let logs = BROKERS.map(|broker| cluster.log(broker)).concat();
    let lost = r#"consumer_group="billing" first_offset=1001 last_offset=1999"#;
    assert_eq!(logs.matches(lost).count(), 2, "{lost}");

    // A share group counts too, and the slowest group decides. It starts with the held records, and not at the end.
    let both = "--set retention.hold.groups=billing,g --delete retention.hold.bytes";
    tiered.alter("jobs", both);
    // The limit has overtaken the committed offset, and the group continues at the log start.
    consume(&tools, "jobs", 2_000, "latest");
    wait_for_start(&tiered, "jobs", 2_000);
    let described = tiered.operator().run("topic describe jobs").stdout;
    let slowest_first =
        "up to 10.0GiB in each partition: GROUP LAG g no valid offset in 1 partition billing 0";
    let shown = Vec::from_iter(described.split_whitespace()).join(" ");
    assert!(shown.ends_with(slowest_first), "{described}");
    share_group::consume(&tools, 1_000, &[]);
    wait_for_start(&tiered, "jobs", 3_000);

    let off = "--set remote.storage.enable=false --set remote.log.delete.on.disable=true";
    tiered.alter("archive", off);
    wait_for("the tier to be off", DEADLINE, || {
        let logs = BROKERS.map(|broker| cluster.log(broker)).concat();
        holds(logs.contains("the tier is off"), "it is on")
    });
    assert_eq!(read(cluster, "archive"), Vec::from_iter(2_000..4_000));

    tiered.alter("archive", "--delete retention.hold.groups");
    wait_for_start(&tiered, "archive", 4_000);
    wait_for_health(&tiered, true, &[]);
    wait_for("the objects to be deleted", DEADLINE, || {
        let segments = tiered.segments("archive");
        holds(segments.is_empty(), segments.join(", "))
    });
    tiered.stop();
}
