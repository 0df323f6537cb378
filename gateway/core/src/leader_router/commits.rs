//! Sends offset commits to a broker on open streams, because a call of its own costs more than the rest of a commit.
//!
//! Invariant: the streams open at the first commit, and no commit waits for them. Until then, and while brokers of the
//! previous release may run, a commit is a call. So is a large one, which would delay the commits of other clients, or
//! break their stream if it exceeds the limit for a message.

use std::sync::{Arc, OnceLock};

use chronik_client::rpc::{self, ServiceChannel};
use chronik_proto::v1;
use chronik_telemetry::trace::current_trace;
use chronik_types::cluster_level::ClusterLevel;
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::{Response, Status, Streaming};
use uuid::Uuid;

use super::bundle::{BULK_BYTES, StreamBundle, StreamKey};
use super::link::{BrokerStreamTarget, StreamLink};
use super::stream::{BrokerStream, OutgoingRequests, StreamProtocol};
use super::{BrokerLink, SMALL_REQUESTS_BYTES_MAX};
use crate::error::CallError;

struct CommitTraffic;

impl StreamProtocol for CommitTraffic {
    type Request = v1::StreamedCommitRequest;
    type Response = v1::StreamedCommitResponse;
    type Joiner = ();
    const NAME: &'static str = "commit";
    const CARRIES_RECORDS: bool = false;

    fn open(
        channel: ServiceChannel,
        _: Uuid,
        requests: OutgoingRequests<Self>,
    ) -> BoxFuture<'static, Result<Response<Streaming<Self::Response>>, Status>> {
        async move { rpc::groups(channel).stream_commits(requests).await }.boxed()
    }

    fn reassemble_response((): &mut (), message: Self::Response) -> Option<Self::Response> {
        Some(message)
    }

    fn request_id(response: &Self::Response) -> u64 {
        response.request_id
    }

    fn early_finish_message(_: u64) -> Option<Self::Request> {
        None
    }
}

/// The commit streams to one broker.
pub(super) struct CommitStreams {
    peer: Arc<BrokerStreamTarget>,
    stop: CancellationToken,
    link: OnceLock<StreamLink<CommitTraffic>>,
}

impl BrokerLink {
    /// `shard` is that of the client's connection.
    pub fn commit_offsets(
        &self,
        level: ClusterLevel,
        shard: usize,
        request: v1::CommitOffsetsRequest,
    ) -> BoxFuture<'static, Result<Response<v1::CommitOffsetsResponse>, Status>> {
        let size_bytes = request.encoded_len();
        let bundle = self.commits.open_bundle(level);
        let Some(bundle) = bundle.filter(|_| size_bytes < BULK_BYTES) else {
            let mut client = self.groups_client();
            return async move { client.commit_offsets(request).await }.boxed();
        };
        let stream = bundle.choose_stream(StreamKey {
            shard,
            raft_group_id: Some(request.raft_group_id),
            is_bulk: false,
        });
        Box::pin(async move {
            let committed = commit_on_stream(stream, request, size_bytes).await;
            committed
                .map(Response::new)
                .map_err(|error| Status::unavailable(error.to_string()))
        })
    }
}

impl CommitStreams {
    pub(super) fn new(peer: Arc<BrokerStreamTarget>, stop: CancellationToken) -> Self {
        CommitStreams {
            peer,
            stop,
            link: OnceLock::new(),
        }
    }

    fn open_bundle(&self, level: ClusterLevel) -> Option<Arc<StreamBundle<CommitTraffic>>> {
        if level < ClusterLevel::V0_6 {
            return None;
        }
        let link = self.link.get_or_init(|| {
            // The first stream is that of shard 0.
            let shard = self.peer.shards.get(0);
            let _entered = shard.enter();
            let (peer, stop) = (self.peer.clone(), self.stop.clone());
            StreamLink::start(peer, SMALL_REQUESTS_BYTES_MAX, stop)
                .expect("the produce streams have the same address")
        });
        link.bundle_if_open()
    }
}

async fn commit_on_stream(
    stream: Arc<BrokerStream<CommitTraffic>>,
    commit: v1::CommitOffsetsRequest,
    size_bytes: usize,
) -> Result<v1::CommitOffsetsResponse, CallError> {
    let traceparent = current_trace().map(|trace| trace.traceparent());
    let make = |request_id| v1::StreamedCommitRequest {
        request_id,
        traceparent: traceparent.unwrap_or_default(),
        commit: Some(commit),
    };
    let mut pending = stream.begin_request(size_bytes, Vec::new(), make).await?;
    Ok(pending.wait().await?.outcome.unwrap_or_default())
}
