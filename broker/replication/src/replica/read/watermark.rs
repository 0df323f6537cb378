//! A partition's high watermark and last stable offset, and tasks that wait for them to advance.
//!
//! Invariant: neither decreases, and the last stable offset is never above the high watermark. A waiter that registers
//! before it reads either offset is woken whenever that one advances, so a long poll needs no timer to check again.
//! A watcher of many partitions also learns which of them have changed.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};

use chronik_types::offset::Offset;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// Which records a consumer reads, Kafka's `isolation.level`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Records below the last stable offset; the consumer skips those of aborted transactions.
    ReadCommitted,
}

impl Isolation {
    pub fn new(read_committed: bool) -> Isolation {
        match read_committed {
            true => Isolation::ReadCommitted,
            false => Isolation::ReadUncommitted,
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
    pub fn of(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        }
    }
}

/// The ends of one partition.
#[derive(Debug, Default)]
pub struct Watermark {
    high_watermark: AtomicI64,
    last_stable_offset: AtomicI64,
    waiter_count: AtomicUsize,
    next_waiter: AtomicU64,
    waiters: Mutex<HashMap<u64, Waiter>>,
}

#[derive(Debug)]
enum Waiter {
    /// Woken by every advance of one end.
    Reader(Isolation, Arc<Notify>),
    /// Gets this key at the next change of any kind, and is removed then. So an abandoned watcher costs nothing more.
    Watcher(u64, Arc<Changes>),
}

/// The keys of the partitions that have changed since their watcher last asked. Owned by a fetch session.
#[derive(Debug, Default)]
pub struct Changes {
    keys: Mutex<Vec<u64>>,
    /// Notified after each new key.
    pub notify: Arc<Notify>,
}

impl Changes {
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut *self.keys.lock())
    }
}

impl Watermark {
    /// The high watermark.
    pub fn get(&self) -> Offset {
        Offset(self.high_watermark.load(Ordering::SeqCst))
    }

    pub fn ends(&self) -> ReadLimits {
        // In the opposite order to `advance`, so that the last stable offset is not above the high watermark.
        let last_stable_offset = Offset(self.last_stable_offset.load(Ordering::SeqCst));
        let high_watermark = self.get();
        assert!(
            last_stable_offset <= high_watermark,
            "last stable offset {last_stable_offset} is above high watermark {high_watermark}"
        );
        ReadLimits {
            high_watermark,
            last_stable_offset,
        }
    }

    /// Moves the ends up and wakes those who wait for them; lower values change nothing. Watchers are woken in any
    /// case, because an entry without records may have moved the log start.
    pub fn advance(&self, to: ReadLimits) {
        assert!(
            (Offset::ZERO..=to.high_watermark).contains(&to.last_stable_offset),
            "the last stable offset is not between 0 and the high watermark: {to:?}"
        );
        let raise = |end: &AtomicI64, to: Offset| end.fetch_max(to.0, Ordering::SeqCst) < to.0;
        let has_more = raise(&self.high_watermark, to.high_watermark);
        let has_more_stable = raise(&self.last_stable_offset, to.last_stable_offset);
        self.wake(|isolation| match isolation {
            Isolation::ReadUncommitted => has_more,
            Isolation::ReadCommitted => has_more_stable,
        });
    }

    /// Wakes all waiters without changing an end, after a leadership change or the removal of the replica.
    pub fn wake_all(&self) {
        self.wake(|_| true);
    }

    pub fn has_waiters(&self) -> bool {
        self.waiter_count.load(Ordering::SeqCst) > 0
    }

    fn wake(&self, is_wanted: impl Fn(Isolation) -> bool) {
        // No wake-up is lost: a waiter first raises the count and then reads the ends, while `advance` first stores
        // the ends and then reads the count. At least one of them sees the other's change.
        if !self.has_waiters() {
            return;
        }
        let mut waiters = self.waiters();
        waiters.retain(|_, waiter| match waiter {
            Waiter::Reader(isolation, notify) => {
                if is_wanted(*isolation) {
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
        isolation: Isolation,
        waiter: Arc<Notify>,
    ) -> WatermarkSubscription {
        self.add(Waiter::Reader(isolation, waiter))
    }

    /// Adds `key` to `changes` once: at the next applied entry or change of leadership. Call it before each read.
    pub fn watch(self: &Arc<Self>, key: u64, changes: Arc<Changes>) -> WatermarkSubscription {
        self.add(Waiter::Watcher(key, changes))
    }

    fn add(self: &Arc<Self>, waiter: Waiter) -> WatermarkSubscription {
        let id = self.next_waiter.fetch_add(1, Ordering::Relaxed);
        let mut waiters = self.waiters();
        waiters.insert(id, waiter);
        self.waiter_count.store(waiters.len(), Ordering::SeqCst);
        drop(waiters);
        WatermarkSubscription {
            watermark: self.clone(),
            id,
        }
    }

    fn waiters(&self) -> MutexGuard<'_, HashMap<u64, Waiter>> {
        self.waiters.lock()
    }
}

/// Keeps a waiter registered; owned by the long poll or its session.
#[derive(Debug)]
pub struct WatermarkSubscription {
    watermark: Arc<Watermark>,
    id: u64,
}

impl Drop for WatermarkSubscription {
    fn drop(&mut self) {
        let mut waiters = self.watermark.waiters();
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
        let watermark = Watermark::default();
        watermark.advance(ends(5, 4));
        watermark.advance(ends(3, 3));
        assert_eq!(watermark.ends(), ends(5, 4));
        assert_eq!(watermark.get(), Offset(5));
    }

    #[test]
    #[should_panic(expected = "not between 0 and the high watermark")]
    fn a_last_stable_offset_above_the_high_watermark_is_never_published() {
        Watermark::default().advance(ends(4, 5));
    }

    #[tokio::test]
    async fn a_waiter_is_woken_by_any_of_its_partitions_and_unregisters_on_drop() {
        let (a, b) = (
            Arc::new(Watermark::default()),
            Arc::new(Watermark::default()),
        );
        let notify = Arc::new(Notify::new());
        let register = |end: &Arc<Watermark>| end.register(Isolation::default(), notify.clone());
        let registrations = [register(&a), register(&b)];
        b.advance(ends(1, 1));
        let woken = tokio::time::timeout(Duration::from_secs(5), notify.notified()).await;
        assert!(woken.is_ok());
        drop(registrations);
        assert_eq!((a.waiters().len(), b.waiters().len()), (0, 0));
    }

    #[test]
    fn a_watcher_gets_its_key_once_even_if_the_ends_stay() {
        let (watermark, changes) = (Arc::new(Watermark::default()), Arc::new(Changes::default()));
        let _watch = watermark.watch(7, changes.clone());
        watermark.advance(ends(0, 0));
        watermark.advance(ends(1, 1));
        assert!(changes.notify.notified().now_or_never().is_some());
        assert_eq!((changes.take(), watermark.has_waiters()), (vec![7], false));
    }

    #[test]
    fn a_waiter_for_committed_records_sleeps_until_there_are_more() {
        let watermark = Arc::new(Watermark::default());
        let notify = Arc::new(Notify::new());
        let _registered = watermark.register(Isolation::ReadCommitted, notify.clone());
        watermark.advance(ends(7, 0));
        assert!(notify.notified().now_or_never().is_none());
        watermark.advance(ends(7, 7));
        assert!(notify.notified().now_or_never().is_some());
    }
}
