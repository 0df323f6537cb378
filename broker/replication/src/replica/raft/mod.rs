//! Raft's adapters: openraft's types, log store and state machine, and the instance that opens and closes (`engine`).

pub(super) mod absences;
pub mod append_session;
pub mod applied;
pub mod codec;
pub mod completions;
pub mod config;
pub mod engine;
#[cfg(test)]
mod engine_test;
pub(super) mod instances;
pub(super) mod lease;
pub(crate) mod log_store;
#[cfg(test)]
mod log_store_test;
pub(super) mod members;
pub(super) mod pace;
pub(crate) mod purge;
pub(crate) mod read_memory;
pub(crate) mod state_machine;
pub(super) mod traces;
pub mod voting;
