//! Runs the disk reads of fetches in parallel, and reads ahead.
//!
//! Invariant: a fetch always gets one thread. Further threads, and those that read ahead, are bounded for the whole
//! broker and never waited for. So a slow disk does not multiply the threads that consumers block.

use std::iter::{from_fn, once};
use std::sync::Arc;

use bytes::Bytes;
use chronik_storage::{LocatedBatches, map_in_parallel};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

const READ_BYTES: &str = "chronik_broker_fetch_segment_bytes";
const AHEAD_BYTES: &str = "chronik_broker_fetch_read_ahead_bytes";

const THREADS_PER_FETCH: usize = 4;
const EXTRA_THREADS_MAX: usize = 24;
const AHEAD_THREADS_MAX: usize = 8;
/// For smaller reads, the kernel's own read-ahead is enough.
const AHEAD_MIN_BYTES: usize = 64 * 1024;

/// One per broker. Clones share the bounds.
#[derive(Clone)]
pub struct DiskReaders {
    extra_threads: Arc<Semaphore>,
    read_ahead_threads: Arc<Semaphore>,
    read_bytes: Counter,
    ahead_bytes: Counter,
}

impl Default for DiskReaders {
    fn default() -> Self {
        DiskReaders {
            extra_threads: Arc::new(Semaphore::new(EXTRA_THREADS_MAX)),
            read_ahead_threads: Arc::new(Semaphore::new(AHEAD_THREADS_MAX)),
            read_bytes: Counter::default(),
            ahead_bytes: Counter::default(),
        }
    }
}

impl DiskReaders {
    pub fn register_metrics(&self, registry: &mut Registry) {
        let help = "Bytes of records in reads for fetches that began in a segment, on the disk or in the page cache";
        registry.register(READ_BYTES, help, self.read_bytes.clone());
        let help =
            "Bytes of segments that the kernel was asked to load for consumers' next fetches";
        registry.register(AHEAD_BYTES, help, self.ahead_bytes.clone());
    }

    /// The result of `LocatedBatches::read` for each. What follows them is loaded while the response travels, unless the
    /// page cache has it.
    pub async fn read(&self, mut all: Vec<Arc<LocatedBatches>>) -> Vec<Option<Vec<Bytes>>> {
        let read = self.map_in_parallel(all.clone(), |one| {
            let runs = one.read()?;
            Some((
                runs,
                one.size_bytes() >= AHEAD_MIN_BYTES && one.needs_read_ahead(),
            ))
        });
        let read = read.await;
        self.read_bytes
            .inc_by(all.iter().map(|one| one.size_bytes() as u64).sum());
        let mut results = read.iter();
        all.retain(|_| matches!(results.next(), Some(Some((_, true)))));
        if !all.is_empty()
            && let Ok(permit) = self.read_ahead_threads.clone().try_acquire_owned()
        {
            let counter = self.ahead_bytes.clone();
            spawn_blocking(move || {
                counter.inc_by(all.iter().map(|one| one.read_ahead()).sum());
                drop(permit);
            });
        }
        Vec::from_iter(read.into_iter().map(|one| one.map(|(runs, _)| runs)))
    }

    /// The results of `work`, in order; also `None` if the runtime shuts down. If the future is dropped, no further
    /// item begins.
    pub async fn map_in_parallel<T: Send + 'static, R: Send + 'static>(
        &self,
        items: Vec<T>,
        work: fn(T) -> Option<R>,
    ) -> Vec<Option<R>> {
        let count = items.len();
        let further = from_fn(|| self.extra_threads.clone().try_acquire_owned().ok());
        let permits = once(None).chain(further.map(Some)).take(THREADS_PER_FETCH);
        let results = map_in_parallel(permits, items, work).await;
        results.unwrap_or_else(|_| (0..count).map(|_| None).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::testing::cluster::LIMIT;

    #[tokio::test]
    async fn reads_run_at_the_same_time() {
        let (mut senders, receivers): (Vec<_>, Vec<_>) =
            (0..THREADS_PER_FETCH).map(|_| channel()).unzip();
        // Each waits for the next one.
        senders.rotate_right(1);
        let items = senders.into_iter().zip(receivers).enumerate().collect();
        let readers = DiskReaders::default();
        let received = readers.map_in_parallel(items, |(number, (sender, receiver))| {
            sender.send(number).ok()?;
            receiver.recv_timeout(LIMIT).ok()
        });
        assert_eq!(received.await, [1, 2, 3, 0].map(Some));
    }

    #[tokio::test]
    async fn a_fetch_does_not_wait_for_further_threads() {
        let readers = DiskReaders::default();
        readers.extra_threads.forget_permits(EXTRA_THREADS_MAX);
        assert_eq!(
            readers.map_in_parallel(vec![1, 2, 3], Some).await,
            [1, 2, 3].map(Some)
        );
    }
}
