//! The kills that every application goes through.
//!
//! Invariant: each kill comes right after the application shows progress. It must make progress again before the killed
//! process restarts, unless no other process can take its place.

use chronik_tests::cluster::{BROKERS, Cluster, Options};
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::python;
use chronik_tests::wait::{holds, wait_for};

use super::DEADLINE;
use super::client::Client;
use super::topics::PARTITIONS;

/// An application at work on a cluster.
pub struct Kills<'a> {
    pub cluster: &'a mut Cluster,
    pub clients: &'a mut [Client],
    /// Returns when the running clients have completed new work, and have more in progress. The text says which step
    /// waits.
    pub wait_for_work: &'a dyn Fn(&Cluster, &mut [Client], &str),
}

/// A cluster in which every service has another one that can take its place.
pub fn cluster(name: &str) -> Cluster {
    let options = Options {
        gateways: 2,
        ..Options::default()
    };
    Cluster::start_with(name, options)
}

impl Kills<'_> {
    /// Kills each broker and each gateway, the leading controller, and then all services at once.
    pub fn kill_services(&mut self) {
        // The clients of a lost gateway bootstrap again, and find the other one.
        for name in BROKERS.into_iter().chain(["gateway-1", "gateway-2"]) {
            self.kill_service(name);
        }
        let leader = self.cluster.rest().controller_leader(DEADLINE);
        self.kill_service(&format!("controller-{leader}"));

        self.work("before all services are killed");
        let services = self.cluster.services();
        let names: Vec<String> = services.map(|service| service.name.clone()).collect();
        self.cluster.kill_9_everything();
        for name in &names {
            self.cluster.start_service(name);
        }
        self.wait_until_healthy();
        self.work("after all services were killed");
    }

    /// Kills each client, and then all at once.
    pub fn kill_clients(&mut self) {
        for index in 0..self.clients.len() {
            let name = self.clients[index].name.clone();
            self.work(&format!("before {name} is killed"));
            self.clients[index].kill_9();
            self.work(&format!("without {name}"));
            self.clients[index].start_again();
        }
        self.work("before all clients are killed");
        self.clients.iter_mut().for_each(Client::kill_9);
        self.clients.iter_mut().for_each(Client::start_again);
        self.work("after all clients were killed");
    }

    fn kill_service(&mut self, name: &str) {
        self.work(&format!("before {name} is killed"));
        self.cluster.kill_9(name);
        self.work(&format!("without {name}"));
        self.cluster.start_service(name);
        self.cluster.wait_until_ready(name, DEADLINE);
        self.wait_until_healthy();
    }

    fn work(&mut self, step: &str) {
        (self.wait_for_work)(self.cluster, self.clients, step);
    }

    fn wait_until_healthy(&self) {
        let rest = self.cluster.rest();
        wait_for("the cluster to be healthy", DEADLINE, || {
            let health = rest.get("/v1/cluster/health")?;
            holds(health["healthy"] == true, &health["problems"])
        });
    }
}

/// Waits until new records are committed in all partitions of a topic, and the next transaction is open.
pub fn wait_for_transactions(cluster: &Cluster, clients: &mut [Client], topic: &str, step: &str) {
    let arguments = [&cluster.bootstrap(), topic, &PARTITIONS.to_string()];
    let mut command = python("progress.py", &arguments);
    let progress =
        InteractiveProcess::spawn("progress.py", &mut command, &cluster.file("progress.log"));
    let mut seen = Vec::new();
    wait_for(&format!("transactions {step}"), DEADLINE, || {
        clients.iter_mut().for_each(Client::assert_not_ended);
        seen.extend(progress.lines_so_far());
        holds(
            seen == ["committed", "open"],
            format!("progress.py has printed {seen:?}"),
        )
    });
}
