//! Confluent's serializers for Python with the built-in registry, and topics that validate what Produce brings.
//! `long/registry` has the other clients.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::released::requests;
use chronik_tests::serializers::{Client, assert_stored, framed, produce, store, transact};
use chronik_tests::subjects::Subjects;
use chronik_tests::wire::put_varint;
use serde_json::{Value, json};

use crate::record_batches::{INVALID_RECORD, now_ms, produce_with_reasons, with_header};

const IDS: &str = "confluent.value.schema.validation";
const PAYLOADS: &str = "value.payload.validation";
/// An order with the number 1 that is paid, and one whose state is not in the enum.
const VALID: &[u8] = &[2, 2];
const UNKNOWN_STATE: &[u8] = &[2, 18];

#[test]
fn serializers_need_only_the_url_and_topics_refuse_invalid_records() {
    let mut cluster = Cluster::start_with("serializers", Options::smallest());
    let rest = cluster.rest();
    let formats = Client::Python.formats().iter();
    let topics = formats.map(|format| (Client::Python.topic(format), PAYLOADS));
    for (topic, config) in topics.chain([("ids".into(), IDS), ("payloads".into(), PAYLOADS)]) {
        rest.create_topic(&topic, 1, 1, json!({config: "true"}));
    }
    cluster.wait_until_spread();

    let written = Client::Python.evolve(&cluster.registry_url());
    store(&cluster, &written);
    Client::Python.assert_reads(&cluster.registry_url(), &written);

    let subjects = Subjects::of(&cluster);
    let state = json!({"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]});
    let fields = json!([{"name": "number", "type": "int"}, {"name": "state", "type": state}]);
    let order = json!({"type": "record", "name": "Order", "fields": fields});
    let id = subjects.register("ids-value", &order);
    assert_eq!(subjects.register("payloads-value", &order), id);
    let foreign_id = subjects.register("other-value", &json!("bytes"));

    a_refusal_names_the_record_and_the_field(&cluster, id);
    a_producer_goes_on_in_order_after_refusals(&cluster, id, foreign_id);
    a_transaction_with_a_refused_record_can_be_aborted(&cluster, id);
    Operator::of(&cluster).assert_fails("topic delete _schemas --yes", "schema.registry.store");
    let deleted = requests::delete_topic(&cluster.kafka()[0], "_schemas", 3);
    assert_eq!(
        deleted,
        Err(requests::Refused(73)),
        "TOPIC_DELETION_DISABLED"
    );
    cluster.assert_no_panic();
    cluster.stop();
}

fn a_refusal_names_the_record_and_the_field(cluster: &Cluster, id: i64) {
    let mut body = Vec::new();
    for (index, payload) in [VALID, UNKNOWN_STATE, VALID].into_iter().enumerate() {
        let value = [&id.to_be_bytes()[3..], payload].concat();
        let mut record = vec![0];
        // The deltas of timestamp and offset, no key, and the value's size.
        for number in [0, index as i64, -1, value.len() as i64] {
            put_varint(&mut record, number);
        }
        record.extend(value);
        record.push(0);
        put_varint(&mut body, record.len() as i64);
        body.extend(record);
    }
    let batch = with_header(0, 3, now_ms(), &body);
    let (error, reasons) = produce_with_reasons(cluster, 8, "payloads", &batch);
    assert_eq!(error, INVALID_RECORD);
    let is_named = matches!(&reasons[..], [(1, reason)] if reason.contains("state"));
    assert!(is_named, "{reasons:?}");
}

/// The producer has several batches in flight, so some follow a refused one before its response arrives.
fn a_producer_goes_on_in_order_after_refusals(cluster: &Cluster, id: i64, foreign_id: i64) {
    let refused = || json!("INVALID_RECORD");
    let mut cases = Vec::new();
    for (topic, checks_payloads) in [("ids", false), ("payloads", true)] {
        let plain = |value: Value| json!({"topic": topic, "value": value, "header": null});
        let candidates = [
            (framed(topic, id + 1000, VALID), false),
            (framed(topic, foreign_id, VALID), false),
            (plain(json!("7b7d")), false),
            (framed(topic, id, UNKNOWN_STATE), !checks_payloads),
            (plain(Value::Null), true),
        ];
        let mut offsets = (0..).map(|offset: u64| json!(offset));
        let mut next_offset = || offsets.next().expect("they do not end");
        for (number, (record, is_valid)) in (0..).zip(candidates) {
            cases.push((record, if is_valid { next_offset() } else { refused() }));
            cases.push((framed(topic, id, &[2 * number, 0]), next_offset()));
        }
    }
    cases.push((framed("_schemas", id, VALID), json!("TOPIC_EXCEPTION")));

    let (records, outcomes): (Vec<Value>, Vec<Value>) = cases.iter().cloned().unzip();
    assert_eq!(produce(cluster, &records), outcomes);
    let accepted = cases.into_iter().filter(|(_, outcome)| outcome.is_u64());
    assert_stored(cluster, &Vec::from_iter(accepted.map(|(record, _)| record)));
}

fn a_transaction_with_a_refused_record_can_be_aborted(cluster: &Cluster, id: i64) {
    let records = [VALID, UNKNOWN_STATE].map(|payload| framed("payloads", id, payload));
    assert_eq!(transact(cluster, &records), Some(json!("INVALID_RECORD")));
    assert_eq!(transact(cluster, &records[..1]), None);
}
