//! Decoding and encoding, with records of Confluent's serializers and a real registry's recorded responses.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use chronik_tests::records::REGISTRY_URL;

use super::*;

/// Serves the responses. At the first other path, it goes down.
fn replay(listener: TcpListener, responses: &Value) {
    for mut socket in listener.incoming().flatten() {
        let lines = BufReader::new(&socket).lines().map_while(Result::ok);
        let head = String::from_iter(lines.take_while(|line| !line.is_empty()));
        let Some(path) = head.split(' ').nth(1).filter(|path| path.starts_with("/s")) else {
            continue;
        };
        // The registry has one context, so a subject changes no response. A request for an id must still name one.
        let path = match path.split_once("?subject=") {
            Some((path, "orders-key" | "orders-value" | "copy-key" | "copy-value")) => path,
            _ if path.starts_with("/schemas/ids/") => return,
            _ => path,
        };
        let Some(response) = responses.get(path) else {
            return;
        };
        let _ = socket.write_all(
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{response}").as_bytes(),
        );
    }
}

#[test]
fn records_are_decoded_and_a_registry_that_is_down_only_loses_the_decoding() {
    let recorded: Value =
        serde_json::from_str(include_str!("../../../clients/schemas/recorded.json")).unwrap();
    let (listener, responses) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        recorded["answers"].clone(),
    );
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || replay(listener, &responses));
    let mut cluster = Cluster::start_with(
        "records-schemas",
        Options::smallest().with_setting(REGISTRY_URL, url),
    );
    let topic = Records::create(&cluster, "orders", 1, json!({}));
    topic.assert_decodes(&recorded);
    let decoded = topic.all(json!({"from": "oldest"}));
    Records::create(&cluster, "copy", 1, json!({})).assert_encodes(&recorded, &decoded);
    assert_eq!(
        offsets(&topic.all(json!({"text": r#""state":"paid""#}))),
        [2, 0]
    );
    assert_eq!(offsets(&topic.all(json!({"key": "order-7"}))), [1]);
    let cut = &topic.all(json!({"from": "oldest", "preview_bytes": 5}))[0]["value"]["schema"];
    assert!(
        cut["json"] == r#"{"id""# && cut["truncated"] == true,
        "{cut}"
    );
    assert!(topic.all(json!({"raw": true}))[0]["value"]["schema"].is_null());

    topic.write("none", &[json!({"value": "\0\0\0\0\u{63}?"})]);
    let found = topic.all(json!({}));
    let value = &found[0]["value"];
    assert!(
        value["base64"] == "AAAAAGM/" && value["schema"]["id"] == 99,
        "{value}"
    );
    assert!(
        value["schema"]["error"].to_string().contains("unavailable"),
        "{value}"
    );
    assert!(found[1]["value"]["schema"]["json"].is_string(), "{found:?}");
    let problems = topic.step(&mut json!({"text": "paid"}))["problems"].to_string();
    assert!(problems.contains("matches may be missing"), "{problems}");
    for name in [
        "chronik_gateway_schema_decodes_total",
        "chronik_gateway_schema_decode_errors_total",
    ] {
        assert!(cluster.metric("gateway-1", name).unwrap() > 0.0);
    }
    cluster.stop();
}
