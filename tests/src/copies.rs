//! Makes a replica fall behind the retained Raft log, so that it has to copy segment files.

use crate::cluster::Cluster;
use crate::numbered::write;

pub const RECORDS: u64 = 100 * 1024;
/// Raft keeps little, and trims its log while the test writes.
pub const FORGETS_SOON: [(&str, &str); 2] = [
    ("RAFT_KEEP_BYTES", "16777216"),
    ("RETENTION_CHECK_INTERVAL_MS", "200"),
];

/// Writes `RECORDS` records, much more than Raft keeps.
pub fn write_many(cluster: &Cluster, topic: &str, first: u64) {
    for part in 0..10 {
        write(cluster, topic, first + part * RECORDS / 10, RECORDS / 10);
    }
}
