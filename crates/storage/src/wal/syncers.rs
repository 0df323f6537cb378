//! Threads that fsync the files of a group of prewrites at the same time. They start when they are first needed, with
//! the priority of the caller, and end with their owner.
//!
//! Invariant: none of them touches a file after `sync` has returned.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use crate::disk::DiskFile;
use crate::error::{CANNOT_SYNC, StorageError};

/// Including the caller.
const THREADS_MAX: usize = 16;

pub type NamedFile = (PathBuf, Arc<dyn DiskFile>);

#[derive(Default)]
pub struct Syncers {
    threads: Vec<Syncer>,
}

struct Syncer {
    files: SyncSender<Vec<NamedFile>>,
    results: Receiver<Result<(), StorageError>>,
}

impl Syncers {
    pub fn sync(&mut self, files: &[NamedFile]) -> Result<(), StorageError> {
        // If a thread cannot start, the others take its share.
        while self.threads.len() + 1 < files.len().min(THREADS_MAX)
            && let Ok(syncer) = Syncer::start()
        {
            self.threads.push(syncer);
        }
        let mut shares = files.chunks(files.len().div_ceil(self.threads.len() + 1).max(1));
        let own = shares.next().unwrap_or_default();
        let busy = &self.threads[..shares.len()];
        for (syncer, share) in busy.iter().zip(shares) {
            // A thread that has ended is noticed below.
            let _ = syncer.files.send(share.to_vec());
        }
        let mut result = sync_in_turn(own);
        for syncer in busy {
            result = result.and(syncer.results.recv().unwrap_or(Err(StorageError::Closed)));
        }
        result
    }
}

impl Syncer {
    fn start() -> io::Result<Syncer> {
        let (files, shares) = sync_channel::<Vec<NamedFile>>(1);
        let (answer, results) = sync_channel(1);
        thread::Builder::new()
            .name("prewrite-sync".to_owned())
            .spawn(move || {
                for result in shares.into_iter().map(|share| sync_in_turn(&share)) {
                    let _ = answer.send(result);
                }
            })?;
        Ok(Syncer { files, results })
    }
}

pub fn sync_in_turn(files: &[NamedFile]) -> Result<(), StorageError> {
    files.iter().try_for_each(|(path, file)| {
        file.sync_data()
            .map_err(|e| StorageError::io(CANNOT_SYNC, path, e))
    })
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::disk::faulty::{Fault, Operation};
    use crate::disk::{Disk, FaultyDisk};

    #[test]
    fn all_files_are_synced_at_once_and_any_failure_is_reported() {
        let disk = FaultyDisk::new();
        let paths = (0..48).map(|number| PathBuf::from(format!("/{number}.log")));
        let files: Vec<_> = paths
            .map(|path| (path.clone(), disk.open(&path, true).unwrap()))
            .collect();
        let mut syncers = Syncers::default();
        for count in [1, 5, 48, 2] {
            let before = disk.syncs();
            disk.stall_syncs(Some(".log"));
            let at_once = thread::scope(|scope| {
                scope.spawn(|| syncers.sync(&files[..count]).unwrap());
                let deadline = Instant::now() + Duration::from_secs(60);
                while disk.stalled_syncs() < count.min(THREADS_MAX) && Instant::now() < deadline {
                    thread::yield_now();
                }
                let at_once = disk.stalled_syncs();
                disk.stall_syncs(None);
                at_once
            });
            assert_eq!(
                (at_once, disk.syncs() - before),
                (count.min(THREADS_MAX), count)
            );
        }
        disk.inject(Fault {
            operation: Operation::Sync,
            path_contains: "/40.log",
            after: 0,
            error: io::ErrorKind::Other,
        });
        assert!(
            syncers
                .sync(&files)
                .unwrap_err()
                .to_string()
                .contains("/40.log")
        );
    }
}
