//! Tests of the log start offset, of purges and of copies of the log, on three replicas in one process.

use std::time::Duration;

use chronik_broker_raft::{AppendResponse, LogId, Membership, Vote};
use chronik_types::epoch::LeaderEpoch;
use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::copy::LogCopyError;
use super::raft::entry::{ControlEntry, EntryData, PartitionAppendRequest};
use super::raft::stored;
use super::{
    AppendError, LogStartError, LogStartOffsets, ReadIsolation, ReplicaReadError, TierState,
};
use crate::replica::testing::{last_log_id, purge_all, send};
use crate::testing::batches::{idempotent, value};
use crate::testing::cluster::{Cluster, LIMIT, copy_log};
use crate::testing::wait::{until, wait_for, within};

async fn raise(cluster: &Cluster, n: usize, to: Option<i64>) -> Result<i64, LogStartError> {
    let deadline = Instant::now() + LIMIT;
    let raised = cluster
        .replica(n)
        .raise_log_start(to.map(Offset), deadline)
        .await;
    raised.map(|offset| offset.0)
}

async fn wait_for_log_start(cluster: &Cluster, n: usize, offset: i64) {
    let replica = cluster.replica(n).clone();
    until("the log start moves", || {
        replica.log_start_offset() == Offset(offset)
    })
    .await;
}

/// Copies the log of replica 0 to replica 2.
async fn copy_to_follower(cluster: &Cluster) -> Result<bool, String> {
    let (leader, follower) = (cluster.replica(0), cluster.replica(2));
    let term = leader.vote().term;
    copy_log(leader, follower, cluster.storage(2), term).await
}

#[tokio::test]
async fn a_log_start_reaches_all_replicas_and_survives_a_crash_of_all() {
    let mut cluster = Cluster::start(3, 2).await;
    for n in 0..10 {
        assert_eq!(cluster.ack(0, value("x")).await, n);
    }
    assert_eq!(raise(&cluster, 0, Some(4)).await, Ok(4));
    // A lower offset is no error and changes nothing.
    assert_eq!(raise(&cluster, 0, Some(2)).await, Ok(4));
    let above = async || match raise(&cluster, 0, Some(11)).await.unwrap_err() {
        // On a busy machine a majority may not respond in time.
        LogStartError::NotProposed(AppendError::NotLeader { leader: None }) => None,
        refusal => Some(refusal),
    };
    let above = wait_for("the leader refuses for good", above).await;
    assert!(matches!(above, LogStartError::OutOfRange { .. }), "{above}");
    assert!(raise(&cluster, 0, Some(-2)).await.is_err());
    let follower = raise(&cluster, 1, Some(5)).await.unwrap_err();
    let not_leader = AppendError::NotLeader {
        leader: cluster.replica(1).leader_hint(),
    };
    assert_eq!(follower, LogStartError::NotProposed(not_leader));
    for n in 0..3 {
        wait_for_log_start(&cluster, n, 4).await;
        let below = cluster
            .replica(n)
            .read_to_high_watermark(Offset(3), 1000)
            .await;
        assert!(matches!(
            below,
            Err(ReplicaReadError::OffsetOutOfRange { .. })
        ));
        assert_eq!(cluster.read_all(n).await.len(), 6);
    }
    // The leader's own disk may lag behind. Both followers together are a majority.
    cluster.wait_for_followers(0).await;
    cluster.crash_and_reopen_all().await;
    cluster.elect(1).await;
    for n in 0..3 {
        wait_for_log_start(&cluster, n, 4).await;
    }
    let earliest = cluster
        .replica(1)
        .list_offset(-2, LeaderEpoch(-1), ReadIsolation::default())
        .await;
    assert_eq!(earliest.unwrap().unwrap().offset, Offset(4));
    // Raised to the high watermark: the log is empty, and new records can be appended.
    assert_eq!(raise(&cluster, 1, None).await, Ok(10));
    assert_eq!(cluster.ack(1, value("y")).await, 10);
    assert_eq!(cluster.read_all(1).await.len(), 1);
    cluster.stop_all().await;
}

#[tokio::test]
async fn raising_the_log_start_without_a_majority_fails() {
    let mut cluster = Cluster::start(3, 1).await;
    cluster.ack(0, value("a")).await;
    for n in 1..3 {
        cluster.router.cut(cluster.nodes[n].id);
    }
    let deadline = Instant::now() + Duration::from_millis(800);
    let replica = cluster.replica(0).clone();
    let raised = replica.raise_log_start(Some(Offset(1)), deadline).await;
    assert!(raised.is_err());
    assert_eq!(replica.log_start_offset(), Offset(0));
    cluster.router.heal();
    cluster.stop_all().await;
}

#[tokio::test]
async fn old_records_are_read_after_a_purge_and_a_restart() {
    let mut cluster = Cluster::start(3, 2).await;
    for n in 0..20 {
        assert_eq!(cluster.ack(0, value(&"x".repeat(1000))).await, n);
    }
    cluster.wait_for_followers(0).await;
    let expected = cluster.read_all(0).await;
    for n in 0..3 {
        purge_all(cluster.replica(n)).await;
    }
    assert_eq!(cluster.read_all(0).await, expected);
    cluster.crash_and_reopen_all().await;
    cluster.elect(1).await;
    assert_eq!(cluster.ack(1, value("z")).await, 20);
    for n in 0..3 {
        cluster.wait_for_watermark(n, 21).await;
        assert_eq!(cluster.read_all(n).await[..20], expected[..]);
    }
    cluster.stop_all().await;
}

/// Maintenance purges everything below the log start, which is the whole Raft log while there are no records. Without
/// an exception, a follower that missed one election would then have to copy the log.
#[tokio::test]
async fn a_log_without_records_is_not_purged() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.wait_for_followers(0).await;
    for n in 0..3 {
        let replica = cluster.replica(n).clone();
        let last = replica.log().last_entry_id().unwrap().0;
        until("all is applied", || replica.applied_index() == Some(last)).await;
        replica.purge(last).await.unwrap();
    }
    cluster.ack(0, value("first")).await;
    for n in 0..3 {
        cluster.wait_for_watermark(n, 1).await;
        assert_eq!(stored::last_purged_id(cluster.replica(n).log()), None);
    }
    cluster.stop_all().await;
}

/// A cluster whose replica 2 is disconnected and lacks entries that the leader has purged. Once it is connected again,
/// it has to copy the log.
async fn with_a_follower_left_behind() -> Cluster {
    let cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("first")).await;
    cluster.wait_for_followers(0).await;
    cluster.router.cut(cluster.nodes[2].id);
    for n in 0..30 {
        cluster.ack(0, idempotent(9, 0, n, 1)).await;
    }
    assert_eq!(raise(&cluster, 0, Some(1)).await, Ok(1));
    purge_all(cluster.replica(0)).await;
    cluster
}

#[tokio::test]
async fn a_follower_below_the_purge_point_takes_a_copy_and_follows() {
    let mut cluster = with_a_follower_left_behind().await;
    cluster.router.heal();
    cluster.ack(0, idempotent(9, 0, 30, 1)).await;
    cluster.wait_for_watermark(2, 32).await;
    wait_for_log_start(&cluster, 2, 1).await;
    assert_eq!(cluster.read_all(2).await, cluster.read_all(0).await);
    assert!(stored::last_purged_id(cluster.replica(2).log()).is_some());
    // It has the producer state, so as the leader it can tell a retry from a new batch.
    cluster.wait_for_followers(0).await;
    cluster.elect(2).await;
    assert_eq!(cluster.ack(2, idempotent(9, 0, 30, 1)).await, 31);
    assert_eq!(cluster.ack(2, idempotent(9, 0, 31, 1)).await, 32);
    // All of that survives a crash.
    cluster.wait_for_followers(2).await;
    cluster.crash(2).await;
    cluster.open(2).await;
    cluster.elect(0).await;
    cluster.ack(0, value("last")).await;
    cluster.wait_for_watermark(2, 34).await;
    assert_eq!(cluster.read_all(2).await, cluster.read_all(0).await);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_new_replica_far_behind_takes_a_copy() {
    let mut cluster = with_a_follower_left_behind().await;
    // The replica loses its disk. A real replacement would get a new id; in this test it keeps the old one.
    cluster.lose_disk(2).await;
    cluster.open(2).await;
    cluster.router.heal();
    cluster.ack(0, value("after")).await;
    cluster.wait_for_watermark(2, 32).await;
    assert_eq!(cluster.read_all(2).await, cluster.read_all(0).await);
    cluster.stop_all().await;
}

/// A leader offers a copy to a follower whose broker was paused. Before the copy is installed, the follower receives
/// the missing entries after all, but not the news that they are committed.
#[tokio::test]
async fn a_copy_of_entries_that_the_replica_already_has_does_no_harm() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("first")).await;
    cluster.wait_for_watermark(2, 1).await;
    let (leader, follower) = (cluster.replica(0).clone(), cluster.replica(2).clone());
    cluster.router.cut(cluster.nodes[2].id);
    for n in 0..5 {
        cluster.ack(0, idempotent(9, 0, n, 1)).await;
    }
    assert_eq!(raise(&cluster, 0, Some(1)).await, Ok(1));
    let known = last_log_id(&follower).unwrap();
    let last = last_log_id(&leader).unwrap();
    let missing = (leader.log()).read_entries(known.index + 1..last.index + 1, usize::MAX);
    let decode = |entry| stored::decode_entry(entry, &leader.state.traces).unwrap();
    let request = PartitionAppendRequest {
        vote: leader.vote(),
        prev_log_id: Some(known),
        entries: missing.unwrap().into_iter().map(decode).collect(),
        leader_commit: None,
    };
    let response = within(send(&follower, [request]).recv()).await;
    assert_eq!(response, Some(Ok(AppendResponse::Matched(Some(last)))));
    assert_eq!(last_log_id(&follower), Some(last));
    assert_eq!(follower.high_watermark(), Offset(1));

    let stops = follower.engine().wait_for(|_| None::<()>);
    tokio::select! {
        biased;
        stopped = stops => panic!("its raft must go on: {stopped:?}"),
        copied = copy_to_follower(&cluster) => assert_eq!(copied, Ok(false)),
    }
    assert_eq!(last_log_id(&follower), Some(last));
    cluster.router.heal();
    cluster.wait_for_watermark(2, 6).await;
    wait_for_log_start(&cluster, 2, 1).await;
    // The replica has the state that belongs to the log, also after a restart.
    cluster.wait_for_followers(0).await;
    cluster.crash(2).await;
    cluster.open(2).await;
    cluster.elect(2).await;
    assert_eq!(cluster.ack(2, idempotent(9, 0, 4, 1)).await, 5);
    assert_eq!(cluster.ack(2, idempotent(9, 0, 5, 1)).await, 6);
    cluster.stop_all().await;
}

/// A leader that was cut off has appended more entries than the others have committed since.
#[tokio::test]
async fn a_copy_replaces_a_longer_log_of_an_earlier_term() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("first")).await;
    cluster.wait_for_followers(0).await;
    cluster.elect(2).await;
    cluster.wait_for_followers(2).await;
    cluster.router.cut(cluster.nodes[2].id);
    let former = cluster.replica(2).clone();
    let epoch = former.watch_leadership().borrow().leader_epoch;
    for _ in 0..10 {
        let control = EntryData::Control(ControlEntry::LogStart(Offset(1)));
        drop(former.engine().propose(epoch, control).unwrap());
    }
    cluster.elect(0).await;
    cluster.ack(0, value("second")).await;
    let end = last_log_id(cluster.replica(0)).unwrap();
    until("the former leader has the longer log", || {
        former.log().durable_index() > Some(end.index)
    })
    .await;
    assert_eq!(copy_to_follower(&cluster).await, Ok(true));
    assert_eq!(former.vote().term, end.term);
    assert!(!former.watch_leadership().borrow().is_leader);
    drop(former);
    cluster.crash(2).await;
    cluster.open(2).await;
    assert_eq!(last_log_id(cluster.replica(2)), Some(end));
    cluster.router.heal();
    cluster.ack(0, value("third")).await;
    cluster.wait_for_watermark(2, 3).await;
    assert_eq!(cluster.replica(2).log_start_offset(), Offset(0));
    assert_eq!(cluster.read_all(2).await, cluster.read_all(0).await);
    cluster.stop_all().await;
}

#[tokio::test]
async fn the_state_of_a_group_with_other_members_is_refused() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("first")).await;
    let follower = cluster.replica(2).clone();
    let mut applied = cluster.replica(0).state.snapshot();
    let level = follower.log().cluster_level().get();
    follower
        .check_copy_membership(&applied.encode(level))
        .unwrap();
    let mut recovered = follower.replica_id();
    recovered.incarnation += 1;
    applied.membership = Membership::new(vec![[recovered].into()], []);
    let refused = follower.check_copy_membership(&applied.encode(level));
    assert!(matches!(refused, Err(LogCopyError::OtherHistory)));
    drop(follower);
    cluster.stop_all().await;
}

#[tokio::test]
async fn missed_entries_are_appended_only_for_the_current_leader_and_at_the_end_of_the_log() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("first")).await;
    cluster.wait_for_watermark(2, 1).await;
    cluster.router.cut(cluster.nodes[2].id);
    for n in 0..5 {
        cluster.ack(0, idempotent(9, 0, n, 1)).await;
    }
    let (leader, follower) = (cluster.replica(0).clone(), cluster.replica(2).clone());
    let (known, last) = (
        last_log_id(&follower).unwrap(),
        last_log_id(&leader).unwrap(),
    );
    let append = async |vote, previous: LogId| {
        let missed = (leader.log()).read_entries(previous.index + 1..last.index + 1, usize::MAX);
        follower
            .append_missed_entries(vote, previous, missed.unwrap())
            .await
    };
    let after_gap = LogId::new(known.term, known.index + 1);
    assert!(append(leader.vote(), after_gap).await.is_err());
    let earlier = Vote::committed(leader.vote().term - 1, leader.replica_id());
    assert!(append(earlier, known).await.is_err());
    assert_eq!(last_log_id(&follower), Some(known));
    assert_eq!(append(leader.vote(), known).await.unwrap(), last);
    cluster.wait_for_watermark(2, 6).await;
    assert_eq!(cluster.read_all(2).await, cluster.read_all(0).await);
    drop((leader, follower));
    cluster.router.heal();
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_follower_takes_over_a_log_start_only_from_its_group_and_for_applied_records() {
    let mut cluster = with_a_follower_left_behind().await;
    assert_eq!(raise(&cluster, 0, Some(20)).await, Ok(20));
    let (leader, follower) = (cluster.replica(0).clone(), cluster.replica(2).clone());
    let mut recovered = follower.replica_id();
    recovered.incarnation += 1;
    assert_eq!(leader.log_starts_for_member(recovered), None);
    let start = leader.log_starts_for_member(follower.replica_id()).unwrap();
    assert_eq!((start.released, start.local), (Offset(20), Offset(20)));
    // This replica has not seen in a bucket what its leader has deleted only locally.
    let only_local = LogStartOffsets {
        released: Offset(0),
        ..start
    };
    follower.adopt_log_starts(only_local).unwrap();
    assert_eq!(follower.log().log_start_offset(), Offset(0));
    follower.adopt_log_starts(start).unwrap();
    assert_eq!(follower.log_start_offset(), follower.high_watermark());
    drop((leader, follower));
    cluster.router.heal();
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_proposed_log_start_is_offered_unless_replicas_may_rely_on_the_bucket() {
    for (is_backup, expected) in [(true, 1), (false, 0)] {
        let mut cluster = Cluster::start(3, 2).await;
        cluster.ack(0, value("a")).await;
        let leader = cluster.replica(0).clone();
        let tier = TierState {
            is_backup,
            is_closed: is_backup,
            ..TierState::default()
        };
        let leadership = *leader.watch_leadership().borrow();
        let published = leader.commit_tier_state(&leadership, tier, Instant::now() + LIMIT);
        published.await.unwrap();
        (1..3).for_each(|n| cluster.router.cut(cluster.nodes[n].id));
        let raised = leader.raise_log_start(Some(Offset(1)), Instant::now());
        assert_eq!(raised.await, Err(AppendError::TimedOut.into()));
        let offered = leader.log_starts_for_member(cluster.nodes[1].id).unwrap();
        assert_eq!(offered.released, Offset(expected));
        cluster.router.heal();
        cluster.stop_all().await;
    }
}

#[tokio::test]
async fn a_leader_that_has_deleted_ahead_of_the_commit_confirms_only_a_committed_log_start() {
    let mut cluster = Cluster::start(3, 2).await;
    for _ in 0..4 {
        cluster.ack(0, value("x")).await;
    }
    let leader = cluster.replica(0).clone();
    let early = LogStartOffsets {
        released: Offset(3),
        local: Offset::ZERO,
    };
    leader.adopt_log_starts(early).unwrap();
    assert_eq!(leader.uncommitted_log_start(), Some(Offset(3)));
    assert_eq!(raise(&cluster, 0, Some(2)).await, Ok(2));
    wait_for_log_start(&cluster, 1, 2).await;
    assert_eq!(raise(&cluster, 0, Some(3)).await, Ok(3));
    assert_eq!(leader.uncommitted_log_start(), None);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_copy_that_has_just_begun_holds_a_purge_back_but_not_for_long() {
    let mut cluster = Cluster::start(3, 2).await;
    cluster.ack(0, value("first")).await;
    cluster.wait_for_followers(0).await;
    let leader = cluster.replica(0).clone();
    let purged_beside_copies = async || {
        leader.describe_copy(Vec::new()).await.unwrap();
        leader.purge(u64::MAX).await.unwrap();
        stored::last_purged_id(leader.log())
    };
    assert_eq!(purged_beside_copies().await, None);
    wait_for("the log is purged", purged_beside_copies).await;
    drop(leader);
    cluster.stop_all().await;
}

#[tokio::test]
async fn power_may_fail_at_any_moment_of_a_copy() {
    // Count the disk changes of a copy, then let the power fail after each of them.
    let mut cluster = with_a_follower_left_behind().await;
    let before = cluster.disk_changes(2);
    copy_to_follower(&cluster).await.unwrap();
    let changes = cluster.disk_changes(2) - before;
    assert!(changes > 4, "{changes}");
    cluster.stop_all().await;
    for moment in 0..changes + 2 {
        let mut cluster = with_a_follower_left_behind().await;
        cluster.fail_power_after(2, moment);
        let copied = copy_to_follower(&cluster).await;
        cluster.crash(2).await;
        cluster.open(2).await;
        let found = cluster.replica(2).log().log_end_offset();
        assert!(
            found == Offset(1) || found == Offset(31),
            "{moment}: {found}"
        );
        assert!(
            copied.is_err() || found == Offset(31),
            "{moment}: {copied:?}"
        );
        cluster.router.heal();
        cluster.ack(0, value("after")).await;
        cluster.wait_for_watermark(2, 32).await;
        assert_eq!(
            cluster.read_all(2).await,
            cluster.read_all(0).await,
            "{moment}"
        );
        cluster.stop_all().await;
    }
}
