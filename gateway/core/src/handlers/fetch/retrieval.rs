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
mod sessions;
mod shares;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use chronik_proto::v1;
use chronik_telemetry::trace::Span;
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::id::BrokerId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use self::shares::Share;
use crate::error::{CallError, ErrorCode};
use crate::fetch_sessions::WantedPartition;
use crate::fetch_sessions::at_brokers::{BrokerSession, BrokerSessions};
use crate::handlers::resolve;
use crate::leader_router::{BULK_BYTES, BrokerLink, FetchTraffic, PendingResponse, StreamKey};
use crate::memory::fetch::{FetchMemory, QueuePlace};
use crate::metadata_cache::Snapshot;
use crate::protocol::fetch::{PartitionFetched, TopicFetched};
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
    topic: Arc<Topic>,
    ask: v1::PartitionFetch,
    /// Position in the answer.
    place: (usize, usize),
    asked: Option<BrokerId>,
    /// Still has to be requested in this round.
    is_open: bool,
    /// Size of the first batch, if the broker has withheld it or the gateway had no memory for it.
    withheld_bytes: usize,
}

/// The request to one broker.
struct Asked {
    broker_id: BrokerId,
    /// Positions in `wanted`.
    places: Vec<usize>,
    session: Option<BrokerSession>,
}

pub struct Retrieval<'a> {
    services: &'a Services,
    snapshot: Arc<Snapshot>,
    reading: Reading,
    topics: Vec<TopicFetched>,
    wanted: Vec<Wanted>,
    /// Position in `wanted`, by Raft group.
    by_group: HashMap<u64, usize>,
    /// Only in the first round. Later ones name their partitions, and leave the sessions as they are.
    sessions: Option<BrokerSessions>,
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

impl<'a> Retrieval<'a> {
    pub fn new(
        services: &'a Services,
        reading: Reading,
        memory: FetchMemory,
        span: Option<Span>,
    ) -> Self {
        let traceparent = span.as_ref().map(|span| span.context().traceparent());
        Retrieval {
            services,
            snapshot: services.cache.load(),
            reading,
            topics: Vec::new(),
            wanted: Vec::new(),
            by_group: HashMap::new(),
            sessions: None,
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

    /// Adds partitions. Consecutive ones of the same topic form one topic of the answer.
    /// Denied ones keep their place, with the error.
    pub fn add(
        &mut self,
        partitions: &[WantedPartition],
        authorize: impl Fn(&Snapshot, &TopicKey) -> Result<(), ErrorCode>,
    ) {
        self.wanted.reserve(partitions.len());
        self.by_group.reserve(partitions.len());
        for topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
            let key = &topic[0].topic;
            let known = authorize(&self.snapshot, key)
                .and_then(|()| resolve::topic(&self.snapshot, key).cloned());
            let mut answers = Vec::with_capacity(topic.len());
            for partition in topic {
                let mut answer = self.unanswered(partition.index);
                let place = (self.topics.len(), answers.len());
                let wanted = known.as_ref().map_err(|code| *code);
                match wanted.and_then(|topic| self.want(topic, partition, place)) {
                    Ok(wanted) => {
                        let group = wanted.ask.raft_group_id;
                        self.by_group.insert(group, self.wanted.len());
                        self.wanted.push(wanted);
                    }
                    Err(code) => answer.error_code = code.code(),
                }
                answers.push(answer);
            }
            let (name, topic_id) = match key.clone() {
                TopicKey::Name(name) => (name, Default::default()),
                TopicKey::Id(id) => (Default::default(), id),
            };
            self.topics.push(TopicFetched {
                name,
                topic_id,
                partitions: answers,
            });
        }
    }

    fn unanswered(&self, index: i32) -> PartitionFetched {
        let mut answer = PartitionFetched::failed(index, ErrorCode::None.code());
        answer.aborted_transactions = self.reading.read_committed.then(Vec::new);
        answer
    }

    fn want(
        &self,
        topic: &Arc<Topic>,
        partition: &WantedPartition,
        place: (usize, usize),
    ) -> Result<Wanted, ErrorCode> {
        let found = resolve::partition(topic, partition.index)?;
        let raft_group_id = found.raft_group_id.0;
        if self.by_group.contains_key(&raft_group_id) {
            return Err(ErrorCode::InvalidRequest);
        }
        let max_bytes = usize::try_from(partition.max_bytes).unwrap_or(0);
        let max_bytes = max_bytes.min(self.reading.max_bytes);
        let ask = v1::PartitionFetch {
            raft_group_id,
            fetch_offset: partition.fetch_offset,
            max_bytes: u32::try_from(max_bytes).unwrap_or(u32::MAX),
            current_leader_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
            from_follower: self.near(found).is_some(),
        };
        Ok(Wanted {
            topic: topic.clone(),
            ask,
            place,
            asked: None,
            is_open: true,
            withheld_bytes: 0,
        })
    }

    /// The broker of an in-sync follower in the client's rack, if the leader is in another rack.
    fn near(&self, partition: &Partition) -> Option<Arc<BrokerLink>> {
        let rack = self.reading.rack.as_deref()?;
        let brokers = &self.snapshot.image.brokers;
        let is_near = |id: &BrokerId| {
            let broker = brokers.get(id).filter(|broker| !broker.fenced);
            broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
        };
        let router = &self.services.router;
        let leader = router.leader(partition)?.broker_id;
        if is_near(&leader) {
            return None;
        }
        let near = partition.isr.iter().filter(|id| is_near(id));
        let mut links = near.filter_map(|id| router.link(*id));
        links.find(|link| link.is_usable())
    }

    fn target(&self, wanted: &Wanted) -> Option<Arc<BrokerLink>> {
        let index = self.topics[wanted.place.0].partitions[wanted.place.1].index;
        let partition = resolve::partition(&wanted.topic, index).ok()?;
        let near = wanted.ask.from_follower.then(|| self.near(partition));
        near.flatten()
            .or_else(|| self.services.router.target(partition))
    }

    /// Requests the partitions from brokers until each has the answer of a replica that can serve it, or until the
    /// rounds are used up.
    pub async fn run(&mut self, place: &QueuePlace, sessions: Option<BrokerSessions>) {
        let deadline = Instant::now() + self.reading.max_wait;
        self.sessions = sessions;
        for round in 1..=ROUNDS_MAX {
            let left = deadline.saturating_duration_since(Instant::now());
            self.round(left).await;
            if std::mem::take(&mut self.has_lost_session) {
                Box::pin(self.repeat_in_full(deadline)).await;
            }
            self.sessions = None;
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
        let mut partitions = self.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| partition.error_code != 0 || !partition.records.is_empty())
    }

    /// Requests all open partitions from their brokers.
    async fn round(&mut self, wait: Duration) {
        let mut by_broker: BTreeMap<BrokerId, (Arc<BrokerLink>, Vec<usize>, usize)> =
            BTreeMap::new();
        for at in 0..self.wanted.len() {
            let withheld = std::mem::take(&mut self.wanted[at].withheld_bytes);
            if !std::mem::take(&mut self.wanted[at].is_open) {
                continue;
            }
            let Some(link) = self.target(&self.wanted[at]) else {
                self.fail(&[at]);
                continue;
            };
            self.wanted[at].asked = Some(link.broker_id);
            let (_, places, bytes) = by_broker
                .entry(link.broker_id)
                .or_insert_with(|| (link, Vec::new(), 0));
            places.push(at);
            *bytes += withheld;
        }
        let wait = if self.has_news() {
            Duration::ZERO
        } else {
            wait
        };
        let deadline = Instant::now() + wait + GRACE;
        let broker_count = by_broker.len().max(1);
        let share = self.share_out(
            broker_count,
            by_broker.values().map(|(.., bytes)| bytes).sum(),
        );
        // If the brokers have enough together, at least one has its share.
        let min_bytes = self.reading.min_bytes.div_ceil(broker_count);
        let mut pending = Vec::with_capacity(by_broker.len());
        let mut kept = self.sessions.as_ref().map(BrokerSessions::take);
        for (broker_id, (link, places, withheld)) in by_broker {
            let session = kept
                .as_mut()
                .and_then(|kept| self.session(kept.remove(&broker_id), places.len()));
            let mut asked = Asked {
                broker_id,
                places,
                session,
            };
            let begun = self.begin(&link, &mut asked, wait, min_bytes, share(withheld));
            match timeout_at(deadline, begun).await {
                Ok(Ok(answer)) => pending.push((asked, answer)),
                Ok(Err(_)) | Err(_) => self.fail(&asked.places),
            }
        }
        if let Some((sessions, unused)) = self.sessions.as_ref().zip(kept) {
            sessions.put_unused(unused);
        }
        self.collect(pending, deadline).await;
        self.memory.set(self.received_bytes);
    }

    async fn begin(
        &self,
        link: &BrokerLink,
        asked: &mut Asked,
        wait: Duration,
        min_bytes: usize,
        share: Share,
    ) -> Result<PendingResponse<FetchTraffic>, CallError> {
        let in_32_bits = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let mut start = v1::FetchStart {
            max_wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            // The broker must not wait for more than it may send. It sends whole batches, so it may stop below the
            // limit.
            min_bytes: in_32_bits(min_bytes.min(share.max_bytes.div_ceil(2).max(1))),
            max_bytes: in_32_bits(share.max_bytes),
            read_committed: self.reading.read_committed,
            partitions: asked.places.iter().map(|at| self.wanted[*at].ask).collect(),
            traceparent: self.traceparent.clone(),
            knows_aborted: true,
            first_batch_max_bytes: Some(in_32_bits(share.first_batch_max_bytes)),
            ..Default::default()
        };
        let is_bulk = self.reading.last_bytes >= BULK_BYTES;
        // On the shard of its partition, a long poll is woken without a second thread. Other fetches are spread.
        let raft_group_id = match &start.partitions[..] {
            [only] if !is_bulk => Some(only.raft_group_id),
            _ => None,
        };
        let stream_key = StreamKey {
            shard: self.reading.shard,
            raft_group_id,
            is_bulk,
        };
        if let Some(session) = &mut asked.session {
            session.shorten(&mut start);
        }
        let size = match &start.session {
            Some(change) => {
                size_of_val(&change.partitions[..]) + size_of_val(&change.forgotten[..])
            }
            None => size_of_val(&start.partitions[..]),
        };
        link.fetch
            .begin(stream_key, size, |request_id| v1::FetchRequest {
                request_id,
                kind: Some(v1::fetch_request::Kind::Start(start)),
            })
            .await
    }

    /// Waits for the first broker's answer, ends the long polls at the others, and collects what all of them have.
    async fn collect(
        &mut self,
        pending: Vec<(Asked, PendingResponse<FetchTraffic>)>,
        deadline: Instant,
    ) {
        let polls = Vec::from_iter(pending.iter().map(|(_, answer)| answer.finisher()));
        let asked = pending.iter().flat_map(|(one, _)| &one.places);
        let asked: Vec<usize> = asked.copied().collect();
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
                self.take_unchanged(one, &response);
                self.take_answers(response);
            }
            if std::mem::take(&mut is_first) {
                for (_, finish) in polls.iter().enumerate().filter(|(n, _)| *n != number) {
                    finish();
                }
            }
        }
    }

    /// Whether the brokers that were asked as leaders still lead these partitions. Also starts inquiries about them.
    fn still_lead(&self, places: &[usize]) -> bool {
        let snapshot = self.services.cache.load();
        places.iter().all(|at| {
            let wanted = &self.wanted[*at];
            let index = self.topics[wanted.place.0].partitions[wanted.place.1].index;
            let topic = snapshot.image.topic(wanted.topic.topic_id);
            let partition = topic.and_then(|topic| topic.partition(index.into()));
            let leader = partition.and_then(|known| self.services.router.leader(known));
            if let Some(known) = partition {
                self.services.router.inquire(known);
            }
            wanted.ask.from_follower || leader.map(|leader| leader.broker_id) == wanted.asked
        })
    }

    fn fail(&mut self, places: &[usize]) {
        for at in places {
            let (topic, partition) = self.wanted[*at].place;
            let answer = &mut self.topics[topic].partitions[partition];
            answer.error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    }

    /// Reopens partitions that another broker than the one asked can answer, and returns whether there
    /// are any. If there is nothing for the client yet, all other partitions are requested again as well.
    fn reopen(&mut self) -> bool {
        let mut is_any_moved = false;
        for at in 0..self.wanted.len() {
            let place = self.wanted[at].place;
            let answer = &self.topics[place.0].partitions[place.1];
            let (index, error) = (answer.index, answer.error_code);
            // Only the leader's errors are final.
            let from_leader = !self.wanted[at].ask.from_follower;
            if error == 0 || (from_leader && error != ErrorCode::NotLeaderOrFollower.code()) {
                continue;
            }
            self.wanted[at].ask.from_follower = false;
            let target = self.target(&self.wanted[at]);
            if target.is_some_and(|link| Some(link.broker_id) != self.wanted[at].asked) {
                self.topics[place.0].partitions[place.1] = self.unanswered(index);
                self.wanted[at].is_open = true;
                is_any_moved = true;
            }
        }
        if is_any_moved && !self.has_news() {
            for wanted in &mut self.wanted {
                wanted.is_open = true;
            }
        }
        is_any_moved
    }
}
