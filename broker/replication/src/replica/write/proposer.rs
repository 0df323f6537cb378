//! The partition's sequencer: turns queued produce items into Raft entries, of which several may be in flight.
//!
//! Invariant: items enter the log in the order in which they were queued, however long that takes. If the leadership
//! ends, an item fails together with all items that wait behind it.

use std::sync::Arc;

use chronik_storage::TimestampWindow;
use chronik_types::leadership::PartitionLeadership;
use tokio::time::Instant;

use super::pipeline::ProposalPipeline;
use super::queue::{ENTRY_SIZE_MAX, QueuedItem};
use super::stall::wait_and_reject_if_stalled;
use super::validation;
use crate::replica::Replica;

/// The sequencer's task. Ends when no item waits or is in flight.
pub(in crate::replica) async fn run_sequencer(replica: Arc<Replica>) {
    let (log, queue) = (&replica.log, &replica.queue);
    let mut pipeline = ProposalPipeline::new(&replica);
    loop {
        pipeline.wait_until_ready_to_propose().await;
        if pipeline.is_empty() && queue.stop_sequencer_if_empty() {
            return;
        }
        let items = queue.take(ENTRY_SIZE_MAX);
        let window = TimestampWindow::new(Some(replica.log_config().segment_window_ms()));
        let validating = validation::validate_batches(log, queue, items, window);
        let mut items = pipeline
            .complete_proposals_while_preparing(validating)
            .await;
        if pipeline.is_empty() {
            let Some(leadership) = wait_until_writable(&replica, &mut items).await else {
                continue;
            };
            pipeline.reset(leadership);
        }
        pipeline.propose(items);
    }
}

/// Waits until this replica leads with complete producer state. Fails the items if it cannot take records.
async fn wait_until_writable(
    replica: &Arc<Replica>,
    items: &mut Vec<QueuedItem>,
) -> Option<PartitionLeadership> {
    let mut receiver = replica.state.leadership.subscribe();
    let decided = async {
        let decided = receiver.wait_for(|l| !l.is_leader || l.ready).await;
        decided.map(|leadership| *leadership).unwrap_or_default()
    };
    let checked = async {
        let leadership = wait_until_clone_ruled_out(replica, decided.await).await;
        if !leadership.ready {
            return Err(replica.not_leader_error());
        }
        replica.check_manifest_allows_writes(&leadership).await?;
        Ok(leadership)
    };
    let requeue = || replica.queue.requeue_front(std::mem::take(items));
    let error = match wait_and_reject_if_stalled(replica, Instant::now(), checked, requeue).await {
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
