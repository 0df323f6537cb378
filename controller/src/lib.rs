//! Chronik's controller. The controllers keep the cluster's metadata in one Raft group and
//! serve it to brokers and gateways over gRPC, and to operators over REST.
//!
//! This crate puts the parts together, and is the only one that names the features.

mod features;
mod program;

pub use program::run;

/// The settings, for the program and the manual.
pub mod config {
    pub use chronik_controller_metadata::config::{Args, Config, MEMORY_NEEDS};
}

/// The topic configs that a mirror copies.
pub use chronik_controller_metadata::mirror_configs::COPIED_CONFIGS as MIRRORED_CONFIGS;
#[cfg(feature = "testing")]
pub use features::{metric_examples, openapi_document, rest_router};

use std::io;
use std::time::Duration;

use anyhow::{Context, anyhow};
use chronik_client::names::NameResolver;
use chronik_client::rpc::OwnCluster;
use chronik_controller_core::controller::security::SecurityState;
use chronik_controller_core::controller::{ControllerHandle, work_pools};
use chronik_controller_core::members::readiness;
use chronik_controller_core::metrics::Metrics;
use chronik_controller_core::{backup, leader, rpc, sampler, security, stalls};
use chronik_controller_metadata::config::Config;
use chronik_controller_metadata::peers::ControllerPeers;
use chronik_controller_metadata::raft::joining::{BootstrappingNode, open_database};
use chronik_rest::console::ConsoleAssets;
use chronik_service::http::{self, ServiceReadiness};
use chronik_service::process::ServiceConfig;
use chronik_types::id::ControllerId;
use chronik_types::members::MemberId;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Longest wait for each task when the process stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Bound sockets, so that a test can choose free ports for a whole group before it starts any controller.
#[derive(Debug)]
pub struct ControllerListeners {
    pub rpc: TcpListener,
    pub rest: TcpListener,
}

impl ControllerListeners {
    pub async fn bind(config: &Config) -> io::Result<Self> {
        Ok(Self {
            rpc: TcpListener::bind(config.rpc_listen).await?,
            rest: TcpListener::bind(config.rest_listen).await?,
        })
    }
}

/// A controller that runs in this process.
pub struct RunningController {
    controller: ControllerHandle,
    stop: CancellationToken,
    tasks: Vec<(&'static str, JoinHandle<anyhow::Result<()>>)>,
    db_worker: JoinHandle<()>,
}

/// Binds the configured ports and starts everything.
pub async fn start(config: Config, console: ConsoleAssets) -> anyhow::Result<RunningController> {
    let listeners = ControllerListeners::bind(&config).await.with_context(|| {
        format!(
            "cannot listen on {} and {}",
            config.rpc_listen, config.rest_listen
        )
    })?;
    start_on_listeners(config, listeners, console).await
}

/// Starts a controller on bound sockets. Boxed, so that its code is compiled with this crate, not with every caller.
pub fn start_on_listeners(
    config: Config,
    listeners: ControllerListeners,
    console: ConsoleAssets,
) -> BoxFuture<'static, anyhow::Result<RunningController>> {
    Box::pin(start_parts(config, listeners, console))
}

async fn start_parts(
    mut config: Config,
    listeners: ControllerListeners,
    console: ConsoleAssets,
) -> anyhow::Result<RunningController> {
    config.rpc_listen = listeners.rpc.local_addr()?;
    config.rest_listen = listeners.rest.local_addr()?;
    config.validate()?;
    let tls = config.load_tls()?;
    // The audit log is often in the data folder.
    std::fs::create_dir_all(&config.data_dir)
        .with_context(|| format!("cannot use data folder {}", config.data_dir.display()))?;
    let security = SecurityState::open(&config)?;
    let stop = CancellationToken::new();
    let cluster = own_cluster(&config).with_tls(tls.clone());
    let (metrics, mut registry) = Metrics::new_with_tls(&tls);
    cluster.name_resolver().register_metrics(&mut registry);
    chronik_oauth::register_metrics(&mut registry, security.provider.clone());
    let budget = config.memory_budget();
    budget.register_metrics(&mut registry, Vec::new);
    cluster.limit_http2_windows(budget);
    let mut tasks = ControllerTasks {
        stop: stop.clone(),
        tasks: Vec::new(),
    };

    // 0. Probes. They end if the start fails.
    let (health, unfinished) = (ServiceReadiness::new(), stop.clone().drop_guard());
    let (early, full_router) = readiness::startup_router(health.clone());
    tasks.spawn(
        "rest",
        http::serve(listeners.rest, early, tls.http.clone(), stop.clone()).map(Ok),
    );

    // 1. Database.
    let (db, contents, db_worker) = open_database(&config, metrics.node.raft.clone()).await?;
    backup::remove_stale_backup_files(&config.data_dir);
    if let Some(state) = &contents.state
        && !config.cluster_id.is_empty()
        && !state.cluster_id.is_empty()
        && state.cluster_id != config.cluster_id
    {
        let (own, configured) = (&state.cluster_id, &config.cluster_id);
        return Err(anyhow!(
            "the data belongs to cluster {own}, but cluster-id is {configured}"
        ));
    }

    // 2. Raft, and the state that it recovers. A controller that has run Raft before starts it again at once.
    let peers = ControllerPeers::new(&config, &cluster);
    let (joining, feed) =
        BootstrappingNode::prepare(&config, peers.with_new_connections(), db, contents).await?;
    let node = joining.node().clone();

    // 3. Services. Forwarded requests use connections of their own, separate from Raft's.
    feed.event_log().set_events_max(config.events_max);
    feed.event_log().attach_counters(&metrics.events);
    let controller =
        ControllerHandle::new(config.clone(), node.clone(), feed, peers, metrics, security);
    let features = features::create_features(&controller, &mut registry)?;
    controller.register_features(&features);
    let (rpc_address, rest_address) = (config.rpc_listen, config.rest_listen);
    let rest = chronik_controller_admin_api::router(
        controller.clone(),
        features.clone(),
        registry.into(),
        health.clone(),
    )?
    .layer(axum::Extension(console));

    let rpc = rpc::serve(
        listeners.rpc,
        controller.clone(),
        features.clone(),
        node.rpc_service(),
        rest.clone(),
        stop.clone(),
    );
    tasks.spawn("rpc", async move { Ok(rpc.await?) });
    full_router.send_replace(Some(rest.with_state(())));
    tasks.spawn("tls", tls.run_certificate_reloader(stop.clone()).map(Ok));
    if let Some(provider) = controller.oauth_verifier().cloned() {
        tasks.spawn_endless(
            "oauth-keys",
            async move { provider.run_key_refresh().await },
        );
    }
    let mut images = controller.feed().subscribe();
    tasks.spawn_endless("identity", async move {
        images.mark_changed();
        while images.changed().await.is_ok() {
            let image = images.borrow_and_update().clone();
            cluster.adopt_identity(&image);
            cluster.name_resolver().update_from_image(&image);
        }
    });
    let leader = leader::follow_leadership(controller.clone(), features, stop.clone());
    tasks.spawn("leader", async move {
        leader.await;
        Ok(())
    });
    tasks.spawn(
        "sample",
        work_pools::run(&controller, work_pools::WorkKind::Maintenance, |own| {
            sampler::run(own, stop.clone())
        })
        .map(Ok),
    );
    tasks.spawn_endless(
        "offline-gauge",
        chronik_controller_admin_api::run_offline_gauge(controller.clone()),
    );
    tasks.spawn(
        "stalls",
        stalls::watch_stalls(controller.clone(), stop.clone()).map(Ok),
    );
    let (own, admin_stop) = (controller.clone(), stop.clone());
    tasks.spawn("first-admin", async move {
        admin_stop
            .run_until_cancelled(security::first_admin::ensure_first_admin(&own))
            .await;
        admin_stop.cancelled().await;
        Ok(())
    });
    tasks.spawn_endless(
        "readiness",
        readiness::watch_readiness(controller.clone(), joining.blocker(), health),
    );
    let raft_stop = stop.clone();
    tasks.spawn("raft", async move {
        tokio::select! {
            why = node.wait_for_failure() => Err(anyhow!("raft failed: {why}")),
            () = raft_stop.cancelled() => Ok(()),
        }
    });

    // 4. Joining the group. Other controllers may have to be up for that.
    let joining_stop = stop.clone();
    tasks.spawn("joining", async move {
        joining_stop
            .run_until_cancelled(joining.run())
            .await
            .unwrap_or(Ok(()))
    });
    unfinished.disarm();
    info!(%rpc_address, %rest_address, "controller started");
    Ok(RunningController {
        controller,
        stop,
        tasks: tasks.tasks,
        db_worker,
    })
}

fn own_cluster(config: &Config) -> OwnCluster {
    let member = MemberId::Controller(ControllerId(config.controller_id));
    OwnCluster::from_cluster_id(&config.cluster_id)
        .with_name_resolver(NameResolver::new(&config.name_servers))
        .with_member(
            member,
            &config.own_address().rpc_address,
            config.rpc_advertised_ip,
        )
}

impl RunningController {
    #[cfg(feature = "testing")]
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }

    /// Runs until `stop`, or until one of the tasks ends.
    pub async fn run_until(self, stop: CancellationToken) -> anyhow::Result<()> {
        let own_stop = self.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            () = own_stop.cancelled() => {}
        }
        self.stop().await
    }

    /// Hands over leadership, finishes open requests and closes the database. Returns the
    /// error of a failed task, if there is one.
    pub async fn stop(self) -> anyhow::Result<()> {
        let Self {
            controller,
            stop,
            tasks,
            db_worker,
        } = self;
        if !stop.is_cancelled() {
            controller.node().transfer_leadership().await;
        }
        stop.cancel();
        let mut outcome = Ok(());
        for (name, mut task) in tasks {
            match tokio::time::timeout(DRAIN_TIMEOUT, &mut task).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(error))) => outcome = Err(error),
                Ok(Err(error)) => outcome = Err(anyhow!("{name}: {error}")),
                Err(_) => {
                    tracing::warn!(task = name, "task did not end in time");
                    task.abort();
                }
            }
        }
        controller.node().shut_down().await;
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, controller.work_pools().close()).await;
        controller.audit().flush();
        drop(controller);
        if tokio::time::timeout(DRAIN_TIMEOUT, db_worker)
            .await
            .is_err()
        {
            tracing::warn!("the database was still in use when the process stopped");
        }
        outcome
    }

    /// Stops like a killed process: hands over nothing and finishes nothing.
    #[cfg(feature = "testing")]
    pub async fn kill(self) {
        let Self {
            controller,
            stop,
            tasks,
            db_worker,
        } = self;
        stop.cancel();
        for (_, task) in tasks {
            task.abort();
            let _ = task.await;
        }
        controller.node().shut_down().await;
        drop(controller);
        // Wait until the folder's lock is free for the next controller that starts on it.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, db_worker).await;
    }
}

struct ControllerTasks {
    stop: CancellationToken,
    tasks: Vec<(&'static str, JoinHandle<anyhow::Result<()>>)>,
}

impl ControllerTasks {
    /// Spawns a task that is dropped when the process stops.
    fn spawn_endless(
        &mut self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn(
            name,
            self.stop
                .clone()
                .run_until_cancelled_owned(task)
                .map(|_| Ok(())),
        );
    }

    /// Spawns a task. If it ends before the process is asked to stop, the process stops.
    fn spawn(
        &mut self,
        name: &'static str,
        task: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) {
        let stop = self.stop.clone();
        let task = tokio::spawn(async move {
            let result = task.await;
            if !stop.is_cancelled() {
                if let Err(error) = &result {
                    tracing::error!(task = name, error = format!("{error:#}"), "task failed");
                }
                stop.cancel();
            }
            result
        });
        self.tasks.push((name, task));
    }
}
