//! Tests of leader changes, of the records written around them, and of the confirmation of a leader.

use chronik_types::id::BrokerId;

use super::*;

#[tokio::test]
async fn a_follower_refuses_requests_and_names_the_leader() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.wait_for_leadership(1, |l| l.leader.is_some()).await;
    let refused = cluster
        .produce(1, value("a"), RequiredAcks::All, LIMIT)
        .await;
    let Err(AppendError::NotLeader { leader: Some(hint) }) = refused else {
        panic!("{refused:?}")
    };
    assert_eq!(hint.broker_id, BrokerId(1));
    let refused = cluster.replica(1).read(fetch(0)).await.unwrap_err();
    assert!(
        matches!(refused, ReplicaReadError::NotLeader { leader: Some(h) } if h == hint),
        "{refused}"
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn an_internal_append_is_refused_in_a_later_leader_epoch() {
    let mut cluster = Cluster::start(3, 2).await;
    let epoch = cluster.replica(0).watch_leadership().borrow().leader_epoch;
    let records = || Bytes::from(value("decision"));
    let appended = cluster
        .replica(0)
        .append_transactional(epoch, records(), None)
        .await;
    assert_eq!(appended, Ok(Offset(0)));
    cluster.wait_for_followers(0).await;
    cluster.elect(1).await;
    cluster.wait_for_leadership(0, |l| !l.is_leader).await;
    cluster.wait_for_followers(1).await;
    cluster.elect(0).await;
    let now = cluster.replica(0).watch_leadership().borrow().leader_epoch;
    assert!(now > epoch);
    let refused = cluster
        .replica(0)
        .append_transactional(epoch, records(), None)
        .await;
    assert!(
        matches!(refused, Err(AppendError::NotLeader { .. })),
        "{refused:?}"
    );
    let appended = cluster
        .replica(0)
        .append_transactional(now, records(), None)
        .await;
    assert_eq!(appended, Ok(Offset(1)));
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_new_leader_goes_on_where_the_old_one_was_cut_off() {
    let mut cluster = Cluster::start(3, 2).await;
    assert_eq!(cluster.ack(0, value("a")).await, 0);
    // Every follower must have the record, so that replica 1 can win the election.
    cluster.wait_for_followers(0).await;
    cluster.router.cut(cluster.nodes[0].id);
    // The old leader appends the record but cannot commit it.
    let lost = cluster
        .produce(0, value("lost"), RequiredAcks::All, SHORT)
        .await;
    assert_eq!(lost, Err(AppendError::TimedOut));
    cluster.elect(1).await;
    assert_eq!(cluster.ack(1, value("b")).await, 1);
    cluster.router.heal();
    let leader = cluster.replica(1);
    cluster.wait_for_watermark(0, 2).await;
    let expected = contents(&cluster.read_all(1).await);
    assert_eq!(contents(&cluster.read_all(0).await), expected);
    let epochs: Vec<i32> = expected.iter().map(|c| c.1).collect();
    assert!(epochs[0] < epochs[1], "{epochs:?}");

    // A client that read "a" in the first epoch learns where that epoch ended.
    let end = leader.epoch_end_offset(LeaderEpoch(-1), LeaderEpoch(epochs[0]));
    assert_eq!(end.unwrap().unwrap().end_offset, Offset(1));
    let request = ReadRequest {
        last_fetched_epoch: LeaderEpoch(epochs[0]),
        ..fetch(2)
    };
    let diverging = leader.read(request).await.unwrap().diverging.unwrap();
    assert_eq!(diverging.end_offset, Offset(1));
    let request = ReadRequest {
        current_leader_epoch: LeaderEpoch(epochs[0]),
        ..fetch(0)
    };
    let fenced = leader.read(request).await;
    assert!(
        matches!(fenced, Err(ReplicaReadError::FencedLeaderEpoch { .. })),
        "{fenced:?}"
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn answers_to_earlier_appends_do_not_confirm_a_leader() {
    let mut cluster = Cluster::start(3, 2).await;
    let leader = cluster.replica(0);
    let epoch = leader.watch_leadership().borrow().leader_epoch;
    let confirmed = async || leader.confirm_leadership(epoch).await.then_some(());
    crate::testing::wait::wait_for("the leader is confirmed", confirmed).await;
    assert!(!leader.confirm_leadership(LeaderEpoch(epoch.0 + 1)).await);
    cluster.wait_for_followers(0).await;
    let delayed = cluster.router.append_responses().write_owned().await;
    let question = async {
        let has_record = |n| cluster.replica(n).log().log_end_offset().0 == 1;
        crate::testing::wait::until("both followers have the record", || {
            has_record(1) && has_record(2)
        })
        .await;
        cluster.router.lose_heartbeats();
        // The question is asked first.
        tokio::join!(biased; leader.confirm_leadership(epoch), async { drop(delayed) }).0
    };
    assert_eq!(
        tokio::join!(cluster.ack(0, value("a")), question),
        (0, false)
    );
    cluster.stop_all().await;
}
