//! Shifts the time of day of one process. Preloaded into a service, it replaces `clock_gettime`. Monotonic clocks stay
//! as they are, as after a step by NTP. The consistency checker builds it.
//!
//! `CHRONIK_CLOCK` names a file of 8 bytes: the shift in seconds. A write into the file takes effect at once.

use std::ffi::{c_char, c_int, c_void};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::{env, mem, ptr};

const CLOCK_REALTIME: c_int = 0;
const PROT_READ: c_int = 1;
const MAP_SHARED: c_int = 1;

/// The second argument points to a `timespec`, which begins with the seconds.
type GetTime = unsafe extern "C" fn(c_int, *mut i64) -> c_int;

static REAL: OnceLock<GetTime> = OnceLock::new();
static SHIFT: OnceLock<&AtomicI64> = OnceLock::new();

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
    fn mmap(
        at: *mut c_void,
        size: usize,
        access: c_int,
        flags: c_int,
        fd: c_int,
        from: i64,
    ) -> *mut c_void;
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, seconds: *mut i64) -> c_int {
    let next = ptr::without_provenance_mut(usize::MAX);
    // SAFETY: `next` is RTLD_NEXT, so this finds the C library's function, which has this type. If it succeeds,
    // `seconds` is valid.
    unsafe {
        let real = REAL.get_or_init(|| mem::transmute(dlsym(next, c"clock_gettime".as_ptr())));
        let outcome = real(clock, seconds);
        if outcome == 0 && clock == CLOCK_REALTIME {
            *seconds += SHIFT.get_or_init(map_shift).load(Ordering::Relaxed);
        }
        outcome
    }
}

fn map_shift() -> &'static AtomicI64 {
    let path = env::var_os("CHRONIK_CLOCK").expect("CHRONIK_CLOCK is set");
    let file = File::open(path).expect("CHRONIK_CLOCK names a file");
    // SAFETY: the mapping is aligned to a page, and is never removed.
    unsafe {
        let shift = mmap(
            ptr::null_mut(),
            8,
            PROT_READ,
            MAP_SHARED,
            file.as_raw_fd(),
            0,
        );
        assert_ne!(shift.addr(), usize::MAX, "the file cannot be mapped");
        &*shift.cast()
    }
}
