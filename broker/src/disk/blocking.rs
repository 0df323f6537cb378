//! Moves work that blocks on the disk, or takes long, off the threads that run async tasks.
//!
//! Invariant: even a broker with a single worker thread answers its peers while it reads from disk. The simulation is
//! an exception: it runs such work in place, so that the order of tasks does not depend on the speed of another thread.

use std::io;

use chronik_storage::{PartitionLog, Priority, set_priority};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinError;

/// Runs `work` with `log` on a thread that may block. Fails if `work` panics or the runtime shuts down.
pub async fn run<T: Send + 'static>(
    log: &PartitionLog,
    work: impl FnOnce(&PartitionLog) -> T + Send + 'static,
) -> Result<T, JoinError> {
    if log.is_driven() {
        return Ok(work(log));
    }
    let log = log.clone();
    tokio::task::spawn_blocking(move || work(&log)).await
}

/// Low-priority threads for bulk work that no client waits for.
pub struct Background(Option<Runtime>);

impl Background {
    pub fn new(name: &str, threads: usize) -> io::Result<Background> {
        let mut builder = Builder::new_multi_thread();
        builder
            .worker_threads(1)
            .max_blocking_threads(threads)
            .thread_name(name)
            .on_thread_start(|| {
                set_priority(Priority::Last);
            });
        builder.build().map(|runtime| Background(Some(runtime)))
    }

    /// Returns `None` if the work panicked, or never started because the process is stopping.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let runtime = self.0.as_ref()?;
        runtime.spawn_blocking(work).await.ok()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // This is dropped in async tasks, which must not block.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
