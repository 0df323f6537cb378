//! The copies that this broker fetches: their progress, for reports to the controllers, and the disk space that they
//! need.
//!
//! Invariant: a copy begins only if the disk has space for the rest of it and of all that run already. It is listed
//! from then until it completes or fails; after that only its own task holds it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use chronik_proto::v1;
use chronik_storage::{FreeSpace, LogCopyInstaller};
use chronik_types::id::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The copies in progress, and those that wait for disk space. Clones share one list.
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
pub struct InsufficientDiskSpace {
    pub lacking_bytes: u64,
}

/// Keeps a copy listed until dropped.
pub struct CopyRegistration {
    copies: CopiesInProgress,
    group: RaftGroupId,
}

enum CopyState {
    Segments(Weak<LogCopyInstaller>, CopyKind),
    /// Entries that go into the log as a leader's do. It has the bytes so far, and those of all.
    Entries(Arc<AtomicU64>, u64),
    WaitingForSpace(v1::CopyProgress),
}

impl CopiesInProgress {
    /// Lists the copy as running if it fits beside the reserve, and otherwise as waiting for space, until
    /// `forget_waiting`.
    pub fn begin(
        &self,
        group: RaftGroupId,
        (installer, kind): (&Arc<LogCopyInstaller>, CopyKind),
        space: FreeSpace,
    ) -> Result<CopyRegistration, InsufficientDiskSpace> {
        self.update_and_publish_count(|listed| {
            let running = listed.iter().filter_map(|(group, it)| it.progress(*group));
            // A repair that may use the reserve soon gives its room back, so it does not wait for a move.
            let floor_bytes = installer.floor_bytes();
            let running = running.filter(|copy| {
                copy.lacking_bytes == 0 && (copy.is_repair || floor_bytes.is_none())
            });
            let promised_bytes: u64 = running.map(|copy| missing_bytes(&copy)).sum();
            let own = installer_progress(group, installer, kind);
            let needed_bytes = missing_bytes(&own) + promised_bytes;
            let lacking_bytes = (needed_bytes
                .saturating_add(floor_bytes.unwrap_or(space.reserve_bytes)))
            .saturating_sub(space.available_bytes);
            // A copy without records frees space, even on a full disk.
            if lacking_bytes > 0 && missing_bytes(&own) > 0 {
                let waiting = v1::CopyProgress {
                    lacking_bytes,
                    ..own
                };
                listed.insert(group, CopyState::WaitingForSpace(waiting));
                return Err(InsufficientDiskSpace { lacking_bytes });
            }
            listed.insert(group, CopyState::Segments(Arc::downgrade(installer), kind));
            Ok(())
        })?;
        let copies = self.clone();
        Ok(CopyRegistration { copies, group })
    }

    /// Lists a fetch of single entries, which counts its bytes in `fetched`.
    pub fn begin_entry_fetch(
        &self,
        group: RaftGroupId,
        fetched: Arc<AtomicU64>,
        total_bytes: u64,
    ) -> CopyRegistration {
        self.update_and_publish_count(|listed| {
            listed.insert(group, CopyState::Entries(fetched, total_bytes))
        });
        let copies = self.clone();
        CopyRegistration { copies, group }
    }

    /// Unlists the copies that wait for space and are no longer needed.
    pub fn forget_waiting(&self, is_unwanted: impl Fn(RaftGroupId) -> bool) {
        let is_waiting = |copy: &CopyState| matches!(copy, CopyState::WaitingForSpace(_));
        self.update_and_publish_count(|listed| {
            listed.retain(|group, it| !is_waiting(it) || !is_unwanted(*group))
        });
    }

    /// The number of listed copies.
    pub fn watch_count(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    pub fn progress(&self) -> Vec<v1::CopyProgress> {
        // Hold the lock while the upgraded references exist: a task that has unlisted its copy must be its only owner.
        let listed = self.listed.lock();
        let all = listed.iter();
        all.filter_map(|(group, it)| it.progress(*group)).collect()
    }

    fn update_and_publish_count<T>(
        &self,
        change: impl FnOnce(&mut BTreeMap<RaftGroupId, CopyState>) -> T,
    ) -> T {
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
                installer_progress(group, &*installer.upgrade()?, *kind)
            }
            CopyState::Entries(fetched, total_bytes) => v1::CopyProgress {
                raft_group_id: group.0,
                copied_bytes: fetched.load(Ordering::Relaxed).min(*total_bytes),
                total_bytes: *total_bytes,
                ..v1::CopyProgress::default()
            },
            CopyState::WaitingForSpace(progress) => *progress,
        })
    }
}

impl Drop for CopyRegistration {
    fn drop(&mut self) {
        self.copies
            .update_and_publish_count(|listed| listed.remove(&self.group));
    }
}

fn installer_progress(
    group: RaftGroupId,
    installer: &LogCopyInstaller,
    kind: CopyKind,
) -> v1::CopyProgress {
    v1::CopyProgress {
        raft_group_id: group.0,
        copied_bytes: installer.received_bytes(),
        total_bytes: installer.manifest().total_bytes(),
        reread_bytes: installer.reread_bytes(),
        lacking_bytes: 0,
        is_repair: kind == CopyKind::Repair,
    }
}

fn missing_bytes(copy: &v1::CopyProgress) -> u64 {
    copy.total_bytes - copy.copied_bytes
}

#[cfg(test)]
mod tests {
    use chronik_faulty_disk::FaultyDisk;
    use chronik_storage::{LogManifest, ManifestSegment, SegmentFile, Storage, StorageConfig};
    use chronik_types::offset::Offset;

    use super::*;

    /// A copy of 1,000 bytes, of which 100 were received.
    fn installer(storage: &Storage, group: u64) -> Arc<LogCopyInstaller> {
        let segment = ManifestSegment {
            base_offset: Offset::ZERO,
            next_offset: Offset(1),
            first_index: 0,
            next_index: 1,
            log_bytes: 1000,
            sidecar_bytes: 0,
            is_compacted: false,
            compacted_file: None,
            created_ms: 0,
            appended_ms: 0,
        };
        let manifest = LogManifest {
            log_start_offset: Offset::ZERO,
            next_offset: Offset(1),
            last_index: 0,
            last_term: 1,
            term_starts: Vec::new(),
            cleaned_offset: Offset::ZERO,
            segments: vec![segment],
        };
        let installer = storage.begin_install(RaftGroupId(group), manifest).unwrap();
        installer.write(0, SegmentFile::Log, 0, &[0; 100]).unwrap();
        Arc::new(installer)
    }

    #[test]
    fn a_copy_begins_only_if_it_fits_beside_the_rest_of_those_that_run() {
        let config = StorageConfig {
            dir: "/data".into(),
            ..StorageConfig::default()
        };
        let storage = Storage::open(config, Arc::new(FaultyDisk::new())).unwrap();
        let (copies, installers) = (
            CopiesInProgress::default(),
            [0, 1].map(|n| installer(&storage, n)),
        );
        let space = FreeSpace {
            available_bytes: 2000,
            reserve_bytes: 500,
            ..FreeSpace::default()
        };
        let begin = |n: usize| {
            copies.begin(
                RaftGroupId(n as u64),
                (&installers[n], CopyKind::WholeLog),
                space,
            )
        };
        let lacking = || Vec::from_iter(copies.progress().iter().map(|it| it.lacking_bytes));
        let first = begin(0).unwrap();
        assert_eq!(
            begin(1).err(),
            Some(InsufficientDiskSpace { lacking_bytes: 300 })
        );
        assert_eq!(lacking(), [0, 300]);
        copies.forget_waiting(|_| true);
        assert_eq!(lacking(), [0]);
        assert!(begin(1).is_err());
        drop(first);
        let _second = begin(1).unwrap();
        assert_eq!((lacking(), *copies.watch_count().borrow()), (vec![0], 1));
    }
}
