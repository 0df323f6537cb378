//! Appends to the partition: records of producers and coordinators, and the markers that end transactions.
//!
//! Invariant: everything enters the log through the partition's queue, in the order of the calls.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_storage::producer_state::{
    CoordinatorConfirmation, MarkerWriteRequest, ProducerBatchSequence,
};
use chronik_telemetry::trace;
use chronik_types::clock::now_ms;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::admission::{self, AdmittedBatch};
use super::proposer;
use super::record_rules::{REWRITTEN_BYTES_MAX, RecordRules};
use super::validation::RecordValidation;
use crate::replica::{AppendError, AppendFuture, ProduceItem, Replica, RequiredAcks};

/// How long a marker waits for its commit.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);
/// Effectively no limit, because coordinators need the outcome of their appends.
pub(in crate::replica) const COORDINATOR_TIMEOUT: Duration =
    Duration::from_secs(365 * 24 * 60 * 60);

impl Replica {
    /// Stage 1 is this call: it checks the item and queues it, synchronously and in order. Stage 2 is the returned
    /// future.
    pub fn enqueue(self: &Arc<Self>, item: ProduceItem) -> Result<AppendFuture, AppendError> {
        let header = BatchHeader::parse(&item.records);
        let queued = self
            .check_may_append(item.leader_epoch, item.records.len())
            .and_then(|()| self.check_majority_has_disk_space())
            .and_then(|()| self.check_and_enqueue(admission::check_producer_batch, item));
        if let Err(error) = &queued
            && let Ok(header) = header
            && let Some(batch) = ProducerBatchSequence::from_header(&header)
            && error.are_sequences_sent_again(&batch)
        {
            self.queue.refused_batches.record(&batch, Instant::now());
        }
        queued
    }

    fn check_and_enqueue(
        self: &Arc<Self>,
        admit: fn(&[u8], usize) -> Result<BatchHeader, AppendError>,
        item: ProduceItem,
    ) -> Result<AppendFuture, AppendError> {
        let (max_message_bytes, rules) = {
            let partition = self.partition.borrow();
            (partition.max_message_bytes, RecordRules::new(&partition))
        };
        let header = admit(&item.records, max_message_bytes)?;
        let validation = RecordValidation::start(&self.log, &header, &item.records, rules)?;
        let admitted = AdmittedBatch::new(&header, item.confirmation, validation);
        self.enqueue_admitted(item, admitted)
    }

    /// For coordinators, whose batches no request has limited: the largest one that this replica takes, and can send to
    /// its followers.
    pub fn batch_max_bytes(&self) -> usize {
        let configured = self.partition.borrow().max_message_bytes;
        configured.min(REWRITTEN_BYTES_MAX)
    }

    /// For coordinators: appends a batch with acks=all, only if this replica leads in `leader_epoch`. Returns its base
    /// offset once it is committed. There is no time limit: after `TimedOut`, this replica no longer leads in that
    /// epoch. The batch may be part of a producer's transaction, and has no sequence numbers.
    pub fn append_transactional(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        records: Bytes,
        confirmation: Option<CoordinatorConfirmation>,
    ) -> BoxFuture<'_, Result<Offset, AppendError>> {
        Box::pin(async move {
            let item = coordinator_produce_item(
                records,
                Some(leader_epoch),
                confirmation,
                COORDINATOR_TIMEOUT,
            );
            self.check_may_append(item.leader_epoch, item.records.len())?;
            let appended = self.check_and_enqueue(admission::check_unsequenced_batch, item)?;
            Ok(appended.await?.base_offset)
        })
    }

    /// Ends a producer's transaction in this partition. Returns the marker's offset once it is committed. Can be
    /// repeated safely. With a `leader_epoch`, only if this replica leads in it.
    pub async fn append_marker(
        self: &Arc<Self>,
        leader_epoch: Option<LeaderEpoch>,
        marker: MarkerWriteRequest,
    ) -> Result<Offset, AppendError> {
        let now_ms = now_ms();
        let records = Bytes::from(marker.encode_batch(now_ms));
        // A marker that waited for a later leadership could end the producer's next transaction.
        let current = self.state.leadership.borrow().leader_epoch;
        let leader_epoch = Some(leader_epoch.unwrap_or(current));
        match self.check_may_append(leader_epoch, records.len()) {
            // The transaction has no records here, and must be able to end.
            Err(AppendError::ReadOnly) => return Ok(self.high_watermark()),
            checked => checked?,
        }
        let item = coordinator_produce_item(records, leader_epoch, None, MARKER_TIMEOUT);
        let deadline = item.deadline;
        let appended = self.enqueue_admitted(item, AdmittedBatch::for_marker(marker, now_ms))?;
        Ok(appended.await_with_deadline(deadline).await?.base_offset)
    }

    pub(in crate::replica) fn check_may_append(
        &self,
        leader_epoch: Option<LeaderEpoch>,
        size_bytes: usize,
    ) -> Result<(), AppendError> {
        let leadership = *self.state.leadership.borrow();
        if !leadership.is_leader {
            return Err(self.not_leader_error());
        }
        if leader_epoch.is_some_and(|epoch| epoch != leadership.leader_epoch) {
            let leader = self.leader_hint();
            return Err(AppendError::NotLeader { leader });
        }
        self.check_writable()?;
        self.log
            .check_disk_space(size_bytes)
            .map_err(|_| AppendError::Storage)
    }

    /// Checks what a topic from the bucket allows.
    pub(in crate::replica) fn check_writable(&self) -> Result<(), AppendError> {
        if self.partition.borrow().log.tier.is_read_only() {
            return Err(AppendError::ReadOnly);
        }
        match self.is_mounting() {
            true => Err(AppendError::NotLeader { leader: None }),
            false => Ok(()),
        }
    }

    /// Queues an item, and starts the sequencer if it does not run.
    pub(in crate::replica) fn enqueue_admitted(
        self: &Arc<Self>,
        item: ProduceItem,
        admitted: AdmittedBatch,
    ) -> Result<AppendFuture, AppendError> {
        let has_append_time = self.partition.borrow().log_append_time;
        let time = has_append_time.then(now_ms);
        let span = trace::partition_span(item.trace.as_ref(), "broker.enqueue", || self.log.name());
        let (future, start) = self.queue.push(item, admitted, time, span)?;
        if start {
            self.engine
                .runtime()
                .spawn(proposer::run_sequencer(self.clone()));
        }
        Ok(future)
    }
}

pub(in crate::replica) fn coordinator_produce_item(
    records: Bytes,
    leader_epoch: Option<LeaderEpoch>,
    confirmation: Option<CoordinatorConfirmation>,
    timeout: Duration,
) -> ProduceItem {
    ProduceItem {
        records,
        acks: RequiredAcks::All,
        deadline: Instant::now() + timeout,
        leader_epoch,
        base_offset: None,
        confirmation,
        trace: None,
        memory: None,
    }
}
