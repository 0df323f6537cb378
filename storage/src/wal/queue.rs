//! The bounded queue between appends and the WAL thread.
//!
//! Invariant: callers never wait for room. Records with data are refused beyond the bound, and their callers retry.
//! Raft's own records always fit: each Raft group has few of them in flight, and they are small. Only a purge record
//! may be large, because it contains the replica's state, which is in memory anyway.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use super::prewrite::Prewrite;
use super::record::Record;
use crate::error::StorageError;
use crate::poison::Poison;
use crate::sync::{lock, wait, wait_at_most};

const QUEUED_BYTES_MAX: usize = 64 << 20;
const QUEUED_RECORDS_MAX: usize = 64 << 10;

/// Where a record was written.
#[derive(Debug, Clone, Copy)]
pub struct Written {
    pub file_sequence: u64,
    pub record_number: u64,
    /// The record only refers to its batches.
    pub is_prewritten: bool,
}

/// Shows whether the WAL thread makes progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WalProgress {
    /// Group commits that ended since the storage was opened.
    pub groups: u64,
    /// Records are being written or queued, and the WAL does not wait for disk space.
    pub has_work: bool,
}

/// Called once from the WAL thread, when the record is durable or has failed.
pub type Done = Box<dyn FnOnce(Result<Written, StorageError>) + Send>;

pub struct Item {
    pub record: Record,
    /// If this succeeds, the WAL gets references instead of `record`.
    pub prewrite: Option<Prewrite>,
    pub done: Done,
    /// The record must start a new WAL file.
    pub in_new_file: bool,
}

pub struct WalQueue {
    state: Mutex<State>,
    work: Condvar,
    poison: Arc<Poison>,
}

#[derive(Default)]
struct State {
    items: VecDeque<Item>,
    /// Bytes and records in `items`, plus reservations.
    bytes: usize,
    records: usize,
    /// A group commit is in progress.
    is_writing: bool,
    waits_for_room: bool,
    groups: u64,
    is_closed: bool,
    is_finished: bool,
    is_abandoned: bool,
}

/// Room for one record; returned on drop if it was not used.
pub struct Reservation<'a> {
    queue: &'a WalQueue,
    bytes: usize,
    is_used: bool,
}

impl WalQueue {
    pub fn new(poison: Arc<Poison>) -> Self {
        WalQueue {
            state: Mutex::default(),
            work: Condvar::new(),
            poison,
        }
    }

    /// Reserves room for a record with data; `Overloaded` while the disk is too slow. An empty
    /// queue takes a record of any size.
    pub fn reserve(&self, bytes: usize) -> Result<Reservation<'_>, StorageError> {
        let state = lock(&self.state);
        let fits = state.bytes.saturating_add(bytes) <= QUEUED_BYTES_MAX
            && state.records < QUEUED_RECORDS_MAX;
        if !fits && state.records > 0 && !state.is_closed {
            return Err(StorageError::Overloaded {
                pinned_bytes: state.bytes,
                max_bytes: QUEUED_BYTES_MAX,
            });
        }
        self.reserved(state, bytes)
    }

    /// Reserves room for a small record without data, whatever is queued. The replica state of a
    /// purge is not counted: it is in memory anyway.
    pub fn reserve_small(&self, bytes: usize) -> Result<Reservation<'_>, StorageError> {
        self.reserved(lock(&self.state), bytes)
    }

    /// Fails if the queue is closed.
    pub fn check_open(&self) -> Result<(), StorageError> {
        match lock(&self.state).is_closed {
            true => Err(StorageError::Closed),
            false => Ok(()),
        }
    }

    fn reserved(
        &self,
        mut state: MutexGuard<'_, State>,
        bytes: usize,
    ) -> Result<Reservation<'_>, StorageError> {
        self.poison.check()?;
        if state.is_closed {
            return Err(StorageError::Closed);
        }
        state.bytes += bytes;
        state.records += 1;
        Ok(Reservation {
            queue: self,
            bytes,
            is_used: false,
        })
    }

    /// Queues a record of the storage itself, beyond the bound and even while closing: the storage
    /// writes few of them and waits for each.
    pub fn push_unbounded(&self, item: Item) {
        let mut state = lock(&self.state);
        if state.is_abandoned {
            // Dropping the callback reports an error to its waiter.
            return;
        }
        state.bytes += item.record.size_bytes();
        state.records += 1;
        state.items.push_back(item);
        drop(state);
        self.work.notify_one();
    }

    /// The last group commit has ended, successfully or not.
    pub fn group_ended(&self) {
        let mut state = lock(&self.state);
        state.is_writing = false;
        state.groups += 1;
    }

    pub fn set_waits_for_room(&self, waits: bool) {
        lock(&self.state).waits_for_room = waits;
    }

    pub fn progress(&self) -> WalProgress {
        let state = lock(&self.state);
        WalProgress {
            groups: state.groups,
            has_work: !state.waits_for_room && (state.is_writing || !state.items.is_empty()),
        }
    }

    /// Refuses new records from callers; queued ones are still written.
    pub fn close(&self) {
        lock(&self.state).is_closed = true;
        self.work.notify_all();
    }

    /// Waits for `time`. Returns false if the queue is closed.
    pub fn wait_while_open(&self, time: Duration) -> bool {
        let state = lock(&self.state);
        if state.is_closed {
            return false;
        }
        let (state, _) = wait_at_most(&self.work, state, time);
        !state.is_closed
    }

    /// Lets the WAL thread end once everything in the queue is written.
    pub fn finish(&self) {
        let mut state = lock(&self.state);
        state.is_closed = true;
        state.is_finished = true;
        drop(state);
        self.work.notify_all();
    }

    /// Drops everything in the queue, because the WAL thread has ended.
    pub fn abandon(&self) {
        let mut state = lock(&self.state);
        state.is_closed = true;
        state.is_finished = true;
        state.is_abandoned = true;
        let items = std::mem::take(&mut state.items);
        drop(state);
        drop(items);
    }

    /// Waits for records and takes the next ones in order: at least one, up to `max_bytes`. Returns
    /// nothing when the queue is finished and empty.
    pub fn take_group(&self, max_bytes: usize) -> Vec<Item> {
        let mut state = lock(&self.state);
        while state.items.is_empty() {
            // A reservation will be used in a moment, and its record must still be written.
            if state.is_finished && state.records == 0 {
                return Vec::new();
            }
            state = wait(&self.work, state);
        }
        self.pop_group(state, max_bytes)
    }

    /// Like `take_group`, but returns nothing instead of waiting.
    pub fn try_take_group(&self, max_bytes: usize) -> Vec<Item> {
        self.pop_group(lock(&self.state), max_bytes)
    }

    pub fn is_empty(&self) -> bool {
        lock(&self.state).items.is_empty()
    }

    fn pop_group(&self, mut state: MutexGuard<'_, State>, max_bytes: usize) -> Vec<Item> {
        let mut group = Vec::new();
        let mut size = 0;
        while let Some(item) = state.items.front() {
            let bytes = item.record.size_bytes();
            if !group.is_empty() && (size + bytes > max_bytes || item.in_new_file) {
                break;
            }
            size += bytes;
            state.bytes -= bytes;
            state.records -= 1;
            group.extend(state.items.pop_front());
        }
        state.is_writing = !group.is_empty();
        group
    }
}

impl Reservation<'_> {
    pub fn push(self, record: Record, done: Done) {
        self.push_append(record, None, done);
    }

    pub fn push_append(mut self, record: Record, prewrite: Option<Prewrite>, done: Done) {
        let mut state = lock(&self.queue.state);
        // The record is slightly larger than its reservation, which covered only the payload.
        state.bytes = state.bytes - self.bytes + record.size_bytes();
        state.items.push_back(Item {
            record,
            prewrite,
            done,
            in_new_file: false,
        });
        self.is_used = true;
        let was_empty = state.items.len() == 1;
        drop(state);
        if was_empty {
            self.queue.work.notify_one();
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        if !self.is_used {
            let mut state = lock(&self.queue.state);
            state.bytes -= self.bytes;
            state.records -= 1;
            drop(state);
            self.queue.work.notify_all();
        }
    }
}
