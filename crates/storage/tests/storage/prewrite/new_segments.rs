//! Segments take prewrites before any checkpoint names them.

use super::*;

/// Has room for 12 large entries.
const SEGMENT_BYTES: u64 = 20_000;

/// The WAL is never recycled, so no checkpoint names a segment.
fn long_wal() -> StorageConfig {
    StorageConfig {
        segment_bytes: SEGMENT_BYTES,
        wal_files_max: 100,
        ..config()
    }
}

fn start_on(disk: FaultyDisk, config: StorageConfig) -> Bench {
    let storage = Storage::open(config, Arc::new(disk.clone())).unwrap();
    let log = storage.open_log(group(1)).unwrap();
    Bench {
        written: entries(&log),
        disk,
        storage,
        log,
    }
}

/// Continues the log that is on the disk, with a small entry.
fn open_on(disk: FaultyDisk, config: StorageConfig) -> Bench {
    let mut bench = start_on(disk, config);
    bench.append(1, SMALL).unwrap();
    bench
}

fn new_topic() -> Bench {
    open_on(FaultyDisk::new(), long_wal())
}

fn append_once(bench: &mut Bench) {
    let before = bench.prewritten();
    bench.append(1, LARGE).unwrap();
    assert!(bench.prewritten() > before);
}

/// Returns what a start finds, which must be neither damaged nor set aside.
fn found_whole(disk: &FaultyDisk, config: StorageConfig) -> Vec<LogEntry> {
    let (storage, _driver) = Storage::open_driven(config, Arc::new(disk.clone())).unwrap();
    let log = storage.open_log(group(1)).unwrap();
    assert!(!log.is_damaged() && !log.is_incomplete());
    assert_eq!(storage.set_aside_folder().file_count(), 0);
    entries(&log)
}

#[test]
fn a_new_log_and_a_rolled_one_take_prewrites_at_once() {
    let mut bench = new_topic();
    for _ in 0..3 {
        append_once(&mut bench);
        assert!(!bench.in_wal(bench.written.last().unwrap()));
        bench.assert_survives();
        bench.append(1, SMALL).unwrap();
        append_once(&mut bench);
        bench.flush();
        bench.log.roll().unwrap();
        bench.assert_plain();
        bench.assert_survives();
    }
    assert_eq!(log_files(&bench.disk, 1).len(), 3);
    assert_eq!(bench.storage.stats().checkpoints, 0);
}

#[test]
fn power_can_fail_at_every_call_while_segments_begin() {
    // Begins a segment in each of three ways: as the first one, on request, and by size.
    let run = |bench: &mut Bench| -> Result<(), StorageError> {
        for (step, size) in [LARGE, SMALL, LARGE, 17_000, LARGE, LARGE, LARGE]
            .into_iter()
            .enumerate()
        {
            bench.append(1, size)?;
            let last = next_index(&bench.log) - 1;
            bench.log.set_committed(last);
            match step {
                1 => bench.log.roll()?,
                4.. => drop(bench.log.export(last)?),
                _ => {}
            }
        }
        Ok(())
    };
    for calls in 0.. {
        let mut bench = new_topic();
        bench.disk.fail_power_after(calls);
        let is_done = run(&mut bench).is_ok();
        for seed in 0..3 {
            // With little memory, the start writes the segments itself.
            let tight = StorageConfig {
                memory_max_bytes: if seed == 2 { 20_000 } else { 1 << 20 },
                ..long_wal()
            };
            let disk = lose_power(&bench.disk.copy(), seed);
            let found = found_whole(&disk, tight);
            assert!(found.starts_with(&bench.written), "{calls}, {seed}");
            assert!(found.len() <= bench.written.len() + 1);
            if seed == 2 {
                let mut next = open_on(lose_power(&disk, seed), long_wal());
                assert!(next.written.starts_with(&found));
                next.append(1, LARGE).unwrap();
                next.flush();
                next.assert_plain();
                assert!(found_whole(&lose_power(&next.disk, 0), long_wal()) == next.written);
            }
        }
        if is_done {
            assert_eq!(log_files(&bench.disk, 1).len(), 3);
            assert!(bench.prewritten() > 17_000 + 4 * LARGE as u64);
            assert!(bench.disk.direct_bytes() > 17_000);
            break;
        }
    }
}

#[test]
fn a_start_keeps_the_files_that_are_needed_after_older_segments_were_deleted() {
    let mut bench = new_topic();
    append_once(&mut bench);
    bench.flush();
    bench.log.roll().unwrap();
    append_once(&mut bench);
    let (last, end) = (next_index(&bench.log) - 1, bench.log.log_end_offset());
    bench.log.set_committed(last);
    bench.written.clear();
    append_once(&mut bench);
    // The log now starts within a file that no flush has begun.
    bench.log.save_replica_state(last, "state".into());
    purge(&bench.log, last).unwrap();
    set_log_start(&bench.log, end).unwrap();
    bench.assert_survives();
    eventually("all segments are deleted", || {
        log_files(&bench.disk, 1).is_empty()
    });
    for seed in 0..4 {
        assert!(found_whole(&lose_power(&bench.disk.copy(), seed), long_wal()) == bench.written);
    }
}

#[test]
fn the_file_of_truncated_entries_does_not_outlive_a_stop() {
    let mut bench = new_topic();
    append_once(&mut bench);
    bench.truncate_last();
    let crashed = lose_power(&bench.disk.copy(), 1);
    assert_eq!(found_whole(&crashed, long_wal()), bench.written);
    bench.storage.close().unwrap();
    for disk in [&crashed, &bench.disk] {
        assert!(log_files(disk, 1).is_empty());
    }
}

#[test]
fn after_a_clean_stop_no_file_is_created_before_the_wal_has_grown() {
    let closed = new_topic();
    closed.storage.close().unwrap();
    let mut bench = start_on(closed.disk.crash_copy(), long_wal());
    // A start after a crash at this point would not look for the file.
    bench.append(1, LARGE).unwrap();
    assert!(log_files(&bench.disk, 1).is_empty());
    append_once(&mut bench);
    bench.assert_survives();
}

#[test]
fn a_failed_fsync_of_a_folder_confirms_nothing() {
    let mut bench = new_topic();
    // The first fsync is that of the file.
    inject(
        &bench.disk,
        Operation::Sync,
        "partitions",
        1,
        ErrorKind::Other,
    );
    let failed = bench.append(1, LARGE).unwrap_err();
    assert!(matches!(failed, StorageError::Poisoned { .. }), "{failed}");
    bench.assert_survives();
}

#[test]
fn an_entry_past_the_time_of_its_segment_is_not_prewritten_into_it() {
    let mut bench = open_on(FaultyDisk::new(), long_wal());
    // The timestamp of each entry is its offset.
    bench.log.set_segment_ms(3);
    for _ in 0..2 {
        for _ in 0..5 {
            bench.append(1, LARGE).unwrap();
            bench.assert_survives();
        }
        bench.flush();
    }
    assert!(bench.prewritten() > 0);
    let ends = bench
        .log
        .segments()
        .into_iter()
        .map(|part| part.next_offset.0);
    assert_eq!(Vec::from_iter(ends), [4, 8, 11]);
    bench.assert_plain();
}
