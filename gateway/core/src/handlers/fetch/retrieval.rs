//! Reads the partitions of one fetch from the brokers: from their leaders, or from in-sync
//! replicas in the client's rack (KIP-392).
//!
//! Invariants: there is one long poll per broker, and the response goes out when the first broker has enough or the
//! time is up. A busy leader makes its clients wait, and they get records, not an error. Records never exceed the
//! request's limit, except for the first batch (KIP-74). If a follower cannot respond, the gateway reads from the
//! leader, so no client gets an error because a follower lags.
//!
//! The fetch size adapts to how much the client's previous fetch returned, like a TCP window. So a gateway reserves
//! memory only for clients that use it (`memory::fetch`).

mod byte_limits;
mod collection;
mod open_polls;
mod response;
mod routes;
mod sessions;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_telemetry::trace::RequestSpan;
use chronik_types::cluster_image::Topic;
use chronik_types::id::BrokerId;
use chronik_types::id_map::IdMap;
use tokio::time::{Instant, timeout_at};

use self::byte_limits::BrokerByteLimits;
use self::collection::SentFetch;
use crate::error::ErrorCode;
use crate::fetch_sessions::FetchSessionContext;
use crate::fetch_sessions::open_poll::OpenPoll;
use crate::fetch_sessions::partition::{CompletedPartition, FetchWatermarks, RequestedPartition};
use crate::leader_router::{BULK_BYTES, BrokerLink, StreamKey};
use crate::memory::fetch::FetchMemory;
use crate::metadata_cache::CachedMetadata;
use crate::protocol::fetch::FetchPartitionResponse;
use crate::protocol::produce::TopicKey;
use crate::services::{ClientConnection, GatewayServices};

/// Brokers respond when the wait is over. If one has not responded this much later, the gateway checks whether it still
/// leads.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);
/// One round each for a nearby follower, the leader, and the broker that leads by now.
const ROUNDS_MAX: usize = 3;

/// What a client requests for the whole fetch.
pub struct FetchParams {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    /// How many bytes of records the client's last fetch got from one broker.
    pub last_fetched_bytes: usize,
    /// Whether that fetch met a batch that was larger than its broker's share.
    pub had_large_batches: bool,
    /// The shard of the client's connection.
    pub shard: usize,
    pub read_committed: bool,
    /// The rack to read in, if it has an in-sync replica.
    pub rack: Option<String>,
}

/// The state of one partition that can be requested from a broker.
struct PartitionFetchState {
    partition: RequestedPartition,
    topic: Arc<Topic>,
    request: v1::PartitionFetch,
    response: FetchPartitionResponse,
    /// The offsets that the session of its broker has reported.
    reported: Option<FetchWatermarks>,
    sent_to: Option<BrokerId>,
    /// Whether the partition still has to be requested in this round.
    is_pending: bool,
    /// Size of the first batch, if the broker has withheld it or the gateway had no memory for it.
    withheld_bytes: usize,
}

/// The request to one broker.
struct BrokerFetch {
    link: Arc<BrokerLink>,
    /// Indexes into `FetchOperation::partitions`. In a session, the broker also reads the partitions that are parked
    /// there.
    partition_indexes: Vec<usize>,
    withheld_bytes: usize,
    /// In a session: how many partitions the broker reads as a follower, parked or not.
    follower_count: usize,
}

type FetchesByBroker = BTreeMap<BrokerId, BrokerFetch>;

pub struct FetchOperation<'a> {
    services: &'a GatewayServices,
    fetch: &'a mut FetchSessionContext,
    snapshot: Arc<CachedMetadata>,
    params: FetchParams,
    denied: HashMap<Arc<TopicKey>, ErrorCode>,
    /// Sorted by fetch order. Partitions that are woken during a round stay at the end until the round is over.
    partitions: Vec<PartitionFetchState>,
    /// The index into `partitions`, by Raft group.
    index_by_raft_group: IdMap<u64, usize>,
    /// The partitions that no broker is asked for, with their errors.
    refused: Vec<CompletedPartition>,
    /// Set only in the first round. Later ones name their partitions, and leave the brokers' sessions as they are.
    uses_sessions: bool,
    has_lost_session: bool,
    /// At first those that the previous fetch has left, and in the end those for the next one.
    open_polls: Vec<OpenPoll>,
    /// The response to an open poll had something for the client, and was dropped.
    has_dropped_poll_response: bool,
    memory: FetchMemory,
    /// The size up to which a broker's response in this round needs no further memory.
    covered_bytes: usize,
    received_bytes: usize,
    largest_response_bytes: usize,
    equal_share_bytes: usize,
    has_large_batches: bool,
    span: Option<RequestSpan>,
    traceparent: String,
}

impl PartitionFetchState {
    fn fetch_order(&self) -> u64 {
        self.partition.cached.fetch_order
    }

    fn reset_to_pending(&mut self, read_committed: bool) {
        self.response = empty_partition_response(self.response.index, read_committed);
        self.is_pending = true;
    }
}

impl BrokerFetch {
    fn new(link: Arc<BrokerLink>) -> Self {
        BrokerFetch {
            link,
            partition_indexes: Vec::new(),
            withheld_bytes: 0,
            follower_count: 0,
        }
    }
}

impl<'a> FetchOperation<'a> {
    pub fn new(
        services: &'a GatewayServices,
        fetch: &'a mut FetchSessionContext,
        params: FetchParams,
        memory: FetchMemory,
        span: Option<RequestSpan>,
    ) -> Self {
        let traceparent = span.as_ref().map(|span| span.context().traceparent());
        FetchOperation {
            services,
            uses_sessions: fetch.continues_session(),
            fetch,
            snapshot: services.cache.load(),
            params,
            denied: HashMap::new(),
            partitions: Vec::new(),
            index_by_raft_group: IdMap::default(),
            refused: Vec::new(),
            has_lost_session: false,
            open_polls: Vec::new(),
            has_dropped_poll_response: false,
            memory,
            covered_bytes: 0,
            received_bytes: 0,
            largest_response_bytes: 0,
            equal_share_bytes: 0,
            has_large_batches: false,
            span,
            traceparent: traceparent.unwrap_or_default(),
        }
    }

    /// Decides on each topic. The partitions of denied ones keep their position, with the error.
    pub fn authorize(
        &mut self,
        decide: impl Fn(&CachedMetadata, &TopicKey) -> Result<(), ErrorCode>,
    ) {
        self.fetch.visit_topics(|topic| {
            if let Err(code) = decide(&self.snapshot, topic) {
                self.denied.insert(topic.clone(), code);
            }
        });
    }

    /// Requests the partitions from brokers until each has the response of a replica that can serve it, or until the
    /// rounds are used up.
    pub async fn run(&mut self, origin: &ClientConnection) {
        self.open_polls = origin.open_polls.take();
        let deadline = Instant::now() + self.params.max_wait;
        let mut due = self.fetch.take_due_partitions();
        if self.uses_sessions {
            due.extend(self.wake_affected_partitions());
            due.sort_unstable_by_key(|partition| partition.cached.fetch_order);
        }
        self.add_partitions(due);
        for round in 1..=ROUNDS_MAX {
            let left = deadline.saturating_duration_since(Instant::now());
            self.run_round(left).await;
            if std::mem::take(&mut self.has_lost_session) {
                Box::pin(self.retry_with_full_requests(deadline)).await;
            }
            self.uses_sessions = false;
            if self.partitions.iter().any(|one| one.withheld_bytes > 0) {
                Box::pin(self.fetch_withheld(&origin.memory_queue_position, deadline)).await;
            }
            // After the last round, errors stay for the client.
            if round == ROUNDS_MAX || !self.reroute_failed() {
                break;
            }
        }
        origin
            .open_polls
            .store(std::mem::take(&mut self.open_polls));
    }

    /// Whether the client should get its response at once, because there are records or an error.
    fn has_records_or_error(&self) -> bool {
        let is_news = |one: &PartitionFetchState| {
            one.response.error_code != 0 || !one.response.records.is_empty()
        };
        !self.refused.is_empty() || self.partitions.iter().any(is_news)
    }

    fn limit_wait(&self, wait: Duration) -> Duration {
        match self.has_records_or_error() {
            true => Duration::ZERO,
            false => wait,
        }
    }

    /// Requests all pending partitions from their brokers.
    async fn run_round(&mut self, wait: Duration) {
        self.sort_by_fetch_order();
        let mut requests = self.route_and_end_outdated_polls(wait).await;
        if self.uses_sessions {
            self.add_parked_partition_requests(&mut requests);
        }
        let wait = self.limit_wait(wait);
        let deadline = Instant::now() + wait + RESPONSE_GRACE;
        let broker_count = requests.len().max(1);
        let withheld = requests
            .values()
            .map(|broker_fetch| broker_fetch.withheld_bytes);
        let share = self.allocate_bytes(broker_count, withheld.sum());
        // If the brokers have enough together, at least one has its share.
        let min_bytes = self.params.min_bytes.div_ceil(broker_count);
        let mut pending = Vec::with_capacity(requests.len());
        for mut broker_fetch in requests.into_values() {
            let mut start = self.build_request(wait, min_bytes, share(broker_fetch.withheld_bytes));
            self.add_partitions_to_request(&mut broker_fetch, &mut start);
            if let Some(open) = self.take_open_poll(broker_fetch.link.broker_id) {
                pending.push(SentFetch::new(
                    broker_fetch,
                    open.response,
                    Some(open.request),
                ));
                continue;
            }
            let poll = (broker_count > 1).then(|| self.describe_poll(&broker_fetch, &start));
            let (stream_key, size) = (self.stream_key(&broker_fetch), request_size_bytes(&start));
            let request = |request_id| v1::FetchRequest {
                request_id,
                kind: Some(v1::fetch_request::Kind::Start(start)),
            };
            let begun = broker_fetch
                .link
                .fetch
                .begin_request(stream_key, size, request);
            match timeout_at(deadline, begun).await {
                Ok(Ok(response)) => {
                    pending.push(SentFetch::new(broker_fetch, response, poll.flatten()))
                }
                Ok(Err(_)) | Err(_) => {
                    self.fail_partitions(&broker_fetch.partition_indexes);
                    if self.uses_sessions {
                        self.fail_session(broker_fetch.link.broker_id);
                    }
                }
            }
        }
        self.collect_responses(pending, deadline).await;
        self.fail_sessions_without_response();
        self.sort_by_fetch_order();
        self.memory.resize(self.received_bytes);
    }

    /// Sorts the partitions that were woken into fetch order.
    fn sort_by_fetch_order(&mut self) {
        if !self
            .partitions
            .is_sorted_by_key(PartitionFetchState::fetch_order)
        {
            // A state is large, and this sort moves it only once.
            self.partitions
                .sort_by_cached_key(PartitionFetchState::fetch_order);
            let groups = self
                .partitions
                .iter()
                .map(|partition| partition.request.raft_group_id);
            self.index_by_raft_group.extend(groups.zip(0..));
        }
    }

    /// A request without its partitions.
    fn build_request(
        &self,
        wait: Duration,
        min_bytes: usize,
        share: BrokerByteLimits,
    ) -> v1::FetchStart {
        let in_32_bits = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        v1::FetchStart {
            max_wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            // The broker must not wait for more than it may send. It sends whole batches, so it may stop below the
            // limit.
            min_bytes: in_32_bits(min_bytes.min(share.max_bytes.div_ceil(2).max(1))),
            max_bytes: in_32_bits(share.max_bytes),
            read_committed: self.params.read_committed,
            traceparent: self.traceparent.clone(),
            knows_aborted: true,
            first_batch_max_bytes: Some(in_32_bits(share.first_batch_max_bytes)),
            ..Default::default()
        }
    }

    fn stream_key(&self, broker_fetch: &BrokerFetch) -> StreamKey {
        let is_bulk = self.params.last_fetched_bytes >= BULK_BYTES;
        StreamKey {
            shard: self.params.shard,
            // On the shard of its partition, a long poll is woken without a second thread. Other fetches are spread.
            raft_group_id: self.single_raft_group(broker_fetch).filter(|_| !is_bulk),
            is_bulk,
        }
    }

    fn fail_partitions(&mut self, indexes: &[usize]) {
        for at in indexes {
            let response = &mut self.partitions[*at].response;
            response.error_code = ErrorCode::NotLeaderOrFollower.code();
            // A parked partition has the offsets of its last response.
            (
                response.high_watermark,
                response.last_stable_offset,
                response.log_start_offset,
            ) = (-1, -1, -1);
        }
    }
}

fn empty_partition_response(index: i32, read_committed: bool) -> FetchPartitionResponse {
    let mut response = FetchPartitionResponse::failed(index, ErrorCode::None.code());
    response.aborted_transactions = read_committed.then(Vec::new);
    response
}

/// What a request counts in the window of its link.
fn request_size_bytes(start: &v1::FetchStart) -> usize {
    match &start.session {
        Some(change) => size_of_val(&change.partitions[..]) + size_of_val(&change.forgotten[..]),
        None => size_of_val(&start.partitions[..]),
    }
}
