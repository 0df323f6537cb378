//! TLS for every port and connection: PEM files, reloading, handshakes, certificates.
//!
//! Invariant: no session is resumed, so every connection proves its certificate against the CAs of that moment.

mod authority;
mod certificate;
mod subject;

mod pair;
mod pem;
mod trust;

mod client;
mod context;
mod failure;
mod pinned;
mod pool;
mod read_ahead;
mod stream;

#[cfg(test)]
mod files_test;
#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod handshake_test;
#[cfg(test)]
mod reload_test;
#[cfg(test)]
mod revocation_test;
#[cfg(test)]
mod testing;

use std::sync::Arc;

pub use authority::{
    CertificateAuthority, CertificateIssueError, CertificateSpec, CertificateUsage,
    CertificateValidity, IssuedCertificate,
};
pub use certificate::{ServiceRole, X509Certificate};
pub use client::{
    PemSource, client_config, client_config_from_sources, client_config_without_roots, connect,
};
pub use context::{ClientAuth, TlsContext, TlsSettings, TlsStatus, starts_with_tls};
pub use failure::{HandshakeError, HandshakeFailureReason, explain_tls_error};
pub use pem::TlsFileError;
pub use pinned::client_config_pinning_server_certificate;
pub use pool::BlockingPollPool;
pub use rustls::ClientConfig;
pub use stream::{MaybeTlsStream, TlsStream};

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but the S3 client uses it too"
)]
fn crypto_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
