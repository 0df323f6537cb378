//! Replicas restored from the bucket.

use super::*;

#[test]
fn an_empty_broker_copies_only_what_the_bucket_lacks() {
    let mut tiered = TieredCluster::start(
        "tier-replica",
        &[("CHRONIK_BROKER_LOG__RAFT_KEEP_BYTES", "1048576")],
    );
    // The disks keep everything.
    tiered.create(
        "long",
        json!({"segment.bytes": (4 * MIB).to_string(), "local.retention.ms": "-2"}),
    );
    write(&tiered.cluster, "long", 0, 22_000);
    let state = tiered.wait_until("long", "the uploads", |state| {
        // Without a response of the leader, no bytes count as waiting.
        state["high_watermark"] == 22_000 && state["waiting_bytes"].as_u64() < Some(4 * MIB)
    });
    assert_eq!(state["local_start_offset"], 0);
    // In the end no replica has the first records.
    for broker in BROKERS {
        tiered.replace_disk(broker, "long");
        let bytes = chronik_tests::log_files::size(&tiered.cluster, broker);
        assert!(bytes < 8 * MIB, "{broker} has {bytes} bytes");
    }
    write(&tiered.cluster, "long", 22_000, 100);
    assert_eq!(read(&tiered.cluster, "long"), Vec::from_iter(0..22_100));
    tiered.stop();
}
