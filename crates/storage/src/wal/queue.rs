//! The bounded queue between appends and the threads that write them.
//!
//! Invariant: callers never wait for room. Records with data are refused beyond the bound, and their callers retry.
//! Raft's own records always fit: each Raft group has few of them in flight, and they are small. Only a purge record
//! may be large, because it contains the replica's state, which is in memory anyway.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::cluster_level::RecordedLevel;
use chronik_types::id::RaftGroupId;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::pipeline::{WalPipeline, WalStage};
use super::prewrite::PrewriteRequest;
use super::record::WalRecord;
use crate::error::StorageError;
use crate::poison::PoisonFlag;

const QUEUED_BYTES_MAX: usize = 64 << 20;
const QUEUED_RECORDS_MAX: usize = 64 << 10;

/// Where a record was written.
#[derive(Debug, Clone, Copy)]
pub struct WalWriteReceipt {
    pub file_sequence: u64,
    pub record_number: u64,
    /// The record only refers to its batches.
    pub is_prewritten: bool,
}

/// Shows whether the writes of the WAL, or the probes of a data folder, make progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskProgress {
    /// Number of the oldest group commit or prewrite that has not ended. It stays the same while one of them hangs. For
    /// probes, it counts their starts and ends.
    pub oldest_write: u64,
    /// Records are being written or queued, and the WAL does not wait for disk space. Or a probe runs.
    pub has_work: bool,
}

/// Called once from the WAL thread, when the record is durable or has failed.
pub type WalWriteCallback = Box<dyn FnOnce(Result<WalWriteReceipt, StorageError>) + Send>;

pub struct QueuedWalRecord {
    pub record: WalRecord,
    /// If this succeeds, the WAL gets references instead of `record`.
    pub prewrite: Option<PrewriteRequest>,
    pub callback: WalWriteCallback,
    /// The record starts a new WAL file, if the disk has room for one.
    pub starts_new_file: bool,
}

impl QueuedWalRecord {
    /// Prewritten batches still count, since a start after a crash has to read them.
    pub fn size_bytes(&self) -> usize {
        let prewritten = self
            .prewrite
            .as_ref()
            .map_or(0, PrewriteRequest::size_bytes);
        self.record.size_bytes().max(prewritten as usize)
    }
}

pub struct WalQueue {
    state: Mutex<WalQueueState>,
    /// One for each stage.
    work: [Condvar; 2],
    poison: Arc<PoisonFlag>,
    level: RecordedLevel,
}

#[derive(Default)]
struct WalQueueState {
    pipeline: WalPipeline,
    /// Bytes in the pipeline, plus reservations.
    bytes: usize,
    /// Records that the WAL thread has not taken yet, plus reservations.
    records: usize,
    /// The number of the group commit that is in progress, and of each log's prewrite.
    committing: Option<u64>,
    prewriting: HashMap<RaftGroupId, u64>,
    next_write: u64,
    waits_for_space: bool,
    /// How many `WriteBatch`es exist.
    batches: usize,
    is_closed: bool,
    is_finished: bool,
    is_abandoned: bool,
}

/// Abandons the queue when it is dropped, so that no caller waits for a thread that is gone.
pub struct AbandonQueueOnDrop(pub Arc<WalQueue>);

impl Drop for AbandonQueueOnDrop {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

/// While this exists, writes do not wake the WAL's threads, so that they share one fsync. Keep it for a moment only,
/// and wait for no write meanwhile.
pub struct WriteBatch(Arc<WalQueue>);

impl WriteBatch {
    pub(crate) fn begin(queue: Arc<WalQueue>) -> WriteBatch {
        queue.state.lock().batches += 1;
        WriteBatch(queue)
    }
}

impl Drop for WriteBatch {
    /// The batches of several threads may overlap for ever, so the end of each one wakes the WAL's threads.
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.batches -= 1;
        let stages = [WalStage::Prewrite, WalStage::Commit];
        let stages = stages.map(|stage| state.pipeline.has_work(stage).then_some(stage));
        drop(state);
        stages.into_iter().for_each(|stage| self.0.wake(stage));
    }
}

/// Room for one record; returned on drop if it was not used.
pub struct WalReservation<'a> {
    queue: &'a WalQueue,
    bytes: usize,
    is_used: bool,
}

impl WalQueue {
    pub fn new(poison: Arc<PoisonFlag>, level: RecordedLevel) -> Self {
        WalQueue {
            state: Mutex::default(),
            work: Default::default(),
            poison,
            level,
        }
    }

    /// Reserves room for a record with data; `Overloaded` while the disk is too slow. An empty
    /// queue takes a record of any size.
    pub fn reserve(&self, bytes: usize) -> Result<WalReservation<'_>, StorageError> {
        let state = self.state.lock();
        let fits = state.bytes.saturating_add(bytes) <= QUEUED_BYTES_MAX
            && state.records < QUEUED_RECORDS_MAX;
        if !fits && state.records > 0 && !state.is_closed {
            return Err(StorageError::Overloaded {
                pinned_bytes: state.bytes,
                max_bytes: QUEUED_BYTES_MAX,
            });
        }
        self.add_reservation(state, bytes)
    }

    /// Reserves room for a small record without data, whatever is queued. The replica state of a
    /// purge is not counted: it is in memory anyway.
    pub fn reserve_small(&self, bytes: usize) -> Result<WalReservation<'_>, StorageError> {
        self.add_reservation(self.state.lock(), bytes)
    }

    /// Fails if the queue is closed.
    pub fn check_open(&self) -> Result<(), StorageError> {
        match self.state.lock().is_closed {
            true => Err(StorageError::Closed),
            false => Ok(()),
        }
    }

    fn add_reservation(
        &self,
        mut state: MutexGuard<'_, WalQueueState>,
        bytes: usize,
    ) -> Result<WalReservation<'_>, StorageError> {
        self.poison.check()?;
        if state.is_closed {
            return Err(StorageError::Closed);
        }
        state.bytes += bytes;
        state.records += 1;
        Ok(WalReservation {
            queue: self,
            bytes,
            is_used: false,
        })
    }

    /// Queues a record of the storage itself, beyond the bound and even while closing: the storage
    /// writes few of them and waits for each. It follows all records that are queued.
    pub fn push_unbounded(&self, item: QueuedWalRecord) {
        item.record.assert_allowed(self.level.get());
        let mut state = self.state.lock();
        if state.is_abandoned {
            // Dropping the callback reports an error to its waiter.
            return;
        }
        state.bytes += item.record.size_bytes();
        state.records += 1;
        let idle = state.pipeline.push_without_overtaking(item);
        drop(state);
        self.wake(idle);
    }

    /// Passes the records that a prewrite thread took on to the WAL thread.
    pub fn complete_prewrite(&self, items: Vec<QueuedWalRecord>) {
        for item in &items {
            item.record.assert_allowed(self.level.get());
        }
        let (mut state, group) = (self.state.lock(), items[0].record.group());
        state.prewriting.remove(&group);
        if state.is_abandoned {
            return;
        }
        state.bytes += size_bytes(&items);
        state.pipeline.complete_prewrite(group, items);
        drop(state);
        self.wake(Some(WalStage::Commit));
    }

    /// Records that the last group commit has ended, successfully or not.
    pub fn complete_commit(&self) {
        self.state.lock().committing = None;
    }

    /// Frames and prewrites follow the size of the disk's write window.
    pub fn set_write_window_bytes(&self, size_bytes: usize) {
        self.state.lock().pipeline.window_bytes = size_bytes;
    }

    pub fn set_waits_for_space(&self, waits: bool) {
        self.state.lock().waits_for_space = waits;
    }

    pub fn progress(&self) -> DiskProgress {
        let state = self.state.lock();
        let oldest = state
            .prewriting
            .values()
            .copied()
            .chain(state.committing)
            .min();
        DiskProgress {
            oldest_write: oldest.unwrap_or(state.next_write),
            has_work: !state.waits_for_space && (oldest.is_some() || !state.pipeline.is_empty()),
        }
    }

    /// Refuses new records from callers; queued ones are still written.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.wake_all();
    }

    /// Waits for `time`. Returns false if the queue is closed.
    pub fn wait_while_open(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if state.is_closed {
            return false;
        }
        self.work[WalStage::Commit as usize].wait_for(&mut state, time);
        !state.is_closed
    }

    /// Lets the threads end once everything in the queue is written.
    pub fn finish(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.is_finished = true;
        drop(state);
        self.wake_all();
    }

    /// Drops everything in the queue, because one of its threads has ended.
    fn abandon(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.is_finished = true;
        state.is_abandoned = true;
        let pipeline = std::mem::take(&mut state.pipeline);
        drop(state);
        self.wake_all();
        drop(pipeline);
    }

    /// Waits for records in a stage, and takes the next ones. Returns nothing once the queue is finished and empty.
    pub fn take_records(&self, stage: WalStage) -> Vec<QueuedWalRecord> {
        let mut state = self.state.lock();
        while !state.pipeline.has_work(stage) {
            // A record that is reserved, or in the other stage, must still be written.
            if state.is_abandoned || state.is_finished && state.records == 0 {
                return Vec::new();
            }
            self.work[stage as usize].wait(&mut state);
        }
        let group = state.take(stage);
        if state.is_finished && state.records == 0 {
            self.wake_all();
        } else if stage == WalStage::Prewrite && state.pipeline.has_work(stage) {
            self.wake(Some(stage));
        }
        group
    }

    /// Like `take_records`, but returns nothing instead of waiting.
    #[cfg(feature = "testing")]
    pub fn try_take_records(&self, stage: WalStage) -> Vec<QueuedWalRecord> {
        self.state.lock().take(stage)
    }

    #[cfg(feature = "testing")]
    pub fn is_empty(&self) -> bool {
        self.state.lock().pipeline.is_empty()
    }

    fn wake(&self, stage: Option<WalStage>) {
        if let Some(stage) = stage {
            self.work[stage as usize].notify_one();
        }
    }

    fn wake_all(&self) {
        for work in &self.work {
            work.notify_all();
        }
    }
}

impl WalQueueState {
    fn take(&mut self, stage: WalStage) -> Vec<QueuedWalRecord> {
        let group = self.pipeline.take(stage);
        self.bytes -= size_bytes(&group);
        if stage == WalStage::Commit {
            self.records -= group.len();
        }
        assert!(
            self.records > 0 || self.bytes == 0,
            "the WAL's queue counts {} bytes for no records",
            self.bytes
        );
        if let Some(first) = group.first() {
            let earlier = match stage {
                WalStage::Commit => self.committing.replace(self.next_write),
                WalStage::Prewrite => self
                    .prewriting
                    .insert(first.record.group(), self.next_write),
            };
            assert_eq!(
                earlier, None,
                "two writes at once in stage {stage:?} could reorder records"
            );
            self.next_write += 1;
        }
        group
    }
}

fn size_bytes(group: &[QueuedWalRecord]) -> usize {
    group.iter().map(QueuedWalRecord::size_bytes).sum()
}

impl WalReservation<'_> {
    pub fn push(self, record: WalRecord, callback: WalWriteCallback) {
        self.push_append(record, None, callback);
    }

    pub fn push_append(
        mut self,
        record: WalRecord,
        prewrite: Option<PrewriteRequest>,
        callback: WalWriteCallback,
    ) {
        record.assert_allowed(self.queue.level.get());
        let mut state = self.queue.state.lock();
        // The record is slightly larger than its reservation, which covered only the payload.
        state.bytes = state.bytes - self.bytes + record.size_bytes();
        let idle = state.pipeline.push(QueuedWalRecord {
            record,
            prewrite,
            callback,
            starts_new_file: false,
        });
        let idle = idle.filter(|_| state.batches == 0);
        self.is_used = true;
        drop(state);
        self.queue.wake(idle);
    }
}

impl Drop for WalReservation<'_> {
    fn drop(&mut self) {
        if !self.is_used {
            let mut state = self.queue.state.lock();
            state.bytes -= self.bytes;
            state.records -= 1;
            if state.is_finished {
                self.queue.wake_all();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::offset::Offset;

    use super::*;
    use crate::segment::SegmentId;

    fn push(queue: &WalQueue, group: u64, is_large: bool) {
        let group = RaftGroupId(group);
        let prewrite = is_large.then(|| PrewriteRequest {
            group,
            segment: SegmentId {
                base_offset: Offset::ZERO,
                generation: 0,
            },
            position: 0,
            is_replicated: false,
            is_name_durable: true,
            creates_file: false,
            has_readers: false,
            committed_next: 0,
            entries: Vec::new(),
        });
        let record = WalRecord::entries(group, false, 0, [].iter());
        queue
            .reserve(0)
            .unwrap()
            .push_append(record, prewrite, Box::new(drop));
    }

    /// Returns the log of each record, and whether it is large.
    fn commit(queue: &WalQueue) -> Vec<(u64, bool)> {
        let group = queue.try_take_records(WalStage::Commit);
        queue.complete_commit();
        let describe = |item: &QueuedWalRecord| (item.record.group().0, item.prewrite.is_some());
        group.iter().map(describe).collect()
    }

    #[test]
    fn only_records_of_other_logs_overtake_a_prewrite() {
        let queue = WalQueue::new(Arc::default(), RecordedLevel::default());
        push(&queue, 1, false);
        push(&queue, 1, true);
        push(&queue, 2, false);
        let under_way = queue.try_take_records(WalStage::Prewrite);
        push(&queue, 1, false);
        queue.push_unbounded(QueuedWalRecord {
            record: WalRecord::delete(RaftGroupId(3)),
            prewrite: None,
            callback: Box::new(drop),
            starts_new_file: false,
        });
        push(&queue, 3, false);
        push(&queue, 2, false);
        assert_eq!(commit(&queue), [(1, false), (2, false), (2, false)]);

        queue.complete_prewrite(under_way);
        assert_eq!(commit(&queue), [(1, true)]);
        queue.complete_prewrite(queue.try_take_records(WalStage::Prewrite));
        push(&queue, 1, false);
        assert_eq!(
            commit(&queue),
            [(1, false), (1, false), (3, false), (3, false)]
        );
        assert!(queue.is_empty());
        let state = queue.state.lock();
        assert_eq!((state.bytes, state.records), (0, 0));
    }

    #[test]
    fn the_prewrites_of_different_logs_do_not_wait_for_each_other() {
        let queue = WalQueue::new(Arc::default(), RecordedLevel::default());
        push(&queue, 1, true);
        let slow = queue.try_take_records(WalStage::Prewrite);
        push(&queue, 1, true);
        push(&queue, 2, true);
        queue.complete_prewrite(queue.try_take_records(WalStage::Prewrite));
        assert_eq!(commit(&queue), [(2, true)]);
        assert!(queue.try_take_records(WalStage::Prewrite).is_empty());
        queue.complete_prewrite(slow);
        queue.complete_prewrite(queue.try_take_records(WalStage::Prewrite));
        assert_eq!(commit(&queue), [(1, true), (1, true)]);
    }

    #[test]
    fn a_small_record_overtakes_the_bulk_of_other_logs_and_shares_its_frame_with_little() {
        let queue = WalQueue::new(Arc::default(), RecordedLevel::default());
        let push_bytes = |group, size_bytes| {
            let record = WalRecord::segments(RaftGroupId(group), &vec![0; size_bytes].into());
            queue.reserve(0).unwrap().push(record, Box::new(drop));
        };
        (1..=5).for_each(|group| push_bytes(group, 500_000));
        push_bytes(3, 10);
        push_bytes(6, 10);
        let next_frame = || Vec::from_iter(commit(&queue).into_iter().map(|it| it.0));
        assert_eq!(next_frame(), [6, 1, 2]);
        assert_eq!(next_frame(), [3, 4]);
        assert_eq!(next_frame(), [5, 3]);
    }

    #[test]
    fn commits_beside_a_hanging_prewrite_are_no_progress() {
        let queue = WalQueue::new(Arc::default(), RecordedLevel::default());
        push(&queue, 1, true);
        let hanging = queue.try_take_records(WalStage::Prewrite);
        let before = queue.progress();
        push(&queue, 2, false);
        assert_eq!(commit(&queue), [(2, false)]);
        assert!(before.has_work && queue.progress() == before);
        queue.complete_prewrite(hanging);
        assert_ne!(queue.progress(), before);
    }
}
