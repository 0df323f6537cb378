//! The steps that even out the numbers of replicas and of preferred leaders: in each topic, and then over all topics.
//!
//! Invariant: evening out the totals makes no topic less even. One sweep tries a replica at most once for each target.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use super::layout::{Counted, Layout, Mark};
use super::obstacles::Reason;
use super::{BalancerTask, Scope};

/// The balancer tolerates a difference of this part of the higher count.
const TOLERATED_PART: u32 = 20;

/// What one broker could give away.
#[derive(Default)]
struct Offer<'a> {
    /// The cheapest first.
    slots: Vec<usize>,
    /// How many of them were tried for each target.
    tried: BTreeMap<usize, usize>,
    /// Whether any of them may go to a rack. Racks of different sizes stay uneven, and this makes that cheap.
    open_racks: BTreeMap<Option<&'a str>, bool>,
}

impl<'a> Layout<'a> {
    pub fn spread_replicas(&mut self) {
        for topic in self.topics_to_spread().into_iter().map(Some).chain([None]) {
            self.sweep(Counted::Replicas, topic, BalancerTask::Spread);
        }
        let most = self
            .takers
            .iter()
            .map(|node| self.count(Counted::Replicas, None, *node))
            .max()
            .unwrap_or(0);
        let has_racks = self
            .takers
            .iter()
            .any(|node| self.nodes[*node].rack.is_some());
        for node in self.takers.clone() {
            if !self.is_uneven(most, self.count(Counted::Replicas, None, node)) {
                continue;
            }
            if !self.has_room(node, 0, Mark::Balance) {
                self.report(Reason::TooFullForShare, Some(node), None);
            } else if has_racks && self.nodes[node].rack.is_none() {
                self.report(Reason::WithoutRack, Some(node), None);
            }
        }
    }

    pub fn spread_leaders(&mut self) {
        for topic in self.topics_to_spread() {
            self.sweep(Counted::Leaders, Some(topic), BalancerTask::Leaders);
            while let Some(chain) = self
                .leader_chain(topic)
                .filter(|chain| chain.len() <= self.budget(BalancerTask::Leaders))
            {
                for (slot, to) in chain {
                    self.lead_from(slot, to, BalancerTask::Leaders);
                }
            }
        }
        self.sweep(Counted::Leaders, None, BalancerTask::Leaders);
    }

    fn topics_to_spread(&self) -> Vec<usize> {
        (0..self.topics.len())
            .filter(|topic| self.topics[*topic].slots.len() > 1)
            .collect()
    }

    fn is_uneven(&self, high: u32, low: u32) -> bool {
        high > low + 1
            && (self.conditions.scope == Scope::Command || high - low > high / TOLERATED_PART)
    }

    /// Gives from the brokers with the most to those with the fewest, in one topic or in all.
    fn sweep(&mut self, counted: Counted, topic: Option<usize>, task: BalancerTask) {
        if self.budget(task) == 0 {
            return;
        }
        let mut offers = self.offers(counted, topic, 2);
        while self.budget(task) > 0 {
            let load = |node: usize| {
                (
                    self.count(counted, topic, node),
                    self.count(counted, None, node),
                )
            };
            let Some((&from, offer)) = offers.iter_mut().max_by_key(|(node, _)| load(**node))
            else {
                return;
            };
            let (high, _) = load(from);
            let mut targets = Vec::from_iter(self.takers.iter().map(|to| (load(*to), *to)));
            targets.retain(|((low, _), _)| self.is_uneven(high, *low));
            if targets.is_empty() {
                return;
            }
            targets.sort_unstable();
            match targets
                .into_iter()
                .find_map(|(_, to)| Some((self.first_fit(counted, offer, from, to)?, to)))
            {
                Some((slot, to)) if counted == Counted::Replicas => {
                    self.replace(slot, from, to, task)
                }
                Some((slot, to)) => self.lead_from(slot, to, task),
                None => drop(offers.remove(&from)),
            }
        }
    }

    /// The offers of the brokers whose count is at least `count_min`.
    fn offers(
        &self,
        counted: Counted,
        topic: Option<usize>,
        count_min: u32,
    ) -> BTreeMap<usize, Offer<'a>> {
        let mut offers = BTreeMap::<usize, Offer>::new();
        let slots = topic.map_or(0..self.slots.len(), |topic| {
            self.topics[topic].slots.clone()
        });
        for slot in slots.filter(|slot| self.slots[*slot].is_movable) {
            for node in self
                .holders(counted, slot)
                .iter()
                .filter(|node| self.nodes[**node].is_taker)
            {
                offers.entry(*node).or_default().slots.push(slot);
            }
        }
        offers.retain(|node, _| self.count(counted, topic, *node) >= count_min);
        for (node, offer) in &mut offers {
            offer.slots.sort_by_cached_key(|slot| {
                let slot = &self.slots[*slot];
                match counted {
                    Counted::Replicas => (slot.nodes[0] == *node, slot.bytes),
                    Counted::Leaders => (false, slot.traffic),
                }
            });
        }
        offers
    }

    fn holders(&self, counted: Counted, slot: usize) -> &[usize] {
        match counted {
            Counted::Replicas => &self.slots[slot].nodes,
            Counted::Leaders => &self.slots[slot].nodes[..1],
        }
    }

    fn first_fit(
        &self,
        counted: Counted,
        offer: &mut Offer<'a>,
        from: usize,
        to: usize,
    ) -> Option<usize> {
        let suits_rack = |slot: &usize| match counted {
            Counted::Replicas => self.keeps_racks(*slot, from, to),
            Counted::Leaders => self.rank(*slot, to) == self.rank(*slot, from),
        };
        let is_open = offer
            .open_racks
            .entry(self.nodes[to].rack)
            .or_insert_with(|| offer.slots.iter().any(suits_rack));
        if !*is_open || (counted == Counted::Replicas && !self.has_room(to, 0, Mark::Balance)) {
            return None;
        }
        let tried = offer.tried.entry(to).or_default();
        offer.slots[*tried..].iter().copied().find(|&slot| {
            *tried += 1;
            let topic = Some(self.slots[slot].topic);
            let is_allowed = match counted {
                Counted::Replicas => suits_rack(&slot) && self.may_receive(slot, to, Mark::Balance),
                Counted::Leaders => self.may_lead(slot, to),
            };
            is_allowed
                && self.holders(counted, slot).contains(&from)
                && (self.slots[slot].nodes[0] != from || self.bears_traffic(slot, to))
                && self.count(counted, topic, from) > self.count(counted, topic, to)
        })
    }

    /// Leader changes that pass one leadership through other brokers, to a broker that has no replica of what the
    /// crowded broker leads. Each is a partition with its new leader.
    fn leader_chain(&self, topic: usize) -> Option<Vec<(usize, usize)>> {
        let offers = self.offers(Counted::Leaders, Some(topic), 1);
        let count = |node: usize| self.count(Counted::Leaders, Some(topic), node);
        let mut starts = Vec::from_iter(offers.keys().copied().filter(|node| count(*node) > 1));
        starts.sort_by_key(|node| Reverse(count(*node)));
        // The partition by which the search has reached each broker.
        let mut reached = BTreeMap::<usize, Option<usize>>::new();
        for start in starts {
            if reached.insert(start, None).is_some() {
                continue;
            }
            let mut queue = VecDeque::from([start]);
            while let Some(mut node) = queue.pop_front() {
                if self.is_uneven(count(start), count(node)) {
                    let mut chain = Vec::new();
                    while let Some(slot) = reached[&node] {
                        chain.push((slot, node));
                        node = self.slots[slot].nodes[0];
                    }
                    return Some(chain);
                }
                for &slot in offers.get(&node).into_iter().flat_map(|offer| &offer.slots) {
                    for &to in &self.slots[slot].nodes {
                        if !reached.contains_key(&to)
                            && self.may_lead(slot, to)
                            && self.bears_traffic(slot, to)
                        {
                            reached.insert(to, Some(slot));
                            queue.push_back(to);
                        }
                    }
                }
            }
        }
        None
    }
}
