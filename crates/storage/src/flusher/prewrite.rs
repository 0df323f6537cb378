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

use super::LogWriter;
use crate::error::StorageError;
use crate::partition_log::{Log, PrewritePause};
use crate::segment::FileKind;

impl LogWriter {
    /// Afterwards, the log's files end where their segments do, and take no prewrites until the result is dropped.
    /// Below cluster level 3, that lasts until the next checkpoint.
    pub(super) fn end_prewrites<'a>(
        &self,
        log: &'a Log,
    ) -> Result<PrewritePause<'a>, StorageError> {
        let pause = log.pause_prewrites();
        let answers = {
            let mut state = log.lock();
            state.prewrite_segment = None;
            if state.prewritten.is_empty() || state.is_deleted {
                return Ok(pause);
            }
            if state.has_prewritten() {
                self.check_room_in_wal(state.pinned_bytes())?;
                self.append_again(log.group, &state)
            } else {
                Vec::new()
            }
        };
        for answer in answers {
            self.wait_for(answer)?;
        }
        let prewritten = {
            let mut state = log.lock();
            // A prewrite that was under way may have set it again.
            state.prewrite_segment = None;
            state.forget_prewritten(0);
            std::mem::take(&mut state.prewritten)
        };
        for id in prewritten.into_iter().map(|one| one.segment) {
            let segment = log
                .lock()
                .segments
                .iter()
                .rfind(|one| one.id() == id)
                .copied();
            let log_bytes = segment.map_or(0, |segment| segment.log_bytes);
            match self.core.files.cut(log.group, id, log_bytes) {
                Ok(()) => log.lock().has_new_files |= log_bytes == 0,
                // A missing file is reported when it is read or written.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    let path = self.core.files.path(log.group, id, FileKind::Log);
                    return Err(StorageError::io("cannot truncate", &path, error));
                }
            }
        }
        Ok(pause)
    }

    /// The WAL would wait for room, and only the flusher can make some.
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
