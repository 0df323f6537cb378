//! The core of a controller: what its services share, administrative operations, placement, the leader's loop and gRPC.
//!
//! Invariant: this crate names no feature. Features implement `feature::ControllerFeature`, and `chronik-controller`
//! lists them.

// Rules and plans, which call no other process.
pub mod offline;
pub mod placement;
pub mod sample;
pub mod session_tracker;
pub mod visible;

// What all services of a controller share.
pub mod controller;
pub mod metrics;

// Calls to brokers.
pub mod broker_calls;
pub mod group_coordinator;
pub mod holdings;

// What a controller does.
pub mod admin;
pub mod backup;
mod history;
pub mod members;
pub mod sampler;
pub mod scheduler;
pub mod security;
pub mod upgrade;

// What features and the admin API build on.
pub mod feature;
pub mod health;
pub mod page;
pub mod route_table;

// The leader's loop, and the gRPC server.
pub mod leader;
pub mod rpc;
pub mod stalls;
