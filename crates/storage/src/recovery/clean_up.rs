//! Makes the files of the logs match what was replayed.
//!
//! Invariant: segments are truncated to the sizes in the checkpoint or in a later WAL record, because only those are
//! known to be fsynced; everything later is still in the WAL, or prewritten, and then it stays. Other files are left
//! over from a flush, a copy, a compaction or a recorded deletion. That holds only if the WAL and the log are whole.
//! Otherwise such bytes may be the last copy of records, and are set aside.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::path::Path;

use chronik_types::id::RaftGroupId;

use super::set_aside::SetAsideFolder;
use crate::disk::Disk;
use crate::error::{StorageError, StorageOpenError};
use crate::flusher::remove_log_dirs;
use crate::partition_log::replay::{BatchFile, BatchLocation, ReplayedLog};
use crate::segment::{Segment, SegmentFileKind, SegmentId, file_name, log_dir, parse_file_name};
use crate::transfer::{find_leftover_copy, is_copy_description_file};
use crate::unfinished::PartialCopy;

pub struct RecoveryCleanup<'a> {
    pub disk: &'a dyn Disk,
    pub partitions: &'a Path,
    pub set_aside: &'a SetAsideFolder<'a>,
    pub has_lost_frames: bool,
}

/// The files that a clean-up has left on the disk.
#[derive(Default)]
pub struct LeftoverFiles {
    /// At most one copy for each Raft group.
    pub unfinished: HashMap<RaftGroupId, PartialCopy>,
    /// Segments that have left their logs. There may be thousands, so the start does not wait for their removal.
    pub superseded: BTreeSet<(RaftGroupId, SegmentId)>,
}

impl RecoveryCleanup<'_> {
    pub fn run(
        &self,
        logs: &HashMap<RaftGroupId, ReplayedLog>,
        deleted_at: &HashMap<RaftGroupId, u64>,
    ) -> Result<LeftoverFiles, StorageOpenError> {
        let (disk, partitions) = (self.disk, self.partitions);
        // Lost frames may have started a new log of a deleted group.
        let is_gone = |group: &RaftGroupId| !logs.contains_key(group) && !self.has_lost_frames;
        let deleted: Vec<_> = deleted_at.keys().copied().filter(is_gone).collect();
        remove_log_dirs(disk, partitions, &deleted)
            .map_err(|(dir, e)| StorageOpenError::io("cannot delete", &dir, e))?;
        let list = |dir: &Path| {
            disk.list(dir)
                .map_err(|e| StorageOpenError::io("cannot list", dir, e))
        };
        let mut leftovers = LeftoverFiles::default();
        for group in list(partitions)?
            .iter()
            .filter_map(|name| name.parse().ok().map(RaftGroupId))
        {
            let dir = log_dir(partitions, group);
            let mut names = list(&dir)?;
            let log = logs.get(&group);
            // A compaction of the old log may have taken later generations while the copy was made.
            let is_taken = |generation| {
                log.is_some_and(|ReplayedLog { state, .. }| {
                    generation <= state.generation
                        || state.segments.iter().any(|it| it.generation == generation)
                })
            };
            let copy = find_leftover_copy(disk, &dir, &mut names, is_taken).map_err(|e| {
                StorageOpenError::io("cannot look for an unfinished copy in", &dir, e)
            })?;
            // Removing a segment takes all its files, but the copy keeps some of them.
            let is_of_copy = |id: SegmentId| {
                copy.as_ref()
                    .is_some_and(|it| it.generation == id.generation)
            };
            for name in names {
                let path = dir.join(&name);
                let done = match (parse_file_name(&name), log) {
                    (Some((id, _)), Some(log))
                        if !is_of_copy(id) && self.is_segment_superseded(id, log) =>
                    {
                        leftovers.superseded.insert((group, id));
                        Ok(())
                    }
                    (Some((id, kind)), Some(log)) => {
                        self.truncate_to_recorded_size(group, &path, id, kind, log)
                    }
                    // A copy for a log that was never created has a generation.
                    (Some((id, kind)), None) => {
                        self.remove_or_set_aside(group, &path, kind, id.generation > 0)
                    }
                    // It must not return after a crash, and vouch for a later copy with the same generation.
                    (None, _) if is_copy_description_file(&name) => {
                        disk.remove_file(&path).and_then(|()| disk.sync_dir(&dir))
                    }
                    (None, _) => Ok(()),
                };
                done.map_err(|e| StorageOpenError::io("cannot clean up", &path, e))?;
            }
            if let Some(copy) = copy {
                tracing::info!(
                    raft_group_id = %group,
                    bytes = copy.total_bytes(),
                    "found an unfinished copy of a log; its files are kept"
                );
                leftovers.unfinished.insert(group, copy);
            } else if log.is_none() && list(&dir)?.is_empty() {
                disk.remove_dir(&dir)
                    .map_err(|e| StorageOpenError::io("cannot remove", &dir, e))?;
            }
        }
        Ok(leftovers)
    }

    /// Whether the segment is a leftover whose name the log cannot use again.
    fn is_segment_superseded(
        &self,
        id: SegmentId,
        ReplayedLog { state, .. }: &ReplayedLog,
    ) -> bool {
        !self.has_lost_frames
            && state.damage().is_none()
            && id.base_offset < state.flushed_offset()
            && id.generation < state.next_generation
            && !state.segment_has_prewrites(id)
            && state
                .segments
                .binary_search_by_key(&id, Segment::id)
                .is_err()
    }

    /// Truncates a file to the size that the log has for it.
    fn truncate_to_recorded_size(
        &self,
        group: RaftGroupId,
        path: &Path,
        id: SegmentId,
        kind: SegmentFileKind,
        log: &ReplayedLog,
    ) -> io::Result<()> {
        let segments = &log.state.segments;
        let at = segments.binary_search_by_key(&id, Segment::id);
        let recorded = at.map_or(0, |at| segments[at].file_bytes(kind));
        let is_prewritten = kind == SegmentFileKind::Log && log.state.segment_has_prewrites(id);
        if recorded == 0 && !is_prewritten {
            // If files of the log are missing, this one may have replaced them.
            return self.remove_or_set_aside(group, path, kind, log.state.damage().is_none());
        }
        let file = self.disk.open(path, false)?;
        let mut expected = recorded;
        if kind == SegmentFileKind::Log && file.size()? > recorded {
            let mut replayed = recorded + log.batch_bytes();
            let is_here = |at: &BatchLocation| at.file == BatchFile::Prewritten(id);
            if let Some(last) = log.locations.iter().rposition(is_here) {
                expected = log.locations[last].end().max(recorded);
                let later = log
                    .locations
                    .range(last + 1..)
                    .map(|at| u64::from(at.length));
                replayed = expected + later.sum::<u64>();
            }
            if self.has_lost_frames {
                self.set_aside.copy_file_tail(group, path, replayed)?;
            }
        }
        if file.size()? > expected {
            file.set_size(expected)?;
        }
        Ok(())
    }

    fn remove_or_set_aside(
        &self,
        group: RaftGroupId,
        path: &Path,
        kind: SegmentFileKind,
        is_leftover: bool,
    ) -> io::Result<()> {
        if kind.is_index() || (is_leftover && !self.has_lost_frames) {
            self.disk.remove_file(path)
        } else {
            self.set_aside.move_file(group, path)
        }
    }
}

/// Checks that all segment files exist and are long enough. A log with a missing or short file is
/// opened as damaged; other logs are not affected.
pub fn record_missing_files(
    disk: &dyn Disk,
    partitions: &Path,
    logs: &mut HashMap<RaftGroupId, ReplayedLog>,
) -> Result<(), StorageOpenError> {
    for (group, ReplayedLog { state, .. }) in logs {
        for at in 0..state.segments.len() {
            let segment = state.segments[at];
            for kind in [SegmentFileKind::Log, SegmentFileKind::Sidecar] {
                let expected = segment.file_bytes(kind);
                if expected == 0 {
                    continue;
                }
                let path = log_dir(partitions, *group).join(file_name(segment.id(), kind));
                let size = disk
                    .file_size(&path)
                    .map_err(|e| StorageOpenError::io("cannot get the size of", &path, e))?;
                let why = match size {
                    None => "the file is missing",
                    Some(size) if size < expected => "the file is shorter than it was",
                    Some(_) => continue,
                };
                let position = size.unwrap_or(0);
                let error = StorageError::corrupt(&path, position, why);
                state.record_damage(*group, segment.id(), &error);
                // Seal the last segment: nothing may be written behind a hole. But prewritten entries have to stay
                // in it.
                let active = state.active_segment();
                let may_seal =
                    active.is_some_and(|active| !state.segment_has_prewrites(active.id()));
                if let Some(last) = state
                    .segments
                    .last_mut()
                    .filter(|last| last.log_bytes > 0 && may_seal)
                {
                    last.is_sealed = true;
                }
            }
        }
    }
    Ok(())
}
