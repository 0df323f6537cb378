//! Linux's calls for files and the page cache.

use std::fs::{File, OpenOptions};
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate, fcntl_get_seals, fstatfs};
use rustix::io::Errno;

use crate::Readers;

/// Linux cuts an advice to read ahead at the size of the device's largest request, which is seldom less than this.
const ADVICE_MAX_BYTES: usize = 256 << 10;

/// The types that `statfs` reports.
const FILE_SYSTEMS: [(u32, &str); 10] = [
    (0xef53, "ext4"),
    (0x5846_5342, "XFS"),
    (0x0102_1994, "tmpfs"),
    (0x8584_58f6, "ramfs"),
    (0x9123_683e, "Btrfs"),
    (0x2fc1_2fc1, "ZFS"),
    (0xca45_1a4e, "bcachefs"),
    (0x794c_7630, "overlayfs"),
    (0x6969, "NFS"),
    (0x6573_5546, "FUSE"),
];

pub fn read_exact_at(file: &File, size: usize, position: u64) -> io::Result<Vec<u8>> {
    read_with(file, 0, size, position)
}

pub fn read_uncached_at(file: &File, size: usize, position: u64) -> io::Result<Vec<u8>> {
    match read_with(file, libc::RWF_DONTCACHE, size, position) {
        // Older kernels and some file systems do not have the flag.
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
            read_exact_at(file, size, position)
        }
        read => read,
    }
}

pub fn read_ahead(file: &File, bytes: Range<u64>) {
    for from in bytes.clone().step_by(ADVICE_MAX_BYTES) {
        let length = (bytes.end - from).min(ADVICE_MAX_BYTES as u64);
        let _ = fadvise(file, from, NonZeroU64::new(length), Advice::WillNeed);
    }
}

/// The advice fills single pages. The kernel's own read-ahead fills large ones, and a read of one byte keeps it going.
/// Older kernels start nothing for a read that must not wait, so the advice follows for what is missing.
pub fn read_ahead_at_least(file: &File, bytes: Range<u64>) {
    let _ = fadvise(file, 0, None, Advice::Sequential);
    for from in bytes.clone().step_by(ADVICE_MAX_BYTES) {
        // Fails until the byte has arrived.
        let _ = read_with(file, libc::RWF_NOWAIT, 1, from);
        read_ahead(file, from..bytes.end.min(from + ADVICE_MAX_BYTES as u64));
    }
}

pub fn start_write_back(file: &File, bytes: Range<u64>) {
    // Without a flag that waits, the call leaves errors of the write-back for the next fsync to report.
    let _ = sync_range(file, bytes, libc::SYNC_FILE_RANGE_WRITE);
}

pub fn wait_for_write_back(file: &File, bytes: Range<u64>) -> io::Result<()> {
    match sync_range(file, bytes.clone(), libc::SYNC_FILE_RANGE_WAIT_BEFORE) {
        // Without flags, the call does nothing. If even that fails, a sandbox lacks or forbids it.
        Err(_) if sync_range(file, bytes, 0).is_err() => Ok(()),
        waited => waited,
    }
}

fn sync_range(file: &File, bytes: Range<u64>, flags: libc::c_uint) -> io::Result<()> {
    let (Ok(from), Ok(length)) = (bytes.start.try_into(), (bytes.end - bytes.start).try_into())
    else {
        return Ok(());
    };
    // SAFETY: the file is open, and the call touches no memory of ours.
    match unsafe { libc::sync_file_range(file.as_raw_fd(), from, length, flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

pub fn evict(file: &File, bytes: Range<u64>) {
    // No length would mean the rest of the file.
    if let Some(length) = NonZeroU64::new(bytes.end - bytes.start) {
        let _ = fadvise(file, bytes.start, Some(length), Advice::DontNeed);
    }
}

pub fn allocate(file: &File, size: u64) -> io::Result<()> {
    match fallocate(file, FallocateFlags::KEEP_SIZE, 0, size) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INTR) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

pub fn open_direct(path: &Path) -> Option<File> {
    let mut options = OpenOptions::new();
    // Not every file system allows it.
    let file = options.write(true).custom_flags(libc::O_DIRECT).open(path);
    // Only files in memory have seals. A RAM disk is the page cache, so a direct write would only add a copy.
    file.ok().filter(|file| fcntl_get_seals(file).is_err())
}

pub fn input_bytes(readers: Readers) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let usage = crate::resource_usage(match readers {
        Readers::Thread => libc::RUSAGE_THREAD,
        Readers::Process => libc::RUSAGE_SELF,
    });
    u64::try_from(usage.ru_inblock).unwrap_or(0) * BLOCK_BYTES
}

pub fn file_system_name(folder: &Path) -> io::Result<String> {
    let number = fstatfs(File::open(folder)?)?.f_type as u32;
    let known = FILE_SYSTEMS.iter().find(|(known, _)| *known == number);
    Ok(known.map_or(format!("type {number:#x}"), |(_, name)| (*name).to_owned()))
}

fn read_with(file: &File, flags: libc::c_int, size: usize, position: u64) -> io::Result<Vec<u8>> {
    // SAFETY: the kernel writes at most the bytes that `room` describes, and returns their number.
    unsafe {
        crate::files::fill(size, position, |room, at| {
            let at = libc::off_t::try_from(at).map_err(io::Error::other)?;
            let room = libc::iovec {
                iov_base: room.as_mut_ptr().cast(),
                iov_len: room.len(),
            };
            let count = libc::preadv2(file.as_raw_fd(), &room, 1, at, flags);
            usize::try_from(count).map_err(|_| io::Error::last_os_error())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_has_a_name_or_else_a_number() {
        let names =
            ["/dev/shm", "/proc"].map(|folder| file_system_name(Path::new(folder)).unwrap());
        assert_eq!(names, ["tmpfs", "type 0x9fa0"]);
    }
}
