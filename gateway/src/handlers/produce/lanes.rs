//! Keeps produce requests in order within a lane: one client connection to one partition.
//!
//! Invariant: if a request fails with a retriable error, the later requests of that connection to the same partition
//! fail too, until the client has seen the failure. A request also fails while an earlier one is unanswered at another
//! leader, or on another stream. Without sequence numbers, it fails if the last acknowledged one went to another
//! leader.

mod failure;

use std::collections::HashMap;
use std::time::Instant;

use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::{BrokerId, ProducerId};
use chronik_types::record_batch::BatchHeader;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::failure::{Failure, RESUME_WAIT, fails_what_follows, is_sent_again};
use crate::error::ErrorCode;
use crate::protocol::produce::TopicKey;

/// With more lanes than this, failures are forgotten in partitions that the client no longer writes to.
const IDLE_LANES_MAX: usize = 1024;
/// With more lanes than this, all idle ones are forgotten. No client writes to so many partitions, but one can name
/// them.
const LANES_MAX: usize = 100_000;

/// A partition as the request names it.
pub type Key = (TopicKey, i32);

/// The key without the request, of which a topic's name is a slice.
fn copied(key: &Key) -> Key {
    match &key.0 {
        TopicKey::Name(name) => (TopicKey::Name((&**name).into()), key.1),
        TopicKey::Id(_) => key.clone(),
    }
}

/// The stream to a leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    pub broker_id: BrokerId,
    /// Number of the stream to that broker.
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

/// A request's place in its lane, to be given back with `leave`.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    turn: u64,
    order: u64,
    position: Option<Position>,
}

/// Permission to send a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pass {
    /// Set if earlier requests are unanswered: this one may be appended only under this leader epoch.
    pub leader_epoch: Option<i32>,
}

#[derive(Debug, Default)]
struct Lane {
    unanswered: usize,
    /// Rises when the client has seen a failure. Requests sent before that no longer count. No two lanes of a
    /// connection have the same turn, not even one after the other.
    turn: u64,
    next_order: u64,
    /// Requests of this turn that were sent and are unanswered. All of them went to `route`.
    under_way: usize,
    route: Option<Route>,
    /// The broker that the client takes for the leader: it acknowledged the last batch without a sequence number.
    leader: Option<BrokerId>,
    failure: Option<Failure>,
    /// The last answer was a success, and requests have followed each other without a pause since.
    is_flowing: bool,
    /// A request waits in `until_open` or `until_idle`.
    is_awaited: bool,
}

/// The lanes of one connection, one for each partition. Without them a batch could overtake an earlier one:
///
/// 1. The client sends batches 1 and 2, without waiting for an answer.
/// 2. The leader changes, and the old leader refuses batch 1.
/// 3. The gateway routes batch 2 to the new leader, which appends it.
/// 4. The client sends batch 1 again, and it ends up behind batch 2.
///
/// In Apache Kafka a connection leads to one broker. If that broker refuses a batch, it also
/// refuses those behind it, until the client has seen the error and connects to the new leader.
#[derive(Debug, Default)]
pub struct Lanes {
    table: Mutex<Table>,
    /// Cancelled when no further request of the connection may be read. Requests that wait in the socket do not show
    /// whether the client had seen a failure when it sent them. So the connection ends after the answers to those that
    /// were read, and the client sends all others again, in order.
    pub end: CancellationToken,
    /// Notified when a request has left a lane that is awaited.
    left: Notify,
}

#[derive(Debug, Default)]
struct Table {
    lanes: HashMap<Key, Lane>,
    /// Lanes that the last sweep left.
    left_by_sweep: usize,
    /// The latest turn of any lane.
    turns: u64,
    /// The client has sent a request to a partition before it had the answer to the last one.
    is_pipelined: bool,
}

impl Table {
    /// Forgets failures in partitions that the client no longer writes to. Runs only after the number of lanes has
    /// doubled, so that many busy lanes are not visited for each request.
    fn sweep(&mut self, now: Instant) {
        if self.lanes.len() >= IDLE_LANES_MAX.max(2 * self.left_by_sweep) {
            let are_too_many = self.lanes.len() >= LANES_MAX;
            let is_needed =
                |lane: &Lane| lane.unanswered > 0 || !(are_too_many || lane.is_forgotten(now));
            self.lanes.retain(|_, lane| is_needed(lane));
            self.left_by_sweep = self.lanes.len();
        }
    }
}

impl Lanes {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Waits, before a transactional batch enters, until the transaction is known to be open in the partition or no
    /// request is unanswered. So the batch that opens a transaction is on its way alone: clients end a transaction
    /// only after all answers. If the partition's leader refuses that batch at first, no other one is refused with it.
    pub async fn until_open(&self, key: &Key) {
        loop {
            let left = self.left.notified();
            match self.lock().lanes.get_mut(key) {
                Some(lane) if lane.unanswered > 0 => {
                    lane.is_awaited = true;
                    if lane.is_flowing {
                        return;
                    }
                }
                _ => return,
            }
            left.await;
        }
    }

    /// The number of the stream that has the lane's unanswered requests.
    pub fn stream(&self, key: &Key) -> Option<u64> {
        let table = self.lock();
        let lane = table.lanes.get(key).filter(|lane| lane.unanswered > 0)?;
        Some(lane.route?.stream)
    }

    /// Waits, before a request enters, until none is unanswered.
    pub async fn until_idle(&self, key: &Key) {
        self.lock().is_pipelined = true;
        loop {
            let left = self.left.notified();
            match self.lock().lanes.get_mut(key) {
                Some(lane) if lane.unanswered > 0 => lane.is_awaited = true,
                _ => return,
            }
            left.await;
        }
    }

    /// Whether a request that has not left its lane yet may be sent again: no other one is there, and none before it
    /// has failed.
    pub fn is_alone(&self, key: &Key) -> bool {
        let table = self.lock();
        let lane = table.lanes.get(key);
        lane.is_some_and(|lane| lane.unanswered == 1 && lane.failure.is_none())
    }

    /// Adds a request for a partition, in the order of the connection. `route` is where it
    /// would be sent, or why it cannot be sent. `arrived` is when the request was read. An error that was
    /// sent after that time does not count as seen: the client had already sent this request.
    pub fn enter(
        &self,
        key: &Key,
        position: Option<Position>,
        route: Result<Route, ErrorCode>,
        arrived: Instant,
    ) -> (Ticket, Result<Pass, ErrorCode>) {
        let mut table = self.lock();
        table.sweep(arrived);
        let Table {
            lanes,
            turns,
            is_pipelined,
            ..
        } = &mut *table;
        if !lanes.contains_key(key) {
            *turns += 1;
            let lane = Lane {
                turn: *turns,
                ..Lane::default()
            };
            lanes.insert(copied(key), lane);
        }
        let lane = lanes.get_mut(key).expect("it was added if it was missing");
        if let Some(failure) = &lane.failure
            && !self.end.is_cancelled()
            && failure.is_seen_by(position, *is_pipelined, lane.is_ahead(arrived), arrived)
        {
            lane.failure = None;
            *turns += 1;
            lane.turn = *turns;
            lane.under_way = 0;
        }
        *is_pipelined |= lane.is_ahead(arrived);
        let ticket = Ticket {
            turn: lane.turn,
            order: lane.next_order,
            position,
        };
        lane.next_order += 1;
        lane.unanswered += 1;
        lane.is_awaited = false;
        let pass = lane.pass(route);
        if let Err(code) = pass {
            lane.fail(&ticket, code);
        }
        (ticket, pass)
    }

    /// Notes that a broker refused a request. Its answer may have to wait for those of earlier requests, and no request
    /// that arrives meanwhile may succeed.
    pub fn refused(&self, key: &Key, ticket: &Ticket, code: ErrorCode) {
        if let Some(lane) = self.lock().lanes.get_mut(key)
            && ticket.turn == lane.turn
        {
            lane.fail(ticket, code);
        }
    }

    /// Notes which leader acknowledges a request, before it leaves.
    ///
    /// A client has a connection for each broker. If a gateway passed its requests on to a new leader, the client would
    /// move at some later refresh of its metadata, and a request on the new connection could overtake one on the old.
    /// So the next request fails, as in Apache Kafka. Sequence numbers make that unnecessary.
    pub fn acknowledged(&self, key: &Key, ticket: &Ticket) {
        if ticket.position.is_none()
            && let Some(lane) = self.lock().lanes.get_mut(key)
            && ticket.turn == lane.turn
        {
            lane.leader = lane.route.map(|route| route.broker_id);
        }
    }

    /// Removes a request, because its answer is about to be sent to the client.
    pub fn leave(&self, key: &Key, ticket: Ticket, was_sent: bool, code: ErrorCode, now: Instant) {
        let mut table = self.lock();
        let is_pipelined = table.is_pipelined;
        let lanes = &mut table.lanes;
        let lane = lanes
            .get_mut(key)
            .expect("a lane stays while requests are unanswered");
        lane.unanswered -= 1;
        if ticket.turn == lane.turn {
            if is_pipelined && fails_what_follows(code) {
                self.end.cancel();
            }
            if was_sent {
                lane.under_way -= 1;
            }
            if code == ErrorCode::NotLeaderOrFollower {
                lane.leader = None;
            }
            lane.fail(&ticket, code);
            if let Some(failure) = &mut lane.failure
                && is_sent_again(code)
            {
                let (first, _) = failure.answered.unwrap_or((now, now));
                failure.answered = Some((first, now));
            }
        }
        lane.is_flowing = code == ErrorCode::None;
        if lane.is_awaited {
            self.left.notify_waiters();
        } else if lane.unanswered == 0 {
            lane.is_flowing = false;
            if lane.failure.is_none() && lane.leader.is_none() {
                lanes.remove(key);
            }
        }
    }
}

impl Lane {
    fn pass(&mut self, route: Result<Route, ErrorCode>) -> Result<Pass, ErrorCode> {
        if let Some(failure) = &self.failure {
            return Err(failure.code);
        }
        let route = route?;
        let is_first = self.under_way == 0;
        let has_moved = match is_first {
            true => self.leader.is_some_and(|leader| leader != route.broker_id),
            false => self.route != Some(route) || route.leader_epoch.is_none(),
        };
        if has_moved {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        self.route = Some(route);
        self.under_way += 1;
        let leader_epoch = route.leader_epoch.filter(|_| !is_first);
        Ok(Pass { leader_epoch })
    }

    /// Stores the failure of the earliest request that will be sent again.
    fn fail(&mut self, ticket: &Ticket, code: ErrorCode) {
        if !is_sent_again(code) {
            return;
        }
        let answered = match &self.failure {
            Some(known) if known.order <= ticket.order => return,
            Some(known) => known.answered,
            None => None,
        };
        self.failure = Some(Failure {
            code,
            order: ticket.order,
            position: ticket.position,
            answered,
        });
    }

    /// Whether a request that arrived at this time was sent before the client had all earlier answers.
    fn is_ahead(&self, arrived: Instant) -> bool {
        let failure = self.failure.as_ref();
        self.unanswered > 0 || failure.is_some_and(|failure| failure.is_answered_after(arrived))
    }

    fn is_forgotten(&self, now: Instant) -> bool {
        let answered = self.failure.as_ref().and_then(|failure| failure.answered);
        answered.is_some_and(|(_, last)| now.saturating_duration_since(last) >= RESUME_WAIT)
    }
}

#[cfg(test)]
#[path = "lanes_test.rs"]
mod tests;
