//! Cache of downloaded objects. All readers of an object share one download, which continues if they stop waiting.
//!
//! Invariant: the entries, including running downloads, stay within the limit; only a single entry may exceed it. An
//! entry that a reader still needs is not evicted: with too many readers, some wait, which avoids thrashing.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::Bucket;
use crate::bucket::Result;

/// An entry counts as no longer needed if it was not used for this long.
const NEEDED_FOR: Duration = Duration::from_secs(5);
/// How long a failure is the answer before the download is tried again.
const FAILURE_KEPT: Duration = Duration::from_secs(1);
/// The least that an entry counts, which bounds their number.
const ENTRY_MIN_BYTES: usize = 32 * 1024;

type Download<T> = Shared<BoxFuture<'static, Result<Arc<T>>>>;

pub struct Cache<T> {
    bucket: Bucket,
    max_bytes: usize,
    entries: Arc<Mutex<Entries<T>>>,
    has_room: Notify,
}

struct Entries<T> {
    by_key: HashMap<String, Entry<T>>,
    size_bytes: usize,
}

struct Entry<T> {
    download: Download<T>,
    size_bytes: usize,
    /// The last use, or the end of the download if that was later.
    used: Instant,
    is_needed: bool,
    has_failed: bool,
}

impl<T: Send + Sync + 'static> Cache<T> {
    pub fn new(bucket: Bucket, max_bytes: usize) -> Cache<T> {
        let entries = Arc::new(Mutex::new(Entries {
            by_key: HashMap::new(),
            size_bytes: 0,
        }));
        Cache {
            bucket,
            max_bytes,
            entries,
            has_room: Notify::new(),
        }
    }

    pub fn size_bytes(&self) -> usize {
        lock(&self.entries).size_bytes
    }

    /// Ready at once if the entry is there. It counts as needed until `release`.
    pub async fn get<F>(
        &self,
        key: &str,
        size_bytes: usize,
        download: impl Fn() -> F,
    ) -> Result<Arc<T>>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        loop {
            match self.begin(key, size_bytes, self.max_bytes, &download) {
                Some(download) => return download.await,
                // Entries also become free as time passes.
                None => _ = timeout(NEEDED_FOR / 10, self.has_room.notified()).await,
            }
        }
    }

    /// Starts a download unless half of the memory is needed: readers that wait come first. Returns whether the entry
    /// is there or on its way.
    pub fn prefetch<F>(&self, key: &str, size_bytes: usize, download: impl Fn() -> F) -> bool
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        self.begin(key, size_bytes, self.max_bytes / 2, &download)
            .is_some()
    }

    /// The entry stays for other readers until its room is needed.
    pub fn release(&self, key: &str) {
        if let Some(entry) = lock(&self.entries).by_key.get_mut(key) {
            entry.is_needed = false;
        }
        self.has_room.notify_one();
    }

    /// The next `get` downloads the entry again.
    pub fn forget(&self, key: &str) {
        let mut entries = lock(&self.entries);
        if entries
            .by_key
            .get(key)
            .is_some_and(|entry| entry.download.peek().is_some())
        {
            entries.remove(key);
        }
    }

    /// None: there is no room.
    fn begin<F>(
        &self,
        key: &str,
        size_bytes: usize,
        needed_max: usize,
        download: impl Fn() -> F,
    ) -> Option<Download<T>>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (now, size_bytes) = (Instant::now(), size_bytes.max(ENTRY_MIN_BYTES));
        let mut entries = lock(&self.entries);
        match entries.by_key.get_mut(key) {
            Some(entry) if entry.has_failed && now > entry.used + FAILURE_KEPT => {
                entries.remove(key)
            }
            Some(entry) if entry.has_failed => return Some(entry.download.clone()),
            Some(entry) => {
                (entry.used, entry.is_needed) = (now, true);
                return Some(entry.download.clone());
            }
            None => {}
        }
        entries.make_room(size_bytes, needed_max, self.max_bytes, now)?;
        let (all, own, download) = (Arc::downgrade(&self.entries), key.to_owned(), download());
        let download = async move {
            let outcome = download.await.map(Arc::new);
            if let Some(all) = all.upgrade()
                && let Some(entry) = lock(&all).by_key.get_mut(&own)
            {
                (entry.used, entry.has_failed) = (Instant::now(), outcome.is_err());
            }
            outcome
        };
        // The download runs on the bucket's thread, not in the task that waits for it.
        let (work, outcome) = download.remote_handle();
        let download = outcome.boxed().shared();
        self.bucket.spawn(work);
        self.bucket.spawn(download.clone().map(drop));
        let entry = Entry {
            download: download.clone(),
            size_bytes,
            used: now,
            is_needed: true,
            has_failed: false,
        };
        entries.size_bytes += size_bytes;
        entries.by_key.insert(key.to_owned(), entry);
        Some(download)
    }
}

impl<T> Entries<T> {
    fn remove(&mut self, key: &str) {
        self.size_bytes -= self.by_key.remove(key).map_or(0, |entry| entry.size_bytes);
    }

    fn make_room(
        &mut self,
        size_bytes: usize,
        needed_max: usize,
        max_bytes: usize,
        now: Instant,
    ) -> Option<()> {
        if self.size_bytes + size_bytes <= needed_max {
            return Some(());
        }
        let is_free = |entry: &Entry<T>| {
            entry.download.peek().is_some()
                && (!entry.is_needed || entry.has_failed || now > entry.used + NEEDED_FOR)
        };
        let mut free: Vec<(&String, &Entry<T>)> = self
            .by_key
            .iter()
            .filter(|(_, entry)| is_free(entry))
            .collect();
        let needed = self.size_bytes
            - free
                .iter()
                .map(|(_, entry)| entry.size_bytes)
                .sum::<usize>();
        if needed > 0 && needed + size_bytes > needed_max {
            return None;
        }
        free.sort_unstable_by_key(|(_, entry)| entry.used);
        let mut excess = (self.size_bytes + size_bytes).saturating_sub(max_bytes);
        let is_evicted = |(_, entry): &(&String, &Entry<T>)| {
            let is_too_full = excess > 0;
            excess = excess.saturating_sub(entry.size_bytes);
            is_too_full
        };
        let evicted: Vec<String> = free
            .into_iter()
            .take_while(is_evicted)
            .map(|(key, _)| key.clone())
            .collect();
        evicted.iter().for_each(|key| self.remove(key));
        Some(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
