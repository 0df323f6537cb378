//! Requests that name a topic by id, twice, or in a way that Apache Kafka refuses.

use k::create_partitions_request::CreatePartitionsTopic;
use k::delete_topics_request::DeleteTopicState;
use k::metadata_request::MetadataRequestTopic;
use kafka_wire_core::Uuid;

use super::*;

/// All eight operations on a topic.
const TOPIC_OPERATIONS: i32 = 0x0df8;

const NO_ID: Uuid = Uuid::from_bytes([0; 16]);
const UNKNOWN_ID: Uuid = Uuid::from_bytes([9; 16]);
const INVALID: i16 = ErrorCode::InvalidRequest.code();

fn metadata(topics: &[(Option<&str>, Uuid)]) -> k::MetadataRequest {
    let topics = topics.iter().map(|(name, id)| {
        message!(MetadataRequestTopic {
            name: name.map(Into::into),
            topic_id: *id,
        })
    });
    message!(k::MetadataRequest {
        topics: Some(topics.collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
    })
}

fn results(response: &k::MetadataResponse) -> Vec<(Option<&str>, i16)> {
    let topics = response.topics.iter();
    topics.map(|t| (t.name.as_deref(), t.error_code)).collect()
}

#[tokio::test]
async fn metadata_finds_a_topic_by_its_id_from_version_12_whatever_its_name() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for name in [None, Some(""), Some("other")] {
        let known = metadata(&[(name, cluster.topic_id())]);
        let unknown = metadata(&[(name, UNKNOWN_ID)]);
        assert_eq!(results(&client.call(&known, 12).await), [(Some("t"), 0)]);
        let not_found = (None, ErrorCode::UnknownTopicId.code());
        assert_eq!(results(&client.call(&unknown, 12).await), [not_found]);
        for (request, version) in [(&known, 10), (&unknown, 11)] {
            let refused = (name.or(Some("")), INVALID);
            assert_eq!(results(&client.call(request, version).await), [refused]);
        }
    }
}

#[tokio::test]
async fn metadata_has_each_name_once_with_its_operations() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let request = metadata(&["t", "none", "t"].map(|name| (Some(name), NO_ID)));
    let response = client.call(&request, 13).await;
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(
        results(&response),
        [(Some("t"), 0), (Some("none"), unknown)]
    );
    for topic in &response.topics {
        assert_eq!(topic.topic_authorized_operations, TOPIC_OPERATIONS);
    }
}

#[tokio::test]
async fn a_topic_is_not_deleted_by_both_name_and_id() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let topics = [(Some("t"), cluster.topic_id()), (None, NO_ID)].map(|(name, id)| {
        message!(DeleteTopicState {
            name: name.map(Into::into),
            topic_id: id,
        })
    });
    let request = message!(k::DeleteTopicsRequest {
        topics: topics.into()
    });
    let response = client.call(&request, 6).await;
    let codes: Vec<i16> = response.responses.iter().map(|t| t.error_code).collect();
    assert_eq!(codes, [INVALID, INVALID]);
    let image = cluster.controller.image.borrow();
    assert!(image.topic_by_name("t").is_some());
}

#[tokio::test]
async fn the_name_of_the_metadata_log_and_an_empty_assignment_are_refused() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let create = create_topics(vec![creatable("__cluster_metadata")]);
    assert_eq!(client.call(&create, 7).await.topics[0].error_code, INVALID);
    let grow = message!(k::CreatePartitionsRequest {
        topics: vec![message!(CreatePartitionsTopic {
            name: "t".into(),
            count: 9,
            assignments: Some(Vec::new()),
        })]
    });
    let code = client.call(&grow, 3).await.results[0].error_code;
    assert_eq!(code, ErrorCode::InvalidReplicaAssignment.code());
}
