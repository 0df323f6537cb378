//! Services with the smallest memory budgets show them, and still take records that are larger than their pools.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, LEAST_BUDGETS_MIB, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(120);

#[test]
fn the_smallest_budgets_are_shown_and_pass_a_record_above_every_share() {
    let mut cluster = Cluster::start_with(
        "small-budgets",
        Options {
            brokers: 2,
            ..Options::one_controller().with_least_budgets()
        },
    );
    let rest = cluster.rest();
    rest.create_topic("large", 1, 2, json!({"max.message.bytes": "50000000"}));
    rest.wait_until_healthy("large", DEADLINE);
    let kcat = Kcat::of(&cluster, "large", DEADLINE);
    let file = cluster.file("record");
    std::fs::write(&file, vec![b'x'; 34_000_000]).unwrap();
    kcat.write(
        &format!(
            "-X message.max.bytes=50000000 -X enable.idempotence=true {}",
            file.display()
        ),
        "",
    );
    kcat.write("-X enable.idempotence=true", "bc\n");
    assert_eq!(kcat.read("-o beginning -f %S,"), "34000000,2,");

    let budgets = LEAST_BUDGETS_MIB.map(|(service, mib)| (service, mib << 20));
    for (service, bytes) in budgets {
        let shown = format!(
            "chronik_memory_budget_bytes = {bytes}; chronik_memory_limit_bytes > 1e8; chronik_memory_peak_bytes > 1e6"
        );
        cluster.expect_metrics(&format!("{service}-1"), &shown);
    }
    cluster.expect_metrics(
        "broker-1",
        "chronik_memory_pool_size_bytes{pool=log} = 33554432; chronik_memory_pool_used_bytes{pool=fetch} = 0",
    );
    cluster.expect_metrics(
        "gateway",
        "chronik_memory_pool_used_bytes = 0; chronik_memory_pool_stalled_seconds = 0",
    );
    for (service, bytes) in &budgets[..2] {
        wait_for("the budget in the statistics", DEADLINE, || {
            let stats = rest.get("/v1/stats")?;
            holds(
                stats[format!("{service}s")][0]["process"]["memory_budget_bytes"] == *bytes,
                &stats,
            )
        });
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn partitions_that_a_full_answer_leaves_on_the_disk_are_read_later() {
    let mut cluster = Cluster::start_with("full-answers", Options::smallest());
    cluster.rest().create_topic("wide", 8, 1, json!({}));
    cluster.rest().wait_until_healthy("wide", DEADLINE);
    let kcat = Kcat::of(&cluster, "wide", DEADLINE);
    let lines: String = (0..200)
        .map(|key| format!("{key:03}:{}\n", "x".repeat(1000)))
        .collect();
    kcat.write(
        "-K: -X batch.num.messages=4 -X enable.idempotence=true",
        &lines,
    );
    cluster.restart("broker-1");
    cluster.rest().wait_until_healthy("wide", DEADLINE);
    let read = kcat.read("-o beginning -K: -X message.max.bytes=10000 -X fetch.max.bytes=10000");
    let mut read = Vec::from_iter(read.lines());
    read.sort_unstable();
    assert!(
        read.iter().copied().eq(lines.lines()),
        "{} records were read",
        read.len()
    );
    cluster.stop();
}
