//! `topic produce` on a topic that has schemas, and what `topic list` says about retention.

use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::operator::Operator;
use chronik_tests::records::Records;
use chronik_tests::terminal::Terminal;
use chronik_tests::{project_root, tools};
use serde_json::{Value, json};

use super::{DEADLINE, create, start, text, wait_for_words};

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const KEYS: &str = "syntax = \"proto3\"; message A { int32 a = 1; } message B { string b = 1; }";

#[test]
fn produce_leaves_a_schema_out_only_if_told_to() {
    let mut cluster = start("cli-topic-schemas", Options::secure());
    let operator = Operator::of(&cluster);
    create(&cluster, &json!({"name": "orders", "partition_count": 1}));
    assert_eq!(warnings(&operator, "--value 1", ""), "");
    for (line, schema) in [
        ("schema register orders-value - --type avro", ORDER),
        ("schema register orders-key - --type protobuf", KEYS),
    ] {
        operator.run_with(line, schema).output_of_success(line);
    }
    scripts_must_name_a_format(&operator);
    a_person_is_asked(&operator);
    a_binary_value_keeps_its_bytes_on_a_terminal(&cluster, &operator);
    samples_can_be_written(&cluster, &operator);
    wait_for_words(&operator, "topic list", "internal compact");

    text(
        &operator,
        "topic alter-config orders --set value.payload.validation=true",
    );
    cluster.wait_until_spread();
    operator.assert_fails(
        "topic produce orders --value-format text --value 1",
        "`chronik topic produce --value-format registry`",
    );
    cluster.assert_no_panic();
    cluster.stop();
}

/// Of a write that must succeed.
fn warnings(operator: &Operator, flags: &str, input: &str) -> String {
    let finished = operator.run_with(format!("topic produce orders {flags}").trim(), input);
    assert!(finished.success, "{finished:?}");
    finished.stderr
}

fn last_line(operator: &Operator) -> String {
    text(operator, "topic consume orders --last 1 --output json")
}

/// The last record's plain value, and its decoded one.
fn last_value(operator: &Operator) -> [Value; 2] {
    let record: Value = serde_json::from_str(&last_line(operator)).expect("a record is JSON");
    match &record["value_decoded"] {
        Value::Null => [record["value"].clone(), Value::Null],
        decoded => [Value::Null, decoded.clone()],
    }
}

fn scripts_must_name_a_format(operator: &Operator) {
    let input = "{\"id\":1}\n{\"id\":2}\n";
    for (flags, input, advice) in [
        (
            "",
            input,
            "'orders-value', so its consumers may fail; set --value-format",
        ),
        (" --input json", r#"{"value":"1"}"#, "set --value-format"),
        (
            " --key a --value-format text --value 1",
            "",
            "'orders-key', so its consumers may fail; set --key-format",
        ),
    ] {
        let refused = operator.run_with(&format!("topic produce orders{flags}"), input);
        assert!(
            !refused.success && refused.stderr.contains(advice),
            "{refused:?}"
        );
    }
    assert_eq!(text(operator, "topic consume orders --values"), "1\n");
    assert_eq!(warnings(operator, "--value-format text", input), "");
    assert_eq!(last_value(operator), [json!(r#"{"id":2}"#), Value::Null]);

    assert_eq!(
        warnings(operator, "--value-format registry", r#"{"id":3}"#),
        ""
    );
    assert_eq!(warnings(operator, "--input json", &last_line(operator)), "");
    assert_eq!(last_value(operator), [Value::Null, json!({"id": 3})]);
}

fn a_person_is_asked(operator: &Operator) {
    for (id, keys, succeeds, last) in [
        (4, "\n", true, [Value::Null, json!({"id": 4})]),
        (5, "\x04", false, [Value::Null, json!({"id": 4})]),
        (6, "n\n", true, [json!(r#"{"id":6}"#), Value::Null]),
    ] {
        let line = format!(r#"topic produce orders --value {{"id":{id}}}"#);
        let mut terminal = Terminal::run(operator.command(&line));
        terminal.wait_for("[Y/n]");
        terminal.press(keys);
        assert_eq!(terminal.succeeds(), succeeds, "{}", terminal.shown());
        assert_eq!(last_value(operator), last);
    }
    let mut terminal = Terminal::run(operator.command("topic produce orders"));
    terminal.wait_for("[Y/n]");
    terminal.press("y\n{\"id\":7}\n\x04");
    assert!(terminal.succeeds(), "{}", terminal.shown());
    assert_eq!(last_value(operator), [Value::Null, json!({"id": 7})]);
}

fn a_binary_value_keeps_its_bytes_on_a_terminal(cluster: &Cluster, operator: &Operator) {
    let file = cluster.file("order.bin");
    // The id 1 of the schema, and the number 100.
    std::fs::write(&file, [0, 0, 0, 0, 1, 0xc8, 1]).expect("the test's folder is writable");
    let line = format!("topic produce orders --value-file {}", file.display());
    let mut terminal = Terminal::run(operator.command(&line));
    assert!(terminal.succeeds(), "{}", terminal.shown());
    assert_eq!(last_value(operator), [Value::Null, json!({"id": 100})]);
}

#[test]
fn produce_does_not_take_a_failed_look_up_for_a_topic_without_a_schema() {
    // This registry never responds.
    let registry = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", registry.local_addr().expect("it is bound"));
    let options = Options::smallest().with_setting("CHRONIK_GATEWAY_SCHEMA_REGISTRY__URL", url);
    let mut cluster = start("cli-schemas-unknown", options);
    let operator = Operator::of(&cluster);
    create(&cluster, &json!({"name": "orders", "partition_count": 1}));
    let plain = json!({"records": [{"value": "lost"}]});
    let refused = Records::of(&cluster, "orders", None).post("", &plain);
    assert!(
        refused.status == 503 && refused.body["detail"].to_string().contains("value_format"),
        "{refused:?}"
    );
    assert_eq!(
        warnings(&operator, "--value first --value-format text", ""),
        ""
    );
    let mut terminal = Terminal::run(operator.command("topic produce orders --value second"));
    terminal.wait_for("Write plain text?");
    terminal.press("\n");
    assert!(!terminal.succeeds(), "{}", terminal.shown());
    assert_eq!(text(&operator, "topic consume orders --values"), "first\n");
    cluster.stop();
}

fn samples_can_be_written(cluster: &Cluster, operator: &Operator) {
    let before = last_line(operator);
    let sample = text(operator, "topic produce --sample orders");
    assert_eq!((&*sample, last_line(operator)), ("{\"id\":1}\n", before));
    warnings(operator, "--value-format registry", &sample);
    assert_eq!(last_value(operator), [Value::Null, json!({"id": 1})]);
    let key = text(
        operator,
        "topic produce orders --sample=key --key-message B",
    );
    assert_eq!(key, "{\"b\":\"text\"}\n");
    operator.assert_fails(
        "topic produce orders --sample=key --key-message C",
        "only: A, B",
    );

    let login = cluster.create_user("shop", Some("read"));
    let shop = Operator::of(cluster).as_user(&login);
    cluster.add_acl("--user shop --operation read --topic orders");
    shop.assert_fails("topic produce orders --sample", "WRITE");
    cluster.add_acl("--user shop --operation write --topic orders");
    assert_eq!(text(&shop, "topic produce orders --sample"), sample);
    // The ACLs of its topic hide this schema, also from a sample.
    let line = "schema register secret-value - --type avro --output json";
    let secret = operator
        .run_with(line, "\"string\"")
        .output_of_success(line);
    let id = &serde_json::from_str::<Value>(&secret).expect("it is JSON")["id"];
    let line = format!("topic produce orders --sample --value-schema {id}");
    assert_eq!(text(operator, &line), "\"text\"\n");
    assert!(!shop.run(&line).success);
    cluster.add_acl("--user shop --deny --operation describe --topic orders");
    shop.assert_fails("topic produce orders --sample", "DESCRIBE");
}

#[test]
fn the_list_shows_the_retention_in_force() {
    let mut cluster = start("cli-topic-retention", Options::smallest());
    let operator = Operator::of(&cluster);
    for (name, configs) in [
        ("a", json!({})),
        ("b", json!({"cleanup.policy": "compact"})),
        (
            "c",
            json!({"cleanup.policy": "delete,compact", "retention.ms": "3600000", "retention.bytes": "2048"}),
        ),
    ] {
        create(&cluster, &json!({"name": name, "configs": configs}));
    }
    for words in [
        "TOPIC PARTITIONS REPLICATION FACTOR OFFLINE ID KIND CLEANUP RETENTION a",
        "- delete 7 days b",
        "- compact unlimited c",
        "- compact,delete 1 hour or 2.0KiB",
    ] {
        wait_for_words(&operator, "topic list", words);
    }
    let defaults = json!({"configs": {"log.retention.ms": "-1"}});
    let changed = cluster
        .rest()
        .exchange("PATCH /v1/cluster/configs", &[], Some(defaults));
    assert_eq!(changed.status, 204);
    wait_for_words(&operator, "topic list", "- delete unlimited b");
    cluster.stop();
}

#[test]
fn the_first_example_of_the_manuals_page_works() {
    let page =
        std::fs::read_to_string(project_root().join("docs/schemas.md")).expect("the page exists");
    let blocks = page.split("```").skip(1).step_by(2);
    let blocks = Vec::from_iter(blocks.filter_map(|block| Some(block.split_once('\n')?.1)));
    let [schema, commands, output, ..] = blocks[..] else {
        panic!("the page begins with a schema, commands and their output");
    };
    let mut cluster = start("cli-schemas-page", Options::smallest());
    let file = cluster.file("order.avsc");
    std::fs::write(&file, schema).expect("the test's folder is writable");
    let mut shell = std::process::Command::new("bash");
    shell
        .args([
            "-ec",
            &format!("chronik() {{ \"$0\" \"$@\"; }}\n{commands}"),
        ])
        .arg(chronik_tests::bin_dir().join("chronik"))
        .current_dir(file.parent().expect("it is in a folder"))
        .env("CHRONIK_REST_URL", cluster.console_url());
    let printed = tools::run_ok(&mut shell, "", DEADLINE);
    assert!(printed.ends_with(output), "{printed}");
    cluster.stop();
}
