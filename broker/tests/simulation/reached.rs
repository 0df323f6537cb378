//! Counts the rare cases that the faults, clients and checks have met, to show that a check had something to judge.
//!
//! Invariant: a run has a thread of its own, so the counts are those of one run.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// All that they can meet.
pub const EVENTS: [&str; 25] = [
    "divergent tail purged",
    "copy overtaken",
    "crash after a truncation",
    "writes routed to a replaced leader",
    "successor crashed",
    "voter replaced across racks",
    "last copies moved away",
    "restart with known damage",
    "leader damaged",
    "fsync failed",
    "config changed",
    "level raised",
    "acknowledged beyond a majority",
    "batch sent again",
    "batch sent after its marker",
    "saved producers compared",
    "batch partly compacted",
    "aborted batch removed",
    "tombstone removed",
    "marker removed",
    "reader passed by retention",
    "log start unknown",
    "aborted records read from the bucket",
    "record found by time",
    "records deleted",
];

thread_local! {
    static COUNTS: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn note(event: &'static str) {
    COUNTS.with_borrow_mut(|counts| *counts.entry(event).or_default() += 1);
}

/// Only what has happened is listed.
pub fn take() -> BTreeMap<&'static str, u64> {
    COUNTS.take()
}
