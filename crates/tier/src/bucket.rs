//! A bucket, on an S3 server, at Google or Azure, or in a folder. Keys are relative to the configured prefix.
//!
//! Invariant: every request has a time limit, and runs on the bucket's own thread, so that neither TLS nor checksums
//! delay the caller's other tasks. Only `Missing` means that an object does not exist. A server may list its keys in any
//! order, as Amazon's directory buckets do, so only this module makes use of that order.

mod attempts;
mod checksums;
mod cloud;
mod conditions;
mod folder;
mod lifecycle;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
#[cfg(test)]
mod prepared_server;
mod s3;
mod transfer;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chronik_types::cluster_level::{ClusterLevel, LevelGated, RecordedLevel};
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, OnceCell};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use self::attempts::{retry_delay, transfer_time_allowance, with_stall_timeout};
use self::checksums::UploadChecksum;
use self::conditions::EtagForm;
use crate::config::{BucketConfig, BucketLocation};
use crate::layout::{INDEX_SUFFIX, SEGMENT_SUFFIX};
use crate::object::ListedObject;
use crate::{TierError, manifest};

/// Most keys in one request for deletion (S3's limit).
pub(crate) const DELETE_KEYS_MAX: usize = 1_000;
const S3_PART_BYTES_MIN: usize = 5 << 20;
/// Ten parts that share the link of such a part still keep their time limit.
const QUICK_PART_TIME_MAX: Duration = Duration::from_secs(2);

pub type Result<T> = std::result::Result<T, TierError>;

/// Counts requests by `kind` and `outcome`.
pub type BucketRequestCounters = Family<[(&'static str, &'static str); 2], Counter>;

/// Gives each label all its values, for the manual.
#[cfg(feature = "testing")]
pub fn add_metric_examples(requests: &BucketRequestCounters) {
    for (kind, outcome) in ["get", "put", "list", "delete"]
        .into_iter()
        .zip(["ok", "failed"].into_iter().cycle())
    {
        requests
            .get_or_create(&[("kind", kind), ("outcome", outcome)])
            .inc();
    }
}

/// Cheap to clone. Its thread ends with the last clone.
#[derive(Clone)]
pub struct Bucket(Arc<BucketInner>);

struct BucketInner {
    backend: Arc<dyn BucketBackend>,
    config: BucketConfig,
    requests: BucketRequestCounters,
    level: RecordedLevel,
    /// Set after the probe of checksums.
    checksum: OnceCell<UploadChecksum>,
    /// Set after the probe of conditional writes.
    etag_form: OnceCell<EtagForm>,
    has_passed_lifecycle_probe: AtomicBool,
    was_last_part_quick: AtomicBool,
    /// Without one, as in a simulation, tasks run on the caller's runtime.
    runtime: Option<Runtime>,
}

#[derive(Debug, Clone)]
pub struct BucketObject {
    pub bytes: Bytes,
    /// The version that conditions compare. At Google it is the generation.
    pub etag: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PutCondition {
    None,
    Absent,
    /// The object has this ETag.
    Matches(String),
}

/// An upload in parts. Its object exists once it is completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MultipartUploadId {
    pub key: String,
    pub id: String,
}

/// What the server has confirmed of a part.
#[derive(Debug, Clone)]
pub struct UploadedPart {
    etag: String,
    /// S3 requires it again when the upload is completed.
    crc32c: Option<u32>,
}

/// A listing that is under way. Objects that it has returned may be deleted meanwhile.
pub struct ObjectListing {
    bucket: Bucket,
    prefix: String,
    until: Option<String>,
    token: Option<String>,
    has_ended: bool,
}

/// Some of the objects under a prefix, in any order, and the token for the next page.
type ListingPage = (Vec<ListedObject>, Option<String>);
type PendingResponse<'a, T> = BoxFuture<'a, Result<T>>;

/// A kind of object store. Each method makes one attempt of its request.
trait BucketBackend: Send + Sync {
    /// Whether uploads get the checksum that a probe has chosen. Other servers ignore that argument.
    fn has_checksum_choice(&self) -> bool {
        false
    }
    /// Whether a write can fail because a lifecycle rule will delete the object.
    fn announces_expiry(&self) -> bool {
        false
    }
    /// Fails if the server shows a lifecycle rule that archives the objects whose keys begin with the argument.
    fn check_archiving_rules(&self, _: String) -> PendingResponse<'_, ()> {
        Box::pin(std::future::ready(Ok(())))
    }
    fn smallest_part_bytes(&self) -> usize {
        S3_PART_BYTES_MIN
    }
    /// Notifies `progress` while the bytes arrive.
    fn get(
        &self,
        key: String,
        range: Option<Range<u64>>,
        progress: Arc<Notify>,
    ) -> PendingResponse<'_, BucketObject>;
    /// Returns the ETag.
    fn put(
        &self,
        key: String,
        bytes: Bytes,
        condition: PutCondition,
        checksum: UploadChecksum,
    ) -> PendingResponse<'_, String>;
    fn list(&self, prefix: String, token: Option<String>) -> PendingResponse<'_, ListingPage>;
    /// Names of the folders directly under the prefix.
    fn list_folders(
        &self,
        prefix: String,
        token: Option<String>,
    ) -> PendingResponse<'_, (Vec<String>, Option<String>)>;
    fn delete(&self, keys: Vec<String>) -> PendingResponse<'_, ()>;
    fn begin_multipart(
        &self,
        key: String,
        checksum: UploadChecksum,
    ) -> PendingResponse<'_, MultipartUploadId>;
    /// Parts are numbered from 1.
    fn put_part(
        &self,
        upload: MultipartUploadId,
        number: i32,
        bytes: Bytes,
        checksum: UploadChecksum,
    ) -> PendingResponse<'_, UploadedPart>;
    fn complete_multipart(
        &self,
        upload: MultipartUploadId,
        parts: Vec<UploadedPart>,
    ) -> PendingResponse<'_, ()>;
    fn abort_multipart(&self, upload: MultipartUploadId) -> PendingResponse<'_, ()>;
    /// The unfinished uploads, each with the time at which it began, or `i64::MIN` if the server does not report that.
    fn list_unfinished(&self, prefix: String)
    -> PendingResponse<'_, Vec<(MultipartUploadId, i64)>>;
}

/// Makes `Bucket::request_with_retries`'s closure, which clones the arguments for each attempt.
macro_rules! call {
    ($method:ident($($argument:ident),*)) => {
        move |server, _| server.$method($($argument.clone()),*)
    };
}

impl Bucket {
    /// Sends no request. Returns `None` if no bucket is configured.
    pub fn open(
        config: &BucketConfig,
        requests: BucketRequestCounters,
        level: RecordedLevel,
    ) -> io::Result<Option<Bucket>> {
        let backend: Arc<dyn BucketBackend> = match config.location().map_err(io::Error::other)? {
            None => return Ok(None),
            Some(BucketLocation::Folder(root)) => Arc::new(folder::FolderBackend(root)),
            Some(BucketLocation::S3 { bucket, prefix }) => {
                Arc::new(s3::S3Backend::new(config.clone(), bucket, prefix))
            }
            Some(BucketLocation::Cloud(bucket)) => {
                Arc::new(cloud::CloudBackend::new(bucket, config.clone()))
            }
        };
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("bucket")
            .enable_all()
            .build()?;
        Ok(Some(Bucket::new(
            backend,
            config,
            requests,
            level,
            Some(runtime),
        )))
    }

    fn new(
        backend: Arc<dyn BucketBackend>,
        config: &BucketConfig,
        requests: BucketRequestCounters,
        level: RecordedLevel,
        runtime: Option<Runtime>,
    ) -> Bucket {
        Bucket(Arc::new(BucketInner {
            backend,
            config: config.clone(),
            requests,
            level,
            checksum: OnceCell::new(),
            etag_form: OnceCell::new(),
            has_passed_lifecycle_probe: AtomicBool::new(false),
            was_last_part_quick: AtomicBool::new(false),
            runtime,
        }))
    }

    pub fn config(&self) -> &BucketConfig {
        &self.0.config
    }

    pub fn request_counters(&self) -> &BucketRequestCounters {
        &self.0.requests
    }

    /// A writer checks this before it uses a new field or a new kind of object.
    pub fn cluster_level(&self) -> ClusterLevel {
        self.0.level.get()
    }

    /// Encodes an object, unless the cluster's level does not allow it yet.
    pub fn encode(&self, content: &(impl Serialize + LevelGated)) -> Result<Bytes> {
        self.0
            .level
            .check_allowed(content, "this object in the bucket")?;
        Ok(manifest::encode(content))
    }

    /// Runs a task on the bucket's thread.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        match &self.0.runtime {
            Some(runtime) => runtime.spawn(task),
            None => tokio::spawn(task),
        }
    }

    pub async fn get(&self, key: &str) -> Result<BucketObject> {
        self.download(key, None, 0).await
    }

    pub async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes> {
        assert!(range.start < range.end, "bytes {range:?} of {key}");
        let size = range.end - range.start;
        let bytes = self.download(key, Some(range), size).await?.bytes;
        match bytes.len() as u64 == size {
            true => Ok(bytes),
            false => Err(TierError::damaged(
                key,
                "it has another size than when it was written",
            )),
        }
    }

    /// For keys that never get other bytes.
    pub async fn put(&self, key: &str, bytes: Bytes) -> Result<()> {
        self.try_put(key, bytes, PutCondition::None).await.map(drop)
    }

    /// The objects under a prefix, in the order of their keys. Those above `until` may be left out.
    pub async fn list(&self, prefix: &str, until: Option<&str>) -> Result<Vec<ListedObject>> {
        let (mut all, mut listing) = (Vec::new(), self.paged_listing(prefix, until));
        while let Some(page) = listing.next_page().await? {
            all.extend(page);
        }
        sort_by_key(&mut all);
        Ok(all)
    }

    /// Like `list`, but keeps only the objects that match.
    pub async fn list_matching(
        &self,
        prefix: &str,
        is_match: &(dyn Fn(&ListedObject) -> bool + Sync),
    ) -> Result<Vec<ListedObject>> {
        let (mut all, mut listing) = (Vec::new(), self.paged_listing(prefix, None));
        while let Some(page) = listing.next_page().await? {
            all.extend(page.into_iter().filter(is_match));
        }
        sort_by_key(&mut all);
        Ok(all)
    }

    /// Like `list`, one page at a time. Routine work uses this, because a partition may have millions of objects.
    pub fn paged_listing(&self, prefix: &str, until: Option<&str>) -> ObjectListing {
        ObjectListing {
            bucket: self.clone(),
            prefix: prefix.to_owned(),
            until: until.map(str::to_owned),
            token: None,
            has_ended: false,
        }
    }

    /// Names of the folders directly under a prefix that ends with a slash, in their order.
    pub async fn list_folders(&self, prefix: &str) -> Result<Vec<String>> {
        let (mut all, mut token) = (Vec::new(), None);
        loop {
            let prefix = prefix.to_owned();
            let (page, next) = self
                .request_with_retries("list", 0, call!(list_folders(prefix, token)))
                .await?;
            all.extend(page);
            if next.is_none() {
                all.sort_unstable();
                return Ok(all);
            }
            token = next;
        }
    }

    /// Keys that do not exist are no error.
    pub async fn delete(&self, keys: Vec<String>) -> Result<()> {
        for keys in keys.chunks(DELETE_KEYS_MAX).map(<[String]>::to_vec) {
            self.request_with_retries("delete", 0, call!(delete(keys)))
                .await?;
        }
        Ok(())
    }

    pub async fn begin_multipart(&self, key: &str) -> Result<MultipartUploadId> {
        self.check_lifecycle(key).await?;
        self.begin_multipart_with_checksum(key, self.upload_checksum().await?)
            .await
    }

    /// For a caller that is short of memory. All parts but the last must have exactly this size, or `PART_BYTES`.
    pub fn smallest_part_bytes(&self) -> usize {
        self.0.backend.smallest_part_bytes()
    }

    pub async fn put_part(
        &self,
        upload: &MultipartUploadId,
        number: i32,
        bytes: Bytes,
    ) -> Result<UploadedPart> {
        let checksum = self.upload_checksum().await?;
        let began = Instant::now();
        let part = self
            .put_part_with_checksum(upload, number, bytes, checksum)
            .await;
        let is_quick = part.is_ok() && began.elapsed() < QUICK_PART_TIME_MAX;
        self.0
            .was_last_part_quick
            .store(is_quick, Ordering::Relaxed);
        part
    }

    /// Whether the last part was uploaded quickly. If not, more parts at once would share a slow link, and exceed their
    /// time limits together.
    pub(crate) fn was_last_part_quick(&self) -> bool {
        self.0.was_last_part_quick.load(Ordering::Relaxed)
    }

    pub async fn complete_multipart(
        &self,
        upload: &MultipartUploadId,
        parts: Vec<UploadedPart>,
        size_bytes: u64,
    ) -> Result<()> {
        let (key, upload) = (&upload.key, upload.clone());
        let completed = self
            .request_with_retries("put", size_bytes, call!(complete_multipart(upload, parts)))
            .await;
        // An earlier attempt whose response was lost has ended the upload.
        if !matches!(completed, Ok(()) | Err(TierError::Unfit(_)))
            && self
                .get_range(key, size_bytes - 1..size_bytes)
                .await
                .is_ok()
        {
            return Ok(());
        }
        completed
    }

    pub async fn abort_multipart(&self, upload: MultipartUploadId) -> Result<()> {
        match self
            .request_with_retries("delete", 0, call!(abort_multipart(upload)))
            .await
        {
            Err(TierError::Missing(_)) => Ok(()),
            aborted => aborted,
        }
    }

    /// Aborts the uploads under a prefix that began before this time. Their parts are in no listing, but are paid for.
    pub async fn abort_uploads_before(&self, prefix: &str, before_ms: i64) -> Result<()> {
        let prefix = prefix.to_owned();
        let unfinished = self
            .request_with_retries("list", 0, call!(list_unfinished(prefix)))
            .await?;
        for (upload, _) in unfinished
            .into_iter()
            .filter(|(_, began_ms)| *began_ms < before_ms)
        {
            self.abort_multipart(upload).await?;
        }
        Ok(())
    }

    async fn download(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        size_bytes: u64,
    ) -> Result<BucketObject> {
        let key = key.to_owned();
        self.request_with_retries("get", size_bytes, move |server, progress| {
            server.get(key.clone(), range.clone(), progress)
        })
        .await
    }

    async fn try_put(&self, key: &str, bytes: Bytes, condition: PutCondition) -> Result<String> {
        self.check_lifecycle(key).await?;
        self.put_with_chosen_checksum(key, bytes, condition).await
    }

    async fn put_with_chosen_checksum(
        &self,
        key: &str,
        bytes: Bytes,
        condition: PutCondition,
    ) -> Result<String> {
        let has_records = key.ends_with(SEGMENT_SUFFIX) || key.ends_with(INDEX_SUFFIX);
        let checksum = match self.upload_checksum().await {
            // Retention, restores and the controllers' backups go on with what an earlier release has uploaded.
            Err(TierError::Unfit(_)) if !has_records => UploadChecksum::default(),
            checksum => checksum?,
        };
        self.put_with_checksum(key, bytes, condition, checksum)
            .await
    }

    async fn put_with_checksum(
        &self,
        key: &str,
        bytes: Bytes,
        condition: PutCondition,
        checksum: UploadChecksum,
    ) -> Result<String> {
        let (key, size_bytes) = (key.to_owned(), bytes.len() as u64);
        let call = self.request_with_retries(
            "put",
            size_bytes,
            call!(put(key, bytes, condition, checksum)),
        );
        call.await
    }

    async fn begin_multipart_with_checksum(
        &self,
        key: &str,
        checksum: UploadChecksum,
    ) -> Result<MultipartUploadId> {
        let key = key.to_owned();
        self.request_with_retries("put", 0, call!(begin_multipart(key, checksum)))
            .await
    }

    async fn put_part_with_checksum(
        &self,
        upload: &MultipartUploadId,
        number: i32,
        bytes: Bytes,
        checksum: UploadChecksum,
    ) -> Result<UploadedPart> {
        let (upload, size_bytes) = (upload.clone(), bytes.len() as u64);
        let call = self.request_with_retries(
            "put",
            size_bytes,
            call!(put_part(upload, number, bytes, checksum)),
        );
        call.await
    }

    async fn request_with_retries<T: Send + 'static>(
        &self,
        kind: &'static str,
        size_bytes: u64,
        call: impl Fn(&dyn BucketBackend, Arc<Notify>) -> PendingResponse<'_, T> + Send + 'static,
    ) -> Result<T> {
        let limit = Duration::from_millis(self.0.config.request_timeout_ms);
        let (server, requests) = (self.0.backend.clone(), self.0.requests.clone());
        let attempts = async move {
            let mut attempt = 1;
            loop {
                let progress = Arc::new(Notify::new());
                let limit = limit
                    + transfer_time_allowance(size_bytes, if kind == "put" { attempt } else { 1 });
                let response = call(&*server, progress.clone());
                let outcome = with_stall_timeout(response, &progress, limit).await;
                let has_failed = outcome.as_ref().is_err_and(TierError::is_bucket_wide);
                requests
                    .get_or_create(&[
                        ("kind", kind),
                        ("outcome", if has_failed { "failed" } else { "ok" }),
                    ])
                    .inc();
                let Some(delay) = outcome
                    .as_ref()
                    .err()
                    .and_then(|error| retry_delay(attempt, error))
                else {
                    return outcome;
                };
                sleep(delay).await;
                attempt += 1;
            }
        };
        let ended = AbortOnDropHandle::new(self.spawn(attempts)).await;
        if let Ok(Err(TierError::Unfit(_))) = ended {
            // A lifecycle rule has been added since the probe.
            self.0
                .has_passed_lifecycle_probe
                .store(false, Ordering::Relaxed);
        }
        ended.unwrap_or_else(|error| Err(TierError::unavailable(error.to_string())))
    }
}

impl ObjectListing {
    /// `None` after the last page. A page may be empty.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ListedObject>>> {
        if self.has_ended {
            return Ok(None);
        }
        let mut page = self.request_page().await?;
        // Callers compare a listing with one page of a manifest at a time, which they would have to read again and
        // again. So the rest of a listing in no order becomes one page.
        if !page.is_sorted_by(|one, other| one.key < other.key) {
            while self.token.is_some() {
                page.extend(self.request_page().await?);
            }
            sort_by_key(&mut page);
        }
        let last = page.last().zip(self.until.as_ref());
        self.has_ended =
            self.token.is_none() || last.is_some_and(|(last, until)| last.key > *until);
        Ok(Some(page))
    }

    async fn request_page(&mut self) -> Result<Vec<ListedObject>> {
        let (prefix, token) = (self.prefix.clone(), self.token.clone());
        let listed = self
            .bucket
            .request_with_retries("list", 0, call!(list(prefix, token)));
        let (page, next) = listed.await?;
        self.token = next;
        Ok(page)
    }
}

fn sort_by_key(objects: &mut [ListedObject]) {
    objects.sort_unstable_by(|one, other| one.key.cmp(&other.key));
}

impl Drop for BucketInner {
    fn drop(&mut self) {
        // This is dropped in async tasks, which must not block.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
