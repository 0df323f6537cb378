//! Tests of what a leader sends to its followers, and of what a follower that lags may hold up.

use chronik_faulty_disk::FaultyDisk;
use chronik_types::id::{BrokerId, RaftGroupId};
use tokio::sync::mpsc;

use super::bench::Bench;
use super::*;
use crate::replica::{AppendFuture, ReplicaDependencies};

/// A leader whose entries 0 and 1 are committed.
fn leader() -> Bench {
    let mut bench = Bench::new();
    bench.lead();
    bench
}

#[tokio::test]
async fn the_commit_of_a_small_entry_is_carried_by_the_next_append_or_sent_later() {
    let mut bench = leader();
    bench.propose(100);
    assert_eq!(bench.unconfirmed(), [(1, Some(1))]);
    bench.confirm(false);
    assert_eq!(bench.replica.high_watermark(), Offset(1));
    assert_eq!(bench.unconfirmed(), []);

    bench.propose(100);
    let is_alone = || bench.unconfirmed() == [(1, Some(2))];
    stays("the append carries the commit", MOMENT, is_alone).await;
    // The delay of the first commit has passed by now, and does not count for the second one.
    bench.confirm(false);
    assert_eq!(bench.unconfirmed(), []);
    until("it is sent", || bench.unconfirmed() == [(0, Some(3))]).await;
}

#[tokio::test]
async fn a_commit_is_not_delayed_for_readers_or_after_a_large_entry() {
    for (size_bytes, has_readers) in [(100, true), (100_000, false)] {
        let mut bench = leader();
        bench.propose(size_bytes);
        bench.confirm(has_readers);
        assert_eq!(bench.unconfirmed(), [(0, Some(2))]);
    }
}

#[tokio::test]
async fn a_sequencer_serves_many_batches_and_ends_with_its_replica() {
    let mut bench = leader();
    let before = task_count();
    for _ in 0..2 {
        let response = append_with_acks_all(&bench).await;
        assert!(!bench.replica.is_write_queue_idle());
        bench.sync();
        bench.confirm(false);
        within(response).await.unwrap();
        assert!(bench.replica.is_write_queue_idle());
        assert_eq!(task_count(), before + 1);
    }
    bench.replica.shutdown().await;
    tokio::task::yield_now().await;
    assert_eq!(task_count(), before);
}

#[tokio::test]
async fn the_sequencer_of_an_idle_partition_ends_and_the_next_batch_starts_another() {
    let mut bench = leader();
    let before = task_count();
    drop(append_with_acks_all(&bench).await);
    bench.sync();
    bench.confirm(false);
    until("the sequencer ends", || task_count() == before).await;
    drop(append_with_acks_all(&bench).await);
}

fn task_count() -> usize {
    tokio::runtime::Handle::current()
        .metrics()
        .num_alive_tasks()
}

#[tokio::test]
async fn the_own_write_wakes_a_leader_only_if_a_follower_was_faster() {
    let mut bench = leader();
    let engine = bench.replica.engine().clone();
    let response = append_with_acks_all(&bench).await;
    let is_reported = || engine.with_raft(PartitionRaft::is_durable).unwrap();
    while bench.driver.step_wal() {}
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
    assert!(!is_reported());
    bench.confirm(false);
    assert_eq!(within(response).await.unwrap().base_offset, Offset(0));

    let response = append_with_acks_all(&bench).await;
    bench.confirm(false);
    let stepped = engine.wait_for_next_step();
    while bench.driver.step_wal() {}
    within(stepped).await;
    assert_eq!(within(response).await.unwrap().base_offset, Offset(1));
}

#[tokio::test]
async fn the_next_entry_follows_the_own_write_without_a_response() {
    let mut bench = leader();
    drop(append_with_acks_all(&bench).await);
    let item = item(value("b"), RequiredAcks::All, Instant::now() + LIMIT);
    drop(bench.replica.enqueue(item).unwrap());
    let gathers = || bench.unconfirmed().len() == 1;
    stays("the batch waits for the fsync", MOMENT, gathers).await;
    while bench.driver.step_wal() {}
    until("it is sent", || bench.unconfirmed().len() == 2).await;
}

/// Returns when the leader's log has the record, but not its disk.
async fn append_with_acks_all(bench: &Bench) -> AppendFuture {
    let item = item(value("a"), RequiredAcks::All, Instant::now() + LIMIT);
    let end = bench.replica.log().log_end_offset();
    let response = bench.replica.enqueue(item).unwrap();
    let is_appended = || bench.replica.log().log_end_offset() > end;
    until("the record is appended", is_appended).await;
    response
}

/// During a gap in the pings, the follower may have voted for another leader.
#[tokio::test]
async fn a_lease_needs_an_accepted_append_after_the_last_gap_in_the_pings() {
    let mut bench = leader();
    let resumed_at = Instant::now();
    for (pings_since, has_lease) in [
        (Some(resumed_at), false),
        (Some(resumed_at), true),
        (None, false),
    ] {
        bench.respond_to_pings_since(pings_since);
        let deadline = Instant::now() + LIMIT;
        let item = item(value("a"), RequiredAcks::Leader, deadline);
        let end = bench.replica.log().log_end_offset();
        let mut response = bench.replica.enqueue(item).unwrap();
        let is_appended = || bench.replica.log().log_end_offset() > end;
        until("the record is appended", is_appended).await;
        bench.sync();
        let early = (&mut response).now_or_never();
        assert_eq!(early.is_some(), has_lease);
        bench.confirm(false);
        let outcome = match early {
            Some(outcome) => outcome,
            None => response.await_with_deadline(deadline).await,
        };
        assert_eq!(outcome.unwrap().base_offset, end);
    }
}

#[tokio::test]
async fn a_connected_follower_that_lags_holds_a_purge_back() {
    let mut cluster = with_one_record(RaftTiming::default()).await;
    let leader = cluster.replica(0).clone();
    let had = last_log_id(&leader);
    let line = cluster.router.line_to(cluster.nodes[2].id.broker_id);
    let delayed = line.delivery.write().await;
    cluster.ack(0, value("b")).await;
    let last = last_log_id(&leader).unwrap();
    leader.purge(last.index).await.unwrap();
    assert_eq!(stored::last_purged_id(leader.log()), had);
    drop(delayed);
    cluster.wait_for_watermark(2, 2).await;
    assert_eq!(
        stored::last_purged_id(cluster.replica(2).log()),
        None,
        "no copy"
    );
    cluster.wait_for_followers(0).await;
    leader.purge(last.index).await.unwrap();
    assert_eq!(stored::last_purged_id(leader.log()), Some(last));
    cluster.stop_all().await;
}

#[tokio::test]
async fn maintenance_is_requested_when_a_purge_is_no_longer_held_back() {
    let (wanted, mut maintenance) = mpsc::unbounded_channel();
    let dependencies = ReplicaDependencies {
        maintenance_requests: Some(wanted),
        ..ReplicaDependencies::default()
    };
    let mut bench = Bench::on(FaultyDisk::new(), 64 << 20, dependencies);
    bench.lead();
    bench.propose(100);
    assert_eq!(
        bench.replica.engine().purgeable_index(2, &[], false),
        Some(2),
        "outside the ISR"
    );
    assert_eq!(
        bench
            .replica
            .engine()
            .purgeable_index(2, &[BrokerId(2)], false),
        Some(1)
    );
    bench.step();
    assert!(maintenance.is_empty());
    bench.confirm(false);
    assert_eq!(maintenance.try_recv(), Ok(RaftGroupId(1)));
    assert_eq!(
        bench
            .replica
            .engine()
            .purgeable_index(2, &[BrokerId(2)], false),
        Some(2)
    );
}

/// The ISR does not change while the controllers are down.
#[tokio::test]
async fn a_stuck_follower_in_the_isr_holds_a_purge_back_only_briefly() {
    let mut bench = Bench::new();
    bench.lead();
    bench.propose(100);
    let purgeable = || {
        bench
            .replica
            .engine()
            .purgeable_index(2, &[BrokerId(2)], false)
    };
    assert_eq!(purgeable(), Some(1));
    until("the purge is released", || purgeable() == Some(2)).await;
}

#[tokio::test]
async fn reads_for_a_stuck_follower_hold_only_the_memory_of_its_link() {
    let mut cluster = with_one_record(RaftTiming::default()).await;
    let [other, stuck] = [1, 2].map(|n| cluster.router.line_to(cluster.nodes[n].id.broker_id));
    let delayed = stuck.delivery.write().await;
    cluster.ack(0, value(&"x".repeat(60_000))).await;
    assert_eq!(stuck.memory.used_bytes(), 0, "small entries do not count");

    // The other follower commits these.
    for _ in 0..8 {
        cluster.ack(0, value(&"x".repeat(1_000_000))).await;
    }
    until("a read waits", || stuck.memory.has_waiters()).await;
    assert_eq!(stuck.memory.used_bytes() / 1_000_000, 4);
    assert_eq!(other.memory.used_bytes(), 0);
    drop(delayed);
    cluster.wait_for_watermark(2, 10).await;
    assert_eq!(stuck.memory.used_bytes(), 0);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_follower_that_has_lost_entries_is_refilled_without_an_election() {
    let mut cluster = with_one_record(RaftTiming::default()).await;
    let vote = cluster.replica(0).vote();
    cluster.lose_disk(2).await;
    cluster.open(2).await;
    cluster.ack(0, value("b")).await;
    cluster.wait_for_watermark(2, 2).await;
    assert_eq!(cluster.read_all(2).await, cluster.read_all(0).await);
    assert_eq!(cluster.replica(0).vote(), vote);
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_follower_that_has_restarted_learns_the_commit_index_when_it_is_contacted() {
    let mut cluster = with_one_record(soon_idle()).await;
    until_status(cluster.replica(0), EngineStatus::Idle).await;
    cluster.crash(1).await;
    cluster.open(1).await;
    cluster
        .replica(0)
        .engine()
        .contact_follower(cluster.nodes[1].id);
    cluster.wait_for_watermark(1, 1).await;
    cluster.stop_all().await;
}
