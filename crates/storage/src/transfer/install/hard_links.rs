//! Gives an empty log the segments of another log on the same disk, as hard links. That reads nothing and needs no
//! room, whatever the log's size, and a damaged segment keeps its readable records.
//!
//! Invariant: only segments that are durably sealed are shared. Neither log writes their files again, and no start
//! truncates them.

use std::io::ErrorKind;

use bytes::Bytes;
use chronik_types::offset::Offset;

use super::LogCopyInstaller;
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment};
use crate::partition_log::PartitionLog;
use crate::segment::{Segment, SegmentFileKind};

impl PartitionLog {
    /// Gives this empty log all entries that are committed and durable in `source`, and purges them. `replica_state`
    /// gets the end of their records. Fails with `Superseded` if the source changes meanwhile. Waits for the disk.
    pub fn link_segments_of(
        &self,
        source: &PartitionLog,
        replica_state: impl FnOnce(Offset) -> Bytes,
    ) -> Result<(), StorageError> {
        assert_eq!(self.last_entry_id(), None, "{}", self.name());
        let Some((manifest, segments)) = source.seal_and_describe()? else {
            return Ok(());
        };
        let state = replica_state(manifest.next_offset);
        let installer = LogCopyInstaller::new(self.log.clone(), manifest)?;
        let (core, generation) = (&self.log.core, installer.generation);
        for (segment, incoming) in segments.iter().zip(&installer.incoming) {
            let linked = Segment {
                generation,
                ..*segment
            };
            for kind in SegmentFileKind::ALL {
                let from = core.files.path(source.log.group, segment.id(), kind);
                let to = core.files.path(self.log.group, linked.id(), kind);
                match core.files.disk().hard_link(&from, &to) {
                    // Either the source lacks the file too, or the check below fails.
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    done => done.map_err(|error| core.handle_write_error(&to, error))?,
                }
            }
            incoming.lock().checked = Some(linked);
        }
        let ids = Vec::from_iter(segments.iter().map(Segment::id));
        {
            let state = source.log.lock();
            source.log.check_usable(&state)?;
            if !ids.is_empty() && state.range_of_segments(&ids).is_none() {
                return Err(StorageError::Superseded);
            }
        }
        installer.commit(state)
    }

    /// Returns the segments that have records. `None` if no entry is committed.
    fn seal_and_describe(&self) -> Result<Option<(LogManifest, Vec<Segment>)>, StorageError> {
        let log = &self.log;
        let next_index = log.lock().ready_next;
        (log.core.flusher_queue).roll_durably_and_wait(log.clone())?;
        let state = log.lock();
        log.check_usable(&state)?;
        // Later entries may be in a segment that still grows.
        if state.flushed_next != next_index {
            return Err(StorageError::Superseded);
        }
        let Some(last_index) = next_index.checked_sub(1) else {
            return Ok(None);
        };
        let next_offset = state.flushed_offset();
        let log_start_offset = state.log_start.min(next_offset);
        let has_records = |it: &&Segment| it.is_sealed && it.next_offset > log_start_offset;
        let segments = Vec::from_iter(state.segments.iter().filter(has_records).copied());
        let manifest = LogManifest {
            log_start_offset,
            next_offset,
            last_index,
            last_term: state.stored_term_at(last_index),
            term_starts: state.terms_up_to(last_index),
            cleaned_offset: state.cleaned_offset.min(next_offset),
            segments: segments.iter().map(ManifestSegment::from_segment).collect(),
        };
        Ok(Some((manifest, segments)))
    }
}
