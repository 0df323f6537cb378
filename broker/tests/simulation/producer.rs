//! A producer of one partition. An idempotent one has several batches in flight and retries each, in order, until it is
//! acknowledged. After an error it may also send an acknowledged one again. A plain one sends every batch once.
//!
//! Invariant: each batch is reported as acknowledged, as refused, or as neither.

use std::collections::VecDeque;

use bytes::Bytes;
use chronik_broker_replication::replica::{AppendError, AppendedOffset, RequiredAcks};
use chronik_storage::producer_state::ProducerError;
use chronik_types::id::{BrokerId, ProducerId, RaftGroupId};
use chronik_types::offset::Offset;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::batches::Numbers;
use crate::invariants::BatchKey;
use crate::invariants::order_holds::OrderHolds;
use crate::plan::{GroupPlan, Plan, Sabotage};
use crate::reached;
use crate::requests::Ask;
use crate::trace::event;
use crate::transit::Transit;
use crate::workload::Workload;

/// How long a client waits for a response.
pub const RESPONSE_TIMEOUT_MS: u64 = 3_000;

/// How often an idempotent producer repeats a batch that is in flight, in each millisecond.
const REPEATS: f64 = 0.002;

/// The most batches that an idempotent producer has in flight, and so the number that a partition must recognize.
pub const IN_FLIGHT_MAX: usize = 5;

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
    acked_at: Option<Offset>,
    /// All earlier batches were acknowledged when it was last sent, so it cannot be out of order.
    is_next: bool,
}

pub struct Producer {
    pub client: usize,
    pub group: RaftGroupId,
    pub kind: Kind,
    brokers: Vec<BrokerId>,
    target: BrokerId,
    batches: VecDeque<Batch>,
    /// The acknowledged batches before those, of an idempotent producer.
    acked: VecDeque<Batch>,
    in_flight_max: usize,
    next_sequence: i32,
    resume_at_ms: u64,
    /// After an error, nothing is sent until all requests in flight have a response.
    is_draining: bool,
    pub is_stopped: bool,
    /// A batch was acknowledged since this flag was reset.
    pub has_succeeded: bool,
    /// The partition has state of this producer, because a batch was acknowledged.
    is_known: bool,
    workload: Workload,
    pace_ms: u64,
    pub has_quiet_times: bool,
    sent_acks: RequiredAcks,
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
            acked: VecDeque::new(),
            in_flight_max: random.random_range(1..=IN_FLIGHT_MAX),
            next_sequence: 0,
            resume_at_ms: 0,
            is_draining: false,
            is_stopped: false,
            has_succeeded: false,
            is_known: kind != Kind::Idempotent,
            workload: Workload::new(client, group, plan, random),
            pace_ms: plan.pace_ms,
            has_quiet_times: plan.has_quiet_times,
            sent_acks,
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
                batch.state = batch.after_unknown(self.kind);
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
            self.resend_acked(random);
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
        self.send_waiting(now_ms, transit, random);
    }

    fn send_waiting(&mut self, now_ms: u64, transit: &mut Transit, random: &mut StdRng) {
        let (client, target, group, acks) = (self.client, self.target, self.group, self.sent_acks);
        let mut is_next = true;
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
                (batch.state, batch.is_next) = (State::Sent { request, until_ms }, is_next);
            }
            is_next &= batch.acked_at.is_some();
        }
    }

    /// Sends the oldest of the last five batches again, as if its response had been lost with the previous leader.
    fn resend_acked(&mut self, random: &mut StdRng) {
        let count = (IN_FLIGHT_MAX - self.batches.len()).min(self.acked.len());
        if count > 0 && random.random_bool(0.5) {
            for batch in self.acked.drain(..).rev().take(count) {
                self.batches.push_front(batch);
            }
            self.batches[0].state = State::Waiting;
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
                match batch.acked_at.replace(appended.base_offset) {
                    None => self.has_succeeded = true,
                    Some(at) if at == appended.base_offset => reached::note("batch sent again"),
                    Some(at) => return Err(format!("{key:?} had {at}, and gets {appended:?}")),
                }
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
        check_error(&error, batch.is_next)?;
        batch.state = match error {
            AppendError::NotLeader { .. } if self.kind == Kind::Idempotent => State::Waiting,
            _ => batch.after_unknown(self.kind),
        };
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
                while let Some(done) = self.batches.pop_front_if(|b| b.state == State::Done) {
                    self.acked.push_back(done);
                    if self.acked.len() > IN_FLIGHT_MAX {
                        self.acked.pop_front();
                    }
                }
            }
            Kind::Plain(_) => self.batches.retain(|batch| batch.state != State::Done),
        }
    }

    fn make_batch(&mut self, random: &mut StdRng) -> Batch {
        let records = self.workload.next_records(random);
        let numbers = match self.kind {
            Kind::Idempotent => Some(Numbers {
                producer_id: producer_id(self.client).0,
                epoch: 0,
                sequence: self.next_sequence,
            }),
            Kind::Plain(_) => None,
        };
        self.next_sequence += records.count as i32;
        let bytes = records.into_batch(0, numbers);
        Batch {
            key: BatchKey::of(&bytes),
            bytes,
            state: State::Waiting,
            acked_at: None,
            is_next: false,
        }
    }
}

impl Batch {
    /// What to do after a request whose outcome is unknown.
    fn after_unknown(&self, kind: Kind) -> State {
        match kind == Kind::Idempotent && self.acked_at.is_none() {
            true => State::Waiting,
            false => State::Done,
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
fn check_error(error: &AppendError, is_next: bool) -> Result<(), String> {
    match error {
        AppendError::Producer(ProducerError::OutOfOrderSequence { .. }) if is_next => Err(format!(
            "a batch is out of order, although all before it were acknowledged: {error}"
        )),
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
