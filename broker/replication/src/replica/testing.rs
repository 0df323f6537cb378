//! Access to the Raft log of a replica, for tests.

use std::sync::Arc;

use chronik_service::memory::{Pool, Waits};
use chronik_storage::PartitionLog;
use tokio_util::sync::CancellationToken;

use crate::replica::Replica;
use crate::replica::raft::codec;
use crate::replica::raft::config::{Entry, EntryPayload, LogId};
use crate::replica::raft::log_store::{LogStore, purged};
use crate::testing::wait::until;

/// A log store that belongs to no Raft instance.
pub fn store_of(log: &PartitionLog) -> LogStore {
    let closing = CancellationToken::new();
    LogStore::new(
        log.clone(),
        Arc::default(),
        Arc::default(),
        Pool::new(usize::MAX),
        Waits::default(),
        closing,
    )
}

pub fn blank(term: u64, index: u64) -> Entry {
    Entry {
        log_id: codec::log_id(term, index),
        payload: EntryPayload::Blank,
    }
}

pub fn last_log_id(replica: &Replica) -> Option<LogId> {
    let (index, term) = replica.log().last_entry_id()?;
    Some(codec::log_id(term, index))
}

/// Purges all applied entries, and waits until they are gone.
pub async fn purge_all(replica: &Replica) {
    let index = replica.state.applied_index().unwrap();
    replica.purge(index).await.unwrap();
    let is_purged = || purged(replica.log()).is_some_and(|purged| purged.index >= index);
    until("the log is purged", is_purged).await;
}
