//! Groups of controllers in this process, and the clients that tests need.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::{ControllerListeners, RunningController, start_on_listeners};
use chronik_controller_core::controller::{ControllerHandle, ControllerRole};
use chronik_controller_metadata::config::{
    Config, ControllerAddress, RaftSettings, SecuritySettings,
};
use chronik_proto::v1::admin_client::AdminClient;
use chronik_proto::v1::sessions_client::SessionsClient;
use chronik_proto::v1::watch_client::WatchClient;
use chronik_proto::{uuid_bytes, v1};
use chronik_rest::console::ConsoleAssets;
use chronik_types::cluster_image::{ClusterImage, ImageChange};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};
use uuid::Uuid;

/// Longest wait for anything.
const LIMIT: Duration = Duration::from_secs(20);
/// Longer than any test, because most fake brokers send no heartbeats.
const SESSION_TIMEOUT_MS: u32 = 600_000;
/// Pause between two checks.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the result of `work`. Panics at the deadline and names what did not happen.
pub async fn within<T>(what: &str, work: impl Future<Output = T>) -> T {
    match tokio::time::timeout(LIMIT, work).await {
        Ok(value) => value,
        Err(_) => panic!("not within {LIMIT:?}: {what}"),
    }
}

/// Checks until there is a result: the one place that sleeps between two checks.
pub async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    };
    within(what, found).await
}

/// A group of controllers, each in its own folder.
pub struct Group {
    folder: TempDir,
    pub addresses: Vec<ControllerAddress>,
    controllers: Vec<Option<RunningController>>,
    /// Sockets of controllers that were never started.
    reserved: Vec<Option<ControllerListeners>>,
    /// Keep other tests off the ports of controllers that are down.
    _ports: Vec<TcpSocket>,
    pub session_timeout_ms: u32,
    pub raft: RaftSettings,
    pub security: SecuritySettings,
    pub bucket_url: Option<String>,
}

impl Group {
    /// Starts `count` controllers on free ports.
    pub async fn start(count: usize) -> Self {
        Self::start_with(count, SESSION_TIMEOUT_MS).await
    }

    pub async fn start_with(count: usize, session_timeout_ms: u32) -> Self {
        let mut group = Self::unstarted(count).await;
        group.session_timeout_ms = session_timeout_ms;
        // Start the last one first: the order must not matter.
        for index in (0..count).rev() {
            group.restart(index).await;
        }
        group
    }

    /// Chooses free ports for a group and starts none of its controllers.
    pub async fn unstarted(count: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut addresses = Vec::new();
        let (mut listeners, mut ports) = (Vec::new(), Vec::new());
        for id in (1..).take(count) {
            let (rpc, rest) = (hold_port(), hold_port());
            let pair = ControllerListeners {
                rpc: bind(rpc.local_addr().unwrap().port()).await,
                rest: bind(rest.local_addr().unwrap().port()).await,
            };
            ports.extend([rpc, rest]);
            addresses.push(ControllerAddress {
                id,
                rpc_address: pair.rpc.local_addr().unwrap().to_string(),
                rest_address: pair.rest.local_addr().unwrap().to_string(),
            });
            listeners.push(pair);
        }
        Self {
            folder,
            addresses,
            controllers: (0..count).map(|_| None).collect(),
            reserved: listeners.into_iter().map(Some).collect(),
            _ports: ports,
            session_timeout_ms: SESSION_TIMEOUT_MS,
            security: SecuritySettings::default(),
            bucket_url: None,
            raft: RaftSettings {
                snapshot_log_entries: 60,
                retained_log_entries: 10,
                ..RaftSettings::default()
            },
        }
    }

    pub fn config(&self, index: usize) -> Config {
        Config {
            controller_id: self.addresses[index].id,
            data_dir: self.folder.path().join(format!("controller-{index}")),
            controllers: self.addresses.clone(),
            session_timeout_ms: self.session_timeout_ms,
            session_heartbeat_interval_ms: self.session_timeout_ms / 6,
            raft: self.raft.clone(),
            security: self.security.clone(),
            bucket: chronik_tier::BucketConfig {
                url: self.bucket_url.clone(),
                ..Default::default()
            },
            bucket_interval_ms: 100,
            ..Config::default()
        }
    }

    pub async fn restart(&mut self, index: usize) {
        self.restart_with(index, self.config(index)).await;
    }

    pub async fn restart_with(&mut self, index: usize, config: Config) {
        assert!(self.controllers[index].is_none());
        let address = &self.addresses[index];
        let port = |address: &str| address.rsplit_once(':').unwrap().1.parse::<u16>().unwrap();
        let listeners = match self.reserved[index].take() {
            Some(listeners) => listeners,
            None => ControllerListeners {
                rpc: bind(port(&address.rpc_address)).await,
                rest: bind(port(&address.rest_address)).await,
            },
        };
        let running = start_on_listeners(config, listeners, ConsoleAssets::default())
            .await
            .unwrap();
        self.controllers[index] = Some(running);
    }

    pub async fn restart_all(&mut self) {
        for index in 0..self.controllers.len() {
            self.restart(index).await;
        }
    }

    pub async fn kill_all(&mut self) {
        for index in 0..self.controllers.len() {
            self.kill(index).await;
        }
    }

    pub async fn kill(&mut self, index: usize) {
        within("kill", self.controllers[index].take().unwrap().kill()).await;
    }

    /// Deletes the data of a controller that does not run.
    pub fn lose_disk(&self, index: usize) {
        assert!(self.controllers[index].is_none());
        std::fs::remove_dir_all(self.config(index).data_dir).unwrap();
    }

    pub async fn stop(&mut self, index: usize) {
        within("stop", self.controllers[index].take().unwrap().stop())
            .await
            .unwrap();
    }

    /// Waits until a controller ends by itself, and returns its error.
    pub async fn failure(&mut self, index: usize) -> String {
        let running = self.controllers[index].take().unwrap();
        let ended = within("a failure", running.run_until(Default::default())).await;
        format!("{:#}", ended.unwrap_err())
    }

    pub fn controller(&self, index: usize) -> &ControllerHandle {
        self.controllers[index].as_ref().unwrap().controller()
    }

    /// Waits until the group is as wanted.
    pub async fn until(&self, what: &str, mut wanted: impl FnMut(&Self) -> bool) {
        until(what, async || wanted(self).then_some(())).await;
    }

    /// Waits until a controller with a new disk is a voter.
    pub async fn until_settled(&self, index: usize) {
        let is_settled = |group: &Self| group.controller(index).node().is_fully_admitted();
        self.until("a vote for the new disk", is_settled).await;
    }

    /// Index of the leader, once all running controllers agree on it.
    pub async fn leader(&self) -> usize {
        let running = self.controllers.iter().flatten();
        let mut found = Vec::new();
        for controller in running {
            let mut roles = controller.controller().role().subscribe();
            loop {
                let known = roles.wait_for(|role| *role != ControllerRole::Waiting);
                let role = *within("a leader", known).await.unwrap();
                let id = match role {
                    ControllerRole::Leader => controller.controller().config().controller_id,
                    ControllerRole::Follower { leader } => leader,
                    ControllerRole::Waiting => unreachable!(),
                };
                let index = usize::try_from(id).unwrap() - 1;
                if self.controllers[index].is_some() {
                    found.push(index);
                    break;
                }
                // This controller still regards a killed one as the leader.
                within("a new leader", roles.changed()).await.unwrap();
            }
        }
        let last = *found.last().unwrap();
        let mut roles = self.controller(last).role().subscribe();
        within(
            "the leader",
            roles.wait_for(|role| *role == ControllerRole::Leader),
        )
        .await
        .unwrap();
        last
    }

    pub fn follower_of(&self, leader: usize) -> usize {
        (0..self.controllers.len())
            .find(|index| *index != leader && self.controllers[*index].is_some())
            .unwrap()
    }

    pub fn channel(&self, index: usize) -> Channel {
        let address = &self.addresses[index].rpc_address;
        Endpoint::from_shared(format!("http://{address}"))
            .unwrap()
            .connect_lazy()
    }

    pub fn admin(&self, index: usize) -> AdminClient<Channel> {
        AdminClient::new(self.channel(index))
    }

    pub fn sessions(&self, index: usize) -> SessionsClient<Channel> {
        SessionsClient::new(self.channel(index))
    }

    /// Creates a topic for which no broker reports a leader.
    pub async fn create_leaderless(&self, index: usize, topic: v1::NewTopic) {
        let created = create(&mut self.admin(index), vec![topic], 0).await;
        assert_eq!(created[0].error(), v1::AdminError::TimedOut, "{created:?}");
    }

    /// Returns the first id.
    pub async fn allocate_producer_ids(&self, index: usize, count: u32) -> i64 {
        let request = v1::AllocateProducerIdsRequest { count };
        let response = self.admin(index).allocate_producer_ids(request).await;
        response.unwrap().into_inner().first
    }

    /// The whole response of a controller's REST port, with status line and headers.
    pub async fn http_get(&self, index: usize, path: &str) -> String {
        let address = &self.addresses[index].rest_address;
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Waits until the image of a controller is as wanted.
    pub async fn image(
        &self,
        index: usize,
        what: &str,
        wanted: impl FnMut(&Arc<ClusterImage>) -> bool,
    ) -> Arc<ClusterImage> {
        let mut images = self.controller(index).feed().subscribe();
        within(what, images.wait_for(wanted)).await.unwrap().clone()
    }
}

pub async fn free_listeners() -> ControllerListeners {
    ControllerListeners {
        rpc: bind(0).await,
        rest: bind(0).await,
    }
}

/// Takes a free port without listening on it. Linux lets one listener at a time share it, because both reuse addresses.
fn hold_port() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    socket
}

async fn bind(port: u16) -> TcpListener {
    TcpListener::bind(("127.0.0.1", port)).await.unwrap()
}

/// A broker as the controllers see it: registers, and reports that it leads the partitions assigned to it.
#[derive(Clone)]
pub struct FakeBroker {
    pub broker_id: i32,
    pub broker_epoch: u64,
    pub sessions: SessionsClient<Channel>,
}

impl FakeBroker {
    pub async fn register(group: &Group, index: usize, broker_id: i32) -> Self {
        let mut sessions = group.sessions(index);
        let request = registration(broker_id, Uuid::new_v4(), Uuid::from_u128(9));
        let response = within("register", sessions.register_broker(request))
            .await
            .unwrap();
        let broker_epoch = response.into_inner().broker_epoch;
        Self {
            broker_id,
            broker_epoch,
            sessions,
        }
    }

    pub async fn heartbeat(&mut self) -> bool {
        let request = heartbeat(self.broker_id, self.broker_epoch, 0);
        within("heartbeat", self.sessions.broker_heartbeat(request))
            .await
            .unwrap()
            .into_inner()
            .fenced
    }

    /// Heartbeats until dropped.
    pub async fn live(&mut self, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        loop {
            ticks.tick().await;
            let request = heartbeat(self.broker_id, self.broker_epoch, 0);
            // The controller may be down for a moment.
            let _ = self.sessions.broker_heartbeat(request).await;
        }
    }

    pub async fn report(
        &mut self,
        reports: Vec<v1::PartitionReport>,
    ) -> v1::ReportPartitionsResponse {
        let request = v1::ReportPartitionsRequest {
            broker_id: self.broker_id,
            broker_epoch: self.broker_epoch,
            reports,
            ..Default::default()
        };
        within("report", self.sessions.report_partitions(request))
            .await
            .unwrap()
            .into_inner()
    }

    /// Reports, for ever, that it leads every partition that prefers it as leader.
    pub async fn lead_all(&mut self, mut images: tokio::sync::watch::Receiver<Arc<ClusterImage>>) {
        loop {
            let reports: Vec<_> = images
                .borrow_and_update()
                .topics
                .values()
                .flat_map(|topic| &topic.partitions)
                .filter(|p| p.leader.is_none() && p.replicas[0].broker_id.0 == self.broker_id)
                .map(|p| report(p, p.leader_epoch.0 + 1, p.partition_epoch.0))
                .collect();
            if !reports.is_empty() {
                self.report(reports).await;
            }
            if images.changed().await.is_err() {
                return;
            }
        }
    }
}

/// A report that all replicas have caught up.
pub fn report(
    partition: &chronik_types::cluster_image::Partition,
    leader_epoch: i32,
    partition_epoch: i32,
) -> v1::PartitionReport {
    v1::PartitionReport {
        raft_group_id: partition.raft_group_id.0,
        leader_epoch,
        partition_epoch,
        replicas: partition
            .replicas
            .iter()
            .map(|replica| v1::ReplicaProgress {
                broker_id: replica.broker_id.0,
                state: v1::replica_progress::State::CaughtUp.into(),
            })
            .collect(),
        voters: Vec::new(),
    }
}

pub const LEVEL_MAX: u32 = chronik_types::cluster_level::ClusterLevel::TOP.0;

pub fn registration(
    broker_id: i32,
    incarnation_id: Uuid,
    storage_id: Uuid,
) -> v1::RegisterBrokerRequest {
    v1::RegisterBrokerRequest {
        broker_id,
        incarnation_id: uuid_bytes(incarnation_id),
        rpc_address: refusing_address(),
        storage_id: uuid_bytes(storage_id),
        level_max: LEVEL_MAX,
        ..Default::default()
    }
}

/// The registration of a broker whose process and data folder stay the same.
pub fn registration_with(broker_id: i32, transaction_version: u32) -> v1::RegisterBrokerRequest {
    let id = Uuid::from_u128(broker_id.unsigned_abs().into());
    v1::RegisterBrokerRequest {
        transaction_version,
        ..registration(broker_id, id, id)
    }
}

pub fn heartbeat(
    broker_id: i32,
    broker_epoch: u64,
    transaction_version: u32,
) -> v1::BrokerHeartbeatRequest {
    v1::BrokerHeartbeatRequest {
        broker_id,
        broker_epoch,
        transaction_version,
        level_max: LEVEL_MAX,
        ..Default::default()
    }
}

pub fn new_topic(name: &str, partition_count: i32, replication_factor: i32) -> v1::NewTopic {
    v1::NewTopic {
        name: name.to_owned(),
        partition_count,
        replication_factor,
        ..Default::default()
    }
}

pub async fn create(
    admin: &mut AdminClient<Channel>,
    topics: Vec<v1::NewTopic>,
    timeout_ms: u32,
) -> Vec<v1::CreatedTopic> {
    let request = v1::CreateTopicsRequest {
        topics,
        timeout_ms,
        validate_only: false,
    };
    within("create topics", admin.create_topics(request))
        .await
        .unwrap()
        .into_inner()
        .topics
}

/// A watcher that keeps its own image.
pub struct Watcher {
    stream: Streaming<v1::WatchEvent>,
    pub image: ClusterImage,
    pub full_image_count: usize,
}

impl Watcher {
    pub async fn open(channel: Channel, image: ClusterImage) -> Self {
        let request = v1::WatchRequest {
            from_revision: image.revision,
            cluster_id: image.cluster_id.clone(),
            with_credentials: false,
            leadership: uuid_bytes(image.leadership_id_at_revision(image.revision)),
        };
        let stream = within("watch", WatchClient::new(channel).watch_image(request)).await;
        Self {
            stream: stream.unwrap().into_inner(),
            image,
            full_image_count: 0,
        }
    }

    /// Reads events until the image is as wanted.
    pub async fn until(&mut self, what: &str, wanted: impl Fn(&ClusterImage) -> bool) {
        while !wanted(&self.image) {
            let event = within(what, self.stream.message()).await.unwrap().unwrap();
            if let Some(delta) = event.decode_delta().unwrap() {
                assert_eq!(delta.base_revision, self.image.revision, "no gap");
                let change: ImageChange = delta.change.unwrap().try_into().unwrap();
                assert!(change.revision > self.image.revision);
                self.image.apply(change);
            } else {
                self.image = chronik_proto::decode_image(event.image.unwrap()).unwrap();
                self.full_image_count += 1;
            }
        }
    }
}

/// The address of the brokers that tests register: a port that this process holds, but does not listen on.
pub fn refusing_address() -> String {
    static SOCKET: std::sync::LazyLock<TcpSocket> = std::sync::LazyLock::new(|| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        socket
    });
    SOCKET.local_addr().unwrap().to_string()
}
