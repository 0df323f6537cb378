//! Reads the partitions of one fetch from the brokers: from their leaders, or from in-sync
//! replicas in the client's rack (KIP-392).
//!
//! Invariants: there is one long poll per broker, and the answer goes out when the first broker has enough or the time
//! is up. A busy leader makes its clients wait, and they get records, not an error. Records never exceed the request's
//! limit, except for the first batch (KIP-74). If a follower cannot answer, the gateway reads from the leader, so no
//! client gets an error because a follower lags.
//!
//! The fetch size adapts to how much the client's previous fetch returned, like a TCP window. So a gateway reserves
//! memory only for clients that use it (`memory::fetch`).

mod answer;
mod routes;
mod sessions;
mod shares;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_telemetry::trace::Span;
use chronik_types::cluster_image::Topic;
use chronik_types::id::BrokerId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use self::shares::Share;
use crate::error::ErrorCode;
use crate::fetch_sessions::Fetch;
use crate::fetch_sessions::partition::{AnsweredPartition, Offsets, WantedPartition};
use crate::leader_router::{BULK_BYTES, BrokerLink, FetchTraffic, PendingResponse, StreamKey};
use crate::memory::fetch::{FetchMemory, QueuePlace};
use crate::metadata_cache::Snapshot;
use crate::protocol::fetch::PartitionFetched;
use crate::protocol::produce::TopicKey;
use crate::services::Services;

/// Brokers answer when the wait is over. If one has not answered this much later, the gateway checks whether it still
/// leads.
const GRACE: Duration = Duration::from_secs(1);
/// How much longer a busy broker may take. Clients wait longer, and would have to fetch the same records again.
const BUSY_MAX: Duration = Duration::from_secs(20);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A nearby follower, the leader, and the broker that leads by now.
const ROUNDS_MAX: usize = 3;

/// What a client requests for the whole fetch.
pub struct Reading {
    pub max_wait: Duration,
    pub min_bytes: usize,
    pub max_bytes: usize,
    /// How many bytes of records the client's last fetch got from one broker.
    pub last_bytes: usize,
    /// Whether that fetch met a batch that was larger than its broker's share.
    pub had_large_batches: bool,
    /// Of the client's connection.
    pub shard: usize,
    pub read_committed: bool,
    /// The rack to read in, if it has an in-sync replica.
    pub rack: Option<String>,
}

/// A partition that can be requested from a broker.
struct Wanted {
    partition: WantedPartition,
    topic: Arc<Topic>,
    ask: v1::PartitionFetch,
    answer: PartitionFetched,
    /// By the session of its broker.
    reported: Option<Offsets>,
    asked: Option<BrokerId>,
    /// Still has to be requested in this round.
    is_open: bool,
    /// Size of the first batch, if the broker has withheld it or the gateway had no memory for it.
    withheld_bytes: usize,
}

/// The request to one broker.
struct Asked {
    link: Arc<BrokerLink>,
    /// Positions in `wanted`. In a session, the broker also reads the partitions that are settled there.
    places: Vec<usize>,
    withheld_bytes: usize,
    /// In a session: how many partitions the broker reads as a follower, settled or not.
    follower_count: usize,
}

type Requests = BTreeMap<BrokerId, Asked>;

pub struct Retrieval<'a> {
    services: &'a Services,
    fetch: &'a mut Fetch,
    snapshot: Arc<Snapshot>,
    reading: Reading,
    denied: HashMap<Arc<TopicKey>, ErrorCode>,
    /// In the order of their places. Those that are woken during a round follow at the end, until it is over.
    wanted: Vec<Wanted>,
    /// Position in `wanted`, by Raft group.
    by_group: HashMap<u64, usize>,
    /// The partitions that no broker is asked for, with their errors.
    refused: Vec<AnsweredPartition>,
    /// Only in the first round. Later ones name their partitions, and leave the brokers' sessions as they are.
    uses_sessions: bool,
    has_lost_session: bool,
    memory: FetchMemory,
    /// The size up to which a broker's answer in this round needs no further memory.
    covered_bytes: usize,
    received_bytes: usize,
    largest_answer_bytes: usize,
    equal_share_bytes: usize,
    has_large_batches: bool,
    span: Option<Span>,
    traceparent: String,
}

impl Wanted {
    fn place(&self) -> u64 {
        self.partition.slot.place
    }

    fn reopen(&mut self, read_committed: bool) {
        self.answer = unanswered(self.answer.index, read_committed);
        self.is_open = true;
    }
}

impl Asked {
    fn new(link: Arc<BrokerLink>) -> Self {
        Asked {
            link,
            places: Vec::new(),
            withheld_bytes: 0,
            follower_count: 0,
        }
    }
}

impl<'a> Retrieval<'a> {
    pub fn new(
        services: &'a Services,
        fetch: &'a mut Fetch,
        reading: Reading,
        memory: FetchMemory,
        span: Option<Span>,
    ) -> Self {
        let traceparent = span.as_ref().map(|span| span.context().traceparent());
        Retrieval {
            services,
            uses_sessions: fetch.continues_session(),
            fetch,
            snapshot: services.cache.load(),
            reading,
            denied: HashMap::new(),
            wanted: Vec::new(),
            by_group: HashMap::new(),
            refused: Vec::new(),
            has_lost_session: false,
            memory,
            covered_bytes: 0,
            received_bytes: 0,
            largest_answer_bytes: 0,
            equal_share_bytes: 0,
            has_large_batches: false,
            span,
            traceparent: traceparent.unwrap_or_default(),
        }
    }

    /// Decides on each topic. The partitions of denied ones keep their place, with the error.
    pub fn authorize(&mut self, decide: impl Fn(&Snapshot, &TopicKey) -> Result<(), ErrorCode>) {
        self.fetch.visit_topics(|topic| {
            if let Err(code) = decide(&self.snapshot, topic) {
                self.denied.insert(topic.clone(), code);
            }
        });
    }

    /// Requests the partitions from brokers until each has the answer of a replica that can serve it, or until the
    /// rounds are used up.
    pub async fn run(&mut self, place: &QueuePlace) {
        let deadline = Instant::now() + self.reading.max_wait;
        let mut due = self.fetch.take_due();
        if self.uses_sessions {
            due.extend(self.wake_affected());
            due.sort_unstable_by_key(|partition| partition.slot.place);
        }
        self.add(due);
        for round in 1..=ROUNDS_MAX {
            let left = deadline.saturating_duration_since(Instant::now());
            self.round(left).await;
            if std::mem::take(&mut self.has_lost_session) {
                Box::pin(self.repeat_in_full(deadline)).await;
            }
            self.uses_sessions = false;
            if self.wanted.iter().any(|one| one.withheld_bytes > 0) {
                Box::pin(self.fetch_withheld(place, deadline)).await;
            }
            // After the last round, errors stay for the client.
            if round == ROUNDS_MAX || !self.reopen() {
                return;
            }
        }
    }

    /// Whether the client should be answered at once: there are records or an error.
    fn has_news(&self) -> bool {
        let is_news = |one: &Wanted| one.answer.error_code != 0 || !one.answer.records.is_empty();
        !self.refused.is_empty() || self.wanted.iter().any(is_news)
    }

    /// Requests all open partitions from their brokers.
    async fn round(&mut self, wait: Duration) {
        self.sort();
        let mut requests = self.route_open();
        if self.uses_sessions {
            self.plan_sessions(&mut requests);
        }
        let wait = if self.has_news() {
            Duration::ZERO
        } else {
            wait
        };
        let deadline = Instant::now() + wait + GRACE;
        let broker_count = requests.len().max(1);
        let withheld = requests.values().map(|asked| asked.withheld_bytes);
        let share = self.share_out(broker_count, withheld.sum());
        // If the brokers have enough together, at least one has its share.
        let min_bytes = self.reading.min_bytes.div_ceil(broker_count);
        let mut pending = Vec::with_capacity(requests.len());
        for mut asked in requests.into_values() {
            let mut start = self.start(wait, min_bytes, share(asked.withheld_bytes));
            self.name_partitions(&mut asked, &mut start);
            let (stream_key, size) = (self.stream_key(&asked), size_bytes(&start));
            let request = |request_id| v1::FetchRequest {
                request_id,
                kind: Some(v1::fetch_request::Kind::Start(start)),
            };
            let begun = asked.link.fetch.begin(stream_key, size, request);
            match timeout_at(deadline, begun).await {
                Ok(Ok(answer)) => pending.push((asked, answer)),
                Ok(Err(_)) | Err(_) => {
                    self.fail(&asked.places);
                    if self.uses_sessions {
                        self.fail_session(asked.link.broker_id);
                    }
                }
            }
        }
        self.collect(pending, deadline).await;
        self.fail_unanswered_sessions();
        self.sort();
        self.memory.set(self.received_bytes);
    }

    /// Moves the partitions that were woken to their places.
    fn sort(&mut self) {
        if !self.wanted.is_sorted_by_key(Wanted::place) {
            self.wanted.sort_unstable_by_key(Wanted::place);
            let groups = self.wanted.iter().map(|wanted| wanted.ask.raft_group_id);
            self.by_group.extend(groups.zip(0..));
        }
    }

    /// A request without its partitions.
    fn start(&self, wait: Duration, min_bytes: usize, share: Share) -> v1::FetchStart {
        let in_32_bits = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        v1::FetchStart {
            max_wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            // The broker must not wait for more than it may send. It sends whole batches, so it may stop below the
            // limit.
            min_bytes: in_32_bits(min_bytes.min(share.max_bytes.div_ceil(2).max(1))),
            max_bytes: in_32_bits(share.max_bytes),
            read_committed: self.reading.read_committed,
            traceparent: self.traceparent.clone(),
            knows_aborted: true,
            first_batch_max_bytes: Some(in_32_bits(share.first_batch_max_bytes)),
            ..Default::default()
        }
    }

    fn stream_key(&self, asked: &Asked) -> StreamKey {
        let is_bulk = self.reading.last_bytes >= BULK_BYTES;
        StreamKey {
            shard: self.reading.shard,
            // On the shard of its partition, a long poll is woken without a second thread. Other fetches are spread.
            raft_group_id: self.only_group(asked).filter(|_| !is_bulk),
            is_bulk,
        }
    }

    /// Waits for the first broker's answer, ends the long polls at the others, and collects what all of them have.
    async fn collect(
        &mut self,
        pending: Vec<(Asked, PendingResponse<FetchTraffic>)>,
        deadline: Instant,
    ) {
        let polls = Vec::from_iter(pending.iter().map(|(_, answer)| answer.finisher()));
        let asked = pending.iter().flat_map(|(one, _)| &one.places);
        let mut asked: Vec<usize> = asked.copied().collect();
        let mut first_woken = self.wanted.len();
        // Partitions that no answer mentions stay failed.
        self.fail(&asked);
        let mut answers: FuturesUnordered<_> = pending
            .into_iter()
            .enumerate()
            .map(|(number, (one, mut answer))| async move { (number, one, answer.wait().await) })
            .collect();
        let last_deadline = deadline + BUSY_MAX;
        let mut check_at = deadline - GRACE / 2;
        let mut is_first = true;
        loop {
            let (number, one, outcome) = match timeout_at(check_at, answers.next()).await {
                Ok(Some(answer)) => answer,
                Ok(None) => return,
                Err(_) => {
                    // A broker is late, and may have lost the leadership of settled partitions too.
                    if self.uses_sessions {
                        self.wake_all();
                        asked.extend(first_woken..self.wanted.len());
                        first_woken = self.wanted.len();
                    }
                    let has_follower = asked.iter().any(|at| self.wanted[*at].ask.from_follower);
                    let limit = if is_first && !has_follower {
                        last_deadline
                    } else {
                        deadline
                    };
                    if !self.still_lead(&asked) || check_at >= limit {
                        return;
                    }
                    check_at += LEADER_CHECK_INTERVAL;
                    continue;
                }
            };
            if let Ok(response) = outcome {
                self.take_session(&one, &response);
                self.take_answers(response);
            }
            if std::mem::take(&mut is_first) {
                for (_, finish) in polls.iter().enumerate().filter(|(n, _)| *n != number) {
                    finish();
                }
            }
        }
    }

    fn fail(&mut self, places: &[usize]) {
        for at in places {
            let answer = &mut self.wanted[*at].answer;
            answer.error_code = ErrorCode::NotLeaderOrFollower.code();
            // A settled partition has the offsets of its last answer.
            (
                answer.high_watermark,
                answer.last_stable_offset,
                answer.log_start_offset,
            ) = (-1, -1, -1);
        }
    }
}

fn unanswered(index: i32, read_committed: bool) -> PartitionFetched {
    let mut answer = PartitionFetched::failed(index, ErrorCode::None.code());
    answer.aborted_transactions = read_committed.then(Vec::new);
    answer
}

/// What a request counts in the window of its link.
fn size_bytes(start: &v1::FetchStart) -> usize {
    match &start.session {
        Some(change) => size_of_val(&change.partitions[..]) + size_of_val(&change.forgotten[..]),
        None => size_of_val(&start.partitions[..]),
    }
}
