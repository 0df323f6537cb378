//! Messages between controllers that are not part of Raft: a controller requests a peer's identity, or requests to join
//! the group.

use std::time::Duration;

use chronik_client::rpc::{self, ServiceChannel};
use chronik_proto::v1::controller_join_response::Outcome;
use chronik_proto::{InvalidMessage, parse_uuid, uuid_bytes, v1};
use chronik_types::cluster_image::Controller as Addresses;
use chronik_types::cluster_level::ClusterLevel;
use futures::future::{BoxFuture, join_all};
use tonic::{Code, Status};

use super::membership::JoinOutcome;
use super::node::RaftNode;
use crate::identity::{ControllerIdentity, ControllerNodeId, FoundingMember};
use crate::peers::ControllerPeers;
use crate::raft::founding::BootstrapState;
use crate::state_hash::StateHash;

/// Longest wait for a peer's identity.
pub(super) const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two calls that check whether a peer still runs.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Longest wait for the response to a join request, which takes a round of Raft.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// What a peer reported about itself.
#[derive(Debug, Clone)]
pub struct PeerDescription {
    pub state: BootstrapState,
    /// The peer has started Raft, so it responds to vote requests.
    pub runs_raft: bool,
    /// The highest cluster level by whose rules the peer can apply commands.
    pub supported_level: ClusterLevel,
    pub build: Option<v1::Build>,
    pub card: Option<v1::ControllerCard>,
    /// The members in its image; empty if it has no image.
    pub members: Vec<Addresses>,
    pub revision: u64,
    /// Whether the peer could connect back to the caller; `None` if it has not tried.
    pub reaches_caller: Option<bool>,
    /// With an empty disk, the peer would found a cluster without asking any other controller.
    pub founds_alone: bool,
}

/// Asks controller `to` for its identity.
pub fn fetch_peer_description(
    channel: ServiceChannel,
    from: u64,
    to: u64,
) -> BoxFuture<'static, Result<PeerDescription, Status>> {
    Box::pin(async move {
        let request = v1::ControllerDescribeRequest {
            to_controller: to,
            from_controller: from,
            ..Default::default()
        };
        send_describe(channel, request).await
    })
}

/// Asks controller `to` for the hashes of its image and its counters.
pub fn fetch_state_hashes(
    channel: ServiceChannel,
    from: u64,
    to: u64,
) -> BoxFuture<'static, [Option<StateHash>; 2]> {
    Box::pin(async move {
        let request = v1::ControllerDescribeRequest {
            to_controller: to,
            from_controller: from,
            with_state_hash: true,
            ..Default::default()
        };
        let mut client = rpc::controller_raft(channel);
        let response = with_timeout(DESCRIBE_TIMEOUT, client.describe(request)).await;
        let Ok(response) = response else {
            return [None; 2];
        };
        [response.state_hash, response.counters_hash].map(|wire| {
            wire.map(|wire| StateHash {
                revision: wire.revision,
                hash: wire.hash,
            })
        })
    })
}

pub(super) async fn send_describe(
    channel: ServiceChannel,
    request: v1::ControllerDescribeRequest,
) -> Result<PeerDescription, Status> {
    let limit = DESCRIBE_TIMEOUT * if request.call_back { 2 } else { 1 };
    let mut client = rpc::controller_raft(channel);
    let description = with_timeout(limit, client.describe(request)).await?;
    description_from_wire(description).map_err(|error| Status::internal(error.to_string()))
}

/// Waits until no other controller can be reached, as when all of them stop.
pub async fn wait_until_all_unreachable(peers: &ControllerPeers, from: u64) {
    let peers = peers.channels();
    join_all(peers.map(|(to, channel)| wait_until_unreachable(channel, from, to))).await;
}

/// Waits until two calls in a row cannot reach controller `to`. One may have used the connection to a process that has
/// just been restarted; the next one opens another connection. A peer that responds late is not unreachable.
async fn wait_until_unreachable(channel: ServiceChannel, from: u64, to: u64) {
    let mut failed_before = false;
    loop {
        let response = fetch_peer_description(channel.clone(), from, to).await;
        let fails = response.is_err_and(|status| status.code() == Code::Unavailable);
        if fails && failed_before {
            return;
        }
        failed_before = fails;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Asks controller `to` to let `joiner` join the group.
pub async fn request_join(
    channel: ServiceChannel,
    to: u64,
    joiner: ControllerNodeId,
) -> Result<JoinOutcome, Status> {
    let request = v1::ControllerJoinRequest {
        to_controller: to,
        node_id: joiner.to_raft(),
    };
    let mut client = rpc::controller_raft(channel);
    let response = with_timeout(JOIN_TIMEOUT, client.join(request)).await?;
    Ok(match response.outcome() {
        Outcome::Unspecified | Outcome::NotLeader => JoinOutcome::NotLeader,
        Outcome::UnderWay => JoinOutcome::InProgress,
        Outcome::Done => JoinOutcome::Done,
        Outcome::Refused => JoinOutcome::Refused(response.reason),
    })
}

pub(super) async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(response) => response.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

/// What this controller reports about itself.
pub fn own_description(node: &RaftNode) -> v1::ControllerDescription {
    let (state, image) = (node.bootstrap_state(), node.peers().image());
    v1::ControllerDescription {
        disk_id: uuid_bytes(state.identity.disk_id),
        node_id: state.identity.node_id.map(ControllerNodeId::to_raft),
        founders: state
            .identity
            .founders
            .iter()
            .map(|founder| v1::ControllerFounder {
                controller_id: founder.controller_id,
                disk_id: uuid_bytes(founder.disk_id),
            })
            .collect(),
        base: state.restored_backup,
        group: state.configured_ids.into_iter().collect(),
        takes_part: node.running_raft().is_some(),
        rules: ClusterLevel::TOP.0,
        build: Some(chronik_client::own_build()),
        card: Some(node.own_announcement()),
        members: image.controllers.values().map(Into::into).collect(),
        revision: image.revision,
        reaches_caller: None,
        founds_alone: node.founds_alone(),
        state_hash: None,
        counters_hash: None,
    }
}

fn description_from_wire(
    wire: v1::ControllerDescription,
) -> Result<PeerDescription, InvalidMessage> {
    let founders = wire
        .founders
        .into_iter()
        .map(|founder| {
            Ok(FoundingMember {
                controller_id: founder.controller_id,
                disk_id: parse_uuid("disk_id", &founder.disk_id)?,
            })
        })
        .collect::<Result<_, InvalidMessage>>()?;
    Ok(PeerDescription {
        state: BootstrapState {
            identity: ControllerIdentity {
                disk_id: parse_uuid("disk_id", &wire.disk_id)?,
                node_id: wire.node_id.map(ControllerNodeId::from_raft),
                founders,
            },
            restored_backup: wire.base,
            configured_ids: wire.group.into_iter().collect(),
        },
        runs_raft: wire.takes_part,
        founds_alone: wire.founds_alone,
        supported_level: ClusterLevel(wire.rules),
        build: wire.build,
        card: wire.card,
        members: wire.members.into_iter().map(Into::into).collect(),
        revision: wire.revision,
        reaches_caller: wire.reaches_caller,
    })
}

pub fn admission_to_wire(admission: JoinOutcome) -> v1::ControllerJoinResponse {
    let (outcome, reason) = match admission {
        JoinOutcome::NotLeader => (Outcome::NotLeader, String::new()),
        JoinOutcome::InProgress => (Outcome::UnderWay, String::new()),
        JoinOutcome::Done => (Outcome::Done, String::new()),
        JoinOutcome::Refused(reason) => (Outcome::Refused, reason),
    };
    v1::ControllerJoinResponse {
        outcome: outcome.into(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;
    use crate::config::{Config, ControllerAddress};

    #[tokio::test]
    async fn peers_that_refuse_connections_are_gone() {
        // These hold their ports, but do not listen.
        let sockets = [(); 2].map(|()| TcpSocket::new_v4().unwrap());
        let peer = |(id, socket): (u64, &TcpSocket)| {
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            ControllerAddress {
                id,
                rpc_address: socket.local_addr().unwrap().to_string(),
                rest_address: String::new(),
            }
        };
        let config = Config {
            controllers: (2..).zip(&sockets).map(peer).collect(),
            ..Config::default()
        };
        let peers = ControllerPeers::new(&config, &rpc::OwnCluster::default());
        let limit = Duration::from_secs(20);
        let gone = tokio::time::timeout(limit, wait_until_all_unreachable(&peers, 1));
        gone.await.expect("both refuse connections");
    }
}
