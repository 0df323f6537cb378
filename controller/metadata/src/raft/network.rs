//! Raft messages between controllers over gRPC: client and server.
//!
//! Invariant: every request ends with a response or an error within its time limit. One that got lost silently would
//! block replication to that peer forever. One append is in flight per peer; entries that wait meanwhile go out
//! together in the next one.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_client::rpc::{self, TracedChannel};
use chronik_proto::v1;
use chronik_proto::v1::controller_raft_client::ControllerRaftClient;
use chronik_proto::v1::controller_raft_server::ControllerRaft;
use chronik_telemetry::metrics::{RaftMetrics, RaftRpcKind};
use openraft::OptionalSend;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Request, Response, Status, Streaming};

use super::node::{ControllersRaft, RaftNode};
use super::probe::ANY_CONTROLLER;
use super::state_machine::ControllerRaftSnapshot;
use super::type_config::{RaftVote, SnapshotMeta, StoredMembership, TypeConfig};
use super::{codec, peer_rpc};
use crate::identity::ControllerNodeId;
use crate::limits::run_blocking;
use crate::peers::ControllerPeers;
use crate::raft::founding::OTHER_HISTORY_MESSAGE;
use crate::state::{SCHEMA_VERSION, StateDump};

/// Longest wait for a response to anything but a snapshot.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);
const SNAPSHOT_CHUNK_BYTES: usize = 512 * 1024;
/// Largest snapshot that is accepted; enough for millions of partitions.
const SNAPSHOT_BYTES_MAX: usize = 2 * 1024 * 1024 * 1024;

/// Metadata key of a Raft request: the history of its sender.
const HISTORY_METADATA_KEY: &str = "chronik-history";

/// Creates the client of each peer.
#[derive(Clone)]
pub struct PeerClientFactory {
    peers: ControllerPeers,
    metrics: Arc<RaftMetrics>,
    history: Option<AsciiMetadataValue>,
}

impl PeerClientFactory {
    pub fn new(peers: ControllerPeers, metrics: Arc<RaftMetrics>, history: Option<String>) -> Self {
        let history = history.and_then(|name| name.parse().ok());
        Self {
            peers,
            metrics,
            history,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerClientFactory {
    type Network = RaftPeerClient;

    async fn new_client(&mut self, target: u64, _node: &()) -> RaftPeerClient {
        RaftPeerClient {
            target,
            peers: self.peers.clone(),
            metrics: self.metrics.clone(),
            history: self.history.clone(),
        }
    }
}

/// Client of one peer. A peer without an address counts as unreachable.
pub struct RaftPeerClient {
    target: u64,
    peers: ControllerPeers,
    metrics: Arc<RaftMetrics>,
    history: Option<AsciiMetadataValue>,
}

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;

impl RaftPeerClient {
    fn request_with_history_id<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(history) = &self.history {
            request
                .metadata_mut()
                .insert(HISTORY_METADATA_KEY, history.clone());
        }
        request
    }

    async fn call<T>(
        &self,
        kind: RaftRpcKind,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> RpcResult<T> {
        let limit = if kind == RaftRpcKind::Snapshot {
            SNAPSHOT_TIMEOUT
        } else {
            RPC_TIMEOUT
        };
        self.metrics
            .rpc(kind)
            .measure(with_timeout(limit, call))
            .await
    }

    fn decode_vote_response(
        &self,
        kind: RaftRpcKind,
        wire: v1::ControllerVoteResponse,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let response = codec::vote_response_from_wire(wire).map_err(network_error);
        response.inspect(|response| {
            self.metrics
                .record_vote_response(kind, response.vote_granted)
        })
    }

    fn client(&self) -> RpcResult<ControllerRaftClient<TracedChannel>> {
        let id = ControllerNodeId::from_raft(self.target).controller_id();
        let client = self.peers.channel(id).map(rpc::controller_raft);
        client.ok_or_else(|| unreachable_error(format!("controller {id} has no address")))
    }
}

impl RaftNetworkV2<TypeConfig> for RaftPeerClient {
    type SnapshotData = StateDump;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<AppendResult<TypeConfig>> {
        let wire = codec::append_to_wire(self.target, &request);
        let kind = if request.entries.is_empty() {
            RaftRpcKind::Heartbeat
        } else {
            self.metrics.record_append_sent(wire.encoded_len());
            RaftRpcKind::Append
        };
        let response = self
            .call(
                kind,
                self.client()?.append(self.request_with_history_id(wire)),
            )
            .await?;
        let response = append_response_from_wire(&request, response)?;
        if response.is_err() {
            self.metrics.appends_rejected.inc();
        }
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let wire = codec::vote_request_to_wire(self.target, &request);
        let response = self
            .call(
                RaftRpcKind::Vote,
                self.client()?.vote(self.request_with_history_id(wire)),
            )
            .await?;
        self.decode_vote_response(RaftRpcKind::Vote, response)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let wire = codec::vote_request_to_wire(self.target, &request);
        let response = self
            .call(
                RaftRpcKind::PreVote,
                self.client()?.pre_vote(self.request_with_history_id(wire)),
            )
            .await?;
        self.decode_vote_response(RaftRpcKind::PreVote, response)
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: ControllerRaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let target = self.target;
        let chunks = run_blocking(move || snapshot_chunks(target, &vote, snapshot))
            .await
            .map_err(network_error::<StreamingError<TypeConfig>>)?
            .map_err(network_error::<StreamingError<TypeConfig>>)?;
        let mut client = self.client()?;
        let send =
            client.install_snapshot(self.request_with_history_id(futures::stream::iter(chunks)));
        let response = tokio::select! {
            response = self.call(RaftRpcKind::Snapshot, send) => response,
            closed = cancel => return Err(closed.into()),
        };
        match response {
            Ok(_) => self.metrics.snapshot_transfers.inc(),
            Err(_) => self.metrics.snapshot_transfers_failed.inc(),
        };
        let vote = codec::vote_from_wire(response?.vote)
            .map_err(network_error::<StreamingError<TypeConfig>>)?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<TypeConfig>> {
        let wire = v1::ControllerTransferLeaderRequest {
            to: *request.to_node_id(),
            from_leader: Some(codec::vote_to_wire(request.from_leader())),
            last_log_id: request.last_log_id().map(codec::log_id_to_wire),
        };
        let response = self
            .call(
                RaftRpcKind::TransferLeader,
                self.client()?
                    .transfer_leader(self.request_with_history_id(wire)),
            )
            .await?;
        if response.accepted {
            return Ok(Ok(()));
        }
        Err(RPCError::Network(NetworkError::from_string(
            response.reason,
        )))
    }
}

async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> RpcResult<T> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(unreachable_error(status)),
        Err(_) => Err(unreachable_error(format!("no answer within {limit:?}"))),
    }
}

/// openraft pauses before it contacts an unreachable peer again.
fn unreachable_error(why: impl ToString) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

fn network_error<E: From<NetworkError<TypeConfig>>>(why: impl ToString) -> E {
    NetworkError::from_string(why).into()
}

fn append_response_from_wire(
    request: &AppendEntriesRequest<TypeConfig>,
    wire: v1::ControllerAppendResponse,
) -> RpcResult<AppendResult<TypeConfig>> {
    use v1::controller_append_response::Outcome;
    Ok(match wire.outcome() {
        Outcome::Success => {
            let last = request.entries.last().map(|entry| entry.log_id);
            Ok(last.or(request.prev_log_id))
        }
        Outcome::PartialSuccess => Ok(wire.last_log_id.map(codec::log_id_from_wire)),
        Outcome::Conflict => match request.prev_log_id {
            Some(log_id) => Err(AppendError::Conflict { log_id, hint: None }),
            None => return Err(unreachable_error("conflict before the first entry")),
        },
        Outcome::HigherVote => Err(AppendError::HigherVote(
            codec::vote_from_wire(wire.vote).map_err(network_error::<RPCError<TypeConfig>>)?,
        )),
        Outcome::Unspecified => return Err(unreachable_error("answer without an outcome")),
    })
}

fn append_response_to_wire(response: AppendResult<TypeConfig>) -> v1::ControllerAppendResponse {
    use v1::controller_append_response::Outcome;
    let (outcome, vote) = match response {
        // openraft accepts a request as a whole.
        Ok(_) => (Outcome::Success, None),
        Err(AppendError::Conflict { .. }) => (Outcome::Conflict, None),
        Err(AppendError::HigherVote(vote)) => (Outcome::HigherVote, Some(vote)),
    };
    v1::ControllerAppendResponse {
        outcome: outcome.into(),
        last_log_id: None,
        vote: vote.as_ref().map(codec::vote_to_wire),
    }
}

/// Splits a snapshot into messages: the header, then the state as JSON in pieces.
pub(super) fn snapshot_chunks(
    to: u64,
    vote: &RaftVote,
    snapshot: ControllerRaftSnapshot,
) -> Result<Vec<v1::ControllerSnapshotChunk>, serde_json::Error> {
    let membership = &snapshot.meta.last_membership;
    let header = v1::ControllerSnapshotHeader {
        to,
        vote: Some(codec::vote_to_wire(vote)),
        last_log_id: snapshot
            .meta
            .last_log_id
            .as_ref()
            .map(codec::log_id_to_wire),
        membership_log_id: membership.log_id().as_ref().map(codec::log_id_to_wire),
        membership: Some(codec::membership_to_wire(membership.membership())),
    };
    let data = Bytes::from(serde_json::to_vec(&snapshot.snapshot)?);
    let mut chunks = vec![v1::ControllerSnapshotChunk {
        header: Some(header),
        data: Bytes::new(),
    }];
    let mut start = 0;
    while start < data.len() {
        let end = data.len().min(start + SNAPSHOT_CHUNK_BYTES);
        chunks.push(v1::ControllerSnapshotChunk {
            header: None,
            data: data.slice(start..end),
        });
        start = end;
    }
    Ok(chunks)
}

/// The gRPC service that passes messages from other controllers to this controller's Raft.
#[derive(Clone)]
pub struct ControllerRaftService {
    pub(super) node: RaftNode,
}

impl ControllerRaftService {
    fn member(&self) -> Result<(ControllerNodeId, &ControllersRaft), Status> {
        let member = self.node.running_raft();
        member.ok_or_else(|| Status::unavailable("this controller does not take part yet"))
    }

    /// This controller's Raft, if `to` names this node.
    fn addressed_raft(&self, to: u64) -> Result<&ControllersRaft, Status> {
        let (own_id, raft) = self.member()?;
        if to == own_id.to_raft() {
            return Ok(raft);
        }
        let to = ControllerNodeId::from_raft(to);
        Err(Status::failed_precondition(format!(
            "message for controller {to} came to controller {own_id}: check the addresses in \
             `controllers`, unless its disk was replaced a moment ago"
        )))
    }

    /// The founders of every history have the same node ids, and their terms and indexes overlap.
    fn check_same_history<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let theirs = request.metadata().get(HISTORY_METADATA_KEY);
        let theirs = theirs.and_then(|name| name.to_str().ok());
        if self
            .node
            .bootstrap_state()
            .identity
            .is_other_history(theirs)
        {
            return Err(Status::failed_precondition(OTHER_HISTORY_MESSAGE));
        }
        Ok(())
    }

    fn check_recipient(&self, to: u64) -> Result<(), Status> {
        let own_id = self.node.controller_id();
        if to == own_id {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "message for controller {to} came to controller {own_id}: check the addresses in \
             `controllers`"
        )))
    }
}

#[tonic::async_trait]
impl ControllerRaft for ControllerRaftService {
    async fn append(
        &self,
        request: Request<v1::ControllerAppendRequest>,
    ) -> Result<Response<v1::ControllerAppendResponse>, Status> {
        self.check_same_history(&request)?;
        let wire = request.into_inner();
        let raft = self.addressed_raft(wire.to)?;
        let request = codec::append_from_wire(wire).map_err(malformed_status)?;
        if !request.entries.is_empty() {
            self.node.metrics().appends_received.inc();
        }
        let committed = request.leader_commit.map(|log_id| log_id.index);
        let response = raft.append_entries(request).await.map_err(stopped_status)?;
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            self.node
                .membership_state()
                .record_leader_contact(committed);
        }
        Ok(Response::new(append_response_to_wire(response)))
    }

    async fn vote(
        &self,
        request: Request<v1::ControllerVoteRequest>,
    ) -> Result<Response<v1::ControllerVoteResponse>, Status> {
        self.check_same_history(&request)?;
        let wire = request.into_inner();
        let raft = self.addressed_raft(wire.to)?;
        let own_vote = raft.server_metrics().borrow_watched().vote;
        let request = codec::vote_request_from_wire(wire, own_vote).map_err(malformed_status)?;
        let response = raft.vote(request).await.map_err(stopped_status)?;
        Ok(Response::new(codec::vote_response_to_wire(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<v1::ControllerVoteRequest>,
    ) -> Result<Response<v1::ControllerVoteResponse>, Status> {
        self.check_same_history(&request)?;
        let wire = request.into_inner();
        let raft = self.addressed_raft(wire.to)?;
        let own_vote = raft.server_metrics().borrow_watched().vote;
        let request = codec::vote_request_from_wire(wire, own_vote).map_err(malformed_status)?;
        let response = raft.pre_vote(request).await.map_err(stopped_status)?;
        Ok(Response::new(codec::vote_response_to_wire(&response)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<v1::ControllerSnapshotChunk>>,
    ) -> Result<Response<v1::ControllerSnapshotResponse>, Status> {
        self.check_same_history(&request)?;
        let mut chunks = request.into_inner();
        let header = chunks
            .message()
            .await?
            .and_then(|chunk| chunk.header)
            .ok_or_else(|| Status::invalid_argument("the first chunk has no header"))?;
        let raft = self.addressed_raft(header.to)?;
        let mut data = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            if data.len().saturating_add(chunk.data.len()) > SNAPSHOT_BYTES_MAX {
                return Err(Status::new(
                    Code::ResourceExhausted,
                    "the snapshot is too large",
                ));
            }
            data.extend_from_slice(&chunk.data);
        }
        self.node.metrics().snapshot_bytes.set(data.len() as i64);
        let (vote, snapshot) = run_blocking(move || snapshot_from_wire(header, &data)).await??;
        let response = raft
            .install_full_snapshot(vote, snapshot)
            .await
            .map_err(stopped_status)?;
        let vote = Some(codec::vote_to_wire(&response.vote));
        Ok(Response::new(v1::ControllerSnapshotResponse { vote }))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::ControllerTransferLeaderRequest>,
    ) -> Result<Response<v1::ControllerTransferLeaderResponse>, Status> {
        self.check_same_history(&request)?;
        let wire = request.into_inner();
        // `to` names the successor. The other voters get the request too, and then vote without waiting for their
        // leader.
        let (own_id, raft) = self.member()?;
        let from = codec::vote_from_wire(wire.from_leader).map_err(malformed_status)?;
        let last_log_id = wire.last_log_id.map(codec::log_id_from_wire);
        let request = TransferLeaderRequest::new(from, wire.to, last_log_id);
        if wire.to == own_id.to_raft() {
            self.node.metrics().leader_transfers.inc();
        }
        let response = raft
            .handle_transfer_leader(request)
            .await
            .map_err(stopped_status)?;
        let reason = response.err().map(|error| error.to_string());
        Ok(Response::new(v1::ControllerTransferLeaderResponse {
            accepted: reason.is_none(),
            reason: reason.unwrap_or_default(),
        }))
    }

    async fn describe(
        &self,
        request: Request<v1::ControllerDescribeRequest>,
    ) -> Result<Response<v1::ControllerDescription>, Status> {
        let request = request.into_inner();
        if request.to_controller != ANY_CONTROLLER {
            self.check_recipient(request.to_controller)?;
        }
        Ok(Response::new(self.node.handle_probe(request).await))
    }

    async fn join(
        &self,
        request: Request<v1::ControllerJoinRequest>,
    ) -> Result<Response<v1::ControllerJoinResponse>, Status> {
        let request = request.into_inner();
        self.check_recipient(request.to_controller)?;
        let admission = self
            .node
            .advance_admission(ControllerNodeId::from_raft(request.node_id))
            .await;
        Ok(Response::new(peer_rpc::admission_to_wire(admission)))
    }
}

pub(super) fn snapshot_from_wire(
    header: v1::ControllerSnapshotHeader,
    data: &[u8],
) -> Result<(RaftVote, ControllerRaftSnapshot), Status> {
    let vote = codec::vote_from_wire(header.vote).map_err(malformed_status)?;
    let dump: StateDump = serde_json::from_slice(data).map_err(malformed_status)?;
    if dump.schema_version > SCHEMA_VERSION {
        return Err(Status::failed_precondition(format!(
            "the snapshot has schema version {}, this controller supports {SCHEMA_VERSION}",
            dump.schema_version
        )));
    }
    let membership = StoredMembership::new(
        header.membership_log_id.map(codec::log_id_from_wire),
        header
            .membership
            .map(codec::membership_from_wire)
            .unwrap_or_default(),
    );
    let meta = SnapshotMeta {
        last_log_id: header.last_log_id.map(codec::log_id_from_wire),
        last_membership: membership,
    };
    Ok((
        vote,
        ControllerRaftSnapshot {
            meta,
            snapshot: dump,
        },
    ))
}

fn malformed_status(error: impl ToString) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped_status(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}
