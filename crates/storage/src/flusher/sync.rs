//! Fsyncs the files and folders that a checkpoint rests on.
//!
//! Invariant: any failure here stops the storage, so a log counts as clean from the moment its files are listed.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::counters::StorageCounters;
use crate::error::{CANNOT_SYNC, StorageError};
use crate::partition_log::SharedLog;
use crate::partition_log::core::StorageCore;
use crate::partition_log::state::LogState;
use crate::segment::{SegmentFileKind, SegmentId, log_dir};
use crate::thread_pool::ThreadPool;

/// The files of a batch are written back together, so that their fsyncs share one commit of the file system's journal.
const BATCH_FILES_MAX: usize = 16;
/// Enough to keep all threads busy.
const BATCHES_MIN: usize = 32;

type LogFile = (Arc<SharedLog>, SegmentId, SegmentFileKind);

#[derive(Default)]
pub struct UnsyncedFiles {
    files: Vec<LogFile>,
    dirs: Vec<PathBuf>,
}

impl UnsyncedFiles {
    pub fn take_dirty_files(
        &mut self,
        log: &Arc<SharedLog>,
        state: &mut LogState,
        with_indexes: bool,
    ) {
        self.files.extend(
            state
                .dirty_files(with_indexes)
                .map(|(id, kind)| (log.clone(), id, kind)),
        );
        state.dirty_from = None;
        if std::mem::take(&mut state.has_new_files) {
            self.dirs
                .push(log_dir(log.core.files.partitions_dir(), log.group));
        }
    }

    pub fn sync(&self, core: &Arc<StorageCore>, threads: &ThreadPool) -> Result<(), StorageError> {
        let count = (self.files.len() / BATCHES_MIN).clamp(1, BATCH_FILES_MAX);
        let batches = self.files.chunks(count).map(<[_]>::to_vec);
        threads.try_for_each(batches.collect(), |batch| sync_files(&batch))?;
        let shared = core.clone();
        threads.try_for_each(self.dirs.clone(), move |dir| sync_dir(&shared, &dir))?;
        if !self.dirs.is_empty() {
            sync_dir(core, core.files.partitions_dir())?;
        }
        Ok(())
    }
}

fn sync_dir(core: &StorageCore, dir: &Path) -> Result<(), StorageError> {
    StorageCounters::add(&core.counters.checkpoint_syncs, 1);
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
            Err(error) if error.kind() == ErrorKind::NotFound => {
                record_missing_file(log, *id, *kind)
            }
            Err(error) => return Err(failed(one, error)),
            Ok(file) => {
                file.start_write_back(0..u64::MAX);
                opened.push((one, file));
            }
        }
    }
    for (one @ (log, id, kind), file) in opened {
        // Not afterwards: a flush during the fsync has to keep the file open for the next one.
        log.core.files.record_synced(log.group, *id, *kind);
        StorageCounters::add(&log.core.counters.checkpoint_syncs, 1);
        file.sync_data().map_err(|error| failed(one, error))?;
    }
    Ok(())
}

/// Marks only this log as damaged. A missing index is no damage, because lookups work without it.
pub fn record_missing_file(log: &SharedLog, id: SegmentId, kind: SegmentFileKind) {
    let error = StorageError::corrupt(
        &log.core.files.path(log.group, id, kind),
        0,
        "the file is missing",
    );
    if !kind.is_index() {
        log.report_damage(log.lock(), id, &error);
    }
}
