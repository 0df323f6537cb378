//! Rebuilds a log's state from WAL records, on top of the checkpoint.
//!
//! Invariant: replay gives exactly the state that the same operations gave before the crash.
//! Entries that are already in segments are skipped, so replaying twice changes nothing. Batches stay on the
//! disk until `recovery::load` reads them, because the WAL may hold more than fits into memory.

use std::collections::VecDeque;

use bytes::Bytes;
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use chronik_types::record_batch::crc32c;

use super::replacement::SegmentReplacement;
use super::state::{LogState, TailEntry};
use super::write::check_batches;
use crate::checkpoint::GroupCheckpoint;
use crate::entry::{LastPurgedEntry, LogEntry, LogEntryPayload, SavedReplicaState};
use crate::segment::SegmentId;
use crate::timestamp_window::EntryTimestamps;
use crate::wal::recovery::RecoveredFrame;
use crate::wal::{PrewriteReference, WalOperation};

/// Where the batches of a replayed entry are.
#[derive(Debug, Clone, Copy)]
pub struct BatchLocation {
    pub index: u64,
    pub file: BatchFile,
    pub position: u64,
    pub length: u32,
    pub crc: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchFile {
    Wal { sequence: u64 },
    Prewritten(SegmentId),
}

impl BatchLocation {
    /// `None` for an entry without batches.
    fn for_entry(
        entry: &LogEntry,
        reference: Option<PrewriteReference>,
        frame: &RecoveredFrame,
    ) -> Result<Option<BatchLocation>, String> {
        let LogEntryPayload::Batches {
            bytes,
            base_offset,
            next_offset,
        } = &entry.payload
        else {
            return Ok(None);
        };
        let (file, position, length, crc) = match reference {
            Some(to) => (
                BatchFile::Prewritten(to.segment),
                to.position,
                to.length,
                to.crc,
            ),
            None => {
                check_batches(bytes, *base_offset, *next_offset)?;
                let sequence = frame.file_sequence;
                (
                    BatchFile::Wal { sequence },
                    frame.payload_file_position(bytes),
                    bytes.len() as u32,
                    crc32c(bytes),
                )
            }
        };
        Ok(Some(BatchLocation {
            index: entry.index,
            file,
            position,
            length,
            crc,
        }))
    }

    pub fn is_prewritten(&self) -> bool {
        matches!(self.file, BatchFile::Prewritten(_))
    }

    pub fn end(&self) -> u64 {
        self.position.saturating_add(u64::from(self.length))
    }
}

/// A log while the WAL is being read.
#[derive(Debug)]
pub struct LogReplay {
    pub state: LogState,
    /// Why the records cannot be those of this log. It is no error if the log was deleted later:
    /// the WAL may still have the last records of a deleted log, but not its first ones.
    damage: Option<String>,
    discontinuity: Option<Discontinuity>,
    locations: VecDeque<BatchLocation>,
    now_ms: i64,
}

/// A log after its last record.
pub struct ReplayedLog {
    pub state: LogState,
    /// The locations of all entries with batches that are in no segment, in order. In `state`, they have no bytes yet.
    pub locations: VecDeque<BatchLocation>,
    /// Some segments are no longer needed, and their files may still exist.
    pub has_leftovers: bool,
}

impl ReplayedLog {
    /// Bytes of the batches that are in no segment.
    pub fn batch_bytes(&self) -> u64 {
        self.locations
            .iter()
            .map(|location| u64::from(location.length))
            .sum()
    }
}

/// The first entry that does not continue the log. It and later ones are left out. That is no error if they were
/// truncated later: the segments may already have the entries that replaced some of them.
#[derive(Debug)]
struct Discontinuity {
    /// The log is complete below this index.
    index: u64,
    why: String,
}

impl LogReplay {
    pub fn new(state: LogState) -> Self {
        LogReplay {
            state,
            damage: None,
            discontinuity: None,
            locations: VecDeque::new(),
            now_ms: now_ms(),
        }
    }

    /// Applies one record of the Raft group. `Delete` and `Mark` have no effect here.
    pub fn apply(&mut self, record_number: u64, frame: &RecoveredFrame, operation: WalOperation) {
        if record_number < self.state.replay_from_record {
            return;
        }
        if let WalOperation::Install(content) = &operation {
            self.apply_install(record_number, content);
            return;
        }
        if self.damage.is_some() {
            return;
        }
        match operation {
            WalOperation::Entries {
                relocated,
                committed_next,
                entries,
            } => {
                for (entry, reference) in entries {
                    if self.discontinuity.is_some() {
                        break;
                    }
                    let index = entry.index.min(self.state.next_index());
                    let applied = self.apply_entry(relocated, frame, entry, reference);
                    self.discontinuity = applied.err().map(|why| Discontinuity { index, why });
                }
                self.state.committed_next = self.state.committed_next.max(committed_next);
            }
            WalOperation::Vote(vote) => self.state.vote = Some(Bytes::copy_from_slice(&vote)),
            WalOperation::Truncate { next } => {
                self.discontinuity
                    .take_if(|discontinuity| next <= discontinuity.index);
                let next = next
                    .max(self.state.flushed_next)
                    .max(self.state.first_index);
                self.state.truncate_from(next);
                let kept = self.locations.partition_point(|at| at.index < next);
                self.locations.truncate(kept);
            }
            WalOperation::Purge {
                purged,
                state_index,
                state,
            } => self.apply_purge(purged, state_index, &state),
            WalOperation::LogStart(offset) => {
                self.state.log_start = self.state.log_start.max(offset);
            }
            WalOperation::Replace(body) => match SegmentReplacement::decode(&body) {
                Some(replacement) => {
                    // No effect if the checkpoint has it already.
                    self.state.apply_replacement(&replacement);
                }
                None => self.damage = Some(format!("record {record_number} is not valid")),
            },
            WalOperation::Segments(body) => {
                if GroupCheckpoint::decode_with_version(&body)
                    .and_then(|synced| self.apply_segments(synced))
                    .is_none()
                {
                    self.damage = Some(format!("record {record_number} is not valid"));
                }
            }
            WalOperation::Delete | WalOperation::Mark | WalOperation::Install(_) => {}
        }
    }

    /// Replaces the log's content. Earlier records no longer matter, even invalid ones.
    fn apply_install(&mut self, record_number: u64, content: &Bytes) {
        let Some(content) = GroupCheckpoint::decode_with_version(content) else {
            self.damage = Some(format!("record {record_number} is not valid"));
            return;
        };
        (self.damage, self.discontinuity) = (None, None);
        self.locations.clear();
        let new = content.into_state(self.state.segment_bytes);
        self.state.replace_content(new);
        // A later checkpoint may have this content while the WAL still has the records before it: skip them.
        self.state.replay_from_record = record_number.saturating_add(1);
    }

    /// Takes the segments in place of the entries that they hold. `None` if they do not fit the log.
    fn apply_segments(&mut self, synced: GroupCheckpoint) -> Option<()> {
        let (state, next) = (&mut self.state, synced.flushed_next);
        if next <= state.flushed_next {
            // The checkpoint is newer.
            return Some(());
        }
        let last = state.tail_entry(next - 1)?;
        if last.next_offset != synced.flushed_offset || synced.first_index > next {
            return None;
        }
        // Not up to `committed_next`: the checkpoint may have that for entries that later records replace.
        let committed_next = std::mem::replace(&mut state.committed_next, next);
        state.advance_ready();
        state.committed_next = committed_next.max(next);
        state.mark_flushed(next);
        state.evict_below(next);
        state.segments = synced.segments.into();
        state.first_index = synced.first_index;
        state.generation = state.generation.max(synced.generation);
        state.recorded_next = next;
        self.locations.retain(|at| at.index >= next);
        // The limit for the memory of a start does not count these entries.
        self.locations.shrink_to_fit();
        self.state.tail.shrink_to_fit();
        Some(())
    }

    fn apply_purge(&mut self, purged: LastPurgedEntry, state_index: u64, bytes: &Bytes) {
        let state = &mut self.state;
        if state.purged.is_none_or(|old| old.index < purged.index) {
            state.purged = Some(purged);
        }
        // A purged entry is committed, whatever the other records say.
        state.committed_next = state.committed_next.max(purged.index.saturating_add(1));
        let is_newer = |saved: &SavedReplicaState| saved.index < state_index;
        if state.replica_state.as_ref().is_none_or(is_newer) {
            let saved = SavedReplicaState {
                index: state_index,
                state: Bytes::copy_from_slice(bytes),
            };
            state.durable_replica_state = Some(saved.clone());
            state.replica_state = Some(saved);
        }
    }

    fn apply_entry(
        &mut self,
        relocated: bool,
        frame: &RecoveredFrame,
        entry: LogEntry,
        reference: Option<PrewriteReference>,
    ) -> Result<(), String> {
        let state = &mut self.state;
        let (index, next_index) = (entry.index, state.next_index());
        if index < state.flushed_next {
            return Ok(());
        }
        let location = BatchLocation::for_entry(&entry, reference, frame)?;
        if state.accepts_any_first_index() {
            let committed_next = state.committed_next;
            state.set_first_index(index);
            state.committed_next = committed_next;
        } else if index > next_index {
            return Err(format!("found entry {index} instead of entry {next_index}"));
        } else if index < next_index {
            if relocated && state.stored_term_at(index) == entry.term {
                // The second copy counts: the segment may have dropped prewritten batches since.
                let at = self.locations.binary_search_by_key(&index, |at| at.index);
                if let (Ok(at), Some(location)) = (at, location) {
                    self.locations[at] = location;
                }
                return Ok(());
            }
            return Err(format!("entry {index} appears twice"));
        }
        let mut next_offset = state.log_end_offset();
        let payload = match entry.payload {
            LogEntryPayload::Blank => LogEntryPayload::Blank,
            // Copied, so that an entry does not keep the whole frame in memory.
            LogEntryPayload::Membership(bytes) => {
                LogEntryPayload::Membership(Bytes::copy_from_slice(&bytes))
            }
            LogEntryPayload::Control(bytes) => {
                LogEntryPayload::Control(Bytes::copy_from_slice(&bytes))
            }
            LogEntryPayload::Batches {
                base_offset,
                next_offset: next,
                ..
            } => {
                if base_offset != next_offset {
                    return Err(format!(
                        "entry {index} has offset {base_offset}, not {next_offset}"
                    ));
                }
                next_offset = next;
                LogEntryPayload::Batches {
                    bytes: Bytes::new(),
                    base_offset,
                    next_offset,
                }
            }
        };
        let entry = LogEntry {
            index,
            term: entry.term,
            payload,
        };
        let entry = TailEntry {
            timestamps: EntryTimestamps::from_entry(&entry),
            entry,
            next_offset,
            is_prewritten: false,
        };
        state.push(entry, self.now_ms);
        state.mark_durable(index, index + 1, frame.file_sequence);
        self.locations.extend(location);
        Ok(())
    }

    /// Call this after the last record.
    pub(crate) fn finish(self) -> Result<ReplayedLog, String> {
        if let Some(why) = self
            .damage
            .or(self.discontinuity.map(|discontinuity| discontinuity.why))
        {
            return Err(why);
        }
        let mut state = self.state;
        state.committed_next = state
            .committed_next
            .max(state.flushed_next)
            .clamp(state.first_index, state.next_index());
        if state.tail_base < Offset::ZERO {
            return Err(format!("the segments end at offset {}", state.tail_base));
        }
        state.advance_ready();
        if let Some(purged) = state.purged
            && purged.index >= state.next_index()
        {
            let (purged, next) = (purged.index, state.next_index());
            return Err(format!(
                "entry {purged} is purged, but the log ends before {next}"
            ));
        }
        if state.log_start > state.log_end_offset() {
            let (start, end) = (state.log_start, state.log_end_offset());
            return Err(format!(
                "the log starts at offset {start} and ends at {end}"
            ));
        }
        state.durable_purged = state.purged;
        state.durable_log_start = state.log_start;
        let mut locations = self.locations;
        for at in &locations {
            if let BatchFile::Prewritten(id) = at.file {
                state.record_prewritten(id, at.index);
                state.generation = state.generation.max(id.generation);
            }
        }
        state.next_generation = state
            .segments
            .iter()
            .map(|segment| segment.generation)
            .fold(state.generation, u32::max)
            .saturating_add(1);
        state.forget_deleted_prewrites();
        let has_leftovers = !state.trim(None).is_empty();
        locations.retain(|at| at.index >= state.flushed_next);
        Ok(ReplayedLog {
            state,
            locations,
            has_leftovers,
        })
    }
}
