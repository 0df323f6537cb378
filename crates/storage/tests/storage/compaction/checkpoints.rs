//! A compaction records the segments of its own log, and leaves the checkpoint of all logs alone.

use super::*;

/// The WAL is never recycled, so that only compactions ask for checkpoints.
fn start(disk: &FaultyDisk) -> Storage {
    let config = StorageConfig {
        wal_file_size_bytes: 8192,
        wal_files_max: 100,
        segment_bytes: 1 << 20,
        ..small_config()
    };
    Storage::open(config, Arc::new(disk.clone())).unwrap()
}

/// Overwrites one key and compacts, with an uncommitted entry behind the segments. `confirmed` follows the key's value.
fn round(log: &PartitionLog, confirmed: &mut usize) -> Result<(), StorageError> {
    let mut next = || -> Result<u64, StorageError> {
        let (index, base_offset) = (next_index(log), log.log_end_offset());
        let pairs = [pair("key", &format!("{}", *confirmed + 1))];
        let payload = LogEntryPayload::Batches {
            bytes: keyed(base_offset.0, 10, 0, -1, &pairs),
            base_offset,
            next_offset: base_offset.plus(1),
        };
        append(
            log,
            vec![LogEntry {
                index,
                term: 1,
                payload,
            }],
        )?;
        *confirmed += 1;
        Ok(index)
    };
    next()?;
    let committed = next()?;
    next()?;
    log.set_committed(committed);
    log.roll()?;
    log.save_replica_state(committed, Bytes::new());
    purge(log, committed)?;
    let request = request_at(log, 0, MAP_BYTES);
    log.compact(&request, &mut |_| ControlFlow::Continue(()))
        .map(drop)
}

/// Each record has its offset plus one as its value.
fn assert_whole(storage: &Storage, confirmed: usize) -> usize {
    assert!(
        storage.damaged_logs().is_empty(),
        "{:?}",
        storage.damaged_logs()
    );
    let log = storage.open_log(group(1)).unwrap();
    let end = log.log_end_offset().0 as usize;
    assert!(
        (confirmed..=confirmed + 1).contains(&end),
        "{end}, {confirmed}"
    );
    let found = records(&log).unwrap();
    assert_eq!(found.last().map_or(0, |(offset, _)| offset + 1), end as i64);
    for (offset, found) in found {
        assert_eq!(found, pair("key", &format!("{}", offset + 1)));
    }
    end
}

#[test]
fn compactions_need_no_checkpoint() {
    let disk = FaultyDisk::new();
    let storage = start(&disk);
    let (log, mut confirmed) = (storage.open_log(group(1)).unwrap(), 0);
    (0..15).for_each(|_| round(&log, &mut confirmed).unwrap());
    assert_eq!(storage.stats().checkpoints, 0);
    let before = shown(&log);
    assert_eq!(before, ["43:key=44", "44:key=45"]);

    let storage = start(&lose_power(&disk, 1));
    assert_whole(&storage, confirmed);
    assert_eq!(shown(&storage.open_log(group(1)).unwrap()), before);
}

#[test]
fn power_can_fail_at_every_step_between_two_checkpoints() {
    for step in 0.. {
        let disk = FaultyDisk::new();
        let storage = start(&disk);
        let (log, mut confirmed) = (storage.open_log(group(1)).unwrap(), 0);
        disk.fail_power_after(step);
        let is_done = (0..3).all(|_| round(&log, &mut confirmed).is_ok());
        let disk = lose_power(&disk, step as u64);

        // The second start has a checkpoint that is newer than the first records of segments.
        let storage = start(&disk);
        confirmed = assert_whole(&storage, confirmed);
        let log = storage.open_log(group(1)).unwrap();
        (0..2).for_each(|_| round(&log, &mut confirmed).unwrap());
        assert_whole(&start(&lose_power(&disk, step as u64)), confirmed);
        if is_done {
            assert!(step > 30, "{step}");
            break;
        }
    }
}

#[test]
fn a_deleted_log_that_was_purged_but_never_flushed_has_no_durable_entry() {
    let storage = start(&FaultyDisk::new());
    let log = storage.open_log(group(1)).unwrap();
    let payload = LogEntryPayload::Batches {
        bytes: keyed(0, 10, 0, -1, &[pair("key", "1")]),
        base_offset: Offset(0),
        next_offset: Offset(1),
    };
    append(
        &log,
        vec![LogEntry {
            index: 0,
            term: 1,
            payload,
        }],
    )
    .unwrap();
    log.set_committed(0);
    log.save_replica_state(0, Bytes::new());
    purge(&log, 0).unwrap();
    storage.delete_logs(&[group(1)]).unwrap();
    assert_eq!(log.durable_index(), None);
}
