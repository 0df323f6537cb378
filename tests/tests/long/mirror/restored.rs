//! A source that was restored from its bucket, which lacks the markers of its last transactions.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::mirror::{DEADLINE, UNCOMMITTED, quick};
use chronik_tests::s3::{self, S3Server};
use chronik_tests::transactions::{Producers, expect_committed, read};
use chronik_tests::wait::{holds, wait_quietly_for};
use serde_json::json;

use super::{assert_catches_up, create_mirror, run};

/// Each producer has its name as its transactional id, and begins with one record in `orders`.
fn begin(cluster: &Cluster, records: &[(&str, &str)]) -> Producers {
    let mut producers = Producers::start(cluster);
    for (id, value) in records {
        producers.run(&[
            &format!("open {id} {id} transaction.timeout.ms=600000"),
            &format!("begin {id}"),
            &format!("send {id} orders 0 {value}"),
        ]);
    }
    producers
}

/// Uploads end at the last stable offset, so the open transaction of `c` keeps both markers out of the bucket:
///
/// ```text
/// 0 a: committed   1 b: aborted  |  2 c: open   3 commit of a   4 abort of b
/// ```
fn upload_records_without_their_markers(east: &Cluster) {
    let rest = east.rest();
    rest.create_topic("orders", 1, 1, json!({"remote.storage.enable": "true"}));
    east.wait_until_spread();
    wait_quietly_for("a backup with the topic", DEADLINE, || {
        let contents = rest.get("/v1/tier/contents")?;
        let count = contents["backups"][0]["topic_count"].as_u64();
        holds(count > Some(0), contents)
    });
    let mut producers = begin(east, &[("a", "committed"), ("b", "aborted"), ("c", "open")]);
    producers.run(&["commit a", "abort b"]);
    wait_quietly_for("the upload of both records", DEADLINE, || {
        let state = rest.get("/v1/tier?topic=orders")?;
        let end = state["topics"][0]["partitions"][0]["bucket_end_offset"].as_u64();
        holds(end == Some(2), state)
    });
}

fn commit(cluster: &Cluster, of_a: &str, of_b: &str) {
    let mut producers = begin(cluster, &[("a", of_a), ("b", of_b)]);
    producers.run(&["commit a", "commit b"]);
    producers.finish();
}

#[test]
fn a_copy_of_a_restored_source_has_exactly_the_committed_records() {
    let s3 = S3Server::start();
    let settings = [
        ("BROKER_TIER__CHECK_INTERVAL_MS", "50"),
        ("BROKER_TIER__UPLOAD_AFTER_MS", "200"),
        ("CONTROLLER_BUCKET_INTERVAL_MS", "500"),
    ];
    let tiered = Options {
        environment: s3::environment(s3.address()),
        ..Options::smallest()
    };
    let tiered = quick(tiered.with_settings("CHRONIK_", &settings));
    let mut east = Cluster::start_with("restored-east", tiered);
    upload_records_without_their_markers(&east);

    east.kill_9_everything();
    std::fs::remove_dir_all(east.data_dir()).expect("the folder can be removed");
    east.launch();
    run(&east, "tier restore --force --yes");
    east.wait_until_spread();
    expect_committed(&east, "orders", 0, &["committed"]);
    commit(&east, "a-east", "b-east");
    let copied = ["committed", "a-east", "b-east"];
    expect_committed(&east, "orders", 0, &copied);

    // An open transaction in the copy would hide the later records, and a wrong marker would show the aborted one.
    let west = east.start_another("restored-west", quick(Options::smallest()));
    create_mirror(&east, &west, "--topics orders");
    assert_catches_up(&east, &west);
    expect_committed(&west, "orders", 0, &copied);

    east.assert_no_panic();
    east.kill_9_everything();
    run(&west, "mirror failover standby --yes");
    west.wait_until_spread();
    expect_committed(&west, "orders", 0, &copied);
    commit(&west, "a-west", "b-west");
    let all = ["committed", "a-east", "b-east", "a-west", "b-west"];
    expect_committed(&west, "orders", 0, &all);
    assert_eq!(read(&west, "orders", 0, UNCOMMITTED), all);
    west.assert_no_panic();
}
