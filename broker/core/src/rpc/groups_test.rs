//! Tests of the group coordinator through its gRPC service, as gateways use it.

use bytes::Bytes;
use chronik_broker_testing::wait::within;
use chronik_coordinator::testing::groups::{Broker, GROUP, commit_one, config};
use chronik_proto::v1;
use chronik_proto::v1::assigned_groups_server::AssignedGroups;
use chronik_proto::v1::groups_server::Groups;
use chronik_types::id::RaftGroupId;
use tonic::{Request, Response, Status};

use crate::rpc::assigned_groups::AssignedGroupsService;
use crate::rpc::groups::GroupsService;

/// The response to a call of the gRPC service.
async fn response<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> T {
    within(call).await.unwrap().into_inner()
}

#[tokio::test]
async fn the_service_maps_requests_and_errors() {
    let broker = Broker::leading(config()).await;
    let service = GroupsService::new(broker.coordinators.clone());
    let request = v1::JoinGroupRequest {
        raft_group_id: GROUP.0,
        consumer_group: "g".to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![v1::GroupProtocol {
            name: "range".to_owned(),
            metadata: Bytes::new(),
        }],
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        require_known_member_id: true,
        ..Default::default()
    };
    let join = async |request: v1::JoinGroupRequest| {
        response(service.join_group(Request::new(request))).await
    };
    let first = join(request.clone()).await;
    assert_eq!(first.error(), v1::GroupError::MemberIdRequired);
    assert!(
        first.member_id.starts_with("client-"),
        "{}",
        first.member_id
    );
    let known = v1::JoinGroupRequest {
        member_id: first.member_id.clone(),
        ..request.clone()
    };
    let joined = join(known).await;
    assert_eq!(
        (joined.error(), joined.generation),
        (v1::GroupError::None, 1)
    );
    let error_with = async |change: fn(&mut v1::JoinGroupRequest)| {
        let mut changed = request.clone();
        change(&mut changed);
        join(changed).await.error()
    };
    let elsewhere = error_with(|join| join.raft_group_id = 99).await;
    assert_eq!(elsewhere, v1::GroupError::NotCoordinator);
    let hasty = error_with(|join| join.session_timeout_ms = 1).await;
    assert_eq!(hasty, v1::GroupError::InvalidSessionTimeout);
    let nameless = error_with(|join| join.consumer_group.clear()).await;
    assert_eq!(nameless, v1::GroupError::InvalidGroup);
    let wordy = error_with(|join| join.client_id = "x".repeat(40_000)).await;
    assert_eq!(wordy, v1::GroupError::MetadataTooLarge);

    let offset = |partition, metadata: &str| v1::OffsetToCommit {
        topic: "t".to_owned(),
        partition,
        offset: 5,
        leader_epoch: 1,
        metadata: metadata.to_owned(),
        ..Default::default()
    };
    // During the rebalance, every offset of a commit is rejected.
    let commit = v1::CommitOffsetsRequest {
        raft_group_id: GROUP.0,
        consumer_group: "g".to_owned(),
        generation: 1,
        member_id: first.member_id.clone(),
        offsets: vec![offset(0, ""), offset(1, &"x".repeat(4_097))],
        retention_ms: -1,
        ..Default::default()
    };
    let results = |commit: v1::CommitOffsetsRequest| async {
        let committed = response(service.commit_offsets(Request::new(commit))).await;
        let errors = committed.results.iter().map(|result| result.error());
        errors.collect::<Vec<_>>()
    };
    assert_eq!(
        results(commit.clone()).await,
        vec![v1::GroupError::RebalanceInProgress; 2]
    );
    let sync = v1::SyncGroupRequest {
        raft_group_id: GROUP.0,
        consumer_group: "g".to_owned(),
        generation: 1,
        member_id: first.member_id.clone(),
        assignments: vec![v1::MemberAssignment {
            member_id: first.member_id.clone(),
            assignment: Bytes::from_static(b"p0"),
        }],
        ..Default::default()
    };
    let synced = response(service.sync_group(Request::new(sync))).await;
    assert_eq!(
        (synced.error(), &synced.assignment[..]),
        (v1::GroupError::None, &b"p0"[..])
    );
    let outcomes = results(commit).await;
    assert_eq!(
        outcomes,
        vec![v1::GroupError::None, v1::GroupError::MetadataTooLarge]
    );

    let fetch = v1::FetchOffsetsRequest {
        groups: vec![v1::GroupOffsetsRequest {
            raft_group_id: GROUP.0,
            consumer_group: "g".to_owned(),
            topics: vec![v1::TopicPartitions {
                topic: "t".to_owned(),
                partitions: vec![0, 1],
            }],
            ..Default::default()
        }],
        require_stable: true,
        knows_unstable: true,
    };
    let fetched = response(service.fetch_offsets(Request::new(fetch))).await;
    let offsets: Vec<_> = fetched.groups[0].offsets.iter().map(|o| o.offset).collect();
    assert_eq!(offsets, vec![5, -1]);
    let listed = response(service.list_groups(Request::new(v1::ListGroupsRequest {}))).await;
    assert_eq!(
        (listed.error(), listed.groups[0].state.as_str()),
        (v1::GroupError::None, "Stable")
    );
    let refs = ["g", "nobody"].map(|name| v1::GroupRef {
        raft_group_id: GROUP.0,
        consumer_group: name.to_owned(),
    });
    let describe = v1::DescribeGroupsRequest {
        groups: refs.to_vec(),
    };
    let described = response(service.describe_groups(Request::new(describe))).await;
    assert_eq!(described.groups[0].members[0].assignment, &b"p0"[..]);
    assert_eq!(described.groups[1].error(), v1::GroupError::UnknownGroup);
    assert_eq!(described.groups[1].state, "Dead");
    within(broker.coordinators.shutdown()).await;
}

#[tokio::test]
async fn a_late_restore_replaces_no_offset() {
    let broker = Broker::leading(config()).await;
    commit_one(&broker.get(), 9).await.unwrap();
    let saved = [0, 1].map(|partition| v1::OffsetToCommit {
        topic: "t".to_owned(),
        partition,
        offset: 5,
        ..Default::default()
    });
    let restore = v1::CommitOffsetsRequest {
        raft_group_id: GROUP.0,
        consumer_group: "g".to_owned(),
        generation: -1,
        offsets: saved.to_vec(),
        keeps_present: true,
        ..Default::default()
    };
    let service = GroupsService::new(broker.coordinators.clone());
    let results = response(service.commit_offsets(Request::new(restore)))
        .await
        .results;
    assert_eq!(
        Vec::from_iter(results.iter().map(|one| one.error())),
        [v1::GroupError::None; 2]
    );
    let offsets = broker.get().offsets("g", None).unwrap().into_iter();
    assert_eq!(
        Vec::from_iter(offsets.map(|one| one.value.unwrap().offset)),
        [9, 5]
    );

    let shares = AssignedGroupsService(broker.coordinators.clone());
    let group = v1::GroupRef {
        raft_group_id: GROUP.0,
        consumer_group: "queue".to_owned(),
    };
    for (partitions, start_offset, keeps_present) in [(0..1, 9, false), (0..2, 5, true)] {
        let offsets = partitions.map(|partition| v1::ShareOffset {
            topic_id: vec![1; 16].into(),
            partition,
            start_offset,
            ..Default::default()
        });
        let request = v1::AlterShareOffsetsRequest {
            group: Some(group.clone()),
            offsets: offsets.collect(),
            keeps_present,
        };
        let altered = response(shares.alter_share_offsets(Request::new(request))).await;
        assert_eq!(altered.error(), v1::GroupError::None);
    }
    let offsets = response(shares.describe_share_offsets(Request::new(group)))
        .await
        .offsets;
    assert_eq!(
        Vec::from_iter(offsets.iter().map(|one| one.start_offset)),
        [9, 5]
    );
    within(broker.coordinators.shutdown()).await;
}

#[tokio::test]
async fn the_service_reports_every_group_and_partition() {
    let broker = Broker::leading(config()).await;
    commit_one(&broker.get(), 1).await.unwrap();
    let service = GroupsService::new(broker.coordinators.clone());
    let named = |raft_group_id: RaftGroupId, group: &str| v1::GroupRef {
        raft_group_id: raft_group_id.0,
        consumer_group: group.to_owned(),
    };
    let offsets = v1::DeleteOffsetsRequest {
        raft_group_id: GROUP.0,
        consumer_group: "g".to_owned(),
        topics: vec![v1::TopicPartitions {
            topic: "t".to_owned(),
            partitions: vec![3, 0],
        }],
    };
    let deleted = response(service.delete_offsets(Request::new(offsets))).await;
    let partitions: Vec<_> = deleted
        .results
        .iter()
        .map(|r| (r.partition, r.error))
        .collect();
    assert_eq!((deleted.error, partitions), (0, vec![(3, 0), (0, 0)]));
    commit_one(&broker.get(), 2).await.unwrap();
    let groups = vec![
        named(RaftGroupId(99), "g"),
        named(GROUP, "nobody"),
        named(GROUP, "g"),
    ];
    let request = Request::new(v1::DeleteGroupsRequest { groups });
    let deleted = response(service.delete_groups(request)).await;
    let errors: Vec<_> = deleted.groups.iter().map(|g| g.error()).collect();
    let expected = [
        v1::GroupError::NotCoordinator,
        v1::GroupError::UnknownGroup,
        v1::GroupError::None,
    ];
    assert_eq!(errors, expected);
}
