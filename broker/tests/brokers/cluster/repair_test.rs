//! Damaged log files on one of three real brokers: it serves no wrong data, another replica takes the leadership, and
//! the files are repaired automatically.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use chronik_broker_replication::replica::raft::applied::AppliedState;
use chronik_broker_testing::cluster::LIMIT;
use chronik_broker_testing::wait::{until, wait_for};
use chronik_proto::v1;
use chronik_storage::{RealDisk, Storage, StorageConfig};
use chronik_types::id::RaftGroupId;
use chronik_types::offset::Offset;
use tokio::time::Instant;

use super::client::values;
use super::harness::{
    BROKERS, Cluster, all_in_sync, all_registered, create_topic, keep_old_records,
    preferred_leaders, read_log, roll,
};
use crate::fake_controller::FakeController;

const GROUP: u64 = 1;
const DAMAGED: i32 = 1;

#[derive(Debug, Clone, Copy)]
enum Damage {
    Flip,
    Short,
    Gone,
}

fn damage(path: &Path, how: Damage) {
    let mut bytes = std::fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    match how {
        Damage::Flip => bytes[middle] ^= 1,
        Damage::Short => bytes.truncate(middle),
        Damage::Gone => return std::fs::remove_file(path).unwrap(),
    }
    std::fs::write(path, bytes).unwrap();
}

impl Cluster {
    /// The partition's files on one broker, in log order.
    pub fn files(&self, id: i32, extension: &str) -> Vec<PathBuf> {
        let folder = format!("broker-{id}/storage/partitions/{GROUP}");
        let entries = std::fs::read_dir(self.folder.path().join(folder)).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let mut paths: Vec<PathBuf> = paths
            .filter(|path| path.extension().is_some_and(|e| e == extension))
            .collect();
        paths.sort();
        paths
    }

    /// `None` if a replaced file is removed during the read.
    fn content(&self, id: i32) -> Option<Vec<u8>> {
        let files = self.files(id, "log").into_iter();
        let contents: Option<Vec<_>> = files.map(|path| std::fs::read(path).ok()).collect();
        Some(contents?.concat())
    }

    /// Seals the active segment of every replica at the same offset.
    async fn roll_all(&self) {
        let end = self.replica_of(BROKERS[0], GROUP).log().log_end_offset();
        for id in BROKERS {
            // The partition may have a leader before this replica runs: two of three are enough.
            let replica = self.started_replica_of(id, GROUP).await;
            until("the replica has committed every record", || {
                replica.high_watermark() >= end
            })
            .await;
            roll(&replica).await;
        }
    }

    /// Makes a stopped broker apply its whole log again at the next start, as after a crash before its state was saved.
    fn forget_replica_state(&self, id: i32) {
        let data_dir = self.folder.path().join(format!("broker-{id}"));
        let config = StorageConfig {
            dir: data_dir.join("storage"),
            wal_file_size_bytes: 4 * 1024 * 1024,
            reserve_bytes: Some(0),
            ..StorageConfig::default()
        };
        let level = chronik_client::load_folder_level(&data_dir).unwrap();
        config.level.raise(level);
        let storage = Storage::open(config, Arc::new(RealDisk)).unwrap();
        let log = storage.open_log(RaftGroupId(GROUP)).unwrap();
        assert_eq!(log.last_purged(), None);
        log.save_replica_state(0, AppliedState::default().encode(level));
        storage.close().unwrap();
    }

    /// Deletes the records below `offset` on the running brokers, with their files. Raft keeps all later entries.
    async fn delete_records(&self, leader: i32, offset: i64) {
        let leader = self.replica_of(leader, GROUP);
        let raised = leader.raise_log_start(Some(Offset(offset)), Instant::now() + LIMIT);
        assert_eq!(raised.await, Ok(Offset(offset)));
        for id in BROKERS.into_iter().filter(|id| *id != DAMAGED) {
            let log = self.replica_of(id, GROUP).log().clone();
            until("the deleted segments are gone", || {
                let first = log.segments().into_iter().next();
                first.is_none_or(|first| first.next_offset > Offset(offset))
            })
            .await;
        }
    }
}

/// Writes a partition with three segments on each broker, led by the broker whose files will be damaged.
async fn written(cluster: &Cluster, controller: &FakeController) -> Vec<String> {
    all_registered(controller).await;
    create_topic(controller, 1).await;
    keep_old_records(controller);
    preferred_leaders(controller).await;
    let mut wrote = Vec::new();
    for _ in 0..3 {
        for _ in 0..10 {
            wrote.push(format!("record {}", wrote.len()));
            cluster.produce(GROUP, &wrote[wrote.len() - 1]).await;
        }
        cluster.roll_all().await;
    }
    wrote
}

/// Checks that all replicas have the same records, in memory or on disk, and the same files.
async fn all_are_the_same(cluster: &Cluster, wrote: &[String]) {
    for id in BROKERS {
        let replica = cluster.started_replica_of(id, GROUP).await;
        until("the replica has committed every record", || {
            replica.high_watermark().0 >= wrote.len() as i64
        })
        .await;
        assert_eq!(read_log(&replica, Offset(0)).await, wrote, "broker {id}");
        assert!(!replica.log().is_damaged());
    }
    cluster.roll_all().await;
    until("all replicas have the same files", || {
        let expected = cluster.content(DAMAGED);
        expected.is_some() && BROKERS.iter().all(|id| cluster.content(*id) == expected)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_leader_hands_over_and_is_repaired() {
    let (mut cluster, controller) = Cluster::start().await;
    let mut wrote = written(&cluster, &controller).await;
    // Restart it, so that it reads from disk, not from memory.
    cluster.stop_in_order(DAMAGED).await;
    cluster.start_broker(DAMAGED, None);
    let damaged = cluster.started_replica_of(DAMAGED, GROUP).await;
    let leadership = damaged.watch_leadership();
    // The image may still show the leader from before the restart.
    until("the restarted broker leads again", || {
        leadership.borrow().ready
    })
    .await;
    // Until it reports that, the image shows the leader from while it was down.
    preferred_leaders(&controller).await;
    all_in_sync(&controller, "the restarted broker is in sync").await;
    damage(&cluster.files(DAMAGED, "log")[1], Damage::Flip);
    let epoch = leadership.borrow().leader_epoch;
    // Every read returns correct records or an error, and the first read of the damaged part detects the damage.
    let read_until_others_lead = async || {
        if leadership.borrow().leader_epoch > epoch {
            return Some(());
        }
        let found = cluster.fetch(DAMAGED, GROUP, Duration::ZERO).await;
        match found.error() {
            v1::PartitionError::None => {
                let values = values(&found.records.concat());
                assert_eq!(values[..], wrote[..values.len()]);
            }
            error => assert!(
                [v1::PartitionError::Storage, v1::PartitionError::NotLeader].contains(&error),
                "{error:?}"
            ),
        }
        None
    };
    wait_for("another broker leads", read_until_others_lead).await;
    let leader = cluster.produce(GROUP, "meanwhile").await;
    assert!(leader != DAMAGED || !damaged.log().is_damaged());
    wrote.push("meanwhile".to_owned());
    assert_eq!(cluster.read(leader, GROUP, wrote.len()).await, wrote);
    until("the log is repaired", || !damaged.log().is_damaged()).await;
    all_are_the_same(&cluster, &wrote).await;
    until("the repaired replica leads again", || {
        leadership.borrow().ready
    })
    .await;
    drop(damaged);
    // The repaired files survive a restart.
    cluster.stop_in_order(DAMAGED).await;
    cluster.start_broker(DAMAGED, None);
    all_in_sync(&controller, "the restarted broker is in sync").await;
    all_are_the_same(&cluster, &wrote).await;
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_and_truncated_files_are_repaired_after_a_start() {
    let (mut cluster, controller) = Cluster::start().await;
    let mut wrote = written(&cluster, &controller).await;
    for (number, extension, how) in [
        (0, "log", Damage::Gone),
        (2, "raft", Damage::Short),
        (1, "raft", Damage::Gone),
    ] {
        cluster.stop_in_order(DAMAGED).await;
        let file = cluster.files(DAMAGED, extension).swap_remove(number);
        damage(&file, how);
        cluster.start_broker(DAMAGED, None);
        let damaged = cluster.started_replica_of(DAMAGED, GROUP).await;
        wrote.push(format!("while {extension} is {how:?}"));
        cluster.produce(GROUP, &wrote[wrote.len() - 1]).await;
        until("the log is repaired", || !damaged.log().is_damaged()).await;
        // The replacement of a damaged file has another name.
        until("the file is replaced", || !file.exists()).await;
        let names = |extension| {
            let files = cluster.files(DAMAGED, extension).into_iter();
            files
                .map(|path| path.with_extension(""))
                .collect::<Vec<_>>()
        };
        // The two files of a segment are removed one after the other.
        until("each segment has both files", || {
            names("log") == names("raft")
        })
        .await;
        drop(damaged);
        all_in_sync(&controller, "the restarted broker is in sync").await;
        all_are_the_same(&cluster, &wrote).await;
    }
    cluster.end();
}

/// The damaged replica's Raft cannot start, and the other replicas no longer have the damaged segment. They have
/// deleted all records, or so few that the leader could still continue the damaged log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_cannot_apply_its_log_takes_a_copy() {
    for (deleted, has_leader) in [(31, true), (10, true), (10, false)] {
        let (mut cluster, controller) = Cluster::start().await;
        let mut wrote = written(&cluster, &controller).await;
        cluster.stop_in_order(DAMAGED).await;
        cluster.forget_replica_state(DAMAGED);
        damage(&cluster.files(DAMAGED, "log")[0], Damage::Flip);
        wrote.push("meanwhile".to_owned());
        let leader = cluster.produce(GROUP, "meanwhile").await;
        roll(&cluster.replica_of(leader, GROUP)).await;
        cluster.delete_records(leader, deleted).await;
        if !has_leader {
            cluster.kill(leader);
        }
        cluster.start_broker(DAMAGED, None);
        let damaged = cluster.started_replica_of(DAMAGED, GROUP).await;
        wrote.push("afterwards".to_owned());
        let running: Vec<i32> = cluster.brokers.keys().copied().collect();
        cluster.produce_at(&running, GROUP, "afterwards").await;
        until("the replica follows", || {
            damaged.high_watermark() == Offset(32)
        })
        .await;
        assert!(!damaged.log().is_damaged());
        let left = &wrote[deleted as usize..];
        assert_eq!(read_log(&damaged, Offset(deleted)).await, left);
        drop(damaged);
        cluster.end();
    }
}

/// The damaged replica has a record that the only other running one lacks, so there is no leader without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_cannot_apply_its_log_keeps_the_entries_that_the_other_lacks() {
    for extension in ["log", "raft"] {
        let (mut cluster, controller) = Cluster::start().await;
        let mut wrote = written(&cluster, &controller).await;
        // Broker 2 can no longer provide the first segment, as after a compaction.
        let other = cluster.replica_of(2, GROUP);
        let first = other.log().segments()[0];
        let deleted = other.log().set_log_start(first.next_offset, Box::new(drop));
        deleted.unwrap();
        other.purge(first.last_index).await.unwrap();
        until("the segment is gone", || other.log().segments().len() < 3).await;
        drop(other);
        cluster.stop_in_order(2).await;
        wrote.push("not on broker 2".to_owned());
        cluster.produce_at(&[DAMAGED], GROUP, &wrote[30]).await;
        cluster.kill(3);
        cluster.stop_in_order(DAMAGED).await;
        cluster.forget_replica_state(DAMAGED);
        damage(&cluster.files(DAMAGED, extension)[0], Damage::Short);
        cluster.start_broker(2, None);
        cluster.start_broker(DAMAGED, None);
        wrote.push("afterwards".to_owned());
        let leader = cluster.produce_at(&[DAMAGED, 2], GROUP, &wrote[31]).await;
        let leader = cluster.replica_of(leader, GROUP);
        assert_eq!(read_log(&leader, Offset(10)).await, wrote[10..]);
        drop(leader);
        cluster.end();
    }
}

/// A follower that lags may still need the undamaged entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_replica_that_reaches_no_other_purges_nothing() {
    let (mut cluster, controller) = Cluster::start().await;
    written(&cluster, &controller).await;
    cluster.stop_in_order(DAMAGED).await;
    cluster.kill(2);
    cluster.kill(3);
    damage(&cluster.files(DAMAGED, "log")[1], Damage::Short);
    cluster.start_broker(DAMAGED, None);
    let damaged = cluster.started_replica_of(DAMAGED, GROUP).await;
    wait_for("two repairs have failed", async || {
        let page = cluster.metrics_page().await;
        let series = "chronik_broker_rebuilds_failed_total ";
        let failed = page.lines().find_map(|line| line.strip_prefix(series))?;
        (failed.parse::<u64>().unwrap() >= 2).then_some(())
    })
    .await;
    assert_eq!(damaged.log().last_purged(), None);
    drop(damaged);
    cluster.end();
}

/// The other replicas have sealed a segment in the middle of the damaged one, and deleted the first half.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_segment_that_begins_below_the_log_start_is_repaired() {
    let (mut cluster, controller) = Cluster::start().await;
    let mut wrote = written(&cluster, &controller).await;
    let others = BROKERS.into_iter().filter(|id| *id != DAMAGED);
    for half in ["first half", "second half"] {
        wrote.push(half.to_owned());
        cluster.produce(GROUP, half).await;
        for id in others.clone() {
            let replica = cluster.replica_of(id, GROUP);
            until("the replica has committed every record", || {
                replica.high_watermark().0 == wrote.len() as i64
            })
            .await;
            roll(&replica).await;
        }
    }
    cluster.roll_all().await;
    cluster.stop_in_order(DAMAGED).await;
    damage(&cluster.files(DAMAGED, "raft")[3], Damage::Gone);
    wrote.push("meanwhile".to_owned());
    let leader = cluster.produce(GROUP, "meanwhile").await;
    cluster.delete_records(leader, 31).await;
    cluster.start_broker(DAMAGED, None);
    let damaged = cluster.started_replica_of(DAMAGED, GROUP).await;
    until("the log is repaired", || {
        !damaged.log().is_damaged() && damaged.high_watermark() == Offset(33)
    })
    .await;
    assert_eq!(read_log(&damaged, Offset(31)).await, wrote[31..]);
    drop(damaged);
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_another_replica_a_damaged_log_still_takes_records() {
    let (mut cluster, controller) = Cluster::start().await;
    all_registered(&controller).await;
    controller.create_topic("t", 1, &[DAMAGED]);
    cluster.produce(GROUP, "first").await;
    roll(&cluster.replica_of(DAMAGED, GROUP)).await;
    cluster.produce(GROUP, "second").await;
    roll(&cluster.replica_of(DAMAGED, GROUP)).await;
    cluster.stop_in_order(DAMAGED).await;
    damage(&cluster.files(DAMAGED, "log")[0], Damage::Short);
    cluster.start_broker(DAMAGED, None);
    let damaged = cluster.started_replica_of(DAMAGED, GROUP).await;
    assert!(damaged.log().is_damaged());
    drop(damaged);
    assert_eq!(cluster.produce(GROUP, "third").await, DAMAGED);
    let first = cluster.fetch(DAMAGED, GROUP, Duration::ZERO).await;
    assert_ne!(first.error(), v1::PartitionError::None);
    let damaged = cluster.replica_of(DAMAGED, GROUP);
    assert_eq!(read_log(&damaged, Offset(1)).await, ["second", "third"]);
    assert!(damaged.log().is_damaged());
    drop(damaged);
    cluster.end();
}
