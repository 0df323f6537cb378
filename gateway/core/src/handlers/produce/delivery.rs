//! Delivers one produce request: sends its partitions to their leaders, and builds the client's response from theirs.
//!
//! Invariant: every partition has a slot from the start, which in the end holds the partition's outcome.

mod check;
mod confirm;
mod reply;
mod route;
mod send;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_telemetry::trace::RequestSpan;
use chronik_types::cluster_image::{self, Partition};
use chronik_types::id::BrokerId;
use tokio::time::{Instant, sleep_until};

use self::confirm::UnconfirmedBatch;
use super::pipeline::{PipelineDecision, PipelineRequest, SequencePosition, StreamRoute};
use super::pipelines;
use super::transaction::ProduceTransaction;
use super::{ProduceConnectionState, start_root_span};
use crate::error::{CallError, ErrorCode};
use crate::handlers::resolve;
use crate::leader_router::{BrokerLink, BrokerStream, PendingResponse, ProduceTraffic};
use crate::metadata_cache::CachedMetadata;
use crate::protocol::messages::produce_response::PartitionProduceResponse;
use crate::protocol::produce::{ProduceRequest, TopicKey};
use crate::services::RequestContext;

/// How often a request that waits for a broker checks whether that broker still leads.
const REPLACED_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// At this age of a request, a vanished leader is about to be replaced, and the checks are more frequent.
const ELECTION_TIME: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(3);
const ELECTION_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A request that is older than this waits only `REPLACED_LEADER_WAIT` for a broker that was replaced. A connection may
/// have many requests at that broker, which are waited for one after another.
const STALE_REQUEST_AGE: Duration = Duration::from_secs(1);
const REPLACED_LEADER_WAIT: Duration = Duration::from_millis(10);

/// A partition of the request, and its response.
struct PartitionSlot {
    raft_group_id: u64,
    /// The request with which it has entered its pipeline; `None` if the records were refused before that.
    pipeline_request: Option<PipelineRequest>,
    /// The leader epoch under which it was sent.
    sent_leader_epoch: Option<i32>,
    /// The connection's own broker, if it was sent there although that is not the known leader.
    unverified_leader: Option<BrokerId>,
    /// A transactional batch that the leader may refuse until its transaction is confirmed.
    unconfirmed: Option<UnconfirmedBatch>,
    error: ErrorCode,
    response: PartitionProduceResponse,
}

struct TopicSlots {
    key: TopicKey,
    /// The topic, if its configs ask for a check of its records.
    topic_to_check: Option<Arc<cluster_image::Topic>>,
    slots: Vec<PartitionSlot>,
}

/// The indexes of a partition's topic and slot in `ProduceOperation::topics`.
type SlotIndex = (usize, usize);

/// A partition that can be sent to a broker.
pub struct RoutedRecords {
    slot_index: SlotIndex,
    leader_epoch: Option<i32>,
    records: Bytes,
    /// The client must move to another address first.
    is_misdirected: bool,
    /// See `PipelineRequest::is_pinned`.
    is_pinned: bool,
    is_transactional: bool,
    confirmation: Option<v1::TransactionConfirmation>,
    /// `None` until it is chosen, and if the broker is unreachable.
    stream: Option<ProduceStream>,
}

type ProduceStream = Arc<BrokerStream<ProduceTraffic>>;

/// The partitions that can be sent, by broker.
type PartitionsByBroker = BTreeMap<BrokerId, (Arc<BrokerLink>, Vec<RoutedRecords>)>;

/// Partitions that were sent in one request.
pub struct InFlightProduce {
    slot_indexes: Vec<SlotIndex>,
    response: PendingResponse<ProduceTraffic>,
    deadline: Instant,
}

/// One produce request that is being handled.
pub struct ProduceOperation {
    context: RequestContext,
    started_at: Instant,
    acks: i16,
    /// How long the brokers may take to commit the records.
    timeout_ms: u32,
    produce_state: Arc<ProduceConnectionState>,
    record_bytes: usize,
    is_bulk: bool,
    snapshot: Arc<CachedMetadata>,
    /// The transaction of the transactional batches, if there are any.
    transaction: Option<ProduceTransaction>,
    topics: Vec<TopicSlots>,
    span: Option<RequestSpan>,
    traceparent: String,
}

impl ProduceOperation {
    pub fn new(
        context: RequestContext,
        produce_state: Arc<ProduceConnectionState>,
        request: &ProduceRequest,
    ) -> ProduceOperation {
        let snapshot = context.services.cache.load();
        let span = start_root_span(&context, &snapshot, request);
        let traceparent = span
            .as_ref()
            .map(|s| s.context().traceparent())
            .unwrap_or_default();
        let topics = Vec::with_capacity(request.topics.len());
        let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
        let record_bytes = partitions
            .flat_map(|one| &one.records)
            .map(Bytes::len)
            .sum();
        ProduceOperation {
            context,
            started_at: Instant::now(),
            acks: request.acks,
            timeout_ms: u32::try_from(request.timeout_ms).unwrap_or(0),
            record_bytes,
            is_bulk: produce_state.stream_selector.add_request(record_bytes),
            produce_state,
            snapshot,
            transaction: None,
            topics,
            span,
            traceparent,
        }
    }

    fn slot_mut(&mut self, slot_index: SlotIndex) -> &mut PartitionSlot {
        &mut self.topics[slot_index.0].slots[slot_index.1]
    }

    fn pipeline_key(&self, slot_index: SlotIndex) -> pipelines::PipelineKey {
        let topic = &self.topics[slot_index.0];
        (topic.key.clone(), topic.slots[slot_index.1].response.index)
    }

    /// Queues a partition's records behind what the connection has already sent to the partition. If they are refused,
    /// the slot holds the reason.
    fn enter_pipeline(
        &mut self,
        slot_index: SlotIndex,
        request: PipelineRequest,
    ) -> PipelineDecision {
        let decision = self
            .produce_state
            .pipelines
            .enter(&self.pipeline_key(slot_index), &request);
        if decision != PipelineDecision::Wait {
            self.slot_mut(slot_index).pipeline_request = Some(request);
        }
        if let PipelineDecision::Refuse(code) | PipelineDecision::RefuseAndClose(code) = decision {
            self.fail_partition(slot_index, code);
        }
        decision
    }

    /// Like `enter`, for records that cannot be sent.
    fn refuse_in_order(&mut self, slot_index: SlotIndex, records: &[u8], code: ErrorCode) {
        self.enter_pipeline(slot_index, self.pipeline_request(records, Err(code), false));
    }

    fn pipeline_request(
        &self,
        records: &[u8],
        route: Result<StreamRoute, ErrorCode>,
        is_pinned: bool,
    ) -> PipelineRequest {
        PipelineRequest {
            sequence: SequencePosition::from_records(records),
            is_acks_all: self.acks == -1,
            route,
            is_pinned,
        }
    }

    fn resolve_partition<'a>(
        &self,
        snapshot: &'a CachedMetadata,
        slot_index: SlotIndex,
    ) -> Option<&'a Partition> {
        let topic = &self.topics[slot_index.0];
        let known = resolve::topic(snapshot, &topic.key).ok()?;
        resolve::partition(known, topic.slots[slot_index.1].response.index).ok()
    }

    /// Waits for a call to a broker, but only while the broker leads at least one of the partitions. A
    /// broker that stops responding gets replaced, and the client should then turn to its successor.
    async fn wait_unless_leader_replaced<T>(
        &self,
        slot_indexes: &[SlotIndex],
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        self.wait_until(None, slot_indexes, call).await
    }

    /// Like `wait_unless_leader_replaced`, with a deadline. A call that ends at once costs no timer.
    async fn wait_until<T>(
        &self,
        deadline: Option<Instant>,
        slot_indexes: &[SlotIndex],
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        tokio::select! {
            biased;
            outcome = call => outcome,
            why = self.until_replaced_or_late(deadline, slot_indexes) => Err(CallError::UnknownOutcome(why.to_owned())),
        }
    }

    /// Returns why the wait has ended.
    async fn until_replaced_or_late(
        &self,
        deadline: Option<Instant>,
        slot_indexes: &[SlotIndex],
    ) -> &'static str {
        let mut now = Instant::now();
        let mut was_replaced =
            now - self.started_at >= STALE_REQUEST_AGE && self.are_leaders_replaced(slot_indexes);
        loop {
            let interval = if was_replaced {
                REPLACED_LEADER_WAIT
            } else if ELECTION_TIME.contains(&(now - self.started_at)) {
                ELECTION_CHECK_INTERVAL
            } else {
                REPLACED_CHECK_INTERVAL
            };
            let check_at = now + interval;
            let last = deadline.filter(|deadline| *deadline <= check_at);
            sleep_until(last.unwrap_or(check_at)).await;
            if last.is_some() {
                return "no response in time";
            }
            let is_replaced = self.are_leaders_replaced(slot_indexes);
            // Checked twice, so that a broker that hands over leadership in an orderly way has had a moment to respond.
            if was_replaced && is_replaced {
                return "another broker leads by now";
            }
            (was_replaced, now) = (is_replaced, Instant::now());
        }
    }

    /// Whether all these partitions have a new leader. Also starts a leader probe for each partition that has waited
    /// long and has none.
    fn are_leaders_replaced(&self, slot_indexes: &[SlotIndex]) -> bool {
        let services = &self.context.services;
        let snapshot = services.cache.load();
        let is_overdue = self.started_at.elapsed() >= ELECTION_TIME.start;
        let mut all = true;
        for slot_index in slot_indexes {
            let slot = &self.topics[slot_index.0].slots[slot_index.1];
            let Some(known) = self.resolve_partition(&snapshot, *slot_index) else {
                return false;
            };
            let leader = services.router.leader(known);
            let is_replaced = match (slot.sent_leader_epoch, slot.unverified_leader) {
                (Some(epoch), _) => leader.is_some_and(|leader| leader.leader_epoch > epoch),
                (_, Some(broker_id)) => leader.is_some_and(|leader| leader.broker_id != broker_id),
                (None, None) => return false,
            };
            if !is_replaced {
                all = false;
                if is_overdue {
                    services.router.probe_if_leader_silent(known);
                }
            }
        }
        all
    }

    fn fail_partition(&mut self, slot_index: SlotIndex, code: ErrorCode) {
        let slot = self.slot_mut(slot_index);
        slot.error = code;
        slot.response.error_code = code.code();
    }

    fn fail_partitions(&mut self, slot_indexes: &[SlotIndex], code: ErrorCode) {
        for slot_index in slot_indexes {
            self.fail_partition(*slot_index, code);
        }
    }
}
