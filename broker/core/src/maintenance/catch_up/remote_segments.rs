//! Reaches the service `Segments` of other brokers.
//!
//! Invariant: each source has a connection of its own, so that bulk data never delays Raft's messages.

use std::sync::Arc;

use chronik_client::rpc::{self, InvalidAddress, OwnCluster, ServiceRole, TracedChannel};
use chronik_proto::v1;
use chronik_proto::v1::segments_client::SegmentsClient;
use chronik_proto::v1::segments_server::Segments;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

pub type CopyChunkStream = BoxStream<'static, Result<v1::CopyChunk, Status>>;
/// The service of another broker.
pub type RemoteSegments = Arc<dyn Segments<ReadStream = CopyChunkStream>>;

/// The network on which copies travel: gRPC, or that of a simulation.
pub trait SegmentsConnector: Send + Sync {
    /// Connects at the first request.
    fn connect(&self, address: &str) -> Result<RemoteSegments, InvalidAddress>;
}

impl SegmentsConnector for OwnCluster {
    fn connect(&self, address: &str) -> Result<RemoteSegments, InvalidAddress> {
        let channel = rpc::channel(address, ServiceRole::Broker, self)?;
        Ok(Arc::new(GrpcSegments(rpc::segments(channel))))
    }
}

struct GrpcSegments(SegmentsClient<TracedChannel>);

#[tonic::async_trait]
impl Segments for GrpcSegments {
    type ReadStream = CopyChunkStream;

    async fn describe(
        &self,
        request: Request<v1::DescribeCopyRequest>,
    ) -> Result<Response<v1::CopyDescription>, Status> {
        self.0.clone().describe(request).await
    }

    async fn read(
        &self,
        request: Request<v1::ReadCopyRequest>,
    ) -> Result<Response<CopyChunkStream>, Status> {
        Ok(self.0.clone().read(request).await?.map(StreamExt::boxed))
    }

    async fn get_log_starts(
        &self,
        request: Request<v1::GetLogStartsRequest>,
    ) -> Result<Response<v1::GetLogStartsResponse>, Status> {
        self.0.clone().get_log_starts(request).await
    }
}
