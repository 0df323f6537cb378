//! The registry of the replicas that run on this broker. Only `reconcile` adds and removes them.
//!
//! Invariant: at most one replica per Raft group is registered at any time.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use chronik_telemetry::trace::RequestSpan;
use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::replica::Replica;

type ReplicasByGroup = RwLock<IdMap<RaftGroupId, Arc<Replica>>>;

/// Cheap to clone; clones share one registry.
#[derive(Clone, Default)]
pub struct ReplicaRegistry {
    by_group: Arc<ReplicasByGroup>,
    leaderless_requests: Arc<LeaderlessRequests>,
}

/// Groups that clients asked for while no leader was known.
#[derive(Default)]
struct LeaderlessRequests {
    groups: Mutex<BTreeSet<RaftGroupId>>,
    added: Notify,
}

/// A weak reference to the registry, for components that the replicas themselves own.
#[derive(Clone)]
pub struct WeakReplicaRegistry {
    by_group: Weak<ReplicasByGroup>,
}

impl WeakReplicaRegistry {
    /// The replica of that Raft group, if it runs here.
    pub fn get(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        find_replica(&*self.by_group.upgrade()?, group)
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

impl ReplicaRegistry {
    pub fn downgrade(&self) -> WeakReplicaRegistry {
        WeakReplicaRegistry {
            by_group: Arc::downgrade(&self.by_group),
        }
    }

    /// The replica of that Raft group, if it runs here.
    pub fn get(&self, group: RaftGroupId) -> Option<Arc<Replica>> {
        find_replica(&self.by_group, group)
    }

    /// Names the partitions of these Raft groups in the span of a sampled request.
    pub fn add_partitions_to_span(
        &self,
        span: Option<&mut RequestSpan>,
        raft_group_ids: impl Iterator<Item = u64>,
    ) {
        if let Some(span) = span {
            let replicas = raft_group_ids.filter_map(|id| self.get(RaftGroupId(id)));
            span.set_partitions(replicas.map(|replica| replica.log().name()));
        }
    }

    /// Records that a client asked for a partition without a known leader, so that its election runs first. Bounded by
    /// the number of replicas.
    pub fn record_leaderless_request(&self, group: RaftGroupId) {
        let mut groups = self.leaderless_requests.lock();
        if groups.insert(group) {
            drop(groups);
            self.leaderless_requests.added.notify_one();
        }
    }

    /// Waits for groups recorded by `record_leaderless_request`, and takes all of them. Only the leadership driver may
    /// call this.
    pub async fn recv_leaderless_requests(&self) -> BTreeSet<RaftGroupId> {
        loop {
            let more = self.leaderless_requests.added.notified();
            let groups = std::mem::take(&mut *self.leaderless_requests.lock());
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

impl LeaderlessRequests {
    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeSet<RaftGroupId>> {
        self.groups.lock()
    }
}

fn find_replica(by_group: &ReplicasByGroup, group: RaftGroupId) -> Option<Arc<Replica>> {
    by_group.read().get(&group).cloned()
}
