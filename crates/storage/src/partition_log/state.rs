//! The state of one log in memory, without any I/O: the entries that are not in segments yet,
//! copies of the newest ones that are, and metadata of the rest.
//!
//! ```text
//! first_index        tail_first      flushed_next     ready_next     durable_next    next_index
//!      |  segments only  |  tail: copies  |  tail: to flush |  committed, or  |  queued  |
//!      |                 |  of segments   |                 |  durable only   |          |
//! ```
//!
//! Invariant: first_index <= tail_first <= flushed_next <= ready_next <= min(durable, committed),
//! and durable_next <= next_index. All entries from `flushed_next` on are in `tail`. Purged entries
//! are committed and hidden from Raft, but stay until the log start has passed them too.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;

use super::damage::DamagedSegment;
use super::segment_list::SegmentList;
use crate::entry::{LastPurgedEntry, LogEntry, SavedReplicaState, TermStart};
use crate::memory::entry_memory_bytes;
use crate::segment::{PrewrittenSegment, SegmentId};
use crate::timestamp_window::EntryTimestamps;

/// An entry in memory.
#[derive(Debug, Clone)]
pub struct TailEntry {
    pub entry: LogEntry,
    /// Log end offset after it.
    pub next_offset: Offset,
    pub timestamps: EntryTimestamps,
    /// Once it is durable, its batches are in its segment's file.
    pub is_prewritten: bool,
}

/// Why another compaction would get no further than the last one, as long as these values stay the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionBlocker {
    /// The transaction at the clean offset has no marker below the limit.
    OpenTransaction { cleaned: Offset, limit: Offset },
    /// The cleanable segments up to `end` needed more space for new files than this.
    DiskSpace { end: Offset, free_bytes: u64 },
    /// All segments up to `end` were compacted except damaged ones, which the clean offset cannot pass.
    Damage { end: Offset },
}

#[derive(Debug, Default)]
pub struct LogState {
    /// Set by the broker, for log lines.
    pub name: Option<Arc<str>>,
    pub segments: SegmentList,
    /// Segments that reach beyond this index hold bytes that are not fsynced.
    pub dirty_from: Option<u64>,
    /// Segments up to this index are in the checkpoint, or in a WAL record.
    pub recorded_next: u64,
    /// File names were created or removed, and the directory is not fsynced yet.
    pub has_new_files: bool,
    /// A segment whose log file has a durable name.
    pub prewrite_segment: Option<SegmentId>,
    /// The segment that was being filled when a consumer or Raft last read this log from its files.
    pub segment_at_last_read: Option<SegmentId>,
    /// The last batches came from a leader, and were too small for a prewrite.
    pub follows_small_appends: bool,
    /// A large append went through the WAL because the last checkpoint does not name the active segment.
    pub has_missed_prewrite: bool,
    /// The unsealed segments that have taken prewrites, in order. Only recovery finds more than one.
    pub prewritten: Vec<PrewrittenSegment>,
    pub tail: VecDeque<TailEntry>,
    pub tail_first: u64,
    /// Log end offset before the first entry of the tail.
    pub tail_base: Offset,
    /// First entry that is stored. Raft may see fewer, see `purged`.
    pub first_index: u64,
    pub flushed_next: u64,
    pub ready_next: u64,
    pub ready_bytes: usize,
    pub durable_next: u64,
    pub committed_next: u64,
    pub purged: Option<LastPurgedEntry>,
    pub durable_purged: Option<LastPurgedEntry>,
    pub log_start: Offset,
    pub durable_log_start: Offset,
    /// Below it, compaction has removed older records of the same keys.
    pub cleaned_offset: Offset,
    pub term_starts: Vec<TermStart>,
    pub vote: Option<Bytes>,
    /// Votes that are queued for the WAL.
    pub pending_votes: usize,
    /// A copy has replaced the content, and its WAL record is not durable. That stays so if the write fails.
    pub is_install_pending: bool,
    pub replica_state: Option<SavedReplicaState>,
    /// The newest replica state that is known not to be ahead of the durable log.
    pub durable_replica_state: Option<SavedReplicaState>,
    /// Next index after each truncation that is not durable yet.
    pub pending_truncations: VecDeque<u64>,
    /// WAL files of the durable entries: the first index in each file, and the file's sequence.
    pub wal_runs: VecDeque<(u64, u64)>,
    /// WAL records of this log below this number are superseded by the checkpoint and the segments.
    pub replay_from_record: u64,
    /// The log was truncated since the last relocation. Once old files are recycled, the WAL may
    /// have later records about the removed entries, but not the entries before them.
    pub was_truncated: bool,
    pub segment_bytes: u64,
    /// How far a segment's timestamps may lie past its first one. `None`: no limit.
    pub segment_ms: Option<i64>,
    /// Generation of the segments that the flusher writes.
    pub generation: u32,
    /// Generation of the next segments that are written beside others.
    pub next_generation: u32,
    /// Rises when the whole content is replaced, so that operations on the old content can be ignored.
    pub incarnation: u64,
    /// Wall clock when the first entry arrived that is in no segment.
    pub unflushed_since_ms: i64,
    pub appended_ms: i64,
    /// In the order in which they were found.
    pub damaged: Vec<DamagedSegment>,
    pub is_deleted: bool,
    /// What kept the last compaction from cleaning all that it could see.
    pub compaction_blocker: Option<CompactionBlocker>,
    /// Another replica's repair needs this log to be clean up to here.
    pub requested_cleaned_offset: Offset,
    /// A compaction is running.
    pub is_compacting: bool,
    /// Segments have come from another replica since that compaction began. They may have records that it has not
    /// seen, so it must change nothing more.
    pub is_compaction_outdated: bool,
    /// The log is in the flusher's queue of logs with something to delete.
    pub is_trim_queued: bool,
    /// The log is in the flusher's queue of logs to flush.
    pub is_flush_queued: bool,
    /// The log is in the list of logs with copies in memory.
    pub is_evict_queued: bool,
}

impl LogState {
    pub fn name_or_group_id(&self, group: RaftGroupId) -> Arc<str> {
        self.name
            .clone()
            .unwrap_or_else(|| group.to_string().into())
    }

    pub fn next_index(&self) -> u64 {
        self.tail_first + self.tail.len() as u64
    }

    /// Whether the next entry may have any index: nothing is stored, and nothing was purged.
    pub fn accepts_any_first_index(&self) -> bool {
        self.next_index() == self.first_index && self.purged.is_none() && self.segments.is_empty()
    }

    /// The first entry that Raft may read.
    pub fn first_visible_index(&self) -> u64 {
        let after_purged = self.purged.map_or(0, |purged| purged.index + 1);
        self.first_index.max(after_purged)
    }

    pub fn log_end_offset(&self) -> Offset {
        self.tail
            .back()
            .map_or(self.tail_base, |entry| entry.next_offset)
    }

    /// Log end offset after the last flushed entry.
    pub fn flushed_offset(&self) -> Offset {
        let last = self
            .flushed_next
            .checked_sub(1)
            .and_then(|index| self.tail_entry(index));
        match (last, self.segments.last()) {
            (Some(entry), _) => entry.next_offset,
            (None, Some(segment)) => segment.next_offset,
            (None, None) => self.tail_base,
        }
    }

    /// Log end offset after the last entry that is committed and durable.
    pub fn ready_offset(&self) -> Offset {
        let last = self
            .ready_next
            .checked_sub(1)
            .and_then(|at| self.tail_entry(at));
        last.map_or(self.tail_base, |entry| entry.next_offset)
    }

    /// Entry `index` if it is in memory.
    pub fn tail_entry(&self, index: u64) -> Option<&TailEntry> {
        self.tail
            .get(usize::try_from(index.checked_sub(self.tail_first)?).ok()?)
    }

    pub fn term_at(&self, index: u64) -> Option<u64> {
        if index < self.first_visible_index() || index >= self.next_index() {
            let purged = self.purged.filter(|purged| purged.index == index);
            return purged.map(|purged| purged.term);
        }
        Some(self.stored_term_at(index))
    }

    /// The term of a stored entry, even if Raft no longer sees it.
    pub fn stored_term_at(&self, index: u64) -> u64 {
        let after = self
            .term_starts
            .partition_point(|start| start.first_index <= index);
        let start = self.term_starts.get(after.saturating_sub(1));
        start.map_or(0, |start| start.term)
    }

    /// Position in the tail of the entry that holds `offset`, or of the first one after it.
    pub fn tail_position_of(&self, offset: Offset) -> usize {
        self.tail
            .partition_point(|entry| entry.next_offset <= offset)
    }

    /// Panics unless the indexes are in the order of this module's invariant.
    #[track_caller]
    pub fn assert_ordered(&self) {
        let ordered = [
            self.tail_first,
            self.flushed_next,
            self.ready_next,
            self.durable_next,
            self.next_index(),
        ];
        assert!(
            ordered.is_sorted(),
            "log {:?}: tail_first, flushed_next, ready_next, durable_next and next_index are {ordered:?}",
            self.name
        );
    }

    /// Lets an empty log start at `index`.
    pub fn set_first_index(&mut self, index: u64) {
        assert!(
            self.accepts_any_first_index(),
            "a log with entries {}..{} cannot start at {index}",
            self.first_index,
            self.next_index()
        );
        self.first_index = index;
        self.tail_first = index;
        self.flushed_next = index;
        self.ready_next = index;
        self.durable_next = index;
        self.committed_next = index;
    }

    /// Adds an entry, which must continue the log.
    pub fn push(&mut self, entry: TailEntry, now_ms: i64) {
        assert_eq!(
            entry.entry.index,
            self.next_index(),
            "an entry does not continue log {:?}",
            self.name
        );
        if self.flushed_next == self.next_index() {
            self.unflushed_since_ms = now_ms;
        }
        self.appended_ms = now_ms;
        let (term, first_index) = (entry.entry.term, entry.entry.index);
        if self
            .term_starts
            .last()
            .is_none_or(|start| start.term != term)
        {
            let first_offset = self.log_end_offset();
            self.term_starts.push(TermStart {
                term,
                first_index,
                first_offset,
            });
        }
        self.tail.push_back(entry);
    }

    /// Removes the entries from `next` on, which must not be flushed. Returns their bytes in memory.
    pub fn truncate_from(&mut self, next: u64) -> usize {
        assert!(
            next >= self.ready_next,
            "log {:?} is cut at {next}, but is committed and durable below {}",
            self.name,
            self.ready_next
        );
        self.was_truncated = true;
        let keep = (next - self.tail_first) as usize;
        let mut bytes = 0;
        while self.tail.len() > keep {
            bytes += self
                .tail
                .pop_back()
                .map_or(0, |entry| entry_memory_bytes(&entry.entry));
        }
        while self
            .term_starts
            .last()
            .is_some_and(|start| start.first_index >= next)
        {
            self.term_starts.pop();
        }
        while self
            .wal_runs
            .back()
            .is_some_and(|(first, _)| *first >= next)
        {
            self.wal_runs.pop_back();
        }
        self.durable_next = self.durable_next.min(self.next_index());
        self.assert_ordered();
        bytes
    }

    /// Marks entries `first..next` as durable in a WAL file, unless they were truncated meanwhile.
    pub fn mark_durable(&mut self, first: u64, next: u64, file_sequence: u64) {
        let next = self
            .pending_truncations
            .iter()
            .copied()
            .fold(next, u64::min);
        if first >= next {
            return;
        }
        assert!(
            first <= self.durable_next,
            "entries {first}..{next} of log {:?} are durable before entry {}",
            self.name,
            self.durable_next
        );
        if self
            .wal_runs
            .back()
            .is_none_or(|(_, sequence)| *sequence != file_sequence)
        {
            self.wal_runs.push_back((first, file_sequence));
        }
        self.durable_next = self.durable_next.max(next);
        self.assert_ordered();
    }

    /// All entries that were in no segment were appended to the WAL again. Older files have none of
    /// them, and earlier WAL records of this log are superseded.
    pub fn mark_relocated(&mut self, record_number: u64, file_sequence: u64) {
        self.replay_from_record = record_number;
        self.wal_runs
            .retain(|(_, sequence)| *sequence > file_sequence);
        if self.durable_next > self.flushed_next {
            self.wal_runs.push_front((self.flushed_next, file_sequence));
        }
    }

    /// Moves `ready_next` up, and returns the bytes that became ready.
    pub fn advance_ready(&mut self) -> usize {
        let next = self.committed_next.min(self.durable_next);
        let mut bytes = 0;
        while self.ready_next < next {
            bytes += self
                .tail_entry(self.ready_next)
                .map_or(0, |entry| entry_memory_bytes(&entry.entry));
            self.ready_next += 1;
        }
        self.ready_bytes += bytes;
        self.assert_ordered();
        assert_eq!(
            self.ready_next, next,
            "log {:?} has ready entries that are not committed and durable",
            self.name
        );
        bytes
    }

    /// Whether the log needs something from the WAL files before `first_kept`, or could not be
    /// replayed without them.
    pub fn needs_wal_files_before(&self, first_kept: u64) -> bool {
        !self.is_deleted
            && (self.was_truncated || self.oldest_wal_file().is_some_and(|file| file < first_kept))
    }

    /// The oldest WAL file with entries that are in no segment.
    fn oldest_wal_file(&self) -> Option<u64> {
        self.wal_runs.front().map(|(_, sequence)| *sequence)
    }

    /// Marks entries below `next` as flushed. Returns their bytes in memory.
    pub fn mark_flushed(&mut self, next: u64) -> usize {
        assert!(
            (self.flushed_next..=self.ready_next).contains(&next),
            "log {:?} is flushed up to {next}, but entries {}..{} were ready",
            self.name,
            self.flushed_next,
            self.ready_next
        );
        let mut bytes = 0;
        while self.flushed_next < next {
            bytes += self
                .tail_entry(self.flushed_next)
                .map_or(0, |entry| entry_memory_bytes(&entry.entry));
            self.flushed_next += 1;
        }
        self.ready_bytes -= bytes;
        while self
            .wal_runs
            .get(1)
            .is_some_and(|(first, _)| *first <= next)
        {
            self.wal_runs.pop_front();
        }
        if let Some((first, _)) = self.wal_runs.front_mut() {
            if next >= self.durable_next {
                self.wal_runs.clear();
            } else {
                *first = (*first).max(next);
            }
        }
        bytes
    }

    /// Evicts copies of flushed entries, oldest first, until `desired_bytes` are free. Returns the bytes.
    pub fn evict_flushed_entries(&mut self, desired_bytes: usize) -> usize {
        let mut bytes = 0;
        while bytes < desired_bytes && self.tail_first < self.flushed_next {
            let Some(entry) = self.tail.pop_front() else {
                break;
            };
            bytes += entry_memory_bytes(&entry.entry);
            self.tail_base = entry.next_offset;
            self.tail_first += 1;
        }
        if self.tail.is_empty() {
            self.tail.shrink_to_fit();
        }
        bytes
    }

    /// Memory of the entries that are in no segment.
    pub fn pinned_bytes(&self) -> usize {
        let from = (self.flushed_next - self.tail_first) as usize;
        self.tail
            .range(from..)
            .map(|entry| entry_memory_bytes(&entry.entry))
            .sum()
    }

    /// Adopts the content of another log. What belongs to the Raft group and to open handles stays.
    pub fn replace_content(&mut self, new: LogState) {
        let old = std::mem::take(self);
        *self = LogState {
            name: old.name,
            segment_ms: old.segment_ms,
            vote: old.vote,
            pending_votes: old.pending_votes,
            replay_from_record: old.replay_from_record,
            next_generation: old.next_generation.max(new.generation + 1),
            incarnation: old.incarnation + 1,
            has_new_files: old.has_new_files,
            is_compacting: old.is_compacting,
            is_compaction_outdated: true,
            is_flush_queued: old.is_flush_queued,
            is_trim_queued: old.is_trim_queued,
            is_evict_queued: old.is_evict_queued,
            ..new
        };
    }

    /// Records that the purge and its replica state are on disk.
    pub fn mark_purge_durable(&mut self, purged: LastPurgedEntry, saved: SavedReplicaState) {
        let is_newer = |old: LastPurgedEntry| old.index >= purged.index;
        if !self.durable_purged.is_some_and(is_newer) {
            self.durable_purged = Some(purged);
        }
        let durable = self.durable_replica_state.as_ref();
        if durable.is_none_or(|durable| durable.index < saved.index) {
            self.durable_replica_state = Some(saved);
        }
    }

    /// Keeps the replica's state. The one before is kept too, as long as the new one is ahead of the disk.
    pub fn set_replica_state(&mut self, state: SavedReplicaState) {
        if state.index < self.durable_next {
            self.durable_replica_state = Some(state.clone());
        }
        self.replica_state = Some(state);
    }

    /// The newest replica state that is not ahead of the durable log.
    pub fn refresh_durable_replica_state(&mut self) -> Option<&SavedReplicaState> {
        if let Some(state) = &self.replica_state
            && state.index < self.durable_next
        {
            self.durable_replica_state = Some(state.clone());
        }
        self.durable_replica_state.as_ref()
    }
}
