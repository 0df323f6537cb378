//! Whatever arrives at the Kafka port, the gateway continues to serve, in bounded memory.

use chronik_fuzz::Random;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{memory_mib, report};
use chronik_tests::wire::{RawConnection, RawResponse, assert_serves, request_header};

use crate::api_versions::VERSIONS;

const FRAMES: u64 = 4000;
const MEMORY_GROWTH_MIB_MAX: f64 = 200.0;

/// Keys and highest versions of the APIs that a gateway serves.
fn apis() -> Vec<(i16, u64)> {
    let parse = |api: &&str| {
        let (key, versions) = api.split_once('(')?.1.split_once("): ")?;
        let highest = versions.rsplit(' ').next()?;
        Some((key.parse().ok()?, highest.parse().ok()?))
    };
    let apis: Option<Vec<_>> = VERSIONS.iter().map(parse).collect();
    apis.expect("an API is written as Name(key): versions")
}

#[test]
fn whatever_arrives_the_gateway_continues_to_serve() {
    let mut cluster = Cluster::start_with("malformed", Options::smallest());
    wrong_lengths_and_counts_close_only_the_connection(&cluster);
    unknown_versions_are_answered_in_a_form_every_client_reads(&cluster);
    random_frames_leave_the_process_serving(&cluster);
    cluster.assert_no_panic();
    cluster.stop();
}

fn wrong_lengths_and_counts_close_only_the_connection(cluster: &Cluster) {
    let address = cluster.kafka()[0].clone();
    let gateway = cluster.service("gateway-1").process.clone();
    let before = memory_mib(gateway.pid);

    // Metadata v12, 20 bytes of body: a compact array of 2^31 - 2 topics.
    let mut metadata = request_header(3, 12, 1, true);
    metadata.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x07]);
    metadata.extend_from_slice(&[0; 15]);
    // Metadata v1: an array of 2^31 - 1 topics.
    let mut old_metadata = request_header(3, 1, 2, false);
    old_metadata.extend_from_slice(&i32::MAX.to_be_bytes());
    // Produce v9 and Fetch v12 with valid first fields, then huge counts.
    let mut produce = request_header(0, 9, 3, true);
    produce.extend_from_slice(&[0, 0xff, 0xff, 0, 0, 0x75, 0x30]);
    produce.extend_from_slice(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
    let mut fetch = request_header(1, 12, 4, true);
    fetch.extend_from_slice(&[0xff; 40]);
    // Headers that end early, or have a client id longer than the frame.
    let truncated = vec![0, 3, 0];
    let mut long_client_id = request_header(3, 1, 5, false);
    long_client_id[8..10].copy_from_slice(&i16::MAX.to_be_bytes());
    let assert_only_it_closes = |mut connection: RawConnection, what: &str| {
        let response = connection.read_response(what);
        assert_eq!(response, RawResponse::Closed, "{what} was answered");
        assert_serves(&address, what);
    };
    for (what, frame) in [
        ("Metadata v12 with 2^31 topics", metadata),
        ("Metadata v1 with 2^31 topics", old_metadata),
        ("Produce with 2^32 topics", produce),
        ("Fetch of 0xff", fetch),
        ("a header of 3 bytes", truncated),
        ("a client id longer than the frame", long_client_id),
    ] {
        let mut connection = RawConnection::open(&address);
        connection.send_frame(&frame);
        connection.end_of_input();
        assert_only_it_closes(connection, what);
    }
    for (what, length) in [
        ("a length of -1", u32::MAX),
        ("a length of 2 GiB", i32::MAX as u32),
        ("zero", 0),
    ] {
        let mut connection = RawConnection::open(&address);
        connection.send(&length.to_be_bytes());
        connection.send(&[0; 64]);
        assert_only_it_closes(connection, what);
    }
    let grown = memory_mib(gateway.pid) - before;
    assert!(
        grown < MEMORY_GROWTH_MIB_MAX,
        "the gateway grew by {grown:.0} MiB"
    );
    assert!(gateway.is_alive(), "the gateway has ended");
}

fn unknown_versions_are_answered_in_a_form_every_client_reads(cluster: &Cluster) {
    let address = cluster.kafka()[0].clone();
    // ApiVersions too high: the response has version 0 and error 35.
    let mut connection = RawConnection::open(&address);
    let mut request = request_header(18, 99, 9, true);
    request.extend_from_slice(&[5, b't', b'e', b's', b't', 2, b'1', 0]);
    connection.send_frame(&request);
    match connection.read_response("ApiVersions v99") {
        RawResponse::Frame(frame) => {
            assert_eq!(frame[..4], 9_i32.to_be_bytes());
            assert_eq!(frame[4..6], 35_i16.to_be_bytes());
        }
        RawResponse::Closed => panic!("ApiVersions v99 closes the connection"),
    }
    // The same connection can continue with a version that is served.
    assert!(connection.send_frame(&request_header(18, 0, 10, false)));
    assert!(matches!(
        connection.read_response("ApiVersions v0"),
        RawResponse::Frame(_)
    ));
}

fn random_frames_leave_the_process_serving(cluster: &Cluster) {
    let address = cluster.kafka()[0].clone();
    let gateway = cluster.service("gateway-1").process.clone();
    let broker = cluster.service("broker-1").process.clone();
    let before = memory_mib(gateway.pid);
    let apis = apis();
    let mut random = Random(20_261_123);
    for number in 0..FRAMES {
        let size = usize::try_from(random.below(200)).expect("less than 200");
        let mut frame = match random.below(4) {
            // Noise.
            0 => random.bytes(size),
            // Any API in any version.
            1 => {
                let key = random.any() as i16;
                request_header(
                    key % 100,
                    (random.any() as i16) % 30,
                    1,
                    random.below(2) == 0,
                )
            }
            // An API that is served, with noise for a body.
            2 => {
                let (key, highest) = apis[random.below(apis.len() as u64) as usize];
                let version = random.below(highest + 1) as i16;
                let mut frame = request_header(key, version, 1, random.below(2) == 0);
                frame.extend_from_slice(&random.bytes(size));
                frame
            }
            // The same, with small numbers: gets further into the decoders.
            _ => {
                let (key, highest) = apis[random.below(apis.len() as u64) as usize];
                let version = random.below(highest + 1) as i16;
                let mut frame = request_header(key, version, 1, random.below(2) == 0);
                frame.extend((0..size).map(|_| random.below(5) as u8));
                frame
            }
        };
        // Some frames have a wrong length.
        let mut length = u32::try_from(frame.len()).expect("frames are small");
        if random.below(8) == 0 {
            length = length
                .wrapping_add(random.below(40) as u32)
                .wrapping_sub(20);
        }
        frame.splice(0..0, length.to_be_bytes());
        let mut connection = RawConnection::open(&address);
        connection.send(&frame);
        connection.end_of_input();
        // Not every frame gets a response (acks=0), so do not wait for one.
        drop(connection);
        if number % 100 == 99 {
            assert_serves(&address, &format!("random frame {number}"));
        }
    }
    assert_serves(&address, "all random frames");
    let grown = memory_mib(gateway.pid) - before;
    report(&format!(
        "{FRAMES} random frames: the gateway grew by {grown:.1} MiB"
    ));
    assert!(
        grown < MEMORY_GROWTH_MIB_MAX,
        "the gateway grew by {grown:.0} MiB"
    );
    assert!(
        gateway.is_alive() && broker.is_alive(),
        "a process has ended"
    );
}
