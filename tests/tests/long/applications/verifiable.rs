//! Kafka's VerifiableProducer and VerifiableConsumer: what they print is compared with the log. One producer is
//! idempotent, the other one never retries. Two consumers form a group.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use chronik_tests::cluster::Cluster;
use chronik_tests::figures::report;
use chronik_tests::kafka_tools::{CONSUMER_GROUPS, KafkaTools};
use chronik_tests::tools::kafka_tool;
use chronik_tests::wait::{holds, wait_for};
use serde_json::Value;

use super::DEADLINE;
use super::client::{Client, properties};
use super::kills::{self, Kills};
use super::topics::{self, IDEMPOTENT, INPUT, PARTITIONS, Topic, verifiable_producer};

const GROUP: &str = "verifiable";

/// A partition and an offset in it.
type PartitionOffset = (u64, u64);

/// The values of each process begin with another number, from `first_prefix` on.
fn producer(cluster: &Cluster, name: &str, first_prefix: usize, settings: &[&str]) -> Client {
    let (bootstrap, properties) = (cluster.bootstrap(), properties(cluster, name, settings));
    Client::start(cluster, name, move |number| {
        let mut command = verifiable_producer(&bootstrap, &properties);
        command.args(["--value-prefix", &(first_prefix + number).to_string()]);
        command
    })
}

fn consumer(cluster: &Cluster, name: &str, protocol: &'static str) -> Client {
    // With the protocol `consumer`, the coordinator sets both.
    let settings: &[&str] = match protocol {
        "classic" => &["session.timeout.ms=6000", "heartbeat.interval.ms=1000"],
        _ => &[],
    };
    let (bootstrap, properties) = (cluster.bootstrap(), properties(cluster, name, settings));
    Client::start(cluster, name, move |_| {
        let mut command = kafka_tool("org.apache.kafka.tools.VerifiableConsumer", &["--verbose"]);
        command
            .args(["--bootstrap-server", &bootstrap, "--topic", INPUT])
            .args(["--group-id", GROUP, "--group-protocol", protocol])
            .args(["--command-config", &properties]);
        command
    })
}

fn number(value: &Value) -> u64 {
    let number = value.as_u64();
    number.unwrap_or_else(|| panic!("{value} is not a number"))
}

fn partition_offset(event: &Value) -> PartitionOffset {
    (number(&event["partition"]), number(&event["offset"]))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The offsets that an event reports as committed.
fn commits(event: &Value) -> impl Iterator<Item = PartitionOffset> {
    let is_commit = event["name"] == "offsets_committed" && event["success"] == true;
    list(&event["offsets"])
        .filter(move |_| is_commit)
        .map(partition_offset)
}

/// Waits until, in each partition, a new record was acknowledged, and the group has committed an offset behind it.
/// Every running client must have had a part in that.
fn wait_for_commits(_: &Cluster, clients: &mut [Client], step: &str) {
    let running = clients.iter_mut().filter(|client| client.is_running());
    let mut running: Vec<&mut Client> = running.collect();
    let mut idle = BTreeSet::new();
    for client in &mut running {
        client.new_events();
        idle.insert(client.name.clone());
    }
    let (mut first_acked, mut committed) = (BTreeMap::new(), BTreeMap::new());
    wait_for(&format!("records and commits {step}"), DEADLINE, || {
        for client in &mut running {
            for event in client.new_events() {
                if event["name"] == "producer_send_success" {
                    let (partition, offset) = partition_offset(&event);
                    first_acked.entry(partition).or_insert(offset);
                    idle.remove(&client.name);
                }
                for (partition, offset) in commits(&event) {
                    committed.insert(partition, offset);
                    idle.remove(&client.name);
                }
            }
        }
        let is_passed =
            |(partition, offset): &(&u64, &u64)| committed.get(*partition) > Some(offset);
        let passed = first_acked.iter().filter(is_passed).count();
        holds(
            idle.is_empty() && passed == PARTITIONS as usize,
            format!("acknowledged {first_acked:?}, committed {committed:?}, idle {idle:?}"),
        )
    });
}

fn assert_is_in_log(log: &Topic, event: &Value) {
    let (partition, offset) = partition_offset(event);
    // Without transactions, offsets have no gaps.
    let record = log[partition as usize].get(offset as usize);
    let found = record.map(|record| (record.offset, &*record.value));
    let expected = event["value"].as_str().map(|value| (offset, value));
    assert_eq!(found, expected, "{event}");
}

/// Asserts that each partition has the values of a producer's process in the order of their numbers, none twice.
fn assert_is_in_order(log: &Topic) {
    for (partition, records) in log.iter().enumerate() {
        let mut last: HashMap<&str, u64> = HashMap::new();
        for record in records {
            let (prefix, number) = record.value.split_once('.').expect("PREFIX.NUMBER");
            let number = number.parse().expect("PREFIX.NUMBER");
            let before = last.insert(prefix, number);
            assert!(
                before < Some(number),
                "partition {partition}: {record:?} follows {before:?}"
            );
        }
    }
}

/// Asserts that every acknowledged record is where its producer was told. Returns the number of failed sends.
fn check_producer(log: &Topic, producer: &Client) -> usize {
    let mut failed = 0;
    for event in producer.all_events().iter().flatten() {
        match event["name"].as_str() {
            Some("producer_send_success") => assert_is_in_log(log, event),
            // At SIGTERM, the program closes its producer while another thread may still send.
            Some("producer_send_error") if event["message"].to_string().contains("closed") => {}
            Some("producer_send_error") => failed += 1,
            _ => {}
        }
    }
    failed
}

/// Asserts that the group has read the whole log, and read nothing again that it had committed. `processes` are the
/// events of each consumer's process. Returns the number of records that were read more than once.
fn check_group(log: &Topic, processes: &[Vec<Value>]) -> usize {
    let timed = |event| {
        commits(event).map(|partition_offset| (number(&event["timestamp"]), partition_offset))
    };
    let all_commits: Vec<(u64, PartitionOffset)> =
        processes.iter().flatten().flat_map(timed).collect();
    let committed_before = |time_ms: u64, partition: u64| {
        let earlier = all_commits.iter();
        let earlier = earlier.filter(|(at_ms, partition_offset)| {
            *at_ms < time_ms && partition_offset.0 == partition
        });
        earlier
            .map(|(_, partition_offset)| partition_offset.1)
            .max()
            .unwrap_or(0)
    };
    let (mut read, mut read_again) = (HashSet::new(), 0);
    for events in processes {
        // For each partition that the consumer owns: the offsets that its next record may have.
        let mut owned = HashMap::new();
        for event in events {
            let partitions = list(&event["partitions"]).map(|one| number(&one["partition"]));
            match event["name"].as_str() {
                Some("partitions_assigned") => owned.extend(partitions.map(|partition| {
                    let committed = committed_before(number(&event["timestamp"]), partition);
                    (partition, committed..=u64::MAX)
                })),
                Some("partitions_revoked") => {
                    for partition in partitions {
                        owned.remove(&partition);
                    }
                }
                Some("record_data") => {
                    assert_is_in_log(log, event);
                    let (partition, offset) = partition_offset(event);
                    let allowed = owned.insert(partition, offset + 1..=offset + 1);
                    assert!(
                        allowed.as_ref().is_some_and(|all| all.contains(&offset)),
                        "{event}: the allowed offsets are {allowed:?}"
                    );
                    read_again += usize::from(!read.insert((partition, offset)));
                }
                _ => {}
            }
        }
    }
    assert_eq!(read.len(), topics::count(log), "records that were read");
    read_again
}

/// Waits until kafka-consumer-groups shows that the group has committed the end of each partition.
fn wait_until_all_is_committed(cluster: &Cluster, log: &Topic) {
    let tools = KafkaTools::start(cluster);
    let end = |(partition, records): (usize, &Vec<_>)| format!("{partition} {}", records.len());
    let ends: BTreeSet<String> = log.iter().enumerate().map(end).collect();
    wait_for("the group to commit everything", DEADLINE, || {
        let table = tools.ok(CONSUMER_GROUPS, &["--describe", "--group", GROUP]);
        // The columns begin with GROUP, TOPIC, PARTITION and CURRENT-OFFSET.
        let commit = |row: &str| {
            Some(
                row.split_whitespace()
                    .collect::<Vec<_>>()
                    .get(2..4)?
                    .join(" "),
            )
        };
        let rows = table.lines().filter(|row| row.starts_with(GROUP));
        holds(
            rows.filter_map(commit).collect::<BTreeSet<_>>() == ends,
            &table,
        )
    });
}

/// `protocol` is the consumers' `group.protocol`.
fn loses_nothing(protocol: &'static str) {
    let mut cluster = kills::cluster(&format!("verifiable-{protocol}"));
    topics::create(&cluster, INPUT);
    let mut clients = [
        producer(&cluster, "idempotent-producer", 100, IDEMPOTENT),
        producer(&cluster, "plain-producer", 200, &[]),
        consumer(&cluster, "consumer-1", protocol),
        consumer(&cluster, "consumer-2", protocol),
    ];

    let mut kills = Kills {
        cluster: &mut cluster,
        clients: &mut clients,
        wait_for_work: &wait_for_commits,
    };
    kills.kill_services();
    kills.kill_clients();

    let [idempotent, plain, consumers @ ..] = &mut clients;
    idempotent.stop();
    plain.stop();
    let log = topics::read_committed(&cluster, INPUT);
    wait_until_all_is_committed(&cluster, &log);
    consumers.iter_mut().for_each(Client::stop);

    assert_is_in_order(&log);
    assert_eq!(check_producer(&log, idempotent), 0, "failed sends");
    let failed = check_producer(&log, plain);
    let processes: Vec<_> = consumers.iter().flat_map(Client::all_events).collect();
    let read_again = check_group(&log, &processes);
    report(&format!(
        "verifiable clients, {protocol}: {} records, {failed} failed sends without retries, {read_again} read again",
        topics::count(&log)
    ));
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_classic_group_reads_all_that_was_acknowledged() {
    loses_nothing("classic");
}

#[test]
fn a_group_of_kip_848_reads_all_that_was_acknowledged() {
    loses_nothing("consumer");
}
