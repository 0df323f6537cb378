//! From the files of a port to what its handshakes use.
//!
//! Invariant: pair, CAs and revocation lists are replaced independently, so a bad file delays no change of another.

use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::certificate::{date, now};
use crate::failure::describe;
use crate::pair::{CA_AS_LEAF, Pair};
use crate::pem::{FileError, PemFile};
use crate::trust::revocation::ListFile;
use crate::trust::{Side, Trust};
use crate::{ClientAuth, TlsSettings, client, provider};

/// The files of a port at one moment. Contents are compared, as times and inodes miss some ways to replace a file.
#[derive(Clone, PartialEq)]
pub(crate) struct Files {
    cert: Result<PemFile, FileError>,
    key: Result<PemFile, FileError>,
    ca: Option<Result<PemFile, FileError>>,
    crl: Option<Result<ListFile, FileError>>,
}

impl Files {
    pub(crate) fn read(settings: &TlsSettings) -> Self {
        Self {
            cert: PemFile::read(&settings.cert_file),
            key: PemFile::read(&settings.key_file),
            crl: settings.crl_file.as_deref().map(ListFile::read),
            ca: match &settings.client_auth {
                ClientAuth::None => None,
                ClientAuth::Requested(file) | ClientAuth::Required(file) => {
                    Some(PemFile::read(file))
                }
            },
        }
    }

    pub(crate) fn trust(&self) -> Result<Option<Trust>, FileError> {
        self.ca.clone().map(|file| Trust::new(&file?)).transpose()
    }

    pub(crate) fn with_lists(&self, trust: Option<&Trust>) -> Result<Option<Trust>, FileError> {
        match (trust, &self.crl) {
            (Some(trust), Some(file)) => file.clone()?.apply_to(trust).map(Some),
            _ => Ok(trust.cloned()),
        }
    }

    /// The pair of a service must pass the checks that other services will make.
    pub(crate) fn pair(
        &self,
        settings: &TlsSettings,
        trust: Option<&Trust>,
    ) -> Result<Pair, FileError> {
        let cert = self.cert.clone()?;
        let pair = Pair::new(&cert, &self.key.clone()?)?;
        let Some((role, trust)) = settings.role.zip(trust) else {
            return Ok(pair);
        };
        for side in [Side::Client, Side::Server] {
            let verified = trust.verify(&pair.certified.cert, side, UnixTime::now());
            verified
                .map_err(|error| cert.error(describe(&error, "the certificate").to_string()))?;
        }
        if pair.leaf.role() != Some(role) {
            return Err(cert.error(format!(
                "the certificate is not that of a {role}: it needs the URI name {} in subjectAltName, \
                 and no other role",
                role.uri()
            )));
        }
        Ok(pair)
    }
}

/// What new connections use, until the next reload.
pub(crate) struct Loaded {
    pub pair: Pair,
    pub trust: Option<Trust>,
    pub server: Arc<ServerConfig>,
    pub client: Arc<ClientConfig>,
}

impl Loaded {
    pub(crate) fn new(settings: &TlsSettings, pair: Pair, trust: Option<Trust>) -> Self {
        let builder = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3");
        let is_required = matches!(settings.client_auth, ClientAuth::Required(_));
        let (builder, roots) = match &trust {
            Some(trust) => (
                builder.with_client_cert_verifier(trust.client_verifier(is_required)),
                trust.roots.clone(),
            ),
            None => (
                builder.with_no_client_auth(),
                Arc::new(RootCertStore::empty()),
            ),
        };
        let mut server = builder.with_cert_resolver(pair.resolver());
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server.alpn_protocols.extend(settings.alpn.map(Vec::from));
        let mut client = client::config(roots, Some(&pair));
        if let Some(trust) = trust.as_ref().filter(|trust| !trust.lists.is_empty()) {
            client
                .dangerous()
                .set_certificate_verifier(trust.server_verifier());
        }
        client.alpn_protocols.extend(settings.alpn.map(Vec::from));
        Self {
            pair,
            trust,
            server: Arc::new(server),
            client: Arc::new(client),
        }
    }

    pub(crate) fn has(&self, pair: &Pair, trust: Option<&Trust>) -> bool {
        let mut both = self.trust.iter().zip(trust);
        self.pair.certified.cert == pair.certified.cert
            && both.all(|(own, other)| {
                own.roots.roots == other.roots.roots
                    && own.not_after == other.not_after
                    && own.lists == other.lists
            })
    }

    /// Defects that only some clients refuse.
    pub(crate) fn warnings(&self, settings: &TlsSettings) -> Vec<String> {
        let (leaf, file) = (&self.pair.leaf, settings.cert_file.display());
        let missing = settings.hosts.iter().filter(|host| !leaf.is_for_host(host));
        let mut warnings: Vec<String> = missing
            .map(|host| {
                format!(
                    "{file}: the certificate is not for the advertised host {host}; add it \
                     to subjectAltName"
                )
            })
            .collect();
        warnings.dedup();
        if self.pair.not_after < now() {
            let end = date(self.pair.not_after);
            warnings.push(format!(
                "{file}: a certificate of the chain expired on {end}"
            ));
        }
        if leaf.is_ca {
            warnings.push(format!("{file}: the certificate {CA_AS_LEAF}"));
        }
        warnings
    }
}
