//! Fetches and offset look-ups, which go to the leaders of their partitions.

use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::testing::{batch, hint};

pub fn fetch(topic: &str, partitions: &[i32], max_wait_ms: i32, max_bytes: i32) -> k::FetchRequest {
    let mut wanted = k::fetch_request::FetchTopic::default();
    wanted.topic = topic.into();
    for index in partitions {
        let mut partition = k::fetch_request::FetchPartition::default();
        partition.partition = *index;
        partition.partition_max_bytes = 1 << 20;
        partition.current_leader_epoch = -1;
        wanted.partitions.push(partition);
    }
    let mut request = k::FetchRequest::default();
    request.replica_id = -1;
    request.max_wait_ms = max_wait_ms;
    request.min_bytes = 1;
    request.max_bytes = max_bytes;
    request.session_epoch = -1;
    request.topics = vec![wanted];
    request
}

/// Index, error code and bytes of records of each partition.
fn sizes(response: &k::FetchResponse) -> Vec<(i32, i16, usize)> {
    let partitions = response.responses[0].partitions.iter();
    let sizes = partitions.map(|p| {
        let size = p.records.as_ref().map_or(0, Bytes::len);
        (p.partition_index, p.error_code, size)
    });
    sizes.collect()
}

#[tokio::test]
async fn a_fetch_from_several_brokers_returns_when_the_first_has_records() {
    let cluster = Cluster::start(1).await;
    let records = batch_with_headers(&[]);
    cluster.brokers[1].set_records(11, records.clone());
    let mut client = cluster.client(0).await;
    let started = Instant::now();
    let response = client
        .call(&fetch("t", &[0, 1, 2], 15_000, 1 << 20), 11)
        .await;
    assert!(started.elapsed() < Duration::from_secs(10));
    let seen = sizes(&response);
    assert_eq!(seen, vec![(0, 0, 0), (1, 0, records.len()), (2, 0, 0)]);
    for broker in [&cluster.brokers[0], &cluster.brokers[2]] {
        assert_eq!(*broker.state.finished.lock(), 1);
    }
}

#[tokio::test]
async fn fetch_works_in_every_version() {
    let cluster = Cluster::start(1).await;
    let records = batch_with_headers(&[]);
    cluster.brokers[0].set_records(10, records.clone());
    let topic_id = cluster.topic_id();
    let mut client = cluster.client(0).await;
    for version in 4..=18 {
        let mut request = fetch("t", &[0], 100, 1 << 20);
        if version >= 13 {
            request.topics[0].topic = "".into();
            request.topics[0].topic_id = topic_id;
        }
        let response = client.call(&request, version).await;
        let partition = &response.responses[0].partitions[0];
        assert_eq!(partition.error_code, 0, "version {version}");
        assert_eq!(
            partition.records.as_ref(),
            Some(&records),
            "version {version}"
        );
    }
}

#[tokio::test]
async fn the_size_limit_of_a_fetch_applies_to_all_brokers_together() {
    let cluster = Cluster::start(1).await;
    let records = batch_with_headers(&[]);
    for (at, broker) in cluster.brokers.iter().enumerate() {
        broker.set_records(10 + at as u64, records.clone());
    }
    let mut client = cluster.client(0).await;
    let limit = records.len() as i32 + 1;
    let response = client.call(&fetch("t", &[2, 0, 1], 100, limit), 11).await;
    let sizes = sizes(&response);
    let with_records = sizes.iter().filter(|(_, _, size)| *size > 0).count();
    assert_eq!(with_records, 1, "{sizes:?}");
}

#[tokio::test]
async fn of_batches_above_a_brokers_share_only_those_that_fit_are_asked_for() {
    let cluster = Cluster::start(1).await;
    for (at, size) in [1000, 9000, 8000].into_iter().enumerate() {
        cluster.brokers[at].set_records(10 + at as u64, batch(&vec![0; size]));
    }
    let mut client = cluster.client(0).await;
    // The partitions that the client gets, and how often each broker is asked.
    let mut check = async |order: [i32; 3], limit, served: &[i32], asked: [usize; 3]| {
        let response = client.call(&fetch("t", &order, 100, limit), 11).await;
        let with_records = sizes(&response).into_iter().filter(|one| one.2 > 0);
        assert_eq!(Vec::from_iter(with_records.map(|one| one.0)), served);
        let count = |at: usize| cluster.brokers[at].state.fetches.lock().drain(..).count();
        assert_eq!([0, 1, 2].map(count), asked);
    };
    // The small batch has arrived before the gateway learns of the large ones.
    check([1, 0, 2], 9500, &[1], [1, 2, 1]).await;
    cluster
        .until_at_least("fetch_dropped_bytes_total", 1000.0)
        .await;
    check([0, 1, 2], 9500, &[0, 2], [2, 1, 2]).await;
    check([2, 1, 0], 1, &[2], [1, 1, 2]).await;
    check([0, 1, 2], 50_000, &[0, 1, 2], [2, 2, 2]).await;
    check([0, 1, 2], 50_000, &[0, 1, 2], [1, 1, 1]).await;
}

#[tokio::test]
async fn records_that_a_client_does_not_take_make_other_fetches_smaller() {
    let cluster =
        Cluster::start_with(1, |config| config.limits.fetched_max_bytes = Some(1 << 20)).await;
    // More than the buffers of the sockets hold.
    cluster.brokers[0].set_records(10, batch(&vec![0; 32 << 20]));
    cluster.brokers[1].set_records(11, batch(&[0; 60 << 10]));
    let mut client = cluster.client(0).await;
    let mut asked = async || {
        client.send(&fetch("t", &[1], 0, 50 << 20), 11).await;
        client.frame().await.unwrap();
        let fetches = cluster.brokers[1].state.fetches.lock();
        fetches.last().unwrap().max_bytes
    };
    const LEAST: u32 = 64 << 10;
    const PART_OF_ALL: u32 = (1 << 20) / 8;
    assert_eq!(asked().await, LEAST);
    assert_eq!(asked().await, PART_OF_ALL, "more after a full answer");
    let mut slow = cluster.client(0).await;
    slow.send(&fetch("t", &[0], 0, 50 << 20), 11).await;
    until("the gateway has the records", async || {
        asked().await == LEAST
    })
    .await;
    slow.frame().await.unwrap();
    until("the client has them", async || asked().await == PART_OF_ALL).await;
}

#[tokio::test]
async fn a_fetch_follows_a_moved_leader_once() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_not_leader(10, hint(3, 9));
    let records = batch_with_headers(&[]);
    cluster.brokers[2].set_records(10, records.clone());
    let mut client = cluster.client(0).await;
    let response = client.call(&fetch("t", &[0], 1000, 1 << 20), 12).await;
    assert_eq!(
        response.responses[0].partitions[0].records.as_ref(),
        Some(&records)
    );
}

#[tokio::test]
async fn a_fetch_that_finds_no_leader_reports_an_error() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_not_leader(10, hint(2, 9));
    cluster.brokers[1].set_not_leader(10, hint(3, 10));
    cluster.brokers[2].set_not_leader(10, hint(1, 11));
    let mut client = cluster.client(0).await;
    let response = client.call(&fetch("t", &[0], 100, 1 << 20), 12).await;
    let error = response.responses[0].partitions[0].error_code;
    assert_eq!(error, ErrorCode::NotLeaderOrFollower.code());
}

#[tokio::test]
async fn a_fetch_waits_for_a_busy_leader() {
    let cluster = Cluster::start(1).await;
    let records = batch_with_headers(&[]);
    cluster.brokers[0].set_records(10, records.clone());
    *cluster.brokers[0].state.holds_fetches.lock() = true;
    let mut client = cluster.client(0).await;
    client.send(&fetch("t", &[0], 0, 1 << 20), 11).await;
    let early = tokio::time::timeout(Duration::from_millis(1_500), client.frame()).await;
    assert!(early.is_err(), "an error instead of the records");
    cluster.brokers[0].state.released.cancel();
    let (_, response) = client.receive::<k::FetchRequest>(11).await;
    let partition = &response.responses[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    assert_eq!(partition.records.as_ref(), Some(&records));
}

#[tokio::test]
async fn a_fetch_session_returns_only_changed_partitions() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in [7, 11, 13, 18] {
        let mut first = fetch("t", &[0, 1, 2], 0, 1 << 20);
        first.session_epoch = 0;
        if version >= 13 {
            first.topics[0].topic_id = cluster.topic_id();
        }
        let all = client.call(&first, version).await;
        assert!(all.error_code == 0 && all.session_id > 0, "{version}");
        assert_eq!(all.responses[0].partitions.len(), 3, "{version}");
        let mut next = fetch("t", &[], 0, 1 << 20);
        next.topics.clear();
        (next.session_id, next.session_epoch) = (all.session_id, 1);
        let records = batch_with_headers(&[]);
        cluster.brokers[1].set_records(11, records.clone());
        let changed = client.call(&next, version).await;
        assert_eq!(
            (changed.error_code, changed.session_id),
            (0, all.session_id)
        );
        let partition = &changed.responses[0].partitions[..];
        assert_eq!(partition.len(), 1, "{version}");
        assert_eq!(partition[0].partition_index, 1, "{version}");
        assert_eq!(partition[0].records.as_ref(), Some(&records), "{version}");
        cluster.brokers[1].set_records(11, Bytes::new());
        next.session_epoch = 2;
        assert!(client.call(&next, version).await.responses.is_empty());
    }
}

#[tokio::test]
async fn fetch_sessions_and_topics_return_kafkas_errors() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut request = fetch("t", &[0], 0, 1 << 20);
    (request.session_id, request.session_epoch) = (77, 1);
    let response = client.call(&request, 11).await;
    assert_eq!(
        response.error_code,
        ErrorCode::FetchSessionIdNotFound.code()
    );
    let mut unknown = fetch("", &[0], 0, 1 << 20);
    unknown.topics[0].topic_id = kafka_wire_core::Uuid::from_bytes([9; 16]);
    let response = client.call(&unknown, 13).await;
    let code = response.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::UnknownTopicId.code());
}

#[tokio::test]
async fn old_versions_read_a_topic_with_zstd() {
    let cluster = Cluster::start(1).await;
    cluster.controller.change_image(|image| {
        for topic in image.topics.values_mut() {
            let configs = &mut Arc::make_mut(topic).configs;
            configs.insert("compression.type".to_owned(), "zstd".to_owned());
        }
    });
    let mut client = cluster.client(0).await;
    cluster.controller.add_topic("later", 90, &[Some(1)]);
    until("the gateway gets the topic's config", async || {
        client.call(&all_topics(), 1).await.topics.len() == 2
    })
    .await;
    let records = batch_with_headers(&[]);
    cluster.brokers[0].set_records(10, records.clone());
    for version in [4, 9, 10] {
        let response = client.call(&fetch("t", &[0], 0, 1 << 20), version).await;
        assert_eq!(sizes(&response), [(0, 0, records.len())], "{version}");
    }
}

#[tokio::test]
async fn each_broker_waits_only_for_its_share_of_the_minimum() {
    let cluster = Cluster::start(1).await;
    let mut request = fetch("t", &[0, 1, 2], 0, 1 << 20);
    request.min_bytes = 3000;
    cluster.client(0).await.call(&request, 11).await;
    for broker in &cluster.brokers {
        assert_eq!(broker.state.fetches.lock()[0].min_bytes, 1000);
    }
}

/// Broker 1, which is in rack a, leads partition 0.
#[tokio::test]
async fn a_consumer_reads_from_an_in_sync_replica_in_its_rack() {
    let cluster = Cluster::start(1).await;
    cluster.controller.change_image(|image| {
        for (broker, rack) in image.brokers.values_mut().zip(["a", "b", "c"]) {
            broker.rack = Some(rack.to_owned());
        }
    });
    let mut client = cluster.client(0).await;
    until("the gateway gets the racks", async || {
        let metadata = client.call(&all_topics(), 1).await;
        metadata.brokers.iter().all(|broker| broker.rack.is_some())
    })
    .await;
    let (at_leader, nearby) = (
        batch_with_headers(&[("at", "leader")]),
        batch_with_headers(&[("at", "follower")]),
    );
    cluster.brokers[0].set_records(10, at_leader.clone());
    cluster.brokers[1].set_records(10, nearby.clone());
    let mut read = async |rack: &str| {
        let mut request = fetch("t", &[0], 1000, 1 << 20);
        request.rack_id = rack.into();
        let response = client.call(&request, 11).await;
        let partition = &response.responses[0].partitions[0];
        assert_eq!(partition.error_code, 0, "rack {rack}");
        partition.records.clone()
    };
    assert_eq!(read("a").await.as_ref(), Some(&at_leader));
    assert_eq!(read("b").await.as_ref(), Some(&nearby));
    assert_eq!(read("elsewhere").await.as_ref(), Some(&at_leader));

    cluster.brokers[1].set_not_leader(10, hint(1, 1));
    assert_eq!(read("b").await.as_ref(), Some(&at_leader), "it lags");
}

#[tokio::test]
async fn offsets_of_partitions_come_from_their_leaders_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 1..=11 {
        let mut topic = k::list_offsets_request::ListOffsetsTopic::default();
        topic.name = "t".into();
        for index in 0..4 {
            let mut partition = k::list_offsets_request::ListOffsetsPartition::default();
            partition.partition_index = index;
            partition.current_leader_epoch = -1;
            partition.timestamp = -1;
            topic.partitions.push(partition);
        }
        let mut request = k::ListOffsetsRequest::default();
        request.replica_id = -1;
        request.topics = vec![topic];
        let response = client.call(&request, version).await;
        let seen: Vec<(i16, i64)> = response.topics[0]
            .partitions
            .iter()
            .map(|p| (p.error_code, p.offset))
            .collect();
        let missing = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(
            seen,
            vec![(0, 101), (0, 102), (0, 103), (missing, -1)],
            "{version}"
        );
    }
    for version in 2..=4 {
        let mut partition = k::offset_for_leader_epoch_request::OffsetForLeaderPartition::default();
        partition.leader_epoch = 4;
        let mut topic = k::offset_for_leader_epoch_request::OffsetForLeaderTopic::default();
        topic.topic = "t".into();
        topic.partitions = vec![partition];
        let mut request = k::OffsetForLeaderEpochRequest::default();
        request.replica_id = -1;
        request.topics = vec![topic];
        let response = client.call(&request, version).await;
        let end = &response.topics[0].partitions[0];
        assert_eq!(
            (end.error_code, end.leader_epoch, end.end_offset),
            (0, 4, 9)
        );
    }
}

#[tokio::test]
async fn only_readers_of_committed_records_get_aborted_transactions() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_records(10, batch_with_headers(&[]));
    let aborted = [(7, 3), (5, 4)].map(|(producer_id, first_offset)| v1::AbortedTransaction {
        producer_id,
        first_offset,
    });
    let all = &cluster.brokers[0].state.aborted;
    all.lock().insert(10, aborted.to_vec());
    let mut client = cluster.client(0).await;
    for version in 4..=18 {
        for (isolation_level, expected) in [(0, None), (1, Some(vec![(7, 3), (5, 4)]))] {
            let mut request = fetch("t", &[0], 0, 1 << 20);
            request.isolation_level = isolation_level;
            if version >= 13 {
                request.topics[0].topic_id = cluster.topic_id();
            }
            let response = client.call(&request, version).await;
            let partition = &response.responses[0].partitions[0];
            let aborted = partition.aborted_transactions.as_ref();
            let aborted = aborted.map(|all| {
                let all = all.iter().map(|one| (one.producer_id, one.first_offset));
                all.collect::<Vec<_>>()
            });
            assert_eq!(aborted, expected, "{version}");
            assert_eq!(partition.last_stable_offset, 9, "{version}");
        }
    }
}

#[tokio::test]
async fn offsets_are_refused_for_a_repeated_partition_and_for_a_timestamp_of_a_later_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut codes = async |asked: &[(i32, i64)], version| {
        let partitions = asked.iter().map(|(index, timestamp)| {
            message!(k::list_offsets_request::ListOffsetsPartition {
                partition_index: *index,
                timestamp: *timestamp,
            })
        });
        let request = message!(k::ListOffsetsRequest {
            topics: vec![message!(k::list_offsets_request::ListOffsetsTopic {
                name: "t".into(),
                partitions: partitions.collect(),
            })]
        });
        let response = client.call(&request, version).await;
        let partitions = response.topics[0].partitions.iter();
        partitions.map(|p| p.error_code).collect::<Vec<_>>()
    };
    let twice = [(0, -1), (1, -1), (0, -2)];
    let expected = [ErrorCode::InvalidRequest.code(), 0];
    assert_eq!(codes(&twice, 11).await, expected);
    let unsupported = [ErrorCode::UnsupportedVersion.code()];
    for (timestamp, from) in [(-3, 7), (-4, 8), (-5, 9), (-6, 11)] {
        assert_eq!(codes(&[(0, timestamp)], from - 1).await, unsupported);
        assert_eq!(codes(&[(0, timestamp)], from).await, [0]);
    }
    assert_eq!(codes(&[(0, -7)], 11).await, unsupported);
    assert_eq!(codes(&[(0, i64::MIN)], 11).await, unsupported);
}
