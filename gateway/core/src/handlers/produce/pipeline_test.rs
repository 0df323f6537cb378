//! Runs a pipeline between a pipelining producer and brokers that act as Kafka's do, through elections, broken streams
//! and outdated metadata. Each seed is one order of events.
//!
//! Invariant: the producer never reports to the pipeline what it has seen, and no step takes any time.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

const SEEDS: u64 = 150;
const RECORDS: i32 = 40;
const IN_FLIGHT_MAX: usize = 5;
const BROKERS: usize = 3;
/// Faults end after this many steps, and the producer must be done after as many more.
const STEPS: usize = 4000;

const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;

/// What the producer is connected to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Address {
    /// The address of the broker that it takes for the leader.
    OfBroker,
    OneNode,
    Bootstrap,
    /// A gateway without pipelines, which shows that the model can swap and lose records.
    Unguarded,
}

/// One partition, as a Kafka broker keeps it.
#[derive(Default)]
struct Partition {
    /// Broker and epoch.
    leader: (usize, i32),
    log: Vec<i32>,
}

impl Partition {
    /// A record's number is also its sequence number.
    fn append(&mut self, broker: usize, batch: &Batch) -> ErrorCode {
        if self.leader.0 != broker || batch.bound.is_some_and(|epoch| epoch != self.leader.1) {
            return NOT_LEADER;
        }
        if batch.is_idempotent
            && let Some(last) = self.log.last()
        {
            // A leader without state of the producer has accepted any first sequence number.
            if batch.record <= *last {
                return ErrorCode::None;
            } else if batch.record != last + 1 {
                return ErrorCode::OutOfOrderSequenceNumber;
            }
        }
        self.log.push(batch.record);
        ErrorCode::None
    }
}

/// A request on a stream to a broker.
struct Batch {
    record: i32,
    is_idempotent: bool,
    bound: Option<i32>,
    /// Its place in `World::outcomes`.
    number: usize,
}

#[derive(Default)]
struct Connection {
    broker: usize,
    unread: VecDeque<i32>,
    pipeline: PartitionPipeline,
    /// Read, but without a response: record, request and number.
    taken: VecDeque<(i32, PipelineRequest, usize)>,
    responses: VecDeque<(i32, ErrorCode)>,
    is_ending: bool,
    in_flight: usize,
}

struct World {
    address: Address,
    is_idempotent: bool,
    producer_id: ProducerId,
    partition: Partition,
    /// The number of each broker's stream, and what is on it.
    streams: [(u64, VecDeque<Batch>); BROKERS],
    outcomes: Vec<Option<ErrorCode>>,
    known_to_gateway: (usize, i32),
    has_no_route: bool,
    /// The brokers refuse every batch for the moment.
    lacks_replicas: bool,
    /// The producer was sent OUT_OF_ORDER_SEQUENCE_NUMBER, although it has skipped no batch.
    saw_gap: bool,
    connection: Connection,
    acknowledged: Vec<bool>,
    next_record: i32,
    /// The producer has seen an error, and sends nothing until it has all responses.
    is_backing_off: bool,
}

impl World {
    fn run(seed: u64, address: Address, is_idempotent: bool) -> Self {
        let mut world = Self {
            address,
            is_idempotent,
            producer_id: [ProducerId(7), ProducerId::LOWEST_UNIQUE][seed as usize % 2],
            partition: Partition::default(),
            streams: [0, 1, 2].map(|number| (number, VecDeque::new())),
            outcomes: Vec::new(),
            known_to_gateway: (0, 0),
            has_no_route: false,
            lacks_replicas: false,
            saw_gap: false,
            connection: Connection::default(),
            acknowledged: vec![false; RECORDS as usize],
            next_record: 0,
            is_backing_off: false,
        };
        let mut random = StdRng::seed_from_u64(seed);
        for step in 0..2 * STEPS {
            let broker = random.random_range(0..BROKERS);
            match random.random_range(0..100) {
                0..2 if step < STEPS => world.elect(broker),
                2..4 if step < STEPS => world.break_stream(broker),
                4 if step < STEPS => world.time_out(),
                5..7 => world.has_no_route = step < STEPS && broker == 0,
                7 => world.lacks_replicas = step < STEPS && broker == 0 && is_idempotent,
                0..10 => world.known_to_gateway = world.partition.leader,
                10..25 => world.produce(),
                25..40 => world.read_request(),
                40..70 => world.append(broker),
                70..85 => world.write_response(),
                _ => world.read_response(),
            }
            if world.first_unacknowledged() == RECORDS {
                break;
            }
        }
        world
    }

    fn elect(&mut self, broker: usize) {
        self.partition.leader = (broker, self.partition.leader.1 + 1);
    }

    /// The broker may or may not have appended what has no response yet.
    fn break_stream(&mut self, broker: usize) {
        let numbers: Vec<_> = self.streams[broker].1.iter().map(|b| b.number).collect();
        (0..numbers.len() / 2).for_each(|_| self.append(broker));
        for number in numbers {
            self.outcomes[number] = Some(ErrorCode::RequestTimedOut);
        }
        self.streams[broker] = (self.streams[broker].0 + BROKERS as u64, VecDeque::new());
    }

    /// The gateway stops waiting for the oldest request, whose batch stays on its stream.
    fn time_out(&mut self) {
        if let Some((_, _, number)) = self.connection.taken.front() {
            self.outcomes[*number].get_or_insert(ErrorCode::RequestTimedOut);
        }
    }

    fn produce(&mut self) {
        if self.is_backing_off && self.connection.in_flight == 0 {
            (self.is_backing_off, self.next_record) = (false, self.first_unacknowledged());
            let leader = self.known_to_gateway.0;
            if self.address == Address::OfBroker && leader != self.connection.broker {
                self.connect(leader);
            }
        }
        let connection = &mut self.connection;
        if !self.is_backing_off
            && connection.in_flight < IN_FLIGHT_MAX
            && self.next_record < RECORDS
        {
            connection.unread.push_back(self.next_record);
            connection.in_flight += 1;
            self.next_record += 1;
        }
    }

    fn connect(&mut self, broker: usize) {
        self.connection = Connection {
            broker,
            ..Connection::default()
        };
    }

    /// Routes as `delivery::route` does.
    fn read_request(&mut self) {
        let (connection, (leader, epoch)) = (&mut self.connection, self.known_to_gateway);
        let Some(&record) = connection.unread.front().filter(|_| !connection.is_ending) else {
            return;
        };
        let (broker, node) = match self.address {
            Address::OfBroker => (connection.broker, connection.broker),
            Address::OneNode => (leader, 0),
            Address::Bootstrap | Address::Unguarded => (leader, leader),
        };
        let route = StreamRoute {
            node_id: BrokerId(node as i32),
            stream: self.streams[broker].0,
            leader_epoch: (broker == leader).then_some(epoch),
        };
        let request = PipelineRequest {
            sequence: self.is_idempotent.then_some(SequencePosition {
                producer_id: self.producer_id,
                ..position(0, record)
            }),
            is_acks_all: true,
            route: match self.has_no_route {
                true => Err(ErrorCode::LeaderNotAvailable),
                false => Ok(route),
            },
            is_pinned: !self.is_idempotent && self.address != Address::OfBroker,
        };
        let step = match self.address {
            Address::Unguarded => PipelineDecision::Send { leader_epoch: None },
            _ => connection.pipeline.enter(&request),
        };
        let number = self.outcomes.len();
        self.outcomes.push(match step {
            PipelineDecision::Wait => return,
            PipelineDecision::Refuse(code) | PipelineDecision::RefuseAndClose(code) => Some(code),
            PipelineDecision::Send { leader_epoch } => {
                self.streams[broker].1.push_back(Batch {
                    record,
                    is_idempotent: self.is_idempotent,
                    bound: leader_epoch,
                    number,
                });
                None
            }
        });
        connection.is_ending = matches!(step, PipelineDecision::RefuseAndClose(_));
        connection.unread.pop_front();
        connection.taken.push_back((record, request, number));
    }

    fn append(&mut self, broker: usize) {
        if let Some(batch) = self.streams[broker].1.pop_front() {
            // As in the broker, the first batch of a producer is not overtaken (`refusals.rs`).
            let code = match self.lacks_replicas && !self.partition.log.is_empty() {
                true => ErrorCode::NotEnoughReplicas,
                false => self.partition.append(broker, &batch),
            };
            self.outcomes[batch.number].get_or_insert(code);
        }
    }

    fn write_response(&mut self) {
        let connection = &mut self.connection;
        if let Some(&(record, request, number)) = connection.taken.front()
            && let Some(mut code) = self.outcomes[number]
        {
            connection.taken.pop_front();
            if self.address != Address::Unguarded {
                code = connection.pipeline.leave(&request, code);
            }
            connection.responses.push_back((record, code));
        }
    }

    fn read_response(&mut self) {
        let connection = &mut self.connection;
        if let Some((record, code)) = connection.responses.pop_front() {
            connection.in_flight -= 1;
            self.acknowledged[record as usize] |= code == ErrorCode::None;
            self.is_backing_off |= code != ErrorCode::None;
            self.saw_gap |= code == ErrorCode::OutOfOrderSequenceNumber;
        } else if connection.is_ending && connection.taken.is_empty() {
            let broker = connection.broker;
            self.connect(broker);
            self.is_backing_off = true;
        }
    }

    fn first_unacknowledged(&self) -> i32 {
        self.acknowledged.iter().take_while(|is| **is).count() as i32
    }

    /// A retry may repeat a record without sequence number, as with Kafka.
    fn has_all_in_order(&self) -> bool {
        let mut firsts = Vec::new();
        for record in &self.partition.log {
            if self.is_idempotent || !firsts.contains(record) {
                firsts.push(*record);
            }
        }
        firsts.into_iter().eq(0..RECORDS)
    }
}

fn position(epoch: i16, sequence: i32) -> SequencePosition {
    SequencePosition {
        producer_id: ProducerId(7),
        epoch: ProducerEpoch(epoch),
        sequence,
    }
}

#[test]
fn records_arrive_in_order_at_every_kind_of_address() {
    for address in [Address::OfBroker, Address::OneNode, Address::Bootstrap] {
        for (seed, is_idempotent) in (0..SEEDS).flat_map(|seed| [(seed, false), (seed, true)]) {
            let world = World::run(seed, address, is_idempotent);
            let case = format!("{address:?}, seed {seed}, idempotent: {is_idempotent}");
            assert_eq!(world.first_unacknowledged(), RECORDS, "stuck: {case}");
            assert!(!world.saw_gap, "{case}");
            assert!(
                world.has_all_in_order(),
                "{case}: {:?}",
                world.partition.log
            );
        }
    }
}

#[test]
fn without_a_lane_the_model_swaps_and_loses_acknowledged_records() {
    for is_idempotent in [false, true] {
        let mut worlds = (0..SEEDS).map(|seed| World::run(seed, Address::Unguarded, is_idempotent));
        assert!(
            worlds
                .any(|world| world.first_unacknowledged() == RECORDS && !world.has_all_in_order())
        );
    }
}

fn request(position: Option<SequencePosition>, leader_epoch: Option<i32>) -> PipelineRequest {
    PipelineRequest {
        sequence: position,
        is_acks_all: true,
        route: Ok(StreamRoute {
            node_id: BrokerId(1),
            stream: 1,
            leader_epoch,
        }),
        is_pinned: false,
    }
}

#[test]
fn what_follows_a_failure_depends_on_the_error_and_the_batch() {
    use ErrorCode::{KafkaStorageError, MessageTooLarge, NotEnoughReplicas, RequestTimedOut};
    use PipelineDecision::{Refuse, RefuseAndClose};
    let (send, first) = (
        PipelineDecision::Send { leader_epoch: None },
        Some(position(0, 0)),
    );
    let (second, restarted) = (Some(position(0, 1)), Some(position(1, 0)));
    for (code, failed, next, leader_epoch, expected) in [
        (NOT_LEADER, None, None, None, Refuse(NOT_LEADER)),
        (NOT_LEADER, None, None, Some(2), RefuseAndClose(NOT_LEADER)),
        (
            RequestTimedOut,
            first,
            second,
            Some(2),
            RefuseAndClose(NOT_LEADER),
        ),
        (RequestTimedOut, first, first, Some(2), send),
        (RequestTimedOut, first, restarted, Some(2), send),
        (
            KafkaStorageError,
            None,
            None,
            Some(1),
            RefuseAndClose(KafkaStorageError),
        ),
        (NotEnoughReplicas, None, None, Some(1), send),
        (
            NotEnoughReplicas,
            first,
            second,
            Some(1),
            RefuseAndClose(NotEnoughReplicas),
        ),
        (MessageTooLarge, first, second, Some(1), send),
    ] {
        let (mut pipeline, failed) = (PartitionPipeline::default(), request(failed, Some(1)));
        assert_eq!(pipeline.enter(&failed), send);
        pipeline.leave(&failed, code);
        let step = pipeline.enter(&request(next, leader_epoch));
        assert_eq!(step, expected, "{code:?}, then {next:?}");
    }
}

#[test]
fn no_batch_of_a_shared_producer_id_is_acknowledged_behind_one_that_is_sent_again() {
    use ErrorCode::{OutOfOrderSequenceNumber, RequestTimedOut};
    let (shared, unique) = (ProducerId(7), ProducerId::LOWEST_UNIQUE);
    for (producer_id, failure, expected) in [
        (shared, RequestTimedOut, RequestTimedOut),
        (shared, OutOfOrderSequenceNumber, RequestTimedOut),
        (shared, ErrorCode::MessageTooLarge, ErrorCode::None),
        (shared, ErrorCode::InvalidRecord, ErrorCode::None),
        (unique, RequestTimedOut, ErrorCode::None),
    ] {
        let batches = [0, 1].map(|sequence| {
            let at = SequencePosition {
                producer_id,
                ..position(0, sequence)
            };
            request(Some(at), Some(1))
        });
        let mut pipeline = PartitionPipeline::default();
        for batch in &batches {
            assert!(matches!(
                pipeline.enter(batch),
                PipelineDecision::Send { .. }
            ));
        }
        assert_eq!(pipeline.leave(&batches[0], failure), failure);
        assert_eq!(pipeline.leave(&batches[1], ErrorCode::None), expected);
        if failure == RequestTimedOut {
            assert!(matches!(
                pipeline.enter(&batches[0]),
                PipelineDecision::Send { .. }
            ));
            assert_eq!(
                pipeline.leave(&batches[0], ErrorCode::None),
                ErrorCode::None
            );
        }
    }
}

#[test]
fn a_gap_is_reported_only_if_no_earlier_batch_has_failed() {
    use ErrorCode::{MessageTooLarge, NotEnoughReplicas, RequestTimedOut};
    let gap = ErrorCode::OutOfOrderSequenceNumber;
    let batches = [0, 1].map(|sequence| {
        let at = SequencePosition {
            producer_id: ProducerId::LOWEST_UNIQUE,
            ..position(0, sequence)
        };
        request(Some(at), Some(1))
    });
    for (first, expected) in [
        (NOT_LEADER, NOT_LEADER),
        (RequestTimedOut, NOT_LEADER),
        (NotEnoughReplicas, NotEnoughReplicas),
        // The client does not send the first batch again.
        (MessageTooLarge, gap),
        (ErrorCode::None, gap),
        (gap, gap),
    ] {
        let mut pipeline = PartitionPipeline::default();
        for batch in &batches {
            assert!(matches!(
                pipeline.enter(batch),
                PipelineDecision::Send { .. }
            ));
        }
        assert_eq!(pipeline.leave(&batches[0], first), first);
        assert_eq!(pipeline.leave(&batches[1], gap), expected, "{first:?}");
    }
}

#[test]
fn after_a_gap_no_later_batch_of_a_shared_producer_id_is_sent() {
    let (send, refuse) = (
        PipelineDecision::Send { leader_epoch: None },
        PipelineDecision::RefuseAndClose(NOT_LEADER),
    );
    for (refused, next, expected) in [
        (5, position(0, 6), refuse),
        (5, position(0, 5), send),
        (5, position(0, 1), send),
        (5, position(1, 0), send),
        (i32::MAX, position(0, 0), refuse),
        (0, position(0, i32::MAX), send),
    ] {
        let (mut pipeline, failed) = (
            PartitionPipeline::default(),
            request(Some(position(0, refused)), Some(1)),
        );
        pipeline.enter(&failed);
        pipeline.leave(&failed, ErrorCode::OutOfOrderSequenceNumber);
        let step = pipeline.enter(&request(Some(next), Some(1)));
        assert_eq!(step, expected, "{refused}, then {next:?}");
    }
}

#[test]
fn with_acks_1_no_batch_passes_one_that_kafka_would_have_taken() {
    let (mut pipeline, code) = (PartitionPipeline::default(), ErrorCode::NotEnoughReplicas);
    let batch = PipelineRequest {
        is_acks_all: false,
        ..request(None, Some(1))
    };
    pipeline.enter(&batch);
    pipeline.leave(&batch, code);
    assert_eq!(
        pipeline.enter(&batch),
        PipelineDecision::RefuseAndClose(code)
    );
}

#[test]
fn a_pinned_batch_does_not_follow_the_leader_to_another_node() {
    let (mut pipeline, mut batch) = (PartitionPipeline::default(), request(None, Some(1)));
    batch.is_pinned = true;
    pipeline.enter(&batch);
    pipeline.leave(&batch, ErrorCode::None);
    batch.route.as_mut().unwrap().node_id = BrokerId(2);
    assert_eq!(pipeline.enter(&batch), PipelineDecision::Refuse(NOT_LEADER));
}

#[test]
fn a_gateway_that_does_not_know_of_the_leader_refuses_only_so_often() {
    let (mut pipeline, doubted) = (PartitionPipeline::default(), request(None, None));
    let steps = (0..=REFUSALS_MAX).map(|_| {
        let step = pipeline.enter(&doubted);
        pipeline.leave(&doubted, NOT_LEADER);
        step
    });
    let ends: Vec<_> = steps
        .map(|step| step == PipelineDecision::RefuseAndClose(NOT_LEADER))
        .collect();
    assert_eq!(
        ends.iter().position(|ends| *ends),
        Some(REFUSALS_MAX.into())
    );
}
