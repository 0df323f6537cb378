//! The processes that this broker has reached at its peers' addresses: the last one on each of their data folders.
//!
//! Invariant: a new process is saved before this broker works with it, unless the write fails. So even after a restart,
//! the broker does not return to a process that was replaced (docs/design/restores.md).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use chronik_types::id::BrokerId;
use chronik_types::incarnation::have_same_lock;
use parking_lot::RwLock;
use tracing::warn;
use uuid::Uuid;

use crate::disk::blocking;

/// One line for each peer: its id, and its processes.
const FILE: &str = "peer-processes";
/// For one peer. Every reboot adds one.
const PROCESSES_MAX: usize = 64;

/// Oldest first. The last one has replaced the others.
type ProcessesByPeer = BTreeMap<BrokerId, Vec<Uuid>>;

/// One per process; clones share it. The default saves nothing.
#[derive(Clone, Default)]
pub struct PeerProcesses {
    dir: Option<PathBuf>,
    known: Arc<RwLock<ProcessesByPeer>>,
    /// Held during a change. It contains whether the last save has failed.
    is_unsaved: Arc<tokio::sync::Mutex<bool>>,
}

impl PeerProcesses {
    /// Blocks on the disk.
    pub fn load(dir: &Path) -> anyhow::Result<PeerProcesses> {
        let path = dir.join(FILE);
        let known = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(ProcessesByPeer::new()),
            read => read
                .map_err(Into::into)
                .and_then(|text| parse_processes(&text)),
        };
        let known = known.with_context(|| {
            format!(
                "{} is unreadable; you may delete it, unless a broker runs beside a copy of its data folder",
                path.display()
            )
        })?;
        Ok(PeerProcesses {
            dir: Some(dir.to_owned()),
            known: Arc::new(RwLock::new(known)),
            is_unsaved: Default::default(),
        })
    }

    /// Records that `process` has responded at the peer's address. A full disk does not prevent that.
    pub async fn record_reached(&self, peer: BrokerId, process: Uuid) {
        if self.last_process(peer) != Some(process) {
            let change = |known: &mut ProcessesByPeer| {
                record_successor(known.entry(peer).or_default(), process)
            };
            self.update_and_save(change).await;
        }
    }

    pub async fn repeat_failed_save(&self) {
        if *self.is_unsaved.lock().await {
            self.update_and_save(|_| {}).await;
        }
    }

    /// Whether the last process at the peer's address has another folder. `process` then has the same Raft ids, and
    /// could vote a second time. Silence changes nothing.
    pub fn is_clone(&self, peer: BrokerId, process: Uuid) -> bool {
        let last = self.last_process(peer);
        last.is_some_and(|last| have_same_lock(last, process) == Some(false))
    }

    /// Such a process lacks the votes and entries of its successor, although its replicas count as complete.
    pub fn was_replaced(&self, peer: BrokerId, process: Uuid) -> bool {
        self.count_later_processes(peer, |one| one == process) > 0
    }

    /// How many other folders have run at the peer's address since that of `process` was last under the same lock. If
    /// there are any, its WAL position says nothing about what it lacks, because both folders have been written since
    /// the copy. `earlier` are the processes that ran on its own folder, which has only moved if they are the last.
    pub fn successor_count(&self, peer: BrokerId, process: Uuid, earlier: &[Uuid]) -> usize {
        let has_same_lock = |one| have_same_lock(one, process) == Some(true);
        let since_lock = self.count_later_processes(peer, has_same_lock);
        since_lock.min(
            self.count_later_processes(peer, |one| has_same_lock(one) || earlier.contains(&one)),
        )
    }

    fn last_process(&self, peer: BrokerId) -> Option<Uuid> {
        self.known.read().get(&peer)?.last().copied()
    }

    /// The change takes effect after the write, also if the caller is cancelled meanwhile.
    async fn update_and_save(&self, change: impl FnOnce(&mut ProcessesByPeer)) {
        let mut is_unsaved = self.is_unsaved.clone().lock_owned().await;
        let (known, mut changed) = (self.known.clone(), self.known.read().clone());
        change(&mut changed);
        let Some(dir) = self.dir.clone() else {
            *known.write() = changed;
            return;
        };
        let write = move || {
            let saved =
                chronik_client::replace_file(&dir, FILE, format_processes(&changed).as_bytes());
            if let (Err(error), false) = (&saved, *is_unsaved) {
                warn!(%error, "cannot save the processes of the peers, will retry");
            }
            *is_unsaved = saved.is_err();
            *known.write() = changed;
        };
        // It fails only when the process stops.
        let _ = blocking::spawn(write).await;
    }

    /// The number of processes after the one that matches, or 0 if none does.
    fn count_later_processes(&self, peer: BrokerId, matches: impl Fn(Uuid) -> bool) -> usize {
        let known = self.known.read();
        let newest_first = known.get(&peer).into_iter().flatten().rev();
        newest_first.copied().position(matches).unwrap_or(0)
    }
}

/// The last process counts as replaced only if it certainly had another folder.
fn record_successor(processes: &mut Vec<Uuid>, process: Uuid) {
    let last = processes.pop();
    processes.retain(|one| have_same_lock(*one, process) != Some(true));
    processes.extend(last.filter(|last| have_same_lock(*last, process) == Some(false)));
    processes.push(process);
    processes.drain(..processes.len().saturating_sub(PROCESSES_MAX));
}

fn format_processes(known: &ProcessesByPeer) -> String {
    let mut text = String::new();
    for (peer, processes) in known {
        let processes = Vec::from_iter(processes.iter().map(Uuid::to_string));
        let _ = writeln!(text, "{peer} {}", processes.join(" "));
    }
    text
}

fn parse_processes(text: &str) -> anyhow::Result<ProcessesByPeer> {
    let peer = |line: &str| {
        let (peer, processes) = line.split_once(' ').context("a line names no process")?;
        let processes: Result<_, _> = processes.split(' ').map(Uuid::parse_str).collect();
        Ok((BrokerId(peer.parse()?), processes?))
    };
    text.lines().map(peer).collect()
}

#[cfg(test)]
mod tests {
    use chronik_types::incarnation::new_id_for_lock;

    use super::*;

    const PEER: BrokerId = BrokerId(2);

    #[tokio::test]
    async fn a_replaced_process_is_remembered_through_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let restart = || PeerProcesses::load(dir.path()).unwrap();
        let [original, restarted, copy] = ["a", "a", "b"].map(new_id_for_lock);
        assert!(!restart().is_clone(PEER, copy));
        restart().record_reached(PEER, original).await;
        assert!(restart().is_clone(PEER, copy) && !restart().is_clone(PEER, restarted));

        restart().record_reached(PEER, copy).await;
        let known = restart();
        assert!(known.was_replaced(PEER, original) && known.is_clone(PEER, original));
        assert!(!known.was_replaced(PEER, copy) && !known.is_clone(PEER, copy));
        assert!(!known.was_replaced(PEER, restarted));
        assert_eq!(known.successor_count(PEER, restarted, &[original]), 1);
        assert!(!known.is_clone(BrokerId(3), original));

        known.record_reached(PEER, restarted).await;
        assert_eq!(restart().successor_count(PEER, restarted, &[original]), 0);
        assert!(restart().was_replaced(PEER, copy));
    }

    #[tokio::test]
    async fn a_process_that_ran_on_the_same_folder_is_no_successor() {
        let known = PeerProcesses::default();
        let [first, second, third] = ["a", "b", "c"].map(new_id_for_lock);
        for process in [first, second, third] {
            known.record_reached(PEER, process).await;
        }
        let count =
            |lock, earlier: &[Uuid]| known.successor_count(PEER, new_id_for_lock(lock), earlier);
        assert_eq!(count("a", &[first, second, third]), 0);
        // The folder has replaced the second one before, so it was compared with that then.
        assert_eq!(count("a", &[first, third]), 0);
        assert_eq!(count("a", &[first, second]), 1);
        // The same lock is not enough: a copy may have run under it since.
        assert_eq!(
            count("a", &[first, new_id_for_lock("b"), new_id_for_lock("c")]),
            2
        );
        // The list may have begun again, so a gap in it says nothing about a folder on a new machine.
        assert_eq!(count("a", &[]), 2);
        assert_eq!(count("d", &[first]), 0);
    }

    /// The file may still have a process of release 0.2 or earlier.
    #[tokio::test]
    async fn a_process_that_names_no_lock_is_no_clone_and_hides_no_replaced_folder() {
        let known = PeerProcesses::default();
        let [original, upgraded, copy] = ["a", "a", "b"].map(new_id_for_lock);
        for process in [original, copy, Uuid::new_v4()] {
            known.record_reached(PEER, process).await;
        }
        assert!(!known.is_clone(PEER, upgraded));
        assert_eq!(known.successor_count(PEER, upgraded, &[]), 1);
        known.record_reached(PEER, upgraded).await;
        assert!(!known.is_clone(PEER, Uuid::new_v4()));
        assert_eq!(known.successor_count(PEER, upgraded, &[]), 0);
    }

    #[tokio::test]
    async fn a_failed_save_is_repeated() {
        let dir = tempfile::tempdir().unwrap();
        let restart = || PeerProcesses::load(dir.path()).unwrap();
        let (known, [original, copy]) = (restart(), ["a", "b"].map(new_id_for_lock));
        let obstacle = dir.path().join(format!("{FILE}.new"));
        std::fs::create_dir(&obstacle).unwrap();
        known.record_reached(PEER, original).await;
        assert!(known.is_clone(PEER, copy) && !restart().is_clone(PEER, copy));
        std::fs::remove_dir(&obstacle).unwrap();
        known.repeat_failed_save().await;
        assert!(restart().is_clone(PEER, copy));
    }

    #[test]
    fn reboots_add_only_so_many_processes() {
        let mut processes = Vec::new();
        for boot in 0..2 * PROCESSES_MAX {
            record_successor(&mut processes, new_id_for_lock(&boot.to_string()));
        }
        assert_eq!(processes.len(), PROCESSES_MAX);
    }

    #[test]
    fn an_unreadable_file_does_not_count_as_missing() {
        let dir = tempfile::tempdir().unwrap();
        for damaged in [&b"2\n"[..], b"2 0123\n", b"\xff"] {
            std::fs::write(dir.path().join(FILE), damaged).unwrap();
            let error = PeerProcesses::load(dir.path()).err().unwrap().to_string();
            assert!(error.contains("peer-processes is unreadable"), "{error}");
        }
    }
}
