//! The HTTP server of every service, with or without TLS.
//!
//! Invariant: connections are bounded in memory, except while a request that has logged in is in progress. Idle ones
//! and the bodies of requests have deadlines. Only a port without TLS serves HTTP/2.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use chronik_tls::MaybeTlsStream;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;
use tracing::debug;

use super::activity::{
    BUFFER_BYTES_MAX, ConnectionActivity, CountedStream, RequestAdmission, TimedRequestBody,
    TrackedResponseBody,
};
use crate::accepting::{EvictableConnections, HANDSHAKE_TIMEOUT, accept};
use crate::tls::TlsPort;

const TIMEOUTS: HttpTimeouts = HttpTimeouts {
    handshake: HANDSHAKE_TIMEOUT,
    // Longer than clients keep an unused connection (Prometheus: 5 minutes), so that no request meets the closing.
    idle: Duration::from_secs(6 * 60),
    body: Duration::from_secs(60),
};

/// How a request arrived. It is among the request's extensions, as is the peer's `ConnectInfo<SocketAddr>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpTransport {
    Plain,
    Tls,
}

pub(super) struct HttpTimeouts {
    pub handshake: Duration,
    pub idle: Duration,
    pub body: Duration,
}

struct HttpServerState {
    timeouts: HttpTimeouts,
    router: Router,
    tls: Option<TlsPort>,
    /// Connections from their first request on. They are kept apart from new ones, so that a flood of those does not
    /// close them.
    active_connections: EvictableConnections,
    stop: CancellationToken,
}

struct HttpConnection {
    server: Arc<HttpServerState>,
    peer: SocketAddr,
    activity: Arc<ConnectionActivity>,
    /// Cancelled by the first request.
    first_request: CancellationToken,
}

/// Serves until `stop`, then finishes the requests in progress.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    tls: Option<TlsPort>,
    stop: CancellationToken,
) {
    serve_with_timeouts(TIMEOUTS, listener, router, tls, stop).await;
}

pub(super) async fn serve_with_timeouts(
    timeouts: HttpTimeouts,
    listener: TcpListener,
    router: Router,
    tls: Option<TlsPort>,
    stop: CancellationToken,
) {
    // `with_state` prepares the routes once, not for each request.
    let server = Arc::new(HttpServerState {
        timeouts,
        router: router.with_state(()),
        tls,
        active_connections: EvictableConnections::default(),
        stop,
    });
    let (new, tasks) = (EvictableConnections::default(), TaskTracker::new());
    while let Some((socket, peer)) = server.stop.run_until_cancelled(accept(&listener)).await {
        let connection = Arc::new(HttpConnection {
            server: server.clone(),
            peer,
            activity: ConnectionActivity::new(
                &new.for_client(peer.ip()),
                &server.active_connections.for_client(peer.ip()),
            ),
            first_request: CancellationToken::new(),
        });
        tasks.spawn(async move {
            tokio::select! {
                biased;
                () = connection.serve(socket) => {}
                () = connection.until_evicted_or_idle() => debug!(%peer, "closed an unwanted HTTP connection"),
            }
        });
    }
    drop(listener);
    tasks.close();
    tasks.wait().await;
}

impl HttpConnection {
    async fn serve(self: &Arc<Self>, socket: TcpStream) {
        let tls = self.server.tls.as_ref();
        let stream = match tls {
            Some(tls) => tls.context.accept_tls_or_plain(socket).await,
            None => Ok(MaybeTlsStream::Plain(socket)),
        };
        let Ok(stream) = stream else { return };
        let (transport, _counted) = match stream {
            MaybeTlsStream::Plain(_) => (
                HttpTransport::Plain,
                tls.map(TlsPort::track_plaintext_connection),
            ),
            MaybeTlsStream::Tls(_) => (HttpTransport::Tls, None),
        };
        let mut builder = auto::Builder::new(TokioExecutor::new());
        if tls.is_some() {
            builder = builder.http1_only();
        }
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(self.server.timeouts.idle)
            .max_buf_size(BUFFER_BYTES_MAX);
        let connection = self.clone();
        let service =
            service_fn(move |request| connection.clone().handle_request(request, transport));
        let stream = TokioIo::new(CountedStream::new(stream, self.activity.clone()));
        let mut exchange = pin!(builder.serve_connection(stream, service));
        let outcome = match self.server.stop.run_until_cancelled(&mut exchange).await {
            Some(outcome) => outcome,
            None => {
                exchange.as_mut().graceful_shutdown();
                exchange.await
            }
        };
        if let Err(error) = outcome {
            debug!(peer = %self.peer, %error, "an HTTP connection failed");
        }
    }

    async fn handle_request(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        transport: HttpTransport,
    ) -> Result<Response, Infallible> {
        if transport == HttpTransport::Plain
            && self
                .server
                .tls
                .as_ref()
                .is_some_and(|tls| !tls.allows_plaintext)
        {
            let text = "this port requires TLS: use https://\n";
            return Ok((
                StatusCode::BAD_REQUEST,
                [(header::CONNECTION, "close")],
                text,
            )
                .into_response());
        }
        let _busy = self.activity.mark_busy();
        self.first_request.cancel();
        request.extensions_mut().insert(ConnectInfo(self.peer));
        request.extensions_mut().insert(transport);
        let admission = RequestAdmission::new(self.activity.clone());
        request.extensions_mut().insert(admission.clone());
        let (timeout, timed_out) = (self.server.timeouts.body, CancellationToken::new());
        let request = request.map(|body| {
            Body::new(TimedRequestBody::new(
                Body::new(body),
                timeout,
                timed_out.clone(),
            ))
        });
        let mut response = self.server.router.clone().oneshot(request).await?;
        if timed_out.is_cancelled() {
            let text = format!("the request's body took more than {timeout:?}\n");
            response = (StatusCode::REQUEST_TIMEOUT, text).into_response();
        }
        Ok(response.map(|body| Body::new(TrackedResponseBody::new(body, admission))))
    }

    async fn until_evicted_or_idle(&self) {
        let (close, timeouts) = (&self.activity.close, &self.server.timeouts);
        tokio::select! {
            () = self.first_request.cancelled() => {}
            () = close.cancelled() => {}
            () = self.server.stop.cancelled() => {}
            () = tokio::time::sleep(timeouts.handshake) => {}
        }
        if self.first_request.is_cancelled() {
            close
                .run_until_cancelled(self.activity.until_idle_for(timeouts.idle))
                .await;
        }
    }
}
