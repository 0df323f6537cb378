//! Processes started by tests. They are killed by pid, and only if the pid still belongs to the same process.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::wait::{holds, wait_for, within};

const EXIT_DEADLINE: Duration = Duration::from_secs(60);
/// Children get this variable unless a test sets or removes it, because the temporary folder may be a tmpfs.
pub const ALLOW_VOLATILE_DATA: &str = "CHRONIK_ALLOW_VOLATILE_DATA";

/// Makes the kernel kill the process when the thread that started it ends, so that a killed test runner leaves no
/// processes behind.
pub fn dies_with_us(command: &mut Command) -> &mut Command {
    // SAFETY: prctl is safe to call between fork and exec.
    unsafe {
        command.pre_exec(|| {
            libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
            Ok(())
        })
    }
}

/// A process, identified by pid and start time: a pid alone may have been reused. The default never runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProcessId {
    pub pid: u32,
    started: String,
}

impl ProcessId {
    /// `None` if there is no such process, or if it has ended.
    pub fn of(pid: u32) -> Option<Self> {
        Self::from_stat(
            pid,
            &std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?,
        )
    }

    /// Reads the fields of proc_pid_stat(5) that follow the program's name.
    fn from_stat(pid: u32, stat: &str) -> Option<Self> {
        let fields = Vec::from_iter(stat[stat.rfind(')')? + 2..].split(' '));
        let (state, thread_count) = (fields[0], fields.get(17)?.parse::<u32>().ok()?);
        // The first thread may be a zombie while others still hold ports and files. A zombie becomes `X` while its
        // parent reaps it.
        let has_ended = thread_count == 0 || (matches!(state, "Z" | "X") && thread_count == 1);
        let started = (*fields.get(19)?).to_owned();
        (!has_ended).then_some(Self { pid, started })
    }

    pub fn is_alive(&self) -> bool {
        Self::of(self.pid).as_ref() == Some(self)
    }

    pub fn signal(&self, signal: i32) {
        if self.is_alive() {
            let pid = libc::pid_t::try_from(self.pid).expect("pids are small");
            // SAFETY: kill has no preconditions. The pid was checked to be this process.
            unsafe { libc::kill(pid, signal) };
        }
    }

    /// The bytes that it has written since its start, to files and to sockets.
    pub fn written_bytes(&self) -> u64 {
        let counts = std::fs::read_to_string(format!("/proc/{}/io", self.pid));
        let counts = counts.expect("the process runs");
        let line = counts.lines().find_map(|line| line.strip_prefix("wchar: "));
        line.and_then(|text| text.parse().ok())
            .expect("the kernel counts writes")
    }

    /// kill -9, and waits until it is gone.
    pub fn kill_9(&self) {
        self.signal(libc::SIGKILL);
        wait_for(
            &format!("process {} to be gone", self.pid),
            EXIT_DEADLINE,
            || holds(!self.is_alive(), "still there"),
        );
    }
}

/// A child of the test: killed and reaped when dropped.
#[derive(Debug)]
pub struct OwnChild(pub Child);

impl OwnChild {
    pub fn spawn(command: &mut Command) -> Self {
        if command
            .get_envs()
            .all(|(name, _)| name != ALLOW_VOLATILE_DATA)
        {
            command.env(ALLOW_VOLATILE_DATA, "true");
        }
        let child = dies_with_us(command)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"));
        Self(child)
    }

    pub fn signal(&self, signal: i32) {
        if let Some(process) = ProcessId::of(self.0.id()) {
            process.signal(signal);
        }
    }

    pub fn terminate(&self) {
        self.signal(libc::SIGTERM);
    }

    pub fn wait(&mut self, what: &str, deadline: Duration) -> ExitStatus {
        wait_for(&format!("{what} to end"), deadline, || {
            match self.0.try_wait() {
                Ok(Some(status)) => Ok(status),
                Ok(None) => Err("still running".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        })
    }

    /// `None` if the process still runs at the deadline.
    pub fn wait_at_most(&mut self, deadline: Duration) -> Option<ExitStatus> {
        let ended = || self.0.try_wait().ok().flatten().ok_or(());
        within(deadline, ended).ok()
    }
}

impl Drop for OwnChild {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }
}

/// A process whose output is read line by line while it runs.
pub struct InteractiveProcess {
    name: String,
    child: OwnChild,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
    stderr: std::path::PathBuf,
}

impl InteractiveProcess {
    /// Appends standard error to the file `stderr`.
    pub fn spawn(name: &str, command: &mut Command, stderr: &Path) -> Self {
        let errors = File::options()
            .create(true)
            .append(true)
            .open(stderr)
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", stderr.display()));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors);
        let mut child = OwnChild::spawn(command);
        let stdout = child.0.stdout.take().expect("stdout is piped");
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            let mut pipe = BufReader::new(stdout);
            let mut line = Vec::new();
            while pipe
                .read_until(b'\n', &mut line)
                .is_ok_and(|count| count > 0)
            {
                let text = String::from_utf8_lossy(&line).trim_end().to_owned();
                line.clear();
                if sender.send(text).is_err() {
                    return;
                }
            }
        });
        let stdin = child.0.stdin.take();
        Self {
            name: name.to_owned(),
            child,
            stdin,
            lines,
            stderr: stderr.to_owned(),
        }
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub fn child(&self) -> &OwnChild {
        &self.child
    }

    /// Returns the next line that `wanted` accepts, and skips all others.
    pub fn wait_for_line<T>(
        &self,
        what: &str,
        deadline: Duration,
        mut wanted: impl FnMut(&str) -> Option<T>,
    ) -> T {
        let end = Instant::now() + deadline;
        let mut last = String::new();
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    if let Some(value) = wanted(&line) {
                        return value;
                    }
                    last = line;
                }
                Err(RecvTimeoutError::Timeout) => panic!(
                    "{}: no line with {what} within {deadline:?}, the last line was {last:?}; {}",
                    self.name,
                    self.errors()
                ),
                Err(RecvTimeoutError::Disconnected) => panic!(
                    "{} ended without a line with {what}, the last line was {last:?}; {}",
                    self.name,
                    self.errors()
                ),
            }
        }
    }

    /// Returns the lines that have arrived, without waiting.
    pub fn lines_so_far(&self) -> Vec<String> {
        self.lines.try_iter().collect()
    }

    pub fn write_input(&mut self, text: &str) {
        let stdin = self.stdin.as_mut().expect("standard input is still open");
        stdin
            .write_all(text.as_bytes())
            .expect("the process reads its standard input");
    }

    /// Closes standard input, waits until the process has succeeded, and returns the lines not yet read.
    pub fn finish(mut self, deadline: Duration) -> Vec<String> {
        drop(self.stdin.take());
        let status = self.child.wait(&self.name, deadline);
        assert!(
            status.success(),
            "{} ended with {status}; {}",
            self.name,
            self.errors()
        );
        let mut lines = Vec::new();
        // The reader thread ends with the pipe.
        while let Ok(line) = self.lines.recv_timeout(EXIT_DEADLINE) {
            lines.push(line);
        }
        lines
    }

    fn errors(&self) -> String {
        let text = std::fs::read_to_string(&self.stderr).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n  ");
        format!("the end of {}:\n  {tail}", self.stderr.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_has_ended_stays_ended_while_it_is_reaped() {
        let read = |state: &str, threads: u32| {
            let stat =
                format!("7 (a) b) {state} 1 7 7 0 -1 4 0 0 0 0 0 0 0 0 20 0 {threads} 0 99 0");
            ProcessId::from_stat(7, &stat).map(|process| process.started)
        };
        for (state, threads) in [("S", 1), ("R", 5), ("Z", 2)] {
            assert_eq!(read(state, threads).as_deref(), Some("99"), "{state}");
        }
        for (state, threads) in [("Z", 1), ("X", 1), ("X", 0)] {
            assert_eq!(read(state, threads), None, "{state}");
        }
    }
}
