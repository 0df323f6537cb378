//! Waits for the responses of the brokers to one round of a fetch.
//!
//! Invariant: after the first response, the round waits for no further records. Each other request has then responded,
//! is ended, or stays open for the next fetch (`open_polls`).

use std::future::poll_fn;
use std::task::Poll;

use chronik_proto::v1;
use futures::future::poll_immediate;
use tokio::time::{Duration, Instant, timeout_at};

use super::{BrokerFetch, FetchOperation, RESPONSE_GRACE};
use crate::error::CallError;
use crate::fetch_sessions::open_poll::PollRequest;
use crate::leader_router::{FetchTraffic, PendingResponse};

/// How much longer a busy broker may take. Clients wait longer, and would have to fetch the same records again.
const BUSY_BROKER_WAIT_MAX: Duration = Duration::from_secs(20);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A request whose response has not been taken yet.
pub(super) struct SentFetch {
    pub fetch: BrokerFetch,
    pub response: PendingResponse<FetchTraffic>,
    /// `None` if the request cannot stay open.
    pub poll: Option<PollRequest>,
    is_ended: bool,
}

impl SentFetch {
    pub fn new(
        fetch: BrokerFetch,
        response: PendingResponse<FetchTraffic>,
        poll: Option<PollRequest>,
    ) -> Self {
        SentFetch {
            fetch,
            response,
            poll,
            is_ended: false,
        }
    }

    /// Makes the broker respond now, with what it has.
    fn end(&mut self) {
        self.poll = None;
        if !std::mem::replace(&mut self.is_ended, true) {
            self.response.finish_early();
        }
    }
}

impl FetchOperation<'_> {
    pub(super) async fn collect_responses(
        &mut self,
        mut pending: Vec<SentFetch>,
        deadline: Instant,
    ) {
        let requested = pending.iter().flat_map(|one| &one.fetch.partition_indexes);
        let mut requested: Vec<usize> = requested.copied().collect();
        let mut first_woken = self.partitions.len();
        // Partitions that no response mentions stay failed.
        self.fail_partitions(&requested);
        let last_deadline = deadline + BUSY_BROKER_WAIT_MAX;
        let mut check_at = deadline - RESPONSE_GRACE / 2;
        let (mut is_first, mut has_failed_or_late) = (true, false);
        while !pending.is_empty() {
            let Ok(first) = timeout_at(check_at, next_response(&mut pending)).await else {
                has_failed_or_late = true;
                // A broker is late, and may have lost the leadership of parked partitions too.
                if self.uses_sessions {
                    self.wake_all_partitions();
                    requested.extend(first_woken..self.partitions.len());
                    first_woken = self.partitions.len();
                }
                let has_follower = requested
                    .iter()
                    .any(|at| self.partitions[*at].request.from_follower);
                let limit = if is_first && !has_follower {
                    last_deadline
                } else {
                    deadline
                };
                if !is_first {
                    pending.iter_mut().for_each(SentFetch::end);
                }
                if !self.are_leaders_unchanged(&requested) || check_at >= limit {
                    return;
                }
                check_at += LEADER_CHECK_INTERVAL;
                continue;
            };
            is_first = false;
            let mut arrived = Some(first);
            while let Some((broker_fetch, outcome)) = arrived {
                has_failed_or_late |= outcome.is_err();
                if let Ok(response) = outcome {
                    self.apply_session_response(&broker_fetch, &response);
                    self.accept_response(response);
                }
                arrived = poll_immediate(next_response(&mut pending)).await;
            }
            let may_stay_open = !has_failed_or_late && self.may_leave_polls_open(&pending);
            for sent in &mut pending {
                if !may_stay_open || sent.poll.is_none() {
                    sent.end();
                }
            }
            if pending.iter().all(|sent| sent.poll.is_some()) {
                return self.leave_polls_open(pending);
            }
        }
    }
}

/// Removes a request that has its response.
async fn next_response(
    pending: &mut Vec<SentFetch>,
) -> (BrokerFetch, Result<v1::FetchResponse, CallError>) {
    poll_fn(|context| {
        for at in 0..pending.len() {
            if let Poll::Ready(outcome) = pending[at].response.poll_response(context) {
                return Poll::Ready((pending.swap_remove(at).fetch, outcome));
            }
        }
        Poll::Pending
    })
    .await
}
