//! Copies a log's content from one broker to another: a copy holds no deletion back, damaged data is
//! refused, and a log is replaced as a whole or not at all.

mod entries;
mod hard_links;
mod restart;

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{
    Disk, LastPurgedEntry, LogCopyInstaller, PartitionLog, SegmentFile, Storage, StorageError,
};

use crate::common::*;

/// A replica with 60 entries in several segments, and an export of all of them.
fn exported() -> (Storage, PartitionLog, Export) {
    let (_, storage, log) = replica(60, 3000);
    let export = log.export(59).unwrap();
    (storage, log, export)
}

fn pieces(export: &Export, segment: usize, file: SegmentFile) -> Vec<Bytes> {
    let mut out: Vec<Bytes> = Vec::new();
    loop {
        let position = out.iter().map(|piece| piece.len() as u64).sum();
        let piece = export.read_chunk(segment, file, position, 333).unwrap();
        if piece.is_empty() {
            return out;
        }
        out.push(piece);
    }
}

fn send_segment(export: &Export, installer: &LogCopyInstaller, segment: usize) {
    for file in FILES {
        let mut position = 0;
        for piece in pieces(export, segment, file) {
            assert_eq!(installer.received_file_bytes(segment, file), position);
            installer.write(segment, file, position, &piece).unwrap();
            position += piece.len() as u64;
        }
        assert_eq!(
            position,
            export.manifest().segments[segment].file_bytes(file)
        );
    }
}

/// Sends the missing part of a segment. Returns the bytes that were sent.
fn send_rest(export: &Export, installer: &LogCopyInstaller, segment: usize) -> u64 {
    let mut sent = 0;
    for file in FILES {
        let mut position = installer.received_file_bytes(segment, file);
        while let piece = export.read_chunk(segment, file, position, 333).unwrap()
            && !piece.is_empty()
        {
            installer.write(segment, file, position, &piece).unwrap();
            position += piece.len() as u64;
            sent += piece.len() as u64;
        }
    }
    sent
}

fn send(export: &Export, storage: &Storage, group_id: u64) -> LogCopyInstaller {
    let manifest = export.manifest().clone();
    let installer = storage.begin_install(group(group_id), manifest).unwrap();
    (0..export.manifest().segments.len())
        .for_each(|segment| send_segment(export, &installer, segment));
    installer
}

#[test]
fn a_copied_log_is_identical_up_to_any_entry() {
    let (_, _from, log) = replica(60, 3000);
    let all = read_all(&log);
    for upto in [59, 58, 57, 36, 35, 4, 1, 0] {
        let export = log.export(upto).unwrap();
        let end = log.end_offset_after_entry(upto).unwrap().unwrap();
        let disk = FaultyDisk::new();
        let storage = open(&disk);
        let installed = storage.open_log(group(9)).unwrap();
        vote(&installed, b"mine").unwrap();
        send(&export, &storage, 9)
            .commit(Bytes::from_static(b"state"))
            .unwrap();
        let check = |log: &PartitionLog| {
            let term = 1 + upto / 7;
            assert_eq!(log.last_entry_id(), Some((upto, term)));
            assert_eq!(
                log.last_purged(),
                Some(LastPurgedEntry {
                    index: upto,
                    term,
                    next_offset: end
                })
            );
            assert_eq!(
                (log.committed_index(), log.durable_index()),
                (Some(upto), Some(upto))
            );
            assert_eq!((log.first_index(), log.log_end_offset()), (upto + 1, end));
            assert_eq!(log.vote(), Some(Bytes::from_static(b"mine")));
            assert_eq!(
                log.replica_state(),
                Some((upto, Bytes::from_static(b"state")))
            );
            assert_eq!(log.term_starts().last().unwrap().term, term);
            assert_eq!(read_all(log)[..], all[..read_all(log).len()]);
            let time = 9 + end.0 / 2;
            let found = log.batch_for_timestamp(time, end).unwrap();
            let expected = read_all(log)
                .into_iter()
                .find(|batch| max_timestamp_of(batch) >= time);
            assert_eq!(found, expected);
        };
        check(&installed);
        // The receiver can send the log on, and it is the same after a power failure.
        let again = installed.export(upto).unwrap();
        assert_eq!(again.manifest().next_offset, end);
        let crashed = open(&disk.crash_copy());
        let log = crashed.open_log(group(9)).unwrap();
        check(&log);
        fill_mixed(&log, upto + 1..upto + 20);
        crashed.close().unwrap();
        assert_eq!(entries(&log).len(), 19);
    }
    assert!(matches!(
        log.export(60),
        Err(StorageError::IndexOutOfRange { .. })
    ));
}

#[test]
fn a_bit_flipped_in_transit_is_detected_and_the_segment_can_be_resent() {
    let (_, _from, log) = replica(24, 3000);
    let export = log.export(23).unwrap();
    let storage = open(&FaultyDisk::new());
    let installer = send(&export, &storage, 1);
    for segment in 0..export.manifest().segments.len() {
        for file in FILES {
            let size = export.manifest().segments[segment].file_bytes(file);
            for bit in (0..size * 8).step_by(29) {
                let at = bit / 8;
                let byte = export.read_chunk(segment, file, at, 1).unwrap()[0];
                installer
                    .write(segment, file, at, &[byte ^ (1 << (bit % 8))])
                    .unwrap();
                let error = installer.check_segment(segment).unwrap_err();
                assert!(
                    matches!(error, StorageError::Corrupt { .. }),
                    "bit {bit}: {error}"
                );
                assert!(error.is_damage());
                assert_eq!(installer.received_file_bytes(segment, file), 0);
                send_segment(&export, &installer, segment);
            }
        }
        installer.check_segment(segment).unwrap();
    }
    let beyond = installer
        .write(0, SegmentFile::Log, u64::MAX, b"x")
        .unwrap_err();
    assert!(matches!(beyond, StorageError::InvalidManifest { .. }));
    installer.commit(Bytes::new()).unwrap();
    assert_eq!(
        read_all(&storage.open_log(group(1)).unwrap()),
        read_all(&log)
    );
}

#[test]
fn an_install_replaces_a_log_that_is_in_use_and_an_incomplete_one_changes_nothing() {
    let (_, _from, log) = replica(40, 3000);
    let export = log.export(39).unwrap();
    let (disk, storage, old) = new_log();
    fill_mixed(&old, 0..12);
    old.roll().unwrap();
    // Uncommitted entries of an old leader.
    append(&old, vec![blank(12, 3), blank(13, 3)]).unwrap();
    let before = (entries(&old), read_all(&old), paths_with(&disk, "/1/"));
    let manifest = export.manifest().clone();
    let installer = storage.begin_install(group(1), manifest.clone()).unwrap();
    send_segment(&export, &installer, 0);
    assert!(matches!(
        installer.commit(Bytes::new()),
        Err(StorageError::InvalidManifest { .. })
    ));
    let dropped = send(&export, &storage, 1);
    drop(dropped);
    storage.wait_for_removals();
    assert_eq!(
        (entries(&old), read_all(&old), paths_with(&disk, "/1/")),
        before
    );
    // This append is in flight while the content changes.
    let (done, receiver) = callback();
    old.append(vec![blank(14, 3)], done).unwrap();
    send(&export, &storage, 1).commit(Bytes::new()).unwrap();
    wait_for_outcome(&receiver).unwrap();
    assert_eq!(old.last_entry_id(), Some((39, 6)));
    assert_eq!(read_all(&old), read_all(&log));
    storage.wait_for_removals();
    assert!(disk.content(&before.2[0]).is_none());
    fill_mixed(&old, 40..45);
    storage.close().unwrap();
    let (_again, log) = open_with_log(&disk.crash(&mut || false));
    assert_eq!((log.first_index(), entries(&log).len()), (40, 5));
}

#[test]
fn retention_deletes_segments_that_a_copy_is_reading() {
    let (disk, storage, log) = replica(60, 3000);
    log.roll().unwrap();
    let export = log.export(59).unwrap();
    let reading = log
        .segment_source(&(&export.manifest().segments[0]).into())
        .unwrap();
    assert_eq!(
        reading.read_chunk(SegmentFile::Log, 0, 10).unwrap().len(),
        10
    );
    log.save_replica_state(59, Bytes::new());
    set_log_start(&log, log.log_end_offset()).unwrap();
    purge(&log, 59).unwrap();
    log.wait_until_trimmed().unwrap();
    assert!(paths_with(&disk, "/1/").is_empty());
    // An empty log can be sent too.
    let empty = log.export(59).unwrap();
    assert!(empty.manifest().segments.is_empty());
    send(&empty, &storage, 2).commit(Bytes::new()).unwrap();
    let copy = storage.open_log(group(2)).unwrap();
    assert_eq!(copy.last_entry_id(), Some((59, 9)));
    assert_eq!(copy.log_start_offset(), log.log_end_offset());
    fill_mixed(&copy, 60..64);
    let export = copy.export(63).unwrap();
    storage.delete_logs(&[group(2)]).unwrap();
    assert!(matches!(
        export.read_chunk(0, SegmentFile::Log, 0, 10),
        Err(StorageError::Deleted(_))
    ));
    assert!(paths_with(&disk, "/2/").is_empty());
}

/// A segment without records ends where it begins, and so would the next one.
#[test]
fn a_late_removal_takes_no_files_that_came_later() {
    let (disk, storage, log) = replica(5, 3000);
    log.roll().unwrap();
    append(&log, vec![blank(5, 1)]).unwrap();
    log.set_committed(5);
    let export = log.export(5).unwrap();
    let end = log.log_end_offset();
    assert_eq!(export.manifest().segments.last().unwrap().base_offset, end);
    log.save_replica_state(5, Bytes::new());
    disk.stall_removals(true);
    set_log_start(&log, end).unwrap();
    purge(&log, 5).unwrap();
    eventually("the segments leave the log", || log.segments().is_empty());
    fill_mixed(&log, 6..10);
    log.roll().unwrap();
    let expected = read_all(&log);
    disk.stall_removals(false);
    storage.wait_for_removals();
    storage.close().unwrap();
    let again = open(&disk.crash(&mut || false));
    assert!(
        again.damaged_logs().is_empty(),
        "{:?}",
        again.damaged_logs()
    );
    assert_eq!(read_all(&again.open_log(group(1)).unwrap()), expected);
}

#[test]
fn an_interrupted_copy_continues_with_the_received_data() {
    let (_, _from, log) = replica(60, 3000);
    // The last segment of the first export is the beginning of one in the second.
    let (first, second) = (log.export(40).unwrap(), log.export(59).unwrap());
    let last = first.manifest().segments.len() - 1;
    let longer = second.manifest().segments[last];
    assert!(first.manifest().segments[last].is_prefix_of(&longer));
    assert_ne!(first.manifest().segments[last], longer);
    let sizes = |installer: &LogCopyInstaller| {
        let segments = 0..installer.manifest().segments.len();
        segments
            .map(|segment| FILES.map(|file| installer.received_file_bytes(segment, file)))
            .collect::<Vec<_>>()
    };
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    let installer = storage
        .begin_install(group(5), first.manifest().clone())
        .unwrap();
    send_segment(&first, &installer, 0);
    installer.check_segment(0).unwrap();
    let piece = &pieces(&first, 1, SegmentFile::Log)[0];
    installer.write(1, SegmentFile::Log, 0, piece).unwrap();
    send_segment(&first, &installer, last);
    installer.check_segment(last).unwrap();
    let came = sizes(&installer);
    let installer = installer
        .resume_with_manifest(second.manifest().clone())
        .unwrap();
    assert_eq!(sizes(&installer)[..=last], came);
    assert!(
        sizes(&installer)[last + 1..]
            .iter()
            .all(|size| *size == [0, 0])
    );
    // The segment was checked only as far as it went then.
    let error = installer.check_segment(last).unwrap_err();
    assert!(matches!(error, StorageError::InvalidManifest { .. }));
    // Back to the first description: a segment with more than it describes is received again, the rest stays.
    let installer = installer
        .resume_with_manifest(first.manifest().clone())
        .unwrap();
    assert_eq!(sizes(&installer)[..last], came[..last]);
    assert_eq!(sizes(&installer)[last], [0, 0]);
    let installer = installer
        .resume_with_manifest(second.manifest().clone())
        .unwrap();
    for segment in 0..second.manifest().segments.len() {
        send_rest(&second, &installer, segment);
    }
    installer.commit(Bytes::new()).unwrap();
    let copy = storage.open_log(group(5)).unwrap();
    assert_eq!(read_all(&copy), read_all(&log));
    // If a copy is dropped after it was continued, none of its files stay.
    let installer = send(&first, &storage, 6);
    let installer = installer
        .resume_with_manifest(second.manifest().clone())
        .unwrap();
    assert!(!paths_with(&disk, "/6/").is_empty());
    drop(installer);
    storage.wait_for_removals();
    assert!(paths_with(&disk, "/6/").is_empty());
}

/// Regression: a copy for a replica that had just been removed created its log again.
#[test]
fn a_deleted_log_takes_no_copy() {
    let (_from, _, export) = exported();
    let storage = open(&FaultyDisk::new());
    let log = storage.open_log(group(5)).unwrap();
    storage.delete_logs(&[group(5)]).unwrap();
    let refused = log.begin_install(export.manifest().clone()).err().unwrap();
    assert!(matches!(refused, StorageError::Deleted(_)), "{refused}");
    assert_eq!(storage.group_ids(), []);
}

#[test]
fn leftovers_of_a_deleted_log_do_not_affect_later_ones() {
    let (_from, log, export) = exported();
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    let left = send(&export, &storage, 5);
    let names = paths_with(&disk, "/5/");
    storage.delete_logs(&[group(5)]).unwrap();
    assert!(paths_with(&disk, "/5/").is_empty());
    send(&export, &storage, 5).commit(Bytes::new()).unwrap();
    // The names that an old copy uses do not exist in the later log.
    let files = paths_with(&disk, "/5/");
    assert!(files.iter().all(|file| !names.contains(file)), "{files:?}");
    let late = left.write(0, SegmentFile::Log, 0, b"late").unwrap_err();
    assert!(matches!(late, StorageError::Deleted(_)), "{late}");
    let refused = left
        .resume_with_manifest(export.manifest().clone())
        .err()
        .unwrap();
    assert!(matches!(refused, StorageError::Deleted(_)), "{refused}");
    assert_eq!(paths_with(&disk, "/5/"), files);
    storage.close().unwrap();
    let again = open(&disk.crash_copy());
    assert_eq!(read_all(&again.open_log(group(5)).unwrap()), read_all(&log));
}

#[test]
fn successive_logs_of_a_group_never_share_file_names() {
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    let mut seen = Vec::new();
    for _ in 0..3 {
        let log = storage.open_log(group(1)).unwrap();
        fill_mixed(&log, 0..10);
        log.roll().unwrap();
        let files = paths_with(&disk, "/1/");
        assert!(!files.is_empty());
        assert!(files.iter().all(|file| !seen.contains(file)), "{files:?}");
        seen.extend(files);
        storage.delete_logs(&[group(1)]).unwrap();
    }
}

#[test]
fn a_log_is_deleted_while_other_files_come_and_go() {
    let (_, _from, log) = replica(60, 1000);
    let export = log.export(59).unwrap();
    // In a real directory that was deleted, no file can be created.
    let (folder, storage) = open_on_real_disk();
    for _ in 0..50 {
        let begun = std::sync::Barrier::new(2);
        std::thread::scope(|scope| {
            let copy = scope.spawn(|| {
                let installer = send(&export, &storage, 5);
                begun.wait();
                for segment in 0..export.manifest().segments.len() {
                    // Checking also creates the files of the indexes.
                    if installer.check_segment(segment).is_err() {
                        break;
                    }
                }
            });
            begun.wait();
            storage.delete_logs(&[group(5)]).unwrap();
            copy.join().unwrap();
        });
        assert!(!folder.path().join("partitions/5").exists());
    }
    storage.close().unwrap();
}
