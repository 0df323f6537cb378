//! The link to one peer. Carries this broker's messages over one connection per shard.
//!
//! Invariant: all messages of a Raft group use the same connection, and the connections open and end together. So to a
//! group, the link is one ordered stream.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwap;
use chronik_proto::v1;
use chronik_service::memory::Pool;
use chronik_service::shards::shard_of;
use chronik_types::id::BrokerId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::budget::LinkBudget;
use super::codec::Route;
use super::connection::{Connection, ReplicationSession};
use super::link_window::WindowShare;
use super::session_window::SessionWindow;
use super::state::{LinkState, LinkStatus, LinkTable};
use crate::disk::folder::DataFolder;
use crate::metrics::BrokerMetrics;

/// Why a message got no answer.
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

/// One per peer, for the life of the process. `dial` keeps it connected while the peer is needed.
pub struct Link {
    peer: BrokerId,
    /// Empty while the link is down.
    connections: Mutex<Vec<Arc<Connection>>>,
    pub(super) budget: LinkBudget,
    /// Every shard reads it for every append.
    session_window: ArcSwap<SessionWindow>,
    metrics: BrokerMetrics,
    /// Memory of entries that were read from the log, and wait for the budget.
    pub(super) reads: Pool,
    /// The same for entries from the disk. Those for a near peer keep it until they are confirmed.
    pub(super) catch_up: Pool,
    table: watch::Sender<LinkTable>,
    pub(super) folder: Arc<DataFolder>,
    /// Since when the peer has not answered, while it is dialled.
    unanswered_since: Mutex<Option<Instant>>,
    last_pong: Mutex<Option<SystemTime>>,
    /// From the answer that followed the last gap, until the last answered ping was sent. `None` if the link is down.
    answering: Mutex<Option<(Instant, Instant)>>,
    has_connected: Notify,
}

impl Link {
    pub fn new(
        peer: BrokerId,
        table: watch::Sender<LinkTable>,
        folder: Arc<DataFolder>,
        budget_bytes: usize,
        metrics: BrokerMetrics,
    ) -> Arc<Link> {
        Arc::new(Link {
            peer,
            connections: Mutex::default(),
            budget: LinkBudget::new(budget_bytes),
            session_window: ArcSwap::from_pointee(SessionWindow::FIXED),
            metrics,
            reads: Pool::new(budget_bytes / 8 * 3),
            catch_up: Pool::new(budget_bytes / 8),
            table,
            folder,
            unanswered_since: Mutex::default(),
            last_pong: Mutex::default(),
            answering: Mutex::default(),
            has_connected: Notify::new(),
        })
    }

    /// Starts replication of one group to the peer, as soon as there is a connection.
    pub async fn open_session(&self, route: Route) -> ReplicationSession {
        loop {
            let connected = self.has_connected.notified();
            let connection = self.connection_of(route);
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

    /// Since when the peer has answered pings without a gap. `None` if it answered none sent within `lease`.
    pub fn answering_since(&self, lease: Duration) -> Option<Instant> {
        let (since, last_ping) = (*self.answering.lock())?;
        (last_ping.elapsed() < lease).then_some(since)
    }

    /// Sends a small message and waits for its answer. Fails when the connection ends; shorter limits are up to the
    /// caller.
    pub async fn request(
        &self,
        route: Route,
        request: v1::peer_request::Request,
    ) -> Result<v1::peer_answer::Answer, LinkError> {
        self.connection_of(route)?.request(route, request).await
    }

    fn connection_of(&self, route: Route) -> Result<Arc<Connection>, LinkError> {
        let connections = self.connections.lock();
        let connection = connections.get(shard_of(route.group.0, connections.len()));
        connection
            .cloned()
            .ok_or(LinkError::NotConnected(self.peer))
    }

    pub(super) fn session_window(&self) -> SessionWindow {
        **self.session_window.load()
    }

    /// Not for a peer before 0.2.
    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        let window = SessionWindow::new(round_trip, self.budget.common_bytes());
        self.session_window.store(Arc::new(window));
    }

    /// Switches to new connections. Everything that is open on the old ones fails.
    pub(super) fn connected(
        &self,
        connections: &[Arc<Connection>],
        incarnation: Uuid,
        has_windows: bool,
    ) {
        if has_windows {
            let now = Instant::now();
            for (connection, share) in connections
                .iter()
                .zip(WindowShare::of_link(connections.len(), now))
            {
                connection
                    .queue
                    .limit(share, self.metrics.peer_appends_split.clone(), now);
            }
            self.set_round_trip(Duration::ZERO);
        } else {
            self.session_window.store(Arc::new(SessionWindow::FIXED));
        }
        self.replace_connections(connections.to_vec());
        *self.answering.lock() = Some((Instant::now(), Instant::now()));
        self.has_connected.notify_waiters();
        self.publish(|status| {
            status.state = LinkState::Up;
            status.incarnation = Some(incarnation);
            status.connect_count += 1;
        });
    }

    /// Closes the connections, so that every session and request on them fails.
    pub(super) fn disconnected(&self) {
        self.replace_connections(Vec::new());
        *self.answering.lock() = None;
    }

    fn replace_connections(&self, new: Vec<Arc<Connection>>) {
        self.metrics.peer_connections.inc_by(new.len() as i64);
        let old = std::mem::replace(&mut *self.connections.lock(), new);
        self.metrics.peer_connections.dec_by(old.len() as i64);
        old.iter().for_each(|connection| connection.close());
    }

    /// Records the peer's answer to this broker's hello.
    pub(super) fn greeted(&self, hello: &v1::PeerHello) {
        self.folder.answered(hello);
        let is_disk_full = hello
            .folder
            .as_ref()
            .is_some_and(|folder| folder.is_disk_full);
        self.publish(|status| status.is_disk_full = is_disk_full);
    }

    pub(super) fn set_state(&self, state: LinkState) {
        self.publish(|status| status.state = state);
    }

    /// Whether `process` has another folder than the last one at the peer's address.
    pub(super) fn is_clone(&self, process: Uuid) -> bool {
        self.folder.peer_processes.is_clone(self.peer, process)
    }

    /// The peer's own stream delivers messages, and the peer gets answers on it.
    pub(super) fn inbound_up(&self, incarnation: Uuid) {
        self.publish(|status| status.inbound = Some(incarnation));
    }

    /// The peer's own stream has ended, is silent, or gets no answers. If the same process has another stream, its next
    /// ping corrects this.
    pub(super) fn inbound_down(&self, incarnation: Uuid) {
        self.publish(|status| {
            status.inbound = status.inbound.filter(|speaking| *speaking != incarnation);
        });
    }

    fn publish(&self, change: impl FnOnce(&mut LinkStatus)) {
        self.table.send_if_modified(|table| {
            let before = table.status(self.peer);
            let mut after = before;
            change(&mut after);
            table.0.insert(self.peer, after);
            let mut since = self.unanswered_since();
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

    /// How long the peer has not answered; zero while it answers, or if that is unknown.
    pub(super) fn unanswered_for(&self) -> Duration {
        self.unanswered_since()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn last_pong(&self) -> Option<SystemTime> {
        *self.last_pong.lock()
    }

    /// Called when the peer is no longer dialled.
    pub(super) fn given_up(&self) {
        *self.unanswered_since() = None;
    }

    fn unanswered_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.unanswered_since.lock()
    }

    /// Only for the first connection, so that no pong overtakes another.
    pub(super) fn pong_arrived(
        &self,
        pong: &v1::PeerPong,
        ping_sent_at: Instant,
        silence: Duration,
    ) {
        if let Some((since, last_ping)) = &mut *self.answering.lock() {
            // The peer may have taken this broker for stopped.
            if last_ping.elapsed() > silence {
                *since = Instant::now();
            }
            *last_ping = ping_sent_at;
        }
        *self.last_pong.lock() = Some(SystemTime::now());
        self.folder.advanced(self.peer, pong.wal_position);
        self.publish(|status| status.is_disk_full = pong.is_disk_full);
    }
}
