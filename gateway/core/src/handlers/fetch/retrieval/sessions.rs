//! Uses the sessions that brokers keep for a client (`fetch_sessions::at_brokers`).
//!
//! Invariant: a session changes only what travels. Rights and leaders are checked for every partition in every fetch,
//! and a session that a broker has lost gives the client no error.

use chronik_proto::v1;
use tokio::time::Instant;

use super::{Asked, Retrieval};
use crate::fetch_sessions::at_brokers::BrokerSession;
use crate::protocol::fetch::PartitionFetched;

impl Retrieval<'_> {
    /// The session for a request about `count` partitions. One partition alone gains nothing from a new one.
    pub(super) fn session(
        &self,
        kept: Option<BrokerSession>,
        count: usize,
    ) -> Option<BrokerSession> {
        if kept.is_none() && count > 1 {
            self.services.metrics.full_fetches.inc();
            return Some(BrokerSession::default());
        }
        kept
    }

    /// Fills in the partitions that a session's answer does not name, and keeps the session for the next fetch.
    pub(super) fn take_unchanged(&mut self, asked: Asked, response: &v1::FetchResponse) {
        let Some(mut session) = asked.session else {
            return;
        };
        if response.session_id.is_empty() {
            // Otherwise the request was full, and so is the answer.
            if session.has_begun() {
                self.has_lost_session = true;
                for at in asked.places {
                    self.wanted[at].is_open = true;
                    self.clear_answer(at);
                }
            }
            return;
        }
        for (at, offsets) in asked.places.into_iter().zip(session.answered(response)) {
            let Some([high_watermark, last_stable_offset, log_start_offset]) = offsets else {
                continue;
            };
            if self.wanted[at].ask.from_follower {
                self.services.metrics.follower_reads.inc();
            }
            let answer = self.clear_answer(at);
            answer.high_watermark = high_watermark;
            answer.last_stable_offset = last_stable_offset;
            answer.log_start_offset = log_start_offset;
        }
        if let Some(sessions) = &self.sessions {
            sessions.put(asked.broker_id, session);
        }
    }

    /// Asks again after a broker has lost its session. Its answer has ended the long polls at the other brokers, so
    /// they are asked too, unless there is something for the client.
    pub(super) async fn repeat_in_full(&mut self, deadline: Instant) {
        // Only full requests are sure to be answered.
        if let Some(sessions) = &self.sessions {
            sessions.put_unused(sessions.take());
        }
        let has_news = self.has_news();
        for wanted in &mut self.wanted {
            wanted.is_open |= !has_news;
            // There is no memory for such a batch yet. The broker reports it again.
            wanted.withheld_bytes = 0;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        self.round(left).await;
    }

    fn clear_answer(&mut self, at: usize) -> &mut PartitionFetched {
        let (topic, partition) = self.wanted[at].place;
        let cleared = self.unanswered(self.topics[topic].partitions[partition].index);
        let answer = &mut self.topics[topic].partitions[partition];
        *answer = cleared;
        answer
    }
}
