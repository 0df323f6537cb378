//! Starts, watches, signals and stops the services as child processes.
//!
//! Invariants: only children that have not been waited for are signalled, so a reused pid is never hit. No child
//! outlives the launcher, however that ends. Each child has its own process group, so that Ctrl-C reaches only the
//! launcher, which stops the services in order.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use chronik_os::{Signal, Tie};
use chronik_service::data_folder::ALLOW_VOLATILE_DATA;
use tokio::process::{Child, Command};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::environment::reason_to_ignore_variable;
use super::programs::ServiceProgram;

/// The kind of a service, in the order in which they stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessRole {
    Gateway,
    Broker,
    Controller,
}

impl ProcessRole {
    pub fn name(self) -> &'static str {
        match self {
            Self::Gateway => "gateway",
            Self::Broker => "broker",
            Self::Controller => "controller",
        }
    }

    /// How long a service may take to stop before it is killed. Brokers need longest, to hand over their partitions.
    fn stop_timeout(self) -> Duration {
        match self {
            Self::Gateway => Duration::from_secs(10),
            Self::Broker => Duration::from_secs(15),
            Self::Controller => Duration::from_secs(5),
        }
    }
}

/// A process to start.
#[derive(Debug, Clone)]
pub struct ProcessSpec {
    /// Unique in the cluster, such as `broker-2`. Also names the config and log files.
    pub name: String,
    pub role: ProcessRole,
    pub program: ServiceProgram,
    pub config: PathBuf,
    pub log: PathBuf,
}

struct Process {
    spec: ProcessSpec,
    pid: u32,
    signals: mpsc::UnboundedSender<Signal>,
    exited: Option<ExitStatus>,
}

/// All processes of the cluster.
pub struct ProcessSupervisor {
    processes: Vec<Process>,
    exits: mpsc::UnboundedReceiver<(usize, ExitStatus)>,
    exits_sender: mpsc::UnboundedSender<(usize, ExitStatus)>,
}

impl ProcessSupervisor {
    pub fn new() -> Self {
        // Unbounded, but holds at most one message per process.
        let (exits_sender, exits) = mpsc::unbounded_channel();
        Self {
            processes: Vec::new(),
            exits,
            exits_sender,
        }
    }

    pub fn start(&mut self, spec: ProcessSpec) -> anyhow::Result<()> {
        let (mut child, tie) = spawn(&spec).with_context(|| {
            format!(
                "cannot start {} ({})",
                spec.name,
                spec.program.binary.display()
            )
        })?;
        let pid = child.id().context("the process has no pid")?;
        // Unbounded, but a process gets only a few signals, to stop or to kill it.
        let (signals, mut to_send) = mpsc::unbounded_channel();
        let index = self.processes.len();
        let exits = self.exits_sender.clone();
        tokio::spawn(async move {
            let status = loop {
                tokio::select! {
                    status = child.wait() => break status,
                    Some(signal) = to_send.recv() => send_signal(&child, signal),
                }
            };
            drop(tie);
            // Fails only if something else has waited for the child, which never happens.
            if let Ok(status) = status {
                let _ = exits.send((index, status));
            }
        });
        self.processes.push(Process {
            spec,
            pid,
            signals,
            exited: None,
        });
        Ok(())
    }

    /// All processes that were started, with their pids, the newest first.
    pub fn started_processes(&self) -> impl Iterator<Item = (&ProcessSpec, u32)> {
        self.processes
            .iter()
            .rev()
            .map(|process| (&process.spec, process.pid))
    }

    pub fn any_running(&self) -> bool {
        self.processes
            .iter()
            .any(|process| process.exited.is_none())
    }

    pub fn is_running(&self, name: &str) -> bool {
        let mut running = self
            .processes
            .iter()
            .filter(|process| process.exited.is_none());
        running.any(|process| process.spec.name == name)
    }

    /// Sends SIGKILL to the process with this name, if it runs. `next_exit` reports its end.
    pub fn kill(&self, name: &str) {
        self.signal(Signal::KILL, |spec| spec.name == name);
    }

    /// Waits until a process ends. Cancel-safe.
    pub async fn next_exit(&mut self) -> (ProcessSpec, ExitStatus) {
        match self.exits.recv().await {
            Some((index, status)) => {
                self.processes[index].exited = Some(status);
                (self.processes[index].spec.clone(), status)
            }
            // Impossible, because `self` holds a sender.
            None => std::future::pending().await,
        }
    }

    /// Stops all processes of one role in parallel, and kills those that still run at the deadline. Returns the names
    /// of the killed ones.
    pub async fn stop_role(&mut self, role: ProcessRole) -> Vec<String> {
        self.signal(Signal::TERM, |spec| spec.role == role);
        let deadline = Instant::now() + role.stop_timeout();
        let running = |this: &Self| {
            let with_role = this.processes.iter().filter(|p| p.spec.role == role);
            with_role
                .filter(|p| p.exited.is_none())
                .map(|p| p.spec.name.clone())
                .collect()
        };
        let mut killed: Vec<String> = Vec::new();
        loop {
            let left: Vec<String> = running(self);
            if left.is_empty() {
                return killed;
            }
            let wait = async {
                if killed.is_empty() {
                    tokio::time::sleep_until(deadline).await;
                } else {
                    // SIGKILL cannot be ignored, so no further deadline is needed.
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                _ = self.next_exit() => {}
                () = wait => {
                    self.signal(Signal::KILL, |spec| spec.role == role);
                    killed = left;
                }
            }
        }
    }

    /// Kills all running processes and waits until they have ended.
    pub async fn kill_all(&mut self) {
        self.signal(Signal::KILL, |_| true);
        while self.any_running() {
            self.next_exit().await;
        }
    }

    fn signal(&self, signal: Signal, which: impl Fn(&ProcessSpec) -> bool) {
        for process in self.processes.iter().filter(|process| which(&process.spec)) {
            // Fails if the process has already ended.
            let _ = process.signals.send(signal);
        }
    }
}

/// Describes how a process ended.
pub fn describe_exit(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) if signal == Signal::KILL.as_raw() => {
            "killed by signal 9 (SIGKILL)".to_owned()
        }
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => "ended in an unknown way".to_owned(),
    }
}

/// The last lines of a log file. Empty if it cannot be read.
pub fn read_last_lines(path: &Path, count: usize) -> Vec<String> {
    const TAIL_BYTES_MAX: u64 = 16 * 1024;
    let tail = || -> io::Result<Vec<u8>> {
        use std::io::{Read as _, Seek as _, SeekFrom};
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES_MAX)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = tail().unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    lines[lines.len().saturating_sub(count)..].to_vec()
}

fn send_signal(child: &Child, signal: Signal) {
    // `None` once the child was waited for: then its pid may belong to another process.
    if let Some(pid) = child.id() {
        // A child that has not been waited for takes any signal, even if it has ended.
        let _ = chronik_os::send_signal(pid, signal);
    }
}

fn spawn(spec: &ProcessSpec) -> anyhow::Result<(Child, Tie)> {
    let log = rotate_and_open_log(&spec.log)
        .with_context(|| format!("cannot open log file {}", spec.log.display()))?;
    let mut command = Command::new(&spec.program.binary);
    command
        .args(spec.program.arguments(&spec.config))
        // A local cluster is for trying and testing, so it runs in any folder.
        .env(ALLOW_VOLATILE_DATA, "true")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .kill_on_drop(true);
    for (name, _) in std::env::vars_os() {
        if name.to_str().and_then(reason_to_ignore_variable).is_some() {
            command.env_remove(name);
        }
    }
    // This is the main thread, because the runtime has no other.
    let tie = chronik_os::tie_to_this_process(command.as_std_mut())?;
    Ok((command.spawn()?, tie))
}

/// Opens a new log file. The log of the previous run is kept as `<name>.log.1`.
fn rotate_and_open_log(path: &Path) -> io::Result<File> {
    if path.metadata().is_ok_and(|metadata| metadata.len() > 0) {
        let mut kept = path.as_os_str().to_owned();
        kept.push(".1");
        std::fs::rename(path, kept)?;
    }
    OpenOptions::new().create(true).append(true).open(path)
}

#[cfg(test)]
#[path = "process_test.rs"]
mod tests;
