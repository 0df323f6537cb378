//! Moves work that blocks on the disk, or takes long, off the threads that run async tasks.
//!
//! Invariant: even a broker with a single worker thread answers its peers while it reads from disk. The simulation is
//! an exception: it runs such work in place, so that the order of tasks does not depend on the speed of another thread.

use chronik_storage::PartitionLog;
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
