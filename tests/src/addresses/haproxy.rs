//! HAProxy in front of the gateways. It spreads the connections of each listener over all gateways that are ready.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{BROKER_COUNT, DEADLINE, DOMAIN, Layout, Listener};
use crate::certificates::CertificateAndKey;
use crate::cluster::Cluster;
use crate::process::OwnChild;
use crate::tools::{cached, run_ok};
use crate::wait::{holds, wait_for};

const SOCKET: &str = "haproxy.sock";

const DEFAULTS: &str = "
defaults
    mode tcp
    balance roundrobin
    retries 3
    option redispatch 1
    timeout connect 5s
    timeout check 5s
    timeout client 10m
    timeout server 10m

backend ready
    option httpchk GET /readyz
";

pub(super) fn start(cluster: &Cluster, layout: &Layout, pair: &CertificateAndKey) -> OwnChild {
    let read = |file: &Path| std::fs::read(file).expect("`chronik certs` has written it");
    let pem = cluster.file("haproxy.pem");
    let both = [read(&pair.cert_file), read(&pair.key_file)].concat();
    std::fs::write(&pem, both).expect("the folder is writable");

    let socket = cluster.file(SOCKET);
    let mut config = format!(
        "global\n    maxconn 1000\n    nbthread 1\n    stats socket {}\n{DEFAULTS}",
        socket.display()
    );
    for (name, _) in layout.gateways() {
        let http = &cluster.service(&name).http;
        config += &format!("    server {name} {http} check inter 300ms rise 1 fall 1\n");
    }
    for listener in Listener::ALL {
        config += &section(listener, layout, &pem);
    }
    let file = cluster.file("haproxy.cfg");
    std::fs::write(&file, config).expect("the folder is writable");

    let haproxy = |mode: &str| {
        let mut command = Command::new(cached("haproxy/haproxy"));
        command.args([mode, "-f"]).arg(&file);
        command
    };
    run_ok(&mut haproxy("-c"), "", DEADLINE);
    let log = File::create(cluster.file("haproxy.log")).expect("the folder is writable");
    OwnChild::spawn(haproxy("-db").stdin(Stdio::null()).stderr(log))
}

/// Waits until HAProxy sends connections to every gateway.
pub(super) fn wait_for_gateways(cluster: &Cluster, layout: &Layout) {
    let statistics = || -> std::io::Result<String> {
        let mut socket = UnixStream::connect(cluster.file(SOCKET))?;
        socket.write_all(b"show stat\n")?;
        let mut text = String::new();
        socket.read_to_string(&mut text)?;
        Ok(text)
    };
    wait_for("HAProxy to use every gateway", DEADLINE, || {
        let text = statistics().map_err(|error| format!("{error}, see haproxy.log"))?;
        let is_up = |line: &&str| line.starts_with("ready,gateway-") && line.contains(",UP,");
        let count = text.lines().filter(is_up).count();
        holds(
            count == usize::from(layout.gateway_count),
            format!("{count} are up"),
        )
    });
}

fn section(listener: Listener, layout: &Layout, pem: &Path) -> String {
    let port = layout.port(listener);
    // Names are compared with their case, so a client fails if Metadata spells one differently.
    let reject = "\n    tcp-request content reject unless";
    let (more, to_gateway) = match listener {
        Listener::Ports | Listener::PortsTls => (format!("-{}", port + BROKER_COUNT), ""),
        Listener::Names => (
            format!(
                "\n    tcp-request inspect-delay 10s{reject} {{ req.ssl_sni -m end .{DOMAIN} }}"
            ),
            "",
        ),
        Listener::NamesByProxy => (
            format!(" ssl crt {}", pem.display()),
            " send-proxy-v2 proxy-v2-options authority",
        ),
        _ => (String::new(), ""),
    };
    let name = listener.name();
    let mut text = format!("\nlisten {name}\n    bind 127.0.0.1:{port}{more}\n");
    // A server without a port gets the one that the client has connected to.
    for (gateway, host) in layout.gateways() {
        text += &format!("    server {gateway} {host} track ready/{gateway}{to_gateway}\n");
    }
    text
}
