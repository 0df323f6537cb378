//! The two directions of a connection, with or without TLS.
//!
//! Invariant: one task uses both, so their lock is never contended.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::AsFd as _;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::ready;

use bytes::{Buf, Bytes, BytesMut};
use chronik_tls::MaybeTlsStream;
use futures::FutureExt as _;
use futures::future::poll_immediate;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _, AsyncWriteExt as _};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;

const IO_SLICES_MAX: usize = 64;
const DISCARDED_BYTES: usize = 16 * 1024;
/// After about so many bytes of one response, the shard serves its other connections.
const YIELD_AFTER_BYTES: usize = 512 * 1024;

pub struct ReadHalf(Arc<Mutex<MaybeTlsStream>>);

pub struct WriteHalf(Arc<Mutex<MaybeTlsStream>>);

pub fn split(stream: MaybeTlsStream) -> (ReadHalf, WriteHalf) {
    let shared = Arc::new(Mutex::new(stream));
    (ReadHalf(shared.clone()), WriteHalf(shared))
}

impl ReadHalf {
    pub fn move_to_current_shard(&self) {
        // If that fails, the former shard goes on watching the socket, and wakes this one.
        let _ = self.0.lock().move_to_current_runtime();
    }

    /// Reads once, with buffer space for at least `capacity` bytes.
    pub async fn read(&mut self, buffer: &mut BytesMut, capacity: usize) -> io::Result<usize> {
        poll_fn(|context| {
            let stream = &mut *self.0.lock();
            if let MaybeTlsStream::Plain(socket) = stream {
                ready!(socket.poll_read_ready(context))?;
            }
            buffer.reserve(capacity);
            // After a read that leaves space in the buffer, tokio waits for the socket and makes no further read.
            let read = pin!(stream.read_buf(buffer)).poll(context);
            // An idle connection needs no buffer.
            if buffer.is_empty() {
                *buffer = BytesMut::new();
            }
            read
        })
        .await
    }

    /// Whether the end of the stream has arrived and is next. In the socket, the closing alert of TLS looks like data,
    /// so TLS is read ahead, until `buffer` has `ahead` bytes.
    pub async fn check_for_eof(&mut self, buffer: &mut BytesMut, ahead: usize) -> bool {
        if let MaybeTlsStream::Plain(socket) = &*self.0.lock() {
            return chronik_os::is_at_end(socket.as_fd());
        }
        // Unconstrained, because a task that has used up its turn would see nothing.
        while buffer.len() < ahead {
            match poll_immediate(unconstrained(self.read(buffer, 1))).await {
                None => break,
                Some(Ok(0) | Err(_)) => return true,
                Some(Ok(_)) => {}
            }
        }
        false
    }
}

impl WriteHalf {
    /// Returns a future that discards what the client still sends, until it closes the connection. A socket that is
    /// closed with unread bytes resets the connection, which can destroy the responses that are on their way.
    pub fn discard_input_until_closed(&self) -> impl Future<Output = ()> + use<> {
        let mut read = ReadHalf(self.0.clone());
        async move {
            let mut buffer = BytesMut::new();
            while let Ok(1..) = read.read(&mut buffer, DISCARDED_BYTES).await {
                buffer.clear();
                yield_now().await;
            }
        }
    }

    pub async fn write_all(&mut self, pieces: &mut [Bytes]) -> io::Result<()> {
        self.write_counted(pieces, &AtomicUsize::new(0)).await
    }

    /// Adds the bytes to `total` as the socket takes them.
    pub async fn write_counted(
        &mut self,
        pieces: &mut [Bytes],
        total: &AtomicUsize,
    ) -> io::Result<()> {
        let (mut at, mut turn_bytes) = (0, 0);
        while at < pieces.len() {
            if turn_bytes >= YIELD_AFTER_BYTES {
                turn_bytes = 0;
                yield_now().await;
            }
            let mut written = poll_fn(|context| {
                let (mut slices, mut count) = ([IoSlice::new(&[]); IO_SLICES_MAX], 0);
                let mut offered = turn_bytes;
                for (slice, piece) in slices.iter_mut().zip(&pieces[at..]) {
                    if offered >= YIELD_AFTER_BYTES {
                        break;
                    }
                    *slice = IoSlice::new(piece);
                    offered += piece.len();
                    count += 1;
                }
                Pin::new(&mut *self.0.lock()).poll_write_vectored(context, &slices[..count])
            })
            .await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            turn_bytes += written;
            total.fetch_add(written, Ordering::Relaxed);
            while at < pieces.len() && written >= pieces[at].len() {
                written -= pieces[at].len();
                at += 1;
            }
            if written > 0 {
                pieces[at].advance(written);
            }
        }
        poll_fn(|context| Pin::new(&mut *self.0.lock()).poll_flush(context)).await
    }
}

impl Drop for WriteHalf {
    /// With TLS, sends the closing alert if the socket has room. Without it, OpenSSL reports a protocol error.
    fn drop(&mut self) {
        let _ = unconstrained(self.0.lock().shutdown()).now_or_never();
    }
}
