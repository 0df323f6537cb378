//! The program's allocator.

use std::ffi::c_long;

#[global_allocator]
static GLOBAL: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// mimalloc's `mi_option_purge_delay`, for which its bindings have no name.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;
/// How long freed memory is kept for reuse. With the default of a second, buffers for records go back to the kernel
/// under load, which then has to clear their pages again.
const PURGE_DELAY_MS: c_long = 10_000;

/// Call this before a thread is started. The variable `MIMALLOC_PURGE_DELAY` takes precedence.
pub fn configure() {
    // SAFETY: the call only stores a number.
    unsafe { libmimalloc_sys::mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_option_is_still_the_purge_delay() {
        // SAFETY: the call only reads a number.
        let default = unsafe { libmimalloc_sys::mi_option_get(PURGE_DELAY) };
        assert_eq!(default, 1_000);
    }
}
