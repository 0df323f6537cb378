//! Tests `chronik dev` as a process, with fake services: its reports, the order in which it stops services, and that no
//! service outlives it. The end-to-end tests in `tests/` run it with the real services.

// The lint exempts `#[cfg(test)]` modules, but not the helper functions of an integration test.
#![allow(clippy::unwrap_used)]

use std::ffi::CStr;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

const DEADLINE: Duration = Duration::from_secs(60);

/// A folder with a fake program for each service.
struct Installation {
    folder: tempfile::TempDir,
}

impl Installation {
    fn new() -> Self {
        // Use links instead of copies. A copy could not be started ("text file busy") while a child forked by another
        // test still has it open for writing.
        let folder = tempfile::tempdir().unwrap();
        let fake = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake_service.py");
        for service in ["controller", "broker", "gateway"] {
            let binary = folder.path().join(format!("chronik-{service}"));
            std::os::unix::fs::symlink(fake, binary).unwrap();
        }
        Self { folder }
    }

    fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chronik"));
        command
            .args(["dev", "--json", "--kafka-port", "0", "--rest-port", "0"])
            .arg("--program-dir")
            .arg(self.folder.path())
            .arg("--data-dir")
            .arg(self.data_dir())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    fn start(&self, configure: impl FnOnce(&mut Command)) -> Launcher {
        let mut command = self.command();
        configure(&mut command);
        Launcher::of(command.spawn().unwrap())
    }
}

struct Launcher {
    child: Child,
    lines: BufReader<ChildStdout>,
    ready: Value,
}

impl Launcher {
    /// Waits until the launcher reports the cluster as ready.
    fn of(mut child: Child) -> Self {
        let lines = BufReader::new(child.stdout.take().unwrap());
        let mut launcher = Self {
            child,
            lines,
            ready: Value::Null,
        };
        launcher.ready = launcher.next_event();
        assert_eq!(launcher.ready["event"], "ready");
        launcher
    }

    fn next_event(&mut self) -> Value {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        serde_json::from_str(&line).unwrap_or_else(|error| {
            let mut rest = String::new();
            let _ = self.child.kill();
            self.child
                .stderr
                .take()
                .unwrap()
                .read_to_string(&mut rest)
                .unwrap();
            panic!("'{line}' is not an event: {error}; standard error: {rest}")
        })
    }

    fn pids(&self) -> Vec<i32> {
        let processes = self.ready["processes"].as_array().unwrap();
        processes
            .iter()
            .map(|p| i32::try_from(p["pid"].as_i64().unwrap()).unwrap())
            .collect()
    }

    fn pid_of(&self, name: &str) -> i32 {
        let processes = self.ready["processes"].as_array().unwrap();
        let process = processes
            .iter()
            .find(|process| process["name"] == name)
            .unwrap();
        i32::try_from(process["pid"].as_i64().unwrap()).unwrap()
    }

    fn signal(&self, signal: i32) {
        send(i32::try_from(self.child.id()).unwrap(), signal);
    }

    fn wait(&mut self) -> ExitStatus {
        wait_until_gone(i32::try_from(self.child.id()).unwrap());
        self.child.wait().unwrap()
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        // The kernel kills its children too.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn send(pid: i32, signal: i32) {
    // SAFETY: `kill` accesses no memory of this process.
    assert_eq!(
        unsafe { libc::kill(pid, signal) },
        0,
        "signal {signal} to {pid}"
    );
}

/// Whether the process ends within `limit`. A zombie counts as ended.
fn ends_within(pid: i32, limit: Duration) -> bool {
    // SAFETY: `pidfd_open` takes two numbers and accesses no memory.
    let fd = unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) };
    if fd < 0 {
        return true;
    }
    // SAFETY: the call above opened it, and nothing else owns it.
    let fd = unsafe { OwnedFd::from_raw_fd(i32::try_from(fd).unwrap()) };
    let mut poll = libc::pollfd {
        fd: fd.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    // SAFETY: the pointer is to one element, as the count says, and is valid during the call.
    unsafe { libc::poll(&mut poll, 1, i32::try_from(limit.as_millis()).unwrap()) > 0 }
}

fn runs(pid: i32) -> bool {
    !ends_within(pid, Duration::ZERO)
}

fn wait_until_gone(pid: i32) {
    assert!(
        ends_within(pid, DEADLINE),
        "process {pid} still runs after {DEADLINE:?}"
    );
}

fn assert_all_gone(pids: &[i32]) {
    pids.iter().for_each(|&pid| wait_until_gone(pid));
}

/// Runs a launcher that must end with exit code 1, and with all `parts` in its standard error.
fn assert_fails(command: &mut Command, parts: &[&str]) -> Output {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let errors = std::str::from_utf8(&output.stderr).unwrap();
    for part in parts {
        assert!(errors.contains(part), "'{part}' is not in: {errors}");
    }
    output
}

fn stopped(data_dir: &Path) -> Vec<String> {
    let journal = std::fs::read_to_string(data_dir.join("stopped.txt")).unwrap();
    journal.lines().map(str::to_owned).collect()
}

#[test]
fn sigterm_stops_gateways_then_brokers_then_controllers() {
    let installation = Installation::new();
    let mut launcher = installation.start(|command| {
        command.args(["--gateways", "2"]);
    });
    assert_eq!(launcher.ready["kafka"].as_array().unwrap().len(), 2);
    assert_eq!(launcher.ready["rest"].as_array().unwrap().len(), 3);
    let pids = launcher.pids();
    assert_eq!(pids.len(), 8);
    launcher.signal(libc::SIGTERM);
    assert_eq!(launcher.next_event()["event"], "stopped");
    assert_eq!(launcher.wait().code(), Some(0));
    assert_all_gone(&pids);
    let roles: Vec<String> = stopped(&installation.data_dir())
        .iter()
        .map(|name| name.split('-').next().unwrap().to_owned())
        .collect();
    let expected: Vec<&str> = [
        ["gateway"; 2].as_slice(),
        &["broker"; 3],
        &["controller"; 3],
    ]
    .concat();
    assert_eq!(roles, expected);
}

#[test]
fn a_restart_uses_the_same_addresses() {
    let installation = Installation::new();
    let mut first = installation.start(|_| {});
    first.signal(libc::SIGINT);
    assert_eq!(first.wait().code(), Some(0));
    let second = installation.start(|_| {});
    for addresses in ["kafka", "rest"] {
        assert_eq!(first.ready[addresses], second.ready[addresses]);
    }
}

#[test]
fn one_gateway_has_a_port_for_each_broker() {
    let installation = Installation::new();
    let file = installation.data_dir().join("config/gateway-1.toml");
    let launcher = installation.start(|_| {});
    let kafka: Vec<String> = serde_json::from_value(launcher.ready["kafka"].clone()).unwrap();
    let base = kafka[1].rsplit_once(':').unwrap().1.parse::<u16>().unwrap() - 1;
    let brokers = [1, 2, 3].map(|id| format!("127.0.0.1:{}", base + id));
    assert_eq!(kafka[1..], brokers);
    let config = std::fs::read_to_string(&file).unwrap();
    let bootstrap = &kafka[0];
    let expected = format!(
        "\nlisteners = [\"{bootstrap}\"]\nbroker-addresses = [\"127.0.0.1:{{{base}+id}}\"]\n"
    );
    assert!(config.contains(&expected), "{config}");
}

#[test]
fn no_child_outlives_a_launcher_that_is_killed() {
    let installation = Installation::new();
    let mut launcher = installation.start(|_| {});
    let pids = launcher.pids();
    launcher.signal(libc::SIGKILL);
    launcher.wait();
    assert_all_gone(&pids);
    // Nothing blocks the next start.
    installation.start(|_| {});
}

#[test]
fn a_service_that_dies_is_reported_and_the_others_keep_running() {
    let installation = Installation::new();
    let mut launcher = installation.start(|_| {});
    send(launcher.pid_of("broker-2"), libc::SIGKILL);
    let event = launcher.next_event();
    assert_eq!(
        (&event["event"], &event["name"]),
        (&"exited".into(), &"broker-2".into())
    );
    assert!(
        event["how"].as_str().unwrap().contains("SIGKILL"),
        "{event}"
    );
    assert!(runs(launcher.pid_of("broker-1")));
    launcher.signal(libc::SIGTERM);
    assert_eq!(launcher.next_event()["event"], "stopped");
    assert_eq!(launcher.wait().code(), Some(0));
}

#[test]
fn a_service_that_fails_to_start_is_reported_and_the_others_are_stopped() {
    let installation = Installation::new();
    let parts = [
        "broker-3",
        "exit code 7",
        "the disk is on fire",
        "broker-3.log",
    ];
    let output = assert_fails(installation.command().env("FAKE_FAIL", "broker-3"), &parts);
    assert!(!String::from_utf8(output.stdout).unwrap().contains("ready"));
}

#[test]
fn a_second_launcher_for_the_same_folder_is_rejected() {
    let installation = Installation::new();
    let launcher = installation.start(|_| {});
    let pid = launcher.child.id().to_string();
    assert_fails(&mut installation.command(), &["already runs", &pid]);
}

#[test]
fn a_second_signal_kills_at_once() {
    let installation = Installation::new();
    let mut launcher = installation.start(|command| {
        command.env("FAKE_DEAF", "broker-1");
    });
    let pids = launcher.pids();
    launcher.signal(libc::SIGINT);
    // The gateway has stopped, so the launcher is now stopping the brokers, one of which ignores the signal.
    wait_until_gone(launcher.pid_of("gateway-1"));
    assert!(runs(launcher.pid_of("broker-1")));
    launcher.signal(libc::SIGINT);
    assert_eq!(launcher.wait().code(), Some(1));
    assert_all_gone(&pids);
}

/// Opens both ends of a new terminal. The standard library opens files as close-on-exec, so programs started by other
/// tests do not inherit them and keep the terminal open.
fn open_terminal() -> (File, File) {
    let mut options = File::options();
    options.read(true).write(true).custom_flags(libc::O_NOCTTY);
    let terminal = options.open("/dev/ptmx").unwrap();
    let mut name = [0; 64];
    // SAFETY: the length of `name` is passed, and `ptsname_r` writes a string that ends with a zero.
    let name = unsafe {
        let fd = terminal.as_raw_fd();
        assert_eq!(libc::grantpt(fd), 0);
        assert_eq!(libc::unlockpt(fd), 0);
        assert_eq!(libc::ptsname_r(fd, name.as_mut_ptr(), name.len()), 0);
        CStr::from_ptr(name.as_ptr())
    };
    let device = options.open(name.to_str().unwrap()).unwrap();
    (terminal, device)
}

#[test]
fn a_closed_terminal_stops_the_cluster_in_order() {
    let installation = Installation::new();
    let (terminal, device) = open_terminal();
    let mut command = installation.command();
    command
        .stdin(device.try_clone().unwrap())
        .stdout(device.try_clone().unwrap())
        .stderr(device);
    // SAFETY: both calls are allowed between fork and exec. They make the launcher the session leader of the terminal,
    // as if it had been started in a new terminal window.
    unsafe {
        command.pre_exec(|| {
            if libc::setsid() < 0 || libc::ioctl(0, libc::TIOCSCTTY, 0) < 0 {
                return Err(std::io::Error::last_os_error());
            }
            Ok(())
        });
    }
    let mut child = command.spawn().unwrap();
    // The command holds ends of the terminal, which would keep it open.
    drop(command);
    let mut lines = BufReader::new(terminal);
    let mut line = String::new();
    // A slow start also prints what is not ready yet.
    while !line.contains("\"ready\"") {
        line.clear();
        lines.read_line(&mut line).unwrap();
    }
    let ready: Value = serde_json::from_str(&line).unwrap();
    let processes = ready["processes"].as_array().unwrap();
    assert_eq!(processes.len(), 7);
    drop(lines);
    wait_until_gone(i32::try_from(child.id()).unwrap());
    child.wait().unwrap();
    let stopped = stopped(&installation.data_dir());
    assert_eq!(stopped.len(), 7, "{stopped:?}");
    assert!(stopped[0].starts_with("gateway"), "{stopped:?}");
    assert!(stopped[6].starts_with("controller"), "{stopped:?}");
}

#[test]
fn a_missing_program_is_reported_before_anything_starts() {
    let installation = Installation::new();
    std::fs::remove_file(installation.folder.path().join("chronik-gateway")).unwrap();
    let parts = ["chronik-gateway is missing", "--program-dir"];
    assert_fails(&mut installation.command(), &parts);
    assert!(!installation.data_dir().exists());
}

#[test]
fn a_cluster_whose_addresses_cannot_be_reported_is_stopped() {
    let installation = Installation::new();
    let full = std::fs::File::options().write(true).open("/dev/full");
    let mut command = installation.command();
    assert_fails(command.stdout(full.unwrap()), &["cannot write the result"]);
    assert_eq!(stopped(&installation.data_dir()).len(), 7);
}

#[test]
fn a_kafka_port_in_use_is_reported_before_anything_starts() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let installation = Installation::new();
    let output = installation
        .command()
        .args(["--brokers", "1", "--kafka-port", &port])
        .output()
        .unwrap();
    // `--kafka-port` is set twice, which is a usage error.
    assert_eq!(output.status.code(), Some(64));

    let mut command = Command::new(env!("CARGO_BIN_EXE_chronik"));
    command
        .args(["dev", "--brokers", "1", "--rest-port", "0"])
        .args(["--kafka-port", &port, "--data-dir"])
        .arg(installation.data_dir());
    assert_fails(&mut command, &[&port, "--kafka-port"]);
    assert!(!installation.data_dir().join("cluster.toml").exists());
}

#[test]
fn a_further_address_without_a_port_of_its_own_is_refused() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = listener.local_addr().unwrap().port();
    // Bound but not listening, so the launcher can reserve it, and no other test gets it.
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.set_reuseaddr(true).unwrap();
    reserved.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let free = reserved.local_addr().unwrap().port();
    for (flags, said) in [
        ("0 --advertise kafka".to_owned(), "as in kafka:19092"),
        ("0 --advertise later".to_owned(), "only the first"),
        (format!("0 --advertise kafka:{taken}"), "cannot be used"),
        (
            format!("{free} --advertise kafka:{free}"),
            "a port of its own",
        ),
        (
            format!("0 --advertise a:{free} --advertise b:{free}"),
            "--advertise b:",
        ),
        (
            format!("0 --advertise kafka:{free} --gateways 2"),
            "a single gateway",
        ),
    ] {
        let installation = Installation::new();
        let mut command = Command::new(env!("CARGO_BIN_EXE_chronik"));
        command
            .args([
                "dev",
                "--rest-port",
                "0",
                "--advertise",
                "localhost",
                "--kafka-port",
            ])
            .args(flags.split(' '))
            .arg("--data-dir")
            .arg(installation.data_dir());
        let output = command.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains(said),
            "{flags}: {errors}"
        );
        assert!(!installation.data_dir().join("cluster.toml").exists());
    }
}
