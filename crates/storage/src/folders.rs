//! The data folder and, if it has its own, the folder of the WAL: their free space, and whether they still respond.
//!
//! Invariant: records are accepted only while both folders exist and have room.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::config::StorageConfig;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::space::{DiskSpaceMonitor, FreeSpace};
use crate::wal::DiskProgress;
use crate::wal::owner::OWNER_FILE;

/// The folders of one storage. Cheap to clone.
#[derive(Clone)]
pub struct StorageFolders {
    pub data: Arc<StorageFolder>,
    /// `None` if the WAL is in the data folder.
    pub wal: Option<Arc<StorageFolder>>,
}

/// One of the [`StorageFolders`].
pub struct StorageFolder {
    disk: Arc<dyn Disk>,
    /// A file that the folder always has.
    sentinel_file: PathBuf,
    /// The file that probes write. Only a data folder without the WAL has one, because no commit tests its disk.
    probe_file: Option<PathBuf>,
    space: DiskSpaceMonitor,
    is_missing: AtomicBool,
    is_stuck: AtomicBool,
    /// Odd while a probe runs.
    probe_steps: AtomicU64,
}

impl StorageFolders {
    pub(crate) fn new(disk: &Arc<dyn Disk>, config: &StorageConfig) -> StorageFolders {
        let folder = |dir: &Path, landmark: &str, scratch, reserve| {
            Arc::new(StorageFolder {
                disk: disk.clone(),
                sentinel_file: dir.join(landmark),
                probe_file: scratch,
                space: DiskSpaceMonitor::new(disk.clone(), dir.to_owned(), reserve),
                is_missing: AtomicBool::new(false),
                is_stuck: AtomicBool::new(false),
                probe_steps: AtomicU64::new(0),
            })
        };
        let wal_dir = config.wal_dir.as_deref();
        let scratch = wal_dir.map(|_| config.dir.join("probe"));
        StorageFolders {
            data: folder(
                &config.dir,
                crate::checkpoint::FILE_NAME,
                scratch,
                config.reserve_bytes,
            ),
            wal: wal_dir.map(|dir| folder(dir, OWNER_FILE, None, Some(config.wal_file_size_bytes))),
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<StorageFolder>> {
        std::iter::once(&self.data).chain(&self.wal)
    }

    /// The folder that has the WAL.
    pub fn wal_folder(&self) -> &StorageFolder {
        self.wal.as_ref().unwrap_or(&self.data)
    }

    /// See [`DiskSpaceMonitor::check_space`].
    pub(crate) fn check_space(&self, new_bytes: usize) -> Result<(), StorageError> {
        self.all()
            .try_for_each(|folder| folder.space_if_present()?.check_space(new_bytes))
    }

    /// See [`DiskSpaceMonitor::check_space_as_follower`].
    pub(crate) fn check_space_as_follower(&self, new_bytes: usize) -> Result<(), StorageError> {
        self.all().try_for_each(|folder| {
            folder
                .space_if_present()?
                .check_space_as_follower(new_bytes)
        })
    }

    /// Returns the data folder's space monitor, even if that folder is full. Fails if a folder is missing, or if a
    /// separate WAL folder is full, because compaction frees nothing there.
    pub(crate) fn check_space_for_compaction(&self) -> Result<&DiskSpaceMonitor, StorageError> {
        if let Some(wal) = &self.wal {
            wal.space_if_present()?.check_space(0)?;
        }
        self.data.space_if_present()
    }

    /// Records that a write failed for lack of space.
    pub(crate) fn record_out_of_space(&self) {
        let full_wal = self.wal.as_ref().filter(|wal| wal.space().is_full);
        full_wal.unwrap_or(&self.data).space.record_out_of_space();
    }
}

impl StorageFolder {
    /// The free space, as queried at most 100 ms ago.
    pub fn space(&self) -> FreeSpace {
        self.space.cached_space()
    }

    /// What the files of a compaction may take if it begins now.
    pub(crate) fn compaction_free_bytes(&self) -> u64 {
        let available_bytes = self.space().available_bytes;
        available_bytes.saturating_sub(self.space.compaction_floor(available_bytes))
    }

    /// Whether the last probe found the folder deleted, renamed or unmounted.
    pub fn is_missing(&self) -> bool {
        self.is_missing.load(Ordering::Relaxed)
    }

    pub fn is_stuck(&self) -> bool {
        self.is_stuck.load(Ordering::Relaxed)
    }

    /// The broker's stall detection sets this while the folder is missing or its writes hang.
    pub fn set_stuck(&self, is_stuck: bool) {
        self.is_stuck.store(is_stuck, Ordering::Relaxed);
    }

    /// Checks that the folder is still there and, with `writes`, that its disk completes a write. Blocks for as long
    /// as the disk does. Run one at a time.
    pub fn probe(&self, writes: bool) {
        self.probe_steps.fetch_add(1, Ordering::Relaxed);
        let is_missing = !matches!(self.disk.file_size(&self.sentinel_file), Ok(Some(_)));
        if self.is_missing.swap(is_missing, Ordering::Relaxed) != is_missing {
            let file = self.sentinel_file.display();
            if is_missing {
                tracing::error!(%file, "a folder has vanished: records are refused; check its disk and its mount");
            } else {
                tracing::info!(%file, "a vanished folder is back");
            }
        }
        if let Some(scratch) = self.probe_file.as_ref().filter(|_| writes && !is_missing)
            && let Err(error) = self.write_probe_file(scratch)
        {
            // The probe only detects a hang. Writes of records report their own errors.
            tracing::debug!(%error, "cannot probe the disk of the data folder");
        }
        self.probe_steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Two readings show whether a probe hangs.
    pub fn probe_progress(&self) -> DiskProgress {
        let steps = self.probe_steps.load(Ordering::Relaxed);
        DiskProgress {
            oldest_write: steps,
            has_work: steps % 2 == 1,
        }
    }

    fn write_probe_file(&self, path: &Path) -> io::Result<()> {
        let file = self.disk.open(path, true)?;
        file.write_at(&[IoSlice::new(b"\n")], 0)?;
        file.sync_data()
    }

    fn space_if_present(&self) -> Result<&DiskSpaceMonitor, StorageError> {
        if self.is_missing() {
            return Err(StorageError::Full {
                available_bytes: 0,
                reserve_bytes: 0,
            });
        }
        Ok(&self.space)
    }
}
