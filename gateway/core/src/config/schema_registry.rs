//! Where the record routes find schemas.

use std::path::PathBuf;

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
