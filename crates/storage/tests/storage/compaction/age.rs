//! Retention goes by a segment's newest record, so neither a flush nor a compaction may put it beside much older ones.

use super::*;

fn write_at(log: &PartitionLog, time: i64, key: &str) {
    append_batch(log, |base| keyed(base, time, 0, -1, &[pair(key, "v")])).unwrap();
}

/// The end offset and the newest time of each part of the log.
fn ends_and_times(log: &PartitionLog) -> Vec<(i64, i64)> {
    let parts = log.segments().into_iter();
    Vec::from_iter(parts.map(|part| (part.next_offset.0, part.newest_ms)))
}

fn compact_with_window(log: &PartitionLog, merge_window_ms: Option<i64>) {
    roll_and_purge(log);
    let request = CompactionRequest {
        merge_window_ms,
        ..request_at(log, 1_000_000, MAP_BYTES)
    };
    assert!(compact(log, &request).is_complete);
}

#[test]
fn timestamps_divide_a_log_in_the_same_way_before_and_after_its_flush() {
    let disk = FaultyDisk::new();
    let storage = open_with(&disk, roomy);
    let log = storage.open_log(group(1)).unwrap();
    log.set_segment_ms(10);
    for time in [100, 110, 111, 50, 121, 122, 900] {
        write_at(&log, time, "key");
    }
    let expected = [(2, 110), (5, 121), (6, 122), (7, 900)];
    assert_eq!(log.segments()[0].state, SegmentState::Unflushed);
    assert_eq!(ends_and_times(&log), expected);
    log.wait_until_trimmed().unwrap();
    assert_eq!(log.segments()[3].state, SegmentState::Active);
    assert_eq!(ends_and_times(&log), expected);

    // The active segment's first timestamp still counts.
    write_at(&log, 910, "key");
    write_at(&log, 911, "key");
    log.roll().unwrap();
    assert_eq!(ends_and_times(&log)[3..], [(8, 910), (9, 911)]);
}

#[test]
fn repeated_compactions_keep_an_old_key_within_the_window_of_its_time() {
    let time_of_old_key = |merge_window_ms| {
        let (_disk, _storage, log) = new_log();
        write_at(&log, 1000, "retired");
        for time in (1010..1200).step_by(10) {
            write_at(&log, time, "busy");
            write_at(&log, time, &format!("key-{time}"));
            compact_with_window(&log, merge_window_ms);
        }
        assert_eq!(shown(&log)[0], "0:retired=v");
        (log.segments()[0].newest_ms, log.segments().len())
    };
    assert_eq!(time_of_old_key(Some(50)), (1050, 4));
    assert_eq!(time_of_old_key(None), (1190, 1));
}

#[test]
fn a_segment_that_compaction_has_emptied_does_not_get_younger() {
    let (_disk, _storage, log) = new_log();
    append_batch(&log, |base| keyed(base, 1000, 0, -1, &[pair("key", "")])).unwrap();
    compact_all(&log, 2000);
    // The last batch of a log is never removed.
    write_at(&log, 1500, "later");
    compact_at(&log, 2000 + SETTINGS.delete_retention_ms);
    assert_eq!(log.segments()[0].size_bytes, 0);
    assert_eq!(ends_and_times(&log), [(1, 1000), (2, 1500)]);
}
