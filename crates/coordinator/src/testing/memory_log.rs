//! A replicated log in memory, for tests of coordinators. Its replicas share the records, at most one leads, and
//! appends can fail as real ones do. Transactions are checked by the producer state of real partitions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use chronik_storage::producer_state::{
    CoordinatorConfirmation, MarkerWriteRequest, ProducerBatchSequence, ProducerTable,
};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use chronik_types::record_batch::{BatchHeader, stamp_offset_and_epoch};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use crate::runtime::log::{
    CoordinatorAppendError, CoordinatorLog, CoordinatorReadError, ready_leader_epoch,
};

/// The default of `max.message.bytes`.
pub const BATCH_MAX_BYTES: usize = 1_048_588;

/// How the next append fails. The replica continues to lead, unlike a real one after an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Appended and committed, but reported as unknown.
    UnknownAppended,
    /// Not appended, and reported as unknown.
    UnknownLost,
    UnderReplicated,
    Refused,
}

#[derive(Default)]
struct Records {
    batches: Vec<Bytes>,
    producers: ProducerTable,
    fault: Option<Fault>,
    round_count: usize,
}

/// One replica of the log. Clones are the same replica.
#[derive(Clone)]
pub struct MemoryLog {
    records: Arc<Mutex<Records>>,
    end: Arc<watch::Sender<Offset>>,
    leadership: Arc<watch::Sender<PartitionLeadership>>,
    is_writable: Arc<AtomicBool>,
    /// Whether a majority confirms the leader.
    is_confirmed: Arc<AtomicBool>,
    /// Each call needs a permit. There are plenty, unless a test removes them.
    appends: Arc<Semaphore>,
    reads: Arc<Semaphore>,
}

const MANY: usize = 1 << 20;

impl Default for MemoryLog {
    fn default() -> MemoryLog {
        MemoryLog::new()
    }
}

impl MemoryLog {
    /// A replica of a new log that has no leader.
    pub fn new() -> MemoryLog {
        MemoryLog {
            records: Arc::default(),
            end: Arc::new(watch::channel(Offset::ZERO).0),
            is_writable: Arc::new(true.into()),
            is_confirmed: Arc::new(true.into()),
            leadership: Arc::new(watch::channel(PartitionLeadership::default()).0),
            appends: Arc::new(Semaphore::new(MANY)),
            reads: Arc::new(Semaphore::new(MANY)),
        }
    }

    /// Another replica of the same log.
    pub fn replica(&self) -> MemoryLog {
        MemoryLog {
            records: self.records.clone(),
            end: self.end.clone(),
            ..MemoryLog::new()
        }
    }

    pub fn lead(&self, epoch: i32) {
        self.leadership.send_replace(PartitionLeadership {
            leader_epoch: LeaderEpoch(epoch),
            is_leader: true,
            ready: true,
            ..PartitionLeadership::default()
        });
    }

    pub fn follow(&self) {
        self.leadership.send_replace(PartitionLeadership::default());
    }

    pub fn fail_next(&self, fault: Fault) {
        self.records.lock().fault = Some(fault);
    }

    pub fn set_writable(&self, is_writable: bool) {
        self.is_writable.store(is_writable, Ordering::SeqCst);
    }

    /// Without a majority, the leader does not notice that another one was elected.
    pub fn set_confirmed(&self, is_confirmed: bool) {
        self.is_confirmed.store(is_confirmed, Ordering::SeqCst);
    }

    pub fn hold_appends(&self) {
        self.appends.forget_permits(MANY);
    }

    pub fn release_appends(&self) {
        self.appends.add_permits(MANY);
    }

    pub fn hold_reads(&self) {
        self.reads.forget_permits(MANY);
    }

    pub fn release_reads(&self) {
        self.reads.add_permits(MANY);
    }

    pub fn batches(&self) -> Vec<Bytes> {
        self.records.lock().batches.clone()
    }

    /// Calls of `append`. In a real log, each takes a round trip.
    pub fn round_count(&self) -> usize {
        self.records.lock().round_count
    }

    /// Removes the last batch as compaction does: the log still ends after it.
    pub fn compact_last(&self) {
        self.records.lock().batches.pop().unwrap();
    }

    /// Appends a batch as another program would.
    pub fn push(&self, batch: Bytes, epoch: i32) -> Offset {
        let mut records = self.records.lock();
        let base = *self.end.borrow();
        let mut batch = BytesMut::from(&batch[..]);
        stamp_offset_and_epoch(&mut batch, base, LeaderEpoch(epoch));
        let header = BatchHeader::parse(&batch).unwrap();
        records.producers.apply(&header, &batch, 0);
        records.batches.push(batch.freeze());
        self.end.send_replace(header.next_offset());
        base
    }

    /// Ends a producer's transaction, as its coordinator does.
    pub fn push_marker(&self, marker: MarkerWriteRequest, epoch: i32) -> Offset {
        self.push(marker.encode_batch(0).into(), epoch)
    }

    fn check_transaction(
        &self,
        batch: &[u8],
        confirmation: Option<CoordinatorConfirmation>,
    ) -> Result<(), CoordinatorAppendError> {
        let header = BatchHeader::parse(batch).unwrap();
        match ProducerBatchSequence::from_header(&header) {
            None => Ok(()),
            Some(sequence) => {
                let records = self.records.lock();
                records.producers.check_batch(&sequence, confirmation)?;
                Ok(())
            }
        }
    }

    fn append_one(
        &self,
        epoch: LeaderEpoch,
        records: Bytes,
        confirmation: Option<CoordinatorConfirmation>,
    ) -> Result<Offset, CoordinatorAppendError> {
        if ready_leader_epoch(&self.leadership.borrow()) != Some(epoch) {
            return Err(CoordinatorAppendError::NotLeader);
        }
        if records.len() > self.batch_max_bytes() {
            return Err(CoordinatorAppendError::Refused("too large".to_owned()));
        }
        self.check_transaction(&records, confirmation)?;
        let fault = self.records.lock().fault.take();
        match fault {
            Some(Fault::Refused) => Err(CoordinatorAppendError::Refused("by the test".to_owned())),
            Some(Fault::UnknownLost) => Err(CoordinatorAppendError::Unknown),
            Some(Fault::UnknownAppended) => {
                self.push(records, epoch.0);
                Err(CoordinatorAppendError::Unknown)
            }
            Some(Fault::UnderReplicated) => {
                self.push(records, epoch.0);
                Err(CoordinatorAppendError::UnderReplicated)
            }
            None => Ok(self.push(records, epoch.0)),
        }
    }
}

impl CoordinatorLog for MemoryLog {
    fn name(&self) -> String {
        "memory-0".to_owned()
    }

    async fn append(
        &self,
        leader_epoch: LeaderEpoch,
        batches: Vec<(Bytes, Option<CoordinatorConfirmation>)>,
    ) -> Vec<Result<Offset, CoordinatorAppendError>> {
        drop(self.appends.acquire().await.unwrap());
        self.records.lock().round_count += 1;
        let append = |(batch, confirmation)| self.append_one(leader_epoch, batch, confirmation);
        batches.into_iter().map(append).collect()
    }

    fn is_writable(&self) -> bool {
        self.is_writable.load(Ordering::SeqCst)
    }

    fn batch_max_bytes(&self) -> usize {
        BATCH_MAX_BYTES
    }

    async fn read_committed(
        &self,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, CoordinatorReadError> {
        drop(self.reads.acquire().await.unwrap());
        let mut size = 0;
        let mut found = Vec::new();
        for batch in &self.records.lock().batches {
            if BatchHeader::parse(batch).unwrap().next_offset() <= from {
                continue;
            }
            if !found.is_empty() && size + batch.len() > max_bytes {
                break;
            }
            size += batch.len();
            found.push(batch.clone());
        }
        Ok(found)
    }

    fn log_start_offset(&self) -> Offset {
        Offset::ZERO
    }

    fn high_watermark(&self) -> Offset {
        *self.end.borrow()
    }

    async fn wait_committed_beyond(&self, offset: Offset) {
        let mut end = self.end.subscribe();
        end.wait_for(|end| *end > offset).await.unwrap();
    }

    fn leadership(&self) -> watch::Receiver<PartitionLeadership> {
        self.leadership.subscribe()
    }

    async fn confirm_leadership(&self, epoch: LeaderEpoch) -> bool {
        self.is_confirmed.load(Ordering::SeqCst)
            && ready_leader_epoch(&self.leadership.borrow()) == Some(epoch)
    }
}
