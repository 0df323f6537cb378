//! Clients that stop in the middle do not keep their connections.

use std::time::Duration;

use axum::body::Bytes;
use axum::routing::{get, post};
use axum::{Extension, Router};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::RequestAdmission;
use super::server::{HttpTimeouts, serve_with_timeouts};

/// The preface of HTTP/2, and empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `GET /` on stream 1.
const GET: &[u8] = b"\0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a";
/// `POST /` on stream 1, with a body to follow.
const POST: &[u8] = b"\0\0\x06\x01\x04\0\0\0\x01\x83\x86\x84\x01\x01a";
const SHORT: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(600);

/// All that the server sends until it closes the connection.
async fn response_to(request: &[u8], idle: Duration) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    client.write_all(request).await.unwrap();
    let router = Router::new().route("/", get(async || "hello").post(async |body: Bytes| body));
    let timeouts = HttpTimeouts {
        handshake: LONG,
        idle,
        body: 3 * SHORT,
    };
    tokio::spawn(serve_with_timeouts(
        timeouts,
        listener,
        router,
        None,
        Default::default(),
    ));
    let mut response = Vec::new();
    timeout(LONG / 10, client.read_to_end(&mut response))
        .await
        .unwrap()
        .unwrap();
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn an_idle_http2_connection_is_closed() {
    let response = response_to(&[PREFACE, GET].concat(), SHORT).await;
    assert!(response.contains("hello"), "{response}");
}

#[tokio::test]
async fn a_body_that_does_not_end_gets_an_error() {
    let response = response_to(
        b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhalf",
        LONG,
    )
    .await;
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");
    // The handler runs for longer than the connection may be idle.
    let response = response_to(&[PREFACE, POST].concat(), SHORT).await;
    assert!(
        response.contains("the request's body took more than"),
        "{response}"
    );
}

#[tokio::test]
async fn large_requests_that_have_not_logged_in_close_each_other_and_no_user() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (begun, mut has_begun) = mpsc::channel(1);
    let handler = move |Extension(visit): Extension<RequestAdmission>,
                        request: axum::extract::Request| async move {
        if request.uri().path() == "/user" {
            visit.admit();
        }
        begun.send(()).await.unwrap();
        let body = axum::body::to_bytes(request.into_body(), usize::MAX).await;
        body.unwrap_or_default()
    };
    let timeouts = HttpTimeouts {
        handshake: LONG,
        idle: LONG,
        body: LONG,
    };
    let router = Router::new().route("/{caller}", post(handler));
    tokio::spawn(serve_with_timeouts(
        timeouts,
        listener,
        router,
        None,
        Default::default(),
    ));
    let cookie = "c".repeat(100_000);
    let mut begin = async |path: &str| {
        let head =
            format!("POST /{path} HTTP/1.0\r\ncookie: {cookie}\r\ncontent-length: 5\r\n\r\nwho");
        let mut client = TcpStream::connect(address).await.unwrap();
        client.write_all(head.as_bytes()).await.unwrap();
        has_begun.recv().await.unwrap();
        client
    };
    let (mut user, mut strangers) = (begin("user").await, Vec::new());
    for _ in 0..60 {
        strangers.push(begin("stranger").await);
    }
    user.write_all(b"le").await.unwrap();
    let mut response = String::new();
    user.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("whole"), "{response}");
    let oldest = timeout(LONG / 10, strangers[0].read_u8()).await;
    assert!(oldest.unwrap().is_err());
    let newest = strangers.last_mut().unwrap();
    newest.write_all(b"le").await.unwrap();
    assert_eq!(newest.read_u8().await.unwrap(), b'H');
}
