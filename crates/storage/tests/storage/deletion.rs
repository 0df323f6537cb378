//! Deleting many logs at once: the fsyncs, the other logs meanwhile, and crashes.

use std::thread;

use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{Storage, StorageError};
use chronik_types::id::RaftGroupId;

use crate::common::*;

const ENTRIES: u64 = 5;

/// Creates logs with segment files.
fn logs_with_files(storage: &Storage, ids: std::ops::Range<u64>) -> Vec<RaftGroupId> {
    let groups: Vec<_> = ids.map(group).collect();
    for id in &groups {
        let log = storage.open_log(*id).unwrap();
        fill_mixed(&log, 0..ENTRIES);
        log.roll().unwrap();
    }
    groups
}

fn has_files(disk: &FaultyDisk, id: RaftGroupId) -> bool {
    !paths_with(disk, &format!("/partitions/{}/", id.0)).is_empty()
}

#[test]
fn logs_share_the_fsyncs_of_their_deletion() {
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    let groups = logs_with_files(&storage, 1..51);
    storage.close().unwrap();
    let mut config = small_config();
    config.wal_file_size_bytes = 1 << 20;
    let (storage, mut driver) =
        Storage::open_driven(config, std::sync::Arc::new(disk.clone())).unwrap();
    let before = disk.syncs();
    driver.delete_logs(&groups).unwrap();
    assert_eq!(disk.syncs() - before, 2);
    assert_eq!(storage.group_ids(), []);
    assert!(!groups.iter().any(|id| has_files(&disk, *id)));
}

#[test]
fn other_logs_are_flushed_while_files_are_removed() {
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    let groups = logs_with_files(&storage, 1..4);
    disk.stall_removals(true);
    let deleting = storage.clone();
    let deletion = thread::spawn(move || deleting.delete_logs(&groups));
    eventually("files are removed", || disk.stalled_removals() == 1);

    logs_with_files(&storage, 4..5);
    assert!(has_files(&disk, group(4)));
    let too_early = storage.open_log(group(3));
    assert!(matches!(too_early, Err(StorageError::Deleted(_))));

    disk.stall_removals(false);
    deletion.join().unwrap().unwrap();
    assert_eq!(storage.open_log(group(3)).unwrap().last_entry_id(), None);
}

#[test]
fn the_wal_keeps_a_deletion_until_the_files_are_gone() {
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    let groups = logs_with_files(&storage, 2..5);
    let other = storage.open_log(group(1)).unwrap();
    disk.stall_removals(true);
    let (deleting, deleted) = (storage.clone(), groups.clone());
    let deletion = thread::spawn(move || deleting.delete_logs(&deleted));
    eventually("files are removed", || disk.stalled_removals() == 1);

    // Many times what the WAL may hold.
    for _ in 0..1000 {
        vote(&other, &[7; 100]).unwrap();
    }
    assert!(has_files(&disk, group(4)));
    let crashed = disk.crash_copy();
    assert_eq!(open(&crashed).group_ids(), [group(1)]);
    assert!(!groups.iter().any(|id| has_files(&crashed, *id)));

    disk.stall_removals(false);
    deletion.join().unwrap().unwrap();
    eventually("the WAL is recycled again", || {
        storage.stats().wal_files <= 3
    });
}

#[test]
fn after_a_crash_each_log_is_whole_or_gone_with_its_files() {
    let start = FaultyDisk::new();
    let storage = open(&start);
    let groups = logs_with_files(&storage, 1..5);
    let whole = entries(&storage.open_log(groups[0]).unwrap());
    storage.close().unwrap();
    for calls in 0..1000 {
        let mut is_confirmed = false;
        for seed in 0..4 {
            let disk = start.copy();
            let storage = open(&disk);
            disk.fail_power_after(calls);
            is_confirmed = storage.delete_logs(&groups[1..]).is_ok();
            let disk = lose_power(&disk, seed);
            let storage = open(&disk);
            let left = storage.group_ids();
            assert_eq!(left[0], groups[0]);
            assert!(!is_confirmed || left.len() == 1, "{calls} calls: {left:?}");
            for id in &groups {
                match left.contains(id) {
                    true => assert_eq!(entries(&storage.open_log(*id).unwrap()), whole),
                    false => assert!(!has_files(&disk, *id), "{calls} calls: {id}"),
                }
            }
        }
        if is_confirmed {
            // Two fsyncs, and a removal for each log. The calls of background threads vary.
            assert!(calls >= 5, "the deletion took only {calls} calls");
            return;
        }
    }
    panic!("the deletion never succeeds");
}
