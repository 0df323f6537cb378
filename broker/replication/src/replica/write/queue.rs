//! Produce items of one partition that wait to be proposed, and the futures that return their outcome.
//!
//! Invariant: first in, first out. No item is rejected because of load: its request has already waited for its share of
//! the broker's memory. Only a partition that has committed nothing for seconds rejects items (`stall`). An item
//! gets at most one response.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use chronik_storage::producer_state::CoordinatorConfirmation;
use chronik_telemetry::trace::{self, TraceContext};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, timeout_at};

use super::admission::{AdmittedBatch, BatchOrigin};
use super::refusals::RefusedBatches;
use crate::replica::error::AppendError;

/// Maximum size of one Raft entry in bytes. A larger item gets an entry of its own.
pub const ENTRY_SIZE_MAX: usize = 1024 * 1024;

/// When a produce item gets its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequiredAcks {
    /// When the records have their offsets in the leader's log, if a response is requested at all.
    None,
    /// When the records are on the leader's disk.
    Leader,
    /// When the records are committed and on the disks of at least `min.insync.replicas` replicas.
    All,
}

/// Records of one partition in one produce request.
#[derive(Debug)]
pub struct ProduceItem {
    /// Record batches, back to back, as the client sent them.
    pub records: Bytes,
    pub acks: RequiredAcks,
    /// Latest time for the response (`AppendFuture::await_with_deadline`). An expired item keeps its place in the
    /// queue, as in Apache Kafka: if it were dropped, later items would overtake it.
    pub deadline: Instant,
    /// Append only in this leader epoch, for callers that decided on the basis of the log as it was then. With `None`,
    /// append in any epoch.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Append only if the log ends here, for callers that have read all of it. With `None`, append at any offset.
    pub base_offset: Option<Offset>,
    /// For transactional records. `None` if the transaction is open in the partition, or not confirmed yet.
    pub confirmation: Option<CoordinatorConfirmation>,
    pub trace: Option<TraceContext>,
    /// The item's share of the `produce` pool. It is kept until the item is committed or has failed, or until the
    /// `log` pool carries it for a stalled partition. That bounds what a leader has uncommitted, on all replicas.
    pub memory: Option<OwnedSemaphorePermit>,
}

/// Where records were appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendedOffset {
    pub base_offset: Offset,
    /// In milliseconds; set only if the topic uses LogAppendTime.
    pub log_append_time_ms: Option<i64>,
}

pub type AppendResult = Result<AppendedOffset, AppendError>;

/// Stage 2 of a produce item. Dropping it does not undo the append.
#[derive(Debug)]
pub struct AppendFuture(oneshot::Receiver<AppendResult>);

impl AppendFuture {
    /// The outcome, or `TimedOut` at `deadline`.
    pub async fn await_with_deadline(self, deadline: Instant) -> AppendResult {
        timeout_at(deadline, self)
            .await
            .unwrap_or(Err(AppendError::TimedOut))
    }
}

impl Future for AppendFuture {
    type Output = AppendResult;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AppendResult> {
        // A sequencer that ends without a response may have proposed the item, so the outcome is unknown.
        Pin::new(&mut self.0)
            .poll(context)
            .map(|r| r.unwrap_or(Err(AppendError::TimedOut)))
    }
}

/// An item that waits to be proposed.
#[derive(Debug)]
pub struct QueuedItem {
    pub item: ProduceItem,
    pub admitted: AdmittedBatch,
    pub log_append_time_ms: Option<i64>,
    /// `None` once the response is sent.
    responder: Option<oneshot::Sender<AppendResult>>,
    refused_batches: Arc<RefusedBatches>,
    /// Ends when the item becomes part of an entry.
    pub span: Option<trace::RequestSpan>,
}

impl QueuedItem {
    pub fn respond(&mut self, outcome: AppendResult) {
        if let Some(responder) = self.responder.take() {
            if let (Err(error), BatchOrigin::Producer(batch, _)) = (&outcome, &self.admitted.origin)
                && error.are_sequences_sent_again(batch)
            {
                self.refused_batches.record(batch, Instant::now());
            }
            // The caller may have stopped waiting.
            let _ = responder.send(outcome);
        }
    }

    pub fn has_responded(&self) -> bool {
        self.responder.is_none()
    }

    /// Whether the sender repeats it after an error. Coordinators do not repeat records of their own log.
    pub fn is_retried_by_sender(&self) -> bool {
        self.item.memory.is_some()
            || matches!(
                self.admitted.origin,
                BatchOrigin::Coordinator(_) | BatchOrigin::Mirror { .. }
            )
    }

    /// Frees the memory of records that are no longer needed here, if the response takes longer.
    pub fn drop_records(&mut self) {
        self.item.records = Bytes::new();
        self.item.memory = None;
    }

    pub fn to_appended_offset(&self, base_offset: Offset) -> AppendedOffset {
        AppendedOffset {
            base_offset,
            log_append_time_ms: self.log_append_time_ms,
        }
    }
}

#[derive(Debug, Default)]
struct QueueState {
    waiting: VecDeque<QueuedItem>,
    waiting_bytes: usize,
    /// Woken once this many bytes wait.
    sequencer_waker: Option<(usize, Waker)>,
    /// The sequencer's task exists.
    has_sequencer: bool,
    /// Items wait or are in flight.
    is_busy: bool,
    is_stalled: bool,
    closed: bool,
}

/// Waiting items of one partition, in order. The sequencer's task ends a few seconds after the last one.
#[derive(Debug, Default)]
pub struct ProduceQueue {
    state: Mutex<QueueState>,
    pub refused_batches: Arc<RefusedBatches>,
}

impl ProduceQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock()
    }

    /// Adds an item. If the returned flag is true, the caller has to start the sequencer.
    pub fn push(
        &self,
        item: ProduceItem,
        admitted: AdmittedBatch,
        log_append_time_ms: Option<i64>,
        span: Option<trace::RequestSpan>,
    ) -> Result<(AppendFuture, bool), AppendError> {
        let (responder, receiver) = oneshot::channel();
        let queued = QueuedItem {
            item,
            admitted,
            log_append_time_ms,
            responder: Some(responder),
            refused_batches: self.refused_batches.clone(),
            span,
        };
        let mut state = self.lock();
        if state.closed {
            return Err(AppendError::NotLeader { leader: None });
        }
        if state.is_stalled {
            return Err(AppendError::NoProgress);
        }
        state.waiting_bytes += queued.item.records.len();
        state.waiting.push_back(queued);
        state.is_busy = true;
        let start = !std::mem::replace(&mut state.has_sequencer, true);
        let bytes = state.waiting_bytes;
        let due = state
            .sequencer_waker
            .take_if(|(min_bytes, _)| bytes >= *min_bytes);
        drop(state);
        if let Some((_, sequencer)) = due {
            sequencer.wake();
        }
        Ok((AppendFuture(receiver), start))
    }

    /// Ready once at least `min_bytes` bytes wait. Only for the sequencer.
    pub fn poll_bytes(&self, context: &mut Context<'_>, min_bytes: usize) -> Poll<()> {
        let mut state = self.lock();
        if state.waiting_bytes >= min_bytes {
            return Poll::Ready(());
        }
        state.sequencer_waker = Some((min_bytes, context.waker().clone()));
        Poll::Pending
    }

    /// For a sequencer that has nothing in flight: ready once an item waits, or with false once none can come.
    pub fn poll_next_item(&self, context: &mut Context<'_>) -> Poll<bool> {
        let mut state = self.lock();
        state.is_busy = !state.waiting.is_empty();
        if state.is_busy || state.closed {
            return Poll::Ready(state.is_busy);
        }
        state.sequencer_waker = Some((0, context.waker().clone()));
        Poll::Pending
    }

    /// Returns true if no item waits; the sequencer then has to end. The next item starts another.
    pub fn stop_sequencer_if_empty(&self) -> bool {
        let mut state = self.lock();
        state.sequencer_waker = None;
        state.is_busy = !state.waiting.is_empty();
        state.has_sequencer = state.is_busy;
        if !state.is_busy {
            state.waiting = VecDeque::new();
        }
        !state.is_busy
    }

    /// Takes the next items for one entry of at most `size_max` bytes.
    pub fn take(&self, size_max: usize) -> Vec<QueuedItem> {
        let mut state = self.lock();
        // Most entries have one item.
        let mut taken = Vec::with_capacity(1);
        let mut size = 0usize;
        while let Some(next) = state.waiting.front() {
            let next_size = next.item.records.len();
            size = size.saturating_add(next_size);
            if !taken.is_empty() && size > size_max {
                break;
            }
            state.waiting_bytes -= next_size;
            taken.extend(state.waiting.pop_front());
        }
        taken
    }

    /// Puts items back in front, in order.
    pub fn requeue_front(&self, items_in_order: Vec<QueuedItem>) {
        let mut state = self.lock();
        for item in items_in_order.into_iter().rev() {
            state.waiting_bytes += item.item.records.len();
            state.waiting.push_front(item);
        }
    }

    /// While the partition is stalled, rejects new items, and those that wait already if their senders repeat them.
    pub fn set_stalled(&self, is_stalled: bool) {
        let mut state = self.lock();
        state.is_stalled = is_stalled;
        if !is_stalled {
            return;
        }
        let waiting = std::mem::take(&mut state.waiting).into_iter();
        let (rejected, others): (VecDeque<QueuedItem>, VecDeque<QueuedItem>) =
            waiting.partition(QueuedItem::is_retried_by_sender);
        state.waiting_bytes = others.iter().map(|one| one.item.records.len()).sum();
        state.waiting = others;
        drop(state);
        for mut queued in rejected {
            queued.respond(Err(AppendError::NoProgress));
        }
    }

    /// Whether no item waits or is in flight.
    pub fn is_idle(&self) -> bool {
        !self.lock().is_busy
    }

    pub fn waiting_count(&self) -> usize {
        self.lock().waiting.len()
    }

    pub fn is_stalled(&self) -> bool {
        self.lock().is_stalled
    }

    /// Fails all waiting items with `error`.
    pub fn fail_all(&self, error: &AppendError) {
        let mut state = self.lock();
        let waiting = std::mem::take(&mut state.waiting);
        state.waiting_bytes = 0;
        drop(state);
        for mut queued in waiting {
            queued.respond(Err(error.clone()));
        }
    }

    /// Rejects all waiting and all later items.
    pub fn close(&self) {
        self.lock().closed = true;
        self.fail_all(&AppendError::NotLeader { leader: None });
        let sequencer = self.lock().sequencer_waker.take();
        if let Some((_, sequencer)) = sequencer {
            sequencer.wake();
        }
    }
}
