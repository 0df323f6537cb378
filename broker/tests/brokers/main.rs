//! Tests of whole brokers in one process, of their service `Data` over real connections, and of their settings.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

mod fake_controller;
mod fake_source;

mod cluster;
mod config;
mod data;

/// The tests of budgets count allocations.
#[global_allocator]
static ALLOCATOR: chronik_fuzz::Counted = chronik_fuzz::Counted;
