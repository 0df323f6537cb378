//! The gRPC service `Segments`: sends copies of partitions' logs to replicas on other brokers.
//!
//! Invariant: only committed entries are sent. A stream reads one file from its position to the end, no faster than the
//! receiver takes it. No call depends on an earlier one, and none keeps a file from being deleted.

use std::sync::Arc;

use bytes::Bytes;
use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::replica::copy::LogCopyError;
use chronik_broker_replication::replica::recovery::vote_term;
use chronik_broker_replication::replica::{LogStartOffsets, Replica};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_proto::v1;
use chronik_proto::v1::segments_server::Segments;
use chronik_storage::{
    NextMarkers, RepairRange, RequestedSegment, SegmentFile, SegmentSource, StorageError,
};
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use futures::stream::{BoxStream, try_unfold};
use prometheus_client::metrics::counter::Counter;
use tonic::{Request, Response, Status};

use crate::maintenance::log_life;

/// Small, so that the messages of clients and of Raft do not wait long behind a chunk.
const CHUNK_SIZE: usize = 256 * 1024;

/// Serves every replica of this broker.
#[derive(Clone)]
pub struct SegmentsService {
    replicas: ReplicaRegistry,
    metrics: BrokerMetrics,
}

/// One file that another replica reads.
struct SegmentFileStream {
    replica: Arc<Replica>,
    source: SegmentSource,
    file: SegmentFile,
    is_for_repair: bool,
    served: Counter,
}

impl SegmentsService {
    pub fn new(replicas: ReplicaRegistry, metrics: BrokerMetrics) -> SegmentsService {
        SegmentsService { replicas, metrics }
    }

    fn replica(&self, raft_group_id: u64) -> Result<Arc<Replica>, Status> {
        self.replicas
            .get(RaftGroupId(raft_group_id))
            .ok_or_else(|| Status::not_found("this broker has no replica of the partition"))
    }
}

#[tonic::async_trait]
impl Segments for SegmentsService {
    type ReadStream = BoxStream<'static, Result<v1::CopyChunk, Status>>;

    async fn describe(
        &self,
        request: Request<v1::DescribeCopyRequest>,
    ) -> Result<Response<v1::CopyDescription>, Status> {
        let mut request = request.into_inner();
        let replica = self.replica(request.raft_group_id)?;
        request.split_at_indexes.sort_unstable();
        request.split_at_indexes.dedup();
        let (mut next_markers, mut awaits_compaction) = (NextMarkers::default(), false);
        let described = match (request.rebuild, request.range) {
            (_, Some(range)) => {
                let cleaned_offset_min = Offset(range.cleaned_offset_min);
                let described = replica.describe_range_for_repair(RepairRange {
                    indexes: range.first_index..range.next_index,
                    offsets: Offset(range.base_offset)..Offset(range.next_offset),
                    cleaned_offset_min,
                });
                described.await.map(|(manifest, markers)| {
                    next_markers = markers;
                    awaits_compaction = manifest.cleaned_offset < cleaned_offset_min
                        && log_life::will_compact(&replica);
                    (manifest, Bytes::new())
                })
            }
            (None, None) => (replica.describe_copy(request.split_at_indexes).await)
                .map(|copy| (copy.manifest, copy.state)),
            (Some(repair), None) => {
                let files = replica.describe_files_for_repair(repair.upto_index);
                files.await.map(|manifest| (manifest, Bytes::new()))
            }
        };
        let (manifest, state) = described.map_err(|error| match error {
            LogCopyError::Storage(StorageError::NotRepaired { .. }) => {
                Status::out_of_range(error.to_string())
            }
            _ => Status::unavailable(error.to_string()),
        })?;
        let (term, index) = (manifest.last_term, manifest.last_index);
        Ok(Response::new(v1::CopyDescription {
            last_log_id: Some(v1::RaftLogId { term, index }),
            manifest: manifest.encode(replica.log().cluster_level().get()),
            state,
            is_damaged: replica.log().is_damaged(),
            term: Some(vote_term(replica.log())),
            sends_any_entries: true,
            next_marker_offsets: (next_markers.offsets.into_iter())
                .map(|(producer, offset)| (producer.0, offset.0))
                .collect(),
            next_markers_end: next_markers.end.0,
            awaits_compaction,
        }))
    }

    async fn read(
        &self,
        request: Request<v1::ReadCopyRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let request = request.into_inner();
        let replica = self.replica(request.raft_group_id)?;
        let requested = RequestedSegment {
            indexes: request.first_index..request.next_index,
            offsets: Offset(request.base_offset)..Offset(request.next_offset),
            log_bytes: request.log_bytes,
            sidecar_bytes: request.sidecar_bytes,
            generation: request.generation,
        };
        let (log, is_suspect) = (replica.log().clone(), request.is_suspect);
        let open = move || {
            let source = log.segment_source(&requested)?;
            is_suspect.then(|| source.verify()).transpose()?;
            Ok(source)
        };
        let stream = Arc::new(SegmentFileStream {
            source: read_disk(open).await?,
            replica,
            file: match request.file() {
                v1::read_copy_request::File::Log => SegmentFile::Log,
                v1::read_copy_request::File::Sidecar => SegmentFile::Sidecar,
            },
            is_for_repair: request.rebuild.is_some(),
            served: self.metrics.copied_bytes_served.clone(),
        });
        let chunks = try_unfold(request.position, move |at| stream.clone().read_chunk_at(at));
        Ok(Response::new(Box::pin(chunks)))
    }

    async fn get_log_starts(
        &self,
        request: Request<v1::GetLogStartsRequest>,
    ) -> Result<Response<v1::GetLogStartsResponse>, Status> {
        let starts_of = |(group, requester): (u64, v1::ReplicaId)| {
            let replica = self.replicas.get(RaftGroupId(group))?;
            let LogStartOffsets { released, local } =
                replica.log_starts_for_member(requester.into())?;
            let starts = v1::get_log_starts_response::LogStarts {
                log_start_offset: released.0,
                local_start_offset: local.0,
            };
            Some((group, starts))
        };
        let requester = request.into_inner().replicas.into_iter();
        let starts = requester.filter_map(starts_of).collect();
        Ok(Response::new(v1::GetLogStartsResponse { starts }))
    }
}

impl SegmentFileStream {
    /// The chunk and the position after it. `None` at the end of the file.
    async fn read_chunk_at(
        self: Arc<Self>,
        position: u64,
    ) -> Result<Option<(v1::CopyChunk, u64)>, Status> {
        if !self.is_for_repair {
            self.replica.record_copy_read();
        } else if self.source.is_compacted() {
            self.replica.record_repair_of_compacted();
        }
        let stream = self.clone();
        let read = move || stream.source.read_chunk(stream.file, position, CHUNK_SIZE);
        let data = read_disk(read).await?;
        self.served.inc_by(data.len() as u64);
        let next = position.saturating_add(data.len() as u64);
        Ok((!data.is_empty()).then_some((v1::CopyChunk { position, data }, next)))
    }
}

async fn read_disk<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Status> {
    let done = blocking::spawn(read).await;
    let done = done.map_err(|error| Status::internal(error.to_string()))?;
    done.map_err(|error| match error {
        StorageError::Unavailable => Status::failed_precondition(error.to_string()),
        StorageError::Corrupt { .. } => Status::data_loss(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    })
}
