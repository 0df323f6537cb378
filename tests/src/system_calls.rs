//! Counts the system calls of a process that the test has started, with ptrace.
//!
//! Invariant: the process is traced by a thread of its own, and runs on untraced when that thread ends.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

/// Calls of all threads that the process had when the tracer was started.
#[derive(Debug, Default)]
pub struct Counts {
    /// Calls in which a thread waits for work. Each ends with a wake.
    pub wakes: AtomicU64,
    pub others: AtomicU64,
    is_over: AtomicBool,
}

pub struct Tracer {
    pub counts: Arc<Counts>,
    thread: Option<JoinHandle<()>>,
}

impl Tracer {
    pub fn attach(pid: u32) -> Tracer {
        let counts = Arc::new(Counts::default());
        let (attached, is_attached) = mpsc::channel();
        let shared = counts.clone();
        let thread = std::thread::spawn(move || {
            seize_threads(pid);
            attached.send(()).expect("the test waits");
            trace(&shared);
        });
        is_attached.recv().expect("the process can be traced");
        Tracer {
            counts,
            thread: Some(thread),
        }
    }
}

impl Drop for Tracer {
    /// Returns with the next call of the process. Every service has timers.
    fn drop(&mut self) {
        self.counts.is_over.store(true, Ordering::SeqCst);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn seize_threads(pid: u32) {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the process runs");
    for thread in threads.flatten() {
        let id: libc::pid_t = thread.file_name().to_string_lossy().parse().expect("an id");
        let options = libc::PTRACE_O_TRACESYSGOOD as usize;
        // SAFETY: the calls take plain numbers.
        let is_seized = unsafe {
            libc::ptrace(libc::PTRACE_SEIZE, id, 0usize, options) == 0
                && libc::ptrace(libc::PTRACE_INTERRUPT, id, 0usize, 0usize) == 0
        };
        // A thread of a pool may have ended.
        let error = std::io::Error::last_os_error();
        assert!(
            is_seized || !thread.path().exists(),
            "cannot trace {id}: {error}"
        );
    }
}

fn trace(counts: &Counts) {
    while !counts.is_over.load(Ordering::SeqCst) {
        let mut status = 0;
        // SAFETY: the pointer is valid for the call. Only threads that this one traces are waited for.
        let id = unsafe { libc::waitpid(-1, &raw mut status, libc::__WALL | libc::__WNOTHREAD) };
        if id < 0 {
            return;
        }
        let mut signal = 0;
        if libc::WSTOPSIG(status) == libc::SIGTRAP | 0x80 {
            count(id, counts);
        } else if status >> 16 == 0 {
            signal = libc::WSTOPSIG(status) as usize;
        }
        // SAFETY: the call takes plain numbers. It fails if the thread has ended.
        unsafe { libc::ptrace(libc::PTRACE_SYSCALL, id, 0usize, signal) };
    }
}

/// Counts the call at whose entry a thread has stopped.
fn count(id: libc::pid_t, counts: &Counts) {
    // SAFETY: all zeroes are a value of this plain structure, and the kernel writes no more than its size.
    let entry = unsafe {
        let mut info: libc::ptrace_syscall_info = std::mem::zeroed();
        let size = size_of_val(&info);
        libc::ptrace(libc::PTRACE_GET_SYSCALL_INFO, id, size, &raw mut info);
        if info.op != libc::PTRACE_SYSCALL_INFO_ENTRY {
            return;
        }
        info.u.entry
    };
    let futex_command = entry.args[1] as i32 & libc::FUTEX_CMD_MASK;
    let counter = match entry.nr as libc::c_long {
        #[cfg(target_arch = "x86_64")]
        libc::SYS_epoll_wait => &counts.wakes,
        libc::SYS_epoll_pwait => &counts.wakes,
        libc::SYS_futex if matches!(futex_command, libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
            &counts.wakes
        }
        // On machines without a fast clock, reading it is a system call.
        libc::SYS_clock_gettime => return,
        _ => &counts.others,
    };
    counter.fetch_add(1, Ordering::Relaxed);
}
