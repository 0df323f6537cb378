//! One step of a state machine: the handling of a request or of its timers. The step hands records over to the log.
//!
//! Invariant: a write that fails has changed nothing. A successful one is lost only if all in-memory state is too,
//! unless it is part of a transaction.

use std::sync::Arc;

use chronik_types::offset::Offset;
use tokio::sync::oneshot;

use super::batch::{Record, encoded_size_bytes};
use super::clock::{Clock, Now};
use super::coordinator::CoordinatorError;
use super::log::{AppendError, CoordinatorLog};
use super::state_machine::{Pending, StateMachine};
use super::writes::{InTransaction, Transactional, Writes, Written, round_max_bytes};

/// The clock and the log, as far as a step may ask them. Neither does I/O for that.
pub(super) trait Environment {
    fn now(&self) -> Now;
    fn is_writable(&self) -> bool;
    fn batch_max_bytes(&self) -> usize;
}

pub(super) struct LogEnvironment<L> {
    pub clock: Clock,
    pub log: Arc<L>,
}

impl<L: CoordinatorLog> Environment for LogEnvironment<L> {
    fn now(&self) -> Now {
        self.clock.now()
    }

    fn is_writable(&self) -> bool {
        self.log.is_writable()
    }

    fn batch_max_bytes(&self) -> usize {
        self.log.batch_max_bytes()
    }
}

/// Lives while the coordinator is locked.
pub struct CoordinatorStep<'a> {
    /// When the step began.
    pub now: Now,
    writes: &'a mut Writes,
    environment: &'a dyn Environment,
    /// The offset of the step's first record, if it writes one.
    from: Offset,
}

impl<'a> CoordinatorStep<'a> {
    pub(super) fn new(writes: &'a mut Writes, environment: &'a dyn Environment) -> Self {
        CoordinatorStep {
            now: environment.now(),
            from: writes.next(),
            writes,
            environment,
        }
    }

    /// The time after the work that the step has done so far.
    pub fn current_time(&self) -> Now {
        self.environment.now()
    }

    /// The limit for the records of one `write`.
    pub fn batch_max_bytes(&self) -> usize {
        self.environment.batch_max_bytes()
    }

    /// Changes the state by records, which reach the log together or not at all.
    pub fn write(&mut self, machine: &mut impl StateMachine, records: Vec<Record>) -> Written {
        self.check(&records)?;
        self.apply(machine, records);
        Ok(())
    }

    /// Like `write`, for any number of records. They reach the log in order, and a failover may cut them off anywhere.
    pub fn write_each(&mut self, machine: &mut impl StateMachine, records: Vec<Record>) -> Written {
        let largest = records.iter().max_by_key(|record| record.size_bytes_max());
        self.check(largest.map_or(&[], std::slice::from_ref))?;
        let max_bytes = round_max_bytes(self.batch_max_bytes());
        let (mut together, mut size_bytes) = (Vec::new(), 0);
        for record in records {
            if size_bytes + record.size_bytes_max() > max_bytes {
                self.apply(machine, std::mem::take(&mut together));
                size_bytes = 0;
            }
            size_bytes += record.size_bytes_max();
            together.push(record);
        }
        self.apply(machine, together);
        Ok(())
    }

    /// Like `write`, as part of a producer's transaction. If the partition refuses the records, `refused` gets the
    /// reason, and the state drops them.
    pub(super) fn write_in_transaction(
        &mut self,
        machine: &mut impl StateMachine,
        records: Vec<Record>,
        transaction: InTransaction,
        refused: oneshot::Sender<AppendError>,
    ) -> Written {
        if records.is_empty() {
            return Ok(());
        }
        self.check(&records)?;
        machine.set_time(self.now);
        let from = self.writes.next();
        for (delta, record) in (0..).zip(&records) {
            machine.replay_in_transaction(record, from.plus(delta), Pending::Append(from));
        }
        self.writes.push_transactional(
            records,
            Transactional {
                transaction,
                from,
                refused,
            },
        );
        Ok(())
    }

    /// Writes a record that describes the state as it already is, so it is not replayed.
    pub fn store(&mut self, record: Record) -> Written {
        let records = vec![record];
        self.check(&records)?;
        self.writes.push(records);
        Ok(())
    }

    /// Calls `then` once everything that was written so far is committed, or is known not to be.
    pub fn when_committed(&mut self, then: impl FnOnce(Written) + Send + 'static) {
        self.writes.wait(self.from, Box::new(then));
    }

    pub(super) fn has_written(&self) -> bool {
        self.writes.next() > self.from
    }

    /// Whether `write` would succeed.
    pub fn check(&self, records: &[Record]) -> Written {
        if records.is_empty() {
            return Ok(());
        }
        let (size_bytes, max_bytes) = (encoded_size_bytes(records), self.batch_max_bytes());
        if size_bytes > max_bytes {
            return Err(CoordinatorError::TooLarge {
                size_bytes,
                max_bytes,
            });
        }
        match self.environment.is_writable() {
            true => Ok(()),
            false => Err(CoordinatorError::Unavailable),
        }
    }

    fn apply(&mut self, machine: &mut impl StateMachine, records: Vec<Record>) {
        machine.set_time(self.now);
        let next = self.writes.next();
        for (delta, record) in (0..).zip(&records) {
            machine.replay(record, next.plus(delta));
        }
        self.writes.push(records);
    }
}

/// A log for tests of state machines, which commits every step at once.
#[cfg(test)]
#[derive(Default)]
pub struct Transcript {
    pub now: Now,
    pub records: Vec<Record>,
    pub is_full: bool,
    /// None: the default of `max.message.bytes`.
    pub batch_max_bytes: Option<usize>,
    /// How long after its start a step finds the clock.
    pub step_time: std::time::Duration,
}

#[cfg(test)]
impl Environment for Transcript {
    fn now(&self) -> Now {
        Now {
            moment: self.now.moment + self.step_time,
            wall_ms: self.now.wall_ms + self.step_time.as_millis() as i64,
        }
    }

    fn is_writable(&self) -> bool {
        !self.is_full
    }

    fn batch_max_bytes(&self) -> usize {
        (self.batch_max_bytes).unwrap_or(crate::testing::memory_log::BATCH_MAX_BYTES)
    }
}

#[cfg(test)]
impl Transcript {
    pub fn step<A>(&mut self, run: impl FnOnce(&mut CoordinatorStep<'_>) -> A) -> A {
        let mut writes = Writes::new(Offset(self.records.len() as i64));
        let mut step = CoordinatorStep::new(&mut writes, self);
        step.now = self.now;
        let answer = run(&mut step);
        self.now = Environment::now(self);
        while let Some(round) = writes.take(self.batch_max_bytes()) {
            self.records
                .extend(round.into_iter().flat_map(|batch| batch.records));
            writes.appended(super::writes::Outcome::Committed);
        }
        answer
    }

    /// Lets time pass, and runs the timers that become due.
    pub fn advance(&mut self, machine: &mut impl StateMachine, time: std::time::Duration) {
        let until = self.now.moment + time;
        loop {
            let due = machine.next_deadline(self.now).filter(|due| *due <= until);
            let next = due.unwrap_or(until).max(self.now.moment);
            self.now.wall_ms += (next - self.now.moment).as_millis() as i64;
            self.now.moment = next;
            match due {
                Some(_) => self.step(|step| machine.on_time(step)),
                None => return,
            }
        }
    }
}
