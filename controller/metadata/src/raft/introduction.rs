//! Messages between controllers that are not part of Raft: a controller requests a peer's identity, or requests to join
//! the group.

use std::time::Duration;

use chronik_client::rpc::{self, Channel};
use chronik_proto::v1::controller_join_response::Outcome;
use chronik_proto::{InvalidMessage, uuid, uuid_bytes, v1};
use chronik_types::cluster_image::Controller as Addresses;
use chronik_types::cluster_level::ClusterLevel;
use futures::future::{BoxFuture, join_all};
use tonic::{Code, Status};

use super::membership::Admission;
use super::node::RaftNode;
use crate::identity::{Founder, Identity, NodeId};
use crate::peers::Peers;
use crate::raft::founding::PeerState;
use crate::state_hash::StateHash;

/// Longest wait for a peer's identity.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two calls that check whether a peer still runs.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Longest wait for the answer to a join request, which takes a round of Raft.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// What a peer reported about itself.
#[derive(Debug, Clone)]
pub struct PeerDescription {
    pub standing: PeerState,
    /// The peer takes part in Raft: it answers vote requests.
    pub takes_part: bool,
    /// The rules by which the peer applies commands.
    pub rules: u32,
    pub build: Option<v1::Build>,
    pub card: Option<v1::ControllerCard>,
    /// The members in its image; empty if it has no image, or is of a release before 0.2.
    pub members: Vec<Addresses>,
    pub revision: u64,
    /// `None` if it has not tried.
    pub reaches_caller: Option<bool>,
}

/// Asks controller `to` for its identity.
pub fn describe(
    channel: Channel,
    from: u64,
    to: u64,
) -> BoxFuture<'static, Result<PeerDescription, Status>> {
    Box::pin(async move {
        let request = v1::ControllerDescribeRequest {
            to_controller: to,
            from_controller: from,
            ..Default::default()
        };
        ask(channel, request).await
    })
}

/// Asks controller `to` for the hashes of its image and its counters. A release before 0.3 has none.
pub fn state_hashes(
    channel: Channel,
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
        let answer = within(ANSWER_TIMEOUT, client.describe(request)).await;
        let Ok(answer) = answer else {
            return [None; 2];
        };
        [answer.state_hash, answer.counters_hash].map(|wire| {
            wire.map(|wire| StateHash {
                revision: wire.revision,
                hash: wire.hash,
            })
        })
    })
}

pub(super) async fn ask(
    channel: Channel,
    request: v1::ControllerDescribeRequest,
) -> Result<PeerDescription, Status> {
    let limit = ANSWER_TIMEOUT * if request.call_back { 2 } else { 1 };
    let mut client = rpc::controller_raft(channel);
    let description = within(limit, client.describe(request)).await?;
    from_wire(description).map_err(|error| Status::internal(error.to_string()))
}

/// Waits until no other controller can be reached, as when all of them stop.
pub async fn until_all_gone(peers: &Peers, from: u64) {
    let peers = peers.channels();
    join_all(peers.map(|(to, channel)| until_gone(channel, from, to))).await;
}

/// Waits until two calls in a row cannot reach controller `to`. One may have used the connection to a process that has
/// just been restarted; the next one opens another connection. A peer that answers late is not gone.
async fn until_gone(channel: Channel, from: u64, to: u64) {
    let mut failed_before = false;
    loop {
        let answer = describe(channel.clone(), from, to).await;
        let fails = answer.is_err_and(|status| status.code() == Code::Unavailable);
        if fails && failed_before {
            return;
        }
        failed_before = fails;
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Asks controller `to` to let `joiner` join the group.
pub async fn join(channel: Channel, to: u64, joiner: NodeId) -> Result<Admission, Status> {
    let request = v1::ControllerJoinRequest {
        to_controller: to,
        node_id: joiner.to_raft(),
    };
    let mut client = rpc::controller_raft(channel);
    let answer = within(JOIN_TIMEOUT, client.join(request)).await?;
    Ok(match answer.outcome() {
        Outcome::Unspecified | Outcome::NotLeader => Admission::NotLeader,
        Outcome::UnderWay => Admission::UnderWay,
        Outcome::Done => Admission::Done,
        Outcome::Refused => Admission::Refused(answer.reason),
    })
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match tokio::time::timeout(limit, call).await {
        Ok(answer) => answer.map(tonic::Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no answer in time")),
    }
}

/// What this controller reports about itself.
pub fn to_wire(node: &RaftNode) -> v1::ControllerDescription {
    let (standing, image) = (node.standing(), node.peers().image());
    v1::ControllerDescription {
        disk_id: uuid_bytes(standing.identity.disk_id),
        node_id: standing.identity.node_id.map(NodeId::to_raft),
        founders: standing
            .identity
            .founders
            .iter()
            .map(|founder| v1::ControllerFounder {
                controller_id: founder.controller_id,
                disk_id: uuid_bytes(founder.disk_id),
            })
            .collect(),
        base: standing.base,
        group: standing.group.into_iter().collect(),
        takes_part: node.member().is_some(),
        rules: ClusterLevel::TOP.0,
        build: Some(chronik_client::own_build()),
        card: Some(node.card()),
        members: image.controllers.values().map(Into::into).collect(),
        revision: image.revision,
        reaches_caller: None,
        state_hash: None,
        counters_hash: None,
    }
}

fn from_wire(wire: v1::ControllerDescription) -> Result<PeerDescription, InvalidMessage> {
    let founders = wire
        .founders
        .into_iter()
        .map(|founder| {
            Ok(Founder {
                controller_id: founder.controller_id,
                disk_id: uuid("disk_id", &founder.disk_id)?,
            })
        })
        .collect::<Result<_, InvalidMessage>>()?;
    Ok(PeerDescription {
        standing: PeerState {
            identity: Identity {
                disk_id: uuid("disk_id", &wire.disk_id)?,
                node_id: wire.node_id.map(NodeId::of_raft),
                founders,
            },
            base: wire.base,
            group: wire.group.into_iter().collect(),
        },
        takes_part: wire.takes_part,
        rules: wire.rules,
        build: wire.build,
        card: wire.card,
        members: wire.members.into_iter().map(Into::into).collect(),
        revision: wire.revision,
        reaches_caller: wire.reaches_caller,
    })
}

pub fn admission_to_wire(admission: Admission) -> v1::ControllerJoinResponse {
    let (outcome, reason) = match admission {
        Admission::NotLeader => (Outcome::NotLeader, String::new()),
        Admission::UnderWay => (Outcome::UnderWay, String::new()),
        Admission::Done => (Outcome::Done, String::new()),
        Admission::Refused(reason) => (Outcome::Refused, reason),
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
        let peers = Peers::new(&config, &rpc::OwnCluster::default());
        let limit = Duration::from_secs(20);
        let gone = tokio::time::timeout(limit, until_all_gone(&peers, 1));
        gone.await.expect("both refuse connections");
    }
}
