//! The table `[security]` of a controller.

use std::path::PathBuf;

use chronik_security::change::check_user_name;
use chronik_security::secret::Secret;
use chronik_service::config::ConfigError;
use chronik_service::config::address::check_hosts;
use chronik_service::settings;

settings! {
    /// Logins to the REST API, the first administrator, and the audit log.
    pub struct SecuritySettings {
        /// Demand a user with a role for every REST request except the probes.
        rest_login: bool = false;
        /// Further host names under which the REST API may be called, such as that of a load balancer. IP addresses,
        /// `localhost` and advertised names need no entry, nor do local names if the port is not on loopback.
        rest_hosts: Vec<String> = Vec::new();
        /// Name of the first administrator.
        admin_user: String = "admin".to_owned(), name;
        /// File with the first administrator's password, read at the start. It has no effect while that user, or an
        /// administrator created by it, can log in.
        admin_password_file: Option<PathBuf> = None;
        /// At each start, give `admin-user` its role and the file's password again. For use after a lock-out.
        reset_admin: bool = false;
        /// File for the audit log in JSON lines; `-` is standard output.
        audit_log: Option<PathBuf> = None;
    }
}

impl SecuritySettings {
    pub fn admin_password(&self) -> Result<Option<Secret>, ConfigError> {
        let read = |path: &PathBuf| {
            Secret::from_file(path)
                .map_err(|why| format!("security.admin-password-file {}: {why}", path.display()))
        };
        let password = self.admin_password_file.as_ref().map(read).transpose();
        password.map_err(ConfigError::Invalid)
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        check_hosts("security.rest-hosts", &self.rest_hosts)?;
        check_user_name(&self.admin_user).map_err(|why| format!("security.admin-user: {why}"))?;
        if self.admin_user.contains(':') {
            return Err(
                "security.admin-user: a name with a colon cannot log in to REST".to_owned(),
            );
        }
        let password = self.admin_password().map_err(|error| error.to_string())?;
        if password.is_none() && self.reset_admin {
            return Err("security.reset-admin needs security.admin-password-file".to_owned());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_administrator_that_could_not_log_in_prevents_the_start() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        for (user, file, cause) in [
            ("ANONYMOUS", None, "cannot be a user"),
            ("User:admin", None, "colon"),
            ("admin", None, "needs security.admin-password-file"),
            (
                "admin",
                Some(empty.path().to_owned()),
                "the password is empty",
            ),
            (
                "admin",
                Some(empty.path().with_extension("absent")),
                "No such file",
            ),
        ] {
            let settings = SecuritySettings {
                admin_user: user.to_owned(),
                admin_password_file: file,
                reset_admin: true,
                ..SecuritySettings::default()
            };
            let why = settings.validate().unwrap_err();
            assert!(why.contains(cause), "{why}");
        }
    }
}
