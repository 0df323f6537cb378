//! A follower writes the whole blocks of its prewrites and flushes directly.

use super::*;

/// Appends an entry, and returns how many of its bytes were written directly.
fn direct_bytes_of(bench: &mut Bench, term: u64, size: usize) -> u64 {
    let before = bench.disk.direct_bytes();
    bench.append(term, size).unwrap();
    bench.disk.direct_bytes() - before
}

#[test]
fn a_leader_writes_through_the_page_cache_into_the_same_file() {
    let mut bench = Bench::new();
    for _ in 0..2 {
        let (entry, before) = (bench.entry(1, LARGE), bench.disk.direct_bytes());
        append(&bench.log, vec![entry.clone()]).unwrap();
        assert!(!bench.in_wal(&entry) && bench.disk.direct_bytes() == before);
        bench.written.push(entry);
        assert!(direct_bytes_of(&mut bench, 1, LARGE) > 0);
        bench.assert_survives();
    }
    bench.flush();
    bench.assert_plain();
}

#[test]
fn appends_that_wait_together_share_one_direct_write() {
    let mut bench = Bench::new();
    let submit = |bench: &mut Bench| {
        let (entry, (done, receiver)) = (bench.entry(1, LARGE), callback());
        bench
            .log
            .append_with_origin(std::slice::from_ref(&entry), true, done)
            .unwrap();
        bench.written.push(entry);
        receiver
    };
    bench.disk.stall_syncs(Some(".log"));
    let mut receivers = vec![submit(&mut bench)];
    eventually("the first waits for its fsync", || {
        bench.disk.stalled_syncs() > 0
    });
    let before = bench.disk.direct_bytes();
    receivers.extend((0..4).map(|_| submit(&mut bench)));
    bench.disk.stall_syncs(None);
    receivers
        .iter()
        .for_each(|one| wait_for_outcome(one).unwrap());
    // Only the two ends of a write go through the page cache, and each is less than a block.
    let all = bytes_of(&bench.written[bench.written.len() - 4..]).len() as u64;
    let cached = all - (bench.disk.direct_bytes() - before);
    assert!(cached < 2 * 512, "{cached}");
    bench.assert_survives();
    bench.flush();
    bench.assert_plain();
}

#[test]
fn power_can_fail_at_every_call_and_tear_any_block() {
    let mut torn_blocks = 0;
    // Head, blocks, tail, their fsync, the frame, its fsync.
    for (calls, has_gap) in (0..6).flat_map(|calls| [(calls, false), (calls, true)]) {
        let mut bench = Bench::new();
        if has_gap {
            bench.append(1, SMALL).unwrap();
        }
        let with_it = [&bench.written[..], &[bench.entry(1, LARGE)]].concat();
        bench.disk.fail_power_after(calls);
        bench.append(1, LARGE).unwrap_err();
        for disk in crashes_with_one_loss(&bench.disk) {
            torn_blocks += disk.torn_blocks();
            let (storage, log) = start(&disk);
            assert!(!log.is_damaged() && !log.is_incomplete());
            let written = entries(&log);
            assert!(written == bench.written || written == with_it);
            let mut next = Bench {
                disk,
                storage,
                log,
                written,
            };
            next.append(2, LARGE).unwrap();
            next.flush();
            next.assert_plain();
            next.assert_survives();
        }
    }
    assert!(torn_blocks >= 12, "{torn_blocks}");
}

#[test]
fn the_place_of_a_truncated_entry_is_overwritten_through_the_page_cache() {
    let mut bench = Bench::new();
    bench.append(1, LARGE).unwrap();
    bench.truncate_last();
    assert_eq!(direct_bytes_of(&mut bench, 2, LARGE), 0);
    bench.truncate_last();
    let direct_bytes = direct_bytes_of(&mut bench, 3, 2 * LARGE);
    assert!((1..=LARGE as u64).contains(&direct_bytes), "{direct_bytes}");
    bench.assert_survives();
    bench.flush();
    bench.assert_plain();
}

#[test]
fn without_room_for_head_blocks_or_tail_the_wal_takes_the_append() {
    for writes in 0..3 {
        let mut bench = Bench::new();
        inject(
            &bench.disk,
            Operation::Write,
            ".log",
            writes,
            ErrorKind::StorageFull,
        );
        bench.append(1, LARGE).unwrap();
        assert!(bench.in_wal(bench.written.last().unwrap()));
        bench.disk.clear_faults();
        assert!(direct_bytes_of(&mut bench, 1, LARGE) > 0);
        bench.assert_survives();
        bench.flush();
        bench.assert_plain();
    }
}

#[test]
fn a_file_system_that_refuses_direct_writes_still_takes_prewrites() {
    let mut bench = Bench::new();
    inject(
        &bench.disk,
        Operation::DirectWrite,
        ".log",
        0,
        ErrorKind::InvalidInput,
    );
    assert_eq!(direct_bytes_of(&mut bench, 1, LARGE), 0);
    assert!(!bench.in_wal(bench.written.last().unwrap()));
    bench.assert_survives();
}

#[test]
fn a_failed_direct_write_confirms_nothing_and_stops_the_storage() {
    let mut bench = Bench::new();
    inject(
        &bench.disk,
        Operation::DirectWrite,
        ".log",
        0,
        ErrorKind::Other,
    );
    let failed = bench.append(1, LARGE).unwrap_err();
    assert!(matches!(failed, StorageError::Poisoned { .. }), "{failed}");
    bench.assert_survives();
}

/// Appends entries that go through the WAL, and together fill several blocks.
fn append_small_entries(bench: &mut Bench) {
    (0..4).for_each(|_| bench.append(1, 400).unwrap());
}

/// Flushes, and returns how many bytes that wrote directly.
fn direct_bytes_of_flush(bench: &Bench) -> u64 {
    let before = bench.disk.direct_bytes();
    bench.flush();
    bench.assert_plain();
    bench.assert_survives();
    bench.disk.direct_bytes() - before
}

#[test]
fn only_a_follower_without_prewrites_ahead_flushes_directly() {
    let mut bench = Bench::new();
    append_small_entries(&mut bench);
    assert!(direct_bytes_of_flush(&bench) >= 1024);

    bench.append(1, LARGE).unwrap();
    append_small_entries(&mut bench);
    assert_eq!(direct_bytes_of_flush(&bench), 0);

    for _ in 0..4 {
        let entry = bench.entry(1, 400);
        append(&bench.log, vec![entry.clone()]).unwrap();
        bench.written.push(entry);
    }
    assert_eq!(direct_bytes_of_flush(&bench), 0);
}

#[test]
fn power_can_fail_at_every_call_of_a_direct_flush() {
    let mut torn_blocks = 0;
    // Head, blocks, tail, and the other files.
    for calls in 0..6 {
        let mut bench = Bench::new();
        append_small_entries(&mut bench);
        let last = next_index(&bench.log) - 1;
        bench.disk.fail_power_after(calls);
        bench.log.set_committed(last);
        // With enough calls, it succeeds.
        let _ = bench.log.export(last);
        for disk in crashes_with_one_loss(&bench.disk) {
            torn_blocks += disk.torn_blocks();
            let (storage, log) = start(&disk);
            assert!(!log.is_damaged() && !log.is_incomplete());
            assert_eq!(entries(&log), bench.written);
            let mut next = Bench {
                disk,
                storage,
                log,
                written: bench.written.clone(),
            };
            append_small_entries(&mut next);
            direct_bytes_of_flush(&next);
        }
    }
    assert!(torn_blocks > 0);
}
