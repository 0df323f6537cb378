//! A replica's records in the bucket: where its local log begins, and reads below that.
//!
//! ```text
//!  log start           local start          tier's end         high watermark
//!      |--- bucket only ---|------ both ---------|--- local only ---|
//! ```
//!
//! Invariant: an offset at or above the log start is never reported as out of range after its local copy is gone.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use chronik_records::marker::{self, TransactionMarker};
use chronik_storage::AbortedTransaction;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::replica::raft::entry::{ControlEntry, EntryBatches, EntryData};
use crate::replica::{
    AppendError, BucketCheckFailure, ReadRequest, ReadResult, Replica, ReplicaReadError, TierState,
    TopicIdPartition, UploadedRange, filler,
};

/// A copy of the log may still be under way this long after its last request.
const COPY_MAY_RUN_FOR: std::time::Duration = std::time::Duration::from_secs(60);

/// How the replicas of a broker read from its bucket. The tier implements it, and records the failures.
pub trait TierReader: fmt::Debug + Send + Sync {
    /// At least one batch, and then up to `max_bytes`. None: `from` has been deleted. Ready at once if the batches are
    /// cached; a download goes on if the future is dropped.
    fn read<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
        from: Offset,
        max_bytes: usize,
    ) -> BoxFuture<'a, Result<Option<TieredBatches>, ReplicaReadError>>;

    /// Batches from `from` on, the first among which there is this timestamp or a later one.
    fn find_by_timestamp<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
        from: Offset,
        timestamp: i64,
    ) -> BoxFuture<'a, Result<Option<Vec<Bytes>>, ReplicaReadError>>;

    fn max_timestamp<'a>(
        &'a self,
        replica: &'a Replica,
        log: TieredLog,
    ) -> BoxFuture<'a, Result<i64, ReplicaReadError>>;

    /// How far the bucket has these offsets right now, as far as a few seconds can show.
    fn verified_end<'a>(
        &'a self,
        replica: &'a Replica,
        offsets: Range<Offset>,
    ) -> BoxFuture<'a, Offset>;

    /// The check behind a `BucketProof`. Returns how far the bucket has the range, and why it is not known to have the
    /// next offset. Begins to check no object after `stop_at`. What the manifest says is stored in `replica`. Without
    /// one, the check gives up soon if the bucket fails.
    fn find_objects<'a>(
        &'a self,
        range: &'a UploadedRange,
        stop_at: Instant,
        replica: Option<&'a Replica>,
    ) -> BoxFuture<'a, (Offset, Option<BucketCheckFailure>)>;

    /// Counts bytes that were read for a consumer.
    fn record_read_bytes(&self, bytes: u64);

    /// Whether the partition may have a manifest.
    fn uses_bucket(&self, replica: &Replica) -> bool;

    /// Reads the manifest that the replica's first records wait for, or gives up after a few seconds.
    fn read_first_manifest<'a>(&'a self, replica: &'a Replica) -> BoxFuture<'a, ()>;
}

/// A partition's records in the bucket, as its Raft log lists them.
#[derive(Debug, Clone, Copy)]
pub struct TieredLog {
    pub partition: TopicIdPartition,
    pub log_id: u64,
    pub end_offset: Offset,
    /// The records below it were written in another cluster.
    pub foreign_end_offset: Offset,
}

/// Batches that were read from the bucket.
pub struct TieredBatches {
    pub batches: Vec<Bytes>,
    pub aborted: Vec<AbortedTransaction>,
}

impl Replica {
    /// `None` if the partition has never used the tier.
    pub fn tier_state(&self) -> Option<TierState> {
        self.state.tier_state()
    }

    /// The first offset that consumers can read.
    pub fn log_start_offset(&self) -> Offset {
        // This is read first, because the local start rises above the log start only after there is a tier.
        let local = self.log.log_start_offset();
        self.tier_state()
            .map_or(local, |tier| tier.start_offset.min(self.high_watermark()))
    }

    /// The first offset that is read from the disk.
    pub fn local_start_offset(&self) -> Offset {
        let foreign = self
            .tier_state()
            .map(|tier| tier.foreign_end_offset.min(self.high_watermark()));
        self.log.log_start_offset().max(foreign.unwrap_or_default())
    }

    /// Whether the partition comes from the bucket, and does not have its offsets yet.
    pub fn is_mounting(&self) -> bool {
        let is_empty = |tier: TierState| {
            tier.foreign_end_offset > Offset::ZERO && self.high_watermark() == Offset::ZERO
        };
        self.partition.borrow().log.tier.mount.is_some() && self.tier_state().is_none_or(is_empty)
    }

    /// Returns the state once the entry is applied.
    pub fn commit_tier_state<'a>(
        &'a self,
        leadership: &'a PartitionLeadership,
        tier: TierState,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<TierState, AppendError>> {
        Box::pin(async move {
            let entry = EntryData::Control(ControlEntry::Tier(tier));
            self.propose(entry, leadership, deadline).await?;
            Ok(self.tier_state().unwrap_or(tier))
        })
    }

    /// Appends batches that have their offsets and continue the log. For mounts: nothing else may append.
    pub fn append_mounted<'a>(
        &'a self,
        leadership: &'a PartitionLeadership,
        batches: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(async move {
            if batches.is_empty() {
                return Ok(());
            }
            let entry =
                EntryData::Batches(EntryBatches::with_assigned_offsets(batches.clone(), None));
            self.propose(entry, leadership, deadline).await
        })
    }

    /// Raises the log start of a mounted partition to that of its manifest, also if the partition is read-only.
    pub fn raise_mounted_log_start<'a>(
        &'a self,
        leadership: &'a PartitionLeadership,
        offset: Offset,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), AppendError>> {
        Box::pin(async move {
            if offset <= self.log.log_start_offset() {
                return Ok(());
            }
            let entry = EntryData::Control(ControlEntry::LogStart(offset));
            self.propose(entry, leadership, deadline).await
        })
    }

    /// Compactions and backups of the log take turns. Otherwise a backup could miss a key altogether: its old record is
    /// removed before it is read, and its new one lies past the backup's end.
    pub async fn lock_compaction(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.state.compaction_lock.lock().await
    }

    /// Whether another replica may be copying this log, without the records that the bucket has.
    pub fn may_be_copy_source(&self) -> bool {
        self.was_copy_described_within(COPY_MAY_RUN_FOR)
            || self.was_copy_read_within(COPY_MAY_RUN_FOR)
    }

    /// Completes a read that `is_cold_offset`. Ready at once if the records are in the cache; if the future is dropped,
    /// their download goes on.
    pub fn read_cold(
        &self,
        request: ReadRequest,
        mut result: ReadResult,
    ) -> BoxFuture<'_, Result<ReadResult, ReplicaReadError>> {
        Box::pin(async move {
            let (reader, log) = self.tiered_log()?;
            let mut from = request.offset;
            let read = loop {
                let read = reader.read(self, log, from, request.max_bytes).await?;
                let read = read.ok_or_else(|| self.out_of_range_error(request.offset))?;
                match filler::offset_after_fillers(&read.batches, log.end_offset) {
                    Some(next) => from = next,
                    None => break read,
                }
            };
            reader.record_read_bytes(read.batches.iter().map(|batch| batch.len() as u64).sum());
            result.records = read.batches;
            // The read limits may be older than the replica's tier state, as just after it has installed a copy.
            let end = result.read_limits().for_isolation(request.isolation);
            let is_beyond = |batch: &Bytes| {
                BatchHeader::parse(batch).is_ok_and(|header| header.base_offset >= end)
            };
            result.records.retain(|batch| !is_beyond(batch));
            end_mounted_transactions(&mut result.records, log.foreign_end_offset);
            filler::strip_fillers(&mut result.records);
            if request.isolation == crate::replica::ReadIsolation::ReadCommitted {
                result.aborted = read.aborted;
            }
            Ok(result)
        })
    }

    /// Batches from `from` on, the first of the bucket among which there is this timestamp or a later one.
    pub(in crate::replica) async fn find_cold_batches(
        &self,
        from: Offset,
        timestamp: i64,
    ) -> Result<Option<Vec<Bytes>>, ReplicaReadError> {
        let (reader, log) = self.tiered_log()?;
        let found = reader.find_by_timestamp(self, log, from, timestamp).await?;
        // What the Raft log does not list as uploaded may be of another history.
        let is_listed = |batch: &Bytes| {
            BatchHeader::parse(batch).is_ok_and(|header| header.base_offset < log.end_offset)
        };
        Ok(found.filter(|batches| batches.first().is_some_and(is_listed)))
    }

    pub(in crate::replica) async fn cold_max_timestamp(&self) -> Result<i64, ReplicaReadError> {
        let (reader, log) = self.tiered_log()?;
        reader.max_timestamp(self, log).await
    }

    /// Whether an offset below the local start is in the bucket.
    pub fn is_cold_offset(&self, offset: Offset) -> bool {
        self.tier_state()
            .is_some_and(|tier| (tier.start_offset..tier.end_offset).contains(&offset))
            && offset < self.local_start_offset()
    }

    /// After a restart, the local start may be ahead of the entries that say what the bucket has.
    pub(in crate::replica) fn is_log_start_known(&self) -> bool {
        let is_tiered = self.tier_state().is_some_and(|tier| !tier.is_backup)
            || self.partition.borrow().log.tier.may_have_objects();
        !is_tiered || self.state.leadership.borrow().ready
    }

    fn tiered_log(&self) -> Result<(&dyn TierReader, TieredLog), ReplicaReadError> {
        let reader = self.state.tier_reads.as_deref();
        let reader = reader
            .ok_or_else(|| ReplicaReadError::Tier("this broker has no bucket.url".to_owned()))?;
        let tier = self.tier_state().unwrap_or_default();
        let log = TieredLog {
            partition: self.log_config().topic_partition,
            log_id: tier.log_id,
            end_offset: tier.end_offset,
            foreign_end_offset: tier.foreign_end_offset,
        };
        Ok((reader, log))
    }
}

/// Replaces each aborted batch below `mounted_end` by an abort marker at its last offset. The real marker may never
/// have been uploaded, and a mirror would take the producer's next one for it. The reader has removed the transactions
/// of committed batches already, so no transaction is open in what a mount serves.
fn end_mounted_transactions(batches: &mut [Bytes], mounted_end: Offset) {
    for batch in batches {
        if let Ok(header) = BatchHeader::parse(batch)
            && header.base_offset < mounted_end
            && header.is_transactional()
            && !header.is_control()
        {
            let content = TransactionMarker {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                coordinator_epoch: 0,
                is_abort: true,
            };
            let mut abort = marker::encode(&content, header.max_timestamp);
            record_batch::stamp_offset_and_epoch(
                &mut abort,
                header.last_offset(),
                header.leader_epoch,
            );
            *batch = abort.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::epoch::LeaderEpoch;

    use super::*;
    use crate::testing::batches::{commit_marker, transactional, value};

    #[test]
    fn a_mount_serves_no_open_transaction() {
        let stored = [
            (0, value("committed")),
            (1, commit_marker(0, 1).encode_batch(0)),
            (2, transactional(8, 0, 0, 3)),
            (5, transactional(8, 0, 3, 1)),
        ]
        .map(|(offset, mut batch)| {
            record_batch::stamp_offset_and_epoch(&mut batch, Offset(offset), LeaderEpoch(-1));
            Bytes::from(batch)
        });
        let mut served = stored.clone();
        end_mounted_transactions(&mut served, Offset(5));
        for at in [0, 1, 3] {
            assert_eq!(served[at], stored[at], "{at}");
        }
        let header = BatchHeader::parse(&served[2]).unwrap();
        header.verify_crc(&served[2]).unwrap();
        let end = marker::transaction_end(&header, &served[2]).unwrap();
        assert_eq!(
            (end.producer_id.0, end.offset.0, end.is_abort),
            (8, 4, true)
        );
    }
}
