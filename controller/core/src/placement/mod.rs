//! Placement of replicas and leaders on brokers. `assign` places new partitions, and `plan` decides about moves and
//! leader changes. The leading controller requests them in the loops of `scheduler`. `moves` has the progress of
//! moves, and `presence` how long brokers have been up or down.

pub(crate) mod assign;
pub(crate) mod moves;
pub mod plan;
pub(crate) mod presence;
pub(crate) mod standstill;
