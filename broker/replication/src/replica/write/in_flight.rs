//! The items of a proposal, shared with the engine. Builds the entry's bytes, and responds to each item according to
//! its acks.
//!
//! Invariant: offsets are returned only after the engine has assigned them, and acks=1 gets its response only after the
//! entry is on the leader's disk.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use chronik_storage::producer_state::StagedProducers;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::admission::BatchOrigin;
use super::queue::{QueuedItem, RequiredAcks};
use crate::replica::error::AppendError;

/// Smaller batches are copied. That is cheap, and releases a buffer that may be much larger than what the log counts as
/// its memory.
const IN_PLACE_BYTES_MIN: usize = 64 * 1024;

/// How far an entry has come in the leader's own log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LocalAppendStage {
    Proposed,
    Appended,
    Durable,
}

/// A proposal in flight: its items, in the order of their records in the entry.
#[derive(Debug)]
pub struct InFlightEntry {
    state: Mutex<InFlightState>,
}

#[derive(Debug)]
struct InFlightState {
    items: Vec<QueuedItem>,
    base_offset: Option<Offset>,
    index: Option<u64>,
    stage: LocalAppendStage,
    /// Woken at this stage.
    sequencer_waker: Option<(LocalAppendStage, Waker)>,
}

impl InFlightEntry {
    pub fn new(items: Vec<QueuedItem>) -> InFlightEntry {
        let state = InFlightState {
            items,
            base_offset: None,
            index: None,
            stage: LocalAppendStage::Proposed,
            sequencer_waker: None,
        };
        InFlightEntry {
            state: Mutex::new(state),
        }
    }

    fn lock(&self) -> MutexGuard<'_, InFlightState> {
        self.state.lock()
    }

    /// Sends its offset in the log to every waiting item whose acks pass `is_due`.
    pub fn respond_with_offsets(&self, is_due: impl Fn(RequiredAcks) -> bool) {
        let mut state = self.lock();
        // Set when the entry is appended, which is before it is durable or applied.
        let Some(mut offset) = state.base_offset else {
            return;
        };
        for queued in &mut state.items {
            if is_due(queued.item.acks) {
                let appended = queued.to_appended_offset(offset);
                queued.respond(Ok(appended));
            }
            offset = offset.plus(queued.admitted.record_count);
        }
    }

    pub fn fail_all(&self, error: &AppendError) {
        for queued in &mut self.lock().items {
            queued.respond(Err(error.clone()));
        }
    }

    /// Takes back the items of an entry that Raft has refused. They still have their records.
    pub fn take_items(&self) -> Vec<QueuedItem> {
        std::mem::take(&mut self.lock().items)
    }

    /// Removes the items from the staged producer state, once the entry is applied.
    pub fn unstage_producers(&self, staging: &mut StagedProducers) {
        for queued in &self.lock().items {
            match &queued.admitted.origin {
                BatchOrigin::Producer(batch, _) => staging.unstage_oldest(batch.producer_id),
                BatchOrigin::Coordinator(marker) => staging.unstage_oldest(marker.producer_id),
                BatchOrigin::Unknown | BatchOrigin::Mirror { .. } => {}
            }
        }
    }

    /// Returns the items' memory to their pools. Call it only once the log has the entry.
    pub fn release_memory(&self) {
        self.lock()
            .items
            .iter_mut()
            .for_each(QueuedItem::drop_records);
    }

    pub fn poll_stage(&self, context: &mut Context<'_>, target: LocalAppendStage) -> Poll<()> {
        let mut state = self.lock();
        if state.stage >= target {
            return Poll::Ready(());
        }
        state.sequencer_waker = Some((target, context.waker().clone()));
        Poll::Pending
    }

    fn advance_to(&self, stage: LocalAppendStage) {
        let mut state = self.lock();
        state.stage = stage;
        let due = state
            .sequencer_waker
            .take_if(|(target, _)| stage >= *target);
        drop(state);
        if let Some((_, sequencer)) = due {
            sequencer.wake();
        }
    }

    /// Index of the entry in the leader's log.
    pub fn index(&self) -> Option<u64> {
        self.lock().index
    }

    /// The latest deadline of all items.
    pub fn last_deadline(&self) -> Instant {
        let state = self.lock();
        state
            .items
            .iter()
            .map(|q| q.item.deadline)
            .max()
            .unwrap_or_else(Instant::now)
    }
}

/// Accompanies a proposed entry on the leader, and reports the log's progress to the proposer.
#[derive(Debug)]
pub struct ProposalListener(pub(in crate::replica) Arc<InFlightEntry>);

impl ProposalListener {
    /// Called when the entry gets its offset and index in the leader's log. Responds to the items with acks=0. Returns
    /// the entry's bytes, in which the caller must set the offsets and the leader epoch.
    pub(in crate::replica) fn on_appended(&self, base_offset: Offset, index: u64) -> BytesMut {
        let mut state = self.0.lock();
        state.base_offset = Some(base_offset);
        state.index = Some(index);
        let bytes = build_entry_bytes(&mut state.items);
        for queued in &mut state.items {
            // Mirrored records hold a reservation in the mirror's memory pool, so keep them until the commit.
            if !matches!(queued.admitted.origin, BatchOrigin::Mirror { .. }) {
                queued.item.records = Bytes::new();
            }
        }
        drop(state);
        self.0
            .respond_with_offsets(|acks| acks == RequiredAcks::None);
        self.0.advance_to(LocalAppendStage::Appended);
        bytes
    }

    pub(in crate::replica) fn sync_notifier(&self) -> SyncNotifier {
        SyncNotifier(Arc::downgrade(&self.0))
    }

    /// Whether `on_durable` may have responses to send.
    pub(in crate::replica) fn responds_when_durable(&self) -> bool {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::is_active(crate::sabotage::Sabotage::AckBeforeCommit) {
            return true;
        }
        (self.0.lock().items.iter()).any(|queued| queued.item.acks == RequiredAcks::Leader)
    }

    /// Called when the entry is on the leader's disk. Without a lease, items with acks=1 wait for the commit too.
    pub(in crate::replica) fn on_durable(self, has_lease: impl Fn() -> bool) {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::is_active(crate::sabotage::Sabotage::AckBeforeCommit) {
            return self.0.respond_with_offsets(|_| true);
        }
        self.0
            .respond_with_offsets(|acks| acks == RequiredAcks::Leader && has_lease());
    }
}

/// Lets the WAL's thread notify the sequencer that its entry is durable, so that the next one can follow. It keeps none
/// of the items' memory while a disk hangs.
#[derive(Clone, Default)]
pub struct SyncNotifier(Weak<InFlightEntry>);

impl SyncNotifier {
    pub fn notify(&self) {
        if let Some(entry) = self.0.upgrade() {
            entry.advance_to(LocalAppendStage::Durable);
        }
    }
}

/// The items' batches with their timestamps set. A lone large one stays in its buffer, unless that is shared.
fn build_entry_bytes(items: &mut [QueuedItem]) -> BytesMut {
    if let [lone] = items
        && lone.item.records.len() >= IN_PLACE_BYTES_MIN
    {
        match std::mem::take(&mut lone.item.records).try_into_mut() {
            Ok(mut own) if own.capacity() <= own.len() + own.len() / 4 => {
                stamp_create_or_append_time(lone, &mut own);
                return own;
            }
            Ok(oversized) => lone.item.records = oversized.freeze(),
            Err(shared) => lone.item.records = shared,
        }
    }
    let size = items.iter().map(|one| one.item.records.len()).sum();
    let mut buffer = BytesMut::with_capacity(size);
    for queued in items {
        let start = buffer.len();
        buffer.extend_from_slice(&queued.item.records);
        stamp_create_or_append_time(queued, &mut buffer[start..]);
    }
    buffer
}

fn stamp_create_or_append_time(queued: &QueuedItem, batch: &mut [u8]) {
    match queued.log_append_time_ms {
        _ if matches!(queued.admitted.origin, BatchOrigin::Mirror { .. }) => {}
        Some(time) => record_batch::stamp_log_append_time(batch, time),
        None => record_batch::stamp_create_time(batch, queued.admitted.validation.max_timestamp()),
    }
}
