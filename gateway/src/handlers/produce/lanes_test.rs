//! Tests of the order that lanes keep, by the answers that a client gets.

use bytes::Bytes;
use futures::FutureExt;

use super::failure::{QUIET, QUIET_MAX};
use super::*;

const FAILED: ErrorCode = ErrorCode::NotLeaderOrFollower;
const REFUSED: ErrorCode = ErrorCode::NotEnoughReplicas;

struct Connection {
    lanes: Lanes,
    key: Key,
    now: Instant,
}

impl Connection {
    fn new() -> Connection {
        Connection {
            lanes: Lanes::default(),
            key: (TopicKey::Name("t".into()), 0),
            now: Instant::now(),
        }
    }

    fn send(
        &self,
        position: Option<Position>,
        route: Result<Route, ErrorCode>,
    ) -> (Ticket, Result<Pass, ErrorCode>) {
        self.lanes.enter(&self.key, position, route, self.now)
    }

    fn answer(&self, sent: (Ticket, Result<Pass, ErrorCode>), code: ErrorCode) {
        let (ticket, pass) = sent;
        let code = pass.err().unwrap_or(code);
        if !code.is_error() {
            self.lanes.acknowledged(&self.key, &ticket);
        }
        self.lanes
            .leave(&self.key, ticket, pass.is_ok(), code, self.now);
    }
}

fn leader(broker_id: i32, leader_epoch: i32) -> Result<Route, ErrorCode> {
    Ok(Route {
        broker_id: BrokerId(broker_id),
        stream: 1,
        leader_epoch: Some(leader_epoch),
    })
}

fn at(sequence: i32) -> Option<Position> {
    Some(Position {
        producer_id: ProducerId(7),
        epoch: ProducerEpoch(0),
        sequence,
    })
}

#[test]
fn pipelined_requests_are_bound_to_the_leader_of_the_first() {
    let client = Connection::new();
    let first = client.send(at(0), leader(1, 3));
    assert_eq!(first.1, Ok(Pass { leader_epoch: None }));
    let second = client.send(at(1), leader(1, 3));
    assert_eq!(
        second.1,
        Ok(Pass {
            leader_epoch: Some(3)
        })
    );
    // The leader changes while both are unanswered: the third must not overtake them.
    let third = client.send(at(2), leader(2, 4));
    assert_eq!(third.1, Err(ErrorCode::NotLeaderOrFollower));
    client.answer(first, ErrorCode::None);
    client.answer(second, ErrorCode::None);
    assert!(!client.lanes.end.is_cancelled());
    client.answer(third, ErrorCode::None);
    assert!(client.lanes.end.is_cancelled());
}

#[test]
fn a_batch_with_a_sequence_number_is_refused_until_the_failed_one_is_repeated() {
    let mut client = Connection::new();
    let first = client.send(at(0), leader(1, 3));
    let second = client.send(at(1), leader(2, 4));
    assert_eq!(second.1, Err(FAILED));
    client.answer(first, REFUSED);
    // Sent before the client has read the error.
    client.now += QUIET_MAX;
    let third = client.send(at(2), leader(2, 4));
    assert_eq!(third.1, Err(REFUSED));
    let retry = client.send(at(0), leader(2, 4));
    assert_eq!(retry.1, Ok(Pass { leader_epoch: None }));
    client.answer(second, FAILED);
    client.answer(third, FAILED);
    let behind = client.send(at(1), leader(2, 4));
    assert_eq!(
        behind.1,
        Ok(Pass {
            leader_epoch: Some(4)
        })
    );
    client.answer(retry, ErrorCode::None);
    client.answer(behind, ErrorCode::None);
    assert!(client.lanes.lock().lanes.is_empty());
}

#[test]
fn a_producer_that_restarts_or_gives_a_batch_up_can_continue() {
    let mut client = Connection::new();
    client.answer(client.send(at(5), leader(1, 3)), FAILED);
    let fresh = Position {
        producer_id: ProducerId(8),
        epoch: ProducerEpoch(0),
        sequence: 0,
    };
    let sent = client.send(Some(fresh), leader(1, 3));
    assert!(sent.1.is_ok());
    client.answer(sent, FAILED);
    client.now += RESUME_WAIT;
    let next = Some(Position {
        sequence: 1,
        ..fresh
    });
    assert!(client.send(next, leader(1, 3)).1.is_ok());
}

#[test]
fn without_sequence_numbers_requests_are_accepted_again_after_a_pause() {
    let mut client = Connection::new();
    client.answer(client.send(None, leader(1, 3)), REFUSED);
    client.now += QUIET / 2;
    let early = client.send(None, leader(1, 3));
    assert_eq!(early.1, Err(REFUSED));
    client.answer(early, REFUSED);
    client.now += QUIET - QUIET / 4;
    let still_early = client.send(None, leader(1, 3));
    assert_eq!(still_early.1, Err(REFUSED));
    client.answer(still_early, REFUSED);
    client.now += QUIET;
    assert!(client.send(None, leader(1, 3)).1.is_ok());
    assert!(!client.lanes.end.is_cancelled());
}

#[test]
fn a_pause_does_not_count_while_a_refusal_is_unanswered() {
    for (code, pause) in [(REFUSED, QUIET), (FAILED, QUIET), (FAILED, QUIET_MAX)] {
        let mut client = Connection::new();
        client.answer(client.send(None, leader(1, 3)), code);
        // Its answer waits behind that of another partition.
        let second = client.send(None, leader(1, 3));
        client.now += pause;
        assert_eq!(client.send(None, leader(1, 3)).1, Err(code));
        client.answer(second, code);
        assert_eq!(client.lanes.end.is_cancelled(), code == FAILED);
    }
}

#[test]
fn a_request_that_was_read_before_the_last_refusal_does_not_overtake_it() {
    let mut client = Connection::new();
    client.answer(client.send(None, leader(1, 3)), FAILED);
    let second = client.send(None, leader(1, 3));
    let arrived = client.now + QUIET_MAX;
    client.now = arrived + QUIET;
    client.answer(second, FAILED);
    let third = client.lanes.enter(&client.key, None, leader(1, 3), arrived);
    assert_eq!(third.1, Err(FAILED));
    client.answer(third, FAILED);
    assert!(client.lanes.end.is_cancelled());
}

#[test]
fn a_client_that_never_pauses_is_served_again_on_a_connection_that_stays() {
    let mut client = Connection::new();
    client.answer(client.send(None, leader(1, 3)), REFUSED);
    assert_eq!(client.send(None, leader(1, 3)).1, Err(REFUSED));
    client.now += QUIET_MAX;
    assert!(client.send(None, leader(1, 3)).1.is_ok());
}

#[test]
fn a_leader_change_ends_the_connection_of_a_pipelining_client() {
    for position in [None, at(0)] {
        let mut client = Connection::new();
        let first = client.send(position, leader(1, 3));
        let second = client.send(position.and(at(1)), leader(1, 3));
        client.answer(first, FAILED);
        assert!(client.lanes.end.is_cancelled());
        client.answer(second, FAILED);
        client.now += RESUME_WAIT;
        let read_before_the_end = client.send(position.and(at(2)), leader(1, 3));
        assert_eq!(read_before_the_end.1, Err(FAILED));
    }
}

#[test]
fn after_an_acknowledgement_only_numbered_batches_are_passed_on_to_a_new_leader() {
    for (position, expected) in [(None, Some(FAILED)), (at(0), None)] {
        let mut client = Connection::new();
        client.answer(client.send(position, leader(1, 3)), ErrorCode::None);
        let reelected = client.send(position, leader(1, 4));
        assert!(reelected.1.is_ok());
        client.answer(reelected, ErrorCode::None);
        let moved = client.send(position, leader(2, 5));
        assert_eq!(moved.1.err(), expected);
        client.answer(moved, ErrorCode::None);
        // A client may use one connection for all brokers.
        client.now += QUIET;
        assert!(client.send(position, leader(2, 5)).1.is_ok());
    }
}

#[test]
fn a_client_that_waits_for_answers_may_have_continued_elsewhere() {
    let mut client = Connection::new();
    client.answer(client.send(at(0), leader(1, 3)), FAILED);
    assert!(!client.lanes.end.is_cancelled());
    client.now += QUIET;
    assert!(client.send(at(9), leader(1, 5)).1.is_ok());
}

#[test]
fn a_request_that_waits_does_not_overtake_one_that_fails_meanwhile() {
    for position in [None, at(0)] {
        let mut client = Connection::new();
        let first = client.send(position, leader(1, 3));
        let arrived = client.now;
        // The second request has been read, and waits for the first one or for a coordinator.
        client.now += RESUME_WAIT;
        client.answer(first, FAILED);
        let second = position.and(at(1));
        let second = (client.lanes).enter(&client.key, second, leader(2, 4), arrived);
        assert_eq!(second.1, Err(FAILED));
        // The client does send without waiting for answers.
        client.answer(second, FAILED);
        assert!(client.lanes.end.is_cancelled());
    }
}

#[test]
fn an_error_that_clients_do_not_retry_does_not_block_later_requests() {
    let client = Connection::new();
    client.answer(client.send(None, leader(1, 3)), ErrorCode::MessageTooLarge);
    assert!(client.lanes.lock().lanes.is_empty());
    let first = client.send(None, leader(1, 3));
    assert!(first.1.is_ok());
    client.answer(first, ErrorCode::None);
}

#[test]
fn the_batch_that_may_open_a_transaction_is_sent_alone() {
    let client = Connection::new();
    let wait = || Box::pin(client.lanes.until_open(&client.key));
    for transaction in 0..2 {
        assert!(wait().now_or_never().is_some(), "{transaction}");
        let first = client.send(at(0), leader(1, 3));
        let mut held_back = wait();
        assert!((&mut held_back).now_or_never().is_none());
        assert!(client.lanes.is_alone(&client.key));
        client.answer(first, ErrorCode::None);
        assert!(held_back.now_or_never().is_some());
        // From here on, the transaction is open, and requests are pipelined.
        let second = client.send(at(1), leader(1, 3));
        assert!(wait().now_or_never().is_some());
        let third = client.send(at(2), leader(1, 3));
        assert!(!client.lanes.is_alone(&client.key));
        client.answer(second, ErrorCode::None);
        client.answer(third, ErrorCode::None);
        // The client has all answers, and may end the transaction.
        assert!(client.lanes.lock().lanes.is_empty());
    }
}

#[test]
fn a_lane_does_not_keep_the_request_in_memory() {
    let mut client = Connection::new();
    let request = Bytes::from(vec![b't'; 1000]);
    client.key.0 = TopicKey::Name(request.slice(..1).try_into().unwrap());
    client.answer(client.send(None, leader(1, 3)), FAILED);
    client.key.0 = TopicKey::Name("t".into());
    assert_eq!(client.send(None, leader(1, 3)).1, Err(FAILED));
    assert!(request.is_unique());
}

#[test]
fn failures_of_made_up_partitions_do_not_pile_up() {
    for (pause, count_max) in [(RESUME_WAIT, IDLE_LANES_MAX), (QUIET / 1000, 2 * LANES_MAX)] {
        let mut client = Connection::new();
        for index in 0..3 * count_max {
            client.key.1 = i32::try_from(index).unwrap();
            client.now += pause;
            client.answer(
                client.send(None, Err(ErrorCode::UnknownTopicOrPartition)),
                FAILED,
            );
        }
        assert!(client.lanes.lock().lanes.len() <= count_max);
    }
}
