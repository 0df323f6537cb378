//! A connection with or without TLS.
//!
//! Invariant: once the peer's CA is found to be removed, or its certificate revoked, every read fails.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::read_ahead::ReadAheadSocket;
use crate::{HandshakeError, HandshakeFailureReason, X509Certificate};

/// The most that one system call reads or writes, and that a connection holds in each direction while it is busy.
const BUFFER_BYTES: usize = 64 * 1024;
/// Services have few connections. This takes a piece of a fetch response or of an append whole, with its headers.
const SERVICE_BUFFER_BYTES: usize = 320 * 1024;

/// With TLS, written bytes may stay in a buffer until `flush`.
#[derive(Debug)]
pub enum MaybeTlsStream {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

/// A connection after its handshake.
pub struct TlsStream {
    inner: tokio_rustls::TlsStream<ReadAheadSocket>,
    peer: Option<X509Certificate>,
    /// Completes when the peer is no longer trusted. `None` after that.
    distrust: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl MaybeTlsStream {
    /// For addresses and options. With TLS, the socket does not show whether there is data to read.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(tls) => &tls.inner.get_ref().0.socket,
        }
    }

    /// Has the current runtime watch the socket, in place of the one that accepted it.
    pub fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let socket = match self {
            Self::Plain(socket) => socket,
            Self::Tls(tls) => &mut tls.inner.get_mut().0.socket,
        };
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }

    pub fn is_tls(&self) -> bool {
        matches!(self, Self::Tls(_))
    }

    /// The host name that a client has asked this server for (SNI).
    pub fn server_name(&self) -> Option<&str> {
        match self {
            Self::Tls(tls) => match &tls.inner {
                tokio_rustls::TlsStream::Server(stream) => stream.get_ref().1.server_name(),
                tokio_rustls::TlsStream::Client(_) => None,
            },
            Self::Plain(_) => None,
        }
    }

    /// The verified certificate of the peer, if it sent one.
    pub fn peer_certificate(&self) -> Option<&X509Certificate> {
        match self {
            Self::Plain(_) => None,
            Self::Tls(tls) => tls.peer.as_ref(),
        }
    }
}

impl TlsStream {
    pub(crate) fn new(
        inner: tokio_rustls::TlsStream<ReadAheadSocket>,
    ) -> Result<Self, HandshakeError> {
        let mut stream = Self {
            inner,
            peer: None,
            distrust: Some(Box::pin(std::future::pending())),
        };
        if let Some(leaf) = stream.peer_chain().first() {
            let unreadable = || {
                HandshakeError::new(
                    HandshakeFailureReason::BadCertificate,
                    "the peer's certificate cannot be parsed",
                )
            };
            stream.peer = Some(X509Certificate::parse(leaf.clone()).ok_or_else(unreadable)?);
        }
        let buffer_bytes = match stream.peer.as_ref().and_then(X509Certificate::role) {
            Some(_) => SERVICE_BUFFER_BYTES,
            None => BUFFER_BYTES,
        };
        stream.inner.get_mut().0.buffer_bytes = buffer_bytes;
        let limit = Some(buffer_bytes);
        match &mut stream.inner {
            tokio_rustls::TlsStream::Client(inner) => inner.get_mut().1.set_buffer_limit(limit),
            tokio_rustls::TlsStream::Server(inner) => inner.get_mut().1.set_buffer_limit(limit),
        }
        Ok(stream)
    }

    pub(crate) fn peer_chain(&self) -> &[CertificateDer<'static>] {
        self.inner
            .get_ref()
            .1
            .peer_certificates()
            .unwrap_or_default()
    }

    pub(crate) fn close_on_distrust(
        &mut self,
        distrust: impl Future<Output = ()> + Send + 'static,
    ) {
        self.distrust = Some(Box::pin(distrust));
    }

    fn poll_read(
        &mut self,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.distrust
            .take_if(|distrust| distrust.as_mut().poll(context).is_ready());
        if self.distrust.is_none() {
            let cause =
                "the peer's certificate was revoked, or its CA was removed from the CA file";
            return Poll::Ready(Err(io::Error::new(ErrorKind::ConnectionAborted, cause)));
        }
        let read = ready!(Pin::new(&mut self.inner).poll_read(context, out));
        Poll::Ready(
            read.or_else(|error| match HandshakeError::find_in_causes(&error) {
                // In TLS 1.3, a client learns only now that the server has refused its certificate.
                Some(explained) => Err(io::Error::new(error.kind(), explained)),
                // Many clients close without an alert. The protocols above have frames, so they detect a cut.
                None if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
                None => Err(error),
            }),
        )
    }
}

impl fmt::Debug for TlsStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.get_ref().0.socket.fmt(f)
    }
}

impl From<TlsStream> for MaybeTlsStream {
    fn from(tls: TlsStream) -> Self {
        Self::Tls(Box::new(tls))
    }
}

impl AsyncRead for MaybeTlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_read(context, out),
            Self::Tls(tls) => tls.poll_read(context, out),
        }
    }
}

impl AsyncWrite for MaybeTlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write(context, bytes),
            Self::Tls(tls) => Pin::new(&mut tls.inner).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_write_vectored(context, parts),
            Self::Tls(tls) => Pin::new(&mut tls.inner).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_flush(context),
            Self::Tls(tls) => Pin::new(&mut tls.inner).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => Pin::new(socket).poll_shutdown(context),
            Self::Tls(tls) => Pin::new(&mut tls.inner).poll_shutdown(context),
        }
    }
}
