//! Opens the storage with the broker's settings.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::memory::MemoryPools;
use chronik_os::open_files_limit;
use chronik_service::data_folder::check_new_folders;
use chronik_storage::{Disk, Storage, StorageConfig};

use crate::config::Config;

/// In the data folder.
pub(super) const STORAGE_FOLDER: &str = "storage";

/// Fails if this is the first start, and the data or the WAL would be on a volatile file system.
pub(crate) fn check_folders(config: &Config) -> anyhow::Result<()> {
    let folders = std::iter::once(config.data_dir.as_path()).chain(config.wal_dir.as_deref());
    check_new_folders(&config.data_dir.join(STORAGE_FOLDER), folders)
}

/// How many segment files may be open for later use: at most half of the process's limit.
fn open_files_max(limit: u64) -> usize {
    let half = usize::try_from(limit / 2).unwrap_or(usize::MAX);
    half.min(StorageConfig::default().open_files_max)
}

/// How many more may wait for their fsync; others take one after each write. At least a quarter of the limit is left
/// for connections and the WAL.
fn unsynced_files_max(limit: u64) -> usize {
    let half = usize::try_from(limit / 2).unwrap_or(usize::MAX);
    (half - open_files_max(limit)).max(half / 2)
}

pub(super) async fn open_storage(
    config: &Config,
    memory: &MemoryPools,
    disk: Arc<dyn Disk>,
) -> anyhow::Result<Storage> {
    let folder = config.data_dir.clone();
    let storage = StorageConfig {
        dir: folder.join(STORAGE_FOLDER),
        wal_dir: config.wal_dir.clone(),
        wal_file_size_bytes: config.storage.wal_file_size_bytes,
        checkpoint_interval_max_bytes: config.storage.checkpoint_interval_max_bytes,
        prewrite_from_bytes: config.storage.prewrite_from_bytes,
        memory_max_bytes: memory.log_bytes,
        reserve_bytes: config.storage.reserve_bytes,
        scrub_bytes_per_second: config.storage.scrub_bytes_per_second,
        scrub_interval: Duration::from_millis(config.storage.scrub_interval_ms),
        open_files_max: open_files_max(open_files_limit()),
        unsynced_files_max: unsynced_files_max(open_files_limit()),
        ..StorageConfig::default()
    };
    let opened = blocking::spawn(move || {
        std::fs::create_dir_all(&storage.dir)
            .with_context(|| format!("cannot create {}; check data-dir", storage.dir.display()))?;
        // Recovery would take the formats of a later release for damage.
        storage
            .level
            .raise(chronik_client::load_folder_level(&folder)?);
        Storage::open(storage, disk).context("cannot open the storage")
    });
    opened.await?
}
