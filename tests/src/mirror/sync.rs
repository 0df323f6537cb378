//! What the tests of a mirror's sync share: the mirror `east` over REST, and group offsets with their leader epochs.

use std::time::Duration;

use serde_json::{Value, json};

use crate::cluster::{Cluster, Options};
use crate::kcat::Kcat;
use crate::rest::Rest;
use crate::wait::{holds, wait_quietly_for};
use crate::wire::{RawConnection, RawResponse, request_header};

pub const DEADLINE: Duration = Duration::from_secs(300);
pub const MIRROR: &str = "/v1/mirrors/east";
/// In a request: one topic, `t`, with one partition, 0.
const PARTITION: &[u8] = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0";

pub fn quick(options: Options) -> Options {
    let settings = [
        ("MIRROR_SYNC_INTERVAL_MS", "100"),
        ("TOPIC_DEFAULTS__CONSUMER_OFFSETS_PARTITION_COUNT", "1"),
    ];
    options.with_settings("CHRONIK_CONTROLLER_", &settings)
}

/// Sends `line`, such as `POST /v1/mirrors`, and asserts the status and a part of the response.
#[track_caller]
pub fn send(cluster: &Cluster, line: &str, body: Value, status: u16, part: &str) {
    let rest =
        Rest::with_deadline(cluster.rest_addresses().to_vec(), DEADLINE).as_user(cluster.login());
    rest.exchange(line, &[], Some(body)).assert(status, part);
}

pub fn mirror_of(source: &Cluster) -> Value {
    json!({"name": "east", "source": source.kafka(), "topics": ["*"]})
}

/// Waits until the response to a GET has this part, and returns it.
pub fn shows(cluster: &Cluster, path: &str, part: &str) -> String {
    let rest = cluster.rest();
    wait_quietly_for(part, DEADLINE, || {
        let text = rest.text(path)?;
        holds(text.contains(part), &text).map(|()| text)
    })
}

pub fn write(cluster: &Cluster, topic: &str, count: usize) {
    Kcat::of(cluster, topic, DEADLINE)
        .write("-p 0 -X enable.idempotence=true", &"record\n".repeat(count));
}

/// Sets the offset of the group `g` in partition 0 of the topic `t`, with the leader epoch 99. The cluster has one
/// broker. Unlike a reset, OffsetCommit 6 takes any offset.
pub fn commit(cluster: &Cluster, offset: i64) {
    let without_member = b"\0\x01g\xff\xff\xff\xff\0\0";
    let body = [
        &without_member[..],
        PARTITION,
        &offset.to_be_bytes(),
        &99_i32.to_be_bytes(),
        b"\0\0",
    ]
    .concat();
    wait_quietly_for("the commit", DEADLINE, || {
        // FindCoordinator creates the topic for offsets.
        call(cluster, 10, 0, b"\0\x01g");
        let response = call(cluster, 8, 6, &body);
        holds(response.ends_with(b"\0\0"), format!("{response:?}"))
    });
}

/// Waits until OffsetFetch 5 returns this offset for the same group and partition, without a leader epoch.
pub fn expect_copied_offset(cluster: &Cluster, offset: i64) {
    // No metadata, and no error for the partition or the group.
    let expected = [&offset.to_be_bytes()[..], &(-1_i32).to_be_bytes(), &[0; 6]].concat();
    wait_quietly_for(&format!("the offset {offset}"), DEADLINE, || {
        let response = call(cluster, 9, 5, &[b"\0\x01g", PARTITION].concat());
        holds(response.ends_with(&expected), format!("{response:?}"))
    });
}

fn call(cluster: &Cluster, api_key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let mut connection = RawConnection::open(&cluster.kafka()[0]);
    connection.send_frame(&[&request_header(api_key, version, 1, false), body].concat());
    match connection.read_response("a request for offsets") {
        RawResponse::Frame(response) => response,
        RawResponse::Closed => Vec::new(),
    }
}
