//! Provides log files to other replicas that repair damaged ones.
//!
//! Invariant: only committed entries are provided.

use std::time::Duration;

use chronik_storage::{LogManifest, NextMarkers, RepairRange};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Replica;
use super::copy::LogCopyError;
use crate::disk::blocking;

/// Compaction waits this long after another replica's last read for a repair. That is shorter than the longest delay
/// between attempts, so a repair that always fails does not keep this replica from compacting.
pub const REPAIR_TTL: Duration = Duration::from_secs(30);

/// When a replica that is being repaired last read a compacted segment here.
pub type CompactedReadTime = Mutex<Option<Instant>>;

impl Replica {
    /// The log's files up to entry `upto_index`, for another broker's replica that repairs its own.
    pub fn describe_files_for_repair(
        &self,
        upto_index: u64,
    ) -> BoxFuture<'_, Result<LogManifest, LogCopyError>> {
        Box::pin(async move {
            let log = self.log().clone();
            let described = blocking::spawn(move || log.build_files_manifest(upto_index)).await;
            Ok(described.map_err(|_| LogCopyError::Cancelled)??)
        })
    }

    /// What is left here of some entries, for another broker's replica whose compacted segment is damaged.
    pub async fn describe_range_for_repair(
        &self,
        range: RepairRange,
    ) -> Result<(LogManifest, NextMarkers), LogCopyError> {
        let described =
            blocking::run_with_log(self.log(), move |log| log.describe_range(&range)).await;
        // A compaction may have become due.
        self.request_maintenance();
        Ok(described.map_err(|_| LogCopyError::Cancelled)??)
    }

    /// Records that a replica which is being repaired reads a compacted segment.
    pub fn record_repair_of_compacted(&self) {
        *self.state.compacted_read_at.lock() = Some(Instant::now());
    }

    /// Whether a compaction here would make another replica begin its repair again.
    pub fn serves_repair_of_compacted(&self) -> bool {
        let read_at = *self.state.compacted_read_at.lock();
        read_at.is_some_and(|at| at.elapsed() < REPAIR_TTL)
    }
}
