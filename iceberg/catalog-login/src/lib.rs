//! Sends requests to an Iceberg REST catalog, and logs in with a token file, OAuth client credentials or SigV4.
//!
//! Invariant: a login goes only to the server of the configured URL, and without TLS only over loopback. No error
//! contains a secret.
#![deny(unsafe_code)]

mod config;
mod connection;
mod login;
mod sigv4;

pub use config::CatalogConfig;
pub use connection::{CatalogConnection, CatalogSendError};
