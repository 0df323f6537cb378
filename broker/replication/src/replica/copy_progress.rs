//! Progress of the copies that this broker fetches, for reports to the controllers.
//!
//! Invariant: a copy is listed from its first byte until it completes or fails; after that only its own task
//! holds it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use chronik_proto::v1;
use chronik_storage::Installer;
use chronik_types::id::RaftGroupId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// The copies in progress. Clones share one list.
#[derive(Clone, Default)]
pub struct CopiesInProgress {
    listed: Arc<Mutex<BTreeMap<RaftGroupId, Weak<Installer>>>>,
    count: watch::Sender<usize>,
}

/// Keeps a copy listed until dropped.
pub struct ListedCopy {
    copies: CopiesInProgress,
    group: RaftGroupId,
}

impl CopiesInProgress {
    pub fn list(&self, group: RaftGroupId, copy: &Arc<Installer>) -> ListedCopy {
        self.change(|listed| listed.insert(group, Arc::downgrade(copy)));
        ListedCopy {
            copies: self.clone(),
            group,
        }
    }

    /// The number of copies in progress.
    pub fn count(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    pub fn progress(&self) -> Vec<v1::CopyProgress> {
        // Hold the lock while the upgraded references exist: a task that has unlisted its copy must be its only owner.
        let listed = self.lock();
        let progress = |(group, copy): (&RaftGroupId, &Weak<Installer>)| {
            let copy = copy.upgrade()?;
            Some(v1::CopyProgress {
                raft_group_id: group.0,
                copied_bytes: copy.received_bytes(),
                total_bytes: copy.manifest().total_bytes(),
                lacking_bytes: 0,
                is_repair: false,
            })
        };
        listed.iter().filter_map(progress).collect()
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<RaftGroupId, Weak<Installer>>) -> T) {
        let mut listed = self.lock();
        change(&mut listed);
        self.count.send_replace(listed.len());
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftGroupId, Weak<Installer>>> {
        self.listed.lock()
    }
}

impl Drop for ListedCopy {
    fn drop(&mut self) {
        self.copies.change(|listed| listed.remove(&self.group));
    }
}
