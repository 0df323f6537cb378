//! The cluster's metadata as a replicated state machine: its commands, how they apply, the database and the Raft group.
//!
//! Invariant: every change of the metadata is a command, and becomes visible only after a majority of the controllers
//! has it on disk.

// The metadata, its commands, and the settings.
pub mod admin_refusal;
pub mod command;
pub mod config;
pub mod events;
pub mod identity;
pub mod limits;
pub mod opaque_arc;
pub mod partition_counts;
pub mod partition_state;
pub mod state;
pub mod state_hash;

// Rules and plans, which call no other process.
pub mod apply;
mod legacy;
pub mod mirror_configs;
pub mod placement_policy;
pub mod recovery;

// The database and Raft.
pub mod db;
pub mod error;
pub mod image_feed;
pub mod peers;
pub mod raft;

#[cfg(test)]
mod testing;
