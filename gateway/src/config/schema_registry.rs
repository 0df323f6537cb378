//! Where the record routes find schemas.

use std::path::PathBuf;

use chronik_schemas::Client;
use chronik_security::secret::Secret;
use chronik_service::settings;

settings! {
    /// A registry with Confluent's API, with which the console and the commands decode records.
    pub struct SchemaRegistryConfig {
        /// URL of the registry, such as `https://registry:8081`. Not set: records show only their schema id.
        url: Option<String> = None;
        /// Name for the registry's login (HTTP Basic).
        user: Option<String> = None;
        /// File with that user's password. It is read at the start.
        password_file: Option<PathBuf> = None;
        /// PEM file with the CAs that the registry's certificate is checked against. Not set: those of the system.
        ca_file: Option<PathBuf> = None;
    }
}

impl SchemaRegistryConfig {
    /// Reads the files, but does not connect. `None`: no registry is configured.
    pub(crate) fn client(&self) -> Result<Option<Client>, String> {
        let login = match (&self.user, &self.password_file) {
            (Some(user), Some(file)) => {
                let password = Secret::from_file(file).map_err(|error| {
                    format!("schema-registry.password-file {}: {error}", file.display())
                })?;
                Some((user.clone(), password))
            }
            (None, None) => None,
            _ => {
                return Err(
                    "schema-registry needs both user and password-file, or neither".to_owned(),
                );
            }
        };
        match self.url.as_deref().filter(|url| !url.is_empty()) {
            Some(url) => Client::new(url, login, self.ca_file.as_deref())
                .map(Some)
                .map_err(|error| format!("schema-registry: {error}")),
            None if login.is_some() || self.ca_file.is_some() => {
                Err("schema-registry.url is missing".to_owned())
            }
            None => Ok(None),
        }
    }
}
