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

use self::failure::failure;
use super::transfer::Download;
use super::{
    Condition, Multipart, Object, Page, Part, PendingResponse, Result, Server, UploadChecksum,
};
use crate::TierError;
use crate::config::{CloudBucket, Platform};
use crate::object::Listed;

/// Keys in a page of a listing, as on S3.
const PAGE_KEYS: usize = 1_000;

trait Store: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Store for T {}

pub struct Cloud {
    bucket: CloudBucket,
    endpoint: Option<String>,
    /// The environment, which names the identity.
    variables: Vec<(String, String)>,
    store: OnceCell<Box<dyn Store>>,
}

impl Cloud {
    pub fn new(bucket: CloudBucket, endpoint: Option<String>) -> Cloud {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Cloud {
            bucket,
            endpoint,
            variables: variables.collect(),
            store: OnceCell::new(),
        }
    }

    /// After a failure, such as a missing key file, the next request tries again.
    async fn store(&self) -> Result<&dyn Store> {
        let connect = || std::future::ready(self.connect().map_err(TierError::Refused));
        Ok(&**self.store.get_or_try_init(connect).await?)
    }

    fn full(&self, key: &str) -> String {
        format!("{}{key}", self.bucket.prefix)
    }

    fn path(&self, key: &str) -> Result<Path> {
        Path::parse(self.full(key)).map_err(|error| TierError::Refused(error.to_string()))
    }

    /// What the platform's conditions compare.
    fn version(&self, etag: Option<String>, generation: Option<String>) -> Result<String> {
        let version = match self.bucket.platform {
            Platform::Google => generation,
            Platform::Azure { .. } => etag,
        };
        version.ok_or_else(|| {
            TierError::Refused("the server's answer lacks the version of the object".to_owned())
        })
    }

    async fn page(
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
        let (store, full) = (self.store().await?, self.full(prefix));
        let mut page = store
            .list_paginated(Some(full.as_str()), options)
            .await
            .map_err(|error| failure(prefix, &error))?;
        page.page_token.take_if(|token| token.is_empty());
        Ok(page)
    }
}

impl Server for Cloud {
    fn get(
        &self,
        key: String,
        range: Option<Range<u64>>,
        progress: Arc<Notify>,
    ) -> PendingResponse<'_, Object> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&key)?);
            let options = GetOptions {
                range: range.map(GetRange::Bounded),
                ..GetOptions::default()
            };
            let answer = store
                .get_opts(&path, options)
                .await
                .map_err(|error| failure(&key, &error))?;
            let etag = self.version(answer.meta.e_tag.clone(), answer.meta.version.clone())?;
            let size = usize::try_from(answer.range.end - answer.range.start).unwrap_or(0);
            let mut download = Download::new(&key, size, &progress);
            let mut pieces = answer.into_stream();
            while let Some(piece) = pieces.next().await {
                download.add(&piece.map_err(|error| failure(&key, &error))?)?;
            }
            let bytes = download.finish();
            Ok(Object { bytes, etag })
        })
    }

    fn put(
        &self,
        key: String,
        bytes: Bytes,
        condition: Condition,
        _: UploadChecksum,
    ) -> PendingResponse<'_, String> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&key)?);
            let mode = match condition {
                Condition::None => PutMode::Overwrite,
                Condition::Absent => PutMode::Create,
                // Each platform reads one of the two.
                Condition::Matches(version) => PutMode::Update(UpdateVersion {
                    e_tag: Some(version.clone()),
                    version: Some(version),
                }),
            };
            let answer = store
                .put_opts(&path, bytes.into(), mode.into())
                .await
                .map_err(|error| failure(&key, &error))?;
            self.version(answer.e_tag, answer.version)
        })
    }

    fn list(&self, prefix: String, token: Option<String>) -> PendingResponse<'_, Page> {
        Box::pin(async move {
            let page = self.page(&prefix, None, token).await?;
            let listed = page.result.objects.iter().filter_map(|object| {
                let path: &str = object.location.as_ref();
                let key = path.strip_prefix(self.bucket.prefix.as_str())?;
                // The library drops the last slash of an object that stands for the folder itself.
                key.starts_with(prefix.as_str()).then(|| Listed {
                    key: key.to_owned(),
                    size_bytes: object.size,
                    modified_ms: object.last_modified.timestamp_millis(),
                })
            });
            Ok((listed.collect(), page.page_token))
        })
    }

    fn folders(
        &self,
        prefix: String,
        token: Option<String>,
    ) -> PendingResponse<'_, (Vec<String>, Option<String>)> {
        Box::pin(async move {
            let page = self.page(&prefix, Some("/"), token).await?;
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
                    Err(error) => return Err(failure("", &error)),
                }
            }
            // The library drops the error code of each object. A listing fails if it is the bucket that is missing.
            if has_not_found && let Some(key) = keys.first() {
                self.page(key, None, None).await?;
            }
            Ok(())
        })
    }

    fn begin(&self, key: String, _: UploadChecksum) -> PendingResponse<'_, Multipart> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&key)?);
            let id = store
                .create_multipart(&path)
                .await
                .map_err(|error| failure(&key, &error))?;
            Ok(Multipart { key, id })
        })
    }

    fn put_part(
        &self,
        upload: Multipart,
        number: i32,
        bytes: Bytes,
        _: UploadChecksum,
    ) -> PendingResponse<'_, Part> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&upload.key)?);
            let index = usize::try_from(number - 1).expect("parts are numbered from 1");
            let part = store
                .put_part(&path, &upload.id, index, bytes.into())
                .await
                .map_err(|error| failure(&upload.key, &error))?;
            Ok(Part {
                etag: part.content_id,
                crc32c: None,
            })
        })
    }

    fn complete(&self, upload: Multipart, parts: Vec<Part>) -> PendingResponse<'_, ()> {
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
                .map(drop)
                .map_err(|error| failure(&upload.key, &error))
        })
    }

    /// Azure has no such request. It drops the parts after a week.
    fn abort(&self, upload: Multipart) -> PendingResponse<'_, ()> {
        Box::pin(async move {
            let (store, path) = (self.store().await?, self.path(&upload.key)?);
            store
                .abort_multipart(&path, &upload.id)
                .await
                .map_err(|error| failure(&upload.key, &error))
        })
    }

    /// The library cannot list them. Azure drops them itself, and Google by the lifecycle rule of docs/tier.md.
    fn unfinished(&self, _: String) -> PendingResponse<'_, Vec<(Multipart, i64)>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}
