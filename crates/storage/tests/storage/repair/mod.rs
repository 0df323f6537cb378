//! Segments of another replica replace damaged ones: the whole log can be read again and nothing
//! else in it changes, whenever the power fails.

mod cases;
mod marks;
mod model;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{
    DamageChanges, Disk, LastPurgedEntry, LogEntry, PartitionLog, Storage, StorageError, TermStart,
};
use chronik_types::offset::Offset;

use crate::common::*;
use proptest::prelude::*;

/// A disk after a clean shutdown, so that nothing is in memory.
fn closed(count: u64, segment_bytes: u64) -> FaultyDisk {
    let (disk, storage, log) = replica(count, segment_bytes);
    vote(&log, b"mine").unwrap();
    log.roll().unwrap();
    storage.close().unwrap();
    drop((storage, log));
    disk.crash(&mut || false)
}

fn read_entries(log: &PartitionLog) -> Result<Vec<LogEntry>, StorageError> {
    log.read_entries(log.first_index()..next_index(log), usize::MAX)
}

/// Reads each segment by itself, so that all damage is found.
fn notice(log: &PartitionLog) {
    for segment in log.segments() {
        let from = segment.base_offset.max(log.log_start_offset());
        let _ = log.read(from, segment.next_offset, usize::MAX);
        let first = segment.first_index.max(log.first_index());
        let _ = log.read_entries(first..segment.last_index + 1, usize::MAX);
    }
}

/// Repairs until no damage is known, at most as often as there may be files.
fn repair_all(log: &PartitionLog, peer: &PartitionLog, all: bool) {
    for _ in 0..1000 {
        notice(log);
        if !repair_from_segments(log, peer, all).unwrap() {
            return;
        }
    }
    panic!(
        "a repair says that it was done, and the damage stays: {:?}",
        log.damage()
    );
}

/// Everything about a log except where its bytes are stored.
#[derive(Debug, PartialEq)]
struct Facts {
    last: Option<(u64, u64)>,
    committed: Option<u64>,
    durable: Option<u64>,
    first_index: u64,
    purged: Option<LastPurgedEntry>,
    vote: Option<Bytes>,
    state: Option<(u64, Bytes)>,
    terms: Vec<TermStart>,
    offsets: (Offset, Offset),
}

fn facts(log: &PartitionLog) -> Facts {
    Facts {
        last: log.last_entry_id(),
        committed: log.committed_index(),
        durable: log.durable_index(),
        first_index: log.first_index(),
        purged: log.last_purged(),
        vote: log.vote(),
        state: log.replica_state(),
        terms: log.term_starts(),
        offsets: (log.log_start_offset(), log.log_end_offset()),
    }
}

#[derive(Debug, Clone, Copy)]
enum Damage {
    Flip(usize),
    Short,
    Gone,
}

/// Damages a file. Returns false if it is gone already, or empty.
#[must_use]
fn damage(disk: &FaultyDisk, path: &Path, damage: Damage) -> bool {
    let content = disk.content(path).filter(|content| !content.is_empty());
    let Some(mut content) = content else {
        return false;
    };
    match damage {
        Damage::Flip(at) => {
            let size = content.len();
            content[at % size] ^= 4;
        }
        Damage::Short => content.truncate(content.len() / 2),
        Damage::Gone => return Disk::remove_file(disk, path).is_ok(),
    }
    disk.set_content(path, content);
    true
}

/// The files of the first log that hold data of their own, that is, all but the indexes and marks.
fn files(disk: &FaultyDisk) -> Vec<PathBuf> {
    let paths = paths_with(disk, "/1/").into_iter();
    paths
        .filter(|path| {
            path.extension()
                .is_some_and(|it| it == "log" || it == "raft")
        })
        .collect()
}

fn has_changed(changes: &mut DamageChanges) -> bool {
    let mut context = Context::from_waker(Waker::noop());
    pin!(changes.changed()).poll(&mut context).is_ready()
}

/// Opens so many other files that those of the log are closed.
fn use_other_files(storage: &Storage) {
    for id in 3..12 {
        let log = storage.open_log(group(id)).unwrap();
        let export = log.export_files(9).unwrap();
        for segment in 0..export.manifest().segments.len() {
            for file in FILES {
                export.read_chunk(segment, file, 0, 1).unwrap();
            }
        }
    }
}
