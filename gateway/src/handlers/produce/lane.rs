//! The order of the produce requests of one connection to one partition, as a state machine (decision 0020). Pure: it
//! has no clock, and knows nothing about the client.
//!
//! Invariants: all unanswered requests that were sent are on one stream, and bound to one leader epoch. After a failure
//! that a later request could overtake, the only request that is sent is the failed batch itself.

use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::{BrokerId, ProducerId};
use chronik_types::record_batch::BatchHeader;

use crate::error::ErrorCode;

/// After this many refusals the connection ends, even if its broker does not seem to lead: the gateway may be wrong.
/// Clients have five requests in flight at most, unless they are configured otherwise.
const REFUSALS_MAX: u8 = 10;

/// Without a lane, a batch could overtake an earlier one:
///
/// 1. The client sends batches 1 and 2, without waiting for an answer.
/// 2. The leader changes, and the old leader refuses batch 1.
/// 3. The gateway routes batch 2 to the new leader, which appends it.
/// 4. The client sends batch 1 again, and it ends up behind batch 2.
///
/// A request does not show whether its client had seen an error when it sent it. Only two things do: a new connection,
/// and the sequence number of the failed batch.
#[derive(Debug, Default)]
pub struct Lane {
    state: State,
    unanswered: usize,
    /// This producer has to send a batch again, and requests have followed without a pause since.
    failed_producer: Option<ProducerId>,
    /// The node that the client takes for the leader: it acknowledged the last batch that `is_pinned`.
    node_id: Option<BrokerId>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    Sending(Route),
    /// The gateway has refused a request, and the client has not been sent that answer yet.
    Failing(ErrorCode),
    /// The client has been sent an error. `position` is that of the earliest batch that failed.
    Failed {
        code: ErrorCode,
        position: Option<Position>,
        refusals: u8,
    },
}

/// One partition of a produce request.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub position: Option<Position>,
    pub is_acks_all: bool,
    /// Where it would be sent, or why it cannot be sent.
    pub route: Result<Route, ErrorCode>,
    /// The batch must not follow the leader to another node. The client would move there at some later refresh of its
    /// metadata, and a request on the new connection could overtake one on the old.
    pub is_pinned: bool,
}

/// The stream to a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// The node that stands for the broker.
    pub node_id: BrokerId,
    /// No two streams of a gateway have the same number.
    pub stream: u64,
    /// `None` if the broker may not be the leader.
    pub leader_epoch: Option<i32>,
}

/// Position of an idempotent producer's batch in its sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    sequence: i32,
}

/// What to do with a request. Unless it has to wait, it is in the lane until `leave`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// With an epoch, the broker may append it only in that epoch.
    Send {
        leader_epoch: Option<i32>,
    },
    /// Enter again when no request is unanswered.
    Wait,
    Refuse(ErrorCode),
    /// The partition could take records again, but only from a new connection.
    RefuseAndEnd(ErrorCode),
}

impl Lane {
    pub fn enter(&mut self, request: &Request) -> Step {
        let step = self.decide(request);
        self.unanswered += usize::from(step != Step::Wait);
        step
    }

    /// Removes the oldest request, because its answer is about to be sent to the client. Returns the code to send.
    pub fn leave(&mut self, request: &Request, code: ErrorCode) -> ErrorCode {
        self.unanswered -= 1;
        let code = self.withhold_success(request, code);
        if matches!(self.state, State::Failed { .. }) {
            return code;
        }
        if let (ErrorCode::None, true, Ok(route)) = (code, request.is_pinned, request.route) {
            self.node_id = Some(route.node_id);
        }
        if request.can_be_overtaken(code) {
            self.state = State::Failed {
                code: refusal_after(code),
                position: request.position,
                refusals: 0,
            };
        } else if self.unanswered == 0 {
            self.state = State::Idle;
        }
        code
    }

    pub fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// The route of the unanswered requests, unless one has failed.
    pub fn route(&self) -> Option<Route> {
        match self.state {
            State::Sending(route) => Some(route),
            _ => None,
        }
    }

    /// Whether a new lane would act in the same way.
    pub fn is_blank(&self) -> bool {
        self.unanswered == 0 && self.state == State::Idle && self.node_id.is_none()
    }

    /// librdkafka counts a failed batch as written once the next one is acknowledged. But if two producers share an id,
    /// the next one may have continued the other's sequence. So the client has to send both again. After a final error,
    /// it drops the failed batch and renumbers the unacknowledged ones, so a stored one would be stored twice.
    fn withhold_success(&mut self, request: &Request, mut code: ErrorCode) -> ErrorCode {
        let producer_id = request.position.map(|position| position.producer_id);
        if let Some(shared) = producer_id.filter(|id| !id.is_unique()) {
            if request.can_be_overtaken(code) || code == ErrorCode::OutOfOrderSequenceNumber {
                self.failed_producer = Some(shared);
            } else if code == ErrorCode::None && self.failed_producer == Some(shared) {
                code = ErrorCode::RequestTimedOut;
            }
        }
        if self.unanswered == 0 {
            self.failed_producer = None;
        }
        code
    }

    fn decide(&mut self, request: &Request) -> Step {
        match (&mut self.state, request.route) {
            (State::Failing(code), _) => Step::Refuse(refusal_after(*code)),
            (State::Failed { code, .. }, Err(_)) => Step::Refuse(*code),
            (State::Failed { position, .. }, Ok(route)) if request.resumes(*position) => {
                self.send_first(request, route)
            }
            (State::Failed { code, refusals, .. }, Ok(route)) => {
                *refusals = refusals.saturating_add(1);
                match route.leader_epoch.is_some() || *refusals >= REFUSALS_MAX {
                    true => Step::RefuseAndEnd(*code),
                    false => Step::Refuse(*code),
                }
            }
            (State::Idle | State::Sending(_), Err(code)) => self.refuse(request, code),
            (State::Sending(sent), Ok(route)) if *sent == route && route.leader_epoch.is_some() => {
                Step::Send {
                    leader_epoch: route.leader_epoch,
                }
            }
            (State::Idle | State::Sending(_), Ok(route)) => self.send_first(request, route),
        }
    }

    /// For a request that cannot join the unanswered ones.
    fn send_first(&mut self, request: &Request, route: Route) -> Step {
        if self.unanswered > 0 {
            return Step::Wait;
        }
        if request.is_pinned && self.node_id.is_some_and(|id| id != route.node_id) {
            return self.refuse(request, ErrorCode::NotLeaderOrFollower);
        }
        self.state = State::Sending(route);
        Step::Send { leader_epoch: None }
    }

    fn refuse(&mut self, request: &Request, code: ErrorCode) -> Step {
        if request.can_be_overtaken(code) {
            self.state = State::Failing(code);
        }
        Step::Refuse(code)
    }
}

impl Request {
    /// Whether the client sends the batch again after this error, and no later batch may be appended first.
    fn can_be_overtaken(&self, code: ErrorCode) -> bool {
        match code {
            // A Kafka broker would fail the later requests too: it lost the partition or its disk, or it died.
            ErrorCode::LeaderNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::KafkaStorageError => true,
            // A Kafka broker would have taken the batch.
            ErrorCode::NotEnoughReplicas if !self.is_acks_all => true,
            // A Kafka broker takes the next request as soon as the cause is gone. But a leader accepts any first
            // sequence number of a producer, and the retry of an earlier batch would then pass for a duplicate.
            ErrorCode::CorruptMessage
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::ConcurrentTransactions => self.position.is_some(),
            _ => false,
        }
    }

    /// Whether this is the batch that failed, or its producer has started again with a new epoch.
    fn resumes(&self, failed: Option<Position>) -> bool {
        self.position.zip(failed).is_some_and(|(next, failed)| {
            next == failed || next.producer_id == failed.producer_id && next.epoch > failed.epoch
        })
    }
}

impl Position {
    /// Position of the first batch in `records`; `None` if the batch has no sequence number.
    pub fn of(records: &[u8]) -> Option<Position> {
        let header = BatchHeader::parse(records).ok()?;
        header.is_idempotent().then_some(Position {
            producer_id: header.producer_id,
            epoch: header.producer_epoch,
            sequence: header.base_sequence,
        })
    }
}

/// The error for the requests behind a failed one. They were certainly not appended.
fn refusal_after(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::RequestTimedOut => ErrorCode::NotLeaderOrFollower,
        ErrorCode::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicas,
        code => code,
    }
}

#[cfg(test)]
#[path = "lane_test.rs"]
mod tests;
