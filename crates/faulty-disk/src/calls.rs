//! The calls of the faulty disk, with the results of a real file system.
//!
//! Invariant: a call during which the power fails may or may not have taken effect.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_os::DiskSpace;
use chronik_os::disk::{DirectWriter, Disk, DiskFile, LockGuard};

use super::{
    FaultyDisk, FaultyFile, Inode, NameChange, Operation, SECTOR_SIZE, Sector, os_error, power, put,
};

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let mut inner = self.inner.lock();
        let inode = match inner.names.get(path) {
            Some(inode) => {
                let inode = *inode;
                inner.enter(Operation::Other, path, false)?;
                inode
            }
            None if create => {
                inner.inodes.push(Inode::default());
                let inode = inner.inodes.len() - 1;
                inner.change_name(path, NameChange::Create(path.to_owned(), inode))?;
                inode
            }
            None => {
                inner.enter(Operation::Other, path, false)?;
                return Err(io::ErrorKind::NotFound.into());
            }
        };
        Ok(Arc::new(FaultyFile {
            disk: self.clone(),
            path: path.to_owned(),
            inode,
        }))
    }

    fn open_direct(&self, path: &Path, _size_bytes: u64) -> Option<Box<dyn DirectWriter>> {
        let mut inner = self.inner.lock();
        inner.enter(Operation::Other, path, false).ok()?;
        Some(Box::new(FaultyFile {
            disk: self.clone(),
            path: path.to_owned(),
            inode: *inner.names.get(path)?,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        if !inner.names.contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        inner.change_name(from, NameChange::Rename(from.to_owned(), to.to_owned()))
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let inode = *inner.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        if inner.names.contains_key(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        inner.change_name(to, NameChange::Create(to.to_owned(), inode))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.wait_to_remove(path);
        let mut inner = self.inner.lock();
        if !inner.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        inner.change_name(path, NameChange::Remove(path.to_owned()))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.wait_to_remove(path);
        let mut inner = self.inner.lock();
        inner.enter(Operation::Other, path, false)?;
        match inner.names.keys().any(|name| name.starts_with(path)) {
            true => Err(io::ErrorKind::DirectoryNotEmpty.into()),
            false => Ok(()),
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner
            .lock()
            .enter(Operation::Other, path, false)
            .map(drop)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut inner = self.inner.lock();
        inner.enter(Operation::Other, dir, false)?;
        // A directory exists if there is a file in it.
        let below = inner
            .names
            .keys()
            .filter_map(|path| path.strip_prefix(dir).ok());
        let mut names: Vec<String> = below
            .filter_map(|path| path.components().next())
            .map(|name| name.as_os_str().to_string_lossy().into_owned())
            .collect();
        names.dedup();
        Ok(names)
    }

    fn space(&self, dir: &Path) -> io::Result<DiskSpace> {
        let mut inner = self.inner.lock();
        inner.enter(Operation::Other, dir, false)?;
        let total_bytes = inner.capacity.unwrap_or(u64::MAX);
        Ok(DiskSpace {
            available_bytes: total_bytes.saturating_sub(inner.used_bytes()),
            total_bytes,
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let fails = inner.enter(Operation::Sync, dir, true)?;
        power(fails)?;
        inner.syncs += 1;
        // A journal is written in order: syncing the directory also makes all earlier changes durable.
        let last = inner
            .name_changes
            .iter()
            .rposition(|change| change.is_in(dir));
        let count = last.map_or(0, |last| last + 1);
        let changes: Vec<NameChange> = inner.name_changes.drain(..count).collect();
        for change in changes {
            change.apply(&mut inner.synced_names);
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Option<LockGuard>> {
        struct Unlock(FaultyDisk, PathBuf);
        impl Drop for Unlock {
            fn drop(&mut self) {
                self.0.inner.lock().locked.remove(&self.1);
            }
        }
        let mut inner = self.inner.lock();
        inner.enter(Operation::Other, path, false)?;
        if !inner.locked.insert(path.to_owned()) {
            return Ok(None);
        }
        Ok(Some(Box::new(Unlock(self.clone(), path.to_owned()))))
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let mut inner = self.disk.inner.lock();
        inner.enter(Operation::Read, &self.path, false)?;
        let data = &inner.inodes[self.inode].data;
        let from = usize::try_from(position)
            .unwrap_or(usize::MAX)
            .min(data.len());
        let count = buffer.len().min(data.len() - from);
        buffer[..count].copy_from_slice(&data[from..from + count]);
        inner.read_bytes += count as u64;
        Ok(count)
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut bytes: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let position = usize::try_from(position).map_err(io::Error::other)?;
        let mut inner = self.disk.inner.lock();
        let fails = inner.enter(Operation::Write, &self.path, true)?;
        // The part that fits is written before the call fails.
        let room = inner.room_for(self.inode, position + bytes.len());
        let is_full = room < position + bytes.len();
        bytes.truncate(room.saturating_sub(position));
        if bytes.is_empty() && is_full {
            return Err(os_error(io::ErrorKind::StorageFull));
        }
        let inode = &mut inner.inodes[self.inode];
        put(&mut inode.data, position, &bytes);
        if !bytes.is_empty() {
            for sector in position / SECTOR_SIZE..=(position + bytes.len() - 1) / SECTOR_SIZE {
                let from = sector * SECTOR_SIZE;
                let end = (from + SECTOR_SIZE).min(inode.data.len());
                inode.unsynced.push(Sector {
                    position: from,
                    bytes: inode.data[from..end].to_vec(),
                    is_direct: false,
                });
            }
        }
        if is_full {
            return Err(os_error(io::ErrorKind::StorageFull));
        }
        power(fails)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut inner = self.disk.inner.lock();
        inner.stalled_syncs += 1;
        while inner
            .stalls_syncs_of
            .is_some_and(|part| self.path.to_string_lossy().contains(part))
        {
            self.disk.resumed.wait(&mut inner);
        }
        inner.stalled_syncs -= 1;
        match inner.enter(Operation::Sync, &self.path, true) {
            Ok(fails) => power(fails)?,
            Err(error) => {
                // As in Linux: the pages are marked as clean, though they never reached the disk.
                inner.inodes[self.inode].unsynced.clear();
                return Err(error);
            }
        }
        inner.syncs += 1;
        let inode = &mut inner.inodes[self.inode];
        for sector in std::mem::take(&mut inode.unsynced) {
            put(&mut inode.synced, sector.position, &sector.bytes);
        }
        let size = inode.data.len();
        inode.synced.resize(size, 0);
        Ok(())
    }

    /// Every read counts as one from the device.
    fn is_cached(&self, _bytes: Range<u64>) -> bool {
        false
    }

    fn size(&self) -> io::Result<u64> {
        let mut inner = self.disk.inner.lock();
        inner.enter(Operation::Other, &self.path, false)?;
        Ok(inner.inodes[self.inode].data.len() as u64)
    }

    fn allocate(&self, size: u64) -> io::Result<()> {
        let mut inner = self.disk.inner.lock();
        inner.enter(Operation::Other, &self.path, false)?;
        let size = usize::try_from(size).map_err(io::Error::other)?;
        if inner.room_for(self.inode, size) < size {
            return Err(os_error(io::ErrorKind::StorageFull));
        }
        let inode = &mut inner.inodes[self.inode];
        inode.allocated = inode.allocated.max(size);
        Ok(())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        let mut inner = self.disk.inner.lock();
        let fails = inner.enter(Operation::Other, &self.path, true)?;
        let size = usize::try_from(size).map_err(io::Error::other)?;
        let inode = &mut inner.inodes[self.inode];
        inode.data.resize(size, 0);
        inode.allocated = inode.allocated.min(size);
        // Truncation reaches the disk at once or later; here at once, so that stale sectors cannot make
        // the file grow again. Bytes that were cut off are lost either way, even if they were fsynced.
        inode.unsynced.retain_mut(|sector| {
            sector.bytes.truncate(size.saturating_sub(sector.position));
            !sector.bytes.is_empty()
        });
        inode.synced.truncate(size);
        power(fails)
    }
}

impl DirectWriter for FaultyFile {
    fn block_bytes(&self) -> usize {
        SECTOR_SIZE
    }

    fn write_blocks_at(&self, blocks: &[u8], position: u64) -> io::Result<()> {
        let position = usize::try_from(position).map_err(io::Error::other)?;
        // Not an error, which the caller's fallback would hide.
        assert!(
            [position, blocks.len(), blocks.as_ptr().addr()]
                .iter()
                .all(|number| number.is_multiple_of(SECTOR_SIZE)),
            "a direct write of {} bytes at {position} is not aligned",
            blocks.len()
        );
        let mut inner = self.disk.inner.lock();
        let fails = inner.enter(Operation::DirectWrite, &self.path, true)?;
        // The blocks that fit are written before the call fails.
        let end = position + blocks.len();
        let room = inner.room_for(self.inode, end);
        for (from, block) in (position..)
            .step_by(SECTOR_SIZE)
            .zip(blocks.chunks(SECTOR_SIZE))
        {
            if from + SECTOR_SIZE > room {
                return Err(os_error(io::ErrorKind::StorageFull));
            }
            inner.direct_bytes += SECTOR_SIZE as u64;
            let inode = &mut inner.inodes[self.inode];
            let stale = inode.data.len().saturating_sub(from).min(SECTOR_SIZE);
            put(&mut inode.data, from + stale, &block[stale..]);
            inode.unsynced.push(Sector {
                position: from,
                bytes: block.to_vec(),
                is_direct: true,
            });
        }
        power(fails)
    }
}
