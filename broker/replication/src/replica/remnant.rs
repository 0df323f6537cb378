//! A remnant has the records of a log that a copy has replaced, while the bucket may lack them. It is a log of its own,
//! under an id that no Raft group has, so it counts as a kept log.
//!
//! ```text
//!  bit  62        61..56     55..0
//!       set       a number   the Raft group that the records are from
//! ```
//!
//! Invariant: a remnant is durable before its source is replaced, and no replica ever runs on it.

use std::collections::BTreeSet;
use std::io;

use chronik_storage::{LogEntry, LogEntryPayload, PartitionLog, Storage, StorageError};
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use tokio::sync::watch;

use super::deletion::saved_state;
use super::raft::applied::AppliedState;
use super::raft::stored::write_durably;
use crate::disk::blocking;

const REMNANT_BIT: u64 = 1 << 62;
/// After a restore of the controllers, the ids of Raft groups are times in microseconds, which need 51 bits.
const NUMBER_SHIFT: u32 = 56;
const NUMBERS: u64 = 64;

/// The remnants that were made since the reconciler last took them.
pub type NewRemnants = watch::Sender<BTreeSet<RaftGroupId>>;

pub fn is_remnant(group: RaftGroupId) -> bool {
    group.0 & REMNANT_BIT != 0
}

/// The Raft group whose records the log has.
pub fn source_group(group: RaftGroupId) -> RaftGroupId {
    match is_remnant(group) {
        true => RaftGroupId(group.0 & ((1 << NUMBER_SHIFT) - 1)),
        false => group,
    }
}

/// The end of the records that are known to be committed, in any log. Later ones may be committed too.
pub fn committed_end_offset(log: &PartitionLog) -> Offset {
    if is_remnant(log.group_id()) {
        return saved_state(log).unwrap_or_default().high_watermark;
    }
    let first_offset = |entry: &LogEntry| match entry.payload {
        LogEntryPayload::Batches { base_offset, .. } => Some(base_offset),
        _ => None,
    };
    let log_end = log.log_end_offset();
    entries_after(log, log.committed_index()).map_or(Offset::ZERO, |uncommitted| {
        let first = uncommitted.iter().find_map(first_offset);
        first.map_or(log_end, |first| first.min(log_end))
    })
}

/// Makes a remnant with the log's records. `theirs` is the state of the log's replacement. Returns the end of the
/// records.
pub(super) async fn keep_records(
    log: &PartitionLog,
    storage: &Storage,
    theirs: AppliedState,
    new_remnants: &NewRemnants,
) -> io::Result<Offset> {
    let remnant = begin_remnant(log, storage)?;
    let group = remnant.group_id();
    let mut announcement = RemnantAnnouncement {
        group: Some(group),
        new_remnants,
    };
    let filled = fill_remnant(&remnant, log, theirs).await;
    // The source still has these records, and the next attempt makes another remnant.
    if filled.is_err() {
        let storage = storage.clone();
        run_blocking(move || storage.delete_logs(&[group])).await?;
        announcement.group = None;
    }
    filled.map(|()| remnant.log_end_offset())
}

/// Hands a remnant to the reconciler when it is dropped, also if the remnant is unfinished.
struct RemnantAnnouncement<'a> {
    group: Option<RaftGroupId>,
    new_remnants: &'a NewRemnants,
}

impl Drop for RemnantAnnouncement<'_> {
    fn drop(&mut self) {
        (self.new_remnants).send_if_modified(|all| self.group.is_some_and(|it| all.insert(it)));
    }
}

fn begin_remnant(log: &PartitionLog, storage: &Storage) -> io::Result<PartitionLog> {
    let (source, taken) = (log.group_id(), storage.group_ids());
    let ids = (0..NUMBERS).map(|number| REMNANT_BIT | number << NUMBER_SHIFT | source.0);
    let mut ids = ids
        .map(RaftGroupId)
        .filter(|id| source_group(*id) == source);
    let id = ids.find(|id| !taken.contains(id));
    let id = id.ok_or_else(|| io::Error::other("the partition has too many kept logs"))?;
    let remnant = storage.open_log(id).map_err(io::Error::other)?;
    remnant.set_name(log.name());
    Ok(remnant)
}

/// The remnant shares the files of the committed entries with its source, and gets the later entries as appends.
async fn fill_remnant(
    remnant: &PartitionLog,
    source: &PartitionLog,
    theirs: AppliedState,
) -> io::Result<()> {
    let level = source.cluster_level().get();
    let state = move |high_watermark| {
        let state = AppliedState {
            high_watermark,
            membership: theirs.membership,
            tier: theirs.tier,
            ..AppliedState::default()
        };
        state.encode(level)
    };
    let logs = (remnant.clone(), source.clone());
    run_blocking(move || logs.0.link_segments_of(&logs.1, state)).await?;
    let later = entries_after(source, remnant.committed_index());
    for entry in later.ok_or_else(|| io::Error::other("the log has changed"))? {
        let index = entry.index;
        write_durably(|done| remnant.append(vec![entry], done)).await?;
        // Otherwise it would stay in memory. The saved state says which records were committed.
        remnant.set_committed(index);
    }
    Ok(())
}

/// The entries after the one with this index. `None` if they have left the memory, which only committed ones do.
fn entries_after(log: &PartitionLog, index: Option<u64>) -> Option<Vec<LogEntry>> {
    let first = index.map_or(log.first_index(), |index| index + 1);
    let end = log.last_entry_id().map_or(first, |(last, _)| last + 1);
    log.read_entries_cached(first..end.max(first), usize::MAX)
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> io::Result<T> {
    blocking::spawn(work).await?.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_remnant_names_its_source() {
        let source = RaftGroupId(1_800_000_000_000_000);
        assert_eq!((is_remnant(source), source_group(source)), (false, source));
        let last = RaftGroupId(REMNANT_BIT | (NUMBERS - 1) << NUMBER_SHIFT | source.0);
        assert_eq!((is_remnant(last), source_group(last)), (true, source));
        assert!(i64::try_from(last.0).is_ok());
    }
}
