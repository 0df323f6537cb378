//! The log of one partition: its state, the API for callers, and what it shares with the other logs (`core`).
//!
//! Invariant: every change is queued for the WAL while the log is locked, so the WAL has the
//! operations of a log in the order in which they took effect in memory.

mod capture;
pub mod core;
pub mod damage;
mod damage_marks;
mod flush;
pub mod flusher_queue;
mod located;
mod prewrite;
mod read;
pub mod remover;
mod replacement;
pub mod replay;
mod segment_list;
mod segments;
pub mod state;
mod times;
mod transactions;
pub mod trim;
mod write;

pub use damage::DamageChanges;
pub use located::{LocatedBatches, split_into_batches};
pub use prewrite::{MissedPrewrites, PrewritePause};
pub use replacement::{ReplacementOrigin, SegmentReplacement};
pub use segments::{SegmentState, SegmentSummary};
pub use transactions::{AbortedTransaction, BatchTransactions};

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use chronik_types::cluster_level::RecordedLevel;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use parking_lot::{Mutex, MutexGuard};

use self::core::StorageCore;
use self::state::LogState;
use crate::entry::{LastPurgedEntry, LogEntry, SavedReplicaState, TermStart};
use crate::error::{LogDamage, StorageError};

/// A log is flushed when this much of it is ready.
pub const FLUSH_FROM_BYTES: usize = 1 << 20;

/// Handle to the log of one partition. Cheap to clone; all clones share one log. Calls do not wait for the
/// disk unless they say so. They never wait for room: data that does not fit is refused (`Overloaded`).
#[derive(Clone)]
pub struct PartitionLog {
    pub(crate) log: Arc<SharedLog>,
}

/// The log itself, shared by the storage's threads.
pub struct SharedLog {
    pub core: Arc<StorageCore>,
    pub group: RaftGroupId,
    state: Mutex<LogState>,
    /// How many `PrewritePause`s exist.
    prewrite_pauses: AtomicUsize,
}

impl SharedLog {
    pub fn new(core: Arc<StorageCore>, group: RaftGroupId, replay_from_record: u64) -> Self {
        let segment_bytes = core.segment_bytes;
        let generation = core.first_generation.load(Ordering::Acquire);
        let state = LogState {
            replay_from_record,
            segment_bytes,
            generation,
            next_generation: generation + 1,
            ..LogState::default()
        };
        SharedLog::from_recovered_state(core, group, state)
    }

    pub fn from_recovered_state(
        core: Arc<StorageCore>,
        group: RaftGroupId,
        state: LogState,
    ) -> Self {
        SharedLog {
            core,
            group,
            state: Mutex::new(state),
            prewrite_pauses: AtomicUsize::new(0),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock()
    }

    /// Call this after the committed or the durable part has grown.
    pub fn advance_ready(self: &Arc<Self>, mut state: MutexGuard<'_, LogState>) {
        let bytes = state.advance_ready();
        self.core.memory.add_ready(bytes);
        let is_due = state.ready_bytes >= FLUSH_FROM_BYTES && !state.is_flush_queued;
        if is_due {
            state.is_flush_queued = true;
        }
        drop(state);
        if is_due {
            self.core.flusher_queue.request_flush(self.clone());
        }
        if self.core.memory.needs_flush() {
            self.core.flusher_queue.request_free_memory();
        }
    }

    /// Call this after the log start or a purge has become durable, or segments have come from another replica.
    pub fn trim_if_due(self: &Arc<Self>, mut state: MutexGuard<'_, LogState>) {
        let is_due = state.needs_trim() && !state.is_trim_queued;
        state.is_trim_queued |= is_due;
        drop(state);
        if is_due {
            self.core.flusher_queue.request_trim(self.clone());
        }
    }

    pub fn index_out_of_range_error(&self, state: &LogState, index: u64) -> StorageError {
        StorageError::IndexOutOfRange {
            index,
            first_index: state.first_visible_index(),
            next_index: state.next_index(),
        }
    }

    /// Returns the generation for files that are written beside the log's own. A Raft group never
    /// gets the same one twice while the process runs.
    pub fn allocate_generation(&self) -> Result<u32, StorageError> {
        let mut state = self.lock();
        self.check_usable(&state)?;
        let generation = state.next_generation.max(1);
        state.next_generation = generation + 1;
        Ok(generation)
    }

    pub fn check_usable(&self, state: &LogState) -> Result<(), StorageError> {
        if state.is_deleted {
            Err(StorageError::Deleted(self.group))
        } else {
            Ok(())
        }
    }
}

/// Memory reserved for decompression; released on drop.
pub struct DecodeMemoryReservation {
    core: Arc<StorageCore>,
    bytes: usize,
}

impl Drop for DecodeMemoryReservation {
    fn drop(&mut self) {
        self.core.memory.release_decoding_bytes(self.bytes);
    }
}

impl std::fmt::Debug for DecodeMemoryReservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Held").field(&self.bytes).finish()
    }
}

impl PartitionLog {
    pub(crate) fn new(log: Arc<SharedLog>) -> Self {
        PartitionLog { log }
    }

    pub fn group_id(&self) -> RaftGroupId {
        self.log.group
    }

    /// Decides what may be written to this log.
    pub fn cluster_level(&self) -> &RecordedLevel {
        &self.log.core.level
    }

    /// Names the log in log lines, as in "orders-3". The name is not stored.
    pub fn set_name(&self, name: Arc<str>) {
        let mut state = self.log.lock();
        // Recovery could report this only by the Raft group's id.
        if let Some(damage) = state.damage().filter(|_| state.name.is_none()) {
            damage.log_error(&name);
        }
        state.name = Some(name);
    }

    /// The name for log lines; the Raft group's id until one is set.
    pub fn name(&self) -> Arc<str> {
        self.log.lock().name_or_group_id(self.log.group)
    }

    /// Whether the log may have lost entries or votes that it had confirmed. The mark outlasts restarts and installed
    /// copies. A crash alone never sets it.
    pub fn is_incomplete(&self) -> bool {
        self.log.core.incomplete.contains(self.log.group)
    }

    /// Call this once all that the log may have lost is durable again. A crash soon after may bring the mark back.
    pub fn mark_complete(&self) {
        if self
            .log
            .core
            .incomplete
            .set_incomplete(self.log.group, false)
        {
            self.log.core.flusher_queue.request_store_incomplete_marks();
        }
    }

    /// Whether the storage was opened with `Storage::open_driven`: then no other thread works while
    /// a call waits.
    pub fn is_driven(&self) -> bool {
        self.log.core.is_driven
    }

    /// The last vote that was saved.
    pub fn vote(&self) -> Option<Bytes> {
        self.log.lock().vote.clone()
    }

    /// Marks entries up to `index` as committed: they are never truncated, and may move to
    /// segments. Does not fsync. Entries that the log does not have yet are ignored.
    pub fn set_committed(&self, index: u64) {
        let mut state = self.log.lock();
        let next = index.saturating_add(1).min(state.next_index());
        if next > state.committed_next {
            state.committed_next = next;
            self.log.advance_ready(state);
        }
    }

    /// The last committed entry. After a restart, at least what is in segments or was known to be
    /// committed at the last durable append.
    pub fn committed_index(&self) -> Option<u64> {
        let state = self.log.lock();
        let has_any = state.committed_next > state.first_index || state.purged.is_some();
        has_any.then(|| state.committed_next - 1)
    }

    /// The first entry that Raft may read.
    pub fn first_index(&self) -> u64 {
        self.log.lock().first_visible_index()
    }

    /// Index and term of the last entry.
    pub fn last_entry_id(&self) -> Option<(u64, u64)> {
        let state = self.log.lock();
        let last = state.next_index().checked_sub(1)?;
        Some((last, state.term_at(last)?))
    }

    /// The last entry that is fsynced on this broker. `None` also while a copy takes the place of the log.
    pub fn durable_index(&self) -> Option<u64> {
        let state = self.log.lock();
        let has_any = state.durable_next > state.first_index || state.purged.is_some();
        let last = state.durable_next.checked_sub(1);
        last.filter(|_| has_any && !state.is_install_pending)
    }

    /// Durably marks the log as one that may have lost entries or votes. Waits for the disk.
    pub fn mark_incomplete(&self) -> Result<(), StorageError> {
        self.log
            .core
            .incomplete
            .set_incomplete(self.log.group, true);
        self.log.core.store_incomplete_marks()
    }

    /// The first damage that was found on disk; cleared when its segment is replaced or deleted.
    /// The rest of the log is still served.
    pub fn damage(&self) -> Option<LogDamage> {
        self.log.lock().damage().cloned()
    }

    pub fn is_damaged(&self) -> bool {
        self.log.lock().damage().is_some()
    }

    /// The last entry of the last damaged segment.
    pub fn last_damaged_index(&self) -> Option<u64> {
        let state = self.log.lock();
        let mut segments = state.segments.iter().rev();
        let last = segments.find(|segment| state.is_segment_damaged(segment))?;
        last.next_index.checked_sub(1)
    }

    /// The last entry that is hidden from Raft.
    pub fn last_purged(&self) -> Option<LastPurgedEntry> {
        self.log.lock().purged
    }

    /// The term of an entry. Never reads the disk. Of the purged entries, only the last one is known.
    pub fn term_at(&self, index: u64) -> Result<Option<u64>, StorageError> {
        let state = self.log.lock();
        self.log.check_usable(&state)?;
        Ok(state.term_at(index))
    }

    /// The term of a committed entry, even a purged one, as far as the leader-epoch history goes back.
    pub fn committed_term_at(&self, index: u64) -> Option<u64> {
        let state = self.log.lock();
        let known =
            state.term_starts.first()?.first_index..state.committed_next.min(state.next_index());
        known.contains(&index).then(|| state.stored_term_at(index))
    }

    /// The leader-epoch history, always in memory.
    pub fn term_starts(&self) -> Vec<TermStart> {
        self.log.lock().term_starts.clone()
    }

    pub fn log_start_offset(&self) -> Offset {
        self.log.lock().log_start
    }

    pub fn log_end_offset(&self) -> Offset {
        self.log.lock().log_end_offset()
    }

    /// Saves the replica's opaque state as of `index`. It is written with the next checkpoint and on
    /// close. After a crash an older state may come back, but never one ahead of the durable log.
    pub fn save_replica_state(&self, index: u64, state: Bytes) {
        self.log
            .lock()
            .set_replica_state(SavedReplicaState { index, state });
    }

    /// Replaces the saved state if it is as of `index`. Unlike `save_replica_state`, this may race with other saves and
    /// with the installation of a copy.
    pub fn rewrite_replica_state(&self, index: u64, state: Bytes) {
        let mut log = self.log.lock();
        if log
            .replica_state
            .as_ref()
            .is_some_and(|saved| saved.index == index)
        {
            log.set_replica_state(SavedReplicaState { index, state });
        }
    }

    pub fn replica_state(&self) -> Option<(u64, Bytes)> {
        let state = self.log.lock();
        state
            .replica_state
            .as_ref()
            .map(|saved| (saved.index, saved.state.clone()))
    }

    /// `Full`: the disk has no room for this many bytes of new records. Refuse them before they get
    /// an offset. Clears by itself when there is room again.
    pub fn check_disk_space(&self, new_bytes: usize) -> Result<(), StorageError> {
        self.shrink_wal_if_full(self.log.core.folders.check_space(new_bytes))
    }

    /// Whether the disk that has the segments has reached its reserve.
    pub fn is_disk_full(&self) -> bool {
        self.log.core.folders.data.space().is_full
    }

    /// Like `check_disk_space`, but for records that a leader has already accepted: on `Full`, hold them back. Half of
    /// the reserve is kept for them, so that records that were in flight when the disks filled up still reach all
    /// replicas.
    pub fn check_disk_space_as_follower(&self, new_bytes: usize) -> Result<(), StorageError> {
        self.shrink_wal_if_full(self.log.core.folders.check_space_as_follower(new_bytes))
    }

    /// Normally, appends make the WAL recycle its files. On a full disk, their refusals have to.
    fn shrink_wal_if_full(
        &self,
        space_check: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        space_check.inspect_err(|_| self.log.core.flusher_queue.schedule_tick())
    }

    /// Whether there is memory for a leader to propose another entry while `own_bytes` wait for their commit.
    pub fn may_add_uncommitted(&self, own_bytes: usize) -> bool {
        self.log.core.memory.may_add_uncommitted(own_bytes)
    }

    /// Whether the logs can carry more uncommitted entries that the broker's `produce` pool does not count.
    pub fn has_capacity_beyond_produce_pool(&self) -> bool {
        self.log.core.memory.has_capacity_beyond_produce_pool()
    }

    /// Reserves memory for decompressing records, until the value is dropped. All logs together get
    /// half of the memory budget; beyond it, this fails with `Overloaded`.
    pub fn reserve_decode_memory(
        &self,
        bytes: usize,
    ) -> Result<DecodeMemoryReservation, StorageError> {
        let core = self.log.core.clone();
        core.memory.reserve_for_decoding(bytes)?;
        Ok(DecodeMemoryReservation { core, bytes })
    }

    /// From now on, segments of this log are sealed at this size.
    pub fn set_segment_bytes(&self, segment_bytes: u64) {
        self.log.lock().segment_bytes = segment_bytes;
    }

    /// Entries of `range`, at least one if there is any, then up to `max_bytes`. May read the disk.
    pub fn read_entries(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, StorageError> {
        self.log.read_entries(range, max_bytes)
    }

    /// Like `read_entries`; `None` if the disk is needed.
    pub fn read_entries_cached(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Option<Vec<LogEntry>> {
        self.log.read_entries_cached(range, max_bytes)
    }

    /// Log end offset after entry `index`. Of the purged entries, only the last one is known. May
    /// read the disk.
    #[cfg(feature = "testing")]
    pub fn end_offset_after_entry(&self, index: u64) -> Result<Option<Offset>, StorageError> {
        self.log.end_offset_after_entry(index)
    }

    /// Index of the entry that holds `offset`; `None` outside the log, or if compaction removed the
    /// entry. May read the disk.
    #[cfg(feature = "testing")]
    pub fn index_of_offset(&self, offset: Offset) -> Result<Option<u64>, StorageError> {
        self.log.index_of_offset(offset)
    }

    /// Whole batches in order, from the one that holds `from`, and none that ends above `limit`: at
    /// least one if there is any, then up to `max_bytes`. May read the disk.
    pub fn read(
        &self,
        from: Offset,
        limit: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, StorageError> {
        self.log.read(from, limit, max_bytes)
    }

    /// Whether the log has `offset`, but not in memory.
    pub fn is_only_on_disk(&self, offset: Offset) -> bool {
        let state = self.log.lock();
        (state.log_start..state.tail_base).contains(&offset)
    }

    /// Like `read`; `None` if the disk is needed, or if `read` would fail.
    pub fn read_cached(&self, from: Offset, limit: Offset, max_bytes: usize) -> Option<Vec<Bytes>> {
        self.log.read_cached(from, limit, max_bytes)
    }

    /// The transactions of batches that were read from this log, in order. Their markers are looked
    /// for below `limit`. May read the disk.
    pub fn resolve_batch_transactions(
        &self,
        read: &[Bytes],
        limit: Offset,
    ) -> Result<BatchTransactions, StorageError> {
        self.log.resolve_batch_transactions(read, limit)
    }

    /// Like `resolve_batch_transactions`; `None` if the disk or much time is needed, or if that would fail.
    pub fn resolve_batch_transactions_cached(
        &self,
        read: &[Bytes],
        limit: Offset,
    ) -> Option<BatchTransactions> {
        self.log.resolve_batch_transactions_cached(read, limit)
    }

    /// Like `batch_for_timestamp_from`, from the log start offset.
    #[cfg(feature = "testing")]
    pub fn batch_for_timestamp(
        &self,
        timestamp_ms: i64,
        limit: Offset,
    ) -> Result<Option<Bytes>, StorageError> {
        let from = self.log.lock().log_start;
        self.log.batch_for_timestamp(from, timestamp_ms, limit)
    }

    /// The first batch with a timestamp at or after `timestamp_ms`, if it ends at or below `limit`. The search starts
    /// at the batch that holds `from`. May read the disk.
    pub fn batch_for_timestamp_from(
        &self,
        from: Offset,
        timestamp_ms: i64,
        limit: Offset,
    ) -> Result<Option<Bytes>, StorageError> {
        self.log.batch_for_timestamp(from, timestamp_ms, limit)
    }

    /// The first batch that has the largest timestamp. May read the disk.
    pub fn max_timestamp_batch(&self, limit: Offset) -> Result<Option<Bytes>, StorageError> {
        self.log.max_timestamp_batch(limit)
    }
}
