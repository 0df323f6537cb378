//! Finds the broker that leads a partition, from the cluster image and from leaders that brokers have reported since.
//! Keeps the streams for produce requests, fetches and offset commits to each broker.
//!
//! Invariants: a known leader is never replaced by one with a lower leader epoch. While the controllers are
//! unavailable, a request that finds no leader starts a search among the partition's replicas.

mod broker_clock;
mod bundle;
mod commits;
mod grid;
mod leader_calls;
mod leader_probes;
mod leader_response;
mod link;
mod route_changes;
mod stream;
mod unary_channels;
mod window;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use chronik_client::rpc::{self, InvalidAddress, OwnCluster, ServiceChannel, TracedChannel};
use chronik_proto::pieces::FetchResponseJoiner;
use chronik_proto::v1::assigned_groups_client::AssignedGroupsClient;
use chronik_proto::v1::data_client::DataClient;
use chronik_proto::v1::groups_client::GroupsClient;
use chronik_proto::v1::transactions_client::TransactionsClient;
use chronik_proto::{LINK_HEADER, v1};
use chronik_service::shards::ShardRuntimes;
use chronik_types::cluster_image::{Broker, ClusterImage, Partition};
use chronik_types::group_index::RaftGroupIndex;
use chronik_types::id::BrokerId;
use chronik_types::id_map::IdMap;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Request, Response, Status, Streaming};
use tracing::warn;
use uuid::Uuid;

pub use bundle::{BULK_BYTES, StreamBundle, StreamKey};
pub use leader_calls::{PartitionRequest, RESPONSE_TIMEOUT, call_leaders};
pub use leader_response::LeaderResponse;
pub use route_changes::RouteChangeCursor;
pub use stream::{BrokerStream, PendingResponse};
pub use window::PartitionPermit;

use crate::controller_availability::ControllerAvailability;
use crate::metadata_cache::MetadataCache;
use crate::metrics::Metrics;
use broker_clock::BrokerClock;
use commits::CommitStreams;
use link::{BrokerStreamTarget, StreamLink};
use route_changes::RouteChanges;
use stream::{OutgoingRequests, StreamProtocol};
use unary_channels::UnaryChannels;

/// Most fetches in flight to one broker, which accepts as many, and most commits. Each fetch may be the long poll of an
/// idle consumer, so this is above the number of clients that a gateway accepts by default.
const SMALL_REQUESTS_MAX: usize = 32_768;
/// The window size for that many requests. Most are smaller than the minimum that the window counts for each.
const SMALL_REQUESTS_BYTES_MAX: usize = SMALL_REQUESTS_MAX * window::REQUEST_BYTES_MIN;

pub struct ProduceTraffic;

impl StreamProtocol for ProduceTraffic {
    type Request = v1::ProduceRequest;
    type Response = v1::ProduceResponse;
    type Joiner = ();
    const NAME: &'static str = "produce";

    fn open(
        channel: ServiceChannel,
        _: Uuid,
        requests: OutgoingRequests<Self>,
    ) -> BoxFuture<'static, Result<Response<Streaming<v1::ProduceResponse>>, Status>> {
        async move { rpc::data(channel).produce(requests).await }.boxed()
    }

    fn reassemble_response(
        (): &mut (),
        message: v1::ProduceResponse,
    ) -> Option<v1::ProduceResponse> {
        Some(message)
    }

    fn request_id(response: &v1::ProduceResponse) -> u64 {
        response.request_id
    }

    fn early_finish_message(_: u64) -> Option<v1::ProduceRequest> {
        None
    }
}

pub struct FetchTraffic;

impl StreamProtocol for FetchTraffic {
    type Request = v1::FetchRequest;
    type Response = v1::FetchResponse;
    type Joiner = FetchResponseJoiner;
    const NAME: &'static str = "fetch";

    fn open(
        channel: ServiceChannel,
        link_id: Uuid,
        requests: OutgoingRequests<Self>,
    ) -> BoxFuture<'static, Result<Response<Streaming<v1::FetchResponse>>, Status>> {
        let mut request = Request::new(requests);
        let link_id = link_id.to_string().parse().expect("a UUID is ASCII");
        request.metadata_mut().insert(LINK_HEADER, link_id);
        async move { rpc::data(channel).fetch(request).await }.boxed()
    }

    fn reassemble_response(
        joiner: &mut FetchResponseJoiner,
        message: v1::FetchResponse,
    ) -> Option<v1::FetchResponse> {
        joiner.add(message)
    }

    fn request_id(response: &v1::FetchResponse) -> u64 {
        response.request_id
    }

    fn early_finish_message(request_id: u64) -> Option<v1::FetchRequest> {
        let kind = v1::fetch_request::Kind::Finish(v1::FetchFinish {});
        Some(v1::FetchRequest {
            request_id,
            kind: Some(kind),
        })
    }
}

/// All connections to one incarnation of a broker. Closed when dropped.
pub struct BrokerLink {
    pub broker_id: BrokerId,
    pub produce: StreamLink<ProduceTraffic>,
    pub fetch: StreamLink<FetchTraffic>,
    pub clock: BrokerClock,
    commits: CommitStreams,
    unary: UnaryChannels,
    address: String,
    incarnation_id: Uuid,
    _stop: DropGuard,
}

impl BrokerLink {
    pub fn data_client(&self) -> DataClient<TracedChannel> {
        rpc::data(self.unary.get())
    }

    pub fn assigned_groups_client(&self) -> AssignedGroupsClient<TracedChannel> {
        rpc::assigned_groups(self.unary.get())
    }

    pub fn groups_client(&self) -> GroupsClient<TracedChannel> {
        rpc::groups(self.unary.get())
    }

    pub fn transactions_client(&self) -> TransactionsClient<TracedChannel> {
        rpc::transactions(self.unary.get())
    }

    pub fn is_usable(&self) -> bool {
        self.produce.is_usable()
    }

    fn start(
        broker: &Broker,
        cluster: OwnCluster,
        router: &LeaderRouter,
    ) -> Result<BrokerLink, InvalidAddress> {
        let stop = CancellationToken::new();
        let unary = UnaryChannels::new(broker, &cluster, &router.shards)?;
        let peer = Arc::new(BrokerStreamTarget {
            broker_id: broker.broker_id.0,
            address: broker.rpc_address.clone(),
            link_id: Uuid::new_v4(),
            cluster,
            shards: router.shards.clone(),
            stream_counter: router.stream_counter.clone(),
            metrics: router.metrics.clone(),
        });
        Ok(BrokerLink {
            broker_id: broker.broker_id,
            produce: StreamLink::start(peer.clone(), router.produce_bytes_max, stop.child_token())?,
            fetch: StreamLink::start(peer.clone(), SMALL_REQUESTS_BYTES_MAX, stop.child_token())?,
            commits: CommitStreams::new(peer, stop.child_token()),
            clock: BrokerClock::new(),
            unary,
            address: broker.rpc_address.clone(),
            incarnation_id: broker.incarnation_id,
            _stop: stop.drop_guard(),
        })
    }
}

/// The leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderHint {
    pub broker_id: BrokerId,
    pub leader_epoch: i32,
}

impl LeaderHint {
    fn is_newer_than(&self, partition: &Partition) -> bool {
        // If the image shows no leader, a hint with the same epoch is still newer.
        let epoch = partition.leader_epoch.0;
        self.leader_epoch > epoch || (self.leader_epoch == epoch && partition.leader.is_none())
    }
}

/// Where a request for a partition goes.
pub struct PartitionRoute {
    pub link: Arc<BrokerLink>,
    /// `None` if the broker may not be the leader.
    pub leader_epoch: Option<i32>,
}

type BrokerLinks = BTreeMap<BrokerId, Arc<BrokerLink>>;

/// Finds leaders and holds the links to brokers.
pub struct LeaderRouter {
    cluster: OwnCluster,
    shards: ShardRuntimes,
    links: ArcSwap<BrokerLinks>,
    /// Leaders that brokers reported and that the image does not show yet, by Raft group.
    hints: RwLock<IdMap<u64, LeaderHint>>,
    controller_availability: ControllerAvailability,
    leader_probes: leader_probes::LeaderProbeQueue,
    groups: Mutex<RaftGroupIndex>,
    route_changes: RwLock<RouteChanges>,
    produce_bytes_max: usize,
    /// Numbers the streams. If each link began again at 1, the first stream of a new link would be taken for that of
    /// the link that it replaces.
    stream_counter: Arc<AtomicU64>,
    metrics: Arc<Metrics>,
    /// Selects the replica that is tried next if a leader is unreachable.
    fallback_turn: AtomicUsize,
}

impl LeaderRouter {
    /// `produce_bytes_max`: most bytes of produce requests in flight to one broker.
    pub fn new(
        cluster: OwnCluster,
        shards: ShardRuntimes,
        controller_availability: ControllerAvailability,
        produce_bytes_max: usize,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            cluster,
            shards,
            links: ArcSwap::default(),
            hints: RwLock::default(),
            controller_availability,
            leader_probes: leader_probes::LeaderProbeQueue::default(),
            groups: Mutex::default(),
            route_changes: RwLock::default(),
            produce_bytes_max,
            stream_counter: Arc::default(),
            metrics,
            fallback_turn: AtomicUsize::new(0),
        }
    }

    pub fn controller_availability(&self) -> &ControllerAvailability {
        &self.controller_availability
    }

    /// The cluster handle for connections to the services in `image`.
    pub fn cluster(&self, image: &ClusterImage) -> OwnCluster {
        self.cluster.with_image_identity(image)
    }

    /// Opens links to new brokers in the image, and closes links to others. Has to run inside a runtime.
    pub fn apply_image(&self, image: &ClusterImage) {
        let before = self.links.load_full();
        let mut links = BrokerLinks::new();
        for broker in image.brokers.values() {
            let kept = before.get(&broker.broker_id).filter(|link| {
                link.address == broker.rpc_address && link.incarnation_id == broker.incarnation_id
            });
            if let Some(link) = kept {
                links.insert(broker.broker_id, link.clone());
                continue;
            }
            match BrokerLink::start(broker, self.cluster(image), self) {
                Ok(link) => {
                    links.insert(broker.broker_id, Arc::new(link));
                }
                Err(error) => {
                    warn!(broker_id = broker.broker_id.0, %error, "invalid broker address");
                }
            }
        }
        self.links.store(Arc::new(links));
        let mut groups = self.groups.lock();
        let changed = image.changed_partitions(groups.image());
        let changed: Vec<u64> = changed
            .filter_map(|one| Some(one.1?.raft_group_id.0))
            .collect();
        self.route_changes
            .write()
            .apply_image(changed, image.revision);
        groups.update(image);
        self.drop_stale_hints(&groups);
    }

    /// Follows the images of the cache until `stop`.
    pub async fn apply_cached_images(
        self: Arc<Self>,
        cache: Arc<MetadataCache>,
        stop: CancellationToken,
    ) {
        let mut changed = cache.subscribe();
        loop {
            changed.mark_unchanged();
            self.apply_image(&cache.load().image);
            tokio::select! {
                _ = changed.changed() => {}
                () = stop.cancelled() => break,
            }
        }
        self.links.store(Arc::default());
    }

    pub fn link(&self, broker_id: BrokerId) -> Option<Arc<BrokerLink>> {
        self.links.load().get(&broker_id).cloned()
    }

    /// The leader according to the image or to a newer hint. If neither has one, a search for it begins.
    pub fn leader(&self, partition: &Partition) -> Option<LeaderHint> {
        let known = partition.leader.map(|broker_id| LeaderHint {
            broker_id,
            leader_epoch: partition.leader_epoch.0,
        });
        let hint = self
            .read_lock_hints()
            .get(&partition.raft_group_id.0)
            .copied();
        let leader = hint.filter(|hint| hint.is_newer_than(partition)).or(known);
        if leader.is_none() {
            self.start_leader_search(partition);
        }
        leader
    }

    /// The Raft groups whose leader or replicas may have changed since `cursor`, for a caller that routes by the image
    /// of `revision`. Returns `None` if any of them may have changed, or more than `count_max`.
    pub fn next_route_changes(
        &self,
        cursor: &mut RouteChangeCursor,
        revision: u64,
        count_max: usize,
    ) -> Option<Vec<u64>> {
        self.route_changes
            .read()
            .next_changes(cursor, revision, count_max)
    }

    /// Whether the broker was reported as a leader that the image does not show.
    pub fn has_leader_hint(&self, broker_id: BrokerId) -> bool {
        self.read_lock_hints()
            .values()
            .any(|hint| hint.broker_id == broker_id)
    }

    /// The broker that gets requests for a partition: its leader or, if that is
    /// unreachable, another replica. That one leads by now, or returns the new leader.
    pub fn target_link(&self, partition: &Partition) -> Option<Arc<BrokerLink>> {
        Some(self.route(partition)?.link)
    }

    /// Like `target_link`, with the leader epoch under which the broker leads.
    pub fn route(&self, partition: &Partition) -> Option<PartitionRoute> {
        let leader = self.leader(partition)?;
        let links = self.links.load();
        let link = links.get(&leader.broker_id).cloned();
        let to_leader = |link| PartitionRoute {
            link,
            leader_epoch: Some(leader.leader_epoch),
        };
        if link.as_ref().is_some_and(|link| link.is_usable()) {
            return link.map(to_leader);
        }
        let others: Vec<&Arc<BrokerLink>> = partition
            .replicas
            .iter()
            .filter(|replica| replica.broker_id != leader.broker_id)
            .filter_map(|replica| links.get(&replica.broker_id))
            .filter(|link| link.is_usable())
            .collect();
        if others.is_empty() {
            return link.map(to_leader);
        }
        let turn = self.fallback_turn.fetch_add(1, Ordering::Relaxed) % others.len();
        Some(PartitionRoute {
            link: others[turn].clone(),
            leader_epoch: None,
        })
    }

    /// The route to one broker, whether it leads or not. `None` if it has no replica, or is unreachable.
    pub fn route_to(&self, broker_id: BrokerId, partition: &Partition) -> Option<PartitionRoute> {
        let link = self.link(broker_id).filter(|link| link.is_usable())?;
        let leader = self.leader(partition);
        let own = leader.filter(|leader| leader.broker_id == broker_id);
        let has_replica = own.is_some() || partition.brokers().any(|id| id == broker_id);
        has_replica.then(|| PartitionRoute {
            link,
            leader_epoch: own.map(|leader| leader.leader_epoch),
        })
    }

    /// Links to all replicas, the leader first.
    pub fn replica_links(&self, partition: &Partition) -> Vec<Arc<BrokerLink>> {
        let links = self.links.load();
        let leader = self.leader(partition).map(|leader| leader.broker_id);
        let others = partition
            .replicas
            .iter()
            .map(|r| r.broker_id)
            .filter(|id| Some(*id) != leader);
        leader
            .into_iter()
            .chain(others)
            .filter_map(|id| links.get(&id).cloned())
            .collect()
    }

    /// Stores a leader that a broker reported, if it is newer than the known one.
    fn record_leader_hint(&self, raft_group_id: u64, leader: &v1::Leader) {
        let hint = LeaderHint {
            broker_id: BrokerId(leader.broker_id),
            leader_epoch: leader.leader_epoch,
        };
        if self
            .read_lock_hints()
            .get(&raft_group_id)
            .is_some_and(|known| known.leader_epoch >= hint.leader_epoch)
        {
            return;
        }
        let mut hints = self.hints.write();
        let known = hints.entry(raft_group_id).or_insert(hint);
        if hint.leader_epoch > known.leader_epoch {
            *known = hint;
        }
        drop(hints);
        // Most responses name the leader that the image shows. They do not wait while the router follows an image.
        let is_shown = self.groups.try_lock().is_some_and(|groups| {
            let partition = groups.partition(raft_group_id.into());
            partition.is_some_and(|partition| !hint.is_newer_than(partition))
        });
        if !is_shown {
            self.route_changes.write().add(raft_group_id);
        }
    }

    fn read_lock_hints(&self) -> parking_lot::RwLockReadGuard<'_, IdMap<u64, LeaderHint>> {
        self.hints.read()
    }

    /// Drops hints that are not newer than the image, and those of deleted partitions.
    fn drop_stale_hints(&self, groups: &RaftGroupIndex) {
        self.hints.write().retain(|group, hint| {
            let partition = groups.partition((*group).into());
            partition.is_some_and(|partition| hint.is_newer_than(partition))
        });
    }
}

#[cfg(test)]
mod tests {
    use chronik_types::epoch::LeaderEpoch;
    use chronik_types::id::RaftGroupId;
    use prometheus_client::registry::Registry;
    use tokio::task::yield_now;
    use tokio::time::{Duration, timeout};

    use super::window::InFlightWindow;
    use super::*;
    use crate::config::Limits;
    use crate::testing::{hint, live_broker, silent_broker};

    /// The first produce stream to this incarnation of the broker.
    pub(super) async fn link_to(
        router: &LeaderRouter,
        address: std::net::SocketAddr,
        incarnation: u128,
    ) -> Arc<BrokerStream<ProduceTraffic>> {
        let mut broker = live_broker(1, address.to_string());
        broker.incarnation_id = Uuid::from_u128(incarnation);
        let mut image = ClusterImage::default();
        image.brokers.insert(broker.broker_id, broker);
        router.apply_image(&image);
        let link = router.link(BrokerId(1)).unwrap();
        let opened = async {
            loop {
                match link.produce.bundle().await {
                    Ok(bundle) => return bundle.first.clone(),
                    Err(_) => yield_now().await,
                }
            }
        };
        timeout(Duration::from_secs(10), opened).await.unwrap()
    }

    pub(super) fn router() -> LeaderRouter {
        LeaderRouter::new(
            OwnCluster::default(),
            ShardRuntimes::default(),
            ControllerAvailability::default(),
            1 << 20,
            Metrics::new(&mut Registry::default()),
        )
    }

    fn partition(leader: Option<i32>, leader_epoch: i32) -> Partition {
        Partition {
            raft_group_id: RaftGroupId(7),
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(leader_epoch),
            ..Partition::default()
        }
    }

    #[test]
    fn only_a_higher_leader_epoch_replaces_a_known_leader() {
        let router = router();
        let leader = |p: &Partition| router.leader(p).map(|l| (l.broker_id.0, l.leader_epoch));
        assert_eq!(leader(&partition(Some(1), 3)), Some((1, 3)));
        router.record_leader_hint(7, &hint(2, 4));
        router.record_leader_hint(7, &hint(3, 2));
        assert_eq!(leader(&partition(Some(1), 3)), Some((2, 4)));
        assert_eq!(leader(&partition(Some(1), 5)), Some((1, 5)));
        assert_eq!(leader(&partition(None, 4)), Some((2, 4)));
    }

    #[tokio::test]
    async fn the_stream_of_a_new_link_is_not_taken_for_that_of_the_old_one() {
        let address = silent_broker().await;
        let router = router();
        let old = link_to(&router, address, 1).await;
        assert_ne!(link_to(&router, address, 2).await.number(), old.number());
    }

    #[tokio::test]
    async fn every_client_can_wait_for_records_of_the_same_broker() {
        let window = InFlightWindow::new(SMALL_REQUESTS_BYTES_MAX);
        let clients = Limits::default().max_connections;
        let mut polls = Vec::with_capacity(clients);
        let all = async {
            while polls.len() < clients {
                polls.push(window.acquire(100, Vec::new()).await.ok());
            }
        };
        let entered = timeout(Duration::from_secs(10), all).await;
        assert!(entered.is_ok(), "{} of {clients}", polls.len());
        assert!(polls.iter().all(Option::is_some));
    }

    #[test]
    fn a_reported_leader_is_listed_at_once_while_the_router_follows_an_image() {
        let (router, mut cursor) = (router(), RouteChangeCursor::default());
        assert_eq!(router.next_route_changes(&mut cursor, 0, 9), None);
        let (noted, done) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let _following = router.groups.lock();
            scope.spawn(|| {
                router.record_leader_hint(7, &hint(2, 4));
                noted.send(()).unwrap();
            });
            done.recv_timeout(Duration::from_secs(10)).unwrap();
        });
        assert_eq!(router.next_route_changes(&mut cursor, 0, 9), Some(vec![7]));
    }
}
