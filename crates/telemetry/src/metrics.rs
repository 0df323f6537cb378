//! Metrics that several services have: those of Raft and of the process, and the means to compute values at a scrape.

mod lag;
mod process;
mod raft;
mod raft_state;
mod scrape;

pub use lag::{Lag, LogEnds};
pub use process::write_process;
pub use raft::{ProposalFailure, RaftMetrics, RpcKind, RpcMetrics};
pub use raft_state::{LogIndexes, PeerState, RaftRole, RaftState};
pub use scrape::{Scrape, on_scrape};
