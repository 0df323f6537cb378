//! Finds a leader whose log contradicts entries that are committed here. Raft rules that out, and so does not look.
//! It happens when restored controllers have forgotten a partition's recovery, and assign its earlier logs again.
//!
//! Invariant: such a leader changes nothing here, not even the vote. The reconciler closes the replica and keeps its
//! log.

use std::collections::BTreeMap;

use chronik_types::id::RaftGroupId;
use tokio::sync::watch;

use super::Engine;
use crate::replica::raft::codec;
use crate::replica::raft::config::{AppendRequest, LogId};
use crate::replica::recovery::vote_term;

/// The incarnations of this broker's replicas whose leader has another history. Clones share them.
pub type Contradicted = watch::Sender<BTreeMap<RaftGroupId, u64>>;

impl Engine {
    /// Whether the request has to be dropped, because it comes from another history.
    pub fn is_contradicted_by(&self, request: &AppendRequest) -> bool {
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids = request.prev_log_id.into_iter().chain(entries);
        self.is_contradicted(request.vote.leader_id.term, ids)
    }

    /// The same for a replica in `term` that has the entries `ids`, in order. A leader of an earlier term may have
    /// entries that were replaced, and Raft refuses it. The stored vote counts, as Raft publishes its own later.
    pub fn is_contradicted(&self, term: u64, ids: impl IntoIterator<Item = LogId>) -> bool {
        let own_term = |id: LogId| Some((self.log.committed_term_at(id.index)?, codec::term(&id)));
        let committed = self.log.committed();
        let ids = ids.into_iter().take_while(|id| Some(id.index) <= committed);
        let mut terms = ids.filter_map(own_term);
        if terms.all(|(own, theirs)| own == theirs) || term < vote_term(&self.log) {
            return false;
        }
        let (group, own) = (self.log.group_id(), self.replica_id.incarnation);
        let contradicted = &self.state.contradicted;
        if contradicted.send_if_modified(|all| all.insert(group, own) != Some(own)) {
            tracing::error!(
                partition = %self.log.name(),
                "replica stops: its leader's log contradicts committed entries, so its own log is kept"
            );
        }
        true
    }
}
