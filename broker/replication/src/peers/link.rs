//! The link to one peer. Carries this broker's messages over one connection per shard.
//!
//! Invariant: all messages of a Raft group use the same connection, and the connections open and end together. So to a
//! group, the link is one ordered stream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use chronik_proto::v1;
use chronik_service::memory::MemoryPool;
use chronik_service::shards::shard_for_raft_group;
use chronik_types::id::{BrokerId, RaftGroupId};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::budget::LinkBudget;
use super::codec::PeerRoute;
use super::connection::{PeerConnection, ReplicationSession};
use super::link_window::WindowShare;
use super::session_window::SessionWindow;
use super::state::{LinkState, LinkStatus, LinkTable};
use crate::disk::folder::DataFolder;
use crate::metrics::BrokerMetrics;

/// Why a message got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("broker {0} is not connected")]
    NotConnected(BrokerId),
    #[error("the connection to broker {0} broke")]
    Broken(BrokerId),
    #[error("broker {0} does not run the replica")]
    UnknownReplica(BrokerId),
    #[error("broker {peer} answered: {message}")]
    Refused { peer: BrokerId, message: String },
}

/// One per peer, for the life of the process. `maintain_link` keeps it connected while the peer is needed.
pub struct PeerLink {
    peer: BrokerId,
    /// Empty while the link is down.
    connections: Mutex<Vec<Arc<PeerConnection>>>,
    pub(super) budget: LinkBudget,
    /// Every shard reads it for every append.
    session_window: ArcSwap<SessionWindow>,
    metrics: BrokerMetrics,
    /// Memory of entries that were read from the log, and wait for the budget.
    pub(super) read_memory: MemoryPool,
    /// The same for entries from the disk. Those for a near peer keep it until they are confirmed.
    pub(super) catch_up_memory: MemoryPool,
    table: watch::Sender<LinkTable>,
    pub(super) folder: Arc<DataFolder>,
    /// Since when the peer has not responded, while it is dialled.
    unresponsive_since: Mutex<Option<Instant>>,
    last_pong_at: Mutex<Option<SystemTime>>,
    /// From the response that followed the last gap, until the last ping that got a pong was sent. `None` if the link
    /// is down.
    responsive_period: Mutex<Option<(Instant, Instant)>>,
    has_connected: Notify,
}

impl PeerLink {
    pub fn new(
        peer: BrokerId,
        table: watch::Sender<LinkTable>,
        folder: Arc<DataFolder>,
        budget_bytes: usize,
        metrics: BrokerMetrics,
    ) -> Arc<PeerLink> {
        let budget = LinkBudget::new(budget_bytes);
        let window = SessionWindow::new(Duration::ZERO, budget.common_bytes());
        Arc::new(PeerLink {
            peer,
            connections: Mutex::default(),
            budget,
            session_window: ArcSwap::from_pointee(window),
            metrics,
            read_memory: MemoryPool::new(budget_bytes / 8 * 3),
            catch_up_memory: MemoryPool::new(budget_bytes / 8),
            table,
            folder,
            unresponsive_since: Mutex::default(),
            last_pong_at: Mutex::default(),
            responsive_period: Mutex::default(),
            has_connected: Notify::new(),
        })
    }

    /// Starts replication of one group to the peer, as soon as there is a connection.
    pub async fn open_session(&self, route: PeerRoute) -> ReplicationSession {
        loop {
            let connected = self.has_connected.notified();
            let connection = self.route_connection(route);
            // A connection that has closed its queue is replaced before long.
            match connection.and_then(|connection| connection.open_session(route)) {
                Ok(session) => return session,
                Err(_) => connected.await,
            }
        }
    }

    pub fn is_connected(&self) -> bool {
        !self.connections.lock().is_empty()
    }

    /// Since when the peer has responded to pings without a gap. `None` if no ping sent within `lease` got a pong.
    pub fn responsive_since(&self, lease: Duration) -> Option<Instant> {
        let (since, last_ping) = (*self.responsive_period.lock())?;
        (last_ping.elapsed() < lease).then_some(since)
    }

    /// Sends a small message and waits for its response. Fails when the connection ends; shorter limits are up to the
    /// caller.
    pub async fn request(
        &self,
        route: PeerRoute,
        request: v1::peer_request::Request,
    ) -> Result<v1::peer_answer::Answer, LinkError> {
        self.route_connection(route)?.request(route, request).await
    }

    fn route_connection(&self, route: PeerRoute) -> Result<Arc<PeerConnection>, LinkError> {
        let connections = self.connections.lock();
        let connection = connections.get(shard_for_raft_group(route.group.0, connections.len()));
        connection
            .cloned()
            .ok_or(LinkError::NotConnected(self.peer))
    }

    pub(super) fn session_window(&self) -> SessionWindow {
        **self.session_window.load()
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        let window = SessionWindow::new(round_trip, self.budget.common_bytes());
        self.session_window.store(Arc::new(window));
    }

    /// Switches to new connections. Everything that is open on the old ones fails.
    pub(super) fn on_connected(&self, connections: &[Arc<PeerConnection>], incarnation: Uuid) {
        let now = Instant::now();
        let shares = WindowShare::for_connections(connections.len(), now);
        for (connection, share) in connections.iter().zip(shares) {
            let appends_split = self.metrics.peer_appends_split.clone();
            connection.queue.set_window(share, appends_split, now);
        }
        self.set_round_trip(Duration::ZERO);
        self.replace_connections(connections.to_vec());
        *self.responsive_period.lock() = Some((Instant::now(), Instant::now()));
        self.has_connected.notify_waiters();
        self.update_status(|status| {
            status.state = LinkState::Up;
            status.incarnation = Some(incarnation);
            status.connect_count += 1;
        });
    }

    /// Closes the connections, so that every session and request on them fails.
    pub(super) fn on_disconnected(&self) {
        self.replace_connections(Vec::new());
        *self.responsive_period.lock() = None;
    }

    fn replace_connections(&self, new: Vec<Arc<PeerConnection>>) {
        self.metrics.peer_connections.inc_by(new.len() as i64);
        let old = std::mem::replace(&mut *self.connections.lock(), new);
        self.metrics.peer_connections.dec_by(old.len() as i64);
        old.iter().for_each(|connection| connection.close());
    }

    /// Records the peer's response to this broker's hello.
    pub(super) fn on_hello(&self, hello: &v1::PeerHello) {
        self.folder.record_peer_hello(hello);
        let folder = hello.folder.as_ref();
        let damaged_logs = folder.and_then(|folder| folder.damaged_logs.as_ref());
        self.update_status(|status| {
            status.is_disk_full = folder.is_some_and(|folder| folder.is_disk_full);
            status.damaged_logs = damaged_logs.and_then(damaged_logs_from_wire);
        });
    }

    pub(super) fn set_state(&self, state: LinkState) {
        self.update_status(|status| status.state = state);
    }

    /// Whether `process` has another folder than the last one at the peer's address.
    pub(super) fn is_peer_clone(&self, process: Uuid) -> bool {
        self.folder.peer_processes.is_clone(self.peer, process)
    }

    /// The peer's own stream delivers messages, and the peer gets responses on it.
    pub(super) fn mark_inbound_up(&self, incarnation: Uuid) {
        self.update_status(|status| status.inbound = Some(incarnation));
    }

    /// The peer's own stream has ended, is silent, or gets no responses. If the same process has another stream, its
    /// next ping corrects this.
    pub(super) fn mark_inbound_down(&self, incarnation: Uuid) {
        self.update_status(|status| {
            status.inbound = status.inbound.filter(|process| *process != incarnation);
        });
    }

    fn update_status(&self, change: impl FnOnce(&mut LinkStatus)) {
        self.table.send_if_modified(|table| {
            let before = table.status(self.peer);
            let mut after = before.clone();
            change(&mut after);
            table.0.insert(self.peer, after.clone());
            let mut since = self.lock_unresponsive_since();
            match after.state {
                LinkState::Up | LinkState::OneWay => *since = None,
                LinkState::Silent | LinkState::Unreachable | LinkState::Refused => {
                    since.get_or_insert_with(Instant::now);
                }
                // Unknown until the attempt ends.
                LinkState::Connecting => {}
            }
            before != after
        });
    }

    /// How long the peer has not responded; zero while it responds, or if that is unknown.
    pub(super) fn unresponsive_for(&self) -> Duration {
        self.lock_unresponsive_since()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn last_pong_at(&self) -> Option<SystemTime> {
        *self.last_pong_at.lock()
    }

    /// Called when the peer is no longer dialled.
    pub(super) fn on_dialling_stopped(&self) {
        *self.lock_unresponsive_since() = None;
    }

    fn lock_unresponsive_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.unresponsive_since.lock()
    }

    /// Only for the first connection, so that no pong overtakes another.
    pub(super) fn on_pong(&self, pong: &v1::PeerPong, ping_sent_at: Instant, silence: Duration) {
        if let Some((since, last_ping)) = &mut *self.responsive_period.lock() {
            // The peer may have considered this broker stopped.
            if last_ping.elapsed() > silence {
                *since = Instant::now();
            }
            *last_ping = ping_sent_at;
        }
        *self.last_pong_at.lock() = Some(SystemTime::now());
        self.folder
            .record_peer_position(self.peer, pong.wal_position);
        self.update_status(|status| {
            status.is_disk_full = pong.is_disk_full;
            if let Some(logs) = &pong.damaged_logs {
                status.damaged_logs = damaged_logs_from_wire(logs);
            }
        });
    }
}

fn damaged_logs_from_wire(logs: &v1::DamagedLogs) -> Option<Arc<BTreeSet<RaftGroupId>>> {
    let groups = logs.raft_group_ids.iter().copied().map(RaftGroupId);
    (!logs.raft_group_ids.is_empty()).then(|| Arc::new(groups.collect()))
}
