//! Groups of consumers and their offsets. The leader of a group's partition of `__consumer_offsets` is the group's
//! coordinator, and stores everything in that partition. The modules are declared in reading order.
//!
//! There are three types of group. In a `classic` one, a member assigns the partitions. In consumer groups (KIP-848)
//! and share groups (KIP-932), the coordinator does: both are `assigned` groups.
//!
//! Invariant: groups and offsets in memory match a replay of the log, except while a classic group is rebalancing.

pub mod config;
mod error;
mod limit;

mod cluster_view;
pub(crate) mod consumer_protocol;
mod offsets;
pub(crate) mod records;
mod recovery;

pub mod assigned;
pub mod classic;

pub mod table;

mod coordinator;
mod coordinators;

#[cfg(test)]
mod classic_test;
#[cfg(test)]
mod coordinator_test;
#[cfg(test)]
mod table_test;

pub use config::GroupConfig;
pub use coordinator::GroupCoordinator;
pub use coordinators::GroupCoordinators;
pub use error::GroupError;
pub use limit::{GroupLimit, GroupLimitExceeded};
