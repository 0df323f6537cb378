//! A log is compacted while a copy that is to replace it is unfinished.

use super::*;

/// The compaction takes a later generation, so the copy's segments look like those that have left the log.
#[test]
fn a_start_that_removes_one_file_of_a_copied_segment_keeps_the_others() {
    let (_, _from, source) = replica(60, 3000);
    let export = source.export(59).unwrap();
    let (disk, storage, log) = new_log();
    write(&log, &[("a", "1")]);
    write(&log, &[("a", "2")]);
    let installer = receive_all(&storage, group(1), &export);
    assert_eq!(compact_all(&log, 0).records_removed, 1);
    let killed = disk.copy();
    drop((installer, log, storage));
    let [records, sidecar] = ["1.log", "1.raft"].map(|ending| {
        let paths = paths_with(&killed, &format!("/{:020}.{ending}", 0));
        paths.into_iter().next().expect(ending)
    });
    let received = killed.content(&records).unwrap();
    // A file that is longer than its description says is of no use.
    let mut too_long = killed.content(&sidecar).unwrap();
    too_long.push(0);
    killed.set_content(&sidecar, too_long);

    let storage = open(&killed);
    storage.wait_for_removals();
    assert_eq!(storage.unfinished_copies(), [group(1)]);
    assert_eq!(killed.content(&sidecar), None);
    assert_eq!(killed.content(&records), Some(received));
    let installer = receive_all(&storage, group(1), &export);
    installer.commit(Bytes::new()).unwrap();
    let copy = storage.open_log(group(1)).unwrap();
    assert_eq!(read_all(&copy), read_all(&source));
}
