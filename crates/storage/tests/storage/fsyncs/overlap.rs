//! What goes on during the fsyncs of checkpoints and prewrites, and what a power failure leaves of it.

use std::io::ErrorKind;
use std::sync::Arc;

use chronik_faulty_disk::{FaultyDisk, Operation};
use chronik_storage::{LogEntry, PartitionLog, Storage, StorageConfig, StorageError};

use crate::common::*;

const MEMORY_BYTES: usize = 10_000;

fn entry(index: u64, size: usize) -> LogEntry {
    data(index, 1, index as i64, &vec![index as u8; size])
}

fn write(log: &PartitionLog) -> Result<(), StorageError> {
    let index = next_index(log);
    append(log, vec![entry(index, 300)])?;
    log.set_committed(index);
    Ok(())
}

/// A storage whose first checkpoint hangs in its fsyncs.
struct Stalled {
    disk: FaultyDisk,
    storage: Storage,
    log: PartitionLog,
}

impl Stalled {
    fn new() -> Stalled {
        let disk = FaultyDisk::new();
        let storage = open_with(&disk, |config| {
            (config.wal_file_size_bytes, config.wal_files_max) = (16 << 10, 4);
            config.memory_max_bytes = MEMORY_BYTES;
        });
        let log = storage.open_log(group(1)).unwrap();
        let stalled = Stalled { disk, storage, log };
        stalled.disk.stall_syncs(Some(".raft"));
        stalled.fill_wal(5);
        eventually("the checkpoint hangs", || stalled.disk.stalled_syncs() > 0);
        stalled
    }

    fn fill_wal(&self, files: u64) {
        eventually("the WAL grows", || {
            write(&self.log).is_ok() && self.storage.stats().wal_files >= files
        });
    }

    fn assert_survives(&self) {
        let written: Vec<_> = (0..next_index(&self.log))
            .map(|index| entry(index, 300))
            .collect();
        for seed in 0..4 {
            assert!(entries_on(&lose_power(&self.disk.copy(), seed)) == written);
        }
    }
}

impl Drop for Stalled {
    fn drop(&mut self) {
        self.disk.stall_syncs(None);
    }
}

#[test]
fn flushes_go_on_during_a_checkpoint_and_are_left_to_the_next_one() {
    let stalled = Stalled::new();
    // Three times what fits into memory.
    stalled.fill_wal(7);
    stalled.assert_survives();
    stalled.disk.stall_syncs(None);
    eventually("the checkpoint ends", || {
        stalled.storage.stats().wal_files == 4
    });
    stalled.assert_survives();
    eventually("the next one ends", || {
        write(&stalled.log).is_ok() && stalled.storage.stats().checkpoints > 1
    });
    stalled.assert_survives();
}

#[test]
fn a_checkpoint_that_hangs_stops_the_growth_of_the_wal() {
    let stalled = Stalled::new();
    stalled.fill_wal(10);
    let mut refusals = 0;
    eventually("appends are refused", || {
        refusals += usize::from(write(&stalled.log).is_err());
        refusals == 300
    });
    assert!(stalled.storage.stats().wal_files <= 11);
    stalled.disk.stall_syncs(None);
    eventually("the WAL shrinks", || stalled.storage.stats().wal_files <= 4);
    stalled.assert_survives();
}

#[test]
fn a_checkpoint_is_not_written_after_a_failed_fsync() {
    let stalled = Stalled::new();
    inject(&stalled.disk, Operation::Sync, ".raft", 0, ErrorKind::Other);
    stalled.disk.stall_syncs(None);
    assert!(matches!(
        stalled.log.roll(),
        Err(StorageError::Poisoned { .. })
    ));
    assert_eq!(stalled.storage.stats().checkpoints, 0);
    stalled.assert_survives();
}

#[test]
fn a_stretched_wal_survives_a_power_failure_in_each_of_its_files() {
    let config = StorageConfig {
        wal_file_size_bytes: 32 << 10,
        memory_max_bytes: 300_000,
        ..small_config()
    };
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    for id in 1..=400 {
        let log = storage.open_log(group(id)).unwrap();
        write(&log).unwrap();
        write(&log).unwrap();
    }
    // With so little memory, the start flushes the logs. All their files then wait for a checkpoint.
    let disk = disk.crash_copy();
    let (storage, mut driver) =
        Storage::open_driven(config.clone(), Arc::new(disk.clone())).unwrap();
    let log = storage.open_log(group(401)).unwrap();
    let (mut written, mut most_files) = (Vec::new(), 0);
    while storage.stats().checkpoints == 0 {
        let index = written.len() as u64;
        written.push(entry(index, 15_000));
        log.append(vec![entry(index, 15_000)], Box::new(Result::unwrap))
            .unwrap();
        log.set_committed(index);
        assert!(driver.step_wal());
        most_files = most_files.max(storage.stats().wal_files);
        while driver.step_flusher() {}
        let crashed = Arc::new(lose_power(&disk.copy(), index));
        let (found, _driver) = Storage::open_driven(config.clone(), crashed).unwrap();
        assert!(entries(&found.open_log(group(401)).unwrap()) == written);
        assert_eq!(
            entries(&found.open_log(group(400)).unwrap()),
            [entry(0, 300), entry(1, 300)]
        );
    }
    assert!(most_files > 4, "{most_files}");
}

#[test]
fn the_files_of_several_logs_are_synced_at_once_and_only_synced_ones_are_confirmed() {
    for fails in [false, true] {
        let disk = FaultyDisk::new();
        let storage = open_with(&disk, |config| {
            (config.wal_file_size_bytes, config.segment_bytes) = (1 << 20, 1 << 20);
        });
        let logs = [1, 20, 21, 22, 23, 24].map(|id| storage.open_log(group(id)).unwrap());
        let start = |log: &PartitionLog| {
            let (done, durable) = callback();
            log.append(vec![entry(next_index(log), 10_000)], done)
                .unwrap();
            log.set_committed(next_index(log) - 1);
            durable
        };
        eventually("all logs take prewrites", || {
            let before = storage.stats().prewrite_syncs;
            for log in &logs {
                wait_for_outcome(&start(log)).unwrap();
                // Waits for a checkpoint that is due.
                log.export(next_index(log) - 1).unwrap();
            }
            storage.stats().prewrite_syncs == before + 6
        });
        let stalled = Stalled {
            disk,
            storage,
            log: logs[0].clone(),
        };
        stalled.disk.stall_syncs(Some("partitions/2"));
        let others: Vec<_> = logs[1..].iter().map(start).collect();
        eventually("all others hang", || stalled.disk.stalled_syncs() >= 5);
        wait_for_outcome(&start(&logs[0])).unwrap();
        if fails {
            inject(&stalled.disk, Operation::Sync, "/21/", 0, ErrorKind::Other);
        }
        stalled.disk.stall_syncs(None);
        let has_failed = Vec::from_iter(
            others
                .iter()
                .map(|durable| wait_for_outcome(durable).is_err()),
        );
        assert_eq!((has_failed[1], has_failed.contains(&true)), (fails, fails));
        let found = open(&stalled.disk.crash_copy());
        for (log, has_failed) in logs[1..].iter().zip(has_failed) {
            let count = entries(&found.open_log(log.group_id()).unwrap()).len() as u64;
            assert_eq!(count, next_index(log) - u64::from(has_failed));
        }
    }
}
