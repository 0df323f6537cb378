//! The runtime of coordinators. A coordinator is a state machine over one partition of an internal topic, and runs
//! where that partition is led. `consumer_group` and `transactions` run on it. The modules are declared in reading
//! order.
//!
//! ```text
//!              decide                  replay                     commit
//!  request ------------> records -----------------> state
//!                           |                                         answer
//!                           +--> batch --> log -----------------------> sent
//! ```
//!
//! Invariant: the state equals a replay of the log plus the records not yet appended. An answer is sent only after the
//! records that it depends on are committed. When leadership ends, the state is dropped.

mod clock;
pub mod fields;

pub mod batch;

pub mod log;
pub mod reader;

mod writes;

mod runtime;
pub mod state_machine;
mod step;
mod task;

pub mod hosted;
pub mod replica_log;

#[cfg(test)]
pub(crate) mod memory_log;
#[cfg(test)]
mod runtime_test;

pub use clock::{Clock, ClockSteps, Moment, Now};
pub use runtime::{Coordinator, CoordinatorError, CoordinatorOptions, Lead, Progress};
pub use state_machine::{Decision, Pending, StateMachine};
pub use step::Step;
#[cfg(test)]
pub(crate) use step::Transcript;
pub use writes::{InTransaction, TransactionRefusal};
