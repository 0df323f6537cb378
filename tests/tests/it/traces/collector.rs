//! Receives spans by OTLP over gRPC, and keeps them. The messages have only the fields that tests read.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::routing::post;
use chronik_tests::traces::Span;
use parking_lot::Mutex;
use prost::Message;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tonic::server::{Grpc, UnaryService};
use tonic_prost::ProstCodec;

/// Stops when dropped.
pub struct Collector {
    pub endpoint: String,
    received: Received,
    _runtime: Runtime,
}

#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<Span>>>);

#[derive(Message)]
struct Export {
    #[prost(message, repeated, tag = 1)]
    resources: Vec<Resource>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = 2)]
    scopes: Vec<Scope>,
}

#[derive(Message)]
struct Scope {
    #[prost(message, repeated, tag = 2)]
    spans: Vec<WireSpan>,
}

#[derive(Message)]
struct WireSpan {
    #[prost(bytes = "vec", tag = 1)]
    trace: Vec<u8>,
    #[prost(bytes = "vec", tag = 2)]
    id: Vec<u8>,
    #[prost(bytes = "vec", tag = 4)]
    parent: Vec<u8>,
    #[prost(string, tag = 5)]
    name: String,
    #[prost(message, repeated, tag = 11)]
    events: Vec<Event>,
}

#[derive(Message)]
struct Event {
    #[prost(string, tag = 2)]
    name: String,
}

impl Collector {
    pub fn start() -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let listener = runtime
            .block_on(TcpListener::bind("127.0.0.1:0"))
            .expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
        let received = Received::default();
        let service = received.clone();
        let export = move |request: Request| async move {
            Grpc::new(ProstCodec::<(), Export>::default())
                .unary(service, request)
                .await
        };
        let router = Router::new().route(
            "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
            post(export),
        );
        runtime.spawn(chronik_service::http::serve(
            listener,
            router,
            None,
            Default::default(),
        ));
        Self {
            endpoint,
            received,
            _runtime: runtime,
        }
    }

    pub fn spans(&self) -> Vec<Span> {
        self.received.0.lock().clone()
    }
}

impl UnaryService<Export> for Received {
    type Response = ();
    type Future = std::future::Ready<tonic::Result<tonic::Response<()>>>;

    fn call(&mut self, request: tonic::Request<Export>) -> Self::Future {
        let hex = |bytes: Vec<u8>| {
            Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).concat()
        };
        let scopes = request
            .into_inner()
            .resources
            .into_iter()
            .flat_map(|resource| resource.scopes);
        self.0
            .lock()
            .extend(scopes.flat_map(|scope| scope.spans).map(|span| Span {
                trace: hex(span.trace),
                id: hex(span.id),
                parent: hex(span.parent),
                name: span.name,
                events: span.events.into_iter().map(|event| event.name).collect(),
            }));
        std::future::ready(Ok(tonic::Response::new(())))
    }
}
