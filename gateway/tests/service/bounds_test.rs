//! Requests that are valid, but far larger than any that a client sends.

use super::fetch_test::fetch;
use super::*;

#[tokio::test]
async fn many_partitions_under_a_long_name_close_the_connection() {
    let cluster = Cluster::start(1).await;
    let name = "t".repeat(30_000);
    let mut client = cluster.client(0).await;
    client.send(&fetch(&name, &[0; 3_000], 0, 1), 11).await;
    assert_eq!(client.frame().await, None);
    let mut request = produce(&name, 0, -1, 1000);
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.resize(3_000, partitions[0].clone());
    let mut client = cluster.client(0).await;
    client.send(&request, 7).await;
    assert_eq!(client.frame().await, None);
}

#[tokio::test]
async fn a_fetch_session_keeps_no_long_name() {
    let cluster = Cluster::start(1).await;
    let mut request = fetch(&"t".repeat(30_000), &[0], 0, 1);
    request.session_epoch = 0;
    let response = cluster.client(0).await.call(&request, 11).await;
    assert_eq!(response.session_id, 0);
    let code = response.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::UnknownTopicOrPartition.code());
}

#[tokio::test]
async fn an_error_repeats_only_the_beginning_of_a_long_name() {
    let cluster = Cluster::start(1).await;
    let mut topic = creatable("new");
    topic.configs = vec![message!(k::create_topics_request::CreatableTopicConfig {
        name: "é".repeat(16_383).into(),
        value: None,
    })];
    let response = cluster
        .client(0)
        .await
        .call(&create_topics(vec![topic]), 2)
        .await;
    assert_eq!(
        response.topics[0].error_code,
        ErrorCode::InvalidConfig.code()
    );
    let message = response.topics[0].error_message.as_deref().unwrap();
    assert_eq!(message.chars().count(), 1003);
}

#[tokio::test]
async fn a_deletion_of_many_topics_answers_each() {
    let cluster = Cluster::start(1).await;
    let names = (0..20_000).map(|number| number.to_string().into());
    let request = message!(k::DeleteTopicsRequest {
        topic_names: names.chain(["t".into()]).collect(),
        timeout_ms: 20_000,
    });
    let mut results = cluster.client(0).await.call(&request, 4).await.responses;
    assert_eq!(results.pop().unwrap().error_code, 0);
    results.retain(|one| one.error_code == ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!(results.len(), 20_000);
}
