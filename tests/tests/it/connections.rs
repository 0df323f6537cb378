//! Thousands of idle connections, and clients that do not read their responses, cost a gateway little memory, and other
//! clients nothing.

use std::time::Duration;

use chronik_service::process::raise_open_files_limit;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{memory_mib, report};
use chronik_tests::kcat::Kcat;
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::{RawConnection, RawResponse, request_header};
use serde_json::json;

const DEADLINE: Duration = Duration::from_secs(60);
const IDLE: usize = 10_000;
const IDLE_MIB_MAX: f64 = 300.0;

const SLOW: usize = 100;
/// Records of the topic that slow clients fetch, and the size of each.
const RECORDS: usize = 1000;
const RECORD_BYTES: usize = 50_000;
/// What all connections may hold of fetched records.
const FETCHED_MAX_BYTES: usize = 64 << 20;
/// That, a first batch for each client, and what the allocator keeps. All records for all clients would be 5 GB.
const SLOW_MIB_MAX: f64 = 300.0;

/// A small cluster with one setting of the gateway's table `limits`.
fn cluster(name: &str, setting: &str, value: usize) -> Cluster {
    let setting = format!("CHRONIK_GATEWAY_LIMITS__{setting}");
    Cluster::start_with(name, Options::smallest().with_setting(&setting, value))
}

fn check_responds(connection: &mut RawConnection) {
    let api_versions = request_header(18, 0, 1, false);
    assert!(connection.send_frame(&api_versions), "closed while idle");
    let response = connection.read_response("ApiVersions");
    assert!(
        matches!(response, RawResponse::Frame(_)),
        "closed without an answer"
    );
}

#[test]
fn ten_thousand_idle_connections_cost_little() {
    raise_open_files_limit();
    let mut cluster = cluster("idle", "MAX_CONNECTIONS", IDLE + 1000);
    let gateway = cluster.service("gateway-1").process.clone();
    let before = memory_mib(gateway.pid);
    let mut idle = Vec::with_capacity(IDLE);
    for _ in 0..IDLE {
        let mut connection = RawConnection::open(&cluster.kafka()[0]);
        check_responds(&mut connection);
        idle.push(connection);
    }
    let grown = memory_mib(gateway.pid) - before;
    report(&format!("{IDLE} idle connections take {grown:.0} MiB"));
    assert!(grown < IDLE_MIB_MAX, "the gateway grew by {grown:.0} MiB");

    let other = Kcat::of(&cluster, "other", DEADLINE);
    other.write("", "served\n");
    assert_eq!(other.read("").trim(), "served");
    idle.iter_mut().step_by(100).for_each(check_responds);

    drop(idle);
    wait_for("the connections to end", DEADLINE, || {
        let open = cluster.metric("gateway-1", "chronik_gateway_connections")?;
        holds(open < 100.0, format!("{open} are open"))
    });
    cluster.assert_no_panic();
    cluster.stop();
}

/// Fetch, version 4: everything in partition 0.
fn fetch(topic: &str) -> Vec<u8> {
    const ALL: i32 = i32::MAX;
    let mut request = request_header(1, 4, 1, false);
    // Not a replica, wait for 1 s, at least one byte.
    for number in [-1, 1000, 1, ALL] {
        request.extend(i32::to_be_bytes(number));
    }
    // Uncommitted records, too; one topic.
    request.extend([0, 0, 0, 0, 1]);
    request.extend((topic.len() as i16).to_be_bytes());
    request.extend(topic.as_bytes());
    // One partition, its number, the offset.
    request.extend([0, 0, 0, 1, 0, 0, 0, 0]);
    request.extend(0_i64.to_be_bytes());
    request.extend(ALL.to_be_bytes());
    request
}

#[test]
fn clients_that_do_not_read_share_a_bounded_memory() {
    const TOPIC: &str = "large";
    let mut cluster = cluster("slow", "FETCHED_MAX_BYTES", FETCHED_MAX_BYTES);
    let rest = cluster.rest();
    rest.create_topic(TOPIC, 1, 1, json!({}));
    rest.wait_until_healthy(TOPIC, DEADLINE);
    let client = Kcat::of(&cluster, TOPIC, DEADLINE);
    let line = "x".repeat(RECORD_BYTES) + "\n";
    client.write("-X batch.size=60000", &line.repeat(RECORDS));

    let gateway = cluster.service("gateway-1").process.clone();
    let before = memory_mib(gateway.pid);
    let request = fetch(TOPIC);
    let mut slow = Vec::with_capacity(SLOW);
    for _ in 0..SLOW {
        let mut connection = RawConnection::open(&cluster.kafka()[0]);
        assert!(connection.send_frame(&request), "closed");
        slow.push(connection);
    }
    // The beginning of a response shows that the gateway has the rest.
    let begin = |connection: &mut RawConnection| connection.size("a fetch").expect("an answer");
    let sizes: Vec<usize> = slow.iter_mut().map(begin).collect();
    let grown = memory_mib(gateway.pid) - before;
    report(&format!("{SLOW} slow clients take {grown:.0} MiB"));
    assert!(grown < SLOW_MIB_MAX, "the gateway grew by {grown:.0} MiB");

    let read = client.read("-f %S\n");
    assert_eq!(read.lines().count(), RECORDS, "records for another client");

    for (mut connection, size) in slow.into_iter().zip(sizes) {
        let RawResponse::Frame(response) = connection.payload(size, "a fetch") else {
            panic!("the connection of a slow client was closed");
        };
        // Correlation id, throttle time, one topic and its name, one partition and its number.
        let at = 4 + 4 + 4 + 2 + TOPIC.len() + 4 + 4;
        assert_eq!(response[at..at + 2], [0, 0], "error code");
        assert!(response.len() > RECORD_BYTES, "an answer without a record");
    }
    cluster.assert_no_panic();
    cluster.stop();
}
