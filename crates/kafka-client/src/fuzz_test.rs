//! Fuzz test: any bytes from a source give a value or an error.

use bytes::{Bytes, BytesMut};
use chronik_fuzz::{Counted, Random, Subject, check};
use kafka_wire::{FetchRequest, MetadataRequest, MetadataResponse};
use kafka_wire_core::{ApiVersion, Encoder, KafkaEncode};

use crate::SourceMetadata;
use crate::connection::decode_response;
use crate::connection::sasl::ScramServerFirst;
use crate::fetch::FetchSessionState;
use crate::fetch::tests::{fetch_response, position};

#[global_allocator]
static ALLOCATOR: Counted = Counted;

fn frame(response: &impl KafkaEncode) -> Vec<u8> {
    let mut out = BytesMut::zeroed(5);
    response
        .encode(&mut Encoder::new(&mut out), ApiVersion::new(12))
        .unwrap();
    out.to_vec()
}

fn metadata(random: &mut Random) -> Vec<u8> {
    let mut response = MetadataResponse::default();
    response.brokers = vec![Default::default(); random.index(3)];
    response.topics = vec![Default::default()];
    response.topics[0].partitions = vec![Default::default(); random.index(4)];
    frame(&response)
}

fn read_metadata(input: &[u8]) {
    let _ = decode_response::<MetadataRequest>(Bytes::copy_from_slice(input), 12, 0)
        .map(|response| SourceMetadata::new(&response));
}

fn read_fetch(input: &[u8]) {
    if let Ok(response) = decode_response::<FetchRequest>(Bytes::copy_from_slice(input), 12, 0) {
        let fetched =
            FetchSessionState::default().handle_response(&[position(0, 0)], response, true);
        assert_eq!(fetched.map_or(1, |fetched| fetched.len()), 1);
    }
}

#[test]
fn broken_input_is_refused() {
    let read_challenge = |input: &[u8]| {
        drop(ScramServerFirst::parse(
            &String::from_utf8_lossy(input),
            "ab",
        ))
    };
    let subjects = vec![
        Subject::new("metadata", metadata, read_metadata),
        Subject::new(
            "a fetch answer",
            |random| frame(&fetch_response(random.below(4) as i32)),
            read_fetch,
        ),
        Subject::new(
            "a SCRAM challenge",
            |_| b"r=abcd,s=AAAA,i=4096".to_vec(),
            read_challenge,
        ),
    ];
    check(subjects, 50);
}
