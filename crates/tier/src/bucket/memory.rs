//! A bucket in memory, for simulations. It needs no thread, and its owner decides the fate of each request.
//!
//! Invariant: a request takes effect at one instant, and also if its sender has timed out or crashed by then.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use chronik_types::clock::now_ms;
use chronik_types::cluster_level::RecordedLevel;
use chronik_types::record_batch::{batch_headers, crc32c};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Bucket, BucketBackend, BucketObject, BucketRequestCounters, ListingPage, MultipartUploadId,
    PendingResponse, PutCondition, Result, UploadChecksum, UploadedPart,
};
use crate::layout::{INDEX_SUFFIX, PAGE_SUFFIX, PartitionLocation, SEGMENT_SUFFIX};
use crate::manifest::{BucketSegment, PartitionManifest};
use crate::object::ListedObject;
use crate::{BucketConfig, TierError};

/// Most keys in a page of a listing. It is small, so that short runs get several pages.
const PAGE_KEYS_MAX: usize = 20;

/// The server. Clones share their objects, which outlive the processes that connect to it.
#[derive(Clone, Default)]
pub struct MemoryBucket(Arc<Mutex<MemoryContents>>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    Get,
    Put,
    List,
    Delete,
}

/// What happens to one attempt of a request. The default is success without delay.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestFate {
    /// The time until the server gets the request.
    pub request_delay: Duration,
    /// The time from then until the client gets the response or the error.
    pub response_delay: Duration,
    /// The request has no effect, and the client gets an error.
    pub is_request_lost: bool,
    /// The request has its effect, but the client gets an error.
    pub is_response_lost: bool,
}

#[derive(Default)]
struct MemoryContents {
    objects: BTreeMap<String, StoredObject>,
    unfinished: BTreeMap<String, UnfinishedUpload>,
    /// Requests on their way, by the time of their arrival and their number.
    in_transit: BTreeMap<(Instant, u64), RequestEffect>,
    last_number: u64,
    lists_in_no_order: bool,
}

type RequestEffect = Box<dyn FnOnce(&mut MemoryContents) + Send>;
type RequestFateFn = Box<dyn Fn(RequestKind, &str) -> RequestFate + Send + Sync>;

struct StoredObject {
    object: BucketObject,
    modified_ms: i64,
}

struct UnfinishedUpload {
    key: String,
    began_ms: i64,
    parts: BTreeMap<i32, Bytes>,
}

/// One client's connection to the server.
struct MemoryBackend {
    server: MemoryBucket,
    fate_of: RequestFateFn,
}

impl MemoryBucket {
    /// A client whose tasks run on its caller's runtime. `fate_of` gets the key or prefix of each attempt.
    pub fn connect(
        &self,
        config: &BucketConfig,
        level: RecordedLevel,
        fate_of: impl Fn(RequestKind, &str) -> RequestFate + Send + Sync + 'static,
    ) -> Bucket {
        let connection = MemoryBackend {
            server: self.clone(),
            fate_of: Box::new(fate_of),
        };
        let requests = BucketRequestCounters::default();
        Bucket::new(Arc::new(connection), config, requests, level, None)
    }

    /// From now on, the server lists its keys in an arbitrary but stable order, like Amazon's directory buckets.
    pub fn list_in_no_order(&self) {
        self.current_contents().lists_in_no_order = true;
    }

    /// The keys under a prefix, in their order.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let contents = self.current_contents();
        contents
            .objects_under(prefix)
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.current_contents().bytes(key)
    }

    /// Writes an object as another client would, or damages it.
    pub fn put(&self, key: &str, bytes: Bytes) {
        self.current_contents().insert(key.to_owned(), bytes);
    }

    /// Loses an object.
    pub fn remove(&self, key: &str) -> Option<Bytes> {
        Some(self.current_contents().objects.remove(key)?.object.bytes)
    }

    /// `None` if the manifest is missing or damaged.
    pub fn manifest(&self, location: PartitionLocation) -> Option<PartitionManifest> {
        let key = location.manifest_key();
        PartitionManifest::decode(&key, &self.get(&key)?).ok()
    }

    /// The batches that a reader gets, in order: the manifest leads to them, and their checksums are right. The first
    /// ones may lie below the manifest's start offset.
    pub fn readable_batches(&self, location: PartitionLocation) -> Vec<Bytes> {
        let Some(manifest) = self.manifest(location) else {
            return Vec::new();
        };
        let paged = manifest.pages.iter().filter_map(|page| {
            let key = location.object_key(&page.name, PAGE_SUFFIX);
            page.decode_page(&key, &self.get(&key)?).ok()
        });
        let segments = paged.flatten().chain(manifest.segments.iter().cloned());
        let chunks = segments.filter_map(|segment| self.intact_chunks(location, &segment));
        chunks
            .flatten()
            .flat_map(|chunk| intact_batches(&chunk))
            .collect()
    }

    fn intact_chunks(
        &self,
        location: PartitionLocation,
        segment: &BucketSegment,
    ) -> Option<Vec<Bytes>> {
        let bytes = self.get(&location.object_key(&segment.name, SEGMENT_SUFFIX))?;
        let key = location.object_key(&segment.name, INDEX_SUFFIX);
        let chunks = match segment.only_chunk() {
            Some(only) => vec![only],
            None => segment.decode_index(&key, &self.get(&key)?).ok()?,
        };
        let intact = chunks.iter().filter_map(|chunk| {
            let end = chunk.position + u64::from(chunk.size_bytes);
            let bytes = clamped_slice(&bytes, chunk.position..end);
            (crc32c(&bytes) == chunk.crc32c).then_some(bytes)
        });
        Some(intact.collect())
    }

    /// The contents after all requests that have arrived.
    fn current_contents(&self) -> MutexGuard<'_, MemoryContents> {
        self.apply_requests_until(Instant::now())
    }

    fn apply_requests_until(&self, time: Instant) -> MutexGuard<'_, MemoryContents> {
        let mut contents = self.0.lock();
        while let Some(next) = contents.in_transit.first_entry()
            && next.key().0 <= time
        {
            next.remove()(&mut contents);
        }
        contents
    }
}

impl MemoryContents {
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn bytes(&self, key: &str) -> Option<Bytes> {
        Some(self.objects.get(key)?.object.bytes.clone())
    }

    fn objects_under<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a StoredObject)> {
        let from = self.objects.range(prefix.to_owned()..);
        from.take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Returns the ETag, which depends only on the bytes, as S3's does.
    fn insert(&mut self, key: String, bytes: Bytes) -> String {
        let etag = super::folder::etag(&bytes);
        let stored = StoredObject {
            object: BucketObject {
                bytes,
                etag: etag.clone(),
            },
            modified_ms: now_ms(),
        };
        self.objects.insert(key, stored);
        etag
    }

    fn take_upload(&mut self, upload: MultipartUploadId) -> Result<UnfinishedUpload> {
        let found = self.unfinished.remove(&upload.id);
        found.ok_or(TierError::Missing(upload.key))
    }
}

impl MemoryBackend {
    fn send<T: Send + 'static>(
        &self,
        kind: RequestKind,
        key: &str,
        effect: impl FnOnce(&mut MemoryContents) -> Result<T> + Send + 'static,
    ) -> PendingResponse<'_, T> {
        let fate = (self.fate_of)(kind, key);
        let arrival = Instant::now() + fate.request_delay;
        let (sender, response) = oneshot::channel();
        if !fate.is_request_lost {
            let mut contents = self.server.0.lock();
            let number = contents.next_number();
            let effect = move |contents: &mut MemoryContents| drop(sender.send(effect(contents)));
            contents
                .in_transit
                .insert((arrival, number), Box::new(effect));
        } else {
            drop(sender);
        }
        Box::pin(async move {
            if !fate.request_delay.is_zero() {
                sleep_until(arrival).await;
            }
            drop(self.server.apply_requests_until(arrival));
            if !fate.response_delay.is_zero() {
                sleep(fate.response_delay).await;
            }
            let response = response.await.ok().filter(|_| !fate.is_response_lost);
            response.unwrap_or_else(|| Err(TierError::unavailable("connection reset".to_owned())))
        })
    }
}

impl BucketBackend for MemoryBackend {
    fn get(
        &self,
        key: String,
        range: Option<Range<u64>>,
        _: Arc<Notify>,
    ) -> PendingResponse<'_, BucketObject> {
        self.send(RequestKind::Get, &key.clone(), move |contents| {
            let found = contents.objects.get(&key);
            let mut object = found.ok_or(TierError::Missing(key))?.object.clone();
            if let Some(range) = range {
                object.bytes = clamped_slice(&object.bytes, range);
            }
            Ok(object)
        })
    }

    fn put(
        &self,
        key: String,
        bytes: Bytes,
        condition: PutCondition,
        _: UploadChecksum,
    ) -> PendingResponse<'_, String> {
        self.send(RequestKind::Put, &key.clone(), move |contents| {
            let etag = contents.objects.get(&key).map(|one| &one.object.etag);
            match (condition, etag) {
                (PutCondition::Absent, Some(_)) => Err(TierError::Replaced(key)),
                (PutCondition::Matches(_), None) => Err(TierError::Missing(key)),
                (PutCondition::Matches(expected), Some(etag)) if expected != *etag => {
                    Err(TierError::Replaced(key))
                }
                _ => Ok(contents.insert(key, bytes)),
            }
        })
    }

    fn list(&self, prefix: String, after: Option<String>) -> PendingResponse<'_, ListingPage> {
        self.send(RequestKind::List, &prefix.clone(), move |contents| {
            let position = |key: &String| match contents.lists_in_no_order {
                true => (crc32c(key.as_bytes()), key.clone()),
                false => (0, key.clone()),
            };
            let after = after.as_ref().map(position);
            let mut later = Vec::from_iter(contents.objects_under(&prefix));
            later.retain(|(key, _)| Some(position(key)) > after);
            later.sort_by_cached_key(|(key, _)| position(key));
            let page =
                Vec::from_iter(later.into_iter().take(PAGE_KEYS_MAX).map(|(key, stored)| {
                    ListedObject {
                        key: key.clone(),
                        size_bytes: stored.object.bytes.len() as u64,
                        modified_ms: stored.modified_ms,
                    }
                }));
            let next = page.get(PAGE_KEYS_MAX - 1).map(|last| last.key.clone());
            Ok((page, next))
        })
    }

    fn list_folders(
        &self,
        prefix: String,
        _: Option<String>,
    ) -> PendingResponse<'_, (Vec<String>, Option<String>)> {
        self.send(RequestKind::List, &prefix.clone(), move |contents| {
            let names = contents
                .objects_under(&prefix)
                .filter_map(|(key, _)| Some(key[prefix.len()..].split_once('/')?.0.to_owned()));
            let mut names = Vec::from_iter(names);
            names.dedup();
            if contents.lists_in_no_order {
                names.reverse();
            }
            Ok((names, None))
        })
    }

    fn delete(&self, keys: Vec<String>) -> PendingResponse<'_, ()> {
        let first = keys.first().cloned().unwrap_or_default();
        self.send(RequestKind::Delete, &first, move |contents| {
            for key in keys {
                contents.objects.remove(&key);
            }
            Ok(())
        })
    }

    fn begin_multipart(
        &self,
        key: String,
        _: UploadChecksum,
    ) -> PendingResponse<'_, MultipartUploadId> {
        self.send(RequestKind::Put, &key.clone(), move |contents| {
            let id = contents.next_number().to_string();
            let upload = UnfinishedUpload {
                key: key.clone(),
                began_ms: now_ms(),
                parts: BTreeMap::new(),
            };
            contents.unfinished.insert(id.clone(), upload);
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
        self.send(RequestKind::Put, &upload.key.clone(), move |contents| {
            let found = contents.unfinished.get_mut(&upload.id);
            let found = found.ok_or(TierError::Missing(upload.key))?;
            found.parts.insert(number, bytes);
            Ok(UploadedPart {
                etag: String::new(),
                crc32c: None,
            })
        })
    }

    fn complete_multipart(
        &self,
        upload: MultipartUploadId,
        _: Vec<UploadedPart>,
    ) -> PendingResponse<'_, ()> {
        self.send(RequestKind::Put, &upload.key.clone(), move |contents| {
            let upload = contents.take_upload(upload)?;
            let bytes = Vec::from_iter(upload.parts.into_values()).concat();
            contents.insert(upload.key, bytes.into());
            Ok(())
        })
    }

    fn abort_multipart(&self, upload: MultipartUploadId) -> PendingResponse<'_, ()> {
        self.send(RequestKind::Delete, &upload.key.clone(), move |contents| {
            contents.take_upload(upload).map(drop)
        })
    }

    fn list_unfinished(
        &self,
        prefix: String,
    ) -> PendingResponse<'_, Vec<(MultipartUploadId, i64)>> {
        self.send(RequestKind::List, &prefix.clone(), move |contents| {
            let all = contents.unfinished.iter();
            let matching = all.filter(|(_, upload)| upload.key.starts_with(&prefix));
            let described = matching.map(|(id, upload)| {
                let (key, id) = (upload.key.clone(), id.clone());
                (MultipartUploadId { key, id }, upload.began_ms)
            });
            Ok(described.collect())
        })
    }
}

/// As much of the range as there is.
fn clamped_slice(bytes: &Bytes, range: Range<u64>) -> Bytes {
    let within = |position: u64| position.min(bytes.len() as u64) as usize;
    bytes.slice(within(range.start)..within(range.end))
}

/// The batches with a right checksum, up to the first that cannot be parsed.
fn intact_batches(bytes: &Bytes) -> Vec<Bytes> {
    let parsed = batch_headers(bytes).map_while(std::result::Result::ok);
    let intact = parsed.filter_map(|(position, header)| {
        let batch = bytes.slice(position..position + header.size_bytes());
        header.verify_crc(&batch).is_ok().then_some(batch)
    });
    intact.collect()
}
