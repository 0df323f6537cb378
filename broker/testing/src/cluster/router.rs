//! The network of a test cluster: it delivers Raft's messages by calls, and can cut replicas off.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::copy::FetchedCopy;
use chronik_broker_replication::replica::raft::append_session;
use chronik_broker_replication::replica::raft::config::{AppendAnswer, TypeConfig, Vote};
use chronik_broker_replication::replica::raft::engine::RaftHandle;
use chronik_broker_replication::replica::raft::voting::accept_transfer;
use chronik_storage::{SegmentFile, Storage};
use chronik_types::id::ReplicaId;
use futures::stream::StreamExt;
use openraft::errors::{RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tokio::sync::{RwLock, mpsc};
use tokio_stream::wrappers::ReceiverStream;

type Snapshot = openraft::alias::SnapshotOf<TypeConfig, Bytes>;

/// Delivers Raft's messages between the replicas, except to and from those that are cut off.
#[derive(Clone, Default)]
pub struct Router(Arc<Mutex<Routes>>);

#[derive(Default)]
struct Routes {
    replicas: HashMap<ReplicaId, Arc<Replica>>,
    storages: HashMap<ReplicaId, Storage>,
    cut: HashSet<ReplicaId>,
    loses_hand_overs: bool,
    loses_heartbeats: bool,
    entries_sent: usize,
    append_answers: Arc<RwLock<()>>,
}

impl Router {
    /// The replica `to`, if `from` can reach it.
    fn replica(
        &self,
        from: ReplicaId,
        to: ReplicaId,
    ) -> Result<Arc<Replica>, Unreachable<TypeConfig>> {
        let routes = self.0.lock();
        let is_cut = routes.cut.contains(&from) || routes.cut.contains(&to);
        match routes.replicas.get(&to) {
            Some(replica) if !is_cut => Ok(replica.clone()),
            _ => Err(Unreachable::from_string("cut off or stopped")),
        }
    }

    async fn find(
        &self,
        from: ReplicaId,
        to: ReplicaId,
    ) -> Result<RaftHandle, Unreachable<TypeConfig>> {
        let woken = self.replica(from, to)?.wake().await;
        woken.map_err(|error| Unreachable::from_string(error.to_string()))
    }

    fn storage(&self, replica: ReplicaId) -> Option<Storage> {
        self.0.lock().storages.get(&replica).cloned()
    }

    pub(super) fn add(&self, replica: Arc<Replica>, storage: Storage) {
        let (mut routes, id) = (self.0.lock(), replica.replica_id());
        routes.replicas.insert(id, replica);
        routes.storages.insert(id, storage);
    }

    pub(super) fn remove(&self, replica: ReplicaId) {
        let mut routes = self.0.lock();
        routes.replicas.remove(&replica);
        routes.storages.remove(&replica);
    }

    pub fn cut(&self, replica: ReplicaId) {
        self.0.lock().cut.insert(replica);
    }

    /// From now on, the messages that hand leadership over are lost.
    pub fn lose_hand_overs(&self) {
        self.0.lock().loses_hand_overs = true;
    }

    pub fn lose_heartbeats(&self) {
        self.0.lock().loses_heartbeats = true;
    }

    /// Answers to requests with entries are delayed while this is locked for writing.
    pub fn append_answers(&self) -> Arc<RwLock<()>> {
        self.0.lock().append_answers.clone()
    }

    pub fn entries_sent(&self) -> usize {
        self.0.lock().entries_sent
    }

    pub fn heal(&self) {
        let mut routes = self.0.lock();
        routes.cut.clear();
        routes.loses_hand_overs = false;
    }
}

#[derive(Clone)]
pub(super) struct Factory {
    pub(super) router: Router,
    pub(super) from: ReplicaId,
}

pub(super) struct Connection {
    router: Router,
    from: ReplicaId,
    to: ReplicaId,
}

impl RaftNetworkFactory<TypeConfig> for Factory {
    type Network = Connection;

    async fn new_client(&mut self, target: ReplicaId, _node: &()) -> Connection {
        Connection {
            router: self.router.clone(),
            from: self.from,
            to: target,
        }
    }
}

fn remote(error: RaftError<TypeConfig>) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(error.to_string()))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendAnswer, RPCError<TypeConfig>> {
        let replica = self.router.replica(self.from, self.to)?;
        let unreachable = |why| RPCError::Unreachable(Unreachable::from_string(why));
        self.router.0.lock().entries_sent += rpc.entries.len();
        let has_entries = !rpc.entries.is_empty();
        if !has_entries && self.router.0.lock().loses_heartbeats {
            return Err(unreachable("the heartbeat is lost".to_owned()));
        }
        // The session ends with this call, whatever the result.
        let (session, requests) = mpsc::channel(1);
        let _ = session.try_send(rpc);
        let requests = ReceiverStream::new(requests).boxed();
        let answer = Box::pin(append_session::answers(replica.engine().clone(), requests))
            .next()
            .await;
        let answer = answer.ok_or_else(|| unreachable("no answer".to_owned()))?;
        let response = answer.map_err(|stopped| unreachable(stopped.to_string()))?;
        if has_entries {
            drop(self.router.append_answers().read().await);
        }
        // The answer crosses the network as well.
        self.router.replica(self.from, self.to)?;
        Ok(response)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let replica = self.router.replica(self.from, self.to)?;
        let answer = replica.engine().answer_vote(rpc, false).await;
        answer.map_err(|stopped| RPCError::Unreachable(Unreachable::new(&stopped)))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let raft = self.router.find(self.from, self.to).await?;
        raft.pre_vote(rpc).await.map_err(remote)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let unreachable = |why: String| StreamingError::Unreachable(Unreachable::from_string(why));
        let find = |from, to| {
            self.router
                .replica(from, to)
                .map_err(StreamingError::Unreachable)
        };
        let (follower, leader) = (find(self.from, self.to)?, find(self.to, self.from)?);
        if follower.has_entry(&snapshot.meta.last_log_id.unwrap()) {
            let vote = follower.vote();
            return Ok(SnapshotResponse { vote });
        }
        let storage = self.router.storage(self.to);
        let storage = storage.ok_or_else(|| unreachable("the follower has stopped".to_owned()))?;
        let copied = copy_log(&leader, &follower, storage, vote.leader_id.term).await;
        Err(unreachable(format!("a copy was made: {copied:?}")))
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        if self.router.0.lock().loses_hand_overs {
            return Err(Unreachable::from_string("the hand-over is lost").into());
        }
        let raft = self.router.find(self.from, self.to).await?;
        accept_transfer(&raft, req)
            .await
            .map_err(|fatal| remote(RaftError::Fatal(fatal)))
    }
}

/// Copies the leader's log to the follower, as `catch_up` does over the network.
pub async fn copy_log(
    leader: &Replica,
    follower: &Arc<Replica>,
    storage: Storage,
    term: u64,
) -> Result<bool, String> {
    let failed = |error: &dyn std::fmt::Display| error.to_string();
    let offer = leader.offer_copy().await.map_err(|e| failed(&e))?;
    let group = follower.group_id();
    let copied = tokio::task::spawn_blocking(move || {
        let manifest = offer.export.manifest().clone();
        let installer = storage.install(group, manifest.clone())?;
        for segment in 0..manifest.segments.len() {
            for file in [SegmentFile::Log, SegmentFile::Sidecar] {
                loop {
                    let position = installer.received(segment, file);
                    let bytes = offer.export.read_chunk(segment, file, position, 1000)?;
                    if bytes.is_empty() {
                        break;
                    }
                    installer.write(segment, file, position, &bytes)?;
                }
            }
            installer.check_segment(segment)?;
        }
        Ok::<_, chronik_storage::StorageError>((installer, offer))
    });
    let (installer, offer) = copied
        .await
        .map_err(|e| failed(&e))?
        .map_err(|e| failed(&e))?;
    let index = offer.last_log_id.index;
    let fetched = FetchedCopy::new(installer, &offer.state, index).map_err(|e| failed(&e))?;
    let installed = follower.install_copy(term, fetched).await;
    installed.map_err(|e| failed(&e))
}
