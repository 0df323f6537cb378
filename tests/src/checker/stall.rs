//! Simulates a disk that hangs: stops a broker's WAL thread while all its other threads continue. A signal would stop
//! the whole process, ptrace stops one thread, and a parent needs no privileges to trace its children.
//!
//! Invariant: the thread is held only in a sync. Anywhere else it may have a lock that other threads need, and the
//! whole broker would hang.
//!
//! The thread continues when the tracer is gone, whatever happens to this process. Errors and torn writes are injected
//! in the tests of `storage/`.

use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// The thread of a broker that writes and syncs the log.
pub const LOG_THREAD: &str = "wal";
/// Time between two checks of a traced thread.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
/// The signal that `waitpid` reports for a stop at a system call.
const AT_SYSTEM_CALL: libc::c_int = libc::SIGTRAP | 0x80;

/// A thread whose next sync does not return until this is dropped.
pub struct Stall {
    end: Sender<()>,
    tracer: Option<JoinHandle<()>>,
}

impl Stall {
    /// Traces the thread `name` of a process.
    pub fn begin(pid: u32, name: &str) -> Result<Self, String> {
        let thread = find_thread(pid, name)?;
        let (end, ended) = channel();
        let (begun_sender, begun) = channel();
        // ptrace belongs to a thread, and ends with it.
        let tracer = std::thread::spawn(move || {
            let seized = seize(thread);
            let is_traced = seized.is_ok();
            let _ = begun_sender.send(seized);
            if is_traced {
                hold_next_sync(thread, &ended);
            }
        });
        begun
            .recv()
            .unwrap_or_else(|_| Err("the tracer ended".to_owned()))?;
        Ok(Self {
            end,
            tracer: Some(tracer),
        })
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        let _ = self.end.send(());
        if let Some(tracer) = self.tracer.take() {
            let _ = tracer.join();
        }
    }
}

fn find_thread(pid: u32, name: &str) -> Result<libc::pid_t, String> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| e.to_string())?;
    let is_it = |path: &Path| {
        std::fs::read_to_string(path.join("comm")).is_ok_and(|found| found.trim_end() == name)
    };
    threads
        .flatten()
        .filter(|thread| is_it(&thread.path()))
        .find_map(|thread| thread.file_name().to_str()?.parse().ok())
        .ok_or_else(|| format!("process {pid} has no thread {name}"))
}

fn ptrace(request: libc::c_uint, thread: libc::pid_t, number: libc::c_int) -> Result<(), String> {
    let no_address = std::ptr::null_mut::<libc::c_void>();
    // SAFETY: none of the requests used here reads or writes memory of this process.
    let result = unsafe { libc::ptrace(request, thread, no_address, libc::c_long::from(number)) };
    if result == -1 {
        return Err(format!("ptrace: {}", std::io::Error::last_os_error()));
    }
    Ok(())
}

fn seize(thread: libc::pid_t) -> Result<(), String> {
    ptrace(libc::PTRACE_SEIZE, thread, libc::PTRACE_O_TRACESYSGOOD)?;
    ptrace(libc::PTRACE_INTERRUPT, thread, 0)
}

/// Lets the thread run from one system call to the next, until that is a sync.
fn hold_next_sync(thread: libc::pid_t, ended: &Receiver<()>) {
    while ended.recv_timeout(LOOK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let mut status = 0;
        // SAFETY: `status` lives until the call returns.
        let waited =
            unsafe { libc::waitpid(thread, &raw mut status, libc::__WALL | libc::WNOHANG) };
        if waited != thread {
            continue;
        }
        // A killed thread remains until its tracer has waited for it.
        if !libc::WIFSTOPPED(status) {
            return;
        }
        let is_event = status >> 16 != 0;
        let signal = match libc::WSTOPSIG(status) {
            AT_SYSTEM_CALL if is_syncing(thread) => continue,
            AT_SYSTEM_CALL => 0,
            _ if is_event => 0,
            for_the_process => for_the_process,
        };
        // Fails if the thread has just been killed.
        let _ = ptrace(libc::PTRACE_SYSCALL, thread, signal);
    }
}

fn is_syncing(thread: libc::pid_t) -> bool {
    let call = std::fs::read_to_string(format!("/proc/{thread}/syscall")).unwrap_or_default();
    let number = call.split(' ').next().and_then(|first| first.parse().ok());
    matches!(number, Some(libc::SYS_fdatasync | libc::SYS_fsync))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::process::{OwnChild, ProcessId};
    use crate::wait::{holds, wait_for};

    const DEADLINE: Duration = Duration::from_secs(30);

    /// A process that was waiting for input when the stall began, and has since written it and reached its sync.
    fn stalled_in(folder: &Path) -> (OwnChild, Stall) {
        let mut command = Command::new("dd");
        command.args(["of=written", "conv=fdatasync", "status=none"]);
        let mut child = OwnChild::spawn(command.current_dir(folder).stdin(Stdio::piped()));
        let pid = child.0.id();
        let thread = wait_for("the thread's name", DEADLINE, || find_thread(pid, "dd"));
        let stall = Stall::begin(pid, "dd").unwrap();
        child.0.stdin.take().unwrap().write_all(b"text").unwrap();
        wait_for("the sync", DEADLINE, || {
            holds(is_syncing(thread), "not yet")
        });
        (child, stall)
    }

    #[test]
    fn a_thread_runs_until_its_next_sync_and_continues_after_the_stall() {
        let folder = tempfile::tempdir().unwrap();
        let (mut child, stall) = stalled_in(folder.path());
        let written = std::fs::read(folder.path().join("written")).unwrap();
        assert_eq!(written, b"text");
        assert!(ProcessId::of(child.0.id()).is_some());
        assert!(Stall::begin(child.0.id(), "no such thread").is_err());
        drop(stall);
        assert!(child.wait("dd", DEADLINE).success());
    }

    #[test]
    fn a_process_can_be_killed_while_a_thread_of_it_is_stalled() {
        let folder = tempfile::tempdir().unwrap();
        let (child, _stall) = stalled_in(folder.path());
        let process = ProcessId::of(child.0.id()).unwrap();
        process.kill_9();
        assert!(!process.is_alive());
    }
}
