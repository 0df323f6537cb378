//! Decides which of the next items enter the log: checks leader epoch, offset, ISR size, sequence and transaction.
//!
//! Invariant: each item is checked against the applied state plus all accepted items before it, in flight or not.

use std::sync::Arc;

use chronik_storage::producer_state::{
    ProducerError, ProducerTable, StagedProducers, StagingDecision,
};
use chronik_types::leadership::PartitionLeadership;
use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::admission::BatchOrigin;
use super::delayed_responses::{reject_after_confirming_leader, respond_to_duplicate};
use super::queue::{QueuedItem, RequiredAcks};
use crate::replica::Replica;
use crate::replica::error::AppendError;

/// Leaves the accepted items in `items`, and adds them to `staging` and `end`. Responds to rejected items and
/// duplicates. Returns the items from the first one that cannot be decided until all before it are applied.
pub fn sequence_items(
    replica: &Arc<Replica>,
    leadership: &PartitionLeadership,
    staging: &mut StagedProducers,
    end: &mut Offset,
    items: &mut Vec<QueuedItem>,
) -> Vec<QueuedItem> {
    let (in_sync, required) = replica.isr_size_and_minimum();
    let unchecked = std::mem::replace(items, Vec::with_capacity(items.len()));
    let (mut deferred, mut duplicates, mut refused) = (Vec::new(), Vec::new(), Vec::new());
    let gate = replica.mirror_gate();
    replica.state.with_producers(|producers| {
        for mut queued in unchecked {
            if !deferred.is_empty() {
                deferred.push(queued);
                continue;
            }
            let required_epoch = queued.item.leader_epoch;
            if required_epoch.is_some_and(|epoch| epoch != leadership.leader_epoch) {
                let leader = replica.leader_hint();
                queued.respond(Err(AppendError::NotLeader { leader }));
                continue;
            }
            if let Some(outcome) = gate.intercept(&queued.admitted.origin, *end, producers, staging)
            {
                queued.respond(outcome);
                continue;
            }
            if queued.item.base_offset.is_some_and(|base| base != *end) {
                queued.respond(Err(AppendError::OtherLogEnd(*end)));
                continue;
            }
            if queued.item.acks == RequiredAcks::All && in_sync < required {
                queued.respond(Err(AppendError::NotEnoughReplicas { in_sync, required }));
                continue;
            }
            let decision = check_and_stage(replica, producers, staging, &queued.admitted.origin);
            #[cfg(feature = "sabotage")]
            let decision = if crate::sabotage::is_active(crate::sabotage::Sabotage::ForgetSequences)
            {
                Ok(StagingDecision::Append)
            } else {
                decision
            };
            match decision {
                Ok(StagingDecision::Append) => {
                    *end = end.plus(queued.admitted.record_count);
                    items.push(queued);
                }
                Ok(StagingDecision::Deferred) => deferred.push(queued),
                // The table contains only applied, hence committed, batches.
                Ok(StagingDecision::Duplicate(base_offset)) => {
                    duplicates.push((queued, base_offset))
                }
                Err(
                    error @ (ProducerError::OutOfOrderSequence { .. }
                    | ProducerError::InvalidTransactionState { .. }),
                ) if queued.item.acks != RequiredAcks::None => {
                    queued.drop_records();
                    refused.push((queued, error.into()));
                }
                Err(error) => queued.respond(Err(error.into())),
            }
        }
    });
    if !refused.is_empty() {
        tokio::spawn(reject_after_confirming_leader(
            replica.clone(),
            *leadership,
            refused,
        ));
    }
    for (queued, base_offset) in duplicates {
        tokio::spawn(respond_to_duplicate(replica.clone(), queued, base_offset));
    }
    deferred
}

/// Checks an item against the producer state, and stages it if it may be appended.
fn check_and_stage(
    replica: &Replica,
    producers: &ProducerTable,
    staging: &mut StagedProducers,
    source: &BatchOrigin,
) -> Result<StagingDecision, ProducerError> {
    match source {
        BatchOrigin::Producer(batch, confirmation) => {
            let is_known = producers.contains(batch.producer_id);
            if !is_known && !staging.contains(batch.producer_id) {
                // A coordinator's batch has a request that waits for it, and no producer that repeats it.
                if batch.has_sequence_numbers() {
                    replica.state.admit_producer()?;
                }
                replica
                    .queue
                    .refused_batches
                    .check_order(batch, Instant::now())?;
            }
            let decision = staging.check_and_stage_batch(producers, batch, *confirmation)?;
            if is_known {
                replica.queue.refused_batches.forget(batch.producer_id);
            }
            Ok(decision)
        }
        BatchOrigin::Coordinator(marker) => staging.check_and_stage_marker(producers, marker),
        BatchOrigin::Unknown | BatchOrigin::Mirror { .. } => Ok(StagingDecision::Append),
    }
}
