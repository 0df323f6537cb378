//! The leading controller's loops that request moves and leader changes, as `placement` plans them. `run` serves
//! operators and drains, and `balancer` acts by itself.

pub mod balancer;
pub mod planner;
pub mod run;
mod unsettled;
