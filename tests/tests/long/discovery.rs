//! A cluster that is found through one name at a real CoreDNS. Each process has a loopback address of its own, as a pod
//! has. The zone never changes, like a cache that never expires.

use std::collections::HashMap;
use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use chronik_tests::certificates::Authority;
use chronik_tests::kcat::Kcat;
use chronik_tests::operator::Operator;
use chronik_tests::permit::ClusterPermit;
use chronik_tests::ports::Ports;
use chronik_tests::process::OwnChild;
use chronik_tests::program;
use chronik_tests::rest::Rest;
use chronik_tests::tools::{cached, run};
use chronik_tests::wait::{holds, wait_for};

const DEADLINE: Duration = Duration::from_secs(120);
const ON_ALL: &str = "--partitions 1 --replication-factor 3 --config min.insync.replicas=3";
const SRV: &str = "srv:_rpc._tcp.chronik.test";

/// Controller N begins at host 10 + N, and broker N at 20 + N. DNS has only the first three of each.
struct Site {
    /// Kept after a failure, for its logs.
    folder: PathBuf,
    authority: Option<Authority>,
    dns: String,
    kafka: String,
    rpc_port: String,
    http_port: String,
    processes: HashMap<String, OwnChild>,
    written: String,
    _held: (Ports, ClusterPermit),
}

fn ip(host: u8) -> String {
    format!("127.0.36.{host}")
}

fn port(address: &str) -> String {
    address
        .rsplit_once(':')
        .expect("it has a port")
        .1
        .to_owned()
}

impl Site {
    fn start(has_tls: bool) -> Self {
        let (folder, mut ports) = (
            tempfile::tempdir().expect("a folder").keep(),
            Ports::default(),
        );
        eprintln!("logs are in {}", folder.display());
        let mut site = Self {
            authority: has_tls.then(|| Authority::create(folder.join("tls"))),
            folder,
            dns: ports.pick(),
            kafka: ports.pick(),
            rpc_port: port(&ports.pick()),
            http_port: port(&ports.pick()),
            processes: HashMap::new(),
            written: String::new(),
            _held: (ports, ClusterPermit::shared()),
        };
        site.launch("gateway", 1, 31);
        for id in 1..=3 {
            site.launch("broker", id, 20 + id);
            site.launch("controller", id, 10 + id);
        }
        // The name server comes last.
        site.start_dns();
        site.chronik("cluster health");
        site.chronik(&format!("topic create orders {ON_ALL}"));
        site.assert_works();
        site
    }

    fn start_dns(&mut self) {
        let Self {
            rpc_port,
            http_port,
            ..
        } = &*self;
        let mut zone =
            "$ORIGIN chronik.test.\n$TTL 30\n@ IN SOA dns admin 1 60 60 60 30\n".to_owned();
        for id in 1..=3 {
            let (controller, broker) = (ip(10 + id), ip(20 + id));
            zone += &format!(
                "controller-{id} IN A {controller}\nall IN A {controller}\nbroker-{id} IN A {broker}\n\
                 _rpc._tcp IN SRV 0 0 {rpc_port} controller-{id}\n_rest._tcp IN SRV 0 0 {http_port} controller-{id}\n"
            );
        }
        let config = format!(
            "chronik.test:{} {{\nbind 127.0.0.1\nfile zone\n}}\n",
            port(&self.dns)
        );
        for (name, text) in [("zone", zone), ("Corefile", config)] {
            fs::write(self.folder.join(name), text).expect("the folder is writable");
        }
        self.spawn("dns", &mut Command::new(cached("coredns/bin/coredns")));
    }

    /// Kills the service if it runs, and starts it at `host`.
    fn launch(&mut self, role: &str, id: u8, host: u8) {
        let Self {
            dns,
            kafka,
            rpc_port,
            http_port,
            ..
        } = &*self;
        let (name, ip) = (format!("{role}-{id}"), ip(host));
        let own = format!("{name}.chronik.test");
        let member = format!(
            "{role}-id = {id}\nrpc-listen = '{ip}:{rpc_port}'\nrpc-advertised = '{own}:{rpc_port}'\n\
             rpc-advertised-ip = '{ip}'\n"
        );
        let http = format!("'{ip}:{http_port}'");
        let mut config = match role {
            "controller" => format!(
                "{member}rest-listen = {http}\nrest-advertised = '{own}:{http_port}'\ndiscovery = ['{SRV}']\n\
                 founder-count = 3\nsecurity.rest-hosts = ['all.chronik.test']\n"
            ),
            "broker" => format!("{member}http-listen = {http}\ncontrollers = ['{SRV}']\n"),
            _ => format!(
                "listeners = ['{kafka}']\nhttp-listen = {http}\ncontrollers = ['all.chronik.test:{rpc_port}']\n"
            ),
        };
        config += &format!("data-dir = '{name}'\nname-servers = ['{dns}']\n");
        if let Some(authority) = &self.authority {
            let pair = authority.issue(
                "service",
                &name,
                &["--role", role, "--host", &own, "--host", "all.chronik.test"],
            );
            config += &format!(
                "[service-tls]\n{}ca-file = '{}'\n",
                pair.toml(),
                authority.ca_file().display()
            );
        }
        let file = self.folder.join(format!("{name}.toml"));
        fs::write(&file, config).expect("the folder is writable");
        self.spawn(&name, program("chronik").args([role, "--config"]).arg(file));
    }

    fn spawn(&mut self, name: &str, command: &mut Command) {
        self.processes.remove(name);
        let path = self.folder.join(format!("{name}.log"));
        let log = || {
            File::options()
                .create(true)
                .append(true)
                .open(&path)
                .expect("a log")
        };
        let child = OwnChild::spawn(
            command
                .current_dir(&self.folder)
                .stdout(log())
                .stderr(log()),
        );
        self.processes.insert(name.to_owned(), child);
    }

    fn restart(&mut self, role: &str, id: u8, host: u8) {
        self.launch(role, id, host);
        let probes = Rest::new(vec![format!("{}:{}", ip(host), self.http_port)]);
        wait_for(&format!("{role} {id} to be ready"), DEADLINE, || {
            probes
                .text("/readyz")
                .and_then(|text| holds(text == "ready\n", &text))
        });
    }

    fn chronik(&self, line: &str) -> String {
        self.chronik_at("srv:_rest._tcp.chronik.test".to_owned(), line)
    }

    /// Repeats the command until it succeeds.
    fn chronik_at(&self, address: String, line: &str) -> String {
        let operator = Operator::at(&[address], DEADLINE);
        wait_for(line, DEADLINE, || {
            let ended = run(
                operator
                    .command(line)
                    .env("CHRONIK_NAME_SERVERS", &self.dns),
                "",
                DEADLINE,
            );
            // An earlier attempt may have had an unknown outcome.
            holds(
                ended.success || ended.stderr.contains("already exists"),
                format!("{ended:?}"),
            )
            .map(|()| ended.stdout)
        })
    }

    /// The write needs all brokers.
    fn assert_works(&mut self) {
        let (topic, line) = (
            Kcat::at(&self.kafka, "orders", DEADLINE),
            format!("{}\n", self.written.len()),
        );
        topic.write("-X enable.idempotence=true", &line);
        self.written += &line;
        assert_eq!(topic.read("-o beginning"), self.written);
    }

    /// Creates a topic at the controller on `host`. The write needs it in the images of the gateway and all brokers.
    fn assert_all_follow(&self, host: u8) {
        let topic = format!("from-{host}");
        self.chronik_at(
            format!("{}:{}", ip(host), self.http_port),
            &format!("topic create {topic} {ON_ALL}"),
        );
        Kcat::at(&self.kafka, &topic, DEADLINE)
            .write("-X acks=all -X allow.auto.create.topics=false", "first\n");
    }

    fn finish(mut self) {
        self.processes.clear();
        fs::remove_dir_all(&self.folder).expect("the folder can be removed");
    }
}

#[test]
fn with_tls_every_member_moves_while_dns_leads_to_silent_addresses_and_then_dies() {
    let (mut site, mut silent) = (Site::start(true), Vec::new());
    for (role, first) in [("broker", 20), ("controller", 10)] {
        for id in 1..=3 {
            site.processes.remove(&format!("{role}-{id}"));
            silent
                .push(TcpListener::bind(format!("{}:{}", ip(first + id), site.rpc_port)).unwrap());
            site.restart(role, id, 100 + first + id);
            if role == "controller" {
                site.assert_all_follow(100 + first + id);
            }
            site.assert_works();
        }
    }
    // Only their saved images lead these two to the controllers.
    site.processes.remove("dns");
    site.restart("broker", 1, 221);
    site.restart("gateway", 1, 231);
    site.assert_works();
    site.chronik_at(format!("{}:{}", ip(111), site.http_port), "cluster health");
    site.finish();
}

#[test]
fn brokers_take_over_addresses_and_all_controllers_are_replaced_without_a_restart_of_others() {
    let mut site = Site::start(false);
    for (id, host) in [(1, 24), (2, 21), (3, 22)] {
        site.restart("broker", id, host);
        site.assert_works();
    }
    for id in [4, 5] {
        let (name, rpc, rest) = (
            format!("controller-{id}.chronik.test"),
            &site.rpc_port,
            &site.http_port,
        );
        site.chronik(&format!(
            "controller add {id} --rpc-address {name}:{rpc} --rest-address {name}:{rest}"
        ));
        site.restart("controller", id, 10 + id);
    }
    site.chronik_at(
        format!("all.chronik.test:{}", site.http_port),
        "cluster health",
    );
    let fourth = format!("{}:{}", ip(14), site.http_port);
    for id in 1..=3 {
        site.chronik_at(fourth.clone(), &format!("controller remove {id} --yes"));
        site.assert_works();
    }
    site.assert_all_follow(14);
    site.chronik_at(fourth.clone(), "cluster health");
    let listed = site.chronik_at(fourth, "controller list");
    assert_eq!(
        listed.lines().filter(|line| line.ends_with(" up")).count(),
        2,
        "{listed}"
    );
    site.finish();
}
