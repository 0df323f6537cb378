//! Client for the segment files of another broker.
//!
//! Invariant: a source only delivers bytes at a position. Whether they are correct is decided when the whole segment
//! is verified.

use std::sync::Arc;
use std::time::Duration;

use chronik_broker_raft::LogId;
use chronik_broker_replication::replica::Replica;
use chronik_client::rpc::InvalidAddress;
use chronik_proto::v1;
use chronik_storage::{
    LogManifest, ManifestSegment, NextMarkers, RepairRange, SegmentFile, StorageError,
};
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use futures::TryStreamExt;
use tokio::time::{error::Elapsed, timeout};
use tonic::Request;

use super::remote_segments::{CopyChunkStream, RemoteSegments, SegmentsConnector};

/// Long, because the source may first have to write data from memory to segments.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(60);
/// A stream that delivers nothing for this long has failed.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);
/// Short, because the source responds from memory, and the next request to all leaders waits for it.
const LOG_STARTS_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a request to a source failed.
#[derive(Debug, thiserror::Error)]
pub enum CatchUpSourceError {
    #[error("broker {0} has no known address")]
    NoAddress(BrokerId),
    #[error("broker {broker} cannot be reached: {source}")]
    Connect {
        broker: BrokerId,
        source: InvalidAddress,
    },
    #[error("broker {broker} responded: {}", .status.message())]
    Status {
        broker: BrokerId,
        status: Box<tonic::Status>,
    },
    #[error("broker {0} did not respond in time")]
    TimedOut(BrokerId),
    #[error("broker {broker} sent an invalid response: {what}")]
    Invalid { broker: BrokerId, what: String },
}

/// A partition's log as one source describes it.
pub struct SourceLogDescription {
    pub last_log_id: LogId,
    pub manifest: LogManifest,
    /// The replica's state as of the last entry.
    pub state: bytes::Bytes,
    /// The source's own log has damaged files.
    pub is_damaged: bool,
    /// The source's term.
    pub term: u64,
    /// Only for a range.
    pub next_markers: NextMarkers,
    /// Only for a range: the source can serve the repair after a compaction, which is due.
    pub awaits_compaction: bool,
}

/// One replica to copy from.
#[derive(Clone)]
pub struct CatchUpSource {
    pub broker: BrokerId,
    group: RaftGroupId,
    client: RemoteSegments,
    /// Set for a repair, which needs files only.
    repair: Option<v1::RebuildFor>,
}

impl CatchUpSource {
    /// Connects at the first request.
    pub fn new(
        broker: BrokerId,
        group: RaftGroupId,
        image: &ClusterImage,
        connector: &dyn SegmentsConnector,
    ) -> Result<CatchUpSource, CatchUpSourceError> {
        let known = image
            .brokers
            .get(&broker)
            .ok_or(CatchUpSourceError::NoAddress(broker))?;
        let client = connector.connect(&known.rpc_address);
        let client = client.map_err(|source| CatchUpSourceError::Connect { broker, source })?;
        Ok(CatchUpSource {
            broker,
            group,
            client,
            repair: None,
        })
    }

    /// The same source for a repair, which needs files but not the replica's state.
    pub fn for_repair(self, repair: v1::RebuildFor) -> CatchUpSource {
        let repair = Some(repair);
        CatchUpSource { repair, ..self }
    }

    pub fn group(&self) -> RaftGroupId {
        self.group
    }

    fn status_error(&self, status: tonic::Status) -> CatchUpSourceError {
        CatchUpSourceError::Status {
            broker: self.broker,
            status: Box::new(status),
        }
    }

    fn timeout_error(&self, _: Elapsed) -> CatchUpSourceError {
        CatchUpSourceError::TimedOut(self.broker)
    }

    pub fn invalid_response_error(&self, what: impl Into<String>) -> CatchUpSourceError {
        CatchUpSourceError::Invalid {
            broker: self.broker,
            what: what.into(),
        }
    }

    /// Asks the source what a copy of its log consists of. Its segments should begin with these entries.
    pub async fn describe_log(
        &self,
        split_at_indexes: Vec<u64>,
    ) -> Result<SourceLogDescription, CatchUpSourceError> {
        self.describe_part(split_at_indexes, None).await
    }

    /// Asks what the source has left of a range that it may have compacted.
    pub async fn describe_range(
        &self,
        range: &RepairRange,
    ) -> Result<SourceLogDescription, CatchUpSourceError> {
        let range = v1::LogRange {
            first_index: range.indexes.start,
            next_index: range.indexes.end,
            base_offset: range.offsets.start.0,
            next_offset: range.offsets.end.0,
            cleaned_offset_min: range.cleaned_offset_min.0,
        };
        self.describe_part(Vec::new(), Some(range)).await
    }

    async fn describe_part(
        &self,
        split_at_indexes: Vec<u64>,
        range: Option<v1::LogRange>,
    ) -> Result<SourceLogDescription, CatchUpSourceError> {
        let request = v1::DescribeCopyRequest {
            raft_group_id: self.group.0,
            rebuild: self.repair,
            split_at_indexes,
            range,
        };
        let described = timeout(
            DESCRIBE_TIMEOUT,
            self.client.describe(Request::new(request)),
        )
        .await
        .map_err(|elapsed| self.timeout_error(elapsed))?
        .map_err(|status| self.status_error(status))?
        .into_inner();
        let last = described
            .last_log_id
            .ok_or_else(|| self.invalid_response_error("the last log id is missing"))?;
        let manifest = LogManifest::decode(&described.manifest)
            .map_err(|error: StorageError| self.invalid_response_error(error.to_string()))?;
        if (manifest.last_term, manifest.last_index) != (last.term, last.index) {
            return Err(self.invalid_response_error("the manifest does not end at the last log id"));
        }
        Ok(SourceLogDescription {
            last_log_id: LogId::new(last.term, last.index),
            manifest,
            state: described.state,
            is_damaged: described.is_damaged,
            term: (described.term)
                .ok_or_else(|| self.invalid_response_error("the term is missing"))?,
            awaits_compaction: described.awaits_compaction,
            next_markers: NextMarkers {
                offsets: (described.next_marker_offsets.into_iter())
                    .map(|(producer, offset)| (ProducerId(producer), Offset(offset)))
                    .collect(),
                end: Offset(described.next_markers_end),
            },
        })
    }

    /// Asks where the logs of the same partitions begin on the source's broker.
    pub async fn fetch_log_starts(
        &self,
        replicas: &[Arc<Replica>],
    ) -> Result<v1::GetLogStartsResponse, CatchUpSourceError> {
        let ids = replicas
            .iter()
            .map(|it| (it.group_id().0, it.replica_id().into()));
        let request = v1::GetLogStartsRequest {
            replicas: ids.collect(),
        };
        let call = self.client.get_log_starts(Request::new(request));
        let response = timeout(LOG_STARTS_TIMEOUT, call).await;
        let response = response.map_err(|elapsed| self.timeout_error(elapsed))?;
        Ok(response
            .map_err(|status| self.status_error(status))?
            .into_inner())
    }

    /// Has the source check its files with these entries, after wrong bytes for them. It fails if they are damaged. The
    /// source then repairs them, and gives up its leadership if it can.
    pub async fn request_verification(
        &self,
        segment: &ManifestSegment,
    ) -> Result<(), CatchUpSourceError> {
        let at_end = self.open_file_stream(segment, SegmentFile::Log, segment.log_bytes, true);
        at_end.await.map(drop)
    }

    /// Streams a segment file from `position` on.
    pub async fn read_segment_file(
        &self,
        segment: &ManifestSegment,
        file: SegmentFile,
        position: u64,
    ) -> Result<FileChunks, CatchUpSourceError> {
        self.open_file_stream(segment, file, position, false).await
    }

    async fn open_file_stream(
        &self,
        segment: &ManifestSegment,
        file: SegmentFile,
        position: u64,
        is_suspect: bool,
    ) -> Result<FileChunks, CatchUpSourceError> {
        let request = v1::ReadCopyRequest {
            raft_group_id: self.group.0,
            base_offset: segment.base_offset.0,
            next_offset: segment.next_offset.0,
            first_index: segment.first_index,
            next_index: segment.next_index,
            log_bytes: segment.log_bytes,
            sidecar_bytes: segment.sidecar_bytes,
            file: match file {
                SegmentFile::Log => v1::read_copy_request::File::Log.into(),
                SegmentFile::Sidecar => v1::read_copy_request::File::Sidecar.into(),
            },
            position,
            rebuild: self.repair,
            generation: segment.compacted_file.map(|file| file.generation),
            is_suspect,
        };
        let stream = timeout(DESCRIBE_TIMEOUT, self.client.read(Request::new(request)))
            .await
            .map_err(|elapsed| self.timeout_error(elapsed))?
            .map_err(|status| self.status_error(status))?
            .into_inner();
        Ok(FileChunks {
            source: self.clone(),
            stream,
            position,
        })
    }
}

/// The stream of one file.
pub struct FileChunks {
    source: CatchUpSource,
    stream: CopyChunkStream,
    position: u64,
}

impl FileChunks {
    /// The next chunk and its position; `None` at the end of the file.
    pub async fn next_chunk(&mut self) -> Result<Option<(u64, bytes::Bytes)>, CatchUpSourceError> {
        let source = &self.source;
        let chunk = timeout(CHUNK_TIMEOUT, self.stream.try_next())
            .await
            .map_err(|elapsed| source.timeout_error(elapsed))?
            .map_err(|status| source.status_error(status))?;
        let Some(chunk) = chunk else { return Ok(None) };
        if chunk.position != self.position || chunk.data.is_empty() {
            return Err(source.invalid_response_error("a chunk is empty or out of order"));
        }
        self.position = chunk.position.saturating_add(chunk.data.len() as u64);
        Ok(Some((chunk.position, chunk.data)))
    }
}
