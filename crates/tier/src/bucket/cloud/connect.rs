//! Makes the client of a bucket. Its identity comes from the environment, or else from the machine's identity service.
//!
//! Invariant: only `bucket.endpoint` changes the server, so the security check sees every endpoint without TLS.

use object_store::RetryConfig;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};

use super::transport::CloudHttpTransport;
use super::{CloudBackend, CloudStore};
use crate::config::CloudPlatform;

impl CloudBackend {
    /// Sends no request.
    pub(super) fn connect(&self) -> Result<Box<dyn CloudStore>, String> {
        let transport = CloudHttpTransport::new(self.bucket.platform == CloudPlatform::Google)?;
        match &self.bucket.platform {
            CloudPlatform::Google => self.connect_google(transport),
            CloudPlatform::Azure { account } => self.connect_azure(transport, account.clone()),
        }
    }

    fn connect_google(&self, transport: CloudHttpTransport) -> Result<Box<dyn CloudStore>, String> {
        let mut builder = GoogleCloudStorageBuilder::new();
        for (name, value) in &self.env_variables {
            if name.starts_with("GOOGLE_")
                && let Ok(key) = name.to_ascii_lowercase().parse::<GoogleConfigKey>()
            {
                builder = builder.with_config(key, value);
            }
        }
        let store = builder
            .with_bucket_name(&self.bucket.name)
            .with_base_url(&self.endpoint_or_default("https://storage.googleapis.com"))
            .with_retry(no_retries())
            .with_http_connector(transport)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Box::new(store))
    }

    fn connect_azure(
        &self,
        transport: CloudHttpTransport,
        account: Option<String>,
    ) -> Result<Box<dyn CloudStore>, String> {
        let mut builder = MicrosoftAzureBuilder::new();
        for (name, value) in &self.env_variables {
            if (name.starts_with("AZURE_") || name == "IDENTITY_ENDPOINT")
                && let Ok(key) = name.to_ascii_lowercase().parse::<AzureConfigKey>()
            {
                builder = builder.with_config(key, value);
            }
        }
        let account = account
            .or_else(|| builder.get_config_value(&AzureConfigKey::AccountName))
            .ok_or("no storage account: write az://CONTAINER@ACCOUNT, or set AZURE_STORAGE_ACCOUNT_NAME")?;
        let store = builder
            .with_endpoint(
                self.endpoint_or_default(&format!("https://{account}.blob.core.windows.net")),
            )
            .with_use_emulator(false)
            .with_account(account)
            .with_container_name(&self.bucket.name)
            .with_retry(no_retries())
            .with_http_connector(transport)
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Box::new(store))
    }

    fn endpoint_or_default(&self, default: &str) -> String {
        let endpoint = self.config.endpoint.as_deref().unwrap_or(default);
        endpoint.trim_end_matches('/').to_owned()
    }
}

/// `Bucket` repeats requests itself.
fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}
