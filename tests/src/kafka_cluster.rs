//! A live cluster of Apache Kafka to compare Chronik with: KRaft, on free ports of 127.0.0.1, in a folder of its own.
//! Each node is a JVM that is both broker and controller.
//!
//! Invariant: all processes end when the `KafkaCluster` is dropped. Data and logs of a failed test are kept.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tokio::net::TcpSocket;

use crate::process::OwnChild;
use crate::service::{keeps_files, read_log, spawn};
use crate::tools::cached;
use crate::wait::{holds, wait_for};
use crate::wire::{RawConnection, RawResponse, request_header};

pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const START_DEADLINE: Duration = Duration::from_secs(180);
const CLUSTER_ID: &str = "Y2hyb25pay1jb21wYXJlZA";
/// What a node logs when it serves clients.
const STARTED: &str = "Kafka Server started";

/// What to start.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// Brokers have the ids from 1. Topics get three replicas, or one on each broker if there are fewer.
    pub brokers: u16,
    /// Properties of every node. They take precedence over those that the launcher sets. With
    /// `sasl.enabled.mechanisms`, clients get a listener of their own, named SASL_PLAINTEXT.
    pub properties: Vec<(String, String)>,
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            brokers: 3,
            properties: Vec::new(),
        }
    }
}

pub struct KafkaCluster {
    name: String,
    folder: PathBuf,
    nodes: Vec<Node>,
    processes: Vec<OwnChild>,
}

struct Node {
    id: u16,
    broker: Port,
    controller: Port,
    sasl: Option<Port>,
}

/// A port that is bound but does not listen: the kernel gives it to no other process, and the JVM can still use it.
struct Port {
    address: SocketAddr,
    _reservation: TcpSocket,
}

impl KafkaCluster {
    /// Starts three brokers.
    pub fn start(name: &str) -> Self {
        Self::start_with(name, &KafkaOptions::default())
    }

    /// Returns when every broker serves clients and lists all brokers.
    pub fn start_with(name: &str, options: &KafkaOptions) -> Self {
        let folder = tempfile::Builder::new()
            .prefix(&format!("chronik-test-kafka-{name}-"))
            .tempdir()
            .expect("the temporary folder is writable")
            .keep();
        let mut properties = options.properties.iter();
        let has_sasl = properties.any(|(name, _)| name == "sasl.enabled.mechanisms");
        let node = |id| Node {
            id,
            broker: Port::reserve(),
            controller: Port::reserve(),
            sasl: has_sasl.then(Port::reserve),
        };
        let mut cluster = Self {
            name: name.to_owned(),
            folder,
            nodes: (1..=options.brokers).map(node).collect(),
            processes: Vec::new(),
        };
        cluster.format(options);
        let start = |node| cluster.spawn_java(node, &["kafka.Kafka"]);
        cluster.processes = cluster.nodes.iter().map(start).collect();
        cluster.wait_until_ready();
        cluster
    }

    /// The addresses of all brokers in the order of their ids, comma-separated.
    pub fn bootstrap(&self) -> String {
        let address = |n: &Node| n.sasl.as_ref().unwrap_or(&n.broker).address.to_string();
        let addresses = self.nodes.iter().map(address);
        addresses.collect::<Vec<_>>().join(",")
    }

    pub fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(|child| child.0.id()).collect()
    }

    /// Ends all nodes. Their ports stay reserved, so the test can listen on them.
    pub fn kill(&mut self) {
        self.processes.clear();
    }

    /// Asserts that no node has ended.
    pub fn assert_runs(&mut self) {
        for (node, process) in self.nodes.iter().zip(&mut self.processes) {
            let status = process.0.try_wait().expect("it is a child");
            assert!(status.is_none(), "node {} ended with {status:?}", node.id);
        }
    }

    fn format(&self, options: &KafkaOptions) {
        let begin = |node| {
            let properties = self.properties(node, options);
            std::fs::write(self.file(node, "properties"), properties)
                .expect("the folder is writable");
            let tool = ["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"];
            self.spawn_java(node, &tool)
        };
        let tools: Vec<OwnChild> = self.nodes.iter().map(begin).collect();
        for (node, mut tool) in self.nodes.iter().zip(tools) {
            let status = tool.wait("Kafka's storage tool", START_DEADLINE);
            assert!(status.success(), "node {}: {}", node.id, self.log(node));
        }
    }

    fn properties(&self, node: &Node, options: &KafkaOptions) -> String {
        let voter = |node: &Node| format!("{}@{}", node.id, node.controller.address);
        let voters = self.nodes.iter().map(voter).collect::<Vec<_>>().join(",");
        let (id, broker, controller) = (node.id, node.broker.address, node.controller.address);
        let data = self.file(node, "data");
        let (data, replicas) = (data.display(), options.brokers.min(3));
        let majority = replicas / 2 + 1;
        let listener = |port: &Port| format!(",SASL_PLAINTEXT://{}", port.address);
        let sasl = node.sasl.as_ref().map(listener).unwrap_or_default();
        // The timeouts are long, so that a busy machine causes no elections.
        let mut text = format!(
            "process.roles=broker,controller\n\
             node.id={id}\n\
             controller.quorum.voters={voters}\n\
             controller.quorum.fetch.timeout.ms=10000\n\
             broker.session.timeout.ms=30000\n\
             controller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://{broker}{sasl},CONTROLLER://{controller}\n\
             advertised.listeners=PLAINTEXT://{broker}{sasl}\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT\n\
             log.dirs={data}\n\
             default.replication.factor={replicas}\n\
             offsets.topic.replication.factor={replicas}\n\
             transaction.state.log.replication.factor={replicas}\n\
             transaction.state.log.min.isr={majority}\n\
             share.coordinator.state.topic.replication.factor={replicas}\n\
             share.coordinator.state.topic.min.isr={majority}\n"
        );
        for (name, value) in &options.properties {
            text += &format!("{name}={value}\n");
        }
        text
    }

    /// Starts a JVM that gets the node's properties as its last argument, and appends to the node's log.
    fn spawn_java(&self, node: &Node, arguments: &[&str]) -> OwnChild {
        let mut command = Command::new("java");
        command
            // Tests compare behaviour: start-up counts, not peak speed.
            .args(["-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"])
            .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn")
            .arg("-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info")
            .arg("-Dorg.slf4j.simpleLogger.showDateTime=true")
            .arg("-cp")
            .arg(cached("kafka/libs").join("*"))
            .args(arguments)
            .arg(self.file(node, "properties"));
        spawn(&mut command, &self.file(node, "log"))
    }

    fn wait_until_ready(&mut self) {
        wait_for("Apache Kafka to start", START_DEADLINE, || {
            self.assert_runs();
            self.nodes.iter().try_for_each(|node| {
                let has_started = self.log(node).contains(STARTED);
                holds(has_started, format!("node {} has not started", node.id))?;
                let listed = broker_count(node.broker.address);
                let why = format!("node {} lists {listed} brokers", node.id);
                holds(listed == self.nodes.len(), why)
            })
        });
    }

    fn file(&self, node: &Node, extension: &str) -> PathBuf {
        self.folder.join(format!("kafka-{}.{extension}", node.id))
    }

    fn log(&self, node: &Node) -> String {
        read_log(&self.file(node, "log"))
    }
}

impl Drop for KafkaCluster {
    fn drop(&mut self) {
        self.processes.clear();
        if keeps_files() {
            let folder = self.folder.display();
            eprintln!("{}: Kafka's data and logs are kept in {folder}", self.name);
        } else {
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }
}

impl Port {
    fn reserve() -> Self {
        let reserve = || {
            let socket = TcpSocket::new_v4()?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            socket.set_reuseaddr(true)?;
            std::io::Result::Ok(Self {
                address: socket.local_addr()?,
                _reservation: socket,
            })
        };
        reserve().expect("there is a free port")
    }
}

/// The number of brokers in the response to Metadata v1 without topics, where it follows the correlation id.
fn broker_count(address: SocketAddr) -> usize {
    let mut connection = RawConnection::open(&address.to_string());
    connection.send_frame(&[request_header(3, 1, 1, false), vec![0; 4]].concat());
    match connection.read_response("a metadata request") {
        RawResponse::Frame(frame) => {
            let count = frame[4..8].try_into().expect("these are four bytes");
            u32::from_be_bytes(count) as usize
        }
        RawResponse::Closed => 0,
    }
}
