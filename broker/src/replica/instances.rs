//! Counts the open Raft instances of a broker against their share of its memory.
//!
//! Invariant: only new records wait for room. Followers, voters and candidates open at once, because the instances that
//! are open may need them before they can close. The leaders of their groups have waited on their own brokers.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use chronik_storage::{LogEntry, Payload};
use chronik_telemetry::memory::{Held, Pool, Usage, Waits};
use chronik_types::record_batch;
use openraft::RaftMetrics;
use openraft::entry::EntryPayload;
use tokio::sync::{Mutex, Notify, Semaphore};
use tokio::time::sleep;

use super::Replica;
use super::raft_config::{Entry, EntryData, TypeConfig};

use std::{env, sync::LazyLock}; // EXPERIMENT
#[rustfmt::skip] // EXPERIMENT
static TRY: LazyLock<String> = LazyLock::new(|| env::var("CHRONIK_TRY").unwrap_or_default()); // EXPERIMENT

/// The memory of an open instance, with its tasks, queues and sessions.
pub const INSTANCE_BYTES: usize = 90 << 10;
/// Without room, one leader opens in this time all the same: the open instances may stay in use for ever.
const OVERDRAFT_INTERVAL: Duration = Duration::from_millis(20);
/// Larger entries open a follower's instance in any case, because a resting follower syncs one append at a time.
const AT_REST_BYTES_MAX: usize = 64 * 1024;
/// Leaders that open for new records at the same time. More would only make each of them slower, and take the room of
/// instances that are needed again.
const WAKES_MAX: usize = 64;

/// One per broker. Clones share the count.
#[derive(Debug, Clone)]
pub struct Instances {
    pool: Pool,
    /// Held by the leader that overdraws the pool next. The lock is fair.
    overdraft: Arc<Mutex<()>>,
    crowded: Arc<Notify>,
    wakes: Arc<Semaphore>,
    /// An overdraft is progress too, which the pool does not see.
    waits: Waits,
}

impl Default for Instances {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Instances {
    pub fn new(open_max: Option<usize>) -> Self {
        let size_bytes = open_max.map_or(usize::MAX, |max| max.saturating_mul(INSTANCE_BYTES));
        Self {
            pool: Pool::new(size_bytes),
            overdraft: Arc::default(),
            crowded: Arc::default(),
            wakes: Arc::new(Semaphore::new(WAKES_MAX)),
            waits: Waits::default(),
        }
    }

    pub fn open_max(&self) -> usize {
        self.pool.size_bytes() / INSTANCE_BYTES
    }

    pub fn usage(&self) -> Usage {
        Usage {
            stalled_for: self.waits.stalled_for(),
            ..self.pool.usage("replicas")
        }
    }

    /// Waits until an instance has used up the room, so that idle ones should close. Only `resting` may call this.
    pub async fn crowded(&self) {
        self.crowded.notified().await;
    }

    /// The idle time by which an instance is chosen to close. Those in `alike` count as equally idle, so that group ids
    /// decide. When clients cycle through more partitions than fit, the same ones then stay open on every broker.
    pub fn rank(idle: Duration, alike: Range<Duration>) -> Duration {
        let is_on = TRY.contains('b'); // EXPERIMENT
        match is_on && alike.contains(&idle) {
            true => alike.start,
            false => idle,
        }
    }

    /// What a resting follower appends for this entry. `None`: it has to open its instance. The last quarter of the
    /// room is left to leaders, which cannot work without one. The log checks that the offsets continue it.
    pub(super) fn payload_at_rest(&self, entry: &Entry) -> Option<Payload> {
        let bytes = match &entry.payload {
            EntryPayload::Blank => return Some(Payload::Blank),
            EntryPayload::Normal(EntryData::Batches(batches)) => &batches.bytes,
            _ => return None,
        };
        TRY.contains('a').then_some(())?; // EXPERIMENT
        if self.pool.free_bytes() >= self.pool.size_bytes() / 4 || bytes.len() > AT_REST_BYTES_MAX {
            return None;
        }
        let (_, first) = record_batch::batches(bytes).next()?.ok()?;
        let (_, last) = record_batch::batches(bytes).last()?.ok()?;
        Some(Payload::Batches {
            bytes: bytes.clone(),
            base_offset: first.base_offset,
            next_offset: last.next_offset(),
        })
    }

    /// Whether the entry has records, and so few that a resting replica applies them.
    pub(super) fn has_few_records(entry: &LogEntry) -> bool {
        let is_on = TRY.contains('a'); // EXPERIMENT
        is_on
            && matches!(&entry.payload, Payload::Batches { bytes, .. } if bytes.len() <= AT_REST_BYTES_MAX)
    }

    /// Counts an instance that has opened.
    pub(super) fn count(&self) -> Held {
        let held = self.pool.count(INSTANCE_BYTES);
        if self.pool.free_bytes() == 0 {
            self.crowded.notify_one();
        }
        held
    }

    async fn reserve(&self) -> Held {
        let overdraft = async {
            let _turn = self.overdraft.lock().await;
            sleep(OVERDRAFT_INTERVAL).await;
        };
        let room = async {
            tokio::select! {
                biased;
                held = self.pool.take(INSTANCE_BYTES) => held,
                () = overdraft => self.pool.count(INSTANCE_BYTES),
            }
        };
        self.waits.during(room).await
    }
}

impl Replica {
    /// Waits until a resting leader has room to open its instance for new records. Keep the result until it has.
    pub(super) async fn room_to_open(&self) -> Option<Held> {
        match self.engine.peek(|_| ()).is_none() && self.engine.leads_at_rest() {
            true if TRY.contains('b') => Box::pin(self.open_in_turn()).await, // EXPERIMENT
            true => Some(self.engine.instances.reserve().await),
            false => None,
        }
    }

    /// Opens the instance, and waits a moment for the commit of its blank entry. That renews the lease, so Raft does
    /// not refuse the first proposal, and no heartbeat is needed.
    async fn open_in_turn(&self) -> Option<Held> {
        let instances = &self.engine.instances;
        let _turn = instances.wakes.acquire().await.ok()?;
        let room = instances.reserve().await;
        let raft = self.leading_raft().await?;
        let is_applied = |now: &RaftMetrics<TypeConfig>| {
            now.last_applied.map(|log_id| log_id.index) >= now.last_log_index
        };
        // A group without a majority must not keep its turn from the others.
        let wait = raft.wait(Some(self.heartbeat_interval));
        let _ = wait.metrics(is_applied, "the blank entry").await;
        Some(room)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn an_overdraft_is_progress() {
        let instances = Instances::new(Some(1));
        let _follower = instances.count();
        let [mut first, mut second] = [(); 2].map(|()| Box::pin(instances.reserve()));
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        let before = Instant::now();
        let _first = first.await;
        assert!(instances.usage().stalled_for < before.elapsed());
    }

    #[tokio::test]
    async fn without_room_leaders_open_one_by_one_and_followers_at_once() {
        let instances = Instances::new(Some(4));
        let leaders = [(); 4].map(|()| instances.reserve().now_or_never().unwrap());
        let follower = instances.count();
        assert!(instances.crowded().now_or_never().is_some());

        let began = Instant::now();
        let more = join_all((0..10).map(|_| instances.reserve())).await;
        assert!(began.elapsed() >= 10 * OVERDRAFT_INTERVAL);
        assert_eq!(instances.usage().used_bytes, 15 * INSTANCE_BYTES);
        drop((leaders, follower, more));
        assert!(instances.reserve().now_or_never().is_some());
    }
}
