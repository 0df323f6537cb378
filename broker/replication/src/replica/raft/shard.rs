//! The loop that drives all replicas of one shard. A replica has no task: whatever it waits for wakes its `ShardSlot`,
//! and the loop then gives it a step.
//!
//! Invariant: a replica that is woken gets a step after that. A turn takes replicas with control messages first, and at
//! most `STEPS_MAX` of all. Its writes wake the WAL once, and its messages to one peer leave in one frame, because the
//! connection's task runs after it on the same thread. The loop's task ends with the last of its slots.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Poll, Wake, Waker};
use std::time::Duration;

use chronik_storage::WriteBatch;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::Instant;

/// Steps in one turn, after which the shard's other tasks run.
const STEPS_MAX: usize = 256;

/// What the loop drives.
pub trait ShardTask: Send + Sync {
    /// Does a bounded amount of the work that is ready. It must not block.
    fn step(&self);

    fn batch_writes(&self) -> WriteBatch;
}

/// The loops of a broker's shards. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct ShardLoops(Arc<Mutex<HashMap<Id, Arc<ShardLoop>>>>);

pub struct ShardLoop {
    runtime: Handle,
    queues: Mutex<RunQueues>,
    created: Instant,
}

#[derive(Default)]
struct RunQueues {
    control: VecDeque<Arc<ShardSlot>>,
    records: VecDeque<Arc<ShardSlot>>,
    /// The loop's task, while it waits for work.
    idle_task: Option<Waker>,
}

impl RunQueues {
    fn is_empty(&self) -> bool {
        self.control.is_empty() && self.records.is_empty()
    }
}

impl Drop for RunQueues {
    fn drop(&mut self) {
        self.idle_task.iter().for_each(Waker::wake_by_ref);
    }
}

/// One replica's handle in the loop, through which it is woken.
pub struct ShardSlot {
    shard: Arc<ShardLoop>,
    replica: Weak<dyn ShardTask>,
    is_queued: AtomicBool,
    /// The replica takes part in an election, or has control messages under way.
    is_urgent: AtomicBool,
}

impl ShardLoops {
    pub fn for_runtime(&self, runtime: &Handle) -> Arc<ShardLoop> {
        let new = || {
            let shard = Arc::new(ShardLoop {
                runtime: runtime.clone(),
                queues: Mutex::default(),
                created: Instant::now(),
            });
            // The loop bounds its turns itself. Tokio's budget would fail the polls of the later replicas in a turn.
            runtime.spawn(unconstrained(ShardLoop::run(Arc::downgrade(&shard))));
            shard
        };
        let mut loops = self.0.lock();
        loops.entry(runtime.id()).or_insert_with(new).clone()
    }
}

impl ShardLoop {
    fn push(&self, slot: Arc<ShardSlot>) {
        let mut queues = self.queues.lock();
        match slot.is_urgent.load(Ordering::Relaxed) {
            true => queues.control.push_back(slot),
            false => queues.records.push_back(slot),
        }
        let idle_task = queues.idle_task.take();
        drop(queues);
        idle_task.into_iter().for_each(Waker::wake);
    }

    async fn run(shard: Weak<ShardLoop>) {
        let mut turn = Vec::new();
        while let Some(shard) = ShardLoop::wait_for_work(&shard).await {
            while shard.step_woken_replicas(&mut turn) {
                yield_now().await;
            }
        }
    }

    /// Returns `None` once the loop is dropped.
    async fn wait_for_work(shard: &Weak<ShardLoop>) -> Option<Arc<ShardLoop>> {
        poll_fn(|context| {
            let shard = shard.upgrade();
            if let Some(shard) = &shard
                && let queues = &mut *shard.queues.lock()
                && queues.is_empty()
            {
                queues.idle_task = Some(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(shard)
        })
        .await
    }

    /// Runs one turn, with `turn` as its buffer. Returns whether there is more work.
    fn step_woken_replicas(&self, turn: &mut Vec<Arc<ShardSlot>>) -> bool {
        {
            let queues = &mut *self.queues.lock();
            // Records get a part of every turn, so that endless elections cannot starve them.
            let reserved = queues.records.len().min(STEPS_MAX / 4);
            let control = queues.control.len().min(STEPS_MAX - reserved);
            let records = queues.records.len().min(STEPS_MAX - control);
            turn.extend(std::iter::from_fn(|| queues.control.pop_front()).take(control));
            turn.extend(std::iter::from_fn(|| queues.records.pop_front()).take(records));
        }
        let mut batch = None;
        for slot in turn.drain(..) {
            slot.is_queued.store(false, Ordering::SeqCst);
            if let Some(replica) = slot.replica.upgrade() {
                batch.get_or_insert_with(|| replica.batch_writes());
                replica.step();
            }
        }
        drop(batch);
        !self.queues.lock().is_empty()
    }
}

impl ShardSlot {
    pub fn new(shard: Arc<ShardLoop>, replica: Weak<dyn ShardTask>) -> (Arc<ShardSlot>, Waker) {
        let slot = Arc::new(ShardSlot {
            shard,
            replica,
            is_queued: AtomicBool::new(false),
            is_urgent: AtomicBool::new(false),
        });
        (slot.clone(), Waker::from(slot))
    }

    pub fn runtime(&self) -> &Handle {
        &self.shard.runtime
    }

    /// Wakes the replica for a control message. It goes first from now on, until `clear_urgent_flag`.
    pub fn wake_urgently(self: &Arc<Self>) {
        let was_urgent = self.is_urgent.swap(true, Ordering::Relaxed);
        // If it waits among the records, it gets a second step.
        if !self.is_queued.swap(true, Ordering::SeqCst) || !was_urgent {
            self.shard.push(self.clone());
        }
    }

    pub fn clear_urgent_flag(&self) {
        self.is_urgent.store(false, Ordering::Relaxed);
    }

    /// A time between a half and the whole of `limit` from now. Replicas that ask at about the same time get the same
    /// one, so that their timers share a turn.
    pub fn shared_deadline(&self, limit: Duration) -> Instant {
        let (now, period) = (Instant::now(), (limit / 2).as_micros().max(1));
        let late = (now - self.shard.created).as_micros() % period;
        now + limit - Duration::from_micros(late as u64)
    }
}

impl Wake for ShardSlot {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::SeqCst) {
            self.shard.push(self.clone());
        }
    }
}

impl fmt::Debug for ShardLoop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardLoop").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use chronik_storage::PartitionLog;

    use super::*;
    use crate::testing::cluster::Cluster;
    use crate::testing::wait::until;

    struct Recorder {
        number: usize,
        steps: Arc<Mutex<Vec<usize>>>,
        log: PartitionLog,
    }

    impl ShardTask for Recorder {
        fn step(&self) {
            self.steps.lock().push(self.number);
        }

        fn batch_writes(&self) -> WriteBatch {
            self.log.begin_write_batch()
        }
    }

    #[tokio::test]
    async fn the_task_ends_with_its_loop() {
        let runtime = Handle::current();
        let shard = ShardLoops::default().for_runtime(&runtime);
        until("the loop idles", || shard.queues.lock().idle_task.is_some()).await;
        assert_eq!(runtime.metrics().num_alive_tasks(), 1);
        drop(shard);
        until("the task ends", || runtime.metrics().num_alive_tasks() == 0).await;
    }

    #[tokio::test]
    async fn control_messages_go_first_and_a_turn_is_bounded() {
        let mut cluster = Cluster::start(1, 1).await;
        let shard = ShardLoops::default().for_runtime(&Handle::current());
        let steps = Arc::new(Mutex::new(Vec::new()));
        let replicas = Vec::from_iter((0..2 * STEPS_MAX).map(|number| {
            let (steps, log) = (steps.clone(), cluster.replica(0).log().clone());
            let replica: Arc<dyn ShardTask> = Arc::new(Recorder { number, steps, log });
            (
                ShardSlot::new(shard.clone(), Arc::downgrade(&replica)).0,
                replica,
            )
        }));
        for (slot, _) in replicas.iter().chain(&replicas) {
            slot.wake_by_ref();
        }
        let last = replicas.len() - 1;
        replicas[last].0.wake_urgently();
        assert!(shard.step_woken_replicas(&mut Vec::new()));
        let first_turn = Vec::from_iter([last].into_iter().chain(0..STEPS_MAX - 1));
        assert_eq!(*steps.lock(), first_turn);
        until("the loop idles", || shard.queues.lock().idle_task.is_some()).await;
        assert_eq!(steps.lock().len(), replicas.len() + 1);
        cluster.stop_all().await;
    }
}
