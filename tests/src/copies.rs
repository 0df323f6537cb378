//! Makes a replica copy the segment files of a large log.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::numbered::write;
use crate::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);
/// Much more than `log.raft-keep-bytes`, from which size on a new replica copies files.
pub const RECORDS: u64 = 100 * 1024;

/// Stops a follower, writes `RECORDS` records to an empty topic, and starts the follower with an empty disk.
pub fn write_and_replace_disk(cluster: &mut Cluster, topic: &str, follower: &str) {
    cluster.stop_service(follower);
    write(cluster, topic, 0, RECORDS);
    // From here on, only the new replica can complete the ISR.
    wait_for("the follower to leave the ISR", DEADLINE, || {
        let partition = cluster.rest().partition(topic, 0)?;
        holds(!partition.is_healthy(), format!("{partition:?}"))
    });
    std::fs::remove_dir_all(cluster.data_dir().join(follower)).expect("its data is there");
    cluster.start_service(follower);
}
