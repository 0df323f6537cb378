//! The file system as the storage uses it. Tests replace it to tear writes, to lose what was not
//! fsynced, and to make any call fail.
//!
//! Invariant: no other module touches `std::fs`.

mod direct;
pub mod faulty;
mod real;

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::error::{CANNOT_SYNC, StorageError};

pub use chronik_os::{DiskSpace, Readers};
pub use faulty::FaultyDisk;
pub use real::RealDisk;

/// Lock on a directory; released on drop.
pub type LockGuard = Box<dyn Send + Sync>;

/// Operations on names. A new name survives a crash only after `sync_dir` of its directory.
pub trait Disk: Send + Sync {
    /// Opens a file for reading and writing. With `create`, a missing file is created empty.
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>>;
    /// Like `open`, for a file that is written from its start to its end and not read meanwhile. A write may change
    /// bytes behind it, and extend the file to the end of a block.
    fn open_for_appends(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path, create)
    }
    /// Replaces `to` atomically: after a crash it is the old or the new file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;
    /// Creates the directory and its parents.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Names in a directory, unordered; none if the directory does not exist.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Size of a file; `None` if it does not exist.
    fn file_size(&self, path: &Path) -> io::Result<Option<u64>> {
        match self.open(path, false) {
            Ok(file) => file.size().map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
    /// Space on the disk that holds `dir`.
    fn space(&self, _dir: &Path) -> io::Result<DiskSpace> {
        Ok(DiskSpace {
            available_bytes: u64::MAX,
            total_bytes: u64::MAX,
        })
    }
    /// Bytes that the caller has asked devices for so far. Includes read-ahead, but not hits in the page cache.
    fn input_bytes(&self, _readers: Readers) -> u64 {
        0
    }
    /// `None` if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Option<LockGuard>>;
}

/// Operations on one open file. Written bytes survive a crash only after `sync_data`.
pub trait DiskFile: Send + Sync {
    /// May read less than requested; reads nothing only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;
    /// Reads exactly `size` bytes, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; size];
        match read_full_at(self, &mut bytes, position)? == size {
            true => Ok(bytes),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    /// Like `read_exact_at`, but what is not in the page cache does not stay there.
    fn read_uncached_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        self.read_exact_at(size, position)
    }
    /// Starts loading these bytes into the page cache. Errors show when they are read.
    fn read_ahead(&self, _bytes: Range<u64>) {}
    /// Like `read_ahead`, with less CPU time and fewer requests to the device, but it may load more than `bytes`.
    fn read_ahead_at_least(&self, bytes: Range<u64>) {
        self.read_ahead(bytes);
    }
    /// Writes all parts, one after the other.
    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()>;
    fn sync_data(&self) -> io::Result<()>;
    /// Starts writing these bytes to the disk, without waiting. Errors show in `sync_data`.
    fn start_write_back(&self, _bytes: Range<u64>) {}
    /// Whether all of these bytes are in the page cache.
    fn is_cached(&self, _bytes: Range<u64>) -> bool {
        true
    }
    /// Drops these bytes from the page cache, as far as they are on the disk.
    fn evict(&self, _bytes: Range<u64>) {}
    fn size(&self) -> io::Result<u64>;
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Reserves space for writes up to `size`, without changing the file's size. Does nothing on a
    /// file system that cannot reserve space.
    fn allocate(&self, _size: u64) -> io::Result<()> {
        Ok(())
    }
}

/// Fills the buffer as far as the file reaches, and returns the number of bytes read.
pub fn read_full_at(
    file: &(impl DiskFile + ?Sized),
    buffer: &mut [u8],
    position: u64,
) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], position.saturating_add(done as u64)) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Starts to write back the pieces of a file that a write has filled. Otherwise an fsync sends all of them at once, and
/// commits of the WAL wait behind that.
pub(crate) fn write_back_filled(file: &dyn DiskFile, written: Range<u64>) {
    /// Smaller pieces cost throughput when there are many partitions.
    const PIECE_BYTES: u64 = 2 << 20;
    let [from, to] = [written.start, written.end].map(|end| end - end % PIECE_BYTES);
    if from < to {
        file.start_write_back(from..to);
    }
}

/// Reads a whole file.
pub fn read_all(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, false)?;
    let size = usize::try_from(file.size()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; size];
    let count = read_full_at(&*file, &mut bytes, 0)?;
    bytes.truncate(count);
    Ok(bytes)
}

/// Replaces a whole file durably. A crash leaves the old or the new one.
pub(crate) fn replace_file(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    bytes: &[u8],
) -> Result<(), StorageError> {
    let (path, temporary) = (dir.join(name), dir.join(format!("{name}.new")));
    let write = || -> io::Result<Arc<dyn DiskFile>> {
        let file = disk.open(&temporary, true)?;
        file.set_size(0)?;
        file.write_at(&[IoSlice::new(bytes)], 0)?;
        Ok(file)
    };
    let file = write().map_err(|e| StorageError::io("cannot write", &temporary, e))?;
    let replace = || -> io::Result<()> {
        file.sync_data()?;
        disk.rename(&temporary, &path)?;
        disk.sync_dir(dir)
    };
    replace().map_err(|e| StorageError::io(CANNOT_SYNC, &path, e))
}
