//! Creates the components of the broker from its config.
//!
//! Invariant: `open` starts nothing but the storage. Components reach each other only through the handles and channels
//! that they are given here.

mod workers;

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use arc_swap::ArcSwap;
use chronik_broker_core::controller_client::{
    BrokerClientOptions, BrokerControllerClient, BrokerRegistration, HeldLogs,
};
use chronik_broker_core::gauges::ReplicaGauges;
use chronik_broker_core::maintenance::log_life::COMPACTIONS_MAX;
use chronik_broker_core::observer::ClusterObserver;
use chronik_broker_core::readiness::ReadinessMonitor;
use chronik_broker_core::reconcile::{ReplicaReconciler, ReplicaReconcilerOptions};
use chronik_broker_core::rpc::health::BrokerHealthService;
use chronik_broker_core::rpc::holdings::HoldingsService;
use chronik_broker_core::rpc::routes::{ControlServices, control_routes};
use chronik_broker_core::share::{SharePartitionRegistry, ShareService};
use chronik_broker_dead_letters::{DeadLetterMetrics, DeadLetterProducer};
use chronik_broker_mirror::{BrokerMirrorFeature, MirrorSupervisorOptions};
use chronik_broker_replication::disk::file_system::FileSystems;
use chronik_broker_replication::disk::folder_watch::FolderWatch;
use chronik_broker_replication::disk::watch::DiskWatch;
use chronik_broker_replication::leadership::GroupEvent;
use chronik_broker_replication::memory::MemoryPools;
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::peers::{
    CampaignRequest, GrpcPeerConnector, LogCopyRequest, PeerTransport, PeerTransportOptions,
};
use chronik_broker_replication::replica::ReplicaDependencies;
use chronik_broker_replication::replica::raft::shard::ShardLoops;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::rpc::data::DataService;
use chronik_broker_replication::rpc::{self, BrokerServerOptions};
use chronik_broker_replication::throttle::ReplicationThrottle;
use chronik_broker_retention_hold::{HoldOptions, RetentionHolds};
use chronik_broker_tier::{TierOptions, TieredStorage};
use chronik_client::names::NameResolver;
use chronik_client::rpc::BrokerChannels;
use chronik_client::{SecurityReporter, SessionThread};
use chronik_coordinator::consumer_group::GroupCoordinators;
use chronik_coordinator::runtime::CoordinatorResources;
use chronik_coordinator::transactions::TransactionCoordinators;
use chronik_coordinator::transactions::markers::GrpcMarkerTransport;
use chronik_service::http::ServiceReadiness;
use chronik_service::memory::MemoryMeter;
use chronik_service::shards::ShardRuntimes;
use chronik_service::tls::ProcessTls;
use chronik_storage::{Storage, ThreadPool, ThreadPriority};
use chronik_tier::bucket::{Bucket, BucketRequestCounters};
use chronik_types::broker_config::LEADER_THROTTLED_RATE;
use chronik_types::cluster_image::ClusterImage;
use chronik_types::id::{BrokerId, RaftGroupId};
use futures::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::storage::open_storage;
use crate::config::Config;
use crate::process::BrokerEnvironment;

/// Queued requests to copy a leader's log. Leaders repeat those that do not fit.
const COPY_REQUESTS_MAX: usize = 1024;

/// Threads that write and verify copied segments.
const COPY_THREADS: usize = 3;

/// The parts of a broker before its workers run.
pub(super) struct BrokerComponents {
    broker_id: BrokerId,
    incarnation: Uuid,
    pub(super) stop: CancellationToken,
    storage: Storage,
    pub(super) client: BrokerControllerClient,
    pub(super) registry: Registry,
    memory: MemoryPools,
    meter: MemoryMeter,
    metrics: BrokerMetrics,
    pub(super) replicas: ReplicaRegistry,
    pub(super) peers: PeerTransport,
    campaign_requests: mpsc::Receiver<CampaignRequest>,
    group_events: mpsc::UnboundedReceiver<GroupEvent>,
    copy_requests: mpsc::Receiver<LogCopyRequest>,
    copy_pool: ThreadPool,
    compaction_pool: ThreadPool,
    disk_watch: Option<DiskWatch>,
    folder_watch: FolderWatch,
    maintenance_requests: mpsc::UnboundedReceiver<RaftGroupId>,
    missing: watch::Sender<usize>,
    pub(super) reconciler: ReplicaReconciler,
    image: Arc<ArcSwap<ClusterImage>>,
    pub(super) coordinator_resources: CoordinatorResources,
    groups: Arc<GroupCoordinators>,
    shares: Arc<SharePartitionRegistry>,
    holds: Arc<RetentionHolds>,
    tier: TieredStorage,
    mirrors: BrokerMirrorFeature,
    pub(super) transactions: Arc<TransactionCoordinators>,
}

impl BrokerComponents {
    pub(super) async fn open(
        config: &Config,
        rpc_address: SocketAddr,
        environment: BrokerEnvironment,
        tls: ProcessTls,
        shards: &ShardRuntimes,
        session: &SessionThread,
    ) -> anyhow::Result<BrokerComponents> {
        let memory = config.memory_pools();
        let storage = open_storage(config, &memory, environment.disk).await?;
        let stop = CancellationToken::new();
        let broker_id = BrokerId(config.broker_id);
        chronik_broker_replication::disk::folder_owner::claim_folder(
            &config.data_dir,
            broker_id,
            !storage.group_ids().is_empty(),
        )?;
        let incarnation =
            chronik_broker_replication::disk::folder_owner::new_incarnation_id(&config.data_dir);
        let folder_watch = FolderWatch::open(&config.data_dir, storage.clone(), incarnation)?;
        let replicas = ReplicaRegistry::default();
        let held = {
            let (storage, replicas) = (storage.clone(), replicas.clone());
            HeldLogs::new(move || {
                let incarnation = |group| Some(replicas.get(group)?.replica_id().incarnation);
                let groups = storage.group_ids().into_iter();
                groups.map(|group| (group, incarnation(group))).collect()
            })
        };
        let mut security = SecurityReporter::new(&tls, &config.telemetry);
        security.fixed.has_plaintext_bucket = config.bucket.is_plaintext();
        let client_options = BrokerClientOptions {
            registration: BrokerRegistration {
                broker_id,
                incarnation_id: incarnation,
                rpc_address: config
                    .rpc_advertised
                    .clone()
                    .unwrap_or(rpc_address.to_string()),
                rpc_ip: config.rpc_advertised_ip,
                rack: config.rack.clone(),
                storage_id: storage.storage_id(),
            },
            controllers: config.controllers.clone(),
            names: NameResolver::new(&config.name_servers),
            data_dir: config.data_dir.clone(),
            level: storage.cluster_level().clone(),
            held_logs: held,
            security,
            tls: tls.clone(),
            stop: stop.clone(),
        };
        let client = BrokerControllerClient::open(client_options, session)?;
        client.cluster().limit_http2_windows(memory.budget);
        let mut registry = Registry::default();
        tls.register_metrics(&mut registry, Vec::new());
        client
            .cluster()
            .name_resolver()
            .register_metrics(&mut registry);
        shards.register_metrics(&mut registry);
        let metrics = BrokerMetrics::register(&mut registry);
        metrics.install_wal_observer(&storage);
        chronik_broker_replication::metrics::disks::register_disk_metrics(
            &mut registry,
            storage.clone(),
        );
        let (copy_request_sender, copy_requests) = mpsc::channel(COPY_REQUESTS_MAX);
        let disk_watch = disk_watch(config, &storage, &metrics);
        let is_disk_stuck = match &disk_watch {
            Some(watch) => watch.watch_stuck(),
            None => watch::channel(false).1,
        };
        let peers_options = PeerTransportOptions {
            broker_id,
            incarnation,
            timing: config.replication.link_timing(),
            groups: Arc::new(replicas.downgrade()),
            copy_requests: copy_request_sender,
            metrics: metrics.clone(),
            link_bytes: memory.link_bytes,
            fill_throttle: ReplicationThrottle::new(
                None,
                client.view(),
                broker_id,
                LEADER_THROTTLED_RATE,
            ),
            is_disk_stuck,
            stop: stop.clone(),
        };
        let connector = environment
            .connector
            .unwrap_or_else(|| Arc::new(GrpcPeerConnector(client.cluster(), shards.clone())));
        let (peers, campaign_requests) =
            PeerTransport::with_connector(peers_options, connector, folder_watch.folder());
        let (maintenance_sender, maintenance_requests) = mpsc::unbounded_channel();
        let (groups_sender, group_events) = mpsc::unbounded_channel();
        let missing = watch::Sender::new(0);
        let image = Arc::new(ArcSwap::new(client.view().borrow().image.clone()));
        let series_max = config.telemetry.metrics_series_max;
        let gauges = ReplicaGauges {
            replicas: replicas.downgrade(),
            peers: peers.clone(),
            image: image.clone(),
            traffic: metrics.traffic.clone(),
            series_max,
        };
        gauges.register(&mut registry);
        let retention_interval = Duration::from_millis(config.log.retention_check_interval_ms);
        let hold_options = HoldOptions {
            broker_id,
            replicas: &replicas,
            image: image.clone(),
            client: &client,
            retention_runs: metrics.retention_runs.clone(),
        };
        let holds = RetentionHolds::new(hold_options, &mut registry);
        let tier_options = TierOptions {
            broker_id,
            incarnation_id: incarnation,
            bucket: Bucket::open(
                &config.bucket,
                BucketRequestCounters::default(),
                storage.cluster_level().clone(),
            )
            .context("cannot start threads")?,
            settings: config.tier.clone(),
            retention_interval,
            hold: holds.clone(),
            cache_bytes: memory.tier_cache_bytes,
            uploads_max: memory.uploads_max,
            replicas: replicas.clone(),
            image: image.clone(),
            peers: Arc::new(BrokerChannels::new(client.cluster())),
            retention_runs: metrics.retention_runs.clone(),
            metrics_series_max: series_max,
        };
        let tier =
            TieredStorage::open(tier_options, &mut registry).context("cannot start threads")?;
        let meter = memory.clone().register_metrics(
            &mut registry,
            storage.clone(),
            tier.cached_bytes_gauge(),
        );
        let reconcile_options = ReplicaReconcilerOptions {
            broker_id,
            incarnation,
            storage: storage.clone(),
            replicas: replicas.clone(),
            peers: peers.clone(),
            timing: config.replication.raft_timing(),
            rpc_address: client.registration().rpc_address.clone(),
            saved_image: client.saved_image().clone(),
            traces: client.traces().clone(),
            acted_revision: client.acted_revision(),
            group_events: groups_sender,
            dependencies: ReplicaDependencies {
                peer_disks: Some(peers.peer_disks()),
                shards: shards.clone(),
                loops: ShardLoops::default(),
                maintenance_requests: Some(maintenance_sender),
                copy_from_bytes: config.log.raft_keep_bytes,
                replay_memory: memory.replay.clone(),
                producer_memory: memory.producers.clone(),
                log_waits: memory.log_waits.clone(),
                tier_reads: tier.reader(),
                metrics: metrics.raft.clone(),
                traffic: metrics.traffic.clone(),
                election_latency: Arc::default(),
                is_other_registered: watch::Sender::new(false),
                contradicted: watch::Sender::default(),
                new_remnants: watch::Sender::default(),
                active_memory: memory.replicas.clone(),
            },
            tier: tier.for_unused_logs(),
            data_dir: config.data_dir.clone(),
            logs_kept: metrics.logs_kept.clone(),
            forced_recoveries: metrics.forced_recoveries.clone(),
            missing: missing.clone(),
            stop: stop.clone(),
        };
        let reconciler = ReplicaReconciler::new(reconcile_options)?;
        let coordinator_resources = CoordinatorResources::new(shards.clone(), memory.loads.clone());
        let groups = Arc::new(GroupCoordinators::new(
            config.consumer_groups.clone(),
            coordinator_resources.clone(),
            stop.child_token(),
        ));
        let shares = SharePartitionRegistry::new(
            client.cluster(),
            replicas.clone(),
            image.clone(),
            reconciler.earlier_images(),
            config.consumer_groups.clone(),
            metrics.share_records_given_up.clone(),
            stop.child_token(),
        );
        let dead_letter_metrics = DeadLetterMetrics::register(&mut registry);
        shares.set_dead_letter_writer(Box::new(DeadLetterProducer::new(
            image.clone(),
            client.clone(),
            dead_letter_metrics,
        )));
        let transactions = Arc::new(TransactionCoordinators::new(
            config.transactions.clone(),
            image.clone(),
            Arc::new(GrpcMarkerTransport::new(client.cluster())),
            coordinator_resources.clone(),
            stop.child_token(),
        ));
        let mirror_options = MirrorSupervisorOptions {
            broker_id,
            settings: config.mirror.clone(),
            credentials: config.mirror_credentials.clone(),
            replicas: replicas.clone(),
            memory: memory.mirror.clone(),
        };
        let mirrors = BrokerMirrorFeature::new(mirror_options, &mut registry);
        Ok(BrokerComponents {
            broker_id,
            incarnation,
            stop,
            storage,
            client,
            registry,
            memory,
            meter,
            metrics,
            replicas,
            peers,
            campaign_requests,
            group_events,
            copy_requests,
            copy_pool: ThreadPool::new("copy", COPY_THREADS, Some(ThreadPriority::Low))
                .context("cannot start threads")?,
            compaction_pool: ThreadPool::new(
                "compaction",
                COMPACTIONS_MAX,
                Some(ThreadPriority::Low),
            )
            .context("cannot start threads")?,
            disk_watch,
            folder_watch,
            maintenance_requests,
            missing,
            reconciler,
            image,
            coordinator_resources,
            groups,
            shares,
            holds,
            tier,
            mirrors,
            transactions,
        })
    }

    /// The gRPC server, with the services of the core and of the features.
    pub(super) fn rpc_server(
        &self,
        config: &Config,
        listener: TcpListener,
        file_systems: FileSystems,
        shards: ShardRuntimes,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let routes = control_routes(ControlServices {
            replicas: &self.replicas,
            groups: &self.groups,
            transactions: &self.transactions,
            storage: &self.storage,
            metrics: &self.metrics,
            memory: &self.memory,
            holdings: HoldingsService {
                view: self.client.view(),
                reconciler: self.reconciler.request_sender(),
                storage: self.storage.clone(),
            },
            file_systems,
            settings: super::settings::settings_service(config),
            health: self.health_service(),
            total_bytes: chronik_broker_tier::partition_total_bytes,
        });
        let routes = self.mirrors.add_service(routes);
        let routes = self.tier.add_service(routes);
        let data = DataService::new(
            self.replicas.clone(),
            self.peers.watch_links(),
            self.storage.clone(),
            config.data_dir.clone(),
            Arc::new(ShareService(self.shares.clone())),
            &self.memory,
        );
        rpc::serve(BrokerServerOptions {
            listener,
            data,
            peers: self.peers.clone(),
            routes,
            cluster: self.client.cluster(),
            shards,
            stop,
        })
    }

    fn health_service(&self) -> BrokerHealthService {
        let (shares, holds) = (self.shares.clone(), self.holds.clone());
        BrokerHealthService {
            broker_id: self.broker_id,
            incarnation: self.incarnation,
            storage: self.storage.clone(),
            replicas: self.replicas.clone(),
            view: self.client.view(),
            links: self.peers.watch_links(),
            memory: self.meter.clone(),
            features: vec![
                Arc::new(move || shares.dead_letter_findings()),
                Arc::new(move || holds.findings()),
            ],
        }
    }

    pub(super) fn readiness_monitor(
        &self,
        health: ServiceReadiness,
        draining: watch::Receiver<bool>,
    ) -> ReadinessMonitor {
        let replicas = self.replicas.downgrade();
        let is_voter = move |group| {
            let replica = replicas.get(group);
            replica.is_some_and(|one| one.applied_voters().contains(&one.replica_id()))
        };
        ReadinessMonitor {
            broker_id: self.broker_id,
            incarnation: self.incarnation,
            has_saved_image: self.client.view().borrow().image.revision > 0,
            view: self.client.view(),
            links: self.peers.watch_links(),
            missing: self.missing.subscribe(),
            is_voter: Box::new(is_voter),
            draining,
            folders: self.storage.folders().all().cloned().collect(),
            health,
        }
    }

    pub(super) fn observer(&self) -> ClusterObserver {
        ClusterObserver {
            view: self.client.view(),
            links: self.peers.watch_links(),
            missing: self.missing.subscribe(),
            epoch: self.client.epoch(),
            image: self.image.clone(),
            groups: self.groups.clone(),
            transactions: self.transactions.clone(),
            replicas: self.replicas.clone(),
            metrics: self.metrics.clone(),
        }
    }
}

/// `None` if `replication.disk-stuck-ms` is 0.
fn disk_watch(config: &Config, storage: &Storage, metrics: &BrokerMetrics) -> Option<DiskWatch> {
    let stuck_after = NonZeroU64::new(config.replication.disk_stuck_ms)?;
    let stuck_after = Duration::from_millis(stuck_after.get());
    Some(DiskWatch::new(
        storage.clone(),
        stuck_after,
        metrics.disk_stuck.clone(),
    ))
}
