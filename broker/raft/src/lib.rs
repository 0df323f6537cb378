//! The Raft of one partition, as a plain state machine. It has no I/O, clock or randomness: its *host* passes in
//! messages and finished writes, and carries out the [`RaftAction`]s that result.
//!
//! Read it beside Diego Ongaro's dissertation, "Consensus: Bridging Theory and Practice". A § names a section of that,
//! and the modules are in reading order. It differs from the dissertation in these points:
//!
//! - Log indexes begin at 0. Entry 0 is the first membership, and the only entry of term 0.
//! - There is no term without a vote ([`Vote`]). So a replica learns no term from a vote request that it refuses.
//! - There are no timers. The host watches the leader's broker, and decides when a replica campaigns.
//! - A rejected append has no hint, so the leader searches for the end of the common log (`progress`).
//! - A snapshot request carries no data. The follower's host fetches a copy of the log, and starts Raft again on it.
//! - A disk may lose what it had confirmed (`incomplete`).
//!
//! # What the host must do
//!
//! 1. Carry out the actions in order, and call [`Raft::on_write_durable`] once for each [`DurableWrite`], in order. A
//!    commit may name entries whose writes are pending, so store it only after them.
//! 2. Start Raft only on a state that is durable ([`StoredRaftState`]), and pass it no response to an earlier instance.
//! 3. Send the appends to one follower in a *session*, which delivers them and their responses in order. A session ends
//!    with a response that is no match, with this replica's term as leader, or with [`Raft::restart_probing`] if it has
//!    appends in flight. Its later responses are dropped. Any other message may be lost, repeated or delayed.
//! 4. Before it installs a copy of another replica's log, store [`Vote::skipping_to`] that replica's term. The copy
//!    has only committed entries, and replaces only a log that lacks the last of them.

mod vote;

mod log;
mod membership;
mod message;

mod outbox;
mod progress;
mod raft;

pub use log::{LogId, RaftPayload, ReplicatedEntry, StoredRaftState, next_index};
pub use membership::Membership;
pub use message::{
    AppendRequest, AppendResponse, LeaderHeartbeat, RaftRequest, RaftRequestError, RaftResponse,
    SnapshotRequest, SnapshotResponse, TimeoutNow, TimeoutNowResponse, VoteRequest, VoteResponse,
};
pub use outbox::{DurableWrite, RaftAction};
pub use progress::DueMessage;
pub use raft::Raft;
pub use raft::election::{CampaignError, Candidacy};
pub use raft::incomplete::SurveyResult;
pub use raft::leader::{FollowerProgress, ProposeError};
pub use vote::Vote;
