//! The order in which queued records reach the WAL. Large appends take a detour, so that the small appends of other
//! logs do not wait for their fsyncs.
//!
//! ```text
//! large appends, and what follows them in their log ─> prewrite stage ──> prewrite threads ──┐
//! all other records ─────────────────────────────────────────────────> commit stage <────────┘ ──> WAL thread
//! ```
//!
//! Invariant: the records of one log keep their order, and a record of the storage itself overtakes none.

use std::collections::{HashMap, HashSet, VecDeque};

use chronik_types::id::RaftGroupId;

use super::commit_queue::{GROUP_BYTES_MAX, GroupCommitQueue};
use super::queue::QueuedWalRecord;
use super::sync_gate::BATCH_BYTES;

/// Prewrites in progress may have so many write windows, or two batches: one is written while the other is synced.
const PREWRITE_WINDOWS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WalStage {
    Prewrite,
    Commit,
}

#[derive(Default)]
pub struct WalPipeline {
    commit: GroupCommitQueue,
    /// The prewrite stage. A log stays in it while a thread has some of its records.
    prewrite_queues: HashMap<RaftGroupId, LogPrewriteQueue>,
    /// The logs in the prewrite stage that no thread has, oldest first.
    waiting: VecDeque<RaftGroupId>,
    /// The sum of all `taken_bytes`.
    prewriting_bytes: usize,
    /// A record of the storage that waits until the prewrite stage is empty, and the records that may not overtake it.
    /// Each comes with whether it is the storage's.
    held: Vec<(QueuedWalRecord, bool)>,
    held_logs: HashSet<RaftGroupId>,
    /// The size of the disk's write window.
    pub window_bytes: usize,
}

#[derive(Default)]
struct LogPrewriteQueue {
    items: VecDeque<QueuedWalRecord>,
    taken_bytes: usize,
}

impl WalPipeline {
    /// Returns the stage whose threads have work now and may have to be woken.
    pub fn push(&mut self, item: QueuedWalRecord) -> Option<WalStage> {
        let group = item.record.group();
        let needs_prewrite_stage =
            item.prewrite.is_some() || self.prewrite_queues.contains_key(&group);
        if !self.held.is_empty() && (needs_prewrite_stage || self.held_logs.contains(&group)) {
            return self.hold_back(item, false);
        }
        if !needs_prewrite_stage {
            return self.commit.push(item).then_some(WalStage::Commit);
        }
        let is_new = !self.prewrite_queues.contains_key(&group);
        self.prewrite_queues
            .entry(group)
            .or_default()
            .items
            .push_back(item);
        self.waiting.extend(is_new.then_some(group));
        is_new.then_some(WalStage::Prewrite)
    }

    /// Like `push`, for a record that follows those of all logs.
    pub fn push_without_overtaking(&mut self, item: QueuedWalRecord) -> Option<WalStage> {
        match self.prewrite_queues.is_empty() {
            true => self
                .commit
                .push_without_overtaking(item)
                .then_some(WalStage::Commit),
            false => self.hold_back(item, true),
        }
    }

    /// Takes the next records of a stage, in order. Those of the prewrite stage are of one log, and must come back
    /// through `complete_prewrite`.
    pub fn take(&mut self, stage: WalStage) -> Vec<QueuedWalRecord> {
        if stage == WalStage::Commit {
            return self.commit.take_frame(self.window_bytes);
        }
        let may_begin = self.has_work(stage);
        let Some(group) = self.waiting.pop_front_if(|_| may_begin) else {
            return Vec::new();
        };
        let LogPrewriteQueue { items, taken_bytes } = self.prewrite_queue_mut(group);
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

    pub fn complete_prewrite(&mut self, group: RaftGroupId, items: Vec<QueuedWalRecord>) {
        let queue = self.prewrite_queue_mut(group);
        let (taken_bytes, is_done) = (
            std::mem::take(&mut queue.taken_bytes),
            queue.items.is_empty(),
        );
        self.prewriting_bytes -= taken_bytes;
        match is_done {
            true => drop(self.prewrite_queues.remove(&group)),
            false => self.waiting.push_back(group),
        }
        for item in items {
            self.commit.push(item);
        }
        if self.prewrite_queues.is_empty() {
            self.held_logs.clear();
            for (item, is_last) in std::mem::take(&mut self.held) {
                match is_last {
                    true => self.push_without_overtaking(item),
                    false => self.push(item),
                };
            }
        }
    }

    pub fn has_work(&self, stage: WalStage) -> bool {
        let prewriting_max = (PREWRITE_WINDOWS * self.window_bytes).max(2 * BATCH_BYTES);
        match stage {
            WalStage::Prewrite => {
                !self.waiting.is_empty() && self.prewriting_bytes <= prewriting_max
            }
            WalStage::Commit => !self.commit.is_empty(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.prewrite_queues.is_empty() && self.commit.is_empty()
    }

    fn prewrite_queue_mut(&mut self, group: RaftGroupId) -> &mut LogPrewriteQueue {
        let queue = self.prewrite_queues.get_mut(&group);
        queue.unwrap_or_else(|| panic!("Raft group {group} has not entered the prewrite stage"))
    }

    fn hold_back(&mut self, item: QueuedWalRecord, is_last: bool) -> Option<WalStage> {
        self.held_logs.insert(item.record.group());
        self.held.push((item, is_last));
        None
    }
}
