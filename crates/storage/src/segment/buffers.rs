//! Keeps the buffers of consumers' large reads for the next ones. A new buffer takes the heap's lock, and page faults
//! if the heap has returned its pages to the kernel.
//!
//! Invariant: a read gets a buffer at most an eighth larger than it needs, and at most `KEPT_MAX_BYTES` lie unused.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::disk::{DiskFile, read_full_at};

const REUSED_FROM_BYTES: usize = 256 << 10;
const KEPT_MAX_BYTES: usize = 8 << 20;

/// The unused buffers of one storage, oldest first. Clones share them.
#[derive(Clone, Default)]
pub struct Buffers(Arc<Mutex<VecDeque<Vec<u8>>>>);

/// Returns its buffer when the last slice of the read is dropped.
struct Loan {
    buffer: Vec<u8>,
    size: usize,
    buffers: Buffers,
}

impl Buffers {
    /// Like `DiskFile::read_exact_at`.
    pub fn read(&self, file: &dyn DiskFile, size: usize, position: u64) -> io::Result<Bytes> {
        if !(REUSED_FROM_BYTES..=KEPT_MAX_BYTES).contains(&size) {
            return file.read_exact_at(size, position).map(Bytes::from);
        }
        let buffer = match self.take(size) {
            Some(mut buffer) => {
                if read_full_at(file, &mut buffer[..size], position)? < size {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                buffer
            }
            None => file.read_exact_at(size, position)?,
        };
        Ok(Bytes::from_owner(Loan {
            buffer,
            size,
            buffers: self.clone(),
        }))
    }

    /// The newest buffer that fits, as it is the most likely to be in the processor's cache.
    fn take(&self, size: usize) -> Option<Vec<u8>> {
        let mut unused = self.0.lock();
        let sizes = size..=size + size / 8;
        let at = unused.iter().rposition(|one| sizes.contains(&one.len()))?;
        unused.remove(at)
    }
}

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.size]
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        let mut unused = self.buffers.0.lock();
        unused.push_back(std::mem::take(&mut self.buffer));
        while unused.iter().map(Vec::len).sum::<usize>() > KEPT_MAX_BYTES {
            unused.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::path::Path;

    use chronik_faulty_disk::FaultyDisk;

    use super::*;
    use crate::disk::Disk;

    #[test]
    fn a_buffer_is_reused_after_its_last_slice_and_shows_no_earlier_bytes() {
        const SIZE: usize = 1 << 20;
        let content: Vec<u8> = (0..SIZE).map(|at| (at % 251) as u8).collect();
        let file = FaultyDisk::new().open(Path::new("/file"), true).unwrap();
        file.write_at(&[IoSlice::new(&content)], 0).unwrap();
        let buffers = Buffers::default();
        let read = |size, position| buffers.read(&*file, size, position);

        let slice = read(SIZE, 0).unwrap().slice(..1);
        let (address, second) = (slice.as_ptr(), read(SIZE, 0).unwrap());
        assert_ne!(second.as_ptr(), address);
        drop(slice);
        let reused = read(SIZE - 7, 7).unwrap();
        assert_eq!(reused.as_ptr(), address);
        assert!(reused[..] == content[7..]);
        drop(reused);
        assert_eq!(
            read(SIZE, 1).unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );

        drop(Vec::from_iter((0..10).map(|_| read(SIZE, 0).unwrap())));
        assert_eq!(buffers.0.lock().len(), KEPT_MAX_BYTES / SIZE);
    }
}
