//! The write path. A batch passes `admission`, waits in the `queue`, is checked by `sequence`, and becomes part of an
//! entry in `proposer`. The `pipeline` answers when `raft` has stored or committed that entry.

pub(super) mod admission;
pub(super) mod answers;
pub(super) mod append;
pub(super) mod contents;
pub(super) mod duplicate;
pub(super) mod in_flight;
pub(super) mod pipeline;
pub(super) mod proposal;
pub(super) mod proposer;
pub(super) mod queue;
pub(super) mod record_rules;
pub(super) mod refusals;
pub(super) mod room;
pub(super) mod sequence;
pub(super) mod stand_still;
