//! A proposal accepted by Raft, with its outcome pending. Answers its items according to their acks.
//!
//! Invariant: offsets are returned only after the log store has assigned them, and acks=1 is answered only after the
//! entry is on the leader's disk.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::admission::Source;
use super::error::AppendError;
use super::queue::{Acks, Queued};

/// A proposal in flight: its items, in the order of their records in the entry.
#[derive(Debug)]
pub struct InFlight {
    state: Mutex<InFlightState>,
}

#[derive(Debug)]
struct InFlightState {
    items: Vec<Queued>,
    base_offset: Option<Offset>,
    index: Option<u64>,
}

impl InFlight {
    pub fn new(items: Vec<Queued>) -> InFlight {
        let state = InFlightState {
            items,
            base_offset: None,
            index: None,
        };
        InFlight {
            state: Mutex::new(state),
        }
    }

    fn lock(&self) -> MutexGuard<'_, InFlightState> {
        self.state.lock()
    }

    /// Answers every open item whose acks are `wanted` with its offset in the log.
    pub fn answer_appended(&self, wanted: impl Fn(Acks) -> bool) {
        let mut state = self.lock();
        // Set when the entry is appended, which is before it is durable or applied.
        let Some(mut offset) = state.base_offset else {
            return;
        };
        for queued in &mut state.items {
            if wanted(queued.item.acks) {
                let appended = queued.appended(offset);
                queued.answer(Ok(appended));
            }
            offset = offset.plus(queued.admitted.record_count);
        }
    }

    pub fn answer_error(&self, error: &AppendError) {
        for queued in &mut self.lock().items {
            queued.answer(Err(error.clone()));
        }
    }

    /// The entry's bytes, built again for each attempt: the log store needs the only reference to them, so that it can
    /// write offsets into them without a copy.
    pub fn build(&self) -> Bytes {
        let state = self.lock();
        let size = state.items.iter().map(|q| q.item.records.len()).sum();
        let mut buffer = BytesMut::with_capacity(size);
        for queued in &state.items {
            let start = buffer.len();
            buffer.extend_from_slice(&queued.item.records);
            let batch = &mut buffer[start..];
            match queued.log_append_time_ms {
                _ if matches!(queued.admitted.source, Source::Mirror { .. }) => {}
                Some(time) => record_batch::stamp_log_append_time(batch, time),
                None => {
                    record_batch::stamp_create_time(batch, queued.admitted.contents.max_timestamp())
                }
            }
        }
        buffer.freeze()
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

/// Accompanies a proposed entry on the leader, and reports the log store's progress to the proposer.
#[derive(Debug)]
pub struct Pending(pub(super) Arc<InFlight>);

impl Pending {
    /// Called when the entry has its place in the leader's log.
    pub(super) fn appended(&self, base_offset: Offset, index: u64) {
        let mut state = self.0.lock();
        state.base_offset = Some(base_offset);
        state.index = Some(index);
        // The log has a copy, and counts its memory. There is no further attempt that could need these.
        state.items.iter_mut().for_each(Queued::drop_records);
        drop(state);
        self.0.answer_appended(|acks| acks == Acks::None);
    }

    /// Called from the WAL thread when the entry is on the leader's disk.
    pub(super) fn durable(self) {
        #[cfg(feature = "sabotage")]
        if crate::sabotage::is(crate::sabotage::Sabotage::AckBeforeCommit) {
            return self.0.answer_appended(|_| true);
        }
        self.0.answer_appended(|acks| acks == Acks::Leader);
    }
}
