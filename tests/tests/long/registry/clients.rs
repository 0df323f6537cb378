//! Five clients use the registry with only its URL, and read each other's records.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::serializers::{Client, EncodedRecord, store};
use chronik_tests::subjects::Subjects;
use serde_json::json;

const CLIENTS: [Client; 5] = [
    Client::Python,
    Client::Go,
    Client::JavaScript,
    Client::Java,
    Client::KafkaJs,
];

#[test]
fn each_client_evolves_its_schemas_and_reads_the_records_of_the_others() {
    let mut cluster = Cluster::start_with("registry-clients", Options::smallest());
    let (url, subjects) = (cluster.registry_url(), Subjects::of(&cluster));
    let mut written = Vec::new();
    for client in CLIENTS {
        written.extend(client.evolve(&url));
        for format in client.formats() {
            let topic = client.topic(format);
            create_validated(&cluster, &topic);
            let versions = subjects.ok(&format!("GET /subjects/{topic}-value/versions"), None);
            assert_eq!(versions, json!([1, 2]), "{topic}");
        }
    }
    store(&cluster, &written);
    for client in CLIENTS {
        let readable = written.iter().filter(|one| can_read(client, one));
        client.assert_reads(&url, &Vec::from_iter(readable.cloned()));
    }
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn schemas_that_serializers_derive_from_a_value_are_accepted() {
    let mut cluster = Cluster::start_with("registry-derived", Options::smallest());
    let url = cluster.registry_url();
    let data = json!({"id": "derived", "count": 7, "to": {"city": "Köln"}, "note": "fragile"});
    let mut written = Vec::new();
    for client in [Client::Go, Client::JavaScript] {
        let lines = ["avro", "json"].map(|format| {
            let topic = client.topic(format);
            create_validated(&cluster, &topic);
            json!({"topic": topic, "format": format, "data": data, "id_in_header": false})
        });
        written.extend(client.serialize(&url, "derived", &lines));
    }
    store(&cluster, &written);
    for client in [Client::Python, Client::Go, Client::JavaScript] {
        client.assert_reads(&url, &written);
    }
    cluster.assert_no_panic();
    cluster.stop();
}

/// kafkajs's client leaves out the message indexes of Protobuf, so no other program can read these payloads.
fn lacks_indexes(topic: &str) -> bool {
    topic == Client::KafkaJs.topic("protobuf")
}

fn create_validated(cluster: &Cluster, topic: &str) {
    let config = if lacks_indexes(topic) {
        "confluent.value.schema.validation"
    } else {
        "value.payload.validation"
    };
    cluster
        .rest()
        .create_topic(topic, 1, 1, json!({config: "true"}));
    cluster.wait_until_spread();
}

fn can_read(client: Client, written: &EncodedRecord) -> bool {
    let text = |field: &str| written.record[field].as_str().unwrap_or_default();
    client.formats().contains(&text("format"))
        && (text("header").is_empty() || client.has_ids_in_headers())
        && (!lacks_indexes(text("topic")) || client == Client::KafkaJs)
}
