//! Starts the workers of the broker, each as a named task.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_core::controller_client::BrokerControllerClient;
use chronik_broker_core::maintenance::catch_up::{CatchUpOptions, run_catch_up};
use chronik_broker_core::maintenance::log_life::{
    CompactionLimits, LogMaintenanceOptions, run_log_maintenance,
};
use chronik_broker_core::reporter::{PartitionReporterOptions, run_reporter};
use chronik_broker_replication::leadership::{LeadershipDriverOptions, run_driver};
use chronik_broker_replication::peers::PeerTransport;
use chronik_broker_replication::replica::copy_progress::CopiesInProgress;
use chronik_broker_replication::replicas::ReplicaRegistry;
use chronik_coordinator::consumer_group::GroupCoordinators;
use chronik_coordinator::transactions::TransactionCoordinators;
use chronik_storage::Storage;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::BrokerComponents;
use crate::config::Config;
use crate::process::named_task;

/// The parts that stay reachable while the broker runs.
pub(in crate::process) struct ComponentHandles {
    pub(in crate::process) storage: Storage,
    pub(in crate::process) replicas: ReplicaRegistry,
    pub(in crate::process) client: BrokerControllerClient,
    pub(in crate::process) peers: PeerTransport,
    pub(in crate::process) groups: Arc<GroupCoordinators>,
    pub(in crate::process) transactions: Arc<TransactionCoordinators>,
    pub(in crate::process) stop: CancellationToken,
}

impl BrokerComponents {
    /// Starts the workers: the watches, catch-up, log maintenance, tier, leadership driver, reporter and reconciler.
    pub(in crate::process) fn spawn_workers(
        self,
        config: &Config,
        draining: &watch::Sender<bool>,
        tasks: &mut JoinSet<anyhow::Result<&'static str>>,
    ) -> ComponentHandles {
        let settings = &config.replication;
        let (led_events, led) = mpsc::unbounded_channel();
        let replicas = self.replicas.clone();
        let has_replica = move |group| replicas.get(group).is_some();
        let folder_watch =
            (self.folder_watch).run(has_replica, self.metrics.clone(), self.stop.clone());
        tasks.spawn(named_task("folder watch", folder_watch));
        let driver = LeadershipDriverOptions {
            broker_id: self.broker_id,
            timing: settings.campaign_timing(),
            step_down_after: settings.raft_timing().lease,
            peers: self.peers.clone(),
            replicas: self.replicas.clone(),
            view: self.client.view(),
            group_events: self.group_events,
            campaign_requests: self.campaign_requests,
            leadership_events: led_events,
            metrics: self.metrics.clone(),
            draining: draining.subscribe(),
            stop: self.stop.clone(),
        };
        let copies = CopiesInProgress::default();
        let reporter = PartitionReporterOptions {
            broker_id: self.broker_id,
            lag_max: Duration::from_millis(settings.replica_lag_time_max_ms),
            controllers: Arc::new(self.client.clone()),
            view: self.client.view(),
            links: self.peers.watch_links(),
            leadership_events: led,
            copies: copies.clone(),
            metrics: self.metrics.clone(),
            stop: self.stop.clone(),
        };
        let catch_up = CatchUpOptions {
            broker_id: self.broker_id,
            storage: self.storage.clone(),
            replicas: self.replicas.clone(),
            view: self.client.view(),
            connector: Arc::new(self.client.cluster()),
            copy_requests: self.copy_requests,
            bytes_per_second: NonZeroU64::new(config.log.copy_bytes_per_second),
            parallel_max: config.log.copies_max,
            background: self.copy_pool,
            copies,
            metrics: self.metrics.clone(),
            stop: self.stop.clone(),
        };
        let log_life = LogMaintenanceOptions {
            replicas: self.replicas.clone(),
            image: self.image.clone(),
            requests: self.maintenance_requests,
            check_interval: Duration::from_millis(config.log.retention_check_interval_ms),
            compaction_check_interval: Duration::from_millis(
                config.log.compaction_check_interval_ms,
            ),
            hold: self.holds.clone(),
            compaction: CompactionLimits {
                broker_id: self.broker_id,
                bytes_per_second: NonZeroU64::new(config.log.compaction_bytes_per_second),
                map_max_bytes: self.memory.compaction_bytes,
            },
            background: self.compaction_pool,
            metrics: self.metrics,
            stop: self.stop.clone(),
        };
        if let Some(watch) = self.disk_watch {
            tasks.spawn(named_task("disk watch", watch.run(self.stop.clone())));
        }
        tasks.spawn(named_task("catch-up", run_catch_up(catch_up)));
        tasks.spawn(named_task("log life", run_log_maintenance(log_life)));
        let holds = self.holds.into_task(self.stop.clone());
        tasks.spawn(named_task("retention holds", holds));
        if let Some(tier) = self.tier.into_task(self.stop.clone()) {
            tasks.spawn(named_task("tier", tier));
        }
        let mirrors = self
            .mirrors
            .into_task(self.client.view(), self.stop.clone());
        tasks.spawn(named_task("mirrors", mirrors));
        tasks.spawn(named_task("leadership", run_driver(driver)));
        tasks.spawn(named_task("reporter", run_reporter(reporter)));
        tasks.spawn(named_task(
            "reconcile",
            self.reconciler.run(self.client.view()),
        ));
        ComponentHandles {
            storage: self.storage,
            replicas: self.replicas,
            client: self.client,
            peers: self.peers,
            groups: self.groups,
            transactions: self.transactions,
            stop: self.stop,
        }
    }
}
