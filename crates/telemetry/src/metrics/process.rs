//! What this process uses of its machine, under the names that Prometheus' own client libraries give it.
//!
//! Invariant: a value that the system does not report is left out, never shown as 0.

use std::ffi::CString;
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

use super::Scrape;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessStats {
    /// In user mode and in the kernel, over all threads.
    pub cpu: Option<Duration>,
    pub resident_bytes: Option<u64>,
    pub virtual_bytes: Option<u64>,
    pub threads: Option<u64>,
    /// Includes sockets.
    pub open_files: Option<u64>,
    pub open_files_max: u64,
    started_after_boot: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Available to this process.
    pub free_bytes: u64,
    pub size_bytes: u64,
}

impl ProcessStats {
    /// Reads `/proc`, and waits for no disk.
    pub fn read() -> ProcessStats {
        let stat = fs::read("/proc/self/stat").unwrap_or_default();
        let stat = String::from_utf8_lossy(&stat);
        let field = |number| stat_field(&stat, number);
        let time = |number| {
            Some(Duration::from_millis(
                field(number)? * 1_000 / system_value(libc::_SC_CLK_TCK)?,
            ))
        };
        ProcessStats {
            cpu: time(14).zip(time(15)).map(|(user, kernel)| user + kernel),
            threads: field(20),
            started_after_boot: time(22),
            virtual_bytes: field(23),
            resident_bytes: field(24)
                .zip(system_value(libc::_SC_PAGESIZE))
                .map(|(pages, size)| pages * size),
            open_files: open_files(),
            open_files_max: open_files_limit(),
        }
    }

    /// In seconds since 1970.
    fn start_time(&self) -> Option<u64> {
        let system = fs::read_to_string("/proc/stat").ok()?;
        let boot: u64 = system
            .lines()
            .find_map(|line| line.strip_prefix("btime "))?
            .parse()
            .ok()?;
        Some(boot + self.started_after_boot?.as_secs())
    }
}

/// The space on the disk that holds `folder`.
pub fn disk_space(folder: &Path) -> Option<DiskSpace> {
    let path = CString::new(folder.as_os_str().as_bytes()).ok()?;
    let mut found = MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: the path ends with a zero byte, and the structure is read only after the call has filled it.
    let found = unsafe {
        (libc::statvfs(path.as_ptr(), found.as_mut_ptr()) == 0).then(|| found.assume_init())?
    };
    Some(DiskSpace {
        free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        size_bytes: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

pub fn write_process(scrape: &mut Scrape) -> fmt::Result {
    let stats = ProcessStats::read();
    if let Some(cpu) = stats.cpu {
        let help = "Processor time, in user mode and in the kernel";
        scrape.counter("process_cpu_seconds", help, cpu.as_secs_f64())?;
    }
    for (name, help, value) in [
        (
            "process_resident_memory_bytes",
            "Memory in use",
            stats.resident_bytes,
        ),
        (
            "process_virtual_memory_bytes",
            "Address space in use",
            stats.virtual_bytes,
        ),
        ("process_threads", "Threads", stats.threads),
        (
            "process_open_fds",
            "Open files and sockets",
            stats.open_files,
        ),
        (
            "process_max_fds",
            "Limit for open files and sockets",
            Some(stats.open_files_max),
        ),
        (
            "process_start_time_seconds",
            "When the process started, in seconds since 1970",
            stats.start_time(),
        ),
    ] {
        if let Some(value) = value {
            scrape.gauge(name, help, value)?;
        }
    }
    Ok(())
}

/// A field by its number in proc_pid_stat(5). The second is the program's name, which may contain anything.
fn stat_field(stat: &str, number: usize) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(number - 3)?.parse().ok()
}

fn open_files() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    // Since Linux 6.2 the folder's size is the count. That also works when no file can be opened any more.
    let size = fs::metadata(FOLDER).ok()?.len();
    if size > 0 {
        return Some(size);
    }
    Some(fs::read_dir(FOLDER).ok()?.count() as u64)
}

fn system_value(name: libc::c_int) -> Option<u64> {
    // SAFETY: the call takes and returns plain numbers.
    let value = unsafe { libc::sysconf(name) };
    u64::try_from(value).ok().filter(|value| *value > 0)
}

/// How many files and sockets this process can have open at a time.
pub fn open_files_limit() -> u64 {
    let limits = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limits.current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_programs_name_does_not_shift_the_fields() {
        assert_eq!(stat_field("7 (a) 1 (b) S 41 42", 5), Some(42));
        assert_eq!(stat_field("7 (a) S 41", 5), None);
        assert_eq!(stat_field("", 5), None);
    }

    #[test]
    fn open_files_and_disks_are_measured() {
        let files: Vec<_> = (0..100).map(|_| tempfile::tempfile().unwrap()).collect();
        let stats = ProcessStats::read();
        assert!((files.len() as u64..stats.open_files_max).contains(&stats.open_files.unwrap()));
        let folder = tempfile::tempdir().unwrap();
        let space = disk_space(folder.path()).unwrap();
        assert!((1..=space.size_bytes).contains(&space.free_bytes));
        assert_eq!(disk_space(&folder.path().join("missing")), None);
    }
}
