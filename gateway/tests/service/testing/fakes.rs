//! Fake brokers, a fake controller and a fake OTLP collector that serve the real gRPC APIs. Tests set their behaviour.
//! This file has the runtime that each of them runs in, as if it were a process of its own.
//!
//! Invariant: dropping a fake ends all its connections at once, like killing a process.

pub mod broker;
pub mod collector;
pub mod controller;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use chronik_proto::v1;
use futures::Stream;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Response, Status};

/// A setting as a service returns it, with the configured value and the default.
fn setting(name: &str, value: &str, default_value: &str) -> v1::Setting {
    v1::Setting {
        name: name.to_owned(),
        value: value.to_owned(),
        default_value: default_value.to_owned(),
    }
}

type RpcResult<T> = Result<Response<T>, Status>;
type Outgoing<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A runtime of its own, so that dropping it ends every connection at once, like a killed process.
pub struct Process {
    runtime: Option<Runtime>,
    /// The paths of the gRPC methods that were called.
    pub called: Arc<Mutex<BTreeSet<String>>>,
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

fn serve(
    add: impl FnOnce(&mut tonic::transport::Server) -> tonic::transport::server::Router,
) -> (SocketAddr, Process) {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let called = Arc::new(Mutex::new(BTreeSet::new()));
    let paths = called.clone();
    let mut server = tonic::transport::Server::builder().trace_fn(move |request| {
        paths.lock().insert(request.uri().path().to_owned());
        tracing::Span::none()
    });
    let router = add(&mut server);
    runtime.spawn(async move {
        let listener = TcpListener::from_std(listener).unwrap();
        router
            .serve_with_incoming(TcpListenerStream::new(listener))
            .await
            .unwrap();
    });
    let runtime = Some(runtime);
    (address, Process { runtime, called })
}
