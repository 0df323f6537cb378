//! Puts a simulated process together and stops it, as `process.rs` and `process/parts.rs` do for a real broker.
//!
//! Invariant: the replicas of the saved image are open before the first message of a peer is read. Leadership is handed
//! over before anything else stops.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker::config::{Config, ReplicationSettings};
use chronik_broker_core::maintenance::catch_up::{CatchUpOptions, run_catch_up};
use chronik_broker_core::maintenance::deletion::RetentionHold;
use chronik_broker_core::maintenance::log_life::{
    CompactionLimits, LogMaintenanceOptions, run_log_maintenance,
};
use chronik_broker_core::maintenance::retention::SegmentExtent;
use chronik_broker_core::reconcile::{ReplicaReconciler, ReplicaReconcilerOptions};
use chronik_broker_core::reporter::{PartitionReporterOptions, run_reporter};
use chronik_broker_core::rpc::health::BrokerHealthService;
use chronik_broker_core::rpc::segments::SegmentsService;
use chronik_broker_replication::disk::folder::DataFolder;
use chronik_broker_replication::disk::watch::DiskWatch;
use chronik_broker_replication::leadership::{
    GroupEvent, LeadershipDriverOptions, SuccessorFinder, hand_over_all, run_driver,
};
use chronik_broker_replication::metrics::BrokerMetrics;
use chronik_broker_replication::peers::{CampaignRequest, PeerTransport, PeerTransportOptions};
use chronik_broker_replication::replica::copy_progress::CopiesInProgress;
use chronik_broker_replication::replica::{LogConfig, Replica, ReplicaDependencies};
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_broker_replication::throttle::ReplicationThrottle;
use chronik_broker_replication::timing::{CampaignTiming, RaftTiming};
use chronik_broker_tier::settings::TierSettings;
use chronik_broker_tier::{TierOptions, TieredStorage};
use chronik_storage::{Storage, ThreadPool};
use chronik_tier::config::BucketConfig;
use chronik_types::offset::Offset;
use futures::FutureExt;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::copies::SegmentsCaller;
use crate::session::ControllerSession;
use crate::world::Cluster;

/// How long an orderly stop may take to hand over leadership.
const HAND_OVER_LIMIT: Duration = Duration::from_millis(2_500);
/// These two are shorter than their defaults, so that short runs see the ISR change and logs shrink.
const LAG_MAX: Duration = Duration::from_secs(2);
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
/// The reconciler finds no files here, and could write none. It has none to write without a restore of the controllers.
const NO_FOLDER: &str = "/proc/self/no-data-folder";

/// The parts of a process. Create and run them in its runtime.
pub struct Boot {
    cluster: Arc<Cluster>,
    session: ControllerSession,
    settings: ReplicationSettings,
    pub replicas: ReplicaRegistry,
    pub metrics: BrokerMetrics,
    peers: PeerTransport,
    copies: CopiesInProgress,
    /// Ends all workers.
    end: CancellationToken,
    nudges: Option<mpsc::Receiver<CampaignRequest>>,
}

impl Boot {
    /// Starts the transport, and the copies that it asks for.
    pub fn new(cluster: Arc<Cluster>, session: ControllerSession, folder: Arc<DataFolder>) -> Boot {
        let (broker_id, storage) = (session.broker_id, session.storage.clone());
        let (settings, end) = (ReplicationSettings::default(), CancellationToken::new());
        let (replicas, metrics) = (ReplicaRegistry::default(), BrokerMetrics::default());
        let stuck_after = Duration::from_millis(settings.disk_stuck_ms);
        let watch = DiskWatch::new(storage.clone(), stuck_after, Gauge::default());
        let (behind, copy_requests) = mpsc::channel(1024);
        let options = PeerTransportOptions {
            link_bytes: cluster.plan.pools.link_bytes,
            broker_id,
            incarnation: session.incarnation,
            timing: settings.link_timing(),
            groups: Arc::new(replicas.downgrade()),
            copy_requests: behind,
            metrics: metrics.clone(),
            fill_throttle: ReplicationThrottle::with_own_rate(None),
            is_disk_stuck: watch.watch_stuck(),
            stop: end.clone(),
        };
        let (peers, nudges) = PeerTransport::with_connector(
            options,
            cluster.network.connector(broker_id),
            folder.clone(),
        );
        tokio::spawn(watch.run(end.clone()));
        tokio::spawn(watch_space(storage.clone(), folder));
        let copies = CopiesInProgress::default();
        tokio::spawn(run_catch_up(CatchUpOptions {
            broker_id,
            storage,
            replicas: replicas.clone(),
            view: session.view.subscribe(),
            connector: Arc::new(SegmentsCaller {
                servers: cluster.segment_servers.clone(),
                network: cluster.network.clone(),
                from: broker_id,
                replicas: replicas.clone(),
            }),
            copy_requests,
            bytes_per_second: None,
            parallel_max: 2,
            background: ThreadPool::new("copy", 1, None).unwrap(),
            copies: copies.clone(),
            metrics: metrics.clone(),
            stop: end.clone(),
        }));
        let nudges = Some(nudges);
        Boot {
            cluster,
            session,
            settings,
            replicas,
            metrics,
            peers,
            copies,
            end,
            nudges,
        }
    }

    pub fn health_service(&self) -> BrokerHealthService {
        let storage = self.session.storage.clone();
        let config = Config {
            memory_budget_bytes: Some(1 << 30),
            ..Config::default()
        };
        BrokerHealthService {
            broker_id: self.session.broker_id,
            incarnation: self.session.incarnation,
            storage: storage.clone(),
            replicas: self.replicas.clone(),
            view: self.session.view.subscribe(),
            links: self.peers.watch_links(),
            memory: config
                .memory_pools()
                .register_metrics(&mut Registry::default(), storage, None),
            features: Vec::new(),
        }
    }

    /// Opens the replicas, and serves peers until `stop` is cancelled. Returns when only the storage is left to close.
    pub async fn run(mut self, stop: CancellationToken) {
        let (session, cluster) = (self.session.clone(), self.cluster.clone());
        let (groups, group_events) = mpsc::unbounded_channel();
        let mut reconciler = self.start_maintenance(groups);
        let saved = session.view.borrow().clone();
        reconciler.reconcile(&saved).await;
        tokio::spawn(reconciler.run(session.view.subscribe()));
        let draining = self.start_leadership(group_events);
        let service = SegmentsService::new(self.replicas.clone(), self.metrics.clone());
        tokio::spawn(
            cluster
                .segment_servers
                .clone()
                .serve(session.broker_id, service),
        );
        // The first start of a broker has nothing to act on.
        let search_ms = if saved.image.revision > 0 {
            cluster.plan.controller_search_ms
        } else {
            0
        };
        let search = || sleep(Duration::from_millis(search_ms));
        let (keeper, follower) = (session.clone(), session.clone());
        let heartbeats = tokio::spawn(search().then(|()| keeper.keep()));
        tokio::spawn(search().then(|()| follower.follow_images()));
        tokio::spawn(
            session
                .clone()
                .save_images(Duration::from_millis(cluster.plan.image_save_ms)),
        );
        let (mut listener, peers) = (
            cluster.network.listen(session.broker_id),
            self.peers.clone(),
        );
        let server = tokio::spawn(async move {
            while let Some(called) = listener.recv().await {
                called.serve(&peers);
            }
        });
        stop.cancelled().await;
        draining.send_replace(true);
        heartbeats.abort();
        session.leave().await;
        self.hand_over().await;
        session.storage.keep_unfinished_copies_on_drop();
        server.abort();
        self.end.cancel();
        session.saved.set(session.image.load_full());
        for (_, replica) in self.replicas.all() {
            replica.shutdown().await;
        }
    }

    /// Starts retention, compaction and the tier. Returns the reconciler, whose replicas use them.
    fn start_maintenance(&self, groups: mpsc::UnboundedSender<GroupEvent>) -> ReplicaReconciler {
        let (session, plan) = (&self.session, &self.cluster.plan);
        let (wanted, maintenance_wanted) = mpsc::unbounded_channel();
        tokio::spawn(run_log_maintenance(LogMaintenanceOptions {
            replicas: self.replicas.clone(),
            image: session.image.clone(),
            requests: maintenance_wanted,
            check_interval: MAINTENANCE_INTERVAL,
            compaction_check_interval: MAINTENANCE_INTERVAL,
            hold: Arc::new(NoHold),
            compaction: CompactionLimits {
                broker_id: session.broker_id,
                bytes_per_second: None,
                // With the small one, the keys are sorted on the disk.
                map_max_bytes: if rand::random() { 1 << 20 } else { 4 << 10 },
            },
            background: ThreadPool::new("compaction", 1, None).unwrap(),
            metrics: self.metrics.clone(),
            stop: self.end.clone(),
        }));
        let tier = self.open_tier();
        tokio::spawn((self.cluster.tiers.clone()).serve(session.broker_id, tier.clone()));
        tier.clone().into_task(self.end.clone()).map(tokio::spawn);
        let options = ReplicaReconcilerOptions {
            broker_id: session.broker_id,
            incarnation: session.incarnation,
            data_dir: PathBuf::from(NO_FOLDER),
            storage: session.storage.clone(),
            replicas: self.replicas.clone(),
            peers: self.peers.clone(),
            timing: RaftTiming {
                idle_after: plan.rest_after,
                ..self.settings.raft_timing()
            },
            rpc_address: session.broker_id.to_string(),
            saved_image: session.saved.clone(),
            traces: Default::default(),
            acted_revision: Arc::default(),
            group_events: groups,
            dependencies: ReplicaDependencies {
                peer_disks: Some(self.peers.peer_disks()),
                maintenance_requests: Some(wanted),
                copy_from_bytes: plan.copy_from_bytes,
                tier_reads: tier.reader(),
                ..ReplicaDependencies::default()
            },
            tier: tier.for_unused_logs(),
            missing: watch::Sender::new(0),
            logs_kept: self.metrics.logs_kept.clone(),
            forced_recoveries: self.metrics.forced_recoveries.clone(),
            stop: self.end.clone(),
        };
        ReplicaReconciler::new(options).unwrap()
    }

    fn open_tier(&self) -> TieredStorage {
        let (session, bucket) = (&self.session, self.cluster.bucket.clone());
        let config = BucketConfig {
            request_timeout_ms: 1_000,
            orphan_age_ms: 60_000,
            ..BucketConfig::default()
        };
        let connect = || {
            let (server, level) = (
                bucket.server.clone(),
                session.storage.cluster_level().clone(),
            );
            server.connect(&config, level, move |_, _: &str| bucket.fate())
        };
        let options = TierOptions {
            broker_id: session.broker_id,
            incarnation_id: session.incarnation,
            bucket: self.cluster.plan.has_bucket().then(connect),
            settings: TierSettings {
                check_interval_ms: 200,
                object_bytes: 16 << 10,
                upload_after_ms: 500,
                backup_after_ms: 2_000,
                ..TierSettings::default()
            },
            retention_interval: MAINTENANCE_INTERVAL,
            hold: Arc::new(NoHold),
            cache_bytes: 16 << 20,
            uploads_max: 2,
            replicas: self.replicas.clone(),
            image: session.image.clone(),
            peers: self
                .cluster
                .tiers
                .caller(session.broker_id, &self.cluster.network),
            retention_runs: self.metrics.retention_runs.clone(),
            metrics_series_max: 0,
        };
        TieredStorage::open(options, &mut Registry::default()).unwrap()
    }

    /// Starts the leadership driver and the reporter. Returns the sender that signals a shutdown to the driver.
    fn start_leadership(
        &mut self,
        groups: mpsc::UnboundedReceiver<GroupEvent>,
    ) -> watch::Sender<bool> {
        let (session, draining) = (&self.session, watch::Sender::new(false));
        let (led_events, led) = mpsc::unbounded_channel();
        tokio::spawn(run_driver(LeadershipDriverOptions {
            broker_id: session.broker_id,
            timing: CampaignTiming::new(Duration::from_millis(self.cluster.plan.stagger_ms)),
            step_down_after: self.settings.raft_timing().lease,
            peers: self.peers.clone(),
            replicas: self.replicas.clone(),
            view: session.view.subscribe(),
            group_events: groups,
            campaign_requests: self.nudges.take().unwrap(),
            leadership_events: led_events,
            metrics: self.metrics.clone(),
            draining: draining.subscribe(),
            stop: self.end.clone(),
        }));
        tokio::spawn(run_reporter(PartitionReporterOptions {
            broker_id: session.broker_id,
            lag_max: LAG_MAX,
            controllers: Arc::new(session.clone()),
            view: session.view.subscribe(),
            links: self.peers.watch_links(),
            leadership_events: led,
            copies: self.copies.clone(),
            metrics: self.metrics.clone(),
            stop: self.end.clone(),
        }));
        draining
    }

    async fn hand_over(&self) {
        let successors = SuccessorFinder {
            links: self.peers.watch_links(),
            view: self.session.view.subscribe(),
        };
        let replicas = self.replicas.all().into_iter().map(|(_, replica)| replica);
        let led = replicas.filter(|replica| replica.watch_leadership().borrow().is_leader);
        let led = led
            .map(|replica| (replica.clone(), replica.isr()))
            .collect();
        hand_over_all(led, &successors, HAND_OVER_LIMIT).await;
    }
}

async fn watch_space(storage: Storage, folder: Arc<DataFolder>) {
    let mut checks = tokio::time::interval(Duration::from_secs(1));
    loop {
        checks.tick().await;
        folder.set_full(storage.is_disk_full());
    }
}

/// No topic names a group for which retention waits.
struct NoHold;

impl RetentionHold for NoHold {
    fn wants_check(&self, _: &Replica, _: u64) -> bool {
        false
    }

    fn try_hold(
        &self,
        _: &Arc<Replica>,
        _: &LogConfig,
        _: Vec<SegmentExtent>,
        _: Option<Offset>,
    ) -> bool {
        false
    }
}
