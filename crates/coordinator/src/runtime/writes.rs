//! Records on their way to the log, and the answers that wait for them. No I/O: `task` appends the batches.
//!
//! Invariant: batches reach the log in rounds, one round at a time. The records of one write are in one batch, and
//! those of one key in the order of their decisions. An answer is released when all records before it are committed.
//! Each answer gets exactly one outcome.

use std::collections::{HashSet, VecDeque};

use chronik_storage::producer_state::Confirmation;
use chronik_types::epoch::ProducerEpoch;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;
use chronik_types::record_batch::HEADER_SIZE;
use tokio::sync::oneshot;

use super::batch::Record;
use super::coordinator::CoordinatorError;
use super::log::AppendError;

/// Writes are merged up to this size. A larger one gets a round of its own.
const ROUND_MAX_BYTES: usize = 1_000_000;
/// Most batches of transactions in one round.
const ROUND_BATCHES_MAX: usize = 1_000;

pub type Written = Result<(), CoordinatorError>;

/// The producer's transaction to which records belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub confirmation: Option<Confirmation>,
}

/// Why a partition does not take records of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransactionRefusal {
    #[error("the producer's epoch is not the current one")]
    InvalidProducerEpoch,
    #[error("the records do not belong to the producer's open transaction")]
    InvalidState,
    /// The records would open a transaction. `last_marker` is the offset of the producer's last marker.
    #[error("the transaction is not confirmed")]
    Unconfirmed { last_marker: Offset },
}

#[derive(Default)]
pub struct Batch {
    pub records: Vec<Record>,
    pub transactional: Option<Transactional>,
    size_bytes: usize,
}

impl Batch {
    /// An upper bound.
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

/// What a batch of a transaction has besides its records.
pub struct Transactional {
    pub transaction: InTransaction,
    /// The offset of its first record.
    pub from: Offset,
    pub refused: oneshot::Sender<AppendError>,
}

struct Answer {
    /// The answer's own records; often there are none. It rests on all records before their end.
    own: std::ops::Range<Offset>,
    release: Box<dyn FnOnce(Written) + Send>,
}

/// Owned by a leading coordinator.
pub struct Writes {
    /// The offset that the next record will get.
    next: Offset,
    /// Everything below it is committed.
    committed: Offset,
    /// The end of the round that is being appended.
    in_flight: Option<Offset>,
    batches: VecDeque<Batch>,
    waiting_bytes: usize,
    answers: VecDeque<Answer>,
}

/// What became of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    /// Committed, but on fewer replicas than required, so it cannot be acknowledged.
    UnderReplicated,
}

impl Writes {
    /// `next` is the end of the log.
    pub fn new(next: Offset) -> Writes {
        Writes {
            next,
            committed: next,
            in_flight: None,
            batches: VecDeque::new(),
            waiting_bytes: 0,
            answers: VecDeque::new(),
        }
    }

    pub fn next(&self) -> Offset {
        self.next
    }

    pub fn committed(&self) -> Offset {
        self.committed
    }

    /// Size of the records that are not being appended yet.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Adds records, which must fit into one batch.
    pub fn push(&mut self, records: Vec<Record>) {
        if records.is_empty() {
            return;
        }
        self.push_batch(records, None);
    }

    /// Adds records of a transaction, as a batch of their own.
    pub fn push_transactional(&mut self, records: Vec<Record>, transactional: Transactional) {
        self.push_batch(records, Some(transactional));
    }

    fn push_batch(&mut self, records: Vec<Record>, transactional: Option<Transactional>) {
        assert!(!records.is_empty(), "the batch at {} is empty", self.next);
        let size_bytes = records.iter().map(Record::size_bytes_max).sum();
        self.waiting_bytes += size_bytes;
        self.next = self.next.plus(records.len() as i64);
        self.batches.push_back(Batch {
            records,
            transactional,
            size_bytes,
        });
    }

    /// Calls `release` when everything so far is committed. Records from `own` on are those of the caller.
    pub fn wait(&mut self, own: Offset, release: Box<dyn FnOnce(Written) + Send>) {
        assert!(
            own <= self.next,
            "a step began at {own}, past the end {}",
            self.next
        );
        match self.committed == self.next {
            true => release(Ok(())),
            false => self.answers.push_back(Answer {
                own: own..self.next,
                release,
            }),
        }
    }

    /// Whether `take` would return a round.
    pub fn has_round(&self) -> bool {
        self.in_flight.is_none() && !self.batches.is_empty()
    }

    /// Takes the batches of the next round, unless one is being appended: those of transactions, then one with all
    /// other records. If these were in two, the log could refuse the first and take the second, which builds on it.
    pub fn take(&mut self, batch_max_bytes: usize) -> Option<Vec<Batch>> {
        if !self.has_round() {
            return None;
        }
        let (mut round, mut plain) = (Vec::new(), Batch::default());
        let (mut plain_keys, mut hashed_count) = (HashSet::new(), 0);
        let (mut end, mut size_bytes) = (self.committed, 0);
        while let Some(batch) = self.batches.pop_front() {
            let mut fits = size_bytes == 0
                || size_bytes + batch.size_bytes <= round_max_bytes(batch_max_bytes);
            if batch.transactional.is_some() {
                plain_keys.extend(
                    plain.records[hashed_count..]
                        .iter()
                        .map(|record| record.key.clone()),
                );
                hashed_count = plain.records.len();
                let overtakes = batch
                    .records
                    .iter()
                    .any(|record| plain_keys.contains(&record.key));
                fits &= !overtakes && round.len() < ROUND_BATCHES_MAX;
            }
            if !fits {
                self.batches.push_front(batch);
                break;
            }
            size_bytes += batch.size_bytes;
            end = end.plus(batch.records.len() as i64);
            if batch.transactional.is_some() {
                round.push(batch);
            } else {
                plain.size_bytes += batch.size_bytes;
                plain.records.extend(batch.records);
            }
        }
        if !plain.records.is_empty() {
            round.push(plain);
        }
        self.waiting_bytes -= size_bytes;
        assert!(end > self.committed, "the round at {end} is empty");
        assert!(
            end <= self.next,
            "a round ends at {end}, past the end {}",
            self.next
        );
        if self.batches.is_empty() {
            assert_eq!(end, self.next, "records are in no batch");
            assert_eq!(self.waiting_bytes, 0, "bytes wait without a batch");
        }
        self.in_flight = Some(end);
        Some(round)
    }

    /// The round that was taken last is in the log.
    pub fn appended(&mut self, outcome: Outcome) {
        let end = self.in_flight.take().expect("a round was taken");
        self.committed = end;
        while let Some(answer) = self.answers.pop_front_if(|answer| answer.own.end <= end) {
            (answer.release)(match outcome {
                Outcome::UnderReplicated if !answer.own.is_empty() => {
                    Err(CoordinatorError::Unknown)
                }
                _ => Ok(()),
            });
        }
    }

    /// Answers all waiting calls with an error: `in_flight` if they have records that are being appended, else
    /// `others`. If only some of a call's records are committed, its outcome is unknown.
    pub fn fail(self, in_flight: CoordinatorError, others: CoordinatorError) {
        for Answer { own, release } in self.answers {
            release(Err(if own.is_empty() {
                others
            } else if own.start < self.committed {
                CoordinatorError::Unknown
            } else if self.in_flight.is_some_and(|end| own.start < end) {
                in_flight
            } else {
                others
            }));
        }
    }
}

/// How many bytes of records share a round, in a log with this limit for a batch.
pub fn round_max_bytes(batch_max_bytes: usize) -> usize {
    ROUND_MAX_BYTES.min(batch_max_bytes.saturating_sub(HEADER_SIZE))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt;

    use super::*;

    fn record(size: usize) -> Record {
        Record {
            key: Bytes::from(vec![0; size]),
            value: None,
        }
    }

    /// An answer to a call that wrote so many records.
    fn wait(writes: &mut Writes, record_count: i64) -> oneshot::Receiver<Written> {
        let (sender, answer) = oneshot::channel();
        let release = move |written| sender.send(written).unwrap();
        writes.wait(writes.next().plus(-record_count), Box::new(release));
        answer
    }

    /// The answer, if it was released.
    fn released(answer: &mut oneshot::Receiver<Written>) -> Option<Written> {
        answer.now_or_never().map(|written| written.unwrap())
    }

    #[test]
    fn answers_wait_for_everything_before_them() {
        let mut writes = Writes::new(Offset(10));
        assert_eq!(released(&mut wait(&mut writes, 0)), Some(Ok(())));
        writes.push(vec![record(1)]);
        let mut first = wait(&mut writes, 1);
        assert_eq!(writes.take(usize::MAX).unwrap()[0].records.len(), 1);
        // Decided while the first batch is on its way.
        writes.push(vec![record(1), record(1)]);
        let mut second = wait(&mut writes, 2);
        let mut read = wait(&mut writes, 0);
        assert!(writes.take(usize::MAX).is_none());
        assert_eq!(released(&mut first), None);
        writes.appended(Outcome::Committed);
        assert_eq!(released(&mut first), Some(Ok(())));
        assert_eq!((released(&mut second), released(&mut read)), (None, None));
        writes.take(usize::MAX).unwrap();
        writes.appended(Outcome::UnderReplicated);
        assert_eq!(released(&mut second), Some(Err(CoordinatorError::Unknown)));
        assert_eq!(released(&mut read), Some(Ok(())));
        assert_eq!(writes.committed(), Offset(13));
        assert_eq!((writes.next(), writes.waiting_bytes()), (Offset(13), 0));
    }

    #[test]
    fn only_the_batch_on_its_way_has_an_unknown_outcome() {
        let mut writes = Writes::new(Offset(0));
        writes.push(vec![record(1)]);
        let mut in_flight = wait(&mut writes, 1);
        let mut read = wait(&mut writes, 0);
        writes.take(usize::MAX).unwrap();
        writes.push(vec![record(1)]);
        let mut waiting = wait(&mut writes, 1);
        writes.fail(CoordinatorError::Unknown, CoordinatorError::NotCoordinator);
        let not_done = Some(Err(CoordinatorError::NotCoordinator));
        assert_eq!(
            released(&mut in_flight),
            Some(Err(CoordinatorError::Unknown))
        );
        assert_eq!(released(&mut read), not_done);
        assert_eq!(released(&mut waiting), not_done);
    }

    #[test]
    fn a_call_with_records_in_two_batches_is_never_reported_as_not_done() {
        let mut writes = Writes::new(Offset(0));
        writes.push(vec![record(ROUND_MAX_BYTES - 100)]);
        writes.push(vec![record(200)]);
        let mut answer = wait(&mut writes, 2);
        writes.take(usize::MAX).unwrap();
        writes.appended(Outcome::Committed);
        writes.fail(CoordinatorError::Unavailable, CoordinatorError::Unavailable);
        assert_eq!(released(&mut answer), Some(Err(CoordinatorError::Unknown)));
    }

    #[test]
    fn the_records_of_a_decision_stay_together() {
        let mut writes = Writes::new(Offset(0));
        let half = || record(ROUND_MAX_BYTES / 2 - 100);
        writes.push(vec![half()]);
        writes.push(vec![half(), record(200)]);
        writes.push(vec![half(), half(), half()]);
        writes.push(vec![record(1)]);
        let mut taken = Vec::new();
        while let Some(round) = writes.take(usize::MAX) {
            taken.push(round[0].records.len());
            writes.appended(Outcome::Committed);
        }
        assert_eq!(taken, vec![1, 2, 3, 1]);
    }
}
