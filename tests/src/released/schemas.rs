//! Writes and checks the schema registry that fixtures have from release 66078562 on. `/openapi.json` lacks its routes,
//! so the checks here call each of them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::content::{SENT_MS, create, in_the_end};
use super::level_2::add_values;
use super::requests::{Refused, Sequence, batch, produce};
use crate::cluster::Cluster;
use crate::subjects::Subjects;

/// Only the registry writes to this topic.
pub const STORE: &str = "_schemas";
/// A topic that takes only records that fit its schema.
pub const VALIDATED: &str = "validated";
/// The id of that schema. It is imported, so that the first bytes of a record are text.
const VALIDATED_ID: u8 = 7;
/// Kafka's INVALID_RECORD.
const INVALID: Refused = Refused(87);

/// Registers schemas of all formats, a reference, an imported id, and one with metadata in a context. Sets levels and a
/// mode, and deletes in both ways.
pub fn fill(cluster: &Cluster) {
    let subjects = Subjects::of(cluster);
    let send = |line: &str, body: Value| subjects.ok(line, Some(&body));
    send("PUT /mode/validated-value", json!({"mode": "IMPORT"}));
    let schema = json!({"type": "object", "required": ["id"]}).to_string();
    send(
        "POST /subjects/validated-value/versions",
        json!({"schemaType": "JSON", "schema": schema, "id": VALIDATED_ID, "version": 1}),
    );
    send("PUT /mode/validated-value", json!({"mode": "READONLY"}));
    let validates = json!({"value.payload.validation": "true"});
    create(cluster, VALIDATED, 1, validates);

    send("PUT /config", json!({"compatibility": "FORWARD"}));
    send("PUT /config/orders-value", json!({"compatibility": "FULL"}));
    for fields in 1..=3 {
        subjects.register("orders-value", &order(fields));
    }
    subjects.ok("DELETE /subjects/orders-value/versions/2", None);
    let invoice = json!({"type": "record", "name": "Invoice", "fields": [{"name": "order", "type": "Order"}]});
    let reference = json!({"name": "Order", "subject": "orders-value", "version": 1});
    send(
        "POST /subjects/invoices-value/versions",
        json!({"schema": invoice.to_string(), "references": [reference]}),
    );
    let message = "syntax = \"proto3\"; message Event { int64 id = 1; }";
    send(
        "POST /subjects/events-value/versions",
        json!({"schemaType": "PROTOBUF", "schema": message}),
    );
    let metadata = json!({"properties": {"owner": "shop"}});
    send(
        "POST /subjects/:.eu:orders-value/versions",
        json!({"schema": order(2).to_string(), "metadata": metadata}),
    );
    subjects.register("erased-value", &json!("string"));
    subjects.ok("DELETE /subjects/erased-value", None);
    subjects.ok("DELETE /subjects/erased-value?permanent=true", None);
}

/// A line for each value that the routes without a change return, and for the length of each list.
pub fn describe(cluster: &Cluster) -> BTreeSet<String> {
    let subjects = Subjects::of(cluster);
    let first = subjects.ok("GET /subjects/orders-value/versions/1", None);
    let (id, guid) = (&first["id"], first["guid"].as_str().expect("a guid"));
    let paths = format!(
        "/ /contexts /subjects /subjects?deleted=true /subjects/orders-value/versions \
         /subjects/orders-value/versions?deleted=true /subjects/orders-value/versions/1 \
         /subjects/orders-value/versions/1/schema /subjects/orders-value/versions/1/referencedby /schemas \
         /schemas/types /schemas/guids/{guid} /schemas/ids/{id} /schemas/ids/{id}/schema /schemas/ids/{id}/subjects \
         /schemas/ids/{id}/versions /config /config/orders-value /mode /mode/validated-value \
         /associations/resources/orders /schemas?subjectPrefix=:.eu:"
    );
    let mut lines = BTreeSet::new();
    for path in paths.split(' ') {
        let line = format!("GET {path}");
        add_values(&line, &subjects.ok(&line, None), &mut lines);
    }
    let body = json!({"schema": order(3).to_string()});
    for line in [
        "POST /subjects/orders-value",
        "POST /compatibility/subjects/orders-value/versions",
        "POST /compatibility/subjects/orders-value/versions/1",
    ] {
        add_values(line, &subjects.ok(line, Some(&body)), &mut lines);
    }
    lines
}

/// Validation, levels and modes must take effect, and a new schema must get a new id and the next version.
pub fn assert_continues(cluster: &Cluster) {
    let write = |payload: &str| {
        let value = format!("\0\0\0\0{}{payload}", char::from(VALIDATED_ID));
        let batch = batch(&[&value], SENT_MS, Sequence::NONE);
        produce(&cluster.kafka()[0], VALIDATED, 0, &batch)
    };
    assert_eq!(in_the_end(|| write(r#"{"id": 1}"#)), 0);
    assert_eq!(write("{}"), Err(INVALID));

    let subjects = Subjects::of(cluster);
    let body = json!({"schema": json!("int").to_string()});
    let register = |subject: &str| {
        let line = format!("POST /subjects/{subject}/versions");
        subjects.ask(&line, Some(&body)).status
    };
    assert_eq!(register("orders-value"), 409);
    assert_eq!(register("validated-value"), 422);
    let stored = subjects.ok("GET /schemas?deleted=true", None);
    let stored = stored.as_array().into_iter().flatten();
    let last_id = stored.filter_map(|schema| schema["id"].as_i64()).max();
    // The id after the last one belonged to the schema that was deleted for good.
    assert!(subjects.register("orders-value", &order(4)) > last_id.expect("schemas") + 1);
    assert_eq!(
        subjects.ok("GET /subjects/orders-value/versions", None),
        json!([1, 3, 4])
    );

    subjects.ok("DELETE /subjects/orders-value/versions/4", None);
    subjects.ok("DELETE /subjects/events-value", None);
    subjects.ok("DELETE /config/orders-value", None);
    subjects.ok("PUT /config", Some(&json!({"compatibility": "NONE"})));
    assert_eq!(register("orders-value"), 200);
    subjects.ok("DELETE /mode/validated-value", None);
    assert_eq!(register("validated-value"), 200);
    subjects.ok("PUT /mode", Some(&json!({"mode": "READONLY"})));
    assert_eq!(register("new-value"), 422);
}

/// An Avro record. All its fields have defaults, so any two of these are fully compatible.
fn order(field_count: u32) -> Value {
    let field = |number| json!({"name": format!("field{number}"), "type": "int", "default": 0});
    let fields = Vec::from_iter((0..field_count).map(field));
    json!({"type": "record", "name": "Order", "fields": fields})
}
