//! The order in which queued records reach the WAL. Large appends take a detour, so that the small appends of other
//! logs do not wait for their fsyncs.
//!
//! ```text
//! large appends, and what follows them in their log ──> prewrite lane ──> prewrite thread ──┐
//! all other records ──────────────────────────────────────────────────> commit lane <───────┘ ──> WAL thread
//! ```
//!
//! Invariant: the records of one log keep their order, and a record of the storage itself overtakes none.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use chronik_types::id::RaftGroupId;

use super::queue::Item;

/// Most bytes that a thread takes at once, unless a single record is larger.
const GROUP_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalLane {
    Prewrite,
    Commit,
}

#[derive(Default)]
pub struct Lanes {
    items: [VecDeque<Item>; 2],
    /// For each log, how many of its records are in the prewrite lane or with the prewrite thread.
    detoured: HashMap<RaftGroupId, usize>,
}

impl Lanes {
    /// Returns the lane if it was empty, because its thread may sleep then.
    pub fn push(&mut self, item: Item) -> Option<WalLane> {
        match item.prewrite.is_some() || self.detoured.contains_key(&item.record.group()) {
            true => self.detour(item),
            false => self.push_to(WalLane::Commit, item),
        }
    }

    /// Like `push`, for a record that follows those of all logs.
    pub fn push_last(&mut self, item: Item) -> Option<WalLane> {
        match self.detoured.is_empty() {
            true => self.push_to(WalLane::Commit, item),
            false => self.detour(item),
        }
    }

    /// Takes the next records of a lane, in order. Those of the prewrite lane must come back through `prewritten`.
    pub fn take(&mut self, lane: WalLane) -> Vec<Item> {
        let items = &mut self.items[lane as usize];
        let mut group = Vec::new();
        let mut size = 0;
        while let Some(item) = items.front() {
            size += item.size_bytes();
            if !group.is_empty() && (size > GROUP_BYTES_MAX || item.in_new_file) {
                break;
            }
            group.extend(items.pop_front());
        }
        group
    }

    pub fn prewritten(&mut self, group: Vec<Item>) {
        for item in group {
            let group = item.record.group();
            let Entry::Occupied(mut count) = self.detoured.entry(group) else {
                panic!(
                    "a record of Raft group {group} leaves the prewrite lane, but none had entered it"
                );
            };
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
            self.push_to(WalLane::Commit, item);
        }
    }

    pub fn has_work(&self, lane: WalLane) -> bool {
        !self.items[lane as usize].is_empty()
    }

    pub fn is_empty(&self) -> bool {
        self.detoured.is_empty() && !self.has_work(WalLane::Commit)
    }

    fn detour(&mut self, item: Item) -> Option<WalLane> {
        *self.detoured.entry(item.record.group()).or_default() += 1;
        self.push_to(WalLane::Prewrite, item)
    }

    fn push_to(&mut self, lane: WalLane, item: Item) -> Option<WalLane> {
        let items = &mut self.items[lane as usize];
        items.push_back(item);
        (items.len() == 1).then_some(lane)
    }
}
