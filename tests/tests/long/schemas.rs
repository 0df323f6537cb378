//! Records of Confluent's serializers are decoded, and encoded again, with the schemas of a real registry, Apicurio.

use std::process::Command;
use std::time::Duration;

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::ports::Ports;
use chronik_tests::process::OwnChild;
use chronik_tests::records::{REGISTRY_URL, Records};
use chronik_tests::rest::Rest;
use chronik_tests::tools::{cached, client_source, run_ok};
use chronik_tests::wait::wait_quietly_for;
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(300);
/// Where Apicurio serves Confluent's API.
const API: &str = "/apis/ccompat/v6";

#[test]
fn records_of_real_serializers_are_decoded_through_a_real_registry() {
    let mut ports = Ports::default();
    let address = ports.pick();
    let (host, port) = address.split_once(':').expect("host:port");
    let url = format!("http://{address}{API}");
    let mut cluster = Cluster::start_with(
        "real-registry",
        Options::smallest().with_setting(REGISTRY_URL, &url),
    );
    let _registry = OwnChild::spawn(
        Command::new("java")
            .args([
                format!("-Dquarkus.http.host={host}"),
                format!("-Dquarkus.http.port={port}"),
            ])
            .args(["-XX:TieredStopAtLevel=1", "-jar"])
            .arg(cached("apicurio/registry.jar"))
            .current_dir(cluster.file(""))
            .stdout(std::fs::File::create(cluster.file("registry.log")).expect("a new file")),
    );
    let registry = Rest::new(vec![address]);
    wait_quietly_for("the registry", DEADLINE, || {
        registry.get(&format!("{API}/subjects"))
    });

    let mut python = Command::new(cached("serializers/bin/python"));
    python.arg(client_source("schemas/serialize.py")).arg(&url);
    let serialized = serde_json::from_str(&run_ok(&mut python, "", DEADLINE)).expect("JSON");
    let orders = Records::create(&cluster, "orders", 1, json!({}));
    orders.assert_decodes(&serialized);
    let decoded = orders.all(json!({"from": "oldest"}));
    Records::create(&cluster, "copy", 1, json!({})).assert_encodes(&serialized, &decoded);
    commands_show_and_use_a_topics_schema(&cluster, &serialized);
    cluster.stop();
}

/// The serializers have registered the schema of the record with this number for the topic `topic-6`.
fn commands_show_and_use_a_topics_schema(cluster: &Cluster, serialized: &Value) {
    let (case, operator) = (&serialized["records"][6], Operator::of(cluster));
    Records::create(cluster, "topic-6", 1, json!({}));
    let schemas = operator.chronik("topic schemas topic-6");
    assert!(
        schemas["key"].is_null() && schemas["value"]["format"] == "avro",
        "{schemas}"
    );
    assert_eq!(schemas["value"]["versions"], json!([1]));
    operator.assert_fails(
        "topic schemas topic-6 --value-version 2",
        "has no version 2",
    );

    let mut wrong = case["decoded"].clone();
    wrong["day"] = json!("tomorrow");
    let input = format!("{}\n{wrong}\n", case["decoded"]);
    let failed = operator.run_with("topic produce topic-6 --value-format registry", &input);
    assert!(
        !failed.success
            && failed.stderr.contains("line 2: ")
            && failed.stderr.contains("field day: "),
        "{failed:?}"
    );
    assert_eq!(
        operator.chronik("topic consume topic-6")["value_base64"],
        case["base64"]
    );
    operator.assert_fails(
        "topic produce copy --value-format registry --value 1",
        "no subject 'copy-value'",
    );
}
