//! The copies that this broker fetches: their progress, for reports to the controllers, and the room that they need.
//!
//! Invariant: a copy begins only if the disk has room for the rest of it and of all that run already. It is listed from
//! then until it completes or fails; after that only its own task holds it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use chronik_proto::v1;
use chronik_storage::Installer;
use chronik_types::id::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The copies in progress, and those that wait for room. Clones share one list.
#[derive(Clone, Default)]
pub struct CopiesInProgress {
    listed: Arc<Mutex<BTreeMap<RaftGroupId, CopyState>>>,
    count: watch::Sender<usize>,
}

/// What a copy replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyKind {
    WholeLog,
    Repair,
}

/// A copy has not begun, because it does not fit on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the disk lacks {lacking_bytes} bytes of room for the copy")]
pub struct LacksRoom {
    pub lacking_bytes: u64,
}

/// Keeps a copy listed until dropped.
pub struct ListedCopy {
    copies: CopiesInProgress,
    group: RaftGroupId,
}

enum CopyState {
    Segments(Weak<Installer>, CopyKind),
    /// Entries that go into the log as a leader's do. It has the bytes so far, and those of all.
    Entries(Arc<AtomicU64>, u64),
    LacksRoom(v1::CopyProgress),
}

impl CopiesInProgress {
    /// Lists the copy as running if it fits into `room_bytes`, and otherwise as lacking room, until `forget_waiting`.
    pub fn begin(
        &self,
        group: RaftGroupId,
        (installer, kind): (&Arc<Installer>, CopyKind),
        room_bytes: u64,
    ) -> Result<ListedCopy, LacksRoom> {
        self.change(|listed| {
            let running = listed.iter().filter_map(|(group, it)| it.progress(*group));
            let running = running.filter(|copy| copy.lacking_bytes == 0);
            let promised_bytes: u64 = running.map(|copy| missing_bytes(&copy)).sum();
            let own = progress_of(group, installer, kind);
            let lacking_bytes =
                missing_bytes(&own).saturating_sub(room_bytes.saturating_sub(promised_bytes));
            if lacking_bytes > 0 {
                let waiting = v1::CopyProgress {
                    lacking_bytes,
                    ..own
                };
                listed.insert(group, CopyState::LacksRoom(waiting));
                return Err(LacksRoom { lacking_bytes });
            }
            listed.insert(group, CopyState::Segments(Arc::downgrade(installer), kind));
            Ok(())
        })?;
        let copies = self.clone();
        Ok(ListedCopy { copies, group })
    }

    /// Lists a fetch of single entries, which counts its bytes in `fetched`.
    pub fn begin_entries(
        &self,
        group: RaftGroupId,
        fetched: Arc<AtomicU64>,
        total_bytes: u64,
    ) -> ListedCopy {
        self.change(|listed| listed.insert(group, CopyState::Entries(fetched, total_bytes)));
        let copies = self.clone();
        ListedCopy { copies, group }
    }

    /// Unlists the copies that lack room and are no longer wanted.
    pub fn forget_waiting(&self, is_unwanted: impl Fn(RaftGroupId) -> bool) {
        let is_waiting = |copy: &CopyState| matches!(copy, CopyState::LacksRoom(_));
        self.change(|listed| listed.retain(|group, it| !is_waiting(it) || !is_unwanted(*group)));
    }

    /// The number of listed copies.
    pub fn count(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    pub fn progress(&self) -> Vec<v1::CopyProgress> {
        // Hold the lock while the upgraded references exist: a task that has unlisted its copy must be its only owner.
        let listed = self.listed.lock();
        let all = listed.iter();
        all.filter_map(|(group, it)| it.progress(*group)).collect()
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<RaftGroupId, CopyState>) -> T) -> T {
        let mut listed = self.listed.lock();
        let result = change(&mut listed);
        let count = listed.len();
        (self.count).send_if_modified(|before| std::mem::replace(before, count) != count);
        result
    }
}

impl CopyState {
    fn progress(&self, group: RaftGroupId) -> Option<v1::CopyProgress> {
        Some(match self {
            CopyState::Segments(installer, kind) => {
                progress_of(group, &*installer.upgrade()?, *kind)
            }
            CopyState::Entries(fetched, total_bytes) => v1::CopyProgress {
                raft_group_id: group.0,
                copied_bytes: fetched.load(Ordering::Relaxed).min(*total_bytes),
                total_bytes: *total_bytes,
                ..v1::CopyProgress::default()
            },
            CopyState::LacksRoom(progress) => *progress,
        })
    }
}

impl Drop for ListedCopy {
    fn drop(&mut self) {
        self.copies.change(|listed| listed.remove(&self.group));
    }
}

fn progress_of(group: RaftGroupId, installer: &Installer, kind: CopyKind) -> v1::CopyProgress {
    v1::CopyProgress {
        raft_group_id: group.0,
        copied_bytes: installer.received_bytes(),
        total_bytes: installer.manifest().total_bytes(),
        lacking_bytes: 0,
        is_repair: kind == CopyKind::Repair,
    }
}

fn missing_bytes(copy: &v1::CopyProgress) -> u64 {
    copy.total_bytes - copy.copied_bytes
}
