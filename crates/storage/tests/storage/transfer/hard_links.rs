//! A log takes the segments of another one as hard links. Neither harms the other, whatever happens to it.

use chronik_storage::{SegmentState, SegmentSummary};
use chronik_types::offset::Offset;

use super::*;

const TARGET: u64 = 9;

fn link(storage: &Storage, source: &PartitionLog) -> Result<PartitionLog, StorageError> {
    let target = storage.open_log(group(TARGET))?;
    let state = |end: Offset| Bytes::from(end.to_string());
    target.link_segments_of(source, state).map(|()| target)
}

#[test]
fn links_read_nothing_take_no_room_and_outlast_their_source() {
    let (disk, storage, source) = replica(600, 3000);
    let records = read_all(&source);
    source.roll().unwrap();
    let in_logs = || {
        let files = paths_with(&disk, "partitions").into_iter();
        files
            .map(|path| disk.content(&path).unwrap().len() as u64)
            .sum::<u64>()
    };
    let (log_bytes, used_bytes, read_bytes) = (in_logs(), disk.used_bytes(), disk.read_bytes());
    let target = link(&storage, &source).unwrap();
    assert_eq!((in_logs(), disk.read_bytes()), (2 * log_bytes, read_bytes));
    assert!(disk.used_bytes() < used_bytes + log_bytes / 4);
    let state = Bytes::from(source.log_end_offset().to_string());
    assert_eq!(target.replica_state(), Some((599, state)));

    storage.delete_logs(&[group(1)]).unwrap();
    assert_eq!(read_all(&target), records);
    let crashed = open(&disk.crash_copy());
    assert_eq!(read_all(&crashed.open_log(group(TARGET)).unwrap()), records);
}

#[test]
fn both_logs_can_grow_after_a_crash_at_any_step() {
    let mut linked_count = 0;
    for (keeps_all, was_stopped) in [(true, false), (false, false), (true, true), (false, true)] {
        for step in 0.. {
            let (disk, mut storage, mut source) = replica(60, 30_000);
            // The checkpoint then has the open segment, with all its entries.
            if was_stopped {
                storage.close().unwrap();
                drop((storage, source));
                (storage, source) = open_with_log(&disk);
            }
            let records = read_all(&source);
            disk.fail_power_after(step);
            let is_done = link(&storage, &source).is_ok();
            let has_failed = disk.create_dir_all(&in_dir("any")).is_err();
            drop((storage, source));
            let disk = disk.crash(&mut || keeps_all);
            let storage = open(&disk);
            let mut logs = [1, TARGET]
                .map(|id| storage.open_log(group(id)).unwrap())
                .to_vec();
            logs.retain(|log| log.last_entry_id().is_some());
            assert!(logs.len() > usize::from(is_done), "step {step}");
            linked_count += logs.len() - 1;
            let mut expected = Vec::new();
            for (log, count) in logs.iter().zip([20, 5]) {
                assert_eq!(read_all(log), records, "step {step}");
                let is_shared = logs.len() == 2;
                let is_open = |part: &SegmentSummary| part.state == SegmentState::Active;
                assert!(
                    !(is_shared && log.segments().iter().any(is_open)),
                    "step {step}"
                );
                fill_mixed(log, 60..60 + count);
                log.roll().unwrap();
                expected.push((log.group_id(), read_all(log)));
            }
            let again = open(&disk.crash_copy());
            for (id, records) in expected {
                assert_eq!(
                    read_all(&again.open_log(id).unwrap()),
                    records,
                    "step {step}"
                );
            }
            if !has_failed {
                break;
            }
        }
    }
    assert!(linked_count >= 4, "{linked_count}");
}

#[test]
fn a_damaged_segment_keeps_its_other_records() {
    let (disk, storage, source) = replica(60, 3000);
    let records = read_all(&source);
    source.roll().unwrap();
    storage.close().unwrap();
    let first_file = &log_files(&disk, 1)[0];
    let last_bit = 8 * disk.content(first_file).unwrap().len() - 1;
    let (storage, source) = open_with_log(&with_flipped_bit(&disk, first_file, last_bit));
    let target = link(&storage, &source).unwrap();
    let is_readable = |batch: &&Bytes| {
        let read = target.read(Offset(base_offset_of(batch)), target.log_end_offset(), 1);
        read.is_ok_and(|read| read[0] == **batch)
    };
    assert_eq!(
        records.iter().filter(is_readable).count(),
        records.len() - 1
    );
}
