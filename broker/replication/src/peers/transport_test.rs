//! Tests of the transport: two instances over loopback, with fake replicas.

mod clone_test;
mod request_test;
mod session_test;
mod shards_test;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_broker_raft::{
    AppendResponse, LogId, RaftPayload, RaftRequest, RaftResponse, SnapshotResponse,
    TimeoutNowResponse, Vote, VoteRequest, VoteResponse,
};
use chronik_client::rpc;
use chronik_service::shards::ShardRuntimes;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use futures::future::BoxFuture;
use futures::stream::StreamExt;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use uuid::Uuid;

use super::session_window::{SESSION_APPENDS_MAX, SESSION_BYTES_MIN};
use super::*;
use crate::replica::ReplicaStopped;
use crate::replica::raft::entry::{
    EntryBatches, EntryData, PartitionAppendRequest, PartitionEntry,
};
use crate::replica::raft::network::{InboundSession, OutboundSession, RaftNetworkError};
use crate::replica::raft::survey::{LoggedMembership, SurveyResponse};
use crate::testing::port::HeldPort;
use crate::testing::wait::within;
use crate::throttle::ReplicationThrottle;

const LINK_BYTES_MAX: usize = 64 << 20;

/// The last log index that fake replicas have.
const HAS_UP_TO: u64 = 50;
const LIMIT: Duration = Duration::from_secs(20);
const ONE: BrokerId = BrokerId(1);
const TWO: BrokerId = BrokerId(2);

fn replica(broker: BrokerId) -> ReplicaId {
    ReplicaId {
        broker_id: broker,
        incarnation: 7,
    }
}

fn vote(term: u64, broker: BrokerId) -> Vote {
    Vote::committed(term, replica(broker))
}

/// A session, and the end of its append that waits for a response.
type PendingAppend = (Arc<dyn InboundSession>, Option<LogId>);

/// Responds to every append with a match.
struct FakeReplica {
    id: ReplicaId,
    /// The appends that it has not responded to. `None`: it responds at once.
    held: Option<Mutex<VecDeque<PendingAppend>>>,
    /// The thread that handled each append.
    received: Mutex<Vec<std::thread::ThreadId>>,
    /// The followers that it was asked to contact.
    contacted: Mutex<Vec<ReplicaId>>,
    vote: Vote,
    /// Stops with an error instead of responding to this log index.
    fails_at: Option<u64>,
    awaits_survey: bool,
    /// It responds to no request.
    is_stuck: bool,
}

impl FakeReplica {
    fn new(id: ReplicaId) -> FakeReplica {
        FakeReplica {
            id,
            held: None,
            received: Mutex::default(),
            contacted: Mutex::default(),
            vote: vote(3, ONE),
            fails_at: None,
            awaits_survey: false,
            is_stuck: false,
        }
    }

    /// It responds to an append only when `respond_to_oldest` is called.
    fn holding(id: ReplicaId) -> FakeReplica {
        FakeReplica {
            held: Some(Mutex::default()),
            ..FakeReplica::new(id)
        }
    }

    fn respond_to_oldest(&self) {
        let (session, last) = self.held.as_ref().unwrap().lock().pop_front().unwrap();
        session.respond(AppendResponse::Matched(last), false);
    }
}

impl RaftEndpoint for FakeReplica {
    fn replica_id(&self) -> ReplicaId {
        self.id
    }

    fn append(&self, session: Arc<dyn InboundSession>, request: PartitionAppendRequest) {
        let last = request.entries.last().map(|entry| entry.log_id);
        self.received.lock().push(std::thread::current().id());
        match &self.held {
            Some(held) => held.lock().push_back((session, last)),
            None if self.fails_at == last.map(|id| id.index) => session.fail("as the test wants"),
            None => session.respond(AppendResponse::Matched(last), false),
        }
    }

    fn request(
        &self,
        request: RaftRequest,
        hears_leader: bool,
    ) -> BoxFuture<'static, Result<RaftResponse, ReplicaStopped>> {
        if self.is_stuck {
            return Box::pin(std::future::pending());
        }
        let last_log_id = Some(LogId::new(3, HAS_UP_TO));
        let response = match request {
            RaftRequest::PreVote(request) | RaftRequest::Vote(request) => {
                RaftResponse::Vote(VoteResponse {
                    is_granted: request.last_log_id >= last_log_id && !hears_leader,
                    vote: self.vote,
                    last_log_id,
                })
            }
            RaftRequest::Heartbeat(request) => RaftResponse::Append(match request.prev_log_id {
                Some(id) if id.index > HAS_UP_TO => AppendResponse::Conflict(id),
                id => AppendResponse::Matched(id),
            }),
            RaftRequest::Snapshot(request) if request.last_log_id.index > HAS_UP_TO => {
                RaftResponse::Snapshot(SnapshotResponse::Behind)
            }
            RaftRequest::Snapshot(_) => {
                RaftResponse::Snapshot(SnapshotResponse::NotNeeded(self.vote))
            }
            RaftRequest::TimeoutNow(_) => RaftResponse::TimeoutNow(TimeoutNowResponse::Accepted),
        };
        Box::pin(std::future::ready(Ok(response)))
    }

    fn respond_to_survey(&self) -> BoxFuture<'static, SurveyResponse> {
        let members = |index, is_committed| LoggedMembership {
            index,
            is_committed,
            members: [replica(ONE), self.id].into(),
        };
        Box::pin(std::future::ready(SurveyResponse {
            vote: self.vote,
            last_log_id: Some(LogId::new(3, HAS_UP_TO)),
            memberships: vec![members(4, true), members(9, false)],
        }))
    }

    fn awaits_survey(&self) -> bool {
        self.awaits_survey
    }

    fn is_incomplete(&self) -> bool {
        self.awaits_survey
    }

    fn current_vote(&self) -> Vote {
        self.vote
    }

    fn contact_follower(&self, follower: ReplicaId) {
        self.contacted.lock().push(follower);
    }

    /// It never leads.
    fn step_down_before(&self, _: u64) {}
}

#[derive(Default)]
struct FakeGroups(Mutex<HashMap<RaftGroupId, Arc<FakeReplica>>>);

impl FakeGroups {
    fn add(&self, group: u64, replica: FakeReplica) -> Arc<FakeReplica> {
        let replica = Arc::new(replica);
        self.0.lock().insert(RaftGroupId(group), replica.clone());
        replica
    }
}

impl RaftGroups for FakeGroups {
    fn endpoint(&self, group: RaftGroupId) -> Option<Arc<dyn RaftEndpoint>> {
        let replica = self.0.lock().get(&group).cloned();
        replica.map(|replica| replica as Arc<dyn RaftEndpoint>)
    }
}

struct Node {
    peers: PeerTransport,
    nudged: mpsc::Receiver<CampaignRequest>,
    behind: mpsc::Receiver<LogCopyRequest>,
    groups: Arc<FakeGroups>,
    address: SocketAddr,
    stop: CancellationToken,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn node(broker_id: BrokerId, address: Option<SocketAddr>) -> Node {
    node_with(
        broker_id,
        address,
        ShardRuntimes::default(),
        Arc::new(GrpcPeerConnector::default()),
    )
    .await
}

async fn node_with(
    broker_id: BrokerId,
    address: Option<SocketAddr>,
    shards: ShardRuntimes,
    connector: Arc<dyn PeerConnector>,
) -> Node {
    let process = (Uuid::new_v4(), Arc::default());
    node_of(broker_id, address, shards, connector, process).await
}

async fn node_of(
    broker_id: BrokerId,
    address: Option<SocketAddr>,
    shards: ShardRuntimes,
    connector: Arc<dyn PeerConnector>,
    (incarnation, folder): (Uuid, Arc<DataFolder>),
) -> Node {
    let address = address.unwrap_or(SocketAddr::from(([127, 0, 0, 1], 0)));
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap();
    let groups = Arc::new(FakeGroups::default());
    let stop = CancellationToken::new();
    let (behind_sender, behind) = mpsc::channel(16);
    let options = PeerTransportOptions {
        link_bytes: LINK_BYTES_MAX,
        broker_id,
        incarnation,
        timing: LinkTiming::default(),
        groups: groups.clone(),
        copy_requests: behind_sender,
        metrics: Default::default(),
        // Almost nothing, for replicas that do not vote.
        fill_throttle: ReplicationThrottle::with_own_rate(NonZeroU64::new(100)),
        is_disk_stuck: watch::channel(false).1,
        stop: stop.clone(),
    };
    let (peers, nudged) = PeerTransport::with_connector(options, connector, folder);
    let server = rpc::serve_on_shards(
        listener,
        Routes::new(peers.service()),
        Default::default(),
        shards,
    );
    tokio::spawn(stop.clone().run_until_cancelled_owned(server));
    Node {
        peers,
        nudged,
        behind,
        groups,
        address,
        stop,
    }
}

impl Node {
    fn dial(&self, broker: BrokerId, address: SocketAddr) {
        self.peers
            .set_addresses(&BTreeMap::from([(broker, address.to_string())]));
    }

    async fn wait_for(&self, broker: BrokerId, state: LinkState) -> LinkStatus {
        let mut links = self.peers.watch_links();
        let reached = links.wait_for(|table| table.status(broker).state == state);
        timeout(LIMIT, reached)
            .await
            .expect("the link changes in time")
            .unwrap()
            .status(broker)
    }

    fn network(&self, group: u64) -> Arc<dyn RaftNetwork> {
        let from = replica(self.peers.broker_id());
        self.peers.group_network(RaftGroupId(group), from)
    }

    async fn session(&self, group: u64, to: ReplicaId) -> Client {
        Client {
            session: within(self.network(group).open_session(to)).await,
            unsent: VecDeque::new(),
            is_voter: true,
        }
    }

    /// Sends a request of group 5.
    async fn ask(
        &self,
        to: BrokerId,
        request: RaftRequest,
    ) -> Result<RaftResponse, RaftNetworkError> {
        within(self.network(5).request(replica(to), request)).await
    }
}

/// Uses a session as a leader does.
struct Client {
    session: Box<dyn OutboundSession>,
    /// The appends that the session has not taken yet.
    unsent: VecDeque<PartitionAppendRequest>,
    is_voter: bool,
}

impl Client {
    fn send(&mut self, request: PartitionAppendRequest) {
        self.unsent.push_back(request);
    }

    /// Sends as much as the session takes. Ready with the index of the next match.
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<u64, RaftNetworkError>> {
        while self.session.poll_ready(context, self.is_voter).is_ready()
            && let Some(request) = self.unsent.pop_front()
        {
            self.session.send(request, None);
        }
        let response = self.session.poll_response(context);
        response.map_ok(|(response, _)| match response {
            AppendResponse::Matched(Some(id)) => id.index,
            other => panic!("{other:?}"),
        })
    }

    async fn next(&mut self) -> Result<u64, RaftNetworkError> {
        within(poll_fn(|context| self.poll_next(context))).await
    }

    async fn is_pending(&mut self) -> bool {
        poll_fn(|context| Poll::Ready(self.poll_next(context).is_pending())).await
    }

    async fn error(&mut self) -> String {
        self.next().await.unwrap_err().to_string()
    }
}

/// The request of a candidate on this broker, whose log ends at this index.
fn candidacy(broker: BrokerId, index: u64) -> VoteRequest {
    VoteRequest {
        vote: Vote::new(4, replica(broker)),
        last_log_id: Some(LogId::new(3, index)),
        is_forced: false,
    }
}

/// Node one connected to node two.
async fn pair() -> (Node, Node) {
    let (one, two) = (node(ONE, None).await, node(TWO, None).await);
    one.dial(TWO, two.address);
    one.wait_for(TWO, LinkState::Up).await;
    (one, two)
}

fn append(index: u64, size: usize) -> PartitionAppendRequest {
    let batches = EntryBatches::with_assigned_offsets(vec![7; size].into(), None);
    PartitionAppendRequest {
        vote: vote(3, ONE),
        prev_log_id: index.checked_sub(1).map(|index| LogId::new(3, index)),
        entries: vec![PartitionEntry {
            log_id: LogId::new(3, index),
            payload: RaftPayload::Data(EntryData::Batches(batches)),
        }],
        leader_commit: None,
    }
}
