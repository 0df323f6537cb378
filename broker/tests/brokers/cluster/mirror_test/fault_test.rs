//! A source that loses records or sends wrong ones: the partition says why it stops, and keeps what it has.

use chronik_broker_replication::replica::MirrorFailure;

use super::*;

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
        chronik_kafka_client::SourceClient::new(&addresses[..count], None, &[].into()).unwrap()
    };
    let error = client(1)
        .fetch_metadata(None)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("no metadata yet"), "{error}");
    assert!(!client(2).fetch_metadata(None).await.unwrap().topics[0].is_missing());
}

#[tokio::test]
async fn a_transaction_whose_marker_may_be_lost_fails_the_copy_and_never_shows() {
    let mut test = Test::start(3, &[1]).await;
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

/// Release 0.2 has stored it in that way.
#[tokio::test]
async fn no_retry_ends_a_missing_marker_that_is_stored_as_a_truncation() {
    let test = Test::start(1, &[1]).await;
    test.log(0, |log| {
        log.append(0, transactional(7, 0, 0, 2));
        log.stable_end = 2;
    });
    test.set_state(MirrorState::Copying);
    test.fails(0, "outcome is unknown").await;
    test.store_phase(LogPhase::Failed(MirrorFailure::Truncated))
        .await;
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
    let client = || chronik_kafka_client::SourceClient::new(&addresses, None, &[].into()).unwrap();
    let (of_sync, of_switch) = (client(), client());
    of_sync.fetch_metadata(None).await.unwrap();
    given.lock().is_down = true;
    assert!(of_switch.fetch_metadata(None).await.is_err());
    of_switch.set_learned_brokers(of_sync.learned_brokers());
    assert_eq!(
        of_switch.fetch_metadata(None).await.unwrap().cluster_id,
        "source"
    );
}
