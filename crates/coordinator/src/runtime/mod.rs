//! The runtime of coordinators. A coordinator is a state machine over one partition of an internal topic, and runs
//! where that partition is led. `consumer_group` and `transactions` run on it. The modules are declared in reading
//! order.
//!
//! ```text
//!              decide                  replay                     commit
//!  request ------------> records -----------------> state
//!                           |                                         response
//!                           +--> batch --> log -----------------------> sent
//! ```
//!
//! Invariant: the state equals a replay of the log plus the records not yet appended. A response is sent only after the
//! records that it depends on are committed. When leadership ends, the state is dropped.

mod clock;
pub(crate) mod fields;

pub(crate) mod batch;

pub mod log;
pub(crate) mod reader;

mod load;
mod resources;
mod writes;

mod coordinator;
pub(crate) mod state_machine;
mod step;
mod task;

pub(crate) mod hosted;

#[cfg(test)]
mod coordinator_test;
#[cfg(test)]
mod resources_test;

pub(crate) use clock::{ClockReading, CoordinatorClock, MonotonicTime, WallClockJumps};
pub use coordinator::{CoordinatorError, StepCost};
pub(crate) use coordinator::{CoordinatorHandle, CoordinatorOptions, LIGHT_ITEMS_MAX};
pub use fields::STRING_MAX_BYTES;
pub use hosted::LocalReplicas;
pub use resources::CoordinatorResources;
pub(crate) use state_machine::{CoordinatorDecision, CoordinatorStateMachine, PendingTransaction};
pub use step::CoordinatorStep;
#[cfg(test)]
pub(crate) use step::StepHarness;
pub use writes::{ProducerTransaction, TransactionRefusal};
