//! The trait that the state of every coordinator implements.
//!
//! Invariant: decisions do no I/O and take the time as input. State that must survive a failover changes by `replay`,
//! so reading the log restores it. Timers and waiting calls are in memory only.

use std::time::Duration;

use chronik_storage::records::marker::TransactionEnd;
use chronik_types::id::ProducerId;
use chronik_types::offset::Offset;

use super::batch::Record;
use super::step::Step;

/// Monotonic time since the coordinator started.
pub type Moment = Duration;

/// The current time on both clocks.
#[derive(Debug, Clone, Copy, Default)]
pub struct Now {
    pub moment: Moment,
    /// Milliseconds since the Unix epoch, for records.
    pub wall_ms: i64,
}

/// The state of one coordinator.
pub trait StateMachine: Send + 'static {
    /// Applies a record, as soon as it is decided or when the log is loaded. A record that cannot be read is skipped
    /// with a warning: other writers to the topic must not stop the coordinator.
    ///
    /// `offset` gives the order of the records. It is the offset in the log, less the transaction markers that were
    /// written since the log was loaded.
    fn replay(&mut self, record: &Record, offset: Offset);

    /// Applies a record of a producer's transaction, once it is in the log.
    fn replay_in_transaction(&mut self, _record: &Record, _offset: Offset, _producer: ProducerId) {}

    /// Applies a transaction marker, once it is in the log.
    fn end_transaction(&mut self, _end: &TransactionEnd) {}

    /// Called once, when the log is loaded. From then on, this broker decides.
    fn loaded(&mut self, _now: Now) {}

    /// When `on_time` has to be called next.
    fn next_deadline(&self, now: Now) -> Option<Moment>;

    /// Does what is due, such as timeouts. It is called again as long as something is due.
    fn on_time(&mut self, step: &mut Step<'_>);
}

/// What a request leads to: records, which are written together or not at all, and the answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision<A> {
    pub records: Vec<Record>,
    pub answer: A,
}

impl<A> Decision<A> {
    /// Changes nothing.
    pub fn answer(answer: A) -> Decision<A> {
        Decision {
            records: Vec::new(),
            answer,
        }
    }
}
