//! The portable form, with calls that macOS and Linux both have. Linux compiles it too, so that tests can run it.
//!
//! Invariant: code that Linux cannot run is in `macos.rs` alone, and only reads facts about the system.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

#[cfg(target_os = "macos")]
use crate::macos as system;
use crate::process::{open_files_hard_limit, open_files_limit};
use crate::{ProcessStats, Readers, Tie, files, mapping, resource_usage, system_value};

pub use system::{boot_id, file_system_name};

/// Stands in for `macos.rs` on Linux.
#[cfg(target_os = "linux")]
mod system {
    pub use crate::linux::file_system_name;

    pub const PEAK_UNIT_BYTES: usize = 1024;

    pub fn boot_id() -> Option<String> {
        None
    }

    pub fn open_files_max() -> Option<u64> {
        None
    }

    pub fn task() -> Option<crate::ProcessStats> {
        None
    }
}

/// Every version of macOS allows a process so many open files.
const OPEN_MAX: u64 = 10_240;
/// Waits for the end of its input, and then kills its own process group.
const GUARD: &str = "trap '' HUP INT TERM; read line; kill -s KILL 0";

pub fn read_exact_at(file: &File, size: usize, position: u64) -> io::Result<Vec<u8>> {
    // SAFETY: the count is that of the bytes that `pread` has initialized.
    unsafe {
        files::fill(size, position, |room, at| {
            Ok(rustix::io::pread(file, room, at)?.0.len())
        })
    }
}

pub fn read_uncached_at(file: &File, size: usize, position: u64) -> io::Result<Vec<u8>> {
    read_exact_at(file, size, position)
}

/// In pieces, because a kernel may cut a long advice short.
pub fn read_ahead(file: &File, bytes: Range<u64>) {
    const PIECE_BYTES: usize = 256 << 10;
    for from in bytes.clone().step_by(PIECE_BYTES) {
        mapping::will_need(file, from..bytes.end.min(from + PIECE_BYTES as u64));
    }
}

pub fn read_ahead_at_least(file: &File, bytes: Range<u64>) {
    read_ahead(file, bytes);
}

pub fn start_write_back(_file: &File, _bytes: Range<u64>) {}

pub fn wait_for_write_back(_file: &File, _bytes: Range<u64>) -> io::Result<()> {
    Ok(())
}

pub fn evict(_file: &File, _bytes: Range<u64>) {}

pub fn allocate(_file: &File, _size: u64) -> io::Result<()> {
    Ok(())
}

pub fn open_direct(_path: &Path) -> Option<File> {
    None
}

pub fn input_bytes(_readers: Readers) -> u64 {
    0
}

pub fn limit_unsent(_socket: BorrowedFd<'_>, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// On macOS, both sockets would need `SO_REUSEPORT`, which also lets two servers listen on one port.
pub fn can_share_bound_port() -> bool {
    false
}

pub fn memory_limit_bytes() -> Option<usize> {
    system_value(libc::_SC_PHYS_PAGES)?.checked_mul(system_value(libc::_SC_PAGESIZE)?)
}

pub fn resident_bytes() -> Option<usize> {
    system::task()?.resident_bytes?.try_into().ok()
}

pub fn peak_resident_bytes() -> Option<usize> {
    let peak = usize::try_from(resource_usage(libc::RUSAGE_SELF).ru_maxrss).ok()?;
    peak.checked_mul(system::PEAK_UNIT_BYTES)
}

pub fn configure_heap() {}

pub fn trim_heap() {}

pub fn limit_huge_pages() -> bool {
    true
}

pub fn process_stats() -> ProcessStats {
    let usage = resource_usage(libc::RUSAGE_SELF);
    let time = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec as u64) + Duration::from_micros(time.tv_usec as u64)
    };
    let open_files = fs::read_dir("/dev/fd").map(|files| files.count() as u64);
    ProcessStats {
        cpu: Some(time(usage.ru_utime) + time(usage.ru_stime)),
        open_files: open_files.ok(),
        open_files_max: open_files_limit(),
        ..system::task().unwrap_or_default()
    }
}

pub fn start_time(stats: &ProcessStats) -> Option<u64> {
    Some(stats.started?.as_secs())
}

/// On macOS the hard limit is usually infinite, and the kernel has one of its own.
pub fn open_files_max() -> u64 {
    open_files_hard_limit().min(system::open_files_max().unwrap_or(OPEN_MAX))
}

/// Outside Linux, a nice value applies to the whole process.
pub fn set_thread_priority(_nice: i32) -> bool {
    false
}

/// A guard starts first, and the child joins its process group. Only this process can write to the guard's input, so
/// that ends when this process does. A child that is being started holds the input open until it has joined.
pub fn tie_to_this_process(child: &mut Command) -> io::Result<Tie> {
    let guard = Command::new("/bin/sh")
        .args(["-c", GUARD])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()?;
    child.process_group(guard.id().cast_signed());
    Ok(Tie(Some(guard)))
}

pub fn first_process_arguments() -> io::Result<Vec<u8>> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn is_clock_synchronized() -> Option<bool> {
    None
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn the_guard_kills_the_child_when_its_input_ends() {
        let mut command = Command::new("cat");
        let mut tie = tie_to_this_process(command.stdin(Stdio::piped())).unwrap();
        let mut child = command.spawn().unwrap();
        // Otherwise `wait` would close it, and the child would end by itself.
        let _input = child.stdin.take();
        // The kernel does the same when this process ends.
        drop(tie.0.as_mut().unwrap().stdin.take());
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }
}
