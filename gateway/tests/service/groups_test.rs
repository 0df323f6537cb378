//! Consumer groups and their committed offsets, in every version.

use chronik_types::cluster_level::ClusterLevel;
use chronik_types::facts::ClusterFact;

use super::*;

#[tokio::test]
async fn groups_find_their_coordinator_and_work_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 0..=6 {
        let mut request = k::FindCoordinatorRequest::default();
        if version >= 4 {
            request.coordinator_keys = vec!["g".into()];
            let response = client.call(&request, version).await;
            let found = (
                response.coordinators[0].error_code,
                response.coordinators[0].node_id,
            );
            assert_eq!(found, (0, 1));
        } else {
            request.key = "g".into();
            let response = client.call(&request, version).await;
            assert_eq!((response.error_code, response.node_id), (0, 1));
        }
    }
    for version in 0..=9 {
        let mut request = k::JoinGroupRequest::default();
        request.group_id = "g".into();
        request.session_timeout_ms = 10_000;
        request.rebalance_timeout_ms = if version == 0 { -1 } else { 10_000 };
        request.protocol_type = "consumer".into();
        let response = client.call(&request, version).await;
        assert_eq!(
            (response.error_code, response.members.len()),
            (0, 1),
            "version {version}"
        );
    }
    for version in 0..=5 {
        let mut request = k::SyncGroupRequest::default();
        request.group_id = "g".into();
        assert_eq!(client.call(&request, version).await.error_code, 0);
    }
    for version in 0..=4 {
        let mut request = k::HeartbeatRequest::default();
        request.group_id = "g".into();
        let code = client.call(&request, version).await.error_code;
        assert_eq!(code, ErrorCode::RebalanceInProgress.code());
    }
    for version in 0..=5 {
        let mut request = k::LeaveGroupRequest::default();
        request.group_id = "g".into();
        if version >= 3 {
            request.members = vec![k::leave_group_request::MemberIdentity::default()];
            let response = client.call(&request, version).await;
            let expected = ErrorCode::UnknownMemberId.code();
            assert_eq!(response.members[0].error_code, expected);
        } else {
            request.member_id = "m".into();
            let code = client.call(&request, version).await.error_code;
            assert_eq!(code, ErrorCode::UnknownMemberId.code());
        }
    }
    for version in 0..=6 {
        let mut request = k::DescribeGroupsRequest::default();
        request.groups = vec!["g".into()];
        let response = client.call(&request, version).await;
        let expected = if version >= 6 {
            ErrorCode::GroupIdNotFound.code()
        } else {
            0
        };
        assert_eq!(response.groups[0].error_code, expected);
        assert_eq!(&*response.groups[0].group_state, "Dead");
    }
}

#[tokio::test]
async fn commits_use_a_stream_once_all_brokers_have_it_and_keep_their_results() {
    use k::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let partitions = [(77, ""), (1, "too large"), (0, "")].map(|(index, metadata)| {
        message!(OffsetCommitRequestPartition {
            partition_index: index,
            committed_metadata: Some(metadata.into()),
        })
    });
    let topic = message!(OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: partitions.to_vec(),
    });
    let request = message!(k::OffsetCommitRequest {
        group_id: "g".into(),
        topics: vec![topic],
    });
    let expected = [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::OffsetMetadataTooLarge,
        ErrorCode::None,
    ];
    let mut is_commit_streamed = async || {
        let response = client.call(&request, 8).await;
        let codes = response.topics[0].partitions.iter().map(|p| p.error_code);
        assert_eq!(Vec::from_iter(codes), expected.map(ErrorCode::code));
        let mut brokers = cluster.brokers.iter();
        brokers.any(|broker| *broker.state.streamed_commits.lock() > 0)
    };
    for _ in 0..10 {
        assert!(!is_commit_streamed().await);
    }
    let level = ClusterFact::Level(ClusterLevel::V0_6);
    cluster
        .controller
        .change_image(|image| image.set_fact(level));
    until("a commit is streamed", is_commit_streamed).await;

    let streamed_count = || -> usize {
        let brokers = cluster.brokers.iter();
        brokers.map(|one| *one.state.streamed_commits.lock()).sum()
    };
    let (before, mut large) = (streamed_count(), request.clone());
    large.topics[0].partitions = vec![partitions[2].clone(); 10_000];
    let response = client.call(&large, 8).await;
    assert_eq!(response.topics[0].partitions[9_999].error_code, 0);
    assert_eq!(streamed_count(), before, "a large commit is a call");
}

#[tokio::test]
async fn offsets_are_committed_and_fetched_in_every_version() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let topic_id = cluster.topic_id();
    for version in 2..=10 {
        let mut partition = k::offset_commit_request::OffsetCommitRequestPartition::default();
        partition.committed_offset = 42;
        let mut topic = k::offset_commit_request::OffsetCommitRequestTopic::default();
        if version >= 10 {
            topic.topic_id = topic_id;
        } else {
            topic.name = "t".into();
        }
        let mut missing = partition.clone();
        missing.partition_index = 77;
        topic.partitions = vec![partition, missing];
        let mut request = k::OffsetCommitRequest::default();
        request.group_id = "g".into();
        request.topics = vec![topic];
        let response = client.call(&request, version).await;
        let codes: Vec<i16> = response.topics[0]
            .partitions
            .iter()
            .map(|p| p.error_code)
            .collect();
        assert_eq!(
            codes,
            vec![0, ErrorCode::UnknownTopicOrPartition.code()],
            "{version}"
        );
    }
    for version in 1..=10 {
        let mut request = k::OffsetFetchRequest::default();
        if version >= 8 {
            let mut topic = k::offset_fetch_request::OffsetFetchRequestTopics::default();
            if version >= 10 {
                topic.topic_id = topic_id;
            } else {
                topic.name = "t".into();
            }
            topic.partition_indexes = vec![0, 1];
            let mut group = k::offset_fetch_request::OffsetFetchRequestGroup::default();
            group.group_id = "g".into();
            group.topics = Some(vec![topic]);
            let mut all = k::offset_fetch_request::OffsetFetchRequestGroup::default();
            all.group_id = "h".into();
            all.topics = None;
            request.groups = vec![group, all];
            let response = client.call(&request, version).await;
            let offsets: Vec<i64> = response.groups[0].topics[0]
                .partitions
                .iter()
                .map(|p| p.committed_offset)
                .collect();
            assert_eq!(offsets, vec![42, -1], "version {version}");
            assert_eq!(
                response.groups[1].topics[0].partitions[0].committed_offset,
                42
            );
        } else {
            let mut topic = k::offset_fetch_request::OffsetFetchRequestTopic::default();
            topic.name = "t".into();
            topic.partition_indexes = vec![0, 1];
            request.group_id = "g".into();
            request.topics = Some(vec![topic]);
            let response = client.call(&request, version).await;
            let offsets: Vec<i64> = response.topics[0]
                .partitions
                .iter()
                .map(|p| p.committed_offset)
                .collect();
            assert_eq!(offsets, vec![42, -1], "version {version}");
        }
    }
}

#[tokio::test]
async fn a_held_group_starts_at_the_log_start_and_waits_while_that_is_unknown() {
    let cluster = Cluster::with_coordinators().await;
    cluster.controller.change_image(|image| {
        let topic_id = image.topic_by_name("t").unwrap().topic_id;
        let topic = std::sync::Arc::make_mut(image.topics.get_mut(&topic_id).unwrap());
        topic
            .configs
            .insert("retention.hold.groups".to_owned(), "g".to_owned());
    });
    let mut client = cluster.client(0).await;
    let mut offsets_of = async |group: &str, partitions: Option<Vec<i32>>| {
        let mut request = k::OffsetFetchRequest::default();
        request.group_id = group.into();
        request.topics = partitions.map(|partitions| {
            let mut topic = k::offset_fetch_request::OffsetFetchRequestTopic::default();
            (topic.name, topic.partition_indexes) = ("t".into(), partitions);
            vec![topic]
        });
        let response = client.call(&request, 7).await;
        let partitions = response.topics[0].partitions.iter();
        let offsets = partitions.map(|p| (p.committed_offset, p.committed_leader_epoch));
        (response.error_code, Vec::from_iter(offsets))
    };
    // The group has committed 42 in partition 0. The logs start at 101 and 102.
    until("the gateway gets the hold", async || {
        offsets_of("g", Some(vec![0, 1])).await == (0, vec![(101, -1), (102, -1)])
    })
    .await;
    let (committed, absent) = ((42, 1), (-1, -1));
    assert_eq!(offsets_of("g", None).await, (0, vec![committed]));
    assert_eq!(
        offsets_of("other", Some(vec![0, 1])).await,
        (0, vec![committed, absent])
    );
    *cluster.brokers[0].state.log_start.lock() = Some(7);
    assert_eq!(offsets_of("g", Some(vec![0])).await, (0, vec![committed]));

    for broker in &cluster.brokers {
        broker.set_not_leader(10, crate::testing::hint(1, 0));
        broker.set_not_leader(11, crate::testing::hint(2, 0));
    }
    assert_eq!(
        offsets_of("g", Some(vec![0, 2])).await,
        (0, vec![committed, (103, -1)])
    );
    let retriable = ErrorCode::CoordinatorLoadInProgress.code();
    assert_eq!(offsets_of("g", Some(vec![1])).await.0, retriable);
}

#[tokio::test]
async fn repetitions_in_an_offset_fetch_take_bounded_memory() {
    use k::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let group = |name: &str, partitions: Vec<i32>| {
        let mut topic = OffsetFetchRequestTopics::default();
        topic.name = name.into();
        topic.partition_indexes = partitions;
        let mut group = OffsetFetchRequestGroup::default();
        group.group_id = "g".into();
        group.topics = Some(vec![topic]);
        group
    };
    let mut request = k::OffsetFetchRequest::default();
    request.groups = vec![
        group(&"t".repeat(30_000), (0..4000).collect()),
        group("t", vec![0, 1, 0]),
        // Each has 4 KiB of metadata.
        group("t", vec![0; 30_000]),
        group("t", vec![0]),
    ];
    let groups = client.call(&request, 8).await.groups;
    let codes: Vec<i16> = groups.iter().map(|group| group.error_code).collect();
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(codes, [invalid, 0, invalid, invalid]);
    let partitions = groups[1].topics[0].partitions.iter();
    let offsets: Vec<i64> = partitions.map(|p| p.committed_offset).collect();
    assert_eq!(offsets, [42, -1, 42]);
    let fetches = cluster.brokers[0].state.offset_fetches.lock();
    let asked: Vec<Vec<i32>> = fetches
        .iter()
        .map(|one| one.topics[0].partitions.clone())
        .collect();
    assert_eq!(asked, [vec![0, 1], vec![0]]);
}

#[tokio::test]
async fn groups_and_offsets_are_deleted_in_every_version() {
    let cluster = Cluster::with_coordinators().await;
    let mut client = cluster.client(0).await;
    let expected = [
        ("g", ErrorCode::None),
        ("with-members", ErrorCode::NonEmptyGroup),
        ("missing", ErrorCode::GroupIdNotFound),
    ];
    for version in 0..=3 {
        let mut request = k::DeleteGroupsRequest::default();
        request.groups_names = expected.iter().map(|(name, _)| (*name).into()).collect();
        request.groups_names.push("g".into());
        let response = client.call(&request, version).await;
        let results = response.results.iter();
        let results: Vec<_> = results.map(|r| (&*r.group_id, r.error_code)).collect();
        let expected: Vec<_> = expected.iter().map(|(name, e)| (*name, e.code())).collect();
        assert_eq!(results, expected, "version {version}");
    }
    for (group, error) in expected
        .into_iter()
        .chain([("", ErrorCode::InvalidGroupId)])
    {
        let partition = |index| {
            let mut partition = k::offset_delete_request::OffsetDeleteRequestPartition::default();
            partition.partition_index = index;
            partition
        };
        let mut topic = k::offset_delete_request::OffsetDeleteRequestTopic::default();
        topic.name = "t".into();
        topic.partitions = [0, 1, 77].map(partition).to_vec();
        let mut request = k::OffsetDeleteRequest::default();
        request.group_id = group.into();
        request.topics = vec![topic];
        let response = client.call(&request, 0).await;
        assert_eq!(response.error_code, error.code(), "{group}");
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let codes: Vec<i16> = partitions.map(|p| p.error_code).collect();
        let each = [
            ErrorCode::None,
            ErrorCode::GroupSubscribedToTopic,
            ErrorCode::UnknownTopicOrPartition,
        ];
        let each = if error.is_error() {
            &each[..0]
        } else {
            &each[..]
        };
        let each: Vec<i16> = each.iter().map(|error| error.code()).collect();
        assert_eq!(codes, each, "{group}");
    }
}

#[tokio::test]
async fn a_join_waits_a_limited_time_for_a_coordinator_that_loads() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut find = k::FindCoordinatorRequest::default();
    find.key = "g".into();
    assert_eq!(client.call(&find, 3).await.error_code, 0);
    let mut request = k::JoinGroupRequest::default();
    request.group_id = "g".into();
    for (loading_count, timeout_ms, expected) in [
        (2, 10_000, 0),
        (1_000, 200, ErrorCode::CoordinatorLoadInProgress.code()),
    ] {
        *cluster.brokers[0].state.join_errors.lock() =
            vec![chronik_proto::v1::GroupError::Loading; loading_count];
        (request.session_timeout_ms, request.rebalance_timeout_ms) = (timeout_ms, timeout_ms);
        assert_eq!(client.call(&request, 5).await.error_code, expected);
    }
}
