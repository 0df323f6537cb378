//! A leader rebuilds a manifest that is old, damaged or missing, and deletes no segment that may be the last copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use chronik_tests::s3::relay::error;
use chronik_tests::tiered::{delete_records, wait_for_upload};

use super::*;

#[test]
fn a_manifest_is_rebuilt_from_the_disk_or_its_segments_stay() {
    let tiered = TieredCluster::start("tier-manifests", &[AT_ONCE]);
    tiered.create("mended", json!({"local.retention.ms": "-2"}));
    let key = format!("{}manifest.json", tiered.prefix("mended"));
    let grow = |end| {
        write(&tiered.cluster, "mended", end - 10, 10);
        wait_for_upload(&tiered, "mended", end);
    };
    grow(10);
    let old = tiered.s3.get(&key);
    grow(20);
    tiered.s3.put(&key, &old);
    grow(30);
    tiered.s3.put(&key, b"{");
    grow(40);
    tiered.s3.delete(&key);
    grow(50);
    tiered.alter("mended", "--set local.retention.ms=1");
    tiered.assert_whole("mended", 50);
    failed_writes_of_the_manifest_leave_one_segment(&tiered);

    // The disks have nothing now.
    let segments = tiered.segments("mended");
    for (bytes, cause) in [(&old[..], "it had reached 60"), (b"{", "is damaged")] {
        tiered.s3.put(&key, bytes);
        let state = tiered.wait_for_failure("mended", cause);
        assert!(
            state.to_string().contains("chronik tier rebuild mended"),
            "{state}"
        );
        assert_eq!(tiered.segments("mended"), segments);
    }
    delete_records(&tiered, "mended", 60);
    tiered.fill("mended", 60, 70);
    assert_eq!(read(&tiered.cluster, "mended"), Vec::from_iter(60..70));
    tiered.stop();
}

fn failed_writes_of_the_manifest_leave_one_segment(tiered: &TieredCluster) {
    let (before, refused) = (
        tiered.segments("mended").len(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counter = refused.clone();
    tiered.relay.set(move |request| {
        if !request.is("PUT", "manifest.json") {
            return request.forward();
        }
        counter.fetch_add(1, Ordering::Relaxed);
        error(412, "PreconditionFailed", "")
    });
    write(&tiered.cluster, "mended", 50, 10);
    wait_for("three attempts", DEADLINE, || {
        let count = refused.load(Ordering::Relaxed);
        holds(count >= 3, count)
    });
    // A change of the leader may add one.
    assert!(tiered.segments("mended").len() <= before + 2);
    tiered.relay.heal();
    tiered.assert_whole("mended", 60);
}

/// Release 0.1 leaves such a segment if it is interrupted in a partition's first upload.
#[test]
fn a_segment_without_a_manifest_stops_uploads_only_if_the_log_lacks_its_records() {
    let tiered = TieredCluster::start("tier-first-upload", &[AT_ONCE]);
    let has_segment = AtomicBool::new(false);
    tiered.relay.set(move |request| {
        let is_interrupted = has_segment.fetch_or(request.is("PUT", ".log"), Ordering::Relaxed);
        match is_interrupted && request.is("PUT", "manifest.json") {
            true => error(412, "PreconditionFailed", ""),
            false => request.forward(),
        }
    });
    tiered.create("first", json!({}));
    write(&tiered.cluster, "first", 0, 10);
    tiered.wait_for_failure("first", "manifest.json");
    let (prefix, copy) = (
        tiered.prefix("first"),
        tiered.s3.get(&tiered.segments("first")[0]),
    );
    let key = |number: u64| format!("{prefix}{:020}-{number:016x}.log", 0);
    let flipped = |at: usize| {
        let mut bytes = copy.clone();
        bytes[at] ^= 1;
        bytes
    };
    let (other_checksum, past_the_end) = (flipped(17), [&copy[..], &flipped(5)].concat());
    let others = [&other_checksum, &past_the_end, &copy[..copy.len() - 1]];
    // Each round adds a copy, so the count shows that the failure is of this round.
    for (round, other) in (1..).zip(others) {
        tiered.s3.put(&key(0), other);
        tiered.s3.put(&key(round), &copy);
        tiered.s3.delete(&format!("{prefix}manifest.json"));
        tiered.wait_for_failure("first", &format!("has {} segments", round + 1));
    }

    tiered.s3.delete(&key(0));
    tiered.relay.heal();
    tiered.fill("first", 10, 20);
    assert_eq!(read(&tiered.cluster, "first"), Vec::from_iter(0..20));
    assert_eq!(tiered.s3.get(&key(1)), copy);
    tiered.stop();
}
