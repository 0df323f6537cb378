//! Damage in a compacted log. Compaction goes on past it, and a repair takes the same offsets from a replica that has
//! compacted differently: no key loses its last value, and none comes back after its tombstone.

use chronik_storage::LogCopyInstaller;

use super::*;

/// A copy of the disk on which the first batch of the segment at this offset is damaged.
pub fn flip_segment(disk: &FaultyDisk, base_offset: Offset, loses_markers: bool) -> FaultyDisk {
    let disk = disk.copy();
    for path in paths_with(&disk, &format!("/{:020}.", base_offset.0)) {
        let mut bytes = disk.content(&path).unwrap();
        match path.extension().unwrap().to_str() {
            Some("log") => bytes[30] = bytes[30].wrapping_add(1),
            Some("txnindex") if loses_markers => bytes.clear(),
            _ => continue,
        }
        disk.set_content(&path, bytes);
    }
    disk
}

/// Damages the segment that begins at this offset, opens the log again, and lets it find that.
fn with_damage(
    disk: &FaultyDisk,
    storage: Storage,
    base_offset: Offset,
) -> (FaultyDisk, Storage, PartitionLog) {
    storage.close().unwrap();
    let disk = flip_segment(disk, base_offset, false);
    let (storage, log) = open_with_log(&disk);
    assert!(try_read_all(&log).is_err());
    (disk, storage, log)
}

pub fn receive(installer: &LogCopyInstaller, peer: &PartitionLog) -> Result<(), StorageError> {
    let export = Export::of(peer, installer.manifest().clone());
    for (number, segment) in export.manifest().segments.iter().enumerate() {
        for file in FILES {
            let bytes = export.read_chunk(number, file, 0, segment.file_bytes(file) as usize)?;
            installer.write(number, file, 0, &bytes)?;
        }
    }
    Ok(())
}

/// Repairs the first damaged segment, in at most so many steps. Returns the bytes of records of each fetch.
pub fn repair_steps(
    log: &PartitionLog,
    peer: &PartitionLog,
    steps_max: usize,
) -> Result<Vec<u64>, StorageError> {
    let mut fetched = Vec::new();
    let Some(mut repair) = log.plan_range_repair(0) else {
        return Ok(fetched);
    };
    while let Some(range) = repair.next_range().filter(|_| fetched.len() < steps_max) {
        let (manifest, next_markers) = peer.describe_range(&range)?;
        let bytes = manifest.segments.iter().map(|it| it.log_bytes).sum();
        if let Some(installer) = repair.begin(manifest, next_markers)? {
            receive(&installer, peer)?;
            repair.commit(installer)?;
            fetched.push(bytes);
        }
    }
    Ok(fetched)
}

fn repair(log: &PartitionLog, peer: &PartitionLog) -> Result<Vec<u64>, StorageError> {
    repair_steps(log, peer, usize::MAX)
}

/// What a consumer has after it has read these records.
pub fn last_values(
    records: impl IntoIterator<Item = (i64, Pair)>,
) -> BTreeMap<Vec<u8>, (i64, Vec<u8>)> {
    let mut values = BTreeMap::new();
    for (offset, (key, value)) in records {
        match value {
            Some(value) => values.insert(key, (offset, value)),
            None => values.remove(&key),
        };
    }
    values
}

/// Why the log is due, at the default dirty ratio.
fn due(log: &PartitionLog, now_ms: i64) -> Option<CompactionReason> {
    let settings = CompactionSettings {
        min_cleanable_dirty_ratio: 0.5,
        ..SETTINGS
    };
    let due = log.compaction_due(&settings, log.log_end_offset(), now_ms);
    due.map(|due| due.reason)
}

fn replicas(sizes: [u64; 2]) -> [(FaultyDisk, Storage, PartitionLog); 2] {
    sizes.map(|segment_bytes| replica(0, segment_bytes))
}

/// Transactions of two producers overlap, so no segment begins or ends outside of one.
#[test]
fn only_the_damaged_segment_is_fetched_even_on_a_full_disk() {
    let [(disk, storage, log), (_, _peer_storage, peer)] = replicas([1000, 1700]);
    for log in [&log, &peer] {
        for n in 0..200 {
            transaction(log, 7 + n % 2, &format!("key-{n}"), "stays");
            write(log, &[("again", "goes")]);
            end(log, 8 - n % 2, n % 5 == 0);
        }
        end(log, 8, false);
        compact_all(log, 100);
    }
    let (expected, segments) = (shown(&log), log.segments());
    assert!(segments.len() > 20 && segments[7].is_compacted);
    storage.close().unwrap();
    let disk = flip_segment(&disk, segments[7].base_offset, false);
    let storage = open_with(&disk, |config| config.reserve_bytes = Some(1 << 20));
    let log = storage.open_log(group(1)).unwrap();
    assert!(try_read_all(&log).is_err());
    disk.set_capacity(Some(disk.used_bytes() + (1 << 18)));
    eventually("the disk is full", || log.is_disk_full());
    assert_eq!(repair(&log, &peer).unwrap(), [segments[7].size_bytes]);
    assert_eq!(shown(&open_with_log(&disk.crash_copy()).1), expected);
}

#[test]
fn compaction_goes_on_past_damage_and_keeps_tombstones_until_the_repair() {
    let [(disk, storage, log), (_, _peer_storage, peer)] = replicas([100, 100]);
    let write_both = |log: &PartitionLog, pairs: &[(&str, &str)]| {
        write(log, pairs);
        write(&peer, pairs);
    };
    write_both(&log, &[("a", "1"), ("b", "1"), ("b", "2")]);
    compact_all(&log, 100);
    compact_all(&peer, 100);
    let (disk, _storage, log) = with_damage(&disk, storage, Offset(0));
    write_both(&log, &[("a", ""), ("c", "1")]);
    (0..50).for_each(|_| write_both(&log, &[("c", "2")]));
    roll_and_purge(&log);
    assert_eq!(due(&log, 100), Some(CompactionReason::DirtyRatio));
    assert_eq!(compact_at(&log, 100).records_removed, 50);
    assert_eq!(due(&log, 5000), None);
    assert_eq!(compact_at(&log, 5000).records_removed, 0);
    // Even after a restart, the peer need not have compacted as far.
    let (_storage, log) = open_with_log(&disk.copy());
    log.set_committed(next_index(&log) - 1);
    repair(&log, &peer).unwrap();
    assert_eq!(shown(&log), ["0:a=1", "2:b=2", "3:a=-", "54:c=2"]);
    compact_at(&log, 6000);
    compact_at(&log, 8000);
    assert_eq!(shown(&log), ["2:b=2", "54:c=2"]);
}

/// The peer has removed a tombstone that this replica can no longer read.
#[test]
fn segments_before_one_that_was_never_compacted_are_replaced_one_by_one() {
    let [(disk, storage, log), (_, _peer_storage, peer)] = replicas([100, 1000]);
    for log in [&log, &peer] {
        for pairs in [[("a", "1"), ("b", "1")], [("c", "1"), ("d", "1")]] {
            write(log, &pairs);
            compact_all(log, 100);
        }
        write(log, &[("a", ""), ("e", "1")]);
        roll_and_purge(log);
    }
    compact_at(&peer, 100);
    compact_at(&peer, 5000);
    let (_, _storage, log) = with_damage(&disk, storage, Offset(4));
    assert_eq!(repair(&log, &peer).unwrap().len(), 3);
    assert_eq!(shown(&log), ["1:b=1", "2:c=1", "3:d=1", "5:e=1"]);
}

#[test]
fn a_replica_that_has_compacted_less_is_refused_and_compacts() {
    let [(disk, storage, log), (_, _peer_storage, peer)] = replicas([100, 100]);
    for log in [&log, &peer] {
        write(log, &[("a", "1"), ("b", "1"), ("b", "2")]);
        compact_all(log, 100);
        write(log, &[("a", ""), ("c", "1")]);
    }
    compact_all(&log, 100);
    compact_at(&log, 5000);
    assert_eq!(shown(&log), ["2:b=2", "4:c=1"]);
    let (_, _storage, log) = with_damage(&disk, storage, Offset(0));
    assert_eq!(due(&peer, 100), None);
    let refused = repair(&log, &peer);
    assert!(
        matches!(refused, Err(StorageError::NotRepaired { .. })),
        "{refused:?}"
    );
    assert_eq!(due(&peer, 100), Some(CompactionReason::Repair));
    compact_all(&peer, 100);
    assert_eq!(due(&peer, 100), None);
    repair(&log, &peer).unwrap();
    assert_eq!(shown(&log), ["2:b=2", "4:c=1"]);
}

#[test]
fn a_description_that_does_not_name_its_compacted_files_is_refused() {
    let [(disk, storage, log), (_, _peer_storage, peer)] = replicas([100, 100]);
    for log in [&log, &peer] {
        write(log, &[("a", "1"), ("b", "1"), ("b", "2")]);
        compact_all(log, 100);
    }
    let (_, _storage, log) = with_damage(&disk, storage, Offset(0));
    let mut planned = log.plan_range_repair(0).unwrap();
    let (mut manifest, next_markers) = peer.describe_range(&planned.next_range().unwrap()).unwrap();
    for segment in &mut manifest.segments {
        segment.compacted_file = None;
    }
    let refused = planned.begin(manifest, next_markers).map(drop);
    assert!(
        matches!(refused, Err(StorageError::NotRepaired { .. })),
        "{refused:?}"
    );
    repair(&log, &peer).unwrap();
}

/// The damaged replica has removed the transaction's marker, which the other one's tombstone would need.
#[test]
fn a_range_grows_until_it_has_the_markers_that_its_records_need() {
    let [(disk, storage, log), (_, _peer_storage, peer)] = replicas([200, 200]);
    for log in [&log, &peer] {
        write(log, &[("b", "1"), ("b", "2")]);
        transaction(log, 7, "a", "");
        log.roll().unwrap();
        write(log, &[("c", &"1".repeat(100))]);
        log.roll().unwrap();
        end(log, 7, false);
        write(log, &[("d", "1")]);
        compact_all(log, 100);
    }
    for now_ms in [5000, 10_000, 15_000] {
        compact_at(&log, now_ms);
    }
    assert_eq!((markers(&log), markers(&peer)), (0, 1));
    let (_, _storage, log) = with_damage(&disk, storage, Offset(0));
    assert_eq!(repair(&log, &peer).unwrap().len(), 2);
    assert_eq!((shown(&log), markers(&log)), (shown(&peer), 1));
}
