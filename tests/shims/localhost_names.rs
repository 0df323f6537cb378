//! Resolves every name below `.localhost` to 127.0.0.1, as wildcard DNS would. RFC 6761 reserves these names, but not
//! every system resolves them. Preloaded into a client, it replaces `getaddrinfo`.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::{mem, ptr};

type Resolve =
    unsafe extern "C" fn(*const c_char, *const c_char, *const c_void, *mut c_void) -> c_int;

unsafe extern "C" {
    fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getaddrinfo(
    host: *const c_char,
    service: *const c_char,
    hints: *const c_void,
    result: *mut c_void,
) -> c_int {
    let next = ptr::without_provenance_mut(usize::MAX);
    // SAFETY: `next` is RTLD_NEXT, so this finds the C library's function, which has this type. A host that is not null
    // is a C string.
    unsafe {
        let real: Resolve = mem::transmute(dlsym(next, c"getaddrinfo".as_ptr()));
        let name = (!host.is_null()).then(|| CStr::from_ptr(host).to_bytes().to_ascii_lowercase());
        let is_local = name.is_some_and(|name| name.ends_with(b".localhost"));
        let host = if is_local {
            c"127.0.0.1".as_ptr()
        } else {
            host
        };
        real(host, service, hints, result)
    }
}
