//! Applies committed entries to the high watermark, the last stable offset, the log start offset, the producer state
//! and the membership.
//!
//! Invariant: every replica applies the same log in the same order. The state is saved together with the log index it
//! belongs to, so a restart replays only later entries.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use chronik_storage::producer_state::{ProducerError, ProducerTable};
use chronik_storage::{LogEntry, PartitionLog, StorageError};
use chronik_telemetry::metrics::RaftMetrics;
use chronik_types::clock::now_ms;
use chronik_types::id::{ReplicaId, TopicId};
use chronik_types::leadership::Leadership;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use futures::{Stream, StreamExt};
use openraft::entry::EntryPayload;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::applied::Applied;
use super::config::{
    AppendResult, Batches, Control, Entry, EntryData, LogId, Membership, PartitionSnapshot,
    SnapshotMeta, StoredMembership, TypeConfig,
};
use super::engine::Contradicted;
use super::purge::PurgeMarks;
use super::traces::Traces;
use super::{codec, log_store};
use crate::memory::producers::ProducerPart;
use crate::replica::ReplicaDependencies;
use crate::replica::copy::Copies;
use crate::replica::error::OpenError;
use crate::replica::growth::Growth;
use crate::replica::manifest_view::ManifestView;
use crate::replica::mirror_entry::MirrorEntry;
use crate::replica::read::tiered::TierReader;
use crate::replica::read::watermark::{ReadLimits, Watermark};
use crate::replica::rebuild::Rebuilding;
use crate::replica::tier_state::TierState;

/// Bytes applied between two saves of the state. Entries applied since the last save are replayed after a crash.
const SAVE_INTERVAL_BYTES: usize = 4 * 1024 * 1024;
/// A large state is saved less often, so that saving stays a fraction of the appended bytes.
const SAVE_COST_FACTOR: usize = 8;
/// Added to the size of each entry, so that many small entries also lead to a save.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The part of the state machine that the rest of the replica uses.
pub struct ReplicaState {
    log: PartitionLog,
    applied: Mutex<Applied>,
    /// This replica's part of the memory for producers. It is changed only under the lock of `applied`.
    producers_held: Mutex<ProducerPart>,
    /// Term of the last applied entry. A leader is ready once this is its own term.
    applied_term: AtomicU64,
    pub watermark: Arc<Watermark>,
    pub leadership: watch::Sender<Leadership>,
    pub traces: Arc<Traces>,
    /// Log indexes at certain log sizes, to find how far the log may be purged.
    pub marks: PurgeMarks,
    /// The copy of the log that other replicas read.
    pub copies: Copies,
    pub rebuilding: Rebuilding,
    pub growth: Arc<Growth>,
    /// A copy of the applied one, which reads get without waiting for `applied`.
    tier: Mutex<Option<TierState>>,
    pub tier_reads: Option<Arc<dyn TierReader>>,
    pub manifest: Mutex<ManifestView>,
    pub is_other_registered: watch::Receiver<bool>,
    pub contradicted: Contradicted,
    pub compaction_turn: tokio::sync::Mutex<()>,
    /// Held while a retry is compared with the stored batch.
    pub retry_turn: tokio::sync::Mutex<()>,
    pub metrics: Arc<RaftMetrics>,
}

impl ReplicaState {
    /// Loads the state that was saved with the log, if there is one.
    pub fn load(
        log: PartitionLog,
        topic: TopicId,
        dependencies: ReplicaDependencies,
    ) -> Result<ReplicaState, OpenError> {
        let applied = match log.replica_state() {
            Some((_, bytes)) => Applied::decode(&bytes)?,
            None => Applied::default(),
        };
        // After a crash, the log may know of fewer commits than the state has applied. openraft then takes the state's
        // word without reporting it, and the log would refuse to purge those entries.
        if let Some(last) = &applied.log_id
            && log.term_at(last.index)? == Some(codec::term(last))
        {
            log.set_committed(last.index);
        }
        let state = ReplicaState {
            applied_term: AtomicU64::new(applied.log_id.as_ref().map_or(0, codec::term)),
            watermark: Arc::default(),
            leadership: watch::Sender::new(Leadership::default()),
            traces: Arc::default(),
            tier: Mutex::new(applied.tier),
            tier_reads: dependencies.tier_reads.clone(),
            manifest: Mutex::default(),
            is_other_registered: dependencies.is_other_registered.subscribe(),
            contradicted: dependencies.contradicted.clone(),
            metrics: dependencies.metrics.clone(),
            producers_held: Mutex::new(dependencies.producer_memory.part(topic)),
            compaction_turn: tokio::sync::Mutex::default(),
            retry_turn: tokio::sync::Mutex::default(),
            marks: PurgeMarks::new(log.group_id(), dependencies),
            copies: Copies::default(),
            rebuilding: Rebuilding::default(),
            growth: Arc::default(),
            log,
            applied: Mutex::new(Applied::default()),
        };
        state.watermark.advance(applied.ends());
        if applied.log_start_offset > state.log.log_start_offset() {
            state.set_log_start(applied.log_start_offset)?;
        }
        *state.applied() = applied;
        state.count_producers(&state.applied());
        Ok(state)
    }

    /// The state as of the last applied entry.
    pub fn snapshot(&self) -> Applied {
        self.applied().clone()
    }

    pub fn tier(&self) -> Option<TierState> {
        *self.tier.lock()
    }

    /// The last applied mirror entry, and the high watermark of the same moment.
    pub(in crate::replica) fn mirror(&self) -> (Option<MirrorEntry>, Offset) {
        let applied = self.applied();
        (applied.mirror, applied.high_watermark)
    }

    fn set_tier(&self, applied: &mut Applied, entry: TierState) {
        applied.tier = Some(TierState::after(
            applied.tier,
            entry,
            applied.log_start_offset,
        ));
        *self.tier.lock() = applied.tier;
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> Option<u64> {
        self.applied().log_id.map(|log_id| log_id.index)
    }

    /// The offset need not be durable at once: the committed entry that sets it is durable, and so is the saved state.
    fn set_log_start(&self, offset: Offset) -> Result<(), StorageError> {
        self.log.set_log_start(offset, Box::new(|_| {}))
    }

    fn applied(&self) -> MutexGuard<'_, Applied> {
        self.applied.lock()
    }

    /// Runs `read` on the producer state as of the last applied entry.
    pub fn with_producers<T>(&self, read: impl FnOnce(&ProducerTable) -> T) -> T {
        read(&self.applied().producers)
    }

    /// Estimated memory of the producer state, with the saved copy that the log keeps for checkpoints.
    pub fn producer_bytes(&self) -> usize {
        self.producers_held.lock().bytes()
    }

    /// Checks whether the topic has memory left for a producer that is new to this partition.
    pub fn admit_producer(&self) -> Result<(), ProducerError> {
        self.producers_held.lock().admit(|| self.log.name())
    }

    /// The pool that the producer state is counted in.
    #[cfg(test)]
    pub fn producer_memory(&self) -> crate::memory::producers::ProducerMemory {
        self.producers_held.lock().memory.clone()
    }

    fn count_producers(&self, applied: &Applied) {
        let bytes = match applied.producers.memory_bytes() {
            0 => 0,
            bytes => bytes + self.log.replica_state().map_or(0, |(_, saved)| saved.len()),
        };
        self.producers_held.lock().resize(bytes);
    }

    /// Index and term of the last applied entry.
    pub fn applied_id(&self) -> Option<(u64, u64)> {
        let log_id = self.applied().log_id?;
        Some((log_id.index, codec::term(&log_id)))
    }

    /// Voters of the last applied membership; of both configurations while it changes.
    pub fn voters(&self) -> BTreeSet<ReplicaId> {
        self.applied().membership.voter_ids().collect()
    }

    /// Runs `read` on the last applied membership.
    pub fn with_membership<T>(&self, read: impl FnOnce(&Membership) -> T) -> T {
        read(self.applied().membership.membership())
    }

    /// Updates the published leadership, and wakes waiting fetches if it changed.
    pub fn update_leadership(&self, change: impl FnOnce(&mut Leadership)) {
        let changed = self.leadership.send_if_modified(|leadership| {
            let before = *leadership;
            change(leadership);
            // Two tasks race here: the state machine stores `applied_term` and then calls this, and the metrics watcher
            // calls this with a new term. Both calls hold the watch's lock, so the later one sees both values.
            leadership.ready = leadership.is_leader
                && self.applied_term.load(Ordering::SeqCst)
                    == u64::try_from(leadership.leader_epoch.0).unwrap_or(u64::MAX);
            *leadership != before
        });
        if changed {
            self.watermark.wake_all();
        }
    }

    /// Passes the state to the log, which writes it with its next checkpoint.
    pub fn save(&self) {
        let applied = self.applied();
        let Some(log_id) = applied.log_id else { return };
        // Still under the lock: of two concurrent saves, the newer state must come last.
        self.log
            .save_replica_state(log_id.index, applied.encode(self.log.level().get()));
        self.count_producers(&applied);
    }

    /// Forgets the producers that were last seen at `time_ms` or before.
    pub fn expire_producers(&self, time_ms: i64) {
        let mut applied = self.applied();
        if applied.producers.expire(time_ms) == 0 {
            return;
        }
        // A resting replica has saved all that it applied, and saves nothing more. Others shrink with their next save.
        if let Some((index, _)) = self.log.replica_state()
            && applied.log_id.is_some_and(|last| last.index == index)
        {
            self.log
                .rewrite_replica_state(index, applied.encode(self.log.level().get()));
        }
        self.count_producers(&applied);
    }

    /// Applies one entry and returns the ends after it.
    fn apply(&self, entry: &Entry, now_ms: i64) -> io::Result<ReadLimits> {
        let mut applied = self.applied();
        let producer_bytes = applied.producers.memory_bytes();
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(membership) => {
                applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
            }
            EntryPayload::Normal(EntryData::Control(Control::LogStart(offset))) => {
                // Leaders propose at most their high watermark. Enforced here too, so that no uncommitted record is
                // ever deleted.
                let offset = (*offset).min(applied.high_watermark);
                if offset > applied.log_start_offset {
                    applied.log_start_offset = offset;
                    if let Some(tier) = applied.tier {
                        self.set_tier(&mut applied, tier);
                    }
                    self.set_log_start(offset).map_err(io::Error::other)?;
                    self.marks.ask();
                }
            }
            EntryPayload::Normal(EntryData::Control(Control::Tier(tier))) => {
                self.set_tier(&mut applied, *tier)
            }
            EntryPayload::Normal(EntryData::Control(Control::Mirror(entry))) => {
                if entry.forgets_producers(applied.mirror.replace(*entry)) {
                    applied.producers = ProducerTable::default();
                }
            }
            EntryPayload::Normal(EntryData::Batches(Batches { bytes, .. })) => {
                for batch in record_batch::batches(bytes) {
                    let (at, header) = batch.map_err(io::Error::other)?;
                    applied.producers.apply(&header, &bytes[at..], now_ms);
                    applied.high_watermark = header.next_offset();
                }
            }
        }
        if applied.producers.memory_bytes() != producer_bytes {
            self.count_producers(&applied);
        }
        applied.log_id = Some(entry.log_id);
        Ok(applied.ends())
    }

    /// Installs the state that came with a copy of another replica's log.
    pub(in crate::replica) fn install(&self, applied: Applied) -> Result<(), StorageError> {
        let (log_id, ends) = (applied.log_id, applied.ends());
        if applied.log_start_offset > self.log.log_start_offset() {
            self.set_log_start(applied.log_start_offset)?;
        }
        *self.tier.lock() = applied.tier;
        *self.applied() = applied;
        self.save();
        if let Some(log_id) = log_id {
            self.entry_applied(&log_id, ends);
        }
        Ok(())
    }

    /// Applies one entry and notifies waiters. Returns the high watermark after it, and the number of bytes that the
    /// entry counts towards the next save.
    fn take(&self, entry: &Entry, now_ms: i64) -> io::Result<(Offset, usize)> {
        let ends = self.apply(entry, now_ms)?;
        self.entry_applied(&entry.log_id, ends);
        let size = match &entry.payload {
            EntryPayload::Normal(EntryData::Batches(batches)) => batches.bytes.len(),
            EntryPayload::Normal(EntryData::Control(_))
            | EntryPayload::Blank
            | EntryPayload::Membership(_) => 0,
        };
        let size = size.saturating_add(ENTRY_OVERHEAD_BYTES);
        self.marks.applied(entry.log_id.index, size);
        Ok((ends.high_watermark, size))
    }

    /// Applies committed entries while no Raft instance is open, then saves the state, as closing an instance would.
    pub(in crate::replica) fn apply_at_rest(&self, entries: Vec<LogEntry>) -> io::Result<()> {
        let now_ms = now_ms();
        for entry in entries {
            let entry = log_store::to_raft(entry, &self.traces)?;
            self.take(&entry, now_ms)?;
        }
        self.save();
        Ok(())
    }

    fn entry_applied(&self, log_id: &LogId, ends: ReadLimits) {
        self.watermark.advance(ends);
        self.traces.forget_applied(log_id.index);
        let term = codec::term(log_id);
        if self.applied_term.swap(term, Ordering::SeqCst) != term {
            self.update_leadership(|_| {});
        }
    }
}

/// openraft's state machine. openraft's worker owns it; its state is shared with the replica.
pub struct StateMachine {
    state: Arc<ReplicaState>,
    /// Bytes applied since the state was saved.
    unsaved_bytes: usize,
    save_interval_bytes: usize,
    /// The last snapshot reported to openraft.
    told: Arc<Mutex<Option<(SnapshotMeta, Bytes)>>>,
    /// Dropped with the state machine, which signals that this instance applies nothing more.
    _ended: Option<DropGuard>,
}

impl StateMachine {
    pub fn new(state: Arc<ReplicaState>) -> StateMachine {
        StateMachine {
            state,
            unsaved_bytes: 0,
            save_interval_bytes: SAVE_INTERVAL_BYTES,
            told: Arc::default(),
            _ended: None,
        }
    }

    /// Drops `ended` together with the state machine.
    pub fn telling(mut self, ended: DropGuard) -> StateMachine {
        self._ended = Some(ended);
        self
    }

    fn save_if_due(&mut self) {
        if self.unsaved_bytes >= self.save_interval_bytes {
            self.state.save();
            self.unsaved_bytes = 0;
            let state_size = self
                .state
                .log
                .replica_state()
                .map_or(0, |(_, bytes)| bytes.len());
            self.save_interval_bytes =
                SAVE_INTERVAL_BYTES.max(state_size.saturating_mul(SAVE_COST_FACTOR));
        }
    }
}

/// Reports a snapshot of everything applied; the log and the saved state are that snapshot. openraft uses it only as
/// the limit for purges.
pub struct SnapshotBuilder {
    state: Arc<ReplicaState>,
    told: Arc<Mutex<Option<(SnapshotMeta, Bytes)>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<PartitionSnapshot> {
        let began = Instant::now();
        let applied = self.state.snapshot();
        let snapshot = applied.encode(self.state.log.level().get());
        let meta = SnapshotMeta {
            last_log_id: applied.log_id,
            last_membership: applied.membership,
        };
        *self.told.lock() = Some((meta.clone(), snapshot.clone()));
        self.state.metrics.snapshot_created(began.elapsed());
        Ok(PartitionSnapshot { meta, snapshot })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    /// Used only between replicas of this process, and mostly empty. Other replicas fetch the log's files and the state
    /// that belongs to them (`copy`).
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.state.applied();
        Ok((applied.log_id, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let now_ms = now_ms();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let (high_watermark, size) = self.state.take(&entry, now_ms)?;
            if let Some(responder) = responder {
                responder.send(AppendResult { high_watermark });
            }
            self.unsaved_bytes = self.unsaved_bytes.saturating_add(size);
            self.save_if_due();
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            state: self.state.clone(),
            told: self.told.clone(),
        }
    }

    /// Takes over the state alone. Snapshots of other replicas do not come this way, but with their files (`copy`).
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let applied = Applied::decode(&data).map_err(io::Error::other)?;
        self.unsaved_bytes = 0;
        *self.told.lock() = Some((meta.clone(), data));
        self.state.install(applied).map_err(io::Error::other)
    }

    /// The snapshot that a follower needs before it can continue with this log: it reaches at least to the purge point.
    /// While a copy is being fetched, it is that copy's end, so that the follower continues right after it.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<PartitionSnapshot>> {
        let Some(purged) = log_store::purged(&self.state.log) else {
            let told = self.told.lock().clone();
            return Ok(told.map(|(meta, snapshot)| PartitionSnapshot { meta, snapshot }));
        };
        let offered = self.state.copies.offered().filter(|id| *id >= purged);
        Ok(Some(PartitionSnapshot {
            meta: SnapshotMeta {
                last_log_id: Some(offered.unwrap_or(purged)),
                last_membership: self.state.applied().membership.clone(),
            },
            snapshot: Bytes::new(),
        }))
    }
}
