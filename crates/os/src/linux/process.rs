//! What Linux reports about this process, and its calls for threads and children.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{
    Signal, getpid, getppid, set_parent_process_death_signal, setpriority_process,
};

use crate::process::{open_files_hard_limit, open_files_limit};
use crate::{ProcessStats, Tie, system_value};

pub fn process_stats() -> ProcessStats {
    let stat = fs::read("/proc/self/stat").unwrap_or_default();
    let stat = String::from_utf8_lossy(&stat);
    let field = |number| stat_field(&stat, number);
    let time = |number| {
        Some(Duration::from_millis(
            field(number)? * 1_000 / system_value(libc::_SC_CLK_TCK)? as u64,
        ))
    };
    ProcessStats {
        cpu: time(14).zip(time(15)).map(|(user, kernel)| user + kernel),
        threads: field(20),
        started: time(22),
        virtual_bytes: field(23),
        resident_bytes: field(24)
            .zip(system_value(libc::_SC_PAGESIZE))
            .map(|(pages, size)| pages * size as u64),
        open_files: open_files(),
        open_files_max: open_files_limit(),
    }
}

pub fn start_time(stats: &ProcessStats) -> Option<u64> {
    let system = fs::read_to_string("/proc/stat").ok()?;
    let boot: u64 = system
        .lines()
        .find_map(|line| line.strip_prefix("btime "))?
        .parse()
        .ok()?;
    Some(boot + stats.started?.as_secs())
}

pub fn open_files_max() -> u64 {
    open_files_hard_limit()
}

pub fn set_thread_priority(nice: i32) -> bool {
    setpriority_process(None, nice).is_ok()
}

pub fn tie_to_this_process(child: &mut Command) -> io::Result<Tie> {
    let parent = getpid();
    child.process_group(0);
    // SAFETY: only async-signal-safe calls are allowed between fork and exec. These are two plain system calls, and
    // nothing is allocated.
    unsafe {
        child.pre_exec(move || {
            // The kernel sends the signal when the *thread* that forked ends.
            set_parent_process_death_signal(Some(Signal::KILL))?;
            // If the parent died before that call, the child has another one and would never get the signal.
            if getppid() != Some(parent) {
                return Err(Errno::SRCH.into());
            }
            Ok(())
        });
    }
    Ok(Tie(None))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_programs_name_does_not_shift_the_fields() {
        assert_eq!(stat_field("7 (a) 1 (b) S 41 42", 5), Some(42));
        assert_eq!(stat_field("7 (a) S 41", 5), None);
        assert_eq!(stat_field("", 5), None);
    }
}
