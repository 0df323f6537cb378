//! Compares the hand-written codecs with a second implementation of the protocol, byte for byte, in every version.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as kp;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes as KpStr};
use proptest::collection::vec;
use proptest::prelude::*;
use uuid::Uuid;

use super::apis::Api;
use super::fetch::{FetchPartitionResponse, FetchResponse, FetchTopicResponse, NodeEndpoint};
use super::fetch_request::{FetchPartition, FetchRequest};
use super::produce::{ProducePartition, ProduceRequest, ProduceTopic, TopicKey};

fn name() -> impl Strategy<Value = String> {
    "[a-z.é]{1,12}"
}

fn produce_request() -> impl Strategy<Value = ProduceRequest> {
    let partition = (any::<i32>(), proptest::option::of(vec(any::<u8>(), 0..300))).prop_map(
        |(index, records)| ProducePartition {
            index,
            records: records.map(Bytes::from),
        },
    );
    let topic = (name(), any::<u128>(), vec(partition, 0..4));
    let topics = vec(topic, 0..4);
    (proptest::option::of(name()), -1i16..2, any::<i32>(), topics).prop_map(
        |(transactional_id, acks, timeout_ms, topics)| ProduceRequest {
            transactional_id: transactional_id.map(|id| id.as_str().into()),
            acks,
            timeout_ms,
            topics: topics
                .into_iter()
                .map(|(name, id, partitions)| ProduceTopic {
                    // Both kinds; the version decides which one is used.
                    topic: if id % 2 == 0 {
                        TopicKey::Name(name.as_str().into())
                    } else {
                        TopicKey::Id(Uuid::from_u128(id))
                    },
                    partitions,
                })
                .collect(),
        },
    )
}

/// Converts all topic keys to the kind that a version uses.
fn fit(mut request: ProduceRequest, version: i16) -> ProduceRequest {
    for (number, topic) in request.topics.iter_mut().enumerate() {
        topic.topic = match (&topic.topic, version >= 13) {
            (TopicKey::Name(_), true) => TopicKey::Id(Uuid::from_u128(number as u128)),
            (TopicKey::Id(id), false) => TopicKey::Name(format!("t{id}").as_str().into()),
            (key, _) => key.clone(),
        };
    }
    request
}

fn kp_produce(request: &ProduceRequest) -> kp::ProduceRequest {
    let topics = request
        .topics
        .iter()
        .map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|p| {
                    kp::produce_request::PartitionProduceData::default()
                        .with_index(p.index)
                        .with_records(p.records.clone())
                })
                .collect();
            let data =
                kp::produce_request::TopicProduceData::default().with_partition_data(partitions);
            match &topic.topic {
                TopicKey::Name(name) => {
                    data.with_name(kp::TopicName(KpStr::from_string(name.to_string())))
                }
                TopicKey::Id(id) => data.with_topic_id(*id),
            }
        })
        .collect();
    kp::ProduceRequest::default()
        .with_transactional_id(
            request
                .transactional_id
                .as_ref()
                .map(|id| kp::TransactionalId(KpStr::from_string(id.to_string()))),
        )
        .with_acks(request.acks)
        .with_timeout_ms(request.timeout_ms)
        .with_topic_data(topics)
}

fn partition_fetched() -> impl Strategy<Value = FetchPartitionResponse> {
    let numbers = (
        any::<i32>(),
        any::<i16>(),
        any::<i64>(),
        any::<i64>(),
        any::<i64>(),
    );
    // Sizes below and above the limit up to which records are copied.
    let piece = prop_oneof![vec(any::<u8>(), 0..64), vec(any::<u8>(), 3000..3100)];
    (
        numbers,
        proptest::option::of((0i32..9, 0i64..9)),
        proptest::option::of((0i32..9, 0i32..9)),
        proptest::option::of(vec((any::<i64>(), any::<i64>()), 0..3)),
        vec(piece.prop_map(Bytes::from), 0..4),
    )
        .prop_map(
            |(numbers, diverging_epoch, current_leader, aborted_transactions, records)| {
                FetchPartitionResponse {
                    index: numbers.0,
                    error_code: numbers.1,
                    high_watermark: numbers.2,
                    last_stable_offset: numbers.3,
                    log_start_offset: numbers.4,
                    diverging_epoch,
                    current_leader,
                    aborted_transactions,
                    records,
                }
            },
        )
}

fn fetch_response() -> impl Strategy<Value = FetchResponse> {
    let topic = (name(), any::<u128>(), vec(partition_fetched(), 0..4)).prop_map(
        |(name, id, partitions)| FetchTopicResponse {
            name: name.as_str().into(),
            topic_id: Uuid::from_u128(id),
            partitions,
        },
    );
    let endpoint = (0i32..9, name(), any::<u16>(), proptest::option::of(name())).prop_map(
        |(broker_id, host, port, rack)| NodeEndpoint {
            broker_id,
            host,
            port,
            rack,
        },
    );
    (
        any::<i16>(),
        any::<i32>(),
        vec(topic, 0..4),
        vec(endpoint, 0..3),
    )
        .prop_map(
            |(error_code, session_id, topics, node_endpoints)| FetchResponse {
                throttle_time_ms: 0,
                error_code,
                session_id,
                topics,
                node_endpoints,
            },
        )
}

/// The same response in the other implementation, with only the fields that the version has.
fn kp_fetch(response: &FetchResponse, version: i16) -> kp::FetchResponse {
    use kp::fetch_response as f;
    let aborted = |(producer_id, first_offset): &(i64, i64)| {
        f::AbortedTransaction::default()
            .with_producer_id(kp::ProducerId(*producer_id))
            .with_first_offset(*first_offset)
    };
    let partition = |p: &FetchPartitionResponse| {
        let all_aborted = p.aborted_transactions.as_ref();
        let mut data = f::PartitionData::default()
            .with_partition_index(p.index)
            .with_error_code(p.error_code)
            .with_high_watermark(p.high_watermark)
            .with_last_stable_offset(p.last_stable_offset)
            .with_log_start_offset(p.log_start_offset)
            .with_preferred_read_replica(kp::BrokerId(-1))
            .with_aborted_transactions(all_aborted.map(|all| all.iter().map(aborted).collect()))
            .with_records(Some(Bytes::from(p.records.concat())));
        if version >= 12 {
            if let Some((epoch, end_offset)) = p.diverging_epoch {
                data = data.with_diverging_epoch(
                    f::EpochEndOffset::default()
                        .with_epoch(epoch)
                        .with_end_offset(end_offset),
                );
            }
            if let Some((leader, epoch)) = p.current_leader {
                data = data.with_current_leader(
                    f::LeaderIdAndEpoch::default()
                        .with_leader_id(kp::BrokerId(leader))
                        .with_leader_epoch(epoch),
                );
            }
        }
        data
    };
    let topics = response.topics.iter().map(|topic| {
        let data = f::FetchableTopicResponse::default()
            .with_partitions(topic.partitions.iter().map(partition).collect());
        if version >= 13 {
            data.with_topic_id(topic.topic_id)
        } else {
            data.with_topic(kp::TopicName(KpStr::from_string(topic.name.to_string())))
        }
    });
    let mut wire = kp::FetchResponse::default().with_responses(topics.collect());
    if version >= 7 {
        wire = wire
            .with_error_code(response.error_code)
            .with_session_id(response.session_id);
    }
    if version >= 16 {
        let endpoint = |e: &NodeEndpoint| {
            f::NodeEndpoint::default()
                .with_node_id(kp::BrokerId(e.broker_id))
                .with_host(KpStr::from_string(e.host.clone()))
                .with_port(i32::from(e.port))
                .with_rack(e.rack.clone().map(KpStr::from_string))
        };
        wire = wire.with_node_endpoints(response.node_endpoints.iter().map(endpoint).collect());
    }
    wire
}

/// A request in which each field of the version has a value of its own, and its encoding.
fn fetch_request(version: i16) -> (FetchRequest, Bytes) {
    use kp::fetch_request as wire;
    let since =
        |first: i16, value: i32, default: i32| if version >= first { value } else { default };
    let (name, id) = match version >= 13 {
        true => ("", Uuid::from_u128(20)),
        false => ("topic", Uuid::nil()),
    };
    let key = match version >= 13 {
        true => TopicKey::Id(id),
        false => TopicKey::Name(name.into()),
    };
    let partition = FetchPartition {
        index: 7,
        current_leader_epoch: since(9, 8, -1),
        fetch_offset: 9 << 40,
        last_fetched_epoch: since(12, 10, -1),
        max_bytes: 11,
    };
    let rack = if version >= 11 { "rack" } else { "" };
    let request = FetchRequest {
        replica_id: 12,
        max_wait_ms: 2,
        min_bytes: 3,
        max_bytes: 4,
        isolation_level: 1,
        session_id: since(7, 5, 0),
        session_epoch: since(7, 6, -1),
        topics: vec![(key.clone(), vec![partition; 2]); 2],
        forgotten: vec![(key, vec![13, 14]); usize::from(version >= 7)],
        rack_id: rack.into(),
    };
    let name = kp::TopicName(KpStr::from_static_str(name));
    let partition = wire::FetchPartition::default()
        .with_partition(partition.index)
        .with_current_leader_epoch(partition.current_leader_epoch)
        .with_fetch_offset(partition.fetch_offset)
        .with_last_fetched_epoch(partition.last_fetched_epoch)
        .with_log_start_offset(since(5, 15, -1).into())
        .with_replica_directory_id(Uuid::from_u128(u128::from(version >= 17)))
        .with_partition_max_bytes(partition.max_bytes);
    let topic = wire::FetchTopic::default()
        .with_topic(name.clone())
        .with_topic_id(id)
        .with_partitions(vec![partition; 2]);
    let forgotten = wire::ForgottenTopic::default()
        .with_topic(name)
        .with_topic_id(id)
        .with_partitions(vec![13, 14]);
    let replica = wire::ReplicaState::default().with_replica_id(since(15, 12, -1).into());
    let mut bytes = BytesMut::new();
    kp::FetchRequest::default()
        .with_cluster_id((version >= 12).then(|| KpStr::from_static_str("cluster")))
        .with_replica_id(since(15, -1, 12).into())
        .with_replica_state(replica)
        .with_max_wait_ms(request.max_wait_ms)
        .with_min_bytes(request.min_bytes)
        .with_max_bytes(request.max_bytes)
        .with_isolation_level(request.isolation_level)
        .with_session_id(request.session_id)
        .with_session_epoch(request.session_epoch)
        .with_topics(vec![topic; 2])
        .with_forgotten_topics_data(vec![forgotten; request.forgotten.len()])
        .with_rack_id(KpStr::from_static_str(rack))
        .encode(&mut bytes, version)
        .unwrap();
    (request, bytes.freeze())
}

#[test]
fn fetch_requests_decode_as_the_second_implementation_encodes_them_unless_they_are_cut() {
    for version in 4..=18 {
        let (request, bytes) = fetch_request(version);
        assert_eq!(
            FetchRequest::decode(bytes.clone(), version),
            Ok(request),
            "version {version}"
        );
        for size in 0..bytes.len() {
            let cut = FetchRequest::decode(bytes.slice(..size), version);
            assert!(cut.is_err(), "version {version}, {size} bytes");
        }
    }
}

proptest! {
    #[test]
    fn damaged_fetch_requests_decode_or_fail(version in 4i16..=18, at in any::<usize>(), byte in any::<u8>()) {
        let mut bytes = fetch_request(version).1.to_vec();
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = FetchRequest::decode(bytes.into(), version);
    }

    #[test]
    fn produce_requests_decode_as_the_second_implementation_encodes_them(
        request in produce_request(),
    ) {
        for version in 3..=13 {
            let request = fit(request.clone(), version);
            let mut bytes = BytesMut::new();
            kp_produce(&request).encode(&mut bytes, version).unwrap();
            prop_assert_eq!(ProduceRequest::decode(bytes.freeze(), version), Ok(request));
        }
    }

    #[test]
    fn fetch_responses_encode_as_the_second_implementation_does(response in fetch_response()) {
        for version in 4..=18 {
            let wire = kp_fetch(&response, version);
            let mut expected = BytesMut::new();
            wire.encode(&mut expected, version).unwrap();
            let ours = response.clone().encode(version, 7).pieces.concat();
            let header = if Api::Fetch.is_flexible(version) { 5 } else { 4 };
            prop_assert_eq!(&ours[4 + header..], &expected[..], "version {}", version);
            let size = u32::from_be_bytes(ours[..4].try_into().unwrap());
            prop_assert_eq!(size as usize, ours.len() - 4);
            let mut body = Bytes::copy_from_slice(&ours[4 + header..]);
            prop_assert!(kp::FetchResponse::decode(&mut body, version).is_ok());
        }
    }

    #[test]
    fn any_bytes_are_a_produce_request_or_an_error(
        bytes in vec(any::<u8>(), 0..256),
        version in 0i16..14,
    ) {
        let _ = ProduceRequest::decode(Bytes::from(bytes), version);
    }

    #[test]
    fn damaged_produce_requests_do_no_harm(
        request in produce_request(),
        at in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
    ) {
        for version in 3..=13 {
            let mut bytes = BytesMut::new();
            kp_produce(&fit(request.clone(), version)).encode(&mut bytes, version).unwrap();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let _ = ProduceRequest::decode(bytes.freeze(), version);
        }
    }
}

#[test]
fn records_are_slices_of_the_frame() {
    let request = ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: 1,
        topics: vec![ProduceTopic {
            topic: TopicKey::Name("t".into()),
            partitions: vec![ProducePartition {
                index: 0,
                records: Some(vec![7; 100].into()),
            }],
        }],
    };
    let mut bytes = BytesMut::new();
    kp_produce(&request).encode(&mut bytes, 9).unwrap();
    let frame = bytes.freeze();
    let decoded = ProduceRequest::decode(frame.clone(), 9).unwrap();
    let records = decoded.topics[0].partitions[0].records.as_ref().unwrap();
    assert!(frame.as_ptr_range().contains(&records.as_ptr()));
}

#[test]
fn large_records_are_not_copied() {
    let records = Bytes::from(vec![7; 100_000]);
    let mut partition = FetchPartitionResponse::failed(0, 0);
    partition.records = vec![records.clone()];
    let response = FetchResponse {
        topics: vec![FetchTopicResponse {
            partitions: vec![partition],
            ..FetchTopicResponse::default()
        }],
        ..FetchResponse::default()
    };
    let pieces = response.encode(12, 1).pieces;
    assert!(
        pieces
            .iter()
            .any(|piece| piece.as_ptr() == records.as_ptr())
    );
}

#[test]
fn a_produce_request_of_twenty_bytes_with_a_huge_array_is_refused() {
    for version in 0..=13 {
        let mut body = vec![0u8; 20];
        for at in 0..14 {
            let mut body = body.clone();
            body[at..at + 5].copy_from_slice(&[0x7f, 0xff, 0xff, 0xff, 0x07]);
            let _ = ProduceRequest::decode(Bytes::from(body), version);
        }
        // null transactional id, acks, timeout, then the array's length.
        body = if version >= 9 {
            vec![0, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0x0f]
        } else if version >= 3 {
            vec![0xff, 0xff, 0, 1, 0, 0, 0, 1, 0x7f, 0xff, 0xff, 0xff]
        } else {
            vec![0, 1, 0, 0, 0, 1, 0x7f, 0xff, 0xff, 0xff]
        };
        body.resize(20, 0);
        assert!(
            ProduceRequest::decode(Bytes::from(body), version).is_err(),
            "{version}"
        );
    }
}
