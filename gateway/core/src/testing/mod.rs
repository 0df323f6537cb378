//! What this crate's unit tests share.

mod samples;

use std::net::SocketAddr;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use chronik_fuzz::Counted;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;

pub use samples::{batch, batch_with_headers, hint, live_broker};

#[global_allocator]
static ALLOCATOR: Counted = Counted;

/// Starts a broker that accepts every stream and sends nothing on it. It ends with the test's runtime.
pub async fn silent_broker() -> SocketAddr {
    let accept = async |requests: Body| {
        let responses = futures::stream::once(async move {
            // Dropping the requests would close the stream.
            let _requests = requests;
            std::future::pending::<std::io::Result<Bytes>>().await
        });
        (
            [(CONTENT_TYPE, "application/grpc")],
            Body::from_stream(responses),
        )
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = Server::builder().add_routes(axum::Router::new().fallback(accept).into());
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}
