//! Decides which of the logs that are due is compacted next. No I/O.
//!
//! Invariant: two compactions run side by side only if they are of different topics, and a third only if it is much
//! smaller than the others. A much smaller log may also run beside one of its own topic. So neither one topic nor large
//! logs take all slots.

use std::collections::{HashSet, VecDeque};

use chronik_types::id::{RaftGroupId, TopicId};

/// Compactions at the same time. Each has an equal part of the memory for keys.
pub const COMPACTIONS_MAX: usize = 3;
/// A log is much smaller than one of more than so many times its size.
const SIZE_FACTOR: u64 = 8;

/// A log that is due for compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionCandidate {
    pub group: RaftGroupId,
    pub topic: TopicId,
    /// The size of its sealed segments.
    pub size_bytes: u64,
}

/// Belongs to the task that starts the compactions.
#[derive(Debug, Default)]
pub struct CompactionQueue {
    waiting: VecDeque<CompactionCandidate>,
    running: Vec<CompactionCandidate>,
    /// The groups that wait or run.
    groups: HashSet<RaftGroupId>,
}

impl CompactionQueue {
    pub fn add(&mut self, log: CompactionCandidate) {
        if self.groups.insert(log.group) {
            self.waiting.push_back(log);
        }
    }

    /// The first waiting log that may begin. It counts as running until `finish`.
    pub fn start_next(&mut self) -> Option<RaftGroupId> {
        if self.running.len() == COMPACTIONS_MAX {
            return None;
        }
        let at = self.waiting.iter().position(|log| self.may_start(log))?;
        let log = self.waiting.remove(at)?;
        // Topics take turns. A log that was passed over keeps its place, so that smaller ones cannot push it back.
        let is_of_topic = |other: &CompactionCandidate| other.topic == log.topic;
        if !self.waiting.range(..at).any(is_of_topic) {
            self.waiting.make_contiguous().sort_by_key(is_of_topic);
        }
        self.running.push(log);
        Some(log.group)
    }

    pub fn finish(&mut self, group: RaftGroupId) {
        self.running.retain(|log| log.group != group);
        self.groups.remove(&group);
    }

    fn may_start(&self, log: &CompactionCandidate) -> bool {
        let is_last_slot = self.running.len() + 1 == COMPACTIONS_MAX;
        self.running.iter().all(|other| {
            let is_much_smaller = log.size_bytes.saturating_mul(SIZE_FACTOR) < other.size_bytes;
            is_much_smaller || (other.topic != log.topic && !is_last_slot)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use uuid::Uuid;

    use super::*;

    /// The tens of a group are its topic.
    fn add(queue: &mut CompactionQueue, groups: &[u64], size_bytes: u64) {
        for group in groups {
            queue.add(CompactionCandidate {
                group: RaftGroupId(*group),
                topic: TopicId(Uuid::from_u128((group / 10).into())),
                size_bytes,
            });
        }
    }

    fn begun(queue: &mut CompactionQueue) -> Vec<u64> {
        from_fn(|| queue.start_next())
            .map(|group| group.0)
            .collect()
    }

    fn after(queue: &mut CompactionQueue, ended: u64) -> Vec<u64> {
        queue.finish(RaftGroupId(ended));
        begun(queue)
    }

    #[test]
    fn neither_one_topic_nor_large_logs_take_all_places() {
        let queue = &mut CompactionQueue::default();
        add(queue, &[10, 11, 12, 10], 1000);
        assert_eq!(begun(queue), [10]);
        add(queue, &[20, 30], 5000);
        assert_eq!(begun(queue), [20]);
        add(queue, &[13, 40, 10], 100);
        assert_eq!(begun(queue), [13]);
        assert_eq!(after(queue, 13), [40]);
        assert_eq!(after(queue, 40), [0; 0]);
    }

    #[test]
    fn topics_take_turns() {
        let queue = &mut CompactionQueue::default();
        add(queue, &[10, 11, 12, 20, 21, 22, 30, 31], 1000);
        assert_eq!(begun(queue), [10, 20]);
        for (ended, next) in [(10, 30), (20, 11), (30, 21), (11, 31), (21, 12), (31, 22)] {
            assert_eq!(after(queue, ended), [next]);
        }
    }

    #[test]
    fn small_logs_that_are_always_due_do_not_keep_a_large_one_waiting() {
        let queue = &mut CompactionQueue::default();
        add(queue, &[10, 20], 1000);
        add(queue, &[11, 12, 21], 1);
        add(queue, &[13], 1000);
        let mut running = VecDeque::from(begun(queue));
        let mut turns = 0;
        while !running.contains(&13) {
            let ended = running.pop_front().unwrap();
            running.extend(after(queue, ended));
            add(queue, &[ended], 1);
            turns += 1;
            assert!(turns < 10, "{queue:?}");
        }
    }
}
