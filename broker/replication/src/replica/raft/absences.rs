//! Records which replicas of a group are absent: their broker answers, but not for them. It came back with another
//! data folder, has not opened the replica yet, or keeps it out of Raft because its log is incomplete.
//!
//! Invariant: the latest answer decides. An absent replica counts for no majority, whatever it confirmed before.

use std::collections::BTreeSet;

use chronik_types::id::ReplicaId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// One per replica, with the same lifetime.
#[derive(Debug, Default)]
pub struct Absences {
    absent: Mutex<BTreeSet<ReplicaId>>,
    changed: Notify,
}

impl Absences {
    pub fn set(&self, replica: ReplicaId, is_absent: bool) {
        let has_changed = if is_absent {
            self.lock().insert(replica)
        } else {
            self.lock().remove(&replica)
        };
        if has_changed {
            self.changed.notify_one();
        }
    }

    pub fn contains(&self, replica: ReplicaId) -> bool {
        self.lock().contains(&replica)
    }

    pub fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Waits for a change since the last call. Only the leadership driver may call this.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<ReplicaId>> {
        self.absent.lock()
    }
}
