//! A copy that was in progress at shutdown or crash resumes after the restart. Received data is not rewritten, and
//! whatever is on the disk, a log gets the right bytes or none.

use std::io::ErrorKind;
use std::path::PathBuf;

use chronik_faulty_disk::Operation;
use chronik_types::cluster_level::{ClusterLevel, RecordedLevel};

use super::*;

const GROUP: u64 = 5;

/// Paths of the Raft group's files.
fn files(disk: &FaultyDisk) -> Vec<PathBuf> {
    paths_with(disk, &format!("/{GROUP}/"))
}

fn descriptions(disk: &FaultyDisk) -> Vec<PathBuf> {
    let all = files(disk).into_iter();
    all.filter(|path| path.extension().is_some_and(|e| e == "copy"))
        .collect()
}

fn is_left(storage: &Storage) -> bool {
    storage.unfinished_copies().contains(&group(GROUP))
}

fn install(storage: &Storage, export: &Export) -> LogCopyInstaller {
    storage
        .begin_install(group(GROUP), export.manifest().clone())
        .unwrap()
}

fn received(installer: &LogCopyInstaller) -> u64 {
    let segments = 0..installer.manifest().segments.len();
    let files = segments.flat_map(|segment| FILES.map(|file| (segment, file)));
    files
        .map(|(segment, file)| installer.received_file_bytes(segment, file))
        .sum()
}

/// A copy with one segment that is complete and checked, one that is complete, and a part of a third.
fn half(storage: &Storage, export: &Export) -> LogCopyInstaller {
    let installer = install(storage, export);
    send_segment(export, &installer, 0);
    installer.check_segment(0).unwrap();
    send_segment(export, &installer, 1);
    let piece = &pieces(export, 2, SegmentFile::Log)[0];
    installer.write(2, SegmentFile::Log, 0, piece).unwrap();
    installer
}

/// Sends what is missing, and a damaged segment once more. Returns the bytes that were sent.
fn complete(export: &Export, installer: &LogCopyInstaller) -> u64 {
    let mut sent = 0;
    for segment in 0..export.manifest().segments.len() {
        sent += send_rest(export, installer, segment);
        if let Err(error) = installer.check_segment(segment) {
            assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
            sent += send_rest(export, installer, segment);
            installer.check_segment(segment).unwrap();
        }
    }
    sent
}

/// A new storage, in which the Raft group has an older log or none.
fn receiver(has_log: bool) -> (FaultyDisk, Storage) {
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    if has_log {
        let old = storage.open_log(group(GROUP)).unwrap();
        fill_mixed(&old, 0..4);
        old.roll().unwrap();
    }
    (disk, storage)
}

/// A half-finished copy, on a disk of its own.
fn begun(export: &Export) -> (FaultyDisk, Storage, LogCopyInstaller) {
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    let installer = half(&storage, export);
    (disk, storage, installer)
}

/// Continues the unfinished copy, if there is one, until it is committed. Returns the bytes that were sent.
fn go_on(disk: &FaultyDisk, storage: Storage, export: &Export, log: &PartitionLog) -> u64 {
    let installer = install(&storage, export);
    let sent = complete(export, &installer);
    installer.commit(Bytes::new()).unwrap();
    check_in_force(disk, storage, log);
    sent
}

/// Checks that the log equals the copy, now and after another start, and that no other files are left.
fn check_in_force(disk: &FaultyDisk, storage: Storage, log: &PartitionLog) {
    let copy = storage.open_log(group(GROUP)).unwrap();
    assert_eq!(copy.last_entry_id(), log.last_entry_id());
    assert_eq!(read_all(&copy), read_all(log));
    assert!(!is_left(&storage));
    storage.wait_for_removals();
    let names = files(disk);
    assert!(descriptions(disk).is_empty(), "{names:?}");
    // A start that cleans up finds nothing to remove.
    let disk = disk.copy();
    let again = open(&disk);
    assert_eq!(files(&disk), names);
    assert_eq!(
        read_all(&again.open_log(group(GROUP)).unwrap()),
        read_all(log)
    );
}

#[test]
fn a_copy_continues_after_a_crash_with_the_received_data() {
    let (_, _from, log) = replica(60, 3000);
    for has_log in [false, true] {
        let (first, second) = (log.export(40).unwrap(), log.export(59).unwrap());
        let (disk, storage) = receiver(has_log);
        let installer = half(&storage, &first);
        let came = received(&installer);
        // The process is killed, so everything that was written is there; and killed again before
        // the copy continues.
        let disk = disk.copy().copy();
        let killed = open(&disk);
        assert_eq!(killed.group_ids().len(), usize::from(has_log));
        let disk = disk.copy();
        drop((installer, storage, killed));
        let storage = open(&disk);
        assert!(is_left(&storage));
        // Another replica describes more of the log by now.
        let installer = install(&storage, &second);
        assert!(!is_left(&storage));
        assert_eq!(received(&installer), came);
        let disk = disk.copy();
        drop((installer, storage));
        // The copy is also found under its new description.
        let storage = open(&disk);
        let installer = install(&storage, &second);
        assert_eq!(received(&installer), came);
        let missing = second.manifest().total_bytes() - came;
        assert_eq!(complete(&second, &installer), missing);
        installer.commit(Bytes::from_static(b"state")).unwrap();
        check_in_force(&disk, storage, &log);
    }
}

#[test]
fn a_copy_continues_after_an_orderly_stop() {
    let (_from, log, export) = exported();
    // The installer is dropped before the storage is closed, or after.
    for is_late in [false, true] {
        let disk = FaultyDisk::new();
        let storage = open(&disk);
        let mut installer = Some(half(&storage, &export));
        let came = installer.as_ref().map(received).unwrap();
        storage.keep_unfinished_copies_on_drop();
        installer = installer.filter(|_| is_late);
        storage.close().unwrap();
        drop(installer);
        // Nothing continues the copy before the next stop.
        let storage = open(&disk);
        assert!(is_left(&storage));
        storage.close().unwrap();
        let storage = open(&disk);
        let missing = export.manifest().total_bytes() - came;
        assert_eq!(go_on(&disk, storage, &export, &log), missing);
    }
}

#[test]
fn a_copy_that_lost_unsynced_data_gets_the_right_bytes() {
    let (_from, log, export) = exported();
    let mut left = 0;
    for seed in 0..60u64 {
        let (disk, storage, installer) = begun(&export);
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut keep = || {
            random ^= random >> 12;
            random ^= random << 25;
            random ^= random >> 27;
            // The more data is kept, the more often its names are kept too.
            seed % 4 != 0 && random % 40 >= seed % 4
        };
        let crashed = disk.crash(&mut keep);
        drop((installer, storage));
        let storage = open(&crashed);
        left += usize::from(is_left(&storage));
        go_on(&crashed, storage, &export, &log);
    }
    assert!(left > 20, "only {left} were found again");
}

#[test]
fn a_copy_whose_files_end_in_zeros_gets_the_right_bytes() {
    let (_from, log, export) = exported();
    // The share of the bytes that is kept, and the new size of the file.
    for (kept, size) in [(0.0, 1.0), (0.3, 1.0), (0.99, 1.0), (1.0, 1.5), (0.5, 0.9)] {
        let (disk, storage, installer) = begun(&export);
        let came = received(&installer);
        let disk = disk.copy();
        drop((installer, storage));
        // The first segment was fsynced, so no crash changes it.
        let is_synced = |path: &PathBuf| path.to_string_lossy().contains(&"0".repeat(20));
        let segments = files(&disk).into_iter().filter(|path| !is_synced(path));
        for path in segments.filter(|path| !descriptions(&disk).contains(path)) {
            let mut content = disk.content(&path).unwrap();
            let of_it = |share: f64| (content.len() as f64 * share) as usize;
            let (kept, size) = (of_it(kept), of_it(size));
            content.truncate(kept);
            content.resize(size, 0);
            disk.set_content(&path, content);
        }
        let storage = open(&disk);
        let installer = install(&storage, &export);
        assert!(received(&installer) > 0);
        let sent = complete(&export, &installer);
        assert!(sent > export.manifest().total_bytes() - came);
        installer.commit(Bytes::new()).unwrap();
        check_in_force(&disk, storage, &log);
    }
}

#[test]
fn a_crash_during_an_install_leaves_the_old_log_or_a_resumable_copy() {
    let (_from, log, export) = exported();
    let (mut left, mut in_force) = (0, 0);
    for keeps_all in [true, false] {
        for step in 0.. {
            let (disk, storage, installer) = begun(&export);
            complete(&export, &installer);
            disk.fail_power_after(step);
            let is_done = installer.commit(Bytes::new()).is_ok();
            let has_failed = disk.create_dir_all(&in_dir("any")).is_err();
            drop(storage);
            let disk = disk.crash(&mut || keeps_all);
            let storage = open(&disk);
            if is_left(&storage) {
                assert!(!is_done);
                left += 1;
                let installer = install(&storage, &export);
                assert_eq!(complete(&export, &installer), 0);
                installer.commit(Bytes::new()).unwrap();
            } else if storage.group_ids().is_empty() {
                // Not even the names had reached the disk.
                assert!(!is_done && files(&disk).is_empty());
                send(&export, &storage, GROUP).commit(Bytes::new()).unwrap();
            } else {
                in_force += 1;
            }
            check_in_force(&disk, storage, &log);
            if !has_failed {
                break;
            }
        }
    }
    assert!(left > 0 && in_force > 2, "{left} {in_force}");
}

#[test]
fn files_with_a_torn_description_are_deleted() {
    let (_from, log, export) = exported();
    for has_log in [false, true] {
        let (disk, storage) = receiver(has_log);
        let own = files(&disk);
        let installer = half(&storage, &export);
        let whole = disk.content(&descriptions(&disk)[0]).unwrap();
        let mut flipped = whole.clone();
        flipped[40] ^= 1;
        let cut = whole[..whole.len() / 2].to_vec();
        for torn in [Vec::new(), cut, flipped] {
            let disk = disk.copy();
            disk.set_content(&descriptions(&disk)[0], torn);
            let storage = open(&disk);
            assert!(!is_left(&storage));
            assert!(files(&disk).iter().all(|file| own.contains(file)));
            assert_eq!(storage.group_ids().len(), usize::from(has_log));
            send(&export, &storage, GROUP).commit(Bytes::new()).unwrap();
            check_in_force(&disk, storage, &log);
        }
        drop(installer);
    }
}

#[test]
fn only_the_latest_unfinished_copy_is_kept() {
    let (_from, log, export) = exported();
    let (disk, storage, first) = begun(&export);
    let names = files(&disk);
    let second = half(&storage, &export);
    let killed = disk.copy();
    assert!(is_left(&open(&killed)));
    assert!(files(&killed).iter().all(|file| !names.contains(file)));
    complete(&export, &second);
    second.commit(Bytes::new()).unwrap();
    let killed = disk.copy();
    check_in_force(&killed, open(&killed), &log);
    drop(first);
    check_in_force(&disk, storage, &log);
}

#[test]
fn the_unfinished_copy_of_a_deleted_group_never_returns() {
    let (_from, log, export) = exported();
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    vote(&storage.open_log(group(GROUP)).unwrap(), b"mine").unwrap();
    let installer = half(&storage, &export);
    let killed = disk.copy();
    drop((installer, storage));
    for step in 0.. {
        let disk = killed.copy();
        let storage = open(&disk);
        disk.fail_power_after(step);
        let deleted = storage.delete_logs(&[group(GROUP)]).is_ok();
        drop(storage);
        let disk = disk.crash(&mut || true);
        let storage = open(&disk);
        if deleted || storage.group_ids().is_empty() {
            assert!(files(&disk).is_empty(), "{:?}", files(&disk));
            assert!(!is_left(&storage));
        }
        go_on(&disk, storage, &export, &log);
        if deleted {
            break;
        }
    }
    // A Raft group without a log, but with an unfinished copy.
    let (disk, storage, installer) = begun(&export);
    let killed = disk.copy();
    drop((installer, storage));
    let storage = open(&killed);
    assert!(is_left(&storage) && storage.group_ids().is_empty());
    storage.delete_logs(&[group(GROUP)]).unwrap();
    storage.wait_for_removals();
    assert!(!is_left(&storage) && files(&killed).is_empty());
}

#[test]
fn a_discarded_copy_is_deleted_and_its_file_names_are_not_reused() {
    let (_from, log, export) = exported();
    for has_log in [false, true] {
        let disk = FaultyDisk::new();
        let storage = open(&disk);
        if has_log {
            vote(&storage.open_log(group(GROUP)).unwrap(), b"mine").unwrap();
        }
        let installer = half(&storage, &export);
        let names = files(&disk);
        let disk = disk.copy();
        drop((installer, storage));
        let storage = open(&disk);
        storage.remove_unfinished_copy(group(GROUP));
        assert!(!is_left(&storage));
        storage.wait_for_removals();
        assert!(files(&disk).is_empty(), "{:?}", files(&disk));
        let installer = half(&storage, &export);
        let new = files(&disk);
        assert!(!new.is_empty());
        assert!(new.iter().all(|file| !names.contains(file)), "{new:?}");
        // A copy that an installer has continued is not removed.
        storage.remove_unfinished_copy(group(GROUP));
        complete(&export, &installer);
        installer.commit(Bytes::new()).unwrap();
        check_in_force(&disk, storage, &log);
    }
}

/// Linux returns the bytes from memory, and another fsync finds nothing to do.
#[test]
fn a_copy_is_not_resumed_after_a_failed_sync() {
    let (_from, _log, export) = exported();
    let (disk, _storage, installer) = begun(&export);
    send_rest(&export, &installer, 1);
    inject(&disk, Operation::Sync, "/5/", 0, ErrorKind::Other);
    let failed = installer.check_segment(1).unwrap_err();
    assert!(matches!(failed, StorageError::Poisoned { .. }), "{failed}");
    // As if the process was killed: nothing is dropped before.
    let killed = disk.copy();
    killed.clear_faults();
    assert!(!is_left(&open(&killed)));
    assert!(files(&killed).is_empty(), "{:?}", files(&killed));
}

/// Continues a copy of which everything was received. Returns the bytes that its checks have read from the disk.
fn read_by_checks(disk: &FaultyDisk, installer: &LogCopyInstaller) -> u64 {
    let before = disk.read_bytes();
    for segment in 0..installer.manifest().segments.len() {
        installer.check_segment(segment).unwrap();
    }
    disk.read_bytes() - before
}

#[test]
fn a_segment_is_checked_once_however_often_its_receiver_restarts() {
    let (_from, log, export) = exported();
    let mut disk = FaultyDisk::new();
    for (segment, described) in export.manifest().segments.iter().enumerate() {
        let storage = open(&disk);
        let installer = install(&storage, &export);
        let before = disk.read_bytes();
        (0..segment).for_each(|earlier| installer.check_segment(earlier).unwrap());
        // The last process was killed between the arrival of a segment and its check.
        let unchecked = export.manifest().segments[..segment].last();
        let unchecked_bytes = unchecked.map_or(0, |it| it.log_bytes + it.sidecar_bytes);
        assert_eq!(disk.read_bytes() - before, unchecked_bytes);
        assert_eq!(installer.reread_bytes() > 0, segment > 0);
        let sent = send_rest(&export, &installer, segment);
        assert_eq!(sent, described.log_bytes + described.sidecar_bytes);
        disk = disk.copy();
    }
    assert_eq!(go_on(&disk, open(&disk), &export, &log), 0);
}

#[test]
fn below_level_6_a_restart_reads_the_copy_again_and_counts_that() {
    let (_from, _log, export) = exported();
    for (level, reads_again) in [(ClusterLevel::FLOOR, true), (ClusterLevel::V0_6, false)] {
        let open = |disk| open_with(disk, |config| config.level = RecordedLevel::new(level));
        let disk = FaultyDisk::new();
        let storage = open(&disk);
        let installer = send(&export, &storage, GROUP);
        assert!(read_by_checks(&disk, &installer) > 0);
        assert_eq!(installer.reread_bytes(), 0);
        let killed = disk.copy();
        let storage = open(&killed);
        let installer = install(&storage, &export);
        assert_eq!(read_by_checks(&killed, &installer) > 0, reads_again);
        let log_bytes: u64 = export
            .manifest()
            .segments
            .iter()
            .map(|it| it.log_bytes)
            .sum();
        assert_eq!(installer.reread_bytes() >= log_bytes, reads_again);
    }
}

#[test]
fn a_recorded_check_does_not_vouch_for_a_segment_that_is_received_again() {
    let (_from, log, export) = exported();
    let shorter = log.export(2).unwrap();
    for seed in 0..40u64 {
        let (disk, storage, installer) = begun(&export);
        // The system writes the description back at a time of its own.
        let description = &descriptions(&disk)[0];
        disk.open(description, false).unwrap().sync_data().unwrap();
        for dir in description.ancestors().skip(1).take(2) {
            disk.sync_dir(dir).unwrap();
        }
        let resume = |installer: LogCopyInstaller, export: &Export| {
            let manifest = export.manifest().clone();
            installer.resume_with_manifest(manifest).unwrap()
        };
        let installer = resume(resume(installer, &shorter), &export);
        assert_eq!(received(&installer), 0);
        for file in FILES {
            let wrong = vec![0; export.manifest().segments[0].file_bytes(file) as usize];
            installer.write(0, file, 0, &wrong).unwrap();
        }
        let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let crashed = disk.crash(&mut || {
            random = random.wrapping_mul(0x2545_f491_4f6c_dd1d);
            random >> 62 > 0
        });
        drop((installer, storage));
        go_on(&crashed, open(&crashed), &export, &log);
    }
}

#[test]
fn a_suspended_copy_stays_until_it_is_continued_or_its_log_is_deleted() {
    let (_from, log, export) = exported();
    let (disk, storage, installer) = begun(&export);
    let missing = export.manifest().total_bytes() - received(&installer);
    installer.suspend();
    let receiver = storage.open_log(group(GROUP)).unwrap();
    assert_eq!(receiver.unfinished_copy_last_index(), Some(59));
    let killed = disk.copy();
    assert_eq!(go_on(&killed, open(&killed), &export, &log), missing);
    assert_eq!(go_on(&disk, storage, &export, &log), missing);
    for is_deleted_first in [false, true] {
        let (disk, storage, installer) = begun(&export);
        let delete = || storage.delete_logs(&[group(GROUP)]).unwrap();
        is_deleted_first.then(delete);
        installer.suspend();
        (!is_deleted_first).then(delete);
        storage.wait_for_removals();
        assert!(!is_left(&storage) && files(&disk).is_empty());
    }
}

#[test]
fn a_copy_without_records_costs_one_fsync() {
    let (_from, log, _) = exported();
    let empty = log.build_manifest(log.log_end_offset(), 59, &[]).unwrap();
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    let install = |id| {
        let before = disk.syncs();
        let installer = storage.begin_install(group(id), empty.clone()).unwrap();
        installer.commit(Bytes::new()).unwrap();
        disk.syncs() - before
    };
    // The first one announces new files in the WAL. The storage prepares its next WAL file in the background.
    assert_eq!((1..10).map(install).min(), Some(1));
    let (_storage, copy) = open_with_log(&disk.crash_copy());
    assert_eq!(copy.last_entry_id(), log.last_entry_id());
}

#[test]
fn a_copy_whose_wal_record_cannot_be_synced_is_not_reported_as_durable() {
    let (_from, source, _) = exported();
    let empty = source.build_manifest(source.log_end_offset(), 59, &[]);
    let (empty, disk) = (empty.unwrap(), FaultyDisk::new());
    let storage = open_without_recycling(&disk);
    let install = |id| {
        let log = storage.open_log(group(id)).unwrap();
        let installer = log.begin_install(empty.clone()).unwrap();
        let is_installed = installer.commit(Bytes::new()).is_ok();
        (is_installed, log.is_durable(), log.durable_index())
    };
    assert_eq!(install(1), (true, true, Some(59)));
    disk.fail_one_sync("001.wal", 0);
    assert_eq!(install(2), (false, false, None));
}
