//! Tests of deletion on request: what is reported as deleted is gone from the log, and what is in use stays.

use chronik_proto::v1;
use chronik_proto::v1::groups_server::Groups;
use tonic::Request;

use super::*;
use crate::coordinator::memory_log::Fault;
use crate::rpc::groups::GroupsService;

#[tokio::test]
async fn a_group_is_deleted_with_its_offsets_once_it_has_no_members() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let who = reader(&coordinator, "consumer").await;
    let commits = (0..2_500).map(|at| commit("read", at, 1)).collect();
    commit_all(&coordinator, "g", &who, commits).await;
    let delete = async |group: &str| within(coordinator.delete_group(group)).await;
    assert_eq!(delete("g").await, Err(GroupError::NonEmptyGroup));
    assert_eq!(delete("nobody").await, Err(GroupError::UnknownGroup));
    leave(&coordinator, who).await;
    assert_eq!(delete("g").await, Ok(()));
    assert_eq!(coordinator.describe("g"), Err(GroupError::UnknownGroup));
    assert_eq!(delete("g").await, Err(GroupError::UnknownGroup));
    let next = broker.fail_over(2).await;
    assert_eq!(next.get().list(), Ok(vec![]));
}

#[tokio::test]
async fn a_deletion_includes_commits_that_are_waiting_for_the_log() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    commit_one(&coordinator, 1).await.unwrap();
    broker.log.hold_appends();
    let late = vec![commit("late", 0, 1)];
    let who = outside();
    let (committed_late, deleted, ()) = tokio::join!(
        within(coordinator.commit("g", &who, late, None)),
        within(coordinator.delete_group("g")),
        async {
            tokio::task::yield_now().await;
            broker.log.release_appends();
        }
    );
    assert_eq!((committed_late, deleted), (Ok(vec![Ok(())]), Ok(())));
    assert_eq!(committed(&coordinator, "g"), vec![]);
    let next = broker.fail_over(2).await;
    assert_eq!(next.get().list(), Ok(vec![]));
}

#[tokio::test]
async fn a_deletion_with_an_unknown_outcome_is_an_error() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    commit_one(&coordinator, 1).await.unwrap();
    broker.log.fail_next(Fault::UnknownLost);
    let deleted = within(coordinator.delete_group("g")).await;
    assert_eq!(deleted, Err(GroupError::TimedOut));
    broker.lead_again(2).await;
    assert_eq!(committed(&coordinator, "g").len(), 1);
    assert_eq!(within(coordinator.delete_group("g")).await, Ok(()));
}

#[tokio::test]
async fn offsets_of_topics_that_members_read_are_not_deleted() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let who = reader(&coordinator, "consumer").await;
    let commits = vec![
        commit("left", 0, 1),
        commit("left", 1, 1),
        commit("read", 0, 2),
    ];
    commit_all(&coordinator, "g", &who, commits).await;
    let named = [
        ("left".to_owned(), vec![0, 7]),
        ("read".to_owned(), vec![0]),
    ];
    let outcomes = within(coordinator.delete_offsets("g", &named)).await;
    let in_use = Err(GroupError::SubscribedToTopic);
    assert_eq!(outcomes, Ok(vec![Ok(()), Ok(()), in_use]));
    let left = vec![("left".to_owned(), 1, 1), ("read".to_owned(), 0, 2)];
    assert_eq!(committed(&coordinator, "g"), left);
    leave(&coordinator, who).await;
    let outcomes = within(coordinator.delete_offsets("g", &named)).await;
    assert_eq!(outcomes, Ok(vec![Ok(()); 3]));
    let next = broker.fail_over(2).await;
    assert_eq!(committed(&next.get(), "g"), vec![("left".to_owned(), 1, 1)]);
    let unknown = within(next.get().delete_offsets("nobody", &named)).await;
    assert_eq!(unknown, Err(GroupError::UnknownGroup));
}

#[tokio::test]
async fn a_group_without_subscriptions_keeps_its_offsets_while_it_has_members() {
    let broker = Broker::leading(config()).await;
    reader(&broker.get(), "connect").await;
    let named = [("left".to_owned(), vec![0])];
    let outcomes = within(broker.get().delete_offsets("g", &named)).await;
    assert_eq!(outcomes, Err(GroupError::NonEmptyGroup));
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
