//! Records keep their bytes between REST and a Kafka client, whatever their size and compression.

use super::*;

pub(super) fn records_are_the_same_for_rest_and_for_kafka_clients(cluster: &Cluster) {
    let topic = Records::create(cluster, "t", 1, json!({}));
    let kcat = Kcat::of(cluster, "t", DEADLINE);
    let text = r#"{"id":9223372036854775807}"#.repeat(20);
    let compressions = ["none", "gzip", "snappy", "lz4", "zstd"];
    for compression in compressions {
        kcat.write(&format!("-z {compression} -H a=b"), &format!("{text}\n"));
        topic.write(
            compression,
            &[json!({"value": text, "headers": [{"name": "a", "value": "b"}]})],
        );
    }
    assert_eq!(
        kcat.read("-o beginning -f %h%s"),
        format!("a=b{text}").repeat(10)
    );
    let found = topic.all(json!({"from": "oldest", "header": "a"}));
    assert_eq!(values(&found), [&text; 10]);
    assert_eq!(
        Vec::from_iter(found.iter().map(|one| one["compression"].clone())),
        compressions.map(|c| [c, c]).concat()
    );

    null_empty_and_binary_differ(&topic, &kcat);
    bad_records_are_refused(&topic);
    assert_eq!(kcat.offset_at(-1), Ok(12));
    assert_eq!(
        cluster.metric("gateway-1", "chronik_gateway_record_writes_total"),
        Ok(7.0)
    );

    keys_go_where_kafka_clients_send_them(cluster);
    records_are_deleted_up_to_an_offset(&topic, &kcat);
    assert_eq!(
        cluster.metric("gateway-1", "chronik_gateway_record_deleted_offsets_total"),
        Ok(12.0)
    );
}

fn records_are_deleted_up_to_an_offset(topic: &Records, kcat: &Kcat) {
    let delete = |before: i64, validate_only: bool| {
        topic.post(
            "/delete",
            &json!({"partitions": [{"before_offset": before}], "validate_only": validate_only}),
        )
    };
    assert_problem(&delete(13, false), 400, "beyond the end of partition 0");
    for (before, validate_only, old, new, start) in [
        (5, true, 0, 5, 0),
        (5, false, 0, 5, 5),
        (2, false, 5, 5, 5),
        (-1, false, 5, 12, 12),
    ] {
        assert_eq!(
            delete(before, validate_only).body["partitions"],
            json!([{"partition": 0, "old_start_offset": old, "start_offset": new, "end_offset": 12, "error": null}])
        );
        assert_eq!(kcat.offset_at(-2), Ok(start));
    }
}

fn null_empty_and_binary_differ(topic: &Records, kcat: &Kcat) {
    let headers =
        json!([{"name": "h"}, {"name": "h", "value": ""}, {"name": "h", "value_base64": "AAE="}]);
    let results = topic.write(
        "none",
        &[
            json!({"key": "", "headers": headers}),
            json!({"value_base64": "/wA="}),
        ],
    );
    assert_eq!(offsets(&results), [10, 11]);
    assert_eq!(kcat.read("-o 10 -f %K,%S;"), "0,-1;-1,2;");
    let found = topic.all(json!({"offset": 10}));
    assert!(
        found[0]["value"].is_null() && found[0]["key"]["text"] == "" && found[1]["key"].is_null(),
        "{found:?}"
    );
    assert_eq!(
        found[1]["value"],
        json!({"base64": "/wA=", "size_bytes": 2, "truncated": false})
    );
    let header = |index: usize| &found[0]["headers"][index]["value"];
    assert!(
        header(0).is_null() && header(1)["text"] == "" && header(2)["base64"] == "AAE=",
        "{found:?}"
    );
    assert_eq!(
        [
            topic.get("/0/10").status,
            topic.get("/0/10?part=key").status
        ],
        [204, 200]
    );
    assert_eq!(
        topic.download("/0/10?part=header&header_index=2"),
        "\0\u{1}"
    );
}

fn bad_records_are_refused(topic: &Records) {
    for (record, cause) in [
        (
            json!({"partition": -1}),
            "records[1]: the topic 't' has no partition -1",
        ),
        (json!({"key_base64": "!"}), "key_base64 is not base64"),
        (json!({"value": "", "value_base64": ""}), "not both"),
    ] {
        assert_problem(
            &topic.post("", &json!({"records": [{}, record]})),
            400,
            cause,
        );
    }
    let large = topic.post("", &json!({"records": [{"value": "x".repeat(1_100_000)}]}));
    assert_problem(&large, 400, "no record was written");
    assert_eq!(large.body["results"][0]["outcome"], "refused", "{large:?}");
}

fn keys_go_where_kafka_clients_send_them(cluster: &Cluster) {
    let keyed = Records::create(cluster, "keyed", 7, json!({}));
    let keys = || (1..20).map(|length| "€k".repeat(length / 4) + &"7".repeat(length % 4));
    let kcat = Kcat::of(cluster, "keyed", DEADLINE);
    kcat.write(
        "-K : -X partitioner=murmur2",
        &String::from_iter(keys().map(|key| key + ":v\n")),
    );
    let placed = kcat.read("-o beginning -f <%k:%p>");
    let results = keyed.write(
        "none",
        &Vec::from_iter(keys().map(|key| json!({"key": key}))),
    );
    for (key, result) in keys().zip(results) {
        assert!(
            placed.contains(&format!("<{key}:{}>", result["partition"])),
            "{key}: {result}, {placed}"
        );
    }
}

pub(super) fn a_large_record_is_cut_says_so_and_can_be_downloaded(cluster: &Cluster) {
    let topic = Records::create(
        cluster,
        "large",
        1,
        json!({"max.message.bytes": "20000000"}),
    );
    let value = "€".repeat(6_000_000) + "needle";
    topic.write(
        "none",
        &[json!({"value": value}), json!({"value": "small"})],
    );
    let found = topic.all(json!({"regex": "needle$", "preview_bytes": 7}));
    assert_eq!(
        found[0]["value"],
        json!({"text": "€€", "size_bytes": value.len(), "truncated": true})
    );
    assert!(topic.download("/0/0") == value);
    assert_eq!(topic.get("/0/1").content_type, "application/octet-stream");
    assert!(values(&topic.all(json!({"from": "oldest", "whole": true}))) == [&value, "small"]);
}
