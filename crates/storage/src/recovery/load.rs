//! Reads the batches of replayed entries. Small logs stay in memory; the others go to their segments piece by piece.
//!
//! Invariant: damaged batches never enter memory. A damaged prewritten entry that is committed keeps its offsets and
//! becomes part of its segment, which is rebuilt like any damaged one. Segments take no other entries, so the log ends
//! before one that is not known to be committed.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::clock::now_ms;
use chronik_types::id::RaftGroupId;
use chronik_types::record_batch::crc32c;

use super::set_aside::SetAside;
use crate::disk::DiskFile;
use crate::entry::Payload;
use crate::error::{OpenError, StorageError};
use crate::partition_log::FLUSH_FROM_BYTES;
use crate::partition_log::replay::{BatchFile, Location, Replayed};
use crate::partition_log::state::LogState;
use crate::segment::open_files::OpenFiles;
use crate::segment::{FileKind, Prewritten, SegmentId, dir_of};
use crate::wal::files::path_of;

pub struct Loader<'a> {
    files: &'a OpenFiles,
    wal_dir: &'a Path,
    set_aside: &'a SetAside<'a>,
    memory_max_bytes: usize,
    /// The WAL file that was read last, with its sequence.
    wal_file: Option<(u64, Arc<dyn DiskFile>)>,
}

/// Whether a read failed because the bytes are gone.
pub fn is_damage(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
        || error.raw_os_error() == Some(libc::EIO)
}

impl<'a> Loader<'a> {
    pub fn new(
        files: &'a OpenFiles,
        wal_dir: &'a Path,
        set_aside: &'a SetAside<'a>,
        memory_max_bytes: usize,
    ) -> Self {
        Loader {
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
        logs: &mut HashMap<RaftGroupId, Replayed>,
    ) -> Result<Vec<(RaftGroupId, u64)>, OpenError> {
        let mut logs: Vec<_> = logs.iter_mut().collect();
        logs.sort_by_cached_key(|(group, log)| (log.batch_bytes(), **group));
        let (mut held_bytes, mut cuts) = (0, Vec::new());
        for (group, log) in logs {
            self.check_places(*group, log)?;
            let bytes = log.state.pinned_bytes() + log.batch_bytes() as usize;
            let flushes = held_bytes + bytes > self.memory_max_bytes / 2;
            let cut = self.load(*group, log, flushes)?;
            cuts.extend(cut.map(|index| (*group, index)));
            held_bytes += log.state.pinned_bytes();
        }
        Ok(cuts)
    }

    /// Checks that each prewritten entry lies where a flush would put it.
    fn check_places(&self, group: RaftGroupId, log: &Replayed) -> Result<(), OpenError> {
        let mut end = log
            .state
            .segments
            .last()
            .map(|active| (active.id(), active.log_bytes));
        for at in &log.locations {
            let payload = log.state.get(at.index).map(|one| &one.entry.payload);
            if let Some(Payload::Batches { base_offset, .. }) = payload
                && let Some(id) = Prewritten::segment_at(&log.state.prewritten, *base_offset)
            {
                end = Some((id, 0));
            }
            if let BatchFile::Prewritten(id) = at.file
                && end != Some((id, at.position))
            {
                return Err(self.corrupt(group, at, "the entries before it end elsewhere"));
            }
            end = end.map(|(id, position)| (id, position + u64::from(at.length)));
        }
        Ok(())
    }

    /// Returns the index at which the log was cut, if it was.
    fn load(
        &mut self,
        group: RaftGroupId,
        log: &mut Replayed,
        mut flushes: bool,
    ) -> Result<Option<u64>, OpenError> {
        let state = &mut log.state;
        let (mut piece_bytes, mut cut) = (0, None);
        for at in std::mem::take(&mut log.locations) {
            match (self.read(group, &at)?, at.file) {
                (Some(bytes), _) => fill(state, &at, bytes),
                (None, BatchFile::Wal { .. }) => {
                    return Err(self.corrupt(group, &at, "it cannot be read again"));
                }
                (None, BatchFile::Prewritten(id)) if is_committed(state, at.index) => {
                    self.keep_damaged(group, state, &at, id)?
                }
                (None, BatchFile::Prewritten(_)) => {
                    self.cut(group, state, &at)?;
                    cut = Some(at.index);
                    break;
                }
            }
            piece_bytes += at.length as usize;
            if flushes && piece_bytes >= FLUSH_FROM_BYTES.min(self.memory_max_bytes / 4) {
                piece_bytes = 0;
                flushes = self.try_flush(group, state, at.index + 1)?;
            }
        }
        if flushes {
            self.try_flush(group, state, u64::MAX)?;
            state.tail.shrink_to_fit();
        }
        Ok(cut)
    }

    /// `None` if the file does not have these bytes.
    fn read(&mut self, group: RaftGroupId, at: &Location) -> Result<Option<Bytes>, OpenError> {
        let file = match (at.file, &self.wal_file) {
            (BatchFile::Prewritten(id), _) => self.files.open(group, id, FileKind::Log, false),
            (BatchFile::Wal { sequence }, Some((open, file))) if sequence == *open => {
                Ok(file.clone())
            }
            (BatchFile::Wal { sequence }, _) => {
                let file = self.files.disk().open(&self.path(group, at), false);
                file.inspect(|file| self.wal_file = Some((sequence, file.clone())))
            }
        };
        match file.and_then(|file| file.read_exact_at(at.length as usize, at.position)) {
            Ok(bytes) => Ok((crc32c(&bytes) == at.crc).then(|| bytes.into())),
            Err(error) if is_damage(&error) => Ok(None),
            Err(error) => Err(OpenError::io("cannot read", &self.path(group, at), error)),
        }
    }

    /// Flushes the committed entries below `next`. Returns false for a full disk or a missing file, which are left to
    /// the flusher.
    fn try_flush(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        next: u64,
    ) -> Result<bool, OpenError> {
        match self.flush(group, state, next.min(state.ready_next), None) {
            Ok(()) => Ok(true),
            Err(error) if error.is_out_of_room() => Ok(false),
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
        for one in (state.flushed_next..next).filter_map(|index| state.get(index)) {
            if damaged == Some(one.entry.index) {
                appender.append_damaged(&one.entry)?;
            } else {
                appender.append(&one.entry, one.is_prewritten)?;
            }
        }
        state.add_flushed(appender.finish()?, next);
        state.evict_below(next);
        Ok(())
    }

    fn keep_damaged(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        at: &Location,
        id: SegmentId,
    ) -> Result<(), OpenError> {
        let why = format!("entry {} is missing or damaged", at.index);
        state.note_damage(
            group,
            id,
            &StorageError::corrupt(&self.path(group, at), at.position, why),
        );
        // The entry has to go into this segment, even if its files are gone.
        let dir = dir_of(self.files.partitions(), group);
        let failed = |e| OpenError::io("cannot create a file in", &dir, e);
        self.files.disk().create_dir_all(&dir).map_err(failed)?;
        for kind in FileKind::ALL {
            self.files.open(group, id, kind, true).map_err(failed)?;
        }
        state.has_new_files = true;
        fill(state, at, vec![0; at.length as usize].into());
        state.committed_next = state.committed_next.max(at.index + 1);
        state.advance_ready();
        Ok(self.flush(group, state, at.index + 1, Some(at.index))?)
    }

    fn cut(
        &self,
        group: RaftGroupId,
        state: &mut LogState,
        at: &Location,
    ) -> Result<(), OpenError> {
        let path = self.path(group, at);
        let copied = self.set_aside.copy_end(group, &path, at.position);
        copied.map_err(|e| OpenError::io("cannot set aside the end of", &path, e))?;
        let old_end = state.log_end_offset();
        state.cut(at.index);
        state.truncate_prewritten(at.index);
        tracing::error!(
            raft_group_id = %group,
            file = %path.display(),
            position = at.position,
            lost_offsets = ?(state.log_end_offset().0..old_end.0),
            "the last entries of a log are damaged: it is marked as incomplete"
        );
        Ok(())
    }

    fn path(&self, group: RaftGroupId, at: &Location) -> PathBuf {
        match at.file {
            BatchFile::Wal { sequence } => path_of(self.wal_dir, sequence),
            BatchFile::Prewritten(id) => self.files.path(group, id, FileKind::Log),
        }
    }

    fn corrupt(&self, group: RaftGroupId, at: &Location, why: &str) -> OpenError {
        OpenError::Corrupt {
            file: self.path(group, at),
            position: at.position,
            why: format!("the WAL refers to entry {} here, but {why}", at.index),
        }
    }
}

/// The saved replica state and the log start show commits, too.
fn is_committed(state: &LogState, index: u64) -> bool {
    let payload = state.get(index).map(|one| &one.entry.payload);
    index < state.committed_next
        || state
            .replica_state
            .as_ref()
            .is_some_and(|saved| index <= saved.index)
        || matches!(payload, Some(Payload::Batches { base_offset, .. }) if *base_offset < state.log_start)
}

/// Gives a replayed entry its batches.
fn fill(state: &mut LogState, at: &Location, batches: Bytes) {
    if at.index < state.ready_next {
        state.ready_bytes += batches.len();
    }
    let one = &mut state.tail[(at.index - state.tail_first) as usize];
    one.is_prewritten = at.is_prewritten();
    if let Payload::Batches { bytes, .. } = &mut one.entry.payload {
        *bytes = batches;
    }
}
