//! The operating system's file system.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use chronik_os::PARTS_MAX;

use super::direct::DirectFile;
use super::{DirectWriter, Disk, DiskFile, DiskSpace, LockGuard, Readers};

/// A smaller direct write saves little CPU time, and still has to wait for the disk before its fsync does.
const DIRECT_FROM_BYTES: u64 = 256 << 10;

/// The operating system's file system.
#[derive(Debug, Default, Clone, Copy)]
pub struct RealDisk;

struct RealFile(File);

struct RealDirectWriter {
    file: File,
    block_bytes: usize,
}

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

    fn open_direct(&self, path: &Path, size_bytes: u64) -> Option<Box<dyn DirectWriter>> {
        if size_bytes < DIRECT_FROM_BYTES {
            return None;
        }
        let file = chronik_os::open_direct(path)?;
        let block_bytes = chronik_os::block_bytes(&file)?;
        Some(Box::new(RealDirectWriter { file, block_bytes }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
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
        chronik_os::disk_space(dir)
    }

    fn input_bytes(&self, readers: Readers) -> u64 {
        chronik_os::input_bytes(readers)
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

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn read_exact_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        chronik_os::read_exact_at(&self.0, size, position)
    }

    fn read_uncached_at(&self, size: usize, position: u64) -> io::Result<Vec<u8>> {
        chronik_os::read_uncached_at(&self.0, size, position)
    }

    fn read_ahead(&self, bytes: Range<u64>) {
        chronik_os::read_ahead(&self.0, bytes);
    }

    fn read_ahead_at_least(&self, bytes: Range<u64>) {
        chronik_os::read_ahead_at_least(&self.0, bytes);
    }

    fn write_at(&self, parts: &[IoSlice<'_>], mut position: u64) -> io::Result<()> {
        for chunk in parts.chunks(PARTS_MAX) {
            let size: usize = chunk.iter().map(|part| part.len()).sum();
            let mut written = chronik_os::write_parts_at(&self.0, chunk, position)?;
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
        chronik_os::start_write_back(&self.0, bytes);
    }

    fn wait_for_write_back(&self, bytes: Range<u64>) -> io::Result<()> {
        chronik_os::wait_for_write_back(&self.0, bytes)
    }

    fn is_cached(&self, bytes: Range<u64>) -> bool {
        chronik_os::is_cached(&self.0, bytes)
    }

    fn evict(&self, bytes: Range<u64>) {
        chronik_os::evict(&self.0, bytes);
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.0.set_len(size)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        chronik_os::allocate(&self.0, size)
    }
}

impl DirectWriter for RealDirectWriter {
    fn block_bytes(&self) -> usize {
        self.block_bytes
    }

    fn write_blocks_at(&self, blocks: &[u8], position: u64) -> io::Result<()> {
        self.file.write_all_at(blocks, position)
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
