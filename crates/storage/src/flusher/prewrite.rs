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
use crate::partition_log::{PrewritePause, SharedLog};
use crate::segment::SegmentFileKind;

impl LogWriter {
    /// Afterwards, the log's files end where their segments do, and take no prewrites until the result is dropped.
    pub(super) fn end_prewrites<'a>(
        &self,
        log: &'a SharedLog,
    ) -> Result<PrewritePause<'a>, StorageError> {
        let pause = log.pause_prewrites();
        let writes = {
            let mut state = log.lock();
            state.prewrite_segment = None;
            if state.prewritten.is_empty() || state.is_deleted {
                return Ok(pause);
            }
            if state.has_prewritten_entries() {
                self.check_wal_space(state.pinned_bytes())?;
                self.relocate_unflushed(log.group, &state)
            } else {
                Vec::new()
            }
        };
        for write in writes {
            self.wait_until_durable(write)?;
        }
        let prewritten = {
            let mut state = log.lock();
            // A prewrite that was under way may have set it again.
            state.prewrite_segment = None;
            state.clear_prewritten_from(0);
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
            match self.core.files.truncate_log_file(log.group, id, log_bytes) {
                Ok(()) => log.lock().has_new_files |= log_bytes == 0,
                // A missing file is reported when it is read or written.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    let path = self.core.files.path(log.group, id, SegmentFileKind::Log);
                    return Err(StorageError::io("cannot truncate", &path, error));
                }
            }
        }
        Ok(pause)
    }

    /// The WAL would wait for room, and only the flusher can make some.
    fn check_wal_space(&self, bytes: usize) -> Result<(), StorageError> {
        let available_bytes = self.core.folders.wal_folder().space().available_bytes;
        let reserve_bytes = bytes as u64 + self.wal_files.file_size_without_spare();
        match available_bytes < reserve_bytes {
            true => Err(StorageError::Full {
                available_bytes,
                reserve_bytes,
            }),
            false => Ok(()),
        }
    }
}
