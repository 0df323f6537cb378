//! A partition's high watermark and last stable offset, and tasks that wait for them to advance.
//!
//! Invariant: neither decreases, and the last stable offset is never above the high watermark. A waiter that registers
//! before it reads either offset is woken whenever that one advances, so a long poll needs no timer to check again.
//! A watcher of many partitions also learns which of them have changed.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use chronik_types::id_map::IdMap;
use chronik_types::offset::Offset;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Which records a consumer reads, Kafka's `isolation.level`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadIsolation {
    /// All records below the high watermark, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Records below the last stable offset; the consumer skips those of aborted transactions.
    ReadCommitted,
}

impl ReadIsolation {
    pub fn new(read_committed: bool) -> ReadIsolation {
        match read_committed {
            true => ReadIsolation::ReadCommitted,
            false => ReadIsolation::ReadUncommitted,
        }
    }
}

/// How far a partition can be read. Both ends are exclusive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReadLimits {
    pub high_watermark: Offset,
    /// All transactions with records below it have ended.
    pub last_stable_offset: Offset,
}

impl ReadLimits {
    pub fn for_isolation(&self, isolation: ReadIsolation) -> Offset {
        match isolation {
            ReadIsolation::ReadUncommitted => self.high_watermark,
            ReadIsolation::ReadCommitted => self.last_stable_offset,
        }
    }
}

/// The high watermark and the last stable offset of one partition, with their waiters.
#[derive(Debug, Default)]
pub struct PartitionWatermarks {
    high_watermark: AtomicI64,
    last_stable_offset: AtomicI64,
    waiter_count: AtomicUsize,
    next_waiter: AtomicU64,
    waiters: Mutex<IdMap<u64, Waiter>>,
}

#[derive(Debug)]
enum Waiter {
    /// Woken by every advance of one end.
    Reader(ReadIsolation, Arc<Notify>),
    /// Gets this key at the next change of any kind, and is removed then. So an abandoned watcher costs nothing more.
    Watcher(u64, Arc<ChangedPartitions>),
}

/// The keys of the partitions that have changed since their watcher last asked. Owned by a fetch session.
#[derive(Debug, Default)]
pub struct ChangedPartitions {
    keys: Mutex<Vec<u64>>,
    /// Notified after each new key.
    pub notify: Arc<Notify>,
}

impl ChangedPartitions {
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut *self.keys.lock())
    }
}

impl PartitionWatermarks {
    /// The high watermark.
    pub fn high_watermark(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::SeqCst))
    }

    pub fn read_limits(&self) -> ReadLimits {
        // In the opposite order to `advance`, so that the last stable offset is not above the high watermark.
        let last_stable_offset = Offset(self.last_stable_offset.load(Ordering::SeqCst));
        let high_watermark = self.high_watermark();
        assert!(
            last_stable_offset <= high_watermark,
            "last stable offset {last_stable_offset} is above high watermark {high_watermark}"
        );
        ReadLimits {
            high_watermark,
            last_stable_offset,
        }
    }

    /// Raises the offsets and wakes their waiters; lower values change nothing. Watchers are woken in any case, because
    /// an entry without records may have moved the log start.
    pub fn advance(&self, to: ReadLimits) {
        assert!(
            (Offset::ZERO..=to.high_watermark).contains(&to.last_stable_offset),
            "the last stable offset is not between 0 and the high watermark: {to:?}"
        );
        let raise = |end: &AtomicI64, to: Offset| end.fetch_max(to.0, Ordering::SeqCst) < to.0;
        let has_more = raise(&self.high_watermark, to.high_watermark);
        let has_more_stable = raise(&self.last_stable_offset, to.last_stable_offset);
        self.wake(|isolation| match isolation {
            ReadIsolation::ReadUncommitted => has_more,
            ReadIsolation::ReadCommitted => has_more_stable,
        });
    }

    /// Wakes all waiters without changing an end, after a leadership change or the removal of the replica.
    pub fn wake_all(&self) {
        self.wake(|_| true);
    }

    pub fn has_waiters(&self) -> bool {
        self.waiter_count.load(Ordering::SeqCst) > 0
    }

    fn wake(&self, should_wake: impl Fn(ReadIsolation) -> bool) {
        // No wake-up is lost: a waiter first raises the count and then reads the ends, while `advance` first stores
        // the ends and then reads the count. At least one of them sees the other's change.
        if !self.has_waiters() {
            return;
        }
        let mut waiters = self.lock_waiters();
        waiters.retain(|_, waiter| match waiter {
            Waiter::Reader(isolation, notify) => {
                if should_wake(*isolation) {
                    notify.notify_one();
                }
                true
            }
            Waiter::Watcher(key, changes) => {
                changes.keys.lock().push(*key);
                changes.notify.notify_one();
                false
            }
        });
        self.waiter_count.store(waiters.len(), Ordering::SeqCst);
    }

    /// Notifies `waiter` of every advance of the end that `isolation` names, until the registration is dropped. A
    /// waiter may be registered with many partitions.
    pub fn register(
        self: &Arc<Self>,
        isolation: ReadIsolation,
        waiter: Arc<Notify>,
    ) -> WatermarkSubscription {
        self.add_waiter(Waiter::Reader(isolation, waiter))
    }

    /// Adds `key` to `changes` once: at the next applied entry or change of leadership. Call it before each read.
    pub fn watch_next_change(
        self: &Arc<Self>,
        key: u64,
        changes: Arc<ChangedPartitions>,
    ) -> WatermarkSubscription {
        self.add_waiter(Waiter::Watcher(key, changes))
    }

    fn add_waiter(self: &Arc<Self>, waiter: Waiter) -> WatermarkSubscription {
        let id = self.next_waiter.fetch_add(1, Ordering::Relaxed);
        let mut waiters = self.lock_waiters();
        waiters.insert(id, waiter);
        self.waiter_count.store(waiters.len(), Ordering::SeqCst);
        drop(waiters);
        WatermarkSubscription {
            watermark: self.clone(),
            id,
        }
    }

    fn lock_waiters(&self) -> MutexGuard<'_, IdMap<u64, Waiter>> {
        self.waiters.lock()
    }
}

/// Keeps a waiter registered; owned by the long poll or its session.
#[derive(Debug)]
pub struct WatermarkSubscription {
    watermark: Arc<PartitionWatermarks>,
    id: u64,
}

impl Drop for WatermarkSubscription {
    fn drop(&mut self) {
        let mut waiters = self.watermark.lock_waiters();
        waiters.remove(&self.id);
        self.watermark
            .waiter_count
            .store(waiters.len(), Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    fn ends(high_watermark: i64, last_stable_offset: i64) -> ReadLimits {
        ReadLimits {
            high_watermark: Offset(high_watermark),
            last_stable_offset: Offset(last_stable_offset),
        }
    }

    #[test]
    fn the_ends_never_fall() {
        let watermark = PartitionWatermarks::default();
        watermark.advance(ends(5, 4));
        watermark.advance(ends(3, 3));
        assert_eq!(watermark.read_limits(), ends(5, 4));
        assert_eq!(watermark.high_watermark(), Offset(5));
    }

    #[test]
    #[should_panic(expected = "not between 0 and the high watermark")]
    fn a_last_stable_offset_above_the_high_watermark_is_never_published() {
        PartitionWatermarks::default().advance(ends(4, 5));
    }

    #[tokio::test]
    async fn a_waiter_is_woken_by_any_of_its_partitions_and_unregisters_on_drop() {
        let (a, b) = (
            Arc::new(PartitionWatermarks::default()),
            Arc::new(PartitionWatermarks::default()),
        );
        let notify = Arc::new(Notify::new());
        let register =
            |end: &Arc<PartitionWatermarks>| end.register(ReadIsolation::default(), notify.clone());
        let registrations = [register(&a), register(&b)];
        b.advance(ends(1, 1));
        let woken = tokio::time::timeout(Duration::from_secs(5), notify.notified()).await;
        assert!(woken.is_ok());
        drop(registrations);
        assert_eq!((a.lock_waiters().len(), b.lock_waiters().len()), (0, 0));
    }

    #[test]
    fn a_watcher_gets_its_key_once_even_if_the_ends_stay() {
        let (watermark, changes) = (
            Arc::new(PartitionWatermarks::default()),
            Arc::new(ChangedPartitions::default()),
        );
        let _watch = watermark.watch_next_change(7, changes.clone());
        watermark.advance(ends(0, 0));
        watermark.advance(ends(1, 1));
        assert!(changes.notify.notified().now_or_never().is_some());
        assert_eq!((changes.take(), watermark.has_waiters()), (vec![7], false));
    }

    #[test]
    fn a_waiter_for_committed_records_sleeps_until_there_are_more() {
        let watermark = Arc::new(PartitionWatermarks::default());
        let notify = Arc::new(Notify::new());
        let _registered = watermark.register(ReadIsolation::ReadCommitted, notify.clone());
        watermark.advance(ends(7, 0));
        assert!(notify.notified().now_or_never().is_none());
        watermark.advance(ends(7, 7));
        assert!(notify.notified().now_or_never().is_some());
    }
}
