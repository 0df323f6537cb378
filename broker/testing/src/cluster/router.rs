//! The network of a test cluster: it delivers Raft's messages by calls, and can cut replicas off.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use chronik_broker_raft::{AppendResponse, RaftRequest, RaftResponse, SnapshotResponse};
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::copy::FetchedLogCopy;
use chronik_broker_replication::replica::raft::entry::PartitionAppendRequest;
use chronik_broker_replication::replica::raft::network::{
    InboundSession, OutboundSession, RaftNetwork, RaftNetworkError,
};
use chronik_service::memory::{MemoryPool, PoolReservation};
use chronik_storage::{SegmentFile, Storage};
use chronik_types::id::{BrokerId, ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, RwLock, mpsc};
use tokio::time::Instant;

use super::LIMIT;

/// A response to an append, with whether the follower has readers.
type Outcome = Result<(AppendResponse, bool), RaftNetworkError>;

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
    sessions_outlast_cuts: bool,
    lines: HashMap<BrokerId, Arc<Line>>,
    append_responses: Arc<RwLock<()>>,
    /// Notified when a replica may have become reachable.
    connected: Arc<Notify>,
}

/// The way of all appends to one broker.
pub struct Line {
    /// Counts the entries that were read for that broker, until they are delivered.
    pub memory: MemoryPool,
    /// Sessions take no appends while this is locked for writing.
    pub throttle: RwLock<()>,
    /// Appends are not delivered while this is locked for writing.
    pub delivery: RwLock<()>,
    /// The number of entries in each append that was sent.
    pub sent: Mutex<Vec<usize>>,
    /// Each open session has a clone.
    sessions: Arc<()>,
}

impl Line {
    pub fn session_count(&self) -> usize {
        Arc::strong_count(&self.sessions) - 1
    }
}

impl Router {
    /// The replica `to`, if `from` can reach it.
    fn replica(&self, from: ReplicaId, to: ReplicaId) -> Result<Arc<Replica>, RaftNetworkError> {
        let routes = self.0.lock();
        let is_cut = routes.cut.contains(&from) || routes.cut.contains(&to);
        match routes.replicas.get(&to) {
            Some(replica) if !is_cut => Ok(replica.clone()),
            _ => Err(failed("cut off or stopped")),
        }
    }

    async fn until_reached(&self, from: ReplicaId, to: ReplicaId) {
        let connected = self.0.lock().connected.clone();
        loop {
            let changed = connected.notified();
            if self.replica(from, to).is_ok() {
                return;
            }
            changed.await;
        }
    }

    /// Like `replica`, for a message of a session.
    async fn pass(&self, from: ReplicaId, to: ReplicaId) -> Result<Arc<Replica>, RaftNetworkError> {
        if self.0.lock().sessions_outlast_cuts {
            self.until_reached(from, to).await;
        }
        self.replica(from, to)
    }

    /// From now on, a cut delays the messages of sessions, as before a broker notices it.
    pub(super) fn let_sessions_outlast_cuts(&self) {
        self.0.lock().sessions_outlast_cuts = true;
    }

    fn storage(&self, replica: ReplicaId) -> Option<Storage> {
        self.0.lock().storages.get(&replica).cloned()
    }

    pub(super) fn add(&self, replica: Arc<Replica>, storage: Storage) {
        let (mut routes, id) = (self.0.lock(), replica.replica_id());
        routes.replicas.insert(id, replica);
        routes.storages.insert(id, storage);
        routes.connected.notify_waiters();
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

    /// Responses to appends are delayed while this is locked for writing.
    pub fn append_responses(&self) -> Arc<RwLock<()>> {
        self.0.lock().append_responses.clone()
    }

    pub fn line_to(&self, broker: BrokerId) -> Arc<Line> {
        let new = || {
            Arc::new(Line {
                memory: MemoryPool::new(4 << 20),
                throttle: RwLock::default(),
                delivery: RwLock::default(),
                sent: Mutex::default(),
                sessions: Arc::default(),
            })
        };
        let mut routes = self.0.lock();
        routes.lines.entry(broker).or_insert_with(new).clone()
    }

    pub fn heal(&self) {
        let mut routes = self.0.lock();
        routes.cut.clear();
        routes.loses_hand_overs = false;
        routes.connected.notify_waiters();
    }
}

/// The network of one replica.
pub(super) struct Port {
    pub(super) router: Router,
    pub(super) from: ReplicaId,
    pub(super) opened_at: Instant,
}

/// The leader's end of a session. Two tasks carry its appends and its responses.
struct Outbound {
    appends: mpsc::UnboundedSender<(PartitionAppendRequest, Option<PoolReservation>)>,
    outcomes: mpsc::UnboundedReceiver<Outcome>,
    pending_count: usize,
    line: Arc<Line>,
    throttled: Option<BoxFuture<'static, ()>>,
    _counted: Arc<()>,
}

struct Inbound(mpsc::UnboundedSender<Outcome>);

fn failed(why: impl ToString) -> RaftNetworkError {
    RaftNetworkError::Failed(why.to_string())
}

impl Outbound {
    fn open(router: Router, from: ReplicaId, to: ReplicaId) -> Outbound {
        let (appends, mut sent) = mpsc::unbounded_channel();
        let (responder, mut responses) = mpsc::unbounded_channel();
        let (deliver, outcomes) = mpsc::unbounded_channel();
        let (inbound, line) = (Arc::new(Inbound(responder)), router.line_to(to.broker_id));
        let session = Outbound {
            appends,
            outcomes,
            pending_count: 0,
            line: line.clone(),
            throttled: None,
            _counted: line.sessions.clone(),
        };
        let routes = router.clone();
        tokio::spawn(async move {
            while let Some((request, _memory)) = sent.recv().await {
                drop(line.delivery.read().await);
                match routes.pass(from, to).await {
                    Ok(replica) => replica.engine().handle_append(inbound.clone(), request),
                    Err(error) => return inbound.fail(&error.to_string()),
                }
            }
        });
        tokio::spawn(async move {
            loop {
                let outcome = tokio::select! {
                    () = deliver.closed() => return,
                    Some(outcome) = responses.recv() => outcome,
                };
                drop(router.append_responses().read().await);
                // The response crosses the network as well.
                let _ = deliver.send(router.pass(from, to).await.and(outcome));
            }
        });
        session
    }
}

impl RaftNetwork for Port {
    fn open_session(&self, to: ReplicaId) -> BoxFuture<'static, Box<dyn OutboundSession>> {
        let (router, from) = (self.router.clone(), self.from);
        Box::pin(async move {
            router.until_reached(from, to).await;
            Box::new(Outbound::open(router, from, to)) as Box<dyn OutboundSession>
        })
    }

    fn request(
        &self,
        to: ReplicaId,
        request: RaftRequest,
    ) -> BoxFuture<'static, Result<RaftResponse, RaftNetworkError>> {
        let (router, from) = (self.router.clone(), self.from);
        // In a task, because the sender is locked while it polls.
        let task = tokio::spawn(async move {
            let is_lost = match request {
                RaftRequest::TimeoutNow(_) => router.0.lock().loses_hand_overs,
                RaftRequest::Heartbeat(_) => router.0.lock().loses_heartbeats,
                RaftRequest::PreVote(_) | RaftRequest::Vote(_) | RaftRequest::Snapshot(_) => false,
            };
            if is_lost {
                return Err(failed("the request is lost"));
            }
            let receiver = router.replica(from, to)?;
            let response = receiver.engine().handle_request(request, false).await;
            let response = response.map_err(failed)?;
            if let (
                RaftRequest::Snapshot(request),
                RaftResponse::Snapshot(SnapshotResponse::Behind),
            ) = (request, response)
            {
                let storage = router
                    .storage(to)
                    .ok_or_else(|| failed("the follower has stopped"))?;
                let leader = router.replica(to, from)?;
                copy_log(&leader, &receiver, storage, request.vote.term)
                    .await
                    .map_err(failed)?;
            }
            router.replica(from, to).map(|_| response)
        });
        Box::pin(async { task.await.map_err(failed)? })
    }

    fn report_lost_entries(&self, _: ReplicaId) {}

    fn responsive_since(&self, broker: BrokerId, lease: Duration) -> Option<Instant> {
        let routes = self.router.0.lock();
        let is_reached = |id: &ReplicaId| id.broker_id == broker && !routes.cut.contains(id);
        let is_reached = !routes.cut.contains(&self.from) && routes.replicas.keys().any(is_reached);
        (lease > LIMIT || is_reached).then_some(self.opened_at)
    }
}

impl OutboundSession for Outbound {
    fn poll_ready(&mut self, context: &mut Context<'_>, _: bool) -> Poll<()> {
        let line = self.line.clone();
        let wait = || async move { drop(line.throttle.read().await) }.boxed();
        ready!(self.throttled.get_or_insert_with(wait).poll_unpin(context));
        self.throttled = None;
        Poll::Ready(())
    }

    fn send(&mut self, request: PartitionAppendRequest, memory: Option<PoolReservation>) {
        self.pending_count += 1;
        self.line.sent.lock().push(request.entries.len());
        // If the session has failed, its error is on the way.
        let _ = self.appends.send((request, memory));
    }

    fn poll_response(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        let outcome = ready!(self.outcomes.poll_recv(context));
        self.pending_count = self.pending_count.saturating_sub(1);
        Poll::Ready(outcome.unwrap_or_else(|| Err(failed("the session has ended"))))
    }

    fn is_idle(&self) -> bool {
        self.pending_count == 0
    }

    fn read_memory(&self) -> &MemoryPool {
        &self.line.memory
    }
}

impl InboundSession for Inbound {
    fn respond(&self, response: AppendResponse, has_readers: bool) {
        let _ = self.0.send(Ok((response, has_readers)));
    }

    fn fail(&self, why: &str) {
        let _ = self.0.send(Err(failed(why)));
    }

    fn has_ended(&self) -> bool {
        self.0.is_closed()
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
    let described = leader
        .describe_copy(Vec::new())
        .await
        .map_err(|e| failed(&e))?;
    let (group, log, manifest) = (
        follower.group_id(),
        leader.log().clone(),
        described.manifest,
    );
    let index = manifest.last_index;
    let released = follower.release_for_copy(&storage, &manifest, &described.state);
    let released = released.await.map_err(|e| failed(&e))?;
    let copied = tokio::task::spawn_blocking(move || {
        let installer = storage.begin_install(group, manifest.clone())?;
        for (segment, wanted) in manifest.segments.iter().enumerate() {
            let source = log.segment_source(&wanted.into())?;
            for file in SegmentFile::BOTH {
                loop {
                    let position = installer.received_file_bytes(segment, file);
                    let bytes = source.read_chunk(file, position, 1000)?;
                    if bytes.is_empty() {
                        break;
                    }
                    installer.write(segment, file, position, &bytes)?;
                }
            }
            installer.check_segment(segment)?;
        }
        Ok::<_, chronik_storage::StorageError>(installer)
    });
    let installer = copied
        .await
        .map_err(|e| failed(&e))?
        .map_err(|e| failed(&e))?;
    let fetched =
        FetchedLogCopy::new(installer, &described.state, index).map_err(|e| failed(&e))?;
    let installed = follower.install_copy(term, fetched, released).await;
    installed.map_err(|e| failed(&e))
}
