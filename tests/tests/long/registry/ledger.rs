//! Every id that a registry has acknowledged, across restores and failovers, and the records written with them.
//!
//! Each schema has one field, whose name no other schema has. So a record shows with which schema it was decoded.

use std::collections::BTreeMap;

use chronik_tests::cluster::Cluster;
use chronik_tests::serializers::{Client, EncodedRecord, assert_stored, framed, produce};
use chronik_tests::subjects::Subjects;
use chronik_tests::wait::{holds, wait_for};
use serde_json::{Value, json};

use super::DEADLINE;

pub const TOPIC: &str = "events";
pub const SUBJECT: &str = "events-value";
const NO_SUCH_SCHEMA: i64 = 40403;

#[derive(Default, Clone)]
pub struct Ledger {
    /// The field of each id that the registry must serve.
    live: BTreeMap<i64, String>,
    /// The same for ids that were deleted for good, or lost.
    gone: BTreeMap<i64, String>,
    /// The records of `TOPIC`, in their order.
    written: Vec<EncodedRecord>,
}

/// All these schemas are compatible with each other.
pub fn schema(field: &str) -> Value {
    json!({"type": "record", "name": "Event", "fields": [{"name": field, "type": "string", "default": ""}]})
}

impl Ledger {
    /// Notes an acknowledged id, and returns the record that the caller has to write next.
    pub fn note_with_record(&mut self, id: i64, field: &str) -> Value {
        self.note(id, field);
        let text = format!("record {}", self.written.len());
        let payload = [&[2 * text.len() as u8], text.as_bytes()].concat();
        let record = framed(TOPIC, id, &payload);
        self.written.push(EncodedRecord {
            record: record.clone(),
            data: json!({field: text}),
        });
        record
    }

    pub fn note(&mut self, id: i64, field: &str) {
        assert_eq!(
            self.gone.get(&id),
            None,
            "id {id} is given out again, for {field}"
        );
        let meaning = self.live.entry(id).or_insert_with(|| field.to_owned());
        assert_eq!(meaning, field, "id {id} has two meanings");
        let ids = self.live.values().filter(|other| *other == field);
        assert_eq!(ids.count(), 1, "{field} has a second id, {id}");
    }

    /// Registers new versions of `SUBJECT`, and writes a record with each.
    pub fn add(&mut self, cluster: &Cluster, prefix: &str, count: usize) {
        let subjects = Subjects::of(cluster);
        let records = Vec::from_iter((0..count).map(|number| {
            let field = format!("{prefix}_{number}");
            self.note_with_record(subjects.register(SUBJECT, &schema(&field)), &field)
        }));
        let outcomes = produce(cluster, &records);
        assert!(outcomes.iter().all(Value::is_u64), "{outcomes:?}");
    }

    pub fn note_gone(&mut self, id: i64) {
        self.gone
            .insert(id, self.live.remove(&id).expect("the id is live"));
    }

    /// Notes that the schemas and records since `earlier` are lost.
    pub fn fall_back_to(&mut self, earlier: &Self) {
        let lost = self.live.keys().filter(|id| !earlier.live.contains_key(id));
        for id in Vec::from_iter(lost.copied()) {
            self.note_gone(id);
        }
        self.written.truncate(earlier.written.len());
    }

    /// Asserts that all gateways give each id its meaning or none, and the subject the same versions.
    pub fn assert_ids(&self, cluster: &Cluster) {
        let gateways = cluster
            .services()
            .filter(|one| one.name.starts_with("gateway"));
        let mut listings = Vec::from_iter(gateways.map(|gateway| {
            let subjects = Subjects::at(&cluster.registry_url_of(&gateway.name));
            self.assert_ids_at(&subjects);
            subjects.ok(
                &format!("GET /subjects/{SUBJECT}/versions?deleted=true"),
                None,
            )
        }));
        listings.dedup();
        assert_eq!(listings.len(), 1, "{listings:?}");
    }

    /// Asserts that the topic has exactly the surviving records, and that Confluent's deserializer reads their data.
    pub fn assert_records(&self, cluster: &Cluster) {
        let records = self.written.iter().map(|one| one.record.clone());
        assert_stored(cluster, &Vec::from_iter(records));
        Client::Python.assert_reads(&cluster.registry_url(), &self.written);
    }

    fn assert_ids_at(&self, subjects: &Subjects) {
        let meaning = |body: &Value| body["schema"].as_str()?.parse::<Value>().ok();
        for (id, field) in &self.live {
            let body = subjects.ok(&format!("GET /schemas/ids/{id}"), None);
            assert_eq!(meaning(&body), Some(schema(field)), "id {id}");
        }
        for (id, field) in &self.gone {
            // A gateway that has outlived a loss may serve its copy in memory until it notices.
            wait_for(&format!("id {id} to be unknown"), DEADLINE, || {
                let body = subjects.ask(&format!("GET /schemas/ids/{id}"), None).body;
                assert!(
                    meaning(&body).is_none_or(|found| found == schema(field)),
                    "id {id}: {body}"
                );
                holds(body["error_code"] == NO_SUCH_SCHEMA, body)
            });
        }
    }
}
