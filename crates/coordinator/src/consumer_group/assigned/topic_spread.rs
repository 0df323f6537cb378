//! Chooses the partition that the assignor `uniform` moves from one member to another. Pure.
//!
//! Invariant: a move takes from the topic in which the giver is furthest ahead of the taker, so each topic is spread
//! over the members, and not only their sum. The cost of a move does not grow with the number of topics.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use chronik_types::id::TopicId;

use super::member::TopicIdAndPartition;

/// A move compares only this many topics: those in which the giver is furthest above its fair share.
const COMPARED_TOPICS_MAX: usize = 16;

/// The moves between members that subscribe to the same topics. `finish` writes them back.
pub(super) struct TopicSpread<'a> {
    /// The partitions of each member, except of those in `holdings`.
    owned: &'a mut [Vec<TopicIdAndPartition>],
    partition_count: &'a dyn Fn(TopicId) -> i32,
    /// The members that have given or taken, by their index in `owned`.
    holdings: BTreeMap<usize, MemberHoldings>,
}

#[derive(Default)]
struct MemberHoldings {
    /// No list is empty. Moves take from its end, where the partitions are that the member has got last.
    partitions: BTreeMap<TopicId, Vec<i32>>,
    ranks: BTreeSet<TopicRank>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TopicRank {
    /// How far the member is above its fair share of the topic, multiplied by the number of members.
    excess: i64,
    /// Differs between members, so that many givers with equal holdings do not all offer the same topics.
    tie_breaker: u64,
    topic: TopicId,
}

impl<'a> TopicSpread<'a> {
    pub(super) fn new(
        owned: &'a mut [Vec<TopicIdAndPartition>],
        partition_count: &'a dyn Fn(TopicId) -> i32,
    ) -> Self {
        Self {
            owned,
            partition_count,
            holdings: BTreeMap::new(),
        }
    }

    /// Moves one partition. Returns whether the giver has more.
    pub(super) fn move_one(&mut self, giver: usize, taker: usize) -> bool {
        self.load_holdings(giver);
        self.load_holdings(taker);
        let (giving, taking) = (&self.holdings[&giver], &self.holdings[&taker]);
        let candidates = giving.ranks.iter().rev().take(COMPARED_TOPICS_MAX);
        let best = candidates.max_by_key(|rank| {
            let lead = giving.count(rank.topic) - taking.count(rank.topic);
            (lead, rank.excess, rank.topic)
        });
        let topic = best.expect("a giver has partitions").topic;
        let moved = self.change_topic(giver, topic, Vec::pop);
        self.change_topic(taker, topic, |partitions| partitions.extend(moved));
        !self.holdings[&giver].partitions.is_empty()
    }

    pub(super) fn finish(self) {
        for (member, holdings) in self.holdings {
            for (topic, partitions) in holdings.partitions {
                self.owned[member].extend(partitions.into_iter().map(|index| (topic, index)));
            }
        }
    }

    fn load_holdings(&mut self, member: usize) {
        if self.holdings.contains_key(&member) {
            return;
        }
        let mut holdings = MemberHoldings::default();
        for (topic, index) in std::mem::take(&mut self.owned[member]) {
            holdings.partitions.entry(topic).or_default().push(index);
        }
        let topics = holdings.partitions.iter();
        holdings.ranks = topics
            .map(|(topic, partitions)| self.rank(member, *topic, partitions.len()))
            .collect();
        self.holdings.insert(member, holdings);
    }

    fn change_topic<T>(
        &mut self,
        member: usize,
        topic: TopicId,
        change: impl FnOnce(&mut Vec<i32>) -> T,
    ) -> T {
        let without_partitions = self.rank(member, topic, 0);
        let member_count = self.owned.len();
        let rank = |count: usize| TopicRank {
            excess: without_partitions.excess + to_signed(count * member_count),
            ..without_partitions
        };
        let holdings = self.holdings.entry(member).or_default();
        let mut partitions = holdings.partitions.remove(&topic).unwrap_or_default();
        holdings.ranks.remove(&rank(partitions.len()));
        let result = change(&mut partitions);
        if !partitions.is_empty() {
            holdings.ranks.insert(rank(partitions.len()));
            holdings.partitions.insert(topic, partitions);
        }
        result
    }

    fn rank(&self, member: usize, topic: TopicId, count: usize) -> TopicRank {
        TopicRank {
            excess: to_signed(count * self.owned.len()) - i64::from((self.partition_count)(topic)),
            tie_breaker: BuildHasherDefault::<DefaultHasher>::new().hash_one((member, topic)),
            topic,
        }
    }
}

impl MemberHoldings {
    fn count(&self, topic: TopicId) -> i64 {
        to_signed(self.partitions.get(&topic).map_or(0, Vec::len))
    }
}

fn to_signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
