//! Implements a replica's `Network` over the links between brokers.

use std::time::Duration;

use chronik_broker_raft::{AppendResponse, Request, Response};
use chronik_proto::v1;
use chronik_telemetry::metrics::RpcKind;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::Peers;
use super::codec::{self, InvalidPeerMessage, Route};
use super::link::LinkError;
use super::session::Session;
use crate::replica::raft::network::{Network, NetworkError, OutboundSession};

/// How long a follower may take to mark its logs as incomplete.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);

pub struct GroupNetwork {
    peers: Peers,
    group: RaftGroupId,
    from: ReplicaId,
}

impl GroupNetwork {
    pub fn new(peers: Peers, group: RaftGroupId, from: ReplicaId) -> Self {
        Self { peers, group, from }
    }

    fn route(&self, to: ReplicaId) -> Route {
        let (group, from) = (self.group, self.from);
        Route { group, from, to }
    }
}

impl Network for GroupNetwork {
    fn open_session(&self, to: ReplicaId) -> BoxFuture<'static, Box<dyn OutboundSession>> {
        let (peers, route) = (self.peers.clone(), self.route(to));
        Box::pin(async move {
            let link = peers.link(to.broker_id);
            if !link.is_connected() {
                let appends = peers.metrics().rpc(RpcKind::Append);
                appends.calls.inc();
                appends.errors.inc();
            }
            let session = link.open_session(route).await;
            Box::new(Session::new(peers, link, session)) as Box<dyn OutboundSession>
        })
    }

    fn request(
        &self,
        to: ReplicaId,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, NetworkError>> {
        let (peers, route) = (self.peers.clone(), self.route(to));
        let kind = match request {
            Request::PreVote(_) => RpcKind::PreVote,
            Request::Vote(_) => RpcKind::Vote,
            Request::Heartbeat(_) => RpcKind::Heartbeat,
            Request::Snapshot(_) => RpcKind::Snapshot,
            Request::TimeoutNow(_) => RpcKind::TransferLeader,
        };
        Box::pin(async move {
            let (link, metrics) = (peers.link(to.broker_id), peers.metrics());
            let call = link.request(route, codec::request_to_wire(request));
            let response = codec::response_from_wire(metrics.rpc(kind).count(call).await?)?;
            match response {
                Response::Vote(response) => {
                    metrics.vote_received(kind, response.is_granted);
                }
                Response::Append(AppendResponse::Conflict(_) | AppendResponse::HigherVote(_)) => {
                    metrics.appends_rejected.inc();
                }
                _ => {}
            }
            Ok(response)
        })
    }

    fn report_lost_entries(&self, to: ReplicaId) {
        let (link, route) = (self.peers.link(to.broker_id), self.route(to));
        let report = async move {
            let notice = v1::peer_request::Request::LostEntries(v1::LostEntries {});
            // A broker before 0.2 refuses the notice, and is refilled all the same.
            let _ = timeout(NOTICE_TIMEOUT, link.request(route, notice)).await;
        };
        self.peers.tasks().spawn(report.boxed());
    }

    fn answering_since(&self, broker: BrokerId, lease: Duration) -> Option<Instant> {
        self.peers.link(broker).answering_since(lease)
    }
}

impl From<LinkError> for NetworkError {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::UnknownReplica(_) => NetworkError::Absent,
            other => NetworkError::Failed(other.to_string()),
        }
    }
}

impl From<InvalidPeerMessage> for NetworkError {
    fn from(error: InvalidPeerMessage) -> Self {
        NetworkError::Failed(error.to_string())
    }
}
