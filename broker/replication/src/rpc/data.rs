//! The gRPC service `Data`: gateways produce and fetch the records of partitions here.
//!
//! Invariant: requests of one produce stream enter their partitions' queues in the order in which they arrived.
//! Requests in flight are bounded per stream and per broker; further ones wait.

mod aborted;
mod fetch;
mod interleave;
pub mod produce;
pub mod share;
mod transactions;

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_proto::v1::data_server::Data;
use chronik_proto::{LINK_HEADER, PRODUCE_WINDOW_HEADER, v1};
use chronik_service::memory::MemoryPool;
use chronik_service::wake_filter::WakeFiltered;
use chronik_storage::Storage;
use chronik_telemetry::rpc::start_server_span;
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use futures::Stream;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

pub use self::fetch::{MAX_BYTES_MAX, MAX_WAIT_MAX};
use self::share::ShareFetchService;
use super::error::{PartitionWireError, known_leader};
use crate::disk::readers::DiskReaders;
use crate::memory::MemoryPools;
use crate::memory::produce::ProduceMemory;
use crate::peers::LinkTable;
use crate::replica::{ReadIsolation, Replica, ReplicaReadError};
use crate::replicas::ReplicaRegistry;

/// The offset with which DeleteRecords names the high watermark (KIP-107).
const HIGH_WATERMARK: i64 = -1;
/// How long DeleteRecords may wait for its commit, whatever the client's timeout.
const DELETE_TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Serves every replica of this broker.
#[derive(Clone)]
pub struct DataService {
    replicas: ReplicaRegistry,
    links: watch::Receiver<LinkTable>,
    storage: Storage,
    /// The storage's folder, for `DescribeLogs`.
    folder: PathBuf,
    produce_memory: ProduceMemory,
    fetch_memory: MemoryPool,
    readers: DiskReaders,
    gateways: interleave::FetchPoolsByGateway,
    sessions: fetch::FetchSessionCache,
    shares: Arc<dyn ShareFetchService>,
}

impl DataService {
    pub fn new(
        replicas: ReplicaRegistry,
        links: watch::Receiver<LinkTable>,
        storage: Storage,
        folder: PathBuf,
        shares: Arc<dyn ShareFetchService>,
        memory: &MemoryPools,
    ) -> DataService {
        DataService {
            replicas,
            produce_memory: memory.produce.clone(),
            fetch_memory: memory.fetch.clone(),
            readers: memory.readers.clone(),
            gateways: interleave::FetchPoolsByGateway::default(),
            sessions: fetch::FetchSessionCache::new(memory.sessions.clone()),
            links,
            storage,
            folder,
            shares,
        }
    }

    fn describe_log(group: RaftGroupId, replica: &Replica) -> v1::LogDescription {
        let behind = replica.high_watermark().0 - replica.log().log_end_offset().0;
        v1::LogDescription {
            raft_group_id: group.0,
            size_bytes: replica.log().size_bytes(),
            offset_lag: u64::try_from(behind).unwrap_or(0),
        }
    }

    async fn list_offset(
        &self,
        requested: v1::PartitionListOffsets,
        isolation: ReadIsolation,
    ) -> v1::PartitionListOffsetsResult {
        let mut result = v1::PartitionListOffsetsResult {
            raft_group_id: requested.raft_group_id,
            offset: -1,
            timestamp: -1,
            leader_epoch: -1,
            ..Default::default()
        };
        let epoch = LeaderEpoch(requested.current_leader_epoch);
        let failed = match self.replicas.get(RaftGroupId(requested.raft_group_id)) {
            None => Some(PartitionWireError::unknown_partition()),
            Some(replica) => match replica
                .list_offset(requested.timestamp, epoch, isolation)
                .await
            {
                Ok(found) => {
                    if let Some(found) = found {
                        result.offset = found.offset.0;
                        result.timestamp = found.timestamp;
                        result.leader_epoch = found.leader_epoch.0;
                    }
                    result.leader = known_leader(&replica);
                    None
                }
                Err(error) => {
                    if matches!(error, ReplicaReadError::NotLeader { .. }) {
                        self.replicas.record_leaderless_request(replica.group_id());
                    }
                    Some(PartitionWireError::from_replica_error(&replica, &error))
                }
            },
        };
        if let Some(failed) = failed {
            result.error = failed.error.into();
            result.error_message = failed.message;
            result.leader = failed.leader;
        }
        result
    }

    fn epoch_end_offset(&self, requested: v1::PartitionLeaderEpoch) -> v1::PartitionEpochEndOffset {
        let mut result = v1::PartitionEpochEndOffset {
            raft_group_id: requested.raft_group_id,
            end: Some(v1::EpochEndOffset {
                leader_epoch: -1,
                end_offset: -1,
            }),
            ..Default::default()
        };
        let current = LeaderEpoch(requested.current_leader_epoch);
        let failed = match self.replicas.get(RaftGroupId(requested.raft_group_id)) {
            None => Some(PartitionWireError::unknown_partition()),
            Some(replica) => {
                match replica.epoch_end_offset(current, LeaderEpoch(requested.leader_epoch)) {
                    Ok(Some(end)) => {
                        result.end = Some(fetch::epoch_end_to_wire(&end));
                        None
                    }
                    Ok(None) => None,
                    Err(error) => Some(PartitionWireError::from_replica_error(&replica, &error)),
                }
            }
        };
        if let Some(failed) = failed {
            result.error = failed.error.into();
            result.error_message = failed.message;
            result.leader = failed.leader;
        }
        result
    }

    async fn delete_records(
        &self,
        requested: v1::PartitionDeleteRecords,
        deadline: Instant,
    ) -> v1::PartitionDeleteRecordsResult {
        let mut result = v1::PartitionDeleteRecordsResult {
            raft_group_id: requested.raft_group_id,
            log_start_offset: -1,
            ..Default::default()
        };
        let before =
            (requested.before_offset != HIGH_WATERMARK).then_some(Offset(requested.before_offset));
        let failed = match self.replicas.get(RaftGroupId(requested.raft_group_id)) {
            None => Some(PartitionWireError::unknown_partition()),
            Some(replica) => match replica.raise_log_start(before, deadline).await {
                Ok(log_start_offset) => {
                    result.log_start_offset = log_start_offset.0;
                    None
                }
                Err(error) => Some(PartitionWireError::from_replica_error(&replica, &error)),
            },
        };
        if let Some(failed) = failed {
            result.error = failed.error.into();
            result.error_message = failed.message;
            result.leader = failed.leader;
        }
        result
    }
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Data for DataService {
    type ProduceStream = ResponseStream<v1::ProduceResponse>;
    type FetchStream = ResponseStream<v1::FetchResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let handler =
            produce::ProduceStreamHandler::new(self.replicas.clone(), &self.produce_memory);
        let window = self.produce_memory.window_bytes();
        let responses: Self::ProduceStream =
            Box::pin(RequestResponseStream::new(request.into_inner(), handler));
        let mut response = Response::new(responses);
        response
            .metadata_mut()
            .insert(PRODUCE_WINDOW_HEADER, window.into());
        Ok(response)
    }

    async fn fetch(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let link = request
            .metadata()
            .get(LINK_HEADER)
            .and_then(|id| Uuid::try_parse_ascii(id.as_bytes()).ok())
            .ok_or_else(|| Status::invalid_argument("the fetch stream does not name its link"))?;
        let gateway = self.gateways.get(link, &self.fetch_memory);
        let source = fetch::FetchContext {
            replicas: self.replicas.clone(),
            links: self.links.clone(),
            memory: gateway.memory.clone(),
            readers: self.readers.clone(),
        };
        let shares = self
            .shares
            .open_stream(source.memory.clone(), source.readers.clone());
        let handler = fetch::FetchStreamHandler::new(source, self.sessions.clone(), shares);
        let responses = RequestResponseStream::new(request.into_inner(), handler);
        Ok(Response::new(Box::pin(interleave::interleave_responses(
            responses, gateway,
        ))))
    }

    async fn list_offsets(
        &self,
        mut request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.list_offsets");
        let request = request.into_inner();
        let isolation = ReadIsolation::new(request.read_committed);
        let requested = request.partitions.into_iter();
        let partitions = join_all(requested.map(|one| self.list_offset(one, isolation))).await;
        Ok(Response::new(v1::ListOffsetsResponse { partitions }))
    }

    async fn offset_for_leader_epoch(
        &self,
        mut request: Request<v1::OffsetForLeaderEpochRequest>,
    ) -> Result<Response<v1::OffsetForLeaderEpochResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.offset_for_leader_epoch");
        let requested = request.into_inner().partitions;
        let partitions = requested
            .into_iter()
            .map(|one| self.epoch_end_offset(one))
            .collect();
        Ok(Response::new(v1::OffsetForLeaderEpochResponse {
            partitions,
        }))
    }

    async fn delete_records(
        &self,
        mut request: Request<v1::DeleteRecordsRequest>,
    ) -> Result<Response<v1::DeleteRecordsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.delete_records");
        let request = request.into_inner();
        let limit = Duration::from_millis(u64::from(request.timeout_ms)).min(DELETE_TIMEOUT_MAX);
        let deadline = Instant::now() + limit;
        let requested = request.partitions.into_iter();
        let partitions = join_all(requested.map(|one| self.delete_records(one, deadline))).await;
        Ok(Response::new(v1::DeleteRecordsResponse { partitions }))
    }

    async fn write_markers(
        &self,
        mut request: Request<v1::WriteMarkersRequest>,
    ) -> Result<Response<v1::WriteMarkersResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.write_markers");
        let markers = request.into_inner().markers;
        let results = transactions::write_markers(&self.replicas, markers).await;
        Ok(Response::new(v1::WriteMarkersResponse { results }))
    }

    async fn describe_producers(
        &self,
        mut request: Request<v1::DescribeProducersRequest>,
    ) -> Result<Response<v1::DescribeProducersResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.describe_producers");
        let requested = request.into_inner().raft_group_ids.into_iter();
        let describe = |id| transactions::describe_producers(&self.replicas, id);
        let partitions = join_all(requested.map(describe)).await;
        Ok(Response::new(v1::DescribeProducersResponse { partitions }))
    }

    async fn describe_logs(
        &self,
        mut request: Request<v1::DescribeLogsRequest>,
    ) -> Result<Response<v1::DescribeLogsResponse>, Status> {
        let _span = start_server_span(&mut request, "broker.describe_logs");
        let stats = self.storage.stats();
        let all = self.replicas.all();
        let logs = all
            .iter()
            .map(|(group, replica)| Self::describe_log(*group, replica));
        Ok(Response::new(v1::DescribeLogsResponse {
            folder: self.folder.display().to_string(),
            total_bytes: stats.total_bytes,
            available_bytes: stats.available_bytes,
            logs: logs.collect(),
        }))
    }
}

/// How the broker's side of a stream turns requests into responses.
pub trait StreamHandler: Send + 'static {
    type Request: Send;
    type Response: Send;
    type ResponseFuture: Future<Output = Self::Response> + Send;

    /// Ready once there is memory for the request. Polled with the same request until then.
    fn poll_memory(&mut self, _context: &mut Context<'_>, _request: &Self::Request) -> Poll<()> {
        Poll::Ready(())
    }
    /// Starts a request; called in the order in which requests arrived. None: the request gets no response.
    fn start(&mut self, request: Self::Request) -> Option<Self::ResponseFuture>;
    /// Whether another request may be started while `in_flight` requests wait for their responses.
    fn has_capacity(&self, in_flight: usize) -> bool;
    /// Called for each response that is sent.
    fn on_response_sent(&mut self, response: &Self::Response);
    /// Called when no more requests will come.
    fn on_closed(&mut self) {}
}

/// Requests started in one poll, before responses and other streams get their turn.
const REQUESTS_PER_POLL: usize = 64;

/// A bidirectional stream without a task of its own. Each poll for a response also reads requests, starts them in order
/// and drives the ones in flight.
struct RequestResponseStream<S: StreamHandler, I> {
    /// Each response polls this stream several times, and a look at the connection takes its lock.
    incoming: WakeFiltered<I>,
    /// Waits for memory. Requests behind it are not read meanwhile.
    next: Option<S::Request>,
    handler: S,
    in_flight: FuturesUnordered<S::ResponseFuture>,
    /// The gateway has closed its side of the stream.
    ended: bool,
}

impl<S: StreamHandler, I: Unpin> RequestResponseStream<S, I> {
    fn new(incoming: I, handler: S) -> Self {
        RequestResponseStream {
            incoming: WakeFiltered::new(incoming),
            next: None,
            handler,
            in_flight: FuturesUnordered::new(),
            ended: false,
        }
    }
}

impl<S, I> RequestResponseStream<S, I>
where
    S: StreamHandler,
    I: Stream<Item = Result<S::Request, Status>> + Unpin,
{
    /// The next request, if one has arrived.
    fn poll_request(&mut self, context: &mut Context<'_>) -> Option<S::Request> {
        if self.ended {
            return None;
        }
        match Pin::new(&mut self.incoming).poll_next(context) {
            Poll::Ready(Some(Ok(request))) => return Some(request),
            Poll::Ready(Some(Err(status))) => {
                tracing::debug!(%status, "stream from a gateway broke off");
                self.ended = true;
            }
            Poll::Ready(None) => self.ended = true,
            Poll::Pending => return None,
        }
        self.handler.on_closed();
        None
    }
}

// No field is structurally pinned: the incoming stream is `Unpin`, and `FuturesUnordered` pins the responses itself.
impl<S: StreamHandler, I> Unpin for RequestResponseStream<S, I> {}

impl<S, I> Stream for RequestResponseStream<S, I>
where
    S: StreamHandler,
    I: Stream<Item = Result<S::Request, Status>> + Unpin,
{
    type Item = Result<S::Response, Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let mut taken = 0;
        while this.handler.has_capacity(this.in_flight.len()) {
            if taken == REQUESTS_PER_POLL {
                context.waker().wake_by_ref();
                break;
            }
            let Some(request) = this.next.take().or_else(|| this.poll_request(context)) else {
                break;
            };
            if this.handler.poll_memory(context, &request).is_pending() {
                this.next = Some(request);
                break;
            }
            taken += 1;
            this.in_flight.extend(this.handler.start(request));
        }
        match Pin::new(&mut this.in_flight).poll_next(context) {
            Poll::Ready(Some(response)) => {
                this.handler.on_response_sent(&response);
                Poll::Ready(Some(Ok(response)))
            }
            Poll::Ready(None) if this.ended && this.next.is_none() => Poll::Ready(None),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}
