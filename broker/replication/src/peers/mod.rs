//! The Raft transport between brokers. One link per ordered pair of brokers carries the messages of all partitions that
//! they share, over one connection per shard.
//!
//! Invariant: the number of connections and timers grows with peers and shards, never with the number of partitions. A
//! slow or dead peer delays only the messages to itself.

mod append_scheduler;
mod budget;
mod codec;
mod connection;
mod connector;
mod dial;
mod endpoint;
mod leader_contacts;
mod link;
mod link_window;
mod network;
mod pieces;
mod queue;
mod server;
mod session;
mod session_window;
mod silence;
mod state;
mod survey;

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod transport_test;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use chronik_proto::MESSAGE_SIZE_MAX;
use chronik_proto::v1::peers_server::PeersServer;
use chronik_telemetry::metrics::RaftMetrics;
use chronik_types::id::{BrokerId, RaftGroupId, ReplicaId};
use chronik_types::id_map::IdMap;
use futures::FutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::network::GroupNetwork;
use crate::disk::folder::DataFolder;
use crate::metrics::BrokerMetrics;
use crate::replica::PeerDisks;
use crate::replica::raft::network::RaftNetwork;
use crate::throttle::ReplicationThrottle;
use crate::timing::LinkTiming;

pub use codec::PeerRoute;
pub use connector::{GrpcPeerConnector, InboundFrames, PeerConnectError, PeerConnector};
pub use endpoint::{RaftEndpoint, RaftGroups};

pub use leader_contacts::{LeaderContact, LeaderContacts};
pub use link::{LinkError, PeerLink};
pub use queue::FrameStream;
pub use server::PeersService;
pub use state::{LinkState, LinkStatus, LinkTable};

/// A rival with a shorter log asked the replica here for its vote. The replica should campaign in a higher term.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CampaignRequest {
    pub group: RaftGroupId,
    /// The last term that the rival has taken, according to its request.
    pub term: u64,
}

/// Capacity of the queue of campaign requests.
const CAMPAIGN_REQUESTS_MAX: usize = 65_536;

/// A replica of this broker whose log ends before its leader's log begins, so it needs a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogCopyRequest {
    pub group: RaftGroupId,
    pub leader: ReplicaId,
    /// The leader's term.
    pub term: u64,
    /// The last entry that the leader has purged.
    pub purged_index: u64,
}

/// Maximum number of brokers to which this one keeps links.
const PEERS_MAX: usize = 10_000;

/// Inputs of [`PeerTransport::with_connector`].
pub struct PeerTransportOptions {
    pub broker_id: BrokerId,
    /// Identifies this process.
    pub incarnation: Uuid,
    pub timing: LinkTiming,
    pub groups: Arc<dyn RaftGroups>,
    /// Receives the replicas here that need a copy of their leader's log.
    pub copy_requests: mpsc::Sender<LogCopyRequest>,
    pub metrics: BrokerMetrics,
    /// Maximum number of unacknowledged bytes of all sessions of a link together.
    pub link_bytes: usize,
    /// Limits what Raft sends to replicas that do not vote yet.
    pub fill_throttle: ReplicationThrottle,
    /// Whether the disk of this broker is stuck (`disk_watch`).
    pub is_disk_stuck: watch::Receiver<bool>,
    pub stop: CancellationToken,
}

struct TransportState {
    options: PeerTransportOptions,
    connector: Arc<dyn PeerConnector>,
    folder: Arc<DataFolder>,
    /// Locked before `links`.
    addresses: Mutex<PeerAddresses>,
    links: Mutex<IdMap<BrokerId, LinkEntry>>,
    table: watch::Sender<LinkTable>,
    leader_contacts: LeaderContacts,
    campaign_requests: mpsc::Sender<CampaignRequest>,
    tasks: TaskTracker,
    /// The common time base for the pings of all links.
    ping_time_base: Instant,
}

#[derive(Default)]
struct PeerAddresses {
    assigned: BTreeMap<BrokerId, String>,
    unassigned: BTreeMap<BrokerId, String>,
}

struct LinkEntry {
    link: Arc<PeerLink>,
    /// The address being dialled, and the token that stops this. `None` while the peer is not needed.
    dialling: Option<(String, CancellationToken)>,
}

/// Cheap to clone; clones share one transport.
#[derive(Clone)]
pub struct PeerTransport {
    inner: Arc<TransportState>,
}

impl PeerTransport {
    #[cfg(test)]
    pub fn new(options: PeerTransportOptions) -> (PeerTransport, mpsc::Receiver<CampaignRequest>) {
        PeerTransport::with_connector(
            options,
            Arc::new(GrpcPeerConnector::default()),
            Arc::default(),
        )
    }

    /// Creates the transport, and the receiver of its campaign requests. It reports on `folder`, and opens connections
    /// with `connector`. The other end of each is passed to `accept`.
    pub fn with_connector(
        options: PeerTransportOptions,
        connector: Arc<dyn PeerConnector>,
        folder: Arc<DataFolder>,
    ) -> (PeerTransport, mpsc::Receiver<CampaignRequest>) {
        let (campaign_requests, receiver) = mpsc::channel(CAMPAIGN_REQUESTS_MAX);
        let inner = TransportState {
            options,
            connector,
            folder,
            addresses: Mutex::default(),
            links: Mutex::default(),
            table: watch::Sender::new(LinkTable::default()),
            leader_contacts: LeaderContacts::default(),
            campaign_requests,
            tasks: TaskTracker::new(),
            ping_time_base: Instant::now(),
        };
        (
            PeerTransport {
                inner: Arc::new(inner),
            },
            receiver,
        )
    }

    /// The gRPC service for other brokers.
    pub fn service(&self) -> PeersServer<PeersService> {
        PeersServer::new(PeersService {
            peers: self.clone(),
        })
        .max_decoding_message_size(MESSAGE_SIZE_MAX)
        .max_encoding_message_size(MESSAGE_SIZE_MAX)
    }

    /// Serves a connection from a peer until it ends. `inbound` has the peer's frames, the result those that go back.
    pub fn accept(&self, inbound: InboundFrames) -> FrameStream {
        server::accept_connection(self, inbound)
    }

    /// The network of one replica that runs here.
    pub fn group_network(&self, group: RaftGroupId, replica: ReplicaId) -> Arc<dyn RaftNetwork> {
        Arc::new(GroupNetwork::new(self.clone(), group, replica))
    }

    /// What the other brokers report about their disks.
    pub fn peer_disks(&self) -> Arc<dyn PeerDisks> {
        Arc::new(self.watch_links())
    }

    /// Connects to these peers of the assignment, at these addresses, and to no earlier ones. Safe to repeat.
    pub fn set_addresses(&self, assigned: &BTreeMap<BrokerId, String>) {
        let mut addresses = self.inner.addresses.lock();
        addresses.assigned.clone_from(assigned);
        self.reconcile_links(&addresses);
    }

    /// The same for the peers that only a Raft log names.
    pub fn set_unassigned_addresses(&self, unassigned: BTreeMap<BrokerId, String>) {
        let mut addresses = self.inner.addresses.lock();
        addresses.unassigned = unassigned;
        self.reconcile_links(&addresses);
    }

    fn reconcile_links(&self, addresses: &PeerAddresses) {
        let desired: BTreeMap<_, _> = addresses
            .unassigned
            .iter()
            .chain(&addresses.assigned)
            .collect();
        let mut links = self.lock_links();
        for (broker, peer) in links.iter_mut() {
            if let Some((address, stop)) = &peer.dialling
                && desired.get(broker) != Some(&address)
            {
                stop.cancel();
                peer.dialling = None;
            }
        }
        for (broker, address) in desired {
            if *broker == self.broker_id() {
                continue;
            }
            let peer = links
                .entry(*broker)
                .or_insert_with(|| LinkEntry::new(*broker, &self.inner));
            if peer.dialling.is_none() {
                let stop = self.stop_token().child_token();
                peer.dialling = Some((address.clone(), stop.clone()));
                let endpoints = dial::LinkEndpoints {
                    from: self.broker_id(),
                    incarnation: self.incarnation(),
                    ping_time_base: self.inner.ping_time_base,
                    to: *broker,
                };
                let dial = dial::maintain_link(
                    self.clone(),
                    peer.link.clone(),
                    address.clone(),
                    endpoints,
                    stop,
                );
                self.inner.tasks.spawn(dial.boxed());
            }
        }
    }

    /// The states of all links. Every change publishes the whole table.
    pub fn watch_links(&self) -> watch::Receiver<LinkTable> {
        self.inner.table.subscribe()
    }

    /// When that broker last responded to a ping, which is the heartbeat of all groups that it shares with this one.
    pub fn last_pong_at(&self, broker: BrokerId) -> Option<SystemTime> {
        let link = self.lock_links().get(&broker)?.link.clone();
        link.last_pong_at()
    }

    pub fn folder(&self) -> &DataFolder {
        &self.inner.folder
    }

    /// The leaders that have contacted this process.
    pub fn leader_contacts(&self) -> &LeaderContacts {
        &self.inner.leader_contacts
    }

    /// Waits for all tasks of the transport, which end when its token is cancelled.
    pub async fn wait_until_stopped(&self) {
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
    }

    /// The link to a peer. Created if it is new, but dialled only by `reconcile_links`.
    fn get_or_create_link(&self, broker: BrokerId) -> Arc<PeerLink> {
        let mut links = self.lock_links();
        links
            .entry(broker)
            .or_insert_with(|| LinkEntry::new(broker, &self.inner))
            .link
            .clone()
    }

    /// The link to a peer that has connected. `None` if there are implausibly many peers.
    fn link_for_inbound(&self, broker: BrokerId) -> Option<Arc<PeerLink>> {
        let links = self.lock_links();
        let fits = links.contains_key(&broker) || links.len() < PEERS_MAX;
        drop(links);
        fits.then(|| self.get_or_create_link(broker))
    }

    /// Whether that broker has not responded to this one for a while.
    fn cannot_reach(&self, broker: BrokerId) -> bool {
        let link = self.lock_links().get(&broker).map(|peer| peer.link.clone());
        let limit = self.inner.options.timing.silence.saturating_mul(2);
        link.is_some_and(|link| link.unresponsive_for() > limit)
    }

    /// Whether pongs to that broker report that leaders on this one must be replaced: this broker has not reached the
    /// other one for a while, or its disk is stuck.
    fn should_report_unreachable(&self, broker: BrokerId) -> bool {
        self.cannot_reach(broker) || *self.inner.options.is_disk_stuck.borrow()
    }

    /// Whether this broker knows a live leader of the group on a broker other than the candidate's.
    fn leader_is_alive(&self, route: PeerRoute, endpoint: &dyn RaftEndpoint) -> bool {
        let vote = endpoint.current_vote();
        let Some(leader) = vote
            .leader()
            .filter(|it| it.broker_id != route.from.broker_id)
        else {
            return false;
        };
        if leader == route.to {
            return true;
        }
        let Some(contact) = self.inner.leader_contacts.leader(route.group) else {
            return false;
        };
        let status = self.inner.table.borrow().status(leader.broker_id);
        contact.term == vote.term
            && contact.broker == leader.broker_id
            && status.live_incarnation() == Some(contact.incarnation)
    }

    /// Drops the request if the queue is full: the driver is busy then, and retries on its own.
    fn request_campaign(&self, request: CampaignRequest) {
        let _ = self.inner.campaign_requests.try_send(request);
    }

    /// Drops the request if the queue is full. Leaders repeat it.
    fn request_log_copy(&self, request: LogCopyRequest) {
        let _ = self.inner.options.copy_requests.try_send(request);
    }

    fn metrics(&self) -> &RaftMetrics {
        &self.inner.options.metrics.raft
    }

    fn groups(&self) -> &dyn RaftGroups {
        &*self.inner.options.groups
    }

    fn broker_id(&self) -> BrokerId {
        self.inner.options.broker_id
    }

    fn incarnation(&self) -> Uuid {
        self.inner.options.incarnation
    }

    fn timing(&self) -> LinkTiming {
        self.inner.options.timing
    }

    fn stop_token(&self) -> &CancellationToken {
        &self.inner.options.stop
    }

    fn tasks(&self) -> &TaskTracker {
        &self.inner.tasks
    }

    fn lock_links(&self) -> MutexGuard<'_, IdMap<BrokerId, LinkEntry>> {
        self.inner.links.lock()
    }
}

impl LinkEntry {
    fn new(broker: BrokerId, peers: &TransportState) -> Self {
        Self {
            link: PeerLink::new(
                broker,
                peers.table.clone(),
                peers.folder.clone(),
                peers.options.link_bytes,
                peers.options.metrics.clone(),
            ),
            dialling: None,
        }
    }
}
