//! Computes which member should get which partitions. Pure.
//!
//! Invariant: every partition of a subscribed topic goes to a member that subscribes to the topic. Only `Simple` gives
//! one partition to several members. With one subscription, the cost follows the sum of members and partitions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet};

use chronik_types::id::TopicId;

use super::member::{AssignedPartitions, TopicIdAndPartition};
use super::topic_spread::TopicSpread;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionAssignor {
    /// Equal numbers of partitions with as few moves as possible, which are chosen to spread each topic.
    Uniform,
    /// Consecutive partitions of each topic. Topics of equal size with the same subscribers are split alike.
    Range,
    /// For share groups: like `Uniform`, but members share partitions if there are too few.
    Simple,
}

/// A member, as an assignor sees it.
pub struct MemberSpec<'a> {
    /// An index into the list of subscriptions.
    pub subscription: usize,
    /// The member's previous target assignment.
    pub target: &'a AssignedPartitions,
}

/// The partitions of all topics that have the same subscribers.
struct PartitionPool {
    /// Indexes into the list of members.
    members: Vec<usize>,
    topics: BTreeSet<TopicId>,
    partitions: Vec<TopicIdAndPartition>,
    /// The partitions of each of `members`.
    owned: Vec<Vec<TopicIdAndPartition>>,
}

impl PartitionAssignor {
    /// The assignor that a member of a consumer group requests by this name.
    pub fn from_consumer_name(name: &str) -> Option<PartitionAssignor> {
        let mut all = [PartitionAssignor::Uniform, PartitionAssignor::Range].into_iter();
        all.find(|assignor| assignor.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            PartitionAssignor::Uniform => "uniform",
            PartitionAssignor::Range => "range",
            PartitionAssignor::Simple => "simple",
        }
    }

    /// Returns each member's partitions, in the order of the members. Each of the `subscriptions` has a member.
    pub fn assign(
        self,
        subscriptions: &[BTreeSet<TopicId>],
        members: &[MemberSpec<'_>],
        partition_count: &dyn Fn(TopicId) -> i32,
    ) -> Vec<AssignedPartitions> {
        let pools = group_into_pools(subscriptions, members, partition_count);
        let mut targets = vec![AssignedPartitions::new(); members.len()];
        if self == PartitionAssignor::Range {
            for pool in &pools {
                for topic in &pool.topics {
                    split_into_ranges(*topic, partition_count(*topic), &pool.members, &mut targets);
                }
            }
            return targets;
        }
        let (mut shared, mut exclusive): (Vec<PartitionPool>, Vec<PartitionPool>) =
            pools.into_iter().partition(|pool| {
                self == PartitionAssignor::Simple && pool.members.len() > pool.partitions.len()
            });
        let mut loads = vec![0; members.len()];
        shared
            .iter_mut()
            .for_each(|pool| pool.assign_shared(members, &mut loads));
        // Pools with few members to choose from come first.
        exclusive.sort_by_key(|pool| pool.members.len());
        exclusive
            .iter_mut()
            .for_each(|pool| pool.keep_previous_owners(members, &mut loads));
        exclusive
            .iter_mut()
            .for_each(|pool| pool.assign_unowned(&mut loads));
        // Each move lowers the sum of the squares of the loads, so this ends.
        while exclusive
            .iter_mut()
            .map(|pool| pool.balance(&mut loads, partition_count))
            .sum::<usize>()
            > 0
        {}
        for pool in shared.into_iter().chain(exclusive) {
            for (member, owned) in pool.members.into_iter().zip(pool.owned) {
                targets[member].extend(owned);
            }
        }
        targets
    }
}

fn split_into_ranges(
    topic: TopicId,
    count: i32,
    subscribers: &[usize],
    targets: &mut [AssignedPartitions],
) {
    let mut partitions = 0..count;
    let (each, extra) = (
        partitions.len() / subscribers.len(),
        partitions.len() % subscribers.len(),
    );
    for (slot, member) in subscribers.iter().enumerate().take(partitions.len()) {
        let range = partitions.by_ref().take(each + usize::from(slot < extra));
        targets[*member].extend(range.map(|partition| (topic, partition)));
    }
}

fn group_into_pools(
    subscriptions: &[BTreeSet<TopicId>],
    members: &[MemberSpec<'_>],
    partition_count: &dyn Fn(TopicId) -> i32,
) -> Vec<PartitionPool> {
    let mut members_of = vec![Vec::new(); subscriptions.len()];
    for (index, member) in members.iter().enumerate() {
        members_of[member.subscription].push(index);
    }
    let mut subscriptions_of: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (index, topics) in subscriptions.iter().enumerate() {
        for topic in topics {
            subscriptions_of.entry(*topic).or_default().push(index);
        }
    }
    let mut pools: BTreeMap<Vec<usize>, Vec<TopicIdAndPartition>> = BTreeMap::new();
    for (topic, subscriptions) in subscriptions_of {
        let partitions = (0..partition_count(topic)).map(|partition| (topic, partition));
        pools.entry(subscriptions).or_default().extend(partitions);
    }
    pools.retain(|_, partitions| !partitions.is_empty());
    let pool = |(subscriptions, partitions): (Vec<usize>, Vec<TopicIdAndPartition>)| {
        let members = subscriptions.iter().flat_map(|index| &members_of[*index]);
        let mut members: Vec<usize> = members.copied().collect();
        members.sort_unstable();
        PartitionPool {
            owned: vec![Vec::new(); members.len()],
            members,
            topics: partitions.iter().map(|(topic, _)| *topic).collect(),
            partitions,
        }
    };
    pools.into_iter().map(pool).collect()
}

impl MemberSpec<'_> {
    /// Goes through the smaller of the two: a member may be in thousands of pools, or a pool have thousands of topics.
    fn target_within_topics(&self, topics: &BTreeSet<TopicId>) -> Vec<TopicIdAndPartition> {
        if self.target.len() < topics.len() {
            let target = self.target.iter().copied();
            return target.filter(|(topic, _)| topics.contains(topic)).collect();
        }
        let target_of_topic = |topic: &TopicId| self.target.range((*topic, 0)..=(*topic, i32::MAX));
        topics.iter().flat_map(target_of_topic).copied().collect()
    }
}

impl PartitionPool {
    /// Lets members keep their previous partitions. Afterwards, `partitions` are those without a member.
    fn keep_previous_owners(&mut self, members: &[MemberSpec<'_>], loads: &mut [usize]) {
        let mut free: HashSet<TopicIdAndPartition> = self.partitions.iter().copied().collect();
        for (member, owned) in self.members.iter().zip(&mut self.owned) {
            owned.extend(
                members[*member]
                    .target_within_topics(&self.topics)
                    .into_iter()
                    .filter(|partition| free.remove(partition)),
            );
            loads[*member] += owned.len();
        }
        self.partitions.retain(|partition| free.contains(partition));
    }

    /// Gives each partition without a member to the one that has the fewest.
    fn assign_unowned(&mut self, loads: &mut [usize]) {
        let slots = self.members.iter().enumerate();
        let mut least: BinaryHeap<_> = slots
            .map(|(slot, member)| Reverse((loads[*member], slot)))
            .collect();
        for partition in self.partitions.drain(..) {
            let mut next = least.peek_mut().expect("a pool has members");
            let Reverse((load, slot)) = &mut *next;
            self.owned[*slot].push(partition);
            loads[self.members[*slot]] += 1;
            *load += 1;
        }
    }

    /// Moves partitions from the members that have the most to those that have the fewest. Returns how many.
    fn balance(&mut self, loads: &mut [usize], partition_count: &dyn Fn(TopicId) -> i32) -> usize {
        let slots = self.members.iter().enumerate();
        let mut takers: BTreeSet<_> = slots.map(|(slot, member)| (loads[*member], slot)).collect();
        let has_any = |(_, slot): &&(usize, usize)| !self.owned[*slot].is_empty();
        let mut givers: BTreeSet<_> = takers.iter().filter(has_any).copied().collect();
        let mut spread = TopicSpread::new(&mut self.owned, partition_count);
        let mut moves = 0;
        while let (Some(&(most, from)), Some(&(least, to))) = (givers.last(), takers.first())
            && most > least + 1
        {
            let giver_has_more = spread.move_one(from, to);
            for (slot, before, after) in [(from, most, most - 1), (to, least, least + 1)] {
                loads[self.members[slot]] = after;
                takers.remove(&(before, slot));
                givers.remove(&(before, slot));
                takers.insert((after, slot));
                if slot == to || giver_has_more {
                    givers.insert((after, slot));
                }
            }
            moves += 1;
        }
        spread.finish();
        moves
    }

    /// For more members than partitions: gives each member one, and each partition about as many members.
    fn assign_shared(&mut self, members: &[MemberSpec<'_>], loads: &mut [usize]) {
        let each = self.members.len() / self.partitions.len();
        let mut extra = self.members.len() % self.partitions.len();
        let mut counts: HashMap<TopicIdAndPartition, usize> =
            self.partitions.iter().map(|p| (*p, 0)).collect();
        for (member, owned) in self.members.iter().zip(&mut self.owned) {
            loads[*member] += 1;
            for partition in members[*member].target_within_topics(&self.topics) {
                if let Some(count) = counts.get_mut(&partition)
                    && *count < each + usize::from(extra > 0)
                {
                    extra -= usize::from(*count == each);
                    *count += 1;
                    owned.push(partition);
                    break;
                }
            }
        }
        let mut least: BinaryHeap<_> = counts
            .into_iter()
            .map(|(p, count)| Reverse((count, p)))
            .collect();
        for owned in self.owned.iter_mut().filter(|owned| owned.is_empty()) {
            let mut next = least.peek_mut().expect("a pool has partitions");
            let Reverse((count, partition)) = &mut *next;
            owned.push(*partition);
            *count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;

    fn topic(number: usize) -> TopicId {
        TopicId(Uuid::from_u128(number as u128))
    }

    /// Topic n has `counts[n]` partitions. Members beyond `before` are new.
    fn assign(
        assignor: PartitionAssignor,
        counts: &[i32],
        topics: &[Vec<usize>],
        before: &[AssignedPartitions],
    ) -> Vec<AssignedPartitions> {
        let none = AssignedPartitions::new();
        let (mut subscriptions, mut members) = (Vec::new(), Vec::new());
        for (member, topics) in topics.iter().enumerate() {
            let existing = topics.iter().filter(|n| **n < counts.len());
            let topics: BTreeSet<_> = existing.map(|n| topic(*n)).collect();
            if !subscriptions.contains(&topics) {
                subscriptions.push(topics.clone());
            }
            members.push(MemberSpec {
                subscription: subscriptions.iter().position(|one| *one == topics).unwrap(),
                target: before.get(member).unwrap_or(&none),
            });
        }
        assignor.assign(&subscriptions, &members, &|id| {
            counts[id.0.as_u128() as usize]
        })
    }

    fn owners(targets: &[AssignedPartitions]) -> BTreeMap<TopicIdAndPartition, usize> {
        let mut owners = BTreeMap::new();
        for partition in targets.iter().flatten() {
            *owners.entry(*partition).or_default() += 1;
        }
        owners
    }

    fn spread(counts: impl Iterator<Item = usize> + Clone) -> usize {
        counts.clone().max().unwrap() - counts.min().unwrap()
    }

    #[test]
    fn ranges_of_equal_topics_go_to_the_same_members() {
        let targets = assign(
            PartitionAssignor::Range,
            &[5, 5],
            &[vec![0, 1], vec![0, 1]],
            &[],
        );
        let both = |range: std::ops::Range<i32>| {
            range.flat_map(|p| [(topic(0), p), (topic(1), p)]).collect()
        };
        assert_eq!(targets, [both(0..3), both(3..5)]);
    }

    /// The largest difference between two members in one topic, after the group has had each of these sizes.
    fn worst_topic_spread(counts: &[i32], member_counts: &[usize]) -> usize {
        let mut targets = Vec::new();
        for member_count in member_counts {
            let topics = vec![Vec::from_iter(0..counts.len()); *member_count];
            targets = assign(PartitionAssignor::Uniform, counts, &topics, &targets);
        }
        let spread_of_topic = |n: usize| {
            let all = (topic(n), 0)..=(topic(n), i32::MAX);
            spread(targets.iter().map(|one| one.range(all.clone()).count()))
        };
        (0..counts.len()).map(spread_of_topic).max().unwrap()
    }

    #[test]
    fn uniform_spreads_each_topic_as_the_group_changes() {
        for member_counts in [&[1, 2, 3][..], &[1, 3], &[1, 6, 2, 3]] {
            assert_eq!(worst_topic_spread(&[6, 24], member_counts), 0);
            assert_eq!(worst_topic_spread(&[24, 6], member_counts), 0);
        }
        // These have more topics than a move compares.
        let one_small_topic = [&[6][..], &[24; 100]].concat();
        assert_eq!(worst_topic_spread(&one_small_topic, &[1, 2]), 0);
        assert!(worst_topic_spread(&one_small_topic, &[1, 2, 3]) <= 2);
        assert!(worst_topic_spread(&[60; 60], &[60, 61]) <= 2);
    }

    proptest! {
        #[test]
        fn every_partition_gets_one_subscriber_and_no_move_would_even_out_more(
            counts in prop::collection::vec(1..12i32, 1..5),
            rounds in prop::collection::vec(prop::collection::vec(prop::collection::vec(0..5usize, 0..5), 1..7), 1..4),
            assignor in prop::sample::select(vec![PartitionAssignor::Uniform, PartitionAssignor::Range]),
        ) {
            let mut targets = Vec::new();
            for topics in rounds {
                targets = assign(assignor, &counts, &topics, &targets);
                let wanted = (0..counts.len()).filter(|n| topics.iter().flatten().any(|m| m == n));
                let wanted = wanted.flat_map(|n| (0..counts[n]).map(move |p| ((topic(n), p), 1)));
                prop_assert_eq!(owners(&targets), wanted.collect());
                for (member, target) in targets.iter().enumerate() {
                    for (id, _) in target {
                        let subscribes = |m: &usize| topics[*m].iter().any(|n| topic(*n) == *id);
                        prop_assert!(subscribes(&member));
                        let least = (0..topics.len()).filter(subscribes).map(|m| targets[m].len()).min().unwrap();
                        prop_assert!(assignor == PartitionAssignor::Range || target.len() <= least + 1);
                    }
                }
            }
        }

        #[test]
        fn a_new_member_takes_only_its_share_and_nothing_else_moves(
            counts in prop::collection::vec(1..30i32, 1..4),
            member_count in 1..9usize,
        ) {
            let all = |count| vec![vec![0, 1, 2]; count];
            let before = assign(PartitionAssignor::Uniform, &counts, &all(member_count), &[]);
            let after = assign(PartitionAssignor::Uniform, &counts, &all(member_count + 1), &before);
            prop_assert!(before.iter().zip(&after).all(|(before, after)| after.is_subset(before)));
            prop_assert_eq!(after[member_count].len(), counts.iter().sum::<i32>() as usize / (member_count + 1));
            let without = assign(PartitionAssignor::Uniform, &counts, &all(member_count), &after);
            prop_assert!(without.iter().zip(&after).all(|(without, after)| after.is_subset(without)));
        }

        #[test]
        fn in_a_share_group_no_member_and_no_partition_is_left_out(
            count in 1..8i32,
            member_counts in prop::collection::vec(1..20usize, 1..5),
        ) {
            let mut targets = Vec::new();
            for member_count in member_counts {
                let topics = vec![vec![0]; member_count];
                targets = assign(PartitionAssignor::Simple, &[count], &topics, &targets);
                let owners = owners(&targets);
                prop_assert!(owners.len() == count as usize && targets.iter().all(|target| !target.is_empty()));
                prop_assert!(spread(owners.values().copied()) <= 1 && spread(targets.iter().map(AssignedPartitions::len)) <= 1);
                prop_assert_eq!(&assign(PartitionAssignor::Simple, &[count], &topics, &targets), &targets);
            }
        }
    }
}
