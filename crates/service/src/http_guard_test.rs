//! Tests of `http_guard`, on a router without a socket.

use axum::body::Body;
use tower::ServiceExt as _;

use super::*;
use crate::config::address::check_hosts;
use crate::http::{ServedMetrics, ServiceReadiness, router};

const LOOPBACK: &str = "127.0.0.1:80";
const EVERYWHERE: &str = "0.0.0.0:80";

/// Headers without a value are left out.
async fn status(
    config: &TelemetryConfig,
    address: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> u16 {
    let guard = HttpGuard::new(config, address.parse().unwrap()).unwrap();
    status_behind(guard, path, headers).await
}

async fn status_behind(guard: HttpGuard, path: &str, headers: &[(&str, &str)]) -> u16 {
    let router = guard.protect(router(ServedMetrics::default(), ServiceReadiness::new()));
    let mut request = Request::get(path);
    for (name, value) in headers.iter().filter(|(_, value)| !value.is_empty()) {
        request = request.header(*name, *value);
    }
    let response = router.oneshot(request.body(Body::empty()).unwrap()).await;
    response.unwrap().status().as_u16()
}

#[tokio::test]
async fn web_pages_are_kept_out_and_an_open_port_warns() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(log.reopen().unwrap())
        .finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    for (address, listed, host, origin, expected) in [
        (LOOPBACK, "", "", "", 200),
        (LOOPBACK, "", "127.0.0.1:80", "", 200),
        (LOOPBACK, "", "[::1]:80", "", 200),
        (LOOPBACK, "", "LocalHost.", "", 200),
        (LOOPBACK, "", "page.test", "", 403),
        (LOOPBACK, "", "localhost.page.test", "", 403),
        (LOOPBACK, "", "127.0.0.1.page.test", "", 403),
        (LOOPBACK, "", "localhost:80", "http://localhost:80", 200),
        (LOOPBACK, "", "localhost:80", "http://localhost:81", 403),
        (LOOPBACK, "", "localhost:80", "http://page.test", 403),
        (LOOPBACK, "", "localhost:80", "null", 403),
        (LOOPBACK, "Own.test", "own.test:80", "", 200),
        (LOOPBACK, "", "events:80", "", 403),
        (LOOPBACK, LOCAL_NAMES, "events:80", "", 200),
        (EVERYWHERE, "own.test", "events:80", "", 200),
        (EVERYWHERE, "", "my_events:80", "", 200),
        (EVERYWHERE, "", "host.docker.internal:80", "", 200),
        (EVERYWHERE, "", "neighbour.local.", "", 403),
        (EVERYWHERE, "", "events", "http://events", 200),
        (EVERYWHERE, "", "events", "http://other", 403),
        (EVERYWHERE, "", "internal.page.test", "", 403),
        (LOOPBACK, "own.test", "localhost", "https://own.test", 200),
        (EVERYWHERE, "", "page.test", "", 403),
        (EVERYWHERE, "", "page.test", "http://page.test", 403),
        (EVERYWHERE, "own.test", "page.test", "", 403),
    ] {
        let config = TelemetryConfig {
            http_hosts: listed.split_terminator(',').map(str::to_owned).collect(),
            ..Default::default()
        };
        let found = status(
            &config,
            address,
            "/metrics",
            &[("host", host), ("origin", origin)],
        )
        .await;
        assert_eq!(found, expected, "{address} [{listed}] {host} {origin}");
    }
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(
        log.contains("without authentication") && log.contains(EVERYWHERE),
        "{log}"
    );
    assert!(!log.contains(LOOPBACK), "{log}");
}

#[tokio::test]
async fn metrics_need_their_password_and_probes_do_not() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    let config = TelemetryConfig {
        metrics_password_file: Some(file.clone()),
        ..Default::default()
    };
    assert!(
        config
            .validate()
            .unwrap_err()
            .to_string()
            .contains("metrics-password-file")
    );
    std::fs::write(file, "a:b\r\n").unwrap();
    let basic = |login: &str| format!("basic {}", BASE64_STANDARD.encode(login));
    for (path, sent, expected) in [
        ("/healthz", "", 200),
        ("/readyz", "", 503),
        ("/metrics", "", 401),
        ("/metrics", "Bearer a:", 401),
        ("/metrics", "Bearer a:b", 200),
        ("/metrics", &basic("a:b"), 401),
        ("/metrics", &basic("prometheus:a:b"), 200),
    ] {
        let found = status(&config, LOOPBACK, path, &[("authorization", sent)]).await;
        assert_eq!(found, expected, "{path} {sent}");
    }
}

#[tokio::test]
async fn advertised_names_are_accepted() {
    let advertised = [
        "rpc.test:1",
        "inside://kafka.test:2",
        "https://proxy.test/kafka",
    ]
    .map(String::from);
    for (host, expected) in [
        ("rpc.test", 200),
        ("kafka.test:80", 200),
        ("proxy.test", 200),
        ("page.test", 403),
    ] {
        let guard = HttpGuard::new(&TelemetryConfig::default(), EVERYWHERE.parse().unwrap());
        let guard = guard.unwrap().with_advertised_hosts(&advertised);
        let found = status_behind(guard, "/metrics", &[("host", host)]).await;
        assert_eq!(found, expected, "{host}");
    }
}

#[tokio::test]
async fn a_secured_service_gives_other_machines_no_metrics_without_a_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "right").unwrap();
    for (address, has_password, path, host, sent, expected) in [
        (EVERYWHERE, false, "/metrics", "", "", 403),
        (EVERYWHERE, false, "/metrics", "", "Bearer right", 403),
        (EVERYWHERE, false, "/healthz", "any.test", "", 200),
        (LOOPBACK, false, "/metrics", "", "", 200),
        (EVERYWHERE, true, "/metrics", "", "", 401),
        (
            EVERYWHERE,
            true,
            "/metrics",
            "any.test",
            "Bearer right",
            200,
        ),
        (
            EVERYWHERE,
            true,
            "/metrics",
            "any.test",
            "Bearer wrong",
            403,
        ),
    ] {
        let config = TelemetryConfig {
            metrics_password_file: has_password.then(|| file.path().to_owned()),
            ..Default::default()
        };
        let guard = HttpGuard::new(&config, address.parse().unwrap()).unwrap();
        let headers = [("host", host), ("authorization", sent)];
        let found = status_behind(guard.closing_metrics_if(true), path, &headers).await;
        assert_eq!(found, expected, "{address} {has_password} {path} {sent}");
    }
}

#[test]
fn a_list_of_hosts_takes_no_urls_or_patterns() {
    for host in ["", "https://a.test", "*.test", "a.test,b.test"] {
        assert!(check_hosts("hosts", &[host.to_owned()]).is_err(), "{host}");
    }
    assert_eq!(check_hosts("hosts", &["a.test".to_owned()]), Ok(()));
}
