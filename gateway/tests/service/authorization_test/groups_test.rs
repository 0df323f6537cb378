//! Finding coordinators, and what their responses may show.

use super::samples::Sample;
use super::*;

#[tokio::test]
async fn only_an_allowed_request_creates_the_topic_of_its_coordinator() {
    let cluster = Cluster::checking(|_| {}).await;
    let mut client = cluster.client(0).await;
    let mut find = k::FindCoordinatorRequest::default();
    assert!(client.call(&find, 6).await.coordinators.is_empty());
    find.coordinator_keys = vec!["x".into(), "other".into()];
    for (key_type, code) in [
        (0, GROUP_DENIED),
        (2, CLUSTER_DENIED),
        (1, TRANSACTION_DENIED),
    ] {
        find.key_type = key_type;
        assert_eq!(client.call(&find, 6).await.coordinators[0].error_code, code);
    }
    cluster.allow(&[(WRITE_TRANSACTIONAL_ID, "x")]).await;
    let add_offsets = k::AddOffsetsToTxnRequest::sample(3);
    assert_eq!(client.call(&add_offsets, 3).await.error_code, GROUP_DENIED);
    assert!(cluster.take_reached().is_empty());

    cluster
        .allow(&[(WRITE_TRANSACTIONAL_ID, "x"), (READ_GROUP, "g")])
        .await;
    let found = client.call(&find, 6).await.coordinators;
    assert_eq!(
        [found[0].error_code, found[1].error_code],
        [0, TRANSACTION_DENIED]
    );
    assert_eq!(client.call(&add_offsets, 3).await.error_code, 0);
}

#[tokio::test]
async fn lists_leave_out_what_may_not_be_described() {
    let cluster = Cluster::enforcing().await;
    let mut client = cluster.client(0).await;
    let mut rights = vec![
        (READ_GROUP, "group-of-2"),
        (READ_GROUP, "g"),
        (DESCRIBE_TRANSACTIONAL_ID, "id-of-3"),
        (DESCRIBE_TRANSACTIONAL_ID, "x"),
    ];
    let mut all_offsets = k::OffsetFetchRequest::sample(7);
    all_offsets.topics = None;
    for expected in [[1, 1, 0, 0], [3, 1, 1, 1]] {
        cluster.allow(&rights).await;
        let groups = client.call(&k::ListGroupsRequest::default(), 4).await;
        let ids = client.call(&k::ListTransactionsRequest::default(), 1).await;
        let offsets = client.call(&all_offsets, 7).await;
        let described = client
            .call(&k::DescribeTransactionsRequest::sample(0), 0)
            .await;
        let counts = [
            groups.groups.len(),
            ids.transaction_states.len(),
            offsets.topics.len(),
            described.transaction_states[0].topics.len(),
        ];
        assert_eq!(counts, expected);
        rights.extend([(DESCRIBE_CLUSTER, CLUSTER), (DESCRIBE_TOPIC, "t")]);
    }
}

#[tokio::test]
async fn dead_letters_need_the_right_to_write_their_topic_and_copies_that_of_the_cluster() {
    use chronik_types::group_config::{DEAD_LETTER_COPY_RECORD, DEAD_LETTER_TOPIC};
    use chronik_types::resource_configs::{ResourceEntry, ResourceKind};

    let cluster = Cluster::enforcing().await;
    let mut client = cluster.client(0).await;
    let mut denial_of = async |name: &str, value: &str| {
        let mut request = k::IncrementalAlterConfigsRequest::default();
        request.validate_only = true;
        let resource = add(&mut request.resources);
        (resource.resource_type, resource.resource_name) = (32, "g".into());
        let config = add(&mut resource.configs);
        (config.name, config.value) = (name.into(), Some(value.into()));
        let code = client.call(&request, 1).await.responses[0].error_code;
        [TOPIC_DENIED, CLUSTER_DENIED]
            .contains(&code)
            .then_some(code)
    };
    let own = [(ALTER_CONFIGS_GROUP, "g"), (WRITE_TOPIC, "dlq.own")];
    cluster.allow(&own).await;
    assert_eq!(
        denial_of(DEAD_LETTER_TOPIC, " dlq.other").await,
        Some(TOPIC_DENIED)
    );
    assert_eq!(
        denial_of(DEAD_LETTER_COPY_RECORD, "TRUE").await,
        Some(CLUSTER_DENIED)
    );
    assert!(cluster.take_reached().is_empty());
    assert_eq!(denial_of(DEAD_LETTER_TOPIC, "dlq.own").await, None);

    // Copies that an administrator has switched on can be ended, but neither redirected nor set again.
    let configs = [
        (DEAD_LETTER_TOPIC, "dlq.other"),
        (DEAD_LETTER_COPY_RECORD, "true"),
    ];
    cluster.controller.change_image(|image| {
        image.resource_configs.set(ResourceEntry {
            kind: ResourceKind::Group,
            name: "g".to_owned(),
            configs: configs
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
        });
    });
    until("the gateway gets the configs", async || {
        denial_of(DEAD_LETTER_TOPIC, "dlq.own").await == Some(CLUSTER_DENIED)
    })
    .await;
    assert_eq!(
        denial_of(DEAD_LETTER_COPY_RECORD, "true").await,
        Some(CLUSTER_DENIED)
    );
    assert_eq!(denial_of("share.delivery.count.limit", "3").await, None);
    assert_eq!(denial_of(DEAD_LETTER_TOPIC, "").await, None);
    assert_eq!(denial_of(DEAD_LETTER_COPY_RECORD, "false").await, None);

    cluster
        .allow(&[own[0], (ALTER_CONFIGS_CLUSTER, CLUSTER)])
        .await;
    assert_eq!(denial_of(DEAD_LETTER_COPY_RECORD, "true").await, None);
}

#[tokio::test]
async fn copies_are_not_redirected_through_a_gateway_that_does_not_know_of_them() {
    use chronik_types::group_config::{DEAD_LETTER_COPY_RECORD, DEAD_LETTER_TOPIC};
    use chronik_types::resource_configs::{ResourceEntry, ResourceKind};

    let cluster = Cluster::enforcing().await;
    let own = [(ALTER_CONFIGS_GROUP, "g"), (WRITE_TOPIC, "dlq.own")];
    cluster.allow(&own).await;
    let mut client = cluster.client(0).await;
    let mut request = k::IncrementalAlterConfigsRequest::default();
    let resource = add(&mut request.resources);
    (resource.resource_type, resource.resource_name) = (32, "g".into());
    let config = add(&mut resource.configs);
    (config.name, config.value) = (DEAD_LETTER_TOPIC.into(), Some("dlq.own".into()));
    assert_eq!(client.call(&request, 1).await.responses[0].error_code, 0);

    // The gateway is not notified of this change.
    cluster.controller.image.send_if_modified(|image| {
        image.resource_configs.set(ResourceEntry {
            kind: ResourceKind::Group,
            name: "g".to_owned(),
            configs: [(DEAD_LETTER_COPY_RECORD.to_owned(), "true".to_owned())].into(),
        });
        false
    });
    let code = client.call(&request, 1).await.responses[0].error_code;
    assert_eq!(code, ErrorCode::InvalidConfig.code());
}
