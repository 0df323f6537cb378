//! Counts the open Raft instances of a broker against their share of its memory.
//!
//! Invariant: only new records wait for room. Followers, voters and candidates open at once, because the instances that
//! are open may need them before they can close. The leaders of their groups have waited on their own brokers.

use std::sync::Arc;
use std::time::Duration;

use chronik_service::memory::{Held, Pool, Usage, Waits};
use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

/// The memory of an open instance, with its tasks, queues and sessions.
pub const INSTANCE_BYTES: usize = 90 << 10;

/// Without room, one leader opens in this time all the same: the open instances may stay in use for ever.
const OVERDRAFT_INTERVAL: Duration = Duration::from_millis(20);

/// One per broker. Clones share the count.
#[derive(Debug, Clone)]
pub struct Instances {
    pool: Pool,
    /// Held by the leader that overdraws the pool next. The lock is fair.
    overdraft: Arc<Mutex<()>>,
    crowded: Arc<Notify>,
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

    /// Counts an instance that has opened.
    pub(crate) fn count(&self) -> Held {
        let held = self.pool.count(INSTANCE_BYTES);
        if self.pool.free_bytes() == 0 {
            self.crowded.notify_one();
        }
        held
    }

    pub(crate) async fn reserve(&self) -> Held {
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
