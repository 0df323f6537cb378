//! Adapters between openraft and the rest of the controller. No other module uses
//! openraft's types, and no policy is here: `apply` decides what a command does.

pub mod caught_up;
mod codec;
pub(crate) mod founding;
mod gauges;
mod greeting;
mod introduction;
pub mod joining;
mod log_bound;
mod log_store;
mod membership;
mod network;
mod node;
mod presence;
mod quorum;
mod state_machine;
mod type_config;

#[cfg(test)]
mod formats_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod tests;

pub use codec::restored_start;
pub use greeting::{InvalidAddresses, check_addresses};
pub use introduction::describe;
pub use introduction::state_hashes;
pub use membership::RemovalError;
pub use network::RaftRpc;
pub use node::{
    Leadership, ProposeError, RaftNode, RaftStartError, RaftStatus, SnapshotUnavailable,
    UnstartedNode,
};
pub use presence::NO_MEMBER;
pub use quorum::{Member, Quorum};
