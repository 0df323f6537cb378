//! The part of the flusher that its worker threads share, and how it appends to the WAL.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, sync_channel};

use chronik_types::id::RaftGroupId;
#[cfg(feature = "testing")]
use parking_lot::Mutex;

use crate::disk::Disk;
use crate::entry::LogEntry;
use crate::error::StorageError;
use crate::memory::size_of;
use crate::partition_log::core::Core;
use crate::partition_log::state::LogState;
use crate::wal::queue::Item;
#[cfg(feature = "testing")]
use crate::wal::writer::WalWriter;
use crate::wal::{Done, Record, WalFiles, Written};

/// Size at which a relocated record is split.
const RELOCATE_PART_BYTES: usize = 4 << 20;

pub(super) type Answer = Receiver<Result<Written, StorageError>>;

/// Writes the entries of a log to its segments, or to the WAL again. Only one thread at a time may do that for a log.
#[derive(Clone)]
pub struct LogWriter {
    pub core: Arc<Core>,
    pub wal_files: Arc<WalFiles>,
    pub disk: Arc<dyn Disk>,
    /// The WAL writer, if it has no thread of its own. It then runs whenever the flusher waits for the WAL.
    #[cfg(feature = "testing")]
    pub driven_wal: Option<Arc<Mutex<WalWriter>>>,
}

impl LogWriter {
    /// Like `Core::announce_files`, for the thread that may have to run the WAL writer itself.
    pub fn announce_files(&self) -> Result<(), StorageError> {
        if !self.core.has_announced_files.load(Ordering::Acquire) {
            let mark = self.push(Record::mark(), false);
            self.wait_for(mark)?;
            self.core.has_announced_files.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Queues a second copy of the entries that are in no segment: at least one record.
    pub(super) fn append_again(&self, group: RaftGroupId, state: &LogState) -> Vec<Answer> {
        let from = (state.flushed_next - state.tail_first) as usize;
        let mut parts: Vec<Vec<&LogEntry>> = vec![Vec::new()];
        let mut size = 0;
        for entry in state.tail.range(from..) {
            if size >= RELOCATE_PART_BYTES {
                parts.push(Vec::new());
                size = 0;
            }
            size += size_of(&entry.entry);
            if let Some(part) = parts.last_mut() {
                part.push(&entry.entry);
            }
        }
        let record = |part: Vec<&LogEntry>| {
            Record::entries(group, true, state.committed_next, part.into_iter())
        };
        parts
            .into_iter()
            .map(|part| self.push(record(part), false))
            .collect()
    }

    pub(super) fn push(&self, record: Record, in_new_file: bool) -> Answer {
        let (answer, receiver) = sync_channel(1);
        let done: Done = Box::new(move |written| {
            let _ = answer.send(written);
        });
        self.core.wal.push_unbounded(Item {
            record,
            prewrite: None,
            done,
            in_new_file,
        });
        receiver
    }

    pub(super) fn wait_for(&self, answer: Answer) -> Result<Written, StorageError> {
        #[cfg(feature = "testing")]
        if let Some(wal) = &self.driven_wal {
            while wal.lock().step(&self.core.prewriter) {}
        }
        answer.recv().unwrap_or(Err(StorageError::Closed))
    }
}
