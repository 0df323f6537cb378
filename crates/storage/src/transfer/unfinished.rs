//! Unfinished copies of whole logs, which the next start can continue. Each copy has a `description` file beside its
//! segment files, `partitions/<group>/<generation>.copy`.
//!
//! Invariant: a start trusts only the segments whose check the description records. A check is recorded after the
//! segment's fsync, and is durably gone from the description before the segment's files can change again. Nothing else
//! is fsynced for a start: without a description the copy starts again, and without a record the segment is read again.

use std::collections::{HashMap, HashSet};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_types::id::RaftGroupId;

use super::description;
use crate::disk::{Disk, read_whole_file};
use crate::error::StorageError;
use crate::manifest::{LogManifest, ManifestSegment, SegmentFile};
use crate::partition_log::core::StorageCore;
use crate::partition_log::remover::FileRemoval;
use crate::segment::{Segment, SegmentFileKind, file_name, log_dir};
use crate::unfinished::{IncomingSegment, PartialCopy, ReceivedBytes};

const EXTENSION: &str = ".copy";
/// Added to the name of a description while it is being written.
const NEW_SUFFIX: &str = "-new";

/// Exists while files are written that no log refers to yet. The process may end before it removes them,
/// so the next start looks for them if the storage is closed meanwhile.
pub struct UnfinishedFilesGuard(Arc<StorageCore>);

impl UnfinishedFilesGuard {
    pub fn begin(core: &Arc<StorageCore>) -> Result<UnfinishedFilesGuard, StorageError> {
        register_copy(core)?;
        Ok(UnfinishedFilesGuard(core.clone()))
    }
}

impl Drop for UnfinishedFilesGuard {
    fn drop(&mut self) {
        self.0.unfinished.decrement_count();
    }
}

/// Call this once for a copy that is to have a description; `remove_description` ends it.
pub fn register_copy(core: &StorageCore) -> Result<(), StorageError> {
    core.unfinished.increment_count();
    // First the copy is counted, then the WAL must still be open. If the storage is closed later,
    // its last checkpoint includes the count, and the next start looks for the files. If it was
    // closed before, the next start would not, so the copy must not begin.
    core.wal
        .check_open()
        .inspect_err(|_| core.unfinished.decrement_count())
}

/// Writes the description of a copy to the disk, or replaces it. With `is_durable`, no crash brings back an earlier
/// one. Returns the position for `record_check`, if the cluster level allows that.
pub fn write_description(
    core: &StorageCore,
    (group, generation): (RaftGroupId, u32),
    (manifest, checked): (&LogManifest, &[Segment]),
    is_durable: bool,
) -> Result<Option<u64>, StorageError> {
    core.poison.check()?;
    let path = description_path(core, group, generation);
    let temporary = path.with_file_name(description_name(generation) + NEW_SUFFIX);
    let (disk, level) = (core.files.disk(), core.level.get());
    let bytes = description::encode(generation, manifest, checked, level);
    let write = || -> io::Result<()> {
        let file = disk.open(&temporary, true)?;
        file.set_size(0)?;
        file.write_at(&[IoSlice::new(&bytes)], 0)?;
        if is_durable {
            // After a failure, the file is removed, so nothing depends on what reached the disk.
            file.sync_data()?;
        }
        // The earlier description stays until the new one is complete.
        disk.rename(&temporary, &path)
    };
    write().map_err(|error| {
        let _ = disk.remove_file(&temporary);
        core.handle_write_error(&path, error)
    })?;
    if is_durable {
        sync_log_dir(core, group)?;
    }
    Ok(description::records_checks(level).then_some(bytes.len() as u64))
}

/// Appends a segment that was checked and fsynced to the description, which ends at `end`. A failure only makes the
/// next start read the segment again.
pub fn record_check(core: &StorageCore, group: RaftGroupId, segment: &Segment, end: &mut u64) {
    let path = description_path(core, group, segment.generation);
    let record = description::encode_check(segment);
    let file = core.files.disk().open(&path, false);
    match file.and_then(|file| file.write_at(&[IoSlice::new(&record)], *end)) {
        Ok(()) => *end += record.len() as u64,
        Err(error) => {
            tracing::debug!(file = %path.display(), %error, "the check of a copied segment is not recorded");
        }
    }
}

/// Removes the description after an fsync of the copy has failed: what the next start would read
/// may not be on the disk, and another fsync would not report it.
pub fn invalidate_description(core: &StorageCore, group: RaftGroupId, generation: u32) {
    let path = description_path(core, group, generation);
    match core.files.disk().remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(file = %path.display(), %error, "cannot delete the description of an unfinished copy");
        }
        _ => {}
    }
}

/// Removes the description, because the copy is complete or its files are gone.
pub fn remove_description(core: &StorageCore, group: RaftGroupId, generation: u32) {
    let path = description_path(core, group, generation);
    match core.files.disk().remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            // The copy still counts, so that the next start looks for its description.
            tracing::warn!(file = %path.display(), %error, "cannot delete the description of an unfinished copy");
        }
        _ => {
            core.unfinished.decrement_count();
        }
    }
}

/// Removes the description of a copy that is given up. The next process may use its generation again, so recorded
/// checks must not return after a crash.
pub fn discard_description(
    core: &StorageCore,
    (group, generation): (RaftGroupId, u32),
    has_recorded_checks: bool,
) {
    remove_description(core, group, generation);
    if has_recorded_checks {
        // Either the directory is gone with its log, or the failure has stopped the storage.
        drop(sync_log_dir(core, group));
    }
}

fn sync_log_dir(core: &StorageCore, group: RaftGroupId) -> Result<(), StorageError> {
    let dir = log_dir(core.files.partitions_dir(), group);
    let synced = core.files.disk().sync_dir(&dir);
    synced.map_err(|error| core.handle_sync_error(&dir, error))
}

/// Removes the Raft group's unfinished copy, unless an installer has continued it.
pub fn remove_leftover_copy(core: &StorageCore, group: RaftGroupId) {
    let Some(copy) = core.unfinished.take_leftover_copy(group) else {
        return;
    };
    for segment in &copy.manifest.segments {
        core.queue_file_removal(FileRemoval::Leftover(group, segment.id(copy.generation)));
    }
    discard_description(core, (group, copy.generation), copy.has_recorded_checks);
}

/// Finds the unfinished copy of a whole log in this directory, and removes its files from `names`.
/// Copies whose generation `is_taken` are complete or outdated. Of several others,
/// the last one counts. A copy of which nothing was received is ignored.
pub fn find_leftover_copy(
    disk: &dyn Disk,
    dir: &Path,
    names: &mut Vec<String>,
    is_taken: impl Fn(u32) -> bool,
) -> io::Result<Option<PartialCopy>> {
    let generations = names.iter().filter_map(|name| parse_generation(name));
    let mut generations: Vec<u32> = generations.filter(|g| !is_taken(*g)).collect();
    generations.sort_unstable();
    let whole = generations.into_iter().rev().find_map(|generation| {
        // A description that cannot be read counts as missing.
        let bytes = read_whole_file(disk, &dir.join(description_name(generation))).ok()?;
        Some((generation, description::decode(&bytes, generation)?))
    });
    let Some((generation, (manifest, checked))) = whole else {
        return Ok(None);
    };
    let key = |segment: &Segment| (segment.base_offset, segment.first_index);
    let checked: HashMap<_, _> = checked.into_iter().map(|it| (key(&it), it)).collect();
    let mut kept = HashSet::from([description_name(generation)]);
    let find = |described: &ManifestSegment| {
        let checked = checked.get(&key(&described.to_segment(generation)));
        find_segment(disk, dir, (described, generation), checked, &mut kept)
    };
    let copy = PartialCopy {
        generation,
        segments: manifest
            .segments
            .iter()
            .map(find)
            .collect::<io::Result<_>>()?,
        manifest,
        // Even if this description has none, the rename that replaced an earlier one may not be durable.
        has_recorded_checks: true,
    };
    if copy.total_bytes() == 0 {
        return Ok(None);
    }
    names.retain(|name| !kept.contains(name));
    Ok(Some(copy))
}

/// What the directory has of a segment. Adds the names of the files that can be used to `kept`.
fn find_segment(
    disk: &dyn Disk,
    dir: &Path,
    (described, generation): (&ManifestSegment, u32),
    checked: Option<&Segment>,
    kept: &mut HashSet<String>,
) -> io::Result<IncomingSegment> {
    let name = |kind| file_name(described.id(generation), kind);
    let size = |kind| Ok::<_, io::Error>(disk.file_size(&dir.join(name(kind)))?.unwrap_or(0));
    let mut received = ReceivedBytes::default();
    for file in SegmentFile::BOTH {
        let size = size(file.kind())?;
        // A longer file belongs to a description that was lost.
        if size > 0 && size <= described.file_bytes(file) {
            *received.file_bytes_mut(file) = size;
            kept.insert(name(file.kind()));
        }
    }
    let is_whole = received == ReceivedBytes::whole_segment(described);
    let mut checked = checked.copied().filter(|_| is_whole);
    // The content of the files is durable, but a crash may have lost their names.
    for kind in SegmentFileKind::ALL {
        if let Some(segment) = checked
            && size(kind)? != segment.file_bytes(kind)
        {
            checked = None;
        }
    }
    if checked.is_some() {
        kept.extend(SegmentFileKind::ALL.map(name));
    }
    Ok(IncomingSegment {
        received,
        unsynced_bytes: 0,
        checked,
        is_inherited: checked.is_none() && received.total_bytes() > 0,
    })
}

/// Whether a file of this name is the description of a copy, complete or not.
pub fn is_copy_description_file(name: &str) -> bool {
    let name = name.strip_suffix(NEW_SUFFIX).unwrap_or(name);
    parse_generation(name).is_some()
}

fn parse_generation(name: &str) -> Option<u32> {
    let generation = name.strip_suffix(EXTENSION)?.parse().ok()?;
    // Accept only names that `description_name` writes.
    (description_name(generation) == name).then_some(generation)
}

fn description_name(generation: u32) -> String {
    format!("{generation}{EXTENSION}")
}

fn description_path(core: &StorageCore, group: RaftGroupId, generation: u32) -> PathBuf {
    log_dir(core.files.partitions_dir(), group).join(description_name(generation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_round_trip_and_other_names_are_ignored() {
        for generation in [0, 1, 77, u32::MAX] {
            assert_eq!(
                parse_generation(&description_name(generation)),
                Some(generation)
            );
            assert!(is_copy_description_file(
                &(description_name(generation) + NEW_SUFFIX)
            ));
        }
        for other in [
            "copy",
            ".copy",
            "01.copy",
            "+1.copy",
            "4294967296.copy",
            "1.log",
        ] {
            assert_eq!(parse_generation(other), None, "{other}");
        }
    }
}
