//! What the tests of this crate share, and the tests of whole brokers in one process.

pub mod batches;
pub mod cluster;
mod cluster_test;
pub mod fake_controller;
pub mod fake_source;
pub mod port;
pub mod raft_log;
pub mod values;
pub mod wait;

/// The fuzz tests check how much a decoder allocates.
#[global_allocator]
static ALLOCATOR: chronik_fuzz::Counted = chronik_fuzz::Counted;
