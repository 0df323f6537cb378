//! The cluster under test, with an S3 server and faults that last until they are lifted. Connections between its
//! services go through the relays of `network`, so `layout` writes their files in place of `chronik dev`.
//!
//! After `settle`, every service runs unless a fault keeps it down. A process that exits without being stopped is
//! recorded as a crash. All processes die with the thread that created the fleet.

mod by_hand;
mod front;
mod layout;
mod secured;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use super::network::Network;
use super::stall::{LOG_THREAD, Stall};
use crate::bin_dir;
use crate::cluster::Cluster;
use crate::process::OwnChild;
use crate::rest::Rest;
use crate::s3::{self, S3Server};
use crate::service::check_ready;
use crate::wait::{holds, within};
use layout::Layout;
pub use secured::MIRROR_CREDENTIALS;
use secured::Secrets;

const READY_DEADLINE: Duration = Duration::from_secs(120);
/// A service that has not exited this long after SIGTERM is killed and reported.
const STOP_DEADLINE: Duration = Duration::from_secs(30);
/// Time limit of requests while faults are active: a service responds soon or not at all.
const ASK_DEADLINE: Duration = Duration::from_millis(700);
/// The name of the S3 server in the rules of the network.
pub const S3_SERVER: &str = "bucket";

/// The number of services of each role, and their programs.
#[derive(Debug, Clone)]
pub struct Shape {
    pub controllers: usize,
    pub brokers: usize,
    pub gateways: usize,
    /// With TLS, logins and ACLs.
    pub secure: bool,
    /// Broker N and gateway N are in the rack `site-N`, and each gateway has its own addresses. Without sites, several
    /// gateways are behind one load balancer.
    pub has_sites: bool,
    /// Without `broker-addresses` there is no load balancer, and each gateway advertises its own addresses.
    pub has_broker_addresses: bool,
    /// Each service has the least memory budget that it accepts.
    pub has_least_memory: bool,
    /// Gateways have their REST port, which commands need for records.
    pub has_gateway_rest: bool,
    /// The `chronik` that the services start with.
    pub binary: PathBuf,
    /// Replaces `binary` for brokers.
    pub broker_binary: Option<PathBuf>,
    pub broker_environment: Vec<(String, String)>,
    pub controller_environment: Vec<(String, String)>,
}

impl Shape {
    /// The same shape, with brokers that have one deliberate bug (`chronik_broker_replication::sabotage`).
    #[must_use]
    pub fn sabotaged(mut self, name: &str) -> Self {
        self.broker_binary = Some(bin_dir().join("chronik-broker-sabotaged"));
        self.broker_environment = vec![("CHRONIK_SABOTAGE".to_owned(), name.to_owned())];
        self
    }
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            controllers: 3,
            // One more than the replicas of a partition, so that replicas can move.
            brokers: 4,
            gateways: 2,
            secure: false,
            has_sites: false,
            has_broker_addresses: true,
            has_least_memory: false,
            has_gateway_rest: false,
            binary: bin_dir().join("chronik"),
            broker_binary: None,
            broker_environment: Vec::new(),
            controller_environment: Vec::new(),
        }
    }
}

/// The faults that keep a service down, paused, or its disk stalled.
#[derive(Default)]
struct ServiceFaults {
    held_down: BTreeSet<usize>,
    paused: BTreeSet<usize>,
    stalls: BTreeMap<usize, Stall>,
}

/// A fleet gives read access to its `Cluster`. It starts and stops all services itself, so any other exit is a crash.
pub struct Fleet {
    faults: BTreeMap<String, ServiceFaults>,
    cluster: Cluster,
    network: Network,
    secrets: Option<Secrets>,
    crashes: Vec<String>,
    /// `None` in a second cluster.
    pub(super) s3: Option<S3Server>,
}

impl Deref for Fleet {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Fleet {
    /// Starts everything and waits until it is ready.
    pub fn start(folder: &Path, shape: &Shape) -> Self {
        let secrets = shape.secure.then(|| Secrets::create(folder));
        let mut layout = Layout::of(folder, shape, secrets);
        let s3 = S3Server::start();
        let environment = s3::environment(&layout.relay_to(S3_SERVER, s3.address()));
        Self::start_services(layout, &environment, Some(s3))
    }

    /// `environment` leads the services to the bucket.
    fn start_services(
        layout: Layout,
        environment: &[(String, String)],
        s3: Option<S3Server>,
    ) -> Self {
        let (mut cluster, mut faults) = (layout.cluster, BTreeMap::new());
        for (name, service) in &mut cluster.services {
            service.environment = [environment, &service.environment].concat();
            faults.insert(name.clone(), ServiceFaults::default());
        }
        if let Some(secrets) = &layout.secrets {
            cluster.log_in(secrets.admin.clone());
        }
        let mut fleet = Self {
            faults,
            cluster,
            network: layout.network,
            secrets: layout.secrets,
            crashes: Vec::new(),
            s3,
        };
        fleet.settle();
        for name in fleet.names("") {
            if let Err(why) = fleet.wait_until_ready(&name, READY_DEADLINE) {
                panic!("{why}; files are in {}", fleet.folder().display());
            }
        }
        fleet.admit_clients();
        fleet
    }

    pub fn network(&self) -> &Network {
        &self.network
    }

    /// A client with a short time limit, for use while faults are active.
    pub fn quick_rest(&self) -> Rest {
        Rest::with_deadline(self.rest_addresses().to_vec(), ASK_DEADLINE).as_user(self.login())
    }

    fn quick_http(&self, name: &str) -> Rest {
        Rest::with_deadline(vec![self.http_address(name)], ASK_DEADLINE).as_user(self.login())
    }

    /// Names of the services of a role, or of all services if it is empty.
    pub fn names(&self, role: &str) -> Vec<String> {
        let names = self.faults.keys();
        names
            .filter(|name| name.starts_with(role))
            .cloned()
            .collect()
    }

    pub fn is_up(&self, name: &str) -> bool {
        self.cluster.children.contains_key(name)
    }

    /// kill -9. The services stay down until the fault is lifted.
    pub fn kill(&mut self, fault: usize, names: &[String]) {
        let mut ending: Vec<OwnChild> = Vec::new();
        for name in names {
            self.faults_of(name).held_down.insert(fault);
            ending.extend(self.cluster.children.remove(name));
        }
        // Kill all of them before waiting for any.
        for child in &ending {
            child.signal(libc::SIGKILL);
        }
        for name in names {
            self.faults_of(name).stalls.clear();
        }
        drop(ending);
    }

    /// kill -9, and deletes the data. The service starts again when the fault is lifted.
    pub fn wipe(&mut self, fault: usize, name: &str) {
        self.kill(fault, &[name.to_owned()]);
        let data = self.data_of(name);
        if let Err(error) = std::fs::remove_dir_all(&data) {
            panic!("cannot remove {}: {error}", data.display());
        }
    }

    /// The highest broker epoch that any controller reports for a broker.
    pub fn epoch_of(&self, broker: &str) -> Result<u64, String> {
        let controllers = self.rest().each(ASK_DEADLINE);
        let epochs = controllers.iter().map(|rest| epoch_of(rest, broker));
        let known = epochs.filter_map(Result::ok).max();
        known.ok_or_else(|| format!("no controller reports an epoch of {broker}"))
    }

    /// Checks that a majority of the controllers report all replicas in sync and, if `registered` names a broker, a
    /// higher broker epoch for it than the given one. A single controller may be cut off and report outdated state.
    pub fn is_surely_whole(&self, registered: Option<&(String, u64)>) -> Result<(), String> {
        let says_so = |rest: Rest| -> Result<(), String> {
            if let Some((broker, before)) = registered {
                let epoch = epoch_of(&rest, broker)?;
                holds(
                    epoch > *before,
                    format!("{broker} has not registered again"),
                )?;
            }
            is_whole(&rest)
        };
        let controllers = self.rest().each(ASK_DEADLINE).into_iter();
        let doubts: Vec<String> = controllers.filter_map(|it| says_so(it).err()).collect();
        holds(
            doubts.len() * 2 < self.rest_addresses().len(),
            doubts.join("; "),
        )
    }

    /// Checks that every partition has a leader and all its replicas in sync, and that none moves.
    pub fn is_whole(&self) -> Result<(), String> {
        is_whole(&self.quick_rest())
    }

    /// Number of segment file copies that were installed, from the brokers' logs.
    pub fn copies(&self) -> usize {
        const MESSAGE: &str = "replica installed a copy of";
        let names = self.faults.keys();
        names
            .map(|name| self.log(name).matches(MESSAGE).count())
            .sum()
    }

    /// SIGTERM. The service stays down until the fault is lifted.
    pub fn terminate(&mut self, fault: usize, name: &str) {
        self.faults_of(name).held_down.insert(fault);
        self.service(name).process.signal(libc::SIGTERM);
    }

    /// SIGSTOP, until the fault is lifted.
    pub fn pause(&mut self, fault: usize, name: &str) {
        self.faults_of(name).paused.insert(fault);
        self.service(name).process.signal(libc::SIGSTOP);
    }

    /// Holds the next sync of a broker's WAL until the fault is lifted.
    pub fn stall(&mut self, fault: usize, name: &str) -> Result<(), String> {
        let child = self.cluster.children.get(name).ok_or("it is down")?;
        let stall = Stall::begin(child.0.id(), LOG_THREAD)?;
        self.faults_of(name).stalls.insert(fault, stall);
        Ok(())
    }

    /// Ends a fault. `settle` then starts the services that it kept down.
    pub fn lift(&mut self, fault: usize) {
        for (name, faults) in &mut self.faults {
            faults.held_down.remove(&fault);
            faults.stalls.remove(&fault);
            if faults.paused.remove(&fault) && faults.paused.is_empty() {
                self.cluster.service(name).process.signal(libc::SIGCONT);
            }
        }
        self.network.lift(fault);
    }

    /// Starts all services that are down, except those that a fault keeps down. One that is still exiting after SIGTERM
    /// is left to a later call.
    pub fn settle(&mut self) {
        self.look_for_crashes();
        for name in self.names("") {
            if self.faults[&name].held_down.is_empty() && !self.is_up(&name) {
                self.start_service(&name);
            }
        }
    }

    /// Waits for the exit of a process that was sent SIGTERM.
    pub fn wait_for_end(&mut self, name: &str) {
        let Some(mut child) = self.cluster.children.remove(name) else {
            return;
        };
        match child.wait_at_most(STOP_DEADLINE) {
            Some(status) if status.success() => {}
            Some(status) => self
                .crashes
                .push(format!("{name} ended with {status} after SIGTERM")),
            None => self.crashes.push(format!(
                "{name} did not end within {STOP_DEADLINE:?} after SIGTERM"
            )),
        }
    }

    /// Services that exited unexpectedly, panicked, or did not stop.
    pub fn crashes(&mut self) -> Vec<String> {
        self.look_for_crashes();
        let mut crashes = std::mem::take(&mut self.crashes);
        for name in self.faults.keys() {
            let log = self.log(name);
            crashes.extend(
                log.lines()
                    .filter(|line| line.contains("panicked"))
                    .map(|line| format!("{name}: {line}")),
            );
        }
        crashes
    }

    pub fn wait_until_ready(&mut self, name: &str, deadline: Duration) -> Result<(), String> {
        let http = self.quick_http(name);
        within(deadline, || {
            self.look_for_crashes();
            check_ready(&http)
                .map_err(|why| format!("{name} is not ready after {deadline:?}: {why}"))
        })
    }

    fn faults_of(&mut self, name: &str) -> &mut ServiceFaults {
        self.faults.get_mut(name).expect("a name of this fleet")
    }

    fn look_for_crashes(&mut self) {
        for name in self.names("") {
            let Some(status) = self.reap(&name) else {
                continue;
            };
            if self.faults[&name].held_down.is_empty() {
                self.crashes
                    .push(format!("{name} exited unexpectedly with {status}"));
            } else if !status.success() {
                self.crashes
                    .push(format!("{name} ended with {status} after SIGTERM"));
            }
        }
    }

    /// The status of a service that has just exited.
    fn reap(&mut self, name: &str) -> Option<ExitStatus> {
        let status = self.cluster.children.get_mut(name)?.0.try_wait().ok()??;
        self.cluster.children.remove(name);
        Some(status)
    }

    /// Starts a service that is down. If a fault keeps it down, `settle` does not start it again.
    pub fn start_service(&mut self, name: &str) {
        self.cluster.start_service(name);
        self.name_in_network(&self.cluster.children[name], name);
    }

    /// From now on, the rules of the network for `name` apply to the connections that this process opens.
    fn name_in_network(&self, child: &OwnChild, name: &str) {
        let mut owners = self.network.owners().lock();
        owners.retain(|_, owner| owner != name);
        owners.insert(child.0.id(), name.to_owned());
    }
}

fn is_whole(rest: &Rest) -> Result<(), String> {
    let cluster = rest.get("/v1/cluster")?;
    let is_zero = |name: &str| cluster[name].as_u64() == Some(0);
    let all_led = is_zero("leaderless_partition_count");
    let all_in_sync = is_zero("under_replicated_partition_count");
    let none_moves = is_zero("reassigning_partition_count");
    holds(
        all_led && all_in_sync && none_moves,
        format!("not every replica is in sync: {cluster}"),
    )
}

fn epoch_of(rest: &Rest, broker: &str) -> Result<u64, String> {
    let id = broker.trim_start_matches("broker-");
    let told = rest.get(&format!("/v1/brokers/{id}"))?;
    let epoch = told["broker_epoch"].as_u64();
    epoch.ok_or_else(|| format!("no epoch: {told}"))
}
