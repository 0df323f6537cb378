//! The transactional ids of one partition of `__transaction_state`, as a state machine. Requests are decided in
//! `init_producer`, `add_partitions` and `end`.
//!
//! Invariant: everything here follows from the last record of each transactional id, and from when this broker
//! wrote or loaded it. Those times are of its monotonic clock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use chronik_types::offset::Offset;

use super::config::TransactionConfig;
use super::error::TransactionError;
use super::record::{parse_key, parse_value, record};
use super::transaction::{Partitions, ProducerIdAndEpoch, Status, Transaction};
use crate::runtime::batch::Record;
use crate::runtime::{
    CoordinatorStep, Decision, LIGHT_ITEMS_MAX, Moment, Now, StateMachine, StepCost,
};

/// Timed-out transactions and expired ids written at once.
const DUE_MAX: usize = 1_000;

pub type Answer<T> = Decision<Result<T, TransactionError>>;

/// The state of a transaction coordinator.
#[derive(Debug)]
pub struct TransactionTable {
    pub(super) config: Arc<TransactionConfig>,
    by_id: HashMap<Arc<str>, Entry>,
    /// The time of the last write; `None` while the log is loaded.
    now: Option<Now>,
    /// When transactions time out, and when transactional ids expire.
    deadlines: BTreeSet<(Moment, Arc<str>)>,
    /// Transactions that are decided and not complete, by the offset of the decision.
    endings: BTreeMap<Offset, Arc<str>>,
}

#[derive(Debug)]
struct Entry {
    transaction: Transaction,
    written_at: Offset,
    /// When the transaction began, or when this broker took it over.
    begun_ms: i64,
    deadline: Option<Moment>,
    /// Of the first record of the transaction that compaction has left.
    first_image_revision: u64,
}

/// A transaction whose markers are due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    pub transactional_id: Arc<str>,
    /// Offset of the record that decides the transaction. It names the transaction: with the old protocol, later ones
    /// have the same producer and epoch.
    pub decided_at: Offset,
    pub producer: ProducerIdAndEpoch,
    pub is_commit: bool,
    pub version: u32,
    pub partitions: Partitions,
    /// Of the cluster images in which gateways found the partitions.
    pub image_revisions: RangeInclusive<u64>,
}

impl TransactionTable {
    pub fn new(config: Arc<TransactionConfig>) -> TransactionTable {
        TransactionTable {
            config,
            by_id: HashMap::new(),
            now: None,
            deadlines: BTreeSet::new(),
            endings: BTreeMap::new(),
        }
    }

    pub fn get(&self, transactional_id: &str) -> Option<&Transaction> {
        let entry = self.by_id.get(transactional_id)?;
        Some(&entry.transaction)
    }

    /// When the transaction had begun, by this broker's clock: a request that arrived later is not older than the
    /// transaction. Times of two brokers are never compared.
    pub fn begun_ms(&self, transactional_id: &str) -> i64 {
        let entry = self.by_id.get(transactional_id);
        entry.map_or(0, |entry| entry.begun_ms)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        let entries = self.by_id.iter();
        entries.map(|(id, entry)| (&**id, &entry.transaction))
    }

    /// The first transaction that was decided at or after `from` and before `committed`, and is not complete.
    pub fn next_ending(&self, from: Offset, committed: Offset) -> Option<Ending> {
        let (decided_at, id) = self.endings.range(from..committed).next()?;
        let entry = self.by_id.get(id)?;
        let transaction = &entry.transaction;
        Some(Ending {
            transactional_id: id.clone(),
            decided_at: *decided_at,
            producer: transaction.producer,
            is_commit: transaction.status == Status::PrepareCommit,
            version: transaction.version,
            partitions: transaction.partitions.clone(),
            image_revisions: entry.first_image_revision..=transaction.image_revision,
        })
    }

    /// All markers of the transaction are written. Does nothing if it is complete already.
    pub fn complete(
        &self,
        transactional_id: &str,
        decided_at: Offset,
        now_ms: i64,
    ) -> Decision<()> {
        let records = match self.by_id.get(transactional_id) {
            Some(entry) if entry.written_at == decided_at => {
                let complete = entry.transaction.completed(now_ms);
                vec![record(transactional_id, Some(&complete))]
            }
            _ => Vec::new(),
        };
        Decision {
            records,
            answer: (),
        }
    }

    /// Aborts transactions that have timed out, and removes transactional ids that have expired.
    pub fn due(&self, now: Now) -> Vec<Record> {
        let due = self.deadlines.iter();
        due.take_while(|(deadline, _)| *deadline <= now.moment)
            .take(DUE_MAX)
            .filter_map(|(_, id)| {
                let transaction = self.get(id)?;
                Some(match transaction.status {
                    Status::Ongoing => {
                        tracing::info!(transactional_id = %id, "transaction timed out");
                        record(id, Some(&transaction.timed_out(now.wall_ms)))
                    }
                    _ => record(id, None),
                })
            })
            .collect()
    }

    fn remove(&mut self, transactional_id: &str) -> Option<Entry> {
        let (id, entry) = self.by_id.remove_entry(transactional_id)?;
        self.endings.remove(&entry.written_at);
        if let Some(deadline) = entry.deadline {
            self.deadlines.remove(&(deadline, id));
        }
        Some(entry)
    }

    fn insert(
        &mut self,
        transactional_id: String,
        transaction: Transaction,
        written_at: Offset,
        before: Option<Entry>,
    ) {
        let is_open = |transaction: &Transaction| transaction.status == Status::Ongoing;
        let open = before.filter(|entry| is_open(&entry.transaction));
        let first_image_revision = open.as_ref().map_or(transaction.image_revision, |entry| {
            entry.first_image_revision
        });
        let continued = open.filter(|_| is_open(&transaction));
        let (begun_ms, deadline) = match (continued, self.now) {
            (Some(entry), _) => (entry.begun_ms, entry.deadline),
            (None, Some(now)) => (now.moment_ms(), deadline(&self.config, &transaction, now)),
            (None, None) => (0, None),
        };
        let id: Arc<str> = transactional_id.into();
        if transaction.status.is_ending() {
            self.endings.insert(written_at, id.clone());
        }
        if let Some(deadline) = deadline {
            self.deadlines.insert((deadline, id.clone()));
        }
        let entry = Entry {
            transaction,
            written_at,
            begun_ms,
            deadline,
            first_image_revision,
        };
        self.by_id.insert(id, entry);
    }
}

impl StateMachine for TransactionTable {
    fn replay(&mut self, record: &Record, offset: Offset) {
        let transactional_id = match parse_key(&record.key) {
            Ok(Some(transactional_id)) => transactional_id,
            Ok(None) => {
                tracing::warn!(%offset, "transaction record skipped: unknown key version");
                return;
            }
            Err(error) => {
                tracing::warn!(%offset, %error, "transaction record skipped: unreadable key");
                return;
            }
        };
        match record.value.as_deref().map(parse_value).transpose() {
            Ok(transaction) => {
                let before = self.remove(&transactional_id);
                if let Some(transaction) = transaction {
                    self.insert(transactional_id, transaction, offset, before);
                }
            }
            Err(error) => {
                tracing::error!(%offset, %error, "transaction record skipped: unreadable value");
            }
        }
    }

    fn set_time(&mut self, now: Now) {
        self.now = Some(now);
    }

    fn loaded(&mut self, now: Now) {
        self.set_time(now);
        // The log may have held far more ids than are left.
        self.by_id.shrink_to_fit();
        // The records may be from before a forward step of the wall clock.
        let earlier = Now {
            wall_ms: now.wall_ms.min(now.moment_ms()),
            ..now
        };
        for (id, entry) in &mut self.by_id {
            entry.begun_ms = now.moment_ms();
            entry.deadline = deadline(&self.config, &entry.transaction, earlier);
            self.deadlines
                .extend(entry.deadline.map(|deadline| (deadline, id.clone())));
        }
    }

    fn next_deadline(&self, _now: Now) -> Option<Moment> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    fn on_time(&mut self, step: &mut CoordinatorStep<'_>) {
        for record in self.due(step.now) {
            // What the log does not take stays due.
            let _ = step.write(self, vec![record]);
        }
    }
}

/// When the transaction times out or its id expires. A record from the future counts as written now.
fn deadline(config: &TransactionConfig, transaction: &Transaction, now: Now) -> Option<Moment> {
    let (since_ms, lifetime_ms) = transaction.lifetime_ms(config.id_expiration_ms)?;
    let age_ms = now.wall_ms.saturating_sub(since_ms).max(0);
    let left_ms = u64::try_from(lifetime_ms.saturating_sub(age_ms)).unwrap_or(0);
    Some(now.moment + Duration::from_millis(left_ms))
}

/// The cost of a step about one transactional id. Each of its records has all partitions of the transaction.
pub(super) fn cost_of(transactional_id: &str) -> StepCost<TransactionTable> {
    let id = transactional_id.to_owned();
    StepCost::light_if(move |table: &TransactionTable| {
        let topics = table
            .get(&id)
            .into_iter()
            .flat_map(|known| known.partitions.values());
        topics.flatten().nth(LIGHT_ITEMS_MAX).is_none()
    })
}

/// Writes the next state of a transactional id.
pub(super) fn write<T>(transactional_id: &str, next: &Transaction, answer: T) -> Answer<T> {
    Decision {
        records: vec![record(transactional_id, Some(next))],
        answer: Ok(answer),
    }
}

pub(super) fn refuse<T>(error: TransactionError) -> Answer<T> {
    Decision::answer(Err(error))
}
