//! TLS of one port: its handshakes, and the reloading of its files.
//!
//! Invariant: a file that cannot be used leaves the last good one in use. A reload ends only the connections whose
//! peer is no longer trusted.

pub(super) mod loaded;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::certificate::format_date;
use crate::client::server_name;
use crate::context::loaded::{LoadedTlsConfig, TlsFiles};
use crate::pool::BlockingPollPool;
use crate::read_ahead::ReadAheadSocket;
use crate::trust::{PeerSide, TrustedCas};
use crate::{
    HandshakeError, HandshakeFailureReason, MaybeTlsStream, ServiceRole, TlsFileError, TlsStream,
    X509Certificate,
};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// A port warns of each kind of failed handshake at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);
const LINGER_BYTES_MAX: u64 = 64 * 1024;
/// The type of the record that a TLS client sends first.
const HANDSHAKE_RECORD: u8 = 0x16;

/// Whether clients send a certificate, with the file of the CAs that sign them.
#[derive(Debug, Clone, Default)]
pub enum ClientAuth {
    #[default]
    None,
    Requested(PathBuf),
    Required(PathBuf),
}

#[derive(Debug, Clone, Default)]
pub struct TlsSettings {
    /// Names the port in logs and metrics.
    pub port: String,
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
    pub client_auth: ClientAuth,
    /// Revocation lists for the CAs of `client_auth`.
    pub crl_file: Option<PathBuf>,
    pub alpn: Option<&'static str>,
    /// Advertised hosts. A certificate that lacks one causes a warning.
    pub hosts: Vec<String>,
    /// Between services: the role that the own certificate must have. Clients must have a role too.
    pub role: Option<ServiceRole>,
}

/// The state of a port, for metrics.
#[derive(Debug, Clone, Default)]
pub struct TlsStatus {
    /// When the first certificate of the own chain expires, in seconds since 1970.
    pub not_after: i64,
    /// Likewise for the CA file.
    pub ca_not_after: Option<i64>,
    pub reload_failures: u64,
    /// Why the files on the disk are not in use.
    pub reload_error: Option<TlsFileError>,
    pub handshakes: u64,
    pub handshake_failures: Vec<(HandshakeFailureReason, u64)>,
}

impl TlsStatus {
    pub fn failures(&self, reason: HandshakeFailureReason) -> u64 {
        let found = self
            .handshake_failures
            .iter()
            .find(|(counted, _)| *counted == reason);
        found.map_or(0, |(_, count)| *count)
    }
}

/// All clones share one state. The owner runs [`Self::reload_until_stopped`].
#[derive(Clone)]
pub struct TlsContext(Arc<TlsContextState>);

struct TlsContextState {
    settings: TlsSettings,
    loaded: watch::Sender<Arc<LoadedTlsConfig>>,
    /// Separate, so that a flood of clients does not delay the service's own calls.
    accept_pool: BlockingPollPool,
    connect_pool: BlockingPollPool,
    counts: Mutex<TlsCounters>,
}

#[derive(Default)]
struct TlsCounters {
    reload_failures: u64,
    reload_error: Option<TlsFileError>,
    handshakes: u64,
    /// With the time of the last warning.
    failures: BTreeMap<HandshakeFailureReason, (u64, Option<Instant>)>,
}

/// Waits for the client's first byte, and leaves it in the socket. Fails if the client closes without one.
pub async fn starts_with_tls(socket: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    if socket.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(first == [HANDSHAKE_RECORD])
}

impl TlsContext {
    /// Reads and checks the files. It logs nothing and needs no runtime, so it also serves to check a configuration.
    pub fn load(settings: TlsSettings) -> Result<Self, TlsFileError> {
        let files = TlsFiles::read(&settings);
        let trust = files.apply_revocation_lists(files.parse_trusted_cas()?.as_ref())?;
        let pair = files.parse_key_pair(&settings, trust.as_ref())?;
        Ok(Self(Arc::new(TlsContextState {
            loaded: watch::Sender::new(Arc::new(LoadedTlsConfig::new(&settings, pair, trust))),
            settings,
            accept_pool: BlockingPollPool::for_handshakes(),
            connect_pool: BlockingPollPool::for_handshakes(),
            counts: Mutex::default(),
        })))
    }

    pub fn port_name(&self) -> &str {
        &self.0.settings.port
    }

    /// Why some clients will refuse the certificate. The caller reports them at the start; a reload logs them.
    pub fn warnings(&self) -> Vec<String> {
        self.loaded_config().warnings(&self.0.settings)
    }

    pub fn status(&self) -> TlsStatus {
        let (loaded, counts) = (self.loaded_config(), self.0.counts.lock());
        TlsStatus {
            not_after: loaded.pair.not_after,
            ca_not_after: loaded.trust.as_ref().map(|trust| trust.not_after),
            reload_failures: counts.reload_failures,
            reload_error: counts.reload_error.clone(),
            handshakes: counts.handshakes,
            handshake_failures: counts
                .failures
                .iter()
                .map(|(reason, (count, _))| (*reason, *count))
                .collect(),
        }
    }

    /// Runs the server's handshake, and logs and counts a failure. The caller limits the time.
    pub async fn accept(&self, socket: TcpStream) -> Result<MaybeTlsStream, HandshakeError> {
        let peer = socket.peer_addr().ok();
        // A probe that only connects is not counted as a failure.
        if !starts_with_tls(&socket).await? {
            // No alert: a Kafka client would read it as the size of a huge response.
            return self.record_handshake(peer, Err(HandshakeError::plaintext()));
        }
        let loaded = self.loaded_config();
        let acceptor = TlsAcceptor::from(loaded.server.clone());
        let handshake = async move {
            acceptor
                .accept(ReadAheadSocket::new(socket))
                .into_fallible()
                .await
        };
        // Boxed, so that a silent connection does not hold the memory of a handshake.
        let (accepted, refused) =
            match Box::pin(self.0.accept_pool.drive_future(|| true, handshake)).await {
                Ok(stream) => (TlsStream::new(stream.into()), None),
                Err((error, refused)) => (Err(error.into()), Some(refused.socket)),
            };
        let mut accepted =
            accepted.map(|stream| self.watch_peer_trust(stream, PeerSide::Client, &loaded));
        if self.0.settings.role.is_some() {
            accepted = accepted.and_then(|stream| require_peer_role(stream, None));
        }
        let result = self.record_handshake(peer, accepted);
        if let Some(socket) = refused {
            drain_before_close(socket).await;
        }
        result
    }

    /// Like `accept`, for a port that also serves clients without TLS.
    pub async fn accept_tls_or_plain(
        &self,
        socket: TcpStream,
    ) -> Result<MaybeTlsStream, HandshakeError> {
        if starts_with_tls(&socket).await? {
            self.accept(socket).await
        } else {
            Ok(MaybeTlsStream::Plain(socket))
        }
    }

    /// Runs the handshake with another service, which must have `role`. Otherwise like `accept`.
    pub async fn connect(
        &self,
        host: &str,
        role: ServiceRole,
        socket: TcpStream,
    ) -> Result<MaybeTlsStream, HandshakeError> {
        let (peer, loaded, name) = (
            socket.peer_addr().ok(),
            self.loaded_config(),
            server_name(host),
        );
        let connector = TlsConnector::from(loaded.client.clone());
        let handshake = async move {
            TlsStream::new(
                connector
                    .connect(name?, ReadAheadSocket::new(socket))
                    .await?
                    .into(),
            )
        };
        let connected = self.0.connect_pool.drive_future(|| true, handshake).await;
        let connected =
            connected.map(|stream| self.watch_peer_trust(stream, PeerSide::Server, &loaded));
        self.record_handshake(
            peer,
            connected.and_then(|stream| require_peer_role(stream, Some(role))),
        )
    }

    /// Reloads the files when they have changed and then stayed the same for an interval: half of a CA bundle is a
    /// valid file too.
    pub async fn reload_until_stopped(self, stop: CancellationToken) {
        let (mut seen, mut in_use) = (None, None);
        let mut ticks = tokio::time::interval(RELOAD_INTERVAL);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let context = self.clone();
            let check = tokio::task::spawn_blocking(move || {
                let files = TlsFiles::read(&context.0.settings);
                if seen.as_ref() == Some(&files) && seen != in_use {
                    // Refused files are tried again, because a certificate may become valid later.
                    in_use = context.apply_files(&files).ok().and(seen);
                }
                (Some(files), in_use)
            });
            let Some(Ok(next)) = stop.run_until_cancelled(check).await else {
                return;
            };
            (seen, in_use) = next;
            ticks.reset();
        }
    }

    /// Reloads the files now. Blocks.
    pub fn reload(&self) -> Result<(), TlsFileError> {
        self.apply_files(&TlsFiles::read(&self.0.settings))
    }

    fn apply_files(&self, files: &TlsFiles) -> Result<(), TlsFileError> {
        let (settings, port, old) = (&self.0.settings, self.port_name(), self.loaded_config());
        let mut error = None;
        let trust = files.parse_trusted_cas().unwrap_or_else(|refused| {
            error = Some(refused);
            old.trust.clone()
        });
        let trust = files
            .apply_revocation_lists(trust.as_ref())
            .unwrap_or_else(|refused| {
                error.get_or_insert(refused);
                Some(
                    trust
                        .as_ref()?
                        .with_revocation_lists_of(old.trust.as_ref()?),
                )
            });
        let pair = files
            .parse_key_pair(settings, trust.as_ref())
            .unwrap_or_else(|refused| {
                error.get_or_insert(refused);
                old.pair.clone()
            });
        if !old.has_same_certificates(&pair, trust.as_ref()) {
            let expires = format_date(pair.not_after);
            self.0
                .loaded
                .send_replace(Arc::new(LoadedTlsConfig::new(settings, pair, trust)));
            info!(port, expires, "reloaded the TLS files");
            for warning in self.warnings() {
                warn!(port, warning, "clients may refuse the new certificate");
            }
        }
        let mut counts = self.0.counts.lock();
        if let Some(error) = &error
            && counts.reload_error.as_ref() != Some(error)
        {
            counts.reload_failures += 1;
            warn!(port, %error, "cannot reload a TLS file; the previous one stays in use");
        }
        counts.reload_error.clone_from(&error);
        error.map_or(Ok(()), Err)
    }

    fn loaded_config(&self) -> Arc<LoadedTlsConfig> {
        self.0.loaded.borrow().clone()
    }

    fn watch_peer_trust(
        &self,
        mut stream: TlsStream,
        peer: PeerSide,
        used: &LoadedTlsConfig,
    ) -> MaybeTlsStream {
        let chain: Arc<[_]> = stream.peer_chain().into();
        if let Some(trust) = used.trust.clone().filter(|_| !chain.is_empty()) {
            stream.close_on_distrust(self.clone().wait_until_peer_distrusted(
                chain,
                peer,
                trust,
                UnixTime::now(),
            ));
        }
        stream.into()
    }

    /// The chain is checked as of its handshake: the peer may have renewed it since, without a new connection.
    async fn wait_until_peer_distrusted(
        self,
        chain: Arc<[CertificateDer<'static>]>,
        peer: PeerSide,
        mut trust: TrustedCas,
        at: UnixTime,
    ) {
        let mut reloads = self.0.loaded.subscribe();
        loop {
            let newest = reloads.borrow_and_update().trust.clone();
            if let Some(newest) = newest.filter(|newest| !newest.is_superset_of(&trust)) {
                trust = newest.clone();
                let chain = chain.clone();
                let (pool, verify) = (self.0.connect_pool.clone(), move || {
                    newest.verify_chain(&chain, peer, at).is_ok()
                });
                // A task, because this future is only polled by reads, and must not hold a slot in the pool's queue.
                if !tokio::spawn(async move { pool.run(verify).await })
                    .await
                    .unwrap_or(false)
                {
                    info!(
                        port = self.port_name(),
                        "closed a connection: the peer's CA was removed, or its certificate revoked"
                    );
                    return;
                }
            }
            reloads
                .changed()
                .await
                .expect("this context holds the sender");
        }
    }

    fn record_handshake(
        &self,
        peer: Option<SocketAddr>,
        result: Result<MaybeTlsStream, HandshakeError>,
    ) -> Result<MaybeTlsStream, HandshakeError> {
        let mut counts = self.0.counts.lock();
        let Err(error) = &result else {
            counts.handshakes += 1;
            return result;
        };
        let (count, warned) = counts.failures.entry(error.reason).or_default();
        *count += 1;
        let (port, peer) = (self.port_name(), peer.map(tracing::field::display));
        if warned.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            debug!(port, peer, %error, "a TLS handshake failed");
            return result;
        }
        *warned = Some(Instant::now());
        // A peer that stops closes its connections at any point.
        if error.reason == HandshakeFailureReason::Closed {
            info!(port, peer, %error, "a TLS handshake failed");
        } else {
            warn!(port, peer, %error, "a TLS handshake failed");
        }
        result
    }
}

impl fmt::Debug for TlsContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.settings.fmt(f)
    }
}

/// Closing a socket with unread bytes resets the connection, and the peer may lose the alert that names the cause.
async fn drain_before_close(mut socket: TcpStream) {
    let drain = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket.take(LINGER_BYTES_MAX), &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(LINGER_TIMEOUT, drain).await;
}

/// Requires the peer to have the `required` role, or without one, any role.
fn require_peer_role(
    stream: MaybeTlsStream,
    required: Option<ServiceRole>,
) -> Result<MaybeTlsStream, HandshakeError> {
    let text = match (
        stream.peer_certificate().and_then(X509Certificate::role),
        required,
    ) {
        (Some(role), Some(required)) if role != required => {
            format!(
                "the peer's certificate is that of a {role}, not of a {required}; check the address"
            )
        }
        (Some(_), _) => return Ok(stream),
        (None, _) => format!(
            "the peer's certificate is not that of a service: it needs one URI name \
             chronik://service/ROLE (subject {})",
            stream.peer_certificate().map_or("", |peer| &peer.subject)
        ),
    };
    Err(HandshakeError::new(HandshakeFailureReason::WrongRole, text))
}
