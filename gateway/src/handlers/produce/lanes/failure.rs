//! Decides whether a failed produce request makes later requests of the connection fail, and for how long.
//!
//! Invariant: a failure counts until a request shows that the client has seen it, or the client has most likely
//! continued on another connection.

use std::time::{Duration, Instant};

use super::Position;
use crate::error::ErrorCode;

/// An idempotent producer continues with the batch that failed. If it has not done so after
/// this time, it has continued on another connection or given that batch up, and the broker decides again.
pub const RESUME_WAIT: Duration = Duration::from_secs(2);
/// Without sequence numbers, a request that arrives this soon after a failure was sent before the client saw it,
/// because clients wait longer before they retry. Each refusal restarts the wait, up to `QUIET_MAX` in total.
pub const QUIET: Duration = Duration::from_millis(50);
pub const QUIET_MAX: Duration = Duration::from_millis(500);

/// The earliest request of a turn that failed.
#[derive(Debug)]
pub struct Failure {
    pub code: ErrorCode,
    pub order: u64,
    pub position: Option<Position>,
    /// When the client was sent the first and the last error; `None` if it was sent none yet.
    pub answered: Option<(Instant, Instant)>,
}

impl Failure {
    /// Whether a batch at `position` that arrived at this time shows that the client has seen the failure. A client
    /// that has always waited for answers has most likely continued on another connection since. `is_ahead`: the
    /// client has sent this batch before it had all answers of the lane.
    pub fn is_seen_by(
        &self,
        position: Option<Position>,
        is_pipelined: bool,
        is_ahead: bool,
        arrived: Instant,
    ) -> bool {
        let Some((first, last)) = self.answered.filter(|(first, _)| *first <= arrived) else {
            return false;
        };
        let since = |answer| arrived.saturating_duration_since(answer);
        match (self.position, position) {
            (Some(failed), Some(next))
                if (failed.producer_id, failed.epoch) == (next.producer_id, next.epoch) =>
            {
                let wait = if is_pipelined { RESUME_WAIT } else { QUIET };
                failed.sequence == next.sequence || since(first) >= wait
            }
            // The producer has a new id or epoch, so it has started again.
            (Some(_), Some(_)) => true,
            // It would overtake a refused batch. Only a connection that stays open needs an end to the refusals.
            _ if is_ahead => !fails_what_follows(self.code) && since(first) >= QUIET_MAX,
            _ => since(last) >= QUIET || since(first) >= QUIET_MAX,
        }
    }

    /// Whether the client has sent a request before it had the last answer with this failure.
    pub fn is_answered_after(&self, arrived: Instant) -> bool {
        self.answered.is_some_and(|(_, last)| arrived < last)
    }
}

/// Whether all later requests of a connection to a Kafka broker would fail as well after this error: the broker no
/// longer leads the partition, or it died.
///
/// After the other errors of `is_sent_again`, a Kafka broker takes the next request as soon as the reason is gone, for
/// example when enough replicas are in sync again. So it keeps the order only of idempotent producers, and of those
/// with one request in flight. Here the connection stays open too: if it ended, each attempt of the client would
/// interrupt its other partitions. The pause after a failure (`QUIET`) keeps the order in most cases (decision 0020).
pub fn fails_what_follows(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::LeaderNotAvailable | ErrorCode::NotLeaderOrFollower | ErrorCode::RequestTimedOut
    )
}

/// Whether clients send a batch again after this error.
pub fn is_sent_again(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CorruptMessage
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError
            | ErrorCode::UnknownTopicId
            | ErrorCode::ConcurrentTransactions
    )
}
