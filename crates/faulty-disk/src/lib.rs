//! A disk in memory that tracks what was fsynced, fails on request, and can lose power.
//!
//! Invariant: after `crash`, a file has every byte that was fsynced. Each sector that was written
//! later has its old or its new content. Names are those of the directory's last fsync, plus some
//! prefix of the later changes. A journaling file system promises this, and no more.
//!
//! Direct writes get the worst that a kernel and a disk may do. A crash can tear a block, which destroys what it had
//! before. And readers still see the old bytes of a block that the file already had, as if it had stayed in the cache.

mod calls;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

/// Bytes that the page cache writes as a whole or not at all. Also the block of direct writes, so that short ones have
/// several.
const SECTOR_SIZE: usize = 512;
/// What the second half of a torn block holds.
const GARBAGE: u8 = 0xa5;

/// Which calls a fault hits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// All writes, also direct ones.
    Write,
    DirectWrite,
    /// Fsyncs of files and directories.
    Sync,
    Read,
    /// Opening, renaming, removing and listing, creating directories, and changing sizes.
    Other,
}

/// Makes calls fail.
#[derive(Debug, Clone)]
pub struct Fault {
    pub operation: Operation,
    /// Only calls with a path that contains this.
    pub path_contains: &'static str,
    /// How many matching calls succeed before the fault; all later ones fail.
    pub after: usize,
    /// `Other` is an error of the device (EIO).
    pub error: io::ErrorKind,
}

/// A disk in memory. Clones share the same disk.
#[derive(Clone, Default)]
pub struct FaultyDisk {
    inner: Arc<Mutex<Inner>>,
    resumed: Arc<Condvar>,
}

#[derive(Default)]
struct Inner {
    inodes: Vec<Inode>,
    names: BTreeMap<PathBuf, usize>,
    synced_names: BTreeMap<PathBuf, usize>,
    /// Changes of names since their directories were fsynced, in order.
    name_changes: Vec<NameChange>,
    faults: Vec<Fault>,
    /// What the path of the one fsync that fails contains, and how many such fsyncs succeed before it.
    failing_sync: Option<(&'static str, usize)>,
    failed_sync: Option<PathBuf>,
    /// Limit for the bytes of all files.
    capacity: Option<u64>,
    /// How many more changing calls succeed before the power fails.
    fuse: Option<usize>,
    has_power_failed: bool,
    locked: BTreeSet<PathBuf>,
    stalls_removals: bool,
    stalled_removals: usize,
    stalls_syncs_of: Option<&'static str>,
    stalled_syncs: usize,
    changing_calls: usize,
    syncs: usize,
    read_bytes: u64,
    direct_bytes: u64,
    torn_blocks: usize,
}

#[derive(Clone, Default)]
struct Inode {
    data: Vec<u8>,
    /// Size up to which space is reserved.
    allocated: usize,
    synced: Vec<u8>,
    /// Sectors written since the last fsync, in order.
    unsynced: Vec<Sector>,
}

#[derive(Clone)]
struct Sector {
    position: usize,
    bytes: Vec<u8>,
    is_direct: bool,
}

#[derive(Clone)]
enum NameChange {
    Create(PathBuf, usize),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

struct FaultyFile {
    disk: FaultyDisk,
    path: PathBuf,
    inode: usize,
}

impl FaultyDisk {
    pub fn new() -> Self {
        Self::default()
    }

    /// From now on, matching calls fail as `fault` says.
    pub fn inject(&self, fault: Fault) {
        self.inner.lock().faults.push(fault);
    }

    /// Makes one fsync fail, after `after` others whose path contains this. A repetition of it succeeds.
    pub fn fail_one_sync(&self, path_contains: &'static str, after: usize) {
        self.inner.lock().failing_sync = Some((path_contains, after));
    }

    /// The path of the fsync that `fail_one_sync` has hit since the last call.
    pub fn take_failed_sync(&self) -> Option<PathBuf> {
        self.inner.lock().failed_sync.take()
    }

    pub fn clear_faults(&self) {
        self.inner.lock().faults.clear();
    }

    /// While this is on, removals below a directory `partitions` block.
    pub fn stall_removals(&self, is_on: bool) {
        self.inner.lock().stalls_removals = is_on;
        self.resumed.notify_all();
    }

    fn wait_to_remove(&self, path: &Path) {
        let mut inner = self.inner.lock();
        if inner.stalls_removals && path.iter().any(|part| part == "partitions") {
            inner.stalled_removals += 1;
            self.resumed
                .wait_while(&mut inner, |inner| inner.stalls_removals);
            inner.stalled_removals -= 1;
        }
    }

    /// Number of calls that block because of `stall_removals`.
    pub fn stalled_removals(&self) -> usize {
        self.inner.lock().stalled_removals
    }

    /// Blocks the fsyncs of files whose path contains this, until it is changed.
    pub fn stall_syncs(&self, path_contains: Option<&'static str>) {
        self.inner.lock().stalls_syncs_of = path_contains;
        self.resumed.notify_all();
    }

    /// Number of calls that block because of `stall_syncs`.
    pub fn stalled_syncs(&self) -> usize {
        self.inner.lock().stalled_syncs
    }

    /// Limits the bytes that the disk holds; `None`: no limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.inner.lock().capacity = bytes;
    }

    /// Total bytes of all files.
    pub fn used_bytes(&self) -> u64 {
        self.inner.lock().used_bytes()
    }

    /// The power fails during a changing call, after `calls` more of them. Every later call fails.
    pub fn fail_power_after(&self, calls: usize) {
        self.inner.lock().fuse = Some(calls);
    }

    /// Number of changing calls so far: the power can fail at each of them.
    pub fn changing_calls(&self) -> usize {
        self.inner.lock().changing_calls
    }

    pub fn syncs(&self) -> usize {
        self.inner.lock().syncs
    }

    pub fn read_bytes(&self) -> u64 {
        self.inner.lock().read_bytes
    }

    pub fn direct_bytes(&self) -> u64 {
        self.inner.lock().direct_bytes
    }

    /// Number of blocks that were torn by the crash that made this disk.
    pub fn torn_blocks(&self) -> usize {
        self.inner.lock().torn_blocks
    }

    /// Returns the disk as it is after a power failure; all handles on this one fail from now on.
    /// `keep` decides for each change that was not fsynced whether it reached the disk. If a block of a direct write
    /// did not, a second call decides whether a part of it did.
    pub fn crash(&self, keep: &mut dyn FnMut() -> bool) -> FaultyDisk {
        let mut inner = self.inner.lock();
        inner.has_power_failed = true;
        let (mut inodes, mut torn_blocks) = (Vec::new(), 0);
        for inode in &inner.inodes {
            let mut data = inode.synced.clone();
            for sector in &inode.unsynced {
                if keep() {
                    put(&mut data, sector.position, &sector.bytes);
                } else if sector.is_direct && keep() {
                    let mut torn = sector.bytes.clone();
                    torn[sector.bytes.len() / 2..].fill(GARBAGE);
                    put(&mut data, sector.position, &torn);
                    torn_blocks += 1;
                }
            }
            inodes.push(Inode {
                allocated: inode.allocated,
                synced: data.clone(),
                data,
                unsynced: Vec::new(),
            });
        }
        let mut names = inner.synced_names.clone();
        for change in &inner.name_changes {
            if !keep() {
                break;
            }
            change.apply(&mut names);
        }
        let crashed = Inner {
            inodes,
            synced_names: names.clone(),
            names,
            torn_blocks,
            ..Inner::default()
        };
        FaultyDisk {
            inner: Arc::new(Mutex::new(crashed)),
            resumed: Arc::default(),
        }
    }

    /// Returns the disk as it would be if the power failed now and nothing unsynced reached it.
    /// This disk stays usable.
    pub fn crash_copy(&self) -> FaultyDisk {
        self.copy().crash(&mut || false)
    }

    /// Paths of all files.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.inner.lock().names.keys().cloned().collect()
    }

    /// A file's bytes as readers see them.
    pub fn content(&self, path: &Path) -> Option<Vec<u8>> {
        let inner = self.inner.lock();
        inner
            .names
            .get(path)
            .map(|inode| inner.inodes[*inode].data.clone())
    }

    /// Replaces a file's bytes as bit rot would; they count as fsynced.
    pub fn set_content(&self, path: &Path, bytes: Vec<u8>) {
        let mut inner = self.inner.lock();
        if let Some(inode) = inner.names.get(path).copied() {
            inner.inodes[inode] = Inode {
                data: bytes.clone(),
                allocated: 0,
                synced: bytes,
                unsynced: Vec::new(),
            };
        }
    }

    /// Returns a second disk with the same content.
    pub fn copy(&self) -> FaultyDisk {
        let inner = self.inner.lock();
        let copy = Inner {
            inodes: inner.inodes.clone(),
            names: inner.names.clone(),
            synced_names: inner.synced_names.clone(),
            name_changes: inner.name_changes.clone(),
            ..Inner::default()
        };
        FaultyDisk {
            inner: Arc::new(Mutex::new(copy)),
            resumed: Arc::default(),
        }
    }
}

impl Inner {
    /// Fails if the power is off or a fault matches. Returns true if the power fails during this call.
    fn enter(&mut self, operation: Operation, path: &Path, changes: bool) -> io::Result<bool> {
        if self.has_power_failed {
            return Err(io::Error::other("the power is off"));
        }
        for fault in &mut self.faults {
            let is_hit = (fault.operation == operation
                || (fault.operation, operation) == (Operation::Write, Operation::DirectWrite))
                && path.to_string_lossy().contains(fault.path_contains);
            if is_hit {
                if fault.after == 0 {
                    return Err(os_error(fault.error));
                }
                fault.after -= 1;
            }
        }
        if let Some((part, after)) = &mut self.failing_sync
            && operation == Operation::Sync
            && path.to_string_lossy().contains(*part)
        {
            if *after == 0 {
                (self.failing_sync, self.failed_sync) = (None, Some(path.to_owned()));
                return Err(os_error(io::ErrorKind::Other));
            }
            *after -= 1;
        }
        if changes {
            self.changing_calls += 1;
            match &mut self.fuse {
                Some(0) => {
                    self.has_power_failed = true;
                    return Ok(true);
                }
                Some(left) => *left -= 1,
                None => {}
            }
        }
        Ok(false)
    }

    fn used_bytes(&self) -> u64 {
        // A file with two names counts once.
        let mut is_counted = vec![false; self.inodes.len()];
        let inodes = (self.names.values())
            .filter(|inode| !std::mem::replace(&mut is_counted[**inode], true));
        let sizes = inodes.map(|inode| self.inodes[*inode].size_on_disk());
        sizes.map(|size| size as u64).sum()
    }

    /// How far a file can be written before the disk is full, if it is to grow to `size`.
    fn room_for(&self, inode: usize, size: usize) -> usize {
        let Some(capacity) = self.capacity else {
            return size;
        };
        let own = self.inodes[inode].size_on_disk();
        let free = capacity.saturating_sub(self.used_bytes());
        size.min(own.saturating_add(usize::try_from(free).unwrap_or(usize::MAX)))
    }

    fn change_name(&mut self, operation: &Path, change: NameChange) -> io::Result<()> {
        let fails = self.enter(Operation::Other, operation, true)?;
        change.apply(&mut self.names);
        self.name_changes.push(change);
        power(fails)
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<PathBuf, usize>) {
        match self {
            NameChange::Create(path, inode) => {
                names.insert(path.clone(), *inode);
            }
            NameChange::Rename(from, to) => {
                if let Some(inode) = names.remove(from) {
                    names.insert(to.clone(), inode);
                }
            }
            NameChange::Remove(path) => {
                names.remove(path);
            }
        }
    }

    fn is_in(&self, dir: &Path) -> bool {
        match self {
            NameChange::Create(path, _) | NameChange::Remove(path) => path.parent() == Some(dir),
            NameChange::Rename(_, to) => to.parent() == Some(dir),
        }
    }
}

impl Inode {
    fn size_on_disk(&self) -> usize {
        self.data.len().max(self.allocated)
    }
}

/// The error as the operating system reports it, so that callers can tell its cause.
fn os_error(kind: io::ErrorKind) -> io::Error {
    match kind {
        io::ErrorKind::StorageFull => io::Error::from_raw_os_error(libc::ENOSPC),
        io::ErrorKind::Other => io::Error::from_raw_os_error(libc::EIO),
        kind => kind.into(),
    }
}

fn power(fails: bool) -> io::Result<()> {
    if fails {
        Err(io::Error::other("the power fails"))
    } else {
        Ok(())
    }
}

fn put(data: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    let end = position + bytes.len();
    if data.len() < end {
        data.resize(end, 0);
    }
    data[position..end].copy_from_slice(bytes);
}
