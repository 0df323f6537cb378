//! Fetch streams: long polls over several partitions, woken when new records are visible.
//!
//! Invariant: a fetch is answered when it has `min_bytes`, when it has to leave records behind, when a partition has an
//! error, when the gateway asks to finish it, or at `max_wait`, whichever comes first. It reads again only after
//! something changed. A partition that is read from the bucket neither delays the others nor ends their wait with its
//! errors.

use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_proto::v1;
use chronik_telemetry::SpanKind;
use chronik_telemetry::trace::{self, TraceContext};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::StreamSession;
use super::aborted::without_aborted;
use super::fetch_memory::{FetchMemory, READ_MIN_BYTES, Reserved};
use super::share::ShareSessions;
use crate::peers::LinkTable;
use crate::replica::watermark::Registration;
use crate::replica::{EpochEnd, Isolation, ReadError, ReadRequest, ReadResult, Replica};
use crate::replicas::Replicas;
use crate::rpc::error::{WireError, leader};

/// Long polls per stream, shared by all clients of the gateway. At the limit, nothing more is read from the stream, so
/// it is above the number of connections that a gateway accepts by default.
const IN_FLIGHT_MAX: usize = 32_768;
/// Upper limits for the wait and the size that a fetch may ask for.
pub(super) const MAX_WAIT_MAX: Duration = Duration::from_secs(300);
pub(super) const MAX_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One gateway's fetch stream.
pub struct FetchSession {
    source: Source,
    running: HashMap<u64, Arc<Signal>>,
    shares: ShareSessions,
}

/// What a fetch reads from.
#[derive(Clone)]
pub struct Source {
    pub replicas: Replicas,
    /// State of the links to other brokers.
    pub links: watch::Receiver<LinkTable>,
    pub memory: FetchMemory,
}

impl Source {
    /// Whether this replica follows a leader that it is connected to. Without the connection, it would present an old
    /// end of the log as the newest.
    fn can_read_as_follower(&self, replica: &Replica) -> bool {
        let leadership = *replica.leadership().borrow();
        let leader = leadership.leader.filter(|_| !leadership.is_leader);
        leader.is_some_and(|leader| self.links.borrow().status(leader.broker_id).is_up())
    }
}

/// Wakes one fetch.
#[derive(Default)]
struct Signal {
    notify: Arc<Notify>,
    finish: AtomicBool,
}

impl FetchSession {
    pub fn new(source: Source, shares: ShareSessions) -> FetchSession {
        FetchSession {
            source,
            running: HashMap::new(),
            shares,
        }
    }
}

impl StreamSession for FetchSession {
    type Request = v1::FetchRequest;
    type Response = v1::FetchResponse;
    type Answer = Pin<Box<dyn Future<Output = v1::FetchResponse> + Send>>;

    fn start(&mut self, request: v1::FetchRequest) -> Option<Self::Answer> {
        let request_id = request.request_id;
        match request.kind {
            Some(v1::fetch_request::Kind::Start(start)) => {
                let signal = Arc::new(Signal::default());
                self.running.insert(request_id, signal.clone());
                let source = self.source.clone();
                Some(Box::pin(fetch(source, request_id, start, signal)))
            }
            Some(v1::fetch_request::Kind::Finish(v1::FetchFinish {})) => {
                // The fetch may have been answered before this request arrived.
                if let Some(signal) = self.running.get(&request_id) {
                    signal.finish.store(true, Ordering::SeqCst);
                    signal.notify.notify_one();
                }
                None
            }
            Some(v1::fetch_request::Kind::Share(mut share)) => {
                let allowed = u32::try_from(self.source.memory.allowed_bytes());
                share.max_bytes = share.max_bytes.min(allowed.unwrap_or(u32::MAX));
                Some(Box::pin(self.shares.start(request_id, share)))
            }
            None => Some(Box::pin(std::future::ready(v1::FetchResponse {
                request_id,
                ..Default::default()
            }))),
        }
    }

    fn has_room(&self, in_flight: usize) -> bool {
        in_flight < IN_FLIGHT_MAX
    }

    fn answered(&mut self, response: &v1::FetchResponse) {
        self.running.remove(&response.request_id);
    }

    fn closed(&mut self) {
        self.shares.end_all();
    }
}

/// Answers one fetch.
async fn fetch(
    source: Source,
    request_id: u64,
    start: v1::FetchStart,
    signal: Arc<Signal>,
) -> v1::FetchResponse {
    let context = TraceContext::parse(&start.traceparent);
    let _span = trace::span(context.as_ref(), "broker.fetch", SpanKind::Server);
    let max_wait = Duration::from_millis(start.max_wait_ms.into()).min(MAX_WAIT_MAX);
    let deadline = Instant::now() + max_wait;
    let mut registrations: Vec<Registration> = Vec::new();
    loop {
        let mut attempt = read_all(&source, &start).await;
        let now = Instant::now();
        if attempt.is_enough(&start) || signal.finish.load(Ordering::SeqCst) || now >= deadline {
            count_fetched(&source.replicas, &attempt.partitions);
            if let Some(memory) = attempt.memory {
                memory.keep_with(&mut attempt.partitions);
            }
            return v1::FetchResponse {
                request_id,
                partitions: attempt.partitions,
                ..Default::default()
            };
        }
        if registrations.is_empty() {
            // Most fetches return records at once and need no registration. Read again after registering: an advance
            // since the last read has not woken this fetch.
            registrations = register(&source.replicas, &start, &signal);
            continue;
        }
        // A long poll holds no memory.
        drop((attempt.partitions, attempt.memory));
        // The next round checks whether the deadline has passed or a partition has changed.
        tokio::select! {
            _ = tokio::time::timeout_at(deadline, signal.notify.notified()) => {}
            Some(()) = attempt.downloads.next() => {}
        }
    }
}

fn count_fetched(replicas: &Replicas, partitions: &[v1::PartitionFetchResult]) {
    for partition in partitions.iter().filter(|one| !one.records.is_empty()) {
        let Some(replica) = replicas.get(RaftGroupId(partition.raft_group_id)) else {
            continue;
        };
        let (mut bytes, mut records) = (0, 0);
        for piece in &partition.records {
            bytes += piece.len() as u64;
            let batches = record_batch::batches(piece)
                .flatten()
                .filter(|(_, header)| !header.is_control());
            records += batches
                .map(|(_, header)| u64::from(header.record_count.unsigned_abs()))
                .sum::<u64>();
        }
        replica.topic_traffic().fetched(bytes, records);
    }
}

fn register(replicas: &Replicas, start: &v1::FetchStart, signal: &Signal) -> Vec<Registration> {
    let replica =
        |partition: &v1::PartitionFetch| replicas.get(RaftGroupId(partition.raft_group_id));
    let isolation = Isolation::new(start.read_committed);
    let register = |replica: Arc<Replica>| {
        let notify = signal.notify.clone();
        replica.watermark().register(isolation, notify)
    };
    start
        .partitions
        .iter()
        .filter_map(replica)
        .map(register)
        .collect()
}

#[derive(Default)]
struct Attempt {
    partitions: Vec<v1::PartitionFetchResult>,
    bytes: usize,
    limit: usize,
    /// The records of a partition did not fit any more.
    is_full: bool,
    /// From the first read of the disk on.
    memory: Option<Reserved>,
    /// A partition has more to report than records, so the response must not wait.
    urgent: bool,
    /// A limit, or the end of a segment or chunk, has cut a read short. Waiting would add nothing to it.
    has_backlog: bool,
    /// Each ends when a partition's records have come from the bucket.
    downloads: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Attempt {
    /// The read for the next partition. One from the disk waits for memory. If the answer is full, it is moved to the
    /// end of the log instead, which yields the partition's offsets without a batch that would be dropped.
    async fn prepare(
        &mut self,
        source: &Source,
        start: &v1::FetchStart,
        asked: &v1::PartitionFetch,
        replica: &Replica,
    ) -> ReadRequest {
        let (mut offset, mut last_fetched_epoch) = (
            Offset(asked.fetch_offset),
            LeaderEpoch(asked.last_fetched_epoch),
        );
        let reads_disk = replica.reads_disk(offset);
        if reads_disk && (self.is_full || self.bytes >= self.limit.max(1)) {
            (offset, last_fetched_epoch) = (replica.high_watermark(), LeaderEpoch(-1));
            self.has_backlog = true;
        } else if reads_disk && self.memory.is_none() {
            // A partition's first batch may exceed its limit.
            let limits = start
                .partitions
                .iter()
                .map(|one| (one.max_bytes as usize).max(READ_MIN_BYTES));
            let wanted = (self.limit - self.bytes).min(limits.sum());
            let reserved = Box::pin(source.memory.reserve(wanted)).await;
            self.limit = self.limit.min(self.bytes + reserved.bytes());
            self.memory = Some(reserved);
        }
        ReadRequest {
            offset,
            max_bytes: (asked.max_bytes as usize).min(self.limit.saturating_sub(self.bytes)),
            current_leader_epoch: LeaderEpoch(asked.current_leader_epoch),
            last_fetched_epoch,
            isolation: Isolation::new(start.read_committed),
        }
    }

    /// Leaves out records that do not fit.
    fn add(&mut self, mut result: v1::PartitionFetchResult) {
        let size: usize = result.records.iter().map(|bytes| bytes.len()).sum();
        if self.bytes > 0 && size > self.limit.saturating_sub(self.bytes) {
            result.records.clear();
            (self.has_backlog, self.is_full) = (true, true);
        } else {
            self.bytes += size;
        }
        if let Some(memory) = &mut self.memory {
            memory.grow_to(self.bytes);
        }
        self.partitions.push(result);
    }

    /// Completes a read with what the cache has of the bucket. Otherwise it stays without records for now.
    fn warm(
        &mut self,
        replica: &Arc<Replica>,
        request: ReadRequest,
        read: ReadResult,
    ) -> Result<ReadResult, ReadError> {
        // The records would not fit, but would count as read.
        if !read.is_cold || self.bytes > 0 && request.max_bytes == 0 {
            return Ok(read);
        }
        let (replica, empty) = (replica.clone(), read.clone());
        let mut cold = async move { replica.read_cold(request, read).await }.boxed();
        (&mut cold).now_or_never().unwrap_or_else(|| {
            self.downloads.push(cold.map(drop).boxed());
            Ok(empty)
        })
    }

    fn is_enough(&self, start: &v1::FetchStart) -> bool {
        self.urgent
            || self.has_backlog
            || start.partitions.is_empty()
            || self.bytes >= usize::try_from(start.min_bytes).unwrap_or(usize::MAX)
    }
}

/// Reads every partition of the fetch once, within its byte limits. The first batch found is returned whatever its
/// size, so that a large batch cannot block a client for ever.
async fn read_all(source: &Source, start: &v1::FetchStart) -> Attempt {
    let replicas = &source.replicas;
    let mut attempt = Attempt {
        limit: (start.max_bytes as usize).min(MAX_BYTES_MAX),
        ..Attempt::default()
    };
    let mut beyond_end = Vec::new();
    for asked in &start.partitions {
        let raft_group_id = asked.raft_group_id;
        let Some(replica) = replicas.get(RaftGroupId(raft_group_id)) else {
            attempt.urgent = true;
            attempt
                .partitions
                .push(failed(raft_group_id, &WireError::unknown_partition()));
            continue;
        };
        let request = attempt.prepare(source, start, asked, &replica).await;
        let leader_epoch = replica.leadership().borrow().leader_epoch;
        let read = if asked.from_follower && source.can_read_as_follower(&replica) {
            replica.read_as_follower(request).await
        } else {
            replica.read(request).await
        };
        let mut result = match read.and_then(|read| attempt.warm(&replica, request, read)) {
            Ok(mut read) => {
                attempt.urgent |= read.diverging.is_some();
                attempt.has_backlog |= is_cut_short(&read, request.isolation);
                if !start.knows_aborted {
                    read.records = without_aborted(read.records, &read.aborted);
                }
                found(raft_group_id, read)
            }
            Err(error) => {
                attempt.urgent |= !matches!(error, ReadError::Tier(_));
                if matches!(error, ReadError::NotLeader { .. }) && !asked.from_follower {
                    replicas.miss_leader(replica.group_id());
                }
                if error.is_beyond_end() {
                    let place = attempt.partitions.len();
                    beyond_end.push((place, replica.clone(), leader_epoch));
                }
                let mut result = failed(raft_group_id, &WireError::from(&error));
                if let ReadError::OffsetOutOfRange {
                    log_start_offset, ..
                } = error
                {
                    result.log_start_offset = log_start_offset.0;
                    let ends = replica.ends();
                    result.high_watermark = ends.high_watermark.0;
                    result.last_stable_offset = ends.last_stable_offset.0;
                }
                result
            }
        };
        if result.leader.is_none() {
            result.leader = replica.leader_hint().as_ref().map(leader);
        }
        if request.offset.0 != asked.fetch_offset {
            result.records.clear();
            result.aborted_transactions.clear();
        }
        attempt.add(result);
    }
    confirm(&mut attempt, beyond_end).await;
    attempt
}

/// Whether visible records follow those that were read.
fn is_cut_short(read: &ReadResult, isolation: Isolation) -> bool {
    let end = if isolation == Isolation::ReadCommitted {
        read.last_stable_offset
    } else {
        read.high_watermark
    };
    let last = read
        .records
        .last()
        .and_then(|bytes| record_batch::batches(bytes).flatten().last());
    last.is_some_and(|(_, header)| header.next_offset() < end)
}

/// Confirms with a majority that a replica still leads before it reports an offset past its log end. Without that
/// check:
///
/// 1. Another replica is elected. The old leader has not noticed, and its log is shorter.
/// 2. A consumer that has read from the new leader asks the old one for its next offset.
/// 3. The old leader reports the offset as out of range, and the consumer resets its position.
async fn confirm(attempt: &mut Attempt, beyond_end: Vec<(usize, Arc<Replica>, LeaderEpoch)>) {
    let asked = beyond_end
        .into_iter()
        .map(|(place, replica, leader_epoch)| async move {
            (place, replica.leads_still(leader_epoch).await)
        });
    for (place, leads) in join_all(asked).await {
        if let Some(result) = attempt.partitions.get_mut(place).filter(|_| !leads) {
            let error = ReadError::NotLeader { leader: None };
            *result = failed(result.raft_group_id, &WireError::from(&error));
        }
    }
}

fn found(raft_group_id: u64, read: ReadResult) -> v1::PartitionFetchResult {
    let aborted = read.aborted.iter().map(|one| v1::AbortedTransaction {
        producer_id: one.producer_id.0,
        first_offset: one.first_offset.0,
    });
    v1::PartitionFetchResult {
        raft_group_id,
        high_watermark: read.high_watermark.0,
        last_stable_offset: read.last_stable_offset.0,
        log_start_offset: read.log_start_offset.0,
        records: read.records,
        diverging_epoch: read.diverging.as_ref().map(epoch_end),
        aborted_transactions: aborted.collect(),
        ..Default::default()
    }
}

fn failed(raft_group_id: u64, error: &WireError) -> v1::PartitionFetchResult {
    v1::PartitionFetchResult {
        raft_group_id,
        error: error.error.into(),
        error_message: error.message.clone(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        leader: error.leader,
        ..Default::default()
    }
}

pub fn epoch_end(end: &EpochEnd) -> v1::EpochEndOffset {
    v1::EpochEndOffset {
        leader_epoch: end.leader_epoch.0,
        end_offset: end.end_offset.0,
    }
}
