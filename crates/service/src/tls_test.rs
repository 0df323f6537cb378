//! The settings of TLS, the HTTP server with and without it, and its metrics.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::routing::get;
use axum::{Extension, Router};
use chronik_tls::{
    CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity, MaybeTlsStream,
};
use prometheus_client::registry::Registry;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Barrier;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::accepting::{EVICTABLE_CONNECTIONS_MAX, EvictableConnections};
use crate::http::{HttpTransport, serve};
use crate::tls::*;

const DEADLINE: Duration = Duration::from_secs(60);

struct Server {
    folder: tempfile::TempDir,
    tls: ProcessTls,
    address: SocketAddr,
    /// `/slow` waits here twice.
    slow: Arc<Barrier>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Server {
    async fn start(allow_plaintext: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let ca = CertificateAuthority::create("Test CA", CertificateValidity::for_days(1)).unwrap();
        let mut order = CertificateSpec::new("test", CertificateUsage::Server, &["localhost"]);
        order.validity.not_after = 9_000_000_000;
        let (issued, pair) = (ca.issue(&order).unwrap(), folder.path().join("pair.pem"));
        std::fs::write(&pair, issued.cert_pem + &issued.key_pem).unwrap();
        std::fs::write(folder.path().join("ca.crt"), ca.cert_pem()).unwrap();
        let config = HttpTlsConfig {
            cert_file: Some(pair.clone()),
            key_file: Some(pair),
            allow_plaintext,
        };
        let tls = load(&ServiceTlsConfig::default(), &config).unwrap();
        let (slow, stop) = (Arc::new(Barrier::new(2)), CancellationToken::new());
        let router = Router::new()
            .route("/", get(describe))
            .route("/slow", get(wait_twice))
            .layer(Extension(slow.clone()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(serve(listener, router, tls.http.clone(), stop.clone()));
        Self {
            folder,
            tls,
            address,
            slow,
            stop,
            task,
        }
    }

    async fn plain(&self) -> MaybeTlsStream {
        MaybeTlsStream::Plain(TcpStream::connect(self.address).await.unwrap())
    }

    async fn secured(&self) -> MaybeTlsStream {
        let config =
            chronik_tls::client_config(Some(&self.folder.path().join("ca.crt")), None).unwrap();
        chronik_tls::connect(
            config.into(),
            "localhost",
            TcpStream::connect(self.address).await.unwrap(),
        )
        .await
        .unwrap()
    }

    #[track_caller]
    fn assert_metric(&self, name: &str, value: u64) {
        let (mut registry, mut text) = (Registry::default(), String::new());
        self.tls.register_metrics(&mut registry, Vec::new());
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert!(
            text.contains(&format!(
                "\nchronik_tls_{name}{{port=\"http-tls\"}} {value}\n"
            )),
            "{text}"
        );
    }
}

async fn describe(
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Extension(transport): Extension<HttpTransport>,
) -> String {
    format!("{transport:?} from {peer}")
}

async fn wait_twice(Extension(barrier): Extension<Arc<Barrier>>) {
    barrier.wait().await;
    barrier.wait().await;
}

fn load(service: &ServiceTlsConfig, http: &HttpTlsConfig) -> Result<ProcessTls, String> {
    let advertised = AdvertisedEndpoints {
        rpc: None,
        http: Some("rest.example:8080".to_owned()),
    };
    ProcessTls::load(ServiceRole::Controller, service, http, advertised)
        .map_err(|error| error.to_string())
}

async fn send(mut stream: MaybeTlsStream, text: &str) -> MaybeTlsStream {
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    stream
}

async fn ask(stream: MaybeTlsStream, path: &str) -> MaybeTlsStream {
    send(
        stream,
        &format!("GET {path} HTTP/1.1\r\nconnection: close\r\n\r\n"),
    )
    .await
}

/// What arrives until the server closes or resets the connection.
async fn rest_of(mut stream: MaybeTlsStream) -> String {
    let mut bytes = Vec::new();
    let _ = timeout(DEADLINE, stream.read_to_end(&mut bytes))
        .await
        .unwrap();
    String::from_utf8(bytes).unwrap()
}

#[test]
fn a_partly_filled_table_is_an_error() {
    let (mut service, mut http) = (ServiceTlsConfig::default(), HttpTlsConfig::default());
    let open = load(&service, &http).unwrap();
    assert!(open.service.is_none() && open.http.is_none());
    http.key_file = Some("a.key".into());
    assert!(
        load(&service, &http)
            .unwrap_err()
            .starts_with("http-tls.cert-file is missing")
    );
    service.mode = Some(ServiceTlsMode::Require);
    assert!(
        load(&service, &http)
            .unwrap_err()
            .starts_with("service-tls.cert-file is missing")
    );
    (service.cert_file, service.key_file) = (Some("a.crt".into()), Some("a.key".into()));
    assert!(
        load(&service, &http)
            .unwrap_err()
            .starts_with("service-tls.ca-file is missing")
    );
}

#[tokio::test]
async fn handlers_get_peer_and_transport_and_plaintext_only_if_allowed() {
    for (allow_plaintext, expected) in [(true, "Plain from 127.0.0.1:"), (false, "use https://")] {
        let server = Server::start(allow_plaintext).await;
        let stream = ask(server.secured().await, "/").await;
        let own = stream.socket().local_addr().unwrap();
        assert!(rest_of(stream).await.ends_with(&format!("Tls from {own}")));
        assert!(
            rest_of(ask(server.plain().await, "/").await)
                .await
                .contains(expected)
        );
        assert!(server.tls.warnings()[0].contains("advertised host rest.example"));
    }
}

#[tokio::test]
async fn silent_connections_are_closed_but_a_slow_request_outlasts_that_and_the_stop() {
    let server = Server::start(true).await;
    let slow = ask(server.secured().await, "/slow").await;
    server.slow.wait().await;
    for silent in [
        server.plain().await,
        server.secured().await,
        send(server.plain().await, "\x16\x03\x01").await,
        send(server.plain().await, "GET / HTTP/1.1\r\n").await,
    ] {
        assert_eq!(rest_of(silent).await, "");
    }
    let mut idle = send(server.plain().await, "GET / HTTP/1.1\r\n\r\n").await;
    idle.read_u8().await.unwrap();
    server.stop.cancel();
    rest_of(idle).await;
    server.slow.wait().await;
    assert!(rest_of(slow).await.starts_with("HTTP/1.1 200"));
    timeout(DEADLINE, server.task).await.unwrap().unwrap();
}

#[test]
fn the_oldest_silent_connection_makes_room() {
    let (silent, served) = (EvictableConnections::default(), CancellationToken::new());
    drop(silent.add(&served));
    let connections: Vec<_> = (0..=EVICTABLE_CONNECTIONS_MAX)
        .map(|_| CancellationToken::new())
        .collect();
    let _slots: Vec<_> = connections.iter().map(|close| silent.add(close)).collect();
    assert_eq!(
        connections
            .iter()
            .rposition(CancellationToken::is_cancelled),
        Some(0)
    );
    assert!(!served.is_cancelled());
}

#[tokio::test]
async fn metrics_show_expiry_handshakes_plaintext_and_refused_files() {
    let mut server = Server::start(true).await;
    server.assert_metric("certificate_expiry_timestamp_seconds", 9_000_000_000);
    let names = [
        "handshakes_total",
        "plaintext_connections",
        "reload_failures_total",
        "files_refused",
    ];
    names.iter().for_each(|name| server.assert_metric(name, 0));
    std::fs::write(server.folder.path().join("pair.pem"), "").unwrap();
    assert!(server.tls.http.as_ref().unwrap().context.reload().is_err());
    rest_of(ask(server.secured().await, "/").await).await;
    let _plain = ask(server.plain().await, "/slow").await;
    server.slow.wait().await;
    names.iter().for_each(|name| server.assert_metric(name, 1));
    server.slow.wait().await;
    server.stop.cancel();
    timeout(DEADLINE, &mut server.task).await.unwrap().unwrap();
    server.assert_metric("plaintext_connections", 0);
}

#[test]
fn only_a_port_beyond_loopback_causes_a_warning() {
    // With a single dispatcher, another test that reaches the warning first would disable it for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(log.reopen().unwrap())
        .finish();
    tracing::subscriber::with_default(subscriber, || {
        for host in [
            "127.0.0.2",
            "[::1]",
            "[::ffff:127.0.0.1]",
            "0.0.0.0",
            "[::]",
            "192.0.2.1",
        ] {
            warn_if_exposed(
                "rpc-listen",
                format!("{host}:1").parse().unwrap(),
                "secure it",
            );
        }
    });
    let text = std::fs::read_to_string(log).unwrap();
    assert_eq!(text.matches("without authentication").count(), 3, "{text}");
    assert!(!text.contains("127.0.0") && !text.contains("::1"), "{text}");
}
