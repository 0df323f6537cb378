//! Kafka's port with TLS: floods before login, new certificates, bad certificates of clients, and old librdkafka.

use std::path::Path;
use std::time::Duration;

use chronik_service::process::raise_open_files_limit;
use chronik_tests::cluster::{Cluster, Options};
use chronik_tests::figures::{memory_mib, report};
use chronik_tests::kcat::Kcat;
use chronik_tests::wait::{holds, wait_for};
use chronik_tests::wire::{RawConnection, RawResponse, request_header};
use chronik_tls::{
    CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity, MaybeTlsStream,
    X509Certificate,
};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};

const DEADLINE: Duration = Duration::from_secs(60);
const GATEWAY: &str = "gateway-1";
const SILENT: usize = 10_000;
/// Defaults of the gateway's limits.
const PENDING_MAX: usize = 1000;
const LOGIN_FRAME_MAX: u32 = 64 * 1024;
const GROWTH_MIB_MAX: f64 = 50.0;

struct TlsConnection(MaybeTlsStream, Runtime);

impl TlsConnection {
    fn open(address: &str, ca_file: &Path) -> anyhow::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let config = chronik_tls::client_config(Some(ca_file), None)?;
        let socket = runtime.block_on(TcpStream::connect(address))?;
        let stream = runtime.block_on(chronik_tls::connect(config.into(), "127.0.0.1", socket))?;
        Ok(Self(stream, runtime))
    }

    fn ask_for_versions(&mut self) -> anyhow::Result<()> {
        let (request, stream) = (request_header(18, 0, 1, false), &mut self.0);
        self.1.block_on(async {
            stream.write_u32(request.len().try_into()?).await?;
            stream.write_all(&request).await?;
            let size = tokio::time::timeout(DEADLINE, stream.read_u32()).await??;
            stream.read_exact(&mut vec![0; size as usize]).await?;
            Ok(())
        })
    }
}

fn wait_for_log(cluster: &Cluster, part: &str) {
    wait_for(part, DEADLINE, || {
        holds(cluster.log(GATEWAY).contains(part), "it is not in the log")
    });
}

/// The gateway has a second listener. Returns its address.
fn with_listener(name: &str, settings: impl FnOnce(&Cluster) -> String) -> (Cluster, String) {
    let options = Options::secure().with_settings(
        "CHRONIK_GATEWAY_",
        &[
            ("LIMITS__LOGIN_TIMEOUT_MS", "600000"),
            ("SECURITY__ACLS", "enforce"),
        ],
    );
    let mut cluster = Cluster::start_with(name, options);
    let address = cluster.add_listener(GATEWAY, "second", &settings(&cluster));
    cluster.restart(GATEWAY);
    (cluster, address)
}

#[test]
fn silent_connections_and_oversized_frames_take_little_memory_and_keep_no_client_out() {
    raise_open_files_limit();
    let (mut cluster, without_tls) =
        with_listener("before-login", |_| "protocol = 'SASL_PLAINTEXT'".to_owned());
    let client = Kcat::of(&cluster, "served", DEADLINE);
    client.write("-p 0", "before\n");
    let pid = cluster.service(GATEWAY).process.pid;
    let before = memory_mib(pid);
    let assert_bounded = |what: &str| {
        let grown = memory_mib(pid) - before;
        report(&format!("{what} take {grown:.0} MiB"));
        assert!(grown < GROWTH_MIB_MAX, "{what} take {grown:.0} MiB");
        let pending = cluster
            .metric(GATEWAY, "chronik_gateway_pending_logins")
            .unwrap();
        assert!(pending <= PENDING_MAX as f64, "{pending}");
        client.write("-p 0", "during\n");
    };
    let mut held = Vec::new();
    for number in 0..SILENT {
        held.push(RawConnection::open(&cluster.kafka()[0]));
        // Waits for the gateway: a full queue of the socket would delay a connection by a second.
        if number % 100 == 0 {
            TlsConnection::open(&cluster.kafka()[0], &cluster.ca_file()).unwrap();
        }
    }
    assert_eq!(held[0].read_response("silence"), RawResponse::Closed);
    assert_bounded("10,000 silent connections");

    held.clear();
    let handshake = [
        request_header(17, 1, 1, false),
        b"\0\x0dSCRAM-SHA-256".to_vec(),
    ]
    .concat();
    for _ in 0..PENDING_MAX {
        for size in [LOGIN_FRAME_MAX + 1, 100 << 20, LOGIN_FRAME_MAX] {
            let mut connection = RawConnection::open(&without_tls);
            connection.send_frame(&handshake);
            assert_ne!(connection.read_response("a handshake"), RawResponse::Closed);
            connection.send(&[&size.to_be_bytes()[..], &[0; 2000]].concat());
            if size > LOGIN_FRAME_MAX {
                assert_eq!(
                    connection.read_response("an oversized frame"),
                    RawResponse::Closed
                );
            } else {
                held.push(connection);
            }
        }
    }
    assert_bounded("2,000 oversized and 1,000 unfinished SASL frames");
    assert_eq!(client.read("-p 0"), "before\nduring\nduring\n");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_new_certificate_ends_no_connection_and_a_bad_pair_is_not_used() {
    let issue = |cluster: &Cluster, name| cluster.authority().listener(name, "127.0.0.1");
    let (mut cluster, address) = with_listener("listener-reload", |cluster| {
        format!("protocol = 'SSL'\n{}", issue(cluster, "second").toml())
    });
    let open = || TlsConnection::open(&address, &cluster.ca_file()).unwrap();
    let mut first = open();
    first.ask_for_versions().unwrap();
    let (next, folder) = (issue(&cluster, "next"), cluster.authority().folder);

    std::fs::copy(&next.cert_file, folder.join("second.crt")).unwrap();
    wait_for_log(&cluster, "the previous one stays in use");
    assert_eq!(open().0.peer_certificate(), first.0.peer_certificate());

    std::fs::copy(&next.key_file, folder.join("second.key")).unwrap();
    let renewed = X509Certificate::load(&next.cert_file).unwrap();
    wait_for("the new certificate", DEADLINE, || {
        holds(
            open().0.peer_certificate() == Some(&renewed),
            "the old one is in use",
        )
    });
    first.ask_for_versions().unwrap();
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn a_client_certificate_names_a_user_or_gets_its_defect_reported() {
    let (mut cluster, address) = with_listener("client-certificates", |cluster| {
        let pair = cluster.authority().listener("second", "127.0.0.1").toml();
        let ca_file = cluster.ca_file().display().to_string();
        format!("protocol = 'SSL'\n{pair}client-auth = 'required'\nclient-ca-file = '{ca_file}'")
    });
    cluster.rest().create_topic("orders", 1, 1, json!({}));
    cluster.add_acl("--user CN=billing --producer --topic orders");
    let own = CertificateAuthority::load(
        &cluster.ca_file(),
        &cluster.authority().folder.join("ca.key"),
    )
    .unwrap();
    let foreign =
        CertificateAuthority::create("foreign", CertificateValidity::for_days(1)).unwrap();
    let write = |authority: &CertificateAuthority, name, days| {
        let order = CertificateSpec {
            validity: CertificateValidity::for_days(days),
            ..CertificateSpec::new(name, CertificateUsage::Client, &[])
        };
        let (issued, file) = (authority.issue(&order).unwrap(), cluster.file("client.pem"));
        std::fs::write(&file, issued.cert_pem + &issued.key_pem).unwrap();
        let options = format!(
            "-Xsecurity.protocol=SSL -Xssl.ca.location={} -Xssl.certificate.location={file} -Xssl.key.location={file}",
            cluster.ca_file().display(),
            file = file.display(),
        );
        Kcat::at(&address, "orders", DEADLINE).try_write(&options, "one\n")
    };
    let allowed = write(&own, "billing", 1);
    assert!(allowed.success, "{}", allowed.stderr);
    for (refused, expected) in [
        (write(&own, "reader", 1), "authorization failed"),
        (write(&own, "billing", -1), "certificate expired"),
        (write(&foreign, "billing", 1), "unknown ca"),
    ] {
        assert!(
            !refused.success && refused.stderr.contains(expected),
            "{expected}: {}",
            refused.stderr
        );
    }
    wait_for_log(&cluster, "expired on");
    wait_for_log(&cluster, "unknown CA");
    cluster.assert_no_panic();
    cluster.stop();
}

#[test]
fn kcat_reaches_three_brokers_at_one_port_and_checks_the_host() {
    let mut cluster = Cluster::start_with(
        "one-tls-port",
        Options {
            brokers: 3,
            ..Options::secure()
        },
    );
    let addresses = [("by-address", "127.0.0.1"), ("by-name", "localhost")].map(|(name, host)| {
        let pair = cluster.authority().listener(name, host).toml();
        let address =
            cluster.add_one_port_listener(GATEWAY, name, &format!("protocol = 'SASL_SSL'\n{pair}"));
        let advertised = address.replace("127.0.0.1", host);
        if advertised != address {
            cluster.edit_config(GATEWAY, |text| text.replace(&address, &advertised));
        }
        (name, advertised)
    });
    cluster.restart(GATEWAY);
    for (topic, address) in addresses {
        let spread = json!({"name": topic, "assignments": [[1], [2], [3]], "timeout_ms": 60_000});
        cluster.rest().create_topic_in_the_end(&spread, DEADLINE);
        cluster.wait_until_spread();
        let client = Kcat::at(&address, topic, DEADLINE).as_user(cluster.login());
        // `localhost` may have a second address, at which the first attempt fails.
        let options = "-E -Xssl.endpoint.identification.algorithm=https";
        for partition in 0..3 {
            client.write(&format!("{options} -p {partition}"), "one\n");
        }
        assert_eq!(client.read(options), "one\n".repeat(3));
    }
    cluster.assert_no_panic();
    cluster.stop();
}
