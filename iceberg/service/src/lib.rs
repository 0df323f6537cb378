//! `chronik-iceberg`: an ordinary consumer that writes topics into Iceberg tables (docs/design/iceberg.md).
//!
//! Invariant: the table alone records how far its topic has been written. The service keeps nothing that must survive.
#![deny(unsafe_code)]

mod args;
mod batch_limit;
mod catalog;
mod config;
mod connections;
mod error;
mod files;
mod gaps;
mod pass;
mod registry;
mod resume;
mod scheduler;
mod status;
mod table;
mod trial;
mod warehouse;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use chronik_service::http::{self, ServiceReadiness};
use chronik_service::http_guard::HttpGuard;
use chronik_service::process::{ServiceConfig as _, ServiceRunner};
use chronik_types::backoff::Backoff;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

pub use args::Args;
use args::Command;
use config::{Config, ENV_PREFIX};
use connections::IcebergClients;
use error::TableError;
use status::TableStatuses;

/// Runs the service or a command as this process.
pub fn run(args: Args) -> ExitCode {
    let file = args.config;
    let program = ServiceRunner::new("chronik-iceberg", ENV_PREFIX, move || {
        Config::load(file.as_deref())
    });
    let config = match program.load_config(args.check_config) {
        Ok(config) => config,
        Err(code) => return code,
    };
    match args.command {
        None => program.run(config, serve),
        Some(Command::Resume { topic, from }) => resume::run(&config, &topic, from.into()),
    }
}

async fn serve(config: Config, stop: CancellationToken) -> anyhow::Result<()> {
    let listener = TcpListener::bind(&config.http_listen)
        .await
        .with_context(|| format!("cannot listen on {} (http-listen)", config.http_listen))?;
    let connections = Arc::new(IcebergClients::new(&config)?);
    let (health, statuses) = (ServiceReadiness::new(), TableStatuses::default());

    let mut metrics = Registry::default();
    statuses.register_metrics(&mut metrics, health.clone());
    connections.warehouse.register_metrics(&mut metrics);
    config
        .memory_budget()
        .register_metrics(&mut metrics, Vec::new);
    let routes = http::router(Arc::new(metrics), health.clone()).merge(statuses.router());
    let guard = HttpGuard::new(&config.telemetry, listener.local_addr()?)?;
    info!(address = %listener.local_addr()?, "serving metrics and health");
    let server = http::serve(listener, guard.protect(routes), None, stop.clone());
    tokio::spawn(server);

    let trial = retry_catalog_trial(&connections, &health);
    match stop.run_until_cancelled(trial).await {
        Some(outcome) => outcome?,
        None => return Ok(()),
    }
    scheduler::run(&config, connections, statuses, health, stop).await
}

/// Repeats the trial until it has a result.
async fn retry_catalog_trial(
    connections: &IcebergClients,
    health: &ServiceReadiness,
) -> anyhow::Result<()> {
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
    let table = trial::new_table_name();
    loop {
        match trial::run(connections, &table).await {
            Ok(()) => {
                info!("the catalog has passed the trial of simultaneous commits");
                return Ok(());
            }
            Err(TableError::NeedsOperator(cause)) => anyhow::bail!(cause),
            Err(TableError::Failed(cause)) => {
                warn!(cause, "cannot try the catalog and the bucket yet");
                health.set_ready(false, &cause);
            }
        }
        tokio::time::sleep(backoff.next_delay_with_jitter()).await;
    }
}
