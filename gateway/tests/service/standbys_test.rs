//! A listener without `broker-addresses`, at several addresses: one node leads everything, and the others stand by.

use super::addresses_test::nodes;
use super::configs_test::describe;
use super::*;

const BROKER_RESOURCE: i8 = 4;

async fn group_count(client: &mut KafkaClient) -> usize {
    let request = k::ListGroupsRequest::default();
    client.call(&request, 4).await.groups.len()
}

/// The node that leads every partition.
async fn leader(client: &mut KafkaClient) -> i32 {
    let metadata = client.call(&all_topics(), 1).await;
    for partition in &metadata.topics[0].partitions {
        assert_eq!(partition.leader_id, metadata.controller_id);
    }
    metadata.controller_id
}

#[tokio::test]
async fn every_address_shows_the_same_nodes_and_only_the_leading_one_lists_groups() {
    let cluster = Cluster::start(2).await;
    cluster.until_image_arrives().await;
    let listed = nodes(&mut cluster.client(0).await).await;
    let addresses = Vec::from_iter(listed.iter().map(|(_, address)| *address));
    assert_eq!(addresses, cluster.gateway.kafka_addresses);
    for (endpoint, groups) in [(0, 3), (1, 0)] {
        let mut client = cluster.client(endpoint).await;
        assert_eq!(nodes(&mut client).await, listed);
        assert_eq!(leader(&mut client).await, listed[0].0);
        assert_eq!(group_count(&mut client).await, groups);
        let described = client.call(&k::DescribeClusterRequest::default(), 0).await;
        assert_eq!(described.brokers.len(), 1);
        let node = listed[endpoint].0.to_string();
        let configs = describe(&mut client, BROKER_RESOURCE, &node, None).await;
        assert_eq!(configs.error_code, 0);
        // A client of a gateway of release 0.5 can be sent to any address.
        assert_eq!(produce_code(&mut client, "t", 0, 10_000).await, 0);
    }
}

#[tokio::test]
async fn a_standby_takes_over_under_its_own_id() {
    let cluster = Cluster::start(2).await;
    cluster.until_image_arrives().await;
    let mut client = cluster.client(1).await;
    let standby = nodes(&mut client).await[1];
    cluster.controller.change_image(|image| {
        let gateway = image.gateways.get_mut("gateway-1").unwrap();
        gateway.endpoints.remove(0);
    });
    cluster.until_image_arrives().await;
    assert_eq!(nodes(&mut client).await, [standby]);
    assert_eq!(leader(&mut client).await, standby.0);
    assert_eq!(group_count(&mut client).await, 3);
}

#[tokio::test]
async fn with_the_entry_one_node_a_client_gets_no_other_address() {
    let one_node = |config: &mut Config| config.broker_addresses = vec!["one-node".to_owned()];
    let cluster = Cluster::start_with(2, one_node).await;
    cluster.until_image_arrives().await;
    let mut client = cluster.client(1).await;
    let own = cluster.gateway.kafka_addresses[1];
    assert_eq!(nodes(&mut client).await, [(1, own)]);
    assert_eq!(group_count(&mut client).await, 3);
}
