//! Finds stalled partitions (no commits), so that their entries do not starve other partitions of memory
//! (`Storage::find_stalled`).
//!
//! Invariant: one timer for the broker, whatever the number of partitions.

use std::time::Duration;

use chronik_storage::Storage;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Partitions that commit nothing are found after two looks.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until `stop` is cancelled.
pub async fn run(storage: Storage, stop: CancellationToken) {
    while stop
        .run_until_cancelled(sleep(LOOK_INTERVAL))
        .await
        .is_some()
    {
        storage.find_stalled();
    }
}
