//! The broker: stores partition replicas (one Raft group per partition, one WAL for all), carries the Raft messages of
//! all partitions between brokers, hosts the coordinators of groups and transactions, and serves share groups.
//!
//! Modules are in reading order. Services never import each other: brokers, gateways and controllers communicate only
//! through the contracts in `chronik_proto`.

pub mod config;
pub mod metrics;

pub mod disk;
mod failures;
pub mod memory;

pub mod replica;
pub mod replicas;

pub mod peers;
pub mod resting;

pub mod controller_client;
pub mod leadership;

pub mod throttle;
pub mod upkeep;

pub mod reconcile;

mod coordinator_log;
#[cfg(test)]
mod coordinator_log_test;

pub mod mirror;
pub mod share;

pub mod rpc;

#[cfg(feature = "sabotage")]
pub mod sabotage;

mod process;
mod program;
#[cfg(test)]
mod testing;

#[cfg(feature = "testing")]
pub use process::gauges::metric_examples;
#[cfg(test)]
pub(crate) use process::{Host, start_with};
pub use process::{Running, start};
pub use program::run;
