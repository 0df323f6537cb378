//! What compaction keeps and what it removes, case by case; and that it does not disturb anything else.

use super::*;

fn due_at(log: &PartitionLog, now_ms: i64) -> Option<CompactionReason> {
    log.compaction_due(&SETTINGS, log.log_end_offset(), now_ms)
        .map(|due| due.reason)
}

#[test]
fn retention_that_deletes_segments_meanwhile_does_not_stop_a_compaction() {
    // The first four reads learn the keys, and the later ones rewrite the segments.
    for deleting_read in 0..8 {
        let (_disk, _storage, log) = new_log();
        for value in ["1", "2", "3", "4"] {
            write(&log, &[("a", value), ("b", value)]);
            roll_and_purge(&log);
        }
        let mut reads = 0..;
        let mut pace = |_| {
            if reads.next() == Some(deleting_read) {
                set_log_start(&log, Offset(4)).unwrap();
                eventually("the deletion", || {
                    log.segments()[0].base_offset == Offset(4)
                });
            }
            ControlFlow::Continue(())
        };
        let request = request_at(&log, 100, MAP_BYTES);
        let report = log.compact(&request, &mut pace).unwrap();
        assert!(report.is_complete || deleting_read >= 4, "{deleting_read}");
        if !report.is_complete {
            assert!(compact_at(&log, 100).is_complete);
        }
        assert_eq!(shown(&log), ["6:a=4", "7:b=4"], "{deleting_read}");
    }
}

#[test]
fn the_last_value_of_each_key_stays_at_its_offset_and_segments_are_merged() {
    let (disk, storage, log) = new_log();
    write(&log, &[("a", "1"), ("b", "1"), ("a", "2")]);
    log.roll().unwrap();
    write(&log, &[("c", "1")]);
    log.roll().unwrap();
    write(&log, &[("b", "2")]);
    log.roll().unwrap();
    write(&log, &[("a", "3")]);
    log.roll().unwrap();
    // Raft has to purge the entries first.
    let due = log.compaction_due(&SETTINGS, log.log_end_offset(), 100);
    assert_eq!(due.unwrap().last_index, next_index(&log) - 1);
    assert_eq!(compact_at(&log, 100).records_removed, 0);
    purge_all(&log).unwrap();
    assert_eq!(due_at(&log, 100), Some(CompactionReason::DirtyRatio));
    let report = compact_at(&log, 100);
    assert!(report.is_complete && report.read_bytes > 0 && report.written_bytes > 0);
    assert_eq!((report.segments_before, report.segments_after), (4, 1));
    assert_eq!(report.records_removed, 3);
    assert!(due_at(&log, 100).is_none());
    let expected = ["3:c=1", "4:b=2", "5:a=3"];
    assert_eq!(shown(&log), expected);
    let parts = log.segments();
    assert!(parts[0].is_compacted);
    assert_eq!(
        (parts[0].base_offset, parts[0].next_offset),
        (Offset(0), Offset(6))
    );
    // A read from a gap begins with the next batch; lookups do the same.
    assert_eq!(log.read(Offset(1), Offset(6), 1).unwrap().len(), 1);
    assert_eq!(log.index_of_offset(Offset(1)).unwrap(), None);
    assert_eq!(log.index_of_offset(Offset(4)).unwrap(), Some(2));
    assert!(log.batch_for_timestamp(10, Offset(6)).unwrap().is_some());
    write(&log, &[("c", "2"), ("d", "1")]);
    let report = compact_all(&log, 100);
    assert_eq!(report.records_removed, 1);
    let expected = ["4:b=2", "5:a=3", "6:c=2", "7:d=1"];
    assert_eq!(shown(&log), expected);
    assert_eq!(paths_with(&disk, ".log").len(), 1);
    for close in [false, true] {
        if close {
            storage.close().unwrap();
        }
        let again = open(&disk.crash_copy());
        assert_eq!(shown(&again.open_log(group(1)).unwrap()), expected);
    }
}

#[test]
fn tombstones_are_removed_after_their_retention() {
    let (_, _storage, log) = new_log();
    write(&log, &[("a", "1"), ("b", "1")]);
    write(&log, &[("a", "")]);
    compact_all(&log, 5000);
    assert_eq!(shown(&log), ["1:b=1", "2:a=-"]);
    assert!(due_at(&log, 5999).is_none());
    compact_at(&log, 5999);
    assert_eq!(shown(&log), ["1:b=1", "2:a=-"]);
    assert_eq!(due_at(&log, 6000), Some(CompactionReason::DeleteHorizon));
    compact_at(&log, 6000);
    assert_eq!(shown(&log), ["1:b=1"]);
    assert!(due_at(&log, i64::MAX).is_none());
    assert_eq!(log.log_end_offset(), Offset(3));
    write(&log, &[("a", "2")]);
    assert_eq!(shown(&log), ["1:b=1", "3:a=2"]);
}

#[test]
fn tombstones_stay_while_earlier_records_are_read_elsewhere() {
    let (_, _storage, log) = new_log();
    write(&log, &[("a", "1"), ("b", "1")]);
    write(&log, &[("a", ""), ("b", "2")]);
    compact_all(&log, 5000);
    let mut request = request_at(&log, 6000, MAP_BYTES);
    request.settings.keeps_tombstones = true;
    assert_eq!(
        log.compaction_due(&request.settings, request.limit, 6000),
        None
    );
    compact(&log, &request);
    assert_eq!(shown(&log), ["2:a=-", "3:b=2"]);
    compact_at(&log, 6000);
    assert_eq!(shown(&log), ["3:b=2"]);
}

#[test]
fn a_removed_tombstone_does_not_make_compaction_due_again() {
    let (_, _storage, log) = new_log();
    write(&log, &[("a", "1")]);
    write(&log, &[("a", ""), ("b", "1")]);
    compact_all(&log, 5000);
    assert_eq!(shown(&log), ["1:a=-", "2:b=1"]);
    compact_at(&log, 6000);
    assert_eq!(shown(&log), ["2:b=1"]);
    assert!(due_at(&log, i64::MAX).is_none());
}

/// Kafka never compacts the newest segment, so there a log always ends with a batch. Here, an idle log is compacted
/// as a whole.
#[test]
fn the_last_batch_of_the_log_stays_until_another_follows() {
    let (disk, _storage, log) = new_log();
    write(&log, &[("a", "1"), ("b", "1")]);
    write(&log, &[("a", "")]);
    compact_all(&log, 5000);
    compact_at(&log, 6000);
    assert_eq!(shown(&log), ["1:b=1"]);
    let last = |log: &PartitionLog| {
        let left = log.read(Offset(2), log.log_end_offset(), 1).unwrap();
        let header = BatchHeader::parse(left.first()?).unwrap();
        Some((header.next_offset(), header.record_count))
    };
    assert_eq!(last(&log), Some((Offset(3), 0)));
    let again = open(&disk.crash_copy());
    assert_eq!(
        last(&again.open_log(group(1)).unwrap()),
        Some((Offset(3), 0))
    );
    write(&log, &[("c", "1")]);
    compact_all(&log, 6000);
    assert_eq!(last(&log), Some((Offset(4), 1)));
    assert_eq!(shown(&log), ["1:b=1", "3:c=1"]);
}

#[test]
fn aborted_records_are_removed_and_open_transactions_block_compaction() {
    let (_, _storage, log) = new_log();
    write(&log, &[("a", "1"), ("b", "1")]);
    transaction(&log, 7, "a", "aborted");
    transaction(&log, 8, "b", "committed");
    end(&log, 7, true);
    end(&log, 8, false);
    // The same producer again, this time with a commit; the transaction of another one stays open.
    transaction(&log, 7, "c", "committed");
    end(&log, 7, false);
    let open_from = log.log_end_offset();
    transaction(&log, 9, "a", "open");
    write(&log, &[("c", "newer")]);
    log.roll().unwrap();
    let report = compact_all(&log, 100);
    assert!(!report.is_complete);
    // Newer records count, even behind the open transaction.
    let expected = ["0:a=1", "3:b=committed", "8:a=open", "9:c=newer"];
    assert_eq!(shown(&log), expected);
    assert_eq!(markers(&log), 3);
    assert_eq!(open_from, Offset(8));
    end(&log, 9, true);
    let report = compact_all(&log, 1500);
    assert!(report.is_complete);
    assert_eq!(shown(&log), ["0:a=1", "3:b=committed", "9:c=newer"]);
    // No records of producer 7's transactions are left, and the horizon has passed. That of
    // producer 9 has just begun.
    assert_eq!(markers(&log), 2);
    // It is the last batch of the log, which stays until another follows.
    compact_at(&log, 2500);
    assert_eq!(markers(&log), 2);
    write(&log, &[("d", "1")]);
    compact_all(&log, 10_000_000);
    assert_eq!(markers(&log), 1);
    let expected = ["0:a=1", "3:b=committed", "9:c=newer", "11:d=1"];
    assert_eq!(shown(&log), expected);
}

#[test]
fn a_transaction_with_more_keys_than_the_memory_holds_is_compacted() {
    let (_, _storage, log) = new_log();
    let write_keys = |value: &str| {
        for key in 0..50 {
            transaction(&log, 7, &format!("key {key:02}"), value);
        }
    };
    write_keys("old");
    end(&log, 7, false);
    write_keys("new");
    end(&log, 7, false);
    write_keys("aborted");
    log.roll().unwrap();
    end(&log, 7, true);
    roll_and_purge(&log);
    // The least memory holds four keys.
    assert!(compact(&log, &request_at(&log, 100, 0)).is_complete);
    let expected: Vec<_> = (0..50)
        .map(|key| format!("{}:key {key:02}=new", 51 + key))
        .collect();
    assert_eq!(shown(&log), expected);
}

#[test]
fn the_last_batch_of_a_producer_stays_without_records() {
    let (_, _storage, log) = new_log();
    append_batch(&log, |base| {
        keyed(base, 10, 0, 5, &[pair("a", "1"), pair("b", "1")])
    })
    .unwrap();
    append_batch(&log, |base| keyed(base, 10, 0, 6, &[pair("a", "2")])).unwrap();
    write(&log, &[("a", "3"), ("b", "3")]);
    roll_and_purge(&log);
    let mut request = request_at(&log, 100, MAP_BYTES);
    request.active_producers.insert(ProducerId(5), Offset(1));
    compact(&log, &request);
    let read = log.read(Offset(0), Offset(5), usize::MAX).unwrap();
    let header = BatchHeader::parse(&read[0]).unwrap();
    assert_eq!(
        (header.producer_id, header.record_count),
        (ProducerId(5), 0)
    );
    assert_eq!(
        (header.base_offset, header.last_offset()),
        (Offset(0), Offset(1))
    );
    assert_eq!(read.len(), 2);
    assert_eq!(shown(&log), ["3:a=3", "4:b=3"]);
    // When the producer is forgotten, its batch is removed too.
    request.active_producers.clear();
    write(&log, &[("c", "1")]);
    roll_and_purge(&log);
    request.limit = Offset(6);
    compact(&log, &request);
    assert_eq!(log.read(Offset(0), Offset(5), usize::MAX).unwrap().len(), 1);
}

#[test]
fn little_memory_gives_the_same_result() {
    let (_, _storage, log) = new_log();
    for round in 0..6 {
        for key in 0..20 {
            write(&log, &[(&format!("key {key}"), &format!("{round}"))]);
        }
        log.roll().unwrap();
    }
    purge_all(&log).unwrap();
    // The least memory holds four keys.
    let report = compact(&log, &request_at(&log, 100, 0));
    assert!(report.is_complete);
    let expected: Vec<_> = (0..20)
        .map(|key| format!("{}:key {key}=5", 100 + key))
        .collect();
    assert_eq!(shown(&log), expected);
    // A compaction can be ended at any time.
    write(&log, &[("key 0", "6")]);
    roll_and_purge(&log);
    let request = request_at(&log, 100, 0);
    let report = log
        .compact(&request, &mut |_| ControlFlow::Break(()))
        .unwrap();
    assert!(!report.is_complete);
    assert!(compact(&log, &request).is_complete);
    assert_eq!(shown(&log)[0], "101:key 1=5");
    assert_eq!(shown(&log)[19], "120:key 0=6");
}

#[test]
fn unreadable_batches_are_kept_and_others_are_compacted() {
    let (_, _storage, log) = new_log();
    write(&log, &[("a", "1")]);
    let unreadable = data(1, 1, 1, b"no record");
    append(&log, vec![unreadable.clone()]).unwrap();
    log.set_committed(1);
    write(&log, &[("a", "2")]);
    let report = compact_all(&log, 100);
    assert_eq!((report.records_removed, report.unreadable_batches), (1, 1));
    assert!(report.is_complete);
    let left = log.read(Offset(0), Offset(3), usize::MAX).unwrap();
    let LogEntryPayload::Batches { bytes, .. } = unreadable.payload else {
        panic!("it is a batch");
    };
    assert_eq!((left.len(), &left[0]), (2, &bytes));
}

#[test]
fn a_batch_with_too_many_records_is_kept() {
    let disk = FaultyDisk::new();
    let storage = open_with(&disk, |config| config.memory_max_bytes = 64 << 20);
    let log = storage.open_log(group(1)).unwrap();
    write(&log, &[("a", "1")]);
    let tombstones = vec![(Vec::new(), None); RECORDS_MAX + 1];
    append_batch(&log, |base| keyed(base, 10, 1, -1, &tombstones)).unwrap();
    write(&log, &[("a", "2")]);
    let end = log.log_end_offset();
    let before = log.read(Offset(1), end, usize::MAX).unwrap();
    let report = compact_all(&log, 100);
    assert_eq!((report.records_removed, report.unreadable_batches), (1, 1));
    assert_eq!(log.read(Offset(0), end, usize::MAX).unwrap(), before);
}

#[test]
fn a_log_can_be_deleted_at_every_step_of_a_compaction() {
    // In a real directory that was deleted, no file can be created.
    let (_folder, storage) = open_on_real_disk();
    let (mut step, mut is_whole) = (0, false);
    while !is_whole {
        let log = storage.open_log(group(1)).unwrap();
        for round in 0..4 {
            for key in ["a", "b", "c"] {
                write(&log, &[(key, &format!("{round}"))]);
            }
            log.roll().unwrap();
        }
        purge_all(&log).unwrap();
        let request = request_at(&log, 0, MAP_BYTES);
        let mut calls = 0;
        let compacted = log.compact(&request, &mut |_| {
            if calls == step {
                storage.delete_logs(&[group(1)]).unwrap();
            }
            calls += 1;
            ControlFlow::Continue(())
        });
        is_whole = calls <= step;
        match compacted {
            Ok(report) => assert!(is_whole && report.records_removed > 0, "step {step}"),
            Err(error) => assert!(
                matches!(error, StorageError::Deleted(_)),
                "step {step}: {error}"
            ),
        }
        if is_whole {
            assert!(step > 2, "{step} steps");
            storage.delete_logs(&[group(1)]).unwrap();
        }
        step += 1;
    }
    storage.close().unwrap();
}

#[test]
fn a_process_that_ends_during_a_compaction_leaves_no_files() {
    let open_large = |disk: &FaultyDisk| {
        open_with(disk, |config| {
            config.memory_max_bytes = 64 << 20;
            config.segment_bytes = 64 << 20;
        })
    };
    let disk = FaultyDisk::new();
    let storage = open_large(&disk);
    let log = storage.open_log(group(1)).unwrap();
    let value = "x".repeat(1 << 20);
    for key in ["a", "b", "c", "a"] {
        write(&log, &[(key, &value)]);
    }
    roll_and_purge(&log);
    let request = request_at(&log, 100, MAP_BYTES);
    let mut ended = None;
    log.compact(&request, &mut |_| {
        if paths_with(&disk, ".log").len() == 1 {
            return ControlFlow::Continue(());
        }
        storage.close().unwrap();
        ended = Some(disk.copy());
        ControlFlow::Break(())
    })
    .unwrap();
    let ended = ended.unwrap();
    assert_eq!(paths_with(&ended, ".log").len(), 2);
    let storage = open_large(&ended);
    assert_eq!(paths_with(&ended, ".log").len(), 1);
    let log = storage.open_log(group(1)).unwrap();
    assert_eq!(records(&log).unwrap().len(), 4);
}

#[test]
fn unaffected_batches_are_copied_unchanged() {
    let (_, _storage, log) = new_log();
    for key in 0..30 {
        write(&log, &[(&format!("key {key}"), "only")]);
    }
    log.roll().unwrap();
    let before = log.read(Offset(0), Offset(30), usize::MAX).unwrap();
    write(&log, &[("other", "x")]);
    compact_all(&log, 100);
    let after = log.read(Offset(0), Offset(30), usize::MAX).unwrap();
    assert_eq!(before, after);
    assert!(batches_in(&after.concat()).all(|batch| batch.is_ok()));
}

/// A compaction writes a checkpoint and leaves the WAL as it is. The WAL may then have entries that were truncated and
/// do not fit the ones in segments that replaced them.
#[test]
fn truncated_entries_are_no_obstacle_for_a_start_after_a_compaction() {
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    let log = storage.open_log(group(1)).unwrap();
    let old = (0..4).map(|index| data(index, 1, index as i64, b"old"));
    append(&log, old.collect()).unwrap();
    truncate(&log, Some(0)).unwrap();
    vote(&log, b"new").unwrap();
    append(&log, vec![blank(1, 2)]).unwrap();
    log.set_committed(1);
    log.roll().unwrap();
    let other = storage.open_log(group(2)).unwrap();
    write(&other, &[("a", "1")]);
    write(&other, &[("a", "2")]);
    assert_eq!(compact_all(&other, 100).records_removed, 1);
    append(&log, vec![data(2, 2, 1, b"new")]).unwrap();
    let again = open_without_recycling(&disk.crash_copy());
    let found = again.open_log(group(1)).unwrap();
    assert_eq!(entries(&found), entries(&log));
    assert_eq!(found.vote(), Some(Bytes::from_static(b"new")));
}

/// The WAL may still have the end of a compaction when a checkpoint has segments that are less clean.
#[test]
fn a_deleted_key_stays_deleted_after_a_repair_and_two_crashes() {
    let (_, _peer_storage, peer) = new_log();
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    let log = storage.open_log(group(1)).unwrap();
    for log in [&peer, &log] {
        write(log, &[("a", "1")]);
        write(log, &[("a", "")]);
        write(log, &[("b", "1")]);
    }
    compact_all(&log, 5000);
    assert_eq!(shown(&log), ["1:a=-", "2:b=1"]);

    let disk = disk.crash_copy();
    for path in log_files(&disk, 1) {
        Disk::remove_file(&disk, &path).unwrap();
    }
    let storage = open_without_recycling(&disk);
    let log = storage.open_log(group(1)).unwrap();
    assert!(repair_from_segments(&log, &peer, false).unwrap());
    assert_eq!(shown(&log), ["0:a=1", "1:a=-", "2:b=1"]);
    // Compacting another log writes a checkpoint.
    let other = storage.open_log(group(2)).unwrap();
    write(&other, &[("a", "1")]);
    write(&other, &[("a", "2")]);
    assert_eq!(compact_all(&other, 5000).records_removed, 1);

    let storage = open_without_recycling(&disk.crash_copy());
    let log = storage.open_log(group(1)).unwrap();
    write(&log, &[("c", "1")]);
    compact_all(&log, 5000);
    compact_all(&log, 6000);
    assert_eq!(shown(&log), ["2:b=1", "3:c=1"]);
}

/// What a compaction has learned is wrong for the segments of another replica, which may have compacted less. If the
/// log counted as clean, a tombstone could go before the older value that it hides.
#[test]
fn a_deleted_key_stays_deleted_if_a_copy_comes_during_a_compaction() {
    let (_, _source, from) = new_log();
    write(&from, &[("a", "1")]);
    write(&from, &[("a", "")]);
    write(&from, &[("b", "1")]);
    let export = from.export(2).unwrap();
    let (mut step, mut is_whole) = (0, false);
    while !is_whole {
        let (_, storage, log) = new_log();
        write(&log, &[("b", "1"), ("c", "1"), ("d", "1")]);
        roll_and_purge(&log);
        let request = request_at(&log, 100, MAP_BYTES);
        let mut copy = Some(receive_all(&storage, group(1), &export));
        let mut calls = 0;
        log.compact(&request, &mut |_| {
            if calls == step {
                copy.take().unwrap().commit(Bytes::new()).unwrap();
            }
            calls += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
        is_whole = copy.is_some();
        if !is_whole {
            write(&log, &[("c", "2")]);
            compact_all(&log, 5000);
            compact_all(&log, 6000);
            assert_eq!(shown(&log), ["2:b=1", "3:c=2"], "step {step}");
        }
        step += 1;
    }
    assert!(step > 2, "{step}");
}
