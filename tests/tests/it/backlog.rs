//! A consumer with a backlog does not wait for `fetch.min.bytes`, wherever the records are.
//!
//! A single fetch that waited would outlast the test's deadline.

use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::s3::bucket_setting;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);
const PATIENT: &str = "-X fetch.wait.max.ms=120000 -X socket.timeout.ms=200000";
const SINGLY: &str = "-X batch.num.messages=1";

fn assert_reads(kcat: &Kcat, min_bytes: usize, count: usize) {
    let options =
        format!("{PATIENT} -X fetch.min.bytes={min_bytes} -o beginning -c {count} -f %o\n");
    let expected: String = (0..count).map(|offset| format!("{offset}\n")).collect();
    assert_eq!(kcat.read(&options), expected);
}

#[test]
fn a_backlog_is_served_at_once_from_memory_segments_and_the_bucket() {
    let bucket = tempfile::tempdir().expect("a folder");
    let options = Options {
        environment: bucket_setting("URL", &format!("file://{}", bucket.path().display())).into(),
        ..Options::smallest()
    };
    let quick = [
        ("TIER__UPLOAD_AFTER_MS", "200"),
        ("TIER__CHECK_INTERVAL_MS", "50"),
        ("LOG__RETENTION_CHECK_INTERVAL_MS", "200"),
    ];
    let mut cluster =
        Cluster::start_with("backlog", options.with_settings("CHRONIK_BROKER_", &quick));
    let rest = cluster.rest();
    let [uneven, local, cold] = [
        ("uneven", json!({})),
        ("local", json!({"segment.bytes": "1048576"})),
        (
            "cold",
            json!({"remote.storage.enable": "true", "local.retention.ms": "1"}),
        ),
    ]
    .map(|(topic, configs)| {
        rest.create_topic(topic, 1, 1, configs);
        Kcat::of(&cluster, topic, DEADLINE)
    });
    let large = "x".repeat(100_000) + "\n";
    uneven.write(SINGLY, &format!("small\n{large}"));
    assert_reads(&uneven, 10_000, 2);

    // The last ten records are less than the minimum, so a consumer would rightly wait for more.
    local.write(SINGLY, &large.repeat(60));
    assert_reads(&local, 1 << 20, 50);
    cold.write(SINGLY, &large.repeat(60));
    wait_for("the records to leave the disk", DEADLINE, || {
        let state = rest.get("/v1/tier?topic=cold")?;
        holds(
            state["topics"][0]["partitions"][0]["local_start_offset"] == 60,
            state,
        )
    });
    assert_reads(&cold, 1 << 20, 50);

    cluster.stop_service("broker-1");
    cluster.start_service("broker-1");
    cluster.wait_until_ready("broker-1", DEADLINE);
    assert_reads(&local, 1 << 20, 50);
    cluster.assert_no_panic();
    cluster.stop();
}
