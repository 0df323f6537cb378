//! Produce: the order of requests and responses, every version, and outcomes that stay unknown.
//!
//! Invariant: responses of a connection come in the order of its requests.

use std::sync::Arc;

use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::BrokerId;

use super::*;
use crate::testing::batch;

#[tokio::test]
async fn pipelined_produce_requests_reach_the_broker_in_order_and_are_answered_in_order() {
    let cluster = Cluster::start(1).await;
    const COUNT: usize = 20;
    cluster.brokers[0].set_mode(ProduceMode::Reverse(COUNT));
    let mut client = cluster.client(0).await;
    let mut sent = Vec::new();
    for number in 0..COUNT {
        let mut request = produce("t", 0, -1, 10_000);
        request.topic_data[0].partition_data[0].records = Some(batch(&[number as u8]));
        sent.push(client.send(&request, 7).await);
    }
    let mut offsets = Vec::new();
    for correlation_id in sent {
        let (received_id, response) = client.receive::<k::ProduceRequest>(7).await;
        assert_eq!(received_id, correlation_id);
        assert_eq!(partition_of(&response).error_code, 0);
        offsets.push(partition_of(&response).base_offset);
    }
    assert!(offsets.is_sorted(), "{offsets:?}");
    let produced = cluster.brokers[0].state.produced.lock();
    let order: Vec<u8> = produced
        .iter()
        .map(|request| *request.partitions[0].records.last().unwrap())
        .collect();
    assert_eq!(order, (0..COUNT as u8).collect::<Vec<_>>());
}

#[tokio::test]
async fn other_requests_wait_for_all_earlier_ones() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Reverse(2));
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    client.send(&k::MetadataRequest::default(), 1).await;
    client.send(&produce("t", 1, -1, 10_000), 7).await;
    assert_eq!(client.receive::<k::ProduceRequest>(7).await.0, 1);
    assert_eq!(client.receive::<k::ProduceRequest>(7).await.0, 2);
    assert_eq!(client.receive::<k::MetadataRequest>(1).await.0, 3);
    assert_eq!(client.receive::<k::ProduceRequest>(7).await.0, 4);
}

#[tokio::test]
async fn produce_works_in_every_version() {
    let cluster = Cluster::start(1).await;
    let topic_id = cluster.topic_id();
    let mut client = cluster.client(0).await;
    for version in 3..=13 {
        let mut request = produce("t", 0, -1, 10_000);
        if version >= 13 {
            request.topic_data[0].name = "".into();
            request.topic_data[0].topic_id = topic_id;
        }
        let response = client.call(&request, version).await;
        assert_eq!(partition_of(&response).error_code, 0, "version {version}");
    }
}

#[tokio::test]
async fn applications_cannot_write_to_the_topics_of_coordinators() {
    let cluster = Cluster::start(1).await;
    let topics = ["__consumer_offsets", "__transaction_state"];
    let mut client = cluster.client(0).await;
    for (topic, group) in topics.into_iter().zip([50, 60]) {
        cluster.controller.add_topic(topic, group, &[Some(1)]);
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        until("the gateway gets the topic", async || {
            produce_code(&mut client, topic, 0, 1000).await != unknown
        })
        .await;
        let code = produce_code(&mut client, topic, 0, 1000).await;
        assert_eq!(code, ErrorCode::InvalidTopic.code(), "{topic}");
    }
    let produced = &cluster.brokers[0].state.produced;
    assert!(produced.lock().is_empty());
    client.client_id = "__admin_client";
    assert_eq!(produce_code(&mut client, topics[0], 0, 10_000).await, 0);
}

#[tokio::test]
async fn old_produce_versions_are_rejected_in_their_own_format() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    // Version 2: header with a null client id; acks 1, timeout 1, topic "t", partition 0, no bytes.
    let mut frame = vec![0, 0, 0, 2, 0, 0, 0, 9, 0xff, 0xff];
    frame.extend([
        0, 1, 0, 0, 0, 1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0,
    ]);
    client.send_frame(&frame).await;
    let response = client.frame().await.unwrap();
    let expected = [
        vec![
            0, 0, 0, 9, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0, 0, 35,
        ],
        vec![0xff; 16],
        vec![0; 4],
    ];
    assert_eq!(response[..], expected.concat());
}

#[tokio::test]
async fn a_broken_stream_is_an_unknown_outcome() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Break);
    let mut client = cluster.client(0).await;
    let code = produce_code(&mut client, "t", 0, 5000).await;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
    // The stream is reopened automatically.
    cluster.brokers[0].set_mode(ProduceMode::Respond);
    until("the stream comes back", async || {
        produce_code(&mut cluster.client(0).await, "t", 0, 5000).await == 0
    })
    .await;
}

#[tokio::test]
async fn no_answer_in_time_is_an_unknown_outcome() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Silent);
    let mut client = cluster.client(0).await;
    let code = produce_code(&mut client, "t", 0, 50).await;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
}

#[tokio::test]
async fn the_timeout_of_a_client_does_not_apply_to_acks_1() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Hold);
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 0, 1, 1), 7).await;
    let early = tokio::time::timeout(Duration::from_secs(1), client.frame()).await;
    assert!(early.is_err(), "the leader has not answered yet");
    cluster.brokers[0].state.released.cancel();
    let (_, response) = client.receive::<k::ProduceRequest>(7).await;
    assert_eq!(partition_of(&response).error_code, 0);
}

#[tokio::test]
async fn acks_0_has_no_answer() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 0, 0, 1000), 7).await;
    let last = client.send(&produce("t", 0, 1, 1000), 7).await;
    assert_eq!(client.receive::<k::ProduceRequest>(7).await.0, last);
    assert_eq!(cluster.brokers[0].state.produced.lock().len(), 2);
    // A failure cannot be reported, so the connection ends.
    client.send(&produce("t", 99, 0, 1000), 7).await;
    assert_eq!(client.frame().await, None);
}

/// A produce request for partition 0 of "t" with one batch of an idempotent producer.
pub(super) fn numbered(sequence: i32) -> k::ProduceRequest {
    let mut request = produce("t", 0, -1, 10_000);
    let records = crate::testing::numbered_batch(7, sequence);
    request.topic_data[0].partition_data[0].records = Some(records);
    request
}

impl Cluster {
    /// Makes broker 2 the leader of partition 0 of "t".
    pub(super) async fn replace_leader(&self) {
        self.controller.image.send_modify(|image| {
            let mut topic = (**image.topic_by_name("t").unwrap()).clone();
            topic.partitions[0].leader = Some(BrokerId(2));
            topic.partitions[0].leader_epoch = LeaderEpoch(2);
            image.put_topic(Arc::new(topic));
            image.revision += 1;
        });
        until("the gateway learns of the new leader", async || {
            let metadata = self.client(0).await.call(&all_topics(), 7).await;
            metadata.topics[0].partitions[0].leader_epoch == 2
        })
        .await;
    }
}

#[tokio::test]
async fn the_successor_of_a_silent_leader_is_found_without_a_controller() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Silent);
    cluster.brokers[2].set_not_leader(10, crate::testing::hint(2, 9));
    let code = produce_code(&mut cluster.client(0).await, "t", 0, 600_000).await;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
    let code = produce_code(&mut cluster.client(0).await, "t", 0, 600_000).await;
    assert_eq!(code, 0);
    assert_eq!(cluster.brokers[1].state.produced.lock().len(), 1);
}

#[tokio::test]
async fn no_request_overtakes_one_whose_leader_does_not_respond() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Silent);
    let mut client = cluster.client(0).await;
    let first = client.send(&numbered(0), 7).await;
    cluster.brokers[0].state.wait_for_produced(1).await;
    cluster.replace_leader().await;
    let second = client.send(&numbered(1), 7).await;
    // The client has not seen an error yet, so neither request may succeed.
    let (received_id, response) = client.receive::<k::ProduceRequest>(7).await;
    assert_eq!(received_id, first);
    let code = partition_of(&response).error_code;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
    let (received_id, response) = client.receive::<k::ProduceRequest>(7).await;
    assert_eq!(received_id, second);
    let code = partition_of(&response).error_code;
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    // What the client has sent before it reads the errors is not read: the connection ends.
    assert_eq!(client.frame().await, None);
    let mut client = cluster.client(0).await;
    for sequence in 0..3 {
        let retried = client.call(&numbered(sequence), 7).await;
        assert_eq!(partition_of(&retried).error_code, 0, "sequence {sequence}");
    }
    assert_eq!(cluster.brokers[1].state.produced.lock().len(), 3);
}

#[tokio::test]
async fn a_producer_without_idempotence_learns_of_a_new_leader() {
    let cluster = Cluster::start(1).await;
    let mut old = cluster.client(0).await;
    assert_eq!(produce_code(&mut old, "t", 0, 10_000).await, 0);
    cluster.replace_leader().await;
    let mut new = cluster.client(0).await;
    assert_eq!(produce_code(&mut new, "t", 0, 10_000).await, 0);
    // The client may have sent this one first.
    let code = produce_code(&mut old, "t", 0, 10_000).await;
    assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(cluster.brokers[1].state.produced.lock().len(), 1);
}

#[tokio::test]
async fn records_with_acks_0_are_passed_on_to_a_new_leader() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for broker in &cluster.brokers[..2] {
        client.send(&produce("t", 0, 0, 10_000), 7).await;
        // It waits for the earlier request, whose failure would end the connection.
        client.call(&all_topics(), 1).await;
        broker.state.wait_for_produced(1).await;
        cluster.replace_leader().await;
    }
}

#[tokio::test]
async fn no_request_overtakes_a_refused_one_whose_answer_has_to_wait() {
    let cluster = Cluster::start(1).await;
    let refuse = ProduceMode::Refuse(PartitionError::NotLeader, Some(crate::testing::hint(3, 2)));
    cluster.brokers[0].set_mode(refuse);
    cluster.brokers[1].set_mode(ProduceMode::Hold);
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 1, -1, 10_000), 7).await;
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    cluster.brokers[0].state.wait_for_produced(1).await;
    // Another client's refusal makes the gateway learn of the new leader.
    let refused = ErrorCode::NotLeaderOrFollower.code();
    let mut other = cluster.client(0).await;
    assert_eq!(produce_code(&mut other, "t", 0, 10_000).await, refused);
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    cluster.brokers[1].state.released.cancel();
    for expected in [0, refused, refused] {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        assert_eq!(partition_of(&response).error_code, expected);
    }
    assert!(cluster.brokers[2].state.produced.lock().is_empty());
}

#[tokio::test]
async fn a_failure_counts_even_if_the_client_has_not_read_its_answer() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Silent);
    let mut client = cluster.client(0).await;
    client.send(&numbered(0), 7).await;
    cluster.brokers[0].state.wait_for_produced(1).await;
    cluster.replace_leader().await;
    until("the first batch has failed", async || {
        let page = cluster.gateway.page("/metrics").await;
        page.contains("chronik_gateway_produce_partition_errors_total{error=\"7\"} 1")
    })
    .await;
    client.send(&numbered(1), 7).await;
    for expected in [ErrorCode::RequestTimedOut, ErrorCode::NotLeaderOrFollower] {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        assert_eq!(partition_of(&response).error_code, expected.code());
    }
    assert!(cluster.brokers[1].state.produced.lock().is_empty());
}

#[tokio::test]
async fn pipelined_requests_are_bound_to_the_leader_epoch_of_the_first() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Reverse(2));
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    client.receive::<k::ProduceRequest>(7).await;
    client.receive::<k::ProduceRequest>(7).await;
    let produced = cluster.brokers[0].state.produced.lock();
    let epochs = produced.iter().map(|r| r.partitions[0].leader_epoch);
    assert_eq!(epochs.collect::<Vec<_>>(), [None, Some(1)]);
}

#[tokio::test]
async fn a_slow_partition_makes_its_clients_wait_and_no_others() {
    let cluster = Cluster::start_with(1, |config| {
        config.limits.broker_in_flight_bytes = 8 * 16 * 1024;
        config.limits.socket_request_max_bytes = 16 * 1024;
    })
    .await;
    cluster.controller.add_topic("slow", 20, &[Some(1)]);
    cluster.brokers[0].set_mode(ProduceMode::HoldOnly(20));
    until("the gateway gets the topic", async || {
        let metadata = cluster.client(0).await.call(&all_topics(), 1).await;
        metadata.topics.len() == 2
    })
    .await;
    let mut waiting = Vec::new();
    for _ in 0..20 {
        let mut client = cluster.client(0).await;
        client.send(&produce("slow", 0, -1, 30_000), 7).await;
        waiting.push(client);
    }
    cluster.brokers[0].state.wait_for_produced(1).await;
    let mut other = cluster.client(0).await;
    assert_eq!(produce_code(&mut other, "t", 0, 30_000).await, 0);
    // One request uses the partition's whole share. The others have not been sent.
    let produced = cluster.brokers[0].state.produced.lock().len();
    assert_eq!(produced, 2);
    cluster.brokers[0].state.released.cancel();
    for client in &mut waiting {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        assert_eq!(partition_of(&response).error_code, 0);
    }
}

#[tokio::test]
async fn a_slow_partition_takes_no_capacity_of_others_in_the_same_requests() {
    let cluster = Cluster::start_with(1, |config| {
        // Each partition has room for four requests.
        config.limits.broker_in_flight_bytes = 8 * 4 * 16 * 1024;
        config.limits.socket_request_max_bytes = 16 * 1024;
    })
    .await;
    cluster.controller.add_topic("slow", 20, &[Some(1)]);
    cluster.brokers[0].set_mode(ProduceMode::HoldOnly(20));
    until("the gateway gets the topic", async || {
        let metadata = cluster.client(0).await.call(&all_topics(), 1).await;
        metadata.topics.len() == 2
    })
    .await;
    let mut both = produce("slow", 0, -1, 30_000);
    let other = produce("t", 0, -1, 30_000);
    both.topic_data.extend(other.topic_data);
    let mut first = cluster.client(0).await;
    first.send(&both, 7).await;
    let early = tokio::time::timeout(Duration::from_millis(500), first.frame()).await;
    assert!(early.is_err(), "the partition is slow");
    let mut waiting = vec![first];
    for _ in 0..10 {
        let mut client = cluster.client(0).await;
        client.send(&both, 7).await;
        waiting.push(client);
    }
    cluster.brokers[0].state.wait_for_produced(4).await;
    let mut other = cluster.client(0).await;
    assert_eq!(produce_code(&mut other, "t", 0, 30_000).await, 0);
    cluster.brokers[0].state.released.cancel();
    for client in &mut waiting {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        for topic in &response.responses {
            assert_eq!(topic.partition_responses[0].error_code, 0);
        }
    }
}

#[tokio::test]
async fn a_partition_that_stops_leaves_room_in_others_of_the_same_requests() {
    let cluster = Cluster::start_with(1, |config| {
        // Each partition has room for four requests.
        config.limits.broker_in_flight_bytes = 8 * 4 * 16 * 1024;
        config.limits.socket_request_max_bytes = 16 * 1024;
    })
    .await;
    cluster.controller.add_topic("stopped", 20, &[Some(1)]);
    cluster.brokers[0].set_mode(ProduceMode::HoldOnly(20));
    until("the gateway gets the topic", async || {
        let metadata = cluster.client(0).await.call(&all_topics(), 1).await;
        metadata.topics.len() == 2
    })
    .await;
    let mut both = produce("stopped", 0, -1, 30_000);
    let other = produce("t", 0, -1, 30_000);
    both.topic_data.extend(other.topic_data);
    // All of them are sent before the partition is known to be slow.
    let mut waiting = Vec::new();
    for _ in 0..10 {
        let mut client = cluster.client(0).await;
        client.send(&both, 7).await;
        waiting.push(client);
    }
    cluster.brokers[0].state.wait_for_produced(4).await;
    let mut other = cluster.client(0).await;
    assert_eq!(produce_code(&mut other, "t", 0, 30_000).await, 0);
    cluster.brokers[0].state.released.cancel();
    for client in &mut waiting {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        for topic in &response.responses {
            assert_eq!(topic.partition_responses[0].error_code, 0);
        }
    }
}

#[tokio::test]
async fn answers_waiting_for_their_turn_use_no_capacity() {
    let cluster = Cluster::start_with(1, |config| {
        config.limits.broker_in_flight_bytes = 8 * 16 * 1024;
        config.limits.socket_request_max_bytes = 16 * 1024;
    })
    .await;
    cluster.brokers[1].set_mode(ProduceMode::Silent);
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 1, -1, 30_000), 7).await;
    // Each uses the partition's whole share, and its response has to wait for the first request's.
    for _ in 0..5 {
        client.send(&produce("t", 0, -1, 30_000), 7).await;
    }
    cluster.brokers[0].state.wait_for_produced(5).await;
}

#[tokio::test]
async fn a_batch_that_is_cut_off_is_refused_for_good() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let whole = batch_with_headers(&[]);
    for size in [0, 20, whole.len() - 1] {
        let mut request = produce("t", 0, -1, 10_000);
        request.topic_data[0].partition_data[0].records = Some(whole.slice(..size));
        let code = partition_of(&client.call(&request, 7).await).error_code;
        assert_eq!(code, ErrorCode::InvalidRecord.code(), "{size} bytes");
    }
    assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
}
