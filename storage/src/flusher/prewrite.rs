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
            match state.has_prewritten() {
                true => (active, self.append_again(log.group, &state)),
                false => (active, Vec::new()),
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
}
