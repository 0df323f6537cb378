//! The partition's sequencer: turns queued produce items into Raft entries, of which several may be in flight.
//!
//! Invariant: items enter the log in the order in which they were queued, however long that takes. If the leadership
//! ends, an item fails together with all items that wait behind it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use chronik_storage::TimestampWindow;
use chronik_types::leadership::PartitionLeadership;
use tokio::time::Instant;

use super::pipeline::ProposalPipeline;
use super::queue::{ENTRY_SIZE_MAX, ProduceQueue, QueuedItem};
use super::stall::{STALL_TIMEOUT, wait_and_reject_if_stalled};
use super::validation;
use crate::replica::Replica;
use crate::timer::LazyTimer;

/// The sequencer's task. Ends when no item has waited or been in flight for a while.
pub(in crate::replica) async fn run_sequencer(replica: Arc<Replica>) {
    let (log, queue) = (&replica.log, &replica.queue);
    let mut pipeline = ProposalPipeline::new(&replica);
    let timer = &mut LazyTimer::default();
    loop {
        pipeline.wait_until_ready_to_propose(timer).await;
        if pipeline.is_empty() && !wait_for_item(queue, timer).await {
            return;
        }
        let items = queue.take(ENTRY_SIZE_MAX);
        let window = TimestampWindow::new(Some(replica.log_config().segment_window_ms()));
        let validating = validation::validate_batches(log, queue, items, window);
        let mut items = pipeline
            .complete_proposals_while_preparing(validating)
            .await;
        if pipeline.is_empty() {
            let Some(leadership) = wait_until_writable(&replica, timer, &mut items).await else {
                continue;
            };
            pipeline.reset(leadership);
        }
        pipeline.propose(items);
    }
}

/// Returns false if no item comes, and the sequencer has to end.
async fn wait_for_item(queue: &ProduceQueue, timer: &mut LazyTimer) -> bool {
    // With the same time for all waits, the timer only ever moves forward.
    let deadline = Instant::now() + STALL_TIMEOUT;
    let item = pin!(poll_fn(|context| queue.poll_next_item(context)));
    timer.timeout_at(deadline, item).await == Some(true) || !queue.stop_sequencer_if_empty()
}

/// Waits until this replica leads with complete producer state. Fails the items if it cannot take records.
async fn wait_until_writable(
    replica: &Arc<Replica>,
    timer: &mut LazyTimer,
    items: &mut Vec<QueuedItem>,
) -> Option<PartitionLeadership> {
    let mut receiver = replica.state.leadership.subscribe();
    let decided = async {
        let decided = receiver.wait_for(|l| !l.is_leader || l.ready).await;
        decided.map(|leadership| *leadership).unwrap_or_default()
    };
    let checked = pin!(async {
        let leadership = wait_until_clone_ruled_out(replica, decided.await).await;
        if !leadership.ready {
            return Err(replica.not_leader_error());
        }
        replica.check_manifest_allows_writes(&leadership).await?;
        Ok(leadership)
    });
    let requeue = || replica.queue.requeue_front(std::mem::take(items));
    let waited = wait_and_reject_if_stalled(replica, timer, Instant::now(), checked, requeue);
    let error = match waited.await {
        Ok(leadership) => return Some(leadership),
        Err(error) => error,
    };
    for queued in items {
        queued.respond(Err(error.clone()));
    }
    replica.queue.fail_all(&error);
    None
}

/// Returns `leadership` once no other process can have it too, or no leadership if it ends before.
async fn wait_until_clone_ruled_out(
    replica: &Replica,
    leadership: PartitionLeadership,
) -> PartitionLeadership {
    if !leadership.ready || !replica.may_be_clone() {
        return leadership;
    }
    let partition = replica.log().name();
    tracing::info!(%partition, "records wait for the registration of this broker, which may be a clone");
    let mut is_other = replica.state.is_other_registered.clone();
    let mut current = replica.state.leadership.subscribe();
    let registered = async { is_other.wait_for(|is_other| !*is_other).await.is_ok() };
    let ended = async { drop(current.wait_for(|now| *now != leadership).await) };
    tokio::select! {
        biased;
        () = ended => PartitionLeadership::default(),
        true = registered => leadership,
    }
}
