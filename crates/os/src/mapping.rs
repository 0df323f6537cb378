//! Mapped memory: a buffer for direct writes, and views of files in the page cache.
//!
//! Invariant: the size of a page is the system's, never a constant. On arm64 it may be 16 or 64 KiB.

use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut, Range};
use std::ptr::null_mut;

use rustix::mm::{self, Advice, MapFlags, ProtFlags};

pub const HUGE_PAGE_BYTES: usize = 2 << 20;

/// `HUGE_PAGE_BYTES` of zeroes at an address that is a multiple of them. The disk gets it as one piece instead of 512.
/// It is mapped on its own, so the advice never applies to the allocator's memory.
pub struct HugePage(Mapping);

/// Unmapped on drop.
struct Mapping {
    start: *mut c_void,
    length: usize,
}

// SAFETY: the memory belongs to this value alone, like that of a `Box`.
unsafe impl Send for HugePage {}

impl HugePage {
    pub fn new() -> io::Result<Self> {
        // Twice the size, so that an aligned page fits. The rest is never touched.
        let length = 2 * HUGE_PAGE_BYTES;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses the address, so no memory of ours changes.
        let start = unsafe { mm::mmap_anonymous(null_mut(), length, access, MapFlags::PRIVATE) }?;
        let page = HugePage(Mapping { start, length });
        // SAFETY: the range is ours, and the advice changes none of its bytes. If it is refused, pages stay small.
        #[cfg(target_os = "linux")]
        let _ = unsafe { mm::madvise(page.start().cast(), HUGE_PAGE_BYTES, Advice::LinuxHugepage) };
        Ok(page)
    }

    fn start(&self) -> *mut u8 {
        let aligned = |address: usize| address.next_multiple_of(HUGE_PAGE_BYTES);
        self.0.start.map_addr(aligned).cast()
    }
}

impl Deref for HugePage {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the range lies in the mapping, which the kernel has initialized.
        unsafe { std::slice::from_raw_parts(self.start(), HUGE_PAGE_BYTES) }
    }
}

impl DerefMut for HugePage {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and no other reference exists.
        unsafe { std::slice::from_raw_parts_mut(self.start(), HUGE_PAGE_BYTES) }
    }
}

impl Mapping {
    /// The pages of a file that hold these bytes, and their number.
    fn of(file: &File, bytes: Range<u64>) -> Option<(Mapping, usize)> {
        let page = crate::system_value(libc::_SC_PAGESIZE)?;
        let from = bytes.start - bytes.start % page as u64;
        let length = usize::try_from(bytes.end.saturating_sub(from)).ok()?;
        let (access, flags) = (ProtFlags::READ, MapFlags::SHARED);
        // SAFETY: the kernel chooses the address, and the mapping is never accessed.
        let start = unsafe { mm::mmap(null_mut(), length, access, flags, file, from) }.ok()?;
        Some((Mapping { start, length }, length.div_ceil(page)))
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: this is a whole mapping, and no reference to it is left.
        let _ = unsafe { mm::munmap(self.start, self.length) };
    }
}

/// Whether all of these bytes are in the page cache; false if that is unknown. A read that must not wait would not do:
/// it starts to read what is missing.
pub fn is_cached(file: &File, bytes: Range<u64>) -> bool {
    let Some((mapping, page_count)) = Mapping::of(file, bytes) else {
        return false;
    };
    let mut pages = vec![0_u8; page_count];
    // SAFETY: the call writes one byte for each page of the mapping.
    let result = unsafe { libc::mincore(mapping.start, mapping.length, pages.as_mut_ptr().cast()) };
    result == 0 && pages.iter().all(|page| page & 1 == 1)
}

/// Advises the kernel to load these bytes into the page cache.
pub(crate) fn will_need(file: &File, bytes: Range<u64>) {
    if let Some((mapping, _)) = Mapping::of(file, bytes) {
        // SAFETY: the range is ours, and the advice changes none of its bytes.
        let _ = unsafe { mm::madvise(mapping.start, mapping.length, Advice::WillNeed) };
    }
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
        assert!(is_cached(&file, 5_000..10_000));
        assert!(!is_cached(&file, 5_000..64 << 20));
    }
}
