//! Runs the programs of tests/clients/schemas: clients of a schema registry, and a producer and a consumer of their
//! binary records. A record is the JSON that tests/clients/README.md describes.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::process::InteractiveProcess;
use crate::tools::{cached, client_source, java, run_ok};

const DEADLINE: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Client {
    Python,
    Go,
    JavaScript,
    Java,
    KafkaJs,
}

/// A record, and the data that it must decode to.
#[derive(Debug, Clone)]
pub struct EncodedRecord {
    pub record: Value,
    pub data: Value,
}

impl Client {
    pub fn formats(self) -> &'static [&'static str] {
        match self {
            Self::Java => &["avro"],
            _ => &["avro", "protobuf", "json"],
        }
    }

    pub fn has_ids_in_headers(self) -> bool {
        matches!(self, Self::Python | Self::Go | Self::JavaScript)
    }

    /// The topic of this client's shipments in a format.
    pub fn topic(self, format: &str) -> String {
        format!("{self:?}-{format}").to_lowercase()
    }

    /// Serializes shipments in each format with two versions of their schema. The registry must refuse the third.
    pub fn evolve(self, url: &str) -> Vec<EncodedRecord> {
        let lines = |data: &Value, id_in_header: bool| {
            let line = |format: &&str| {
                let topic = self.topic(format);
                json!({"topic": topic, "format": format, "data": data, "id_in_header": id_in_header})
            };
            Vec::from_iter(self.formats().iter().map(line))
        };
        let old = json!({"id": format!("of {self:?}"), "count": -300, "to": {"city": "Köln"}});
        let mut new = old.clone();
        new["note"] = json!("fragile");

        let mut written = self.serialize(url, "1", &lines(&old, false));
        let mut later = lines(&new, false);
        if self.has_ids_in_headers() {
            later.extend(lines(&new, true));
        }
        written.extend(self.serialize(url, "2", &later));
        for refusal in self.run(url, "3", &lines(&old, false)) {
            let names_field = refusal["error"]
                .as_str()
                .is_some_and(|text| text.contains("note"));
            assert!(names_field, "{self:?}: {refusal}");
        }
        written
    }

    /// Each line has `topic`, `format`, `data` and `id_in_header`.
    pub fn serialize(self, url: &str, version: &str, lines: &[Value]) -> Vec<EncodedRecord> {
        let written = |(line, mut record): (&Value, Value)| {
            let is_as_asked =
                record["value"].is_string() && line["id_in_header"] == record["header"].is_string();
            assert!(is_as_asked, "{self:?}, version {version}, {line}: {record}");
            for field in ["topic", "format"] {
                record[field] = line[field].clone();
            }
            let data = line["data"].clone();
            EncodedRecord { record, data }
        };
        Vec::from_iter(lines.iter().zip(self.run(url, version, lines)).map(written))
    }

    /// A new process reads them, so that it has to ask the registry for each schema.
    pub fn assert_reads(self, url: &str, written: &[EncodedRecord]) {
        let records = Vec::from_iter(written.iter().map(|one| one.record.clone()));
        for (one, read) in written.iter().zip(self.run(url, "2", &records)) {
            assert_eq!(
                read,
                json!({"data": one.data}),
                "{self:?} reads {}",
                one.record
            );
        }
    }

    fn run(self, url: &str, version: &str, lines: &[Value]) -> Vec<Value> {
        assert!(!lines.is_empty(), "{self:?} has nothing to do");
        let mut command = self.command();
        command
            .arg(url)
            .arg(client_source("schemas/shipment"))
            .arg(version);
        let results = exchange(&mut command, lines);
        assert_eq!(results.len(), lines.len(), "{self:?}: {results:?}");
        results
    }

    fn command(self) -> Command {
        let node = |script: &str| {
            let mut command = Command::new("node");
            command.env("NODE_PATH", cached("serializers-js/node_modules"));
            command.arg(client_source("schemas/javascript").join(script));
            command
        };
        match self {
            Self::Python => python("client.py"),
            Self::Go => Command::new(cached("bin/serializers-go-client")),
            Self::JavaScript => node("confluent.js"),
            Self::KafkaJs => node("kafkajs.js"),
            Self::Java => {
                let folder = cached("serializers-java");
                let mut command = java(&folder.join("classes"), &folder.join("libs"));
                command.arg("RegistryClient");
                command
            }
        }
    }
}

/// An Avro record whose value is the prefix with this id, and then these bytes.
pub fn framed(topic: &str, id: i64, payload: &[u8]) -> Value {
    let digits = Vec::from_iter(payload.iter().map(|byte| format!("{byte:02x}"))).concat();
    json!({"topic": topic, "format": "avro", "value": format!("00{id:08x}{digits}"), "header": null})
}

/// An idempotent producer that takes a record on each line. When its input ends, it prints what `produce` returns.
pub fn start_producer(cluster: &Cluster) -> InteractiveProcess {
    let log = cluster.file("producer.log");
    InteractiveProcess::spawn("the producer", &mut transport(cluster, "write"), &log)
}

/// Sends each record in a batch of its own, and returns its offset or the name of its error.
pub fn produce(cluster: &Cluster, records: &[Value]) -> Vec<Value> {
    exchange(&mut transport(cluster, "write"), records)
}

/// Sends the records in one transaction. If its commit fails, aborts it and returns the name of the error.
pub fn transact(cluster: &Cluster, records: &[Value]) -> Option<Value> {
    exchange(&mut transport(cluster, "transact"), records).pop()
}

/// Asserts that their topics hold exactly these records, in this order.
pub fn assert_stored(cluster: &Cluster, records: &[Value]) {
    let by_topic = |records: &[Value]| {
        let parts = |record: &Value| ["topic", "value", "header"].map(|part| record[part].clone());
        let mut all = Vec::from_iter(records.iter().map(parts));
        all.sort_by_key(|[topic, ..]| topic.to_string());
        all
    };
    let expected = by_topic(records);
    let mut topics = Vec::from_iter(expected.iter().filter_map(|[topic, ..]| topic.as_str()));
    topics.dedup();
    let stored = exchange(transport(cluster, "read").args(topics), &[]);
    assert_eq!(by_topic(&stored), expected);
}

/// Writes the records into their empty topics, which must take all, and reads them back.
pub fn store(cluster: &Cluster, written: &[EncodedRecord]) {
    let records = Vec::from_iter(written.iter().map(|one| one.record.clone()));
    for (record, outcome) in records.iter().zip(produce(cluster, &records)) {
        assert!(outcome.is_u64(), "{record}: {outcome}");
    }
    assert_stored(cluster, &records);
}

fn python(script: &str) -> Command {
    let mut command = Command::new(cached("serializers/bin/python"));
    command.arg(client_source("schemas").join(script));
    command
}

fn transport(cluster: &Cluster, mode: &str) -> Command {
    let mut command = python("transport.py");
    command.args([&cluster.bootstrap(), mode]);
    command
}

/// Runs a program whose input and output are lines of JSON.
fn exchange(command: &mut Command, lines: &[Value]) -> Vec<Value> {
    let input = Vec::from_iter(lines.iter().map(|line| format!("{line}\n"))).concat();
    let parse =
        |line: &str| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
    Vec::from_iter(run_ok(command, &input, DEADLINE).lines().map(parse))
}
