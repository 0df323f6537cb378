//! A producer of one partition. An idempotent one has several batches in flight and retries each, in order, until it is
//! acknowledged. A plain one sends every batch once.
//!
//! Invariant: each batch is reported as acknowledged, as refused, or as neither.

use std::collections::VecDeque;

use bytes::Bytes;
use chronik_broker_replication::replica::{AppendError, AppendedOffset, RequiredAcks};
use chronik_storage::producer_state::ProducerError;
use chronik_types::id::{BrokerId, ProducerId, RaftGroupId};
use chronik_types::record_batch::{HEADER_SIZE, LENGTH_PREFIX_SIZE, crc32c};
use chronik_types::varint::put_varint;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::invariants::BatchKey;
use crate::invariants::order_holds::OrderHolds;
use crate::plan::{GroupPlan, Plan, Sabotage, TINY_LOG_BYTES};
use crate::requests::Ask;
use crate::trace::event;
use crate::transit::Transit;

/// How long a client waits for a response.
pub const RESPONSE_TIMEOUT_MS: u64 = 3_000;

/// How often an idempotent producer repeats a batch that is in flight, in each millisecond.
const REPEATS: f64 = 0.002;

/// In a compacted topic, this share of the records has a key of its own. The others share a few.
const UNIQUE_KEYS: f64 = 0.1;
const COMMON_KEYS: u64 = 4;

/// Length of a quiet period.
const QUIET_MS: u64 = 1_500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Idempotent,
    Plain(RequiredAcks),
}

/// The outcome of a batch, as its producer learns it.
pub enum Outcome {
    /// Acknowledged with acks=all, so it must be durable.
    Acked(AppendedOffset, BatchKey),
    /// Acknowledged with acks=1.
    OnLeader(AppendedOffset, BatchKey),
    /// Certainly not appended, and never sent again.
    Refused(BatchKey, AppendError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Sent { request: u64, until_ms: u64 },
    Done,
}

struct Batch {
    bytes: Bytes,
    key: BatchKey,
    state: State,
}

pub struct Producer {
    pub client: usize,
    pub group: RaftGroupId,
    pub kind: Kind,
    brokers: Vec<BrokerId>,
    target: BrokerId,
    batches: VecDeque<Batch>,
    in_flight_max: usize,
    next_sequence: i32,
    batch_count: u64,
    resume_at_ms: u64,
    /// After an error, nothing is sent until all requests in flight have a response.
    is_draining: bool,
    pub is_stopped: bool,
    /// A batch was acknowledged since this flag was reset.
    pub has_succeeded: bool,
    /// The partition has state of this producer, because a batch was acknowledged.
    is_known: bool,
    records_max: usize,
    record_bytes_max: usize,
    large_share: f64,
    pace_ms: u64,
    pub has_quiet_times: bool,
    sent_acks: RequiredAcks,
    /// Each batch has one record with a key, for a compacted topic.
    has_keys: bool,
}

impl Producer {
    pub fn new(
        client: usize,
        group: &GroupPlan,
        kind: Kind,
        plan: &Plan,
        random: &mut StdRng,
    ) -> Producer {
        let sent_acks = match (kind, plan.sabotage) {
            (Kind::Plain(acks), _) if acks != RequiredAcks::All => acks,
            (_, Sabotage::AckBeforeCommit) => RequiredAcks::Leader,
            _ => RequiredAcks::All,
        };
        Producer {
            client,
            group: group.id,
            kind,
            target: group.brokers[0],
            brokers: plan.brokers.clone(),
            batches: VecDeque::new(),
            in_flight_max: random.random_range(1..=5),
            next_sequence: 0,
            batch_count: 0,
            resume_at_ms: 0,
            is_draining: false,
            is_stopped: false,
            has_succeeded: false,
            is_known: kind != Kind::Idempotent,
            records_max: plan.records_max,
            record_bytes_max: plan.record_bytes_max,
            large_share: plan.large_share,
            pace_ms: plan.pace_ms,
            has_quiet_times: plan.has_quiet_times,
            sent_acks,
            has_keys: group.is_compacted(),
        }
    }

    pub fn acks(&self) -> RequiredAcks {
        self.sent_acks
    }

    /// Whether the outcome of every batch is settled.
    pub fn is_idle(&self) -> bool {
        self.batches.is_empty()
    }

    pub fn step(
        &mut self,
        now_ms: u64,
        transit: &mut Transit,
        random: &mut StdRng,
        order: &mut OrderHolds,
    ) {
        let mut has_timed_out = false;
        for batch in &mut self.batches {
            if let State::Sent { until_ms, .. } = batch.state
                && until_ms <= now_ms
            {
                batch.state = self.kind.after_unknown();
                has_timed_out = true;
            }
        }
        if has_timed_out {
            self.turn_elsewhere(None, random);
        }
        self.forget_done();
        let in_flight = |batch: &&Batch| matches!(batch.state, State::Sent { .. });
        let in_flight = self.batches.iter().filter(in_flight).count();
        if self.is_draining && in_flight == 0 {
            self.is_draining = false;
            self.resume_at_ms = now_ms + random.random_range(10..100);
        }
        let is_quiet = self.has_quiet_times && is_quiet(now_ms, self.group);
        if self.is_draining || now_ms < self.resume_at_ms || (is_quiet && !self.is_stopped) {
            return;
        }
        // A leader accepts any first sequence number from an unknown producer, as Kafka does. So a second batch could
        // be appended although another replica refused the first one.
        let in_flight_max = match self.is_known {
            true => self.in_flight_max,
            false => 1,
        };
        if !self.is_stopped && self.batches.len() < in_flight_max {
            let batch = self.make_batch(random);
            if self.kind != Kind::Idempotent {
                order.sent(self.client, batch.key);
            }
            self.batches.push_back(batch);
            self.resume_at_ms = now_ms + self.pace_ms;
        }
        let (client, target, group, acks) = (self.client, self.target, self.group, self.sent_acks);
        for batch in &mut self.batches {
            // As after a lost connection: only the response to the copy arrives.
            let repeats = self.kind == Kind::Idempotent
                && batch.state != State::Done
                && random.random_bool(REPEATS);
            if batch.state == State::Waiting || repeats {
                let ask = Ask::Produce(batch.bytes.clone(), acks, None);
                let request = transit.send(client, target, group, ask, random);
                let until_ms = match batch.state {
                    State::Sent { until_ms, .. } => until_ms,
                    _ => now_ms + RESPONSE_TIMEOUT_MS,
                };
                batch.state = State::Sent { request, until_ms };
            }
        }
    }

    /// Handles a response. None: its batch no longer waits for one, or the response is not final.
    pub fn handle_response(
        &mut self,
        request: u64,
        result: Result<AppendedOffset, AppendError>,
        random: &mut StdRng,
    ) -> Result<Option<Outcome>, String> {
        let is_asked =
            |batch: &Batch| matches!(batch.state, State::Sent { request: r, .. } if r == request);
        let Some(at) = self.batches.iter().position(is_asked) else {
            return Ok(None);
        };
        let batch = &mut self.batches[at];
        let key = batch.key;
        let error = match result {
            Ok(appended) => {
                batch.state = State::Done;
                self.has_succeeded = true;
                self.is_known = true;
                return Ok(Some(match self.kind {
                    Kind::Plain(RequiredAcks::Leader) => Outcome::OnLeader(appended, key),
                    _ => Outcome::Acked(appended, key),
                }));
            }
            Err(error) => error,
        };
        event!(
            "client {} group {}: {key:?} at broker {}: {error}",
            self.client,
            self.group,
            self.target
        );
        check_error(&error)?;
        batch.state = self.kind.after_unknown();
        let hint = match &error {
            AppendError::NotLeader { leader } => leader.map(|hint| hint.broker_id),
            _ => Some(self.target),
        };
        self.turn_elsewhere(hint, random);
        let may_be_appended = matches!(
            error,
            AppendError::TimedOut | AppendError::NotEnoughReplicasAfterAppend { .. }
        );
        let is_refused = self.kind != Kind::Idempotent && !may_be_appended;
        Ok(is_refused.then_some(Outcome::Refused(key, error)))
    }

    fn turn_elsewhere(&mut self, hint: Option<BrokerId>, random: &mut StdRng) {
        self.is_draining = true;
        let somewhere = *self.brokers.choose(random).unwrap();
        self.target = hint.unwrap_or(somewhere);
    }

    fn forget_done(&mut self) {
        match self.kind {
            // In order, so that batches that are sent again follow those that were sent before them.
            Kind::Idempotent => {
                while self.batches.front().is_some_and(|b| b.state == State::Done) {
                    self.batches.pop_front();
                }
            }
            Kind::Plain(_) => self.batches.retain(|batch| batch.state != State::Done),
        }
    }

    fn make_batch(&mut self, random: &mut StdRng) -> Batch {
        self.batch_count += 1;
        let count = if self.has_keys {
            1
        } else {
            random.random_range(1..=self.records_max)
        };
        let size = match random.random_bool(self.large_share) {
            true => random.random_range(TINY_LOG_BYTES / 4..TINY_LOG_BYTES * 2) as usize / count,
            false => random.random_range(1..=self.record_bytes_max),
        };
        // The same value in each record is enough to distinguish batches.
        let mut value = format!("{} {} ", self.client, self.batch_count).into_bytes();
        // A key that never comes again stays for ever, so its record is small.
        let is_only_use = self.has_keys && random.random_bool(UNIQUE_KEYS);
        value.resize(value.len() + if is_only_use { 0 } else { size }, b'x');
        let body: Vec<u8> = match (self.has_keys, is_only_use) {
            (false, _) => (0..count).flat_map(|at| record(at, &value)).collect(),
            (true, true) => keyed_record(0, Some(random.random()), &value),
            (true, false) => keyed_record(0, Some(random.random_range(0..COMMON_KEYS)), &value),
        };
        let numbers = match self.kind {
            Kind::Idempotent => Some(Numbers {
                producer_id: producer_id(self.client).0,
                epoch: 0,
                sequence: self.next_sequence,
            }),
            Kind::Plain(_) => None,
        };
        let bytes = encode(&body, count, 0, numbers);
        self.next_sequence += count as i32;
        Batch {
            key: BatchKey::of(&bytes),
            bytes: bytes.into(),
            state: State::Waiting,
        }
    }
}

impl Kind {
    /// What to do with a batch whose outcome is unknown.
    fn after_unknown(self) -> State {
        match self {
            Kind::Idempotent => State::Waiting,
            Kind::Plain(_) => State::Done,
        }
    }
}

/// As the controllers give it out. A retry with another id fails once compaction has removed its batch.
pub fn producer_id(client: usize) -> ProducerId {
    ProducerId(ProducerId::LOWEST_UNIQUE.0 + client as i64)
}

/// Whether clients do not use the partition now, if the plan has quiet times.
pub fn is_quiet(now_ms: u64, group: RaftGroupId) -> bool {
    (now_ms / QUIET_MS + group.0).is_multiple_of(3)
}

/// Fails for errors that a correct producer never gets.
fn check_error(error: &AppendError) -> Result<(), String> {
    match error {
        AppendError::NotLeader { .. }
        | AppendError::TimedOut
        | AppendError::NotEnoughReplicas { .. }
        | AppendError::NoProgress
        | AppendError::NotEnoughReplicasAfterAppend { .. }
        | AppendError::Producer(ProducerError::OutOfOrderSequence { .. })
        | AppendError::Storage => Ok(()),
        other => Err(format!("a producer got an unexpected error: {other}")),
    }
}

/// A record without a key, with the offset delta `at`.
pub fn record(at: usize, value: &[u8]) -> Vec<u8> {
    keyed_record(at, None, value)
}

pub fn keyed_record(at: usize, key: Option<u64>, value: &[u8]) -> Vec<u8> {
    let mut record = vec![0, 0];
    put_varint(&mut record, at as i64);
    put_varint(&mut record, key.map_or(-1, |_| 8));
    record.extend(key.iter().flat_map(|key| key.to_be_bytes()));
    put_varint(&mut record, value.len() as i64);
    record.extend_from_slice(value);
    record.push(0);
    let mut out = Vec::new();
    put_varint(&mut out, record.len() as i64);
    out.extend(record);
    out
}

/// What identifies a batch of an idempotent producer.
pub struct Numbers {
    pub producer_id: i64,
    pub epoch: i16,
    pub sequence: i32,
}

/// A record batch v2 as a client sends it.
pub fn encode(body: &[u8], count: usize, attributes: i16, numbers: Option<Numbers>) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_SIZE];
    bytes.extend_from_slice(body);
    let length = (bytes.len() - LENGTH_PREFIX_SIZE) as i32;
    let count = count as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    bytes[21..23].copy_from_slice(&attributes.to_be_bytes());
    bytes[23..27].copy_from_slice(&(count - 1).to_be_bytes());
    let numbers = numbers.unwrap_or(Numbers {
        producer_id: -1,
        epoch: -1,
        sequence: -1,
    });
    bytes[43..51].copy_from_slice(&numbers.producer_id.to_be_bytes());
    bytes[51..53].copy_from_slice(&numbers.epoch.to_be_bytes());
    bytes[53..57].copy_from_slice(&numbers.sequence.to_be_bytes());
    bytes[57..61].copy_from_slice(&count.to_be_bytes());
    let crc = crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}
