//! The partitions of one fetch session. A fetch looks only at those that are *due*. The others are *settled*: a
//! broker watches them, and reports when they change (`at_brokers`).
//!
//! Invariant: between two fetches, each partition is either due or settled at one broker. A fetch takes the brokers'
//! sessions out, and returns them only with its answer. So after a fetch without an answer, all partitions are due.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::at_brokers::BrokerSessions;
use super::partition::{AnsweredPartition, PartitionKey, Slot, WantedPartition};
use crate::protocol::produce::TopicKey;

/// Belongs to a session, and outlives it until its last fetch is answered.
#[derive(Debug, Default)]
pub struct WatchedPartitions {
    /// Boxed, because over half of a table may be empty.
    slots: HashMap<PartitionKey, Box<Slot>>,
    /// How many partitions each topic has here. Their keys share the topic's.
    topics: HashMap<Arc<TopicKey>, usize>,
    last_place: u64,
    due: HashSet<PartitionKey>,
    /// `None`: no broker is known to keep anything, and all partitions are due.
    at_brokers: Option<BrokerSessions>,
}

impl WatchedPartitions {
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    pub fn topics(&self) -> Vec<Arc<TopicKey>> {
        self.topics.keys().cloned().collect()
    }

    /// Applies the changes that a request makes.
    pub fn change(&mut self, changed: &[WantedPartition], forgotten: &[PartitionKey]) {
        for WantedPartition { key, slot } in changed {
            let Some(known) = self.slots.get_mut(key) else {
                let key = self.add(key, *slot);
                self.due.insert(key);
                continue;
            };
            if known.ask == slot.ask {
                continue;
            }
            known.ask = slot.ask;
            if let (Some(kept), Some(at_brokers)) = (&mut known.kept, &mut self.at_brokers) {
                kept.is_current = false;
                let woken = at_brokers.wake(kept.broker_id, kept.raft_group_id);
                self.due.extend(woken);
            }
        }
        for key in forgotten {
            self.remove(key);
        }
        // Sessions are bounded by the partitions that they have now.
        self.slots.shrink_to(2 * self.slots.len());
        self.topics.shrink_to(2 * self.topics.len());
        self.due.shrink_to(2 * self.due.len());
        if let (Some(at_brokers), false) = (&mut self.at_brokers, forgotten.is_empty()) {
            let denied = &mut at_brokers.conditions.denied;
            denied.retain(|topic, _| self.topics.contains_key(topic));
            denied.shrink_to(2 * denied.len());
        }
    }

    /// Begins a fetch. Returns the due partitions in no particular order, and the sessions with the settled ones.
    pub fn take_due(&mut self) -> (Vec<WantedPartition>, BrokerSessions) {
        if let Some(at_brokers) = self.at_brokers.take() {
            let due = std::mem::take(&mut self.due);
            return (self.look_up(due), at_brokers);
        }
        let mut all = self.look_up(self.slots.keys().cloned());
        for wanted in &mut all {
            wanted.slot.kept = None;
        }
        (all, BrokerSessions::default())
    }

    pub fn look_up(&self, keys: impl IntoIterator<Item = PartitionKey>) -> Vec<WantedPartition> {
        let with_slot = |key| WantedPartition {
            slot: *self.slots[&key],
            key,
        };
        keys.into_iter().map(with_slot).collect()
    }

    /// Ends a fetch. `answers` has, in order, all partitions that are not settled in `at_brokers`. Removes from it what
    /// the client has already been sent.
    pub fn store(&mut self, answers: &mut Vec<AnsweredPartition>, mut at_brokers: BrokerSessions) {
        self.due = HashSet::new();
        answers.retain(|answered| {
            let WantedPartition { key, slot: before } = &answered.wanted;
            let slot = self.slots.get_mut(key);
            let slot = slot.expect("an answer is about the partitions of its session");
            let has_records = answered.answer.records_size() > 0;
            slot.sent = answered.sent();
            slot.kept = before.kept.filter(|kept| at_brokers.has(kept.broker_id));
            if let Some(kept) = &mut slot.kept {
                kept.is_current = slot.sent.is_some() && slot.sent == answered.reported;
                kept.has_moved = has_records;
            }
            // It moves to the end, so that it does not use up the room of the others next time.
            if has_records {
                self.last_place += 1;
                slot.place = self.last_place;
            }
            if !at_brokers.try_settle(key, slot) {
                self.due.insert(key.clone());
            }
            slot.sent.is_none()
                || slot.sent != before.sent
                || has_records
                || answered.answer.diverging_epoch.is_some()
        });
        let (due, settled) = (self.due.len(), at_brokers.settled_count());
        assert_eq!(due + settled, self.count(), "{due} partitions are due");
        self.at_brokers = Some(at_brokers);
    }

    /// Adds a partition at the end, and returns its key as it is stored.
    fn add(&mut self, key: &PartitionKey, slot: Slot) -> PartitionKey {
        let topic = self.topics.entry(key.topic.clone());
        let key = PartitionKey {
            topic: topic.key().clone(),
            index: key.index,
        };
        *topic.or_default() += 1;
        self.last_place += 1;
        let place = self.last_place;
        let slot = Box::new(Slot { place, ..slot });
        self.slots.insert(key.clone(), slot);
        key
    }

    fn remove(&mut self, key: &PartitionKey) {
        let Some(slot) = self.slots.remove(key) else {
            return;
        };
        self.due.remove(key);
        if let (Some(kept), Some(at_brokers)) = (slot.kept, &mut self.at_brokers) {
            at_brokers.forget(kept);
        }
        let count = self.topics.get_mut(&key.topic);
        let count = count.expect("each partition is counted for its topic");
        *count -= 1;
        if *count == 0 {
            self.topics.remove(&key.topic);
        }
    }
}
