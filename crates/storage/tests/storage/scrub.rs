//! The scrub keeps its place through kills, and needs no place to work.

use std::io::ErrorKind;
use std::time::Duration;

use chronik_faulty_disk::{FaultyDisk, Operation};
use chronik_storage::{SegmentState, Storage};

use crate::common::*;

const POSITION_FILE: &str = "scrub-place";
const LOG_COUNT: u64 = 3;
const SEGMENTS_PER_LOG: u64 = 10;
/// One batch, and its slot in the sidecar.
const SEGMENT_BYTES: u64 = 61 + 1_000 + 52;
const ROUND_BYTES: u64 = LOG_COUNT * SEGMENTS_PER_LOG * SEGMENT_BYTES;

fn filled() -> FaultyDisk {
    let disk = FaultyDisk::new();
    let storage = open(&disk);
    for id in 1..=LOG_COUNT {
        let log = storage.open_log(group(id)).unwrap();
        log.set_segment_bytes(1_100);
        for index in 0..SEGMENTS_PER_LOG {
            append(&log, vec![data(index, 1, index as i64, &[7; 1_000])]).unwrap();
            log.set_committed(index);
        }
        log.roll().unwrap();
        let is_sealed = log
            .segments()
            .into_iter()
            .map(|one| one.state == SegmentState::Sealed);
        assert_eq!(Vec::from_iter(is_sealed), [true; SEGMENTS_PER_LOG as usize]);
    }
    storage.close().unwrap();
    disk
}

fn scrubbing(disk: &FaultyDisk, bytes_per_second: Option<u64>) -> Storage {
    open_with(disk, |config| {
        config.scrub_bytes_per_second = bytes_per_second;
        config.scrub_interval = Duration::from_millis(1);
    })
}

/// How many segments an unfinished round has checked, by the Raft group and the log index in its place.
fn checked_count(disk: &FaultyDisk) -> u64 {
    let position = disk.content(&in_dir(POSITION_FILE)).unwrap();
    let number = |at: usize| u64::from_le_bytes(position[at..at + 8].try_into().unwrap());
    let is_complete = position[32] != 0;
    match is_complete {
        true => 0,
        false => number(8).saturating_sub(1) * SEGMENTS_PER_LOG + number(24),
    }
}

/// The disk after a kill in the middle of the first round, and how many segments were checked by then.
fn killed_in_a_round() -> (FaultyDisk, u64) {
    let disk = filled();
    let storage = scrubbing(&disk, Some(5 * SEGMENT_BYTES));
    let checked = || storage.stats().scrubbed_bytes / SEGMENT_BYTES;
    eventually("the second log is reached", || {
        checked() > SEGMENTS_PER_LOG + 2
    });
    let killed = disk.copy();
    let count = checked_count(&killed);
    (killed, count)
}

/// Whether the first round of a new process has read this many bytes. Later rounds read everything.
fn has_first_round_of(disk: &FaultyDisk, bytes: u64) -> bool {
    let storage = scrubbing(disk, None);
    eventually("a round completes", || storage.stats().scrub_rounds > 0);
    storage.close().unwrap();
    let stats = storage.stats();
    let later_bytes = (stats.scrub_rounds - 1) * ROUND_BYTES + checked_count(disk) * SEGMENT_BYTES;
    // The stop may have come after a segment was read, and before it was recorded.
    [bytes, bytes + SEGMENT_BYTES].contains(&(stats.scrubbed_bytes - later_bytes))
}

#[test]
fn a_round_goes_on_after_a_kill_where_it_was() {
    let (disk, count) = killed_in_a_round();
    assert!(count >= SEGMENTS_PER_LOG + 2, "{count}");
    assert!(has_first_round_of(
        &disk,
        ROUND_BYTES - count * SEGMENT_BYTES
    ));
}

#[test]
fn a_lost_or_damaged_place_begins_a_new_round() {
    let (disk, _) = killed_in_a_round();
    let (path, emptied) = (in_dir(POSITION_FILE), disk.copy());
    emptied.set_content(&path, Vec::new());
    for disk in [filled(), emptied, with_flipped_bit(&disk, &path, 8 * 8)] {
        assert!(has_first_round_of(&disk, ROUND_BYTES));
    }
}

#[test]
fn the_age_of_a_round_outlasts_a_restart() {
    let (disk, _) = killed_in_a_round();
    // With the default interval, the scrub reads nothing in its first minute.
    let storage = open_with(&disk, |config| config.scrub_bytes_per_second = None);
    eventually("the place is read", || {
        storage.stats().scrub_round_age > Duration::ZERO
    });
    assert_eq!(storage.stats().scrubbed_bytes, 0);
}

#[test]
fn the_saved_place_passes_damage_only_when_that_is_durable() {
    let disk = filled();
    let disk = with_flipped_bit(&disk, &log_files(&disk, 2)[4], 8 * 100);
    inject(
        &disk,
        Operation::Other,
        ".damaged",
        0,
        ErrorKind::StorageFull,
    );
    let storage = scrubbing(&disk, Some(20 * SEGMENT_BYTES));
    eventually("the third log is reached", || {
        storage.stats().scrubbed_bytes > 2 * SEGMENTS_PER_LOG * SEGMENT_BYTES
    });
    assert!(checked_count(&disk) <= SEGMENTS_PER_LOG + 4);
    disk.clear_faults();
    eventually("the place passes the damage", || {
        checked_count(&disk) > SEGMENTS_PER_LOG + 4
    });
    assert_eq!(open(&disk.crash_copy()).damaged_logs()[0].group, group(2));
}
