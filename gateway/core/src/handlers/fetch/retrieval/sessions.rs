//! Uses the sessions that brokers keep for a client (`fetch_sessions::at_brokers`), and wakes the settled partitions
//! that a fetch turns out to need.
//!
//! Invariant: a session changes only what a fetch costs. The client gets the answer that it would get if every
//! partition were looked at, and a session that a broker has lost gives it no error.

use std::ops::Range;

use chronik_proto::v1;
use chronik_types::id::BrokerId;
use tokio::time::Instant;

use super::{Asked, Requests, Retrieval, Wanted};
use crate::fetch_sessions::at_brokers::{BrokerSession, FetchConditions};
use crate::fetch_sessions::partition::{Offsets, PartitionKey, WantedPartition};

impl Retrieval<'_> {
    /// Wakes the partitions whose route or rights may have changed since the last fetch.
    pub(super) fn wake_affected(&mut self) -> Vec<WantedPartition> {
        let (router, image) = (&self.services.router, &self.snapshot.image);
        let brokers = image.brokers.keys().map(|id| {
            let is_reachable = router.link(*id).is_some_and(|link| link.is_usable());
            (*id, is_reachable, self.is_near(*id))
        });
        let conditions = FetchConditions {
            read_committed: self.reading.read_committed,
            denied: self.denied.clone(),
            brokers: brokers.collect(),
        };
        let sessions = &mut self.fetch.at_brokers;
        let count_max = sessions.settled_count();
        let changed = router.route_changes(&mut sessions.route_changes, image.revision, count_max);
        let woken = match changed {
            Some(groups) if conditions == sessions.conditions => sessions.wake_groups(&groups),
            _ => sessions.wake_all(),
        };
        sessions.conditions = conditions;
        self.fetch.look_up(woken)
    }

    /// Removes a partition from the session that keeps it, unless it is still asked of that broker.
    pub(super) fn leave_other_session(&mut self, at: usize, target: Option<BrokerId>) {
        let Wanted { partition, ask, .. } = &mut self.wanted[at];
        let left = partition.slot.kept.take_if(|kept| {
            Some(kept.broker_id) != target || kept.raft_group_id != ask.raft_group_id
        });
        if let Some(kept) = left {
            self.fetch.at_brokers.forget(kept);
        }
    }

    /// Completes the requests for the due partitions with those for the settled ones.
    pub(super) fn plan_sessions(&mut self, requests: &mut Requests) {
        for broker_id in Vec::from_iter(self.fetch.at_brokers.by_broker.keys().copied()) {
            let session = self.fetch.at_brokers.by_broker.get_mut(&broker_id);
            let session = session.expect("only its own turn removes a session");
            if let Some(asked) = requests.get_mut(&broker_id) {
                let slot = |at: &usize| &self.wanted[*at].partition.slot;
                if !asked.places.iter().all(|at| session.can_place(slot(at))) {
                    let settled = session.restart();
                    asked.places.extend(self.wake(settled));
                    asked.places.sort_by_key(|at| self.wanted[*at].place());
                }
            } else if session.settled_groups().len() == 0 {
                session.restart();
            } else if let Some(link) = self.services.router.link(broker_id) {
                requests.insert(broker_id, Asked::new(link));
            } else {
                self.fail_session(broker_id);
            }
        }
    }

    /// Gives `start` the partitions of a request, or what the broker's session lacks of them.
    pub(super) fn name_partitions(&mut self, asked: &mut Asked, start: &mut v1::FetchStart) {
        let (broker_id, sessions) = (asked.link.broker_id, &mut self.fetch.at_brokers.by_broker);
        // One partition alone gains nothing from a new session.
        if self.uses_sessions && asked.places.len() > 1 {
            sessions.entry(broker_id).or_insert_with(|| {
                self.services.metrics.full_fetches.inc();
                BrokerSession::default()
            });
        }
        let Some(session) = sessions.get_mut(&broker_id).filter(|_| self.uses_sessions) else {
            start.partitions = asked.places.iter().map(|at| self.wanted[*at].ask).collect();
            return;
        };
        session.begin_request(start);
        asked.follower_count = session.settled_follower_count();
        for at in &asked.places {
            let Wanted { partition, ask, .. } = &mut self.wanted[*at];
            session.add(start, broker_id, *ask, &mut partition.slot);
            asked.follower_count += usize::from(ask.from_follower);
        }
    }

    /// The Raft group of a request that is about just one, settled or not.
    pub(super) fn only_group(&self, asked: &Asked) -> Option<u64> {
        let session = self.fetch.at_brokers.by_broker.get(&asked.link.broker_id);
        let session = session.filter(|_| self.uses_sessions);
        let settled = session.into_iter().flat_map(BrokerSession::settled_groups);
        let due = asked.places.iter();
        let due = due.map(|at| self.wanted[*at].ask.raft_group_id);
        let mut groups = due.chain(settled);
        groups.next().filter(|_| groups.next().is_none())
    }

    /// Wakes the partitions that a session's answer names, and fills in the due ones that it does not name.
    pub(super) fn take_session(&mut self, asked: &Asked, response: &v1::FetchResponse) {
        let (broker_id, sessions) = (asked.link.broker_id, &mut self.fetch.at_brokers.by_broker);
        let session = sessions.get_mut(&broker_id);
        let Some(session) = session.filter(|session| session.awaits_answer()) else {
            return;
        };
        if response.session_id.is_empty() {
            if session.has_begun() {
                self.has_lost_session = true;
                for at in self.end_session(broker_id) {
                    self.wanted[at].reopen(self.reading.read_committed);
                }
            } else {
                // The request was full, and so is the answer.
                sessions.remove(&broker_id);
            }
            return;
        }
        session.answered(&response.session_id);
        let named = response.partitions.iter();
        let woken = Vec::from_iter(named.filter_map(|one| session.wake(one.raft_group_id)));
        self.wake(woken);
        for at in &asked.places {
            self.wanted[*at].answer_as_sent(self.reading.read_committed);
        }
        let mut unnamed_at_follower = asked.follower_count;
        for result in &response.partitions {
            if let Some(at) = self.by_group.get(&result.raft_group_id) {
                let wanted = &mut self.wanted[*at];
                wanted.reported = offsets_of(result);
                // The count comes from outside: a broker may name a partition twice.
                unnamed_at_follower =
                    unnamed_at_follower.saturating_sub(wanted.ask.from_follower.into());
            }
        }
        let follower_reads = &self.services.metrics.follower_reads;
        follower_reads.inc_by(unnamed_at_follower as u64);
    }

    /// Fails all partitions of the sessions whose brokers have not answered.
    pub(super) fn fail_unanswered_sessions(&mut self) {
        let sessions = self.fetch.at_brokers.by_broker.iter();
        let unanswered = sessions.filter(|(_, session)| session.awaits_answer());
        for broker_id in Vec::from_iter(unanswered.map(|(id, _)| *id)) {
            self.fail_session(broker_id);
        }
    }

    /// Asks again after a broker has lost its session. Its answer has ended the long polls at the other brokers, so
    /// they are asked too, unless there is something for the client.
    pub(super) async fn repeat_in_full(&mut self, deadline: Instant) {
        // Only full requests are sure to be answered.
        let sessions = self.fetch.at_brokers.by_broker.values_mut();
        let settled = sessions.flat_map(BrokerSession::restart).collect();
        self.wake(settled);
        let has_news = self.has_news();
        for wanted in &mut self.wanted {
            wanted.partition.slot.kept = None;
            wanted.is_open |= !has_news;
            // There is no memory for such a batch yet. The broker reports it again.
            wanted.withheld_bytes = 0;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        self.round(left).await;
    }

    pub(super) fn wake_all(&mut self) {
        let settled = self.fetch.at_brokers.wake_all();
        self.wake(settled);
    }

    /// Adds partitions that were settled, as if their broker had answered without naming them. Returns their positions
    /// in `wanted`.
    fn wake(&mut self, settled: Vec<PartitionKey>) -> Range<usize> {
        let first = self.wanted.len();
        self.add(self.fetch.look_up(settled));
        for wanted in &mut self.wanted[first..] {
            let kept = wanted.partition.slot.kept;
            let kept = kept.expect("a broker keeps each settled partition");
            (wanted.asked, wanted.is_open) = (Some(kept.broker_id), false);
            wanted.ask.from_follower = kept.from_follower;
            wanted.answer_as_sent(self.reading.read_committed);
        }
        first..self.wanted.len()
    }

    /// Fails all partitions of a broker's session, and ends it.
    pub(super) fn fail_session(&mut self, broker_id: BrokerId) {
        let places = self.end_session(broker_id);
        self.fail(&places);
    }

    /// Returns the positions in `wanted` of all partitions that the session had.
    fn end_session(&mut self, broker_id: BrokerId) -> Vec<usize> {
        let Some(mut session) = self.fetch.at_brokers.by_broker.remove(&broker_id) else {
            return Vec::new();
        };
        self.wake(session.restart());
        let all = self.wanted.iter_mut().enumerate();
        let left = all.filter_map(|(at, wanted)| {
            let kept = &mut wanted.partition.slot.kept;
            kept.take_if(|kept| kept.broker_id == broker_id).map(|_| at)
        });
        left.collect()
    }
}

impl Wanted {
    /// Gives the partition the offsets that its broker has last reported, if those are known.
    fn answer_as_sent(&mut self, read_committed: bool) {
        let slot = &self.partition.slot;
        let is_current = slot.kept.is_some_and(|kept| kept.is_current);
        self.reported = slot.sent.filter(|_| is_current);
        if let Some([high_watermark, last_stable_offset, log_start_offset]) = self.reported {
            self.answer = super::unanswered(self.answer.index, read_committed);
            self.answer.high_watermark = high_watermark;
            self.answer.last_stable_offset = last_stable_offset;
            self.answer.log_start_offset = log_start_offset;
        }
    }
}

fn offsets_of(result: &v1::PartitionFetchResult) -> Option<Offsets> {
    let offsets = [
        result.high_watermark,
        result.last_stable_offset,
        result.log_start_offset,
    ];
    (result.error() == v1::PartitionError::None).then_some(offsets)
}
