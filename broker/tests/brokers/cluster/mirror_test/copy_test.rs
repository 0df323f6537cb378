//! A healthy source: offsets, gaps, transactions, the log start, restarts and the rate limit.

use chronik_broker_replication::replica::AppendError;
use chronik_broker_replication::replica::raft::engine::EngineStatus;
use tokio::time::Instant;

use super::*;

#[tokio::test]
async fn batches_keep_their_offsets_producers_and_checksums() {
    let test = Test::start(1, &[1]).await;
    test.set_config("message.timestamp.type", "LogAppendTime");
    test.set_config("compression.type", "gzip");
    test.set_config("max.message.bytes", "10");
    test.log(0, |log| {
        log.epoch = 500;
        log.append(0, idempotent(3, 0, 17, 2));
        log.append(10, transactional(7, 0, 0, 2));
        log.epoch = 502;
        log.append(12, marker(false));
        log.append(13, transactional(7, 0, 2, 1));
        log.append(1 << 33, value("far"));
    });
    test.set_state(MirrorState::Copying);
    let state = test.catches_up(0).await;
    assert_eq!(
        (state.last_stable_offset, state.open_transaction_count),
        (13, 1)
    );
    test.log(0, |log| log.append(log.end, marker(true)));
    test.catches_up(0).await;
    assert_eq!(test.contents(0, 0).await, test.source_contents(0));
    super::super::harness::roll(&*test.leader(0).await).await;

    // However small the limit, a read that begins in a gap returns records.
    for (offset, base_offset, aborted_count) in [(2, 10, 1), (14, 1 << 33, 0)] {
        let read = test.read(0, offset, 1).await;
        let first = headers(&read)[0];
        assert_eq!(
            (first.base_offset.0, read.aborted.len()),
            (base_offset, aborted_count)
        );
        assert_eq!(first.leader_epoch.0, state.leader_epoch);
    }
    test.metric("chronik_broker_mirror_copied_records_total", |count| {
        count == 6.0
    })
    .await;
    test.metric("chronik_broker_mirror_copied_bytes_total", |bytes| {
        bytes > 400.0
    })
    .await;
    test.metric("chronik_broker_mirror_partitions", |count| count == 1.0)
        .await;
    test.cluster.end();
}

#[tokio::test]
async fn the_log_start_is_the_sources_also_while_the_partition_is_idle() {
    let test = Test::start(2, &[1]).await;
    test.log(0, |log| log.append(100, idempotent(3, 0, 0, 10)));
    test.log(0, |log| log.start = 103);
    test.log(1, |log| (log.start, log.end) = (50, 50));
    // The offset -1 is not a place to start from, and nothing is served without one.
    test.source.lock().hides_start = true;
    test.set_state(MirrorState::Copying);
    let state = test
        .reports(0, "no start", &|one| {
            one.reason.contains("OFFSET_NOT_AVAILABLE")
        })
        .await;
    assert_eq!(
        (state.phase(), state.high_watermark),
        (MirrorPhase::Starting, 0)
    );
    assert_eq!(test.cluster.earliest(1, 1).await, None);
    test.source.lock().hides_start = false;
    for partition in [0, 1] {
        assert_eq!(test.catches_up(partition).await.lost_offset_count, 0);
    }
    assert_eq!(test.contents(0, 103).await, test.source_contents(0));

    let replica = test.leader(0).await;
    let deleted = replica
        .raise_log_start(None, Instant::now() + Duration::from_secs(30))
        .await;
    assert_eq!(deleted, Err(AppendError::Mirrored.into()));
    until("the replica is idle", || {
        replica.engine().status() == EngineStatus::Idle
    })
    .await;
    test.log(0, |log| log.start = 108);
    test.catches_up(0).await;
    assert_eq!(test.cluster.earliest(1, 1).await, Some(108));
    drop(replica);
    test.cluster.end();
}

#[tokio::test]
async fn a_new_leader_goes_on_from_its_end_and_deletes_nothing() {
    let mut test = Test::start(1, &BROKERS).await;
    test.set_state(MirrorState::Copying);
    for round in 0..3 {
        test.log(0, |log| {
            log.epoch += 1;
            log.append(log.end + round, value("x"));
        });
        test.catches_up(0).await;
        let leader = test.leader(0).await.replica_id().broker_id.0;
        test.log(0, |log| log.append(log.end, value("while the leader dies")));
        test.cluster.kill(leader);
        test.cluster.start_broker(leader, None);
    }
    assert_eq!(test.catches_up(0).await.log_start_offset, 0);
    assert_eq!(test.contents(0, 0).await, test.source_contents(0));
    test.cluster.end();
}

#[tokio::test]
async fn a_rate_limit_holds_the_copy_back_until_it_is_lifted() {
    let test = Test::start(1, &[1]).await;
    test.set_rate(Some(1));
    test.log(0, |log| {
        (0..10).for_each(|offset| log.append(offset, value(&"x".repeat(2000))))
    });
    test.set_state(MirrorState::Copying);
    test.metric("chronik_broker_mirror_lag_offsets", |lag| lag == 9.0)
        .await;
    test.metric("chronik_broker_mirror_last_contact_seconds", |age| {
        age > 0.3
    })
    .await;
    test.metric("chronik_broker_mirror_lag_seconds", |lag| lag > 0.3)
        .await;
    assert_eq!(test.log(0, |log| log.fetch_count), 1);
    test.set_rate(None);
    test.catches_up(0).await;
    test.metric("chronik_broker_mirror_lag_seconds", |lag| lag == 0.0)
        .await;
    test.cluster.end();
}

#[tokio::test]
async fn the_copy_is_divided_by_the_timestamps_of_its_records() {
    const MONTH_MS: i64 = 30 * 24 * 60 * 60 * 1000;
    let test = Test::start(1, &[1]).await;
    let times = [MONTH_MS, 2 * MONTH_MS, 3 * MONTH_MS];
    test.log(0, |log| {
        for time in times {
            log.append(
                log.end,
                chronik_broker_testing::batches::with_records(&[(time, b"v")]),
            );
        }
    });
    test.set_state(MirrorState::Copying);
    test.catches_up(0).await;
    let segments = test.leader(0).await.log().segments();
    let newest = segments.iter().map(|segment| segment.newest_ms);
    assert_eq!(Vec::from_iter(newest), times);
    test.cluster.end();
}
