//! The composition root: creates, starts and stops every part of the broker.
//!
//! Invariant: the replicas found on disk run before the first message of a peer is read. At shutdown, leadership is
//! handed over before anything else stops, and the storage is closed last.

mod floor;
mod parts;
mod settings;
pub(crate) mod storage;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use chronik_broker_core::controller_client::BrokerControllerClient;
use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::disk::file_system::FileSystems;
use chronik_broker_replication::leadership::{SuccessorFinder, hand_over_all};
use chronik_broker_replication::peers::{PeerConnector, PeerTransport};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_client::SessionThread;
use chronik_coordinator::consumer_group::GroupCoordinators;
use chronik_coordinator::runtime::CoordinatorResources;
use chronik_coordinator::transactions::TransactionCoordinators;
use chronik_service::http::{ServedMetrics, ServiceReadiness, serve_http};
use chronik_service::http_guard::HttpGuard;
use chronik_service::shards::{ShardRuntimes, ShardThreads};
use chronik_storage::{Disk, RealDisk, Storage};
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::parts::BrokerComponents;
use crate::config::Config;

const REPORT_SHUTTING_DOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the remaining tasks may take to end at shutdown.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Replicas stopped at the same time.
const PARALLEL_MAX: usize = 64;
const RECOVERING: &str = "recovering the data folder";

/// A running broker.
pub struct RunningBroker {
    pub broker_id: BrokerId,
    /// Address of the gRPC server.
    pub rpc_address: SocketAddr,
    /// Address of `/metrics`, `/healthz` and `/readyz`.
    pub http_address: SocketAddr,
    data_dir: PathBuf,
    shutdown_transfer_timeout: Duration,
    storage: Storage,
    replicas: ReplicaRegistry,
    client: BrokerControllerClient,
    peers: PeerTransport,
    groups: Arc<GroupCoordinators>,
    transactions: Arc<TransactionCoordinators>,
    coordinator_resources: CoordinatorResources,
    health: ServiceReadiness,
    draining: watch::Sender<bool>,
    /// Ends everything but the gRPC and HTTP servers.
    stop: CancellationToken,
    /// Ends the gRPC and HTTP servers.
    stop_rpc: CancellationToken,
    tasks: JoinSet<anyhow::Result<&'static str>>,
    _threads: (SessionThread, ShardThreads),
}

/// The network and the disk that a broker runs on. Tests replace them.
pub struct BrokerEnvironment {
    /// `None` connects over gRPC.
    pub connector: Option<Arc<dyn PeerConnector>>,
    pub disk: Arc<dyn Disk>,
}

impl Default for BrokerEnvironment {
    fn default() -> Self {
        BrokerEnvironment {
            connector: None,
            disk: Arc::new(RealDisk),
        }
    }
}

/// Like `start`, for tests, which stop no broker while it starts.
pub fn start_with_environment(
    config: Config,
    environment: BrokerEnvironment,
) -> BoxFuture<'static, anyhow::Result<RunningBroker>> {
    let started = start(config, environment, CancellationToken::new());
    Box::pin(async move { started.await?.context("the start was stopped") })
}

/// Starts a broker. It serves the replicas on its disk immediately, and registers as soon as a controller responds.
/// Only a folder below the floor waits for a controller; the result is `None` if `stop` ends that wait. The future is
/// boxed, so that it is compiled with this crate, not with its callers.
pub(crate) fn start(
    config: Config,
    environment: BrokerEnvironment,
    stop: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<Option<RunningBroker>>> {
    Box::pin(start_parts(config, environment, stop))
}

async fn start_parts(
    config: Config,
    environment: BrokerEnvironment,
    stop: CancellationToken,
) -> anyhow::Result<Option<RunningBroker>> {
    config.validate().map_err(anyhow::Error::msg)?;
    let tls = config.load_tls()?;
    // 1. Bind the ports first, so that a second process on the same machine fails before it changes anything.
    let rpc_listener = bind(config.rpc_listen, "rpc-listen").await?;
    let http_listener = bind(config.http_listen, "http-listen").await?;
    let rpc_address = rpc_listener.local_addr()?;
    let http_address = http_listener.local_addr()?;
    // 2. Serve HTTP, so that a liveness probe does not end a long recovery.
    let (health, metrics) = (ServiceReadiness::new(), ServedMetrics::default());
    health.set_ready(false, RECOVERING);
    let stop_rpc = CancellationToken::new();
    let mut tasks = JoinSet::new();
    let guard = HttpGuard::new(&config.telemetry, http_address)?
        .with_advertised_hosts(&config.rpc_advertised)
        .closing_metrics_if(tls.is_required());
    let http = serve_http(
        http_listener,
        metrics.clone(),
        health.clone(),
        guard,
        tls.http.clone(),
        stop_rpc.clone(),
    );
    tasks.spawn(named_task("http server", Box::pin(http)));
    let reloads = tls.clone().run_certificate_reloader(stop_rpc.clone());
    tasks.spawn(named_task("TLS reload", Box::pin(reloads)));
    // 3. If the folder is of an older release, wait until the controllers have reached the floor.
    tokio::select! {
        biased;
        raised = floor::raise_folder_to_floor(&config, &tls, &health) => raised?,
        () = stop.cancelled() => return Ok(None),
    }
    health.set_ready(false, RECOVERING);
    // 4. Open the storage, load the saved image, create the transport.
    let (shards, threads) =
        ShardRuntimes::start(config.shard_count()).context("cannot start threads")?;
    let file_systems = FileSystems::detect_and_warn(&config.data_dir, config.wal_dir.as_deref());
    let session = SessionThread::start(&shards).context("cannot start threads")?;
    let mut parts =
        BrokerComponents::open(&config, rpc_address, environment, tls, &shards, &session).await?;
    // 5. Open the replicas found on disk.
    let saved = parts.client.view().borrow().clone();
    parts.reconciler.reconcile(&saved).await;
    // 6. Start all other tasks. A task that ends unexpectedly stops the process.
    let draining = watch::Sender::new(false);
    let server = parts.rpc_server(
        &config,
        rpc_listener,
        file_systems,
        shards,
        stop_rpc.clone(),
    );
    tasks.spawn(named_task("gRPC server", server));
    metrics.set(std::mem::take(&mut parts.registry));
    let readiness = parts.readiness_monitor(health.clone(), draining.subscribe());
    tasks.spawn(named_task("readiness", readiness.run(parts.stop.clone())));
    tasks.spawn(named_task(
        "observer",
        parts.observer().run(parts.stop.clone()),
    ));
    let coordinator_resources = parts.coordinator_resources.clone();
    let running = parts.spawn_workers(&config, &draining, &mut tasks);
    running.client.start();
    let broker_id = config.broker_id;
    info!(broker_id, %rpc_address, %http_address, "broker started");
    Ok(Some(RunningBroker {
        broker_id: BrokerId(broker_id),
        rpc_address,
        http_address,
        data_dir: config.data_dir.clone(),
        shutdown_transfer_timeout: Duration::from_millis(
            config.replication.shutdown_transfer_timeout_ms,
        ),
        storage: running.storage,
        replicas: running.replicas,
        client: running.client,
        peers: running.peers,
        groups: running.groups,
        transactions: running.transactions,
        coordinator_resources,
        health,
        draining,
        stop: running.stop,
        stop_rpc,
        tasks,
        _threads: (session, threads),
    }))
}

impl RunningBroker {
    /// Runs until `stop` is cancelled, then shuts down cleanly. If something fails, it stops at once with an error.
    pub async fn run_until(self, stop: CancellationToken) -> anyhow::Result<()> {
        let coordinator_resources = self.coordinator_resources.clone();
        let outcome = self.serve_until_stop_or_failure(stop).await;
        coordinator_resources.close().await;
        outcome
    }

    async fn serve_until_stop_or_failure(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let (failed, cloned) = (
            self.storage.wait_for_failure(),
            self.client.clone_detection_token(),
        );
        let resumed = self.peers.folder().memory_clone_token();
        let cloned = cloned.run_until_cancelled(resumed.cancelled());
        let unsupported = self.client.wait_for_unsupported_level();
        tokio::select! {
            () = stop.cancelled() => self.shut_down().await,
            why = failed => {
                // What is on the disk is unknown now: stop at once and write nothing more.
                self.health.set_ready(false, "the storage failed");
                self.abort();
                Err(anyhow::Error::new(why).context("the storage failed, the broker must stop"))
            }
            error = unsupported => {
                self.abort();
                Err(error.into())
            }
            _ = cloned => {
                // This broker and its clone would both lead the partitions that have one replica, and acknowledge
                // different records.
                self.abort();
                Err(chronik_broker_replication::disk::folder_owner::mark_cloned(&self.data_dir, self.broker_id))
            }
            ended = self.tasks.join_next() => {
                self.abort();
                let name = ended.context("no task is left")?.context("a task panicked")??;
                anyhow::bail!("{name} ended unexpectedly")
            }
        }
    }

    /// Stops all work abruptly, as a crash would, but keeps the process. Also for tests of recovery.
    pub fn abort(&mut self) {
        self.storage.keep_unfinished_copies_on_drop();
        self.stop.cancel();
        self.stop_rpc.cancel();
        self.tasks.abort_all();
    }

    /// For tests, which look into a running broker.
    pub fn replicas(&self) -> &ReplicaRegistry {
        &self.replicas
    }

    pub fn peers(&self) -> &PeerTransport {
        &self.peers
    }

    async fn shut_down(mut self) -> anyhow::Result<()> {
        // 1. Take over no more partitions, and report the shutdown to the controllers.
        self.draining.send_replace(true);
        self.health.set_ready(false, "shutting down");
        if !self
            .client
            .report_shutting_down(REPORT_SHUTTING_DOWN_TIMEOUT)
            .await
        {
            warn!("broker shutdown: no controller accepted the report in time");
        }
        // 2. Hand leadership over to followers that have the whole log.
        self.hand_over_led_partitions().await;
        // 3. Stop requests, then coordinators, then Raft. Copies in progress resume after the next start.
        self.storage.keep_unfinished_copies_on_drop();
        self.stop_rpc.cancel();
        self.stop.cancel();
        let tasks = async { while self.tasks.join_next().await.is_some() {} };
        let parts = async {
            self.groups.shutdown().await;
            self.transactions.shutdown().await;
            self.client.wait_until_stopped().await;
            self.peers.wait_until_stopped().await;
        };
        let ended = timeout(TASKS_TIMEOUT, futures::future::join(tasks, parts));
        if ended.await.is_err() {
            warn!("broker shutdown: some tasks did not end in time");
            self.tasks.abort_all();
        }
        let all = self.replicas.all();
        futures::stream::iter(&all)
            .for_each_concurrent(PARALLEL_MAX, |(_, replica)| replica.shutdown())
            .await;
        // 4. Flush everything to disk, so that the next start replays almost nothing.
        let storage = self.storage.clone();
        blocking::spawn(move || storage.close())
            .await?
            .context("closing storage")
    }

    async fn hand_over_led_partitions(&self) {
        let image = self.client.view().borrow().image.clone();
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        let in_sync: HashMap<RaftGroupId, &Vec<BrokerId>> = partitions
            .map(|partition| (partition.raft_group_id, &partition.isr))
            .collect();
        let led = self
            .replicas
            .all()
            .into_iter()
            .filter(|(_, replica)| replica.watch_leadership().borrow().is_leader)
            .map(|(group, replica)| {
                let isr = in_sync.get(&group).map(|isr| isr.to_vec());
                (replica, isr.unwrap_or_default())
            })
            .collect();
        let successors = SuccessorFinder {
            links: self.peers.watch_links(),
            view: self.client.view(),
        };
        let partitions = hand_over_all(led, &successors, self.shutdown_transfer_timeout).await;
        if partitions > 0 && !successors.are_peers_stopping() {
            warn!(partitions, "broker stops while still leading partitions");
        }
    }
}

/// Takes a boxed future, so that all tasks are of one type.
async fn named_task(
    name: &'static str,
    work: BoxFuture<'static, ()>,
) -> anyhow::Result<&'static str> {
    work.await;
    Ok(name)
}

async fn bind(address: SocketAddr, setting: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen on {address}; check {setting}"))
}
