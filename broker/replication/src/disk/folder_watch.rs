//! Watches the data folder: notices at the start that it is a copy, publishes how full its disk is, and saves the WAL
//! positions of the peers' folders. It also probes that folder and the WAL's.
//!
//! Invariant: the two files of this module only help to detect stale folders. A broker runs without them, but an
//! unreadable one never counts as missing.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use chronik_proto::v1;
use chronik_storage::{Storage, StorageFolder};
use chronik_types::id::RaftGroupId;
use futures::future::BoxFuture;
use futures::future::join_all;
use prost::Message;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use uuid::Uuid;

use crate::disk::blocking;
use crate::disk::earlier_processes;
use crate::disk::folder::DataFolder;
use crate::disk::peer_processes::PeerProcesses;
use crate::metrics::BrokerMetrics;

/// Contains its own creation time, which a copy of the file does not keep.
const BIRTH_FILE: &str = "folder-birth";
const POSITIONS_FILE: &str = "peer-positions";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

/// One per process.
pub struct FolderWatch {
    dir: PathBuf,
    storage: Storage,
    folder: Arc<DataFolder>,
}

impl FolderWatch {
    /// Call it before any replica is opened. `incarnation` is this process. Blocks.
    pub fn open(dir: &Path, storage: Storage, incarnation: Uuid) -> anyhow::Result<FolderWatch> {
        let birth_file = dir.join(BIRTH_FILE);
        let is_original = is_original_marker_file(&birth_file);
        if is_original == Some(false) {
            // The peers that run now may have been down since before the copy was made, and cannot tell its age.
            warn!(
                "data folder is a copy and may be outdated: its replicas are compared with the others"
            );
            storage
                .mark_all_incomplete()
                .context("cannot mark the logs of a copied data folder")?;
        }
        if is_original != Some(true)
            && let Err(error) = write_creation_marker(dir)
        {
            debug!(%error, "copies of this data folder cannot be recognized");
        }
        let (positions, processes) = (load_positions(dir)?, PeerProcesses::load(dir)?);
        let earlier = earlier_processes::append_process(dir, incarnation);
        Ok(FolderWatch {
            dir: dir.to_owned(),
            folder: Arc::new(DataFolder::new(
                storage.clone(),
                earlier,
                positions,
                processes,
            )),
            storage,
        })
    }

    pub fn folder(&self) -> Arc<DataFolder> {
        self.folder.clone()
    }

    /// Runs until `stop` is cancelled.
    pub fn run(
        self,
        has_replica: impl Fn(RaftGroupId) -> bool + Send + Sync + 'static,
        metrics: BrokerMetrics,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.run_until_stopped(has_replica, metrics, stop))
    }

    async fn run_until_stopped(
        self,
        has_replica: impl Fn(RaftGroupId) -> bool,
        metrics: BrokerMetrics,
        stop: CancellationToken,
    ) {
        let probes = self
            .storage
            .folders()
            .all()
            .map(|folder| self.probe_periodically(folder));
        // A save waits for the disk, and must not delay the report that it is full.
        let publishing = async {
            while !stop.is_cancelled() {
                self.publish_disk_state(&has_replica, &metrics);
                stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await;
            }
        };
        tokio::join!(
            stop.run_until_cancelled(join_all(probes)),
            publishing,
            self.save_positions_periodically(&stop)
        );
    }

    /// Never returns. An idle broker writes nothing for it.
    async fn probe_periodically(&self, folder: &Arc<StorageFolder>) {
        let mut before = self.storage.wal_progress();
        loop {
            sleep(CHECK_INTERVAL).await;
            let progress = self.storage.wal_progress();
            let writes = std::mem::replace(&mut before, progress) != progress || progress.has_work;
            let folder = folder.clone();
            // It fails only when the process stops.
            let _ = blocking::spawn(move || folder.probe(writes)).await;
        }
    }

    async fn save_positions_periodically(&self, stop: &CancellationToken) {
        let mut saved = v1::FolderPositions::default();
        let mut save_at = Instant::now();
        while !stop.is_cancelled() {
            stop.run_until_cancelled(sleep(CHECK_INTERVAL)).await;
            self.folder.peer_processes.repeat_failed_save().await;
            let positions = self.folder.last_peer_positions();
            if positions != saved && (stop.is_cancelled() || Instant::now() >= save_at) {
                save_at = Instant::now() + SAVE_INTERVAL;
                match self.save_peer_positions(&positions).await {
                    Ok(()) => saved = positions,
                    Err(error) => debug!(%error, "peer positions not saved, will retry"),
                }
            }
        }
    }

    fn publish_disk_state(
        &self,
        has_replica: impl Fn(RaftGroupId) -> bool,
        metrics: &BrokerMetrics,
    ) {
        let gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let stats = self.storage.stats();
        self.folder.set_full(self.storage.is_disk_full());
        metrics.disk_free_bytes.set(gauge(stats.available_bytes));
        metrics.disk_size_bytes.set(gauge(stats.total_bytes));
        metrics.wal_files.set(gauge(stats.wal_files));
        metrics.disk_reserved_bytes.set(gauge(stats.reserve_bytes));
        metrics.writes.publish(&stats);
        metrics.scrub.publish(&stats);
        // No leader refills a kept log.
        let incomplete = self.storage.incomplete_logs().into_iter();
        let incomplete = incomplete.filter(|it| has_replica(*it)).count();
        metrics.replicas_incomplete.set(gauge(incomplete as u64));
    }

    async fn save_peer_positions(&self, positions: &v1::FolderPositions) -> io::Result<()> {
        let (dir, bytes) = (self.dir.clone(), positions.encode_to_vec());
        let write = move || chronik_client::replace_file(&dir, POSITIONS_FILE, &bytes);
        blocking::spawn(write).await?
    }
}

fn load_positions(dir: &Path) -> anyhow::Result<v1::FolderPositions> {
    let path = dir.join(POSITIONS_FILE);
    let positions = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(v1::FolderPositions::default()),
        read => {
            read.and_then(|saved| v1::FolderPositions::decode(&saved[..]).map_err(io::Error::other))
        }
    };
    positions.with_context(|| {
        format!(
            "{} is unreadable; you may delete it, unless another broker's disk was just reset to a snapshot",
            path.display()
        )
    })
}

/// Whether the file is the one that `write_creation_marker` wrote; an unreadable one is not. `None`: it was never
/// written, or the file system keeps no creation times.
fn is_original_marker_file(path: &Path) -> Option<bool> {
    let birth = creation_time_ns(path).ok()?.to_string();
    match fs::read(path) {
        Ok(recorded) if recorded.is_empty() => None,
        read => Some(read.is_ok_and(|recorded| recorded == birth.as_bytes())),
    }
}

/// Writes in place, because the content is known only once the file exists. The next start replaces an empty file.
fn write_creation_marker(dir: &Path) -> io::Result<()> {
    let path = dir.join(BIRTH_FILE);
    let mut file = fs::File::create(&path)?;
    file.write_all(creation_time_ns(&path)?.to_string().as_bytes())?;
    file.sync_all()?;
    fs::File::open(dir)?.sync_all()
}

fn creation_time_ns(path: &Path) -> io::Result<u128> {
    let birth = fs::metadata(path)?.created()?.duration_since(UNIX_EPOCH);
    Ok(birth.map_err(io::Error::other)?.as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_files_do_not_count_as_missing() {
        let folder = tempfile::tempdir().unwrap();
        let (dir, birth_file) = (folder.path(), folder.path().join(BIRTH_FILE));
        assert_eq!(is_original_marker_file(&birth_file), None);
        assert!(load_positions(dir).is_ok());
        fs::write(dir.join(POSITIONS_FILE), [0xff]).unwrap();
        let error = load_positions(dir).unwrap_err().to_string();
        assert!(error.contains("peer-positions is unreadable"), "{error}");
        let has_birth_times = write_creation_marker(dir).is_ok();
        assert_eq!(
            is_original_marker_file(&birth_file),
            has_birth_times.then_some(true)
        );
        fs::write(&birth_file, "1x").unwrap();
        assert_eq!(
            is_original_marker_file(&birth_file),
            has_birth_times.then_some(false)
        );
    }
}
