//! Requests of admin clients: topics and their records, moves of replicas, elections.

use super::*;

#[tokio::test]
async fn admin_requests_work_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 2..=7 {
        let request = create_topics(vec![creatable(&format!("made-{version}"))]);
        let response = client.call(&request, version).await;
        assert_eq!(response.topics[0].error_code, 0, "version {version}");
        assert_eq!(response.topics[0].error_message, None);
        let response = client.call(&request, version).await;
        assert_eq!(
            response.topics[0].error_code,
            ErrorCode::TopicAlreadyExists.code()
        );
    }
    for version in 1..=6 {
        let mut request = k::DeleteTopicsRequest::default();
        let name: kafka_wire_core::StrBytes = format!("made-{}", version + 1).into();
        if version >= 6 {
            let mut topic = k::delete_topics_request::DeleteTopicState::default();
            topic.name = Some(name);
            request.topics = vec![topic];
        } else {
            request.topic_names = vec![name];
        }
        let response = client.call(&request, version).await;
        assert_eq!(response.responses[0].error_code, 0, "version {version}");
        let response = client.call(&request, version).await;
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(response.responses[0].error_code, unknown);
    }
    for version in 0..=3 {
        let mut topic = k::create_partitions_request::CreatePartitionsTopic::default();
        topic.name = "t".into();
        (topic.count, topic.assignments) = (1, None);
        let mut request = k::CreatePartitionsRequest::default();
        request.topics = vec![topic];
        let response = client.call(&request, version).await;
        assert_eq!(
            response.results[0].error_code,
            ErrorCode::InvalidPartitions.code()
        );
        assert_eq!(
            response.results[0].error_message.as_deref(),
            Some("too few")
        );
    }
    for version in 0..=5 {
        let mut request = k::InitProducerIdRequest::default();
        request.transactional_id = None;
        let response = client.call(&request, version).await;
        assert_eq!((response.error_code, response.producer_epoch), (0, 0));
        let first = chronik_types::id::ProducerId::LOWEST_UNIQUE.0;
        assert_eq!(response.producer_id, first + i64::from(version));
    }
    for version in 0..=2 {
        let response = client
            .call(&k::DescribeClusterRequest::default(), version)
            .await;
        assert_eq!((response.error_code, response.brokers.len()), (0, 3));
        assert_eq!(&*response.cluster_id, "test-cluster");
    }
    for (endpoint_type, expected) in [
        (2, ErrorCode::MismatchedEndpointType),
        (9, ErrorCode::UnsupportedEndpointType),
    ] {
        let mut request = k::DescribeClusterRequest::default();
        request.endpoint_type = endpoint_type;
        let response = client.call(&request, 1).await;
        let seen = (response.error_code, response.endpoint_type);
        assert_eq!(seen, (expected.code(), 1));
    }
}

/// Deletes the records of "t" before these offsets. Returns each partition's error code and low watermark.
async fn delete_records(
    client: &mut KafkaClient,
    offsets: &[(i32, i64)],
    timeout_ms: i32,
    version: i16,
) -> Vec<(i16, i64)> {
    let mut topic = k::delete_records_request::DeleteRecordsTopic::default();
    topic.name = "t".into();
    for (index, offset) in offsets {
        let mut partition = k::delete_records_request::DeleteRecordsPartition::default();
        (partition.partition_index, partition.offset) = (*index, *offset);
        topic.partitions.push(partition);
    }
    let mut request = k::DeleteRecordsRequest::default();
    request.topics = vec![topic];
    request.timeout_ms = timeout_ms;
    let response = client.call(&request, version).await;
    let results = response.topics[0].partitions.iter();
    results.map(|p| (p.error_code, p.low_watermark)).collect()
}

#[tokio::test]
async fn records_are_deleted_by_the_leaders_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 0..=2 {
        let offsets = [(0, 7), (1, -1), (2, 51), (3, 1)];
        let seen = delete_records(&mut client, &offsets, 1000, version).await;
        let out_of_range = ErrorCode::OffsetOutOfRange.code();
        let missing = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(
            seen,
            vec![(0, 7), (0, 50), (out_of_range, -1), (missing, -1)],
            "{version}"
        );
    }
}

#[tokio::test]
async fn records_are_deleted_even_with_a_timeout_of_zero() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    assert_eq!(delete_records(&mut client, &[(0, 7)], 0, 2).await, [(0, 7)]);
}

#[tokio::test]
async fn duplicate_topics_in_a_request_are_unchanged_and_answered_once() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let twice = ErrorCode::InvalidRequest.code();

    let request = create_topics(["twice", "once", "twice"].map(creatable).into());
    let created = client.call(&request, 7).await;
    let codes: Vec<_> = created
        .topics
        .iter()
        .map(|t| (&*t.name, t.error_code))
        .collect();
    assert_eq!(codes, [("once", 0), ("twice", twice)]);

    let topic = |name: &str| {
        let mut topic = k::create_partitions_request::CreatePartitionsTopic::default();
        (topic.name, topic.count) = (name.into(), 9);
        topic
    };
    let mut request = k::CreatePartitionsRequest::default();
    request.topics = vec![topic("t"), topic("t")];
    let grown = client.call(&request, 3).await;
    let codes: Vec<_> = grown.results.iter().map(|t| t.error_code).collect();
    assert_eq!(codes, [twice]);

    let topic = |name: &str| {
        let mut topic = k::delete_topics_request::DeleteTopicState::default();
        topic.name = Some(name.into());
        topic
    };
    let mut request = k::DeleteTopicsRequest::default();
    request.topics = vec![topic("t"), topic("once"), topic("t")];
    let deleted = client.call(&request, 6).await;
    let codes: Vec<_> = deleted.responses.iter().map(|t| t.error_code).collect();
    assert_eq!(codes, [0, twice]);
    let image = cluster.controller.image.borrow();
    assert!(image.topic_by_name("t").is_some());
}

#[tokio::test]
async fn reassignments_are_requested_listed_and_rejected_per_partition() {
    use k::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for version in 0..=1 {
        let partition = |index: i32, replicas: Option<Vec<i32>>| {
            let mut partition = ReassignablePartition::default();
            partition.partition_index = index;
            partition.replicas = replicas;
            partition
        };
        let mut topic = ReassignableTopic::default();
        topic.name = "t".into();
        topic.partitions = vec![
            partition(0, Some(vec![1, 2, 3])),
            partition(1, None),
            partition(2, Some(vec![1])),
        ];
        let mut request = k::AlterPartitionReassignmentsRequest::default();
        request.topics = vec![topic];
        request.allow_replication_factor_change = version == 0;
        let response = client.call(&request, version).await;
        assert_eq!(response.error_message, None);
        let codes: Vec<i16> = response.responses[0]
            .partitions
            .iter()
            .map(|partition| partition.error_code)
            .collect();
        let third = match version {
            0 => ErrorCode::None,
            _ => ErrorCode::InvalidReplicationFactor,
        };
        let expected = [ErrorCode::None, ErrorCode::NoReassignmentInProgress, third];
        assert_eq!(codes, expected.map(ErrorCode::code), "version {version}");
    }

    let mut request = k::ListPartitionReassignmentsRequest::default();
    request.topics = None;
    let all = client.call(&request, 0).await;
    assert_eq!(all.error_message, None);
    assert_eq!((all.topics.len(), all.topics[0].partitions.len()), (1, 2));
    assert_eq!(all.topics[0].partitions[0].adding_replicas, [1]);
    assert_eq!(all.topics[0].partitions[0].removing_replicas, [3]);
    request.topics = Some(Vec::new());
    assert!(client.call(&request, 0).await.topics.is_empty());
}

#[tokio::test]
async fn preferred_leaders_are_elected_and_unclean_elections_rejected() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    for (version, election_type, expected) in [
        (0, 0, [ErrorCode::None, ErrorCode::ElectionNotNeeded]),
        (2, 0, [ErrorCode::None, ErrorCode::ElectionNotNeeded]),
        (2, 1, [ErrorCode::InvalidRequest; 2]),
        (2, 9, [ErrorCode::InvalidRequest; 2]),
    ] {
        let mut topic = k::elect_leaders_request::TopicPartitions::default();
        topic.topic = "t".into();
        topic.partitions = vec![0, 1];
        let mut request = k::ElectLeadersRequest::default();
        request.election_type = election_type;
        request.topic_partitions = Some(vec![topic]);
        request.timeout_ms = 10_000;
        let response = client.call(&request, version).await;
        let results = &response.replica_election_results[0].partition_result;
        let codes: Vec<i16> = results.iter().map(|result| result.error_code).collect();
        assert_eq!(codes, expected.map(ErrorCode::code), "version {version}");
        assert_eq!(response.error_code != 0, election_type == 9);
    }
    let mut request = k::UnregisterBrokerRequest::default();
    for (broker_id, expected) in [
        (9, ErrorCode::BrokerIdNotRegistered),
        (1, ErrorCode::InvalidRequest),
    ] {
        request.broker_id = broker_id;
        let response = client.call(&request, 0).await;
        assert_eq!(response.error_code, expected.code());
    }
}

#[tokio::test]
async fn every_broker_reports_its_log_dir_and_an_unreachable_one_an_error() {
    let mut cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut topic = k::describe_log_dirs_request::DescribableLogDirTopic::default();
    topic.topic = "t".into();
    topic.partitions = vec![1];
    let mut named = k::DescribeLogDirsRequest::default();
    named.topics = Some(vec![topic.clone()]);
    topic.partitions = vec![0];
    let mut other = k::DescribeLogDirsRequest::default();
    other.topics = Some(vec![topic]);
    let mut all = k::DescribeLogDirsRequest::default();
    all.topics = None;
    for version in 1..=4 {
        for (request, found) in [(&all, 1), (&named, 1), (&other, 0)] {
            let response = client.call(request, version).await;
            assert_eq!(response.results.len(), 3);
            for result in &response.results {
                assert_eq!((result.error_code, &*result.log_dir), (0, "/data"));
                assert_eq!(result.topics.len(), found, "version {version}");
            }
        }
    }
    let response = client.call(&all, 4).await;
    let topic = &response.results[0].topics[0];
    let partition = &topic.partitions[0];
    assert_eq!(&*topic.name, "t");
    assert_eq!(
        (partition.partition_index, partition.partition_size),
        (1, 70)
    );
    drop(cluster.brokers.pop());
    let storage_error = ErrorCode::KafkaStorageError.code();
    until("the stopped broker has an error", async || {
        let response = client.call(&all, 4).await;
        let codes = response.results.iter().map(|result| result.error_code);
        let mut codes: Vec<i16> = codes.collect();
        codes.sort_unstable();
        codes == [0, 0, storage_error]
    })
    .await;
}

#[tokio::test]
async fn a_replica_can_only_be_put_into_its_brokers_folder() {
    use k::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
    let mut cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let mut code = async |path: &str, name: &str, partition: i32, version: i16| {
        let topic = message!(AlterReplicaLogDirTopic {
            name: name.to_owned().into(),
            partitions: vec![partition],
        });
        let dir = message!(AlterReplicaLogDir {
            path: path.to_owned().into(),
            topics: vec![topic],
        });
        let request = message!(k::AlterReplicaLogDirsRequest { dirs: vec![dir] });
        client.call(&request, version).await.results[0].partitions[0].error_code
    };
    for version in 1..=2 {
        for (path, name, partition, expected) in [
            ("/data", "t", 1, ErrorCode::None),
            ("/other", "t", 1, ErrorCode::LogDirNotFound),
            ("/data", "t", 99, ErrorCode::ReplicaNotAvailable),
            ("/data", "none", 0, ErrorCode::ReplicaNotAvailable),
        ] {
            let found = code(path, name, partition, version).await;
            assert_eq!(found, expected.code(), "{path} {name} {partition}");
        }
    }
    cluster.brokers.clear();
    until("the folders of stopped brokers are unknown", async || {
        code("/data", "t", 1, 2).await == ErrorCode::KafkaStorageError.code()
    })
    .await;
}

#[tokio::test]
async fn the_controllers_are_described_in_every_version() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let request = |topic: &str, partition: i32| {
        let mut named = k::describe_quorum_request::PartitionData::default();
        named.partition_index = partition;
        let mut data = k::describe_quorum_request::TopicData::default();
        data.topic_name = topic.into();
        data.partitions = vec![named];
        let mut request = k::DescribeQuorumRequest::default();
        request.topics = vec![data];
        request
    };
    for version in 0..=2 {
        let metadata = request("__cluster_metadata", 0);
        let response = client.call(&metadata, version).await;
        assert_eq!(response.error_code, 0);
        let partition = &response.topics[0].partitions[0];
        let seen = (
            partition.leader_id,
            partition.leader_epoch,
            partition.high_watermark,
        );
        assert_eq!(seen, (1, 7, 40), "version {version}");
        let state = |r: &k::describe_quorum_response::ReplicaState| {
            let times = (r.last_fetch_timestamp, r.last_caught_up_timestamp);
            let has_disk = r.replica_directory_id.to_bytes() == [r.replica_id as u8; 16];
            (r.replica_id, r.log_end_offset, times, has_disk)
        };
        let voters: Vec<_> = partition.current_voters.iter().map(state).collect();
        let times = if version >= 1 { (2000, 1000) } else { (-1, -1) };
        let has_disk = version >= 2;
        let expected = [(1, 42, times, has_disk), (2, -1, (-1, -1), has_disk)];
        assert_eq!(voters, expected, "version {version}");
        assert_eq!(state(&partition.observers[0]), (3, 5, times, has_disk));
        assert_eq!(response.nodes.len(), if version >= 2 { 1 } else { 0 });
        for other in [request("__cluster_metadata", 1), request("t", 0)] {
            let refused = client.call(&other, version).await;
            let code = refused.topics[0].partitions[0].error_code;
            assert_eq!(code, ErrorCode::UnknownTopicOrPartition.code());
        }
    }
}

#[tokio::test]
async fn a_feature_update_of_an_unknown_type_is_refused() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.client(0).await;
    let invalid = ErrorCode::InvalidUpdateVersion.code();
    for version in 1..=2 {
        for (upgrade_type, expected) in [(0, invalid), (1, 0), (3, 0), (4, invalid)] {
            let mut update = k::update_features_request::FeatureUpdateKey::default();
            update.feature = "transaction.version".into();
            update.max_version_level = 2;
            update.upgrade_type = upgrade_type;
            let mut request = k::UpdateFeaturesRequest::default();
            request.feature_updates = vec![update];
            let code = client.call(&request, version).await.error_code;
            assert_eq!(code, expected, "type {upgrade_type} in version {version}");
        }
    }
}
