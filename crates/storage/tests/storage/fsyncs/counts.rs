//! Fsyncs, bytes and WAL files for a load, with default settings.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use chronik_storage::{PartitionLog, Storage, StorageConfig, StorageDriver};

use super::hollow::HollowDisk;
use crate::common::*;

struct Load {
    disk: Arc<HollowDisk>,
    storage: Storage,
    driver: StorageDriver,
    logs: Vec<PartitionLog>,
    bytes: u64,
    most_wal_files: u64,
}

impl Load {
    fn new(logs: u64, config: StorageConfig, disk: HollowDisk) -> Load {
        let disk = Arc::new(disk);
        let (storage, driver) = Storage::open_driven(config, disk.clone()).unwrap();
        let logs = (1..=logs)
            .map(|id| storage.open_log(group(id)).unwrap())
            .collect();
        Load {
            disk,
            storage,
            driver,
            logs,
            bytes: 0,
            most_wal_files: 0,
        }
    }

    /// Appends and commits one batch in each log.
    fn round(&mut self, size: usize) {
        let index = next_index(&self.logs[0]);
        let entry = data(index, 1, index as i64, &vec![7; size]);
        for logs in self.logs.chunks(10) {
            for log in logs {
                log.append(vec![entry.clone()], Box::new(Result::unwrap))
                    .unwrap();
                log.set_committed(index);
                self.bytes += size as u64;
            }
            while self.driver.step_wal() {}
            while self.driver.step_flusher() {
                self.most_wal_files = self.most_wal_files.max(self.storage.stats().wal_files);
            }
        }
    }

    fn until_checkpoint(&mut self, size: usize) {
        let before = self.storage.stats().checkpoints;
        while self.storage.stats().checkpoints == before {
            assert!(self.most_wal_files < 100);
            self.round(size);
        }
    }

    /// One log that is written, beside one of 50,000 segments. Also returns the size of their checkpoint's file.
    fn with_history(config: StorageConfig) -> (Load, u64) {
        let mut load = Load::new(1, config, HollowDisk::default());
        let old = load.storage.open_log(group(2)).unwrap();
        old.set_segment_bytes(1);
        for first in (0..50_000).step_by(100) {
            let entries = (first..first + 100).map(|index| data(index, 1, index as i64, b"x"));
            old.append(entries.collect(), Box::new(Result::unwrap))
                .unwrap();
            old.set_committed(first + 99);
            load.round(1);
        }
        old.roll().unwrap();
        load.until_checkpoint(800_000);
        let before = load.storage.stats().checkpoint_bytes;
        load.until_checkpoint(800_000);
        let file_bytes = load.storage.stats().checkpoint_bytes - before;
        assert!((6_250_000..6_260_000).contains(&file_bytes), "{file_bytes}");
        (load, file_bytes)
    }

    /// Returns how many checkpoints follow a record of 0.8 MB and the quiet time after it.
    fn burst(&mut self) -> u64 {
        let before = self.storage.stats().checkpoints;
        self.round(800_000);
        (0..13).for_each(|_| self.driver.tick().unwrap());
        self.storage.stats().checkpoints - before
    }

    fn files_in_wal_folder(&self) -> usize {
        self.disk
            .files
            .lock()
            .keys()
            .filter(|path| path.starts_with("data/wal"))
            .count()
    }
}

#[test]
fn checkpoints_of_1000_partitions_take_at_most_two_fsyncs_per_mb() {
    let mut load = Load::new(1_000, StorageConfig::default(), HollowDisk::default());
    for _ in 0..2 {
        load.until_checkpoint(50_000);
        let (syncs, mb) = (
            load.disk.counts.syncs_outside_wal.load(Relaxed),
            load.bytes / 1_000_000,
        );
        assert!((mb..=2 * mb).contains(&syncs), "{syncs} fsyncs for {mb} MB");
    }
    assert!(load.most_wal_files <= 27, "{}", load.most_wal_files);
    let factor = load.disk.counts.written_bytes.load(Relaxed) as f64 / load.bytes as f64;
    assert!(
        factor < 2.15,
        "the added WAL files are not filled with zeroes: {factor}"
    );

    load.logs.truncate(10);
    (0..2).for_each(|_| load.until_checkpoint(100_000));
    assert!(
        load.files_in_wal_folder() <= 7,
        "{}",
        load.files_in_wal_folder()
    );
}

#[test]
fn the_wal_is_bounded_by_its_setting_the_free_space_and_the_memory_of_a_start() {
    let most_files = |interval_mib: u64, free_mib: u64, batch_bytes| {
        let config = StorageConfig {
            wal_file_size_bytes: 1 << 20,
            memory_max_bytes: 2 << 20,
            checkpoint_interval_max_bytes: interval_mib << 20,
            reserve_bytes: Some(100 << 20),
            ..StorageConfig::default()
        };
        let disk = HollowDisk {
            available_bytes: Some(free_mib << 20),
            ..HollowDisk::default()
        };
        let mut load = Load::new(500, config, disk);
        load.until_checkpoint(batch_bytes);
        load.most_wal_files
    };
    assert!(most_files(100, 1_000, 5_000) > 10);
    // Relocated entries may take one more file.
    assert!(most_files(7, 1_000, 5_000) <= 8);
    assert!(most_files(100, 128, 5_000) <= 8);
    assert!(most_files(100, 1_000, 400) <= 6);
}

#[test]
fn bursts_get_a_quiet_checkpoint_once_they_have_paid_for_its_size() {
    let mut young = Load::new(1, StorageConfig::default(), HollowDisk::default());
    young.round(1);
    assert_eq!([(); 3].map(|()| young.burst()), [1; 3]);

    let (mut old, file_bytes) = Load::with_history(StorageConfig {
        wal_file_size_bytes: 16 << 20,
        checkpoint_interval_max_bytes: 128 << 20,
        ..StorageConfig::default()
    });
    let before = old.disk.counts.written_bytes.load(Relaxed);
    assert_eq!([(); 3].map(|()| old.burst()), [0; 3]);
    let written = old.disk.counts.written_bytes.load(Relaxed) - before;
    assert!(written < 2_410_000, "{written} bytes for 2,400,000");
    // A start never reads more of them than eight times the checkpoint.
    let count = (4..100).find(|_| old.burst() == 1);
    assert_eq!((count, 8 * file_bytes / 800_000), (Some(62), 62));
}

#[test]
fn a_large_checkpoint_stretches_the_wal_as_far_as_its_setting_allows() {
    let bytes_between_checkpoints = |interval_mib: u64| {
        let (mut load, file_bytes) = Load::with_history(StorageConfig {
            wal_file_size_bytes: 4 << 20,
            checkpoint_interval_max_bytes: interval_mib << 20,
            ..StorageConfig::default()
        });
        let before = load.bytes;
        load.until_checkpoint(800_000);
        (load.bytes - before, file_bytes)
    };
    let (bytes, file_bytes) = bytes_between_checkpoints(100);
    assert!((8..10).contains(&(bytes / file_bytes)), "{bytes}");
    let (bytes, _) = bytes_between_checkpoints(24);
    assert!(bytes <= 24 << 20, "{bytes}");
}

#[test]
fn new_topics_and_new_segments_are_written_once() {
    // The second load fills three segments.
    for (logs, rounds) in [(100, 4), (1, 60)] {
        let config = StorageConfig {
            segment_bytes: 16 << 20,
            ..StorageConfig::default()
        };
        let mut load = Load::new(logs, config, HollowDisk::default());
        // In the place of Raft's first entries.
        load.round(1);
        (0..rounds).for_each(|_| load.round(750_000));
        let stats = load.storage.stats();
        assert!(stats.prewritten_bytes >= load.bytes / 10 * 9, "{stats:?}");
    }
}

#[test]
fn uncommitted_appends_of_one_log_are_prewritten_and_share_an_fsync() {
    let mut load = Load::new(1, StorageConfig::default(), HollowDisk::default());
    load.round(1);
    let log = &load.logs[0];
    for _ in 0..3 {
        for index in (next_index(log)..).take(4) {
            log.append(
                vec![data(index, 1, index as i64, &vec![7; 200_000])],
                Box::new(Result::unwrap),
            )
            .unwrap();
        }
        assert!(load.driver.step_wal());
    }
    let stats = load.storage.stats();
    assert_eq!(
        (stats.prewritten_bytes / 200_000, stats.prewrite_syncs),
        (12, 3)
    );
}

#[test]
fn at_5_ms_per_fsync_140_kb_take_no_more_fsyncs_than_120_kb() {
    let disk = HollowDisk {
        sync_time: Duration::from_millis(5),
        ..HollowDisk::default()
    };
    let storage = Storage::open(StorageConfig::default(), Arc::new(disk)).unwrap();
    let log = storage.open_log(group(1)).unwrap();
    let syncs_for = |size| {
        let (before, index) = (storage.stats(), next_index(&log));
        append(&log, vec![data(index, 1, index as i64, &vec![7; size])]).unwrap();
        log.set_committed(index);
        storage.stats().prewrite_syncs - before.prewrite_syncs
    };
    eventually("the segment takes prewrites", || syncs_for(1_000_000) == 1);
    eventually("the cost is known", || {
        vote(&log, b"vote").unwrap();
        storage.stats().prewrite_threshold_bytes >= 640 << 10
    });
    assert_eq!([120_000, 140_000, 1_000_000].map(syncs_for), [0, 0, 1]);
}
