//! Adapters between openraft and the rest of the controller. No other module uses
//! openraft's types, and no policy is here: `apply` decides what a command does.

pub mod caught_up;
mod codec;
mod floor_check;
pub(crate) mod founding;
mod gauges;
pub mod joining;
mod log_bound;
mod log_store;
mod membership;
mod membership_watch;
mod network;
mod node;
mod peer_rpc;
mod probe;
mod quorum;
mod state_machine;
mod type_config;

#[cfg(test)]
mod formats_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod tests;

pub use codec::restored_raft_state;
pub use membership::ControllerRemovalError;
pub use membership_watch::NOT_A_MEMBER_MESSAGE;
pub use network::ControllerRaftService;
pub use node::{
    ProposeError, RaftLeadership, RaftNode, RaftStartError, RaftStatus, SnapshotUnavailable,
    UnstartedNode,
};
pub use peer_rpc::{PeerDescription, fetch_peer_description, fetch_state_hashes};
pub use probe::{InvalidAddresses, check_addresses};
pub use quorum::{MemberProgress, QuorumState};
