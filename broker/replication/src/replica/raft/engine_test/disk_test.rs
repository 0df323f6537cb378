//! Tests of a replica and its disk: what is durable before a response, what waits for memory, and what may be purged.

use std::sync::atomic::{AtomicBool, Ordering};

use chronik_faulty_disk::FaultyDisk;
use chronik_service::memory::MemoryPool;

use super::bench::{Bench, append_of, entry};
use super::*;
use crate::replica::ReplicaDependencies;
use crate::replica::raft::shard::ShardTask;
use crate::replica::testing::{Outcomes, blank, send};
use crate::testing::values::replica_on;

fn assert_matched(outcomes: &mut Outcomes, index: u64) {
    let matched = AppendResponse::Matched(Some(LogId::new(1, index)));
    assert_eq!(outcomes.try_recv(), Ok(Ok(matched)));
}

/// A follower with so many entries of one record each, of which those up to `commit` are applied.
fn with_records(count: u64, commit: u64, text: &str) -> Bench {
    let mut bench = Bench::new();
    let entries = (0..count).map(|index| entry(index, index as i64, text));
    let mut outcomes = bench.append(entries.collect(), Some(commit));
    bench.sync();
    assert_matched(&mut outcomes, count - 1);
    bench
}

/// Purges, and lets the disk work meanwhile.
async fn purge(bench: &mut Bench, index: u64) {
    let replica = bench.replica.clone();
    let (purged, ()) = tokio::join!(biased; replica.purge(index), async { bench.sync() });
    purged.unwrap();
}

#[tokio::test]
async fn a_vote_survives_a_power_failure_before_it_is_answered() {
    let mut bench = Bench::new();
    let [first, second] = [2, 3].map(|broker| Vote::new(5, replica_on(broker)));
    let ask = |bench: &Bench, vote| {
        (bench.replica.engine()).handle_request(vote_request(vote, None), false)
    };
    let mut response = ask(&bench, first);
    bench.step();
    assert!((&mut response).now_or_never().is_none());
    bench.sync();
    assert_eq!(within(response).await.map(is_granted), Ok(true));

    let back = bench.after_power_failure();
    assert_eq!(back.replica.vote(), first);
    assert_eq!(within(ask(&back, second)).await.map(is_granted), Ok(false));
}

#[tokio::test]
async fn entries_survive_a_power_failure_before_they_are_answered() {
    let mut bench = Bench::new();
    let entries = || vec![blank(1, 0), entry(1, 0, "a")];
    let mut outcomes = bench.append(entries(), None);
    // The log has them already when they are sent again, but the disk does not.
    let mut repeated = bench.append(entries(), None);
    assert_eq!(bench.replica.log().log_end_offset(), Offset(1));
    assert!(outcomes.is_empty() && repeated.is_empty());
    bench.sync();
    assert_matched(&mut outcomes, 1);
    assert_matched(&mut repeated, 1);

    let back = bench.after_power_failure().replica;
    assert_eq!(last_log_id(&back), Some(LogId::new(1, 1)));
    assert_eq!(back.vote(), Vote::committed(1, replica_on(2)));
}

/// It would confirm them to the leader at once.
#[tokio::test]
async fn raft_starts_only_when_the_appends_of_the_last_one_are_durable() {
    let mut bench = Bench::new();
    let mut outcomes = bench.append(vec![blank(1, 0)], None);
    bench.replica.shutdown().await;
    assert!(outcomes.try_recv().unwrap().is_err());
    bench.replica = bench.open(1);
    let engine = bench.replica.engine().clone();
    let mut started = Box::pin(engine.wait_until_started());
    bench.step();
    assert!((&mut started).now_or_never().is_none());
    let mut early = bench.append(vec![blank(1, 0)], None);
    assert!(early.try_recv().unwrap().is_err());
    bench.sync();
    assert_eq!(within(started).await, Ok(()));
    assert_eq!(bench.replica.log().durable_index(), Some(0));
}

#[tokio::test]
async fn entries_from_a_leader_must_continue_the_offsets() {
    let mut bench = with_records(3, 0, "a");
    let log = bench.replica.log().clone();
    let mut gap = bench.append(vec![entry(3, 4, "b")], None);
    assert!(gap.try_recv().unwrap().is_err());
    assert_eq!(bench.replica.engine().status(), EngineStatus::Failed);
    assert_eq!(log.log_end_offset(), Offset(3));

    let engine = bench.replica.engine();
    until("Raft starts again", || {
        engine.with_raft(PartitionRaft::vote).is_ok()
    })
    .await;
    let mut outcomes = bench.append(vec![entry(3, 3, "b")], None);
    bench.sync();
    assert_matched(&mut outcomes, 3);
    assert_eq!(log.log_end_offset(), Offset(4));
}

#[tokio::test]
async fn an_append_waits_for_the_flusher_and_never_for_a_commit() {
    let mut bench = Bench::on(FaultyDisk::new(), 64 * 1024, Default::default());
    let large = || vec![entry(0, 0, &"x".repeat(60 * 1024))];
    let append = |replica: &Replica, commit| {
        let outcomes = send(replica, [append_of(large(), commit)]);
        replica.engine().step();
        outcomes
    };
    let [first, second, closed, waits] = [2, 3, 4, 5].map(|group| bench.open(group));
    for replica in [&first, &second] {
        drop(append(replica, None));
        let end = replica.log().log_end_offset();
        assert_eq!(end, Offset(1), "nothing is committed");
    }
    bench.sync();
    drop(append(&first, Some(0)));

    let mut refused = append(&closed, None);
    within(closed.shutdown()).await;
    assert!(refused.try_recv().unwrap().is_err());

    let mut outcomes = append(&waits, Some(0));
    let is_waiting = || waits.log().log_end_offset() == Offset(0);
    stays("there is no free memory", MOMENT, is_waiting).await;
    assert_eq!(waits.applied_index(), None);
    while bench.driver.step_flusher() {}
    until("it is applied", || waits.applied_index() == Some(0)).await;
    bench.sync();
    waits.engine().step();
    assert_matched(&mut outcomes, 0);
    assert_eq!(closed.log().log_end_offset(), Offset(0));
}

#[tokio::test]
async fn an_apply_from_the_disk_waits_for_its_memory() {
    let mut bench = with_records(8, 7, &"x".repeat(300 * 1024));
    // The entries move to a segment, and the state is not saved.
    let (disk, replay) = (bench.close(), MemoryPool::new(2 << 20));
    let others = replay.force_reserve(2 << 20);
    let dependencies = ReplicaDependencies {
        replay_memory: replay.clone(),
        ..ReplicaDependencies::default()
    };
    bench = Bench::on(disk, 64 << 20, dependencies);
    until("the apply waits", || replay.has_waiters()).await;
    assert_eq!(bench.replica.applied_index(), None);
    drop(others);
    within(bench.replica.engine().wait_until_started())
        .await
        .unwrap();
    assert_eq!(bench.replica.high_watermark(), Offset(8));
    assert_eq!(replay.used_bytes(), 0);

    let read = stored::read_entries(bench.replica.log().clone(), replay.clone(), 0..8);
    let (entries, _memory) = read.await.unwrap();
    assert_eq!(entries.len(), 3, "a read is bounded by bytes");
    assert_eq!(replay.used_bytes(), stored::size_bytes(&entries));
}

#[tokio::test]
async fn only_applied_entries_are_purged_and_their_records_stay() {
    let mut bench = with_records(6, 3, "x");
    purge(&mut bench, 5).await;
    let log = bench.after_power_failure().replica.log().clone();
    assert_eq!(stored::last_purged_id(&log), Some(LogId::new(1, 3)));
    assert_eq!(stored::last_log_id(&log), Some(LogId::new(1, 5)));
    let read = |range| stored::read_entries(log.clone(), MemoryPool::new(1), range);
    assert!(read(3..6).await.is_err());
    assert_eq!(read(4..6).await.unwrap().0.len(), 2);
    assert_eq!(log.read(Offset(0), Offset(6), 1 << 20).unwrap().len(), 6);
}

#[tokio::test]
async fn applied_entries_can_be_purged_after_a_crash_that_lost_their_commit() {
    let mut bench = with_records(5, 4, "x");
    // This makes the state durable, but not the commit of the last two entries.
    purge(&mut bench, 2).await;
    let mut back = bench.after_power_failure();
    assert_eq!(back.replica.applied_index(), Some(4));
    purge(&mut back, 4).await;
    assert_eq!(back.replica.log().first_index(), 5);
}

/// Maintenance of the log saves the replica's state, concurrently with the replica itself. If an older state were saved
/// last, the log would refuse a purge.
#[tokio::test]
async fn of_two_concurrent_saves_the_newer_state_is_kept() {
    let bench = Bench::new();
    let (state, is_done) = (&bench.replica.state, AtomicBool::new(false));
    let saved = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                state.save();
            }
        });
        let saved = Vec::from_iter((0..500).map(|index| {
            drop(bench.append(vec![blank(1, index)], Some(index)));
            state.save();
            bench.replica.log().replica_state().map(|(saved, _)| saved)
        }));
        is_done.store(true, Ordering::Relaxed);
        saved
    });
    assert_eq!(saved, Vec::from_iter((0..500).map(Some)));
}
