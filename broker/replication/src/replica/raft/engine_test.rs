//! Tests that close and open a replica's Raft instance while the partition is in use.

mod at_rest_test;
mod incomplete_test;
mod leader_test;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::stream::StreamExt;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::engine::{EngineStatus, WakeError};
use super::{append_session, codec};
use crate::replica::testing::{last_log_id, store_of};
use crate::replica::write::queue::Acks;
use crate::replica::{AppendError, Replica};
use crate::testing::batches::value;
use crate::testing::cluster::{Cluster, LIMIT, item};

const NOW: Duration = Duration::ZERO;

/// Three replicas, of which the leader and replica 1 have applied one record.
async fn with_one_record() -> Cluster {
    let cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("a")).await;
    cluster.wait_for_watermark(1, 1).await;
    cluster
}

/// Like `until`, but checks as often as it can, so that it misses no short-lived state.
async fn spin_until(what: &str, holds: impl Fn() -> bool) {
    let held = async {
        while !holds() {
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, held).await.expect(what);
}

/// Closes the replica's Raft if it was idle for so long and may rest. Returns whether it did.
async fn try_to_rest(replica: &Replica, idle: Duration) -> bool {
    replica.engine().close_if_idle(idle, &Arc::default()).await
}

/// Closes the replica's Raft as soon as that is allowed.
async fn to_rest(replica: &Arc<Replica>) {
    let closed = async {
        while !try_to_rest(replica, NOW).await {
            tokio::task::yield_now().await;
        }
    };
    timeout(LIMIT, closed)
        .await
        .expect("the replica rests in time");
    assert_eq!(replica.engine().status(), EngineStatus::AtRest);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resting_follower_keeps_its_state_and_opens_for_the_next_append() {
    let mut cluster = with_one_record().await;
    let follower = cluster.replica(1).clone();
    let (vote, leadership) = (follower.vote(), *follower.leadership().borrow());
    to_rest(&follower).await;
    assert_eq!(follower.vote(), vote);
    assert_eq!(*follower.leadership().borrow(), leadership);
    assert_eq!(leadership.leader, Some(cluster.nodes[0].id));
    assert_eq!(follower.high_watermark().0, 1);
    assert!(follower.raft().is_none());

    cluster.ack(0, value("b")).await;
    cluster.wait_for_watermark(1, 2).await;
    assert_eq!(follower.engine().status(), EngineStatus::Open);
    assert_eq!(follower.vote(), vote);
    cluster.stop_all().await;
    assert_eq!(follower.engine().status(), EngineStatus::Closed);
    assert!(matches!(follower.wake().await, Err(WakeError::Closed)));
}

#[tokio::test]
async fn a_leaders_records_are_no_role_change_but_stepping_down_is() {
    let mut cluster = with_one_record().await;
    let leader = cluster.replica(0).clone();
    let mut change = Box::pin(leader.engine().next_role_change());
    cluster.ack(0, value("b")).await;
    assert!(change.as_mut().now_or_never().is_none());
    leader.engine().step_down().await;
    timeout(LIMIT, change).await.unwrap();
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_in_use_or_not_settled_stays_open() {
    let mut cluster = with_one_record().await;
    // A follower that was used a moment ago, or is in use.
    let follower = cluster.replica(1).clone();
    assert!(!try_to_rest(&follower, LIMIT).await);
    let handle = follower.raft().unwrap();
    assert!(!try_to_rest(&follower, NOW).await);
    drop(handle);
    to_rest(&follower).await;
    // A leader with an uncommitted entry.
    cluster.wait_for_watermark(2, 1).await;
    cluster.router.cut(cluster.nodes[1].id);
    cluster.router.cut(cluster.nodes[2].id);
    let short = Duration::from_millis(300);
    let lost = cluster.produce(0, value("b"), Acks::All, short).await;
    assert_eq!(lost, Err(AppendError::TimedOut));
    assert!(!try_to_rest(cluster.replica(0), NOW).await);
    cluster.router.heal();
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_callers_share_one_instance() {
    let mut cluster = with_one_record().await;
    let follower = cluster.replica(1).clone();
    for _ in 0..5 {
        let before = {
            let _open = follower.wake().await.unwrap();
            follower.engine().instance().unwrap().0
        };
        to_rest(&follower).await;
        let asking = (0..32).map(|turn| {
            let follower = follower.clone();
            tokio::spawn(async move {
                let wake = follower.wake();
                if turn % 4 == 0 {
                    // A caller that gives up does not abort the opening.
                    let _ = timeout(Duration::from_micros(50), wake).await;
                    return before + 1;
                }
                let _open = wake.await.unwrap();
                follower.engine().instance().unwrap().0
            })
        });
        for number in futures::future::join_all(asking).await {
            assert_eq!(number.unwrap(), before + 1);
        }
    }
    cluster.stop_all().await;
}

/// One session, while the follower's Raft is closed between any two appends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_outlives_the_instances_that_serve_it() {
    let mut cluster = Cluster::start(3, 2).await;
    for n in 0..10 {
        cluster.ack(0, value(&n.to_string())).await;
    }
    cluster.wait_for_watermark(1, 10).await;
    // From here on, the follower gets its entries from this test only, one by one.
    cluster.router.cut(cluster.nodes[1].id);
    for n in 10..20 {
        cluster.ack(0, value(&n.to_string())).await;
    }
    let leader = cluster.replica(0).clone();
    let last = last_log_id(&leader).unwrap();
    let follower = cluster.replica(1).clone();
    let (requests, receiver) = mpsc::channel(8);
    let requests_stream = ReceiverStream::new(receiver).boxed();
    let mut answers = append_session::answers(follower.engine().clone(), requests_stream);
    let vote = leader.vote();
    let term = codec::term(&last);
    let mut log_reader = store_of(leader.log());
    let opened = follower.engine().opened();
    for index in last.index - 10..last.index {
        use openraft::storage::RaftLogReader;
        to_rest(&follower).await;
        let entries = log_reader
            .try_get_log_entries(index + 1..index + 2)
            .await
            .unwrap();
        let request = AppendEntriesRequest {
            vote,
            prev_log_id: Some(codec::log_id(term, index)),
            entries,
            leader_commit: Some(last),
        };
        requests.send(request).await.unwrap();
        let answer = timeout(LIMIT, answers.next()).await.unwrap().unwrap();
        assert_eq!(
            answer.unwrap().unwrap(),
            Some(codec::log_id(term, index + 1))
        );
    }
    // A waiting session keeps no instance open.
    to_rest(&follower).await;
    assert_eq!(follower.engine().opened(), opened + 10);
    drop(requests);
    assert!(timeout(LIMIT, answers.next()).await.unwrap().is_none());
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_record_is_lost_while_instances_open_and_close() {
    let mut cluster = Cluster::start(3, 2).await;
    let resting = [0, 1, 2].map(|n| {
        let replica = cluster.replica(n).clone();
        tokio::spawn(async move {
            let mut closed = 0u32;
            while replica.engine().status() != EngineStatus::Closed {
                closed += u32::from(try_to_rest(&replica, NOW).await);
                tokio::task::yield_now().await;
            }
            closed
        })
    });
    for n in 0..200 {
        assert_eq!(cluster.ack(0, value(&n.to_string())).await, n);
    }
    cluster.wait_for_watermark(1, 200).await;
    cluster.wait_for_watermark(2, 200).await;
    let expected = cluster.read_all(0).await;
    assert_eq!(cluster.read_all(1).await, expected);
    assert_eq!(cluster.read_all(2).await, expected);
    cluster.stop_all().await;
    for closed in futures::future::join_all(resting).await {
        assert!(closed.unwrap() > 0, "the replica never rested");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_steps_down_with_a_proposal_in_flight() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("a")).await;
    cluster.wait_for_followers(0).await;
    cluster.router.cut(cluster.nodes[0].id);
    let leader = cluster.replica(0).clone();
    let deadline = Instant::now() + LIMIT;
    let item = item(value("b"), Acks::All, deadline);
    let waiting = leader.enqueue(item).unwrap();
    let epoch = leader.leadership().borrow().leader_epoch;
    let begun = Instant::now();
    leader.step_down().await;
    // The outcome is unknown, or the record was not even proposed before the leader stepped down.
    let outcome = waiting.until(deadline).await;
    assert!(
        matches!(
            outcome,
            Err(AppendError::TimedOut | AppendError::NotLeader { .. })
        ),
        "{outcome:?}"
    );
    assert!(
        begun.elapsed() < LIMIT / 2,
        "stepping down must not wait for the request's deadline"
    );
    let now = *leader.leadership().borrow();
    assert!(!now.is_leader && now.leader.is_none());
    assert_eq!(
        now.leader_epoch, epoch,
        "the last known epoch stays published"
    );
    let refused = cluster.produce(0, value("c"), Acks::All, LIMIT).await;
    assert!(matches!(refused, Err(AppendError::NotLeader { .. })));
    // A replication task can outlive its instance. If its last request reached one follower, only that follower could
    // win, so the old leader stays cut off until the election is over.
    cluster.elect(1).await;
    cluster.router.heal();
    cluster.ack(1, value("d")).await;
    cluster.wait_for_watermark(0, 2).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_instance_that_ends_by_itself_is_reopened() {
    let mut cluster = with_one_record().await;
    let follower = cluster.replica(1).clone();
    let number = follower.engine().instance().unwrap().0;
    follower.raft().unwrap().shutdown().await.unwrap();
    let has_failed = || follower.engine().status() == EngineStatus::Failed;
    spin_until("the instance fails", has_failed).await;
    // During the delay nothing reopens the instance, so that one that always fails costs little.
    assert!(matches!(follower.wake().await, Err(WakeError::Failed)));
    let engine = follower.engine();
    let is_reopened = || engine.instance().is_some_and(|(now, _)| now != number);
    spin_until("the instance is reopened", is_reopened).await;
    cluster.ack(0, value("b")).await;
    cluster.wait_for_watermark(1, 2).await;
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_whose_disk_is_full_can_be_closed() {
    let mut cluster = with_one_record().await;
    cluster.set_disk_capacity(1, Some(1 << 20));
    let log = cluster.replica(1).log().clone();
    let is_full = || log.check_room(1).is_err();
    spin_until("the broker notices that its disk is full", is_full).await;
    cluster.ack(0, value("b")).await;
    let early = timeout(Duration::from_millis(300), cluster.wait_for_watermark(1, 2)).await;
    assert!(early.is_err(), "a full disk accepts no records");
    // The record waits in front of the follower's Raft.
    timeout(LIMIT, cluster.replica(1).step_down())
        .await
        .expect("the instance closes while a record waits for disk space");
    timeout(LIMIT, cluster.replica(1).shutdown())
        .await
        .expect("the replica closes while its disk is full");
    cluster.set_disk_capacity(1, None);
    cluster.stop_all().await;
}
