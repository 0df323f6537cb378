//! What differs between operating systems. Each call has a form for Linux and a portable one, which macOS uses. No
//! other crate of the product uses what only Linux has (docs/design/builds.md).
//!
//! Invariant: durability depends on nothing here. The portable form leaves out only hints and measurements.
//! `File::sync_data` and `sync_all` reach the medium on both systems: on macOS they use F_FULLFSYNC.

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Chronik runs on Linux and macOS");

pub mod disk;
mod files;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
mod mapping;
mod portable;
mod process;
mod sockets;
mod terminal;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

pub use files::{DiskSpace, PARTS_MAX, Readers, block_bytes, disk_space, write_parts_at};
pub use mapping::{HUGE_PAGE_BYTES, HugePage, is_cached};
pub use process::{
    ProcessStats, Signal, Tie, host_name, open_files_limit, raise_open_files_limit, send_signal,
};
pub use sockets::is_at_end;
pub use terminal::{SingleKeys, is_output_closed, unread_output_bytes};

/// Whether this process uses the portable form. On Linux, tests select it with `CHRONIK_TEST_PORTABLE=1`.
pub fn is_portable() -> bool {
    static IS_SELECTED: LazyLock<bool> =
        LazyLock::new(|| std::env::var_os("CHRONIK_TEST_PORTABLE").is_some_and(|set| set == "1"));
    !cfg!(target_os = "linux") || *IS_SELECTED
}

/// Defines functions that call the one of the same name in `linux` or in `portable`.
macro_rules! two_forms {
    ($($(#[$doc:meta])* fn $name:ident($($argument:ident: $kind:ty),*) $(-> $result:ty)?;)*) => {$(
        $(#[$doc])*
        pub fn $name($($argument: $kind),*) $(-> $result)? {
            #[cfg(target_os = "linux")]
            if !is_portable() {
                return linux::$name($($argument),*);
            }
            portable::$name($($argument),*)
        }
    )*};
}

two_forms! {
    /// Reads exactly `size` bytes, or fails with `UnexpectedEof`.
    fn read_exact_at(file: &File, size: usize, position: u64) -> io::Result<Vec<u8>>;
    /// Like `read_exact_at`. Where the system can, what is not in the page cache does not stay there.
    fn read_uncached_at(file: &File, size: usize, position: u64) -> io::Result<Vec<u8>>;
    /// Starts loading these bytes into the page cache.
    fn read_ahead(file: &File, bytes: Range<u64>);
    /// Like `read_ahead`, with fewer requests to the device, but it may load more.
    fn read_ahead_at_least(file: &File, bytes: Range<u64>);
    /// Starts writing these bytes to the disk, without waiting. Errors show in the next sync.
    fn start_write_back(file: &File, bytes: Range<u64>);
    /// Waits until the device has these bytes, if their write-back has begun. A sync may not repeat an error of this.
    fn wait_for_write_back(file: &File, bytes: Range<u64>) -> io::Result<()>;
    /// Drops these bytes from the page cache, as far as they are on the disk.
    fn evict(file: &File, bytes: Range<u64>);
    /// Reserves space without changing the file's size. Does nothing where that is not possible.
    fn allocate(file: &File, size: u64) -> io::Result<()>;
    /// Opens a file for writes that bypass the page cache. `None` where that is not possible or gains nothing.
    fn open_direct(path: &Path) -> Option<File>;
    /// Bytes that were requested from devices so far; 0 where the system does not count them.
    fn input_bytes(readers: Readers) -> u64;
    /// The name of the folder's file system, or the number of its type.
    fn file_system_name(folder: &Path) -> io::Result<String>;

    /// Limits the bytes that a TCP socket accepts but has not sent yet, where the system can.
    fn limit_unsent(socket: BorrowedFd<'_>, bytes: u32) -> io::Result<()>;
    /// Whether a server can listen on a port to which an idle socket is bound, if both have `SO_REUSEADDR`.
    fn can_share_bound_port() -> bool;

    /// The memory that this process may use: that of the machine, or the limit of its container.
    fn memory_limit_bytes() -> Option<usize>;
    fn resident_bytes() -> Option<usize>;
    fn peak_resident_bytes() -> Option<usize>;
    /// Makes the C library use one heap for all threads and sizes, which shrinks only in `trim_heap`.
    fn configure_heap();
    /// Returns the free pages of the C library's heap to the kernel.
    fn trim_heap();
    /// Allows huge pages only for memory that asks for them. Returns false if the kernel refuses.
    fn limit_huge_pages() -> bool;

    /// Waits for no disk.
    fn process_stats() -> ProcessStats;
    /// When the process started, in seconds since 1970.
    fn start_time(stats: &ProcessStats) -> Option<u64>;
    /// The highest limit for open files that this process may set.
    fn open_files_max() -> u64;
    /// Sets the nice value of the calling thread alone. Returns false, and changes nothing, if it cannot.
    fn set_thread_priority(nice: i32) -> bool;
    /// Puts the child into a new process group, and has it killed when this process ends, however it ends. Call it on
    /// the main thread, and keep the result until the child has ended.
    fn tie_to_this_process(child: &mut Command) -> io::Result<Tie>;

    /// The command line of process 1, as in a container. A zero byte follows each argument.
    fn first_process_arguments() -> io::Result<Vec<u8>>;
    /// A text that differs between machines, and between the boots of one.
    fn boot_id() -> Option<String>;
    /// `None` if the kernel does not report it.
    fn is_clock_synchronized() -> Option<bool>;
}

fn system_value(name: libc::c_int) -> Option<usize> {
    // SAFETY: the call takes and returns plain numbers.
    let value = unsafe { libc::sysconf(name) };
    usize::try_from(value).ok().filter(|value| *value > 0)
}

fn resource_usage(who: libc::c_int) -> libc::rusage {
    // SAFETY: all zeros are a valid `rusage`, and the call only writes to it.
    unsafe {
        let mut usage = std::mem::zeroed();
        libc::getrusage(who, &raw mut usage);
        usage
    }
}
