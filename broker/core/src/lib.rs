//! The broker's control work: it follows the controllers, opens and closes replicas, maintains their logs, hosts the
//! coordinators of groups and transactions, and serves share groups. Modules are in reading order.
//!
//! Invariant: it imports no feature. Produce requests, replication and the fetches of consumer groups do not go through
//! it.

pub mod controller_client;
mod legacy;
pub mod maintenance;
pub mod reconcile;
pub mod reporter;

pub mod coordinator_calls;
mod coordinator_log;
#[cfg(test)]
mod coordinator_log_test;
pub mod share;

pub mod rpc;

pub mod gauges;
pub mod observer;
pub mod readiness;
