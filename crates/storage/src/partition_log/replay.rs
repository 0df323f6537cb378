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

use super::replacement::Replacement;
use super::state::{LogState, TailEntry};
use super::write::check_batches;
use crate::checkpoint::GroupCheckpoint;
use crate::entry::{LogEntry, Payload, Purged, ReplicaState};
use crate::segment::SegmentId;
use crate::wal::recovery::Frame;
use crate::wal::{Action, Reference};

/// Where the batches of a replayed entry are.
#[derive(Debug, Clone, Copy)]
pub struct Location {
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

impl Location {
    /// `None` for an entry without batches.
    fn of(
        entry: &LogEntry,
        reference: Option<Reference>,
        frame: &Frame,
    ) -> Result<Option<Location>, String> {
        let Payload::Batches {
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
                    frame.position_of(bytes),
                    bytes.len() as u32,
                    crc32c(bytes),
                )
            }
        };
        Ok(Some(Location {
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
pub struct Replay {
    pub state: LogState,
    /// Why the records cannot be those of this log. It is no error if the log was deleted later:
    /// the WAL may still have the last records of a deleted log, but not its first ones.
    damage: Option<String>,
    misfit: Option<Misfit>,
    locations: VecDeque<Location>,
    now_ms: i64,
}

/// A log after its last record.
pub struct Replayed {
    pub state: LogState,
    /// Of all entries with batches that are in no segment, in order. In `state`, they have no bytes yet.
    pub locations: VecDeque<Location>,
    /// Some segments are no longer needed, and their files may still exist.
    pub has_leftovers: bool,
}

impl Replayed {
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
struct Misfit {
    /// The log is complete below this index.
    index: u64,
    why: String,
}

impl Replay {
    pub fn new(state: LogState) -> Self {
        Replay {
            state,
            damage: None,
            misfit: None,
            locations: VecDeque::new(),
            now_ms: now_ms(),
        }
    }

    /// Applies one record of the Raft group. `Delete` and `Mark` have no effect here.
    pub fn apply(&mut self, record_number: u64, frame: &Frame, action: Action) {
        if record_number < self.state.replay_from_record {
            return;
        }
        if let Action::Install(content) = &action {
            self.install(record_number, content);
            return;
        }
        if self.damage.is_some() {
            return;
        }
        match action {
            Action::Entries {
                relocated,
                committed_next,
                entries,
            } => {
                for (entry, reference) in entries {
                    if self.misfit.is_some() {
                        break;
                    }
                    let index = entry.index.min(self.state.next_index());
                    let applied = self.entry(relocated, frame, entry, reference);
                    self.misfit = applied.err().map(|why| Misfit { index, why });
                }
                self.state.committed_next = self.state.committed_next.max(committed_next);
            }
            Action::Vote(vote) => self.state.vote = Some(Bytes::copy_from_slice(&vote)),
            Action::Truncate { next } => {
                self.misfit.take_if(|misfit| next <= misfit.index);
                let next = next
                    .max(self.state.flushed_next)
                    .max(self.state.first_index);
                self.state.cut(next);
                let kept = self.locations.partition_point(|at| at.index < next);
                self.locations.truncate(kept);
            }
            Action::Purge {
                purged,
                state_index,
                state,
            } => self.purge(purged, state_index, &state),
            Action::LogStart(offset) => {
                self.state.log_start = self.state.log_start.max(offset);
            }
            Action::Replace(body) => match Replacement::decode(&body) {
                Some(replacement) => {
                    // No effect if the checkpoint has it already.
                    self.state.apply_replacement(&replacement);
                }
                None => self.damage = Some(format!("record {record_number} is not valid")),
            },
            Action::Segments(body) => {
                if GroupCheckpoint::decode_alone(&body)
                    .and_then(|synced| self.segments(synced))
                    .is_none()
                {
                    self.damage = Some(format!("record {record_number} is not valid"));
                }
            }
            Action::Delete | Action::Mark | Action::Install(_) => {}
        }
    }

    /// Replaces the log's content. Earlier records no longer matter, even invalid ones.
    fn install(&mut self, record_number: u64, content: &Bytes) {
        let Some(content) = GroupCheckpoint::decode_alone(content) else {
            self.damage = Some(format!("record {record_number} is not valid"));
            return;
        };
        (self.damage, self.misfit) = (None, None);
        self.locations.clear();
        let new = content.into_state(self.state.segment_bytes);
        self.state.replace_content(new);
        // A later checkpoint may have this content while the WAL still has the records before it: skip them.
        self.state.replay_from_record = record_number.saturating_add(1);
    }

    /// Takes the segments in place of the entries that they hold. `None` if they do not fit the log.
    fn segments(&mut self, synced: GroupCheckpoint) -> Option<()> {
        let (state, next) = (&mut self.state, synced.flushed_next);
        if next <= state.flushed_next {
            // The checkpoint is newer.
            return Some(());
        }
        let last = state.get(next - 1)?;
        if last.next_offset != synced.flushed_offset || synced.first_index > next {
            return None;
        }
        // Not up to `committed_next`: the checkpoint may have that for entries that later records replace.
        let committed_next = std::mem::replace(&mut state.committed_next, next);
        state.advance_ready();
        state.committed_next = committed_next.max(next);
        state.set_flushed(next);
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

    fn purge(&mut self, purged: Purged, state_index: u64, bytes: &Bytes) {
        let state = &mut self.state;
        if state.purged.is_none_or(|old| old.index < purged.index) {
            state.purged = Some(purged);
        }
        // A purged entry is committed, whatever the other records say.
        state.committed_next = state.committed_next.max(purged.index.saturating_add(1));
        let is_newer = |saved: &ReplicaState| saved.index < state_index;
        if state.replica_state.as_ref().is_none_or(is_newer) {
            let saved = ReplicaState {
                index: state_index,
                state: Bytes::copy_from_slice(bytes),
            };
            state.durable_replica_state = Some(saved.clone());
            state.replica_state = Some(saved);
        }
    }

    fn entry(
        &mut self,
        relocated: bool,
        frame: &Frame,
        entry: LogEntry,
        reference: Option<Reference>,
    ) -> Result<(), String> {
        let state = &mut self.state;
        let (index, next_index) = (entry.index, state.next_index());
        if index < state.flushed_next {
            return Ok(());
        }
        let location = Location::of(&entry, reference, frame)?;
        if state.may_start_anywhere() {
            let committed_next = state.committed_next;
            state.start_at(index);
            state.committed_next = committed_next;
        } else if index > next_index {
            return Err(format!("found entry {index} instead of entry {next_index}"));
        } else if index < next_index {
            if relocated && state.stored_term_at(index) == entry.term {
                // The second copy counts: the segment may have given up prewritten batches since.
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
            Payload::Blank => Payload::Blank,
            // Copied, so that an entry does not keep the whole frame in memory.
            Payload::Membership(bytes) => Payload::Membership(Bytes::copy_from_slice(&bytes)),
            Payload::Control(bytes) => Payload::Control(Bytes::copy_from_slice(&bytes)),
            Payload::Batches {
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
                Payload::Batches {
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
            entry,
            next_offset,
            is_prewritten: false,
        };
        state.push(entry, self.now_ms);
        state.made_durable(index, index + 1, frame.file_sequence);
        self.locations.extend(location);
        Ok(())
    }

    /// Call this after the last record.
    pub(crate) fn finish(self) -> Result<Replayed, String> {
        if let Some(why) = self.damage.or(self.misfit.map(|misfit| misfit.why)) {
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
                state.note_prewritten(id, at.index);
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
        Ok(Replayed {
            state,
            locations,
            has_leftovers,
        })
    }
}
