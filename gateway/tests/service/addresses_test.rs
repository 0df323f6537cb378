//! What clients see and get at the address of a broker, and at one node.

use chronik_types::id::BrokerId;

use super::fetch_test::fetch;
use super::produce_test::numbered;
use super::*;
use crate::testing::{hint, live_broker};

const NOT_LEADER: i16 = 6;

impl Cluster {
    pub(super) async fn one_node() -> Self {
        let one_node = |config: &mut Config| config.broker_addresses = vec!["one-node".to_owned()];
        Self::start_with(1, one_node).await
    }

    /// A new connection to the address that Metadata has for a broker.
    pub(super) async fn client_of(&self, broker_id: i32) -> KafkaClient {
        let nodes = nodes(&mut self.client(0).await).await;
        let (_, address) = nodes.into_iter().find(|(id, _)| *id == broker_id).unwrap();
        KafkaClient::connect(address).await
    }

    fn register(&self, broker_id: i32) {
        let broker = live_broker(broker_id, self.brokers[0].address.to_string());
        self.controller.change_image(|image| {
            image.brokers.insert(broker.broker_id, broker);
        });
    }
}

pub(super) async fn nodes(client: &mut KafkaClient) -> Vec<(i32, SocketAddr)> {
    let brokers = client.call(&all_topics(), 1).await.brokers;
    let address = |host: &str, port| format!("{host}:{port}").parse().unwrap();
    let node = |one: &k::metadata_response::MetadataResponseBroker| {
        (one.node_id, address(&one.host, one.port))
    };
    brokers.iter().map(node).collect()
}

/// How many brokers a connection serves.
async fn log_dirs(client: &mut KafkaClient) -> usize {
    let request = k::DescribeLogDirsRequest::default();
    client.call(&request, 1).await.results.len()
}

async fn is_open(address: SocketAddr) -> bool {
    tokio::net::TcpStream::connect(address).await.is_ok()
}

#[tokio::test]
async fn ports_follow_the_brokers_and_a_taken_one_is_reported() {
    let cluster = Cluster::start(1).await;
    let before = nodes(&mut cluster.client(0).await).await;
    let mut fourth = before[2].1;
    fourth.set_port(fourth.port() + 1);
    let taken = std::net::TcpListener::bind(fourth).unwrap();
    cluster.register(4);
    let lacks = async |count: u8| {
        let line = format!("chronik_gateway_brokers_without_port{{listener=\"default\"}} {count}");
        cluster.gateway.page("/metrics").await.contains(&line)
    };
    until("the port is reported", async || lacks(1).await).await;
    drop(taken);
    until("the port is bound", async || lacks(0).await).await;
    let after = nodes(&mut KafkaClient::connect(fourth).await).await;
    assert_eq!(after, [&before[..], &[(4, fourth)]].concat());

    cluster.controller.change_image(|image| {
        image.brokers.remove(&BrokerId(4));
    });
    until("the port is closed", async || !is_open(fourth).await).await;
    assert_eq!(nodes(&mut cluster.client(0).await).await, before);
}

#[tokio::test]
async fn a_listener_on_the_port_of_a_broker_is_that_brokers_address() {
    let base = free_ports();
    let cluster = Cluster::start_with(1, |config| {
        config.listeners = vec![format!("127.0.0.1:{}", base + 2)];
        config.broker_addresses = vec![format!("127.0.0.1:{{{base}+id}}")];
    })
    .await;
    let mut client = cluster.client(0).await;
    assert_eq!(
        nodes(&mut client).await[1],
        (2, cluster.gateway.kafka_addresses[0])
    );
    assert_eq!(log_dirs(&mut client).await, 1);
    assert_eq!(log_dirs(&mut cluster.client_of(3).await).await, 1);
}

#[tokio::test]
async fn a_mapped_listener_has_its_brokers_ports_mapped_alike() {
    let base = free_ports();
    let _cluster = Cluster::start_with(1, |config| {
        config.listeners = vec![format!("127.0.0.1:{base}")];
        config.advertised_listeners = vec!["127.0.0.9:30092".to_owned()];
        config.broker_addresses = vec!["127.0.0.9:{30092+id}".to_owned()];
    })
    .await;
    let mut client = KafkaClient::connect(([127, 0, 0, 1], base + 3).into()).await;
    assert_eq!(nodes(&mut client).await[2].1.to_string(), "127.0.0.9:30095");
    assert_eq!(produce_code(&mut client, "t", 2, 10_000).await, 0);
    assert_eq!(log_dirs(&mut client).await, 1);
}

#[tokio::test]
async fn the_address_of_a_broker_leads_only_to_that_broker() {
    let cluster = Cluster::start(1).await;
    assert_eq!(log_dirs(&mut cluster.client(0).await).await, 3);
    let mut first = cluster.client_of(1).await;
    assert_eq!(log_dirs(&mut first).await, 1);
    let refusal = ProduceMode::Refuse(PartitionError::NotLeader, Some(hint(2, 2)));
    cluster.brokers[0].set_mode(refusal);
    cluster.replace_leader().await;
    for sequence in [0, 1, 0] {
        let response = first.call(&numbered(sequence), 7).await;
        assert_eq!(partition_of(&response).error_code, NOT_LEADER);
    }
    let refused = first.call(&numbered(1), 10).await;
    assert_eq!(partition_of(&refused).current_leader.leader_id, 2);
    assert!(cluster.brokers[1].state.produced.lock().is_empty());
    // As with Kafka, the connection stays for the broker's other partitions.
    assert_eq!(log_dirs(&mut first).await, 1);
    let moved = cluster.client_of(2).await.call(&numbered(0), 7).await;
    assert_eq!(partition_of(&moved).error_code, 0);
}

#[tokio::test]
async fn a_new_leader_takes_records_before_the_gateway_knows_of_it() {
    let cluster = Cluster::start(1).await;
    let mut second = cluster.client_of(2).await;
    assert_eq!(produce_code(&mut second, "t", 0, 10_000).await, 0);
    assert_eq!(cluster.brokers[1].state.produced.lock().len(), 1);
}

#[tokio::test]
async fn a_silent_former_leader_does_not_keep_its_clients_waiting() {
    let cluster = Cluster::start(1).await;
    cluster.brokers[0].set_mode(ProduceMode::Silent);
    cluster.replace_leader().await;
    let code = produce_code(&mut cluster.client_of(1).await, "t", 0, 600_000).await;
    assert_eq!(code, ErrorCode::RequestTimedOut.code());
}

/// Asserts that every response names only the node 1, at the listener's address.
async fn assert_one_node(cluster: &Cluster, client: &mut KafkaClient) {
    assert_eq!(
        nodes(client).await,
        [(1, cluster.gateway.kafka_addresses[0])]
    );
    assert_eq!(log_dirs(client).await, 3);
    let metadata = client.call(&all_topics(), 1).await;
    assert_eq!(metadata.controller_id, 1);
    for partition in &metadata.topics[0].partitions {
        assert_eq!((partition.leader_id, partition.replica_nodes.len()), (1, 3));
    }
    let described = client.call(&k::DescribeClusterRequest::default(), 0).await;
    assert_eq!(described.brokers.len(), 1);
    for group in ["a", "b", "c"] {
        let request = message!(k::FindCoordinatorRequest { key: group.into() });
        assert_eq!(client.call(&request, 2).await.node_id, 1);
    }
    for (broker, leader) in cluster
        .brokers
        .iter()
        .zip([hint(2, 9), hint(3, 10), hint(2, 11)])
    {
        broker.set_not_leader(10, leader);
        broker.set_mode(ProduceMode::Refuse(PartitionError::NotLeader, Some(leader)));
    }
    let moved = client.call(&numbered(0), 10).await;
    assert_eq!(partition_of(&moved).current_leader.leader_id, 1);
    assert_eq!(moved.node_endpoints[0].node_id, 1);
    let mut request = fetch("", &[0], 0, 1 << 20);
    request.topics[0].topic_id = cluster.topic_id();
    let moved = client.call(&request, 16).await;
    assert_eq!(moved.responses[0].partitions[0].current_leader.leader_id, 1);
    assert_eq!(moved.node_endpoints[0].node_id, 1);
}

#[tokio::test]
async fn one_node_leads_everything_with_an_entry_and_without() {
    let without = Cluster::start_with(1, |config| config.broker_addresses.clear()).await;
    for cluster in [Cluster::one_node().await, without] {
        let mut java = cluster.library("apache-kafka-java", "4.3.1").await;
        assert_one_node(&cluster, &mut java).await;
    }
}

#[tokio::test]
async fn a_produce_request_without_topics_is_not_acknowledged() {
    let cluster = Cluster::one_node().await;
    let (mut client, mut request) = (cluster.client(0).await, produce("t", 0, -1, 1000));
    request.topic_data.clear();
    client.send(&request, 7).await;
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn one_node_outlasts_its_broker_and_hides_a_change_of_the_leader() {
    let cluster = Cluster::one_node().await;
    let mut client = cluster.client(0).await;
    assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
    cluster.controller.change_image(|image| {
        image.brokers.get_mut(&BrokerId(1)).unwrap().fenced = true;
    });
    cluster.replace_leader().await;
    assert_eq!(
        nodes(&mut client).await,
        [(1, cluster.gateway.kafka_addresses[0])]
    );
    assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
    assert_eq!(cluster.brokers[1].state.produced.lock().len(), 1);
}
