//! Applies committed entries to the high watermark, the last stable offset, the log start offset, the producer state
//! and the membership.
//!
//! Invariant: every replica applies the same log in the same order. The state is saved together with the log index it
//! belongs to, so a restart replays only later entries.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use chronik_broker_raft::{LogId, Membership, Payload};
use chronik_storage::producer_state::{ProducerError, ProducerTable};
use chronik_storage::{PartitionLog, StorageError};
use chronik_telemetry::metrics::RaftMetrics;
use chronik_types::id::{ReplicaId, TopicId};
use chronik_types::leadership::Leadership;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::applied::Applied;
use super::entry::{Batches, Control, Entry, EntryData, batch_bytes};
use super::history::Contradicted;
use super::purge::UpkeepRequests;
use super::traces::Traces;
use crate::memory::producers::ProducerPart;
use crate::replica::ReplicaDependencies;
use crate::replica::copy::CopyActivity;
use crate::replica::error::OpenError;
use crate::replica::growth::Growth;
use crate::replica::manifest_view::ManifestView;
use crate::replica::mirror_entry::MirrorEntry;
use crate::replica::read::tiered::TierReader;
use crate::replica::read::watermark::{ReadLimits, Watermark};
use crate::replica::rebuild::Rebuilding;
use crate::replica::tier_state::TierState;

/// Added to the size of each entry, so that many small entries also lead to a save.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The replica's state machine, and what its parts share.
pub struct ReplicaState {
    log: PartitionLog,
    applied: Mutex<Applied>,
    /// This replica's part of the memory for producers. It is changed only under the lock of `applied`.
    producers_held: Mutex<ProducerPart>,
    /// Term of the last applied entry. A leader is ready once this is its own term.
    applied_term: AtomicU64,
    pub watermark: Arc<Watermark>,
    pub leadership: watch::Sender<Leadership>,
    /// Called after each change of the leadership, or of the followers that are absent.
    pub observer: Mutex<Option<Box<dyn Fn() + Send>>>,
    pub traces: Arc<Traces>,
    pub upkeep: UpkeepRequests,
    pub copies: CopyActivity,
    pub rebuilding: Rebuilding,
    pub growth: Arc<Growth>,
    /// A copy of the applied one, which reads get without waiting for `applied`.
    tier: Mutex<Option<TierState>>,
    pub tier_reads: Option<Arc<dyn TierReader>>,
    pub manifest: Mutex<ManifestView>,
    /// An offset below which the leader needs no local records. It counts while this replica cannot append the entries
    /// that list them as uploaded.
    pub uploaded_by_leader: AtomicI64,
    pub is_other_registered: watch::Receiver<bool>,
    pub contradicted: Contradicted,
    pub compaction_turn: tokio::sync::Mutex<()>,
    pub compaction_waiting_since: Mutex<Option<std::time::Instant>>,
    /// Held while a retry is compared with the stored batch.
    pub retry_turn: tokio::sync::Mutex<()>,
    pub metrics: Arc<RaftMetrics>,
}

impl ReplicaState {
    /// Loads the state that was saved with the log, if there is one.
    pub fn load(
        log: PartitionLog,
        topic: TopicId,
        dependencies: &ReplicaDependencies,
    ) -> Result<ReplicaState, OpenError> {
        let applied = match log.replica_state() {
            Some((_, bytes)) => Applied::decode(&bytes)?,
            None => Applied::default(),
        };
        // After a crash, the log may know of fewer commits than the state has applied.
        if let Some(last) = &applied.log_id
            && log.term_at(last.index)? == Some(last.term)
        {
            log.set_committed(last.index);
        }
        let state = ReplicaState {
            applied_term: AtomicU64::new(applied.log_id.map_or(0, |last| last.term)),
            watermark: Arc::default(),
            leadership: watch::Sender::new(Leadership::default()),
            observer: Mutex::default(),
            traces: Arc::default(),
            tier: Mutex::new(applied.tier),
            tier_reads: dependencies.tier_reads.clone(),
            manifest: Mutex::default(),
            uploaded_by_leader: AtomicI64::new(0),
            is_other_registered: dependencies.is_other_registered.subscribe(),
            contradicted: dependencies.contradicted.clone(),
            metrics: dependencies.metrics.clone(),
            producers_held: Mutex::new(dependencies.producer_memory.part(topic)),
            compaction_turn: tokio::sync::Mutex::default(),
            compaction_waiting_since: Mutex::default(),
            retry_turn: tokio::sync::Mutex::default(),
            upkeep: UpkeepRequests::new(log.group_id(), dependencies),
            copies: CopyActivity::default(),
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

    /// The log start that the applied entries have set.
    pub fn log_start_offset(&self) -> Offset {
        self.applied().log_start_offset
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

    /// The last applied membership, with its index.
    pub fn membership(&self) -> Option<(u64, Membership)> {
        let applied = self.applied();
        Some((applied.membership_log_id?.index, applied.membership.clone()))
    }

    /// Voters of the last applied membership; of both configurations while it changes.
    pub fn voters(&self) -> BTreeSet<ReplicaId> {
        self.applied().membership.voters().collect()
    }

    /// Runs `read` on the last applied membership.
    pub fn with_membership<T>(&self, read: impl FnOnce(&Membership) -> T) -> T {
        read(&self.applied().membership)
    }

    /// Updates the published leadership, and wakes waiting fetches if it changed.
    pub fn update_leadership(&self, change: impl FnOnce(&mut Leadership)) {
        let changed = self.leadership.send_if_modified(|leadership| {
            let before = *leadership;
            change(leadership);
            leadership.ready = leadership.is_leader
                && self.applied_term.load(Ordering::SeqCst)
                    == u64::try_from(leadership.leader_epoch.0).unwrap_or(u64::MAX);
            *leadership != before
        });
        if changed {
            self.watermark.wake_all();
            self.notify_observer();
        }
    }

    pub fn notify_observer(&self) {
        if let Some(observer) = &*self.observer.lock() {
            observer();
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
        // An idle replica has saved all that it applied, and saves nothing more. Others shrink with their next save.
        if let Some((index, _)) = self.log.replica_state()
            && applied.log_id.is_some_and(|last| last.index == index)
        {
            self.log
                .rewrite_replica_state(index, applied.encode(self.log.level().get()));
        }
        self.count_producers(&applied);
    }

    /// Applies one entry and returns the ends after it.
    fn change(&self, entry: &Entry, now_ms: i64) -> io::Result<ReadLimits> {
        let mut applied = self.applied();
        let producer_bytes = applied.producers.memory_bytes();
        match &entry.payload {
            Payload::Blank => {}
            Payload::Membership(membership) => {
                applied.membership = membership.clone();
                applied.membership_log_id = Some(entry.log_id);
                // See `Replica::purge_for_new_replica`.
                if membership
                    .members()
                    .iter()
                    .any(|id| !membership.is_voter(*id))
                {
                    self.upkeep.request();
                }
            }
            Payload::Data(EntryData::Control(Control::LogStart(offset))) => {
                // Leaders propose at most their high watermark. Enforced here too, so that no uncommitted record is
                // ever deleted.
                let offset = (*offset).min(applied.high_watermark);
                if offset > applied.log_start_offset {
                    applied.log_start_offset = offset;
                    if let Some(tier) = applied.tier {
                        self.set_tier(&mut applied, tier);
                    }
                    self.set_log_start(offset).map_err(io::Error::other)?;
                    self.upkeep.request();
                }
            }
            Payload::Data(EntryData::Control(Control::Tier(tier))) => {
                self.set_tier(&mut applied, *tier)
            }
            Payload::Data(EntryData::Control(Control::Mirror(entry))) => {
                if entry.forgets_producers(applied.mirror.replace(*entry)) {
                    applied.producers = ProducerTable::default();
                }
            }
            Payload::Data(EntryData::Batches(Batches { bytes, .. })) => {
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

    /// Applies one entry and notifies waiters. Returns the number of bytes that it counts towards the next save.
    pub fn apply(&self, entry: &Entry, now_ms: i64) -> io::Result<usize> {
        let ends = self.change(entry, now_ms)?;
        self.entry_applied(&entry.log_id, ends);
        Ok(batch_bytes(entry).unwrap_or(0) + ENTRY_OVERHEAD_BYTES)
    }

    fn entry_applied(&self, log_id: &LogId, ends: ReadLimits) {
        self.watermark.advance(ends);
        self.traces.forget_applied(log_id.index);
        let term = log_id.term;
        if self.applied_term.swap(term, Ordering::SeqCst) != term {
            self.update_leadership(|_| {});
        }
    }
}
