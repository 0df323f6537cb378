//! Recovers the storage after a restart from the checkpoint, the segments and the rest of the WAL.
//!
//! Invariant: damage to the files of one log never keeps the storage from opening. A log that may have lost what it had
//! confirmed is durably marked as incomplete before anything is written to the WAL.

mod clean_up;
mod load;
mod set_aside;

pub use set_aside::SetAside;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::Path;

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::id::RaftGroupId;
use uuid::Uuid;

use self::clean_up::{CleanUp, Remains, find_missing};
use self::load::Loader;
use crate::checkpoint::{Checkpoint, GroupCheckpoint};
use crate::config::StorageConfig;
use crate::disk::Disk;
use crate::error::OpenError;
use crate::incomplete::Incomplete;
use crate::partition_log::replay::{Replay, Replayed};
use crate::partition_log::state::LogState;
use crate::segment::open_files::OpenFiles;
use crate::wal::files::path_of;
use crate::wal::recovery::{Frame, WalStart, recover as recover_wal};
use crate::wal::writer::WalPosition;
use crate::wal::{Action, Decoded, WalEnd, WalFiles};

/// Everything that was recovered.
pub struct Recovered {
    pub logs: HashMap<RaftGroupId, LogState>,
    /// Deleted Raft groups, with the number of the WAL record that deleted them.
    pub deleted_at: HashMap<RaftGroupId, u64>,
    pub position: WalPosition,
    pub remains: Remains,
    /// Logs that were cut at a damaged entry, with its index. The WAL does not have that yet.
    pub cuts: Vec<(RaftGroupId, u64)>,
    pub wal_end: WalEnd,
    pub incomplete: Incomplete,
}

impl Recovered {
    /// First generation for new logs: above that of all unfinished copies without a log.
    pub fn first_generation(&self) -> u32 {
        let left = self.remains.unfinished.iter();
        let without_log = left.filter(|(group, _)| !self.logs.contains_key(group));
        let after = without_log.map(|(_, left)| left.generation.saturating_add(1));
        after.max().unwrap_or(0)
    }
}

/// Reads the checkpoint of the storage in `dir`; creates it if the directory is new. Also returns a level that
/// this file and all later ones have at least.
pub fn open_checkpoint(
    disk: &dyn Disk,
    dir: &Path,
    wal_dir: &Path,
    partitions: &Path,
    level: ClusterLevel,
) -> Result<(Checkpoint, ClusterLevel), OpenError> {
    if let Some(checkpoint) = Checkpoint::read(disk, dir)? {
        return Ok((checkpoint, Checkpoint::level_in(disk, dir)?.min(level)));
    }
    for used in [wal_dir, partitions] {
        let names = disk
            .list(used)
            .map_err(|e| OpenError::io("cannot list", used, e))?;
        if !names.is_empty() {
            let file = dir.join("checkpoint");
            let why = "the checkpoint is missing, but there is data".to_owned();
            return Err(OpenError::Corrupt {
                file,
                position: 0,
                why,
            });
        }
    }
    let checkpoint = Checkpoint {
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
    Ok((checkpoint, level))
}

/// Recovers all logs, and cleans up the disk to match them.
pub fn recover(
    config: &StorageConfig,
    files: &OpenFiles,
    wal: &WalFiles,
    checkpoint: Checkpoint,
) -> Result<Recovered, OpenError> {
    let disk = wal.disk();
    let mut replays = Replays::new(checkpoint.groups, config.segment_bytes);
    let mut apply = |number, frame: &Frame, record| replays.apply(number, frame, record);
    let position = recover_wal(disk, wal, checkpoint.storage_id, checkpoint.wal, &mut apply)?;
    let mut logs = replays.finish(wal.dir())?;

    let incomplete = Incomplete::open(disk.clone(), &config.dir)?;
    let wal_end = WalEnd::new(disk.clone(), &config.dir, checkpoint.storage_id);
    let has_lost_frames = report_lost_frames(&wal_end, position, wal.dir());
    if has_lost_frames {
        // Which logs had records in them is lost, too.
        incomplete.set_all();
    }
    find_missing(&**disk, files.partitions(), &mut logs)?;
    let set_aside = SetAside::new(&**disk, &config.dir);
    let is_clean = checkpoint.clean_at_record == Some(position.next_record);
    let mut remains = Remains::default();
    if !is_clean || has_lost_frames || logs.values().any(|log| log.has_leftovers) {
        let clean_up = CleanUp {
            disk: &**disk,
            partitions: files.partitions(),
            set_aside: &set_aside,
            has_lost_frames,
        };
        remains = clean_up.run(&logs, &replays.deleted_at)?;
    }
    for (group, left) in &remains.unfinished {
        if let Some(Replayed { state, .. }) = logs.get_mut(group) {
            let after = left.generation.saturating_add(1);
            state.next_generation = state.next_generation.max(after);
        }
    }
    // After a clean stop the WAL holds little, and the next start would not look for files that were written now.
    let memory_max_bytes = if is_clean {
        usize::MAX
    } else {
        config.memory_max_bytes
    };
    let cuts = Loader::new(files, wal.dir(), &set_aside, memory_max_bytes).run(&mut logs)?;
    for (group, _) in &cuts {
        incomplete.set(*group, true);
    }
    incomplete.store()?;
    if has_lost_frames {
        wal_end.reset(position.next_frame)?;
    }
    set_aside.report();
    Ok(Recovered {
        logs: logs
            .into_iter()
            .map(|(group, log)| (group, log.state))
            .collect(),
        deleted_at: replays.deleted_at,
        position,
        remains,
        cuts,
        wal_end,
        incomplete,
    })
}

/// Returns whether confirmed frames are missing at the end of the WAL.
fn report_lost_frames(end: &WalEnd, found: WalPosition, wal_dir: &Path) -> bool {
    let Some(confirmed) = end.read().filter(|next| *next > found.next_frame) else {
        return false;
    };
    let (sequence, position) = found.last_frame_end.unwrap_or((found.next_sequence, 0));
    tracing::error!(
        file = %path_of(wal_dir, sequence).display(),
        position,
        lost_frames = confirmed - found.next_frame,
        "confirmed writes at the end of the WAL are lost: all logs are marked as incomplete"
    );
    true
}

/// All logs while the WAL is being read.
struct Replays {
    replays: HashMap<RaftGroupId, Replay>,
    deleted_at: HashMap<RaftGroupId, u64>,
    segment_bytes: u64,
}

impl Replays {
    fn new(groups: Vec<GroupCheckpoint>, segment_bytes: u64) -> Self {
        let start = |log: GroupCheckpoint| (log.group, Replay::new(log.into_state(segment_bytes)));
        Replays {
            replays: groups.into_iter().map(start).collect(),
            deleted_at: HashMap::new(),
            segment_bytes,
        }
    }

    fn apply(&mut self, number: u64, frame: &Frame, record: Decoded) {
        let (replays, deleted_at) = (&mut self.replays, &mut self.deleted_at);
        let Decoded { group, action } = record;
        match (action, replays.entry(group)) {
            (Action::Mark, _) => {}
            (Action::Delete, Entry::Occupied(replay)) => {
                // Otherwise the record is about an earlier log of this Raft group, from before the checkpoint.
                if number >= replay.get().state.replay_from_record {
                    replay.remove();
                    deleted_at.insert(group, number);
                }
            }
            (Action::Delete, Entry::Vacant(_)) => {
                deleted_at.insert(group, number);
            }
            (action, Entry::Occupied(mut replay)) => replay.get_mut().apply(number, frame, action),
            (action, Entry::Vacant(vacant)) => {
                let replay_from_record = deleted_at.get(&group).map_or(0, |record| record + 1);
                let state = LogState {
                    replay_from_record,
                    segment_bytes: self.segment_bytes,
                    ..LogState::default()
                };
                vacant
                    .insert(Replay::new(state))
                    .apply(number, frame, action);
            }
        }
    }

    fn finish(&mut self, wal_dir: &Path) -> Result<HashMap<RaftGroupId, Replayed>, OpenError> {
        let finish = |(group, replay): (RaftGroupId, Replay)| {
            let replayed = replay.finish().map_err(|why| OpenError::Corrupt {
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
