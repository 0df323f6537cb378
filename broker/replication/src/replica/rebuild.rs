//! Provides log files to other replicas that rebuild damaged ones, and records which brokers are rebuilding.
//!
//! Invariant: only committed entries are provided. A replica that is rebuilding should not lead, but only the replicas
//! from which it requested files have a record of it. If it is elected nevertheless, that costs time, not data.

use std::collections::HashMap;
use std::time::Duration;

use chronik_storage::LogManifest;
use chronik_types::id::BrokerId;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Replica;
use super::copy::CopyError;
use crate::disk::blocking;

/// A replica that has requested nothing for this long is rebuilt or gone. Longer than the delays between attempts to
/// rebuild.
const REBUILD_TTL: Duration = Duration::from_secs(75);
/// Maximum number of recorded brokers. No partition has that many replicas.
const REBUILDING_MAX: usize = 64;

/// Brokers whose replicas are being rebuilt, each with the time of its last request.
#[derive(Debug, Default)]
pub struct Rebuilding {
    asked: Mutex<HashMap<BrokerId, Instant>>,
    /// When one of them last read a compacted segment.
    compacted_read_at: Mutex<Option<Instant>>,
}

impl Rebuilding {
    fn note(&self, broker: BrokerId) {
        let mut asked = self.asked.lock();
        asked.retain(|_, at| at.elapsed() < REBUILD_TTL);
        if asked.len() < REBUILDING_MAX {
            asked.insert(broker, Instant::now());
        }
    }

    fn has(&self, broker: BrokerId) -> bool {
        let asked = self.asked.lock();
        asked
            .get(&broker)
            .is_some_and(|at| at.elapsed() < REBUILD_TTL)
    }
}

impl Replica {
    /// The log's files up to entry `upto_index`, for another broker's replica that rebuilds its own.
    pub fn files_for(
        &self,
        broker: BrokerId,
        upto_index: u64,
    ) -> BoxFuture<'_, Result<LogManifest, CopyError>> {
        Box::pin(async move {
            self.note_rebuilding(broker);
            let log = self.log().clone();
            let described = blocking::spawn(move || log.describe_files(upto_index)).await;
            Ok(described.map_err(|_| CopyError::Cancelled)??)
        })
    }

    /// Records that the broker's replica requested files or is reading them.
    pub fn note_rebuilding(&self, broker: BrokerId) {
        self.state.rebuilding.note(broker);
    }

    /// Records that a replica which is being rebuilt reads a compacted segment.
    pub fn note_rebuild_of_compacted(&self) {
        *self.state.rebuilding.compacted_read_at.lock() = Some(Instant::now());
    }

    /// Whether a compaction here would make another replica begin its rebuild again.
    pub fn serves_rebuild_of_compacted(&self) -> bool {
        let read_at = *self.state.rebuilding.compacted_read_at.lock();
        read_at.is_some_and(|at| at.elapsed() < REBUILD_TTL)
    }

    /// Whether the broker's replica was recently found damaged, so that another one should lead.
    pub fn is_rebuilding(&self, broker: BrokerId) -> bool {
        self.state.rebuilding.has(broker)
    }
}
