//! A cluster of real processes, started by `chronik dev` on free ports in a folder of its own. The checker's `Fleet`
//! writes the configuration files itself, and uses everything else of this type.
//!
//! Invariants: a process that a test has killed is restarted with the same configuration file. All processes end when
//! the `Cluster` is dropped. Data and logs of a failed test are kept.

mod configs;
mod logs;
mod metrics;
mod restore;
mod secured;

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::agreement::controllers_agree;
use crate::bin_dir;
use crate::login::Login;
use crate::permit::ClusterPermit;
use crate::ports::Ports;
use crate::process::{InteractiveProcess, OwnChild, ProcessId};
use crate::rest::Rest;
use crate::service::{check_ready, keeps_files, spawn};
use crate::wait::{holds, wait_for};

const START_DEADLINE: Duration = Duration::from_secs(120);
const STOP_DEADLINE: Duration = Duration::from_secs(90);
/// Time limit for controllers that lag to catch up.
const AGREE_DEADLINE: Duration = Duration::from_secs(60);
/// How long an orderly stop of a broker should take at most.
pub const STOP_GOAL_SECONDS: f64 = 10.0;
/// A small disk reserve, so that the brokers of a test accept records even if the machine's disk is nearly full.
pub const SMALL_RESERVE: (&str, &str) = ("CHRONIK_BROKER_STORAGE__RESERVE_BYTES", "134217728");
/// Most tests rely on replicas and preferred leaders staying where they are.
pub const ONLY_HEALING: (&str, &str) = ("CHRONIK_CONTROLLER_BALANCER__DEFAULT_MODE", "heal");
/// The balancer in the mode of a new cluster, acting within a second.
pub const EAGER_BALANCER: [(&str, &str); 7] = [
    (ONLY_HEALING.0, ""),
    ("CHRONIK_CONTROLLER_BALANCER__INTERVAL_MS", "300"),
    ("CHRONIK_CONTROLLER_BALANCER__HEAL_AFTER_MS", "500"),
    ("CHRONIK_CONTROLLER_BALANCER__SETTLE_MS", "500"),
    ("CHRONIK_CONTROLLER_BALANCER__COOL_DOWN_MS", "0"),
    ("CHRONIK_CONTROLLER_LEADER_BALANCE_DELAY_MS", "500"),
    ("CHRONIK_CONTROLLER_SAMPLE_INTERVAL_MS", "500"),
];

/// The brokers of the default cluster.
pub const BROKERS: [&str; 3] = ["broker-1", "broker-2", "broker-3"];

pub const LEAST_BUDGETS_MIB: [(&str, u32); 3] =
    [("broker", 192), ("gateway", 128), ("controller", 96)];
/// With these, every pool has its full size. `chronik dev` would split the machine's memory among the processes.
const FULL_BUDGETS: [(&str, &str); 3] = [
    ("CHRONIK_BROKER_MEMORY_BUDGET_BYTES", "4500000000"),
    ("CHRONIK_GATEWAY_MEMORY_BUDGET_BYTES", "2300000000"),
    ("CHRONIK_CONTROLLER_MEMORY_BUDGET_BYTES", "1000000000"),
];

/// What to start. The default is what `make run` starts.
#[derive(Debug, Clone)]
pub struct Options {
    pub controllers: u16,
    pub brokers: u16,
    pub gateways: u16,
    /// With `--secure`. The harness then acts as the administrator.
    pub secure: bool,
    /// Only the services use TLS, among themselves. Clients need no change.
    pub service_tls: bool,
    /// For `chronik dev --apply`.
    pub applied_file: Option<PathBuf>,
    /// With `--demo`.
    pub demo: bool,
    pub otlp_endpoint: Option<String>,
    pub trace_sample_ratio: Option<f64>,
    /// No other cluster runs at the same time. For tests that fail if a figure misses its goal.
    pub alone: bool,
    /// Settings that differ from the defaults, as environment variables of all processes.
    pub environment: Vec<(String, String)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            controllers: 3,
            brokers: 3,
            gateways: 1,
            secure: false,
            service_tls: false,
            applied_file: None,
            demo: false,
            otlp_endpoint: None,
            trace_sample_ratio: None,
            alone: false,
            environment: Vec::new(),
        }
    }
}

impl Options {
    /// For tests that are not about controllers. Internal topics have 6 partitions in place of 50, each a Raft group.
    pub fn one_controller() -> Self {
        let few = [
            ("CONSUMER_OFFSETS_PARTITION_COUNT", "6"),
            ("TRANSACTION_STATE_PARTITION_COUNT", "6"),
        ];
        Self {
            controllers: 1,
            ..Self::default().with_settings("CHRONIK_CONTROLLER_TOPIC_DEFAULTS__", &few)
        }
    }

    /// One service of each kind.
    pub fn smallest() -> Self {
        Self {
            brokers: 1,
            ..Self::one_controller()
        }
    }

    /// Like `smallest`, with TLS, logins and ACLs.
    pub fn secure() -> Self {
        Self {
            secure: true,
            ..Self::smallest()
        }
    }

    pub fn with_service_tls(self) -> Self {
        Self {
            service_tls: true,
            ..self
        }
    }

    pub fn with_least_budgets(mut self) -> Self {
        for (service, mib) in LEAST_BUDGETS_MIB {
            let name = format!("CHRONIK_{}_MEMORY_BUDGET_BYTES", service.to_uppercase());
            self = self.with_setting(&name, mib << 20);
        }
        self
    }

    /// Adds a variable to `environment`.
    pub fn with_setting(mut self, name: &str, value: impl ToString) -> Self {
        self.environment.push((name.to_owned(), value.to_string()));
        self
    }

    /// Like `with_setting`, for several variables whose names begin with `prefix`.
    pub fn with_settings(mut self, prefix: &str, settings: &[(&str, &str)]) -> Self {
        for (name, value) in settings {
            self = self.with_setting(&format!("{prefix}{name}"), value);
        }
        self
    }
}

/// One process of the cluster.
#[derive(Debug, Clone, Default)]
pub struct Service {
    pub name: String,
    pub id: String,
    pub binary: PathBuf,
    pub arguments: Vec<String>,
    /// The variables that only this service gets.
    pub environment: Vec<(String, String)>,
    pub config: PathBuf,
    pub log: PathBuf,
    /// Address of `/metrics`, `/healthz`, `/readyz`.
    pub http: String,
    pub kafka: Vec<String>,
    /// The URL of a gateway's REST port.
    pub console: Option<String>,
    /// The URL of a gateway's built-in schema registry.
    pub registry: Option<String>,
    pub process: ProcessId,
}

pub struct Cluster {
    name: String,
    options: Options,
    folder: PathBuf,
    removes_folder: bool,
    launcher: Option<InteractiveProcess>,
    pub(crate) services: BTreeMap<String, Service>,
    /// The processes that the test itself has started, and not yet reaped.
    pub(crate) children: BTreeMap<String, OwnChild>,
    pub(crate) kafka: Vec<String>,
    pub(crate) rest_addresses: Vec<String>,
    started_in: Duration,
    login: Option<Login>,
    /// Reserves the ports of added listeners, and those of the services once the launcher has ended.
    pub(crate) ports: Ports,
    // The last field, so that it is dropped last: the next test may start when all processes have ended.
    _permit: Option<ClusterPermit>,
}

impl Cluster {
    /// Starts three controllers, three brokers, and one gateway with a port for each broker.
    pub fn start(name: &str) -> Self {
        Self::start_with(name, Options::default())
    }

    /// One controller, and these settings in the brokers' table `log`. Names are as in environment variables.
    pub fn with_log_settings(name: &str, settings: &[(&str, &str)]) -> Self {
        let options = Options::one_controller().with_settings("CHRONIK_BROKER_LOG__", settings);
        Self::start_with(name, options)
    }

    pub fn start_with(name: &str, options: Options) -> Self {
        let permit = if options.alone {
            ClusterPermit::alone()
        } else {
            ClusterPermit::shared()
        };
        Self::start_in(Some(permit), name, options)
    }

    /// A second cluster of the same test. It shares this one's permit.
    pub fn start_another(&self, name: &str, options: Options) -> Self {
        Self::start_in(None, name, options)
    }

    fn start_in(permit: Option<ClusterPermit>, name: &str, mut options: Options) -> Self {
        let folder = tempfile::Builder::new()
            .prefix(&format!("chronik-test-{name}-"))
            .tempdir()
            .expect("the temporary folder is writable")
            .keep();
        let (variable, mode) = ONLY_HEALING;
        options
            .environment
            .insert(0, (variable.to_owned(), mode.to_owned()));
        let mut cluster = Self::new(permit, name, folder, options);
        cluster.removes_folder = true;
        if cluster.options.service_tls {
            cluster.issue_service_certificates();
        }
        cluster.launch();
        cluster
    }

    /// A cluster without services, in a folder that outlasts it. The caller adds them, and starts each one.
    pub(crate) fn empty(folder: &Path) -> Self {
        Self::new(None, "cluster", folder.to_owned(), Options::default())
    }

    fn new(permit: Option<ClusterPermit>, name: &str, folder: PathBuf, options: Options) -> Self {
        Self {
            name: name.to_owned(),
            options,
            folder,
            removes_folder: false,
            launcher: None,
            services: BTreeMap::new(),
            children: BTreeMap::new(),
            kafka: Vec::new(),
            rest_addresses: Vec::new(),
            started_in: Duration::ZERO,
            login: None,
            ports: Ports::default(),
            _permit: permit,
        }
    }

    /// Starts `chronik dev` with the cluster's folder. May be called again after `kill_9_everything` or `stop`.
    pub fn launch(&mut self) {
        assert!(self.launcher.is_none(), "the cluster runs already");
        let binary = bin_dir().join("chronik");
        assert!(
            binary.is_file(),
            "{} is missing: run this test with `make test-e2e`",
            binary.display()
        );
        let mut command = Command::new(binary);
        command.envs([SMALL_RESERVE]);
        if self.options.alone {
            // Figures must not depend on the machine's memory.
            command.envs(FULL_BUDGETS);
        }
        command.envs(self.options.environment.iter().cloned());
        command
            .args(["dev", "--json", "--kafka-port", "0", "--rest-port", "0"])
            .args(["--controllers", &self.options.controllers.to_string()])
            .args(["--brokers", &self.options.brokers.to_string()])
            .args(["--gateways", &self.options.gateways.to_string()])
            .args(self.options.secure.then_some("--secure"))
            .args(self.options.demo.then_some("--demo"))
            .arg("--data-dir")
            .arg(self.data_dir());
        if let Some(file) = &self.options.applied_file {
            command.arg("--apply").arg(file);
        }
        if let Some(endpoint) = &self.options.otlp_endpoint {
            command.args(["--otlp-endpoint", endpoint]);
        }
        if let Some(ratio) = self.options.trace_sample_ratio {
            command.args(["--trace-sample-ratio", &ratio.to_string()]);
        }
        let began = Instant::now();
        let launcher =
            InteractiveProcess::spawn("chronik dev", &mut command, &self.folder.join("dev.log"));
        let ready: Value = launcher.wait_for_line("event ready", START_DEADLINE, |line| {
            let event: Value = serde_json::from_str(line).ok()?;
            (event["event"] == "ready").then_some(event)
        });
        self.started_in = began.elapsed();
        self.launcher = Some(launcher);
        self.login = self.options.secure.then(|| self.admin());
        self.kafka = strings(&ready["kafka"]);
        self.rest_addresses = strings(&ready["rest"]);
        self.services = ready["processes"]
            .as_array()
            .unwrap_or_else(|| panic!("no processes in {ready}"))
            .iter()
            .map(|described| {
                let service = Service::from_json(described);
                (service.name.clone(), service)
            })
            .collect();
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn data_dir(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// The path for a file of the test, which is kept or deleted together with data and logs.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Time from the start of `chronik dev` until it reported the cluster as ready.
    pub fn started_in(&self) -> Duration {
        self.started_in
    }

    /// All Kafka endpoints, comma-separated.
    pub fn bootstrap(&self) -> String {
        self.kafka.join(",")
    }

    /// With one gateway: the bootstrap address, which serves any partition, and then broker N's at index N.
    pub fn kafka(&self) -> &[String] {
        &self.kafka
    }

    pub fn rest(&self) -> Rest {
        Rest::new(self.rest_addresses.clone()).as_user(self.login())
    }

    /// The REST port of the first gateway, without a final slash.
    pub fn console_url(&self) -> String {
        self.service("gateway-1")
            .console
            .clone()
            .expect("gateways have a REST port")
    }

    /// A client of one service's HTTP port.
    pub fn http(&self, name: &str) -> Rest {
        Rest::new(vec![self.service(name).http.clone()]).as_user(&self.http_login(name))
    }

    fn http_of_running(&self, role: &str) -> Rest {
        let services = self.services().filter(|one| one.name.starts_with(role));
        let running = services.filter(|one| one.process.is_alive());
        Rest::new(running.map(|one| one.http.clone()).collect()).as_user(&self.http_login(role))
    }

    pub fn rest_addresses(&self) -> &[String] {
        &self.rest_addresses
    }

    pub fn service(&self, name: &str) -> &Service {
        self.services
            .get(name)
            .unwrap_or_else(|| panic!("the cluster has no {name}"))
    }

    /// Changes count from the service's next start.
    pub(crate) fn service_mut(&mut self, name: &str) -> &mut Service {
        self.services
            .get_mut(name)
            .unwrap_or_else(|| panic!("the cluster has no {name}"))
    }

    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values()
    }

    /// Pids of all services, without the launcher.
    pub fn pids(&self) -> Vec<u32> {
        self.services
            .values()
            .map(|service| service.process.pid)
            .collect()
    }

    pub fn launcher_pid(&self) -> u32 {
        self.launcher.as_ref().expect("the cluster runs").pid()
    }

    pub fn kill_9(&mut self, name: &str) {
        self.service(name).process.kill_9();
        // Reaps the process, if the test itself had started it.
        self.children.remove(name);
    }

    /// kill -9 of a service, then starts it and waits until it is ready.
    pub fn crash_and_restart(&mut self, name: &str, deadline: Duration) {
        self.kill_9(name);
        self.start_service(name);
        self.wait_until_ready(name, deadline);
    }

    /// Stops a service with SIGTERM. Returns how long that took.
    pub fn stop_service(&mut self, name: &str) -> Duration {
        let process = &self.service(name).process;
        assert!(process.is_alive(), "{name} has ended by itself");
        let began = Instant::now();
        process.signal(libc::SIGTERM);
        wait_for(&format!("{name} to end"), STOP_DEADLINE, || {
            holds(!process.is_alive(), "it still runs")
        });
        let took = began.elapsed();
        // Reaps the process, if the test itself had started it.
        self.children.remove(name);
        took
    }

    /// Restarts a service that has ended, with its own configuration file. Does not wait until it is ready.
    pub fn start_service(&mut self, name: &str) {
        self.start_service_with(name, &[]);
    }

    /// Like `start_service`, with additional environment variables.
    pub fn start_service_with(&mut self, name: &str, environment: &[(&str, &str)]) {
        let service = self.service(name);
        assert!(!service.process.is_alive(), "{name} runs already");
        let child = spawn(
            self.command(name).envs(environment.iter().copied()),
            &service.log,
        );
        self.service_mut(name).process = ProcessId::of(child.0.id()).unwrap_or_default();
        self.children.insert(name.to_owned(), child);
    }

    /// The command that starts a service.
    pub(crate) fn command(&self, name: &str) -> Command {
        let service = self.service(name);
        let mut command = Command::new(&service.binary);
        command
            .args(&service.arguments)
            .envs([SMALL_RESERVE])
            .envs(self.options.environment.iter().cloned())
            .envs(service.environment.iter().cloned());
        command
    }

    /// Waits until `/readyz` of a service succeeds.
    pub fn wait_until_ready(&self, name: &str, deadline: Duration) {
        let service = self.service(name);
        let http = self.http(name);
        wait_for(&format!("{name} to be ready"), deadline, || {
            assert!(
                service.process.is_alive(),
                "{name} ended before it was ready: {}",
                self.last_logged(name)
            );
            check_ready(&http)
        });
    }

    /// The value of a service's metric, from `/metrics`.
    pub fn metric(&self, service: &str, name: &str) -> Result<f64, String> {
        let value = self.http(service).metric(name);
        value.map_err(|why| format!("{service}: {why}"))
    }

    /// kill -9 of every process at once, launcher included.
    pub fn kill_9_everything(&mut self) {
        let launcher = self.launcher.take().expect("the cluster runs");
        let launcher = ProcessId::of(launcher.pid()).expect("the launcher runs");
        for service in self.services.values() {
            service.process.signal(libc::SIGKILL);
        }
        launcher.kill_9();
        for service in self.services.values() {
            service.process.kill_9();
        }
        self.children.clear();
        self.keep_ports();
    }

    /// Takes over the reservations of a launcher that has ended. The layout holds no other numbers than ports and 0.
    fn keep_ports(&mut self) {
        let layout = std::fs::read_to_string(self.data_dir().join("cluster.toml"));
        let consoles = self.services.values().filter_map(|one| one.console.clone());
        let console_ports = consoles.filter_map(|url| Some(url.rsplit_once(':')?.1.to_owned()));
        for text in console_ports.chain(layout) {
            let numbers = text.split(|sign: char| !sign.is_ascii_digit());
            let ports = numbers.filter_map(|number| number.parse().ok());
            ports.for_each(|port: NonZeroU16| self.ports.keep(port.get()));
        }
    }

    /// Asserts that all running controllers hold the same state.
    pub fn assert_controllers_agree(&self) {
        let running = self.http_of_running("controller");
        if let Err(difference) = controllers_agree(&running, AGREE_DEADLINE) {
            panic!("{}: {difference}", self.name);
        }
    }

    /// Stops everything with SIGTERM: first the services that the test has restarted, then the launcher, which stops
    /// the others. All must exit successfully.
    pub fn stop(&mut self) {
        self.assert_controllers_agree();
        // The order of `chronik dev`: services that others depend on stop last.
        for role in ["gateway", "broker", "controller"] {
            for (name, child) in &mut self.children {
                if name.starts_with(role) {
                    child.terminate();
                    let status = child.wait(name, STOP_DEADLINE);
                    assert!(status.success(), "{name} ended with {status} after SIGTERM");
                }
            }
        }
        self.children.clear();
        // There is no launcher after `kill_9_everything`. Then the test itself has started all services that run.
        if let Some(launcher) = self.launcher.take() {
            launcher.child().terminate();
            launcher.finish(STOP_DEADLINE);
            self.keep_ports();
        }
        for service in self.services.values() {
            assert!(
                !service.process.is_alive(),
                "{} was not stopped",
                service.name
            );
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_logs();
        }
        self.children.clear();
        // This kills the launcher, and the kernel then kills its children.
        drop(self.launcher.take());
        for service in self.services.values() {
            service.process.signal(libc::SIGKILL);
        }
        if self.removes_folder && !keeps_files() {
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }
}

impl Service {
    fn from_json(value: &Value) -> Self {
        let text = |field: &str| -> String {
            match &value[field] {
                Value::String(text) => text.clone(),
                Value::Null => panic!("a process without {field}: {value}"),
                other => other.to_string(),
            }
        };
        let pid = value["pid"]
            .as_u64()
            .and_then(|pid| u32::try_from(pid).ok())
            .unwrap_or_else(|| panic!("a process without pid: {value}"));
        let name = text("name");
        let process = ProcessId::of(pid).unwrap_or_else(|| panic!("{name} does not run"));
        Self {
            id: text("id"),
            binary: PathBuf::from(text("binary")),
            arguments: strings(&value["arguments"]),
            environment: Vec::new(),
            config: PathBuf::from(text("config")),
            log: PathBuf::from(text("log")),
            http: text("http"),
            kafka: strings(&value["kafka"]),
            console: value["console"].as_str().map(str::to_owned),
            registry: value["registry"].as_str().map(str::to_owned),
            name,
            process,
        }
    }
}

fn strings(value: &Value) -> Vec<String> {
    value
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect()
}
