//! Loads the state of a coordinator by replaying its log.
//!
//! Invariant: loads take turns, one read at a time, for their memory and their threads. So a short log does not wait
//! for a long one.

use std::sync::Arc;

use bytes::Bytes;
use chronik_records::marker;
use chronik_service::memory::Pool;
use chronik_types::offset::Offset;

use super::batch::UnreadableBatch;
use super::clock::Clock;
use super::log::{CoordinatorLog, ReadError};
use super::reader::{for_each_batch, records_of};
use super::state_machine::{Pending, StateMachine};

/// `machine` is the state of an empty log. Returns the whole state, and the end of the log.
pub(super) async fn load<M: StateMachine>(
    mut machine: M,
    log: Arc<impl CoordinatorLog>,
    memory: Pool,
    clock: Clock,
) -> Result<(M, Offset), ReadError> {
    let (start, end) = (log.log_start_offset(), log.high_watermark());
    // For the warnings about unreadable records.
    let span = tracing::error_span!("load", partition = %log.name());
    let replay = |batch: &_| span.in_scope(|| replay(&mut machine, batch));
    let next = for_each_batch(&*log, start..end, Some(&memory), replay).await?;
    machine.loaded(clock.now());
    Ok((machine, next.max(start)))
}

fn replay<M: StateMachine>(machine: &mut M, batch: &Bytes) -> Result<Offset, UnreadableBatch> {
    let (header, records) = records_of(batch)?;
    if let Some(end) = marker::transaction_end(&header, batch) {
        machine.end_transaction(&end);
    }
    for (offset, record) in &records {
        match header.is_transactional() {
            true => {
                machine.replay_in_transaction(record, *offset, Pending::Marker(header.producer_id))
            }
            false => machine.replay(record, *offset),
        }
    }
    Ok(header.next_offset())
}
