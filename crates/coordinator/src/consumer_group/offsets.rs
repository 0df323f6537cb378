//! The offsets of one consumer group: committed ones, and those that wait for the end of a transaction (KIP-98).
//!
//! Invariant: for each partition, the last record in the log wins, even if transactions end or writes complete in
//! another order. New records and loaded ones are applied by the same functions.

use std::collections::{BTreeMap, BTreeSet};

use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::records::OffsetCommitValue;
use crate::runtime::PendingTransaction;

/// An offset, and where its record is in the coordinator's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub value: OffsetCommitValue,
    pub written_at: Offset,
}

/// Which offsets of a group may expire.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OffsetExpiry {
    /// When the group lost its last member. It is 0 if that is unknown, or if the group has members.
    pub unused_since_ms: i64,
    /// Topics that members subscribe to. Their offsets do not expire.
    pub subscribed: BTreeSet<String>,
}

/// Owned by the group's entry in its coordinator.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct GroupOffsetStore {
    committed: OffsetsByTopic,
    /// Offsets of open transactions. No entry is empty.
    pending: BTreeMap<PendingTransaction, OffsetsByTopic>,
    /// The entries of `pending` that have each partition. No set is empty.
    pending_by_partition: BTreeMap<(String, i32), BTreeSet<PendingTransaction>>,
}

impl GroupOffsetStore {
    pub fn is_empty(&self) -> bool {
        self.committed.0.is_empty() && self.pending.is_empty()
    }

    pub fn get(&self, topic: &str, partition: i32) -> Option<&OffsetCommitValue> {
        self.committed
            .get(topic, partition)
            .map(|committed| &committed.value)
    }

    /// Whether an open transaction may replace the partition's offset.
    pub fn has_pending_offset(&self, topic: &str, partition: i32) -> bool {
        !self.pending.is_empty()
            && self
                .pending_by_partition
                .contains_key(&(topic.to_owned(), partition))
    }

    /// All committed offsets, ordered by topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        self.committed.iter()
    }

    /// Partitions that have an offset, committed or pending, for which `predicate` holds.
    pub fn partitions_matching(
        &self,
        predicate: impl Fn(&str, &OffsetCommitValue) -> bool,
    ) -> Vec<(String, i32)> {
        let pending = self.pending.values().flat_map(OffsetsByTopic::iter);
        let found: BTreeSet<(&str, i32)> = self
            .iter()
            .chain(pending)
            .filter(|(topic, _, offset)| predicate(topic, &offset.value))
            .map(|(topic, partition, _)| (topic, partition))
            .collect();
        let owned = |(topic, partition): (&str, i32)| (topic.to_owned(), partition);
        found.into_iter().map(owned).collect()
    }

    /// Applies a record that is in the log at `written_at`. An offset of a transaction waits for its end.
    pub fn apply_commit(
        &mut self,
        transaction: Option<PendingTransaction>,
        topic: &str,
        partition: i32,
        offset: CommittedOffset,
    ) {
        let offsets = match transaction {
            None => &mut self.committed,
            Some(pending) => {
                let key = (topic.to_owned(), partition);
                self.pending_by_partition
                    .entry(key)
                    .or_default()
                    .insert(pending);
                self.pending.entry(pending).or_default()
            }
        };
        offsets.put(topic, partition, offset);
    }

    /// Applies a tombstone that is in the log at `written_at`. It also removes what open transactions wrote before.
    pub fn apply_tombstone(&mut self, topic: &str, partition: i32, written_at: Offset) {
        self.committed.remove(topic, partition, written_at);
        let key = (topic.to_owned(), partition);
        let mut left = self.pending_by_partition.remove(&key).unwrap_or_default();
        left.retain(|pending| {
            let offsets = self.pending.get_mut(pending).expect("it has the partition");
            offsets.remove(topic, partition, written_at);
            let is_left = offsets.get(topic, partition).is_some();
            if offsets.0.is_empty() {
                self.pending.remove(pending);
            }
            is_left
        });
        if !left.is_empty() {
            self.pending_by_partition.insert(key, left);
        }
        self.assert_index_consistent();
    }

    /// Applies the outcome of an append, as `CoordinatorStateMachine::resolve_append` describes it.
    pub fn resolve_append(&mut self, batch: Offset, appended: Option<ProducerId>) {
        let offsets = self.take_pending(PendingTransaction::Append(batch));
        if let Some(producer) = appended {
            self.apply_commits(Some(PendingTransaction::Marker(producer)), offsets);
        }
    }

    /// Applies the end of a producer's transaction.
    pub fn end_transaction(&mut self, producer: ProducerId, is_abort: bool) {
        let offsets = self.take_pending(PendingTransaction::Marker(producer));
        if !is_abort {
            self.apply_commits(None, offsets);
        }
    }

    fn apply_commits(&mut self, transaction: Option<PendingTransaction>, offsets: OffsetsByTopic) {
        for (topic, partitions) in offsets.0 {
            for (partition, offset) in partitions {
                self.apply_commit(transaction, &topic, partition, offset);
            }
        }
    }

    fn take_pending(&mut self, pending: PendingTransaction) -> OffsetsByTopic {
        let offsets = self.pending.remove(&pending).unwrap_or_default();
        for (topic, partition, _) in offsets.iter() {
            let key = (topic.to_owned(), partition);
            let others = self
                .pending_by_partition
                .get_mut(&key)
                .expect("it was added with the offset");
            let was_listed = others.remove(&pending);
            assert!(
                was_listed,
                "{pending:?} was not listed for {topic}-{partition}"
            );
            if others.is_empty() {
                self.pending_by_partition.remove(&key);
            }
        }
        self.assert_index_consistent();
        offsets
    }

    /// A partition that stayed in the index would have an unstable offset for ever.
    fn assert_index_consistent(&self) {
        let (transactions, partitions) = (self.pending.len(), self.pending_by_partition.len());
        assert_eq!(
            transactions == 0,
            partitions == 0,
            "{transactions} transactions have {partitions} pending partitions"
        );
    }

    /// Partitions whose offsets have expired: at their own expiry time, if they have one. Otherwise `retention_ms`
    /// after the commit or after the group lost its last member, whichever is later. An open transaction keeps them.
    pub fn expired_partitions(
        &self,
        now_ms: i64,
        retention_ms: i64,
        expiry: &OffsetExpiry,
    ) -> Vec<(String, i32)> {
        let is_expired = |value: &OffsetCommitValue| match value.expire_timestamp_ms {
            Some(expire_ms) => now_ms >= expire_ms,
            None => {
                let since = expiry.unused_since_ms.max(value.commit_timestamp_ms);
                now_ms.saturating_sub(since) >= retention_ms
            }
        };
        self.iter()
            .filter(|(topic, partition, committed)| {
                !expiry.subscribed.contains(*topic)
                    && is_expired(&committed.value)
                    && !self.has_pending_offset(topic, *partition)
            })
            .map(|(topic, partition, _)| (topic.to_owned(), partition))
            .collect()
    }

    /// Whether nothing but these expired offsets is left.
    pub fn contains_only(&self, expired: &[(String, i32)]) -> bool {
        let (expired, count) = (expired.len(), self.iter().count());
        assert!(
            expired <= count,
            "{expired} of {count} offsets have expired"
        );
        self.pending.is_empty() && expired == count
    }
}

/// Offsets by topic and partition. No topic is without partitions.
#[derive(Debug, Default, PartialEq, Eq)]
struct OffsetsByTopic(BTreeMap<String, BTreeMap<i32, CommittedOffset>>);

impl OffsetsByTopic {
    fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.0.get(topic)?.get(&partition)
    }

    fn iter(&self) -> impl Iterator<Item = (&str, i32, &CommittedOffset)> {
        self.0.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(partition, offset)| (topic.as_str(), *partition, offset))
        })
    }

    /// Adds an offset, unless a later one is known.
    fn put(&mut self, topic: &str, partition: i32, offset: CommittedOffset) {
        if !self.0.contains_key(topic) {
            self.0.insert(topic.to_owned(), BTreeMap::new());
        }
        let Some(partitions) = self.0.get_mut(topic) else {
            return;
        };
        let known = partitions.get(&partition);
        if known.is_none_or(|known| known.written_at <= offset.written_at) {
            partitions.insert(partition, offset);
        }
    }

    /// Removes an offset, unless it is later than `written_at`.
    fn remove(&mut self, topic: &str, partition: i32, written_at: Offset) {
        let Some(partitions) = self.0.get_mut(topic) else {
            return;
        };
        let known = partitions.get(&partition);
        if known.is_some_and(|known| known.written_at <= written_at) {
            partitions.remove(&partition);
        }
        if partitions.is_empty() {
            self.0.remove(topic);
        }
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const PRODUCER: Option<PendingTransaction> = Some(PendingTransaction::Marker(ProducerId(7)));

    fn value(offset: i64, commit_timestamp_ms: i64) -> OffsetCommitValue {
        OffsetCommitValue {
            offset,
            leader_epoch: -1,
            metadata: String::new(),
            commit_timestamp_ms,
            expire_timestamp_ms: None,
            topic_id: Uuid::nil(),
            recovery_epoch: None,
        }
    }

    fn write(
        offsets: &mut GroupOffsetStore,
        transaction: Option<PendingTransaction>,
        topic: &str,
        value: OffsetCommitValue,
        at: i64,
    ) {
        let written_at = Offset(at);
        offsets.apply_commit(transaction, topic, 0, CommittedOffset { value, written_at });
    }

    #[test]
    fn the_commit_furthest_in_the_log_wins() {
        let mut offsets = GroupOffsetStore::default();
        write(&mut offsets, None, "t", value(5, 0), 11);
        write(&mut offsets, None, "t", value(4, 0), 10);
        assert_eq!(offsets.get("t", 0).unwrap().offset, 5);
        offsets.apply_tombstone("t", 0, Offset(10));
        assert_eq!(offsets.get("t", 0).unwrap().offset, 5);
        offsets.apply_tombstone("t", 0, Offset(12));
        assert!(offsets.is_empty());
    }

    #[test]
    fn offsets_of_a_transaction_wait_for_its_end_and_lose_to_later_records() {
        let check = |plain_at, removed_at, is_abort, expected: Option<i64>| {
            let mut offsets = GroupOffsetStore::default();
            write(&mut offsets, PRODUCER, "t", value(1, 0), 10);
            write(&mut offsets, None, "t", value(2, 0), plain_at);
            assert_eq!(offsets.get("t", 0).unwrap().offset, 2);
            assert!(offsets.has_pending_offset("t", 0) && !offsets.has_pending_offset("t", 1));
            if let Some(at) = removed_at {
                offsets.apply_tombstone("t", 0, Offset(at));
            }
            offsets.end_transaction(ProducerId(7), is_abort);
            assert_eq!(offsets.get("t", 0).map(|value| value.offset), expected);
            assert!(!offsets.has_pending_offset("t", 0));
        };
        check(9, None, false, Some(1));
        check(9, None, true, Some(2));
        check(11, None, false, Some(2));
        // A tombstone removes pending offsets that were written before.
        check(9, Some(11), false, None);
        check(8, Some(9), false, Some(1));
    }

    #[test]
    fn offsets_expire_by_age_unless_members_subscribe_to_the_topic() {
        let mut offsets = GroupOffsetStore::default();
        write(&mut offsets, None, "old", value(1, 100), 1);
        write(&mut offsets, None, "new", value(1, 900), 2);
        let own = OffsetCommitValue {
            expire_timestamp_ms: Some(150),
            ..value(1, 900)
        };
        write(&mut offsets, None, "own", own, 3);
        let check = |offsets: &GroupOffsetStore,
                     unused_since_ms,
                     subscribed: &[&str],
                     expected: &[&str]| {
            let expiry = OffsetExpiry {
                unused_since_ms,
                subscribed: subscribed.iter().map(|topic| (*topic).to_owned()).collect(),
            };
            let expired = offsets.expired_partitions(1_000, 500, &expiry);
            let topics: Vec<&str> = expired.iter().map(|(topic, _)| topic.as_str()).collect();
            assert_eq!(topics, expected);
        };
        check(&offsets, 0, &[], &["old", "own"]);
        check(&offsets, 800, &[], &["own"]);
        check(&offsets, 0, &["old", "new"], &["own"]);
        check(&offsets, 0, &["own"], &["old"]);
        // An open transaction keeps the offset that it may replace.
        write(&mut offsets, PRODUCER, "old", value(2, 0), 4);
        check(&offsets, 0, &[], &["own"]);
    }
}
