//! A source that loses records or sends wrong ones: the partition says why it stops, and keeps what it has.

use chronik_records::NewBatch;
use chronik_types::record_batch::{Compression, crc32c};

use super::*;
use crate::testing::batches::{Spec, batch, keyed, with_records};

/// Each partition has copied the offsets 0 and 1.
async fn copy_two(test: &Test, partition_count: u64) -> Vec<(i64, u32)> {
    for partition in 0..partition_count {
        test.log(partition, |log| {
            (0..2).for_each(|offset| log.append(offset, value("copied")))
        });
    }
    test.set_state(MirrorState::Copying);
    for partition in 0..partition_count {
        test.catches_up(partition).await;
    }
    test.source_contents(0)
}

#[tokio::test]
async fn a_truncated_or_broken_partition_fails_alone_and_stays_failed() {
    let mut test = Test::start(5, &[1]).await;
    let copied = copy_two(&test, 5).await;
    // The source's epoch has to survive a restart.
    test.cluster.stop_in_order(1).await;
    test.log(0, |log| {
        log.batches.pop();
        log.epoch += 1;
        (1..5).for_each(|offset| log.append(offset, value("another")));
    });
    test.log(1, |log| *log = Log::default());
    for partition in 2..5 {
        test.log(partition, |log| log.append(2, value("third")));
    }
    test.log(2, |log| log.batches[2].1[68] ^= 1);
    test.log(3, |log| log.batches[2].1[16] = 1);
    test.cluster.start_broker(1, None);
    for (partition, cause) in (0..).zip(["truncated", "truncated", "broken", "format 0 or 1"]) {
        test.fails(partition, cause).await;
        assert_eq!(test.contents(partition, 0).await, copied);
    }
    test.catches_up(4).await;
    test.metric("chronik_broker_mirror_failed_partitions", |count| {
        count == 4.0
    })
    .await;
    assert_eq!(test.produce(value("local")).await, PartitionError::ReadOnly);

    test.cluster.kill(1);
    test.log(2, |log| log.batches[2].1[68] ^= 1);
    test.cluster.start_broker(1, None);
    test.fails(2, "stopped at offset 2").await;
    // A new epoch tries again.
    test.set_state(MirrorState::Copying);
    test.catches_up(2).await;
    test.fails(0, "truncated").await;
    test.set_state(MirrorState::Stopping);
    test.reaches(0, MirrorPhase::Stopped).await;
    assert_eq!(test.produce(value("local")).await, PartitionError::None);
    // Restored controllers repeat the switch.
    test.set_state(MirrorState::Stopping);
    let stopped = test.reaches(0, MirrorPhase::Stopped).await;
    assert_eq!((stopped.copied_end_offset, stopped.high_watermark), (2, 3));
    test.cluster.end();
}

#[tokio::test]
async fn nothing_is_taken_from_another_topic_or_cluster() {
    let test = Test::start(1, &[1]).await;
    // Version 12 fetches by name.
    test.source.lock().fetch_version = 12;
    let copied = copy_two(&test, 1).await;
    for (cluster_id, topic_id, cause) in [
        ("source", Some([8; 16]), "created it again"),
        ("source", None, "has deleted the topic"),
        ("another", None, "another cluster"),
    ] {
        {
            let mut source = test.source.lock();
            (source.cluster_id, source.topic_id) = (cluster_id, topic_id);
        }
        test.log(0, |log| {
            log.start = 2;
            log.append(log.end, value("foreign"));
        });
        if topic_id.is_none() {
            test.set_state(MirrorState::Copying);
        }
        test.fails(0, cause).await;
        assert_eq!(test.contents(0, 0).await, copied);
    }
    test.cluster.end();
}

#[tokio::test]
async fn offsets_that_the_source_has_deleted_are_counted_and_leave_no_transaction_open() {
    let test = Test::start(1, &[1]).await;
    test.log(0, |log| log.append(0, transactional(7, 0, 0, 2)));
    test.set_state(MirrorState::Copying);
    test.catches_up(0).await;
    test.log(0, |log| {
        *log = Log {
            start: 40,
            epoch: 1,
            ..Log::default()
        };
        log.append(40, value("later"));
    });
    let state = test.catches_up(0).await;
    assert_eq!(
        (state.lost_offset_count, state.open_transaction_count),
        (38, 0)
    );
    assert_eq!(test.contents(0, 40).await, test.source_contents(0));
    test.metric("chronik_broker_mirror_lost_offsets_total", |count| {
        count == 38.0
    })
    .await;
    test.cluster.end();
}

#[tokio::test]
async fn an_outage_fails_only_the_partition_whose_tombstones_may_be_gone() {
    let test = Test::start(2, &[1]).await;
    test.set_config("cleanup.policy", "compact");
    test.set_config("delete.retention.ms", "100");
    let copied = copy_two(&test, 2).await;
    test.source.lock().is_down = true;
    let is_cut_off = |one: &MirrorPartition| {
        one.reason.contains("no connection") && one.contact_age_ms > Some(200)
    };
    test.reports(0, "an outage", &is_cut_off).await;
    test.metric("chronik_broker_mirror_fetch_errors_total", |count| {
        count > 6.0
    })
    .await;
    test.log(0, |log| log.append(3, value("after a removed tombstone")));
    test.log(1, |log| log.append(2, value("not compacted yet")));
    test.source.lock().is_down = false;
    test.fails(0, "delete.retention.ms").await;
    assert_eq!(test.contents(0, 0).await, copied);
    test.catches_up(1).await;

    test.set_config("delete.retention.ms", "86400000");
    test.set_state(MirrorState::Copying);
    test.fails(0, "delete.retention.ms").await;
    assert_eq!(test.contents(0, 0).await, copied);
    test.cluster.end();
}

#[tokio::test]
async fn a_copy_is_unverified_until_it_is_compared_with_the_sources_new_leader() {
    let test = Test::start(2, &[1]).await;
    copy_two(&test, 2).await;
    // No fetch of this partition fails, but its answers have no batch to compare.
    let batches = test.log(0, |log| {
        log.epoch += 1;
        std::mem::take(&mut log.batches)
    });
    // The other partition's error makes the mirror read the metadata again.
    test.log(1, |log| *log = Log::default());
    test.reports(0, "unverified", &|one| one.is_unverified)
        .await;
    test.log(0, |log| log.batches = batches);
    test.reports(0, "verified", &|one| !one.is_unverified).await;
    test.cluster.end();
}

#[tokio::test]
async fn a_divergence_that_the_sources_epochs_hide_fails_the_copy_through_every_retry() {
    let mut test = Test::start(4, &[1]).await;
    let copied = copy_two(&test, 4).await;
    test.cluster.stop_in_order(1).await;
    // Records that were mounted from a bucket have no epochs. The last partition has lost none of them.
    for (partition, second, end) in [
        (0, "another", 3),
        (1, "another", 2),
        (2, "", 1),
        (3, "copied", 3),
    ] {
        test.log(partition, |log| {
            *log = Log {
                epoch: -1,
                ..Log::default()
            };
            for (offset, text) in (0..end).zip(["copied", second, "third"]) {
                log.append(offset, value(text));
            }
            log.epoch = 5;
        });
    }
    test.cluster.start_broker(1, None);
    for partition in 0..3 {
        test.fails(partition, "truncated").await;
        assert_eq!(test.contents(partition, 0).await, copied);
    }
    assert!(!test.catches_up(3).await.is_unverified);
    assert_eq!(test.contents(3, 0).await, test.source_contents(3));

    // Compaction and retention remove what showed the divergence.
    test.log(0, |log| log.batches.remove(1));
    test.log(1, |log| {
        log.start = 2;
        log.append(2, value("third"));
    });
    test.set_state(MirrorState::Copying);
    for partition in 0..3 {
        test.fails(partition, "truncated").await;
        assert_eq!(test.contents(partition, 0).await, copied);
    }
    test.cluster.end();
}

/// The source of the first partition was reset to older disks. It has used offsets 20 to 39 again, in the same epoch.
#[tokio::test]
async fn a_divergence_is_found_after_compaction_has_removed_the_last_copied_batch() {
    let mut test = Test::start(3, &[1]).await;
    test.set_config("cleanup.policy", "compact");
    let at = |time_ms| with_records(&[(time_ms, b"value")]);
    for partition in 0..3 {
        test.log(partition, |log| {
            (0..40).for_each(|offset| log.append(offset, at(offset)))
        });
    }
    test.set_state(MirrorState::Copying);
    for partition in 0..3 {
        test.catches_up(partition).await;
    }
    let copied = test.contents(0, 0).await;
    test.cluster.stop_in_order(1).await;
    for (partition, left_count) in [(0, 20), (1, 20), (2, 0)] {
        test.log(partition, |log| {
            log.batches.truncate(left_count);
            if partition == 0 {
                log.append(20, at(1000));
            }
            log.append(40, at(40));
        });
    }
    test.cluster.start_broker(1, None);
    test.fails(0, "truncated").await;
    assert_eq!(test.contents(0, 0).await, copied);
    for partition in 1..3 {
        assert_eq!(test.catches_up(partition).await.high_watermark, 41);
    }
    test.cluster.end();
}

/// What compaction has left of a batch of three records.
fn one_of_three(offset_delta: i64, key: &[u8]) -> Vec<u8> {
    let mut bytes = batch(Spec::default(), &keyed(&[offset_delta], &[Some(key)]));
    bytes[23..27].copy_from_slice(&2i32.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// A record of this size is beyond the usual limit for decompression.
fn large_compressed(key: &[u8]) -> Vec<u8> {
    let mut batch = NewBatch::default();
    batch.push(0, Some(key), Some(&vec![0; 9 << 20]), &[]);
    batch.encode(Compression::Zstd).unwrap().to_vec()
}

/// Each copy has a gap where the source's newest batch is.
#[tokio::test]
async fn compressed_batches_are_compared_and_an_unreadable_one_stops_the_copy() {
    let mut test = Test::start(3, &[1]).await;
    test.set_config("cleanup.policy", "compact");
    for partition in 0..3 {
        test.log(partition, |log| {
            log.append(0, value("first"));
            log.append(20, large_compressed(b"last"));
        });
    }
    test.set_state(MirrorState::Copying);
    for partition in 0..3 {
        test.catches_up(partition).await;
    }
    test.cluster.stop_in_order(1).await;
    for (partition, newest) in (0..).zip([
        large_compressed(b"another key"),
        batch(Spec::default(), b"no record"),
        large_compressed(b"last"),
    ]) {
        test.log(partition, |log| {
            log.batches.truncate(1);
            log.append(15, newest);
            log.append(40, value("new"));
        });
    }
    test.cluster.start_broker(1, None);
    test.fails(0, "truncated").await;
    test.fails(1, "broken").await;
    assert_eq!(test.catches_up(2).await.high_watermark, 41);
    test.cluster.end();
}

/// Each copy has the offsets 0, 11 and 20, so headers show no difference.
#[tokio::test]
async fn a_divergence_is_found_where_the_copy_is_compacted_too() {
    let mut test = Test::start(7, &[1]).await;
    test.set_config("cleanup.policy", "compact");
    for partition in 0..7 {
        test.log(partition, |log| {
            log.append(0, value("first"));
            log.append(10, one_of_three(1, b"kept"));
            log.append(20, one_of_three(0, b"last"));
        });
    }
    // This copy stays behind, so the source may have compacted for records that it has not seen.
    test.log(5, |log| log.end = 30);
    test.set_state(MirrorState::Copying);
    for partition in 0..7 {
        let has_all =
            |one: &MirrorPartition| (one.phase(), one.high_watermark) == (MirrorPhase::Copying, 23);
        test.reports(partition, "copied", &has_all).await;
    }
    test.cluster.stop_in_order(1).await;
    // The record has a key of one byte, and no value.
    let tombstone = batch(Spec::default(), &[14, 0, 0, 0, 2, b'k', 1, 0]);
    for (partition, offset, newest) in [
        (0, 15, one_of_three(0, b"in a gap")),
        (1, 10, one_of_three(1, b"another key")),
        (2, 20, one_of_three(0, b"another key")),
        (3, 10, one_of_three(1, b"kept")),
        (4, 15, tombstone),
        (5, 15, one_of_three(0, b"in a gap")),
        // A follower has caught up from a compacted leader, and leads before it has compacted its own log.
        (6, 15, one_of_three(0, b"last")),
    ] {
        test.log(partition, |log| {
            log.batches.truncate(1);
            log.append(offset, newest);
            log.append(40, value("new"));
        });
    }
    test.cluster.start_broker(1, None);
    for partition in 0..3 {
        test.fails(partition, "truncated").await;
    }
    for partition in 3..7 {
        assert_eq!(test.catches_up(partition).await.high_watermark, 41);
    }
    test.cluster.end();
}

/// Only the first batch of an answer may exceed its partition's share.
#[tokio::test]
async fn an_answer_without_room_for_a_batch_does_not_count_as_a_comparison() {
    let mut test = Test::start(3, &[1]).await;
    test.set_config("cleanup.policy", "compact");
    test.set_rate(Some(1_000_000));
    let at = |time_ms| with_records(&[(time_ms, &[0; 200_000])]);
    for partition in 0..3 {
        test.log(partition, |log| log.append(0, at(1)));
    }
    test.set_state(MirrorState::Copying);
    for partition in 0..3 {
        test.catches_up(partition).await;
    }
    test.cluster.stop_in_order(1).await;
    for partition in 0..3 {
        test.log(partition, |log| {
            log.batches.clear();
            log.append(0, at(2));
        });
    }
    test.cluster.start_broker(1, None);
    for partition in 0..3 {
        test.fails(partition, "truncated").await;
    }
    test.cluster.end();
}

#[tokio::test]
async fn a_retry_fails_again_if_compaction_has_left_no_batch_to_compare() {
    let test = Test::start(2, &[1]).await;
    test.set_config("cleanup.policy", "compact");
    copy_two(&test, 2).await;
    test.log(0, |log| {
        log.batches.pop();
        log.end = 1;
    });
    test.fails(0, "truncated").await;
    test.log(0, |log| log.end = 2);
    test.set_state(MirrorState::Copying);
    // The other partition has records in every answer.
    let traffic = async {
        let mut ticks = tokio::time::interval(Duration::from_millis(2));
        loop {
            test.log(1, |log| log.append(1, value("more")));
            ticks.tick().await;
        }
    };
    tokio::select! {
        _ = test.fails(0, "truncated") => {}
        () = traffic => {}
    }
    test.cluster.end();
}

#[tokio::test]
async fn a_retry_goes_on_if_the_source_was_only_shorter_for_a_while() {
    let test = Test::start(2, &[1]).await;
    let copied = copy_two(&test, 2).await;
    let mut last_batches = Vec::new();
    for partition in 0..2 {
        last_batches.push(test.log(partition, |log| {
            log.end = 1;
            log.batches.pop().unwrap().1
        }));
    }
    for partition in 0..2 {
        test.fails(partition, "truncated").await;
    }
    // The second partition has used the offset again, in the same leader epoch.
    last_batches[1] = value("another");
    for (partition, last) in (0..).zip(last_batches) {
        test.log(partition, |log| {
            log.append(1, last);
            log.append(2, value("third"));
        });
    }
    test.set_state(MirrorState::Copying);
    test.catches_up(0).await;
    assert_eq!(test.contents(0, 0).await, test.source_contents(0));
    test.fails(1, "truncated").await;
    assert_eq!(test.contents(1, 0).await, copied);
    test.cluster.end();
}

#[tokio::test]
async fn a_recovered_copy_of_unknown_age_takes_no_compacted_range() {
    let test = Test::start(1, &[1]).await;
    // Like a log that was loaded from the bucket, it has records and no mirror entry.
    assert_eq!(test.produce(value("loaded")).await, PartitionError::None);
    let end = test.leader(0).await.high_watermark().0;
    test.set_config("cleanup.policy", "compact");
    test.log(0, |log| {
        log.append(end + 1, value("after a removed tombstone"))
    });
    test.set_state(MirrorState::Copying);
    test.fails(0, "delete.retention.ms").await;
    test.cluster.end();
}

#[tokio::test]
async fn a_broker_without_metadata_does_not_say_that_a_topic_is_deleted() {
    let (starting, ready) = (FakeSource::serve(1).await, FakeSource::serve(1).await);
    starting.lock().is_starting = true;
    starting.lock().topic_id = None;
    let addresses = [&starting, &ready].map(|one| format!("127.0.0.1:{}", one.lock().port));
    let client = |count: usize| {
        chronik_kafka_client::Client::new(&addresses[..count], None, &[].into()).unwrap()
    };
    let error = client(1).metadata(None).await.unwrap_err().to_string();
    assert!(error.contains("no metadata yet"), "{error}");
    assert!(!client(2).metadata(None).await.unwrap().topics[0].is_missing());
}

#[tokio::test]
async fn a_transaction_whose_marker_may_be_lost_fails_the_copy_and_never_shows() {
    let mut test = Test::start(3, &[1]).await;
    test.finalize().await;
    for partition in 0..3 {
        test.log(partition, |log| log.append(0, transactional(7, 0, 0, 2)));
    }
    test.set_state(MirrorState::Copying);
    for partition in 0..3 {
        test.catches_up(partition).await;
    }
    test.cluster.stop_in_order(1).await;
    // The source is recovered from its bucket, which ends with the copy or later. Then the producer commits.
    for (partition, mounted_end) in [(0, 2), (1, 3)] {
        test.log(partition, |log| {
            *log = Log {
                epoch: -1,
                ..Log::default()
            };
            log.append(0, transactional(7, 0, 0, 2));
            (2..mounted_end).for_each(|offset| log.append(offset, value("uploaded")));
            log.epoch = 5;
            log.append(mounted_end, transactional(7, 0, 2, 1));
            log.append(mounted_end + 1, marker(true));
        });
    }
    // Here the copy is past the place where the marker was lost.
    test.log(2, |log| log.stable_end = 2);
    test.cluster.start_broker(1, None);
    for partition in 0..3 {
        test.fails(partition, "outcome is unknown").await;
    }
    test.log(2, |log| log.append(2, marker(true)));
    test.set_state(MirrorState::Copying);
    for partition in 0..3 {
        test.fails(partition, "outcome is unknown").await;
        assert!(test.contents(partition, 0).await.is_empty());
    }
    test.cluster.end();
}

#[tokio::test]
async fn a_copy_that_stopped_before_a_mounted_transaction_goes_on_once_its_source_is_upgraded() {
    let test = Test::start(1, &[1]).await;
    test.finalize().await;
    let mount = |second: Vec<u8>| {
        test.log(0, |log| {
            *log = Log {
                epoch: -1,
                ..Log::default()
            };
            log.append(0, value("first"));
            log.append(1, second);
            log.epoch = 5;
        });
    };
    mount(transactional(7, 0, 0, 1));
    test.set_state(MirrorState::Copying);
    test.fails(0, "outcome is unknown").await;
    mount(value("without its transaction"));
    test.set_state(MirrorState::Copying);
    test.catches_up(0).await;
    assert_eq!(test.contents(0, 0).await, test.source_contents(0));
    test.cluster.end();
}

#[tokio::test]
async fn below_level_3_a_missing_marker_is_stored_as_a_truncation_that_no_retry_ends() {
    let test = Test::start(1, &[1]).await;
    test.log(0, |log| {
        log.append(0, transactional(7, 0, 0, 2));
        log.stable_end = 2;
    });
    test.set_state(MirrorState::Copying);
    test.fails(0, "truncated").await;
    test.log(0, |log| {
        log.append(2, transactional(7, 0, 2, 1));
        log.append(3, marker(true));
    });
    test.set_state(MirrorState::Copying);
    test.fails(0, "truncated").await;
    assert!(test.contents(0, 0).await.is_empty());
    test.cluster.end();
}

#[tokio::test]
async fn a_copy_that_is_past_a_lost_marker_takes_no_later_one() {
    let mut test = Test::start(2, &[1]).await;
    test.finalize().await;
    let fill = |partition, first_epoch| {
        test.log(partition, |log| {
            *log = Log {
                epoch: first_epoch,
                ..Log::default()
            };
            log.append(0, transactional(7, 0, 0, 2));
            log.epoch = 5;
            log.append(2, value("after the recovery"));
        });
    };
    (0..2).for_each(|partition| fill(partition, 5));
    test.set_state(MirrorState::Copying);
    for partition in 0..2 {
        test.catches_up(partition).await;
    }
    // Release 0.2 has copied the mounted transaction of the first partition. The second has lost nothing.
    fill(0, -1);
    test.cluster.stop_in_order(1).await;
    for partition in 0..2 {
        test.log(partition, |log| {
            log.append(3, transactional(7, 0, 2, 1));
            log.append(4, marker(true));
            log.stable_end = 5;
        });
    }
    test.cluster.start_broker(1, None);
    test.fails(0, "outcome is unknown").await;
    assert!(test.contents(0, 0).await.is_empty());
    test.catches_up(1).await;
    assert_eq!(test.contents(1, 0).await, test.source_contents(1));
    test.cluster.end();
}

#[tokio::test]
async fn a_new_client_reaches_a_source_through_the_brokers_that_another_has_found() {
    let (given, other) = (FakeSource::serve(1).await, FakeSource::serve(1).await);
    let addresses = [format!("127.0.0.1:{}", given.lock().port)];
    // Its metadata names the other broker.
    let other_port = other.lock().port;
    given.lock().port = other_port;
    let client = || chronik_kafka_client::Client::new(&addresses, None, &[].into()).unwrap();
    let (of_sync, of_switch) = (client(), client());
    of_sync.metadata(None).await.unwrap();
    given.lock().is_down = true;
    assert!(of_switch.metadata(None).await.is_err());
    of_switch.inherit(of_sync.learned());
    assert_eq!(of_switch.metadata(None).await.unwrap().cluster_id, "source");
}
