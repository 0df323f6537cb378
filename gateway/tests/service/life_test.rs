//! Start without a controller, drain, and the limits on connections.
//!
//! Invariant: a stopping gateway responds to the requests that it has read, unless the drain deadline comes first.

use chronik_types::facts::ClusterFact;
use tokio::time::timeout;

use super::*;
use chronik_gateway_core::config::Limits;

#[tokio::test]
async fn a_gateway_starts_and_serves_while_all_controllers_are_down() {
    let cluster = Cluster::start(1).await;
    let folder = cluster.folder;
    let address = cluster.controller.address;
    cluster.gateway.shut_down().await;
    drop(cluster.controller);
    let mut config = config(address, &folder, 1);
    config.broker_addresses = vec![format!("127.0.0.1:{{{}+id}}", free_ports())];
    let gateway = chronik_gateway::start(config).await.unwrap();
    let mut client = KafkaClient::connect(gateway.kafka_addresses[0]).await;
    let metadata = client.call(&all_topics(), 1).await;
    assert_eq!(metadata.brokers.len(), 3);
    // If each of these waited for the controllers, the deadline would pass.
    let missing = message!(k::MetadataRequest {
        topics: Some(vec![message!(k::metadata_request::MetadataRequestTopic {
            name: Some("missing".into())
        })]),
    });
    let group = message!(k::FindCoordinatorRequest { key: "g".into() });
    let producer = message!(k::InitProducerIdRequest {
        transactional_id: None
    });
    let rounds = async {
        for _ in 0..20 {
            let code = client.call(&missing, 1).await.topics[0].error_code;
            assert_eq!(code, ErrorCode::LeaderNotAvailable.code());
            let code = client.call(&group, 1).await.error_code;
            assert_eq!(code, ErrorCode::CoordinatorNotAvailable.code());
            let code = client.call(&producer, 1).await.error_code;
            assert_eq!(code, ErrorCode::CoordinatorLoadInProgress.code());
        }
    };
    timeout(Duration::from_secs(30), rounds).await.unwrap();
    assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
    gateway.shut_down().await;
}

#[tokio::test]
async fn a_stopping_gateway_answers_the_requests_that_it_has_read() {
    // The stop must not wait for this deadline.
    let cluster = Cluster::start_with(1, |config| config.limits.drain_timeout_ms = 60_000).await;
    let broker = cluster.brokers[0].state.clone();
    cluster.brokers[0].set_mode(ProduceMode::Hold);
    let mut client = cluster.client(0).await;
    let mut other = cluster.client(0).await;
    client.send(&produce("t", 0, -1, 10_000), 7).await;
    other.send(&produce("t", 0, -1, 10_000), 7).await;
    broker.wait_for_produced(2).await;
    let stopping = tokio::spawn(cluster.gateway.shut_down());
    broker.released.cancel();
    for client in [&mut client, &mut other] {
        let (_, response) = client.receive::<k::ProduceRequest>(7).await;
        assert_eq!(partition_of(&response).error_code, 0);
    }
    timeout(Duration::from_secs(20), stopping)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn a_stopping_gateway_answers_the_first_request_of_a_new_connection() {
    let cluster = Cluster::start_with(1, |config| config.limits.drain_timeout_ms = 600_000).await;
    let versions = k::ApiVersionsRequest::default();
    // Connections are accepted in order, so a response on a later one proves that the first was accepted.
    let mut silent = cluster.client(0).await;
    let mut negotiated = cluster.client(0).await;
    negotiated.call(&versions, 0).await;
    let mut established = cluster.client(0).await;
    established.call(&all_topics(), 1).await;
    let stopping = tokio::spawn(cluster.gateway.shut_down());
    assert_eq!(established.frame().await, None);
    assert_eq!(silent.call(&versions, 0).await.error_code, 0);
    for client in [&mut silent, &mut negotiated] {
        assert!(!client.call(&all_topics(), 1).await.topics.is_empty());
        assert_eq!(client.frame().await, None);
    }
    timeout(Duration::from_secs(20), stopping)
        .await
        .unwrap()
        .unwrap();
}

#[tokio::test]
async fn the_drain_deadline_ends_connections_that_wait_for_a_broker() {
    let cluster = Cluster::start_with(1, |config| config.limits.drain_timeout_ms = 100).await;
    cluster.brokers[0].set_mode(ProduceMode::Hold);
    let mut client = cluster.client(0).await;
    client.send(&produce("t", 0, -1, 60_000), 7).await;
    cluster.brokers[0].state.wait_for_produced(1).await;
    timeout(Duration::from_secs(4), cluster.gateway.shut_down())
        .await
        .unwrap();
    assert_eq!(client.frame().await, None);
}

/// Each small request counts as one kibibyte in flight.
#[tokio::test]
async fn requests_and_bytes_in_flight_per_connection_are_bounded() {
    const MAX: usize = 3;
    const SENT: usize = 20;
    let limits: [fn(&mut Limits); 3] = [
        |limits| limits.max_in_flight_requests = MAX,
        |limits| limits.max_in_flight_bytes = MAX * 1024,
        |limits| limits.queued_max_request_bytes = Some(MAX * 1024),
    ];
    for limit in limits {
        let cluster = Cluster::start_with(1, |config| limit(&mut config.limits)).await;
        let broker = cluster.brokers[0].state.clone();
        cluster.brokers[0].set_mode(ProduceMode::Hold);
        // The requests of the first client and of the others differ in their timeouts, of
        // which some is used up on the way.
        let taken = |is_greedy: bool| {
            let produced = broker.produced.lock();
            let of = |request: &&v1::ProduceRequest| (request.timeout_ms <= 120_000) == is_greedy;
            produced.iter().filter(of).count()
        };
        let mut greedy = cluster.client(0).await;
        for _ in 0..SENT {
            greedy.send(&produce("t", 0, -1, 120_000), 7).await;
        }
        until("a client reaches its limit", async || taken(true) >= MAX).await;
        // The gateway reads all connections in turn. While the others are served, the first client could get further.
        let mut others = Vec::new();
        for n in 1..=5 {
            let mut other = cluster.client(0).await;
            other.send(&produce("t", 0, -1, 300_000), 7).await;
            until("another client is served", async || taken(false) == n).await;
            others.push(other);
        }
        // Two more may be in flight: one whose response is awaited, and one that waits for room.
        assert!(taken(true) <= MAX + 2, "{} are in flight", taken(true));
        broker.released.cancel();
        for _ in 0..SENT {
            let (_, response) = greedy.receive::<k::ProduceRequest>(7).await;
            assert_eq!(partition_of(&response).error_code, 0);
        }
    }
}

#[tokio::test]
async fn too_many_connections_are_closed_at_once() {
    let cluster = Cluster::start_with(1, |config| config.limits.max_connections = 2).await;
    let mut first = cluster.client(0).await;
    first.call(&all_topics(), 1).await;
    // The connection that waited for the cluster's start may still be open.
    until("a second connection is served", async || {
        let mut second = cluster.client(0).await;
        let mut third = cluster.client(0).await;
        let request = k::ApiVersionsRequest::default();
        second.send(&request, 0).await;
        third.send(&request, 0).await;
        let (second, third) = (second.frame().await, third.frame().await);
        assert!(third.is_none());
        second.is_some()
    })
    .await;
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let cluster =
        Cluster::start_with(1, |config| config.limits.connections_max_idle_ms = 1000).await;
    let mut client = cluster.client(0).await;
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn a_gateway_stops_when_it_learns_of_a_level_that_it_does_not_support() {
    use chronik_types::cluster_level::ClusterLevel;

    let cluster = Cluster::start(1).await;
    let later = ClusterLevel(ClusterLevel::TOP.0 + 1);
    cluster
        .controller
        .change_image(|image| image.set_fact(ClusterFact::Level(later)));
    let running = cluster.gateway.run_until(Default::default());
    let ended = timeout(Duration::from_secs(60), running).await.unwrap();
    let error = ended.unwrap_err().to_string();
    assert!(error.contains("needs a later release"), "{error}");
}
