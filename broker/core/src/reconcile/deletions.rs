//! Deletes the logs of stopped replicas in the background, so that new replicas do not wait for the disk.
//!
//! Invariant: a Raft group gets a new log only when no deletion for it is queued or running.

use std::collections::BTreeSet;
use std::convert::Infallible;

use chronik_broker_replication::disk::blocking;
use chronik_broker_replication::replica::deletion::ReleasedLog;
use chronik_storage::Storage;
use chronik_types::id::RaftGroupId;
use tokio::task::JoinSet;
use tracing::warn;

use super::RETRY_DELAY;

/// Logs that share their fsyncs in the background. A shutdown waits for the running batch.
const BATCH_MAX: usize = 64;

/// The logs that are still to be deleted. After a restart, the reconciler finds them again on the disk.
pub(super) struct LogDeletionQueue {
    storage: Storage,
    /// Includes the running batch.
    groups: BTreeSet<RaftGroupId>,
    /// At most one batch, which returns the groups whose logs it has deleted.
    batch: JoinSet<Vec<RaftGroupId>>,
}

impl LogDeletionQueue {
    pub(super) fn new(storage: Storage) -> Self {
        Self {
            storage,
            groups: BTreeSet::new(),
            batch: JoinSet::new(),
        }
    }

    pub(super) fn add(&mut self, released: ReleasedLog) {
        self.groups.insert(released.group_id());
    }

    /// Deletes one batch after the other. If the future is dropped, the running batch goes on.
    pub(super) async fn run(&mut self) -> Infallible {
        while !self.groups.is_empty() {
            if self.batch.is_empty() {
                self.start_batch(self.groups.iter().copied().take(BATCH_MAX).collect());
            }
            if !self.finish_batch().await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        std::future::pending().await
    }

    /// Deletes earlier logs of these groups now, and returns the groups that can be opened.
    pub(super) async fn clear_for_reuse(&mut self, groups: &[RaftGroupId]) -> Vec<RaftGroupId> {
        let mut reused = groups.to_vec();
        reused.retain(|group| self.groups.contains(group));
        if !reused.is_empty() {
            self.finish_batch().await;
            reused.retain(|group| self.groups.contains(group));
        }
        if !reused.is_empty() {
            self.start_batch(reused);
            self.finish_batch().await;
        }
        let cleared = groups.iter().filter(|group| !self.groups.contains(group));
        cleared.copied().collect()
    }

    fn start_batch(&mut self, groups: Vec<RaftGroupId>) {
        assert!(self.batch.is_empty(), "{groups:?} are a second batch");
        let storage = self.storage.clone();
        let deleted = blocking::spawn(move || delete_logs(&storage, groups));
        self.batch
            .spawn(async { deleted.await.unwrap_or_default() });
    }

    /// Waits for the running batch, if there is one. Returns whether it has deleted its logs.
    async fn finish_batch(&mut self) -> bool {
        let deleted = self.batch.join_next().await;
        let deleted = deleted.and_then(Result::ok).unwrap_or_default();
        for group in &deleted {
            self.groups.remove(group);
        }
        !deleted.is_empty()
    }
}

fn delete_logs(storage: &Storage, groups: Vec<RaftGroupId>) -> Vec<RaftGroupId> {
    let result = storage.delete_logs(&groups);
    if let Err(error) = &result {
        warn!(count = groups.len(), %error, "replica logs cannot be deleted, will retry");
    }
    result.map(|()| groups).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use chronik_broker_testing::wait::until;
    use chronik_faulty_disk::FaultyDisk;
    use chronik_storage::StorageConfig;
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_reused_group_is_deleted_first_and_its_new_log_stays() {
        let disk = FaultyDisk::new();
        let storage = Storage::open(StorageConfig::default(), Arc::new(disk.clone())).unwrap();
        let mut deletions = LogDeletionQueue::new(storage.clone());
        for group in (1..=200).map(RaftGroupId) {
            storage.open_log(group).unwrap();
            deletions.add(ReleasedLog::of_deleted_topic(group));
        }
        disk.stall_removals(true);
        assert!(deletions.run().now_or_never().is_none());
        until("the first batch runs", || disk.stalled_removals() == 1).await;

        let new = [RaftGroupId(300)];
        let cleared = deletions.clear_for_reuse(&new).now_or_never();
        assert_eq!(cleared.unwrap(), new);

        // One is in the running batch, and one in the last.
        let reused = [1, 200].map(RaftGroupId);
        assert!(deletions.clear_for_reuse(&reused).now_or_never().is_none());
        disk.stall_removals(false);
        assert_eq!(deletions.clear_for_reuse(&reused).await, reused);
        assert_eq!(storage.group_ids().len(), 200 - BATCH_MAX - 1);

        for group in reused {
            storage.open_log(group).unwrap();
        }
        until("the other logs are deleted", || {
            deletions.run().now_or_never();
            deletions.groups.is_empty()
        })
        .await;
        assert_eq!(storage.group_ids(), reused);
    }
}
