//! What brokers report to each other about their data folders: whether the disk is full, which logs are damaged,
//! and how far the WAL has got.
//!
//! Invariant: the WAL position of a folder never falls. Peers return the last one that they received in their hello, so
//! a broker that was started on an older copy of its folder marks its logs before it exchanges a vote with such a peer.
//! A process that was resumed from a snapshot of its memory stops instead.

use std::collections::BTreeMap;

use chronik_proto::{uuid_bytes, v1};
use chronik_storage::{DamageChanges, Storage};
use chronik_types::id::BrokerId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::error;
use uuid::Uuid;

use super::peer_processes::PeerProcesses;

/// This broker's data folder, and the last positions of its peers' folders. One per process. The default has no
/// storage, and reports nothing.
#[derive(Default)]
pub struct DataFolder {
    storage: Option<Storage>,
    /// The WAL position with which this process started.
    start_position: u64,
    /// The processes that ran on this folder before this one.
    earlier_processes: Vec<Uuid>,
    peer_positions: Mutex<BTreeMap<BrokerId, v1::FolderPosition>>,
    /// The last position that this process has sent to each peer in a response.
    reported: Mutex<BTreeMap<BrokerId, u64>>,
    pub(crate) peer_processes: PeerProcesses,
    resumed: CancellationToken,
    is_full: watch::Sender<bool>,
    is_stale: watch::Sender<bool>,
    damaged_logs: watch::Sender<v1::DamagedLogs>,
}

impl DataFolder {
    /// Call it before anything is written. `peer_positions` is what `last_peer_positions` returned in the previous
    /// process.
    pub fn new(
        storage: Storage,
        earlier_processes: Vec<Uuid>,
        peer_positions: v1::FolderPositions,
        peer_processes: PeerProcesses,
    ) -> DataFolder {
        let peer_positions = peer_positions.positions.into_iter();
        let peer_positions =
            peer_positions.map(|position| (BrokerId(position.broker_id), position));
        DataFolder {
            start_position: storage.wal_position(),
            earlier_processes,
            peer_positions: Mutex::new(peer_positions.collect()),
            reported: Mutex::default(),
            peer_processes,
            resumed: CancellationToken::new(),
            is_full: watch::Sender::new(storage.is_disk_full()),
            is_stale: watch::Sender::new(false),
            damaged_logs: watch::Sender::new(list_damaged_logs(&storage)),
            storage: Some(storage),
        }
    }

    /// The last position that each peer reported.
    pub fn last_peer_positions(&self) -> v1::FolderPositions {
        let positions = self.lock_peer_positions().values().cloned().collect();
        v1::FolderPositions { positions }
    }

    pub fn is_full(&self) -> bool {
        *self.is_full.borrow()
    }

    pub fn set_full(&self, is_full: bool) {
        self.is_full
            .send_if_modified(|was| std::mem::replace(was, is_full) != is_full);
    }

    pub fn watch_full(&self) -> watch::Receiver<bool> {
        self.is_full.subscribe()
    }

    /// Notifies when `refresh_damaged_logs` is due.
    pub(crate) fn damage_changes(&self) -> Option<DamageChanges> {
        self.storage.as_ref().map(Storage::damage_changes)
    }

    /// Updates the list that peers get. It locks every log, so the connections do not each make their own.
    pub(crate) fn refresh_damaged_logs(&self) {
        let now = self
            .storage
            .as_ref()
            .map(list_damaged_logs)
            .unwrap_or_default();
        self.damaged_logs
            .send_if_modified(|logs| std::mem::replace(logs, now) != *logs);
    }

    pub(crate) fn watch_damaged_logs(&self) -> watch::Receiver<v1::DamagedLogs> {
        self.damaged_logs.subscribe()
    }

    pub(crate) fn has_damaged_logs(&self) -> bool {
        !self.damaged_logs.borrow().raft_group_ids.is_empty()
    }

    /// Becomes true when a peer has proved that the folder lost writes, and all logs are marked as incomplete.
    pub fn watch_stale(&self) -> watch::Receiver<bool> {
        self.is_stale.subscribe()
    }

    pub fn wal_position(&self) -> u64 {
        self.storage.as_ref().map_or(0, Storage::wal_position)
    }

    /// Cancelled when a peer has proved that a copy of this process, with its memory, has written more.
    pub fn memory_clone_token(&self) -> CancellationToken {
        self.resumed.clone()
    }

    /// The WAL position. Call it before a response with that position, or an earlier one, is sent to `peer`.
    pub fn mark_position_reported(&self, peer: BrokerId) -> u64 {
        let mut reported = self.reported.lock();
        let position = self.wal_position();
        reported.insert(peer, position);
        position
    }

    /// The folder's part of a hello to `peer`.
    pub(crate) fn folder_hello(&self, peer: BrokerId) -> Option<v1::FolderHello> {
        let storage = self.storage.as_ref()?;
        let earlier = self.earlier_processes.iter().copied();
        Some(v1::FolderHello {
            storage_id: uuid_bytes(storage.storage_id()),
            wal_position: storage.wal_position(),
            is_disk_full: self.is_full(),
            last_heard: self.lock_peer_positions().get(&peer).cloned(),
            earlier_incarnation_ids: earlier.map(uuid_bytes).collect(),
            damaged_logs: Some(self.damaged_logs.borrow().clone()),
        })
    }

    /// Compares the folder with the position that the peer last received. `incarnation` is this process. False: the
    /// connection must not be used, because this process is a copy, or the folder is stale and could not be marked.
    pub fn admit_peer_hello(&self, hello: &v1::PeerHello, incarnation: Uuid) -> bool {
        let last_seen = hello
            .folder
            .as_ref()
            .and_then(|folder| folder.last_heard.as_ref());
        let (Some(storage), Some(last_seen)) = (&self.storage, last_seen) else {
            return true;
        };
        let peer = BrokerId(hello.broker_id);
        if last_seen.incarnation_id == uuid_bytes(incarnation) {
            let reported = self.reported.lock().get(&peer).copied();
            if reported.unwrap_or(0) < last_seen.wal_position {
                self.resumed.cancel();
            }
            return !self.resumed.is_cancelled();
        }
        let is_stale = last_seen.storage_id == uuid_bytes(storage.storage_id())
            && last_seen.wal_position > self.start_position;
        !is_stale || self.mark_stale(peer)
    }

    /// Marks all logs as incomplete, and returns whether they are. Blocks for a write, but only once: a folder loses
    /// writes only between two processes.
    pub(crate) fn mark_stale(&self, witness: BrokerId) -> bool {
        self.is_stale.send_if_modified(|is_marked| {
            let Some(storage) = self.storage.as_ref().filter(|_| !*is_marked) else {
                return false;
            };
            if let Err(error) = storage.mark_all_incomplete() {
                error!(%error, "stale data folder cannot be marked");
                return false;
            }
            error!(
                peer = witness.0,
                "data folder is stale: it lacks writes that a peer has seen; its replicas are refilled from the others"
            );
            *is_marked = true;
            true
        });
        *self.is_stale.borrow()
    }

    /// Records the response to this broker's hello. The peer has checked the previous position by then.
    pub(crate) fn record_peer_hello(&self, hello: &v1::PeerHello) {
        let peer = BrokerId(hello.broker_id);
        let Some(folder) = &hello.folder else {
            self.lock_peer_positions().remove(&peer);
            return;
        };
        let position = v1::FolderPosition {
            broker_id: hello.broker_id,
            storage_id: folder.storage_id.clone(),
            incarnation_id: hello.incarnation_id.clone(),
            wal_position: folder.wal_position,
        };
        self.lock_peer_positions().insert(peer, position);
    }

    /// Makes the next hello to the sender of `response` prove that its folder is stale, unless its only successor is
    /// known to have had other storage, such as an empty folder. Returns `false` if the last hello did so already.
    pub(crate) fn declare_peer_stale(
        &self,
        response: &v1::PeerHello,
        successor_count: usize,
    ) -> bool {
        let Some(folder) = &response.folder else {
            return false;
        };
        let (mut positions, peer) = (self.lock_peer_positions(), BrokerId(response.broker_id));
        let successor = positions.get(&peer).filter(|_| successor_count == 1);
        let storage_id = successor.map_or(&folder.storage_id, |one| &one.storage_id);
        let stale = v1::FolderPosition {
            broker_id: response.broker_id,
            storage_id: storage_id.clone(),
            incarnation_id: Default::default(),
            wal_position: u64::MAX,
        };
        positions.insert(peer, stale.clone()) != Some(stale)
    }

    /// Records the position in a pong.
    pub(crate) fn record_peer_position(&self, peer: BrokerId, wal_position: u64) {
        if let Some(position) = self.lock_peer_positions().get_mut(&peer) {
            position.wal_position = wal_position;
        }
    }

    fn lock_peer_positions(&self) -> MutexGuard<'_, BTreeMap<BrokerId, v1::FolderPosition>> {
        self.peer_positions.lock()
    }
}

fn list_damaged_logs(storage: &Storage) -> v1::DamagedLogs {
    let mut raft_group_ids = Vec::from_iter(storage.damaged_logs().iter().map(|it| it.group.0));
    raft_group_ids.sort_unstable();
    v1::DamagedLogs { raft_group_ids }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello_from(storage_id: Uuid) -> v1::PeerHello {
        v1::PeerHello {
            broker_id: 2,
            folder: Some(v1::FolderHello {
                storage_id: uuid_bytes(storage_id),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn the_storage_of_the_only_successor_is_declared_stale_once() {
        let (real, empty) = (Uuid::new_v4(), Uuid::new_v4());
        for (successor, count, stale) in [
            (None, 1, real),
            (Some(real), 1, real),
            (Some(empty), 1, empty),
            // A copy may have run before the empty folder.
            (Some(empty), 2, real),
        ] {
            let (folder, response) = (DataFolder::default(), hello_from(real));
            if let Some(successor) = successor {
                folder.record_peer_hello(&hello_from(successor));
            }
            assert!(folder.declare_peer_stale(&response, count));
            assert!(!folder.declare_peer_stale(&response, count));
            let declared = folder.last_peer_positions().positions.remove(0);
            assert_eq!(declared.storage_id, uuid_bytes(stale));
            assert_eq!(declared.wal_position, u64::MAX);
        }
    }
}
