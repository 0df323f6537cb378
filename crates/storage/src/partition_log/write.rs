//! Changes a log: append, truncate, vote, purge, log start.
//!
//! Invariant: all checks come before the first change. The change in memory and its place in the
//! WAL's queue are one step under the log's lock.

use std::ops::Range;

use bytes::Bytes;
use chronik_types::clock::now_ms;
use chronik_types::offset::Offset;
use chronik_types::record_batch::batch_headers;

use super::PartitionLog;
use super::state::{LogState, TailEntry};
use crate::entry::{LastPurgedEntry, LogEntry, LogEntryPayload, OnDurable};
use crate::error::StorageError;
use crate::memory::entry_memory_bytes;
use crate::timestamp_window::EntryTimestamps;
use crate::wal::{PrewriteRequest, WalRecord, WalWriteCallback, WriteBatch};

const VOTE_MAX_BYTES: usize = 128;
const ENTRY_MAX_BYTES: usize = 128 << 20;
const CONTROL_MAX_BYTES: usize = 64 << 10;
/// Largest replica state that a purge can write.
const STATE_MAX_BYTES: usize = 256 << 20;
const APPEND_MAX_BYTES: usize = 1 << 30;

impl PartitionLog {
    /// Appends entries that continue the log in index and offset; they can be read when this
    /// returns. An empty log may start at any index. `on_durable` is called once from the WAL
    /// thread, after the fsync that covers the entries, but not if this returns an error.
    /// `Overloaded`: this broker's disk is behind; try again later.
    ///
    /// This does not check for disk space, and may use the reserve. Callers check before, with `check_disk_space`.
    pub fn append(
        &self,
        entries: Vec<LogEntry>,
        on_durable: OnDurable,
    ) -> Result<(), StorageError> {
        self.append_with_origin(&entries, false, on_durable)
    }

    /// Like `append`. With `is_replicated`, the entries come from the leader, and may bypass the page cache.
    pub fn append_with_origin(
        &self,
        entries: &[LogEntry],
        is_replicated: bool,
        on_durable: OnDurable,
    ) -> Result<(), StorageError> {
        let core = &self.log.core;
        core.poison.check()?;
        let bytes: usize = entries.iter().map(entry_memory_bytes).sum();
        if bytes > APPEND_MAX_BYTES {
            return Err(too_large_error("append", bytes, APPEND_MAX_BYTES));
        }
        let has_batches = entries
            .iter()
            .any(|e| matches!(e.payload, LogEntryPayload::Batches { .. }));
        let prepared = self.validate_entries(entries)?;
        if has_batches {
            // If the WAL is closed, report that rather than the lack of memory.
            let refused = |error| core.wal.check_open().err().unwrap_or(error);
            core.memory
                .check_append()
                .inspect_err(|_| core.flusher_queue.request_free_memory())
                .map_err(refused)?;
        }
        let reservation = match has_batches {
            true => core.wal.reserve(bytes)?,
            false => core.wal.reserve_small(bytes)?,
        };
        let mut state = self.log.lock();
        self.log.check_usable(&state)?;
        if let Some(first) = prepared.first() {
            self.check_continues_log(&state, first.entry.index, &prepared)?;
            if state.accepts_any_first_index() {
                state.set_first_index(first.entry.index);
            }
        }
        let entries = prepared.iter().map(|prepared| &prepared.entry);
        let record = WalRecord::entries(self.log.group, false, state.committed_next, entries);
        let prewrite = state.plan_prewrite(&prepared, &self.log, is_replicated);
        let first = state.next_index();
        let mut next_offset = state.log_end_offset();
        let now_ms = now_ms();
        for mut entry in prepared {
            match entry.entry.payload {
                LogEntryPayload::Batches { .. } => next_offset = entry.next_offset,
                _ => entry.next_offset = next_offset,
            }
            if let Some(prewrite) = &prewrite
                && entry.entry.batches().is_some()
            {
                entry.is_prewritten = true;
                state.record_prewritten(prewrite.segment, entry.entry.index);
            }
            state.push(entry, now_ms);
        }
        let next = state.next_index();
        core.memory.record_appended(bytes);
        let done = self.build_append_callback(
            state.incarnation,
            first..next,
            prewrite.as_ref(),
            on_durable,
        );
        reservation.push_append(record, prewrite, done);
        drop(state);
        core.evict_flushed_entries();
        if core.memory.needs_flush() {
            core.flusher_queue.request_free_memory();
        }
        Ok(())
    }

    fn build_append_callback(
        &self,
        incarnation: u64,
        entries: Range<u64>,
        prewrite: Option<&PrewriteRequest>,
        on_durable: OnDurable,
    ) -> WalWriteCallback {
        let log = self.log.clone();
        let is_prewrite = prewrite.is_some();
        let new_name = prewrite
            .filter(|one| !one.is_name_durable)
            .map(|one| one.segment);
        Box::new(move |written| {
            let written = written.map(|written| {
                let mut state = log.lock();
                if !state.is_deleted && state.incarnation == incarnation {
                    if is_prewrite && !written.is_prewritten {
                        state.clear_prewritten_from(entries.start);
                    } else if new_name.is_some() {
                        state.prewrite_segment = new_name;
                    }
                    state.mark_durable(entries.start, entries.end, written.file_sequence);
                    log.advance_ready(state);
                }
            });
            on_durable(written);
        })
    }

    /// Checks each entry by itself, and against the one before.
    fn validate_entries(&self, entries: &[LogEntry]) -> Result<Vec<TailEntry>, StorageError> {
        let mut prepared: Vec<TailEntry> = Vec::with_capacity(entries.len());
        let mut expected_offset: Option<Offset> = None;
        for entry in entries {
            let size = entry.payload.size_bytes();
            let max_bytes = match entry.payload {
                LogEntryPayload::Control(_) => CONTROL_MAX_BYTES,
                _ => ENTRY_MAX_BYTES,
            };
            if size > max_bytes {
                return Err(too_large_error("entry", size, max_bytes));
            }
            if let Some(last) = prepared.last()
                && last.entry.index.checked_add(1) != Some(entry.index)
            {
                return Err(self.out_of_order_error("index", last.entry.index + 1, entry.index));
            }
            let mut next = Offset::ZERO;
            if let LogEntryPayload::Batches {
                bytes,
                base_offset,
                next_offset,
            } = &entry.payload
            {
                if let Some(expected) = expected_offset
                    && expected != *base_offset
                {
                    return Err(self.out_of_order_error("offset", expected.0, base_offset.0));
                }
                check_batches(bytes, *base_offset, *next_offset).map_err(|why| {
                    let (group, index) = (self.log.group, entry.index);
                    StorageError::InvalidEntry {
                        group,
                        index,
                        why: why.into(),
                    }
                })?;
                next = *next_offset;
                expected_offset = Some(next);
            }
            prepared.push(TailEntry {
                timestamps: EntryTimestamps::from_entry(entry),
                entry: entry.clone(),
                next_offset: next,
                is_prewritten: false,
            });
        }
        // The offset of the first batch is checked once the log is locked.
        Ok(prepared)
    }

    fn check_continues_log(
        &self,
        state: &LogState,
        first_index: u64,
        entries: &[TailEntry],
    ) -> Result<(), StorageError> {
        if !state.accepts_any_first_index() && first_index != state.next_index() {
            return Err(self.out_of_order_error("index", state.next_index(), first_index));
        }
        let base_offset = entries.iter().find_map(|entry| match &entry.entry.payload {
            LogEntryPayload::Batches { base_offset, .. } => Some(*base_offset),
            _ => None,
        });
        let log_end_offset = state.log_end_offset();
        match base_offset {
            Some(base_offset) if base_offset != log_end_offset => {
                Err(self.out_of_order_error("offset", log_end_offset.0, base_offset.0))
            }
            _ => Ok(()),
        }
    }

    fn out_of_order_error(
        &self,
        what: &'static str,
        expected: impl Into<i128>,
        actual: impl Into<i128>,
    ) -> StorageError {
        let (expected, actual) = (expected.into(), actual.into());
        StorageError::OutOfOrder {
            group: self.log.group,
            what,
            expected,
            actual,
        }
    }

    /// Removes the entries above `index`, or all if `None`. Fails if one of them is committed.
    pub fn truncate_after(
        &self,
        index: Option<u64>,
        on_durable: OnDurable,
    ) -> Result<(), StorageError> {
        let core = &self.log.core;
        core.poison.check()?;
        let reservation = core.wal.reserve_small(0)?;
        let mut state = self.log.lock();
        self.log.check_usable(&state)?;
        let next = index
            .map_or(0, |index| index + 1)
            .max(state.first_visible_index());
        if next < state.committed_next.min(state.next_index()) {
            let committed = state.committed_next - 1;
            return Err(StorageError::TruncatesCommitted {
                group: self.log.group,
                index,
                committed,
            });
        }
        core.memory
            .record_removed_unflushed(state.truncate_from(next));
        state.pending_truncations.push_back(next);
        let log = self.log.clone();
        let incarnation = state.incarnation;
        let done: WalWriteCallback = Box::new(move |written| {
            let mut state = log.lock();
            if state.incarnation == incarnation {
                state.pending_truncations.pop_front();
                if written.is_ok() {
                    state.truncate_prewritten(next);
                }
            }
            drop(state);
            on_durable(written.map(drop));
        });
        reservation.push(WalRecord::truncate(self.log.group, next), done);
        Ok(())
    }

    /// Hides the entries up to `upto_index`, which must be committed, from Raft. The last saved
    /// replica state must include that entry; both become durable together. May read the disk.
    /// `on_durable` is called even if nothing is left to purge.
    pub fn purge(&self, upto_index: u64, on_durable: OnDurable) -> Result<(), StorageError> {
        self.purge_with_offset(upto_index, None, on_durable)
    }

    /// Like `purge`. With the log end offset after that entry, it reads nothing, so the entry's files may be damaged.
    pub fn purge_with_offset(
        &self,
        upto_index: u64,
        next_offset: Option<Offset>,
        on_durable: OnDurable,
    ) -> Result<(), StorageError> {
        let core = &self.log.core;
        core.poison.check()?;
        // Committed entries never change, so they can be looked up before the log is locked.
        let known = self.look_up_purge_target(upto_index, next_offset)?;
        let reservation = core.wal.reserve_small(0)?;
        let mut state = self.log.lock();
        self.log.check_usable(&state)?;
        let purged = match state.purged {
            Some(purged) if known.is_none_or(|known| known.index <= purged.index) => purged,
            _ => known.ok_or_else(|| self.log.index_out_of_range_error(&state, upto_index))?,
        };
        let saved = state.replica_state.clone();
        let saved = saved.filter(|saved| saved.index >= purged.index);
        let saved = saved.ok_or(StorageError::PurgeAheadOfState {
            group: self.log.group,
            index: purged.index,
        })?;
        if saved.state.len() > STATE_MAX_BYTES {
            let size = saved.state.len();
            return Err(too_large_error("replica state", size, STATE_MAX_BYTES));
        }
        state.purged = Some(purged);
        let record = WalRecord::purge(self.log.group, purged, saved.index, &saved.state);
        let log = self.log.clone();
        let incarnation = state.incarnation;
        let done: WalWriteCallback = Box::new(move |written| {
            let mut state = log.lock();
            if written.is_ok() && state.incarnation == incarnation {
                state.mark_purge_durable(purged, saved);
                log.trim_if_due(state);
            } else {
                drop(state);
            }
            on_durable(written.map(drop));
        });
        reservation.push(record, done);
        Ok(())
    }

    /// Term and offset of an entry that is about to be purged; `None` if it is purged already.
    fn look_up_purge_target(
        &self,
        index: u64,
        next_offset: Option<Offset>,
    ) -> Result<Option<LastPurgedEntry>, StorageError> {
        let term = {
            let state = self.log.lock();
            self.log.check_usable(&state)?;
            if state.purged.is_some_and(|purged| index <= purged.index) {
                return Ok(None);
            }
            if index < state.first_index || index >= state.committed_next {
                return Err(self.log.index_out_of_range_error(&state, index));
            }
            state.term_at(index)
        };
        let next_offset = match next_offset {
            None => self.log.end_offset_after_entry(index)?,
            known => known,
        };
        // Both are missing if the entry was purged meanwhile.
        Ok(term
            .zip(next_offset)
            .map(|(term, next_offset)| LastPurgedEntry {
                index,
                term,
                next_offset,
            }))
    }

    /// Makes `offset` the first one that can be read. It must not be above the log end; one below
    /// the current log start changes nothing. `on_durable` is called in any case.
    pub fn set_log_start(&self, offset: Offset, on_durable: OnDurable) -> Result<(), StorageError> {
        let core = &self.log.core;
        core.poison.check()?;
        let reservation = core.wal.reserve_small(0)?;
        let mut state = self.log.lock();
        self.log.check_usable(&state)?;
        if offset > state.log_end_offset() {
            return Err(StorageError::OffsetOutOfRange {
                offset,
                log_start_offset: state.log_start,
                log_end_offset: state.log_end_offset(),
            });
        }
        state.log_start = state.log_start.max(offset);
        let log_start = state.log_start;
        let record = WalRecord::log_start(self.log.group, log_start);
        let log = self.log.clone();
        let incarnation = state.incarnation;
        let done: WalWriteCallback = Box::new(move |written| {
            let mut state = log.lock();
            if written.is_ok() && state.incarnation == incarnation {
                state.durable_log_start = state.durable_log_start.max(log_start);
                log.trim_if_due(state);
            } else {
                drop(state);
            }
            on_durable(written.map(drop));
        });
        reservation.push(record, done);
        Ok(())
    }

    /// Saves Raft's vote: opaque, at most 128 bytes, in order with appends.
    pub fn save_vote(&self, vote: Bytes, on_durable: OnDurable) -> Result<(), StorageError> {
        let core = &self.log.core;
        core.poison.check()?;
        if vote.len() > VOTE_MAX_BYTES {
            return Err(too_large_error("vote", vote.len(), VOTE_MAX_BYTES));
        }
        let reservation = core.wal.reserve_small(vote.len())?;
        let mut state = self.log.lock();
        self.log.check_usable(&state)?;
        let record = WalRecord::vote(self.log.group, &vote);
        state.vote = Some(vote);
        state.pending_votes += 1;
        let log = self.log.clone();
        let done: WalWriteCallback = Box::new(move |written| {
            log.lock().pending_votes -= usize::from(written.is_ok());
            on_durable(written.map(drop));
        });
        reservation.push(record, done);
        Ok(())
    }

    /// Whether all appends, truncations, votes and installed copies so far are durable.
    pub fn is_durable(&self) -> bool {
        let state = self.log.lock();
        state.durable_next >= state.next_index()
            && state.pending_truncations.is_empty()
            && state.pending_votes == 0
            && !state.is_install_pending
    }

    /// Lets the following writes of all logs share an fsync.
    pub fn begin_write_batch(&self) -> WriteBatch {
        WriteBatch::begin(self.log.core.wal.clone())
    }
}

/// Checks that the bytes are batches without gaps from `base` to `next`, all with one leader epoch.
pub(crate) fn check_batches(bytes: &Bytes, base: Offset, next: Offset) -> Result<(), String> {
    let mut offset = base;
    let mut leader_epoch = None;
    for batch in batch_headers(bytes) {
        let (_, header) = batch.map_err(|e| e.to_string())?;
        if header.base_offset != offset {
            return Err(format!(
                "a batch has offset {} instead of {offset}",
                header.base_offset
            ));
        }
        if header.next_offset() <= offset {
            return Err("a batch has no offsets".to_owned());
        }
        if *leader_epoch.get_or_insert(header.leader_epoch) != header.leader_epoch {
            return Err("the batches have several leader epochs".to_owned());
        }
        offset = header.next_offset();
    }
    if offset != next || offset == base {
        return Err(format!("the batches end at offset {offset}, not at {next}"));
    }
    Ok(())
}

fn too_large_error(what: &'static str, size_bytes: usize, max_bytes: usize) -> StorageError {
    StorageError::TooLarge {
        what,
        size_bytes,
        max_bytes,
    }
}
