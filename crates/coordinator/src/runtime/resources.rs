//! The threads and the memory that all coordinators of a broker share.
//!
//! Invariant: a coordinator takes one thread at a time, so a slow one leaves the others their threads, and loads take
//! none of those.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::Poll;

use chronik_service::memory::MemoryPool;
use chronik_service::shards::ShardRuntimes;
use chronik_service::worker_pool::WorkerPool;
use chronik_types::id::RaftGroupId;
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

/// Kafka's default of `group.coordinator.threads`.
const SERVING_THREADS_MIN: usize = 4;
const LOADING_THREADS_MAX: usize = 4;

/// One for each broker, and clones share it. A thread exists only while there is work for it.
#[derive(Debug, Clone)]
pub struct CoordinatorResources {
    serving: WorkerPool,
    loading: WorkerPool,
    /// The memory for batches that loads have read and not replayed yet.
    pub(super) load_memory: MemoryPool,
    shards: ShardRuntimes,
}

/// Where the task of one coordinator runs: on the shard, except from a call of `move_off_shard` until it next waits.
#[derive(Debug, Default)]
pub(super) struct TaskAffinity {
    wants_thread: AtomicBool,
    has_thread: AtomicBool,
}

impl CoordinatorResources {
    pub fn new(shards: ShardRuntimes, load_memory: MemoryPool) -> CoordinatorResources {
        let shard_count = shards.count();
        let pool = |thread_count| WorkerPool::new(u16::try_from(thread_count).unwrap_or(u16::MAX));
        CoordinatorResources {
            serving: pool(shard_count.max(SERVING_THREADS_MIN)),
            // Loads follow a failure, when the shards need their cores most.
            loading: pool(shard_count.div_ceil(2).min(LOADING_THREADS_MAX)),
            load_memory,
            shards,
        }
    }

    /// The shard of a partition's replica. A coordinator that runs there wakes no other thread for its appends.
    pub(crate) fn shard_of(&self, partition: RaftGroupId) -> Handle {
        self.shards.runtime_for_raft_group(partition.0)
    }

    /// Waits for the work that has a thread, and starts no more. Call this before the runtime ends.
    pub async fn close(&self) {
        // A load needs the task of its coordinator to release its turn.
        self.loading.close().await;
        self.serving.close().await;
    }

    /// Starts the task of a coordinator. Its timers, and the tasks that it spawns, stay with the current runtime.
    pub(super) fn spawn(
        &self,
        tasks: &TaskTracker,
        affinity: Arc<TaskAffinity>,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let (pool, task) = (self.serving.clone(), Box::pin(task));
        tasks.spawn(async move { pool.run(|| affinity.begin_poll(), task).await });
    }

    pub(super) async fn run_in_loading_pool<T: Send + 'static>(
        &self,
        load: impl Future<Output = T> + Send + 'static,
    ) -> T {
        self.loading.run(|| true, Box::pin(load)).await
    }
}

impl TaskAffinity {
    pub fn is_on_shard(&self) -> bool {
        !self.has_thread.load(SeqCst)
    }

    pub async fn move_off_shard(&self) {
        let left = poll_fn(|context| {
            if !self.is_on_shard() {
                return Poll::Ready(());
            }
            self.wants_thread.store(true, SeqCst);
            context.waker().wake_by_ref();
            Poll::Pending
        });
        left.await;
    }

    /// Returns whether the poll gets a thread.
    fn begin_poll(&self) -> bool {
        let has_thread = self.wants_thread.swap(false, SeqCst);
        self.has_thread.store(has_thread, SeqCst);
        has_thread
    }
}
