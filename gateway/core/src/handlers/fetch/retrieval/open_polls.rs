//! Leaves the long polls at quiet brokers open when another broker has records, and continues them in the client's next
//! fetch. Ending and repeating them would cost three messages for each broker and fetch.
//!
//! Invariant: a fetch continues a poll only if it would send the same request. Otherwise it ends the poll, drops its
//! response, and has the broker report those partitions again. It then waits for that report: a client that is too slow
//! for any poll would otherwise get only the records of its fastest broker.

use std::time::Duration;

use chronik_proto::v1;
use chronik_types::id::BrokerId;
use tokio::time::{Instant, timeout_at};

use super::collection::SentFetch;
use super::{BrokerFetch, FetchOperation, FetchesByBroker, PartitionFetchState};
use crate::fetch_sessions::open_poll::{OpenPoll, PollRequest};
use crate::leader_router::BULK_BYTES;

/// How long a broker has to end a poll. After that, its session begins again.
const END_WAIT: Duration = Duration::from_millis(100);

impl FetchOperation<'_> {
    /// Routes the pending partitions. Afterwards, `open_polls` has only those that the round continues.
    pub(super) async fn route_and_end_outdated_polls(&mut self, wait: Duration) -> FetchesByBroker {
        let sessions = &self.fetch.broker_sessions.by_broker;
        self.open_polls.retain(|poll| {
            let session = sessions.get(&poll.broker_id);
            session.is_some_and(|session| session.open_poll_id() == Some(&poll.request.session_id))
        });
        loop {
            let requests = self.route_pending();
            let wait = self.limit_wait(wait);
            let sessions = self.fetch.broker_sessions.by_broker.iter();
            let open = sessions.filter(|(_, session)| session.open_poll_id().is_some());
            let outdated = open
                .map(|(broker_id, _)| *broker_id)
                .filter(|id| !self.would_repeat_poll(*id, requests.get(id), wait));
            let outdated = Vec::from_iter(outdated);
            if outdated.is_empty() {
                return requests;
            }
            Box::pin(self.end_polls(outdated)).await;
            for state in &mut self.partitions {
                state.is_pending = true;
            }
            self.sort_by_fetch_order();
        }
    }

    pub(super) fn take_open_poll(&mut self, broker_id: BrokerId) -> Option<OpenPoll> {
        let mut polls = self.open_polls.iter();
        let at = polls.position(|poll| poll.broker_id == broker_id)?;
        Some(self.open_polls.swap_remove(at))
    }

    /// `None` unless the request may stay open: it continues a session, and only waits for a few new records. A sampled
    /// fetch leaves nothing open, so that its trace is whole.
    pub(super) fn describe_poll(
        &self,
        broker_fetch: &BrokerFetch,
        start: &v1::FetchStart,
    ) -> Option<PollRequest> {
        let change = start.session.as_ref()?;
        let is_at_end = |at: &usize| {
            let slot = &self.partitions[*at].partition.cached;
            slot.is_at_end(self.params.read_committed)
        };
        let may_stay_open = start.max_wait_ms > 0
            && self.span.is_none()
            && !self.has_dropped_poll_response
            && self.params.last_fetched_bytes < BULK_BYTES
            && broker_fetch.partition_indexes.iter().all(is_at_end);
        may_stay_open.then(|| PollRequest {
            session_id: change.session_id.clone(),
            named: change.partitions.clone(),
            min_bytes: self.params.min_bytes,
            max_bytes: start.max_bytes as usize,
            response_max_bytes: start.max_bytes.max(start.first_batch_max_bytes()) as usize,
            read_committed: start.read_committed,
            expires_at: Instant::now() + Duration::from_millis(start.max_wait_ms.into()),
        })
    }

    /// Whether the client has enough, no further round follows, and there is memory for the responses to `pending`.
    pub(super) fn may_leave_polls_open(&self, pending: &[SentFetch]) -> bool {
        let polls = pending.iter().filter_map(|sent| sent.poll.as_ref());
        let bytes: usize = polls.map(|poll| poll.response_max_bytes).sum();
        if bytes == 0 || self.has_lost_session || self.received_bytes < self.params.min_bytes.max(1)
        {
            return false;
        }
        // Partitions count as failed until their broker responds.
        let awaited = pending
            .iter()
            .map(|sent| sent.fetch.partition_indexes.len());
        let is_incomplete = |state: &&PartitionFetchState| {
            state.response.error_code != 0 || state.withheld_bytes > 0
        };
        self.partitions.iter().filter(is_incomplete).count() == awaited.sum::<usize>()
            && self.memory.can_spare_for_open_polls(bytes)
    }

    /// The client's response has nothing new about the partitions of these requests.
    pub(super) fn leave_polls_open(&mut self, pending: Vec<SentFetch>) {
        for SentFetch {
            fetch,
            response,
            poll,
            ..
        } in pending
        {
            let request = poll.expect("every other request was ended");
            let broker_id = fetch.link.broker_id;
            let session = self.fetch.broker_sessions.by_broker.get_mut(&broker_id);
            session.expect("the poll continues a session").leave_open();
            for at in fetch.partition_indexes {
                self.partitions[at].fill_last_sent_offsets(self.params.read_committed);
            }
            self.open_polls.push(OpenPoll {
                broker_id,
                _memory: self
                    .memory
                    .reserve_for_open_poll(request.response_max_bytes),
                request,
                response,
            });
        }
    }

    fn would_repeat_poll(
        &self,
        broker_id: BrokerId,
        broker_fetch: Option<&BrokerFetch>,
        wait: Duration,
    ) -> bool {
        let mut polls = self.open_polls.iter();
        let Some(OpenPoll { request, .. }) = polls.find(|poll| poll.broker_id == broker_id) else {
            return false;
        };
        let indexes = broker_fetch.map_or(&[][..], |one| &one.partition_indexes);
        let mut named = request.named.iter();
        let is_unchanged = |at: &usize| {
            let state = &self.partitions[*at];
            state.partition.cached.at_broker.is_some_and(|kept| {
                !kept.has_moved
                    && (kept.is_current_for(&state.request) || named.next() == Some(&state.request))
            })
        };
        let now = Instant::now();
        indexes.iter().all(is_unchanged)
            && named.next().is_none()
            && !self.fetch.broker_sessions.by_broker[&broker_id].has_forgotten()
            && (now..=now + wait).contains(&request.expires_at)
            && !wait.is_zero()
            && self.span.is_none()
            && request.read_committed == self.params.read_committed
            && request.min_bytes == self.params.min_bytes
            && request.max_bytes <= self.params.max_bytes
    }

    /// Makes the sessions at these brokers ready for another request. That needs the id in the poll's response.
    async fn end_polls(&mut self, broker_ids: Vec<BrokerId>) {
        let polls = Vec::from_iter(broker_ids.iter().map(|id| self.take_open_poll(*id)));
        for poll in polls.iter().flatten() {
            poll.response.finish_early();
        }
        let deadline = Instant::now() + END_WAIT;
        for (broker_id, poll) in broker_ids.into_iter().zip(polls) {
            let response = match poll {
                Some(mut poll) => timeout_at(deadline, poll.response.wait()).await.ok(),
                None => None,
            };
            self.drop_poll_response(broker_id, response.and_then(Result::ok).unwrap_or_default());
        }
    }

    fn drop_poll_response(&mut self, broker_id: BrokerId, response: v1::FetchResponse) {
        let session = self.fetch.broker_sessions.by_broker.get_mut(&broker_id);
        let session = session.expect("the session was left open");
        let named = response.partitions.iter().map(|one| one.raft_group_id);
        let woken = if response.session_id.is_empty() {
            session.restart()
        } else {
            session.record_response(&response.session_id);
            named
                .clone()
                .filter_map(|group| session.wake(group))
                .collect()
        };
        self.add_woken_partitions(woken);
        self.has_dropped_poll_response |= !response.partitions.is_empty();
        for group in named {
            if let Some(at) = self.index_by_raft_group.get(&group)
                && let Some(kept) = &mut self.partitions[*at].partition.cached.at_broker
            {
                kept.is_current = false;
            }
        }
        let dropped = &self.services.metrics.fetch_dropped_bytes;
        dropped.inc_by(response.record_bytes() as u64);
    }
}
