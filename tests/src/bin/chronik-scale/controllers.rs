//! The controllers' processes, measured from outside.
//!
//! A stall is the time that the worker thread takes to respond to `/healthz`. The CPU time of that thread during the
//! same request shows whether the controller or the machine was busy.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use chronik_tests::ports::Ports;
use chronik_tests::process::OwnChild;
use chronik_tests::service;
use chronik_tests::wait::{paced, within};
use parking_lot::Mutex;

pub const COUNT: usize = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// Only its waits are shorter than by default.
const BALANCER: &str = "[balancer]\ndefault-mode = 'full'\ninterval-ms = 6000\nheal-after-ms = 1000\nsettle-ms = 1000\n";

/// The highest values of all probes.
#[derive(Default)]
pub struct Stalls {
    pub wall: Duration,
    pub cpu: Duration,
}

pub struct Controllers {
    pub rpc: [String; COUNT],
    pub rest: [String; COUNT],
    pub stalls: Arc<Mutex<Stalls>>,
    processes: [Option<OwnChild>; COUNT],
    pub folder: tempfile::TempDir,
    _ports: Ports,
}

impl Controllers {
    pub fn start(has_balancer: bool) -> io::Result<Self> {
        let (mut ports, folder) = (Ports::default(), tempfile::tempdir()?);
        let [rpc, rest] = [(); 2].map(|()| [(); COUNT].map(|()| ports.pick()));
        let entry = |at: usize| {
            format!(
                "{{ id = {}, rpc-address = '{}', rest-address = '{}' }}",
                at + 1,
                rpc[at],
                rest[at]
            )
        };
        let all = Vec::from_iter((0..COUNT).map(entry)).join(", ");
        let balancer = if has_balancer { BALANCER } else { "" };
        fs::write(
            folder.path().join("controller.toml"),
            format!("controllers = [{all}]\n{balancer}"),
        )?;
        let mut controllers = Self {
            rpc,
            rest,
            stalls: Arc::default(),
            processes: Default::default(),
            folder,
            _ports: ports,
        };
        (0..COUNT).for_each(|at| controllers.spawn(at));
        Ok(controllers)
    }

    pub fn spawn(&mut self, at: usize) {
        let id = (at + 1).to_string();
        let child = service::spawn(
            chronik_tests::program("chronik")
                .arg("controller")
                .arg("--config")
                .arg(self.folder.path().join("controller.toml"))
                .arg("--data-dir")
                .arg(self.folder.path().join(&id))
                .args([
                    "--controller-id",
                    &id,
                    "--rpc-listen",
                    &self.rpc[at],
                    "--rest-listen",
                    &self.rest[at],
                ]),
            &self.folder.path().join(format!("{id}.log")),
        );
        let (pid, address, stalls) = (child.0.id(), self.rest[at].clone(), self.stalls.clone());
        std::thread::spawn(move || probe(pid, &address, &stalls));
        self.processes[at] = Some(child);
    }

    pub fn kill(&mut self, at: usize) {
        self.processes[at] = None;
    }

    /// Of all threads of the controller.
    pub fn cpu_time(&self, at: usize) -> Duration {
        let pid = self.processes[at].as_ref().expect("it runs").0.id();
        let (mut clock, mut time) = (
            0,
            libc::timespec {
                tv_sec: 0,
                tv_nsec: 0,
            },
        );
        // SAFETY: both calls write only to the variables that they are given.
        let is_read = unsafe {
            libc::clock_getcpuclockid(pid.cast_signed(), &mut clock) == 0
                && libc::clock_gettime(clock, &mut time) == 0
        };
        assert!(is_read, "controller {} has ended", at + 1);
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    }

    /// The most resident memory that any of the running controllers has had.
    pub fn peak_memory_mib(&self) -> u64 {
        let peak_kib = |child: &OwnChild| {
            let status = fs::read_to_string(format!("/proc/{}/status", child.0.id())).ok()?;
            status
                .split_once("VmHWM:")?
                .1
                .split_whitespace()
                .next()?
                .parse::<u64>()
                .ok()
        };
        self.processes
            .iter()
            .flatten()
            .filter_map(peak_kib)
            .max()
            .unwrap_or(0)
            / 1024
    }
}

/// Probes from the time when the controller has loaded its database until it ends.
fn probe(pid: u32, address: &str, stalls: &Mutex<Stalls>) -> io::Result<()> {
    let mut connection = within(Duration::from_secs(60), || {
        let mut connection = TcpStream::connect(address)?;
        head(&mut connection, "/v1/cluster").map(|()| connection)
    })?;
    for _ in paced(0u64.., PROBE_INTERVAL) {
        let (cpu, began) = (worker_cpu_time(pid)?, Instant::now());
        if head(&mut connection, "/healthz").is_err() {
            connection = TcpStream::connect(address)?;
        }
        let (wall, cpu) = (began.elapsed(), worker_cpu_time(pid)?.saturating_sub(cpu));
        let mut longest = stalls.lock();
        *longest = Stalls {
            wall: longest.wall.max(wall),
            cpu: longest.cpu.max(cpu),
        };
    }
    Ok(())
}

fn head(connection: &mut TcpStream, path: &str) -> io::Result<()> {
    let host = connection.peer_addr()?;
    connection.write_all(format!("HEAD {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes())?;
    let (mut response, mut length) = ([0; 4096], 0);
    while !response[..length].ends_with(b"\r\n\r\n") {
        match connection.read(&mut response[length..])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => length += count,
        }
    }
    response
        .starts_with(b"HTTP/1.1 200")
        .then_some(())
        .ok_or(io::ErrorKind::InvalidData.into())
}

/// The only worker is the main thread.
fn worker_cpu_time(pid: u32) -> io::Result<Duration> {
    let numbers = fs::read_to_string(format!("/proc/{pid}/task/{pid}/schedstat"))?;
    let nanos = numbers.split(' ').next().unwrap_or_default().parse();
    nanos.map(Duration::from_nanos).map_err(io::Error::other)
}
