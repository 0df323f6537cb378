//! Reads from the bucket for the replicas, and the failures of those reads.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_replication::replica::{
    ReadError, Replica, TierReader, TieredBatches, TieredLog,
};
use chronik_storage::AbortedTransaction;
use chronik_tier::TierError;
use chronik_tier::reader::{Reader, TieredPartition};
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::manifests::{ManifestReader, bucket_place};

/// How long a failed read is shown to operators. Later failures of the partition replace it, but are not logged.
const FAILURE_KEPT: Duration = Duration::from_secs(60);

/// How the replicas of a broker read from the bucket.
pub struct TierReads {
    pub reader: Arc<Reader>,
    pub manifests: ManifestReader,
    read_bytes: Counter,
    failures: Mutex<HashMap<RaftGroupId, (Instant, TierError)>>,
}

impl TierReads {
    pub fn new(reader: Arc<Reader>, manifests: ManifestReader, read_bytes: Counter) -> TierReads {
        TierReads {
            reader,
            manifests,
            read_bytes,
            failures: Mutex::default(),
        }
    }

    /// Why a recent read has failed, unless a later one has shown that the bucket is back.
    pub fn failure(&self, group: RaftGroupId) -> Option<TierError> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (at, _)| at.elapsed() < FAILURE_KEPT);
        failures.get(&group).map(|(_, error)| error.clone())
    }

    fn noted<T>(&self, replica: &Replica, outcome: Result<T, TierError>) -> Result<T, ReadError> {
        let group = replica.group_id();
        let mut failures = self.failures.lock();
        let known = failures
            .get_mut(&group)
            .filter(|(at, _)| at.elapsed() < FAILURE_KEPT)
            .map(|(_, error)| error);
        match (&outcome, known) {
            (Ok(_), Some(error)) if error.is_of_bucket() => _ = failures.remove(&group),
            (Err(error), Some(known)) => *known = error.clone(),
            (Err(error), None) => {
                tracing::error!(partition = %replica.log().name(), %error, "records cannot be read from the bucket");
                failures.insert(group, (Instant::now(), error.clone()));
            }
            _ => {}
        }
        outcome.map_err(|error| ReadError::Tier(error.to_string()))
    }
}

impl std::fmt::Debug for TierReads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TierReads")
    }
}

impl TierReader for TierReads {
    fn read<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
        from: Offset,
        max_bytes: usize,
    ) -> BoxFuture<'a, Result<Option<TieredBatches>, ReadError>> {
        let aborted = |(producer, first): (i64, i64)| AbortedTransaction {
            producer_id: ProducerId(producer),
            first_offset: Offset(first),
        };
        Box::pin(async move {
            let read = self.reader.read(source(log), from.0, max_bytes).await;
            Ok(self.noted(replica, read)?.map(|read| TieredBatches {
                batches: read.batches,
                aborted: read.aborted.into_iter().map(aborted).collect(),
            }))
        })
    }

    fn find_time<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
        from: Offset,
        timestamp: i64,
    ) -> BoxFuture<'a, Result<Option<Vec<Bytes>>, ReadError>> {
        Box::pin(async move {
            let found = self.reader.find_time(source(log), from.0, timestamp).await;
            self.noted(replica, found)
        })
    }

    fn max_timestamp<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
    ) -> BoxFuture<'a, Result<i64, ReadError>> {
        Box::pin(async move { self.noted(replica, self.reader.max_timestamp(source(log)).await) })
    }

    fn present_end<'a>(
        &'a self,
        replica: &'a Replica,
        offsets: Range<Offset>,
    ) -> BoxFuture<'a, Offset> {
        Box::pin(self.manifests.present_end(replica, offsets))
    }

    fn count_read(&self, bytes: u64) {
        self.read_bytes.inc_by(bytes);
    }

    fn uses_bucket(&self, replica: &Replica) -> bool {
        self.manifests.uses_bucket(replica)
    }

    fn read_first_manifest<'a>(&'a self, replica: &'a Replica) -> BoxFuture<'a, ()> {
        Box::pin(self.manifests.read_first(replica))
    }
}

fn source(log: TieredLog) -> TieredPartition {
    TieredPartition {
        place: bucket_place(log.partition),
        log_id: log.log_id,
        end_offset: log.end_offset.0,
        foreign_end_offset: log.foreign_end_offset.0,
    }
}
