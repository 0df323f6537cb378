//! Implements a replica's `RaftNetwork` over the links between brokers.

use std::time::Duration;

use chronik_broker_raft::{AppendResponse, RaftRequest, RaftResponse};
use chronik_proto::v1;
use chronik_telemetry::metrics::RaftRpcKind;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::PeerTransport;
use super::codec::{self, InvalidPeerMessage, PeerRoute};
use super::link::LinkError;
use super::session::LeaderSession;
use crate::replica::raft::network::{OutboundSession, RaftNetwork, RaftNetworkError};

/// How long a follower may take to mark its logs as incomplete.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

pub struct GroupNetwork {
    peers: PeerTransport,
    group: RaftGroupId,
    from: ReplicaId,
}

impl GroupNetwork {
    pub fn new(peers: PeerTransport, group: RaftGroupId, from: ReplicaId) -> Self {
        Self { peers, group, from }
    }

    fn route(&self, to: ReplicaId) -> PeerRoute {
        let (group, from) = (self.group, self.from);
        PeerRoute { group, from, to }
    }
}

impl RaftNetwork for GroupNetwork {
    fn open_session(&self, to: ReplicaId) -> BoxFuture<'static, Box<dyn OutboundSession>> {
        let (peers, route) = (self.peers.clone(), self.route(to));
        Box::pin(async move {
            let link = peers.get_or_create_link(to.broker_id);
            if !link.is_connected() {
                let appends = peers.metrics().rpc(RaftRpcKind::Append);
                appends.calls.inc();
                appends.errors.inc();
            }
            let session = link.open_session(route).await;
            Box::new(LeaderSession::new(peers, link, session)) as Box<dyn OutboundSession>
        })
    }

    fn request(
        &self,
        to: ReplicaId,
        request: RaftRequest,
    ) -> BoxFuture<'static, Result<RaftResponse, RaftNetworkError>> {
        let (peers, route) = (self.peers.clone(), self.route(to));
        let kind = match request {
            RaftRequest::PreVote(_) => RaftRpcKind::PreVote,
            RaftRequest::Vote(_) => RaftRpcKind::Vote,
            RaftRequest::Heartbeat(_) => RaftRpcKind::Heartbeat,
            RaftRequest::Snapshot(_) => RaftRpcKind::Snapshot,
            RaftRequest::TimeoutNow(_) => RaftRpcKind::TransferLeader,
        };
        Box::pin(async move {
            let (link, metrics) = (peers.get_or_create_link(to.broker_id), peers.metrics());
            let call = link.request(route, codec::request_to_wire(request));
            let response = codec::response_from_wire(metrics.rpc(kind).measure(call).await?)?;
            match response {
                RaftResponse::Vote(response) => {
                    metrics.record_vote_response(kind, response.is_granted);
                }
                RaftResponse::Append(
                    AppendResponse::Conflict(_) | AppendResponse::HigherVote(_),
                ) => {
                    metrics.appends_rejected.inc();
                }
                _ => {}
            }
            Ok(response)
        })
    }

    fn report_lost_entries(&self, to: ReplicaId) {
        let (link, route) = (self.peers.get_or_create_link(to.broker_id), self.route(to));
        let report = async move {
            let notice = v1::peer_request::Request::LostEntries(v1::LostEntries {});
            // A follower that misses the notice is refilled all the same.
            let _ = timeout(NOTICE_TIMEOUT, link.request(route, notice)).await;
        };
        self.peers.tasks().spawn(report.boxed());
    }

    fn responsive_since(&self, broker: BrokerId, lease: Duration) -> Option<Instant> {
        self.peers
            .get_or_create_link(broker)
            .responsive_since(lease)
    }
}

impl From<LinkError> for RaftNetworkError {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::UnknownReplica(_) => RaftNetworkError::Absent,
            other => RaftNetworkError::Failed(other.to_string()),
        }
    }
}

impl From<InvalidPeerMessage> for RaftNetworkError {
    fn from(error: InvalidPeerMessage) -> Self {
        RaftNetworkError::Failed(error.to_string())
    }
}
