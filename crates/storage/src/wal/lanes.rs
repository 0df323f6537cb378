//! The order in which queued records reach the WAL. Large appends take a detour, so that the small appends of other
//! logs do not wait for their fsyncs.
//!
//! ```text
//! large appends, and what follows them in their log ──> prewrite lane ──> prewrite threads ──┐
//! all other records ──────────────────────────────────────────────────> commit lane <────────┘ ──> WAL thread
//! ```
//!
//! Invariant: the records of one log keep their order, and a record of the storage itself overtakes none.

use std::collections::{HashMap, HashSet, VecDeque};

use chronik_types::id::RaftGroupId;

use super::commit_lane::{CommitLane, GROUP_BYTES_MAX};
use super::queue::Item;
use super::sync_gate::BATCH_BYTES;

/// Prewrites in progress may have so many write windows, or two batches: one is written while the other is synced.
const PREWRITE_WINDOWS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalLane {
    Prewrite,
    Commit,
}

#[derive(Default)]
pub struct Lanes {
    commit: CommitLane,
    /// The prewrite lane. A log stays in it while a thread has some of its records.
    detoured: HashMap<RaftGroupId, Detour>,
    /// The logs in the prewrite lane that no thread has, oldest first.
    waiting: VecDeque<RaftGroupId>,
    /// The sum of all `taken_bytes`.
    prewriting_bytes: usize,
    /// A record of the storage that waits until the prewrite lane is empty, and the records that may not overtake it.
    /// Each comes with whether it is the storage's.
    held: Vec<(Item, bool)>,
    held_logs: HashSet<RaftGroupId>,
    /// The size of the disk's write window.
    pub window_bytes: usize,
}

#[derive(Default)]
struct Detour {
    items: VecDeque<Item>,
    taken_bytes: usize,
}

impl Lanes {
    /// Returns the lane whose threads may sleep, and have work now.
    pub fn push(&mut self, item: Item) -> Option<WalLane> {
        let group = item.record.group();
        let is_detoured = item.prewrite.is_some() || self.detoured.contains_key(&group);
        if !self.held.is_empty() && (is_detoured || self.held_logs.contains(&group)) {
            return self.hold(item, false);
        }
        if !is_detoured {
            return self.commit.push(item).then_some(WalLane::Commit);
        }
        let is_new = !self.detoured.contains_key(&group);
        self.detoured
            .entry(group)
            .or_default()
            .items
            .push_back(item);
        self.waiting.extend(is_new.then_some(group));
        is_new.then_some(WalLane::Prewrite)
    }

    /// Like `push`, for a record that follows those of all logs.
    pub fn push_last(&mut self, item: Item) -> Option<WalLane> {
        match self.detoured.is_empty() {
            true => self.commit.push_last(item).then_some(WalLane::Commit),
            false => self.hold(item, true),
        }
    }

    /// Takes the next records of a lane, in order. Those of the prewrite lane are of one log, and must come back
    /// through `prewritten`.
    pub fn take(&mut self, lane: WalLane) -> Vec<Item> {
        if lane == WalLane::Commit {
            return self.commit.take(self.window_bytes);
        }
        let may_begin = self.has_work(lane);
        let Some(group) = self.waiting.pop_front_if(|_| may_begin) else {
            return Vec::new();
        };
        let Detour { items, taken_bytes } = self.detour_of(group);
        let mut taken = Vec::new();
        while let Some(item) = items.pop_front_if(|it| {
            taken.is_empty() || *taken_bytes + it.size_bytes() <= GROUP_BYTES_MAX
        }) {
            *taken_bytes += item.size_bytes();
            taken.push(item);
        }
        self.prewriting_bytes += *taken_bytes;
        taken
    }

    pub fn prewritten(&mut self, group: RaftGroupId, items: Vec<Item>) {
        let detour = self.detour_of(group);
        let (taken_bytes, is_done) = (
            std::mem::take(&mut detour.taken_bytes),
            detour.items.is_empty(),
        );
        self.prewriting_bytes -= taken_bytes;
        match is_done {
            true => drop(self.detoured.remove(&group)),
            false => self.waiting.push_back(group),
        }
        for item in items {
            self.commit.push(item);
        }
        if self.detoured.is_empty() {
            self.held_logs.clear();
            for (item, is_last) in std::mem::take(&mut self.held) {
                match is_last {
                    true => self.push_last(item),
                    false => self.push(item),
                };
            }
        }
    }

    pub fn has_work(&self, lane: WalLane) -> bool {
        let prewriting_max = (PREWRITE_WINDOWS * self.window_bytes).max(2 * BATCH_BYTES);
        match lane {
            WalLane::Prewrite => {
                !self.waiting.is_empty() && self.prewriting_bytes <= prewriting_max
            }
            WalLane::Commit => !self.commit.is_empty(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.detoured.is_empty() && self.commit.is_empty()
    }

    fn detour_of(&mut self, group: RaftGroupId) -> &mut Detour {
        let detour = self.detoured.get_mut(&group);
        detour.unwrap_or_else(|| panic!("Raft group {group} has not entered the prewrite lane"))
    }

    fn hold(&mut self, item: Item, is_last: bool) -> Option<WalLane> {
        self.held_logs.insert(item.record.group());
        self.held.push((item, is_last));
        None
    }
}
