//! Applies committed entries to the high watermark, the last stable offset, the log start offset, the producer state
//! and the membership.
//!
//! Invariant: every replica applies the same log in the same order. The state is saved together with the log index it
//! belongs to, so a restart replays only later entries.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use chronik_broker_raft::{LogId, Membership, RaftPayload};
use chronik_storage::producer_state::{ProducerError, ProducerTable};
use chronik_storage::{PartitionLog, StorageError};
use chronik_telemetry::metrics::RaftMetrics;
use chronik_types::id::{ReplicaId, TopicId};
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::applied::AppliedState;
use super::entry::{ControlEntry, EntryBatches, EntryData, PartitionEntry, batch_bytes};
use super::history::ContradictedReplicas;
use super::purge::MaintenanceRequester;
use super::traces::EntryTraces;
use crate::memory::producers::ProducerStateReservation;
use crate::replica::ReplicaDependencies;
use crate::replica::copy::CopyActivity;
use crate::replica::error::ReplicaOpenError;
use crate::replica::growth::LogGrowthNotifier;
use crate::replica::manifest_view::ManifestView;
use crate::replica::mirror_entry::MirrorEntry;
use crate::replica::read::tiered::TierReader;
use crate::replica::read::watermark::{PartitionWatermarks, ReadLimits};
use crate::replica::repair_source::CompactedReadTime;
use crate::replica::tier_state::TierState;

/// Added to the size of each entry, so that many small entries also lead to a save.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The replica's state machine, and what its parts share.
pub struct ReplicaStateMachine {
    log: PartitionLog,
    applied: Mutex<AppliedState>,
    /// This replica's part of the memory for producers. It is changed only under the lock of `applied`.
    producer_reservation: Mutex<ProducerStateReservation>,
    /// Term of the last applied entry. A leader is ready once this is its own term.
    applied_term: AtomicU64,
    pub watermark: Arc<PartitionWatermarks>,
    pub leadership: watch::Sender<PartitionLeadership>,
    /// Called after each change of the leadership, or of the followers that are absent.
    pub observer: Mutex<Option<Box<dyn Fn() + Send>>>,
    pub traces: Arc<EntryTraces>,
    pub maintenance: MaintenanceRequester,
    pub copies: CopyActivity,
    pub compacted_read_at: CompactedReadTime,
    pub growth: Arc<LogGrowthNotifier>,
    /// A copy of the applied one, which reads get without waiting for `applied`.
    tier_state: Mutex<Option<TierState>>,
    pub tier_reads: Option<Arc<dyn TierReader>>,
    pub manifest: Mutex<ManifestView>,
    /// An offset below which the leader needs no local records. It counts while this replica cannot append the entries
    /// that list them as uploaded.
    pub uploaded_by_leader: AtomicI64,
    pub is_other_registered: watch::Receiver<bool>,
    pub contradicted: ContradictedReplicas,
    pub compaction_lock: tokio::sync::Mutex<()>,
    pub compaction_waiting_since: Mutex<Option<std::time::Instant>>,
    /// Held while a retry is compared with the stored batch.
    pub retry_check_lock: tokio::sync::Mutex<()>,
    pub metrics: Arc<RaftMetrics>,
}

impl ReplicaStateMachine {
    /// Loads the state that was saved with the log, if there is one.
    pub fn load(
        log: PartitionLog,
        topic: TopicId,
        dependencies: &ReplicaDependencies,
    ) -> Result<ReplicaStateMachine, ReplicaOpenError> {
        let applied = match log.replica_state() {
            Some((_, bytes)) => AppliedState::decode(&bytes)?,
            None => AppliedState::default(),
        };
        // After a crash, the log may know of fewer commits than the state has applied.
        if let Some(last) = &applied.log_id
            && log.term_at(last.index)? == Some(last.term)
        {
            log.set_committed(last.index);
        }
        let state = ReplicaStateMachine {
            applied_term: AtomicU64::new(applied.log_id.map_or(0, |last| last.term)),
            watermark: Arc::default(),
            leadership: watch::Sender::new(PartitionLeadership::default()),
            observer: Mutex::default(),
            traces: Arc::default(),
            tier_state: Mutex::new(applied.tier),
            tier_reads: dependencies.tier_reads.clone(),
            manifest: Mutex::default(),
            uploaded_by_leader: AtomicI64::new(0),
            is_other_registered: dependencies.is_other_registered.subscribe(),
            contradicted: dependencies.contradicted.clone(),
            metrics: dependencies.metrics.clone(),
            producer_reservation: Mutex::new(dependencies.producer_memory.new_reservation(topic)),
            compaction_lock: tokio::sync::Mutex::default(),
            compaction_waiting_since: Mutex::default(),
            retry_check_lock: tokio::sync::Mutex::default(),
            maintenance: MaintenanceRequester::new(log.group_id(), dependencies),
            copies: CopyActivity::default(),
            compacted_read_at: CompactedReadTime::default(),
            growth: Arc::default(),
            log,
            applied: Mutex::new(AppliedState::default()),
        };
        state.watermark.advance(applied.read_limits());
        if applied.log_start_offset > state.log.log_start_offset() {
            state.set_log_start(applied.log_start_offset)?;
        }
        *state.lock_applied() = applied;
        state.update_producer_memory(&state.lock_applied());
        Ok(state)
    }

    /// The state as of the last applied entry.
    pub fn snapshot(&self) -> AppliedState {
        self.lock_applied().clone()
    }

    pub fn tier_state(&self) -> Option<TierState> {
        *self.tier_state.lock()
    }

    /// The last applied mirror entry, and the high watermark of the same moment.
    pub(in crate::replica) fn mirror_entry(&self) -> (Option<MirrorEntry>, Offset) {
        let applied = self.lock_applied();
        (applied.mirror, applied.high_watermark)
    }

    fn set_tier(&self, applied: &mut AppliedState, entry: TierState) {
        applied.tier = Some(TierState::after_entry(
            applied.tier,
            entry,
            applied.log_start_offset,
        ));
        *self.tier_state.lock() = applied.tier;
    }

    /// The log start that the applied entries have set.
    pub fn log_start_offset(&self) -> Offset {
        self.lock_applied().log_start_offset
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> Option<u64> {
        self.lock_applied().log_id.map(|log_id| log_id.index)
    }

    /// The offset need not be durable at once: the committed entry that sets it is durable, and so is the saved state.
    fn set_log_start(&self, offset: Offset) -> Result<(), StorageError> {
        self.log.set_log_start(offset, Box::new(|_| {}))
    }

    fn lock_applied(&self) -> MutexGuard<'_, AppliedState> {
        self.applied.lock()
    }

    /// Runs `read` on the producer state as of the last applied entry.
    pub fn with_producers<T>(&self, read: impl FnOnce(&ProducerTable) -> T) -> T {
        read(&self.lock_applied().producers)
    }

    /// Estimated memory of the producer state, with the saved copy that the log keeps for checkpoints.
    pub fn producer_bytes(&self) -> usize {
        self.producer_reservation.lock().bytes()
    }

    /// Checks whether the topic has memory left for a producer that is new to this partition.
    pub fn admit_producer(&self) -> Result<(), ProducerError> {
        self.producer_reservation
            .lock()
            .admit_new_producer(|| self.log.name())
    }

    /// The pool that the producer state is counted in.
    #[cfg(test)]
    pub fn producer_memory(&self) -> crate::memory::producers::ProducerStateMemory {
        self.producer_reservation.lock().memory.clone()
    }

    fn update_producer_memory(&self, applied: &AppliedState) {
        let bytes = match applied.producers.memory_bytes() {
            0 => 0,
            bytes => bytes + self.log.replica_state().map_or(0, |(_, saved)| saved.len()),
        };
        self.producer_reservation.lock().resize(bytes);
    }

    /// The last applied membership, with its index.
    pub fn membership(&self) -> Option<(u64, Membership)> {
        let applied = self.lock_applied();
        Some((applied.membership_log_id?.index, applied.membership.clone()))
    }

    /// Voters of the last applied membership; of both configurations while it changes.
    pub fn voters(&self) -> BTreeSet<ReplicaId> {
        self.lock_applied().membership.voters().collect()
    }

    /// Runs `read` on the last applied membership.
    pub fn with_membership<T>(&self, read: impl FnOnce(&Membership) -> T) -> T {
        read(&self.lock_applied().membership)
    }

    /// Updates the published leadership, and wakes waiting fetches if it changed.
    pub fn update_leadership(&self, change: impl FnOnce(&mut PartitionLeadership)) {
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
            self.run_leadership_callback();
        }
    }

    pub fn run_leadership_callback(&self) {
        if let Some(observer) = &*self.observer.lock() {
            observer();
        }
    }

    /// Passes the state to the log, which writes it with its next checkpoint.
    pub fn save(&self) {
        let applied = self.lock_applied();
        let Some(log_id) = applied.log_id else { return };
        // Still under the lock: of two concurrent saves, the newer state must come last.
        self.log
            .save_replica_state(log_id.index, applied.encode(self.log.cluster_level().get()));
        self.update_producer_memory(&applied);
    }

    /// Forgets the producers that were last seen at `time_ms` or before.
    pub fn expire_producers(&self, time_ms: i64) {
        let mut applied = self.lock_applied();
        if applied.producers.expire(time_ms) == 0 {
            return;
        }
        // An idle replica has saved all that it applied, and saves nothing more. Others shrink with their next save.
        if let Some((index, _)) = self.log.replica_state()
            && applied.log_id.is_some_and(|last| last.index == index)
        {
            self.log
                .rewrite_replica_state(index, applied.encode(self.log.cluster_level().get()));
        }
        self.update_producer_memory(&applied);
    }

    /// Applies one entry and returns the read limits after it.
    fn apply_to_state(&self, entry: &PartitionEntry, now_ms: i64) -> io::Result<ReadLimits> {
        let mut applied = self.lock_applied();
        let producer_bytes = applied.producers.memory_bytes();
        match &entry.payload {
            RaftPayload::Blank => {}
            RaftPayload::Membership(membership) => {
                applied.membership = membership.clone();
                applied.membership_log_id = Some(entry.log_id);
                // See `Replica::purge_for_new_replica`.
                if membership
                    .members()
                    .iter()
                    .any(|id| !membership.is_voter(*id))
                {
                    self.maintenance.request();
                }
            }
            RaftPayload::Data(EntryData::Control(ControlEntry::LogStart(offset))) => {
                // Leaders propose at most their high watermark. Enforced here too, so that no uncommitted record is
                // ever deleted.
                let offset = (*offset).min(applied.high_watermark);
                if offset > applied.log_start_offset {
                    applied.log_start_offset = offset;
                    if let Some(tier) = applied.tier {
                        self.set_tier(&mut applied, tier);
                    }
                    self.set_log_start(offset).map_err(io::Error::other)?;
                    self.maintenance.request();
                }
            }
            RaftPayload::Data(EntryData::Control(ControlEntry::Tier(tier))) => {
                self.set_tier(&mut applied, *tier)
            }
            RaftPayload::Data(EntryData::Control(ControlEntry::Mirror(entry))) => {
                if entry.forgets_producers(applied.mirror.replace(*entry)) {
                    applied.producers = ProducerTable::default();
                }
            }
            RaftPayload::Data(EntryData::Batches(EntryBatches { bytes, .. })) => {
                for batch in record_batch::batch_headers(bytes) {
                    let (at, header) = batch.map_err(io::Error::other)?;
                    applied.producers.apply(&header, &bytes[at..], now_ms);
                    applied.high_watermark = header.next_offset();
                }
            }
        }
        if applied.producers.memory_bytes() != producer_bytes {
            self.update_producer_memory(&applied);
        }
        applied.log_id = Some(entry.log_id);
        Ok(applied.read_limits())
    }

    /// Installs the state that came with a copy of another replica's log.
    pub(in crate::replica) fn install(&self, applied: AppliedState) -> Result<(), StorageError> {
        let (log_id, limits) = (applied.log_id, applied.read_limits());
        if applied.log_start_offset > self.log.log_start_offset() {
            self.set_log_start(applied.log_start_offset)?;
        }
        *self.tier_state.lock() = applied.tier;
        *self.lock_applied() = applied;
        self.save();
        if let Some(log_id) = log_id {
            self.publish_applied(&log_id, limits);
        }
        Ok(())
    }

    /// Applies one entry and notifies waiters. Returns the number of bytes that it counts towards the next save.
    pub fn apply(&self, entry: &PartitionEntry, now_ms: i64) -> io::Result<usize> {
        let limits = self.apply_to_state(entry, now_ms)?;
        self.publish_applied(&entry.log_id, limits);
        Ok(batch_bytes(entry).unwrap_or(0) + ENTRY_OVERHEAD_BYTES)
    }

    fn publish_applied(&self, log_id: &LogId, limits: ReadLimits) {
        self.watermark.advance(limits);
        self.traces.forget_applied(log_id.index);
        let term = log_id.term;
        if self.applied_term.swap(term, Ordering::SeqCst) != term {
            self.update_leadership(|_| {});
        }
    }
}
