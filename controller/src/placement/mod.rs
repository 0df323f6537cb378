//! Placement of replicas and leaders on brokers. `assign` places new partitions, and `plan` decides about moves and
//! leader changes. The leading controller requests them in the loops of `run` and `balancer`. `policy` has what
//! operators have chosen, and `moves` the progress of moves. `soundness` judges the brokers.

pub mod assign;
pub mod balancer;
pub mod moves;
pub mod plan;
pub mod policy;
pub mod run;
pub mod soundness;
mod standstill;
mod unsettled;
