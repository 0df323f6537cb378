//! A producer of transactions in one partition, together with the gateway and the coordinator behind it. It follows
//! KIP-890 or the older protocol.
//!
//! Invariant: how a transaction ends is decided before its first marker is sent. The next one begins after a marker was
//! written. Batches that the producer abandoned may still be in flight then.

use bytes::Bytes;
use chronik_broker_replication::replica::{AppendError, AppendedOffset, RequiredAcks};
use chronik_storage::producer_state::{CoordinatorConfirmation, MarkerWriteRequest, ProducerError};
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::{BrokerId, RaftGroupId};
use chronik_types::offset::Offset;
use chronik_types::record_batch::BatchHeader;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::batches::Numbers;
use crate::invariants::transactions_are_whole::{TransactionsAreWhole, check_acked_marker};
use crate::invariants::{BatchKey, Invariants};
use crate::plan::{GroupPlan, Plan, pick};
use crate::producer::{RESPONSE_TIMEOUT_MS, is_quiet, producer_id};
use crate::reached;
use crate::requests::Ask;
use crate::trace::event;
use crate::transit::Transit;
use crate::workload::Workload;

/// Coordinators have connections of their own, so markers may overtake batches.
const COORDINATORS_FROM: usize = 1_000;
/// How often the producer aborts while it waits for a response, in each millisecond and after an error.
const GIVES_UP: f64 = 0.001;
const GIVES_UP_AFTER_ERROR: f64 = 0.2;
/// How often a batch or a marker is sent twice, so that the second meets the first in flight.
const REPEATS: f64 = 0.05;
/// How often a gateway holds a batch up until the producer has aborted, and how long after the marker it is sent on.
const HELD_UP: f64 = 0.04;
const HELD_UP_MS: [u64; 6] = [1, 1, 2, 5, 20, 500];
const BATCHES_MAX: u32 = 4;
/// How often the producer pauses after a batch, so that compaction, uploads and restarts meet an open transaction.
const PAUSES: f64 = 0.02;
const PAUSE_MAX_MS: u64 = 1_500;
const COMMITS: f64 = 0.6;
/// A batch of a transaction.
const ATTRIBUTES: i16 = 0x10;

pub struct Transactions {
    pub client: usize,
    pub group: RaftGroupId,
    brokers: Vec<BrokerId>,
    target: BrokerId,
    /// 2: every transaction has a producer epoch of its own.
    version: u32,
    epoch: i16,
    next_sequence: i32,
    /// Counts the transactions.
    number: u32,
    /// Batches that are still to be written.
    batches_left: u32,
    has_begun: bool,
    batch: Option<(Bytes, BatchKey)>,
    /// A batch that a gateway holds up, and until when.
    held_up: Option<(Ask, u64)>,
    confirmation: Option<CoordinatorConfirmation>,
    /// As the partition reported it last.
    last_marker: Offset,
    /// Whether the transaction commits, once that is decided.
    is_commit: Option<bool>,
    /// The outcome of a batch is unknown, so the next transaction needs a new producer epoch.
    has_given_up: bool,
    /// The request in flight, and when the response is too late.
    asked: Option<(u64, u64)>,
    resume_at_ms: u64,
    pace_ms: u64,
    workload: Workload,
    pub has_quiet_times: bool,
    pub is_stopped: bool,
    /// A batch was acknowledged since this flag was reset.
    pub has_succeeded: bool,
}

impl Transactions {
    pub fn new(client: usize, group: &GroupPlan, plan: &Plan, random: &mut StdRng) -> Transactions {
        let mut new = Transactions {
            client,
            group: group.id,
            target: group.brokers[0],
            brokers: plan.brokers.clone(),
            version: random.random_range(1..=2),
            epoch: 0,
            next_sequence: 0,
            number: 0,
            batches_left: 0,
            has_begun: false,
            batch: None,
            held_up: None,
            confirmation: None,
            last_marker: Offset(-1),
            is_commit: None,
            has_given_up: false,
            asked: None,
            resume_at_ms: 0,
            pace_ms: plan.pace_ms,
            workload: Workload::new(client, group, plan, random).with_small_records(),
            has_quiet_times: plan.has_quiet_times,
            is_stopped: false,
            has_succeeded: false,
        };
        new.begin(random);
        new
    }

    /// Whether every transaction has ended.
    pub fn is_idle(&self) -> bool {
        !self.has_begun
    }

    fn begin(&mut self, random: &mut StdRng) {
        self.batches_left = random.random_range(1..=BATCHES_MAX);
        self.confirmation = (self.version == 2).then_some(CoordinatorConfirmation::Epoch);
        self.has_begun = false;
        self.has_given_up = false;
        self.is_commit = None;
    }

    pub fn step(
        &mut self,
        now_ms: u64,
        transit: &mut Transit,
        random: &mut StdRng,
        whole: &mut TransactionsAreWhole,
    ) {
        if let Some((ask, _)) = self.held_up.take_if(|(_, until_ms)| *until_ms <= now_ms) {
            reached::note("batch sent after its marker");
            transit.send(self.client, self.target, self.group, ask, random);
        }
        if let Some((_, until_ms)) = self.asked {
            let is_late = until_ms <= now_ms;
            let gives_up = self.is_commit.is_none() && random.random_bool(GIVES_UP);
            if !is_late && !gives_up {
                return;
            }
            self.asked = None;
            self.turn_elsewhere(None, now_ms, random);
            if gives_up {
                self.give_up(whole);
            }
        }
        let is_quiet = self.has_quiet_times && is_quiet(now_ms, self.group);
        if now_ms < self.resume_at_ms || (is_quiet && !self.is_stopped) {
            return;
        }
        if self.is_commit.is_none() && self.batch.is_none() {
            if self.is_stopped && !self.has_begun {
                return;
            }
            match self.batches_left {
                0 => self.decide(random.random_bool(COMMITS), whole),
                _ => self.make_batch(random, whole),
            }
            if self.held_up.is_none()
                && let Some(ask) = self.produce_request()
                && random.random_bool(HELD_UP)
            {
                self.held_up = Some((ask, now_ms + pick(&HELD_UP_MS, random)));
                self.give_up(whole);
            }
        }
        let (client, ask) = match (self.produce_request(), self.is_commit) {
            (_, Some(is_commit)) => (
                COORDINATORS_FROM + self.client,
                Ask::End(self.marker(is_commit)),
            ),
            (Some(ask), None) => (self.client, ask),
            (None, None) => return,
        };
        if random.random_bool(REPEATS) {
            transit.send(client, self.target, self.group, ask.clone(), random);
        }
        let request = transit.send(client, self.target, self.group, ask, random);
        self.asked = Some((request, now_ms + RESPONSE_TIMEOUT_MS));
    }

    fn produce_request(&self) -> Option<Ask> {
        let (bytes, _) = self.batch.as_ref()?;
        Some(Ask::Produce(
            bytes.clone(),
            RequiredAcks::All,
            self.confirmation,
        ))
    }

    fn marker(&self, is_commit: bool) -> MarkerWriteRequest {
        let epoch = self.epoch + i16::from(self.version == 2);
        MarkerWriteRequest {
            producer_id: producer_id(self.client),
            producer_epoch: ProducerEpoch(epoch),
            coordinator_epoch: 1,
            is_commit,
            transaction_version: self.version,
            expected_last_marker: (self.version == 1).then_some(self.last_marker),
        }
    }

    fn decide(&mut self, is_commit: bool, whole: &mut TransactionsAreWhole) {
        self.is_commit = Some(is_commit);
        self.batch = None;
        whole.decided(producer_id(self.client), self.number, is_commit);
    }

    /// Aborts the transaction although the outcome of a batch is unknown.
    fn give_up(&mut self, whole: &mut TransactionsAreWhole) {
        self.has_given_up = true;
        self.decide(false, whole);
    }

    fn make_batch(&mut self, random: &mut StdRng, whole: &mut TransactionsAreWhole) {
        let records = self.workload.next_records(random);
        let numbers = Numbers {
            producer_id: producer_id(self.client).0,
            epoch: self.epoch,
            sequence: self.next_sequence,
        };
        self.next_sequence += records.count as i32;
        let bytes = records.into_batch(ATTRIBUTES, Some(numbers));
        let key = BatchKey::of(&bytes);
        whole.sent(&BatchHeader::parse(&bytes).unwrap(), self.number);
        self.has_begun = true;
        self.batch = Some((bytes, key));
    }

    pub fn handle_response(
        &mut self,
        now_ms: u64,
        request: u64,
        result: Result<AppendedOffset, AppendError>,
        random: &mut StdRng,
        invariants: &mut Invariants,
    ) -> Result<(), String> {
        if self.asked.take_if(|(asked, _)| *asked == request).is_none() {
            return Ok(());
        }
        let error = match result {
            Ok(appended) if let Some(is_commit) = self.is_commit => {
                if let [found, ..] = invariants
                    .replicas
                    .log_from(self.group, appended.base_offset)
                {
                    check_acked_marker(&self.marker(is_commit), found)?;
                }
                self.ended(random);
                return Ok(());
            }
            Ok(appended) => {
                self.has_succeeded = true;
                self.batches_left -= 1;
                self.resume_at_ms = now_ms + self.pace_ms;
                if random.random_bool(PAUSES) {
                    self.resume_at_ms += random.random_range(0..PAUSE_MAX_MS);
                }
                let ((_, key), at) = (self.batch.take().unwrap(), appended.base_offset);
                return (invariants.acked).acked(self.group, at, key, &invariants.replicas);
            }
            Err(error) => error,
        };
        event!(
            "transaction {} of client {} in group {} at broker {}: {error}",
            self.number,
            self.client,
            self.group,
            self.target
        );
        let hint = match &error {
            AppendError::Producer(ProducerError::TransactionUnconfirmed { last_marker })
                if self.version == 1 =>
            {
                // The coordinator sends the marker again. Or it confirms the partition, and the gateway sends the batch
                // again.
                self.last_marker = *last_marker;
                self.confirmation = Some(CoordinatorConfirmation::SinceMarker(*last_marker));
                return Ok(());
            }
            AppendError::NotLeader { leader } => leader.map(|hint| hint.broker_id),
            AppendError::TimedOut
            | AppendError::NotEnoughReplicas { .. }
            | AppendError::NoProgress
            | AppendError::NotEnoughReplicasAfterAppend { .. }
            | AppendError::Storage => Some(self.target),
            other => return Err(format!("a transaction got an unexpected error: {other}")),
        };
        self.turn_elsewhere(hint, now_ms, random);
        if self.is_commit.is_none() && random.random_bool(GIVES_UP_AFTER_ERROR) {
            self.give_up(&mut invariants.transactions);
        }
        Ok(())
    }

    fn ended(&mut self, random: &mut StdRng) {
        self.number += 1;
        if self.version == 2 || self.has_given_up {
            self.epoch += 1;
            self.next_sequence = 0;
        }
        self.begin(random);
    }

    fn turn_elsewhere(&mut self, hint: Option<BrokerId>, now_ms: u64, random: &mut StdRng) {
        let somewhere = *self.brokers.choose(random).unwrap();
        self.target = hint.unwrap_or(somewhere);
        self.resume_at_ms = now_ms + random.random_range(5..50);
    }
}
