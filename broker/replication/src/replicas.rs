//! The registry of the replicas that run on this broker. Only `reconcile` adds and removes them.
//!
//! Invariant: at most one replica per Raft group is registered at any time.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use chronik_telemetry::trace::Span;
use chronik_types::id::RaftGroupId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::replica::Replica;

type ByGroup = RwLock<HashMap<RaftGroupId, Arc<Replica>>>;

/// Cheap to clone; clones share one registry.
#[derive(Clone, Default)]
pub struct Replicas {
    by_group: Arc<ByGroup>,
    missed: Arc<Missed>,
}

/// Groups that clients asked for while no leader was known.
#[derive(Default)]
struct Missed {
    groups: Mutex<BTreeSet<RaftGroupId>>,
    more: Notify,
}

/// A weak reference to the registry, for components that the replicas themselves own.
#[derive(Clone)]
pub struct WeakReplicas {
    by_group: Weak<ByGroup>,
}

impl WeakReplicas {
    /// The replica of that Raft group, if it runs here.
    pub fn get(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        find(&*self.by_group.upgrade()?, group)
    }

    /// Every replica that runs here, in no order.
    pub fn all(&self) -> Vec<Arc<Replica>> {
        let Some(by_group) = self.by_group.upgrade() else {
            return Vec::new();
        };
        let map = by_group.read();
        map.values().cloned().collect()
    }
}

impl Replicas {
    pub fn downgrade(&self) -> WeakReplicas {
        WeakReplicas {
            by_group: Arc::downgrade(&self.by_group),
        }
    }

    /// The replica of that Raft group, if it runs here.
    pub fn get(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        find(&self.by_group, group)
    }

    /// Names the partitions of these Raft groups in the span of a sampled request.
    pub fn name_in(&self, span: Option<&mut Span>, raft_group_ids: impl Iterator<Item = u64>) {
        if let Some(span) = span {
            let replicas = raft_group_ids.filter_map(|id| self.get(RaftGroupId(id)));
            span.partitions(replicas.map(|replica| replica.log().name()));
        }
    }

    /// Records that a client asked for a partition without a known leader, so that its election runs first. Bounded by
    /// the number of replicas.
    pub fn miss_leader(&self, group: RaftGroupId) {
        let mut groups = self.missed.lock();
        if groups.insert(group) {
            drop(groups);
            self.missed.more.notify_one();
        }
    }

    /// Waits for groups recorded by `miss_leader`, and takes all of them. Only the leadership driver may call this.
    pub async fn missed(&self) -> BTreeSet<RaftGroupId> {
        loop {
            let more = self.missed.more.notified();
            let groups = std::mem::take(&mut *self.missed.lock());
            if !groups.is_empty() {
                return groups;
            }
            more.await;
        }
    }

    /// Every replica that runs here, in no order.
    pub fn all(&self) -> Vec<(RaftGroupId, Arc<Replica>)> {
        let map = self.by_group.read();
        map.iter()
            .map(|(group, replica)| (*group, replica.clone()))
            .collect()
    }

    pub fn count(&self) -> usize {
        self.by_group.read().len()
    }

    /// For `reconcile`: adds a replica, and returns the one that it replaces.
    pub fn insert(&self, group: RaftGroupId, replica: Arc<Replica>) -> Option<Arc<Replica>> {
        let replaced = self.by_group.write().insert(group, replica);
        replaced.inspect(|replica| replica.watermark().wake_all())
    }

    /// For `reconcile`: removes a replica. Requests that still hold it finish normally, and long polls read again.
    pub fn remove(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        let removed = self.by_group.write().remove(&group);
        removed.inspect(|replica| replica.watermark().wake_all())
    }
}

impl Missed {
    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeSet<RaftGroupId>> {
        self.groups.lock()
    }
}

fn find(by_group: &ByGroup, group: RaftGroupId) -> Option<Arc<Replica>> {
    by_group.read().get(&group).cloned()
}
