//! What the tests of the broker's crates share. It is only a dev-dependency, so the product does not compile it.
//!
//! The unit tests of `chronik-broker-replication` include these files as a module, so they refer to each other by
//! `super`, not by `crate`.

#![allow(clippy::unwrap_used, reason = "only tests run this code")]

pub mod batches;
pub mod cluster;
pub mod port;
pub mod requests;
pub mod values;
pub mod wait;
