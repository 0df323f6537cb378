//! The partition's sequencer: turns queued produce items into Raft proposals, one at a time.
//!
//! Invariant: items enter the log in the order in which they were queued, however long that takes. If the leadership
//! ends, an item fails together with all items behind it. One proposal per partition is in flight, so each is checked
//! against producer state that includes the previous one. A proposal is appended in the leader epoch in which it was
//! checked, or not at all.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use chronik_storage::producer_state::{ProducerError, ProducerTable, StagedVerdict, Staging};
use chronik_telemetry::SpanKind;
use chronik_telemetry::trace::{self, TraceContext};
use chronik_types::leadership::Leadership;
use chronik_types::offset::Offset;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::OneshotResponder;
use tokio::time::{Instant, sleep, timeout_at};

use super::admission::Source;
use super::error::AppendError;
use super::in_flight::{InFlight, Pending};
use super::lease::stopped;
use super::queue::{Acks, Appended, Queued};
use super::raft_config::{Batches, CommittedLeaderId, EntryData, TypeConfig};
use super::stand_still::progress;
use super::{Replica, contents};

/// How long one attempt to renew an expired lease may take.
const LEASE_RETRY: Duration = Duration::from_secs(1);
/// Delay between checks for free memory before a proposal.
const MEMORY_RETRY: Duration = Duration::from_millis(5);

/// How one attempt to propose ended.
enum Tried {
    Applied,
    LeaseExpired,
    Failed(AppendError),
}

/// The sequencer's task. Ends when the queue is empty.
pub(super) async fn run(replica: Arc<Replica>) {
    loop {
        let items = replica.queue.take(replica.entry_max_bytes());
        if items.is_empty() {
            return;
        }
        let items = contents::settled(&replica.log, &replica.queue, items).await;
        propose(&replica, items).await;
    }
}

async fn propose(replica: &Arc<Replica>, items: Vec<Queued>) {
    let Some((leadership, items)) = wait_until_ready(replica, items).await else {
        return;
    };
    let mut items = sequence(replica, &leadership, items);
    if items.is_empty() {
        return;
    }
    let (count, mut bytes, mut records) = (items.len(), 0, 0);
    for queued in &mut items {
        queued.span = None;
        records += match queued.admitted.source {
            Source::Coordinator(_) => continue,
            Source::Mirror { record_count, .. } => record_count,
            Source::Unknown | Source::Producer(..) => queued.admitted.record_count.unsigned_abs(),
        };
        bytes += queued.item.records.len() as u64;
    }
    let spans = replicate_spans(&items);
    let trace = spans.first().map(trace::Span::context);
    let in_flight = Arc::new(InFlight::new(items));
    let (metrics, began) = (replica.metrics(), Instant::now());
    let _proposing = metrics.proposing(count);
    let applied = apply(replica, &leadership, &in_flight, trace.clone());
    if progress(replica, applied, || {}).await {
        metrics
            .commit_seconds
            .observe_traced(began.elapsed().as_secs_f64(), trace.as_ref());
        metrics.committed(count);
        replica.topic_traffic().produced(bytes, records);
        answer_committed(replica, in_flight);
    }
}

/// Proposes the entry until it is applied. Returns false if it failed; all items are answered then.
async fn apply(
    replica: &Arc<Replica>,
    leadership: &Leadership,
    in_flight: &Arc<InFlight>,
    trace: Option<TraceContext>,
) -> bool {
    loop {
        match try_propose(replica, leadership, in_flight, trace.clone()).await {
            Tried::Applied => return true,
            Tried::Failed(error) => {
                in_flight.answer_error(&error);
                // Items that arrived after the leadership was lost, or after this replica was elected again.
                replica.queue.fail_all(&replica.not_leader());
                return false;
            }
            Tried::LeaseExpired => {
                match replica.renew_lease(Instant::now() + LEASE_RETRY).await {
                    // Try again. Without a majority, this replica steps down soon or finds one again.
                    Ok(()) | Err(AppendError::TimedOut) => {}
                    Err(error) => {
                        in_flight.answer_error(&error);
                        replica.queue.fail_all(&error);
                        return false;
                    }
                }
            }
        }
    }
}

/// One span for each sampled item. The entry's path through other processes is in the trace of the first item; the
/// other spans link to it.
fn replicate_spans(items: &[Queued]) -> Vec<trace::Span> {
    let mut spans: Vec<trace::Span> = Vec::new();
    for queued in items {
        let trace = queued.item.trace.as_ref();
        if let Some(mut span) = trace::span(trace, "broker.replicate", SpanKind::Internal) {
            if let Some(first) = spans.first() {
                span.link(&first.context());
            }
            spans.push(span);
        }
    }
    spans
}

/// Waits until this replica leads with complete producer state, and until uncommitted records of all partitions leave
/// enough memory for more. Answers the items with an error if the replica does not lead.
async fn wait_until_ready(
    replica: &Arc<Replica>,
    mut items: Vec<Queued>,
) -> Option<(Leadership, Vec<Queued>)> {
    let mut receiver = replica.state.leadership.subscribe();
    loop {
        let settled = async {
            let settled = receiver.wait_for(|l| !l.is_leader || l.ready).await;
            settled.map(|leadership| *leadership).unwrap_or_default()
        };
        let put_back = || replica.queue.put_back(std::mem::take(&mut items));
        let leadership = progress(replica, settled, put_back).await;
        if !leadership.ready {
            let error = replica.not_leader();
            for queued in &mut items {
                queued.answer(Err(error.clone()));
            }
            replica.queue.fail_all(&error);
            return None;
        }
        if !replica.log.is_overloaded() {
            return Some((leadership, items));
        }
        sleep(MEMORY_RETRY).await;
    }
}

/// Checks leader epoch, ISR size, producer sequence and transaction of each item. Answers the rejected items, puts back
/// those that the producer table cannot decide yet, and returns the rest in order. An error that may come from an
/// incomplete table is answered by `refuse`, which asks a majority first.
fn sequence(replica: &Arc<Replica>, leadership: &Leadership, items: Vec<Queued>) -> Vec<Queued> {
    let (in_sync, required) = replica.in_sync();
    let mut accepted = Vec::with_capacity(items.len());
    let mut later = Vec::new();
    let mut duplicates = Vec::new();
    let mut refused = Vec::new();
    let gate = replica.gate();
    replica.state.with_producers(|producers| {
        let mut staging = Staging::new(producers);
        for mut queued in items {
            if !later.is_empty() {
                later.push(queued);
                continue;
            }
            let wanted_epoch = queued.item.leader_epoch;
            if wanted_epoch.is_some_and(|epoch| epoch != leadership.leader_epoch) {
                let leader = replica.leader_hint();
                queued.answer(Err(AppendError::NotLeader { leader }));
                continue;
            }
            if let Some(outcome) = gate.stops(&queued.admitted.source, &accepted, producers) {
                queued.answer(outcome);
                continue;
            }
            if queued.item.acks == Acks::All && in_sync < required {
                queued.answer(Err(AppendError::NotEnoughReplicas { in_sync, required }));
                continue;
            }
            let verdict = stage(replica, producers, &mut staging, &queued.admitted.source);
            #[cfg(feature = "sabotage")]
            let verdict = if crate::sabotage::is(crate::sabotage::Sabotage::ForgetSequences) {
                Ok(StagedVerdict::Append)
            } else {
                verdict
            };
            match verdict {
                Ok(StagedVerdict::Append) => accepted.push(queued),
                Ok(StagedVerdict::AfterThisEntry) => later.push(queued),
                // The table contains only applied, hence committed, batches.
                Ok(StagedVerdict::Duplicate(base_offset)) => {
                    duplicates.push((queued, base_offset));
                }
                Err(
                    error @ (ProducerError::OutOfOrderSequence { .. }
                    | ProducerError::InvalidTransactionState { .. }),
                ) if queued.item.acks != Acks::None => {
                    queued.drop_records();
                    refused.push((queued, error.into()));
                }
                Err(error) => queued.answer(Err(error.into())),
            }
        }
    });
    if !refused.is_empty() {
        tokio::spawn(refuse(replica.clone(), *leadership, refused));
    }
    replica.queue.put_back(later);
    for (queued, base_offset) in duplicates {
        answer_duplicate(replica, queued, base_offset);
    }
    accepted
}

/// Checks an item against the producer state, and adds it to the entry if it may be appended.
fn stage(
    replica: &Replica,
    producers: &ProducerTable,
    staging: &mut Staging,
    source: &Source,
) -> Result<StagedVerdict, ProducerError> {
    match source {
        Source::Producer(batch, confirmation) => {
            if !producers.knows(batch.producer_id) {
                replica.queue.refusals.check(batch, Instant::now())?;
            }
            staging.check(batch, *confirmation)
        }
        Source::Coordinator(marker) => staging.check_marker(marker),
        Source::Unknown | Source::Mirror { .. } => Ok(StagedVerdict::Append),
    }
}

/// Rejects batches that do not continue their producer's sequence or transaction, if a majority confirms this leader.
/// Without that check:
///
/// 1. Another replica is elected and appends the producer's next batch. This replica has not noticed and lacks that
///    batch.
/// 2. The producer sends the batch after it to this replica.
/// 3. This replica reports a gap, which ends a producer that did nothing wrong.
async fn refuse(
    replica: Arc<Replica>,
    judged_under: Leadership,
    refused: Vec<(Queued, AppendError)>,
) {
    let leads = replica.leads_still(judged_under.leader_epoch).await;
    for (mut queued, error) in refused {
        queued.answer(Err(match leads {
            true => error,
            false => AppendError::NotLeader { leader: None },
        }));
    }
}

/// Answers a retry of a committed batch. With acks=all it waits until enough replicas have the batch, like the first
/// attempt, which may have failed with `NotEnoughReplicasAfterAppend`.
fn answer_duplicate(replica: &Arc<Replica>, mut queued: Queued, base_offset: Offset) {
    let appended = Appended {
        base_offset,
        log_append_time_ms: None,
    };
    let (_, required) = replica.in_sync();
    if queued.item.acks != Acks::All || required <= replica.committed_count() {
        return queued.answer(Ok(appended));
    }
    let index = replica.state.applied_index();
    let (replica, deadline) = (replica.clone(), queued.item.deadline);
    queued.drop_records();
    tokio::spawn(async move {
        let outcome = match wait_until_replicated(&replica, index, deadline).await {
            Ok(()) => is_in_sync(&replica).map(|()| appended),
            Err(error) => Err(error),
        };
        queued.answer(outcome);
    });
}

/// Proposes the entry under `leadership` and waits for the outcome.
async fn try_propose(
    replica: &Arc<Replica>,
    leadership: &Leadership,
    in_flight: &Arc<InFlight>,
    trace: Option<TraceContext>,
) -> Tried {
    let Ok(term) = u64::try_from(leadership.leader_epoch.0) else {
        return Tried::Failed(replica.not_leader());
    };
    let batches = Batches {
        bytes: in_flight.build(),
        pending: Some(Pending(in_flight.clone())),
        trace,
    };
    let (responder, receiver) = OneshotResponder::<TypeConfig, _>::new_pair();
    let Some(raft) = replica.leading_raft().await else {
        return Tried::Failed(replica.not_leader());
    };
    let proposed = raft
        .write(EntryData::Batches(batches))
        .with_leader(CommittedLeaderId { term })
        .responder(responder)
        .await;
    if let Err(fatal) = proposed {
        return Tried::Failed(stopped(&fatal));
    }
    match wait_for_outcome(replica, leadership, receiver).await {
        Some(Ok(_)) => Tried::Applied,
        Some(Err(ClientWriteError::ForwardToLeader(forward))) => match forward.reason {
            ForwardReason::LeaseExpired => Tried::LeaseExpired,
            ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => {
                Tried::Failed(replica.not_leader())
            }
        },
        // Truncated here under another leader, which may still have the entry; or the replica stopped before the
        // outcome was known.
        Some(Err(_)) | None => Tried::Failed(AppendError::TimedOut),
    }
}

/// Waits until Raft has applied or truncated the proposal, which takes as long as there is no majority. When another
/// replica becomes the leader meanwhile, the queued items fail at once, so that clients go there.
async fn wait_for_outcome<T>(
    replica: &Replica,
    proposed_under: &Leadership,
    receiver: impl Future<Output = Result<T, impl Sized>>,
) -> Option<T> {
    tokio::pin!(receiver);
    let mut leadership = replica.state.leadership.subscribe();
    let lost = |l: &Leadership| !l.is_leader || l.leader_epoch != proposed_under.leader_epoch;
    loop {
        tokio::select! {
            biased;
            outcome = &mut receiver => return outcome.ok(),
            open = async { leadership.wait_for(lost).await.is_ok() } => {
                if !open {
                    return receiver.await.ok();
                }
            }
        }
        replica.queue.fail_all(&replica.not_leader());
        tokio::select! {
            biased;
            outcome = &mut receiver => return outcome.ok(),
            // This replica may lead again and queue new items, so watch for the next change.
            changed = leadership.changed() => {
                if changed.is_err() {
                    return receiver.await.ok();
                }
            }
        }
    }
}

/// Answers acks=all once enough replicas have the entry. A majority already has it.
fn answer_committed(replica: &Arc<Replica>, in_flight: Arc<InFlight>) {
    let (_, required) = replica.in_sync();
    if required <= replica.committed_count() {
        finish(replica, &in_flight);
        return;
    }
    // More replicas are required than Raft needs. A task waits for them while the sequencer continues.
    let replica = replica.clone();
    tokio::spawn(async move {
        let deadline = in_flight.last_deadline();
        match wait_until_replicated(&replica, in_flight.index(), deadline).await {
            Ok(()) => finish(&replica, &in_flight),
            Err(error) => in_flight.answer_error(&error),
        }
    });
}

/// Waits until as many voters as acks=all requires have the entry, or the ISR becomes too small for that.
async fn wait_until_replicated(
    replica: &Replica,
    index: Option<u64>,
    deadline: Instant,
) -> Result<(), AppendError> {
    let is_over = || {
        let (in_sync, required) = replica.in_sync();
        let replicated = index.is_some_and(|index| replica.replicated_count(index) >= required);
        replicated || in_sync < required
    };
    if is_over() {
        return Ok(());
    }
    // The handle keeps the instance open, so that it continues to replicate.
    let Some(raft) = replica.leading_raft().await else {
        return Err(AppendError::TimedOut);
    };
    let mut metrics = raft.data_metrics();
    let mut partition = replica.partition.clone();
    loop {
        if is_over() {
            return Ok(());
        }
        let changed = async {
            tokio::select! {
                changed = metrics.changed() => changed.is_ok(),
                changed = partition.changed() => changed.is_ok(),
            }
        };
        // After the deadline, the client no longer waits.
        if !timeout_at(deadline, changed).await.unwrap_or(false) {
            return Err(AppendError::TimedOut);
        }
    }
}

fn is_in_sync(replica: &Replica) -> Result<(), AppendError> {
    let (in_sync, required) = replica.in_sync();
    match in_sync < required {
        true => Err(AppendError::NotEnoughReplicasAfterAppend { in_sync, required }),
        false => Ok(()),
    }
}

fn finish(replica: &Replica, in_flight: &InFlight) {
    match is_in_sync(replica) {
        Ok(()) => in_flight.answer_appended(|_| true),
        Err(error) => {
            in_flight.answer_appended(|acks| acks != Acks::All);
            in_flight.answer_error(&error);
        }
    }
}
