//! Tests of commits, leaves and expiry: an acknowledged change is in the log, and a write with an unknown outcome is
//! visible once the log has it.

use tokio::task::JoinSet;

use super::*;
use crate::consumer_group::cluster_view::{image_after, image_with_topics};
use crate::testing::memory_log::Fault;

#[tokio::test]
async fn a_commit_with_an_unknown_outcome_is_visible_once_the_log_has_it() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    commit_one(&coordinator, 1).await.unwrap();
    broker.log.fail_next(Fault::UnknownAppended);
    let commits = vec![commit("other", 0, 2)];
    let outcome = within(coordinator.commit("g", &outside(), commits, None)).await;
    assert_eq!(outcome, Err(GroupError::TimedOut));
    broker.lead_again(2).await;
    broker.log.fail_next(Fault::UnknownLost);
    assert_eq!(commit_one(&coordinator, 3).await, Err(GroupError::TimedOut));
    broker.lead_again(3).await;
    broker.log.fail_next(Fault::Refused);
    assert_eq!(commit_one(&coordinator, 4).await, Err(GroupError::TimedOut));
    broker.wait_until_leading().await;
    // Only the first one is in the log.
    let other = ("other".to_owned(), 0, 2);
    assert_eq!(
        committed(&coordinator, "g"),
        vec![other.clone(), ("t".to_owned(), 0, 1)]
    );

    commit_one(&coordinator, 5).await.unwrap();
    let now = committed(&coordinator, "g");
    assert_eq!(now, vec![other, ("t".to_owned(), 0, 5)]);
    let next = broker.fail_over(4).await;
    assert_eq!(committed(&next.get(), "g"), now);
}

#[tokio::test]
async fn commits_wait_while_the_queue_is_full() {
    let config = GroupConfig {
        write_queue_max_bytes: 2_000,
        ..config()
    };
    let broker = Broker::leading(config).await;
    let coordinator = broker.get();
    broker.log.hold_appends();
    let mut clients = JoinSet::new();
    for n in 0..100 {
        let coordinator = coordinator.clone();
        clients.spawn(async move {
            let commits = vec![OffsetCommit {
                metadata: "x".repeat(100),
                ..commit("t", n, 1)
            }];
            coordinator.commit("g", &outside(), commits, None).await
        });
    }
    until("records wait for the log", || {
        committed(&coordinator, "g").len() > 5
    })
    .await;
    broker.log.release_appends();
    let outcomes = within(clients.join_all()).await;
    assert!(outcomes.iter().all(|outcome| *outcome == Ok(vec![Ok(())])));
    // What was queued is written together.
    let largest = broker.log.batches().iter().map(Bytes::len).max().unwrap();
    assert!(largest < 4_000, "{largest} bytes were queued");
}

#[tokio::test]
async fn an_append_that_never_ends_has_an_unknown_outcome() {
    let config = GroupConfig {
        write_timeout_ms: 100,
        ..config()
    };
    let broker = Broker::leading(config).await;
    broker.log.hold_appends();
    let outcome = commit_one(&broker.get(), 1).await;
    assert_eq!(outcome, Err(GroupError::TimedOut));
    broker.log.release_appends();
    commit_one(&broker.get(), 2).await.unwrap();
}

#[tokio::test]
async fn a_dropped_call_leaves_a_member_that_times_out() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let short = ClassicJoinRequest {
        session_timeout: Duration::from_millis(60),
        ..join("", "a")
    };
    let joined = within(coordinator.join("g", short.clone())).await.unwrap();
    // The caller of sync gives up while the log is slow.
    broker.log.hold_appends();
    let sync = ClassicSyncRequest {
        generation: joined.generation,
        member_id: joined.member_id,
        assignments: vec![("a".to_owned(), Bytes::from_static(b"p0"))],
        ..ClassicSyncRequest::default()
    };
    let call = tokio::time::timeout(Duration::from_millis(20), coordinator.sync("g", sync)).await;
    assert!(call.is_err());
    broker.log.release_appends();
    until("the group is empty", || {
        coordinator.describe("g").is_ok_and(|g| g.state == "Empty")
    })
    .await;
    let next = broker.fail_over(2).await;
    until("the next leader loads an empty group", || {
        next.get().describe("g").is_ok_and(|g| g.state == "Empty")
    })
    .await;
}

#[tokio::test]
async fn the_last_leave_is_in_the_log_before_its_answer() {
    let broker = Broker::leading(config()).await;
    let (joined, _) = within(member(broker.get(), "a".to_owned())).await;
    let leaving = [leaving_member(&joined.member_id), leaving_member("nobody")];
    let outcomes = within(broker.get().leave("g", &leaving)).await.unwrap();
    assert_eq!(outcomes, vec![Ok(()), Err(GroupError::UnknownMember)]);
    let next = broker.fail_over(2).await;
    let group = next.get().describe("g").unwrap();
    assert_eq!((group.state, group.members.len()), ("Empty", 0));
}

#[tokio::test]
async fn old_offsets_and_empty_groups_expire_from_memory_and_log() {
    let broker = Broker::leading(short_retention()).await;
    let coordinator = broker.get();
    let (joined, _) = within(member(coordinator.clone(), "a".to_owned())).await;
    let who = membership(&joined);
    commit_all(&coordinator, "g", &who, vec![commit("t", 0, 1)]).await;
    for (group, retention_ms) in [
        ("chronik-resend.g", None),
        ("aged", None),
        ("simple", Some(60_000)),
    ] {
        let commits = vec![commit("t", 0, 1)];
        within(coordinator.commit(group, &outside(), commits, retention_ms))
            .await
            .unwrap();
    }
    // A group in use keeps its offsets while those of unused groups expire.
    until_expired(&coordinator, "aged").await;
    assert_eq!(committed(&coordinator, "g").len(), 1);
    leave(&coordinator, who).await;
    until_expired(&coordinator, "g").await;
    assert_eq!(committed(&coordinator, "g"), vec![]);
    let next = broker.fail_over(2).await;
    let listed = next.get().list().unwrap();
    assert_eq!(listed.len(), 2, "{listed:?}");
    assert_eq!(committed(&next.get(), "chronik-resend.g").len(), 1);
    assert_eq!(
        committed(&next.get(), "simple"),
        vec![("t".to_owned(), 0, 1)]
    );
}

#[tokio::test]
async fn offsets_of_topics_without_subscribers_expire_in_a_live_group() {
    let broker = Broker::leading(short_retention()).await;
    let coordinator = broker.get();
    let who = reader(&coordinator, "consumer").await;
    let commits = vec![commit("left", 0, 1), commit("read", 0, 2)];
    commit_all(&coordinator, "g", &who, commits).await;
    until("an offset expires", || {
        committed(&coordinator, "g").len() < 2
    })
    .await;
    let kept = vec![("read".to_owned(), 0, 2)];
    assert_eq!(committed(&coordinator, "g"), kept);
    let next = broker.fail_over(2).await;
    assert_eq!(committed(&next.get(), "g"), kept);
    assert_eq!(next.get().describe("g").unwrap().members.len(), 1);
}

#[tokio::test]
async fn offsets_of_a_deleted_topic_are_removed_and_those_of_its_successor_stay() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let with_id = |partition, id| OffsetCommit {
        topic_id: Uuid::from_u128(id),
        ..commit("t", partition, 1)
    };
    let commits = vec![
        commit("t", 0, 1),
        with_id(1, 11),
        with_id(2, 22),
        commit("u", 0, 1),
    ];
    commit_all(&coordinator, "g", &outside(), commits).await;
    let first = Arc::new(image_with_topics(&[("t", 11, 3)]));
    let recreated = Arc::new(image_after(&first, &[("t", 22, 3)]));
    broker.coordinators.update_view(&first);
    broker.coordinators.update_view(&recreated);
    until("two offsets are left", || {
        committed(&coordinator, "g").len() == 2
    })
    .await;
    let left = vec![("t".to_owned(), 2, 1), ("u".to_owned(), 0, 1)];
    assert_eq!(committed(&coordinator, "g"), left);
    let next = broker.fail_over(2).await;
    assert_eq!(committed(&next.get(), "g"), left);
}

#[tokio::test]
async fn offsets_of_a_topic_that_was_deleted_during_a_failover_are_removed() {
    let broker = Broker::leading(config()).await;
    commit_one(&broker.get(), 1).await.unwrap();
    broker.log.follow();
    let next = Broker::start(broker.log.replica(), config());
    let first = Arc::new(image_with_topics(&[("t", 11, 1)]));
    let deleted = Arc::new(image_after(&first, &[]));
    next.coordinators.update_view(&first);
    next.coordinators.update_view(&deleted);
    next.lead(2).await;
    until("the offset is removed", || {
        committed(&next.get(), "g").is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_large_commit_goes_in_several_batches_below_the_size_limit() {
    let broker = Broker::leading(config()).await;
    let commits: Vec<_> = (0..2_000)
        .map(|n| OffsetCommit {
            metadata: "x".repeat(900),
            ..commit("topic", n, i64::from(n))
        })
        .collect();
    let outcomes = commit_all(&broker.get(), "g", &outside(), commits).await;
    assert!(outcomes.iter().all(Result::is_ok));
    let batches = broker.log.batches();
    assert!(batches.len() >= 2 && batches.iter().all(|batch| batch.len() < 1_048_588));
    let next = broker.fail_over(2).await;
    assert_eq!(committed(&next.get(), "g").len(), 2_000);
}

#[tokio::test]
async fn requests_whose_cost_is_a_product_of_their_parts_are_refused() {
    let broker = Broker::leading(config()).await;
    let coordinator = broker.get();
    let commits = vec![commit("t", 0, 1); 1_000];
    let refused = within(coordinator.commit(&"g".repeat(30_000), &outside(), commits, None)).await;
    assert_eq!(refused, Err(GroupError::MetadataTooLarge));
    let mut request = join("", "a");
    request.protocols = (0..33).map(|n| (n.to_string(), Bytes::new())).collect();
    let refused = within(coordinator.join("g", request)).await.unwrap_err();
    assert!(matches!(refused.error, GroupError::InvalidRequest(_)));
    assert_eq!(broker.log.round_count(), 0);
}
