//! Named listeners: their endpoints, the PROXY protocol, and when they serve no client.
//!
//! Invariant: the gateway's first listener is open, and its second one is named `outside`.

mod sasl_test;
mod settings_test;
pub mod tls_test;
mod tokens_test;

use chronik_types::listener::SecurityProtocol;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use chronik_gateway_core::config::{AclMode, ListenerConfig};

const OUTSIDE: usize = 1;

fn with_protocol(protocol: SecurityProtocol) -> ListenerConfig {
    ListenerConfig {
        protocol: Some(protocol),
        ..ListenerConfig::default()
    }
}

fn add_outside(config: &mut Config, listener: ListenerConfig) {
    config.listeners.push("outside://127.0.0.1:0".to_owned());
    config.listener.insert("outside".to_owned(), listener);
    config.security.acls = Some(AclMode::Off);
    config.security.audit_log = Some(config.data_dir.join("audit.jsonl"));
    config.limits.login_timeout_ms = 600_000;
}

impl Cluster {
    pub(super) async fn with_outside(
        listener: ListenerConfig,
        change: impl FnOnce(&mut Config),
    ) -> Self {
        Self::start_with(1, |config| {
            add_outside(config, listener);
            change(config);
        })
        .await
    }

    /// Waits until the gateway has the controller's present image.
    async fn until_image_arrives(&self) {
        let revision = self.controller.image.borrow().revision;
        self.gateway
            .until_metric("image_revision", |value| value >= revision as f64)
            .await;
    }

    /// Stops the gateway, and returns some fields of each login at `outside`.
    async fn audited_logins(self, fields: &[&str]) -> Vec<String> {
        self.gateway.shut_down().await;
        let text = std::fs::read_to_string(self.folder.path().join("audit.jsonl")).unwrap();
        let lines = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        let logins =
            lines.filter(|line| line["action"] == "login" && line["listener"] == "outside");
        logins
            .map(|line| {
                fields
                    .iter()
                    .filter_map(|field| line[field].as_str())
                    .collect::<Vec<_>>()
                    .join(" ")
            })
            .collect()
    }
}

/// Reads the HTTP port of a gateway.
pub trait GatewayPages {
    async fn page(&self, path: &str) -> String;
    async fn until_metric(&self, name: &str, holds: impl Fn(f64) -> bool);
    async fn until_cut(&self, reason: &str);
}

impl GatewayPages for RunningGateway {
    async fn page(&self, path: &str) -> String {
        let mut stream = TcpStream::connect(self.http_address).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).await.unwrap();
        page
    }

    async fn until_metric(&self, name: &str, holds: impl Fn(f64) -> bool) {
        let name = format!("chronik_gateway_{name} ");
        until(&name, async || {
            let page = self.page("/metrics").await;
            page.lines()
                .filter_map(|line| line.strip_prefix(&name)?.parse().ok())
                .any(&holds)
        })
        .await;
    }

    async fn until_cut(&self, reason: &str) {
        let name = format!("connections_cut_total{{listener=\"outside\",reason=\"{reason}\"}}");
        self.until_metric(&name, |count| count > 0.0).await;
    }
}

/// False if the gateway closes the connection instead of responding.
async fn is_served(client: &mut KafkaClient) -> bool {
    let request = client.encode(&all_topics(), 1);
    client.send_raw(&request).await;
    client.frame().await.is_some()
}

#[tokio::test]
async fn without_an_entry_a_gateway_names_only_the_own_address_of_the_listener() {
    let cluster = Cluster::with_outside(with_protocol(SecurityProtocol::Plaintext), |config| {
        config.advertised_listeners = vec!["inner:1".to_owned(), "outside://outer:2".to_owned()];
        config.broker_addresses.clear();
    })
    .await;
    cluster.controller.change_image(|image| {
        let mut other = image.gateways["gateway-1"].clone();
        other.gateway_id = "another".to_owned();
        for endpoint in &mut other.endpoints {
            endpoint.host = "another".to_owned();
        }
        image.gateways.insert("another".to_owned(), other);
    });
    cluster.until_image_arrives().await;
    for (listener, host, port) in [(0, "inner", 1), (OUTSIDE, "outer", 2)] {
        let mut client = cluster.client(listener).await;
        let brokers = client.call(&all_topics(), 1).await.brokers;
        let nodes = brokers
            .iter()
            .map(|node| (node.node_id, node.host.as_str(), node.port));
        assert_eq!(Vec::from_iter(nodes), [(1, host, port)]);
        let group = message!(k::FindCoordinatorRequest { key: "g".into() });
        let coordinator = client.call(&group, 1).await;
        assert_eq!((coordinator.host.as_str(), coordinator.port), (host, port));
    }
}

fn proxy_header(client: &str) -> Vec<u8> {
    use ppp::v2::{Builder, Command, Protocol, Version};
    let client = SocketAddr::new(client.parse().unwrap(), 1);
    Builder::with_addresses(
        Version::Two | Command::Proxy,
        Protocol::Stream,
        (client, client),
    )
    .build()
    .unwrap()
}

#[tokio::test]
async fn only_a_listed_proxy_names_the_host_and_it_must() {
    let hosts = ["192.0.2.7", "192.0.2.8", "2001:db8:0:0:0:0:0:1"];
    for (proxies, expected) in [("127.0.0.0/8", &hosts[..]), ("192.0.2.1", &[])] {
        let mut listener = with_protocol(SecurityProtocol::Plaintext);
        listener.proxy_protocol_from = vec![proxies.to_owned()];
        let cluster = Cluster::with_outside(listener, |_| {}).await;
        assert!(!is_served(&mut cluster.client(OUTSIDE).await).await);
        cluster.gateway.until_cut("proxy").await;
        for host in ["192.0.2.7", "::ffff:192.0.2.8", "2001:db8::1"] {
            let mut client = cluster.client(OUTSIDE).await;
            client.send_raw(&proxy_header(host)).await;
            assert_eq!(is_served(&mut client).await, !expected.is_empty());
        }
        assert_eq!(cluster.audited_logins(&["host"]).await, expected);
    }
}

#[tokio::test]
async fn without_an_image_a_client_is_neither_allowed_nor_denied() {
    let silent_controller = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (protocol, acls) in [
        (SecurityProtocol::SaslPlaintext, AclMode::Off),
        (SecurityProtocol::Plaintext, AclMode::Enforce),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut config = config(silent_controller.local_addr().unwrap(), &folder, 1);
        add_outside(&mut config, with_protocol(protocol));
        config.security.acls = Some(acls);
        config.security.allow_everyone_if_no_acl_found = true;
        config.limits.login_timeout_ms = 100;
        let gateway = chronik_gateway::start(config).await.unwrap();
        assert!(
            !is_served(&mut KafkaClient::connect(gateway.kafka_addresses[OUTSIDE]).await).await
        );
        gateway.until_cut("no_image").await;
    }
}

#[tokio::test]
async fn an_image_that_is_too_old_serves_no_client() {
    let limit_age = |config: &mut Config| config.security.image_max_age_ms = 3000;
    let cluster =
        Cluster::with_outside(with_protocol(SecurityProtocol::Plaintext), limit_age).await;
    let mut client = cluster.client(OUTSIDE).await;
    assert!(is_served(&mut client).await);
    drop(cluster.controller);
    assert_eq!(client.frame().await, None);
    cluster.gateway.until_cut("no_image").await;
    cluster
        .gateway
        .until_metric("image_age_seconds", |age| age >= 3.0)
        .await;
    assert!(
        cluster
            .gateway
            .page("/readyz")
            .await
            .contains("image-max-age-ms")
    );
    cluster.gateway.shut_down().await;

    let silent_controller = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut config = config(silent_controller.local_addr().unwrap(), &cluster.folder, 1);
    limit_age(&mut config);
    config.limits.login_timeout_ms = 100;
    let restarted = chronik_gateway::start(config).await.unwrap();
    assert!(!is_served(&mut KafkaClient::connect(restarted.kafka_addresses[0]).await).await);
}

#[tokio::test]
async fn lost_lines_of_the_audit_log_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let (before, after) = (folder.path().join("logs"), folder.path().join("moved"));
    std::fs::create_dir(&before).unwrap();
    let cluster = Cluster::start_with(1, |config| {
        config.security.audit_log = Some(before.join("audit"))
    })
    .await;
    std::fs::rename(before, after).unwrap();
    assert!(is_served(&mut cluster.client(0).await).await);
    cluster
        .gateway
        .until_metric("audit_lines_lost_total", |count| count > 0.0)
        .await;
}
