//! TLS for clients: the commands, and services that call a collector or an identity provider.

use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::certificate::parse_host;
use crate::pair::CertifiedKeyPair;
use crate::pem::{PemFile, TlsFileError};
use crate::read_ahead::ReadAheadSocket;
use crate::trust::TrustedCas;
use crate::{HandshakeError, HandshakeFailureReason, MaybeTlsStream, TlsStream, crypto_provider};

/// Where certificates or a key are.
#[derive(Clone, Copy)]
pub enum PemSource<'a> {
    File(&'a Path),
    /// Errors call it by `name`.
    Text {
        name: &'a str,
        text: &'a str,
    },
}

impl PemSource<'_> {
    fn read(self) -> Result<PemFile, TlsFileError> {
        match self {
            Self::File(path) => PemFile::read(path),
            Self::Text { name, text } => PemFile::new(Path::new(name), text.as_bytes()),
        }
    }
}

/// Trusts only the CAs of `ca_file`, or without it those of the system. `pair` names the files of the client's
/// certificate and key. The result suits reqwest's `tls_backend_preconfigured`.
pub fn client_config(
    ca_file: Option<&Path>,
    pair: Option<(&Path, &Path)>,
) -> Result<ClientConfig, TlsFileError> {
    let pair = pair.map(|(cert, key)| (PemSource::File(cert), PemSource::File(key)));
    client_config_from_sources(ca_file.map(PemSource::File), pair)
}

/// Like `client_config`, for certificates and keys that may be in memory.
pub fn client_config_from_sources(
    cas: Option<PemSource<'_>>,
    pair: Option<(PemSource<'_>, PemSource<'_>)>,
) -> Result<ClientConfig, TlsFileError> {
    let roots = match cas {
        Some(cas) => TrustedCas::new(&cas.read()?)?.roots,
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            Arc::new(roots)
        }
    };
    let pair = pair.map(|(cert, key)| CertifiedKeyPair::new(&cert.read()?, &key.read()?));
    Ok(build_client_config(roots, pair.transpose()?.as_ref()))
}

/// Reads no file and trusts no server. reqwest needs a configuration even for `http://`.
pub fn client_config_without_roots() -> ClientConfig {
    build_client_config(Arc::new(RootCertStore::empty()), None)
}

/// Runs the client's handshake. The caller limits the time.
pub async fn connect(
    config: Arc<ClientConfig>,
    host: &str,
    socket: TcpStream,
) -> Result<MaybeTlsStream, HandshakeError> {
    let connected =
        TlsConnector::from(config).connect(server_name(host)?, ReadAheadSocket::new(socket));
    Ok(TlsStream::new(connected.await?.into())?.into())
}

pub(crate) fn build_client_config(
    roots: Arc<RootCertStore>,
    pair: Option<&CertifiedKeyPair>,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .with_root_certificates(roots);
    let mut config = match pair {
        Some(pair) => builder.with_client_cert_resolver(pair.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config
}

/// An IPv6 address may have brackets and an interface.
pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, HandshakeError> {
    parse_host(host).ok_or_else(|| {
        HandshakeError::new(
            HandshakeFailureReason::WrongHost,
            format!("{host:?} is not a host name or an IP address"),
        )
    })
}
