//! Deletes logs. The flusher makes the deletion durable in the WAL, and the caller then removes the files: that can
//! take seconds, in which other logs have to be flushed.
//!
//! Invariant: until the files of a deleted log are gone, its record stays in the WAL, and its group gets no new log.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use chronik_types::id::RaftGroupId;

use super::LogFlusher;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::partition_log::core::{LogRegistry, StorageCore};
use crate::segment::log_dir;
use crate::transfer::remove_leftover_copy;
use crate::wal::WalRecord;

/// How often a directory is emptied again because new files appeared meanwhile.
const REMOVE_ATTEMPTS_MAX: usize = 100;

impl LogFlusher {
    /// Writes the WAL records that delete the logs. An unfinished copy is removed, whether there is a log or not.
    pub fn delete_logs(&mut self, groups: &[RaftGroupId]) -> Result<(), StorageError> {
        self.core.poison.check()?;
        let mut writes = Vec::with_capacity(groups.len());
        for group in groups.iter().collect::<BTreeSet<_>>() {
            let Some(log) = self.logs.get(*group) else {
                continue;
            };
            let mut state = log.lock();
            state.is_deleted = true;
            let unused = state.next_generation;
            self.core
                .first_generation
                .fetch_max(unused, Ordering::AcqRel);
            self.drop_in_memory_entries(&mut state);
            writes.push((
                *group,
                self.writer
                    .queue_wal_record(WalRecord::delete(*group), false),
            ));
        }
        // Only now, because a copy can be suspended until its log is marked as deleted.
        for group in groups {
            remove_leftover_copy(&self.core, *group);
        }
        for (group, write) in writes {
            let written = self.writer.wait_until_durable(write)?;
            self.logs.remove(group, written.record_number);
            if self.core.incomplete.set_incomplete(group, false) {
                self.core.flusher_queue.request_store_incomplete_marks();
            }
        }
        Ok(())
    }

    /// Writes the deletions before this WAL record again if their logs still have files. Without its record, recovery
    /// would not know that those may be removed.
    pub(super) fn rewrite_deletions_before(&self, record_number: u64) -> Result<(), StorageError> {
        let (_guard, groups) = self.logs.lock_pending_deletions_before(record_number);
        let push = |group| {
            (
                group,
                self.writer
                    .queue_wal_record(WalRecord::delete(group), false),
            )
        };
        let pushed: Vec<_> = groups.into_iter().map(push).collect();
        for (group, write) in pushed {
            let written = self.writer.wait_until_durable(write)?;
            self.logs.remove(group, written.record_number);
        }
        Ok(())
    }
}

/// Removes the files of all deleted logs. Only a full disk leaves the storage usable after a failure.
pub fn finish_deletions(core: &StorageCore, logs: &LogRegistry) -> Result<(), StorageError> {
    let (_guard, groups) = logs.lock_pending_deletions();
    core.poison.check()?;
    groups
        .iter()
        .for_each(|group| core.files.close_log_files(*group));
    if let Err((dir, error)) =
        remove_log_dirs(&**core.files.disk(), core.files.partitions_dir(), &groups)
    {
        let error = StorageError::io("cannot delete", &dir, error);
        return Err(match error.is_out_of_space() {
            true => error,
            false => core.poison.set(&error.to_string()),
        });
    }
    for group in groups {
        // A reader may have opened a file again.
        core.files.close_log_files(group);
        logs.forget_pending_deletion(group);
    }
    Ok(())
}

/// Removes the directories of logs; durable when this returns. An error comes with its directory.
pub fn remove_log_dirs(
    disk: &dyn Disk,
    partitions: &Path,
    groups: &[RaftGroupId],
) -> Result<(), (PathBuf, io::Error)> {
    if groups.is_empty() {
        return Ok(());
    }
    for dir in groups.iter().map(|group| log_dir(partitions, *group)) {
        remove_dir(disk, &dir).map_err(|error| (dir, error))?;
    }
    let synced = disk.sync_dir(partitions);
    synced.map_err(|error| (partitions.to_owned(), error))
}

/// A compaction or a copy beside the log notices the deletion only at its next step, and may create and remove files
/// until then.
fn remove_dir(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let mut attempt = 1;
    loop {
        for name in disk.list(dir)? {
            ignore_not_found(disk.remove_file(&dir.join(name)))?;
        }
        match ignore_not_found(disk.remove_dir(dir)) {
            Err(error)
                if error.kind() == ErrorKind::DirectoryNotEmpty
                    && attempt < REMOVE_ATTEMPTS_MAX =>
            {
                attempt += 1;
            }
            removed => return removed,
        }
    }
}

fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
