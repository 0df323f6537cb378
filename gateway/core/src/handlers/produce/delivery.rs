//! Delivers one produce request: sends its partitions to their leaders, and builds the client's answer from theirs.
//!
//! Invariant: every partition has a slot from the start, which in the end holds the partition's outcome.

mod check;
mod confirm;
mod misdirected;
mod reply;
mod route;
mod send;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_telemetry::trace::Span;
use chronik_types::cluster_image::{self, Partition};
use chronik_types::id::BrokerId;
use tokio::time::{Instant, timeout};

use self::confirm::Unconfirmed;
use super::lane::{Position, Request, Route, Step};
use super::lanes;
use super::transaction::Transaction;
use super::{ProduceState, root_span};
use crate::error::{CallError, ErrorCode};
use crate::handlers::resolve;
use crate::leader_router::{BrokerLink, BrokerStream, PendingResponse, ProduceTraffic};
use crate::metadata_cache::Snapshot;
use crate::protocol::messages::produce_response::PartitionProduceResponse;
use crate::protocol::produce::{ProduceRequest, TopicKey};
use crate::services::RequestContext;

/// How often a request that waits for a broker checks whether that broker still leads.
const REPLACED_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// At this age of a request, a vanished leader is about to be replaced, and the checks are more frequent.
const ELECTION_TIME: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(3);
const ELECTION_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A request that is older than this waits only `LAST_MOMENT` for a broker that was replaced.
/// A connection may have many requests at that broker, which are waited for one after another.
const SILENCE_MAX: Duration = Duration::from_secs(1);
const LAST_MOMENT: Duration = Duration::from_millis(10);

/// A partition of the request, and its answer.
struct Slot {
    raft_group_id: u64,
    /// What it has entered its lane as; `None` if the records were refused before that.
    entered: Option<Request>,
    /// The leader epoch under which it was sent.
    sent_under: Option<i32>,
    /// The connection's own broker, if it was sent there although that is not the known leader.
    doubted: Option<BrokerId>,
    /// A transactional batch that the leader may refuse until its transaction is confirmed.
    unconfirmed: Option<Unconfirmed>,
    error: ErrorCode,
    response: PartitionProduceResponse,
}

struct Topic {
    key: TopicKey,
    /// The topic, if its configs ask for a check of its records.
    checked: Option<Arc<cluster_image::Topic>>,
    slots: Vec<Slot>,
}

/// Place of a partition in `Delivery::topics`.
type Place = (usize, usize);

/// A partition that can be sent to a broker.
pub struct Routed {
    place: Place,
    leader_epoch: Option<i32>,
    records: Bytes,
    /// The client must move to another address first.
    is_misdirected: bool,
    /// As in `lane::Request`.
    is_pinned: bool,
    is_transactional: bool,
    confirmation: Option<v1::TransactionConfirmation>,
    /// `None` until it is chosen, and if the broker is unreachable.
    stream: Option<Stream>,
}

type Stream = Arc<BrokerStream<ProduceTraffic>>;

/// The partitions that can be sent, by broker.
type ByBroker = BTreeMap<BrokerId, (Arc<BrokerLink>, Vec<Routed>)>;

/// Partitions that were sent in one request.
pub struct Sent {
    places: Vec<Place>,
    answer: PendingResponse<ProduceTraffic>,
    deadline: Instant,
}

/// One produce request that is being handled.
pub struct Delivery {
    context: RequestContext,
    since: Instant,
    acks: i16,
    /// How long the brokers may take to commit the records.
    timeout_ms: u32,
    producing: Arc<ProduceState>,
    record_bytes: usize,
    is_bulk: bool,
    snapshot: Arc<Snapshot>,
    /// Of the transactional batches, if there are any.
    transaction: Option<Transaction>,
    topics: Vec<Topic>,
    span: Option<Span>,
    traceparent: String,
}

impl Delivery {
    pub fn new(
        context: RequestContext,
        producing: Arc<ProduceState>,
        request: &ProduceRequest,
    ) -> Delivery {
        let snapshot = context.services.cache.load();
        let span = root_span(&context, &snapshot, request);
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
        Delivery {
            context,
            since: Instant::now(),
            acks: request.acks,
            timeout_ms: u32::try_from(request.timeout_ms).unwrap_or(0),
            record_bytes,
            is_bulk: producing.stream_selector.enter(record_bytes),
            producing,
            snapshot,
            transaction: None,
            topics,
            span,
            traceparent,
        }
    }

    fn slot(&mut self, place: Place) -> &mut Slot {
        &mut self.topics[place.0].slots[place.1]
    }

    fn key(&self, place: Place) -> lanes::Key {
        let topic = &self.topics[place.0];
        (topic.key.clone(), topic.slots[place.1].response.index)
    }

    /// Queues a partition's records behind what the connection has already sent to the partition. If they are refused,
    /// the slot holds the reason.
    fn enter(&mut self, place: Place, request: Request) -> Step {
        let step = self.producing.lanes.enter(&self.key(place), &request);
        if step != Step::Wait {
            self.slot(place).entered = Some(request);
        }
        if let Step::Refuse(code) | Step::RefuseAndEnd(code) = step {
            self.fail(place, code);
        }
        step
    }

    /// Like `enter`, for records that cannot be sent.
    fn refuse(&mut self, place: Place, records: &[u8], code: ErrorCode) {
        self.enter(place, self.request(records, Err(code), false));
    }

    fn request(&self, records: &[u8], route: Result<Route, ErrorCode>, is_pinned: bool) -> Request {
        Request {
            position: Position::of(records),
            is_acks_all: self.acks == -1,
            route,
            is_pinned,
        }
    }

    fn partition<'a>(&self, snapshot: &'a Snapshot, place: Place) -> Option<&'a Partition> {
        let topic = &self.topics[place.0];
        let known = resolve::topic(snapshot, &topic.key).ok()?;
        resolve::partition(known, topic.slots[place.1].response.index).ok()
    }

    /// Waits for a call to a broker, but only while the broker leads at least one of the partitions. A
    /// broker that stops responding gets replaced, and the client should then turn to its successor.
    async fn unless_replaced<T>(
        &self,
        places: &[Place],
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        tokio::pin!(call);
        let mut was_replaced = self.since.elapsed() >= SILENCE_MAX && self.is_replaced(places);
        loop {
            let interval = if was_replaced {
                LAST_MOMENT
            } else if ELECTION_TIME.contains(&self.since.elapsed()) {
                ELECTION_CHECK_INTERVAL
            } else {
                REPLACED_CHECK_INTERVAL
            };
            if let Ok(outcome) = timeout(interval, &mut call).await {
                return outcome;
            }
            let is_replaced = self.is_replaced(places);
            // Checked twice, so that a broker that hands over in order has had a moment to answer.
            if was_replaced && is_replaced {
                let why = "another broker leads by now";
                return Err(CallError::UnknownOutcome(why.to_owned()));
            }
            was_replaced = is_replaced;
        }
    }

    /// Also starts an inquiry for each partition that has waited long and has no new leader.
    fn is_replaced(&self, places: &[Place]) -> bool {
        let services = &self.context.services;
        let snapshot = services.cache.load();
        let is_overdue = self.since.elapsed() >= ELECTION_TIME.start;
        let mut all = true;
        for place in places {
            let slot = &self.topics[place.0].slots[place.1];
            let Some(known) = self.partition(&snapshot, *place) else {
                return false;
            };
            let leader = services.router.leader(known);
            let is_replaced = match (slot.sent_under, slot.doubted) {
                (Some(epoch), _) => leader.is_some_and(|leader| leader.leader_epoch > epoch),
                (_, Some(broker_id)) => leader.is_some_and(|leader| leader.broker_id != broker_id),
                (None, None) => return false,
            };
            if !is_replaced {
                all = false;
                if is_overdue {
                    services.router.inquire(known);
                }
            }
        }
        all
    }

    fn fail(&mut self, place: Place, code: ErrorCode) {
        let slot = self.slot(place);
        slot.error = code;
        slot.response.error_code = code.code();
    }

    fn fail_all(&mut self, places: &[Place], code: ErrorCode) {
        for place in places {
            self.fail(*place, code);
        }
    }
}
