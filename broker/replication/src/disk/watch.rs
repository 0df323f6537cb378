//! Detects a disk that hangs: WAL writes neither complete nor fail. The broker's links still work then, so without this
//! check it would keep leading partitions whose records never become durable. A folder that has vanished, or
//! whose probe hangs, has the same effect.
//!
//! Invariant: a pause of the whole process, such as SIGSTOP, is not mistaken for a hanging disk. A write is timed from
//! the first check that sees it.

use std::time::Duration;

use chronik_storage::{DiskProgress, Storage, StorageFolders};
use futures::future::BoxFuture;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Time between two checks; a tenth of the limit if that is shorter.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A gap between two checks that is longer than this, and than four intervals, means that the process was stopped.
const GAP_MIN: Duration = Duration::from_secs(1);

/// Checks the progress of the WAL and publishes whether the disk is stuck.
pub struct DiskWatch {
    storage: Storage,
    wal_detector: StallDetector,
    /// Watches the probes of the data folder.
    probe_detector: StallDetector,
    watch_stuck: watch::Sender<bool>,
    metric: Gauge,
}

impl DiskWatch {
    /// The disk is stuck once one write takes longer than `stuck_after`, and stays so until no write has been slow for
    /// that long.
    pub fn new(storage: Storage, stuck_after: Duration, metric: Gauge) -> Self {
        let checks = StallDetector::new(storage.wal_progress(), stuck_after, Instant::now());
        let probes = StallDetector::new(
            storage.folders().data.probe_progress(),
            stuck_after,
            Instant::now(),
        );
        Self {
            storage,
            wal_detector: checks,
            probe_detector: probes,
            watch_stuck: watch::Sender::new(false),
            metric,
        }
    }

    pub fn watch_stuck(&self) -> watch::Receiver<bool> {
        self.watch_stuck.subscribe()
    }

    /// Runs until `stop` is cancelled.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.run_until_stopped(stop))
    }

    async fn run_until_stopped(mut self, stop: CancellationToken) {
        let interval = self.wal_detector.interval();
        while stop
            .run_until_cancelled(tokio::time::sleep(interval))
            .await
            .is_some()
        {
            let is_stuck = self.detect_stuck_disk(Instant::now());
            if is_stuck == *self.watch_stuck.borrow() {
                continue;
            }
            if is_stuck {
                let is_data = self.storage.folders().data.is_stuck();
                tracing::error!(
                    limit_ms = self.wal_detector.stuck_after.as_millis(),
                    folder = if is_data { "data-dir" } else { "wal-dir" },
                    "disk is stuck: a write takes longer than the limit, or the folder has vanished; other brokers \
                     take over the partitions led here until it recovers; check the disk"
                );
            } else {
                tracing::info!("disk is no longer stuck: WAL writes complete again");
            }
            self.metric.set(i64::from(is_stuck));
            self.watch_stuck.send_replace(is_stuck);
        }
    }

    /// Returns whether either disk is stuck.
    fn detect_stuck_disk(&mut self, now: Instant) -> bool {
        let StorageFolders { data, wal } = self.storage.folders();
        let commit_hangs = self
            .wal_detector
            .detect_stall(self.storage.wal_progress(), now);
        let probe_hangs = self.probe_detector.detect_stall(data.probe_progress(), now);
        // A commit may also wait for a prewrite, which goes to the data folder.
        let is_wal_at_fault = wal.is_some() && self.probe_detector.has_no_recent_slow_write(now);
        data.set_stuck(data.is_missing() || probe_hangs || (commit_hangs && !is_wal_at_fault));
        if let Some(wal) = wal {
            wal.set_stuck(wal.is_missing() || (commit_hangs && is_wal_at_fault));
        }
        self.storage.folders().all().any(|folder| folder.is_stuck())
    }
}

/// What the checks have found so far.
struct StallDetector {
    stuck_after: Duration,
    progress: DiskProgress,
    checked_at: Instant,
    /// When the WAL was last seen to make progress or to be idle.
    progressed_at: Instant,
    /// When one write was last seen to take more than a fifth of the limit.
    slow_at: Instant,
    is_stuck: bool,
}

impl StallDetector {
    fn new(progress: DiskProgress, stuck_after: Duration, now: Instant) -> Self {
        Self {
            stuck_after,
            progress,
            checked_at: now,
            progressed_at: now,
            slow_at: now,
            is_stuck: false,
        }
    }

    fn interval(&self) -> Duration {
        (self.stuck_after / 10).min(CHECK_INTERVAL_MAX)
    }

    fn detect_stall(&mut self, progress: DiskProgress, now: Instant) -> bool {
        // After a long gap the process was stopped, so the time in between does not count.
        let gap = (self.interval() * 4).max(GAP_MIN);
        let was_stopped = now.saturating_duration_since(self.checked_at) > gap;
        if was_stopped && self.is_stuck {
            // Nor does it count as time in which the disk has recovered.
            self.slow_at = now;
        }
        if !progress.has_work || progress != self.progress || was_stopped {
            self.progressed_at = now;
        }
        (self.progress, self.checked_at) = (progress, now);
        let waits = now.saturating_duration_since(self.progressed_at);
        if waits > self.stuck_after / 5 {
            self.slow_at = now;
        }
        self.is_stuck =
            waits > self.stuck_after || (self.is_stuck && !self.has_no_recent_slow_write(now));
        self.is_stuck
    }

    fn has_no_recent_slow_write(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.slow_at) > self.stuck_after
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use chronik_faulty_disk::FaultyDisk;
    use chronik_storage::StorageConfig;
    use chronik_types::id::RaftGroupId;

    use super::*;

    #[test]
    fn a_hanging_data_disk_is_noticed_while_the_wal_works() {
        let disk = FaultyDisk::new();
        let config = StorageConfig {
            wal_dir: Some("/fast".into()),
            ..StorageConfig::default()
        };
        let (storage, _driver) = Storage::open_driven(config, Arc::new(disk.clone())).unwrap();
        let mut watch = DiskWatch::new(storage.clone(), Duration::from_secs(5), Gauge::default());
        disk.stall_syncs(Some("data"));
        let data = storage.folders().data.clone();
        let probe = std::thread::spawn(move || data.probe(true));
        while disk.stalled_syncs() == 0 && !probe.is_finished() {
            std::thread::yield_now();
        }
        let now = Instant::now();
        assert!((1..9).any(|second| watch.detect_stuck_disk(now + Duration::from_secs(second))));
        assert!(storage.folders().data.is_stuck() && !storage.folders().wal_folder().is_stuck());
        disk.stall_syncs(None);
        probe.join().unwrap();
        assert!((9..19).any(|second| !watch.detect_stuck_disk(now + Duration::from_secs(second))));
    }

    #[test]
    fn a_hanging_commit_is_put_down_to_the_folder_that_has_the_wal() {
        for (wal_dir, expected) in [
            (None, vec![true]),
            (Some("/fast".into()), vec![false, true]),
        ] {
            let config = StorageConfig {
                wal_dir,
                ..StorageConfig::default()
            };
            let (storage, _driver) =
                Storage::open_driven(config, Arc::new(FaultyDisk::new())).unwrap();
            let mut watch =
                DiskWatch::new(storage.clone(), Duration::from_secs(5), Gauge::default());
            let log = storage.open_log(RaftGroupId(1)).unwrap();
            log.save_vote(Bytes::from_static(b"mine"), Box::new(drop))
                .unwrap();
            let now = Instant::now();
            assert!(
                (1..9).any(|second| watch.detect_stuck_disk(now + Duration::from_secs(second)))
            );
            assert_eq!(
                Vec::from_iter(storage.folders().all().map(|folder| folder.is_stuck())),
                expected
            );
        }
    }

    #[test]
    fn a_hanging_write_is_detected_and_a_slow_one_is_tolerated() {
        let (storage, mut driver) =
            Storage::open_driven(StorageConfig::default(), Arc::new(FaultyDisk::new())).unwrap();
        let mut now = Instant::now();
        let mut checks = StallDetector::new(storage.wal_progress(), Duration::from_secs(5), now);
        let log = storage.open_log(RaftGroupId(1)).unwrap();
        let write = || {
            let vote = Bytes::from_static(b"mine");
            log.save_vote(vote, Box::new(|_| {})).unwrap();
        };
        let mut is_stuck_after = |seconds| {
            let mut is_stuck = checks.detect_stall(storage.wal_progress(), now);
            for _ in 0..seconds {
                now += Duration::from_secs(1);
                is_stuck = checks.detect_stall(storage.wal_progress(), now);
            }
            is_stuck
        };
        assert!(!is_stuck_after(60), "nothing to write");
        for _ in 0..3 {
            write();
            assert!(!is_stuck_after(4));
            while driver.step_wal() {}
        }
        write();
        assert!(is_stuck_after(6));
        while driver.step_wal() {}
        assert!(is_stuck_after(2), "it has not recovered for long enough");
        write();
        assert!(is_stuck_after(3), "the next write is slow");
        while driver.step_wal() {}
        assert!(is_stuck_after(4));
        assert!(!is_stuck_after(2));
        // The process was stopped, the disk was not.
        write();
        assert!(!is_stuck_after(1));
        let later = Instant::now() + Duration::from_secs(3600);
        assert!(!checks.detect_stall(storage.wal_progress(), later));
        let is_stuck = |checks: &mut StallDetector, second| {
            checks.detect_stall(storage.wal_progress(), later + Duration::from_secs(second))
        };
        assert!((1..=6).any(|second| is_stuck(&mut checks, second)));
        assert!(
            is_stuck(&mut checks, 1_000),
            "a stopped process does not clear the state"
        );
        while driver.step_wal() {}
        assert!(is_stuck(&mut checks, 1_001));
    }
}
