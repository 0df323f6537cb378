//! Every form of broker addresses, behind HAProxy: what clients are told, what each broker lists, and a few clients
//! through a gateway's restart and a broker's crash. `long/addresses.rs` runs all clients through all faults.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use chronik_tests::addresses::{BalancedCluster, Client, DOMAIN, Fault, Listener, Load};
use chronik_tests::kafka_tools::{CONSOLE_CONSUMER, CONSOLE_PRODUCER, CONSUMER_GROUPS, KafkaTools};
use chronik_tests::kcat::Kcat;
use chronik_tests::process::InteractiveProcess;
use chronik_tests::tools::{cached, client_source, kcat, node, python, run_ok, words};
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::request_header;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Builder;

const DEADLINE: Duration = Duration::from_secs(60);
const PARTITIONS: u32 = 6;
const RECORDS: usize = 600;
/// Each is the name of a topic, a group and a transactional id.
const COPIES: [&str; 2] = ["copy-old", "copy-new"];
const COPY_STEP: u32 = 60;

/// Host and port.
type Address = (String, u16);

#[test]
fn every_form_of_addresses_serves_clients_behind_haproxy() {
    let mut balanced = BalancedCluster::start("addresses", 2);
    let shared = balanced.bootstrap(Listener::NoEntry);
    let tools = KafkaTools::start_at(&balanced.cluster, &shared);
    let rest = balanced.cluster.rest();
    rest.create_topic("java", PARTITIONS, 3, json!({}));
    for topic in ["source", COPIES[0], COPIES[1]] {
        rest.create_topic(topic, 3, 3, json!({}));
    }
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = json!({"name": format!("kafkajs-{codec}"), "assignments": [[1], [2], [3]]});
        rest.create_topic_in_the_end(&topic, DEADLINE);
    }
    balanced.cluster.wait_until_spread();

    // The script fails unless it reads every record back.
    let mut roundtrip = node("roundtrip.js", &[&shared, "30"]);
    let kafkajs = InteractiveProcess::spawn(
        "kafkajs",
        &mut roundtrip,
        &balanced.cluster.file("kafkajs.log"),
    );
    let mut copiers = Copiers::start(&balanced);
    java_tools_write_and_read(&tools, "java");
    let read = Kcat::at(&shared, "java", DEADLINE).read("-o beginning");
    assert_eq!(read.lines().count(), RECORDS);
    let groups = tools.ok(CONSUMER_GROUPS, &["--list"]);
    assert_eq!(groups.matches("java-readers").count(), 1, "{groups}");
    copiers.copy();
    kafkajs.finish(DEADLINE);

    assert_partitions_are_true(&balanced);
    for listener in Listener::ALL {
        let brokers = brokers_at(&balanced, listener);
        assert_addresses(&balanced, listener, &brokers);
        assert_listed_once(&balanced, listener, &brokers);
    }

    let clients = [
        (Client::Kafkajs, Listener::OwnAddressTls),
        (Client::Kafkajs, Listener::Ports),
        (Client::Librdkafka, Listener::Names),
        (Client::FranzGo, Listener::OneNodeTls),
    ];
    let mut load = Load::start(&balanced, &clients);
    // A client that sees one node may be at either of them.
    for gateway in ["gateway-1", "gateway-2"] {
        load.interrupt(&mut balanced, gateway, Fault::Sigterm);
        load.resume(&mut balanced, gateway);
    }
    let coordinator = format!("broker-{}", rest.wait_for_leader("__consumer_offsets", 0));
    load.interrupt(&mut balanced, &coordinator, Fault::Kill9);
    copiers.copy();
    load.resume(&mut balanced, &coordinator);
    copiers.copy();
    load.finish(&balanced);
    copiers.assert_copied_once();
    balanced.cluster.assert_no_panic();
    balanced.cluster.stop();
}

/// An old and the newest librdkafka, which copy a topic exactly once through one shared address. Old versions merge
/// brokers with the same address. New ones hang if their group's coordinator leaves Metadata.
struct Copiers {
    address: String,
    programs: [InteractiveProcess; 2],
    copied_count: u32,
}

impl Copiers {
    fn start(balanced: &BalancedCluster) -> Self {
        let address = balanced.bootstrap(Listener::NoEntry);
        let programs = COPIES.map(|target| {
            let mut command = python("copier.py", &[]);
            if target == COPIES[0] {
                command = Command::new(cached("old-python/bin/python"));
                command.env("PYTHONPATH", cached("old-librdkafka"));
                command.arg(client_source("python/copier.py"));
            }
            command.args([&address, "source", target]);
            InteractiveProcess::spawn(target, &mut command, &balanced.cluster.file("copier.log"))
        });
        let is_old = |program: &InteractiveProcess| {
            program.wait_for_line("a version", DEADLINE, |line| Some(line == "2.8.0"))
        };
        assert_eq!(programs.each_ref().map(is_old), [true, false]);
        Self {
            address,
            programs,
            copied_count: 0,
        }
    }

    /// Writes further records, and waits until both have copied them.
    fn copy(&mut self) {
        let numbers = self.copied_count..self.copied_count + COPY_STEP;
        let input: String = numbers
            .map(|number| format!("{number}:{number}\n"))
            .collect();
        Kcat::at(&self.address, "source", DEADLINE).write("-K : -X transactional.id=kcat", &input);
        for program in &mut self.programs {
            program.write_input(&format!("{COPY_STEP}\n"));
        }
        for program in &self.programs {
            program.wait_for_line("the copy", DEADLINE, |line| {
                (line == "copied").then_some(())
            });
        }
        self.copied_count += COPY_STEP;
    }

    fn assert_copied_once(self) {
        let address = &self.address;
        for target in COPIES {
            let line = format!(
                "-b {address} -G kcat-{target} -X auto.offset.reset=earliest -q -e {target}"
            );
            let read = run_ok(&mut kcat(&words(&line)), "", DEADLINE);
            let mut numbers: Vec<u32> = read
                .lines()
                .map(|line| line.parse().expect("a number"))
                .collect();
            numbers.sort_unstable();
            assert_eq!(numbers, Vec::from_iter(0..self.copied_count), "{target}");
        }
    }
}

/// Writes records with keys, and checks that every partition has its records in order.
fn java_tools_write_and_read(tools: &KafkaTools, topic: &str) {
    let input: String = (0..RECORDS)
        .map(|number| format!("key-{}:{number:06}\n", number % 40))
        .collect();
    let keyed = [
        ["--topic", topic],
        ["--command-property", "acks=all"],
        ["--reader-property", "parse.key=true"],
        ["--reader-property", "key.separator=:"],
    ];
    let written = tools.run_with(CONSOLE_PRODUCER, &keyed.concat(), &input);
    assert!(written.success, "{}", written.stderr);
    let records = RECORDS.to_string();
    let all = [
        ["--topic", topic],
        ["--max-messages", records.as_str()],
        ["--timeout-ms", "30000"],
        ["--group", "java-readers"],
        ["--formatter-property", "print.partition=true"],
        ["--formatter-property", "print.offset=true"],
        ["--formatter-property", "print.key=true"],
    ];
    let output = tools.ok(
        CONSOLE_CONSUMER,
        &[&["--from-beginning"], &all.concat()[..]].concat(),
    );

    let mut next: BTreeMap<String, usize> = BTreeMap::new();
    let mut last: BTreeMap<String, usize> = BTreeMap::new();
    let mut seen = vec![false; RECORDS];
    for line in output.lines() {
        let fields: Vec<&str> = line.split('\t').collect();
        let [partition, offset, key, number] = fields[..] else {
            panic!("a bad line: {line}")
        };
        let expected = next.entry(partition.to_owned()).or_default();
        assert_eq!(offset, format!("Offset:{expected}"), "{line}");
        *expected += 1;
        let number: usize = number.parse().expect("a number");
        assert_eq!(key, format!("key-{}", number % 40), "{line}");
        let before = last.insert(partition.to_owned(), number);
        assert!(
            before < Some(number),
            "out of order after {before:?}: {line}"
        );
        assert!(!std::mem::replace(&mut seen[number], true), "twice: {line}");
    }
    let missing = seen.iter().filter(|seen| !**seen).count();
    assert_eq!(missing, 0, "records that were not read");
    assert_eq!(next.len(), PARTITIONS as usize, "partitions: {next:?}");
}

/// Replicas have their real ids at every listener. Leaders do where each broker has an address.
fn assert_partitions_are_true(balanced: &BalancedCluster) {
    let rest = balanced.cluster.rest();
    for listener in [Listener::Ports, Listener::OneNode, Listener::NoEntry] {
        let kcat = Kcat::at(&balanced.bootstrap(listener), "java", DEADLINE);
        wait_for(&format!("true Metadata at {listener:?}"), DEADLINE, || {
            let told = kcat.metadata()?;
            for (index, held) in rest.partitions("java")?.iter().enumerate() {
                let partition = &told["topics"][0]["partitions"][index];
                let leader = if listener == Listener::Ports {
                    held.leader
                } else {
                    Some(1)
                };
                let replicas: Vec<_> = held.replicas.iter().map(|id| json!({"id": id})).collect();
                holds(partition["leader"].as_i64() == leader, &told)?;
                holds(partition["replicas"] == json!(replicas), &told)?;
            }
            Ok::<(), String>(())
        });
    }
}

fn assert_addresses(
    balanced: &BalancedCluster,
    listener: Listener,
    brokers: &BTreeMap<u16, Address>,
) {
    let port = balanced.port(listener);
    let local = |port: u16| ("127.0.0.1".to_owned(), port);
    let expected: BTreeMap<u16, Address> = match listener {
        Listener::Ports | Listener::PortsTls => [1, 2, 3].map(|id| (id, local(port + id))).into(),
        Listener::Names | Listener::NamesByProxy => [1, 2, 3]
            .map(|id| (id, (format!("broker-{id}.{DOMAIN}"), port)))
            .into(),
        Listener::OneNode | Listener::OneNodeTls | Listener::NoEntry => {
            BTreeMap::from([(1, local(port))])
        }
        // HAProxy chooses the gateway that responds.
        Listener::OwnAddressTls => {
            let own = ["127.0.0.2", "127.0.0.3"]
                .map(|host| BTreeMap::from([(1, (host.to_owned(), port))]));
            assert!(own.contains(brokers), "{brokers:?}");
            return;
        }
    };
    assert_eq!(*brokers, expected, "{listener:?}");
}

/// Asks each broker, as lag exporters and consoles do. Java's tools would hide a group that is listed twice.
fn assert_listed_once(
    balanced: &BalancedCluster,
    listener: Listener,
    brokers: &BTreeMap<u16, Address>,
) {
    let list_groups = request_header(16, 0, 1, false);
    // Two empty filters, and no tagged fields.
    let list_transactions = [request_header(66, 0, 1, true), vec![1, 1, 0]].concat();
    for (what, request) in [("groups", list_groups), ("transactions", list_transactions)] {
        let responses = brokers
            .values()
            .flat_map(|address| ask(balanced, listener, address, &request));
        let responses: Vec<u8> = responses.collect();
        let text = String::from_utf8_lossy(&responses);
        for name in COPIES {
            assert_eq!(
                text.matches(name).count(),
                1,
                "{what} at {listener:?}: {text:?}"
            );
        }
    }
}

/// The brokers in Metadata, by id.
fn brokers_at(balanced: &BalancedCluster, listener: Listener) -> BTreeMap<u16, Address> {
    let bootstrap = balanced.bootstrap(listener);
    let (host, _) = bootstrap.split_once(':').expect("a host and a port");
    let address = (host.to_owned(), balanced.port(listener));
    // Version 0, for one topic.
    let request = [
        request_header(3, 0, 1, false),
        b"\0\0\0\x01\0\x04java".to_vec(),
    ]
    .concat();
    let response = ask(balanced, listener, &address, &request);
    // Skips the correlation id.
    let mut at = 4;
    let mut take = |count: usize| {
        at += count;
        &response[at - count..at]
    };
    let small = |bytes: &[u8]| u16::from_be_bytes([bytes[bytes.len() - 2], bytes[bytes.len() - 1]]);
    let mut brokers = BTreeMap::new();
    for _ in 0..small(take(4)) {
        let id = small(take(4));
        let length = usize::from(small(take(2)));
        let host = String::from_utf8_lossy(take(length)).into_owned();
        brokers.insert(id, (host, small(take(4))));
    }
    brokers
}

/// Sends one request on a new connection, and returns the response.
fn ask(
    balanced: &BalancedCluster,
    listener: Listener,
    address: &Address,
    request: &[u8],
) -> Vec<u8> {
    let (host, port) = (address.0.as_str(), address.1);
    let ip = if host.ends_with(DOMAIN) {
        "127.0.0.1"
    } else {
        host
    };
    let asking = async {
        let socket = TcpStream::connect((ip, port)).await?;
        if !listener.has_tls() {
            return exchange(socket, request).await;
        }
        let config = chronik_tls::client_config(Some(&balanced.ca_file()), None)?;
        exchange(
            chronik_tls::connect(config.into(), host, socket).await?,
            request,
        )
        .await
    };
    let runtime = Builder::new_current_thread().enable_all().build();
    let response = runtime
        .expect("a runtime without options starts")
        .block_on(asking);
    response.unwrap_or_else(|error| panic!("{host}:{port} of {listener:?}: {error:#}"))
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &[u8],
) -> anyhow::Result<Vec<u8>> {
    stream.write_u32(request.len().try_into()?).await?;
    stream.write_all(request).await?;
    stream.flush().await?;
    let size = tokio::time::timeout(DEADLINE, stream.read_u32()).await??;
    let mut response = vec![0; size as usize];
    stream.read_exact(&mut response).await?;
    Ok(response)
}
