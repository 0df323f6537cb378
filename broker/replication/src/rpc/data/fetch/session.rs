//! Fetch sessions: the broker keeps a consumer's partitions from one fetch to the next, and reads only those that are
//! *due*. A session is only a cache. Without it, the gateway names all partitions again (docs/design/requests.md).
//!
//! Invariants: a partition stops being due only when a read has found it at its end, without an error, and in the state
//! that was last reported to the gateway. It was watched before that read, so any later change makes it due again. Each
//! id is used once, so a gateway can continue a session only if it has received all of its responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_proto::v1;
use chronik_service::memory::{MemoryPool, PoolReservation};
use chronik_types::id::RaftGroupId;
use chronik_types::id_map::IdMap;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use uuid::Uuid;

use crate::peers::LinkTable;
use crate::replica::read::watermark::{ChangedPartitions, WatermarkSubscription};
use crate::replicas::ReplicaRegistry;

/// Estimated memory of a session and of a partition, including the maps and the subscription to the replica's
/// watermark.
const SESSION_BYTES: usize = 2048;
const PARTITION_BYTES: usize = 384;
/// A session that was not used for this long is dropped when the broker gets its next fetch.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// All partitions are due this often, for changes that wake no fetch, such as a topic that becomes a mirror.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The sessions of one broker. Clones share them.
#[derive(Clone)]
pub struct FetchSessionCache {
    memory: MemoryPool,
    stored: Arc<Mutex<IdleSessions>>,
}

/// The sessions that wait for their next fetch.
struct IdleSessions {
    /// Starts at a random number, so that no id from before a restart is valid.
    last_id: u128,
    /// Each session with the time of its last response. Ids rise with each response, so the oldest session is first.
    by_id: BTreeMap<u128, (Instant, SessionPartitions)>,
}

/// A session that a running fetch owns. The session ends unless the fetch calls `store`.
pub struct ActiveFetchSession {
    partitions: SessionPartitions,
    stored: Arc<Mutex<IdleSessions>>,
}

struct SessionPartitions {
    /// The partitions by position. The bytes of a response are shared out in this order.
    slots: BTreeMap<u64, CachedPartition>,
    /// The position of each partition, by Raft group id.
    positions: IdMap<u64, u64>,
    last_position: u64,
    due: BTreeSet<u64>,
    changes: Arc<ChangedPartitions>,
    /// A follower serves reads only while it is connected to its leader.
    links: watch::Receiver<LinkTable>,
    read_committed: bool,
    all_marked_due_at: Instant,
    memory: PoolReservation,
}

struct CachedPartition {
    request: v1::PartitionFetch,
    /// `None` if the next response has to name the partition.
    reported: Option<ReportedState>,
    watermark_subscription: Option<WatermarkSubscription>,
}

/// High watermark, last stable offset and log start offset, and the leader.
type ReportedState = ([i64; 3], Option<v1::Leader>);

impl FetchSessionCache {
    pub fn new(memory: MemoryPool) -> FetchSessionCache {
        let stored = IdleSessions {
            last_id: Uuid::new_v4().as_u128() / 2,
            by_id: BTreeMap::new(),
        };
        FetchSessionCache {
            memory,
            stored: Arc::new(Mutex::new(stored)),
        }
    }

    /// The session that a fetch begins or continues, which takes over its partitions. `None` if it asks for none, if
    /// its session is unknown, or if there is no memory. The fetch then reads just `start.partitions`.
    pub fn begin_or_resume(
        &self,
        start: &mut v1::FetchStart,
        links: &watch::Receiver<LinkTable>,
        now: Instant,
    ) -> Option<ActiveFetchSession> {
        self.drop_idle(now);
        let mut partitions = match start.session.take() {
            Some(change) => {
                let mut partitions = self.take(&change.session_id)?;
                partitions.forget(&change.forgotten);
                partitions.update_partitions(&change.partitions)?;
                partitions
            }
            None if start.begins_session => {
                drop(self.take(&start.replaced_session_id));
                let mut partitions = SessionPartitions {
                    slots: BTreeMap::new(),
                    positions: IdMap::default(),
                    last_position: 0,
                    due: BTreeSet::new(),
                    changes: Arc::default(),
                    links: links.clone(),
                    read_committed: start.read_committed,
                    all_marked_due_at: now,
                    memory: self.memory.force_reserve(0),
                };
                partitions.links.mark_unchanged();
                partitions.update_partitions(&start.partitions)?;
                partitions
            }
            None => return None,
        };
        if partitions.read_committed != start.read_committed {
            partitions.read_committed = start.read_committed;
            partitions.mark_all_due_for_read(now);
        }
        Some(ActiveFetchSession {
            partitions,
            stored: self.stored.clone(),
        })
    }

    fn take(&self, id: &[u8]) -> Option<SessionPartitions> {
        let id = u128::from_be_bytes(id.try_into().ok()?);
        let (_, partitions) = self.stored.lock().by_id.remove(&id)?;
        Some(partitions)
    }

    fn drop_idle(&self, now: Instant) {
        let mut idle = Vec::new();
        let mut stored = self.stored.lock();
        while let Some(oldest) = stored.by_id.first_entry()
            && now.saturating_duration_since(oldest.get().0) > IDLE_MAX
        {
            idle.push(oldest.remove());
        }
        // Ending their watches takes a while.
        drop(stored);
        drop(idle);
    }
}

impl ActiveFetchSession {
    /// Notified when a partition becomes due.
    pub fn notifier(&self) -> Arc<Notify> {
        self.partitions.changes.notify.clone()
    }

    /// Subscribes to changes of the due partitions, and returns them in the order in which to read them. Pass their
    /// results to `mark_caught_up_not_due` or `retain_changed`.
    pub fn watch_due_partitions(
        &mut self,
        replicas: &ReplicaRegistry,
        now: Instant,
    ) -> Vec<v1::PartitionFetch> {
        let partitions = &mut self.partitions;
        if partitions.links.has_changed().unwrap_or(false)
            || now.saturating_duration_since(partitions.all_marked_due_at) >= SWEEP_INTERVAL
        {
            partitions.mark_all_due_for_read(now);
        }
        partitions.due.extend(partitions.changes.take());
        let mut requests = Vec::with_capacity(partitions.due.len());
        partitions.due.retain(|position| {
            // The partition may have been forgotten since it changed.
            let Some(slot) = partitions.slots.get_mut(position) else {
                return false;
            };
            let replica = replicas.get(RaftGroupId(slot.request.raft_group_id));
            slot.watermark_subscription = replica.map(|replica| {
                replica
                    .watermark()
                    .watch_next_change(*position, partitions.changes.clone())
            });
            requests.push(slot.request);
            true
        });
        requests
    }

    /// Call it after a read whose results are not sent. Partitions that are caught up and unchanged are then no longer
    /// due.
    pub fn mark_caught_up_not_due(&mut self, results: &[v1::PartitionFetchResult]) {
        let partitions = &mut self.partitions;
        for result in results {
            let position = partitions.positions[&result.raft_group_id];
            if partitions.slots[&position].is_caught_up(result, partitions.read_committed) {
                partitions.due.remove(&position);
            }
        }
    }

    /// Call it after the read that is sent. It leaves out what the gateway already has.
    pub fn retain_changed(&mut self, results: &mut Vec<v1::PartitionFetchResult>) {
        let partitions = &mut self.partitions;
        results.retain(|result| {
            let position = partitions.positions[&result.raft_group_id];
            let slot = partitions.slots.get_mut(&position);
            let slot = slot.expect("each place has its slot");
            let has_changed = slot.has_changed(result);
            slot.reported = reported_state(result);
            if slot.is_caught_up(result, partitions.read_committed) {
                partitions.due.remove(&position);
            }
            has_changed
        });
    }

    /// Keeps the session for its next fetch, and returns the id for that one.
    pub fn store(self, now: Instant) -> Bytes {
        let mut stored = self.stored.lock();
        stored.last_id += 1;
        let id = stored.last_id;
        stored.by_id.insert(id, (now, self.partitions));
        Bytes::copy_from_slice(&id.to_be_bytes())
    }
}

impl SessionPartitions {
    fn forget(&mut self, groups: &[u64]) {
        for group in groups {
            if let Some(position) = self.positions.remove(group) {
                self.slots.remove(&position);
            }
        }
    }

    /// Replaces or adds partitions. `None` if there is no memory for them.
    fn update_partitions(&mut self, requests: &[v1::PartitionFetch]) -> Option<()> {
        let is_new =
            |request: &&v1::PartitionFetch| !self.positions.contains_key(&request.raft_group_id);
        let count = self.slots.len() + requests.iter().filter(is_new).count();
        let bytes = SESSION_BYTES + count * PARTITION_BYTES;
        if bytes > self.memory.bytes() + self.memory.pool().free_bytes() {
            return None;
        }
        self.memory.resize(bytes);
        for request in requests {
            self.last_position += 1;
            let position = *self
                .positions
                .entry(request.raft_group_id)
                .or_insert(self.last_position);
            let slot = CachedPartition {
                request: *request,
                reported: None,
                watermark_subscription: None,
            };
            self.slots.insert(position, slot);
            self.due.insert(position);
        }
        Some(())
    }

    fn mark_all_due_for_read(&mut self, now: Instant) {
        self.links.mark_unchanged();
        self.due = self.slots.keys().copied().collect();
        self.all_marked_due_at = now;
    }
}

impl CachedPartition {
    fn has_changed(&self, result: &v1::PartitionFetchResult) -> bool {
        self.reported.is_none()
            || self.reported != reported_state(result)
            || !result.records.is_empty()
            || result.withheld_bytes > 0
            || result.diverging_epoch.is_some()
    }

    /// A partition with records stays due until the client has moved past them. A response may have had no space for
    /// them, they may be on their way from the bucket, or the gateway may drop them.
    fn is_caught_up(&self, result: &v1::PartitionFetchResult, read_committed: bool) -> bool {
        let end = match read_committed {
            true => result.last_stable_offset,
            false => result.high_watermark,
        };
        self.watermark_subscription.is_some()
            && self.request.fetch_offset >= end
            && !self.has_changed(result)
    }
}

/// `None` for an error, which every response repeats.
fn reported_state(result: &v1::PartitionFetchResult) -> Option<ReportedState> {
    let offsets = [
        result.high_watermark,
        result.last_stable_offset,
        result.log_start_offset,
    ];
    (result.error() == v1::PartitionError::None).then_some((offsets, result.leader))
}

#[cfg(test)]
mod session_test;
