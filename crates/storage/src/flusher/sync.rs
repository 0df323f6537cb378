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

#[derive(Default)]
pub struct DirtyFiles {
    files: Vec<(Arc<Log>, SegmentId, FileKind)>,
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
        threads.try_for_each(self.files.clone(), |(log, id, kind)| {
            sync_file(&log, id, kind)
        })?;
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

fn sync_file(log: &Log, id: SegmentId, kind: FileKind) -> Result<(), StorageError> {
    let files = &log.core.files;
    let failed = |e| StorageError::io(CANNOT_SYNC, &files.path(log.group, id, kind), e);
    let file = match files.open(log.group, id, kind, false) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            found_missing(log, id, kind);
            return Ok(());
        }
        file => file.map_err(failed)?,
    };
    // Not afterwards: a flush during the fsync has to keep the file open for the next one.
    files.synced(log.group, id, kind);
    Counters::add(&log.core.counters.checkpoint_syncs, 1);
    file.sync_data().map_err(failed)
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
