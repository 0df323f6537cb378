//! Reads a file of certificate revocation lists (RFC 5280), in PEM or DER. rustls applies them.
//!
//! Invariant: a file of which rustls would ignore a list is refused, and so is a list whose signature would fail every
//! certificate of a trusted CA. A list of another CA never stands in for the missing list of a trusted one.

use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::OID_X509_EXT_ISSUER_DISTRIBUTION_POINT;
use x509_parser::revocation_list::CertificateRevocationList;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use crate::crypto_provider;
use crate::pem::{PemFile, TlsFileError, read_bytes};
use crate::trust::TrustedCas;

pub(crate) type RevocationListDer = CertificateRevocationListDer<'static>;

/// The content of the file at one moment.
#[derive(Clone, PartialEq)]
pub(crate) struct RevocationListFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl RevocationListFile {
    pub(crate) fn read(path: &Path) -> Result<Self, TlsFileError> {
        Ok(Self {
            path: path.to_owned(),
            bytes: read_bytes(path)?,
        })
    }

    /// The CAs of `trust` with the lists of this file.
    pub(crate) fn apply_to(&self, trust: &TrustedCas) -> Result<TrustedCas, TlsFileError> {
        let (lists, mut scopes) = (self.parse_lists()?, Vec::new());
        let cas = trust.certificates.iter();
        let cas = Vec::from_iter(cas.filter_map(|der| Some(parse_x509_certificate(der).ok()?.1)));
        let mut unknown_issuer = None;
        for (number, der) in (1..).zip(&lists) {
            let error = |cause: &str| self.error(format!("revocation list {number} {cause}"));
            let Ok(([], list)) = parse_x509_crl(der) else {
                return Err(error("is damaged, or is no revocation list"));
            };
            let mut issuers = (cas.iter())
                .filter(|ca| ca.subject().as_raw() == list.issuer().as_raw())
                .peekable();
            if issuers.peek().is_none() {
                unknown_issuer.get_or_insert_with(|| (number, list.issuer().to_string()));
            }
            if !issuers.all(|ca| is_signed_by(&list, ca)) {
                return Err(error(
                    "is not signed by the trusted CA of its issuer's name; CAs need different names",
                ));
            }
            let mut extensions = list.extensions().iter();
            let part = extensions.find(|one| one.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT);
            let scope = (
                list.issuer().as_raw().to_vec(),
                part.map(|one| one.value.to_vec()),
            );
            if scopes.contains(&scope) {
                return Err(error("has the CA of an earlier one; keep only the newest"));
            }
            scopes.push(scope);
        }
        // An intermediate CA is only seen in handshakes, and ports with different CAs may share a file. So the list of
        // an unknown CA is no fault in itself.
        let has_list = |name: &[u8]| scopes.iter().any(|(issuer, _)| issuer == name);
        if let Some((number, issuer)) = unknown_issuer
            && let Some(ca) = cas.iter().find(|ca| !has_list(ca.subject().as_raw()))
        {
            return Err(self.error(format!(
                "revocation list {number} is of '{issuer}', which is not in the CA file, and the trusted CA '{}' has \
                 no list; add that CA's list, even if it is empty",
                ca.subject()
            )));
        }
        trust.with_revocation_lists(lists.into()).map_err(|error| {
            self.error(format!(
                "a revocation list cannot be used ({error}); it must be complete and of version 2, \
                 which `openssl ca` writes with a crlnumber file"
            ))
        })
    }

    fn parse_lists(&self) -> Result<Vec<RevocationListDer>, TlsFileError> {
        // DER begins with a sequence, whose length is not followed by text.
        if matches!(
            self.bytes[..],
            [0x30, 0x81..=0x84, ..] | [0x30, _, 0x30, ..]
        ) {
            return Ok(vec![self.bytes.clone().into()]);
        }
        let file = PemFile::new(&self.path, &self.bytes)?;
        let blocks = file.blocks("X509 CRL");
        let lists: Result<Vec<RevocationListDer>, _> = blocks
            .map(|block| RevocationListDer::from_pem_slice(block.as_bytes()))
            .collect();
        match lists {
            Ok(lists) if lists.is_empty() => Err(self.error("the file has no revocation list")),
            Ok(lists) => Ok(lists),
            Err(_) => Err(self.error("a revocation list is damaged or cut off")),
        }
    }

    fn error(&self, cause: impl Into<String>) -> TlsFileError {
        TlsFileError::new(&self.path, cause)
    }
}

fn is_signed_by(list: &CertificateRevocationList<'_>, ca: &X509Certificate<'_>) -> bool {
    let algorithms = crypto_provider().signature_verification_algorithms.all;
    let signed: &[u8] = list.tbs_cert_list.as_ref();
    let key = &ca.public_key().subject_public_key.data;
    algorithms.iter().any(|algorithm| {
        algorithm
            .verify_signature(key, signed, &list.signature_value.data)
            .is_ok()
    })
}
