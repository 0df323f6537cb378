//! Removes the files that no log needs any more, on a thread of its own. A file system can take a third of a second for
//! each GiB, and appends must not wait for that.
//!
//! Invariant: the name of a queued file is never used again. While any is queued, a stop does not count as clean, so
//! the next start finds the rest.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_types::id::RaftGroupId;
use parking_lot::{Condvar, Mutex};

use crate::partition_log::Log;
use crate::partition_log::core::Core;
use crate::segment::SegmentId;
use crate::segment::open_files::remove_file;

/// Files to be removed.
pub enum Removal {
    /// A segment that has left its log, or never became part of it.
    Segment(Arc<Log>, SegmentId),
    /// The same, for a Raft group that may have no log.
    Leftover(RaftGroupId, SegmentId),
    /// It goes first, because the WAL may have a small disk of its own.
    WalFile(PathBuf),
}

/// The removals that the thread has not finished.
#[derive(Default)]
pub struct RemovalQueue {
    inner: Mutex<Inner>,
    changed: Condvar,
}

#[derive(Default)]
struct Inner {
    waiting: VecDeque<Removal>,
    queued_count: u64,
    finished_count: u64,
    is_stopped: bool,
}

impl RemovalQueue {
    pub fn is_idle(&self) -> bool {
        let inner = self.inner.lock();
        inner.finished_count == inner.queued_count
    }

    /// Waits until as many removals have finished as were queued before this call, or the storage stops.
    pub fn wait(&self, limit: Option<Duration>) {
        let deadline = limit.map(|limit| Instant::now() + limit);
        let mut inner = self.inner.lock();
        let queued_count = inner.queued_count;
        let must_wait =
            |inner: &mut Inner| inner.finished_count < queued_count && !inner.is_stopped;
        match deadline {
            Some(deadline) => {
                _ = self
                    .changed
                    .wait_while_until(&mut inner, must_wait, deadline)
            }
            None => self.changed.wait_while(&mut inner, must_wait),
        }
    }

    /// Ends the thread, and leaves the waiting removals to the next start.
    pub fn stop(&self) {
        let mut inner = self.inner.lock();
        inner.is_stopped = true;
        // The queued logs hold `Core`, which holds this queue.
        let waiting = std::mem::take(&mut inner.waiting);
        drop(inner);
        self.changed.notify_all();
        drop(waiting);
    }

    /// Returns the removal if the thread has ended.
    fn push(&self, removal: Removal) -> Option<Removal> {
        let mut inner = self.inner.lock();
        match removal {
            _ if inner.is_stopped => return Some(removal),
            Removal::WalFile(_) => inner.waiting.push_front(removal),
            Removal::Segment(..) | Removal::Leftover(..) => inner.waiting.push_back(removal),
        }
        inner.queued_count += 1;
        self.changed.notify_all();
        None
    }

    fn next(&self) -> Option<Removal> {
        let mut inner = self.inner.lock();
        let is_empty = |inner: &mut Inner| inner.waiting.is_empty() && !inner.is_stopped;
        self.changed.wait_while(&mut inner, is_empty);
        inner.waiting.pop_front()
    }
}

impl Core {
    /// Has the files removed soon. The caller must hold no log's lock: without the thread, it does the work itself.
    pub fn remove_later(&self, removal: Removal) {
        let left = match self.is_driven {
            true => Some(removal),
            false => self.removals.push(removal),
        };
        left.into_iter().for_each(|removal| self.remove(removal));
    }

    /// Runs until the queue is stopped.
    pub fn run_remover(&self) {
        while let Some(removal) = self.removals.next() {
            self.remove(removal);
            self.removals.inner.lock().finished_count += 1;
            self.removals.changed.notify_all();
        }
    }

    fn remove(&self, removal: Removal) {
        match removal {
            Removal::Segment(log, id) => {
                // The next checkpoint then fsyncs the directory, which makes the removal durable.
                if self.files.remove(log.group, id) {
                    log.lock().has_new_files = true;
                }
            }
            Removal::Leftover(group, id) => _ = self.files.remove(group, id),
            Removal::WalFile(path) => _ = remove_file(&**self.files.disk(), &path),
        }
    }
}

impl Log {
    /// See [`Core::remove_later`].
    pub fn remove_later(self: &Arc<Self>, segments: impl IntoIterator<Item = SegmentId>) {
        for id in segments {
            self.core.remove_later(Removal::Segment(self.clone(), id));
        }
    }
}
