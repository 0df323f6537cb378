//! The operating system's file system.

use std::ffi::CString;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use super::direct::DirectFile;
use super::{Disk, DiskFile, DiskSpace, LockGuard, Readers, page_cache};

/// Most parts that one `pwritev` takes on Linux.
const PARTS_MAX: usize = 1024;
/// Linux cuts an advice to read ahead at the size of the device's largest request, which is seldom less than this.
const ADVICE_MAX_BYTES: usize = 256 << 10;

/// The operating system's file system.
#[derive(Debug, Default, Clone, Copy)]
pub struct RealDisk;

struct RealFile(File);

impl Disk for RealDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(create)
            .truncate(false)
            .open(path)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn open_for_appends(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(DirectFile::open(path, self.open(path, create)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        entries
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
            .collect()
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn file_size(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(path) {
            Ok(metadata) => Ok(Some(metadata.len())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let path = CString::new(dir.as_os_str().as_bytes()).map_err(io::Error::other)?;
        let mut found = MaybeUninit::<libc::statvfs>::uninit();
        // SAFETY: the path ends with a zero byte, and the call writes the whole structure if it
        // succeeds, which is the only case in which it is read.
        let found = unsafe {
            if libc::statvfs(path.as_ptr(), found.as_mut_ptr()) != 0 {
                return Err(io::Error::last_os_error());
            }
            found.assume_init()
        };
        let block = found.f_frsize;
        Ok(DiskSpace {
            available_bytes: found.f_bavail.saturating_mul(block),
            total_bytes: found.f_blocks.saturating_mul(block),
        })
    }

    fn input_bytes(&self, readers: Readers) -> u64 {
        page_cache::input_bytes(readers)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<LockGuard>> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl RealFile {
    /// Does not clear the buffer first, which would take as long as reading from the page cache.
    fn read_with(&self, flags: libc::c_int, size: usize, position: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            let done = bytes.len();
            let at = libc::off_t::try_from(position.saturating_add(done as u64));
            let at = at.map_err(io::Error::other)?;
            let room = &mut bytes.spare_capacity_mut()[..size - done];
            let room = libc::iovec {
                iov_base: room.as_mut_ptr().cast(),
                iov_len: room.len(),
            };
            // SAFETY: the kernel writes at most the bytes that `room` describes.
            let count = unsafe { libc::preadv2(self.0.as_raw_fd(), &room, 1, at, flags) };
            match usize::try_from(count).map_err(|_| io::Error::last_os_error()) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                // SAFETY: the kernel has written so many bytes.
                Ok(count) => unsafe { bytes.set_len(done + count) },
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(bytes)
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn read_exact_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        self.read_with(0, size, position)
    }

    fn read_uncached_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        match self.read_with(libc::RWF_DONTCACHE, size, position) {
            // Older kernels and some file systems do not have the flag.
            Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
                self.read_exact_at(size, position)
            }
            read => read,
        }
    }

    fn read_ahead(&self, bytes: Range<u64>) {
        let (Ok(start), Ok(end)) = (i64::try_from(bytes.start), i64::try_from(bytes.end)) else {
            return;
        };
        for from in (start..end).step_by(ADVICE_MAX_BYTES) {
            let length = (end - from).min(ADVICE_MAX_BYTES as i64);
            // SAFETY: the file is open, and the call touches no memory of ours.
            unsafe {
                libc::posix_fadvise(self.0.as_raw_fd(), from, length, libc::POSIX_FADV_WILLNEED)
            };
        }
    }

    /// The advice fills single pages. The kernel's own read-ahead fills large ones, and a read of one byte keeps it
    /// going. Older kernels start nothing for a read that must not wait, so the advice follows for what is missing.
    fn read_ahead_at_least(&self, bytes: Range<u64>) {
        // SAFETY: the file is open, and the call touches no memory of ours.
        unsafe { libc::posix_fadvise(self.0.as_raw_fd(), 0, 0, libc::POSIX_FADV_SEQUENTIAL) };
        for from in bytes.clone().step_by(ADVICE_MAX_BYTES) {
            // Fails until the byte has arrived.
            let _ = self.read_with(libc::RWF_NOWAIT, 1, from);
            self.read_ahead(from..bytes.end.min(from + ADVICE_MAX_BYTES as u64));
        }
    }

    fn write_at(&self, parts: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        for chunk in parts.chunks(PARTS_MAX) {
            let size: usize = chunk.iter().map(|part| part.len()).sum();
            let mut written = pwritev(&self.0, chunk, position)?;
            // A short write is rare (a signal, a nearly full disk): the rest goes part by part.
            let mut skip = written;
            for part in chunk {
                if written == size {
                    break;
                }
                let done = skip.min(part.len());
                skip -= done;
                if done < part.len() {
                    self.0
                        .write_all_at(&part[done..], position + written as u64)?;
                    written += part.len() - done;
                }
            }
            position += size as u64;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn start_write_back(&self, bytes: Range<u64>) {
        let (Ok(from), Ok(length)) = (bytes.start.try_into(), (bytes.end - bytes.start).try_into())
        else {
            return;
        };
        // SAFETY: the file is open, and the call touches no memory of ours. Without a flag that waits, it leaves
        // errors of the write-back for the next fsync to report.
        unsafe {
            libc::sync_file_range(
                self.0.as_raw_fd(),
                from,
                length,
                libc::SYNC_FILE_RANGE_WRITE,
            )
        };
    }

    fn is_cached(&self, bytes: Range<u64>) -> bool {
        page_cache::has(&self.0, bytes)
    }

    fn evict(&self, bytes: Range<u64>) {
        page_cache::evict(&self.0, bytes);
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.0.set_len(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let size = libc::off_t::try_from(size).map_err(io::Error::other)?;
        let fd = self.0.as_raw_fd();
        // SAFETY: the file is open, and the call touches no memory of ours.
        if unsafe { libc::fallocate(fd, libc::FALLOC_FL_KEEP_SIZE, 0, size) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINTR) => Ok(()),
            _ => Err(error),
        }
    }
}

fn pwritev(file: &File, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
    let position = libc::off_t::try_from(position).map_err(io::Error::other)?;
    loop {
        // SAFETY: `IoSlice` has the layout of `iovec`; the slices outlive the call, and there are
        // at most `PARTS_MAX` of them.
        let written = unsafe {
            libc::pwritev(
                file.as_raw_fd(),
                parts.as_ptr().cast::<libc::iovec>(),
                parts.len() as libc::c_int,
                position,
            )
        };
        if let Ok(written) = usize::try_from(written) {
            return Ok(written);
        }
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectored_writes_are_contiguous() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("f"), true).unwrap();
        let bytes: Vec<u8> = (0..5000u32).map(|i| i as u8).collect();
        let parts: Vec<IoSlice<'_>> = bytes.chunks(3).map(IoSlice::new).collect();
        assert!(parts.len() > PARTS_MAX);
        file.write_at(&parts, 7).unwrap();
        assert_eq!(file.read_exact_at(bytes.len(), 7).unwrap(), bytes);
        let beyond = file.read_exact_at(bytes.len(), 8).unwrap_err();
        assert_eq!(beyond.kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(file.size().unwrap(), 5007);
    }

    #[test]
    fn a_disk_reports_free_space_and_preallocates() {
        let dir = tempfile::tempdir().unwrap();
        let space = RealDisk.space(dir.path()).unwrap();
        assert!(0 < space.available_bytes && space.available_bytes <= space.total_bytes);
        let path = dir.path().join("f");
        assert_eq!(RealDisk.file_size(&path).unwrap(), None);
        let file = RealDisk.open(&path, true).unwrap();
        file.allocate(1 << 20).unwrap();
        assert_eq!(RealDisk.file_size(&path).unwrap(), Some(0));
    }

    #[test]
    fn a_locked_folder_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let guard = RealDisk.lock(&path).unwrap();
        assert!(guard.is_some());
        assert!(RealDisk.lock(&path).unwrap().is_none());
        drop(guard);
        assert!(RealDisk.lock(&path).unwrap().is_some());
    }
}
