//! Fsyncs the files and folders that a checkpoint rests on.
//!
//! Invariant: any failure here stops the storage, so a log counts as clean from the moment its files are listed.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::counters::Counters;
use crate::error::{CANNOT_SYNC, StorageError};
use crate::partition_log::Log;
use crate::partition_log::core::Core;
use crate::partition_log::state::LogState;
use crate::segment::{FileKind, SegmentId, dir_of};
use crate::thread_pool::ThreadPool;

/// The files of a batch are written back together, so that their fsyncs share one commit of the file system's journal.
const BATCH_FILES_MAX: usize = 16;
/// Enough to keep all threads busy.
const BATCHES_MIN: usize = 32;

type LogFile = (Arc<Log>, SegmentId, FileKind);

#[derive(Default)]
pub struct DirtyFiles {
    files: Vec<LogFile>,
    dirs: Vec<PathBuf>,
}

impl DirtyFiles {
    pub fn take_from(&mut self, log: &Arc<Log>, state: &mut LogState, with_indexes: bool) {
        self.files.extend(
            state
                .dirty_files(with_indexes)
                .map(|(id, kind)| (log.clone(), id, kind)),
        );
        state.dirty_from = None;
        if std::mem::take(&mut state.has_new_files) {
            self.dirs
                .push(dir_of(log.core.files.partitions(), log.group));
        }
    }

    pub fn sync(&self, core: &Arc<Core>, threads: &ThreadPool) -> Result<(), StorageError> {
        let count = (self.files.len() / BATCHES_MIN).clamp(1, BATCH_FILES_MAX);
        let batches = self.files.chunks(count).map(<[_]>::to_vec);
        threads.try_for_each(batches.collect(), |batch| sync_files(&batch))?;
        let shared = core.clone();
        threads.try_for_each(self.dirs.clone(), move |dir| sync_dir(&shared, &dir))?;
        if !self.dirs.is_empty() {
            sync_dir(core, core.files.partitions())?;
        }
        Ok(())
    }
}

fn sync_dir(core: &Core, dir: &Path) -> Result<(), StorageError> {
    Counters::add(&core.counters.checkpoint_syncs, 1);
    core.files
        .disk()
        .sync_dir(dir)
        .map_err(|e| StorageError::io(CANNOT_SYNC, dir, e))
}

fn sync_files(batch: &[LogFile]) -> Result<(), StorageError> {
    let failed = |(log, id, kind): &LogFile, error| {
        StorageError::io(
            CANNOT_SYNC,
            &log.core.files.path(log.group, *id, *kind),
            error,
        )
    };
    let mut opened = Vec::new();
    for one @ (log, id, kind) in batch {
        match log.core.files.open(log.group, *id, *kind, false) {
            Err(error) if error.kind() == ErrorKind::NotFound => found_missing(log, *id, *kind),
            Err(error) => return Err(failed(one, error)),
            Ok(file) => {
                file.start_write_back(0..u64::MAX);
                opened.push((one, file));
            }
        }
    }
    for (one @ (log, id, kind), file) in opened {
        // Not afterwards: a flush during the fsync has to keep the file open for the next one.
        log.core.files.synced(log.group, *id, *kind);
        Counters::add(&log.core.counters.checkpoint_syncs, 1);
        file.sync_data().map_err(|error| failed(one, error))?;
    }
    Ok(())
}

/// This log is damaged, the others are not. Lookups work without an index.
pub fn found_missing(log: &Log, id: SegmentId, kind: FileKind) {
    let error = StorageError::corrupt(
        &log.core.files.path(log.group, id, kind),
        0,
        "the file is missing",
    );
    if !kind.is_index() && log.lock().note_damage(log.group, id, &error) {
        log.core.damage.notify();
    }
}
