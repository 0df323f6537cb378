//! Every kind of damage to every file, and how it is repaired.

use super::*;

#[test]
fn any_damaged_file_is_repaired_from_a_replica_with_other_segments() {
    let disk = closed(60, 3000);
    for peer_bytes in [3000, 1700, 1_000_000] {
        let (_, _peer, peer) = replica(64, peer_bytes);
        let paths = files(&disk);
        assert!(paths.len() > 8, "{paths:?}");
        for path in paths {
            for how in [Damage::Flip(77), Damage::Short, Damage::Gone] {
                let disk = disk.copy();
                let before = {
                    let (_storage, log) = open_with_log(&disk.copy());
                    (facts(&log), read_all(&log), entries(&log))
                };
                assert!(damage(&disk, &path, how));
                let (storage, log) = open_with_log(&disk);
                notice(&log);
                assert_eq!(log.damage().unwrap().file, path, "{how:?}");
                assert!(try_read_all(&log).is_err() || read_entries(&log).is_err());
                assert!(repair_from_segments(&log, &peer, false).unwrap());
                let check = |log: &PartitionLog| {
                    assert_eq!(log.damage(), None);
                    assert_eq!(facts(log), before.0, "{how:?} {}", path.display());
                    assert_eq!(read_all(log), before.1);
                    assert_eq!(entries(log), before.2);
                };
                check(&log);
                assert!(storage.damaged_logs().is_empty());
                assert!(!repair_from_segments(&log, &peer, false).unwrap());
                // After a power failure, and with later entries.
                let (crashed, log) = open_with_log(&disk.crash_copy());
                notice(&log);
                check(&log);
                fill_mixed(&log, 60..70);
                log.roll().unwrap();
                crashed.close().unwrap();
                assert_eq!(entries(&log).len(), 70);
                let peers = read_all(&peer);
                assert_eq!(read_all(&log)[..peers.len()], peers);
            }
        }
    }
}

#[test]
fn only_damaged_segments_are_copied_if_both_replicas_have_the_same_ones() {
    let disk = closed(60, 3000);
    let (_, _peer, peer) = replica(64, 3000);
    let third = files(&disk)[5].clone();
    let others: Vec<_> = files(&disk)
        .into_iter()
        .filter(|path| path.file_stem() != third.file_stem())
        .collect();
    assert!(damage(&disk, &third, Damage::Flip(5)));
    let (_storage, log) = open_with_log(&disk);
    notice(&log);
    assert!(repair_from_segments(&log, &peer, false).unwrap());
    let now = files(&disk);
    assert!(others.iter().all(|path| now.contains(path)), "{now:?}");
    assert!(!now.contains(&third));
    assert_eq!(now.len(), others.len() + 2);
}

#[test]
fn damaged_segments_and_those_of_another_log_are_rejected() {
    let disk = closed(60, 3000);
    let (peer_disk, storage_of_peer, peer) = replica(64, 3000);
    peer.roll().unwrap();
    storage_of_peer.close().unwrap();
    let path = files(&disk)[4].clone();
    assert!(damage(&disk, &path, Damage::Flip(50)));
    let (storage, log) = open_with_log(&disk);
    notice(&log);
    let before = (facts(&log), files(&disk));
    // The peer has the same damage.
    assert!(damage(&peer_disk, &path, Damage::Flip(50)));
    assert!(
        repair_from_segments(&log, &peer, false)
            .unwrap_err()
            .is_damage()
    );
    storage.wait_for_removals();
    assert_eq!((facts(&log), files(&disk)), before);
    // A peer that is behind, and one with another history.
    let (_, _short, short) = replica(20, 3000);
    let behind = repair_from_segments(&log, &short, false).unwrap_err();
    assert!(matches!(behind, StorageError::IndexOutOfRange { .. }));
    let (_, _other_storage, other) = new_log();
    for index in 0..64 {
        append(&other, vec![data(index, 1, index as i64, &[1; 200])]).unwrap();
        other.set_committed(index);
    }
    let refused = repair_from_segments(&log, &other, false).unwrap_err();
    assert!(
        matches!(refused, StorageError::NotRepaired { .. }),
        "{refused}"
    );
    storage.wait_for_removals();
    assert_eq!((facts(&log), files(&disk)), before);
    assert!(log.is_damaged());
}

#[test]
fn power_can_fail_at_any_step_of_a_repair() {
    let disk = closed(40, 3000);
    let (_, _peer, peer) = replica(50, 1700);
    let whole = {
        let (_storage, log) = open_with_log(&disk.copy());
        (read_all(&log), entries(&log))
    };
    let path = files(&disk)[2].clone();
    assert!(damage(&disk, &path, Damage::Flip(9)));
    let run = |disk: &FaultyDisk, moment: Option<usize>| {
        let (_storage, log) = open_with_log(disk);
        notice(&log);
        // These entries are confirmed, and only in the WAL: changes to segments must not lose them.
        fill_mixed(&log, 40..43);
        let before = disk.changing_calls();
        if let Some(moment) = moment {
            disk.fail_power_after(moment);
        }
        let repaired = repair_from_segments(&log, &peer, false);
        (repaired, disk.changing_calls() - before)
    };
    let measured = disk.copy();
    let (repaired, moments) = run(&measured, None);
    assert!(repaired.unwrap() && moments > 10, "{moments}");
    let mut seen = [0, 0];
    for moment in 0..moments + 2 {
        for keeps in [false, true] {
            let disk = disk.copy();
            let (repaired, _) = run(&disk, Some(moment));
            let disk = disk.crash(&mut || keeps);
            let (_storage, log) = open_with_log(&disk);
            notice(&log);
            assert_eq!(log.last_entry_id(), Some((42, 7)), "{moment}");
            assert_eq!(log.vote(), Some(Bytes::from_static(b"mine")));
            assert!(repaired.is_err() || !log.is_damaged(), "{moment}");
            seen[usize::from(log.is_damaged())] += 1;
            let was_damaged = log.is_damaged();
            assert_eq!(
                repair_from_segments(&log, &peer, false).unwrap(),
                was_damaged
            );
            assert!(!log.is_damaged());
            assert_eq!(read_all(&log)[..whole.0.len()], whole.0);
            assert_eq!(entries(&log)[..40], whole.1);
            assert_eq!(entries(&log).len(), 43);
        }
    }
    assert!(seen[0] > 0 && seen[1] > 0, "{seen:?}");
}

#[test]
fn a_deleted_file_damages_only_its_own_log() {
    let disk = FaultyDisk::new();
    let storage = open_without_recycling(&disk);
    let mut changes = storage.damage_changes();
    assert!(!has_changed(&mut changes));
    let log = storage.open_log(group(1)).unwrap();
    let other = storage.open_log(group(2)).unwrap();
    let (_, _peer, peer) = replica(64, 3000);
    for id in 3..12 {
        fill_mixed(&storage.open_log(group(id)).unwrap(), 0..10);
    }
    fill_mixed(&log, 0..60);
    log.roll().unwrap();
    let of_log = files(&disk);
    use_other_files(&storage);
    // The files are not fsynced yet; the next checkpoint tries to do it.
    for path in [&of_log[3], &of_log[6]] {
        Disk::remove_file(&disk, path).unwrap();
    }
    let body = vec![1; 20_000];
    eventually("the missing files are found", || {
        let index = next_index(&other);
        // Refused while memory is full.
        if append(&other, vec![data(index, 1, index as i64, &body)]).is_ok() {
            other.set_committed(index);
        }
        log.is_damaged()
    });
    let damaged = storage.damaged_logs();
    assert!(damaged.iter().all(|damage| damage.group == group(1)));
    // The notification comes a moment after the damage is recorded.
    eventually("the damage is reported", || has_changed(&mut changes));
    // The second missing file may be detected while the first is being replaced.
    repair_all(&log, &peer, false);
    assert!(!log.is_damaged() && has_changed(&mut changes));
    assert!(!has_changed(&mut changes));
    // The segment that is being written.
    fill_mixed(&log, 60..63);
    let _ = log.export_files(62).unwrap();
    let written = paths_with(&disk, "/1/").pop().unwrap();
    assert!(written.to_string_lossy().ends_with(".raft"));
    use_other_files(&storage);
    Disk::remove_file(&disk, &written).unwrap();
    fill_mixed(&log, 63..64);
    log.roll().unwrap();
    assert_eq!(log.damage().unwrap().file, written);
    assert!(repair_from_segments(&log, &peer, false).unwrap());
    storage.close().unwrap();
    drop((storage, log, other));
    let (storage, log) = open_with_log(&disk.crash(&mut || false));
    notice(&log);
    assert!(storage.damaged_logs().is_empty());
    assert_eq!(entries(&log), entries(&peer));
}

#[test]
fn damage_is_forgotten_with_deleted_segments() {
    let disk = closed(60, 3000);
    assert!(damage(&disk, &files(&disk)[0], Damage::Gone));
    let storage = open(&disk);
    let mut changes = storage.damage_changes();
    assert!(has_changed(&mut changes));
    let log = storage.open_log(group(1)).unwrap();
    assert!(log.is_damaged());
    let second = log.segments()[1];
    log.save_replica_state(59, Bytes::new());
    set_log_start(&log, second.base_offset).unwrap();
    purge(&log, second.first_index).unwrap();
    eventually("the damage is gone", || !log.is_damaged());
    assert!(has_changed(&mut changes));
    assert_eq!(log.prepare_repair_end_index(false).unwrap(), None);
}
