//! The calls on sockets that are the same in both forms.

use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;

use socket2::SockRef;

/// Whether the end of the stream is next in a non-blocking socket, or the connection has failed. Unlike a runtime's
/// reads, this asks the kernel even if no event has been seen yet.
pub fn is_at_end(socket: BorrowedFd<'_>) -> bool {
    match SockRef::from(&socket).peek(&mut [MaybeUninit::uninit()]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() != ErrorKind::WouldBlock,
    }
}
