//! The form for Linux. It calls the C library where rustix lacks a call, or cannot read into uninitialized memory.

mod files;
mod memory;
mod memory_limit;
mod process;

use std::io;
use std::os::fd::BorrowedFd;

use socket2::SockRef;

pub use files::*;
pub use memory::*;
pub use process::*;

pub fn limit_unsent(socket: BorrowedFd<'_>, bytes: u32) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_notsent_lowat(bytes)
}

pub fn can_share_bound_port() -> bool {
    true
}

pub fn first_process_arguments() -> io::Result<Vec<u8>> {
    std::fs::read("/proc/1/cmdline")
}

pub fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

pub fn is_clock_synchronized() -> Option<bool> {
    // SAFETY: all zeros are a valid `timex`. With no mode set, the call only reads the clock's state.
    match unsafe { libc::adjtimex(&mut std::mem::zeroed()) } {
        -1 => None,
        state => Some(state != libc::TIME_ERROR),
    }
}
