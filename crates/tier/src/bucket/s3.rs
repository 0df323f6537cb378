//! Requests to an S3 server, through the AWS SDK.
//!
//! Invariant: bodies are in memory and carry their checksum as a header, of the kind that the server was seen to check.
//! The SDK's default, a trailer, is refused by many servers.

#[cfg(test)]
mod s3_test;

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;

use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::{BehaviorVersion, Region};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::retry::RetryConfig;
use aws_sdk_s3::config::{
    RequestChecksumCalculation, ResponseChecksumValidation, StalledStreamProtectionConfig,
};
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::primitives::DateTime;
use aws_sdk_s3::types::{
    ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart, Delete, ExpirationStatus,
    LifecycleRule, ObjectIdentifier, ServerSideEncryption, TransitionStorageClass,
};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::{Provider, rustls_provider::CryptoMode};
use bytes::Bytes;
use chronik_types::record_batch::crc32c;
use md5::{Digest as _, Md5};
use tokio::sync::{Notify, OnceCell};

use super::checksums::ChecksumKind;
use super::lifecycle::{ARCHIVING_RULE, DELETING_RULE, archived_object_error, must_not_expire};
use super::transfer::{CONNECTION_IDLE_MAX, DownloadBuffer, crc32c_header_value, error_chain_text};
use super::{
    BucketBackend, BucketObject, ListingPage, MultipartUploadId, PendingResponse, PutCondition,
    UploadChecksum, UploadedPart,
};
use crate::object::ListedObject;
use crate::{BucketConfig, TierError};

pub struct S3Backend {
    config: BucketConfig,
    bucket: String,
    prefix: String,
    client: OnceCell<Client>,
}

impl S3Backend {
    pub fn new(config: BucketConfig, bucket: String, prefix: String) -> S3Backend {
        S3Backend {
            config,
            bucket,
            prefix,
            client: OnceCell::new(),
        }
    }

    async fn client(&self) -> &Client {
        self.client.get_or_init(|| connect(&self.config)).await
    }

    fn full_key(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    fn relative_key(&self, key: Option<&str>) -> Option<String> {
        key?.strip_prefix(&self.prefix).map(str::to_owned)
    }

    fn encryption(&self) -> Option<ServerSideEncryption> {
        self.config.encryption.as_deref().map(Into::into)
    }

    /// The response to a write names the lifecycle rule that will delete the object. This needs no right to read the
    /// rules, and also finds one that is added later. The object exists all the same, as after a lost response.
    fn check_expiration(&self, key: &str, expiration: Option<&str>) -> Result<(), TierError> {
        // Amazon's directory buckets send `NotImplemented` for every object.
        let expires = !matches!(expiration, None | Some("" | "NotImplemented"));
        match expires && must_not_expire(&self.config, key) {
            true => Err(DELETING_RULE),
            false => Ok(()),
        }
    }
}

async fn connect(config: &BucketConfig) -> Client {
    let http =
        aws_smithy_http_client::Builder::new().build_with_connector_fn(|settings, components| {
            let mut connector = aws_smithy_http_client::Connector::builder()
                .tls_provider(Provider::Rustls(CryptoMode::Ring));
            connector.set_connector_settings(settings.cloned());
            connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
            connector
                .proxy_config(ProxyConfig::from_env())
                .pool_idle_timeout(CONNECTION_IDLE_MAX)
                .build()
        });
    // The version is pinned, so that an update of the SDK changes no default.
    let mut loader = aws_config::defaults(BehaviorVersion::v2026_12_14()).http_client(http);
    if let Some(region) = config.region.clone() {
        loader = loader.region(Region::new(region));
    } else if config.endpoint.is_some() {
        // The SDK's own chain ends with the metadata service of EC2, which other machines do not have.
        let chain = RegionProviderChain::first_try(EnvironmentVariableRegionProvider::new())
            .or_else(ProfileFileRegionProvider::new())
            .or_else(Region::new("us-east-1"));
        loader = loader.region(chain);
    }
    let mut builder = aws_sdk_s3::config::Builder::from(&loader.load().await)
        .force_path_style(config.path_style.unwrap_or(config.endpoint.is_some()))
        .retry_config(RetryConfig::disabled())
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
        .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired);
    if let Some(endpoint) = &config.endpoint {
        builder = builder.endpoint_url(endpoint);
    }
    Client::from_conf(builder.build())
}

impl BucketBackend for S3Backend {
    fn has_checksum_choice(&self) -> bool {
        true
    }

    fn announces_expiry(&self) -> bool {
        true
    }

    fn check_archiving_rules(&self, prefix: String) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let request = self.client().await.get_bucket_lifecycle_configuration();
            let response = request.bucket(&self.bucket).send().await;
            let full = self.full_key(&prefix);
            match response.map_err(|error| to_tier_error(&prefix, &error)) {
                Ok(found) if found.rules().iter().any(|rule| archives(rule, &full)) => {
                    Err(ARCHIVING_RULE)
                }
                Err(
                    error @ TierError::Unavailable {
                        status: None | Some(429 | 503),
                        ..
                    },
                ) => Err(error),
                // The bucket has no rules, the right to read them is missing, or the server lacks this request.
                _ => Ok(()),
            }
        })
    }

    fn get(
        &self,
        key: String,
        range: Option<Range<u64>>,
        progress: Arc<Notify>,
    ) -> PendingResponse<'_, BucketObject> {
        Box::pin(async move {
            let request = self
                .client()
                .await
                .get_object()
                .bucket(&self.bucket)
                .key(self.full_key(&key));
            let request = request
                .set_range(range.map(|range| format!("bytes={}-{}", range.start, range.end - 1)));
            let mut response = request
                .send()
                .await
                .map_err(|error| to_tier_error(&key, &error))?;
            let size = response
                .content_length
                .and_then(|size| usize::try_from(size).ok())
                .unwrap_or(0);
            let mut download = DownloadBuffer::new(&key, size, &progress);
            while let Some(piece) = response.body.next().await {
                download.add(
                    &piece.map_err(|error| TierError::unavailable(error_chain_text(&error)))?,
                )?;
            }
            Ok(BucketObject {
                bytes: download.finish(),
                etag: response.e_tag.unwrap_or_default(),
            })
        })
    }

    fn put(
        &self,
        key: String,
        bytes: Bytes,
        condition: PutCondition,
        checksum: UploadChecksum,
    ) -> PendingResponse<'_, String> {
        Box::pin(async move {
            let request = self
                .client()
                .await
                .put_object()
                .bucket(&self.bucket)
                .key(self.full_key(&key));
            let request = match condition {
                PutCondition::None => request,
                PutCondition::Absent => request.if_none_match("*"),
                PutCondition::Matches(etag) => request.if_match(etag),
            };
            let (crc32c, md5) = digests(&bytes, checksum);
            let request = request
                .set_checksum_crc32_c(crc32c.map(crc32c_header_value))
                .set_content_md5(md5)
                .set_server_side_encryption(self.encryption())
                .set_ssekms_key_id(self.config.kms_key_id.clone())
                .body(bytes.into());
            let response = request.customize().disable_payload_signing().send().await;
            let response = response.map_err(|error| to_upload_error(&key, &error, checksum))?;
            self.check_expiration(&key, response.expiration())?;
            Ok(response.e_tag.unwrap_or_default())
        })
    }

    fn list(&self, prefix: String, token: Option<String>) -> PendingResponse<'_, ListingPage> {
        Box::pin(async move {
            let request = self
                .client()
                .await
                .list_objects_v2()
                .bucket(&self.bucket)
                .prefix(self.full_key(&prefix));
            let response = request
                .set_continuation_token(token)
                .send()
                .await
                .map_err(|error| to_tier_error(&prefix, &error))?;
            let listed = response.contents().iter().filter_map(|object| {
                Some(ListedObject {
                    key: self.relative_key(object.key())?,
                    size_bytes: object.size.unwrap_or(0).unsigned_abs(),
                    // An object without a time is never old.
                    modified_ms: to_millis(object.last_modified).unwrap_or(i64::MAX),
                })
            });
            Ok((
                listed.collect(),
                response
                    .next_continuation_token
                    .filter(|token| !token.is_empty()),
            ))
        })
    }

    fn list_folders(
        &self,
        prefix: String,
        token: Option<String>,
    ) -> PendingResponse<'_, (Vec<String>, Option<String>)> {
        Box::pin(async move {
            let full = self.full_key(&prefix);
            let request = self
                .client()
                .await
                .list_objects_v2()
                .bucket(&self.bucket)
                .prefix(&full)
                .delimiter("/");
            let response = request
                .set_continuation_token(token)
                .send()
                .await
                .map_err(|error| to_tier_error(&prefix, &error))?;
            let names = response
                .common_prefixes()
                .iter()
                .filter_map(|one| one.prefix()?.strip_prefix(&full)?.strip_suffix('/'));
            Ok((
                names.map(str::to_owned).collect(),
                response
                    .next_continuation_token
                    .filter(|token| !token.is_empty()),
            ))
        })
    }

    fn delete(&self, keys: Vec<String>) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let client = self.client().await;
            let objects = keys
                .iter()
                .flat_map(|key| ObjectIdentifier::builder().key(self.full_key(key)).build());
            let all = Delete::builder()
                .set_objects(Some(objects.collect()))
                .quiet(true)
                .build();
            let response = client
                .delete_objects()
                .bucket(&self.bucket)
                .set_delete(all.ok())
                .send()
                .await;
            match response.map_err(|error| to_tier_error("", &error)) {
                Ok(response) if response.errors().is_empty() => return Ok(()),
                Err(error @ TierError::Unavailable { .. }) => return Err(error),
                // Some servers lack that request. Otherwise this finds out what is wrong with which key.
                _ => {}
            }
            for key in keys {
                let response = client
                    .delete_object()
                    .bucket(&self.bucket)
                    .key(self.full_key(&key))
                    .send()
                    .await;
                match response.map_err(|error| to_tier_error(&key, &error)) {
                    Ok(_) | Err(TierError::Missing(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        })
    }

    fn begin_multipart(
        &self,
        key: String,
        checksum: UploadChecksum,
    ) -> PendingResponse<'_, MultipartUploadId> {
        Box::pin(async move {
            let request = self
                .client()
                .await
                .create_multipart_upload()
                .bucket(&self.bucket)
                .key(self.full_key(&key));
            let has_crc32c = checksum.kind == ChecksumKind::Crc32c;
            let request = request
                .set_checksum_algorithm(has_crc32c.then_some(ChecksumAlgorithm::Crc32C))
                .set_server_side_encryption(self.encryption())
                .set_ssekms_key_id(self.config.kms_key_id.clone());
            let id = request
                .send()
                .await
                .map_err(|error| to_tier_error(&key, &error))?
                .upload_id
                .unwrap_or_default();
            Ok(MultipartUploadId { key, id })
        })
    }

    fn put_part(
        &self,
        upload: MultipartUploadId,
        number: i32,
        bytes: Bytes,
        checksum: UploadChecksum,
    ) -> PendingResponse<'_, UploadedPart> {
        Box::pin(async move {
            let (crc32c, md5) = digests(&bytes, checksum);
            let request = self
                .client()
                .await
                .upload_part()
                .bucket(&self.bucket)
                .key(self.full_key(&upload.key));
            let request = request
                .upload_id(upload.id)
                .part_number(number)
                .set_checksum_crc32_c(crc32c.map(crc32c_header_value))
                .set_content_md5(md5);
            let response = request
                .body(bytes.into())
                .customize()
                .disable_payload_signing()
                .send()
                .await;
            let etag = response
                .map_err(|error| to_upload_error(&upload.key, &error, checksum))?
                .e_tag
                .unwrap_or_default();
            Ok(UploadedPart { etag, crc32c })
        })
    }

    fn complete_multipart(
        &self,
        upload: MultipartUploadId,
        parts: Vec<UploadedPart>,
    ) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let parts = (1..).zip(parts).map(|(number, part)| {
                CompletedPart::builder()
                    .part_number(number)
                    .e_tag(part.etag)
                    .set_checksum_crc32_c(part.crc32c.map(crc32c_header_value))
                    .build()
            });
            let parts = CompletedMultipartUpload::builder()
                .set_parts(Some(parts.collect()))
                .build();
            let request = self
                .client()
                .await
                .complete_multipart_upload()
                .bucket(&self.bucket)
                .key(self.full_key(&upload.key));
            let response = request
                .upload_id(upload.id)
                .multipart_upload(parts)
                .send()
                .await;
            let response = response.map_err(|error| to_tier_error(&upload.key, &error))?;
            self.check_expiration(&upload.key, response.expiration())
        })
    }

    fn abort_multipart(&self, upload: MultipartUploadId) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let request = self
                .client()
                .await
                .abort_multipart_upload()
                .bucket(&self.bucket)
                .key(self.full_key(&upload.key));
            request
                .upload_id(upload.id)
                .send()
                .await
                .map(drop)
                .map_err(|error| to_tier_error(&upload.key, &error))
        })
    }

    /// Returns the first thousand. The next call finds the rest.
    fn list_unfinished(
        &self,
        prefix: String,
    ) -> PendingResponse<'_, Vec<(MultipartUploadId, i64)>> {
        Box::pin(async move {
            let request = self
                .client()
                .await
                .list_multipart_uploads()
                .bucket(&self.bucket)
                .prefix(self.full_key(&prefix));
            let response = match request.send().await {
                Err(error) if error.code() == Some("NotImplemented") => return Ok(Vec::new()),
                response => response.map_err(|error| to_tier_error(&prefix, &error))?,
            };
            let found = response.uploads().iter().filter_map(|one| {
                let upload = MultipartUploadId {
                    key: self.relative_key(one.key())?,
                    id: one.upload_id()?.to_owned(),
                };
                // SeaweedFS has no time. An upload that is aborted too early only fails, and is repeated.
                Some((upload, to_millis(one.initiated).unwrap_or(i64::MIN)))
            });
            Ok(found
                .filter(|(upload, _)| upload.key.starts_with(&prefix))
                .collect())
        })
    }
}

/// Whether the rule moves the object to a class that cannot be read at once. No object of ours has a tag.
fn archives(rule: &LifecycleRule, full_key: &str) -> bool {
    let filter = rule.filter();
    let combined = filter.and_then(|filter| filter.and());
    #[expect(
        deprecated,
        reason = "S3 returns old rules in the form in which they were set"
    )]
    let prefixes = [
        rule.prefix(),
        filter.and_then(|filter| filter.prefix()),
        combined.and_then(|combined| combined.prefix()),
    ];
    let needs_tag = filter.is_some_and(|filter| filter.tag().is_some())
        || combined.is_some_and(|combined| !combined.tags().is_empty());
    let has_archive_class = rule.transitions().iter().any(|transition| {
        matches!(
            transition.storage_class(),
            Some(TransitionStorageClass::Glacier | TransitionStorageClass::DeepArchive)
        )
    });
    *rule.status() == ExpirationStatus::Enabled
        && has_archive_class
        && !needs_tag
        && prefixes
            .into_iter()
            .flatten()
            .all(|prefix| full_key.starts_with(prefix))
}

fn to_millis(time: Option<DateTime>) -> Option<i64> {
    time?.to_millis().ok()
}

/// The CRC32C or the value of Content-MD5, never both.
fn digests(bytes: &[u8], checksum: UploadChecksum) -> (Option<u32>, Option<String>) {
    let bytes = if checksum.is_wrong { b"other" } else { bytes };
    match checksum.kind {
        ChecksumKind::Crc32c => (Some(crc32c(bytes)), None),
        ChecksumKind::Md5 => {
            let md5 = aws_smithy_types::base64::encode(Md5::digest(bytes));
            (None, Some(md5))
        }
    }
}

/// Servers have many codes for a wrong checksum. The probe also sends the same request with a right one.
fn to_upload_error<E: ProvideErrorMetadata + Error + 'static>(
    key: &str,
    error: &SdkError<E>,
    checksum: UploadChecksum,
) -> TierError {
    let status = error.raw_response().map(|raw| raw.status().as_u16());
    let is_transient = matches!(error.code(), Some("RequestTimeout" | "ExpiredToken"));
    match checksum.is_wrong && status == Some(400) && !is_transient {
        true => TierError::damaged(key, "its checksum is wrong"),
        false => to_tier_error(key, error),
    }
}

fn to_tier_error<E: ProvideErrorMetadata + Error + 'static>(
    key: &str,
    error: &SdkError<E>,
) -> TierError {
    let SdkError::ServiceError(service) = error else {
        return match error {
            SdkError::ConstructionFailure(_) => TierError::Refused(error_chain_text(error)),
            // For example, credentials are missing. A connection that was closed without a response has a kind, and is
            // transient.
            SdkError::DispatchFailure(failure)
                if failure.is_other() && failure.as_other().is_none() =>
            {
                TierError::Refused(error_chain_text(error))
            }
            _ => TierError::unavailable(error_chain_text(error)),
        };
    };
    let (status, code) = (
        service.raw().status().as_u16(),
        error.code().unwrap_or_default(),
    );
    let mut why = format!(
        "{status} {code}: {}",
        error.message().unwrap_or("no message")
    );
    match (status, code) {
        (_, "NoSuchKey" | "NoSuchUpload") => TierError::Missing(key.to_owned()),
        (_, "InvalidObjectState") => archived_object_error(key),
        (412, _) => TierError::Replaced(key.to_owned()),
        (416, _) => TierError::damaged(key, "it is shorter than when it was written"),
        (501, _) => TierError::Refused(why),
        // The SDK has new credentials, or the server's time, for the next attempt. 200 may carry an error.
        (200 | 408 | 409 | 429 | 500.., _)
        | (_, "RequestTimeout" | "ExpiredToken" | "RequestTimeTooSkewed")
        | (_, "BadDigest" | "XAmzContentChecksumMismatch") => {
            let status = Some(status);
            TierError::Unavailable { why, status }
        }
        _ => {
            if let Some(region) = service.raw().headers().get("x-amz-bucket-region") {
                why += &format!(" (the bucket is in region {region})");
            }
            TierError::Refused(why)
        }
    }
}
