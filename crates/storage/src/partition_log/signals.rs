//! The queue of requests from the logs to the flusher, and the order in which it takes them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
#[cfg(feature = "testing")]
use std::sync::{OnceLock, Weak};
use std::time::{Duration, Instant};

use chronik_types::id::RaftGroupId;
use parking_lot::{Condvar, Mutex};

use super::{Log, Replacement};
use crate::checkpoint::GroupCheckpoint;
use crate::error::StorageError;

const TICK_DELAY: Duration = Duration::from_secs(1);

pub type Reply = SyncSender<Result<(), StorageError>>;

/// Asks the flusher to replace a log's content. All files are on disk.
pub struct InstallRequest {
    pub log: Arc<Log>,
    pub content: GroupCheckpoint,
}

/// A flusher without a thread of its own. A caller that has to wait for it runs it in place.
#[cfg(feature = "testing")]
pub trait DrivenFlusher: Send {
    /// Runs one piece of work. Returns false if there was none.
    fn step(&mut self) -> bool;

    /// Like `Core::announce_files`.
    fn announce_files(&self) -> Result<(), StorageError>;
}

/// Requests to the flusher.
#[derive(Default)]
pub struct Signals {
    inner: Mutex<Pending>,
    changed: Condvar,
    /// The flusher, if it has no thread of its own.
    #[cfg(feature = "testing")]
    driven: OnceLock<Weak<Mutex<dyn DrivenFlusher>>>,
}

#[derive(Default)]
struct Pending {
    to_flush: VecDeque<Arc<Log>>,
    to_delete: VecDeque<(Vec<RaftGroupId>, Reply)>,
    to_trim: VecDeque<Arc<Log>>,
    to_roll: VecDeque<(Arc<Log>, Reply)>,
    to_flush_now: VecDeque<(Arc<Log>, Reply)>,
    to_install: VecDeque<(InstallRequest, Reply)>,
    to_replace: VecDeque<(Arc<Log>, Replacement, Reply)>,
    checkpoint_if_due: bool,
    checkpoint: Stage,
    /// Calls were waiting when the last checkpoint ended, and none has run since.
    has_passed_calls: bool,
    /// Calls that have waited for two checkpoints in a row. They go before the next one.
    overdue_calls: usize,
    free_memory: bool,
    prepare_spare: bool,
    store_marks: bool,
    tick_at: Option<Instant>,
    close: Option<Reply>,
    /// A write found no room on the disk and must be tried again.
    retry_at: Option<Instant>,
    stop: bool,
}

/// How far the current checkpoint is.
#[derive(Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    Syncing,
    Synced,
}

pub enum Work {
    Delete(Vec<RaftGroupId>, Reply),
    Trim(Arc<Log>),
    Roll(Arc<Log>, Reply),
    FlushNow(Arc<Log>, Reply),
    Install(Box<InstallRequest>, Reply),
    Replace(Arc<Log>, Box<Replacement>, Reply),
    CheckpointIfDue,
    EndCheckpoint,
    FreeMemory,
    Flush(Arc<Log>),
    PrepareSpare,
    StoreMarks,
    Tick,
    Retry,
    Close(Reply),
    Stop,
}

impl Pending {
    /// Takes the most urgent work.
    fn take(&mut self) -> Option<Work> {
        if self.stop {
            return Some(Work::Stop);
        }
        if self.checkpoint == Stage::Synced {
            return Some(Work::EndCheckpoint);
        }
        let may_change = self.checkpoint == Stage::Idle;
        if may_change && let Some(work) = self.take_urgent_change() {
            return Some(work);
        }
        if std::mem::take(&mut self.checkpoint_if_due) {
            return Some(Work::CheckpointIfDue);
        }
        if std::mem::take(&mut self.free_memory) {
            return Some(Work::FreeMemory);
        }
        if may_change && let Some(work) = self.take_call() {
            return Some(work);
        }
        if std::mem::take(&mut self.store_marks) {
            return Some(Work::StoreMarks);
        }
        // On a busy disk, flushes may never end.
        if std::mem::take(&mut self.prepare_spare) {
            return Some(Work::PrepareSpare);
        }
        if let Some(log) = self.to_flush.pop_front() {
            return Some(Work::Flush(log));
        }
        self.close.take_if(|_| may_change).map(Work::Close)
    }

    fn take_tick(&mut self, now: Instant) -> Option<Work> {
        let is_running = !self.stop;
        let due = self.tick_at.take_if(|at| is_running && *at <= now);
        due.map(|_| Work::Tick)
    }

    fn take_retry(&mut self, now: Instant) -> Option<Work> {
        self.next_retry_at().filter(|at| *at <= now)?;
        self.retry_at = None;
        Some(Work::Retry)
    }

    /// A retry trims, so it waits for the checkpoint.
    fn next_retry_at(&self) -> Option<Instant> {
        self.retry_at.filter(|_| self.checkpoint == Stage::Idle)
    }

    fn take_urgent_change(&mut self) -> Option<Work> {
        if let Some((groups, reply)) = self.to_delete.pop_front() {
            return Some(Work::Delete(groups, reply));
        }
        if let Some(log) = self.to_trim.pop_front() {
            return Some(Work::Trim(log));
        }
        self.overdue_calls = self.overdue_calls.checked_sub(1)?;
        self.take_call()
    }

    fn take_call(&mut self) -> Option<Work> {
        self.has_passed_calls = false;
        if let Some((request, reply)) = self.to_install.pop_front() {
            return Some(Work::Install(Box::new(request), reply));
        }
        if let Some((log, reply)) = self.to_flush_now.pop_front() {
            return Some(Work::FlushNow(log, reply));
        }
        if let Some((log, reply)) = self.to_roll.pop_front() {
            return Some(Work::Roll(log, reply));
        }
        // Last, since it may begin a checkpoint.
        let (log, replacement, reply) = self.to_replace.pop_front()?;
        Some(Work::Replace(log, Box::new(replacement), reply))
    }
}

impl Signals {
    fn signal(&self, change: impl FnOnce(&mut Pending)) {
        let mut pending = self.inner.lock();
        change(&mut pending);
        drop(pending);
        self.changed.notify_one();
    }

    #[cfg(feature = "testing")]
    pub fn drive_with(&self, flusher: Arc<Mutex<dyn DrivenFlusher>>) {
        self.driven.get_or_init(|| Arc::downgrade(&flusher));
    }

    /// The flusher, if the caller has to run it in order to wait for it.
    #[cfg(feature = "testing")]
    pub fn driven(&self) -> Option<Arc<Mutex<dyn DrivenFlusher>>> {
        self.driven.get()?.upgrade()
    }

    pub fn flush(&self, log: Arc<Log>) {
        self.signal(|pending| {
            if !pending.stop {
                pending.to_flush.push_back(log);
            }
        });
    }

    /// Called for every append while memory is low, so only the first call wakes the flusher.
    pub fn free_memory(&self) {
        let mut pending = self.inner.lock();
        if !std::mem::replace(&mut pending.free_memory, true) {
            drop(pending);
            self.changed.notify_one();
        }
    }

    pub fn checkpoint_if_due(&self) {
        self.signal(|pending| pending.checkpoint_if_due = true);
    }

    pub fn checkpoint_began(&self) {
        self.inner.lock().checkpoint = Stage::Syncing;
    }

    pub fn checkpoint_synced(&self) {
        self.signal(|pending| pending.checkpoint = Stage::Synced);
    }

    pub fn checkpoint_ended(&self) {
        let mut pending = self.inner.lock();
        pending.checkpoint = Stage::Idle;
        let calls = pending.to_install.len()
            + pending.to_replace.len()
            + pending.to_flush_now.len()
            + pending.to_roll.len();
        if std::mem::replace(&mut pending.has_passed_calls, calls > 0) {
            pending.overdue_calls = calls;
        }
    }

    pub fn prepare_spare(&self) {
        self.signal(|pending| pending.prepare_spare = true);
    }

    pub fn store_marks(&self) {
        self.signal(|pending| pending.store_marks = true);
    }

    /// Called for every refused append too, so only the first call wakes the flusher.
    pub fn tick_later(&self) {
        let mut pending = self.inner.lock();
        if pending.tick_at.is_none() {
            pending.tick_at = Some(Instant::now() + TICK_DELAY);
            drop(pending);
            self.changed.notify_one();
        }
    }

    pub fn retry_after(&self, delay: Duration) {
        let mut pending = self.inner.lock();
        pending
            .retry_at
            .get_or_insert_with(|| Instant::now() + delay);
    }

    pub fn trim(&self, log: Arc<Log>) {
        self.signal(|pending| {
            if !pending.stop {
                pending.to_trim.push_back(log);
            }
        });
    }

    /// Waits until all committed entries are in segments and the last segment is sealed.
    pub fn roll(&self, log: Arc<Log>) -> Result<(), StorageError> {
        self.call(|pending, reply| pending.to_roll.push_back((log, reply)))
    }

    /// Waits until all committed entries are in segments, though not fsynced.
    pub fn flush_now(&self, log: Arc<Log>) -> Result<(), StorageError> {
        self.call(|pending, reply| pending.to_flush_now.push_back((log, reply)))
    }

    /// Waits until the log's content has been replaced.
    pub fn install(&self, request: InstallRequest) -> Result<(), StorageError> {
        self.call(|pending, reply| pending.to_install.push_back((request, reply)))
    }

    /// Waits until the segments have been replaced.
    pub fn replace(&self, log: Arc<Log>, replacement: Replacement) -> Result<(), StorageError> {
        self.call(|pending, reply| pending.to_replace.push_back((log, replacement, reply)))
    }

    /// Waits until the deletion of the logs is durable. Their files are left to `finish_deletions`.
    pub fn delete(&self, groups: Vec<RaftGroupId>) -> Result<(), StorageError> {
        self.call(|pending, reply| pending.to_delete.push_back((groups, reply)))
    }

    /// Waits until everything is flushed and checkpointed.
    pub fn close(&self) -> Result<(), StorageError> {
        self.call(|pending, reply| pending.close = Some(reply))
    }

    pub fn stop(&self) {
        self.signal(|pending| pending.stop = true);
    }

    fn call(&self, request: impl FnOnce(&mut Pending, Reply)) -> Result<(), StorageError> {
        let (reply, answer) = sync_channel(1);
        self.signal(|pending| {
            // A stopped flusher never answers. Dropping `reply` ends the wait with an error.
            if !pending.stop {
                request(pending, reply);
            }
        });
        #[cfg(feature = "testing")]
        if let Some(flusher) = self.driven() {
            while flusher.lock().step() {}
        }
        answer.recv().unwrap_or(Err(StorageError::Closed))
    }

    /// The most urgent work, without waiting. Leaves out ticks and retries.
    #[cfg(feature = "testing")]
    pub fn try_next(&self) -> Option<Work> {
        self.inner.lock().take()
    }

    /// A tick or a retry whose time has come.
    #[cfg(feature = "testing")]
    pub fn try_next_timed(&self) -> Option<Work> {
        let (mut pending, now) = (self.inner.lock(), Instant::now());
        pending.take_tick(now).or_else(|| pending.take_retry(now))
    }

    pub fn next(&self) -> Work {
        let mut pending = self.inner.lock();
        loop {
            let now = Instant::now();
            let work = pending.take_tick(now).or_else(|| pending.take());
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
        let stopped = Pending {
            stop: true,
            ..Pending::default()
        };
        let pending = std::mem::replace(&mut *self.inner.lock(), stopped);
        drop(pending);
    }
}
