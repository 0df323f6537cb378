//! The gRPC server of a broker, which serves each connection on the shard that its caller requests.
//!
//! Invariant: a connection moves at most once. Its socket, its TLS and its calls then run on one thread.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_proto::{HTTP2_CONNECTION_WINDOW, HTTP2_FRAME_SIZE, gather, splice};
use chronik_service::shards::ShardRuntimes;
use chronik_service::wake_filter::WakeFiltered;
use futures::{StreamExt, TryFutureExt};
use http::{HeaderMap, HeaderName, Request};
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::SetOnce;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tower::{Layer, ServiceExt};

use super::guard::{CallGuardLayer, GuardedServices};
use super::incoming::AcceptedRpcConnection;
use super::{OwnCluster, SERVER_KEEP_ALIVE_INTERVAL, SERVER_KEEP_ALIVE_TIMEOUT, incoming};

/// In a request: the shard that is to serve the connection.
pub(super) const SHARD_HEADER: HeaderName = HeaderName::from_static("chronik-shard");
/// In a response: how many shards the server has.
pub(super) const SHARDS_HEADER: HeaderName = HeaderName::from_static("chronik-shards");

/// Serves `routes` with the checks of [`super::server`]. Run it on shard 0. Dropping it leaves open connections alone.
pub async fn serve_on_shards(
    listener: TcpListener,
    routes: Routes,
    cluster: OwnCluster,
    shards: ShardRuntimes,
) {
    let services = CallGuardLayer::new(cluster.clone()).layer(routes.prepare());
    let mut connections = incoming(listener, &cluster);
    while let Some(Ok(accepted)) = connections.next().await {
        let executor = ConnectionExecutor {
            shards: shards.clone(),
            index: Arc::default(),
        };
        tokio::spawn(serve_connection(
            accepted,
            services.clone(),
            executor,
            cluster.records_window_bytes(),
        ));
    }
}

pub(super) fn number_header(headers: &HeaderMap, name: &HeaderName) -> Option<usize> {
    headers
        .get(name)?
        .to_str()
        .ok()?
        .parse::<u16>()
        .ok()
        .map(usize::from)
}

/// Spawns the tasks of one connection on its shard: shard 0, until a call requests another.
#[derive(Clone)]
struct ConnectionExecutor {
    shards: ShardRuntimes,
    index: Arc<SetOnce<usize>>,
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for ConnectionExecutor {
    fn execute(&self, task: F) {
        self.shards
            .spawn(self.index.get().copied().unwrap_or(0), task);
    }
}

async fn serve_connection(
    accepted: AcceptedRpcConnection,
    services: GuardedServices<Routes>,
    executor: ConnectionExecutor,
    window: u32,
) {
    let (caller, has_moved) = (accepted.connect_info(), accepted.has_moved.clone());
    let (index, count) = (executor.index.clone(), executor.shards.count());
    // hyper calls this before it spawns the call's task.
    let service = service_fn(move |mut request: Request<Incoming>| {
        if let Some(requested) = number_header(request.headers(), &SHARD_HEADER) {
            // Fails for all but the first call.
            let _ = index.set(requested);
        }
        request.extensions_mut().insert(caller);
        let call = services.clone().oneshot(request.map(Body::new).map(gather));
        call.map_ok(move |mut response| {
            response.headers_mut().insert(SHARDS_HEADER, count.into());
            response.map(splice)
        })
    });
    let connection = Builder::new(executor.clone())
        .timer(TokioTimer::new())
        .initial_stream_window_size(window)
        .initial_connection_window_size(window + HTTP2_CONNECTION_WINDOW)
        .max_frame_size(HTTP2_FRAME_SIZE)
        // Thousands of group members may wait for a rebalance, each in a call of its own.
        .max_concurrent_streams(None)
        .max_local_error_reset_streams(None)
        .keep_alive_interval(SERVER_KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(SERVER_KEEP_ALIVE_TIMEOUT)
        .serve_connection(TokioIo::new(accepted), service);
    let mut connection = Box::pin(connection);
    let is_placed = pin!(executor.index.wait());
    // The callers of a connection that fails see the error.
    tokio::select! {
        _ = &mut connection => {}
        _ = WakeFiltered::new(is_placed) => {
            has_moved.store(true, Ordering::Relaxed);
            executor.execute(connection);
        }
    }
}
