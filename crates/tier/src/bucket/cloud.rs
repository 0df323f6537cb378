//! Requests to Google Cloud Storage and Azure Blob Storage, through object_store.
//!
//! Invariant: the library makes one attempt of each request. An object is missing only if the server's error code says
//! so: a missing bucket, or a 404 of an identity service or a proxy, is a refusal.

#[cfg(test)]
mod cloud_test;
mod connect;
mod failure;
mod transport;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, PutMode, UpdateVersion};
use tokio::sync::{Notify, OnceCell};

use self::failure::to_tier_error;
use self::transport::AnnouncedExpiry;
use super::lifecycle::{DELETING_RULE, must_not_expire};
use super::transfer::DownloadBuffer;
use super::{
    BucketBackend, BucketObject, ListingPage, MultipartUploadId, PendingResponse, PutCondition,
    Result, UploadChecksum, UploadedPart,
};
use crate::config::{CloudBucket, CloudPlatform};
use crate::object::ListedObject;
use crate::{BucketConfig, TierError};

/// Keys in a page of a listing, as on S3.
const PAGE_KEYS: usize = 1_000;

trait CloudStore: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> CloudStore for T {}

pub struct CloudBackend {
    bucket: CloudBucket,
    config: BucketConfig,
    /// The environment, which names the identity.
    env_variables: Vec<(String, String)>,
    store: OnceCell<Box<dyn CloudStore>>,
}

impl CloudBackend {
    pub fn new(bucket: CloudBucket, config: BucketConfig) -> CloudBackend {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        CloudBackend {
            bucket,
            config,
            env_variables: variables.collect(),
            store: OnceCell::new(),
        }
    }

    /// After a failure, such as a missing key file, the next request tries again.
    async fn store(&self) -> Result<&dyn CloudStore> {
        let connect = || std::future::ready(self.connect().map_err(TierError::Refused));
        Ok(&**self.store.get_or_try_init(connect).await?)
    }

    fn full_key(&self, key: &str) -> String {
        format!("{}{key}", self.bucket.prefix)
    }

    fn path(&self, key: &str) -> Result<Path> {
        Path::parse(self.full_key(key)).map_err(|error| TierError::Refused(error.to_string()))
    }

    /// What the platform's conditions compare.
    fn object_version(&self, etag: Option<String>, generation: Option<String>) -> Result<String> {
        let version = match self.bucket.platform {
            CloudPlatform::Google => generation,
            CloudPlatform::Azure { .. } => etag,
        };
        version.ok_or_else(|| {
            TierError::Refused("the server's answer lacks the version of the object".to_owned())
        })
    }

    /// Google announces an expiry in the response to a read, so this follows each write of records.
    async fn check_expiration(&self, key: &str) -> Result<()> {
        if !self.announces_expiry() || !must_not_expire(&self.config, key) {
            return Ok(());
        }
        let (store, path) = (self.store().await?, self.path(key)?);
        let options = GetOptions {
            range: Some(GetRange::Bounded(0..1)),
            ..GetOptions::default()
        };
        let failed = |error: object_store::Error| to_tier_error(key, &error);
        let response = store.get_opts(&path, options).await.map_err(failed)?;
        if response.extensions.get::<AnnouncedExpiry>().is_some() {
            return Err(DELETING_RULE);
        }
        // The connection can be used again only after the body.
        response.bytes().await.map(drop).map_err(failed)
    }

    async fn list_page(
        &self,
        prefix: &str,
        delimiter: Option<&'static str>,
        page_token: Option<String>,
    ) -> Result<PaginatedListResult> {
        let options = PaginatedListOptions {
            delimiter: delimiter.map(Into::into),
            max_keys: Some(PAGE_KEYS),
            page_token,
            ..PaginatedListOptions::default()
        };
        let (store, full) = (self.store().await?, self.full_key(prefix));
        let mut page = store
            .list_paginated(Some(full.as_str()), options)
            .await
            .map_err(|error| to_tier_error(prefix, &error))?;
        page.page_token.take_if(|token| token.is_empty());
        Ok(page)
    }
}

impl BucketBackend for CloudBackend {
    /// Azure shows its rules only in the management API, for which the services have no rights.
    fn announces_expiry(&self) -> bool {
        self.bucket.platform == CloudPlatform::Google
    }

    fn get(
        &self,
        key: String,
        range: Option<Range<u64>>,
        progress: Arc<Notify>,
    ) -> PendingResponse<'_, BucketObject> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&key)?);
            let options = GetOptions {
                range: range.map(GetRange::Bounded),
                ..GetOptions::default()
            };
            let response = store
                .get_opts(&path, options)
                .await
                .map_err(|error| to_tier_error(&key, &error))?;
            let etag =
                self.object_version(response.meta.e_tag.clone(), response.meta.version.clone())?;
            let size = usize::try_from(response.range.end - response.range.start).unwrap_or(0);
            let mut download = DownloadBuffer::new(&key, size, &progress);
            let mut pieces = response.into_stream();
            while let Some(piece) = pieces.next().await {
                download.add(&piece.map_err(|error| to_tier_error(&key, &error))?)?;
            }
            let bytes = download.finish();
            Ok(BucketObject { bytes, etag })
        })
    }

    fn put(
        &self,
        key: String,
        bytes: Bytes,
        condition: PutCondition,
        _: UploadChecksum,
    ) -> PendingResponse<'_, String> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&key)?);
            let mode = match condition {
                PutCondition::None => PutMode::Overwrite,
                PutCondition::Absent => PutMode::Create,
                // Each platform reads one of the two.
                PutCondition::Matches(version) => PutMode::Update(UpdateVersion {
                    e_tag: Some(version.clone()),
                    version: Some(version),
                }),
            };
            let response = store
                .put_opts(&path, bytes.into(), mode.into())
                .await
                .map_err(|error| to_tier_error(&key, &error))?;
            self.check_expiration(&key).await?;
            self.object_version(response.e_tag, response.version)
        })
    }

    fn list(&self, prefix: String, token: Option<String>) -> PendingResponse<'_, ListingPage> {
        Box::pin(async move {
            let page = self.list_page(&prefix, None, token).await?;
            let listed = page.result.objects.iter().filter_map(|object| {
                let path: &str = object.location.as_ref();
                let key = path.strip_prefix(self.bucket.prefix.as_str())?;
                // The library drops the last slash of an object that stands for the folder itself.
                key.starts_with(prefix.as_str()).then(|| ListedObject {
                    key: key.to_owned(),
                    size_bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                })
            });
            Ok((listed.collect(), page.page_token))
        })
    }

    fn list_folders(
        &self,
        prefix: String,
        token: Option<String>,
    ) -> PendingResponse<'_, (Vec<String>, Option<String>)> {
        Box::pin(async move {
            let page = self.list_page(&prefix, Some("/"), token).await?;
            let folders = page.result.common_prefixes.iter();
            let names = folders.filter_map(Path::filename).map(str::to_owned);
            Ok((names.collect(), page.page_token))
        })
    }

    fn delete(&self, keys: Vec<String>) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let store = self.store().await?;
            let mut paths: Vec<object_store::Result<Path>> = Vec::new();
            for key in &keys {
                paths.push(Ok(self.path(key)?));
            }
            let mut outcomes = store.delete_stream(stream::iter(paths).boxed());
            let mut has_not_found = false;
            while let Some(outcome) = outcomes.next().await {
                match outcome {
                    Ok(_) => {}
                    Err(object_store::Error::NotFound { .. }) => has_not_found = true,
                    Err(error) => return Err(to_tier_error("", &error)),
                }
            }
            // The library drops the error code of each object. A listing fails if it is the bucket that is missing.
            if has_not_found && let Some(key) = keys.first() {
                self.list_page(key, None, None).await?;
            }
            Ok(())
        })
    }

    fn begin_multipart(
        &self,
        key: String,
        _: UploadChecksum,
    ) -> PendingResponse<'_, MultipartUploadId> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&key)?);
            let id = store
                .create_multipart(&path)
                .await
                .map_err(|error| to_tier_error(&key, &error))?;
            Ok(MultipartUploadId { key, id })
        })
    }

    fn put_part(
        &self,
        upload: MultipartUploadId,
        number: i32,
        bytes: Bytes,
        _: UploadChecksum,
    ) -> PendingResponse<'_, UploadedPart> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&upload.key)?);
            let index = usize::try_from(number - 1).expect("parts are numbered from 1");
            let part = store
                .put_part(&path, &upload.id, index, bytes.into())
                .await
                .map_err(|error| to_tier_error(&upload.key, &error))?;
            Ok(UploadedPart {
                etag: part.content_id,
                crc32c: None,
            })
        })
    }

    fn complete_multipart(
        &self,
        upload: MultipartUploadId,
        parts: Vec<UploadedPart>,
    ) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&upload.key)?);
            let parts: Vec<PartId> = parts
                .into_iter()
                .map(|part| PartId {
                    content_id: part.etag,
                })
                .collect();
            store
                .complete_multipart(&path, &upload.id, parts)
                .await
                .map_err(|error| to_tier_error(&upload.key, &error))?;
            self.check_expiration(&upload.key).await
        })
    }

    /// Azure has no such request. It drops the parts after a week.
    fn abort_multipart(&self, upload: MultipartUploadId) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&upload.key)?);
            store
                .abort_multipart(&path, &upload.id)
                .await
                .map_err(|error| to_tier_error(&upload.key, &error))
        })
    }

    /// The library cannot list them. Azure drops them itself, and Google by the lifecycle rule of docs/tier.md.
    fn list_unfinished(&self, _: String) -> PendingResponse<'_, Vec<(MultipartUploadId, i64)>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}
