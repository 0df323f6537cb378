//! Users, ACLs, certificates and audit logs of a cluster that `chronik dev --secure` has started.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

use super::{AGREE_DEADLINE, Cluster};
use crate::agreement::wait_until_spread;
use crate::certificates::Authority;
use crate::login::Login;

impl Cluster {
    /// The user that the harness acts as. `None` in an open cluster.
    pub fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    /// Makes the harness act as this user from now on.
    pub fn log_in(&mut self, login: Login) {
        self.login = Some(login);
    }

    /// Brokers and gateways have no users on their HTTP ports, only the password for metrics.
    pub(super) fn http_login(&self, service: &str) -> Option<Login> {
        let login = self.login()?;
        Some(
            match std::fs::read_to_string(self.data_dir().join("metrics.password")) {
                Ok(password) if !service.starts_with("controller") => {
                    login.with_password(password.trim())
                }
                _ => login.clone(),
            },
        )
    }

    pub fn admin(&self) -> Login {
        let password = std::fs::read_to_string(self.data_dir().join("admin.password"));
        let password = password.expect("the cluster is secured");
        Login::new("admin", &self.ca_file()).with_password(password.trim())
    }

    pub fn authority(&self) -> Authority {
        Authority {
            folder: self.data_dir().join("certs"),
        }
    }

    /// The CA of [`super::Options::service_tls`].
    pub fn service_authority(&self) -> Authority {
        Authority {
            folder: self.file("service-certs"),
        }
    }

    pub(super) fn issue_service_certificates(&mut self) {
        let authority = Authority::create(self.service_authority().folder);
        for role in ["controller", "broker", "gateway"] {
            self.options
                .environment
                .extend(authority.service_environment(role));
        }
    }

    pub fn ca_file(&self) -> PathBuf {
        self.authority().ca_file()
    }

    /// Waits until all running controllers and gateways have every change that was made so far.
    pub fn wait_until_spread(&self) {
        self.wait_until_spread_within(AGREE_DEADLINE);
    }

    pub fn wait_until_spread_within(&self, deadline: Duration) {
        wait_until_spread(
            &self.http_of_running("controller"),
            &self.http_of_running("gateway"),
            deadline,
        );
    }

    /// Writes the settings of a Java client, and returns the file's path.
    pub fn properties_file(&self, login: &Login) -> String {
        let file = self.file(&format!("{}-{}.properties", login.user, login.mechanism));
        std::fs::write(&file, login.properties()).expect("the folder is writable");
        file.display().to_string()
    }

    /// The complete lines that a controller or gateway has written so far.
    pub fn audit_log(&self, service: &str) -> Vec<Value> {
        let file = self.data_dir().join(format!("logs/{service}.audit.jsonl"));
        let bytes = std::fs::read(file).expect("the service has an audit log");
        bytes
            .split_inclusive(|byte| *byte == b'\n')
            .filter(|line| line.ends_with(b"\n"))
            .map(|line| serde_json::from_slice(line).expect("each line is JSON"))
            .collect()
    }
}
