//! Fetch streams: long polls over several partitions, woken when new records are visible.
//!
//! Invariant: a fetch gets its response when it has `min_bytes`, when it has to leave records behind, when a partition
//! has an error, when the gateway asks to finish it, or at `max_wait`, whichever comes first. It reads again only after
//! something changed, and in a session only the partitions that did. A partition that is read from the bucket neither
//! delays the others nor ends their wait with its errors.

mod attempt;
mod session;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use chronik_proto::v1;
use chronik_telemetry::SpanKind;
use chronik_telemetry::trace::{self, TraceContext};
use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;
use chronik_types::offset::Offset;
use chronik_types::record_batch;
use futures::future::{OptionFuture, select_all};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use self::attempt::FetchAttempt;
use self::session::ActiveFetchSession;
pub use self::session::FetchSessionCache;
use super::StreamHandler;
use super::share::ShareFetchStream;
use crate::disk::readers::DiskReaders;
use crate::memory::fetch::FetchMemory;
use crate::peers::LinkTable;
use crate::replica::read::watermark::WatermarkSubscription;
use crate::replica::{EpochEnd, ReadIsolation, Replica};
use crate::replicas::ReplicaRegistry;

/// Long polls per stream, shared by all clients of the gateway. At the limit, nothing more is read from the stream, so
/// it is above the number of connections that a gateway accepts by default.
const IN_FLIGHT_MAX: usize = 32_768;
/// Upper limits for the wait and the size that a fetch may ask for.
pub const MAX_WAIT_MAX: Duration = Duration::from_secs(300);
pub const MAX_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One gateway's fetch stream.
pub struct FetchStreamHandler {
    source: Arc<FetchContext>,
    sessions: FetchSessionCache,
    running: IdMap<u64, Arc<FetchSignal>>,
    shares: Box<dyn ShareFetchStream>,
}

/// What a fetch reads from.
pub struct FetchContext {
    pub replicas: ReplicaRegistry,
    /// State of the links to other brokers.
    pub links: watch::Receiver<LinkTable>,
    pub memory: FetchMemory,
    pub readers: DiskReaders,
}

impl FetchContext {
    /// Whether this replica follows a leader that it is connected to. Without the connection, it would present an old
    /// end of the log as the newest.
    fn can_read_as_follower(&self, replica: &Replica) -> bool {
        let leadership = *replica.watch_leadership().borrow();
        let leader = leadership.leader.filter(|_| !leadership.is_leader);
        leader.is_some_and(|leader| self.links.borrow().status(leader.broker_id).is_up())
    }
}

/// Wakes one fetch.
struct FetchSignal {
    notify: Arc<Notify>,
    finish: AtomicBool,
}

impl FetchStreamHandler {
    pub fn new(
        source: FetchContext,
        sessions: FetchSessionCache,
        shares: Box<dyn ShareFetchStream>,
    ) -> FetchStreamHandler {
        FetchStreamHandler {
            source: Arc::new(source),
            sessions,
            running: IdMap::default(),
            shares,
        }
    }
}

impl StreamHandler for FetchStreamHandler {
    type Request = v1::FetchRequest;
    type Response = v1::FetchResponse;
    type ResponseFuture = Pin<Box<dyn Future<Output = v1::FetchResponse> + Send>>;

    fn start(&mut self, request: v1::FetchRequest) -> Option<Self::ResponseFuture> {
        let request_id = request.request_id;
        match request.kind {
            Some(v1::fetch_request::Kind::Start(mut start)) => {
                let session =
                    self.sessions
                        .begin_or_resume(&mut start, &self.source.links, Instant::now());
                let signal = Arc::new(FetchSignal {
                    notify: session
                        .as_ref()
                        .map(ActiveFetchSession::notifier)
                        .unwrap_or_default(),
                    finish: AtomicBool::new(false),
                });
                self.running.insert(request_id, signal.clone());
                let source = self.source.clone();
                Some(Box::pin(serve_fetch(
                    source, request_id, start, session, signal,
                )))
            }
            Some(v1::fetch_request::Kind::Finish(v1::FetchFinish {})) => {
                // The fetch may have completed before this request arrived.
                if let Some(signal) = self.running.get(&request_id) {
                    signal.finish.store(true, Ordering::SeqCst);
                    signal.notify.notify_one();
                }
                None
            }
            Some(v1::fetch_request::Kind::Share(share)) => {
                Some(self.shares.start_request(request_id, share))
            }
            None => Some(Box::pin(std::future::ready(v1::FetchResponse {
                request_id,
                ..Default::default()
            }))),
        }
    }

    fn has_capacity(&self, in_flight: usize) -> bool {
        in_flight < IN_FLIGHT_MAX
    }

    fn on_response_sent(&mut self, response: &v1::FetchResponse) {
        self.running.remove(&response.request_id);
    }

    fn on_closed(&mut self) {
        self.shares.end_all_sessions();
    }
}

/// Serves one fetch.
async fn serve_fetch(
    source: Arc<FetchContext>,
    request_id: u64,
    mut start: v1::FetchStart,
    mut session: Option<ActiveFetchSession>,
    signal: Arc<FetchSignal>,
) -> v1::FetchResponse {
    let context = TraceContext::parse(&start.traceparent);
    let mut span = trace::span(context.as_ref(), "broker.fetch", SpanKind::Server);
    let max_wait = Duration::from_millis(start.max_wait_ms.into()).min(MAX_WAIT_MAX);
    let deadline = Instant::now() + max_wait;
    let mut timer = pin!(sleep_until(deadline));
    let mut registrations: Vec<WatermarkSubscription> = Vec::new();
    if session.is_none() && is_waiting_at_ends(&source.replicas, &start) {
        registrations = subscribe_to_watermarks(&source.replicas, &start, &signal);
    }
    let is_empty = session.is_none() && start.partitions.is_empty();
    loop {
        if let Some(session) = &mut session {
            start.partitions = session.watch_due_partitions(&source.replicas, Instant::now());
        }
        let mut attempt = FetchAttempt::new(&source, &start);
        attempt.allocate_bytes().await;
        let is_over = signal.finish.load(Ordering::SeqCst) || Instant::now() >= deadline;
        if is_empty || is_over || attempt.can_respond() {
            let mut response = v1::FetchResponse {
                request_id,
                partitions: attempt.finish().await,
                ..Default::default()
            };
            record_fetch_traffic(&source.replicas, &response.partitions);
            let read = response
                .partitions
                .iter()
                .filter(|one| !one.records.is_empty());
            source
                .replicas
                .add_partitions_to_span(span.as_mut(), read.map(|one| one.raft_group_id));
            if let Some(mut session) = session {
                session.retain_changed(&mut response.partitions);
                response.session_id = session.store(Instant::now());
            }
            return response;
        }
        if let Some(session) = &mut session {
            session.mark_caught_up_not_due(attempt.results());
        } else if registrations.is_empty() {
            // Read again after registering: an advance since the last read has not woken this fetch.
            registrations = subscribe_to_watermarks(&source.replicas, &start, &signal);
            continue;
        }
        let downloads = attempt.into_downloads();
        let downloaded = (!downloads.is_empty()).then(|| select_all(downloads));
        // The next round checks whether the deadline has passed or a partition has changed.
        tokio::select! {
            biased;
            () = signal.notify.notified() => {}
            () = &mut timer => {}
            Some(_) = OptionFuture::from(downloaded) => {}
        }
    }
}

/// Whether the fetch is about to wait. Others return records at once, and need no registration.
fn is_waiting_at_ends(replicas: &ReplicaRegistry, start: &v1::FetchStart) -> bool {
    let isolation = ReadIsolation::new(start.read_committed);
    let is_at_end = |partition: &v1::PartitionFetch| {
        let replica = replicas.get(RaftGroupId(partition.raft_group_id));
        replica.is_some_and(|replica| {
            replica.read_limits().for_isolation(isolation) == Offset(partition.fetch_offset)
        })
    };
    start.max_wait_ms > 0 && start.min_bytes > 0 && start.partitions.iter().all(is_at_end)
}

fn record_fetch_traffic(replicas: &ReplicaRegistry, partitions: &[v1::PartitionFetchResult]) {
    for partition in partitions.iter().filter(|one| !one.records.is_empty()) {
        let Some(replica) = replicas.get(RaftGroupId(partition.raft_group_id)) else {
            continue;
        };
        let (mut bytes, mut records) = (0, 0);
        for piece in &partition.records {
            bytes += piece.len() as u64;
            let batches = record_batch::batch_headers(piece)
                .flatten()
                .filter(|(_, header)| !header.is_control());
            records += batches
                .map(|(_, header)| u64::from(header.record_count.unsigned_abs()))
                .sum::<u64>();
        }
        replica.topic_traffic().record_fetched(bytes, records);
    }
}

fn subscribe_to_watermarks(
    replicas: &ReplicaRegistry,
    start: &v1::FetchStart,
    signal: &FetchSignal,
) -> Vec<WatermarkSubscription> {
    let replica =
        |partition: &v1::PartitionFetch| replicas.get(RaftGroupId(partition.raft_group_id));
    let isolation = ReadIsolation::new(start.read_committed);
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

pub fn epoch_end_to_wire(end: &EpochEnd) -> v1::EpochEndOffset {
    v1::EpochEndOffset {
        leader_epoch: end.leader_epoch.0,
        end_offset: end.end_offset.0,
    }
}
