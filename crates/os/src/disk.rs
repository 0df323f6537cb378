//! The file system as the storage uses it. The storage implements it for real disks, and `chronik_faulty_disk` for
//! tests. It is defined below both, so that the storage's own tests can use the faulty disk.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::files::{DiskSpace, Readers};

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
    /// Opens an existing file for a direct write of this size. `None` where that is not possible or gains nothing.
    fn open_direct(&self, _path: &Path, _size_bytes: u64) -> Option<Box<dyn DirectWriter>> {
        None
    }
    /// Replaces `to` atomically: after a crash it is the old or the new file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name, which must be free. Its bytes stay until both names are removed.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()>;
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
    /// Waits for a write-back that has begun. That makes nothing durable. `sync_data` may not repeat an error of this.
    fn wait_for_write_back(&self, _bytes: Range<u64>) -> io::Result<()> {
        Ok(())
    }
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

/// Writes whole blocks of one file, and bypasses the page cache. They survive a crash only after `sync_data` of the
/// file. Until then, a crash may leave anything in them.
///
/// The page cache may keep its own copy of a block that the file already has, so write only past the file's end.
pub trait DirectWriter {
    fn block_bytes(&self) -> usize;
    /// Position, length and address must be multiples of `block_bytes`. Fails with `InvalidInput` if the file system
    /// refuses the write. After any failure, some of the blocks may have been written.
    fn write_blocks_at(&self, blocks: &[u8], position: u64) -> io::Result<()>;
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
