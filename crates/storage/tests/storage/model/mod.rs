//! Compares the storage with a simple model, over random operations, power failures at every step, full
//! disks, and restarts. Confirmed data must be there, in order; data that comes back must have been written.

mod world;

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_faulty_disk::FaultyDisk;
use chronik_storage::{
    LogCopyInstaller, LogEntry, LogEntryPayload, PartitionLog, SegmentState, Storage, StorageError,
    StorageOpenError,
};
use chronik_types::offset::Offset;
use chronik_types::record_batch::batch_headers as batches_in;

use crate::common::*;
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum Op {
    /// Entries of these kinds and sizes, appended together.
    Append(u64, Vec<(u8, u16)>),
    /// Removes entries from the end, but no committed ones.
    Truncate(u64, u8),
    Vote(u64, u8),
    /// Up to this many entries before the end.
    Commit(u64, u8),
    ReplicaState(u64),
    /// Up to this many entries before the last committed one.
    Purge(u64, u8),
    /// This many offsets before the end of what is committed.
    LogStart(u64, u8),
    Roll(u64),
    /// Sets the size of segments, and the time that they may cover. Larger ones take more prewrites.
    SegmentBytes(u64, u8),
    /// Replaces the second log's content by that of the first, up to this many entries before the
    /// last committed one.
    Copy(u64, u64, u8),
    Delete(u64),
    /// Checkpoints hang in their fsyncs, until a crash or an operation that waits for them.
    StallCheckpoints,
    Wait,
    Close,
    Crash(u64),
    /// From the given write on, this kind of file finds no room on the disk.
    Full(u8, u8),
    Room,
}

/// Everything that was appended and not truncated, and what of it is hidden.
#[derive(Debug, Clone, Default)]
struct State {
    entries: Vec<LogEntry>,
    vote: Option<Bytes>,
    purged: Option<u64>,
    log_start: i64,
}

impl State {
    fn visible(&self) -> &[LogEntry] {
        let is_hidden = |entry: &LogEntry| Some(entry.index) <= self.purged;
        &self.entries[self.entries.partition_point(is_hidden)..]
    }

    /// The batches that hold offsets from the log start on.
    fn batches(&self) -> Vec<Bytes> {
        let mut out = Vec::new();
        for entry in &self.entries {
            if let LogEntryPayload::Batches { bytes, .. } = &entry.payload {
                for (at, header) in batches_in(bytes).map(Result::unwrap) {
                    if header.next_offset().0 > self.log_start {
                        out.push(bytes.slice(at..at + header.size_bytes()));
                    }
                }
            }
        }
        out
    }

    fn end_of(&self, index: u64) -> i64 {
        let below = self.entries.iter().filter(|entry| entry.index <= index);
        let offsets = below.filter_map(|entry| match &entry.payload {
            LogEntryPayload::Batches { next_offset, .. } => Some(next_offset.0),
            _ => None,
        });
        offsets.max().unwrap_or(0)
    }
}

/// The states that a log may have after a crash: the last confirmed one, and all later ones.
#[derive(Default)]
struct Model {
    states: Vec<State>,
    /// Number of the first of `states`.
    base: usize,
    committed: Option<u64>,
    term: u64,
}

impl Model {
    fn last(&self) -> State {
        self.states.last().cloned().unwrap_or_default()
    }

    fn push(&mut self, state: State) -> usize {
        if self.states.is_empty() {
            self.states.push(Default::default());
        }
        self.states.push(state);
        self.base + self.states.len() - 1
    }

    fn confirm(&mut self, number: usize) {
        if number > self.base {
            self.states.drain(..number - self.base);
            self.base = number;
        }
    }
}

struct World {
    disk: FaultyDisk,
    storage: Option<Storage>,
    models: BTreeMap<u64, Model>,
    pending: Vec<(u64, usize, DurableReceiver)>,
    next_vote: u64,
    /// Before the last crash.
    earlier_direct_bytes: u64,
}

fn op() -> impl Strategy<Value = Op> {
    let group = 1u64..4;
    prop_oneof![
        10 => (group.clone(), proptest::collection::vec((0u8..12, any::<u16>()), 1..5))
            .prop_map(|(group, kinds)| Op::Append(group, kinds)),
        2 => (group.clone(), any::<u8>()).prop_map(|(group, back)| Op::Truncate(group, back)),
        2 => (group.clone(), any::<u8>()).prop_map(|(group, size)| Op::Vote(group, size)),
        6 => (group.clone(), any::<u8>()).prop_map(|(group, back)| Op::Commit(group, back)),
        1 => group.clone().prop_map(Op::ReplicaState),
        2 => (group.clone(), any::<u8>()).prop_map(|(group, back)| Op::Purge(group, back)),
        2 => (group.clone(), any::<u8>()).prop_map(|(group, back)| Op::LogStart(group, back)),
        1 => group.clone().prop_map(Op::Roll),
        2 => (group.clone(), any::<u8>()).prop_map(|(group, size)| Op::SegmentBytes(group, size)),
        2 => (group.clone(), group.clone(), any::<u8>())
            .prop_map(|(from, to, back)| Op::Copy(from, to, back)),
        1 => group.prop_map(Op::Delete),
        3 => Just(Op::StallCheckpoints),
        4 => Just(Op::Wait),
        1 => Just(Op::Close),
        2 => any::<u64>().prop_map(Op::Crash),
    ]
}

fn op_or_full_disk() -> impl Strategy<Value = Op> {
    prop_oneof![
        12 => op(),
        1 => (any::<u8>(), any::<u8>()).prop_map(|(file, after)| Op::Full(file, after)),
        1 => Just(Op::Room),
    ]
}

fn run_cases(cases: u32, op: impl Strategy<Value = Op>) {
    let config = ProptestConfig {
        cases,
        max_shrink_iters: 200,
        failure_persistence: None,
        ..Default::default()
    };
    let with_direct_writes = Cell::new(0);
    proptest!(config, |(ops in proptest::collection::vec(op, 1..150), last in any::<u64>())| {
        let mut world = World::new(FaultyDisk::new());
        ops.iter().for_each(|op| world.apply(op));
        world.crash(last);
        world.apply(&Op::Close);
        with_direct_writes.update(|count| count + u32::from(world.direct_bytes() > 0));
    });
    let count = with_direct_writes.get();
    assert!(count > cases / 4, "{count} of {cases} cases wrote directly");
}

#[test]
fn confirmed_data_survives_and_no_data_is_invented() {
    run_cases(300, op());
}

#[test]
fn a_full_disk_loses_nothing_and_leaves_nothing_behind() {
    run_cases(100, op_or_full_disk());
}

/// A fixed sequence that appends, truncates, votes, commits, flushes, rolls, recycles, deletes and closes.
fn script(seed: u64) -> Vec<Op> {
    let mut random = Random(seed * 77 + 13);
    let mut ops = vec![Op::SegmentBytes(1, 2)];
    for step in 0..60 {
        let group = 1 + random.next() % 2;
        let kinds = (0..1 + random.next() % 3).map(|_| {
            let number = random.next();
            ((number % 12) as u8, (number >> 8) as u16)
        });
        if step % 12 == 6 {
            ops.push(Op::StallCheckpoints);
        }
        ops.push(Op::Append(group, kinds.collect()));
        match random.next() % 15 {
            0 => ops.push(Op::Truncate(group, 2)),
            1 => ops.push(Op::Vote(group, 20)),
            2 => ops.push(Op::ReplicaState(group)),
            3 if step > 20 => ops.push(Op::Delete(group)),
            4 if step > 30 => ops.push(Op::Close),
            5 | 6 => ops.push(Op::Wait),
            7 => ops.push(Op::Purge(group, (random.next() % 4) as u8)),
            8 => ops.push(Op::LogStart(group, (random.next() % 5) as u8)),
            9 => ops.push(Op::Roll(group)),
            10 => ops.push(Op::Copy(group, 3 - group, (random.next() % 3) as u8)),
            _ => ops.push(Op::Commit(group, (random.next() % 3) as u8)),
        }
    }
    ops.push(Op::Close);
    ops
}

#[test]
fn the_logs_of_the_model_take_prewrites_that_no_checkpoint_names() {
    let mut world = World::new(FaultyDisk::new());
    for size in [0, 800] {
        world.apply(&Op::Append(1, vec![(5, size)]));
        world.apply(&Op::Wait);
    }
    let stats = world.storage.as_ref().unwrap().stats();
    assert!(stats.prewritten_bytes > 0 && stats.checkpoints == 0);
}

#[test]
fn power_can_fail_at_every_step() {
    let (mut failures, mut torn_blocks) = (0, 0);
    for seed in 0..3 {
        let ops = script(seed);
        let mut whole = World::new(FaultyDisk::new());
        ops.iter().for_each(|op| whole.apply(op));
        let calls = whole.disk.changing_calls();
        assert!(calls > 100, "{calls}");
        assert!(whole.direct_bytes() > 0);
        // The flusher runs at the same time, so a step may come a little earlier or later.
        for step in 0..calls + 5 {
            let disk = FaultyDisk::new();
            disk.fail_power_after(step);
            let mut world = World::new(disk);
            ops.iter().for_each(|op| world.apply(op));
            failures += 1;
            world.crash(seed * 1000 + step as u64);
            torn_blocks += world.disk.torn_blocks();
            // The power fails again, right after recovery; then everything must still work.
            world.crash(step as u64);
            world.apply(&Op::Append(1, vec![(5, 100)]));
            world.apply(&Op::Close);
        }
    }
    assert!(failures > 300);
    assert!(torn_blocks > 0);
}
