//! Large appends are written once, straight into their segment, and survive whatever the WAL's entries survive.

mod direct;
mod new_segments;

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use chronik_faulty_disk::{FaultyDisk, Operation};
use chronik_storage::{
    LogEntry, LogEntryPayload, PartitionLog, Storage, StorageConfig, StorageError,
};
use chronik_types::offset::Offset;

use crate::common::*;

const LARGE: usize = 1_500;
const SMALL: usize = 20;

/// A follower's log whose active segment takes prewrites, and the entries that it should have.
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
        prewrite_from_bytes: 1_100,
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
        // A segment of this size takes prewrites only once a checkpoint names it.
        bench.log.set_segment_bytes(config().wal_file_size_bytes);
        while bench.prewritten() == 0 {
            bench.append(1, LARGE).unwrap();
            bench.flush();
        }
        assert!(bench.storage.stats().checkpoints > 0);
        bench.log.set_segment_bytes(config().segment_bytes);
        assert!(bench.disk.direct_bytes() > 0);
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
        replicate(&self.log, vec![entry.clone()])?;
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
        LogEntryPayload::Batches { bytes, .. } => Some(bytes.to_vec()),
        _ => None,
    });
    batches.flatten().collect()
}

/// For each change that was not fsynced, the disk after a crash that loses only that one. A direct block is torn.
fn crashes_with_one_loss(disk: &FaultyDisk) -> impl Iterator<Item = FaultyDisk> {
    let mut count = 0;
    disk.copy().crash(&mut || {
        count += 1;
        true
    });
    // The last one loses nothing.
    (0..=count).map(|lost| {
        let mut changes = 0..;
        disk.copy().crash(&mut || changes.next() != Some(lost))
    })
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
    // On a leader: write, fsync, and the same for the frame.
    for calls in 0..4 {
        let bench = Bench::new();
        let entry = bench.entry(1, LARGE);
        bench.disk.fail_power_after(calls);
        append(&bench.log, vec![entry.clone()]).unwrap_err();
        let with_it = [&bench.written[..], &[entry]].concat();
        for disk in crashes_with_one_loss(&bench.disk) {
            let found = found_on(&disk);
            assert!(found == bench.written || found == with_it);
        }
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
        let is_truncated = wait_for_outcome(&truncated).is_ok();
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
    eventually("the storage notices", || bench.storage.is_disk_full());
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

/// Copies of the disk on which the byte before `end` is flipped, cut off, or gone with all files of the log.
fn damaged_copies(bench: &Bench, end: usize) -> [FaultyDisk; 3] {
    let (disk, file) = (bench.disk.crash_copy(), bench.file());
    let (short, gone) = (disk.copy(), disk.copy());
    short.set_content(&file, disk.content(&file).unwrap()[..end - 1].to_vec());
    for path in paths_with(&gone, "/1/") {
        chronik_storage::Disk::remove_file(&gone, &path).unwrap();
    }
    [with_flipped_bit(&disk, &file, 8 * end - 1), short, gone]
}

fn start(disk: &FaultyDisk) -> (Storage, PartitionLog) {
    let storage = Storage::open(config(), Arc::new(disk.clone())).unwrap();
    let log = storage.open_log(group(1)).unwrap();
    (storage, log)
}

#[test]
fn a_damaged_committed_entry_keeps_its_offsets_and_is_repaired() {
    let mut bench = Bench::new();
    let (end, at) = (bytes_of(&bench.written).len(), bench.written.len() - 1);
    for size in [SMALL, LARGE, SMALL] {
        bench.append(1, size).unwrap();
        bench.flush();
    }
    for (number, disk) in damaged_copies(&bench, end).into_iter().enumerate() {
        drop(start(&disk));
        let disk = lose_power(&disk, 2);
        let (_storage, log) = start(&disk);
        assert!(log.is_damaged() && !log.is_incomplete());
        assert_eq!(log.log_end_offset(), bench.log.log_end_offset());
        let read = |from: usize| log.read(Offset(from as i64), log.log_end_offset(), 1);
        assert!(read(at).unwrap_err().is_damage());
        if number == 0 {
            assert_eq!(log.damage().unwrap().file, bench.file());
            for intact in (0..bench.written.len()).filter(|index| *index != at) {
                assert_eq!(
                    read(intact).unwrap(),
                    [bytes_of(&bench.written[intact..=intact])]
                );
            }
        }
        assert!(repair_from_segments(&log, &bench.log, false).unwrap());
        assert!(!log.is_damaged());
        assert_eq!(found_on(&disk.crash_copy()), bench.written);
    }
}

#[test]
fn a_damaged_entry_that_may_be_uncommitted_ends_its_log_and_marks_only_that() {
    let mut bench = Bench::new();
    let intact = bench.written.clone();
    bench.append(1, LARGE).unwrap();
    vote(&bench.log, b"vote").unwrap();
    vote(&bench.storage.open_log(group(2)).unwrap(), b"other").unwrap();
    let [flipped, short, gone] = damaged_copies(&bench, bytes_of(&bench.written).len());
    assert_eq!(start(&gone).0.incomplete_logs(), [group(1)]);
    for (disk, calls) in [&flipped, &short]
        .into_iter()
        .flat_map(|disk| (0..25).map(move |calls| (disk.copy(), calls)))
    {
        let end = disk
            .content(&bench.file())
            .unwrap()
            .split_off(bytes_of(&intact).len());
        disk.fail_power_after(calls);
        drop(Storage::open(config(), Arc::new(disk.clone())));
        let disk = lose_power(&disk, calls as u64);
        let (storage, log) = start(&disk);
        assert_eq!(storage.incomplete_logs(), [group(1)]);
        assert_eq!(
            (entries(&log), log.vote()),
            (intact.clone(), Some("vote".into()))
        );
        assert!(
            paths_with(&disk, "set-aside")
                .iter()
                .any(|path| disk.content(path).unwrap() == end)
        );
        append(&log, bench.written[intact.len()..].to_vec()).unwrap();
        assert_eq!(found_on(&disk.crash_copy()), bench.written);
    }
}

#[test]
fn a_quiet_storage_puts_its_prewrites_into_a_checkpoint() {
    let mut bench = Bench::new();
    bench.append(1, LARGE).unwrap();
    let disk = bench.disk.crash_copy();
    let (storage, mut driver) = Storage::open_driven(config(), Arc::new(disk.clone())).unwrap();
    storage.open_log(group(1)).unwrap().set_committed(u64::MAX);
    (0..11).for_each(|_| driver.tick().unwrap());
    let last_bit = 8 * bytes_of(&bench.written).len() - 1;
    let (_storage, log) = start(&with_flipped_bit(
        &disk.crash_copy(),
        &bench.file(),
        last_bit,
    ));
    assert!(!log.is_incomplete());
    assert_eq!(log.log_end_offset(), bench.log.log_end_offset());
    driver.tick().unwrap();
    let calls = disk.changing_calls();
    (0..30).for_each(|_| driver.tick().unwrap());
    assert_eq!(disk.changing_calls(), calls, "and then it rests");
}

#[test]
fn batches_whose_reference_is_lost_are_set_aside() {
    let mut bench = Bench::new();
    let before = bench.disk.copy();
    bench.append(1, LARGE).unwrap();
    let disk = with_wal_of(&bench.disk, &before);
    assert!(start(&disk).1.is_incomplete());
    let kept = disk.content(&paths_with(&disk, "set-aside")[0]).unwrap();
    assert_eq!(kept, bytes_of(&[bench.written.pop().unwrap()]));
}
