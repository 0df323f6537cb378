//! Reads the batches of replayed entries. Small logs stay in memory; the others go to their segments piece by piece.
//!
//! Invariant: damaged batches never enter memory. A damaged prewritten entry that is committed keeps its offsets and
//! becomes part of its segment, which is repaired like any damaged one. Segments take no other entries, so the log ends
//! before one that is not known to be committed.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::clock::now_ms;
use chronik_types::id::RaftGroupId;
use chronik_types::record_batch::crc32c;

use super::set_aside::SetAsideFolder;
use crate::disk::DiskFile;
use crate::entry::LogEntryPayload;
use crate::error::{StorageError, StorageOpenError};
use crate::partition_log::FLUSH_FROM_BYTES;
use crate::partition_log::replay::{BatchFile, BatchLocation, ReplayedLog};
use crate::partition_log::state::LogState;
use crate::segment::open_files::SegmentFileCache;
use crate::segment::{PrewrittenSegment, SegmentFileKind, SegmentId, log_dir};
use crate::timestamp_window::EntryTimestamps;
use crate::wal::files::wal_file_path;

pub struct ReplayedBatchLoader<'a> {
    files: &'a SegmentFileCache,
    wal_dir: &'a Path,
    set_aside: &'a SetAsideFolder<'a>,
    memory_max_bytes: usize,
    /// The WAL file that was read last, with its sequence.
    wal_file: Option<(u64, Arc<dyn DiskFile>)>,
}

/// Whether a read failed because the bytes are gone.
pub fn is_data_loss_error(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
        || error.raw_os_error() == Some(libc::EIO)
}

impl<'a> ReplayedBatchLoader<'a> {
    pub fn new(
        files: &'a SegmentFileCache,
        wal_dir: &'a Path,
        set_aside: &'a SetAsideFolder<'a>,
        memory_max_bytes: usize,
    ) -> Self {
        ReplayedBatchLoader {
            files,
            wal_dir,
            set_aside,
            memory_max_bytes,
            wal_file: None,
        }
    }

    /// Returns the logs that were cut at a damaged entry, with its index.
    pub fn run(
        mut self,
        logs: &mut HashMap<RaftGroupId, ReplayedLog>,
    ) -> Result<Vec<(RaftGroupId, u64)>, StorageOpenError> {
        let mut logs: Vec<_> = logs.iter_mut().collect();
        logs.sort_by_cached_key(|(group, log)| (log.batch_bytes(), **group));
        let (mut held_bytes, mut cuts) = (0, Vec::new());
        for (group, log) in logs {
            self.check_prewrite_positions(*group, log)?;
            let bytes = log.state.pinned_bytes() + log.batch_bytes() as usize;
            let flushes = held_bytes + bytes > self.memory_max_bytes / 2;
            let cut = self.load_log(*group, log, flushes)?;
            cuts.extend(cut.map(|index| (*group, index)));
            held_bytes += log.state.pinned_bytes();
        }
        Ok(cuts)
    }

    /// Checks that each prewritten entry lies where a flush would put it.
    fn check_prewrite_positions(
        &self,
        group: RaftGroupId,
        log: &ReplayedLog,
    ) -> Result<(), StorageOpenError> {
        let mut end = log
            .state
            .segments
            .last()
            .map(|active| (active.id(), active.log_bytes));
        for location in &log.locations {
            let payload = log
                .state
                .tail_entry(location.index)
                .map(|one| &one.entry.payload);
            if let Some(LogEntryPayload::Batches { base_offset, .. }) = payload
                && let Some(id) =
                    PrewrittenSegment::find_by_base_offset(&log.state.prewritten, *base_offset)
            {
                end = Some((id, 0));
            }
            if let BatchFile::Prewritten(id) = location.file
                && end != Some((id, location.position))
            {
                return Err(self.corrupt_error(
                    group,
                    location,
                    "the entries before it end elsewhere",
                ));
            }
            end = end.map(|(id, position)| (id, position + u64::from(location.length)));
        }
        Ok(())
    }

    /// Returns the index at which the log was cut, if it was.
    fn load_log(
        &mut self,
        group: RaftGroupId,
        log: &mut ReplayedLog,
        mut flushes: bool,
    ) -> Result<Option<u64>, StorageOpenError> {
        let state = &mut log.state;
        let (mut piece_bytes, mut cut) = (0, None);
        for location in std::mem::take(&mut log.locations) {
            match (self.read_batches(group, &location)?, location.file) {
                (Some(bytes), _) => attach_batches(state, &location, bytes),
                (None, BatchFile::Wal { .. }) => {
                    return Err(self.corrupt_error(group, &location, "it cannot be read again"));
                }
                (None, BatchFile::Prewritten(id)) if is_entry_committed(state, location.index) => {
                    self.keep_damaged_entry(group, state, &location, id)?
                }
                (None, BatchFile::Prewritten(_)) => {
                    self.truncate_at_damage(group, state, &location)?;
                    cut = Some(location.index);
                    break;
                }
            }
            piece_bytes += location.length as usize;
            if flushes && piece_bytes >= FLUSH_FROM_BYTES.min(self.memory_max_bytes / 4) {
                piece_bytes = 0;
                flushes = self.try_flush(group, state, location.index + 1)?;
            }
        }
        if flushes {
            self.try_flush(group, state, u64::MAX)?;
            state.tail.shrink_to_fit();
        }
        Ok(cut)
    }

    /// `None` if the file does not have these bytes.
    fn read_batches(
        &mut self,
        group: RaftGroupId,
        location: &BatchLocation,
    ) -> Result<Option<Bytes>, StorageOpenError> {
        let file = match (location.file, &self.wal_file) {
            (BatchFile::Prewritten(id), _) => {
                self.files.open(group, id, SegmentFileKind::Log, false)
            }
            (BatchFile::Wal { sequence }, Some((open, file))) if sequence == *open => {
                Ok(file.clone())
            }
            (BatchFile::Wal { sequence }, _) => {
                let file = self.files.disk().open(&self.path(group, location), false);
                file.inspect(|file| self.wal_file = Some((sequence, file.clone())))
            }
        };
        match file.and_then(|file| file.read_exact_at(location.length as usize, location.position))
        {
            Ok(bytes) => Ok((crc32c(&bytes) == location.crc).then(|| bytes.into())),
            Err(error) if is_data_loss_error(&error) => Ok(None),
            Err(error) => Err(StorageOpenError::io(
                "cannot read",
                &self.path(group, location),
                error,
            )),
        }
    }

    /// Flushes the committed entries below `next`. Returns false for a full disk or a missing file, which are left to
    /// the flusher.
    fn try_flush(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        next: u64,
    ) -> Result<bool, StorageOpenError> {
        match self.flush(group, state, next.min(state.ready_next), None) {
            Ok(()) => Ok(true),
            Err(error) if error.is_out_of_space() => Ok(false),
            Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn flush(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        next: u64,
        damaged: Option<u64>,
    ) -> Result<(), StorageError> {
        if next <= state.flushed_next {
            return Ok(());
        }
        let mut appender = state.appender(self.files, group, now_ms());
        for one in (state.flushed_next..next).filter_map(|index| state.tail_entry(index)) {
            if damaged == Some(one.entry.index) {
                appender.append_damaged(&one.entry)?;
            } else {
                appender.append(&one.entry, one.is_prewritten)?;
            }
        }
        state.add_flushed_segments(appender.finish()?, next);
        state.evict_below(next);
        Ok(())
    }

    fn keep_damaged_entry(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        location: &BatchLocation,
        id: SegmentId,
    ) -> Result<(), StorageOpenError> {
        let why = format!("entry {} is missing or damaged", location.index);
        state.record_damage(
            group,
            id,
            &StorageError::corrupt(&self.path(group, location), location.position, why),
        );
        // The entry has to go into this segment, even if its files are gone.
        let dir = log_dir(self.files.partitions_dir(), group);
        let failed = |e| StorageOpenError::io("cannot create a file in", &dir, e);
        self.files.disk().create_dir_all(&dir).map_err(failed)?;
        for kind in SegmentFileKind::ALL {
            self.files.open(group, id, kind, true).map_err(failed)?;
        }
        state.has_new_files = true;
        attach_batches(state, location, vec![0; location.length as usize].into());
        state.committed_next = state.committed_next.max(location.index + 1);
        state.advance_ready();
        Ok(self.flush(group, state, location.index + 1, Some(location.index))?)
    }

    fn truncate_at_damage(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        location: &BatchLocation,
    ) -> Result<(), StorageOpenError> {
        let path = self.path(group, location);
        let copied = self
            .set_aside
            .copy_file_tail(group, &path, location.position);
        copied.map_err(|e| StorageOpenError::io("cannot set aside the end of", &path, e))?;
        let old_end = state.log_end_offset();
        state.truncate_from(location.index);
        state.truncate_prewritten(location.index);
        tracing::error!(
            raft_group_id = %group,
            file = %path.display(),
            position = location.position,
            lost_offsets = ?(state.log_end_offset().0..old_end.0),
            "the last entries of a log are damaged: it is marked as incomplete"
        );
        Ok(())
    }

    fn path(&self, group: RaftGroupId, location: &BatchLocation) -> PathBuf {
        match location.file {
            BatchFile::Wal { sequence } => wal_file_path(self.wal_dir, sequence),
            BatchFile::Prewritten(id) => self.files.path(group, id, SegmentFileKind::Log),
        }
    }

    fn corrupt_error(
        &self,
        group: RaftGroupId,
        location: &BatchLocation,
        why: &str,
    ) -> StorageOpenError {
        StorageOpenError::Corrupt {
            file: self.path(group, location),
            position: location.position,
            why: format!("the WAL refers to entry {} here, but {why}", location.index),
        }
    }
}

/// The saved replica state and the log start show commits, too.
fn is_entry_committed(state: &LogState, index: u64) -> bool {
    let payload = state.tail_entry(index).map(|one| &one.entry.payload);
    index < state.committed_next
        || state
            .replica_state
            .as_ref()
            .is_some_and(|saved| index <= saved.index)
        || matches!(payload, Some(LogEntryPayload::Batches { base_offset, .. }) if *base_offset < state.log_start)
}

/// Gives a replayed entry its batches.
fn attach_batches(state: &mut LogState, location: &BatchLocation, batches: Bytes) {
    if location.index < state.ready_next {
        state.ready_bytes += batches.len();
    }
    let one = &mut state.tail[(location.index - state.tail_first) as usize];
    one.is_prewritten = location.is_prewritten();
    if let LogEntryPayload::Batches { bytes, .. } = &mut one.entry.payload {
        *bytes = batches;
    }
    one.timestamps = EntryTimestamps::from_entry(&one.entry);
}
