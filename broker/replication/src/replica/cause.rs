//! Joins a replica's first election, change of voters or copy to the trace of the request that caused it.

use std::time::{Duration, Instant};

use chronik_telemetry::step::Step;
use chronik_telemetry::trace::{TraceContext, current};
use parking_lot::Mutex;

use super::Replica;

/// Work that begins later probably has another cause.
const VALID_FOR: Duration = Duration::from_secs(30);

/// The trace in which the replica was last opened or reassigned, and when.
pub(super) type Cause = Mutex<Option<Box<(TraceContext, Instant)>>>;

impl Replica {
    /// Remembers the current trace, or that there is none.
    pub fn note_cause(&self) {
        *self.cause.lock() = current().map(|trace| Box::new((trace, Instant::now())));
    }

    /// Starts an event that follows from the replica's assignment.
    pub fn assigned_step(&self, name: &str) -> Step {
        let cause = self
            .cause
            .lock()
            .clone()
            .filter(|cause| cause.1.elapsed() < VALID_FOR);
        self.described(Step::event_after(
            cause.as_ref().map(|cause| &cause.0),
            name,
        ))
    }

    /// Only the first election follows from the assignment. `term` is the one before it.
    pub fn election_step(&self, term: u64) -> Step {
        let start = if term == 0 {
            Self::assigned_step
        } else {
            Self::step
        };
        let step = start(self, "broker.election");
        step.number("previous_term", term);
        step
    }

    /// Starts any other event of this replica.
    pub fn step(&self, name: &str) -> Step {
        self.described(Step::event(name))
    }

    fn described(&self, step: Step) -> Step {
        if step.context().is_some() {
            step.text("partition", self.log.name())
                .number("broker_id", self.replica_id.broker_id.0);
        }
        step
    }
}
