//! The write path. A batch passes `admission`, waits in the `queue`, has its records checked by `validation` and its
//! producer's sequence by `sequence`, and becomes part of an entry in `proposer`. The `pipeline` responds when `raft`
//! has stored or committed that entry.

pub(super) mod admission;
pub(super) mod append;
pub(super) mod delayed_responses;
pub(super) mod disk_space;
pub(super) mod duplicate;
pub(super) mod in_flight;
pub(super) mod pipeline;
pub(super) mod proposal;
pub(super) mod proposer;
pub(super) mod queue;
pub(super) mod record_rules;
pub(super) mod refusals;
pub(super) mod sequence;
pub(super) mod stall;
pub(super) mod validation;
