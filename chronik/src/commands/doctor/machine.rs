//! `chronik doctor --data-dir`: checks this machine, also before any service runs on it.
//!
//! Invariant: the only file that is written has no name, so nothing is left behind.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use chronik_broker::disk::file_system;
use chronik_rest_types::Disk;

use super::{Finding, Status, limits};

const HERE: &str = "this machine";
const SYNCS_MAX: u32 = 200;
const SYNC_TIME_MAX: Duration = Duration::from_secs(2);

pub fn check(folder: &Path) -> anyhow::Result<Vec<Finding>> {
    let name = folder.display().to_string();
    let failure = || format!("cannot check {name}");
    ensure!(
        folder.metadata().with_context(failure)?.is_dir(),
        "{name} is not a folder"
    );
    let space = File::open(folder)
        .and_then(|folder| space_of(&folder))
        .with_context(failure)?;
    let block = space.f_frsize as u64;
    let disk = Disk {
        total_bytes: space.f_blocks.saturating_mul(block),
        available_bytes: space.f_bavail.saturating_mul(block),
        reserve_bytes: 0,
    };
    let fsync = match mean_fsync(folder) {
        Ok(mean) => limits::fsync(&name, mean.as_secs_f64() * 1e3),
        Err(error) => {
            let advice = "Run this as the service's user. The folder must be writable for it, and have room.";
            Finding::new(
                "fsync",
                &name,
                Status::Problem,
                format!("cannot write: {error}"),
                advice,
            )
        }
    };
    Ok(vec![
        limits::disk(&name, &disk),
        limits::file_system(&name, &file_system::name_of(folder).with_context(failure)?),
        fsync,
        clock(),
        limits::open_files("this shell", None, open_files_max()?),
    ])
}

fn space_of(folder: &File) -> io::Result<libc::statfs> {
    // SAFETY: all zeros are a valid `statfs`, and the call only writes to it.
    unsafe {
        let mut space = std::mem::zeroed();
        (libc::fstatfs(folder.as_raw_fd(), &raw mut space) == 0)
            .then_some(space)
            .ok_or_else(io::Error::last_os_error)
    }
}

/// The hard limit, to which every service raises its own.
fn open_files_max() -> io::Result<u64> {
    let mut limits = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the call only writes to the structure.
    let code = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limits) };
    (code == 0)
        .then_some(limits.rlim_max)
        .ok_or_else(io::Error::last_os_error)
}

fn mean_fsync(folder: &Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(folder)?;
    let (began, mut count) = (Instant::now(), 0);
    loop {
        file.write_all(&[0x5a; 4_096])?;
        file.sync_data()?;
        count += 1;
        if count == SYNCS_MAX || began.elapsed() > SYNC_TIME_MAX {
            return Ok(began.elapsed() / count);
        }
    }
}

fn clock() -> Finding {
    // SAFETY: all zeros are a valid `timex`. With no mode set, the call only reads the clock's state.
    let (status, detail) = match unsafe { libc::adjtimex(&mut std::mem::zeroed()) } {
        -1 => (
            Status::Unknown,
            "the kernel does not report whether it is synchronized",
        ),
        libc::TIME_ERROR => (Status::Warning, "not synchronized"),
        _ => (Status::Ok, "synchronized"),
    };
    Finding::new(
        "clock",
        HERE,
        status,
        detail.to_owned(),
        limits::CLOCK_ADVICE,
    )
}
