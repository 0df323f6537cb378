//! A memory pool whose users may wait for more while they hold some, as half-read requests do.
//!
//! A holder may grow by any amount while all others together hold less than the pool's size. Waiters are ranked by what
//! they hold, and then by their tickets, so work that has begun ends first.
//!
//! Invariants: what has grown by that rule is at most the pool's size plus one holder. Waiters never wait only for each
//! other: the holder that grew last can grow again until it is done, and without it the pool has capacity for any
//! other.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use chronik_service::memory::{MemoryPool, MemoryPoolUsage, PoolReservation, StallTracker};
use parking_lot::Mutex;
use tokio::time::sleep;

/// While others wait for the pool, a client has this long to send a request, or to take a response of the REST port.
pub const TRANSFER_TIME_MAX: Duration = Duration::from_secs(30);
/// How often a slow connection checks whether others wait for its memory.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A memory pool with ranked waiters. Clones share the bytes.
#[derive(Debug, Clone)]
pub struct RankedPool(Arc<PoolState>);

#[derive(Debug)]
struct PoolState {
    pool: MemoryPool,
    waiters: Mutex<Waiters>,
    waits: StallTracker,
    last_ticket: AtomicU64,
}

type Waiters = BTreeMap<WaiterRank, Waker>;
/// The bytes that a waiter holds, and its ticket.
type WaiterRank = (Reverse<usize>, QueueTicket);

/// A position in the order of arrival. It must be in one wait at a time, and can be used again after a wait that was
/// abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueTicket(u64);

/// Bytes of a pool, until it is dropped.
#[derive(Debug)]
pub struct MemoryReservation {
    pool: RankedPool,
    held: PoolReservation,
}

/// Leaves the queue when it is dropped.
struct Waiter<'a> {
    shared: &'a PoolState,
    rank: WaiterRank,
}

impl RankedPool {
    pub fn new(size_bytes: usize) -> Self {
        Self(Arc::new(PoolState {
            pool: MemoryPool::new(size_bytes),
            waiters: Mutex::default(),
            waits: StallTracker::default(),
            last_ticket: AtomicU64::new(0),
        }))
    }

    pub fn size_bytes(&self) -> usize {
        self.0.pool.size_bytes()
    }

    pub fn free_bytes(&self) -> usize {
        self.0.pool.free_bytes()
    }

    pub fn usage(&self, name: &'static str) -> MemoryPoolUsage {
        MemoryPoolUsage {
            stalled_for: self.0.waits.stalled_for(),
            ..self.0.pool.usage(name)
        }
    }

    pub fn has_waiters(&self) -> bool {
        !self.0.waiters.lock().is_empty()
    }

    /// Completes when a holder has to release its memory: after `time`, as soon as others wait.
    pub async fn until_contended_after(&self, time: Duration) {
        sleep(time).await;
        while !self.has_waiters() {
            sleep(CHECK_INTERVAL).await;
        }
    }

    pub fn next_ticket(&self) -> QueueTicket {
        QueueTicket(self.0.last_ticket.fetch_add(1, Ordering::Relaxed))
    }

    /// Takes bytes at once, even if that overdraws the pool.
    pub fn force_reserve(&self, bytes: usize) -> MemoryReservation {
        MemoryReservation {
            pool: self.clone(),
            held: self.0.pool.force_reserve(bytes),
        }
    }
}

impl PoolState {
    fn has_capacity_for(&self, (Reverse(held), _): WaiterRank) -> bool {
        self.pool.used_bytes() < self.pool.size_bytes().saturating_add(held)
    }

    fn can_grant_waiter(&self, waiters: &Waiters, rank: WaiterRank) -> bool {
        waiters.keys().next().is_none_or(|first| *first >= rank) && self.has_capacity_for(rank)
    }

    fn wake_next(&self, waiters: &Waiters) {
        if let Some((rank, waker)) = waiters.first_key_value()
            && self.has_capacity_for(*rank)
        {
            waker.wake_by_ref();
        }
    }
}

impl MemoryReservation {
    pub(crate) fn pool(&self) -> &RankedPool {
        &self.pool
    }

    pub(crate) fn bytes(&self) -> usize {
        self.held.bytes()
    }

    /// Grows to `bytes`, unless `grow` with a new ticket would wait.
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        let shared = &self.pool.0;
        let waiters = shared.waiters.lock();
        let is_next =
            shared.can_grant_waiter(&waiters, (Reverse(self.bytes()), QueueTicket(u64::MAX)));
        if is_next {
            self.held.resize(bytes.max(self.held.bytes()));
        }
        is_next
    }

    /// Waits until it may grow to `bytes`. The caller must keep polling or drop the future: others wait behind it.
    pub(crate) async fn grow(&mut self, bytes: usize, ticket: QueueTicket) {
        let (shared, held) = (&*self.pool.0, &mut self.held);
        let rank = (Reverse(held.bytes()), ticket);
        let _waiter = Waiter { shared, rank };
        let grown = poll_fn(|context| {
            let mut waiters = shared.waiters.lock();
            if !shared.can_grant_waiter(&waiters, rank) {
                waiters.insert(rank, context.waker().clone());
                return Poll::Pending;
            }
            held.resize(bytes.max(held.bytes()));
            Poll::Ready(())
        });
        shared.waits.track(grown).await;
    }

    /// Never waits, so it may overdraw the pool. A holder that grows in this way must not wait for more.
    pub(crate) fn resize(&mut self, bytes: usize) {
        let frees = bytes < self.held.bytes();
        self.held.resize(bytes);
        if frees {
            self.pool.0.wake_next(&self.pool.0.waiters.lock());
        }
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.shared.waiters.lock();
        waiters.remove(&self.rank);
        self.shared.wake_next(&waiters);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::future::{join_all, poll_immediate};
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};
    use tokio::task::yield_now;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn holders_go_before_new_work_and_an_old_ticket_before_a_new_one() {
        let pool = RankedPool::new(100);
        let [old, new, newest] = [(); 3].map(|()| pool.next_ticket());
        let [mut first, mut second, mut begun, full] =
            [0, 0, 10, 100].map(|bytes| pool.force_reserve(bytes));
        let mut second = pin!(second.grow(100, new));
        let mut first = pin!(first.grow(100, old));
        assert!(poll_immediate(&mut second).await.is_none());
        assert!(poll_immediate(&mut first).await.is_none());
        {
            let mut begun = pin!(begun.grow(20, newest));
            assert!(poll_immediate(&mut begun).await.is_none());
            drop(full);
            assert!(
                poll_immediate(&mut first).await.is_none() && !pool.force_reserve(0).try_grow(1)
            );
            begun.await;
        }
        assert!(poll_immediate(&mut second).await.is_none());
        first.await;
        assert!(poll_immediate(&mut second).await.is_none() && pool.has_waiters());
    }

    #[tokio::test]
    async fn a_slow_holder_gives_way_only_after_its_time_and_once_others_wait() {
        let (pool, moment) = (RankedPool::new(100), Duration::from_millis(20));
        let (_slow, mut other) = (pool.force_reserve(100), pool.force_reserve(0));
        let mut overdue = pin!(pool.until_contended_after(Duration::ZERO));
        assert!(timeout(moment, &mut overdue).await.is_err());
        let mut waiting = pin!(other.grow(1, pool.next_ticket()));
        assert!(poll_immediate(&mut waiting).await.is_none());
        let in_time = pool.until_contended_after(TRANSFER_TIME_MAX);
        assert!(timeout(moment, in_time).await.is_err());
        timeout(TRANSFER_TIME_MAX, overdue).await.unwrap();
    }

    #[tokio::test]
    async fn work_that_grows_in_any_order_ends_and_exceeds_the_pool_by_one_holder_at_most() {
        const SIZE: usize = 100;
        const LARGEST: usize = 150;
        for seed in 0..200 {
            let pool = RankedPool::new(SIZE);
            let work = (0..20).map(|number| {
                let (pool, mut random) = (pool.clone(), StdRng::seed_from_u64(seed * 20 + number));
                tokio::spawn(async move {
                    let (mut hold, ticket) = (pool.force_reserve(0), pool.next_ticket());
                    let size = random.random_range(1..=LARGEST);
                    while hold.bytes() < size {
                        let arrived = size.min(hold.bytes() + random.random_range(0..20));
                        hold.grow(size, ticket).await;
                        assert!(pool.usage("").used_bytes < SIZE + LARGEST, "seed {seed}");
                        hold.resize(arrived);
                        for _ in 0..random.random_range(0..3) {
                            yield_now().await;
                        }
                    }
                })
            });
            let ended = timeout(TRANSFER_TIME_MAX, join_all(work)).await;
            assert!(
                ended.is_ok_and(|all| all.iter().all(Result::is_ok)),
                "seed {seed}"
            );
            assert!(pool.free_bytes() == SIZE && !pool.has_waiters());
        }
    }
}
