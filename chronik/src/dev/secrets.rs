//! The CA, certificates and passwords of a secured local cluster, and the settings that turn its security on.
//!
//! Invariant: a start keeps the CA and the passwords, and each certificate until shortly before it expires.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use chronik_commands::private_file;
use chronik_security::secret::Secret;
use chronik_tls::{
    CertificateSpec, CertificateUsage, CertificateValidity, ServiceRole, X509Certificate,
    client_config,
};
use serde_json::json;

use super::addresses::GatewayAddresses;
use super::process::ProcessRole;
use super::service_config::{LISTENER, LocalService, listener_name};
use crate::certs::folder::{CA_DAYS, CA_FILE_STEM, CertFolder, CertKeyPaths};

pub const ADMIN: &str = "admin";
pub const ADMIN_PASSWORD_FILE: &str = "admin.password";

const METRICS_PASSWORD_FILE: &str = "metrics.password";
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];
const RENEW_DAYS_BEFORE_END: i64 = 30;

pub struct LocalClusterSecrets {
    pub admin_password: Secret,
    pub metrics_password: Secret,
    data_dir: PathBuf,
    certs: CertFolder,
    /// The advertised hosts, and that on which the listeners are. The certificates name them besides `HOSTS`.
    hosts: Vec<String>,
    listener_count: usize,
    /// The password is new, but the cluster is not and may have another one.
    resets_admin: bool,
}

impl LocalClusterSecrets {
    /// Reads the CA and the passwords, and makes those that are missing.
    pub fn load_or_generate(data_dir: &Path, addresses: &GatewayAddresses) -> anyhow::Result<Self> {
        ensure!(
            data_dir
                .to_str()
                .is_some_and(|path| !path.contains(char::is_control)),
            "clients' files cannot name the folder {data_dir:?}; use another --data-dir"
        );
        let certs = CertFolder(data_dir.join("certs"));
        if certs.paths(CA_FILE_STEM).existing_file().is_none() {
            certs.create_ca(CA_DAYS)?;
        }
        certs.load_ca().with_context(|| {
            format!(
                "cannot use the CA (delete {} to get a new one)",
                certs.0.display()
            )
        })?;
        ensure_private_folder(&data_dir.join("logs"))?;
        let admin_file = data_dir.join(ADMIN_PASSWORD_FILE);
        let resets_admin = !admin_file.exists() && data_dir.join("controller-1").exists();
        let hosts = addresses
            .advertised_hosts()
            .into_iter()
            .chain([addresses.local_connect_host()]);
        Ok(Self {
            admin_password: read_or_generate_password(&admin_file)?,
            metrics_password: read_or_generate_password(&data_dir.join(METRICS_PASSWORD_FILE))?,
            data_dir: data_dir.to_owned(),
            certs,
            hosts: hosts
                .map(|host| host.trim_matches(['[', ']']).to_owned())
                .collect(),
            listener_count: addresses.advertised_hosts().len(),
            resets_admin,
        })
    }

    pub fn ca_file(&self) -> PathBuf {
        self.certs.paths(CA_FILE_STEM).cert_file
    }

    pub fn metrics_password_file(&self) -> PathBuf {
        self.data_dir.join(METRICS_PASSWORD_FILE)
    }

    /// Gives a service its certificates and a private folder, and adds the settings to its configuration.
    pub fn secure_service(&self, service: &mut LocalService) -> anyhow::Result<()> {
        ensure_private_folder(&self.data_dir.join(&service.name))?;
        let audit_log = service.log.with_extension("audit.jsonl");
        let mut tables = json!({});
        let role = match service.role {
            ProcessRole::Controller => {
                let file = self.data_dir.join(ADMIN_PASSWORD_FILE);
                tables["security"] = json!({"rest-login": true, "admin-password-file": file, "audit-log": audit_log});
                if self.resets_admin {
                    tables["security"]["reset-admin"] = json!(true);
                }
                ServiceRole::Controller
            }
            ProcessRole::Broker => ServiceRole::Broker,
            ProcessRole::Gateway => {
                tables["security"] = json!({"acls": "enforce", "audit-log": audit_log});
                let mut listener =
                    json!(self.ensure_certificate(LISTENER, CertificateUsage::Server)?);
                listener["protocol"] = json!("SASL_SSL");
                for index in 0..self.listener_count {
                    tables["listener"][listener_name(index)] = listener.clone();
                }
                ServiceRole::Gateway
            }
        };
        let paths = self.ensure_certificate(&service.name, CertificateUsage::Service(role))?;
        service.cert_file = Some(paths.cert_file.clone());
        tables["http-tls"] = json!(paths);
        tables["service-tls"] = json!(paths);
        tables["service-tls"]["ca-file"] = json!(self.ca_file());
        service.toml += &format!("\n{}", toml::to_string(&tables)?);
        Ok(())
    }

    fn ensure_certificate(
        &self,
        name: &str,
        usage: CertificateUsage,
    ) -> anyhow::Result<CertKeyPaths> {
        let (paths, ca) = (self.certs.paths(name), self.certs.load_ca()?);
        let lasts = X509Certificate::load(&paths.cert_file).is_ok_and(|kept| {
            kept.is_signed_by(ca.certificate())
                && self.hosts.iter().all(|host| kept.is_for_host(host))
                && !expires_soon(&kept)
        });
        let has_key = client_config(
            Some(&self.ca_file()),
            Some((&paths.cert_file, &paths.key_file)),
        )
        .is_ok();
        if !(lasts && has_key) {
            let mut hosts = Vec::from(HOSTS);
            for host in &self.hosts {
                if !hosts.contains(&host.as_str()) {
                    hosts.push(host);
                }
            }
            self.certs
                .issue(CertificateSpec::new(name, usage, &hosts), true)?;
        }
        Ok(paths)
    }
}

fn expires_soon(certificate: &X509Certificate) -> bool {
    certificate.not_after < CertificateValidity::for_days(RENEW_DAYS_BEFORE_END).not_after
}

fn read_or_generate_password(file: &Path) -> anyhow::Result<Secret> {
    if !file.exists() {
        private_file::write(file, &format!("{}\n", Secret::generate().expose()))?;
    }
    Secret::from_file(file).with_context(|| format!("cannot read {}", file.display()))
}

fn ensure_private_folder(folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder)
        .and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o700)))
        .with_context(|| format!("cannot make {} private", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::super::addresses::AdvertisedAddress;
    use super::*;

    /// What a start leaves of the password, the CA, and the listener's certificate.
    fn start(folder: &Path) -> [Vec<u8>; 3] {
        let secrets =
            LocalClusterSecrets::load_or_generate(folder, &GatewayAddresses::default()).unwrap();
        let paths = secrets
            .ensure_certificate(LISTENER, CertificateUsage::Server)
            .unwrap();
        [
            folder.join(ADMIN_PASSWORD_FILE),
            secrets.ca_file(),
            paths.cert_file,
        ]
        .map(|file| fs::read(file).unwrap())
    }

    #[test]
    fn a_start_renews_only_certificates_that_will_not_work() {
        let folder = tempfile::tempdir().unwrap();
        let certs = CertFolder(folder.path().join("certs"));
        let paths = certs.paths(LISTENER);
        let first = start(folder.path());
        assert_eq!(start(folder.path()), first);

        for days in [-1, 29] {
            let mut order = CertificateSpec::new(LISTENER, CertificateUsage::Server, &HOSTS);
            order.validity = CertificateValidity::for_days(days);
            certs.issue(order, true).unwrap();
            assert_eq!(start(folder.path())[..2], first[..2]);
            assert!(!expires_soon(
                &X509Certificate::load(&paths.cert_file).unwrap()
            ));
        }

        fs::remove_file(&paths.key_file).unwrap();
        start(folder.path());
        assert!(paths.key_file.exists());

        fs::remove_file(certs.paths(CA_FILE_STEM).cert_file).unwrap();
        fs::remove_file(certs.paths(CA_FILE_STEM).key_file).unwrap();
        start(folder.path());
        assert!(
            X509Certificate::load(&paths.cert_file)
                .unwrap()
                .is_signed_by(certs.load_ca().unwrap().certificate())
        );
    }

    #[test]
    fn a_certificate_is_renewed_for_another_advertised_host() {
        let folder = tempfile::tempdir().unwrap();
        start(folder.path());
        for host in ["kafka.example.org", "[fd00::7]"] {
            let addresses = GatewayAddresses {
                advertised: Some(AdvertisedAddress::parse(host).unwrap()),
                ..GatewayAddresses::default()
            };
            let secrets = LocalClusterSecrets::load_or_generate(folder.path(), &addresses).unwrap();
            let paths = secrets
                .ensure_certificate(LISTENER, CertificateUsage::Server)
                .unwrap();
            let certificate = X509Certificate::load(&paths.cert_file).unwrap();
            assert!(certificate.is_for_host(host) && certificate.is_for_host(HOSTS[0]));
        }
    }

    #[test]
    fn an_expired_ca_is_reported_and_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        CertFolder(folder.path().join("certs"))
            .create_ca(-1)
            .unwrap();
        let error = format!(
            "{:#}",
            LocalClusterSecrets::load_or_generate(folder.path(), &GatewayAddresses::default())
                .err()
                .unwrap()
        );
        assert!(
            error.contains("expired") && error.contains("to get a new one"),
            "{error}"
        );
    }
}
