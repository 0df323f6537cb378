//! Uses the sessions that brokers keep for a client (`fetch_sessions::broker_sessions`), and wakes the parked
//! partitions that a fetch turns out to need.
//!
//! Invariant: a session changes only what a fetch costs. The client gets the response that it would get if every
//! partition were read, apart from `open_polls`, and a session that a broker has lost gives it no error.

use std::ops::Range;

use chronik_proto::v1;
use chronik_types::id::BrokerId;
use tokio::time::Instant;

use super::{BrokerFetch, FetchOperation, FetchesByBroker, PartitionFetchState};
use crate::fetch_sessions::broker_sessions::{BrokerFetchSession, FetchConditions};
use crate::fetch_sessions::partition::{FetchWatermarks, PartitionKey, RequestedPartition};

impl FetchOperation<'_> {
    /// Wakes the partitions whose route or rights may have changed since the last fetch.
    pub(super) fn wake_affected_partitions(&mut self) -> Vec<RequestedPartition> {
        let (router, image) = (&self.services.router, &self.snapshot.image);
        let brokers = image.brokers.keys().map(|id| {
            let is_reachable = router.link(*id).is_some_and(|link| link.is_usable());
            (*id, is_reachable, self.is_in_client_rack(*id))
        });
        let conditions = FetchConditions {
            read_committed: self.params.read_committed,
            denied: self.denied.clone(),
            brokers: brokers.collect(),
        };
        let sessions = &mut self.fetch.broker_sessions;
        let count_max = sessions.parked_count();
        let changed =
            router.next_route_changes(&mut sessions.route_changes, image.revision, count_max);
        let woken = match changed {
            Some(groups) if conditions == sessions.conditions => sessions.wake_raft_groups(&groups),
            _ => sessions.wake_all(),
        };
        sessions.conditions = conditions;
        self.fetch.look_up_woken_partitions(woken)
    }

    /// Removes a partition from the session that keeps it, unless it is still requested from that broker.
    pub(super) fn remove_from_stale_session(&mut self, at: usize, target: Option<BrokerId>) {
        let PartitionFetchState {
            partition, request, ..
        } = &mut self.partitions[at];
        let left = partition.cached.at_broker.take_if(|kept| {
            Some(kept.broker_id) != target || kept.raft_group_id != request.raft_group_id
        });
        if let Some(kept) = left {
            self.fetch.broker_sessions.forget_partition(kept);
        }
    }

    /// Adds a request for each broker that has only parked partitions. Restarts a session that cannot add the requested
    /// partitions in fetch order.
    pub(super) fn add_parked_partition_requests(&mut self, requests: &mut FetchesByBroker) {
        for broker_id in Vec::from_iter(self.fetch.broker_sessions.by_broker.keys().copied()) {
            let session = self.fetch.broker_sessions.by_broker.get_mut(&broker_id);
            let session = session.expect("only its own turn removes a session");
            if let Some(broker_fetch) = requests.get_mut(&broker_id) {
                let slot = |at: &usize| &self.partitions[*at].partition.cached;
                if !broker_fetch
                    .partition_indexes
                    .iter()
                    .all(|at| session.can_add_in_order(slot(at)))
                {
                    let parked = session.restart();
                    broker_fetch
                        .partition_indexes
                        .extend(self.add_woken_partitions(parked));
                    broker_fetch
                        .partition_indexes
                        .sort_by_key(|at| self.partitions[*at].fetch_order());
                }
            } else if session.parked_raft_groups().len() == 0 {
                session.restart();
            } else if let Some(link) = self.services.router.link(broker_id) {
                requests.insert(broker_id, BrokerFetch::new(link));
            } else {
                self.fail_session(broker_id);
            }
        }
    }

    /// Fills `start` with all partitions of the request or, in an incremental fetch, only with the new and changed
    /// ones.
    pub(super) fn add_partitions_to_request(
        &mut self,
        broker_fetch: &mut BrokerFetch,
        start: &mut v1::FetchStart,
    ) {
        let (broker_id, sessions) = (
            broker_fetch.link.broker_id,
            &mut self.fetch.broker_sessions.by_broker,
        );
        // A client with one partition gains nothing from a new session.
        if self.uses_sessions && self.fetch.partition_count > 1 {
            sessions.entry(broker_id).or_insert_with(|| {
                self.services.metrics.full_fetches.inc();
                BrokerFetchSession::default()
            });
        }
        let Some(session) = sessions.get_mut(&broker_id).filter(|_| self.uses_sessions) else {
            start.partitions = broker_fetch
                .partition_indexes
                .iter()
                .map(|at| self.partitions[*at].request)
                .collect();
            return;
        };
        session.begin_request(start);
        broker_fetch.follower_count = session.parked_follower_count();
        for at in &broker_fetch.partition_indexes {
            let PartitionFetchState {
                partition, request, ..
            } = &mut self.partitions[*at];
            session.add_to_request(start, broker_id, *request, &mut partition.cached);
            broker_fetch.follower_count += usize::from(request.from_follower);
        }
    }

    /// The Raft group of a request that is about just one, parked or not.
    pub(super) fn single_raft_group(&self, broker_fetch: &BrokerFetch) -> Option<u64> {
        let session = self
            .fetch
            .broker_sessions
            .by_broker
            .get(&broker_fetch.link.broker_id);
        let session = session.filter(|_| self.uses_sessions);
        let parked = session
            .into_iter()
            .flat_map(BrokerFetchSession::parked_raft_groups);
        let due = broker_fetch.partition_indexes.iter();
        let due = due.map(|at| self.partitions[*at].request.raft_group_id);
        let mut groups = due.chain(parked);
        groups.next().filter(|_| groups.next().is_none())
    }

    /// Wakes the parked partitions that are in the response. Requested partitions that it omits keep their last
    /// watermarks. If the broker has lost the session, its partitions are marked for a retry.
    pub(super) fn apply_session_response(
        &mut self,
        broker_fetch: &BrokerFetch,
        response: &v1::FetchResponse,
    ) {
        let (broker_id, sessions) = (
            broker_fetch.link.broker_id,
            &mut self.fetch.broker_sessions.by_broker,
        );
        let session = sessions.get_mut(&broker_id);
        let Some(session) = session.filter(|session| session.awaits_response()) else {
            return;
        };
        if response.session_id.is_empty() {
            if session.has_begun() {
                self.has_lost_session = true;
                for at in self.end_session(broker_id) {
                    self.partitions[at].reset_to_pending(self.params.read_committed);
                }
            } else {
                // The request was full, and so is the response.
                sessions.remove(&broker_id);
            }
            return;
        }
        session.record_response(&response.session_id);
        let named = response.partitions.iter();
        let woken = Vec::from_iter(named.filter_map(|one| session.wake(one.raft_group_id)));
        self.add_woken_partitions(woken);
        for at in &broker_fetch.partition_indexes {
            self.partitions[*at].fill_last_reported_offsets(self.params.read_committed);
        }
        let mut unnamed_at_follower = broker_fetch.follower_count;
        for result in &response.partitions {
            if let Some(at) = self.index_by_raft_group.get(&result.raft_group_id) {
                let state = &mut self.partitions[*at];
                state.reported = watermarks_if_successful(result);
                // The count comes from outside: a broker may name a partition twice.
                unnamed_at_follower =
                    unnamed_at_follower.saturating_sub(state.request.from_follower.into());
            }
        }
        let follower_reads = &self.services.metrics.follower_reads;
        follower_reads.inc_by(unnamed_at_follower as u64);
    }

    /// Fails all partitions of the sessions whose brokers have not responded.
    pub(super) fn fail_sessions_without_response(&mut self) {
        let sessions = self.fetch.broker_sessions.by_broker.iter();
        let awaiting = sessions.filter(|(_, session)| session.awaits_response());
        for broker_id in Vec::from_iter(awaiting.map(|(id, _)| *id)) {
            self.fail_session(broker_id);
        }
    }

    /// Repeats the round after a broker has lost its session. Its response has ended the long polls at the other
    /// brokers, so they are asked too, unless there is something for the client.
    pub(super) async fn retry_with_full_requests(&mut self, deadline: Instant) {
        // Only full requests are sure to be served.
        let sessions = self.fetch.broker_sessions.by_broker.values_mut();
        let parked = sessions.flat_map(BrokerFetchSession::restart).collect();
        self.add_woken_partitions(parked);
        let has_result = self.has_records_or_error();
        for state in &mut self.partitions {
            state.partition.cached.at_broker = None;
            state.is_pending |= !has_result;
            // No memory is reserved yet for a withheld batch. The broker reports its size again.
            state.withheld_bytes = 0;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        self.run_round(left).await;
    }

    pub(super) fn wake_all_partitions(&mut self) {
        let parked = self.fetch.broker_sessions.wake_all();
        self.add_woken_partitions(parked);
    }

    /// Adds partitions that were parked, as if their broker had responded without naming them. Returns their indexes in
    /// `partitions`.
    pub(super) fn add_woken_partitions(&mut self, parked: Vec<PartitionKey>) -> Range<usize> {
        let first = self.partitions.len();
        self.add_partitions(self.fetch.look_up_woken_partitions(parked));
        for state in &mut self.partitions[first..] {
            let kept = state.partition.cached.at_broker;
            let kept = kept.expect("a broker keeps each settled partition");
            (state.sent_to, state.is_pending) = (Some(kept.broker_id), false);
            state.request.from_follower = kept.from_follower;
            state.fill_last_reported_offsets(self.params.read_committed);
        }
        first..self.partitions.len()
    }

    /// Fails all partitions of a broker's session, and ends it.
    pub(super) fn fail_session(&mut self, broker_id: BrokerId) {
        let indexes = self.end_session(broker_id);
        self.fail_partitions(&indexes);
    }

    /// Ends a broker's session. Returns the indexes in `partitions` of all partitions that the session had.
    fn end_session(&mut self, broker_id: BrokerId) -> Vec<usize> {
        let Some(mut session) = self.fetch.broker_sessions.by_broker.remove(&broker_id) else {
            return Vec::new();
        };
        self.add_woken_partitions(session.restart());
        let all = self.partitions.iter_mut().enumerate();
        let left = all.filter_map(|(at, state)| {
            let kept = &mut state.partition.cached.at_broker;
            kept.take_if(|kept| kept.broker_id == broker_id).map(|_| at)
        });
        left.collect()
    }
}

impl PartitionFetchState {
    /// Gives the partition the offsets that its broker has last reported, if those are known.
    fn fill_last_reported_offsets(&mut self, read_committed: bool) {
        self.reported = self.last_reported_offsets();
        if self.reported.is_some() {
            self.fill_last_sent_offsets(read_committed);
        }
    }

    /// Gives the partition the offsets that its client was last sent, so that the response leaves it out.
    pub(super) fn fill_last_sent_offsets(&mut self, read_committed: bool) {
        self.reported = self.last_reported_offsets();
        let last_sent = self.partition.cached.last_sent;
        if let Some([high_watermark, last_stable_offset, log_start_offset]) = last_sent {
            self.response = super::empty_partition_response(self.response.index, read_committed);
            self.response.high_watermark = high_watermark;
            self.response.last_stable_offset = last_stable_offset;
            self.response.log_start_offset = log_start_offset;
        }
    }

    fn last_reported_offsets(&self) -> Option<FetchWatermarks> {
        let slot = &self.partition.cached;
        let is_current = slot.at_broker.is_some_and(|kept| kept.is_current);
        slot.last_sent.filter(|_| is_current)
    }
}

fn watermarks_if_successful(result: &v1::PartitionFetchResult) -> Option<FetchWatermarks> {
    let offsets = [
        result.high_watermark,
        result.last_stable_offset,
        result.log_start_offset,
    ];
    (result.error() == v1::PartitionError::None).then_some(offsets)
}
