//! The worst failures of this project's predecessor, as regression tests: acknowledged records that were never stored,
//! and replicas without data. A dead node that stayed leader is in `failover`, and members of one group that each got
//! every record are in `groups`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::kcat::Kcat;
use chronik_tests::ledger::produce;
use chronik_tests::tools::words;
use chronik_tests::wait::{holds, wait_for};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);

/// Writes 40,000 unique records of 1 KB, far more than one buffer holds, to the smallest cluster.
#[test]
fn a_single_broker_keeps_every_record_it_acknowledged() {
    let mut cluster = Cluster::start_with("single", Options::smallest());
    let rest = cluster.rest();
    for acks in ["1", "all"] {
        let topic = format!("acks-{acks}");
        rest.create_topic(&topic, 1, 1, json!({}));
        let line = format!("-partitions 1 -records 40000 -size 1024 -acks {acks}");
        let produced = produce(&cluster, &topic, &words(&line), DEADLINE);
        produced.assert_all_acked(40_000);
        produced.verify(&cluster);
    }
    // The records are on disk, not only in memory.
    cluster.kill_9_everything();
    cluster.launch();
    for acks in ["1", "all"] {
        let topic = format!("acks-{acks}");
        let ledger = cluster.file(&format!("{topic}.ledger"));
        chronik_tests::ledger::verify(&cluster.bootstrap(), &topic, &ledger);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

/// Payloads "<prefix><number>;" anywhere in the files of a folder.
fn payloads_on_disk(folder: &Path, prefix: &str) -> BTreeSet<u32> {
    let mut found = BTreeSet::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        // Files appear and disappear while a broker runs.
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
            } else if let Ok(bytes) = std::fs::read(&path) {
                collect(&bytes, prefix.as_bytes(), &mut found);
            }
        }
    }
    found
}

fn collect(bytes: &[u8], prefix: &[u8], found: &mut BTreeSet<u32>) {
    let mut rest = bytes;
    while let Some(at) = rest
        .windows(prefix.len())
        .position(|window| window == prefix)
    {
        rest = &rest[at + prefix.len()..];
        let digits = &rest[..rest.len().min(6)];
        if let Some(number) = std::str::from_utf8(digits)
            .ok()
            .and_then(|text| text.parse().ok())
        {
            found.insert(number);
        }
    }
}

/// Every replica gets every record, whatever the acks setting.
#[test]
fn every_replica_holds_every_record_on_its_disk() {
    // Small files, because all of them are searched.
    let wal_file_size = "CHRONIK_BROKER_STORAGE__WAL_FILE_SIZE_BYTES";
    let options = Options::one_controller().with_setting(wal_file_size, 1_048_576);
    let mut cluster = Cluster::start_with("replicas", options);
    let rest = cluster.rest();
    for acks in ["all", "1", "0"] {
        let topic = format!("copies-{acks}");
        rest.create_topic(&topic, 1, 3, json!({"min.insync.replicas": "2"}));
        rest.wait_until_healthy(&topic, DEADLINE);
        let prefix = format!("<{topic}>");
        let input: String = (0..500)
            .map(|number| format!("{prefix}{number:06};\n"))
            .collect();
        Kcat::of(&cluster, &topic, DEADLINE).write(&format!("-p 0 -X acks={acks}"), &input);
        for broker in 1..=3 {
            let folder = cluster.data_dir().join(format!("broker-{broker}"));
            wait_for(
                &format!("acks={acks} on the disk of broker {broker}"),
                DEADLINE,
                || {
                    let found = payloads_on_disk(&folder, &prefix).len();
                    holds(found == 500, format!("{found} of 500"))
                },
            );
        }
    }
    cluster.assert_sound();
    cluster.stop();
}
