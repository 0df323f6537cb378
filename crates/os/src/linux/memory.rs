//! Linux's measurements of memory, its huge pages, and the heap of the GNU C library.

use std::path::Path;

use super::memory_limit::{self, own_status};

pub fn memory_limit_bytes() -> Option<usize> {
    memory_limit::read(Path::new("/"))
}

pub fn resident_bytes() -> Option<usize> {
    own_status("VmRSS:")
}

pub fn peak_resident_bytes() -> Option<usize> {
    own_status("VmHWM:")
}

pub fn configure_heap() {
    #[cfg(target_env = "gnu")]
    for (option, value) in [
        (libc::M_ARENA_MAX, 1),
        (libc::M_MMAP_MAX, 0),
        (libc::M_TRIM_THRESHOLD, -1),
    ] {
        // SAFETY: the call only stores a number.
        unsafe { libc::mallopt(option, value) };
    }
}

pub fn trim_heap() {
    // SAFETY: the call touches only free memory, under the heap's lock.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

pub fn limit_huge_pages() -> bool {
    /// PR_THP_DISABLE_EXCEPT_ADVISED, since Linux 6.18. Older kernels can only disable all.
    const EXCEPT_ADVISED: libc::c_ulong = 2;
    let mode = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if mode.is_ok_and(|mode| !mode.contains("[always]")) {
        return true;
    }
    let [zero, one]: [libc::c_ulong; 2] = [0, 1];
    // SAFETY: PR_SET_THP_DISABLE takes plain numbers and only changes how this process's later page faults are served.
    let disable =
        |flags: libc::c_ulong| unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, one, flags, zero, zero) } == 0;
    disable(EXCEPT_ADVISED) || disable(zero)
}
