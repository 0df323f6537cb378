//! Files are removed beside the flusher: while the file system takes its time, appends, flushes and checkpoints go on.

use std::thread;

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{PartitionLog, Storage};

use crate::common::*;

/// A storage with little memory whose log 1 has many segments, and whose disk has begun to stall removals.
fn stalled() -> (FaultyDisk, Storage, PartitionLog) {
    let disk = FaultyDisk::new();
    let storage = open_tight(&disk).unwrap();
    let log = storage.open_log(group(1)).unwrap();
    log.set_segment_bytes(1000);
    append_and_flush(&log, 40);
    disk.stall_removals(true);
    (disk, storage, log)
}

/// It would fail or hang if the flusher waited for anything.
fn append_and_flush(log: &PartitionLog, count: u64) {
    for index in 0..count {
        fill_mixed(log, index..index + 1);
        log.export(index).unwrap();
    }
    log.roll().unwrap();
}

fn check_other_log_goes_on(disk: &FaultyDisk, storage: &Storage) {
    eventually("a removal stalls", || disk.stalled_removals() > 0);
    let checkpoints = storage.stats().checkpoints;
    append_and_flush(&storage.open_log(group(2)).unwrap(), 300);
    assert!(storage.stats().checkpoints > checkpoints + 2);
    assert!(log_files(disk, 1).len() > 10);
}

fn delete_all_records(log: &PartitionLog) {
    log.save_replica_state(39, Bytes::new());
    set_log_start(log, log.log_end_offset()).unwrap();
    purge(log, 39).unwrap();
    eventually("the segments leave the log", || log.segments().is_empty());
}

#[test]
fn other_logs_go_on_while_retention_removes_segments() {
    let (disk, storage, log) = stalled();
    delete_all_records(&log);
    check_other_log_goes_on(&disk, &storage);
    disk.stall_removals(false);
    storage.wait_for_removals();
    assert_eq!(paths_with(&disk, "/1/").len(), 0);
}

#[test]
fn other_logs_go_on_while_a_copy_replaces_a_log() {
    let (disk, storage, log) = stalled();
    let (_, _from, source) = replica(60, 100_000);
    let installer = receive_all(&storage, group(1), &source.export(59).unwrap());
    let commit = thread::spawn(move || installer.commit(Bytes::new()));
    eventually("the log is replaced", || next_index(&log) == 60);
    check_other_log_goes_on(&disk, &storage);
    disk.stall_removals(false);
    commit.join().unwrap().unwrap();
    storage.wait_for_removals();
    assert_eq!(log_files(&disk, 1).len(), 1);
}

#[test]
fn other_logs_go_on_while_a_log_is_deleted() {
    let (disk, storage, _log) = stalled();
    let deleting = storage.clone();
    let deletion = thread::spawn(move || deleting.delete_logs(&[group(1)]));
    check_other_log_goes_on(&disk, &storage);
    // The WAL was recycled many times, and still has the deletion.
    let crashed = disk.crash_copy();
    assert_eq!(open(&crashed).group_ids(), [group(2)]);
    assert_eq!(paths_with(&crashed, "/1/").len(), 0);
    disk.stall_removals(false);
    deletion.join().unwrap().unwrap();
    // A new log of the group comes after the last of those records.
    fill_mixed(&storage.open_log(group(1)).unwrap(), 0..3);
    assert_eq!(entries_on(&disk.crash_copy()).len(), 3);
}

#[test]
fn the_next_start_removes_what_a_stop_has_left() {
    let (disk, storage, log) = stalled();
    delete_all_records(&log);
    eventually("a removal stalls", || disk.stalled_removals() > 0);
    let checkpoints = storage.stats().checkpoints;
    let closing = storage.clone();
    let close = thread::spawn(move || closing.close());
    eventually("the last checkpoint is written", || {
        storage
            .open_log(group(1))
            .is_ok_and(|log| vote(&log, b"x").is_err())
            && storage.stats().checkpoints > checkpoints
    });
    let stopped = disk.copy();
    disk.stall_removals(false);
    close.join().unwrap().unwrap();
    assert!(log_files(&stopped, 1).len() > 10);
    let _again = open(&stopped);
    assert_eq!(paths_with(&stopped, "/partitions/1/").len(), 0);
}

#[test]
fn a_log_waits_only_for_its_own_removals() {
    let (disk, storage, log) = stalled();
    delete_all_records(&log);
    eventually("a removal stalls", || disk.stalled_removals() > 0);
    let other = storage.open_log(group(2)).unwrap();
    append_and_flush(&other, 5);
    other.wait_until_trimmed().unwrap();
    assert!(log_files(&disk, 1).len() > 10);
    disk.stall_removals(false);
}
