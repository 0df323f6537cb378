//! The calls on files that are the same in both forms.

use std::fs::File;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Most parts that one vectored write takes, on both systems.
pub const PARTS_MAX: usize = 1024;

/// Space on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Available to this process.
    pub available_bytes: u64,
    pub total_bytes: u64,
}

/// Whose reads are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    Thread,
    Process,
}

/// The space on the disk that holds `folder`.
pub fn disk_space(folder: &Path) -> io::Result<DiskSpace> {
    let found = rustix::fs::statvfs(folder)?;
    Ok(DiskSpace {
        available_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

/// The smallest part of a file that shares neither a page of the cache nor a block of the file system with another.
pub fn block_bytes(file: &File) -> Option<usize> {
    let of_file_system = usize::try_from(file.metadata().ok()?.blksize()).ok()?;
    Some(of_file_system.max(crate::system_value(libc::_SC_PAGESIZE)?))
}

/// Writes up to `PARTS_MAX` parts with one call, and returns how many bytes that has written.
pub fn write_parts_at(file: &File, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
    let write = || rustix::io::pwritev(file, parts, position);
    Ok(rustix::io::retry_on_intr(write)?)
}

/// Reads `size` bytes into a buffer that is not cleared first. That would take as long as reading from the page cache.
///
/// # Safety
///
/// `read` must have written as many bytes as it returns, at the start of the slice that it gets.
pub(crate) unsafe fn fill(
    size: usize,
    position: u64,
    read: impl Fn(&mut [MaybeUninit<u8>], u64) -> io::Result<usize>,
) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(size);
    while bytes.len() < size {
        let done = bytes.len();
        let room = &mut bytes.spare_capacity_mut()[..size - done];
        match read(room, position.saturating_add(done as u64)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            // SAFETY: `read` has written so many bytes.
            Ok(count) => unsafe { bytes.set_len(done + count) },
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_read_exactly_what_was_written() {
        let file = tempfile::tempfile().unwrap();
        let parts = [IoSlice::new(b"abc"), IoSlice::new(b"de")];
        assert_eq!(write_parts_at(&file, &parts, 2).unwrap(), 5);
        for read in [
            crate::read_exact_at,
            crate::read_uncached_at,
            crate::portable::read_exact_at,
        ] {
            assert_eq!(read(&file, 4, 3).unwrap(), b"bcde");
            let beyond = read(&file, 4, 4).unwrap_err();
            assert_eq!(beyond.kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    #[test]
    fn a_disk_is_measured() {
        let folder = tempfile::tempdir().unwrap();
        let space = disk_space(folder.path()).unwrap();
        assert!((1..=space.total_bytes).contains(&space.available_bytes));
        assert!(disk_space(&folder.path().join("missing")).is_err());
    }
}
