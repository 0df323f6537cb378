//! Applies committed entries to the replica's state, and notifies their proposers.
//!
//! Invariant: a proposer is notified only of the entry that it has proposed. A proposal is abandoned before another
//! entry can take its index.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::task::{Context, Poll};

use chronik_broker_raft::{RaftPayload, next_index};
use chronik_service::memory::PoolReservation;
use chronik_storage::LogEntry;
use chronik_types::clock::now_ms;
use futures::FutureExt;
use tokio::sync::oneshot;

use super::{AppliedReceiver, RaftEngine};
use crate::replica::raft::stored;

/// Bytes applied between two saves of the state. Entries applied since the last save are replayed after a crash.
const SAVE_INTERVAL_BYTES: usize = 4 * 1024 * 1024;
/// A large state is saved less often, so that saving stays a fraction of the appended bytes.
const SAVE_COST_FACTOR: usize = 8;

pub struct EntryApplier {
    /// The entries that are committed, and not applied yet.
    unapplied: Range<u64>,
    reading: Option<stored::PendingRead>,
    /// The proposers that wait, with the indexes of their entries, oldest first.
    proposers: VecDeque<(u64, oneshot::Sender<()>)>,
    unsaved_bytes: usize,
    save_interval_bytes: usize,
}

impl EntryApplier {
    pub fn new(engine: &RaftEngine) -> EntryApplier {
        let next = next_index(engine.state.applied_index());
        EntryApplier {
            unapplied: next..next,
            reading: None,
            proposers: VecDeque::new(),
            unsaved_bytes: 0,
            save_interval_bytes: SAVE_INTERVAL_BYTES,
        }
    }

    pub fn register_proposer(&mut self, index: u64) -> AppliedReceiver {
        let (proposer, applied) = oneshot::channel();
        self.proposers.push_back((index, proposer));
        applied
    }

    /// Reports an unknown outcome to the proposers of the entries from `index` on.
    pub fn abandon_proposals_from(&mut self, index: u64) {
        self.proposers.retain(|(proposed, _)| *proposed < index);
    }

    /// Call this once the log has the entry.
    pub fn advance_commit_index(&mut self, index: u64) {
        self.unapplied.end = index + 1;
    }

    /// Applies the next committed entries, as many as one read gives. Returns whether there were any.
    pub fn apply(&mut self, engine: &RaftEngine, context: &mut Context<'_>) -> io::Result<bool> {
        if self.unapplied.is_empty() {
            return Ok(false);
        }
        let Poll::Ready((entries, _memory)) = self.poll_read(engine, context)? else {
            return Ok(false);
        };
        let now_ms = now_ms();
        for entry in entries {
            let index = entry.index;
            assert_eq!(index, self.unapplied.start, "entries are applied in order");
            let entry = stored::decode_entry(entry, &engine.state.traces)?;
            self.unsaved_bytes += engine.state.apply(&entry, now_ms)?;
            self.unapplied.start += 1;
            // A term begins with this entry. See `Replica::uncommitted_log_start`.
            if matches!(entry.payload, RaftPayload::Blank) && starts_above_applied(engine) {
                engine.state.maintenance.request();
            }
            if let Some((_, proposer)) = self.proposers.pop_front_if(|(at, _)| *at == index) {
                // It may have stopped waiting.
                let _ = proposer.send(());
            }
        }
        if self.unsaved_bytes >= self.save_interval_bytes {
            self.save_applied_state(engine);
        }
        if !self.unapplied.is_empty() {
            context.waker().wake_by_ref();
        }
        Ok(true)
    }

    fn poll_read(
        &mut self,
        engine: &RaftEngine,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(Vec<LogEntry>, Option<PoolReservation>)>> {
        if self.reading.is_none()
            && let Some(entries) = stored::read_cached(&engine.log, &self.unapplied)
            && !entries.is_empty()
        {
            return Poll::Ready(Ok((entries, None)));
        }
        let reading = self.reading.get_or_insert_with(|| {
            let (log, memory) = (engine.log.clone(), engine.replay_memory.clone());
            stored::read_entries(log, memory, self.unapplied.clone()).boxed()
        });
        let (entries, memory) = std::task::ready!(reading.poll_unpin(context))?;
        self.reading = None;
        Poll::Ready(Ok((entries, Some(memory))))
    }

    /// Saves the state, if entries were applied since the last save.
    pub fn save_applied_state(&mut self, engine: &RaftEngine) {
        if std::mem::take(&mut self.unsaved_bytes) > 0 {
            engine.state.save();
            let state_bytes = engine.log.replica_state().map_or(0, |(_, it)| it.len());
            self.save_interval_bytes =
                SAVE_INTERVAL_BYTES.max(state_bytes.saturating_mul(SAVE_COST_FACTOR));
        }
    }
}

/// Whether the disk lacks records that neither the applied log start nor the tier accounts for.
fn starts_above_applied(engine: &RaftEngine) -> bool {
    engine.log.log_start_offset() > engine.state.log_start_offset()
        && engine.state.tier_state().is_none_or(|tier| tier.is_backup)
}
