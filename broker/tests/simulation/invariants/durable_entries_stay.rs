//! Invariant: a replica keeps the committed entries that it has reported as durable, through truncations and copies. A
//! restart takes back neither a durable entry nor a term, unless the log is then known to be incomplete.

use std::collections::BTreeMap;

use bytes::Bytes;
use chronik_broker_replication::replica::Replica;
use chronik_broker_replication::replica::raft::codec::decode_vote;
use chronik_storage::TermStart;
use chronik_types::id::{RaftGroupId, ReplicaId};
use chronik_types::offset::Offset;

use super::Stored;
use super::committed_log::CommittedLog;
use crate::host::Host;

#[derive(Default)]
pub struct DurableEntriesStay {
    /// What each replica has had on its disk: the last state of each time that it was open.
    logs: BTreeMap<(RaftGroupId, ReplicaId), Vec<DurableLog>>,
}

#[derive(Debug, Clone, Default)]
struct DurableLog {
    /// The term and the index of the last durable entry.
    last: Option<(u64, u64)>,
    end: Offset,
    term_starts: Vec<TermStart>,
    committed_index: Option<u64>,
    vote: Option<Bytes>,
}

impl DurableEntriesStay {
    /// Call this when a replica was opened, and then `observe` at each step.
    pub fn opened(&mut self, host: &Host, replica: &Replica) -> Result<(), String> {
        let logs = self.logs.entry((replica.group_id(), replica.replica_id()));
        let (logs, mut now) = (logs.or_default(), DurableLog::default());
        now.update(replica);
        logs.push(now);
        let [.., before, now] = &logs[..] else {
            return Ok(());
        };
        let term = |vote: Option<Bytes>| vote.map(|vote| decode_vote(&vote).unwrap().term);
        // A copy may have replaced a tail that was never committed.
        let has_entries = now.last >= before.last || now.committed_index > before.committed_index;
        let has_term = term(replica.log().vote()) >= term(before.vote.clone());
        match (has_entries && has_term) || replica.log().is_incomplete() || host.has_gone_back {
            true => Ok(()),
            false => Err(format!(
                "a restart has taken back what was durable: {before:?} has become {now:?}"
            )),
        }
    }

    pub fn observe(&mut self, replica: &Replica, committed: &CommittedLog) -> Result<(), String> {
        let logs = self
            .logs
            .get_mut(&(replica.group_id(), replica.replica_id()));
        let log = logs.and_then(|logs| logs.last_mut()).unwrap();
        let Some(before) = log.update(replica).filter(|before| before.end > log.end) else {
            return Ok(());
        };
        match committed.batches_from(log.end).first() {
            Some(batch) if before.has(batch) => Err(format!(
                "a durable and committed batch was given up: {batch:?} of {before:?}, now {log:?}"
            )),
            _ => Ok(()),
        }
    }

    /// Whether the replica has had this committed batch on its disk.
    pub fn has_stored(&self, group: RaftGroupId, replica: ReplicaId, batch: &Stored) -> bool {
        let mut logs = self.logs.get(&(group, replica)).into_iter().flatten();
        logs.any(|log| log.has(batch))
    }
}

impl DurableLog {
    /// Returns the previous state if the durable entries have changed.
    fn update(&mut self, replica: &Replica) -> Option<DurableLog> {
        let log = replica.log();
        self.committed_index = log.committed_index();
        if log.is_durable() {
            self.vote = log.vote();
        }
        let index = log.durable_index()?;
        // These fail only once the log is deleted, or its storage has failed.
        let last = Some((log.term_at(index).ok()??, index));
        if last == self.last {
            return None;
        }
        let now = DurableLog {
            last,
            end: log.end_offset_after_entry(index).ok()??,
            term_starts: log.term_starts(),
            committed_index: self.committed_index,
            vote: self.vote.clone(),
        };
        Some(std::mem::replace(self, now))
    }

    fn has(&self, batch: &Stored) -> bool {
        let term = term_of_offset(&self.term_starts, batch.base_offset);
        // What lies before the history was purged, and so it is committed.
        batch.next_offset <= self.end && term.is_none_or(|term| term == batch.leader_epoch.0 as u64)
    }
}

pub fn term_of_offset(starts: &[TermStart], offset: Offset) -> Option<u64> {
    let covering = starts.iter().rfind(|start| start.first_offset <= offset);
    covering.map(|start| start.term)
}
