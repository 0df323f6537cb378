//! Large appends are written once, straight into their segment, and survive whatever the WAL's entries survive.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod common;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_storage::disk::FaultyDisk;
use chronik_storage::disk::faulty::Operation;
use chronik_storage::{LogEntry, PartitionLog, Payload, Storage, StorageConfig, StorageError};
use common::*;

const LARGE: usize = 1_500;
const SMALL: usize = 20;

/// A log whose active segment takes prewrites, and the entries that it should have.
struct Bench {
    disk: FaultyDisk,
    storage: Storage,
    log: PartitionLog,
    written: Vec<LogEntry>,
}

fn config() -> StorageConfig {
    StorageConfig {
        segment_bytes: 1 << 20,
        wal_file_size_bytes: 16 << 10,
        prewrite_from_bytes: 1_000,
        ..small_config()
    }
}

impl Bench {
    /// Stops right after the first prewrite, so that the WAL has room for some more before the next checkpoint.
    fn new() -> Bench {
        let disk = FaultyDisk::new();
        let storage = Storage::open(config(), Arc::new(disk.clone())).unwrap();
        let log = storage.open_log(group(1)).unwrap();
        let mut bench = Bench {
            disk,
            storage,
            log,
            written: Vec::new(),
        };
        while bench.prewritten() == 0 {
            bench.append(1, LARGE).unwrap();
            bench.flush();
        }
        bench
    }

    fn prewritten(&self) -> u64 {
        self.storage.stats().prewritten_bytes
    }

    /// Each entry's body has a byte of its own.
    fn entry(&self, term: u64, size: usize) -> LogEntry {
        let index = next_index(&self.log);
        let body = vec![(index + 100 * term) as u8; size];
        data(index, term, self.log.log_end_offset().0, &body)
    }

    fn append(&mut self, term: u64, size: usize) -> Result<(), StorageError> {
        let entry = self.entry(term, size);
        append(&self.log, vec![entry.clone()])?;
        self.written.push(entry);
        Ok(())
    }

    /// Commits everything, and waits until it is in the segment and the flusher has recycled what was due.
    fn flush(&self) {
        let last = next_index(&self.log) - 1;
        self.log.set_committed(last);
        self.log.export(last).unwrap();
    }

    fn truncate_last(&mut self) {
        let last = self.written.pop().unwrap();
        truncate(&self.log, Some(last.index - 1)).unwrap();
    }

    fn file(&self) -> PathBuf {
        log_files(&self.disk, 1).remove(0)
    }

    fn in_wal(&self, entry: &LogEntry) -> bool {
        let wanted = bytes_of(std::slice::from_ref(entry));
        let files = paths_with(&self.disk, ".wal").into_iter();
        let mut contents = files.filter_map(|path| self.disk.content(&path));
        contents.any(|content| content.windows(wanted.len()).any(|found| found == wanted))
    }

    /// Checks the log after a power failure now, and after another one right after that start.
    fn assert_survives(&self) {
        let mut disk = self.disk.copy();
        for seed in 0..2 {
            disk = lose_power(&disk, seed * 4);
            assert_eq!(found_on(&disk), self.written);
        }
    }

    /// Checks that the log's files have the batches and nothing else.
    fn assert_plain(&self) {
        let files = log_files(&self.disk, 1).into_iter();
        let found: Vec<u8> = files
            .flat_map(|path| self.disk.content(&path).unwrap())
            .collect();
        assert!(found == bytes_of(&self.written));
    }
}

fn bytes_of(entries: &[LogEntry]) -> Vec<u8> {
    let batches = entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Batches { bytes, .. } => Some(bytes.to_vec()),
        _ => None,
    });
    batches.flatten().collect()
}

fn found_on(disk: &FaultyDisk) -> Vec<LogEntry> {
    let storage = Storage::open(config(), Arc::new(disk.clone())).unwrap();
    entries(&storage.open_log(group(1)).unwrap())
}

#[test]
fn large_appends_bypass_the_wal_and_small_ones_fill_the_gaps_later() {
    let mut bench = Bench::new();
    for size in [SMALL, LARGE, SMALL, SMALL, LARGE, SMALL] {
        bench.append(1, size).unwrap();
        assert_eq!(bench.in_wal(bench.written.last().unwrap()), size == SMALL);
        bench.assert_survives();
    }
    bench.flush();
    bench.assert_plain();
    bench.assert_survives();
}

#[test]
fn the_flusher_does_not_write_them_again() {
    let mut bench = Bench::new();
    bench.append(1, LARGE).unwrap();
    inject(&bench.disk, Operation::Write, ".log", 0, ErrorKind::Other);
    bench.flush();
    bench.assert_plain();
}

#[test]
fn power_can_fail_at_every_call_and_lose_any_sector() {
    // Write, fsync, and the same for the frame.
    for (calls, lost) in (0..4).flat_map(|calls| (0..5).map(move |lost| (calls, lost))) {
        let mut bench = Bench::new();
        let entry = bench.entry(1, LARGE);
        bench.disk.fail_power_after(calls);
        bench.append(1, LARGE).unwrap_err();
        let mut sectors = 0..;
        let found = found_on(&bench.disk.crash(&mut || sectors.next() != Some(lost)));
        let with_it = [&bench.written[..], &[entry]].concat();
        assert!(found == bench.written || found == with_it);
    }
}

#[test]
fn a_truncated_entry_is_overwritten_only_once_the_truncation_is_durable() {
    // Up to: truncation, its fsync, the successor's batches, their fsync, its frame, that fsync.
    for calls in 0..7 {
        let mut bench = Bench::new();
        bench.append(1, LARGE).unwrap();
        let before = bench.written.clone();
        let old = bench.written.pop().unwrap();
        bench.disk.fail_power_after(calls);
        let (done, truncated) = callback();
        bench.log.truncate_after(Some(old.index - 1), done).unwrap();
        let new = bench.entry(2, LARGE);
        let is_confirmed = append(&bench.log, vec![new.clone()]).is_ok();
        let is_truncated = answer(&truncated).is_ok();
        let after = [&bench.written[..], &[new]].concat();
        for seed in 0..4 {
            let found = found_on(&lose_power(&bench.disk.copy(), seed));
            let may_be_earlier = found == bench.written || (found == before && !is_truncated);
            assert!(found == after || (may_be_earlier && !is_confirmed));
        }
    }
}

#[test]
fn sealed_and_closed_segments_have_nothing_behind_their_end() {
    type End = fn(&mut Bench);
    let by_size: End = |bench| {
        bench.log.set_segment_bytes(1);
        bench.append(2, SMALL).unwrap();
        bench.flush();
    };
    let on_request: End = |bench| bench.log.roll().unwrap();
    let close: End = |bench| bench.storage.close().unwrap();
    for end in [by_size, on_request, close] {
        let mut bench = Bench::new();
        bench.append(1, LARGE).unwrap();
        bench.truncate_last();
        end(&mut bench);
        bench.assert_plain();
        bench.assert_survives();
    }
}

#[test]
fn uncommitted_entries_outlive_the_seal_of_their_segment() {
    let mut bench = Bench::new();
    bench.append(1, LARGE).unwrap();
    bench.log.roll().unwrap();
    bench.assert_survives();
    bench.flush();
    assert_eq!(log_files(&bench.disk, 1).len(), 2);
    bench.assert_plain();
    bench.assert_survives();
}

#[test]
fn uncommitted_entries_outlive_the_deletion_of_their_segment() {
    let mut bench = Bench::new();
    let (last, end) = (next_index(&bench.log) - 1, bench.log.log_end_offset());
    bench.written.clear();
    bench.append(1, LARGE).unwrap();
    bench.log.save_replica_state(last, "state".into());
    purge(&bench.log, last).unwrap();
    set_log_start(&bench.log, end).unwrap();
    bench.assert_survives();
    eventually("the segment is deleted", || {
        log_files(&bench.disk, 1).is_empty()
    });
    bench.assert_survives();
    bench.flush();
    bench.assert_survives();
}

#[test]
fn on_a_full_disk_the_flusher_does_not_wait_for_the_wal() {
    let mut bench = Bench::new();
    bench.append(1, LARGE).unwrap();
    bench.disk.set_capacity(Some(bench.disk.used_bytes()));
    eventually("the storage notices", || bench.storage.is_full());
    let refused = bench.log.roll().unwrap_err();
    assert!(matches!(refused, StorageError::Full { .. }), "{refused}");
    bench.disk.set_capacity(None);
    eventually("the segment is sealed", || bench.log.roll().is_ok());
    bench.assert_survives();
}

#[test]
fn without_room_in_the_segment_the_wal_takes_the_append() {
    let mut bench = Bench::new();
    inject(
        &bench.disk,
        Operation::Write,
        ".log",
        0,
        ErrorKind::StorageFull,
    );
    bench.append(1, LARGE).unwrap();
    assert!(bench.in_wal(bench.written.last().unwrap()));
    bench.disk.clear_faults();
    bench.append(1, LARGE).unwrap();
    assert!(!bench.in_wal(bench.written.last().unwrap()));
    bench.assert_survives();
    bench.flush();
    bench.assert_plain();
}

#[test]
fn a_failed_fsync_confirms_nothing_and_stops_the_storage() {
    let mut bench = Bench::new();
    inject(&bench.disk, Operation::Sync, ".log", 0, ErrorKind::Other);
    let failed = bench.append(1, LARGE).unwrap_err();
    assert!(matches!(failed, StorageError::Poisoned { .. }), "{failed}");
    bench.assert_survives();
}

#[test]
fn damage_to_a_confirmed_entry_is_reported_with_its_file() {
    let mut bench = Bench::new();
    bench.append(1, LARGE).unwrap();
    let (disk, file) = (bench.disk.crash_copy(), bench.file());
    let size = disk.content(&file).unwrap().len();
    let short = disk.copy();
    short.set_content(&file, disk.content(&file).unwrap()[..size - 1].to_vec());
    for damaged in [with_flipped_bit(&disk, &file, 8 * size - 1), short] {
        let refused = Storage::open(config(), Arc::new(damaged))
            .err()
            .unwrap()
            .to_string();
        assert!(refused.contains(file.to_str().unwrap()), "{refused}");
        assert!(refused.contains("missing or damaged"), "{refused}");
    }
}
