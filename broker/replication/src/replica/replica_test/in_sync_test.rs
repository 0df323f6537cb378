//! Tests of how many replicas a write needs: a majority, and as many in-sync replicas as its acks require.

use chronik_storage::producer_state::ProducerError;
use chronik_types::id::BrokerId;

use super::*;
use crate::replica::raft::engine::PartitionRaft;
use crate::testing::wait::{until, within};
use crate::timing::RaftTiming;

#[tokio::test]
async fn without_a_majority_writes_time_out_and_keep_their_order() {
    let mut cluster = Cluster::start_with_long_lease(3, 1).await;
    assert_eq!(cluster.ack(0, value("a")).await, 0);
    cluster.router.cut(cluster.nodes[0].id);
    // acks=1 needs the leader's disk only.
    let on_disk = cluster
        .produce(0, value("b"), RequiredAcks::Leader, LIMIT)
        .await;
    assert_eq!(on_disk.unwrap().base_offset, Offset(1));
    // Not committed, so not visible.
    assert_eq!(cluster.replica(0).high_watermark(), Offset(1));
    let read = cluster.replica(0).read(fetch(1)).await;
    assert!(read.unwrap().records.is_empty());

    const COUNT: usize = 50;
    let deadline = Instant::now() + SHORT;
    let enqueue = |number| {
        let item = item(
            value(&format!("waits {number}")),
            RequiredAcks::All,
            deadline,
        );
        cluster.replica(0).enqueue(item).unwrap()
    };
    let waiting: Vec<_> = (0..COUNT).map(enqueue).collect();
    for future in waiting {
        assert_eq!(
            future.await_with_deadline(deadline).await,
            Err(AppendError::TimedOut)
        );
    }

    // Once there is a quorum again, all of them are committed in order, before later records.
    cluster.heal();
    let last = 2 + COUNT as i64;
    assert_eq!(cluster.ack(0, value("c")).await, last);
    let stored = contents(&cluster.read_all(0).await);
    let stored = stored[2..2 + COUNT].iter().map(|(_, _, body)| body.clone());
    let sent = (0..COUNT).map(|number| value(&format!("waits {number}"))[17..].to_vec());
    assert!(stored.eq(sent));
    cluster.stop_all().await;
}

#[tokio::test]
async fn without_a_lease_acks_1_waits_for_the_commit() {
    let mut cluster = Cluster::start(3, 1).await;
    let leader = cluster.replica(0).clone();
    cluster.router.cut(cluster.nodes[0].id);
    let (deadline, durable) = (Instant::now() + LIMIT, leader.log().durable_index());
    let item = item(value("a"), RequiredAcks::Leader, deadline);
    let mut response = leader.enqueue(item).unwrap();
    let is_reported =
        |raft: &PartitionRaft| raft.is_durable() && leader.log().durable_index() > durable;
    let reported = (leader.engine()).wait_for(|raft| is_reported(raft).then_some(()));
    within(reported).await.unwrap();
    assert!(futures::poll!(&mut response).is_pending());
    cluster.heal();
    assert_eq!(
        response
            .await_with_deadline(deadline)
            .await
            .unwrap()
            .base_offset,
        Offset(0)
    );
    assert_eq!(leader.high_watermark(), Offset(1));
    cluster.stop_all().await;
}

/// They may have elected another leader while they did not hear this one.
#[tokio::test]
async fn followers_whose_sessions_have_failed_give_no_lease_until_they_accept_an_append() {
    let patient = RaftTiming {
        commit_stall_timeout: LIMIT,
        ..RaftTiming::default()
    };
    let mut cluster = Cluster::start_with(3, 1, patient).await;
    let leader = cluster.replica(0).clone();
    let deadline = Instant::now() + LIMIT;
    let enqueue = || leader.enqueue(item(value("a"), RequiredAcks::Leader, deadline));
    let lines = [1, 2].map(|n| cluster.router.line_to(cluster.nodes[n].id.broker_id));
    cluster.router.cut(cluster.nodes[0].id);
    drop(enqueue().unwrap());
    let have_failed = || lines.iter().all(|line| line.session_count() == 0);
    until("the sessions fail", have_failed).await;
    let delayed = cluster.router.append_responses().write_owned().await;
    cluster.heal();
    let mut response = enqueue().unwrap();
    let is_reported =
        |raft: &PartitionRaft| raft.is_durable() && leader.log().log_end_offset().0 == 2;
    let reported = (leader.engine()).wait_for(|raft| is_reported(raft).then_some(()));
    within(reported).await.unwrap();
    assert!(futures::poll!(&mut response).is_pending());
    drop(delayed);
    assert_eq!(
        response
            .await_with_deadline(deadline)
            .await
            .unwrap()
            .base_offset,
        Offset(1)
    );

    // Now the leader's disk is enough.
    let _delayed = cluster.router.append_responses().write_owned().await;
    let response = enqueue().unwrap().await_with_deadline(deadline).await;
    assert_eq!(response.unwrap().base_offset, Offset(2));
    cluster.stop_all().await;
}

#[tokio::test]
async fn the_first_batches_of_a_producer_keep_their_order_when_replicas_are_in_sync_again() {
    let mut cluster = Cluster::start(3, 2).await;
    let isr = cluster.state.borrow().isr.clone();
    cluster.state.send_modify(|state| state.isr.truncate(1));
    let batch = |sequence| idempotent(7, 0, sequence, 1);
    let refused = cluster.produce(0, batch(0), RequiredAcks::All, LIMIT).await;
    assert!(matches!(
        refused,
        Err(AppendError::NotEnoughReplicas { .. })
    ));
    cluster.state.send_modify(|state| state.isr = isr);
    // The producer sent it before it saw the error.
    let behind = cluster.refusal(0, batch(1)).await;
    assert!(matches!(
        behind,
        AppendError::Producer(ProducerError::OutOfOrderSequence { expected: 0, .. })
    ));
    for sequence in 0..2 {
        let appended = cluster
            .produce(0, batch(sequence), RequiredAcks::All, LIMIT)
            .await;
        assert_eq!(appended.unwrap().base_offset, Offset(sequence.into()));
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn min_insync_replicas_is_checked_before_and_after() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.state.send_modify(|state| state.isr.truncate(1));
    let refused = cluster
        .produce(0, value("a"), RequiredAcks::All, LIMIT)
        .await;
    assert_eq!(
        refused,
        Err(AppendError::NotEnoughReplicas {
            in_sync: 1,
            required: 2
        })
    );
    // acks=1 does not check the ISR.
    let one = cluster
        .produce(0, value("b"), RequiredAcks::Leader, LIMIT)
        .await;
    assert_eq!(one.unwrap().base_offset, Offset(0));

    // All three replicas are required, so a majority is not enough: the third must have the record or leave the ISR.
    let ids: Vec<BrokerId> = cluster.nodes.iter().map(|node| node.id.broker_id).collect();
    cluster.state.send_modify(|state| {
        state.isr = ids.clone();
        state.min_insync_replicas = 3;
    });
    assert_eq!(cluster.ack(0, value("c")).await, 1);
    cluster.router.cut(cluster.nodes[2].id);
    let waits = cluster
        .produce(0, value("d"), RequiredAcks::All, SHORT)
        .await;
    assert_eq!(waits, Err(AppendError::TimedOut));
    let deadline = Instant::now() + LIMIT;
    let item = item(value("e"), RequiredAcks::All, deadline);
    let future = cluster.replica(0).enqueue(item).unwrap();
    cluster.wait_for_watermark(0, 4).await;
    cluster.state.send_modify(|state| state.isr.truncate(2));
    assert_eq!(
        future.await_with_deadline(deadline).await,
        Err(AppendError::NotEnoughReplicasAfterAppend {
            in_sync: 2,
            required: 3
        })
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_single_replica_commits_by_itself() {
    let mut cluster = Cluster::start(1, 1).await;
    assert_eq!(cluster.ack(0, value("a")).await, 0);
    // It needs no lease from others.
    cluster.router.cut(cluster.nodes[0].id);
    let on_disk = cluster
        .produce(0, value("b"), RequiredAcks::Leader, LIMIT)
        .await;
    assert_eq!(on_disk.unwrap().base_offset, Offset(1));
    cluster.crash(0).await;
    cluster.open(0).await;
    cluster.elect(0).await;
    assert_eq!(cluster.ack(0, value("c")).await, 2);
    assert_eq!(cluster.read_all(0).await.len(), 3);
    // No other replica has to confirm that the producer skipped a sequence number.
    assert_eq!(cluster.ack(0, idempotent(9, 0, 0, 1)).await, 3);
    let gap = cluster.produce(0, idempotent(9, 0, 5, 1), RequiredAcks::All, LIMIT);
    let gap = gap.await;
    assert!(
        matches!(
            gap,
            Err(AppendError::Producer(
                ProducerError::OutOfOrderSequence { .. }
            ))
        ),
        "{gap:?}"
    );
    cluster.stop_all().await;
}

#[tokio::test]
async fn the_leader_reports_the_progress_of_its_followers_and_the_commit_index() {
    let mut cluster = Cluster::start(3, 3).await;
    cluster.ack(0, value("a")).await;
    let log = cluster.replica(0).log();
    assert_eq!(
        log.committed_index(),
        log.last_entry_id().map(|(index, _)| index)
    );
    let progress = cluster.replica(0).replication_progress().unwrap();
    assert_eq!(progress.followers.len(), 2);
    for follower in &progress.followers {
        assert_eq!(follower.matched, progress.last_index);
    }
    assert_eq!(cluster.replica(1).replication_progress(), None);
    cluster.stop_all().await;
}
