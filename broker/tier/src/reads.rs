//! Reads from the bucket for the replicas, and the failures of those reads.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_replication::replica::{
    BucketCheckFailure, Replica, ReplicaReadError, TierReader, TieredBatches, TieredLog,
    UploadedRange,
};
use chronik_storage::AbortedTransaction;
use chronik_tier::TierError;
use chronik_tier::reader::{BucketReader, TieredPartition};
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::manifests::{ManifestReader, partition_location};

/// How long a failed read is shown to operators. Later failures of the partition replace it, but are not logged.
const FAILURE_REPORT_TIME: Duration = Duration::from_secs(60);

/// How the replicas of a broker read from the bucket.
pub struct ReplicaBucketReader {
    pub reader: Arc<BucketReader>,
    pub manifests: ManifestReader,
    read_bytes: Counter,
    failures: Mutex<HashMap<RaftGroupId, (Instant, TierError)>>,
}

impl ReplicaBucketReader {
    pub fn new(
        reader: Arc<BucketReader>,
        manifests: ManifestReader,
        read_bytes: Counter,
    ) -> ReplicaBucketReader {
        ReplicaBucketReader {
            reader,
            manifests,
            read_bytes,
            failures: Mutex::default(),
        }
    }

    /// Why a recent read has failed, unless a later one has shown that the bucket is back.
    pub fn recent_failure(&self, group: RaftGroupId) -> Option<TierError> {
        let mut failures = self.failures.lock();
        failures.retain(|_, (at, _)| at.elapsed() < FAILURE_REPORT_TIME);
        failures.get(&group).map(|(_, error)| error.clone())
    }

    fn record_outcome<T>(
        &self,
        replica: &Replica,
        outcome: Result<T, TierError>,
    ) -> Result<T, ReplicaReadError> {
        let group = replica.group_id();
        let mut failures = self.failures.lock();
        let known = failures
            .get_mut(&group)
            .filter(|(at, _)| at.elapsed() < FAILURE_REPORT_TIME)
            .map(|(_, error)| error);
        match (&outcome, known) {
            (Ok(_), Some(error)) if error.is_bucket_wide() => _ = failures.remove(&group),
            (Err(error), Some(known)) => *known = error.clone(),
            (Err(error), None) => {
                tracing::error!(partition = %replica.log().name(), %error, "records cannot be read from the bucket");
                failures.insert(group, (Instant::now(), error.clone()));
            }
            _ => {}
        }
        outcome.map_err(|error| ReplicaReadError::Tier(error.to_string()))
    }
}

impl std::fmt::Debug for ReplicaBucketReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TierReads")
    }
}

impl TierReader for ReplicaBucketReader {
    fn read<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
        from: Offset,
        max_bytes: usize,
    ) -> BoxFuture<'a, Result<Option<TieredBatches>, ReplicaReadError>> {
        let aborted = |(producer, first): (i64, i64)| AbortedTransaction {
            producer_id: ProducerId(producer),
            first_offset: Offset(first),
        };
        Box::pin(async move {
            let read = self
                .reader
                .read(to_tiered_partition(log), from.0, max_bytes)
                .await;
            Ok(self
                .record_outcome(replica, read)?
                .map(|read| TieredBatches {
                    batches: read.batches,
                    aborted: read.aborted.into_iter().map(aborted).collect(),
                }))
        })
    }

    fn find_by_timestamp<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
        from: Offset,
        timestamp: i64,
    ) -> BoxFuture<'a, Result<Option<Vec<Bytes>>, ReplicaReadError>> {
        Box::pin(async move {
            let found = self
                .reader
                .find_by_timestamp(to_tiered_partition(log), from.0, timestamp)
                .await;
            self.record_outcome(replica, found)
        })
    }

    fn max_timestamp<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
    ) -> BoxFuture<'a, Result<i64, ReplicaReadError>> {
        Box::pin(async move {
            self.record_outcome(
                replica,
                self.reader.max_timestamp(to_tiered_partition(log)).await,
            )
        })
    }

    fn verified_end<'a>(
        &'a self,
        replica: &'a Replica,
        offsets: Range<Offset>,
    ) -> BoxFuture<'a, Offset> {
        Box::pin(self.manifests.readable_end_offset(replica, offsets))
    }

    fn find_objects<'a>(
        &'a self,
        range: &'a UploadedRange,
        stop_at: Instant,
        replica: Option<&'a Replica>,
    ) -> BoxFuture<'a, (Offset, Option<BucketCheckFailure>)> {
        Box::pin(self.manifests.find_objects(range, stop_at, replica))
    }

    fn record_read_bytes(&self, bytes: u64) {
        self.read_bytes.inc_by(bytes);
    }

    fn uses_bucket(&self, replica: &Replica) -> bool {
        self.manifests.uses_bucket(replica)
    }

    fn read_first_manifest<'a>(&'a self, replica: &'a Replica) -> BoxFuture<'a, ()> {
        Box::pin(self.manifests.read_if_unread(replica))
    }
}

fn to_tiered_partition(log: TieredLog) -> TieredPartition {
    TieredPartition {
        location: partition_location(log.partition),
        log_id: log.log_id,
        end_offset: log.end_offset.0,
        foreign_end_offset: log.foreign_end_offset.0,
    }
}
