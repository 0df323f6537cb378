//! Asks Linux what is in the page cache and what was read from devices.

use std::fs::File;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::ptr::null_mut;

use super::Readers;

/// False if that is unknown. A read with RWF_NOWAIT would not do: it starts to read what is missing.
pub fn has(file: &File, bytes: Range<u64>) -> bool {
    // SAFETY: touches no memory.
    let page = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let start = bytes.start - bytes.start % page as u64;
    let (Ok(from), Ok(length)) = (
        start.try_into(),
        usize::try_from(bytes.end.saturating_sub(start)),
    ) else {
        return false;
    };
    let mut pages = vec![0_u8; length.div_ceil(page)];
    // SAFETY: the mapping is new and never accessed, and `mincore` writes one byte for each of its pages.
    let is_known = unsafe {
        let mapping = libc::mmap(
            null_mut(),
            length,
            libc::PROT_READ,
            libc::MAP_SHARED,
            file.as_raw_fd(),
            from,
        );
        if mapping == libc::MAP_FAILED {
            return false;
        }
        let result = libc::mincore(mapping, length, pages.as_mut_ptr());
        libc::munmap(mapping, length);
        result == 0
    };
    is_known && pages.iter().all(|page| page & 1 == 1)
}

pub fn evict(file: &File, bytes: Range<u64>) {
    // A length of 0 would mean the rest of the file.
    if let (Ok(from), Ok(length @ 1..)) = (
        i64::try_from(bytes.start),
        i64::try_from(bytes.end - bytes.start),
    ) {
        // SAFETY: the file is open, and the call touches no memory of ours.
        unsafe { libc::posix_fadvise(file.as_raw_fd(), from, length, libc::POSIX_FADV_DONTNEED) };
    }
}

pub fn input_bytes(readers: Readers) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let who = match readers {
        Readers::Thread => libc::RUSAGE_THREAD,
        Readers::Process => libc::RUSAGE_SELF,
    };
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: the call writes only this structure, for which zeroes are valid too.
    let usage = unsafe {
        libc::getrusage(who, usage.as_mut_ptr());
        usage.assume_init()
    };
    u64::try_from(usage.ru_inblock).unwrap_or(0) * BLOCK_BYTES
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn written_bytes_are_cached_and_a_hole_is_not() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[1; 10_000]).unwrap();
        file.set_len(64 << 20).unwrap();
        assert!(has(&file, 5_000..10_000));
        assert!(!has(&file, 5_000..64 << 20));
    }
}
