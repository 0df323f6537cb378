//! Certificates for tests, made by `chronik certs`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::program;
use crate::tools::run_ok;

const DEADLINE: Duration = Duration::from_secs(60);

/// A CA in a folder, which also gets the certificates that it issues.
#[derive(Debug, Clone)]
pub struct Authority {
    pub folder: PathBuf,
}

#[derive(Debug, Clone)]
pub struct CertificateAndKey {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
}

impl Authority {
    pub fn create(folder: impl AsRef<Path>) -> Self {
        let authority = Self {
            folder: folder.as_ref().to_owned(),
        };
        authority.certs(&["ca"]);
        authority
    }

    pub fn ca_file(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    /// For a service on 127.0.0.1.
    pub fn service(&self, role: &str, name: &str) -> CertificateAndKey {
        self.issue("service", name, &["--role", role, "--host", "127.0.0.1"])
    }

    /// Issues `ROLE.crt`, and returns the variables that make services of that role use it.
    pub fn service_environment(&self, role: &str) -> [(String, String); 3] {
        let (pair, prefix) = (self.service(role, role), role.to_uppercase());
        [
            ("CERT", pair.cert_file),
            ("KEY", pair.key_file),
            ("CA", self.ca_file()),
        ]
        .map(|(kind, file)| {
            (
                format!("CHRONIK_{prefix}_SERVICE_TLS__{kind}_FILE"),
                file.display().to_string(),
            )
        })
    }

    pub fn listener(&self, name: &str, host: &str) -> CertificateAndKey {
        self.issue("listener", name, &["--host", host])
    }

    /// With the subject `CN=name`.
    pub fn client(&self, name: &str) -> CertificateAndKey {
        self.issue("client", name, &[])
    }

    /// Runs `chronik certs KIND NAME FLAGS`.
    pub fn issue(&self, kind: &str, name: &str, flags: &[&str]) -> CertificateAndKey {
        self.certs(&[&[kind, name, "--replace"], flags].concat());
        CertificateAndKey {
            cert_file: self.folder.join(format!("{name}.crt")),
            key_file: self.folder.join(format!("{name}.key")),
        }
    }

    fn certs(&self, arguments: &[&str]) {
        let mut command = program("chronik");
        command.arg("certs").args(arguments);
        run_ok(command.arg("--dir").arg(&self.folder), "", DEADLINE);
    }
}

impl CertificateAndKey {
    /// The two settings that name the files.
    pub fn toml(&self) -> String {
        let (cert, key) = (self.cert_file.display(), self.key_file.display());
        format!("cert-file = '{cert}'\nkey-file = '{key}'\n")
    }
}
