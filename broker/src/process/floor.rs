//! Makes a broker whose folder is below the floor of the cluster level wait for the controllers.
//!
//! Invariant: the storage of such a folder is opened only after the folder has recorded the floor. Until the
//! controllers have reached it, nothing in the folder changes, so the old program can still start on it.

use anyhow::Context;
use chronik_client::names::NameResolver;
use chronik_client::rpc::OwnCluster;
use chronik_client::{ControllerClient, ControllerClientOptions, JoinPolicy, load_folder_level};
use chronik_service::http::ServiceReadiness;
use chronik_service::tls::ProcessTls;
use chronik_storage::{Disk as _, RealDisk, StorageOpenError};
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::storage::STORAGE_FOLDER;
use crate::config::Config;

/// Returns at once if the folder is at the floor, or has no data of a cluster. It may be dropped while it waits.
pub(super) async fn raise_folder_to_floor(
    config: &Config,
    tls: &ProcessTls,
    health: &ServiceReadiness,
) -> anyhow::Result<()> {
    if load_folder_level(&config.data_dir)? >= ClusterLevel::FLOOR {
        return Ok(());
    }
    let dir = config.data_dir.join(STORAGE_FOLDER);
    let has_storage = dir.exists();
    if !has_storage
        && !config
            .data_dir
            .join(chronik_client::CLUSTER_ID_FILE)
            .exists()
    {
        return Ok(());
    }
    // The old program may still run on this folder.
    let mut _lock = None;
    if has_storage {
        let locked = RealDisk.lock(&dir.join("lock"));
        let locked = locked.with_context(|| format!("cannot lock {}", dir.display()))?;
        _lock = Some(locked.ok_or(StorageOpenError::Locked { dir })?);
    }
    let floor = ClusterLevel::FLOOR;
    info!(%floor, "the data folder has not recorded the lowest supported cluster level: waiting for a controller");
    let reason = format!("waiting for a controller at cluster level {floor} or higher");
    health.set_ready(false, &reason);
    let client = ControllerClient::open(ControllerClientOptions {
        controllers: config.controllers.clone(),
        data_dir: config.data_dir.clone(),
        join_policy: JoinPolicy::ClusterOfDataDir,
        level: RecordedLevel::default(),
        cluster: OwnCluster::default()
            .with_tls(tls.clone())
            .with_name_resolver(NameResolver::new(&config.name_servers)),
        stop: CancellationToken::new(),
    })?;
    Ok(client.raise_folder_to_floor().await?)
}
