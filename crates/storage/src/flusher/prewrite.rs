//! Frees the active segment from its prewritten entries, before it is sealed early, replaced or deleted.
//!
//! ```text
//!                                                     after a crash
//! 1. take no more prewrites, and append the           the entries are read from the segment
//!    unflushed entries to the WAL again, whole
//! 2. those records are durable                        the entries are read from the WAL
//! 3. cut the file at the segment's end                as in 2
//! ```

use std::io::ErrorKind;

use super::Flusher;
use crate::error::StorageError;
use crate::partition_log::Log;
use crate::segment::FileKind;

impl Flusher {
    /// Afterwards, the active segment's file ends where the segment does, and takes no prewrites until the next
    /// checkpoint.
    pub(super) fn end_prewrites(&self, log: &Log) -> Result<(), StorageError> {
        let (active, answers) = {
            let mut state = log.lock();
            state.prewrite_segment = None;
            let is_used = state.prewritten_next > 0 && !state.is_deleted;
            let Some(active) = state.segments.last().copied().filter(|_| is_used) else {
                return Ok(());
            };
            if !state.has_prewritten() {
                (active, Vec::new())
            } else {
                self.check_room_in_wal(state.pinned_bytes())?;
                (active, self.append_again(log.group, &state))
            }
        };
        for answer in answers {
            self.wait_for(answer)?;
        }
        {
            let mut state = log.lock();
            state.prewritten_next = 0;
            state.forget_prewritten(0);
        }
        match self.core.files.cut(log.group, &active) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                let path = self.core.files.path(log.group, active.id(), FileKind::Log);
                Err(StorageError::io("cannot truncate", &path, error))
            }
            // A missing file is reported when it is read or written.
            _ => Ok(()),
        }
    }

    /// The WAL would wait for room, and only this thread can make some.
    fn check_room_in_wal(&self, bytes: usize) -> Result<(), StorageError> {
        let available_bytes = self.core.space.of_wal().space().available_bytes;
        let reserve_bytes = bytes as u64 + self.wal_files.unprepared_size_bytes();
        match available_bytes < reserve_bytes {
            true => Err(StorageError::Full {
                available_bytes,
                reserve_bytes,
            }),
            false => Ok(()),
        }
    }
}
