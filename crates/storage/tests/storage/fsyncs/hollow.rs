//! A disk that keeps only names and sizes, so that a test can write gigabytes. It counts bytes and fsyncs.

use std::collections::HashMap;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chronik_storage::disk::{Disk, DiskFile, DiskSpace, LockGuard};
use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub struct HollowDisk {
    pub files: Mutex<HashMap<PathBuf, Arc<HollowFile>>>,
    pub counts: Arc<Counts>,
    pub sync_time: Duration,
    pub available_bytes: Option<u64>,
}

#[derive(Default)]
pub struct Counts {
    pub written_bytes: AtomicU64,
    pub syncs_outside_wal: AtomicU64,
}

pub struct HollowFile {
    size: AtomicU64,
    is_in_wal: bool,
    sync_time: Duration,
    counts: Arc<Counts>,
}

impl Disk for HollowDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let mut files = self.files.lock();
        if !create && !files.contains_key(path) {
            return Err(ErrorKind::NotFound.into());
        }
        let file = files.entry(path.to_owned()).or_insert_with(|| {
            Arc::new(HollowFile {
                size: AtomicU64::new(0),
                is_in_wal: path.parent().is_some_and(|dir| dir.ends_with("wal")),
                sync_time: self.sync_time,
                counts: self.counts.clone(),
            })
        });
        Ok(file.clone())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = files.remove(from).ok_or(ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = files.get(from).ok_or(ErrorKind::NotFound)?.clone();
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.files.lock().remove(path).ok_or(ErrorKind::NotFound)?;
        Ok(())
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, _: &Path) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.counts
            .syncs_outside_wal
            .fetch_add(u64::from(!dir.ends_with("wal")), Relaxed);
        Ok(())
    }

    fn space(&self, _: &Path) -> io::Result<DiskSpace> {
        Ok(DiskSpace {
            available_bytes: self.available_bytes.unwrap_or(1 << 40),
            total_bytes: 1 << 40,
        })
    }

    fn lock(&self, _: &Path) -> io::Result<Option<LockGuard>> {
        Ok(Some(Box::new(())))
    }
}

impl DiskFile for HollowFile {
    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Ok(0)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.counts.written_bytes.fetch_add(bytes, Relaxed);
        self.size.fetch_max(position + bytes, Relaxed);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.counts
            .syncs_outside_wal
            .fetch_add(u64::from(!self.is_in_wal), Relaxed);
        Condvar::new().wait_for(&mut Mutex::new(()).lock(), self.sync_time);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.size.load(Relaxed))
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.size.store(size, Relaxed);
        Ok(())
    }
}
