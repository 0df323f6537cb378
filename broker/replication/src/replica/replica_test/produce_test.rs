//! Tests of produced records: in order on every replica, and still there after a crash.

use std::collections::BTreeMap;

use chronik_broker_raft::Candidacy;
use chronik_records::codec;
use chronik_types::record_batch::{BatchHeader, CompressionType};
use tokio::time::timeout;

use super::*;
use crate::testing::batches::{Spec, batch, record_bytes};

#[tokio::test]
async fn acked_records_are_on_every_replica_in_order() {
    let mut cluster = Cluster::start(3, 2).await;
    assert_eq!(cluster.ack(0, value("a")).await, 0);
    let three = with_records(&[(1, b"b"), (2, b"c"), (3, b"d")]);
    assert_eq!(cluster.ack(0, three).await, 1);
    assert_eq!(cluster.ack(0, value("e")).await, 4);
    assert_eq!(cluster.replica(0).high_watermark(), Offset(5));
    let expected = contents(&cluster.read_all(0).await);
    let offsets: Vec<i64> = expected.iter().map(|c| c.0).collect();
    assert_eq!(offsets, [0, 1, 4]);
    for n in 1..3 {
        cluster.wait_for_watermark(n, 5).await;
        assert_eq!(contents(&cluster.read_all(n).await), expected);
    }
    cluster.stop_all().await;
}

#[tokio::test]
async fn concurrent_writes_keep_their_order_and_share_entries() {
    let mut cluster = Cluster::start(3, 2).await;
    let deadline = Instant::now() + LIMIT;
    let entries_before = cluster.replica(0).log().last_entry_id().unwrap().0;
    let futures: Vec<_> = (0..1000)
        .map(|n| {
            let item = item(value(&format!("value {n}")), RequiredAcks::All, deadline);
            cluster.replica(0).enqueue(item).unwrap()
        })
        .collect();
    for (n, future) in futures.into_iter().enumerate() {
        let appended = future.await_with_deadline(deadline).await.unwrap();
        assert_eq!(appended.base_offset, Offset(n as i64));
    }
    let entries = cluster.replica(0).log().last_entry_id().unwrap().0 - entries_before;
    assert!(entries < 50, "{entries} entries for 1000 items");
    cluster.stop_all().await;
}

#[tokio::test]
async fn every_acked_record_survives_a_crash_of_all() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut acked = BTreeMap::new();
    let mut leader = 0;
    for round in 0..4 {
        for n in 0..25 {
            let records = value(&format!("round {round} record {n}"));
            let body = records[17..].to_vec();
            acked.insert(cluster.ack(leader, records).await, body);
        }
        // Unacknowledged records are in flight when the power fails.
        for n in 0..20 {
            let records = value(&format!("round {round} unacked {n}"));
            let item = item(records, RequiredAcks::None, Instant::now() + LIMIT);
            cluster.replica(leader).enqueue(item).unwrap();
        }
        cluster.crash_and_reopen_all().await;
        leader = elect_any(&cluster).await;
        let read: BTreeMap<_, _> = contents(&cluster.read_all(leader).await)
            .into_iter()
            .map(|c| (c.0, c.2))
            .collect();
        for (offset, body) in &acked {
            assert_eq!(
                read.get(offset),
                Some(body),
                "offset {offset}, round {round}"
            );
        }
    }
    cluster.stop_all().await;
}

/// Elects a leader and returns its number. Raft decides which replica wins, depending on their logs.
async fn elect_any(cluster: &Cluster) -> usize {
    let deadline = Instant::now() + LIMIT;
    loop {
        for n in 0..cluster.nodes.len() {
            let engine = cluster.replica(n).engine();
            engine.wait_until_started().await.unwrap();
            // It is refused if an earlier campaign has been won meanwhile.
            let _ = engine.with_raft_mut(|raft| raft.campaign(Candidacy::Forced));
            let mut leadership = cluster.replica(n).watch_leadership();
            let ready = leadership.wait_for(|l| l.ready);
            if timeout(Duration::from_millis(300), ready).await.is_ok() {
                return n;
            }
        }
        assert!(Instant::now() < deadline, "no leader");
    }
}

#[tokio::test]
async fn the_largest_timestamp_of_a_batch_is_that_of_its_records() {
    let mut cluster = Cluster::start(1, 1).await;
    let records = record_bytes(&[(1_000, b"a"), (1_500, b"b"), (1_200, &vec![7; 1 << 20])]);
    let mut zipped = Vec::new();
    codec::compress(CompressionType::Gzip, None, &records, &mut zipped).unwrap();
    // -1 is what Sarama up to 1.45 sends; 9,000 is larger than any record's timestamp.
    for (attributes, max_timestamp) in [(0, -1), (1, -1), (0, 9_000), (1, 9_000)] {
        let spec = Spec {
            attributes,
            record_count: 3,
            base_timestamp: 1_000,
            max_timestamp,
            ..Spec::default()
        };
        let body = match attributes {
            0 => &records,
            _ => &zipped,
        };
        cluster.ack(0, batch(spec, body)).await;
    }
    for batch in cluster.read_all(0).await {
        let header = BatchHeader::parse(&batch).unwrap();
        header.verify_crc(&batch).unwrap();
        assert_eq!(header.max_timestamp, 1_500);
    }
    let found = cluster
        .replica(0)
        .list_offset(1_400, LeaderEpoch(-1), ReadIsolation::default())
        .await;
    assert_eq!(found.unwrap().unwrap().offset, Offset(1));
    cluster.stop_all().await;
}

#[tokio::test]
async fn log_append_time_is_stamped_by_the_leader() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster
        .state
        .send_modify(|state| state.log_append_time = true);
    let appended = cluster
        .produce(0, value("a"), RequiredAcks::All, LIMIT)
        .await;
    let time = appended.unwrap().log_append_time_ms.unwrap();
    let read = cluster.read_all(0).await;
    let header = BatchHeader::parse(&read[0]).unwrap();
    header.verify_crc(&read[0]).unwrap();
    assert!(header.is_log_append_time());
    assert_eq!(header.max_timestamp, time);
    cluster.stop_all().await;
}

#[tokio::test]
async fn of_two_writers_that_expect_one_offset_only_the_first_appends() {
    let cluster = Cluster::start(1, 1).await;
    assert_eq!(cluster.ack(0, value("a")).await, 0);
    let deadline = Instant::now() + LIMIT;
    // The later ones are checked while the first is in flight.
    let pending = [1, 1, 0, 3, 2].map(|base_offset| {
        let item = ProduceItem {
            base_offset: Some(Offset(base_offset)),
            ..item(value("b"), RequiredAcks::All, deadline)
        };
        cluster.replica(0).enqueue(item).unwrap()
    });
    let mut outcomes = Vec::new();
    for one in pending {
        let outcome = one.await_with_deadline(deadline).await;
        outcomes.push(outcome.map(|appended| appended.base_offset.0));
    }
    let refused = || Err(AppendError::OtherLogEnd(Offset(2)));
    assert_eq!(outcomes, [Ok(1), refused(), refused(), refused(), Ok(2)]);
}

#[tokio::test]
async fn batches_that_wait_together_share_an_entry_only_within_the_time_of_a_segment() {
    let mut cluster = Cluster::start(1, 1).await;
    let replica = cluster.replica(0).clone();
    cluster
        .state
        .send_modify(|settings| settings.log.segment_ms = 10);
    replica.log_config().apply_segment_limits(replica.log());
    let deadline = Instant::now() + LIMIT;
    let appends = [100, 110, 111, 300].map(|time| {
        let item = item(with_records(&[(time, b"v")]), RequiredAcks::All, deadline);
        replica.enqueue(item).unwrap()
    });
    for append in appends {
        append.await_with_deadline(deadline).await.unwrap();
    }
    let times = replica
        .log()
        .segments()
        .into_iter()
        .map(|part| part.newest_ms);
    assert_eq!(Vec::from_iter(times), [110, 111, 300]);
    cluster.stop_all().await;
}
