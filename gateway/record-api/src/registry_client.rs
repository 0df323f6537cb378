//! Makes the client of a schema registry from the table `[schema-registry]`.

use std::path::PathBuf;

use chronik_gateway_core::config::SchemaRegistryConfig;
use chronik_schemas::{RegistryClient, RegistryClientError};
use chronik_security::secret::{Secret, SecretError};

/// What is wrong with the table.
#[derive(Debug, thiserror::Error)]
pub enum RegistryConfigError {
    #[error("schema-registry.password-file {}: {cause}", file.display())]
    PasswordFile { file: PathBuf, cause: SecretError },
    #[error("schema-registry needs both user and password-file, or neither")]
    IncompleteLogin,
    #[error("schema-registry.url is missing")]
    MissingUrl,
    #[error("schema-registry: {0}")]
    Client(RegistryClientError),
}

/// Reads the files, but does not connect. `None`: no registry is configured.
pub fn open(config: &SchemaRegistryConfig) -> Result<Option<RegistryClient>, RegistryConfigError> {
    let login = match (&config.user, &config.password_file) {
        (Some(user), Some(file)) => {
            let password =
                Secret::from_file(file).map_err(|cause| RegistryConfigError::PasswordFile {
                    file: file.clone(),
                    cause,
                })?;
            Some((user.clone(), password))
        }
        (None, None) => None,
        _ => return Err(RegistryConfigError::IncompleteLogin),
    };
    match config.url.as_deref().filter(|url| !url.is_empty()) {
        Some(url) => RegistryClient::new(url, login, config.ca_file.as_deref())
            .map(Some)
            .map_err(RegistryConfigError::Client),
        None if login.is_some() || config.ca_file.is_some() => Err(RegistryConfigError::MissingUrl),
        None => Ok(None),
    }
}
