//! The queue of requests from the logs to the flusher, and the order in which it takes them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
#[cfg(feature = "testing")]
use std::sync::{OnceLock, Weak};
use std::time::{Duration, Instant};

use chronik_types::id::RaftGroupId;
use parking_lot::{Condvar, Mutex};

use super::{SegmentReplacement, SharedLog};
use crate::checkpoint::GroupCheckpoint;
use crate::error::StorageError;

const TICK_DELAY: Duration = Duration::from_secs(1);

pub type FlusherReplySender = SyncSender<Result<(), StorageError>>;

/// A request to the flusher to replace a log's content. All files are on disk.
pub struct InstallRequest {
    pub log: Arc<SharedLog>,
    pub content: GroupCheckpoint,
}

/// A flusher without a thread of its own. A caller that has to wait for it runs it in place.
#[cfg(feature = "testing")]
pub trait DrivenFlusher: Send {
    /// Runs one piece of work. Returns false if there was none.
    fn step(&mut self) -> bool;

    /// Like `Core::record_file_creation_intent`.
    fn record_file_creation_intent(&self) -> Result<(), StorageError>;
}

/// Requests to the flusher.
#[derive(Default)]
pub struct FlusherQueue {
    inner: Mutex<PendingWork>,
    changed: Condvar,
    /// The flusher, if it has no thread of its own.
    #[cfg(feature = "testing")]
    driven_flusher: OnceLock<Weak<Mutex<dyn DrivenFlusher>>>,
}

#[derive(Default)]
struct PendingWork {
    to_flush: VecDeque<Arc<SharedLog>>,
    to_delete: VecDeque<(Vec<RaftGroupId>, FlusherReplySender)>,
    to_trim: VecDeque<Arc<SharedLog>>,
    to_roll: VecDeque<FlusherWork>,
    to_flush_now: VecDeque<(Arc<SharedLog>, FlusherReplySender)>,
    to_install: VecDeque<(InstallRequest, FlusherReplySender)>,
    to_replace: VecDeque<(Arc<SharedLog>, SegmentReplacement, FlusherReplySender)>,
    checkpoint_if_due: bool,
    checkpoint: CheckpointStage,
    /// Calls were waiting when the last checkpoint ended, and none has run since.
    has_skipped_calls: bool,
    /// Calls that have waited for two checkpoints in a row. They go before the next one.
    overdue_calls: usize,
    free_memory: bool,
    prepare_spare: bool,
    store_incomplete_marks: bool,
    tick_at: Option<Instant>,
    close: Option<FlusherReplySender>,
    /// A write found no room on the disk and must be tried again.
    retry_at: Option<Instant>,
    stop: bool,
}

/// How far the current checkpoint is.
#[derive(Default, PartialEq, Eq)]
enum CheckpointStage {
    #[default]
    Idle,
    Syncing,
    Synced,
}

pub enum FlusherWork {
    Delete(Vec<RaftGroupId>, FlusherReplySender),
    Trim(Arc<SharedLog>),
    Roll(Arc<SharedLog>, FlusherReplySender),
    RollDurably(Arc<SharedLog>, FlusherReplySender),
    FlushNow(Arc<SharedLog>, FlusherReplySender),
    Install(Box<InstallRequest>, FlusherReplySender),
    Replace(Arc<SharedLog>, Box<SegmentReplacement>, FlusherReplySender),
    CheckpointIfDue,
    EndCheckpoint,
    FreeMemory,
    Flush(Arc<SharedLog>),
    PrepareSpare,
    StoreIncompleteMarks,
    Tick,
    Retry,
    Close(FlusherReplySender),
    Stop,
}

impl PendingWork {
    /// Takes the most urgent work.
    fn take_most_urgent(&mut self) -> Option<FlusherWork> {
        if self.stop {
            return Some(FlusherWork::Stop);
        }
        if self.checkpoint == CheckpointStage::Synced {
            return Some(FlusherWork::EndCheckpoint);
        }
        let may_change = self.checkpoint == CheckpointStage::Idle;
        if may_change && let Some(work) = self.take_urgent_change() {
            return Some(work);
        }
        if std::mem::take(&mut self.checkpoint_if_due) {
            return Some(FlusherWork::CheckpointIfDue);
        }
        if std::mem::take(&mut self.free_memory) {
            return Some(FlusherWork::FreeMemory);
        }
        if may_change && let Some(work) = self.take_blocking_request() {
            return Some(work);
        }
        if std::mem::take(&mut self.store_incomplete_marks) {
            return Some(FlusherWork::StoreIncompleteMarks);
        }
        // On a busy disk, flushes may never end.
        if std::mem::take(&mut self.prepare_spare) {
            return Some(FlusherWork::PrepareSpare);
        }
        if let Some(log) = self.to_flush.pop_front() {
            return Some(FlusherWork::Flush(log));
        }
        self.close.take_if(|_| may_change).map(FlusherWork::Close)
    }

    fn take_tick(&mut self, now: Instant) -> Option<FlusherWork> {
        let is_running = !self.stop;
        let due = self.tick_at.take_if(|at| is_running && *at <= now);
        due.map(|_| FlusherWork::Tick)
    }

    fn take_retry(&mut self, now: Instant) -> Option<FlusherWork> {
        self.next_retry_at().filter(|at| *at <= now)?;
        self.retry_at = None;
        Some(FlusherWork::Retry)
    }

    /// A retry trims, so it waits for the checkpoint.
    fn next_retry_at(&self) -> Option<Instant> {
        self.retry_at
            .filter(|_| self.checkpoint == CheckpointStage::Idle)
    }

    fn take_urgent_change(&mut self) -> Option<FlusherWork> {
        if let Some((groups, reply)) = self.to_delete.pop_front() {
            return Some(FlusherWork::Delete(groups, reply));
        }
        if let Some(log) = self.to_trim.pop_front() {
            return Some(FlusherWork::Trim(log));
        }
        self.overdue_calls = self.overdue_calls.checked_sub(1)?;
        self.take_blocking_request()
    }

    fn take_blocking_request(&mut self) -> Option<FlusherWork> {
        self.has_skipped_calls = false;
        if let Some((request, reply)) = self.to_install.pop_front() {
            return Some(FlusherWork::Install(Box::new(request), reply));
        }
        if let Some((log, reply)) = self.to_flush_now.pop_front() {
            return Some(FlusherWork::FlushNow(log, reply));
        }
        if let Some(roll) = self.to_roll.pop_front() {
            return Some(roll);
        }
        // Last, since it may begin a checkpoint.
        let (log, replacement, reply) = self.to_replace.pop_front()?;
        Some(FlusherWork::Replace(log, Box::new(replacement), reply))
    }
}

impl FlusherQueue {
    fn update_and_notify(&self, change: impl FnOnce(&mut PendingWork)) {
        let mut pending = self.inner.lock();
        change(&mut pending);
        drop(pending);
        self.changed.notify_one();
    }

    #[cfg(feature = "testing")]
    pub fn set_driven_flusher(&self, flusher: Arc<Mutex<dyn DrivenFlusher>>) {
        self.driven_flusher.get_or_init(|| Arc::downgrade(&flusher));
    }

    /// The flusher, if the caller has to run it in order to wait for it.
    #[cfg(feature = "testing")]
    pub fn driven_flusher(&self) -> Option<Arc<Mutex<dyn DrivenFlusher>>> {
        self.driven_flusher.get()?.upgrade()
    }

    pub fn request_flush(&self, log: Arc<SharedLog>) {
        self.update_and_notify(|pending| {
            if !pending.stop {
                pending.to_flush.push_back(log);
            }
        });
    }

    /// Called for every append while memory is low, so only the first call wakes the flusher.
    pub fn request_free_memory(&self) {
        let mut pending = self.inner.lock();
        if !std::mem::replace(&mut pending.free_memory, true) {
            drop(pending);
            self.changed.notify_one();
        }
    }

    pub fn request_checkpoint_if_due(&self) {
        self.update_and_notify(|pending| pending.checkpoint_if_due = true);
    }

    pub fn mark_checkpoint_started(&self) {
        self.inner.lock().checkpoint = CheckpointStage::Syncing;
    }

    pub fn mark_checkpoint_synced(&self) {
        self.update_and_notify(|pending| pending.checkpoint = CheckpointStage::Synced);
    }

    pub fn mark_checkpoint_ended(&self) {
        let mut pending = self.inner.lock();
        pending.checkpoint = CheckpointStage::Idle;
        let calls = pending.to_install.len()
            + pending.to_replace.len()
            + pending.to_flush_now.len()
            + pending.to_roll.len();
        if std::mem::replace(&mut pending.has_skipped_calls, calls > 0) {
            pending.overdue_calls = calls;
        }
    }

    pub fn request_spare_wal_file(&self) {
        self.update_and_notify(|pending| pending.prepare_spare = true);
    }

    pub fn request_store_incomplete_marks(&self) {
        self.update_and_notify(|pending| pending.store_incomplete_marks = true);
    }

    /// Called for every refused append too, so only the first call wakes the flusher.
    pub fn schedule_tick(&self) {
        let mut pending = self.inner.lock();
        if pending.tick_at.is_none() {
            pending.tick_at = Some(Instant::now() + TICK_DELAY);
            drop(pending);
            self.changed.notify_one();
        }
    }

    pub fn schedule_retry(&self, delay: Duration) {
        self.update_and_notify(|pending| {
            pending
                .retry_at
                .get_or_insert_with(|| Instant::now() + delay);
        });
    }

    pub fn request_trim(&self, log: Arc<SharedLog>) {
        self.update_and_notify(|pending| {
            if !pending.stop {
                pending.to_trim.push_back(log);
            }
        });
    }

    /// Waits until all committed entries are in segments and the last segment is sealed.
    pub fn roll_and_wait(&self, log: Arc<SharedLog>) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| {
            pending.to_roll.push_back(FlusherWork::Roll(log, reply))
        })
    }

    /// Like `roll_and_wait`, and also waits until no crash can open or shorten these segments again.
    pub fn roll_durably_and_wait(&self, log: Arc<SharedLog>) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| {
            pending
                .to_roll
                .push_back(FlusherWork::RollDurably(log, reply))
        })
    }

    /// Waits until all committed entries are in segments, though not fsynced.
    pub fn flush_and_wait(&self, log: Arc<SharedLog>) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| pending.to_flush_now.push_back((log, reply)))
    }

    /// Waits until the log's content has been replaced.
    pub fn install_copy_and_wait(&self, request: InstallRequest) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| pending.to_install.push_back((request, reply)))
    }

    /// Waits until the segments have been replaced.
    pub fn replace_segments_and_wait(
        &self,
        log: Arc<SharedLog>,
        replacement: SegmentReplacement,
    ) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| {
            pending.to_replace.push_back((log, replacement, reply))
        })
    }

    /// Waits until the deletion of the logs is durable. Their files are left to `finish_deletions`.
    pub fn delete_logs_and_wait(&self, groups: Vec<RaftGroupId>) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| pending.to_delete.push_back((groups, reply)))
    }

    /// Waits until everything is flushed and checkpointed.
    pub fn close(&self) -> Result<(), StorageError> {
        self.submit_and_wait(|pending, reply| pending.close = Some(reply))
    }

    pub fn stop(&self) {
        self.update_and_notify(|pending| pending.stop = true);
    }

    fn submit_and_wait(
        &self,
        request: impl FnOnce(&mut PendingWork, FlusherReplySender),
    ) -> Result<(), StorageError> {
        let (reply, response) = sync_channel(1);
        self.update_and_notify(|pending| {
            // A stopped flusher never responds. Dropping `reply` ends the wait with an error.
            if !pending.stop {
                request(pending, reply);
            }
        });
        #[cfg(feature = "testing")]
        if let Some(flusher) = self.driven_flusher() {
            while flusher.lock().step() {}
        }
        response.recv().unwrap_or(Err(StorageError::Closed))
    }

    /// The most urgent work, without waiting. Leaves out ticks and retries.
    #[cfg(feature = "testing")]
    pub fn try_next(&self) -> Option<FlusherWork> {
        self.inner.lock().take_most_urgent()
    }

    /// A tick or a retry whose time has come.
    #[cfg(feature = "testing")]
    pub fn take_due_timer_work(&self) -> Option<FlusherWork> {
        let (mut pending, now) = (self.inner.lock(), Instant::now());
        pending.take_tick(now).or_else(|| pending.take_retry(now))
    }

    pub fn next(&self) -> FlusherWork {
        let mut pending = self.inner.lock();
        loop {
            let now = Instant::now();
            let work = pending
                .take_tick(now)
                .or_else(|| pending.take_most_urgent());
            if let Some(work) = work.or_else(|| pending.take_retry(now)) {
                return work;
            }
            match pending
                .tick_at
                .into_iter()
                .chain(pending.next_retry_at())
                .min()
            {
                Some(at) => _ = self.changed.wait_until(&mut pending, at),
                None => self.changed.wait(&mut pending),
            }
        }
    }

    /// Breaks a reference cycle: the queued logs hold `Core`, which holds this queue.
    pub fn clear(&self) {
        let stopped = PendingWork {
            stop: true,
            ..PendingWork::default()
        };
        let pending = std::mem::replace(&mut *self.inner.lock(), stopped);
        drop(pending);
    }
}
