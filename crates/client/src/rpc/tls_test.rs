//! Services with certificates: rights by role, the three modes, and the end of trust.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::Path;

use chronik_proto::codec::Codec;
use chronik_service::accepting::EVICTABLE_CONNECTIONS_MAX;
use chronik_service::tls::ServiceTlsMode::{self, Accept, Dial, Require};
use chronik_service::tls::{AdvertisedEndpoints, HttpTlsConfig, ProcessTls, ServiceTlsConfig};
use chronik_tls::ServiceRole::{Broker, Controller, Gateway};
use chronik_tls::{
    CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity,
    HandshakeFailureReason, TlsContext,
};
use futures::stream;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::{Code, Status, Streaming};

use super::rights::RIGHTS;
use super::*;

const DEADLINE: Duration = Duration::from_secs(60);
const WATCH: &str = "Watch/WatchImage";

fn authority() -> CertificateAuthority {
    CertificateAuthority::create("Test CA", CertificateValidity::for_days(1)).unwrap()
}

fn write_pair(file: &Path, ca: &CertificateAuthority, usage: CertificateUsage) {
    let issued = ca
        .issue(&CertificateSpec::new("test", usage, &["localhost"]))
        .unwrap();
    std::fs::write(file, issued.cert_pem + &issued.key_pem).unwrap();
}

/// A service whose certificate names only `localhost`.
struct Process {
    folder: tempfile::TempDir,
    cluster: OwnCluster,
}

impl Process {
    fn new(
        ca: &CertificateAuthority,
        role: ServiceRole,
        mode: impl Into<Option<ServiceTlsMode>>,
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let (pair, ca_file) = (folder.path().join("pair.pem"), folder.path().join("ca.crt"));
        write_pair(&pair, ca, CertificateUsage::Service(role));
        std::fs::write(&ca_file, ca.cert_pem()).unwrap();
        let config = mode.into().map(|mode| ServiceTlsConfig {
            cert_file: Some(pair.clone()),
            key_file: Some(pair),
            ca_file: Some(ca_file),
            crl_file: None,
            mode: Some(mode),
        });
        let tls = ProcessTls::load(
            role,
            &config.unwrap_or_default(),
            &HttpTlsConfig::default(),
            AdvertisedEndpoints::default(),
        );
        Self {
            folder,
            cluster: OwnCluster::default().with_tls(tls.unwrap()),
        }
    }

    fn context(&self) -> &TlsContext {
        &self.cluster.tls().service.as_ref().unwrap().context
    }

    /// Gets a new certificate from `ca`, and trusts only that CA.
    fn renew(&self, ca: &CertificateAuthority, role: ServiceRole) {
        write_pair(
            &self.folder.path().join("pair.pem"),
            ca,
            CertificateUsage::Service(role),
        );
        std::fs::write(self.folder.path().join("ca.crt"), ca.cert_pem()).unwrap();
        self.context().reload().unwrap();
    }

    /// Responds to every call with the caller's role, and keeps its stream open. Returns the port.
    async fn serve(&self) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let echo = tower::service_fn(|request: Request<Body>| async {
            let role = request
                .extensions()
                .get()
                .copied()
                .map_or("none", ServiceRole::name);
            Ok::<_, Infallible>(
                Response::builder()
                    .header("role", role)
                    .body(request.into_body())
                    .unwrap(),
            )
        });
        tokio::spawn(
            server(&self.cluster).serve_with_incoming(echo, incoming(listener, &self.cluster)),
        );
        port
    }

    /// To an IP address, with the name for the certificate.
    fn channel_to(&self, host: &str, port: u16, role: ServiceRole) -> ServiceChannel {
        let target = DialTarget {
            endpoint: endpoint(&format!("127.0.0.1:{port}")).unwrap(),
            name: format!("{host}:{port}"),
            role,
            connect_timeout: DEADLINE,
        };
        ServiceChannel::lazy(target, self.cluster.clone(), None)
    }

    fn channel(&self, port: u16) -> ServiceChannel {
        self.channel_to("localhost", port, Controller)
    }
}

/// Sends only headers. Returns the role that the server saw, and the open stream.
async fn call(channel: &ServiceChannel, method: &str) -> Result<(String, Streaming<()>), Status> {
    let path = format!("/chronik.v1.{method}").parse().unwrap();
    let request = tonic::Request::new(stream::pending());
    let mut client = Grpc::new(channel.clone());
    let codec = Codec::<chronik_proto::v1::DescribeSettingsRequest, ()>::default();
    let (headers, responses, _) = timeout(DEADLINE, client.streaming(request, path, codec))
        .await
        .unwrap()?
        .into_parts();
    Ok((
        headers.get("role").unwrap().to_str().unwrap().to_owned(),
        responses,
    ))
}

/// `Service/Method` of all contracts.
fn methods() -> BTreeSet<String> {
    let mut methods = BTreeSet::new();
    for file in Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../proto/chronik")
        .read_dir()
        .unwrap()
    {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let mut service = "";
        for line in text.lines() {
            let mut words = line.trim().split([' ', '(']);
            match (words.next(), words.next()) {
                (Some("service"), Some(name)) => service = name,
                (Some("rpc"), Some(name)) => assert!(methods.insert(format!("{service}/{name}"))),
                _ => {}
            }
        }
    }
    methods
}

#[test]
fn the_table_of_rights_has_each_method_once() {
    let mut unlisted = methods();
    for (service, methods, _) in RIGHTS {
        for method in *methods {
            assert!(
                unlisted.remove(&format!("{service}/{method}")),
                "{service}/{method} is unknown, or listed twice"
            );
        }
    }
    assert_eq!(unlisted, BTreeSet::new(), "add them to rights.rs");
}

#[tokio::test]
async fn a_role_is_refused_the_methods_of_other_roles_on_their_headers() {
    let ca = authority();
    let server = Process::new(&ca, Controller, Require);
    let (port, mut refused) = (server.serve().await, 0);
    for (role, forbidden) in [
        (
            Gateway,
            "ControllerRaft/ Peers/ Segments/ Holdings/ Decisions/ TierAdmin/ SecurityAdmin/",
        ),
        (
            Gateway,
            "Sessions/RegisterBroker Sessions/BrokerHeartbeat Sessions/ReportPartitions",
        ),
        (
            Broker,
            "ControllerRaft/ Admin/ Security Decisions/ Sessions/RegisterGateway Data/Fetch Data/DeleteRecords",
        ),
        (
            Controller,
            "Data/Produce Data/Fetch Data/DeleteRecords Peers/ Segments/",
        ),
    ] {
        let channel = Process::new(&ca, role, Require).channel(port);
        assert_eq!(call(&channel, WATCH).await.unwrap().0, role.name());
        for method in methods()
            .iter()
            .filter(|method| forbidden.split(' ').any(|start| method.starts_with(start)))
            // For dead letters. The controllers check which topics a broker creates.
            .filter(|method| (role, method.as_str()) != (Broker, "Admin/CreateTopics"))
        {
            let status = call(&channel, method).await.unwrap_err();
            assert_eq!(
                status.code(),
                Code::PermissionDenied,
                "{role} {method}: {status}"
            );
            refused += 1;
        }
        for unlisted in [
            "Watch/Later",
            "Watch/WatchImage/../../chronik.v1.Peers/Exchange",
            "Watch",
        ] {
            assert_eq!(
                call(&channel, unlisted).await.unwrap_err().code(),
                Code::Unimplemented
            );
        }
    }
    assert!(refused > 50, "only {refused}");
    assert_eq!(server.cluster.tls().refused_calls.get(), refused);
}

#[tokio::test]
async fn each_mode_works_with_the_one_before_and_after_it() {
    const PLAIN: Option<&str> = Some("none");
    const TLS: Option<&str> = Some("gateway");
    let (ca, modes) = (authority(), [None, Some(Accept), Some(Dial), Some(Require)]);
    let by_server = [
        [PLAIN, PLAIN, None, None],
        [PLAIN, PLAIN, TLS, TLS],
        [PLAIN, PLAIN, TLS, TLS],
        [None, None, TLS, TLS],
    ];
    for (server, by_caller) in modes.into_iter().zip(by_server) {
        let port = Process::new(&ca, Controller, server).serve().await;
        for (caller, expected) in modes.into_iter().zip(by_caller) {
            let response = call(&Process::new(&ca, Gateway, caller).channel(port), WATCH).await;
            let role = response.as_ref().ok().map(|(role, _)| role.as_str());
            assert_eq!(role, expected, "{caller:?} calls {server:?}: {response:?}");
        }
    }
}

#[tokio::test]
async fn a_caller_checks_the_role_host_and_ca_of_the_server() {
    let (ca, other) = (authority(), authority());
    let gateway = Process::new(&ca, Gateway, Require);
    for (ca, role, host, cause) in [
        (
            &ca,
            Gateway,
            "localhost",
            "that of a gateway, not of a controller",
        ),
        (&ca, Controller, "127.0.0.1", "not for the host 127.0.0.1"),
        (&other, Controller, "localhost", "unknown CA"),
    ] {
        let port = Process::new(ca, role, Require).serve().await;
        let status = call(&gateway.channel_to(host, port, Controller), WATCH)
            .await
            .unwrap_err();
        assert!(
            status.code() == Code::Unavailable && status.message().contains(cause),
            "{status}"
        );
    }
}

#[tokio::test]
async fn the_certificate_of_a_client_is_not_that_of_a_service() {
    let ca = authority();
    let server = Process::new(&ca, Controller, Require);
    let (pair, ca_file) = (
        server.folder.path().join("client.pem"),
        server.folder.path().join("ca.crt"),
    );
    write_pair(&pair, &ca, CertificateUsage::Client);
    let config = chronik_tls::client_config(Some(&ca_file), Some((&pair, &pair))).unwrap();
    let socket = TcpStream::connect(("127.0.0.1", server.serve().await))
        .await
        .unwrap();
    let mut stream = chronik_tls::connect(config.into(), "localhost", socket)
        .await
        .unwrap();
    assert!(timeout(DEADLINE, stream.read_u8()).await.unwrap().is_err());
    assert_eq!(
        server
            .context()
            .status()
            .failures(HandshakeFailureReason::WrongRole),
        1
    );
}

#[tokio::test]
async fn a_stream_outlasts_a_renewal_and_ends_when_either_side_removes_the_ca() {
    let (ca, next) = (authority(), authority());
    for order in [[0, 1], [1, 0]] {
        let roles = [Controller, Broker];
        let processes = roles.map(|role| Process::new(&ca, role, Require));
        let renew = |index: usize, ca| processes[index].renew(ca, roles[index]);
        let channel = processes[1].channel(processes[0].serve().await);
        let (_, mut open) = call(&channel, WATCH).await.unwrap();
        renew(0, &ca);
        renew(1, &ca);
        call(&channel, WATCH).await.unwrap();
        assert_eq!(processes[0].context().status().handshakes, 1);

        renew(order[0], &next);
        assert!(timeout(DEADLINE, open.message()).await.unwrap().is_err());
        assert!(call(&channel, WATCH).await.is_err());
        renew(order[1], &next);
        let reconnected = async { while call(&channel, WATCH).await.is_err() {} };
        assert!(timeout(DEADLINE, reconnected).await.is_ok());
    }
}

#[tokio::test]
async fn silent_connections_make_room_for_a_service() {
    chronik_service::process::raise_open_files_limit();
    let ca = authority();
    let (port, mut silent) = (
        Process::new(&ca, Controller, Require).serve().await,
        Vec::new(),
    );
    for _ in 0..=EVICTABLE_CONNECTIONS_MAX {
        silent.push(TcpStream::connect(("127.0.0.1", port)).await.unwrap());
    }
    assert!(
        call(&Process::new(&ca, Broker, Require).channel(port), WATCH)
            .await
            .is_ok()
    );
    assert!(
        timeout(DEADLINE, silent[0].read_u8())
            .await
            .unwrap()
            .is_err()
    );
}

/// A handshake that stands still can keep its turn on the threads that all channels share.
#[tokio::test]
async fn a_handshake_goes_on_when_its_caller_gives_up() {
    let ca = authority();
    let server = Process::new(&ca, Controller, Require);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let channel = Process::new(&ca, Gateway, Require).channel(port);
    let (socket, _) = tokio::select! {
        accepted = listener.accept() => accepted.unwrap(),
        _ = call(&channel, WATCH) => panic!("the call ended before its connection was accepted"),
    };
    let handshake = timeout(DEADLINE, server.context().accept(socket)).await;
    assert!(handshake.unwrap().is_ok());
}
