//! Clients' requests, and how a broker's process serves them. Writes start in the order of their arrival, and each
//! request gets its response when it is done.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_broker_replication::replica::{
    AppendError, AppendedOffset, LogStartError, ProduceItem, ReadIsolation, ReadRequest,
    ReadResult, Replica, ReplicaReadError, RequiredAcks, TimestampOffset,
};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_storage::producer_state::{CoordinatorConfirmation, MarkerWriteRequest};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

use crate::reached;

/// How long a broker may take for a produce request.
pub const PRODUCE_LIMIT: Duration = Duration::from_millis(2_000);
const READ_MAX_BYTES: usize = 16 << 10;

pub struct Request {
    pub id: u64,
    pub group: RaftGroupId,
    pub ask: Ask,
}

#[derive(Clone)]
pub enum Ask {
    Produce(Bytes, RequiredAcks, Option<CoordinatorConfirmation>),
    /// Ends a transaction.
    End(MarkerWriteRequest),
    /// As a consumer reads: from the leader, with the epoch of the last record it has.
    Read(Offset, LeaderEpoch),
    /// From a leader or a follower.
    ReadAny(Offset, ReadIsolation),
    /// ListOffsets with a timestamp.
    SearchTime(i64),
    DeleteRecords(Offset),
}

pub struct Response {
    pub id: u64,
    pub outcome: RequestOutcome,
    /// The group, if a success promises that the records are replicated.
    pub replicated_in: Option<RaftGroupId>,
}

pub enum RequestOutcome {
    Produced(Result<AppendedOffset, AppendError>),
    Read(Result<ReadResult, ReplicaReadError>),
    Searched(Result<TimeSearch, ReplicaReadError>),
    /// The new log start.
    Deleted(Result<Offset, LogStartError>),
}

#[derive(Debug)]
pub struct TimeSearch {
    pub time_ms: i64,
    /// The offsets that were in the log throughout the search.
    pub offsets: Range<Offset>,
    pub found: Option<TimestampOffset>,
}

/// Records for a replica, and how to respond to them.
type Write = (
    Arc<Replica>,
    ProduceItem,
    Box<dyn FnOnce(RequestOutcome) + Send>,
);

/// Serves requests for the life of the process.
pub async fn serve(
    replicas: ReplicaRegistry,
    memory_bytes: usize,
    mut requests: mpsc::UnboundedReceiver<Request>,
    responses: Arc<Mutex<Vec<Response>>>,
) {
    let (writes, waiting) = mpsc::unbounded_channel();
    tokio::spawn(serve_writes(memory_bytes, waiting));
    while let Some(Request { id, group, ask }) = requests.recv().await {
        let is_replicated = matches!(ask, Ask::Produce(_, RequiredAcks::All, _) | Ask::End(_));
        let responses = responses.clone();
        let respond = move |outcome| {
            responses.lock().push(Response {
                id,
                outcome,
                replicated_in: is_replicated.then_some(group),
            })
        };
        let Some(replica) = replicas.get(group) else {
            // The replica is not open yet.
            let not_leader = ReplicaReadError::NotLeader { leader: None };
            respond(match ask {
                Ask::Produce(..) | Ask::End(_) => {
                    RequestOutcome::Produced(Err(AppendError::NotLeader { leader: None }))
                }
                Ask::Read(..) | Ask::ReadAny(..) => RequestOutcome::Read(Err(not_leader)),
                Ask::SearchTime(_) => RequestOutcome::Searched(Err(not_leader)),
                Ask::DeleteRecords(_) => {
                    RequestOutcome::Deleted(Err(AppendError::NotLeader { leader: None }.into()))
                }
            });
            continue;
        };
        match ask {
            Ask::Produce(records, acks, confirmation) => {
                let item = ProduceItem {
                    records,
                    acks,
                    deadline: Instant::now() + PRODUCE_LIMIT,
                    leader_epoch: None,
                    base_offset: None,
                    confirmation,
                    trace: None,
                    memory: None,
                };
                writes.send((replica, item, Box::new(respond))).ok();
            }
            other => drop(tokio::spawn(async move {
                respond(serve_unordered(&replica, other).await);
            })),
        }
    }
}

async fn serve_unordered(replica: &Arc<Replica>, ask: Ask) -> RequestOutcome {
    match ask {
        Ask::Produce(..) => unreachable!("records keep their order"),
        Ask::End(marker) => {
            let written = replica.append_marker(None, marker).await;
            RequestOutcome::Produced(written.map(|base_offset| AppendedOffset {
                base_offset,
                log_append_time_ms: None,
            }))
        }
        Ask::Read(offset, last_fetched_epoch) => {
            let request = ReadRequest {
                last_fetched_epoch,
                ..read_request(offset, ReadIsolation::ReadUncommitted)
            };
            RequestOutcome::Read(fetch(replica, request, false).await)
        }
        Ask::ReadAny(offset, isolation) => {
            let is_leader = replica.watch_leadership().borrow().is_leader;
            RequestOutcome::Read(fetch(replica, read_request(offset, isolation), !is_leader).await)
        }
        Ask::DeleteRecords(offset) => {
            let deadline = Instant::now() + PRODUCE_LIMIT;
            RequestOutcome::Deleted(replica.raise_log_start(Some(offset), deadline).await)
        }
        Ask::SearchTime(time_ms) => {
            let (end, isolation) = (replica.high_watermark(), ReadIsolation::ReadUncommitted);
            let found = replica.list_offset(time_ms, LeaderEpoch(-1), isolation);
            RequestOutcome::Searched(found.await.map(|found| TimeSearch {
                time_ms,
                offsets: replica.log_start_offset()..end,
                found,
            }))
        }
    }
}

/// Queues the records of clients in the order of their arrival, each once it has its share of the `produce` pool.
async fn serve_writes(memory_bytes: usize, mut writes: mpsc::UnboundedReceiver<Write>) {
    let memory = Arc::new(Semaphore::new(memory_bytes));
    while let Some((replica, mut item, respond)) = writes.recv().await {
        let (bytes, deadline) = (item.records.len().min(memory_bytes) as u32, item.deadline);
        // A gateway gives up a request that it could not send in time.
        let Ok(share) = timeout_at(deadline, memory.clone().acquire_many_owned(bytes)).await else {
            respond(RequestOutcome::Produced(Err(AppendError::TimedOut)));
            continue;
        };
        item.memory = share.ok();
        match replica.enqueue(item) {
            Err(error) => respond(RequestOutcome::Produced(Err(error))),
            Ok(appended) => {
                tokio::spawn(async move {
                    respond(RequestOutcome::Produced(
                        appended.await_with_deadline(deadline).await,
                    ));
                });
            }
        }
    }
}

/// Takes the steps of a fetch (`rpc/data/fetch/attempt.rs`): what is only on the disk is located first, and read after
/// other tasks have run.
async fn fetch(
    replica: &Replica,
    request: ReadRequest,
    as_follower: bool,
) -> Result<ReadResult, ReplicaReadError> {
    let leader_epoch = replica.watch_leadership().borrow().leader_epoch;
    let begun = replica.begin_read(&request, as_follower).await?;
    let end = begun.read_limits().for_isolation(request.isolation);
    let located = (replica.needs_disk_read(request.offset, end))
        .then(|| {
            replica
                .log()
                .locate_batches(request.offset, end, request.max_bytes)
        })
        .flatten()
        .filter(|located| located.next_offset() <= end);
    tokio::task::yield_now().await;
    let runs = located.and_then(|located| located.read());
    match replica
        .finish_read(&request, as_follower, begun, runs)
        .await
    {
        Ok(result) if result.is_cold => {
            let read = replica.read_cold(request, result).await?;
            if !read.aborted.is_empty() {
                reached::note("aborted records read from the bucket");
            }
            Ok(read)
        }
        // A leader that was replaced unnoticed has a shorter log.
        Err(ReplicaReadError::OffsetOutOfRange { log_end_offset, .. })
            if request.offset > log_end_offset
                && !replica.confirm_leadership(leader_epoch).await =>
        {
            Err(ReplicaReadError::NotLeader { leader: None })
        }
        read => read,
    }
}

pub fn read_request(offset: Offset, isolation: ReadIsolation) -> ReadRequest {
    ReadRequest {
        offset,
        max_bytes: READ_MAX_BYTES,
        current_leader_epoch: LeaderEpoch(-1),
        last_fetched_epoch: LeaderEpoch(-1),
        isolation,
    }
}
