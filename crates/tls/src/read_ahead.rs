//! The socket below TLS. rustls asks for 4 KiB at a time, which would take 256 system calls for each MiB.
//!
//! Invariant: a connection that waits for data holds no buffer.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

pub(crate) struct ReadAheadSocket {
    pub socket: TcpStream,
    /// 0 during the handshake, so that an unknown peer gets no buffer.
    pub buffer_bytes: usize,
    /// Allocated after a read that filled the caller's buffer.
    buffer: Vec<u8>,
    taken: usize,
}

impl ReadAheadSocket {
    pub(crate) fn new(socket: TcpStream) -> Self {
        Self {
            socket,
            buffer_bytes: 0,
            buffer: Vec::new(),
            taken: 0,
        }
    }
}

impl AsyncRead for ReadAheadSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.buffer.capacity() == 0 {
            ready!(Pin::new(&mut this.socket).poll_read(context, out))?;
            if out.remaining() == 0 {
                this.buffer.reserve_exact(this.buffer_bytes);
            }
            return Poll::Ready(Ok(()));
        }
        if this.taken == this.buffer.len() {
            this.buffer.clear();
            this.taken = 0;
            let read = pin!(this.socket.read_buf(&mut this.buffer)).poll(context)?;
            if read.is_pending() {
                this.buffer = Vec::new();
                return Poll::Pending;
            }
        }
        let count = out.remaining().min(this.buffer.len() - this.taken);
        out.put_slice(&this.buffer[this.taken..][..count]);
        this.taken += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ReadAheadSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
