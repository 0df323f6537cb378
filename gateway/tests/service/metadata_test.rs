//! What clients learn about brokers, topics and leaders, and how an outdated leader is corrected.

use std::sync::Arc;

use chronik_types::cluster_image::{ClusterImage, Partition, Topic};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::id::{BrokerId, RaftGroupId, TopicId};
use uuid::Uuid;

use super::configs_test::all_configs;
use super::*;
use crate::testing::hint;

#[tokio::test]
async fn each_broker_lists_its_own_groups() {
    let cluster = Cluster::start(1).await;
    for broker_id in 1..=3 {
        let mut client = cluster.client_of(broker_id).await;
        let metadata = client.call(&all_topics(), 12).await;
        assert_eq!(metadata.cluster_id.as_deref(), Some("test-cluster"));
        let listed = client.call(&k::ListGroupsRequest::default(), 4).await;
        let groups: Vec<_> = listed.groups.iter().map(|one| &*one.group_id).collect();
        assert_eq!(groups, [format!("group-of-{broker_id}")]);
    }
}

#[tokio::test]
async fn topics_are_created_for_metadata_but_not_for_produce() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut topic = k::metadata_request::MetadataRequestTopic::default();
    topic.name = Some("by-metadata".into());
    let mut request = k::MetadataRequest::default();
    request.topics = Some(vec![topic.clone()]);
    request.allow_auto_topic_creation = false;
    let metadata = client.call(&request, 9).await;
    assert_eq!(
        metadata.topics[0].error_code,
        ErrorCode::UnknownTopicOrPartition.code()
    );
    request.allow_auto_topic_creation = true;
    let metadata = client.call(&request, 9).await;
    let created = &metadata.topics[0];
    assert_eq!((created.error_code, created.partitions.len()), (0, 2));
    topic.name = Some("not valid".into());
    request.topics = Some(vec![topic]);
    for may_create in [true, false] {
        request.allow_auto_topic_creation = may_create;
        let metadata = client.call(&request, 9).await;
        let code = metadata.topics[0].error_code;
        assert_eq!(code, ErrorCode::InvalidTopic.code(), "{may_create}");
    }
    // Producers request metadata first. One that does not must not bring back a topic that was deleted.
    let code = produce_code(&mut client, "by-produce", 1, 5000).await;
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition.code());
}

#[tokio::test]
async fn a_new_topic_is_shown_with_its_leaders() {
    let cluster = Cluster::start(1).await;
    let young = TopicId(Uuid::from_u128(90));
    let change = |leader_epoch: i32, leader: Option<i32>| {
        cluster.controller.change_image(|image| {
            let partition = Partition {
                raft_group_id: RaftGroupId(90),
                leader_epoch: LeaderEpoch(leader_epoch),
                leader: leader.map(BrokerId),
                ..Partition::default()
            };
            image.put_topic(Arc::new(Topic {
                topic_id: young,
                name: "young".into(),
                configs: Default::default(),
                partitions: vec![partition].into(),
            }));
        });
    };
    change(0, None);
    let (mut client, mut other) = (cluster.client(0).await, cluster.client(0).await);
    let mut describe = k::DescribeConfigsRequest::default();
    describe.resources = vec![all_configs(2, "young")];
    until("the gateway gets the topic", async || {
        other.call(&describe, 1).await.results[0].error_code == 0
    })
    .await;
    client.send(&all_topics(), 1).await;
    // By then the gateway has sent every response that need not wait.
    other.call(&describe, 1).await;
    change(1, Some(2));
    let (_, metadata) = client.receive::<k::MetadataRequest>(1).await;
    let mut topics = metadata.topics.iter();
    let young = topics.find(|topic| topic.name.as_deref() == Some("young"));
    assert_eq!(young.unwrap().partitions[0].leader_id, 2);
}

#[tokio::test]
async fn a_client_that_awaits_a_new_topic_asks_again_if_its_leader_is_late() {
    let cluster = Cluster::start(1).await;
    let put = |leader_epoch: i32| {
        cluster.controller.change_image(|image| {
            let partition = Partition {
                raft_group_id: RaftGroupId(90),
                leader_epoch: LeaderEpoch(leader_epoch),
                ..Partition::default()
            };
            image.put_topic(Arc::new(Topic {
                topic_id: TopicId(Uuid::from_u128(90)),
                name: "late".into(),
                configs: Default::default(),
                partitions: vec![partition].into(),
            }));
        });
    };
    let mut client = cluster.client(0).await;
    let mut ask = async |may_create| {
        let mut topic = k::metadata_request::MetadataRequestTopic::default();
        topic.name = Some("late".into());
        let mut request = k::MetadataRequest::default();
        request.topics = Some(vec![topic]);
        request.allow_auto_topic_creation = may_create;
        let topic = &client.call(&request, 9).await.topics[0];
        (topic.error_code, topic.partitions.len())
    };
    put(0);
    until("it is described", async || ask(false).await == (0, 1)).await;
    assert_eq!(ask(true).await, (ErrorCode::LeaderNotAvailable.code(), 0));
    // It has had a leader, and has lost it.
    put(1);
    until("it is shown", async || ask(true).await == (0, 1)).await;
}

#[tokio::test]
async fn metadata_reports_partitions_without_a_leader() {
    let cluster = Cluster::start(1).await;
    cluster.controller.add_topic("headless", 90, &[None]);
    let mut client = cluster.client(0).await;
    until("metadata has the topic", async || {
        let metadata = client.call(&all_topics(), 1).await;
        let mut topics = metadata.topics.iter();
        let Some(topic) = topics.find(|t| t.name.as_deref() == Some("headless")) else {
            return false;
        };
        let partition = &topic.partitions[0];
        let expected = (ErrorCode::LeaderNotAvailable.code(), -1);
        assert_eq!((partition.error_code, partition.leader_id), expected);
        true
    })
    .await;
    let code = produce_code(&mut client, "headless", 0, 1000).await;
    assert_eq!(code, ErrorCode::LeaderNotAvailable.code());
}

#[tokio::test]
async fn metadata_names_brokers_even_if_all_are_fenced() {
    let cluster = Cluster::start(1).await;
    cluster.controller.change_image(|image| {
        for broker in image.brokers.values_mut() {
            broker.fenced = true;
        }
    });
    let mut client = cluster.client(0).await;
    until("metadata shows no leader", async || {
        let metadata = client.call(&all_topics(), 1).await;
        assert_eq!(metadata.brokers.len(), 3);
        metadata.topics[0].partitions[0].leader_id == -1
    })
    .await;
}

#[tokio::test]
async fn a_gateway_that_knows_no_brokers_yet_waits_for_them() {
    let broker = FakeBroker::start(1);
    let controller = FakeController::start(&[&broker]);
    let mut brokers = Default::default();
    let take = |image: &mut ClusterImage| std::mem::swap(&mut image.brokers, &mut brokers);
    controller.image.send_modify(take);
    let folder = tempfile::tempdir().unwrap();
    let config = config(controller.address, &folder, 1);
    let gateway = chronik_gateway::start(config).await.unwrap();
    let address = gateway.kafka_addresses[0];
    let mut client = KafkaClient::connect(address).await;
    client.send(&all_topics(), 1).await;
    // By then the gateway has sent every response that need not wait.
    let mut other = KafkaClient::connect(address).await;
    other.call(&k::ApiVersionsRequest::default(), 0).await;
    controller.change_image(|image| image.brokers = brokers);
    let (_, metadata) = client.receive::<k::MetadataRequest>(1).await;
    assert_eq!(metadata.brokers.len(), 1);
}

#[tokio::test]
async fn a_leader_hint_redirects_later_requests_and_metadata() {
    let cluster = Cluster::start(1).await;
    let leader = hint(2, 5);
    cluster.brokers[0].set_mode(ProduceMode::Refuse(PartitionError::NotLeader, Some(leader)));
    let mut client = cluster.client(0).await;
    let response = client.call(&produce("t", 0, -1, 10_000), 10).await;
    let partition = partition_of(&response);
    assert_eq!(partition.error_code, ErrorCode::NotLeaderOrFollower.code());
    let named = &partition.current_leader;
    assert_eq!((named.leader_id, named.leader_epoch), (2, 5));
    assert_eq!(response.node_endpoints[0].node_id, 2);
    until("the request goes to the new leader", async || {
        produce_code(&mut cluster.client(0).await, "t", 0, 10_000).await == 0
    })
    .await;
    assert_eq!(cluster.brokers[1].state.produced.lock().len(), 1);
    let metadata = client.call(&all_topics(), 1).await;
    assert_eq!(metadata.topics[0].partitions[0].leader_id, 2);
}

#[tokio::test]
async fn another_replica_names_the_new_leader_if_the_old_one_is_unreachable() {
    let mut cluster = Cluster::start(1).await;
    let leader = hint(3, 8);
    cluster.brokers[1].set_mode(ProduceMode::Refuse(PartitionError::NotLeader, Some(leader)));
    cluster.brokers.remove(0);
    until("another replica is asked", async || {
        produce_code(&mut cluster.client(0).await, "t", 0, 2000).await == 0
    })
    .await;
}

/// The leader and its epoch of a topic's first partition.
async fn shown_leader(client: &mut KafkaClient, topic: &str) -> Option<(i32, i32)> {
    let topics = client.call(&all_topics(), 12).await.topics;
    let shown = topics
        .iter()
        .find(|one| one.name.as_deref() == Some(topic))?;
    let partition = &shown.partitions[0];
    Some((partition.leader_id, partition.leader_epoch))
}

#[tokio::test]
async fn without_controllers_a_leader_is_found_that_neither_the_image_nor_a_refusal_names() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    cluster.controller.add_topic("leaderless", 20, &[None]);
    until("the gateway gets the topic", async || {
        shown_leader(&mut client, "leaderless").await == Some((-1, 1))
    })
    .await;
    drop(cluster.controller);
    for raft_group_id in [10, 20] {
        cluster.brokers[0].set_not_leader(raft_group_id, hint(2, 5));
    }
    until("metadata alone finds the leader", async || {
        shown_leader(&mut client, "leaderless").await == Some((2, 5))
    })
    .await;

    assert_eq!(shown_leader(&mut client, "t").await, Some((1, 1)));
    // The fake refuses this request without naming the leader.
    let mut topic = k::describe_producers_request::TopicRequest::default();
    (topic.name, topic.partition_indexes) = ("t".into(), vec![0]);
    let mut request = k::DescribeProducersRequest::default();
    request.topics = vec![topic];
    until("the request reaches the leader", async || {
        client.call(&request, 0).await.topics[0].partitions[0].error_code == 0
    })
    .await;
    assert_eq!(shown_leader(&mut client, "t").await, Some((2, 5)));
}

#[tokio::test]
async fn partitions_are_described_in_pages() {
    let cluster = Cluster::start(1).await;
    cluster.controller.add_topic("a", 20, &[Some(1), Some(2)]);
    cluster.controller.add_topic("b", 30, &[Some(1)]);
    let mut client = cluster.client(0).await;
    until("the gateway knows the topics", async || {
        client.call(&all_topics(), 1).await.topics.len() == 3
    })
    .await;
    let mut pages = async |names: &[&str], limit: i32| {
        let mut request = k::DescribeTopicPartitionsRequest::default();
        request.response_partition_limit = limit;
        for name in names {
            let mut topic = k::describe_topic_partitions_request::TopicRequest::default();
            topic.name = (*name).into();
            request.topics.push(topic);
        }
        let mut pages = Vec::new();
        loop {
            let response = client.call(&request, 0).await;
            let mut page = String::new();
            for topic in &response.topics {
                page += topic.name.as_deref().unwrap();
                for partition in &topic.partitions {
                    assert_eq!(partition.replica_nodes, [1, 2, 3]);
                    assert_eq!(partition.leader_id, partition.partition_index + 1);
                    page += &partition.partition_index.to_string();
                }
                if topic.error_code != 0 {
                    page += &format!("!{}", topic.error_code);
                }
            }
            pages.push(page);
            let Some(next) = response.next_cursor else {
                return pages.join(" ");
            };
            let mut cursor = k::describe_topic_partitions_request::Cursor::default();
            cursor.topic_name = next.topic_name;
            cursor.partition_index = next.partition_index;
            request.cursor = Some(cursor);
        }
    };
    assert_eq!(pages(&[], 2000).await, "a01b0t012");
    assert_eq!(pages(&[], 2).await, "a01 b0t0 t12");
    assert_eq!(pages(&[], 0).await, "a0 a1 b0 t0 t1 t2");
    assert_eq!(pages(&["t", "a", "t"], 3).await, "a01t0 t12");
    assert_eq!(
        pages(&["none", "no name", "b"], 2000).await,
        "b0no name!17none!3"
    );

    let mut request = k::DescribeTopicPartitionsRequest::default();
    let mut topic = k::describe_topic_partitions_request::TopicRequest::default();
    topic.name = "t".into();
    request.topics = vec![topic];
    for (name, partition_index) in [("a", 0), ("t", -1)] {
        let mut cursor = k::describe_topic_partitions_request::Cursor::default();
        (cursor.topic_name, cursor.partition_index) = (name.into(), partition_index);
        request.cursor = Some(cursor);
        let code = client.call(&request, 0).await.topics[0].error_code;
        assert_eq!(code, ErrorCode::InvalidRequest.code(), "{name}");
    }
}

#[tokio::test]
async fn a_large_cluster_is_listed_whole_and_in_pages() {
    let cluster = Cluster::start(1).await;
    let names = Vec::from_iter((1_000..3_100).map(|number| format!("0-{number}")));
    cluster.controller.change_image(|image| {
        for (number, name) in (1_000..).zip(&names) {
            let partition = Partition {
                raft_group_id: RaftGroupId(number),
                leader: Some(BrokerId(1)),
                ..Partition::default()
            };
            image.put_topic(Arc::new(Topic {
                topic_id: TopicId(Uuid::from_u128(number.into())),
                name: name.as_str().into(),
                configs: Default::default(),
                partitions: vec![partition].into(),
            }));
        }
    });
    let mut client = cluster.client(0).await;
    until("metadata has all topics in order", async || {
        let topics = client.call(&all_topics(), 12).await.topics;
        topics
            .iter()
            .filter_map(|topic| topic.name.as_deref())
            .take(names.len())
            .eq(&names)
    })
    .await;
    let mut request = k::DescribeTopicPartitionsRequest::default();
    request.response_partition_limit = 5_000;
    let page = client.call(&request, 0).await;
    assert!(
        page.topics
            .iter()
            .filter_map(|topic| topic.name.as_deref())
            .eq(&names[..2_000])
    );
    assert_eq!(*page.next_cursor.unwrap().topic_name, *names[2_000]);
}
