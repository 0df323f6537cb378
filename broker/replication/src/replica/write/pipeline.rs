//! The entries that a partition has in flight: decides when another may follow, and completes them in order.
//!
//! Invariant: all entries in flight were proposed in one leader epoch, so one that is committed has all before it in
//! the log. After a refusal or a failure, nothing is proposed until the pipeline is empty and its staged producer state
//! is dropped.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chronik_storage::producer_state::StagedProducers;
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::in_flight::LocalAppendStage;
use super::proposal::{EntryProposal, ProposalOutcome};
use super::queue::{ENTRY_SIZE_MAX, QueuedItem};
use super::sequence::sequence_items;
use super::stall::wait_and_reject_if_stalled;
use crate::replica::{AppendError, ReadIsolation, Replica};
use crate::timer::LazyTimer;

/// No entry follows once this much is in flight. It is what a partition takes per round trip.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Large entries that may wait for the leader's fsync at the same time.
const UNSYNCED_MAX: usize = 4;

/// The part of the pipeline that other tasks see.
#[derive(Default)]
pub(in crate::replica) struct ProposalWindow {
    used_bytes: AtomicUsize,
    /// The number of `SingleEntryGuard` values that exist.
    single_entry_guards: AtomicUsize,
}

/// While this exists, an entry is proposed only if no other is in flight.
pub struct SingleEntryGuard<'a>(&'a ProposalWindow);

/// Owned by the proposer's task.
pub(in crate::replica) struct ProposalPipeline<'a> {
    replica: &'a Arc<Replica>,
    current_leadership: watch::Receiver<PartitionLeadership>,
    /// Oldest first.
    proposals: VecDeque<EntryProposal<'a>>,
    /// The leadership under which they were checked.
    leadership: PartitionLeadership,
    /// The log end offset after them.
    log_end_offset: Offset,
    staging: StagedProducers,
    /// Nothing is proposed until all proposals have ended.
    is_draining: bool,
    /// When a proposal last ended, or entered the empty pipeline.
    progressed_at: Instant,
}

enum PipelineEvent {
    OldestCompleted(ProposalOutcome),
    /// Items wait, but the replica no longer leads.
    LeadershipLost,
    ReadyToPropose,
}

impl<'a> ProposalPipeline<'a> {
    pub fn new(replica: &'a Arc<Replica>) -> ProposalPipeline<'a> {
        ProposalPipeline {
            replica,
            current_leadership: replica.watch_leadership(),
            proposals: VecDeque::new(),
            leadership: PartitionLeadership::default(),
            log_end_offset: Offset::ZERO,
            staging: StagedProducers::default(),
            is_draining: false,
            progressed_at: Instant::now(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }

    /// Starts an empty pipeline from the applied state of a leader that is ready.
    pub fn reset(&mut self, leadership: PartitionLeadership) {
        assert!(
            self.is_empty(),
            "staged state is dropped only without proposals"
        );
        self.leadership = leadership;
        self.log_end_offset = self.replica.high_watermark();
        self.staging = StagedProducers::default();
        self.is_draining = false;
        self.progressed_at = Instant::now();
    }

    /// Checks the items, and proposes those that may be appended as one entry.
    pub fn propose(&mut self, mut items: Vec<QueuedItem>) {
        let replica = self.replica;
        let deferred = sequence_items(
            replica,
            &self.leadership,
            &mut self.staging,
            &mut self.log_end_offset,
            &mut items,
        );
        self.is_draining |= !deferred.is_empty();
        replica.queue.requeue_front(deferred);
        if items.is_empty() {
            return;
        }
        match EntryProposal::submit(replica, &self.leadership, items) {
            Ok(proposal) => {
                replica
                    .proposal_window
                    .used_bytes
                    .fetch_add(proposal.size_bytes, Ordering::Relaxed);
                self.proposals.push_back(proposal);
            }
            // Their responses come after those of the entries in flight.
            Err(refused) if !self.is_empty() => {
                replica.queue.requeue_front(refused);
                self.is_draining = true;
            }
            Err(refused) => {
                replica.queue.requeue_front(refused);
                self.fail_queued();
            }
        }
    }

    /// Completes proposals until none is left, or until items wait and may follow them.
    pub async fn wait_until_ready_to_propose(&mut self, timer: &mut LazyTimer) {
        let replica = self.replica;
        while !self.is_empty() {
            let since = self.progressed_at;
            let event = {
                let event = pin!(self.next_event());
                wait_and_reject_if_stalled(replica, timer, since, event, || {}).await
            };
            match event {
                PipelineEvent::OldestCompleted(outcome) => self.complete_oldest(outcome),
                // The outcome of the proposals may take long, and these clients can go to the new leader.
                PipelineEvent::LeadershipLost => self.fail_queued(),
                PipelineEvent::ReadyToPropose => return,
            }
        }
    }

    /// Completes committed proposals while `prepare` readies the next items. Returns those, unless the leadership has
    /// changed meanwhile: then they go back to the queue, and fail with it.
    pub async fn complete_proposals_while_preparing(
        &mut self,
        prepare: impl Future<Output = Vec<QueuedItem>>,
    ) -> Vec<QueuedItem> {
        tokio::pin!(prepare);
        let items = poll_fn(|context| {
            while self.poll_oldest(context) == Poll::Ready(ProposalOutcome::Applied) {
                self.complete_oldest(ProposalOutcome::Applied);
            }
            prepare.as_mut().poll(context)
        });
        let items = items.await;
        if self.is_empty() || *self.current_leadership.borrow() == self.leadership {
            return items;
        }
        self.replica.queue.requeue_front(items);
        Vec::new()
    }

    async fn next_event(&mut self) -> PipelineEvent {
        let queue = &self.replica.queue;
        // The leadership matters only to items that wait, so it is not watched until there are some.
        let early = poll_fn(|context| match self.poll_event(context) {
            Poll::Ready(event) => Poll::Ready(Some(event)),
            Poll::Pending => queue.poll_bytes(context, 1).map(|()| None),
        });
        if let Some(event) = early.await {
            return event;
        }
        let mut changes = self.current_leadership.clone();
        loop {
            tokio::select! {
                biased;
                event = poll_fn(|context| self.poll_event(context)) => return event,
                Ok(()) = changes.changed() => {}
            }
        }
    }

    fn poll_oldest(&mut self, context: &mut Context<'_>) -> Poll<ProposalOutcome> {
        let oldest = self.proposals.front_mut();
        oldest.map_or(Poll::Pending, |oldest| oldest.poll_outcome(context))
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<PipelineEvent> {
        if let Poll::Ready(outcome) = self.poll_oldest(context) {
            return Poll::Ready(PipelineEvent::OldestCompleted(outcome));
        }
        if self.replica.is_stalled() && self.replica.log.has_capacity_beyond_produce_pool() {
            // An entry that is not durable may still wait for the `log` pool, which then does not count it.
            (self.proposals.iter().map(|proposal| &proposal.in_flight))
                .filter(|in_flight| {
                    in_flight
                        .poll_stage(context, LocalAppendStage::Durable)
                        .is_ready()
                })
                .for_each(|in_flight| in_flight.release_memory());
        }
        ready!(self.replica.queue.poll_bytes(context, 1));
        let current = *self.current_leadership.borrow();
        if !current.is_leader {
            return Poll::Ready(PipelineEvent::LeadershipLost);
        }
        if self.is_draining || current != self.leadership || !self.has_capacity() {
            // The end of the oldest proposal wakes this task.
            return Poll::Pending;
        }
        self.poll_batching_done(context)
            .map(|()| PipelineEvent::ReadyToPropose)
    }

    fn has_capacity(&self) -> bool {
        let (replica, bytes) = (self.replica, self.replica.in_flight_bytes());
        bytes < IN_FLIGHT_BYTES_MAX
            && replica.log.may_add_uncommitted(bytes)
            && replica
                .proposal_window
                .single_entry_guards
                .load(Ordering::Relaxed)
                == 0
            && self.proposals[0].began.elapsed() < replica.commit_stall_timeout
    }

    /// Items gather while the leader syncs the entry before them, unless they fill half an entry already.
    fn poll_batching_done(&self, context: &mut Context<'_>) -> Poll<()> {
        let reached = |from_end: usize, stage, context: &mut Context<'_>| {
            let proposal = self.proposals.iter().nth_back(from_end);
            proposal.map_or(Poll::Ready(()), |one| {
                one.in_flight.poll_stage(context, stage)
            })
        };
        if reached(0, LocalAppendStage::Durable, context).is_ready() {
            return Poll::Ready(());
        }
        ready!(self.replica.queue.poll_bytes(context, ENTRY_SIZE_MAX / 2));
        ready!(reached(0, LocalAppendStage::Appended, context));
        reached(UNSYNCED_MAX - 1, LocalAppendStage::Durable, context)
    }

    fn complete_oldest(&mut self, outcome: ProposalOutcome) {
        let Some(proposal) = self.proposals.pop_front() else {
            return;
        };
        let used_bytes = &self.replica.proposal_window.used_bytes;
        used_bytes.fetch_sub(proposal.size_bytes, Ordering::Relaxed);
        self.progressed_at = Instant::now();
        match outcome {
            ProposalOutcome::Applied => {
                proposal.in_flight.unstage_producers(&mut self.staging);
                proposal.in_flight.release_memory();
                proposal.complete_applied(self.replica);
            }
            ProposalOutcome::Unknown => {
                proposal.in_flight.fail_all(&AppendError::TimedOut);
                self.fail_queued();
            }
        }
    }

    /// Fails the waiting items, which must not overtake a failed one even if this replica is elected again.
    fn fail_queued(&mut self) {
        self.is_draining = true;
        self.replica
            .queue
            .fail_all(&self.replica.not_leader_error());
    }
}

impl Replica {
    /// Memory of the entries that this replica has proposed and that wait for their commit.
    pub fn in_flight_bytes(&self) -> usize {
        self.proposal_window.used_bytes.load(Ordering::Relaxed)
    }

    /// Limits the partition to one entry in flight. If it has more, waits up to `limit` for their commit.
    pub async fn limit_to_one_in_flight(&self, limit: Duration) -> SingleEntryGuard<'_> {
        self.proposal_window
            .single_entry_guards
            .fetch_add(1, Ordering::Relaxed);
        let guard = SingleEntryGuard(&self.proposal_window);
        let advanced = Arc::new(Notify::new());
        let _registration = self
            .watermark()
            .register(ReadIsolation::ReadUncommitted, advanced.clone());
        let has_several = || {
            let indexes = self.log_indexes();
            self.state.leadership.borrow().ready && indexes.last > indexes.applied + 1
        };
        let drained = async {
            while has_several() {
                advanced.notified().await;
            }
        };
        // The caller goes on either way.
        let _ = timeout(limit, drained).await;
        guard
    }
}

impl Drop for SingleEntryGuard<'_> {
    fn drop(&mut self) {
        self.0.single_entry_guards.fetch_sub(1, Ordering::Relaxed);
    }
}
