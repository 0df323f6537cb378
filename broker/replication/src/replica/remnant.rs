//! A remnant has the records of a log that a copy has replaced, while the bucket may lack them. It is a log of its own,
//! under an id that no Raft group has, so every release treats it as a kept log.
//!
//! ```text
//!  bit  62        61..56     55..0
//!       set       a number   the Raft group that the records are from
//! ```
//!
//! Invariant: a remnant is durable before its source is replaced, and no replica ever runs on it.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use chronik_storage::{
    LogCopyInstaller, LogEntry, LogEntryPayload, LogManifest, PartitionLog, SegmentFile, Storage,
    StorageError,
};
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
const CHUNK_BYTES: usize = 1 << 20;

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

/// Copies the log's records into a remnant, or into several if damaged segments lie between them. `theirs` is the state
/// of the log's replacement. Returns the end of the records.
pub(super) async fn keep_records(
    log: &PartitionLog,
    storage: &Storage,
    theirs: AppliedState,
    new_remnants: &NewRemnants,
) -> io::Result<Offset> {
    let mut writer = RemnantWriter {
        source: log.clone(),
        storage: storage.clone(),
        new_remnants,
        made: Vec::new(),
    };
    let written = writer.write_all(theirs).await;
    // The source still has these records, and the next attempt needs the room.
    if written.is_err() {
        writer.delete_last(writer.made.len()).await?;
    }
    written
}

/// It hands its remnants to the reconciler when it is dropped, also if they are unfinished.
struct RemnantWriter<'a> {
    source: PartitionLog,
    storage: Storage,
    new_remnants: &'a NewRemnants,
    made: Vec<RaftGroupId>,
}

impl RemnantWriter<'_> {
    async fn write_all(&mut self, theirs: AppliedState) -> io::Result<Offset> {
        let source = self.source.clone();
        let size_bytes = usize::try_from(source.disk_bytes()).unwrap_or(usize::MAX);
        source
            .check_disk_space(size_bytes)
            .map_err(io::Error::other)?;
        let committed = source.committed_index();
        let uncommitted = entries_after(&source, committed);
        let uncommitted = uncommitted.ok_or_else(|| io::Error::other("the log has changed"))?;
        let remnant = match committed {
            Some(index) => {
                let describe = move || source.build_manifest(Offset::ZERO, index, &[]);
                let manifest = run_blocking(describe).await?;
                let state = AppliedState {
                    high_watermark: manifest.next_offset,
                    membership: theirs.membership,
                    tier: theirs.tier,
                    ..AppliedState::default()
                };
                let state = state.encode(self.storage.cluster_level().get());
                self.copy_segments(manifest, state).await?
            }
            None => self.begin_remnant()?,
        };
        for entry in uncommitted {
            let index = entry.index;
            write_durably(|done| remnant.append(vec![entry], done)).await?;
            // Otherwise it would stay in memory. The saved state says which records were committed.
            remnant.set_committed(index);
        }
        Ok(remnant.log_end_offset())
    }

    /// Returns the remnant that ends where the manifest does.
    async fn copy_segments(
        &mut self,
        mut manifest: LogManifest,
        state: Bytes,
    ) -> io::Result<PartitionLog> {
        loop {
            let (remnant, source) = (self.begin_remnant()?, self.source.clone());
            let (target, mut rest, state) = (remnant.clone(), manifest, state.clone());
            let copy = move || {
                let mut installer = target.begin_install(rest.clone())?;
                let Some(damaged) = copy_until_damage(&source, &installer)? else {
                    return installer.commit(state).map(|()| None);
                };
                if let Some(before) = manifest_before(&rest, damaged) {
                    installer = installer.resume_with_manifest(before)?;
                    installer.commit(state)?;
                }
                rest.log_start_offset = rest.segments[damaged].next_offset;
                rest.segments.drain(..=damaged);
                Ok(Some(rest))
            };
            match run_blocking(copy).await? {
                Some(rest) => manifest = rest,
                None => return Ok(remnant),
            }
            if remnant.last_entry_id().is_none() {
                self.delete_last(1).await?;
            }
        }
    }

    fn begin_remnant(&mut self) -> io::Result<PartitionLog> {
        let (source, taken) = (self.source.group_id(), self.storage.group_ids());
        let ids = (0..NUMBERS).map(|number| REMNANT_BIT | number << NUMBER_SHIFT | source.0);
        let mut ids = ids
            .map(RaftGroupId)
            .filter(|id| source_group(*id) == source);
        let id = ids.find(|id| !taken.contains(id));
        let id = id.ok_or_else(|| io::Error::other("the partition has too many kept logs"))?;
        let remnant = self.storage.open_log(id).map_err(io::Error::other)?;
        remnant.set_name(self.source.name());
        self.made.push(id);
        Ok(remnant)
    }

    async fn delete_last(&mut self, count: usize) -> io::Result<()> {
        let kept_count = self.made.len() - count;
        let (storage, groups) = (self.storage.clone(), self.made[kept_count..].to_vec());
        if count > 0 {
            run_blocking(move || storage.delete_logs(&groups)).await?;
        }
        self.made.truncate(kept_count);
        Ok(())
    }
}

impl Drop for RemnantWriter<'_> {
    fn drop(&mut self) {
        self.new_remnants.send_if_modified(|all| {
            all.extend(&self.made);
            !self.made.is_empty()
        });
    }
}

/// The entries after the one with this index. `None` if they have left the memory, which only committed ones do.
fn entries_after(log: &PartitionLog, index: Option<u64>) -> Option<Vec<LogEntry>> {
    let first = index.map_or(log.first_index(), |index| index + 1);
    let end = log.last_entry_id().map_or(first, |(last, _)| last + 1);
    log.read_entries_cached(first..end.max(first), usize::MAX)
}

/// Returns the position of the first segment that is damaged, if there is one.
fn copy_until_damage(
    source: &PartitionLog,
    installer: &LogCopyInstaller,
) -> Result<Option<usize>, StorageError> {
    for (at, segment) in installer.manifest().segments.iter().enumerate() {
        let copy = || {
            let files = source.segment_source(&segment.into())?;
            for file in SegmentFile::BOTH {
                while let position = installer.received_file_bytes(at, file)
                    && let bytes = files.read_chunk(file, position, CHUNK_BYTES)?
                    && !bytes.is_empty()
                {
                    installer.write(at, file, position, &bytes)?;
                }
            }
            match installer.check_segment(at) {
                // Only the source's own damage is a reason to leave a segment out.
                Err(StorageError::Corrupt { .. }) => {
                    files.verify().and(Err(StorageError::Unavailable))
                }
                checked => checked,
            }
        };
        match copy() {
            Err(StorageError::Corrupt { .. }) => return Ok(Some(at)),
            copied => copied?,
        }
    }
    Ok(None)
}

/// The manifest of the segments before the one at this position. `None` if there are none.
fn manifest_before(manifest: &LogManifest, at: usize) -> Option<LogManifest> {
    let mut before = manifest.clone();
    before.segments.truncate(at);
    let last = *before.segments.last()?;
    before.next_offset = last.next_offset;
    before.cleaned_offset = before.cleaned_offset.min(last.next_offset);
    before.last_index = last.next_index - 1;
    before.last_term = manifest.term_at(before.last_index)?;
    (before.term_starts).retain(|start| start.first_index < last.next_index);
    Some(before)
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
