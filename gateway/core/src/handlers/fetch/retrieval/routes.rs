//! Finds each partition of a fetch in the image, and chooses the broker that is asked for it.
//!
//! Invariant: a route depends only on the partition, its known leader, and the `FetchConditions`. Settled partitions
//! are routed again only when one of these changes.

use std::sync::Arc;

use chronik_proto::v1;
use chronik_types::cluster_image::{Partition, Topic};
use chronik_types::id::BrokerId;

use super::{Asked, Requests, Retrieval, Wanted, unanswered};
use crate::error::ErrorCode;
use crate::fetch_sessions::partition::{AnsweredPartition, WantedPartition};
use crate::handlers::resolve;
use crate::leader_router::BrokerLink;
use crate::protocol::produce::TopicKey;

impl Retrieval<'_> {
    /// Adds partitions to `wanted`, or to `refused` if they are denied, unknown or named twice.
    pub(super) fn add(&mut self, partitions: Vec<WantedPartition>) {
        self.wanted.reserve(partitions.len());
        self.by_group.reserve(partitions.len());
        let mut last = None;
        for partition in partitions {
            let key = &partition.key.topic;
            last.take_if(|(last_key, _)| last_key != key);
            let (_, topic) = last.get_or_insert_with(|| (key.clone(), self.topic(key)));
            let asked = topic
                .clone()
                .and_then(|topic| Ok((self.ask(&topic, &partition)?, topic)));
            match asked {
                Ok((ask, topic)) => self.want(partition, topic, ask),
                Err(code) => self.refuse(partition, code),
            }
        }
    }

    /// Chooses a broker for each open partition, and closes it.
    pub(super) fn route_open(&mut self) -> Requests {
        let mut requests = Requests::new();
        for at in 0..self.wanted.len() {
            let withheld = std::mem::take(&mut self.wanted[at].withheld_bytes);
            if !std::mem::take(&mut self.wanted[at].is_open) {
                continue;
            }
            let target = self.target(&self.wanted[at]);
            if self.uses_sessions {
                self.leave_other_session(at, target.as_ref().map(|link| link.broker_id));
            }
            let Some(link) = target else {
                self.fail(&[at]);
                continue;
            };
            self.wanted[at].asked = Some(link.broker_id);
            let asked = requests.entry(link.broker_id);
            let asked = asked.or_insert_with(|| Asked::new(link));
            asked.places.push(at);
            asked.withheld_bytes += withheld;
        }
        requests
    }

    /// Reopens partitions that another broker than the one asked can answer, and returns whether there
    /// are any. If there is nothing for the client yet, all other partitions are requested again as well.
    pub(super) fn reopen(&mut self) -> bool {
        let mut is_any_moved = false;
        for at in 0..self.wanted.len() {
            let error = self.wanted[at].answer.error_code;
            // Only the leader's errors are final.
            let from_leader = !self.wanted[at].ask.from_follower;
            if error == 0 || (from_leader && error != ErrorCode::NotLeaderOrFollower.code()) {
                continue;
            }
            self.wanted[at].ask.from_follower = false;
            let target = self.target(&self.wanted[at]);
            if target.is_some_and(|link| Some(link.broker_id) != self.wanted[at].asked) {
                self.wanted[at].reopen(self.reading.read_committed);
                is_any_moved = true;
            }
        }
        if is_any_moved && !self.has_news() {
            self.wake_all();
            for wanted in &mut self.wanted {
                wanted.is_open = true;
            }
        }
        is_any_moved
    }

    /// Whether the brokers that were asked as leaders still lead these partitions. Also starts inquiries about them.
    pub(super) fn still_lead(&self, places: &[usize]) -> bool {
        let snapshot = self.services.cache.load();
        places.iter().all(|at| {
            let wanted = &self.wanted[*at];
            let topic = snapshot.image.topic(wanted.topic.topic_id);
            let partition = topic.and_then(|topic| topic.partition(wanted.answer.index.into()));
            let leader = partition.and_then(|known| self.services.router.leader(known));
            if let Some(known) = partition {
                self.services.router.inquire(known);
            }
            wanted.ask.from_follower || leader.map(|leader| leader.broker_id) == wanted.asked
        })
    }

    /// Whether a broker can serve reads in the client's rack.
    pub(super) fn is_near(&self, broker_id: BrokerId) -> bool {
        self.reading.rack.as_deref().is_some_and(|rack| {
            let broker = self.snapshot.image.brokers.get(&broker_id);
            broker.is_some_and(|broker| !broker.fenced && broker.rack.as_deref() == Some(rack))
        })
    }

    fn topic(&self, key: &TopicKey) -> Result<Arc<Topic>, ErrorCode> {
        match self.denied.get(key) {
            Some(code) => Err(*code),
            None => resolve::topic(&self.snapshot, key).cloned(),
        }
    }

    fn ask(
        &self,
        topic: &Topic,
        partition: &WantedPartition,
    ) -> Result<v1::PartitionFetch, ErrorCode> {
        let found = resolve::partition(topic, partition.key.index)?;
        let raft_group_id = found.raft_group_id.0;
        if self.by_group.contains_key(&raft_group_id) {
            return Err(ErrorCode::InvalidRequest);
        }
        let ask = &partition.slot.ask;
        Ok(v1::PartitionFetch {
            raft_group_id,
            fetch_offset: ask.fetch_offset,
            // The broker applies the limit of the whole fetch, which a quota changes from one fetch to the next.
            max_bytes: u32::try_from(ask.max_bytes).unwrap_or(0),
            current_leader_epoch: ask.current_leader_epoch,
            last_fetched_epoch: ask.last_fetched_epoch,
            from_follower: self.near(found).is_some(),
        })
    }

    fn want(&mut self, partition: WantedPartition, topic: Arc<Topic>, ask: v1::PartitionFetch) {
        self.by_group.insert(ask.raft_group_id, self.wanted.len());
        self.wanted.push(Wanted {
            answer: unanswered(partition.key.index, self.reading.read_committed),
            partition,
            topic,
            ask,
            reported: None,
            asked: None,
            is_open: true,
            withheld_bytes: 0,
        });
    }

    fn refuse(&mut self, mut wanted: WantedPartition, code: ErrorCode) {
        if let Some(kept) = wanted.slot.kept.take() {
            self.fetch.at_brokers.forget(kept);
        }
        let mut answer = unanswered(wanted.key.index, self.reading.read_committed);
        answer.error_code = code.code();
        self.refused.push(AnsweredPartition {
            wanted,
            answer,
            reported: None,
        });
    }

    /// The broker of an in-sync follower in the client's rack, if the leader is in another rack.
    fn near(&self, partition: &Partition) -> Option<Arc<BrokerLink>> {
        self.reading.rack.as_ref()?;
        let router = &self.services.router;
        if self.is_near(router.leader(partition)?.broker_id) {
            return None;
        }
        let near = partition.isr.iter().filter(|id| self.is_near(**id));
        let mut links = near.filter_map(|id| router.link(*id));
        links.find(|link| link.is_usable())
    }

    fn target(&self, wanted: &Wanted) -> Option<Arc<BrokerLink>> {
        let partition = resolve::partition(&wanted.topic, wanted.answer.index).ok()?;
        let near = wanted.ask.from_follower.then(|| self.near(partition));
        near.flatten()
            .or_else(|| self.services.router.target(partition))
    }
}
