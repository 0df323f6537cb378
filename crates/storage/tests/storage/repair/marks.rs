//! Known damage outlasts a restart, and ends with its segment.

use std::io::ErrorKind;

use chronik_faulty_disk::{Fault, Operation};

use super::*;

/// A disk with a flipped bit that no start can notice, and the file that has it.
fn with_flip() -> (FaultyDisk, PathBuf) {
    let disk = closed(60, 3000);
    let path = files(&disk)[2].clone();
    assert!(damage(&disk, &path, Damage::Flip(77)));
    (disk, path)
}

fn marks(disk: &FaultyDisk) -> Vec<PathBuf> {
    paths_with(disk, ".damaged")
}

fn starts_damaged(disk: &FaultyDisk) -> bool {
    open_with_log(disk).1.is_damaged()
}

#[test]
fn damage_outlasts_a_stop_a_kill_and_a_power_failure() {
    let (disk, path) = with_flip();
    let (storage, log) = open_with_log(&disk);
    assert!(!log.is_damaged());
    notice(&log);
    let (killed, powerless) = (disk.copy(), disk.crash_copy());
    storage.close().unwrap();
    for disk in [disk.copy(), killed] {
        let (storage, again) = open_with_log(&disk);
        assert_eq!(again.damage(), log.damage());
        assert!(has_changed(&mut storage.damage_changes()));
    }
    assert_eq!(open_with_log(&powerless).1.damage().unwrap().file, path);
}

#[test]
fn a_disk_without_a_free_block_keeps_the_mark() {
    let (disk, _) = with_flip();
    let (_storage, log) = open_with_log(&disk);
    inject(&disk, Operation::Write, "", 0, ErrorKind::StorageFull);
    notice(&log);
    assert!(starts_damaged(&disk.crash_copy()));
}

#[test]
fn a_mark_that_cannot_be_created_is_stored_later() {
    let (disk, _) = with_flip();
    let (_storage, log) = open_with_log(&disk);
    inject(
        &disk,
        Operation::Other,
        ".damaged",
        0,
        ErrorKind::StorageFull,
    );
    notice(&log);
    assert!(log.is_damaged() && marks(&disk).is_empty());
    disk.clear_faults();
    eventually("the mark is durable", || {
        !marks(&disk.crash_copy()).is_empty()
    });
}

#[test]
fn a_mark_ends_with_its_segment() {
    let ((disk, _), (_, _peer, peer)) = (with_flip(), replica(64, 3000));
    let (storage, log) = open_with_log(&disk);
    notice(&log);
    let mark = marks(&disk).pop().unwrap();
    assert!(repair_from_segments(&log, &peer, false).unwrap());
    storage.close().unwrap();
    assert!(marks(&disk).is_empty());
    // Release 0.5 replaces a segment and leaves its mark.
    let disk = disk.copy();
    disk.open(&mark, true).unwrap();
    assert!(!starts_damaged(&disk) && marks(&disk).is_empty());
}

#[test]
fn a_new_log_with_the_same_file_names_is_not_damaged() {
    let (disk, path) = with_flip();
    let (storage, log) = open_with_log(&disk);
    notice(&log);
    let mut changes = storage.damage_changes();
    assert!(has_changed(&mut changes));
    storage.delete_logs(&[group(1)]).unwrap();
    assert!(has_changed(&mut changes));
    storage.close().unwrap();
    let disk = disk.copy();
    let (storage, log) = open_with_log(&disk);
    log.set_segment_bytes(3000);
    fill_mixed(&log, 0..60);
    storage.close().unwrap();
    assert!(files(&disk).contains(&path) && !starts_damaged(&disk.copy()));
}

#[test]
fn a_segment_that_could_not_be_read_is_rewritten_only_if_its_copy_fits() {
    let (disk, storage, log) = replica(60, 3000);
    let records = read_all(&log);
    log.roll().unwrap();
    storage.close().unwrap();
    drop((storage, log));
    let (_storage, log) = open_with_log(&disk);
    disk.inject(Fault {
        operation: Operation::Read,
        path_contains: ".log",
        after: 0,
        error: ErrorKind::Other,
    });
    assert!(try_read_all(&log).is_err() && log.is_damaged());
    disk.clear_faults();

    disk.set_capacity(Some(disk.used_bytes() + 500));
    let read_bytes = disk.read_bytes();
    for _ in 0..2 {
        assert!(log.rewrite_readable_segments().is_err());
    }
    assert_eq!(disk.read_bytes(), read_bytes);
    disk.set_capacity(None);
    log.rewrite_readable_segments().unwrap();
    let (_restarted, again) = open_with_log(&disk.crash_copy());
    for log in [log, again] {
        assert!(!log.is_damaged());
        assert_eq!(read_all(&log), records);
    }
}
