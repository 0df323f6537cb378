//! A replica's records in the bucket: where its local log begins, and reads below that.
//!
//! ```text
//!  log start           local start          tier's end         high watermark
//!      |--- bucket only ---|------ both ---------|--- local only ---|
//! ```
//!
//! Invariant: an offset at or above the log start is never reported as out of range after its local copy is gone.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_records::marker::{self, Marker};
use chronik_storage::{AbortedTransaction, StorageError};
use chronik_tier::TierError;
use chronik_tier::reader::{Reader, Source};
use chronik_types::id::{ProducerId, RaftGroupId};
use chronik_types::leadership::Leadership;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{self, BatchHeader};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::time::Instant;

use crate::replica::manifest_view::ManifestReader;
use crate::replica::raft::config::{Batches, Control, EntryData};
use crate::replica::{AppendError, ReadError, ReadRequest, ReadResult, Replica, TierState, filler};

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
                tracing::error!(partition = %replica.log.name(), %error, "records cannot be read from the bucket");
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

impl Replica {
    /// None: the partition has never used the tier.
    pub fn tier_state(&self) -> Option<TierState> {
        self.state.tier()
    }

    /// The first offset that consumers can read.
    pub fn log_start_offset(&self) -> Offset {
        // First, because the local start rises above the log start only after there is a tier.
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

    /// Deletes the local records below `offset`, as far as this broker has seen them in its bucket.
    pub fn trim_local(&self, offset: Offset) -> Result<(), StorageError> {
        let offset = offset.min(self.droppable_end()).min(self.high_watermark());
        if offset > self.log.log_start_offset() {
            self.log.set_log_start(offset, Box::new(|_| {}))?;
            self.ask_upkeep();
        }
        Ok(())
    }

    /// Returns the state once the entry is applied.
    pub async fn publish_tier(
        &self,
        leadership: &Leadership,
        tier: TierState,
        deadline: Instant,
    ) -> Result<TierState, AppendError> {
        let entry = || EntryData::Control(Control::Tier(tier));
        self.propose(entry, leadership, deadline).await?;
        Ok(self.tier_state().unwrap_or(tier))
    }

    /// Appends batches that have their offsets and continue the log. For mounts: nothing else may append.
    pub async fn append_mounted(
        &self,
        leadership: &Leadership,
        batches: Bytes,
        deadline: Instant,
    ) -> Result<(), AppendError> {
        if batches.is_empty() {
            return Ok(());
        }
        let entry = || EntryData::Batches(Batches::stamped(batches.clone(), None));
        self.propose(entry, leadership, deadline).await
    }

    /// Raises the log start of a mounted partition to that of its manifest, also if the partition is read-only.
    pub async fn follow_mounted_start(
        &self,
        leadership: &Leadership,
        offset: Offset,
        deadline: Instant,
    ) -> Result<(), AppendError> {
        if offset <= self.log.log_start_offset() {
            return Ok(());
        }
        let entry = || EntryData::Control(Control::LogStart(offset));
        self.propose(entry, leadership, deadline).await
    }

    /// Compactions and backups of the log take turns. Otherwise a backup could miss a key altogether: its old record is
    /// removed before it is read, and its new one lies past the backup's end.
    pub async fn compaction_turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.state.compaction_turn.lock().await
    }

    /// Whether another replica may be copying this log, without the records that the bucket has.
    pub fn offers_copy(&self) -> bool {
        self.state.copies.offered().is_some()
    }

    /// Completes a read that `is_cold`. Ready at once if the records are in the cache; if the future is dropped, their
    /// download goes on.
    pub async fn read_cold(
        &self,
        request: ReadRequest,
        mut result: ReadResult,
    ) -> Result<ReadResult, ReadError> {
        let (reads, source) = self.tier_source()?;
        let mut from = request.offset;
        let read = loop {
            let read = reads.reader.read(source, from.0, request.max_bytes).await;
            let read = reads
                .noted(self, read)?
                .ok_or_else(|| self.out_of_range(request.offset))?;
            match filler::skip(&read.batches, Offset(source.end_offset)) {
                Some(next) => from = next,
                None => break read,
            }
        };
        reads
            .read_bytes
            .inc_by(read.batches.iter().map(|batch| batch.len() as u64).sum());
        result.records = read.batches;
        end_mounted_transactions(&mut result.records, Offset(source.foreign_end_offset));
        filler::strip(&mut result.records);
        if request.isolation == crate::replica::Isolation::ReadCommitted {
            let aborted = |(producer, first): (i64, i64)| AbortedTransaction {
                producer_id: ProducerId(producer),
                first_offset: Offset(first),
            };
            result.aborted = read.aborted.into_iter().map(aborted).collect();
        }
        Ok(result)
    }

    /// Batches from `from` on, the first of the bucket among which there is this timestamp or a later one.
    pub(in crate::replica) async fn cold_batches_for(
        &self,
        from: Offset,
        timestamp: i64,
    ) -> Result<Option<Vec<Bytes>>, ReadError> {
        let (reads, source) = self.tier_source()?;
        let found = reads.reader.find_time(source, from.0, timestamp).await;
        // What the Raft log does not list as uploaded may be of another history.
        let is_listed = |batch: &Bytes| {
            BatchHeader::parse(batch).is_ok_and(|header| header.base_offset.0 < source.end_offset)
        };
        let found = reads.noted(self, found)?;
        Ok(found.filter(|batches| batches.first().is_some_and(is_listed)))
    }

    pub(in crate::replica) async fn cold_max_timestamp(&self) -> Result<i64, ReadError> {
        let (reads, source) = self.tier_source()?;
        reads.noted(self, reads.reader.max_timestamp(source).await)
    }

    /// Whether an offset below the local start is in the bucket.
    pub fn is_cold(&self, offset: Offset) -> bool {
        self.tier_state()
            .is_some_and(|tier| (tier.start_offset..tier.end_offset).contains(&offset))
            && offset < self.local_start_offset()
    }

    /// After a restart, the local start may be ahead of the entries that say what the bucket has.
    pub(in crate::replica) fn knows_log_start(&self) -> bool {
        let is_tiered = self.tier_state().is_some_and(|tier| !tier.is_backup)
            || self.partition.borrow().log.tier.may_have_objects();
        !is_tiered || self.state.leadership.borrow().ready
    }

    fn tier_source(&self) -> Result<(&TierReads, Source), ReadError> {
        let reads = self.state.tier_reads.as_deref();
        let reads =
            reads.ok_or_else(|| ReadError::Tier("this broker has no bucket.url".to_owned()))?;
        let tier = self.tier_state().unwrap_or_default();
        let source = Source {
            place: self.log_config().place,
            log_id: tier.log_id,
            end_offset: tier.end_offset.0,
            foreign_end_offset: tier.foreign_end_offset.0,
        };
        Ok((reads, source))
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
            let content = Marker {
                producer_id: header.producer_id,
                producer_epoch: header.producer_epoch,
                coordinator_epoch: 0,
                is_abort: true,
            };
            let mut abort = marker::encode(&content, header.max_timestamp);
            record_batch::stamp(&mut abort, header.last_offset(), header.leader_epoch);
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
            (1, commit_marker(0, 1).batch(0)),
            (2, transactional(8, 0, 0, 3)),
            (5, transactional(8, 0, 3, 1)),
        ]
        .map(|(offset, mut batch)| {
            record_batch::stamp(&mut batch, Offset(offset), LeaderEpoch(-1));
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
