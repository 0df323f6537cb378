//! Recovers the storage after a restart from the checkpoint, the segments and the rest of the WAL.
//!
//! Invariant: damage to the files of one log never keeps the storage from opening. A log that may have lost what it had
//! confirmed is durably marked as incomplete before anything is written to the WAL.

mod clean_up;
mod load;
mod set_aside;

pub use set_aside::SetAsideFolder;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::Path;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::RaftGroupId;
use uuid::Uuid;

use self::clean_up::{LeftoverFiles, RecoveryCleanup, record_missing_files};
use self::load::ReplayedBatchLoader;
use crate::checkpoint::{GroupCheckpoint, StorageCheckpoint};
use crate::config::StorageConfig;
use crate::disk::Disk;
use crate::error::StorageOpenError;
use crate::incomplete::IncompleteLogs;
use crate::legacy;
use crate::partition_log::replay::{LogReplay, ReplayedLog};
use crate::partition_log::state::LogState;
use crate::segment::log_dir;
use crate::segment::open_files::SegmentFileCache;
use crate::wal::files::wal_file_path;
use crate::wal::recovery::{RecoveredFrame, WalStart, recover as recover_wal};
use crate::wal::writer::WalPosition;
use crate::wal::{DecodedWalRecord, WalEndFile, WalFiles, WalOperation};

/// Everything that was recovered.
pub struct RecoveredStorage {
    pub logs: HashMap<RaftGroupId, LogState>,
    /// Deleted Raft groups, with the number of the WAL record that deleted them.
    pub deleted_at: HashMap<RaftGroupId, u64>,
    pub position: WalPosition,
    pub leftovers: LeftoverFiles,
    /// Logs that were cut at a damaged entry, with its index. The WAL does not have that yet.
    pub truncations: Vec<(RaftGroupId, u64)>,
    pub wal_end: WalEndFile,
    pub incomplete: IncompleteLogs,
}

impl RecoveredStorage {
    /// First generation for new logs: above that of all unfinished copies without a log.
    pub fn first_generation(&self) -> u32 {
        let copy = self.leftovers.unfinished.iter();
        let without_log = copy.filter(|(group, _)| !self.logs.contains_key(group));
        let after = without_log.map(|(_, copy)| copy.generation.saturating_add(1));
        after.max().unwrap_or(0)
    }
}

/// Reads the checkpoint of the storage in `dir`; creates it if the directory is new.
pub fn open_checkpoint(
    disk: &dyn Disk,
    dir: &Path,
    wal_dir: &Path,
    partitions: &Path,
    level: ClusterLevel,
) -> Result<StorageCheckpoint, StorageOpenError> {
    if let Some(checkpoint) = StorageCheckpoint::read(disk, dir)? {
        legacy::upgrade_checkpoint_file(disk, dir, &checkpoint, level)?;
        return Ok(checkpoint);
    }
    for used in [wal_dir, partitions] {
        let names = disk
            .list(used)
            .map_err(|e| StorageOpenError::io("cannot list", used, e))?;
        if !names.is_empty() {
            let file = dir.join("checkpoint");
            let why = "the checkpoint is missing, but there is data".to_owned();
            return Err(StorageOpenError::Corrupt {
                file,
                position: 0,
                why,
            });
        }
    }
    let checkpoint = StorageCheckpoint {
        storage_id: Uuid::new_v4(),
        wal: WalStart {
            sequence: 1,
            frame: 1,
            record: 1,
            confirmed_frame: 1,
        },
        clean_at_record: Some(1),
        groups: Vec::new(),
    };
    checkpoint.write(disk, dir, level)?;
    Ok(checkpoint)
}

/// Recovers all logs, and cleans up the disk to match them.
pub fn recover(
    config: &StorageConfig,
    files: &SegmentFileCache,
    wal: &WalFiles,
    checkpoint: StorageCheckpoint,
) -> Result<RecoveredStorage, StorageOpenError> {
    let disk = wal.disk();
    let mut replays = WalReplay::new(checkpoint.groups, config.segment_bytes);
    let mut apply =
        |number, frame: &RecoveredFrame, record| replays.replay_record(number, frame, record);
    let position = recover_wal(disk, wal, checkpoint.storage_id, checkpoint.wal, &mut apply)?;
    let mut logs = replays.finish(wal.dir())?;

    let incomplete = IncompleteLogs::open(disk.clone(), &config.dir)?;
    let wal_end = WalEndFile::new(disk.clone(), &config.dir, checkpoint.storage_id);
    let has_lost_frames = report_lost_frames(&wal_end, position, wal.dir());
    if has_lost_frames {
        // Which logs had records in them is lost, too.
        incomplete.mark_all_incomplete();
    }
    record_missing_files(&**disk, files.partitions_dir(), &mut logs)?;
    let set_aside = SetAsideFolder::new(&**disk, &config.dir);
    let is_clean = checkpoint.clean_at_record == Some(position.next_record);
    let mut leftovers = LeftoverFiles::default();
    if !is_clean || has_lost_frames || logs.values().any(|log| log.has_leftovers) {
        let clean_up = RecoveryCleanup {
            disk: &**disk,
            partitions: files.partitions_dir(),
            set_aside: &set_aside,
            has_lost_frames,
        };
        leftovers = clean_up.run(&logs, &replays.deleted_at)?;
    }
    for (group, copy) in &leftovers.unfinished {
        if let Some(ReplayedLog { state, .. }) = logs.get_mut(group) {
            let after = copy.generation.saturating_add(1);
            state.next_generation = state.next_generation.max(after);
        }
    }
    restore_damage(files, &mut logs)?;
    // After a clean stop the WAL holds little, and the next start would not look for files that were written now.
    let memory_max_bytes = if is_clean {
        usize::MAX
    } else {
        config.memory_max_bytes
    };
    let cuts =
        ReplayedBatchLoader::new(files, wal.dir(), &set_aside, memory_max_bytes).run(&mut logs)?;
    for (group, _) in &cuts {
        incomplete.set_incomplete(*group, true);
    }
    incomplete.persist()?;
    if has_lost_frames {
        wal_end.reset(position.next_frame)?;
    }
    set_aside.warn_if_not_empty();
    Ok(RecoveredStorage {
        logs: logs
            .into_iter()
            .map(|(group, log)| (group, log.state))
            .collect(),
        deleted_at: replays.deleted_at,
        position,
        leftovers,
        truncations: cuts,
        wal_end,
        incomplete,
    })
}

/// Call this after the clean-up, which takes damage as a sign that files are missing, and before segments are written.
fn restore_damage(
    files: &SegmentFileCache,
    logs: &mut HashMap<RaftGroupId, ReplayedLog>,
) -> Result<(), StorageOpenError> {
    logs.iter_mut().try_for_each(|(group, log)| {
        let dir = log_dir(files.partitions_dir(), *group);
        let restored = log.state.restore_damage(&**files.disk(), &dir, *group);
        restored.map_err(|e| StorageOpenError::io("cannot list", &dir, e))
    })
}

/// Returns whether confirmed frames are missing at the end of the WAL.
fn report_lost_frames(end: &WalEndFile, found: WalPosition, wal_dir: &Path) -> bool {
    let Some(confirmed) = end.read().filter(|next| *next > found.next_frame) else {
        return false;
    };
    let (sequence, position) = found.last_frame_end.unwrap_or((found.next_sequence, 0));
    tracing::error!(
        file = %wal_file_path(wal_dir, sequence).display(),
        position,
        lost_frames = confirmed - found.next_frame,
        "confirmed writes at the end of the WAL are lost: all logs are marked as incomplete"
    );
    true
}

/// All logs while the WAL is being read.
struct WalReplay {
    replays: HashMap<RaftGroupId, LogReplay>,
    deleted_at: HashMap<RaftGroupId, u64>,
    segment_bytes: u64,
}

impl WalReplay {
    fn new(groups: Vec<GroupCheckpoint>, segment_bytes: u64) -> Self {
        let start =
            |log: GroupCheckpoint| (log.group, LogReplay::new(log.into_state(segment_bytes)));
        WalReplay {
            replays: groups.into_iter().map(start).collect(),
            deleted_at: HashMap::new(),
            segment_bytes,
        }
    }

    fn replay_record(&mut self, number: u64, frame: &RecoveredFrame, record: DecodedWalRecord) {
        let (replays, deleted_at) = (&mut self.replays, &mut self.deleted_at);
        let DecodedWalRecord { group, operation } = record;
        match (operation, replays.entry(group)) {
            (WalOperation::Mark, _) => {}
            (WalOperation::Delete, Entry::Occupied(replay)) => {
                // Otherwise the record is about an earlier log of this Raft group, from before the checkpoint.
                if number >= replay.get().state.replay_from_record {
                    replay.remove();
                    deleted_at.insert(group, number);
                }
            }
            (WalOperation::Delete, Entry::Vacant(_)) => {
                deleted_at.insert(group, number);
            }
            (operation, Entry::Occupied(mut replay)) => {
                replay.get_mut().apply(number, frame, operation)
            }
            (operation, Entry::Vacant(vacant)) => {
                let replay_from_record = deleted_at.get(&group).map_or(0, |record| record + 1);
                let state = LogState {
                    replay_from_record,
                    segment_bytes: self.segment_bytes,
                    ..LogState::default()
                };
                vacant
                    .insert(LogReplay::new(state))
                    .apply(number, frame, operation);
            }
        }
    }

    fn finish(
        &mut self,
        wal_dir: &Path,
    ) -> Result<HashMap<RaftGroupId, ReplayedLog>, StorageOpenError> {
        let finish = |(group, replay): (RaftGroupId, LogReplay)| {
            let replayed = replay.finish().map_err(|why| StorageOpenError::Corrupt {
                file: wal_dir.to_owned(),
                position: 0,
                why: format!("Raft group {group}: {why}"),
            })?;
            Ok((group, replayed))
        };
        std::mem::take(&mut self.replays)
            .into_iter()
            .map(finish)
            .collect()
    }
}
